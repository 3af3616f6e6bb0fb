//! Sends requests to a cluster whose nodes restart, and repeats each request until it is acknowledged.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::wait_until;
use serde_json::Value;

/// The maximum time until a request is acknowledged, with all its retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the server's default deadline, and than the interval between the progress lines of a watch.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Answers after which a client repeats its request: overloaded, unavailable, timeout.
pub(super) const TRANSIENT: [u16; 3] = [429, 503, 504];

/// An acknowledged write of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) key: String,
    pub(super) version: u64,
    pub(super) value: String,
}

#[derive(Debug)]
pub(super) struct Nodes {
    ports: Vec<u16>,
    /// Counts requests, so that consecutive requests begin at different nodes.
    turn: AtomicUsize,
    pub(super) retries: AtomicUsize,
}

impl Nodes {
    pub(super) fn new(ports: Vec<u16>) -> Self {
        Self { ports, turn: AtomicUsize::new(0), retries: AtomicUsize::new(0) }
    }

    /// A new client for a node. The numbers of the nodes wrap around.
    pub(super) fn client(&self, node: usize) -> HttpClient {
        HttpClient::new(self.ports[node % self.ports.len()]).with_timeout(ATTEMPT_TIMEOUT)
    }

    /// Sends a request to one node after the other until it succeeds.
    ///
    /// # Errors
    /// A node has refused the request permanently, or no node has accepted it in time.
    pub(super) fn answer(&self, request: &Request<'_>) -> anyhow::Result<Response> {
        let what = format!("an answer to {} {}", request.method, request.target);
        let (mut node, mut failure) = (self.turn.fetch_add(1, Ordering::Relaxed), String::new());
        let answer = wait_until(&what, REQUEST_TIMEOUT, || {
            failure = match self.client(node).send(request) {
                Ok(answer) if answer.status == 200 => return Ok(Some(answer)),
                Ok(answer) if is_transient(&answer) => answer.text(),
                Ok(answer) => bail!("{what} is {}, {}", answer.status, answer.text()),
                Err(error) => error.to_string(),
            };
            node += 1;
            self.retries.fetch_add(1, Ordering::Relaxed);
            Ok(None)
        });
        answer.with_context(|| format!("a request has failed (last retried failure: {failure:?})"))
    }

    /// Returns the JSON of the [answer](Self::answer).
    pub(super) fn send(&self, request: &Request<'_>) -> anyhow::Result<Value> {
        Ok(self.answer(request)?.json())
    }

    pub(super) fn send_json(
        &self,
        method: &str,
        target: &str,
        body: &Value,
        idempotency_key: Option<&str>,
    ) -> anyhow::Result<Value> {
        let mut headers = vec![("Content-Type", "application/json")];
        headers.extend(idempotency_key.map(|key| ("Idempotency-Key", key)));
        let body = body.to_string();
        self.send(&Request { method, target, headers: &headers, body: body.as_bytes() })
    }

    /// Posts operations to `/v1/txn` or `/v1/batch`, and returns one result for each.
    pub(super) fn post(
        &self,
        target: &str,
        operations: &[Value],
        idempotency_key: Option<&str>,
    ) -> anyhow::Result<Vec<Value>> {
        let body = serde_json::json!({ "ops": operations });
        let answer = self.send_json("POST", target, &body, idempotency_key)?;
        let results = answer["results"].as_array().filter(|all| all.len() == operations.len());
        results.cloned().with_context(|| format!("{target} has not answered everything: {answer}"))
    }
}

/// A conflict that names a key means that the key was locked.
fn is_transient(answer: &Response) -> bool {
    TRANSIENT.contains(&answer.status) || (answer.status == 409 && answer.json()["key"].is_string())
}
