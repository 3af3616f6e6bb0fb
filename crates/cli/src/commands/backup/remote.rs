//! Carries the calls of a backup or a restore to a cluster.

use std::time::Duration;

use bytes::Bytes;
use ringfort_backup::{CallError, CallTime, Cluster, Reply, SystemHost};
use ringfort_client::{Client, Failure as ClientFailure};

use crate::arguments::Connection;
use crate::exit::Failure;
use crate::output::Format;

/// The cluster at the endpoints of a command.
pub(super) struct Remote {
    client: Client,
    timeout: Duration,
    call_time: CallTime,
}

impl Remote {
    pub(super) fn of(connection: &Connection) -> Result<SystemHost<Self>, Failure> {
        let (client, timeout) = (connection.client()?, connection.request_timeout());
        Ok(SystemHost::new(Self { client, timeout, call_time: CallTime::default() }))
    }
}

impl Cluster for Remote {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move {
            let send = |body, time, is_cut| self.client.backup_call_with(body, time, is_cut);
            self.call_time.limit(body, self.timeout, send).await.map_err(|error| {
                let status = if let ClientFailure::Refused(rejection) = &error.failure {
                    Some(rejection.status)
                } else {
                    None
                };
                CallError {
                    status,
                    message: Failure::of_call(&error, Format::Table).into_message(),
                }
            })
        })
    }
}
