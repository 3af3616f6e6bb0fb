//! Reads the costs of all servers from their processes and their metrics, and adds the costs up.

use std::time::Duration;

use ringfort_client::Security;

use super::{Cost, metrics, process};
use crate::arguments::{Arguments, TargetKind};
use crate::drivers::{Endpoint, Failure, Servers, fetch};

#[derive(Clone, Debug)]
pub(crate) struct CostSources {
    target: TargetKind,
    servers: Servers,
    pids: Vec<u32>,
    timeout: Duration,
}

impl CostSources {
    pub(crate) fn new(arguments: &Arguments, servers: &Servers) -> Self {
        Self {
            target: arguments.target,
            servers: servers.clone(),
            pids: arguments.server_pids.clone(),
            timeout: arguments.timeout,
        }
    }

    /// Reads the current costs.
    ///
    /// # Errors
    /// A named process cannot be read. Missing metrics are not an error, because a target need not have any.
    pub(crate) async fn sample(&self) -> anyhow::Result<Cost> {
        let mut from_metrics: Option<Cost> = None;
        if self.target != TargetKind::Redis {
            for endpoint in &self.servers.endpoints {
                let told =
                    tokio::time::timeout(self.timeout, scrape(endpoint, &self.servers.security))
                        .await;
                let cost = told.ok().and_then(Result::ok).unwrap_or_default();
                from_metrics = Some(from_metrics.map_or(cost, |sum| sum.plus(cost)));
            }
        }
        let mut from_processes: Option<Cost> = None;
        for pid in &self.pids {
            let cost = process::sample(*pid)?;
            from_processes = Some(from_processes.map_or(cost, |sum| sum.plus(cost)));
        }
        let told = from_metrics.unwrap_or_default();
        let read = from_processes.unwrap_or_default();
        Ok(Cost {
            // The metric of the server takes precedence, because the kernel counts all pages of the page cache that a write touches. These
            // can be megabytes for a single sector.
            written_bytes: told.written_bytes.or(read.written_bytes),
            ..read.or(told)
        })
    }
}

async fn scrape(endpoint: &Endpoint, security: &Security) -> Result<Cost, Failure> {
    let document = fetch(endpoint, security, "/metrics").await?;
    Ok(metrics::cost(&String::from_utf8_lossy(&document)))
}
