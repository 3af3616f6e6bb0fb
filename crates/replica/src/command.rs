//! The replicated commands and their encoding. An entry contains all commands that the shard's
//! leader collected in one turn.
//!
//! ```text
//! payload    format(1) = 1   level(1)   stamp(8)   [08  events(2)]   command…
//!            format(1) = 1   level(1)   stamp(8)   10  downtime in ms(8)  flags(1)
//! command    01 operations   flags(1)  identity  count(v)  operation…
//!            03 expire       count(v)  { data key(v,…)  version(8) }…
//!            04 step of a transaction, see `txn_command.rs`
//!            05 record       `Record` in protobuf(v,…), see `recording.rs`
//!            06 trim         last position(v)  bytes of all records up to it(v)  time stamp of the next(v)
//!            07 round of Redis programs, see `round_command.rs`
//!            09 step of a long Redis program   `ProgramStep` in protobuf(v,…), see `program.rs`
//!            0a step of quotas   `QuotaStep` in protobuf(v,…), see `quota_command.rs`
//! flags      bit 0: atomic
//! identity   00 none
//!            01 key          principal(v,…)  idempotency key(v,…)  position(2)
//!            03 session      principal(v,…)  session(8)  sequence(v)  lowest open(v)  position(2)
//! operation  kind(1)  condition  data key(v,…)  arguments
//! kind       01 get
//!            02 put          ttl  value(v,…)
//!            03 delete
//!            04 put keeping the deadline   value(v,…)
//!            05 increment    ttl  by(8)  min(8)  max(8)
//!            06 set ttl      ttl
//!            07 delete listed   range(8)  more(1)  count(v)  data key(v,…)…
//!            08 check
//!            09 publish      value(v,…)
//!            0a append       ttl  value(v,…)
//!            0b consume      `Consume` in protobuf(v,…)
//!            0c restore      `RestoreStep` in protobuf(v,…)
//!            0d mirror       `MirrorStep` in protobuf(v,…)
//!            0e append with a delay   delay in ms(v)  ttl  value(v,…)
//! ttl        in ms(v), 0: none
//! condition  00 always   01 exists   02 absent   03 version in   04 version not in, each: count(v) version(8)…
//!            05 value is     value(v,…)
//! ```
//!
//! (n): n bytes, little endian. (v): a number in LEB128, at most 10 bytes. (v,…): that many bytes
//! follow. The data key is the key under which the engine stores the value (see
//! `docs/formats/command.md`), so that applying an entry builds no key.
//!
//! `level` is the cluster's active feature level as the leader knew it. A replica that does not
//! know the level stops, because its state could diverge. `events` are the flags of Redis's keyspace
//! events, if those are on. The state machine may read no setting, so each entry brings the flags.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use ringfort_request::redis::{Effects, Events};
use ringfort_request::{
    Condition, Consume, Identity, MirrorStep, Operation, RestoreStep, ShardStep, Step, TxnStep,
};
use ringfort_types::idempotency::written_otherwise;
use ringfort_types::{FeatureLevel, Key, NamespaceId, SessionId, ShardTime, Version};

use crate::layout::{DATA_PREFIX_BYTES, put_data_key};
pub use crate::meta::Trimmed;
pub use crate::outages::Downtime;
pub use crate::program::{Piece, ProgramAction, ProgramOwner, ProgramStep};
pub use crate::quota_command::{CacheEviction, CountedRange, QuotaStep, Victim};
pub use crate::recording::Record;
pub use crate::round_command::{LoggedEffects, RememberedAnswer, Round};
use crate::varint::{put_bytes, put_varint};
use crate::{round_command, txn_command};
pub use read::{DecodeError, PayloadReader};

mod read;

/// The version of the payload format.
pub const FORMAT: u8 = 1;
/// The position of a command that is not part of a batch.
pub const POSITION_SINGLE: u16 = u16::MAX;

/// Size of a buffer. Payloads are built one after another in the same buffer, which is reused when
/// they are dropped.
const BUFFER_BYTES: usize = 2048;
/// The buffer of a longer payload is not reused. Otherwise each shard would keep as much memory as
/// its longest entry has ever needed.
const REUSED_BYTES_MAX: usize = 64 << 10;
/// If a buffer has less free space than this, a new one is allocated.
const SMALL_PAYLOAD_BYTES: usize = 384;

/// Length of the payload's header.
const HEADER_BYTES: usize = 10;
/// Announces the flags of keyspace events after the header. No command has this number.
const EVENTS: u8 = 8;
/// Announces a [`Downtime`] after the header. No command has this number.
const DOWNTIME: u8 = 0x10;

/// The identity of a command, by which a retry is recognised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CommandIdentity {
    /// None: a retry is executed again.
    #[default]
    None,
    /// An idempotency key, which is unique within its scope.
    Key {
        /// The user who sent the request.
        principal: Bytes,
        /// The key that the client chose.
        key: Bytes,
        /// Position of the operation in its batch, or [`POSITION_SINGLE`].
        position: u16,
    },
    /// A write within a session.
    Session(SessionWrite),
}

/// The place of a write in a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionWrite {
    /// The user who sent the request.
    pub principal: Bytes,
    pub session: SessionId,
    /// The number of the request in its session.
    pub sequence: u64,
    /// The client repeats no request below this number.
    pub lowest_open: u64,
    /// Position of the operation in its batch, or [`POSITION_SINGLE`].
    pub position: u16,
}

impl CommandIdentity {
    /// Converts the identity of a request.
    #[must_use]
    pub fn of(identity: &Identity, principal: &str, position: u16) -> Self {
        match identity {
            Identity::None => Self::None,
            Identity::IdempotencyKey(key) => Self::Key {
                principal: Bytes::copy_from_slice(principal.as_bytes()),
                key: key.clone(),
                position,
            },
            &Identity::Session { session, sequence, lowest_open } => {
                let principal = Bytes::copy_from_slice(principal.as_bytes());
                Self::Session(SessionWrite { principal, session, sequence, lowest_open, position })
            }
        }
    }

    /// The same identity with the other spelling of its idempotency key, if there is one.
    pub(crate) fn written_otherwise(&self) -> Option<Self> {
        let Self::Key { principal, key, position } = self else { return None };
        let (principal, key) = (principal.clone(), written_otherwise(key)?.into());
        Some(Self::Key { principal, key, position: *position })
    }
}

/// The effect of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Reads the value.
    Get,
    /// Sets the value.
    Put {
        /// Time to live in milliseconds.
        ttl_ms: Option<u64>,
        value: Bytes,
    },
    /// Removes the key.
    Delete,
    /// Sets the value, and keeps the deadline.
    PutKeepingTtl(Bytes),
    /// Adds to the number.
    Increment {
        /// Time to live in milliseconds, if the key is created.
        ttl_ms: Option<u64>,
        /// The amount and the bounds.
        step: Step,
    },
    /// Sets the time to live in milliseconds, or removes it.
    SetTtl(Option<u64>),
    /// Only tests the condition.
    Check,
    /// Removes other keys, for the delete of a range.
    DeleteListed(Box<Listed>),
    /// The key names a channel or a stream.
    Message(MessageAction),
    /// Closes, loads or opens a range.
    Restore(Box<RestoreStep>),
    /// Changes the role of the shard, or what it has of its source.
    Mirror(Box<MirrorStep>),
}

/// The effect of an operation on a channel or a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageAction {
    /// Records a message of a channel.
    Publish(Bytes),
    /// Stores a message of a stream.
    Append {
        /// Time to live in milliseconds.
        ttl_ms: Option<u64>,
        /// The delay in milliseconds, or 0.
        delay_ms: u64,
        value: Bytes,
    },
    /// Any other change of a stream.
    Consume(Box<Consume>),
}

/// The form in which the log stores [`ringfort_request::ListedKeys`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The hash of the range.
    pub range: u64,
    /// The keys to remove, in order.
    pub data_keys: Vec<Bytes>,
    /// The shard may have more.
    pub more: bool,
}

/// A replicated operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOperation {
    /// The key under which the engine stores the value.
    pub data_key: Bytes,
    pub condition: Condition,
    /// The effect if the condition holds.
    pub action: Action,
}

impl CommandOperation {
    /// Whether the operation may read the key's value, and not only the value's head.
    pub(crate) fn reads_value(&self) -> bool {
        matches!(self.action, Action::Get | Action::Increment { .. } | Action::SetTtl(_))
            || self.condition.value().is_some()
    }
}

/// Operations with one identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operations {
    /// Whether the operations take effect together or not at all.
    pub atomic: bool,
    /// The identity by which a retry of the command is recognised.
    pub identity: CommandIdentity,
    /// Hash of the operations. It distinguishes a retry from another request with the same
    /// identity.
    pub fingerprint: u128,
    /// At least one operation; exactly one if not atomic.
    pub operations: Vec<CommandOperation>,
    /// The step of a transaction, if the operations are prepared or decide a transaction.
    pub step: Option<Box<TxnStep>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Reads and writes of a client.
    Operations(Operations),
    /// Removes keys if they still have the given versions, and from level 5 also if their deadlines have passed. Without keys, it only
    /// writes a time stamp.
    Expire(Vec<(Bytes, Version)>),
    /// A step of a transaction that has no operations.
    Release(TxnStep),
    /// Begins or continues to record changes.
    Record(Record),
    /// Removes the oldest records of the history.
    Trim(Trimmed),
    /// The effects of Redis programs.
    Round(Round<LoggedEffects>),
    /// A step of a long Redis program.
    Program(ProgramStep),
    /// A step of quotas.
    Quota(Box<QuotaStep>),
}

/// Builds payloads, one after another.
#[derive(Debug, Default)]
pub struct PayloadBuilder {
    /// Empty until the first command of a payload.
    buffer: BytesMut,
    commands: usize,
    /// The length of the previous payload if it had several commands. A buffer that grows is copied.
    previous: usize,
    /// The keyspace events that the state machine publishes for the payloads that begin from now on.
    pub events: Events,
}

impl PayloadBuilder {
    /// An empty payload.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of commands in the payload.
    #[must_use]
    pub fn commands(&self) -> usize {
        self.commands
    }

    /// Length of the payload.
    #[must_use]
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Whether the payload has no command.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.commands == 0
    }

    /// Adds operations that share one identity.
    pub fn operations(
        &mut self,
        namespace: NamespaceId,
        identity: &CommandIdentity,
        atomic: bool,
        operations: &[Operation],
    ) {
        let out = self.begin_command();
        out.put_u8(1);
        put_operations(out, namespace, identity, atomic, operations);
    }

    /// Adds a step of a transaction.
    ///
    /// # Panics
    /// The step is not one for the log.
    pub fn step(
        &mut self,
        namespace: NamespaceId,
        step: &TxnStep,
        identity: &CommandIdentity,
        operations: &[Operation],
    ) {
        let out = self.begin_command();
        out.put_u8(4);
        txn_command::put(out, step);
        if !step.is_release() {
            put_operations(out, namespace, identity, true, operations);
        }
    }

    /// Adds a command that removes expired keys.
    pub fn expire(&mut self, due: &[(Bytes, Version)]) {
        let out = self.begin_command();
        out.put_u8(3);
        put_varint(out, due.len() as u64);
        for (data_key, version) in due {
            put_bytes(out, data_key);
            out.put_u64_le(version.0);
        }
    }

    pub(crate) fn record(&mut self, record: &Record) {
        let out = self.begin_command();
        out.put_u8(5);
        put_bytes(out, &record.encode_to_vec());
    }

    pub(crate) fn trim(&mut self, Trimmed { through, bytes, oldest }: Trimmed) {
        let out = self.begin_command();
        out.put_u8(6);
        for number in [through, bytes, oldest.0] {
            put_varint(out, number);
        }
    }

    /// Adds a round of Redis programs.
    pub fn round(&mut self, round: &Round<impl Effects>) {
        let out = self.begin_command();
        out.put_u8(7);
        round_command::put(out, round);
    }

    /// Adds a step of a long Redis program.
    pub fn program(&mut self, step: &ProgramStep) {
        let out = self.begin_command();
        out.reserve(step.encoded_len() + 11);
        out.put_u8(9);
        step.encode_length_delimited(out).expect("the buffer grows");
    }

    /// Adds a step of quotas.
    pub fn quota_step(&mut self, step: &QuotaStep) {
        let out = self.begin_command();
        out.put_u8(10);
        step.encode_length_delimited(out).expect("the buffer grows");
    }

    fn begin_command(&mut self) -> &mut BytesMut {
        if self.commands == 0 {
            let expected =
                (self.previous + self.previous / 4).clamp(SMALL_PAYLOAD_BYTES, REUSED_BYTES_MAX);
            if !self.buffer.try_reclaim(expected) {
                self.buffer = BytesMut::with_capacity(expected.max(BUFFER_BYTES));
            }
            self.buffer.put_bytes(0, HEADER_BYTES);
            if self.events.is_on() {
                self.buffer.put_u8(EVENTS);
                self.buffer.put_u16_le(self.events.0);
            }
        }
        self.commands += 1;
        &mut self.buffer
    }

    /// Completes the payload with time stamp and feature level, and begins the next one. It must
    /// have a command.
    #[must_use]
    pub fn finish(&mut self, stamp: ShardTime, level: FeatureLevel) -> Bytes {
        self.previous = if self.commands > 1 { self.buffer.len() } else { 0 };
        self.commands = 0;
        self.buffer[0] = FORMAT;
        self.buffer[1] = level.0;
        self.buffer[2..HEADER_BYTES].copy_from_slice(&stamp.0.to_le_bytes());
        match self.buffer.len() > REUSED_BYTES_MAX {
            true => std::mem::take(&mut self.buffer).freeze(),
            false => self.buffer.split().freeze(),
        }
    }
}

/// The payload of the entry that ends an outage. It has no command.
#[must_use]
pub fn downtime_payload(stamp: ShardTime, level: FeatureLevel, downtime: Downtime) -> Bytes {
    let ms = downtime.ms.to_le_bytes();
    let flags = u8::from(downtime.retires_clocks) | u8::from(downtime.spares_locks) << 1;
    [&[FORMAT, level.0][..], &stamp.0.to_le_bytes(), &[DOWNTIME], &ms, &[flags]].concat().into()
}

/// The hash by which the retry of a transaction is recognised.
#[must_use]
pub fn fingerprint(operations: &[Operation]) -> u128 {
    let (mut hasher, mut out) = (xxhash_rust::xxh3::Xxh3::with_seed(2), BytesMut::new());
    for operation in operations {
        out.clear();
        put_operation(&mut out, NamespaceId::default(), operation);
        hasher.update(&out);
    }
    hasher.digest128()
}

fn put_operations(
    out: &mut BytesMut,
    namespace: NamespaceId,
    identity: &CommandIdentity,
    atomic: bool,
    operations: &[Operation],
) {
    out.put_u8(u8::from(atomic));
    put_identity(out, identity);
    put_varint(out, operations.len() as u64);
    for operation in operations {
        put_operation(out, namespace, operation);
    }
}

fn put_identity(out: &mut BytesMut, identity: &CommandIdentity) {
    match identity {
        CommandIdentity::None => out.put_u8(0),
        CommandIdentity::Key { principal, key, position } => {
            out.put_u8(1);
            put_bytes(out, principal);
            put_bytes(out, key);
            out.put_u16_le(*position);
        }
        CommandIdentity::Session(write) => {
            out.put_u8(3);
            put_bytes(out, &write.principal);
            out.put_u64_le(write.session.0);
            put_varint(out, write.sequence);
            put_varint(out, write.lowest_open);
            out.put_u16_le(write.position);
        }
    }
}

fn put_operation(out: &mut BytesMut, namespace: NamespaceId, operation: &Operation) {
    let (kind, has_ttl) = match operation {
        Operation::Get { .. } => (1, false),
        Operation::Put { .. } => (2, true),
        Operation::Delete { .. } => (3, false),
        Operation::PutKeepingTtl { .. } => (4, false),
        Operation::Increment { .. } => (5, true),
        Operation::Expire { .. } => (6, true),
        Operation::OnShard { step: ShardStep::DeleteListed(_), .. } => (7, false),
        Operation::Check { .. } => (8, false),
        Operation::Publish { .. } => (9, false),
        Operation::Append { delay: None, .. } => (10, true),
        Operation::Append { .. } => (14, true),
        Operation::Consume { .. } => (11, false),
        Operation::OnShard { step: ShardStep::Restore(_), .. } => (12, false),
        Operation::OnShard { step: ShardStep::Mirror(_), .. } => (13, false),
    };
    let namespace = if kind < 9 { namespace } else { operation.namespace() };
    out.put_u8(kind);
    put_condition(out, operation.condition());
    let put_key = |out: &mut BytesMut, key: &Key| {
        put_varint(out, (DATA_PREFIX_BYTES + key.as_bytes().len()) as u64);
        put_data_key(out, namespace, key.as_bytes());
    };
    put_key(out, operation.key());
    if let Operation::OnShard { step: ShardStep::DeleteListed(listed), .. } = operation {
        out.put_u64_le(listed.range);
        out.put_u8(listed.more.into());
        put_varint(out, listed.keys.len() as u64);
        listed.keys.iter().for_each(|key| put_key(out, key));
    }
    if let Operation::Consume { consume, .. } = operation {
        put_bytes(out, &consume.encode_to_vec());
    }
    if let Operation::OnShard { step: ShardStep::Restore(step), .. } = operation {
        step.encode_length_delimited(out).expect("the buffer grows");
    }
    if let Operation::OnShard { step: ShardStep::Mirror(step), .. } = operation {
        step.encode_length_delimited(out).expect("the buffer grows");
    }
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1);
    if let Some(delay) = operation.delay() {
        put_varint(out, ms(delay));
    }
    if has_ttl {
        put_varint(out, operation.ttl().map_or(0, ms));
    }
    if let Some(value) = operation.value() {
        put_bytes(out, value);
    }
    if let Operation::Increment { step: Step { by, min, max }, .. } = *operation {
        for number in [by, min, max] {
            out.put_i64_le(number);
        }
    }
}

fn put_condition(out: &mut BytesMut, condition: &Condition) {
    let (kind, versions) = match condition {
        Condition::Always => (0, None),
        Condition::Exists => (1, None),
        Condition::Absent => (2, None),
        Condition::VersionIn(versions) => (3, Some(versions)),
        Condition::VersionNotIn(versions) => (4, Some(versions)),
        Condition::ValueIs(_) => (5, None),
    };
    out.put_u8(kind);
    if let Some(value) = condition.value() {
        put_bytes(out, value);
    }
    if let Some(versions) = versions {
        put_varint(out, versions.len() as u64);
        for version in versions {
            out.put_u64_le(version.0);
        }
    }
}
