//! Operations on keys, their conditions, the identities of writes, and the consistency of reads.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{
    Condition, Consistency, Consume, GROUP_BYTES_MAX, Identity, ListedKeys, MirrorStep, Operation,
    RestoreStep, ShardStep, Step,
};
use ringfort_types::limits::{BATCH_OPERATIONS_MAX, IDEMPOTENCY_KEY_BYTES_MAX, TTL_MS_MAX};
use ringfort_types::{Key, SessionId, Version};

use crate::error::{DecodeError, key};
use crate::peer::{self, condition::Kind};

impl From<Operation> for peer::Operation {
    fn from(operation: Operation) -> Self {
        use peer::operation::What;
        let key = operation.key().to_bytes();
        let ttl_ms = operation.ttl().map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let condition = condition_to_wire(operation.condition());
        let what = match operation {
            Operation::Get { .. } => What::Read(peer::Read {}),
            Operation::Put { value, .. } => What::Put(peer::Put { value, ttl_ms, condition }),
            Operation::Delete { .. } => What::Delete(peer::Delete { condition }),
            Operation::PutKeepingTtl { value, .. } => {
                What::PutKeepingTtl(peer::Put { value, ttl_ms, condition })
            }
            Operation::Increment { step: Step { by, min, max }, .. } => {
                What::Increment(peer::Increment { by, min, max, ttl_ms, condition })
            }
            Operation::Expire { .. } => What::Expire(peer::Expire { ttl_ms, condition }),
            Operation::Publish { value, .. } => {
                What::Publish(peer::Put { value, ttl_ms, condition })
            }
            Operation::Append { value, delay: Some(delay), .. } => {
                let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
                What::DelayedAppend(peer::DelayedAppend { value, ttl_ms, delay_ms })
            }
            Operation::Append { value, .. } => What::Append(peer::Put { value, ttl_ms, condition }),
            Operation::Consume { consume, .. } => What::Consume(consume.encode_to_vec().into()),
            Operation::OnShard { step: ShardStep::Restore(step), .. } => {
                What::Restore(step.encode_to_vec().into())
            }
            Operation::OnShard { step: ShardStep::Mirror(step), .. } => {
                What::Mirror(step.encode_to_vec().into())
            }
            Operation::Check { .. } => What::Check(peer::Check { condition }),
            Operation::OnShard { step: ShardStep::DeleteListed(listed), .. } => {
                What::DeleteListed(peer::DeleteListed {
                    range: listed.range,
                    keys: listed.keys.iter().map(Key::to_bytes).collect(),
                    more: listed.more,
                })
            }
        };
        Self { key, what: Some(what) }
    }
}

impl TryFrom<peer::Operation> for Operation {
    type Error = DecodeError;

    fn try_from(wire: peer::Operation) -> Result<Self, DecodeError> {
        use peer::operation::What;
        let key = key("operation.key", wire.key)?;
        Ok(match wire.what.ok_or(DecodeError::missing("operation.what"))? {
            What::Read(peer::Read {}) => Self::Get { key },
            What::Put(put) => Self::Put {
                key,
                value: put.value,
                ttl: put.ttl_ms.map(lifetime).transpose()?,
                condition: condition_of_wire(put.condition)?,
            },
            What::Delete(delete) => {
                Self::Delete { key, condition: condition_of_wire(delete.condition)? }
            }
            What::PutKeepingTtl(peer::Put { value, condition, .. }) => {
                Self::PutKeepingTtl { key, value, condition: condition_of_wire(condition)? }
            }
            What::Increment(peer::Increment { by, min, max, ttl_ms, condition }) => {
                Self::Increment {
                    key,
                    step: Step { by, min, max },
                    ttl: ttl_ms.map(lifetime).transpose()?,
                    condition: condition_of_wire(condition)?,
                }
            }
            What::Publish(put) => Self::Publish { key, value: put.value },
            What::Append(put) => Self::Append {
                key,
                value: put.value,
                ttl: put.ttl_ms.map(lifetime).transpose()?,
                delay: None,
            },
            What::DelayedAppend(peer::DelayedAppend { value, ttl_ms, delay_ms }) => Self::Append {
                key,
                value,
                ttl: ttl_ms.map(lifetime).transpose()?,
                delay: Some(lifetime(delay_ms)?),
            },
            What::Consume(wire) => {
                let consume: Consume = embedded("operation.consume", wire)?;
                if consume.group.len() > GROUP_BYTES_MAX {
                    return Err(DecodeError::invalid("operation.consume.group", "is too long"));
                }
                Self::Consume { key, consume: consume.into() }
            }
            What::Restore(wire) => {
                let step = RestoreStep::decode_bounded(wire);
                let step = step.ok_or(DecodeError::invalid("operation.restore", "is malformed"))?;
                Self::OnShard { key, step: ShardStep::Restore(step.into()) }
            }
            What::Mirror(wire) => {
                let step = MirrorStep::decode_bounded(wire);
                let step = step.ok_or(DecodeError::invalid("operation.mirror", "is malformed"))?;
                Self::OnShard { key, step: ShardStep::Mirror(step.into()) }
            }
            What::Check(check) => {
                Self::Check { key, condition: condition_of_wire(check.condition)? }
            }
            What::DeleteListed(wire) => {
                Self::OnShard { key, step: ShardStep::DeleteListed(listed(wire)?.into()) }
            }
            What::Expire(peer::Expire { ttl_ms, condition }) => Self::Expire {
                key,
                ttl: ttl_ms.map(lifetime).transpose()?,
                condition: condition_of_wire(condition)?,
            },
        })
    }
}

/// Decodes a small message that travels as bytes. The limit bounds the memory of its lists.
pub(crate) fn embedded<M: Message + Default>(
    field: &'static str,
    wire: Bytes,
) -> Result<M, DecodeError> {
    let decoded = (wire.len() <= 32 << 10).then(|| M::decode(wire).ok()).flatten();
    decoded.ok_or(DecodeError::invalid(field, "is malformed or too long"))
}

fn listed(
    peer::DeleteListed { range, keys, more }: peer::DeleteListed,
) -> Result<ListedKeys, DecodeError> {
    const FIELD: &str = "operation.delete_listed.keys";
    if keys.len() > BATCH_OPERATIONS_MAX {
        return Err(DecodeError::invalid(FIELD, "has more than 1000 keys"));
    }
    let keys = keys.into_iter().map(|bytes| key(FIELD, bytes)).collect::<Result<_, _>>()?;
    Ok(ListedKeys { range, keys, more })
}

fn lifetime(ms: u64) -> Result<Duration, DecodeError> {
    if (1..=TTL_MS_MAX).contains(&ms) {
        Ok(Duration::from_millis(ms))
    } else {
        Err(DecodeError::invalid("operation.put.ttl_ms", "is 0 or too large"))
    }
}

fn condition_to_wire(condition: &Condition) -> Option<Box<peer::Condition>> {
    let (kind, versions): (_, &[Version]) = match condition {
        Condition::Always => return None,
        Condition::Exists => (Kind::Exists, &[]),
        Condition::Absent => (Kind::Absent, &[]),
        Condition::VersionIn(versions) => (Kind::VersionIn, versions),
        Condition::VersionNotIn(versions) => (Kind::VersionNotIn, versions),
        Condition::ValueIs(_) => (Kind::ValueIs, &[]),
    };
    let versions = versions.iter().map(|version| version.0).collect();
    let value = condition.value().map_or_default(Bytes::copy_from_slice);
    Some(Box::new(peer::Condition { kind: kind.into(), versions, value }))
}

fn condition_of_wire(wire: Option<Box<peer::Condition>>) -> Result<Condition, DecodeError> {
    let Some(wire) = wire else { return Ok(Condition::Always) };
    let versions = || wire.versions.iter().copied().map(Version).collect();
    match wire.kind() {
        // An unknown condition must not be treated as no condition.
        Kind::Unspecified => Err(DecodeError::missing("operation.condition.kind")),
        Kind::Exists => Ok(Condition::Exists),
        Kind::Absent => Ok(Condition::Absent),
        Kind::VersionIn => Ok(Condition::VersionIn(versions())),
        Kind::VersionNotIn => Ok(Condition::VersionNotIn(versions())),
        Kind::ValueIs => Ok(Condition::ValueIs(wire.value[..].into())),
    }
}

pub(crate) fn identity_to_wire(identity: Identity) -> Option<peer::Identity> {
    use peer::identity::Identity as Wire;
    let identity = match identity {
        Identity::None => return None,
        Identity::IdempotencyKey(key) => Wire::IdempotencyKey(key),
        Identity::Session { session, sequence, lowest_open } => {
            Wire::Session(peer::Session { session: session.0, sequence, lowest_open })
        }
    };
    Some(peer::Identity { identity: Some(identity) })
}

pub(crate) fn identity_of_wire(wire: Option<peer::Identity>) -> Result<Identity, DecodeError> {
    use peer::identity::Identity as Wire;
    let Some(wire) = wire else { return Ok(Identity::None) };
    match wire.identity.ok_or(DecodeError::missing("identity.identity"))? {
        Wire::IdempotencyKey(key) => Ok(Identity::IdempotencyKey(idempotency_key(key)?)),
        Wire::Session(peer::Session { sequence: 0, .. }) => {
            Err(DecodeError::invalid("identity.session.sequence", "must be at least 1"))
        }
        Wire::Session(wire) => Ok(Identity::Session {
            session: SessionId(wire.session),
            sequence: wire.sequence,
            lowest_open: wire.lowest_open,
        }),
    }
}

fn idempotency_key(key: Bytes) -> Result<Bytes, DecodeError> {
    let fits = (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len());
    if fits && key.iter().all(u8::is_ascii_graphic) {
        Ok(key)
    } else {
        let what = "must be 1 to 64 visible ASCII characters";
        Err(DecodeError::invalid("identity.idempotency_key", what))
    }
}

pub(crate) fn operations(wire: Vec<peer::Operation>) -> Result<Vec<Operation>, DecodeError> {
    if !(1..=BATCH_OPERATIONS_MAX).contains(&wire.len()) {
        return Err(DecodeError::invalid(
            "operations.operations",
            "must contain 1 to 1000 operations",
        ));
    }
    let of_batch = |wire: peer::Operation| match wire.try_into()? {
        Operation::OnShard { .. } | Operation::Consume { .. } => Err(DecodeError::invalid(
            "operations.operations",
            "contains the delete of a range, or a step of a consumer, a restore or a mirror",
        )),
        operation => Ok(operation),
    };
    wire.into_iter().map(of_batch).collect()
}

pub(crate) fn consistency(stale: bool) -> Consistency {
    if stale { Consistency::Stale } else { Consistency::Linearizable }
}
