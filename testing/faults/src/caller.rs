//! A client of plain HTTP that moves between hosts, and keeps a history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use ringfort_check::{Event, Operation, Outcome};
use ringfort_testkit::http::{HttpClient, HttpError, Request, Response};
use ringfort_testkit::{Random, load, wait_until};
use serde_json::Value;

use crate::Violation;
use crate::operator::TIMEOUT;

/// Keys with their values and versions. A value that has a name stands as that.
pub(crate) type State = BTreeMap<String, (String, u64)>;

/// An answer, or what a fault leaves: [`Outcome::NotApplied`] or [`Outcome::Unknown`].
pub(crate) type Attempt = Result<Response, Outcome>;

pub(crate) struct Caller {
    pub(crate) random: Random,
    pub(crate) events: Vec<Event>,
    /// How many of its requests were served.
    pub(crate) served: Arc<AtomicU64>,
    /// The last error that a host or a connection has returned.
    pub(crate) last_error: String,
    hosts: Vec<HttpClient>,
    number: u32,
    sequence: u64,
    start: Instant,
}

impl Caller {
    /// `number` is unique in the history, whose clock begins at `start`.
    pub(crate) fn new(hosts: Vec<HttpClient>, number: u32, start: Instant, random: Random) -> Self {
        let limited = |http: HttpClient| {
            http.with_timeout(Duration::from_secs(6)).with_header("Ringfort-Timeout-Ms", "1500")
        };
        let hosts = hosts.into_iter().map(limited).collect();
        Self {
            random,
            events: Vec::new(),
            served: Arc::default(),
            last_error: String::new(),
            hosts,
            number,
            sequence: 0,
            start,
        }
    }

    /// Has the server give up each request after this time, which has to be below 6 s.
    pub(crate) fn with_timeout_ms(mut self, timeout_ms: u64) -> Self {
        let timeout = timeout_ms.to_string();
        let hosts =
            self.hosts.drain(..).map(|http| http.with_header("Ringfort-Timeout-Ms", &timeout));
        self.hosts = hosts.collect();
        self
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.us_of(Instant::now())
    }

    /// A moment on the clock of the history.
    pub(crate) fn us_of(&self, moment: Instant) -> u64 {
        u64::try_from(moment.duration_since(self.start).as_micros()).unwrap_or(u64::MAX)
    }

    /// Counts a request that was served, also by another protocol.
    pub(crate) fn count_served(&self) {
        self.served.fetch_add(1, Ordering::Relaxed);
    }

    /// A number that is unique in the history.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        (u64::from(self.number) << 30) | self.sequence
    }

    /// The client of another host.
    pub(crate) fn move_on(&mut self) -> &mut HttpClient {
        for _ in 0..=self.random.below(3) {
            self.hosts.rotate_left(1);
        }
        &mut self.hosts[0]
    }

    pub(crate) fn get(&mut self, target: &str) -> Result<Attempt> {
        self.send(&Request { method: "GET", target, ..Request::default() })
    }

    pub(crate) fn post(
        &mut self,
        target: &str,
        body: &str,
        identity: Option<&str>,
    ) -> Result<Attempt> {
        let mut headers = vec![("Content-Type", "application/json")];
        headers.extend(identity.map(|identity| ("Idempotency-Key", identity)));
        self.send(&Request { method: "POST", target, headers: &headers, body: body.as_bytes() })
    }

    pub(crate) fn put(&mut self, target: &str, body: &str) -> Result<Attempt> {
        let headers = &[("Content-Type", "application/json")];
        self.send(&Request { method: "PUT", target, headers, body: body.as_bytes() })
    }

    pub(crate) fn delete(&mut self, target: &str) -> Result<Attempt> {
        self.send(&Request { method: "DELETE", target, ..Request::default() })
    }

    /// Fails for an answer that no fault explains.
    fn send(&mut self, request: &Request<'_>) -> Result<Attempt> {
        let sent = self.hosts[0].send(request);
        match &sent {
            Ok(answer) if answer.status == 200 => {}
            Ok(answer) => self.last_error = answer.text(),
            Err(error) => self.last_error = error.to_string(),
        }
        let attempt = match sent {
            Ok(answer) => judge(answer).with_context(|| request.target.to_owned())?,
            Err(HttpError::NotSent(_)) => Err(Outcome::NotApplied),
            Err(HttpError::Broken(_)) => Err(Outcome::Unknown),
        };
        if attempt.is_ok() {
            self.count_served();
        }
        if attempt.is_err() || self.random.percent(1) {
            self.move_on();
        }
        Ok(attempt)
    }

    /// Repeats a request until it is answered.
    pub(crate) fn insist(
        &mut self,
        mut request: impl FnMut(&mut Self) -> Result<Attempt>,
    ) -> Result<Value> {
        wait_until("an answer", TIMEOUT, || Ok(request(self)?.ok().map(|answer| answer.json())))
    }

    /// An event that ends now.
    pub(crate) fn event(
        &self,
        key: &str,
        operation: Operation,
        invoked_us: u64,
        outcome: Outcome,
    ) -> Event {
        let (client, key, returned_us) = (self.number, key.to_owned(), self.now_us());
        Event {
            client,
            key,
            operation,
            invoked_us,
            returned_us,
            outcome,
            batch: None,
            staleness_us: None,
            write: None,
        }
    }

    /// Records a read of each key, with what a listing has for it.
    pub(crate) fn note_listed<'k>(
        &mut self,
        keys: impl IntoIterator<Item = &'k String>,
        state: &State,
        invoked_us: u64,
    ) {
        for key in keys {
            let found = state.get(key).cloned();
            let outcome =
                found.map_or(Outcome::Absent, |(value, version)| Outcome::Found { value, version });
            self.events.push(self.event(key, Operation::Get, invoked_us, outcome));
        }
    }

    /// Reads all pages of a listing.
    pub(crate) fn list(&mut self, query: &str) -> Result<State> {
        let (mut state, mut cursor) = (State::new(), String::new());
        loop {
            let page = self.insist(|caller| caller.get(&format!("/v1/kv?{query}{cursor}")))?;
            for item in page["items"].as_array().context("a page without items")? {
                let key = item["key"].as_str().context("an item without a key")?;
                let follows = state.last_key_value().is_none_or(|(last, _)| last.as_str() < key);
                ensure!(follows, "a listing has {key} twice or out of order");
                state.insert(key.to_owned(), entry_of(item)?);
            }
            let Some(next) = page["next_cursor"].as_str() else { return Ok(state) };
            cursor = format!("&cursor={next}");
        }
    }
}

fn judge(answer: Response) -> Result<Attempt> {
    if answer.status == 200 {
        return Ok(Ok(answer));
    }
    let body = answer.json();
    match (answer.status, body["code"].as_str().unwrap_or_default(), body["outcome"] == "unknown") {
        (404, "key_not_found", false) => Ok(Ok(answer)),
        (503, "unavailable", true) | (504, "timeout", true) => Ok(Err(Outcome::Unknown)),
        (409, "conflict", false) if body["key"].is_string() => Ok(Err(Outcome::NotApplied)),
        (409, "not_primary", false) | (412 | 429 | 503 | 504 | 507, _, false) => {
            Ok(Err(Outcome::NotApplied))
        }
        (status, ..) => Err(anyhow!("the answer is {status} {}", answer.text()).context(Violation)),
    }
}

/// The value and version of an item, a result or a change.
pub(crate) fn entry_of(item: &Value) -> Result<(String, u64)> {
    let both = item["value"].as_str().zip(item["version"].as_u64());
    let (value, version) = both.with_context(|| format!("no value or version in {item}"))?;
    Ok((
        if value.contains('|') { load::name_of(value.as_bytes()) } else { value.to_owned() },
        version,
    ))
}

/// Fails with the first difference.
pub(crate) fn require_equal<V: PartialEq + std::fmt::Debug>(
    found: &BTreeMap<String, V>,
    wanted: &BTreeMap<String, V>,
) -> Result<()> {
    for key in found.keys().chain(wanted.keys()) {
        let (found, wanted) = (found.get(key), wanted.get(key));
        ensure!(found == wanted, "{key} is {found:?}, and should be {wanted:?}");
    }
    Ok(())
}
