//! One builder for single operations, batches and transactions.

use std::marker::PhantomData;
use std::time::Duration;

use ringfort_request::{Condition, Operation};
use ringfort_types::request::Consistency;
use ringfort_types::{Key, Refusal, Version};
use serde::Serialize;

use self::kind::{Batch, Get, Txn, Write};
use super::{Entry, Pending, Store, bytes_of, whole_ms};
use crate::calls::effect::effect_of;
use crate::calls::keys::identity;
use crate::{BatchError, Effect, Error, Increment, Lock, Op};

/// What a [`Request`] is, and so what it returns.
pub mod kind {
    /// A get. It returns `None` for an absent key.
    #[non_exhaustive]
    pub struct Get;
    /// One write, which returns a `T`.
    pub struct Write<T>(std::marker::PhantomData<T>);
    /// A batch. It returns a result for each operation, or a [`BatchError`](crate::BatchError).
    #[non_exhaustive]
    pub struct Batch;
    /// A transaction. It returns an effect for each operation.
    #[non_exhaustive]
    pub struct Txn;
}

/// Operations that are sent when it is awaited. An option applies to the latest operation. If it does not suit that, the request is refused.
///
/// ```no_run
/// # async fn example(store: ringfort_client::Store) -> Result<(), ringfort_client::Error> {
/// store.put("name/fern", "user/7").if_absent().await?;
/// store.txn().increment("account/1", -30).min(0).increment("account/2", 30).await?;
/// # Ok(()) }
/// ```
#[must_use = "it sends nothing until it is awaited"]
pub struct Request<'a, K> {
    store: &'a Store,
    /// The first mistake replaces them.
    operations: Result<Vec<Operation>, Error>,
    idempotency_key: Option<String>,
    is_atomic: bool,
    consistency: Consistency,
    max_staleness: Option<Duration>,
    kind: PhantomData<fn() -> K>,
}

/// Defines each operation on [`Store`], and on batches and transactions.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($key:ident $(, $argument:ident: $type:ty)*) -> $kind:ty = $op:expr;)*) => {
        impl Store {$(
            $(#[$doc])*
            pub fn $name(&self, $key: impl AsRef<[u8]> $(, $argument: $type)*) -> Request<'_, $kind> {
                Request::new(self).add($key, |$key| $op.0)
            }
        )*}
        operations!(@many Batch $($(#[$doc])* $name($key $(, $argument: $type)*) = $op;)*);
        operations!(@many Txn $($(#[$doc])* $name($key $(, $argument: $type)*) = $op;)*);
    };
    (@many $many:ident $($(#[$doc:meta])* $name:ident($key:ident $(, $argument:ident: $type:ty)*) = $op:expr;)*) => {
        impl Request<'_, $many> {$(
            $(#[$doc])*
            pub fn $name(self, $key: impl AsRef<[u8]> $(, $argument: $type)*) -> Self {
                self.add($key, |$key| $op.0)
            }
        )*}
    };
}

operations! {
    /// Reads a key.
    get(key) -> Get = Op::get(key);
    /// Sets a key, and returns its new version. Without an option, the key does not expire.
    put(key, value: impl AsRef<[u8]>) -> Write<Version> = Op::put(key, bytes_of(value), None);
    /// Removes a key, and returns whether it existed.
    delete(key) -> Write<bool> = Op::delete(key);
    /// Adds to a number, and returns the sum. An absent key counts as 0.
    increment(key, by: i64) -> Write<i64> = Op::increment(key, Increment::by(by));
    /// Sets the time to live of a key, or removes it. Returns the new version.
    expire(key, ttl: impl Into<Option<Duration>>) -> Write<Version> = Op::expire(key, ttl.into().map(whole_ms));
    /// Sends a message to a channel, and returns its version.
    publish(channel, value: impl AsRef<[u8]>) -> Write<Version> = Op::publish(channel, bytes_of(value));
    /// Adds a message to a stream, and returns its id.
    append(stream, value: impl AsRef<[u8]>) -> Write<u64> = Op::append(stream, bytes_of(value), None);
}

impl Store {
    /// As [`Store::put`], with the JSON of a value. [`Entry::json`] reads it.
    pub fn put_json(
        &self,
        key: impl AsRef<[u8]>,
        value: &(impl Serialize + ?Sized),
    ) -> Request<'_, Write<Version>> {
        Request::new(self).add_json(key, value)
    }

    /// Begins a batch of up to 1,000 operations. Each has its own result, which is an `Err` only if its condition did not hold. Any other
    /// failure of an operation is a [`BatchError`]. [`Store::get_many`] and [`Store::put_many`] take any number of keys.
    pub fn batch(&self) -> Request<'_, Batch> {
        Request::new(self)
    }

    /// Begins a transaction on up to 100 keys: all its operations take effect at one moment, or none does.
    pub fn txn(&self) -> Request<'_, Txn> {
        Request::new(self)
    }
}

impl<'a, K> Request<'a, K> {
    /// Lets the key of a put or the message of an append expire. For an increment, it applies if the key is created.
    pub fn ttl(self, time: Duration) -> Self {
        self.change("a time to live", |operation| match operation {
            Operation::Put { ttl, .. }
            | Operation::Increment { ttl, .. }
            | Operation::Append { ttl, .. } => {
                *ttl = Some(whole_ms(time));
                Some(())
            }
            _ => None,
        })
    }

    /// Keeps the message of an append from all groups until this time has passed.
    pub fn delay(self, time: Duration) -> Self {
        self.change("a delay", |operation| {
            let Operation::Append { delay, .. } = operation else { return None };
            *delay = (!time.is_zero()).then(|| whole_ms(time));
            Some(())
        })
    }

    /// Lets a put keep the deadline of its key. Without a condition, the key has to exist.
    pub fn keep_ttl(self) -> Self {
        self.change("keep_ttl", |operation| {
            let Operation::Put { key, value, ttl: None, condition } = operation.clone() else {
                return None;
            };
            *operation = Operation::PutKeepingTtl { key, value, condition };
            Some(())
        })
    }

    /// Refuses an increment whose result would be below this.
    pub fn min(self, min: i64) -> Self {
        self.change("min", |operation| step_of(operation).map(|step| step.min = min))
    }

    /// Refuses an increment whose result would be above this.
    pub fn max(self, max: i64) -> Self {
        self.change("max", |operation| step_of(operation).map(|step| step.max = max))
    }

    /// Requires that the key is at this version.
    pub fn if_version(self, version: Version) -> Self {
        self.only_if(Condition::version(version))
    }

    /// Requires that the key is as a get has returned it: at the version of this entry, or absent.
    pub fn if_unchanged<'e>(self, read: impl Into<Option<&'e Entry>>) -> Self {
        self.if_version(read.into().map_or(Version::ABSENT, |entry| entry.version))
    }

    /// Requires that the key is absent.
    pub fn if_absent(self) -> Self {
        self.if_version(Version::ABSENT)
    }

    /// Requires that the key exists.
    pub fn if_exists(self) -> Self {
        self.only_if(Condition::Exists)
    }

    /// Requires that the key has this value.
    pub fn if_value(self, value: impl AsRef<[u8]>) -> Self {
        self.only_if(Condition::ValueIs(value.as_ref().into()))
    }

    /// For ten minutes, a repetition of the whole request with this key gets the first answer.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self }
    }

    fn new(store: &'a Store) -> Self {
        let (operations, consistency) = (Ok(Vec::new()), Consistency::Linearizable);
        Self {
            store,
            operations,
            idempotency_key: None,
            is_atomic: false,
            consistency,
            max_staleness: None,
            kind: PhantomData,
        }
    }

    fn add(self, key: impl AsRef<[u8]>, operation: impl FnOnce(Key) -> Operation) -> Self {
        let operation = self.store.key(key, true).map(operation);
        self.push(operation)
    }

    fn add_json(self, key: impl AsRef<[u8]>, value: &(impl Serialize + ?Sized)) -> Self {
        match serde_json::to_vec(value) {
            Ok(json) => self.add(key, |key| Op::put(key, json, None).0),
            Err(error) => {
                let detail = format!("the value cannot be written as JSON: {error}");
                self.push(Err(Error::invalid(detail, true).about(key.as_ref())))
            }
        }
    }

    fn push(self, operation: Result<Operation, Error>) -> Self {
        let operations = self.operations.and_then(|mut operations| {
            operations.push(operation?);
            Ok(operations)
        });
        Self { operations, ..self }
    }

    fn only_if(self, wanted: Condition) -> Self {
        self.change("this condition", |operation| {
            let condition = match operation {
                Operation::Check { condition, .. } => condition,
                operation => operation.condition_mut()?,
            };
            (*condition == Condition::Always).then(|| *condition = wanted)
        })
    }

    fn change(self, option: &str, change: impl FnOnce(&mut Operation) -> Option<()>) -> Self {
        let operations = self.operations.and_then(|mut operations| {
            match operations.last_mut().and_then(change) {
                Some(()) => Ok(operations),
                None => Err(Error::invalid(
                    format!("the latest operation does not take {option}"),
                    true,
                )),
            }
        });
        Self { operations, ..self }
    }
}

fn step_of(operation: &mut Operation) -> Option<&mut ringfort_request::Step> {
    let Operation::Increment { step, .. } = operation else { return None };
    Some(step)
}

impl Request<'_, Get> {
    /// Allows any replica to answer, with a value that may be outdated.
    pub fn stale(self) -> Self {
        Self { consistency: Consistency::Stale, ..self }
    }

    /// The same for the nearest replica that is at most this far behind. Without one, the get is refused as `unavailable`.
    pub fn max_staleness(self, limit: Duration) -> Self {
        Self { max_staleness: Some(limit), ..self.stale() }
    }
}

impl Request<'_, Batch> {
    /// As [`Store::put_json`].
    pub fn put_json(self, key: impl AsRef<[u8]>, value: &(impl Serialize + ?Sized)) -> Self {
        self.add_json(key, value)
    }

    /// Lets all operations take effect at one point, or none. Their keys need one hash tag.
    pub fn atomic(self) -> Self {
        Self { is_atomic: true, ..self }
    }
}

impl Request<'_, Txn> {
    /// As [`Store::put_json`].
    pub fn put_json(self, key: impl AsRef<[u8]>, value: &(impl Serialize + ?Sized)) -> Self {
        self.add_json(key, value)
    }

    /// Checks a key before the operations. A condition such as [`Request::if_version`] has to follow.
    pub fn check(self, key: impl AsRef<[u8]>) -> Self {
        self.add(key, |key| Operation::Check { key, condition: Condition::Always })
    }

    /// Checks that a lock is still held.
    pub fn check_lock(self, lock: &Lock) -> Self {
        let (key, value) = lock.proof();
        self.push(Ok(Operation::Check { key: key.clone(), condition: Condition::Always }))
            .if_value(value)
    }
}

impl<'a> IntoFuture for Request<'a, Get> {
    type Output = Result<Option<Entry>, Error>;
    type IntoFuture = Pending<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let operations = self.operations.map_err(|error| Error { outcome: None, ..error })?;
            let key = operations[0].key();
            let requester = self.store.client.requester_within(self.max_staleness);
            let got = requester.get(key, self.consistency).await;
            let got = got.map_err(|error| self.store.name_key(error, key))?;
            Ok(got.found.and_then(|found| self.store.entry(key, found)))
        })
    }
}

impl<T> Request<'_, Write<T>> {
    async fn write(self) -> Result<Effect, Error> {
        let (operations, requester) = (self.operations?, self.store.client.requester());
        let identity = identity(self.idempotency_key.as_deref());
        let result = match operations[0].condition() {
            // No header carries this condition.
            Condition::ValueIs(_) => {
                requester.txn(&operations, &identity).await.map(|mut all| all.remove(0))
            }
            _ => requester.write(&operations[0], &identity).await,
        };
        Ok(effect_of(result.map_err(|error| self.store.name_key(error, operations[0].key()))?.done))
    }
}

macro_rules! writes {
    ($($type:ty: $effect:pat => $result:expr;)*) => {$(
        impl<'a> IntoFuture for Request<'a, Write<$type>> {
            type Output = Result<$type, Error>;
            type IntoFuture = Pending<'a, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(async move {
                    let $effect = self.write().await? else { unreachable!("an answer is read as that of its operation") };
                    Ok($result)
                })
            }
        }
    )*};
}

writes! {
    Version: Effect::Written(version) => version;
    bool: Effect::Deleted(version) => version.is_some();
    i64: Effect::Incremented(number, _) => number;
    u64: Effect::Appended(id) => id;
}

impl<'a> IntoFuture for Request<'a, Batch> {
    type Output = Result<Vec<Result<Effect, Refusal>>, BatchError>;
    type IntoFuture = Pending<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let operations: Vec<_> = self.operations?.into_iter().map(Op::of).collect();
            let (Store { client, prefix }, key) = (self.store, self.idempotency_key.as_deref());
            client.run_batch_below(prefix.len(), &operations, self.is_atomic, key).await
        })
    }
}

/// The `failed_op` of a refusal counts the checks first, and then the operations.
impl<'a> IntoFuture for Request<'a, Txn> {
    type Output = Result<Vec<Effect>, Error>;
    type IntoFuture = Pending<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut operations = self.operations?;
            operations.sort_by_key(|operation| !matches!(operation, Operation::Check { .. }));
            let results = self
                .store
                .client
                .requester()
                .txn(&operations, &identity(self.idempotency_key.as_deref()))
                .await
                .map_err(|error| {
                    match error.refusal().and_then(|refusal| operations.get(refusal.failed_op?)) {
                        Some(failed) => self.store.name_key(error, failed.key()),
                        None => error,
                    }
                })?;
            Ok(results.into_iter().map(|result| effect_of(result.done)).collect())
        })
    }
}
