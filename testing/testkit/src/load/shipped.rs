//! Several nodes through `ringfort-client`, as its users reach them. It finds the leaders, retries by itself, and
//! reports one outcome for all its attempts. Each call is one event.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ringfort_check::{Condition, Operation, Outcome};
use ringfort_client::request::{self, Consistency, Done};
use ringfort_client::{Client, DeleteOptions, Error, Failure, PutOptions, Written};
use ringfort_types::{Code, Key, Refusal, Version};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::anywhere::Access;
use super::{Shared, wire};

/// A client that is shared by many threads, with its connections, map and retry budget.
pub(super) struct Shipped {
    client: Arc<Client>,
    /// The runtime whose thread does the work of the client.
    runtime: Handle,
    /// The thread ends when this is dropped.
    _running: oneshot::Sender<()>,
    shared: Arc<Shared>,
    prints_refusals: bool,
}

impl Shipped {
    pub(super) fn new(
        client: Arc<Client>,
        shared: &Arc<Shared>,
        prints_refusals: bool,
    ) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (running, ended) = oneshot::channel();
        std::thread::spawn(move || runtime.block_on(ended).unwrap_or_default());
        Ok(Self {
            client,
            runtime: handle,
            _running: running,
            shared: Arc::clone(shared),
            prints_refusals,
        })
    }

    async fn one(
        &self,
        operation: request::Operation,
        idempotency_key: Option<String>,
    ) -> Result<Done, Error> {
        Ok(match operation {
            request::Operation::Get { key } => {
                Done::Read(self.client.get(&key, Consistency::Linearizable).await?.found)
            }
            request::Operation::Put { key, value, ttl, condition } => {
                let options = PutOptions { ttl, condition, idempotency_key };
                let Written { version, replayed } = self.client.put(&key, value, &options).await?;
                self.count(replayed);
                Done::Put(version)
            }
            request::Operation::Delete { key, condition } => {
                let options = DeleteOptions { condition, idempotency_key };
                let deleted = self.client.delete(&key, &options).await?;
                self.count(deleted.replayed);
                Done::Deleted(deleted.version)
            }
            other => unreachable!("the load does not make {other:?}"),
        })
    }

    fn count(&self, replayed: bool) {
        self.shared.replayed.fetch_add(replayed.into(), Ordering::Relaxed);
    }
}

impl Access for Arc<Shipped> {
    fn execute(
        &mut self,
        key: &str,
        operation: &Operation,
        identity: Option<&str>,
    ) -> Result<Option<Outcome>> {
        let call = self.one(operation_of(key, operation)?, identity.map(str::to_owned));
        Ok(Some(match self.runtime.block_on(call) {
            Ok(done) => answered(done),
            Err(error) => failed(&error)?,
        }))
    }

    fn read_stale(&mut self, key: &str) -> Result<Option<(Outcome, u64)>> {
        let key = Key::new(key.as_bytes().to_vec())?;
        let got = match self.runtime.block_on(self.client.get(&key, Consistency::Stale)) {
            Ok(got) => got,
            Err(error) => return failed(&error).map(|_| None),
        };
        let staleness_ms = got.staleness_ms.context("a stale read without a bound")?;
        Ok(Some((answered(Done::Read(got.found)), staleness_ms.saturating_mul(1000))))
    }

    fn execute_batch(
        &mut self,
        operations: &[(String, Operation)],
        atomic: bool,
        identity: Option<&str>,
    ) -> Result<Option<Vec<Outcome>>> {
        let operations_sent =
            operations.iter().map(|(key, operation)| operation_of(key, operation));
        let operations_sent = operations_sent.collect::<Result<Vec<_>>>()?;
        let ended = self.runtime.block_on(self.client.batch(&operations_sent, atomic, identity));
        let results = match ended.or_else(ringfort_client::BatchError::into_results) {
            Ok(results) => results,
            Err(error) => return Ok(Some(vec![failed(&error)?; operations.len()])),
        };
        let outcomes = results.into_iter().map(|result| match result {
            Ok(done) => Ok(answered(done)),
            Err(refusal) => {
                if self.prints_refusals && !atomic && refusal.code != Code::PreconditionFailed {
                    println!("an operation in a batch was refused: {refusal}");
                }
                refused(&refusal, refusal.outcome)
            }
        });
        outcomes.collect::<Result<_>>().map(Some)
    }
}

fn operation_of(key: &str, operation: &Operation) -> Result<request::Operation> {
    let key = Key::new(key.as_bytes().to_vec())?;
    let condition = |condition| match condition {
        Condition::Always => request::Condition::Always,
        Condition::Absent => request::Condition::Absent,
        Condition::Exists => request::Condition::Exists,
        Condition::Version(version) => request::Condition::version(Version(version)),
    };
    Ok(match operation {
        Operation::Get => request::Operation::Get { key },
        Operation::Delete { condition: wanted } => {
            request::Operation::Delete { key, condition: condition(*wanted) }
        }
        Operation::Put { value, condition: wanted, ttl_ms } => request::Operation::Put {
            key,
            value: wire::value_bytes(value).into(),
            ttl: ttl_ms.map(Duration::from_millis),
            condition: condition(*wanted),
        },
        other => unreachable!("the load does not make {other:?}"),
    })
}

fn answered(done: Done) -> Outcome {
    match done {
        Done::Put(version) | Done::Deleted(Some(version)) => {
            Outcome::Written { version: version.0 }
        }
        Done::Read(Some(found)) => {
            Outcome::Found { value: wire::name_of(&found.value), version: found.version.0 }
        }
        Done::Read(None) | Done::Deleted(None) => Outcome::Absent,
        other => unreachable!("no operation of the load has the result {other:?}"),
    }
}

/// The outcome of a failed call.
fn failed(error: &Error) -> Result<Outcome> {
    match &error.failure {
        Failure::Refused(rejection) => refused(&rejection.refusal, error.outcome),
        Failure::Malformed(_) | Failure::Invalid(_) => bail!("the client says: {error}"),
        _ => Ok(certainty(error.outcome)),
    }
}

fn refused(refusal: &Refusal, outcome: Option<ringfort_types::Outcome>) -> Result<Outcome> {
    match (refusal.code, refusal.current_version) {
        (Code::PreconditionFailed, Some(version)) if certainty(outcome) == Outcome::NotApplied => {
            Ok(Outcome::Refused { current_version: version.0 })
        }
        (Code::Unavailable | Code::Timeout | Code::Overloaded | Code::NotPrimary, None) => {
            Ok(certainty(outcome))
        }
        // A full disk does not affect reads, which have no outcome.
        (Code::StorageFull, None) if outcome.is_some() => Ok(certainty(outcome)),
        _ => bail!("the client says: {refusal:?}, {outcome:?}"),
    }
}

fn certainty(outcome: Option<ringfort_types::Outcome>) -> Outcome {
    match outcome {
        Some(ringfort_types::Outcome::Unknown) => Outcome::Unknown,
        Some(ringfort_types::Outcome::NotApplied) | None => Outcome::NotApplied,
    }
}
