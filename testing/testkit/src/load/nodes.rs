//! Several nodes over plain HTTP. Each request goes to one node; after a failure the next one goes to another. The
//! history contains the answer of each attempt, which a client with built-in retries does not show.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use ringfort_check::{Operation, Outcome};

use super::anywhere::Access;
use super::client::batch_outcomes;
use super::{Shared, wire};
use crate::http::{HttpClient, HttpError};
use crate::wait_until;

/// The timeout of a request with several nodes. It is short, so that a client soon leaves a paused node.
const TIMEOUT_MS: u64 = 2_000;
/// How long a client waits for an answer, including a second after the timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS + 1_000);
/// The longest wait until any node accepts connections.
const ANY_DEADLINE: Duration = Duration::from_secs(120);

/// The nodes and the current one.
#[derive(Debug)]
pub(super) struct Nodes {
    clients: Vec<HttpClient>,
    at: usize,
    shared: Arc<Shared>,
}

impl Nodes {
    /// Uses the nodes of these clients. `number` selects the first one.
    pub(super) fn new(clients: Vec<HttpClient>, number: u32, shared: &Arc<Shared>) -> Self {
        let client = |http: HttpClient| {
            http.with_timeout(ANSWER_TIMEOUT)
                .with_header("Ringfort-Timeout-Ms", &TIMEOUT_MS.to_string())
        };
        Self {
            at: number as usize % clients.len().max(1),
            clients: clients.into_iter().map(client).collect(),
            shared: Arc::clone(shared),
        }
    }

    /// The client of the current node.
    fn http(&mut self) -> &mut HttpClient {
        &mut self.clients[self.at]
    }

    /// Continues with the next node.
    fn leave(&mut self) {
        self.at = (self.at + 1) % self.clients.len();
    }

    /// Continues with the next node that accepts connections. If there is none, waits for one until the load ends.
    fn await_another(&mut self) -> Result<()> {
        wait_until("a node that accepts connections", ANY_DEADLINE, || {
            for _ in 0..self.clients.len() {
                self.leave();
                if self.http().is_listening() {
                    return Ok(Some(()));
                }
            }
            Ok(self.shared.stop.load(Ordering::Relaxed).then_some(()))
        })
    }

    fn leave_if_in_vain(&mut self, outcomes: &[Outcome]) {
        if outcomes.iter().any(|it| matches!(it, Outcome::Unknown | Outcome::NotApplied)) {
            self.leave();
        }
    }
}

impl Access for Nodes {
    fn execute(
        &mut self,
        key: &str,
        operation: &Operation,
        identity: Option<&str>,
    ) -> Result<Option<Outcome>> {
        let outcome = match wire::send(self.http(), key, operation, identity) {
            Ok(response) => wire::outcome(operation, &response)?,
            Err(HttpError::NotSent(_)) => return self.await_another().map(|()| None),
            Err(HttpError::Broken(_)) => Outcome::Unknown,
        };
        self.leave_if_in_vain(std::slice::from_ref(&outcome));
        Ok(Some(outcome))
    }

    fn read_stale(&mut self, key: &str) -> Result<Option<(Outcome, u64)>> {
        let response = match wire::send_stale(self.http(), key) {
            Ok(response) => response,
            Err(HttpError::NotSent(_)) => return self.await_another().map(|()| None),
            Err(HttpError::Broken(_)) => {
                self.leave();
                return Ok(None);
            }
        };
        let outcome = wire::outcome_of_get(&response)?;
        if outcome == Outcome::NotApplied {
            self.leave();
            return Ok(None);
        }
        Ok(Some((outcome, wire::staleness_us(&response)?)))
    }

    fn execute_batch(
        &mut self,
        operations: &[(String, Operation)],
        atomic: bool,
        identity: Option<&str>,
    ) -> Result<Option<Vec<Outcome>>> {
        let outcomes = match wire::send_batch(self.http(), operations, atomic, identity) {
            Ok(response) => batch_outcomes(operations, &response)?,
            Err(HttpError::NotSent(_)) => return self.await_another().map(|()| None),
            Err(HttpError::Broken(_)) => vec![Outcome::Unknown; operations.len()],
        };
        self.leave_if_in_vain(&outcomes);
        Ok(Some(outcomes))
    }
}
