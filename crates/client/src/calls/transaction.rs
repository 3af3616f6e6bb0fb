//! Transactions that read before they decide what to write. They commit with the versions that they have read as checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Backoff, Condition, Operation};
use ringfort_types::request::{Consistency, Found};
use ringfort_types::{Code, Key, Outcome, Version};
use tokio::time::Instant;

use crate::calls::batches::Op;
use crate::calls::effect::Effect;
use crate::calls::keys::random_idempotency_key;
use crate::calls::lock::Lock;
use crate::calls::txn::{Txn, TxnFault};
use crate::client::Client;
use crate::error::{Error, Failure};

/// No further run of a function begins after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The range of the longest pause between two runs. It doubles with each conflict.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(200));

/// Records reads, and keeps writes until the commit. Clones share both. It takes no lock, so dropping it is enough to give it up.
///
/// Until the commit has succeeded, its reads may be from different moments.
#[derive(Clone)]
pub struct Transaction<'a> {
    client: &'a Client,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    reads: BTreeMap<Key, Option<Found>>,
    /// The last write of each key, and its value.
    writes: BTreeMap<Key, (Op, Option<Bytes>)>,
    messages: Vec<Op>,
    required: Vec<(Key, Condition)>,
}

impl State {
    fn known(&self, key: &Key) -> Option<&Bytes> {
        match self.writes.get(key) {
            Some((_, value)) => value.as_ref(),
            None => Some(&self.reads.get(key)?.as_ref()?.value),
        }
    }

    fn knows(&self, key: &Key) -> bool {
        self.writes.contains_key(key) || self.reads.contains_key(key)
    }

    /// A transaction that only checks the reads.
    fn validation(&self) -> Txn {
        self.reads.iter().fold(Txn::new(), |txn, (key, found)| {
            txn.check_version(key.clone(), found.as_ref().map_or(Version::ABSENT, |it| it.version))
        })
    }
}

impl Transaction<'_> {
    fn state(&self) -> MutexGuard<'_, State> {
        // No change of the state can be interrupted halfway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The value of a key: the one that this transaction has written or read before, or else the present one.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get(&self, key: &Key) -> Result<Option<Bytes>, Error> {
        if !self.state().knows(key) {
            let got = self.client.get(key, Consistency::Linearizable).await?;
            self.state().reads.entry(key.clone()).or_insert(got.found);
        }
        Ok(self.state().known(key).cloned())
    }

    /// As [`Transaction::get`], in one request.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Bytes>>, Error> {
        let mut missing: Vec<_> = keys.iter().filter(|key| !self.state().knows(key)).collect();
        missing.sort();
        missing.dedup();
        if !missing.is_empty() {
            let reads = missing.iter().map(|key| Op::get((*key).clone())).fold(Txn::new(), Txn::op);
            for (key, effect) in missing.into_iter().zip(self.client.txn(&reads).await?.effects) {
                if let Effect::Got(found) = effect {
                    self.state().reads.entry(key.clone()).or_insert(found);
                }
            }
        }
        Ok(keys.iter().map(|key| self.state().known(key).cloned()).collect())
    }

    /// Sets a key at the commit. Without a time to live, it does not expire.
    pub fn put(&self, key: &Key, value: impl Into<Bytes>, ttl: Option<Duration>) {
        let value = value.into();
        self.state()
            .writes
            .insert(key.clone(), (Op::put(key.clone(), value.clone(), ttl), Some(value)));
    }

    /// Sets a key at the commit, and keeps its deadline. After an earlier write of this transaction, that write's deadline stays.
    /// The commit fails if the key is absent, unless the transaction has read or written the key.
    pub fn put_keeping_ttl(&self, key: &Key, value: impl Into<Bytes>) {
        let (value, mut state) = (value.into(), self.state());
        let put = match state.writes.get(key) {
            None | Some((Op(Operation::PutKeepingTtl { .. }, _), _)) => {
                Op::put_keeping_ttl(key.clone(), value.clone())
            }
            Some((Op(earlier, _), _)) => Op::put(key.clone(), value.clone(), earlier.ttl()),
        };
        state.writes.insert(key.clone(), (put, Some(value)));
    }

    /// Removes a key at the commit.
    pub fn delete(&self, key: &Key) {
        self.state().writes.insert(key.clone(), (Op::delete(key.clone()), None));
    }

    /// Sends a message to a channel at the commit.
    pub fn publish(&self, channel: &Key, value: impl Into<Bytes>) {
        self.state().messages.push(Op::publish(channel.clone(), value));
    }

    /// Adds a message to a stream at the commit.
    pub fn append(&self, stream: &Key, value: impl Into<Bytes>, ttl: Option<Duration>) {
        self.state().messages.push(Op::append(stream.clone(), value, ttl));
    }

    /// Adds a message to a stream at the commit. No group receives the message before the delay has passed.
    pub fn append_delayed(
        &self,
        stream: &Key,
        value: impl Into<Bytes>,
        delay: Duration,
        ttl: Option<Duration>,
    ) {
        self.state().messages.push(Op::append_delayed(stream.clone(), value, delay, ttl));
    }

    /// Lets the commit fail unless a key is at this version. [`Client::transact`] does not run its function again for that.
    pub fn require_version(&self, key: &Key, version: Version) {
        self.state().required.push((key.clone(), Condition::version(version)));
    }

    /// Lets the commit fail unless a lock is still held. [`Client::transact`] does not run its function again for that.
    pub fn require_lock(&self, lock: &Lock) {
        let (key, value) = lock.proof();
        self.state().required.push((key.clone(), Condition::ValueIs(value.into())));
    }

    /// Applies the writes at one moment, if no key that was read has changed.
    ///
    /// # Errors
    /// As for [`Client::txn`].
    pub async fn commit(self) -> Result<(), Error> {
        self.send(true).await.map_err(|failed| failed.error)
    }

    /// Checks the reads, and applies the rest if `commits`.
    async fn send(&self, commits: bool) -> Result<(), Failed> {
        let mut state = std::mem::take(&mut *self.state());
        if !commits {
            (state.writes, state.messages, state.required) = Default::default();
        }
        let (mut txn, reads) = (state.validation(), state.reads.len());
        // One read is a snapshot.
        if reads <= 1
            && state.writes.is_empty()
            && state.messages.is_empty()
            && state.required.is_empty()
        {
            return Ok(());
        }
        txn =
            state.required.into_iter().fold(txn, |txn, (key, condition)| txn.check(key, condition));
        txn = state
            .writes
            .into_values()
            .map(|(write, _)| write)
            .chain(state.messages)
            .fold(txn, Txn::op);
        if self.client.sessions.is_none() {
            txn = random_idempotency_key().into_iter().fold(txn, Txn::idempotency_key);
        }
        let Err(error) = self.client.txn(&txn).await else { return Ok(()) };
        let contended = match (error.code(), txn.fault(&error)) {
            _ if error.outcome == Some(Outcome::Unknown) => None,
            (Some(Code::PreconditionFailed), Some(TxnFault::Check(at, key))) if at < reads => {
                Some(key.clone())
            }
            (Some(Code::Conflict), Some(TxnFault::Check(_, key) | TxnFault::Op(_, key))) => {
                Some(key.clone())
            }
            _ => None,
        };
        Err(Failed { error, contended })
    }
}

struct Failed {
    error: Error,
    /// Nothing was applied, because the read of this key is outdated, or this key stayed locked.
    contended: Option<Key>,
}

impl Client {
    /// Begins a transaction. This sends no request. [`Client::transact`] also handles its conflicts.
    #[must_use]
    pub fn begin(&self) -> Transaction<'_> {
        Transaction { client: self, state: Arc::default() }
    }

    /// Runs a function, and commits its writes if nothing that it has read has changed. Otherwise it runs the function again, for up to
    /// 30 s. So the function should have no other effects.
    ///
    /// # Errors
    /// The function's error, if its reads were consistent. Otherwise as for [`Client::txn`]. After an unknown outcome the function does not
    /// run again. After 30 s of conflicts, the error is that of the last conflict, and its message names the key.
    pub async fn transact<'a, T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &'a self,
        mut function: impl FnMut(Transaction<'a>) -> F,
    ) -> Result<T, E> {
        let mut conflicts = Conflicts::new();
        loop {
            let transaction = self.begin();
            let result = function(transaction.clone()).await;
            match transaction.send(result.is_ok()).await {
                Ok(()) => return result,
                Err(Failed { error, contended: Some(key) }) => {
                    conflicts.pause(error, key.as_bytes()).await?;
                }
                Err(failed) => return Err(failed.error.into()),
            }
        }
    }
}

/// Decides when a function runs again after a conflict.
pub(crate) struct Conflicts {
    end: Instant,
    pause_max: Duration,
    runs: u32,
}

impl Conflicts {
    pub(crate) fn new() -> Self {
        Self { end: Instant::now() + RETRY_TIMEOUT, pause_max: BACKOFF.min, runs: 0 }
    }

    /// Waits before the next run. If no run is left, returns the conflict on `key` with an explanation.
    pub(crate) async fn pause(&mut self, mut conflict: Error, key: &[u8]) -> Result<(), Error> {
        self.runs += 1;
        if Instant::now() >= self.end {
            if let Failure::Refused(rejection) = &mut conflict.failure {
                let (detail, key) = (&rejection.refusal.detail, String::from_utf8_lossy(key));
                let (seconds, runs) = (RETRY_TIMEOUT.as_secs(), self.runs);
                let detail = format!(
                    "{detail}; gave up after {seconds} s of conflicts with other clients, in run {runs}, on the key {key:?}"
                );
                rejection.refusal.detail = detail.into();
            }
            return Err(conflict);
        }
        // Without random bits, the longest pause will do.
        let share = f64::from(getrandom::u32().unwrap_or(u32::MAX)) / f64::from(u32::MAX);
        tokio::time::sleep(self.pause_max.mul_f64(share)).await;
        self.pause_max = BACKOFF.after(self.pause_max);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::Refusal;

    use super::*;
    use crate::error::Rejection;

    fn conflict() -> Error {
        let refusal = Refusal::new(Code::PreconditionFailed, "the version is 7");
        let rejection = Rejection { status: 412, refusal, request_id: None, retry_after: None };
        let failure = Failure::Refused(Box::new(rejection));
        Error { endpoint: None, failure, outcome: Some(Outcome::NotApplied), attempts: 1 }
    }

    #[tokio::test]
    async fn the_last_conflict_keeps_its_code_and_names_its_key() {
        let mut conflicts = Conflicts::new();
        conflicts.pause(conflict(), b"a").await.unwrap();
        conflicts.end = Instant::now();
        let error = conflicts.pause(conflict(), b"b").await.unwrap_err();
        assert_eq!((error.code(), error.outcome), (conflict().code(), conflict().outcome));
        let expected =
            "gave up after 30 s of conflicts with other clients, in run 2, on the key \"b\"";
        assert!(error.to_string().ends_with(expected), "{error}");
    }
}
