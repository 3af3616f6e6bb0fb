//! A transaction in one request.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use ringfort_request::{Condition, Operation, OperationResult};
use ringfort_retry::RetrySafety;
use ringfort_types::request::Identity;
use ringfort_types::{Key, NamespaceId, Version};

use crate::calls::batches::{Op, surplus_condition};
use crate::calls::effect::{Effect, effect_of};
use crate::calls::keys::identity;
use crate::calls::requests::Requester;
use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::{batch_wire, wire, write_wire};
use crate::error::Error;

/// Checks and operations on up to 100 keys, for [`Client::txn`]. Checks see the state before the operations. A key has at most one
/// operation.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Txn {
    /// The checks come first.
    operations: Vec<Operation>,
    idempotency_key: Option<String>,
    /// Whether an operation was given a condition that it cannot take.
    has_surplus_condition: bool,
}

/// The part of a [`Txn`] for which it was refused, with its position among the checks or among the operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TxnFault<'a> {
    /// A check.
    Check(usize, &'a Key),
    /// An operation.
    Op(usize, &'a Key),
}

/// The result of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// One for each operation, in their order.
    pub effects: Vec<Effect>,
    /// This is the remembered answer to an earlier request with the same idempotency key.
    pub replayed: bool,
}

impl Txn {
    /// A transaction without checks and operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks followed by operations, for the command line.
    #[doc(hidden)]
    pub fn of(operations: Vec<Operation>) -> Self {
        Self { operations, ..Self::default() }
    }

    /// Requires that a key is at this version. 0: that it is absent.
    pub fn check_version(self, key: Key, version: Version) -> Self {
        self.check(key, Condition::version(version))
    }

    /// Requires that a key exists.
    pub fn check_exists(self, key: Key) -> Self {
        self.check(key, Condition::Exists)
    }

    /// Requires that a key exists with this value.
    pub fn check_value(self, key: Key, value: impl AsRef<[u8]>) -> Self {
        self.check(key, Condition::ValueIs(value.as_ref().into()))
    }

    pub(crate) fn check(mut self, key: Key, condition: Condition) -> Self {
        self.operations.insert(checks_of(&self.operations), Operation::Check { key, condition });
        self
    }

    /// Adds an operation. If its condition does not hold, the transaction fails.
    pub fn op(mut self, operation: Op) -> Self {
        self.has_surplus_condition |= operation.1;
        self.operations.push(operation.0);
        self
    }

    /// For ten minutes, a repetition with this key gets the first answer.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self }
    }

    /// The keys of its operations, in their order.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.operations[checks_of(&self.operations)..].iter().map(Operation::key)
    }

    /// The part whose condition has failed, whose key stayed locked, or for which a permission is missing.
    #[must_use]
    pub fn fault(&self, error: &Error) -> Option<TxnFault<'_>> {
        let position = error.refusal()?.failed_op?;
        let key = self.operations.get(position)?.key();
        Some(match position.checked_sub(checks_of(&self.operations)) {
            None => TxnFault::Check(position, key),
            Some(position) => TxnFault::Op(position, key),
        })
    }
}

fn checks_of(operations: &[Operation]) -> usize {
    operations.partition_point(|operation| matches!(operation, Operation::Check { .. }))
}

impl Client {
    /// Executes all operations at one moment, or none. One that only reads is a snapshot. See also [`Client::transact`].
    ///
    /// # Errors
    /// See [`Error`]. `precondition_failed`: a condition does not hold. `conflict`: a key stayed locked, or does not suit its operation.
    /// [`Txn::fault`] says which.
    pub async fn txn(&self, txn: &Txn) -> Result<Committed, Error> {
        if txn.has_surplus_condition {
            return Err(surplus_condition());
        }
        let identity = identity(txn.idempotency_key.as_deref());
        let results = self.requester().txn(&txn.operations, &identity).await?;
        let replayed = results.iter().any(|result| result.replayed);
        Ok(Committed {
            effects: results.into_iter().map(|it| effect_of(it.done)).collect(),
            replayed,
        })
    }
}

impl Requester<'_> {
    /// Executes checks, followed by operations. Returns the results of the latter.
    pub(crate) async fn txn(
        &self,
        all: &[Operation],
        identity: &Identity,
    ) -> Result<Vec<OperationResult>, Error> {
        if !all.iter().any(Operation::is_write) {
            return self.send_txn(all, RetrySafety::Read, identity).await;
        }
        let send = |identity| async move {
            self.send_txn(all, RetrySafety::of_write(&identity), &identity).await
        };
        let (mut results, is_own) = self.in_session(identity, send).await?;
        for result in &mut results {
            result.replayed &= !is_own;
        }
        Ok(results)
    }

    async fn send_txn(
        &self,
        all: &[Operation],
        safety: RetrySafety,
        identity: &Identity,
    ) -> Result<Vec<OperationResult>, Error> {
        let (checks, operations) = all.split_at(checks_of(all));
        let body = batch_wire::encode_txn(checks, operations);
        let body = body.map_err(|why| Error::invalid(why, safety.is_write()))?;
        let target = if self.wants_base64() { "/v1/txn?encoding=base64" } else { "/v1/txn" };
        let call = self.call(Method::POST, target.into(), safety).named("txn");
        let call = Call { body, checks: checks.len(), has_many_keys: true, ..call };
        let mut call = call.header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        // A shortened attempt would lose its place in the queue of a lock.
        call.is_slow = self.client.is_monitored();
        write_wire::add_identity(&mut call, identity)?;
        // The leader of the highest shard coordinates.
        let home =
            all.iter().map(Operation::key).max_by_key(|key| key.token(NamespaceId::default()));
        let answer = self.execute(home, &call, is_success).await?;
        self.client.decode(&call, &answer, |answer| {
            let results = batch_wire::decode(answer, operations)?.into_iter();
            results.map(|result| result.map_err(|refusal| refusal.to_string())).collect()
        })
    }
}
