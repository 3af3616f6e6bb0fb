//! The requests of one holder: put, renewal and release.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Condition, Done, Operation};
use ringfort_types::limits::{LOCK_ID_BYTES, LOCK_ID_PREFIX};
use ringfort_types::request::{Consistency, Identity};
use ringfort_types::{Code, Key, Outcome, Version};
use tokio::sync::watch;

use super::{LockError, eviction};
use crate::calls::envelope::Envelope;
use crate::calls::keys::random_idempotency_key;
use crate::calls::requests::Requester;
use crate::client::Client;
use crate::clock;
use crate::error::Error;

/// The longest pause after a failed renewal.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// A holder checks at most this often whether a node has begun to evict.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);
const RELEASE_ATTEMPTS: u32 = 3;
/// The pauses before the looks at the key of an acquisition that was given up.
const ABANDON_PAUSES_MS: [u64; 3] = [0, 250, 1000];

/// What a holder knows about its lock.
#[derive(Clone)]
pub(super) struct Tenure {
    /// The latest known version at which the key had the holder's id.
    pub(super) version: Version,
    /// When the next renewal is due.
    due: Duration,
    /// When the holder gives up. The rest of the time to live is a margin for the drift of clocks, and for stopping.
    deadline: Duration,
    /// Why the latest renewal failed.
    failure: Option<Arc<Error>>,
    /// Why the lock was lost before the deadline.
    ended: Option<LockError>,
}

impl Tenure {
    pub(super) fn remaining(&self) -> Duration {
        if self.ended.is_some() {
            Duration::ZERO
        } else {
            self.deadline.saturating_sub(clock::now())
        }
    }

    /// Ends the tenure for a release. Without a deadline, no renewal that is under way can revive it.
    pub(super) fn give_up(&mut self) {
        (self.deadline, self.ended) = (Duration::ZERO, Some(LockError::Released));
    }

    /// Why the lock is lost, or is about to be.
    pub(super) fn cause(&self) -> LockError {
        self.ended.clone().unwrap_or_else(|| LockError::NotRenewed(self.failure.clone()))
    }
}

#[derive(Clone)]
pub(super) struct Holder {
    client: Arc<Client>,
    pub(super) key: Key,
    pub(super) id: String,
    /// The value of the key.
    pub(super) value: Bytes,
    ttl: Duration,
}

impl Holder {
    pub(super) fn new(
        client: Arc<Client>,
        key: Key,
        candidate: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Self, Error> {
        let id = format!("{LOCK_ID_PREFIX}{}", &random_id()?[LOCK_ID_PREFIX.len()..LOCK_ID_BYTES]);
        let value = candidate
            .map_or_else(|| id.clone().into_bytes(), |value| [id.as_bytes(), b" ", value].concat());
        Ok(Self { client, key, id, value: value.into(), ttl })
    }

    /// Writes the id with a full time to live, if the key is at this version.
    pub(super) async fn put(&self, version: Version) -> Result<Tenure, Error> {
        let put = Operation::Put {
            key: self.key.clone(),
            value: self.value.clone(),
            ttl: Some(self.ttl),
            condition: Condition::version(version),
        };
        let sent = clock::now();
        let Done::Put(version) = self.write(&put).await? else {
            unreachable!("the request was a put")
        };
        let (due, deadline) = (sent + self.ttl / 3, sent + self.ttl * 9 / 10);
        Ok(Tenure { version, due, deadline, failure: None, ended: None })
    }

    /// Renews the lock until it is lost.
    pub(super) async fn renew(self: Arc<Self>, tenure: watch::Sender<Tenure>) {
        let cause = tokio::select! {
            cause = self.renew_until_lost(&tenure) => cause,
            cause = self.until_a_node_evicts() => cause,
        };
        tenure.send_modify(|tenure| tenure.ended = Some(cause));
    }

    async fn renew_until_lost(&self, tenure: &watch::Sender<Tenure>) -> LockError {
        loop {
            let due = tenure.borrow().due;
            clock::sleep_until(due).await;
            let known = tenure.borrow().clone();
            if known.remaining().is_zero() {
                return known.cause();
            }
            let retry = |error| Tenure {
                due: clock::now() + clock::jittered((self.ttl / 30).min(RETRY_PAUSE_MAX)),
                failure: Some(Arc::new(error)),
                ..known.clone()
            };
            let next = match self.put(known.version).await {
                Ok(renewed) => renewed,
                // A renewal whose answer was lost may have raised the version.
                Err(error) if is_conflict(&error) => match self.own_version().await {
                    Ok(Some(version)) => Tenure { version, ..known.clone() },
                    Ok(None) if known.remaining().is_zero() => return known.cause(),
                    Ok(None) => return LockError::Removed,
                    Err(error) => retry(error),
                },
                // Also after a refusal: the program may replace its credentials in time.
                Err(error) => retry(error),
            };
            // The clock is read under the channel's lock, so no reader sees the lock as lost and then as held.
            tenure.send_modify(|tenure| {
                let deadline =
                    if tenure.remaining().is_zero() { tenure.deadline } else { next.deadline };
                *tenure = Tenure { deadline, ..next };
            });
        }
    }

    async fn until_a_node_evicts(&self) -> LockError {
        loop {
            clock::sleep(EVICTION_INTERVAL.max(self.ttl / 3)).await;
            // A check without an answer ends no lock: renewals decide whether the cluster is reachable.
            if let Err(cause @ LockError::Evicts(_)) = eviction::check(&self.client).await {
                return cause;
            }
        }
    }

    /// Deletes the key of a put whose caller has stopped waiting. That put may still be on its way, so the key is checked several times.
    pub(super) async fn abandon(self) {
        for pause in ABANDON_PAUSES_MS.map(Duration::from_millis) {
            clock::sleep(pause).await;
            // If all attempts fail, the key expires.
            let Ok(Some(version)) = self.own_version().await else { continue };
            let condition = Condition::version(version);
            if self.write(&Operation::Delete { key: self.key.clone(), condition }).await.is_ok() {
                return;
            }
        }
    }

    /// `may_be_deleted`: an earlier release has begun.
    pub(super) async fn release(
        &self,
        tenure: &Tenure,
        mut may_be_deleted: bool,
    ) -> Result<(), LockError> {
        let mut version = tenure.version;
        let mut attempts = 0;
        loop {
            let condition = Condition::version(version);
            let Err(error) =
                self.write(&Operation::Delete { key: self.key.clone(), condition }).await
            else {
                return Ok(());
            };
            may_be_deleted |= error.outcome() == Some(Outcome::Unknown);
            let may_have_changed = may_be_deleted || is_conflict(&error);
            let error = match may_have_changed {
                false => error,
                true => match self.own_version().await {
                    Ok(Some(own)) => {
                        version = own;
                        error
                    }
                    // After the deadline, the key may simply have expired.
                    Ok(None) if may_be_deleted || tenure.remaining().is_zero() => return Ok(()),
                    Ok(None) => return Err(LockError::Removed),
                    Err(error) => error,
                },
            };
            attempts += 1;
            if attempts == RELEASE_ATTEMPTS || tenure.remaining().is_zero() {
                return Err(error.into());
            }
        }
    }

    /// The version of the key, if it has this holder's id.
    async fn own_version(&self) -> Result<Option<Version>, Error> {
        let found = self.requester().get(&self.key, Consistency::Linearizable).await?.found;
        Ok(found.filter(|found| found.value == self.value).map(|found| found.version))
    }

    /// The idempotency key lets a client without sessions try its other endpoints.
    async fn write(&self, operation: &Operation) -> Result<Done, Error> {
        let identity = Identity::IdempotencyKey(random_id()?.into());
        let result = match self.requester().write(operation, &identity).await {
            // Other clients may have filled the memory for idempotency keys. The condition makes the write safe without one.
            Err(error)
                if (error.code(), error.outcome())
                    == (Some(Code::Overloaded), Some(Outcome::NotApplied)) =>
            {
                self.requester().write(operation, &Identity::None).await
            }
            result => result,
        };
        Ok(result?.done)
    }

    /// A request that hangs must leave time for another one.
    fn requester(&self) -> Requester<'_> {
        let timeout = self.client.requester().bounds.timeout.min(self.ttl / 4);
        self.client.requester_for(Envelope::new(timeout))
    }
}

/// The candidate's part of the value of a lock.
pub(crate) fn candidate_of(value: &Bytes) -> Bytes {
    value
        .slice(value.iter().position(|byte| *byte == b' ').map_or(value.len(), |space| space + 1)..)
}

/// Whether the key was at another version than a write required.
pub(super) fn is_conflict(error: &Error) -> bool {
    error.code() == Some(Code::PreconditionFailed)
}

fn random_id() -> Result<String, Error> {
    let none = || Error::invalid("the operating system provides no random numbers", true);
    random_idempotency_key().ok_or_else(none)
}
