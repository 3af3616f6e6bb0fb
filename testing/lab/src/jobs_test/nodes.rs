//! An HTTP client that repeats each request at the next node until the request succeeds.

use std::time::Duration;

use anyhow::{bail, ensure};
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::retry;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Nodes {
    /// The first client gets the next request.
    clients: Vec<HttpClient>,
}

impl Nodes {
    pub(super) fn new(ports: &[u16]) -> Self {
        Self { clients: ports.iter().map(|port| HttpClient::new(*port)).collect() }
    }

    /// Sends a request that may be executed more than once. The body `null` stands for none.
    pub(super) fn call(
        &mut self,
        method: &str,
        target: &str,
        body: &Value,
    ) -> anyhow::Result<Value> {
        self.send(method, target, body, None)
    }

    /// Sends a request with its position in a session.
    pub(super) fn post_once(
        &mut self,
        target: &str,
        body: &Value,
        position: &str,
    ) -> anyhow::Result<Value> {
        self.send("POST", target, body, Some(("Ringfort-Session", position)))
    }

    fn send(
        &mut self,
        method: &str,
        target: &str,
        body: &Value,
        header: Option<(&str, &str)>,
    ) -> anyhow::Result<Value> {
        let content_type = (!body.is_null()).then_some(("Content-Type", "application/json"));
        let body = content_type.map_or_default(|_| body.to_string());
        let headers = Vec::from_iter(content_type.into_iter().chain(header));
        let request = Request { method, target, headers: &headers, body: body.as_bytes() };
        let response = retry(target, TIMEOUT, || {
            let failure = match self.clients[0].send(&request) {
                Ok(response) if !matches!(response.status, 429 | 503 | 504) => return Ok(response),
                Ok(response) => response.text(),
                Err(error) => error.to_string(),
            };
            self.clients.rotate_left(1);
            bail!(failure)
        })?;
        ensure!(response.status == 200, "{method} {target} has got {}", response.text());
        Ok(response.json())
    }
}
