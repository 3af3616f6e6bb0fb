//! Writes the rows of one batch, and repeats those that failed.
//!
//! A request that is too large, or fails as a whole, is halved. This adapts to a lower `limits.max_request_bytes` and to a slow network,
//! and finds the row whose value is too large.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Instant;

use ringfort_client::request::{Condition, Done, Operation};
use ringfort_client::{BatchError, BatchResult, Client, Error, Failure, PutOptions, Rejection};
use ringfort_request::is_transient;
use ringfort_types::{Code, Outcome, Refusal};

use super::file::Row;
use super::pace::Pace;
use crate::cluster::{Cluster, Streak};
use crate::time::now_ms;

/// What became of the rows.
#[derive(Clone, Copy, Default)]
pub struct Tally {
    pub imported: u64,
    /// The key existed, and `--if-absent` was given.
    pub skipped: u64,
    /// The key has expired since its export.
    pub expired: u64,
    /// The row may have been written, or may still be.
    pub unknown: u64,
}

/// The failure that ends an import.
pub struct Stop<E = crate::error::Error> {
    pub error: E,
    /// The row that failed, if it is known.
    pub line: Option<u64>,
}

/// What all batches of an import share.
pub(super) struct Sender {
    pub(super) cluster: Cluster,
    pub(super) condition: Condition,
    pub(super) pace: Pace,
    pub(super) tally: RefCell<Tally>,
    /// After the first one, no request starts.
    pub(super) stop: RefCell<Option<Stop<Error>>>,
}

/// A row that is not confirmed yet.
struct Open {
    row: Row,
    may_be_written: bool,
}

impl Sender {
    pub(super) fn is_stopped(&self) -> bool {
        self.stop.borrow().is_some()
    }

    /// Ends when all rows are confirmed, or the import is stopped.
    pub(super) async fn send(&self, rows: Vec<Row>) {
        let mut open: VecDeque<_> =
            rows.into_iter().map(|row| Open { row, may_be_written: false }).collect();
        let (mut size, mut size_max) = (open.len(), open.len());
        let mut streak = Streak::default();
        while !open.is_empty() && !self.is_stopped() {
            let now_ms = now_ms();
            self.drop_expired(&mut open, now_ms);
            if open.is_empty() {
                break;
            }
            let (before, paced) = (open.len(), self.pace.rows(Instant::now()));
            let part = Vec::from_iter(open.drain(..size.min(paced).min(before)));
            let (count, half) = (part.len(), part.len().div_ceil(2));
            let failed = match self.request(&part, now_ms).await {
                Ok(results) => {
                    size = size_max.min(2 * size);
                    self.handle_results(part, results, &mut open)
                }
                Err(error) => {
                    size = half;
                    Some(handle_error(part, error, &mut open))
                }
            };
            if open.len() < before {
                self.cluster.handle_progress(&mut streak);
            }
            let Some(failed) = failed else { continue };
            if failed.error.code() == Some(Code::Overloaded) {
                self.pace.handle_overload(paced, Instant::now());
            }
            if failed.error.code() == Some(Code::TooLarge) && failed.line.is_none() && count > 1 {
                size_max = half;
            } else if !self.cluster.wait(&mut streak, &failed.error).await {
                self.stop.borrow_mut().get_or_insert(failed);
            }
        }
        let unknown = open.iter().filter(|open| open.may_be_written).count() as u64;
        self.tally.borrow_mut().unknown += unknown;
    }

    fn drop_expired(&self, open: &mut VecDeque<Open>, now_ms: u64) {
        let before = open.len();
        open.retain(|open| !open.row.has_expired(now_ms));
        let expired = (before - open.len()) as u64;
        self.tally.borrow_mut().expired += expired;
        self.cluster.host.advance(expired);
    }

    /// One row is sent as a plain put. Its value does not grow by base64 then, so every value that the cluster takes fits.
    async fn request(&self, part: &[Open], now_ms: u64) -> Result<Vec<BatchResult>, Error> {
        if let [Open { row, .. }] = part {
            let condition = self.condition.clone();
            let options = PutOptions { ttl: row.ttl_at(now_ms), condition, idempotency_key: None };
            let put =
                async |client: &Client| client.put(&row.key, row.value.clone(), &options).await;
            return match self.cluster.attempt(put).await {
                Ok(written) => Ok(vec![Ok(Done::Put(written.version))]),
                Err(error) if error.code() == Some(Code::PreconditionFailed) => {
                    Ok(vec![Err(error.into())])
                }
                Err(error) => Err(error),
            };
        }
        let puts = Vec::from_iter(part.iter().map(|Open { row, .. }| Operation::Put {
            key: row.key.clone(),
            value: row.value.clone(),
            ttl: row.ttl_at(now_ms),
            condition: self.condition.clone(),
        }));
        let batch = async |client: &Client| {
            client.batch(&puts, false, None).await.or_else(BatchError::into_results)
        };
        self.cluster.attempt(batch).await
    }

    /// Counts what is confirmed, and returns the rest to `open`. Returns a failure, and prefers one that will not pass.
    fn handle_results(
        &self,
        part: Vec<Open>,
        results: Vec<BatchResult>,
        open: &mut VecDeque<Open>,
    ) -> Option<Stop<Error>> {
        let mut worst: Option<(Refusal, u64)> = None;
        let (mut tally, mut confirmed) = (self.tally.borrow_mut(), 0);
        for (mut sent, result) in part.into_iter().zip(results) {
            let counter = match result {
                Ok(_) => &mut tally.imported,
                Err(refusal) if refusal.code == Code::PreconditionFailed => &mut tally.skipped,
                Err(refusal) => {
                    sent.may_be_written |= refusal.outcome != Some(Outcome::NotApplied);
                    let is_worse = |(worst, _): &(Refusal, _)| {
                        is_transient(worst.code.status()) && !is_transient(refusal.code.status())
                    };
                    if worst.as_ref().is_none_or(is_worse) {
                        worst = Some((refusal, sent.row.line));
                    }
                    open.push_back(sent);
                    continue;
                }
            };
            *counter += 1;
            confirmed += 1;
        }
        self.cluster.host.advance(confirmed);
        worst.map(|(refusal, line)| Stop { error: error_of(refusal), line: Some(line) })
    }
}

/// Returns all rows of a failed request to the front of `open`.
fn handle_error(part: Vec<Open>, error: Error, open: &mut VecDeque<Open>) -> Stop<Error> {
    let line = if let [only] = &part[..] { Some(only.row.line) } else { None };
    for mut sent in part.into_iter().rev() {
        sent.may_be_written |= error.outcome() != Some(Outcome::NotApplied);
        open.push_front(sent);
    }
    Stop { error, line }
}

/// The refusal of one operation, as if it had been a request of its own.
fn error_of(refusal: Refusal) -> Error {
    let (status, outcome) = (refusal.code.status(), refusal.outcome);
    let rejection = Rejection { status, refusal, request_id: None, retry_after: None };
    Error { endpoint: None, failure: Failure::Refused(Box::new(rejection)), outcome, attempts: 1 }
}
