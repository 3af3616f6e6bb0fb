//! One of the two clusters, as a command calls it.

use std::time::{Duration, Instant};

use ringfort_client::{Client, Endpoint};
use ringfort_mirror::{Command, Status};
use serde_json::json;

use crate::arguments::Connection;
use crate::exit::{Exit, Failure};

const LOOK_EVERY: Duration = Duration::from_millis(50);
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Site<'a> {
    connection: &'a Connection,
    pub(super) client: Client,
}

impl<'a> Site<'a> {
    /// The cluster at the endpoints.
    pub(super) fn own(connection: &'a Connection) -> Result<Self, Failure> {
        Ok(Self { connection, client: connection.client()? })
    }

    /// The other cluster, with the same credentials unless they belong to a URL or a profile: a mirror has the users of its source.
    pub(super) fn at(&self, urls: &[String]) -> Result<Self, Failure> {
        let access = self.connection.access_at(urls)?;
        Ok(Self { connection: self.connection, client: self.connection.client_at(&access)? })
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.client.endpoints().map(ToString::to_string).collect()
    }

    pub(super) async fn status(&self) -> Result<Status, Failure> {
        self.connection.call(&self.client, async || self.client.document("/v1/mirror").await).await
    }

    /// The caller has made sure that a loss is accepted.
    pub(super) async fn command(
        &self,
        command: &Command,
        dry_run: bool,
    ) -> Result<Status, Failure> {
        let command = json!(Command { peer: self.with_schemes(&command.peer)?, ..command.clone() });
        self.connection
            .call(&self.client, async || self.client.mirror_command(&command, dry_run).await)
            .await
    }

    /// Adds `https://` to addresses that need it for the credentials of this command, which later go to the addresses as they are stored.
    fn with_schemes(&self, urls: &[String]) -> Result<Vec<String>, Failure> {
        let has_credentials = self.connection.access()?.security.credentials.is_some();
        // The server explains a malformed address.
        let given: Vec<Endpoint> = urls.iter().filter_map(|url| url.parse().ok()).collect();
        let chosen = Endpoint::choose_schemes(&given, false, has_credentials);
        Ok(match chosen.len() == urls.len() && chosen.iter().all(Endpoint::is_tls) {
            true => chosen.iter().map(Endpoint::to_string).collect(),
            false => urls.to_vec(),
        })
    }

    /// The id of the cluster, if it answers.
    pub(super) async fn id(&self) -> Option<String> {
        let cluster = self.client.document::<ringfort_client::Cluster>("/v1/cluster").await;
        cluster.ok().map(|cluster| cluster.cluster_id)
    }

    /// Waits until the cluster has left some states. Fails if it has given up the command.
    pub(super) async fn leaves(&self, states: &[&str]) -> Result<Status, Failure> {
        let (began, mut looks) = (Instant::now(), tokio::time::interval(LOOK_EVERY));
        loop {
            looks.tick().await;
            let why = match self.status().await {
                Ok(Status { failure: Some(failure), .. }) => {
                    return Err(Failure::not_done(failure));
                }
                Ok(status) if !states.contains(&&*status.state) => return Ok(status),
                Ok(status) => status.problem.clone().unwrap_or_else(|| status.summary()),
                Err(failure) => failure.into_message(),
            };
            if began.elapsed() > WAIT_TIMEOUT {
                let message = format!(
                    "it has not ended within a minute, and goes on; see `ringfort mirror status`: {why}"
                );
                return Err(Failure::new(Exit::Unknown, message));
            }
        }
    }
}
