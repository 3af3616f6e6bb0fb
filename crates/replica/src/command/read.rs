//! Reads the commands of a payload.

use bytes::{Buf, Bytes};
use prost::Message;
use ringfort_request::redis::Events;
use ringfort_request::{Condition, Consume, MirrorStep, RestoreStep, Step, TxnStep};
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::{FeatureLevel, SessionId, ShardTime, Version};

use super::{
    Action, Command, CommandIdentity, CommandOperation, DOWNTIME, Downtime, EVENTS, FORMAT,
    HEADER_BYTES, Listed, MessageAction, Operations, ProgramStep, Record, SessionWrite, Trimmed,
};
use crate::layout::DATA_PREFIX_BYTES;
use crate::varint::{read_bytes, read_count, read_data_key, read_varint};
use crate::{round_command, txn_command};

/// Why this executable cannot read a payload. The replica must stop, because other replicas may
/// have applied the entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The format or feature level is newer.
    #[error(
        "the entry has format {format} and feature level {level}, but this executable supports only format {FORMAT} and levels up to {known}: start a newer one"
    )]
    Newer {
        /// The format of the payload.
        format: u8,
        /// The feature level of the payload.
        level: FeatureLevel,
        /// The newest level that this executable knows.
        known: FeatureLevel,
    },
    /// The payload is malformed.
    #[error("the entry is malformed at byte {0}")]
    Malformed(usize),
}

/// Reads the time stamp and the commands of a payload.
#[derive(Debug)]
pub struct PayloadReader {
    /// The shard's time when the leader proposed the entry.
    pub stamp: ShardTime,
    /// The feature level by which the entry is applied.
    pub level: FeatureLevel,
    /// The keyspace events that the entry publishes.
    pub events: Events,
    /// Set if the entry ends an outage.
    pub downtime: Option<Downtime>,
    rest: Bytes,
    total: usize,
}

impl PayloadReader {
    /// Reads the header of a payload with a feature level of at most `known`.
    ///
    /// # Errors
    /// The header is malformed or of a newer format or level.
    pub fn new(mut payload: Bytes, known: FeatureLevel) -> Result<Self, DecodeError> {
        let total = payload.len();
        if total < HEADER_BYTES {
            return Err(DecodeError::Malformed(total));
        }
        let (format, level) = (payload.get_u8(), FeatureLevel(payload.get_u8()));
        if format != FORMAT || level > known {
            return Err(DecodeError::Newer { format, level, known });
        }
        let stamp = ShardTime(payload.get_u64_le());
        let events = match payload[..] {
            [EVENTS, low, high, ..] => {
                payload.advance(3);
                Events(u16::from_le_bytes([low, high]))
            }
            _ => Events::default(),
        };
        let downtime = match payload[..] {
            [DOWNTIME, _, _, _, _, _, _, _, _, 0..=3] if level >= FeatureLevel::DOWNTIME => {
                payload.advance(1);
                let (ms, flags) = (payload.get_u64_le(), payload.get_u8());
                Some(Downtime { ms, retires_clocks: flags & 1 != 0, spares_locks: flags & 2 != 0 })
            }
            _ => None,
        };
        Ok(Self { stamp, level, events, downtime, rest: payload, total })
    }

    /// The next command; `None` at the end.
    ///
    /// # Errors
    /// The command is malformed.
    pub fn command(&mut self) -> Result<Option<Command>, DecodeError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let command = read_command(&mut self.rest);
        command.map(Some).ok_or(DecodeError::Malformed(self.total - self.rest.len()))
    }
}

fn read_command(rest: &mut Bytes) -> Option<Command> {
    match rest.try_get_u8().ok()? {
        1 => read_operations(rest).map(Command::Operations),
        3 => {
            let count = read_count(rest, 9)?;
            let due = (0..count)
                .map(|_| Some((read_data_key(rest)?, Version(rest.try_get_u64_le().ok()?))));
            due.collect::<Option<Vec<_>>>().map(Command::Expire)
        }
        4 => {
            let step = txn_command::read(rest)?;
            if step.is_release() {
                return Some(Command::Release(step));
            }
            let mut command = read_operations(rest).filter(|command| command.atomic)?;
            if let TxnStep::Decide(decision) = &step {
                command.fingerprint = decision.fingerprint;
            }
            Some(Command::Operations(Operations { step: Some(Box::new(step)), ..command }))
        }
        5 => Record::decode(read_bytes(rest)?).ok().map(Command::Record),
        6 => Some(Command::Trim(Trimmed {
            through: read_varint(rest)?,
            bytes: read_varint(rest)?,
            oldest: ShardTime(read_varint(rest)?),
        })),
        7 => round_command::read(rest).map(Command::Round),
        9 => ProgramStep::decode(read_bytes(rest)?).ok().map(Command::Program),
        10 => Message::decode(read_bytes(rest)?).ok().map(Command::Quota),
        _ => None,
    }
}

fn read_operations(rest: &mut Bytes) -> Option<Operations> {
    let flags = rest.try_get_u8().ok()?;
    let identity = read_identity(rest)?;
    let encoded = rest.clone();
    let count = read_count(rest, 4)?;
    let mut operations = Vec::with_capacity(count.min(BATCH_OPERATIONS_MAX));
    for _ in 0..count {
        operations.push(read_operation(rest)?);
    }
    let atomic = flags == 1;
    if flags > 1 || operations.is_empty() || (operations.len() > 1 && !atomic) {
        return None;
    }
    let fingerprint = match (&identity, &operations[0].action) {
        (CommandIdentity::None, _) => 0,
        // A retry lists other keys.
        (_, Action::DeleteListed(listed)) => listed.range.into(),
        // The seed distinguishes an atomic batch of one operation from a single operation.
        _ => xxhash_rust::xxh3::xxh3_128_with_seed(
            &encoded[..encoded.len() - rest.len()],
            u64::from(flags),
        ),
    };
    Some(Operations { atomic, identity, fingerprint, operations, step: None })
}

fn read_identity(rest: &mut Bytes) -> Option<CommandIdentity> {
    match rest.try_get_u8().ok()? {
        0 => Some(CommandIdentity::None),
        1 => {
            let (principal, key) = (read_bytes(rest)?, read_bytes(rest)?);
            let fits =
                principal.len() <= usize::from(u16::MAX) && key.len() <= usize::from(u8::MAX);
            let position = rest.try_get_u16_le().ok()?;
            fits.then_some(CommandIdentity::Key { principal, key, position })
        }
        3 => Some(CommandIdentity::Session(SessionWrite {
            principal: read_bytes(rest)?,
            session: SessionId(rest.try_get_u64_le().ok()?),
            sequence: read_varint(rest)?,
            lowest_open: read_varint(rest)?,
            position: rest.try_get_u16_le().ok()?,
        })),
        _ => None,
    }
}

fn read_operation(rest: &mut Bytes) -> Option<CommandOperation> {
    let kind = rest.try_get_u8().ok()?;
    let condition = read_condition(rest)?;
    let data_key = read_data_key(rest)?;
    let action = match kind {
        1 => Action::Get,
        2 => Action::Put { ttl_ms: ttl_of(read_varint(rest)?), value: read_bytes(rest)? },
        3 => Action::Delete,
        4 => Action::PutKeepingTtl(read_bytes(rest)?),
        5 => {
            let ttl_ms = ttl_of(read_varint(rest)?);
            let mut number = || rest.try_get_i64_le().ok();
            Action::Increment {
                ttl_ms,
                step: Step { by: number()?, min: number()?, max: number()? },
            }
        }
        6 => Action::SetTtl(ttl_of(read_varint(rest)?)),
        8 => Action::Check,
        9 => Action::Message(MessageAction::Publish(read_bytes(rest)?)),
        10 | 14 => Action::Message(MessageAction::Append {
            delay_ms: if kind == 14 { read_varint(rest)? } else { 0 },
            ttl_ms: ttl_of(read_varint(rest)?),
            value: read_bytes(rest)?,
        }),
        11 => Action::Message(MessageAction::Consume(Box::new(
            Consume::decode(read_bytes(rest)?).ok()?,
        ))),
        12 => Action::Restore(Box::new(RestoreStep::decode(read_bytes(rest)?).ok()?)),
        13 => Action::Mirror(Box::new(MirrorStep::decode(read_bytes(rest)?).ok()?)),
        7 => {
            let (range, more) = (rest.try_get_u64_le().ok()?, rest.try_get_u8().ok()? != 0);
            let count = read_count(rest, 1 + DATA_PREFIX_BYTES)?;
            let data_keys = (0..count).map(|_| read_data_key(rest)).collect::<Option<_>>()?;
            Action::DeleteListed(Box::new(Listed { range, data_keys, more }))
        }
        _ => return None,
    };
    Some(CommandOperation { data_key, condition, action })
}

fn ttl_of(ms: u64) -> Option<u64> {
    (ms > 0).then_some(ms)
}

fn read_condition(rest: &mut Bytes) -> Option<Condition> {
    Some(match rest.try_get_u8().ok()? {
        0 => Condition::Always,
        1 => Condition::Exists,
        2 => Condition::Absent,
        3 => Condition::VersionIn(read_versions(rest)?),
        4 => Condition::VersionNotIn(read_versions(rest)?),
        5 => Condition::ValueIs(read_bytes(rest)?[..].into()),
        _ => return None,
    })
}

fn read_versions(rest: &mut Bytes) -> Option<Box<[Version]>> {
    let count = read_count(rest, 8)?;
    (0..count).map(|_| rest.try_get_u64_le().ok().map(Version)).collect()
}
