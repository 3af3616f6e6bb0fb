//! The replicated commands and their encoding. An entry contains all commands that the shard's
//! leader collected in one turn.
//!
//! ```text
//! payload    format(1) = 1   level(1)   stamp(8)   command…
//! command    01 operations   flags(1)  identity  count(v)  operation…
//!            03 expire       count(v)  { data key(v,…)  version(8) }…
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
//! ttl        in ms(v), 0: none
//! condition  00 always   01 exists   02 absent   03 version in   04 version not in, each: count(v) version(8)…
//!            05 value is     value(v,…)
//! ```
//!
//! (n): n bytes, little endian. (v): a number in LEB128, at most 10 bytes. (v,…): that many bytes
//! follow. The data key is the key under which the engine stores the value (see
//! `docs/formats/command.md`), so that applying an entry copies nothing.
//!
//! `level` is the cluster's active feature level as the leader knew it. A replica that does not
//! know the level stops, because its state could diverge.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringfort_request::{Condition, Identity, Operation, Step};
use ringfort_types::idempotency::written_otherwise;
use ringfort_types::{FeatureLevel, Key, NamespaceId, SessionId, ShardTime, Version};

use crate::layout::{DATA_PREFIX_BYTES, put_data_key};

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
    /// The session.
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
        /// The value.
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
    /// Removes other keys, for the delete of a range.
    DeleteListed(Box<Listed>),
}

/// [`ringfort_request::ListedKeys`] as the log has them.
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
    /// The condition.
    pub condition: Condition,
    /// The effect if the condition holds.
    pub action: Action,
}

impl CommandOperation {
    /// Whether it may read the key's value, and not only its head.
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
    /// Recognises a retry.
    pub identity: CommandIdentity,
    /// Hash of the operations. It distinguishes a retry from another request with the same
    /// identity.
    pub fingerprint: u128,
    /// At least one operation; exactly one if not atomic.
    pub operations: Vec<CommandOperation>,
}

/// A command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Reads and writes of a client.
    Operations(Operations),
    /// Removes keys if they still have the given versions, and from level 5 also if their deadlines have passed. Without keys, it only
    /// writes a time stamp.
    Expire(Vec<(Bytes, Version)>),
}

/// Builds payloads, one after another.
#[derive(Debug, Default)]
pub struct PayloadBuilder {
    /// Empty until the first command of a payload.
    buffer: BytesMut,
    commands: usize,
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
        out.put_u8(u8::from(atomic));
        put_identity(out, identity);
        put_varint(out, operations.len() as u64);
        for operation in operations {
            put_operation(out, namespace, operation);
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

    fn begin_command(&mut self) -> &mut BytesMut {
        if self.commands == 0 {
            if !self.buffer.try_reclaim(SMALL_PAYLOAD_BYTES) {
                self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
            }
            self.buffer.put_bytes(0, HEADER_BYTES);
        }
        self.commands += 1;
        &mut self.buffer
    }

    /// Completes the payload with time stamp and feature level, and begins the next one. It must
    /// have a command.
    #[must_use]
    pub fn finish(&mut self, stamp: ShardTime, level: FeatureLevel) -> Bytes {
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
        Operation::DeleteListed { .. } => (7, false),
    };
    out.put_u8(kind);
    put_condition(out, operation.condition());
    let put_key = |out: &mut BytesMut, key: &Key| {
        put_varint(out, (DATA_PREFIX_BYTES + key.as_bytes().len()) as u64);
        put_data_key(out, namespace, key.as_bytes());
    };
    put_key(out, operation.key());
    if let Operation::DeleteListed { listed, .. } = operation {
        out.put_u64_le(listed.range);
        out.put_u8(listed.more.into());
        put_varint(out, listed.keys.len() as u64);
        listed.keys.iter().for_each(|key| put_key(out, key));
    }
    if has_ttl {
        let ms = |ttl: Duration| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1);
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

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

fn put_varint(out: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8((value & 0x7f) as u8);
}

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
        Ok(Self { stamp, level, rest: payload, total })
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
        _ => None,
    }
}

fn read_operations(rest: &mut Bytes) -> Option<Operations> {
    let flags = rest.try_get_u8().ok()?;
    let identity = read_identity(rest)?;
    let encoded = rest.clone();
    let count = read_count(rest, 4)?;
    let operations = (0..count).map(|_| read_operation(rest)).collect::<Option<Vec<_>>>()?;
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
    Some(Operations { atomic, identity, fingerprint, operations })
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

fn read_data_key(rest: &mut Bytes) -> Option<Bytes> {
    read_bytes(rest).filter(|key| key.len() > DATA_PREFIX_BYTES && key[0] == crate::layout::DATA)
}

/// Reads the number of items that have at least `bytes_min` bytes each. Limited by the remaining
/// bytes, so that memory can be allocated for it.
fn read_count(rest: &mut Bytes, bytes_min: usize) -> Option<usize> {
    let count = usize::try_from(read_varint(rest)?).ok()?;
    (count <= rest.len() / bytes_min).then_some(count)
}

fn read_bytes(rest: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(read_varint(rest)?).ok()?;
    (len <= rest.len()).then(|| rest.split_to(len))
}

fn read_varint(rest: &mut Bytes) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = rest.try_get_u8().ok()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
