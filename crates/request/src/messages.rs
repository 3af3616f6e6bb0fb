//! Durable streams of messages, and their groups of consumers (`docs/rfd/0028-channels-and-streams.md`, `docs/rfd/0038-job-queues.md`).

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use ringfort_types::FeatureLevel;

use crate::message_state::{MessageState, SettleIf};

/// The most messages of one read, claim or acknowledgement, and the most that are pending in a group.
pub const MESSAGES_MAX: u32 = 1000;
/// The answer to a read or a claim ends with the message that reaches this size.
pub const MESSAGES_BYTES: usize = 256 << 10;
/// The most groups of a stream.
pub const GROUPS_MAX: usize = 64;
/// The longest name of a group, in bytes.
pub const GROUP_BYTES_MAX: usize = 128;
/// A backoff stops doubling at this many milliseconds.
pub const BACKOFF_MS_MAX: u64 = 3_600_000;
/// A failed message keeps at most this many bytes of its error.
pub const ERROR_BYTES_MAX: usize = 1024;
/// An error of at most this many bytes needs no free space, so that consumers can go on when a node or a quota is full.
pub const SHORT_ERROR_BYTES: usize = 64;
/// The stream in which nodes keep the positions that are too many for a watch token. Clients cannot use this name.
pub const MARKS_STREAM: &[u8] = b"\0marks";

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StreamRead {
    /// The name of the stream.
    #[prost(bytes = "bytes", tag = 1)]
    pub name: Bytes,
    /// The most messages in the answer.
    #[prost(uint32, tag = 2)]
    pub limit: u32,
    /// `None`: the state of the stream and of its groups.
    #[prost(oneof = "StreamPart", tags = "3, 4, 5, 6, 8, 9, 10, 11, 12")]
    pub part: Option<StreamPart>,
    /// The read does not wait if the stream has another generation than this. 0 stands for any generation.
    #[prost(uint64, tag = 7)]
    pub generation: u64,
}

impl StreamRead {
    /// The feature level that the leader must know. `None`: every supported level has this read.
    #[must_use]
    pub fn level(&self) -> Option<FeatureLevel> {
        match self.part {
            Some(StreamPart::ClaimableExisting(_)) => Some(FeatureLevel::GROUP_UPDATES),
            Some(StreamPart::Locate(_)) => Some(FeatureLevel::JOB_CONDITIONS),
            _ => None,
        }
    }
}

/// What a [`StreamRead`] asks for.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum StreamPart {
    /// The messages after this id.
    #[prost(uint64, tag = 3)]
    After(u64),
    /// Whether this group has something to claim.
    #[prost(bytes = "bytes", tag = 4)]
    Claimable(Bytes),
    /// The pending messages of a group, without their values.
    #[prost(message, tag = 5)]
    Pending(GroupPage),
    /// The dead messages of a group, without their values.
    #[prost(message, tag = 6)]
    Dead(GroupPage),
    /// The messages that a group will deliver again.
    #[prost(message, tag = 8)]
    Waiting(GroupPage),
    /// The messages whose delay has not ended, and which a group will deliver.
    #[prost(message, tag = 9)]
    Delayed(GroupPage),
    /// The messages that are ready for their first delivery by a group.
    #[prost(message, tag = 10)]
    Backlog(GroupPage),
    /// As `Claimable`, but the read does not wait if the group does not exist.
    #[prost(bytes = "bytes", tag = 11)]
    ClaimableExisting(Bytes),
    /// The state of the message with this id in each group.
    #[prost(uint64, tag = 12)]
    Locate(u64),
}

/// The states of a group's messages that can be listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    Backlog,
    Delayed,
    Pending,
    Waiting,
    Dead,
}

impl From<JobState> for MessageState {
    fn from(state: JobState) -> Self {
        match state {
            JobState::Backlog => Self::Backlog,
            JobState::Delayed => Self::Delayed,
            JobState::Pending => Self::Pending,
            JobState::Waiting => Self::Waiting,
            JobState::Dead => Self::Dead,
        }
    }
}

/// One page of a listing of a group's messages.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupPage {
    #[prost(bytes = "bytes", tag = 1)]
    pub group: Bytes,
    /// The page begins after the [`GroupCursor`] with this id and the time in the next field.
    #[prost(uint64, tag = 2)]
    pub after: u64,
    #[prost(uint64, tag = 3)]
    pub after_time: u64,
}

impl GroupPage {
    /// The page that follows `cursor`. The default cursor stands for the start of a listing.
    #[must_use]
    pub fn new(group: Bytes, cursor: GroupCursor) -> Self {
        Self { group, after: cursor.id, after_time: cursor.time }
    }
}

/// A position in a listing of a group's messages. The time is 0 in a listing that is sorted by id alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupCursor {
    pub time: u64,
    pub id: u64,
}

impl fmt::Display for GroupCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.time {
            0 => write!(f, "{}", self.id),
            time => write!(f, "{time}-{}", self.id),
        }
    }
}

impl FromStr for GroupCursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (time, id) = text.split_once('-').unwrap_or(("0", text));
        Ok(Self { time: time.parse()?, id: id.parse()? })
    }
}

/// A change of a stream other than an append.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Consume {
    /// The name of a group. It is empty in steps that concern the whole stream.
    #[prost(bytes = "bytes", tag = 1)]
    pub group: Bytes,
    /// The step to execute. `None` deletes the group, or the whole stream if `group` is empty.
    #[prost(
        oneof = "ConsumeStep",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 15, 16, 17, 18"
    )]
    pub step: Option<ConsumeStep>,
    /// The wall clock of the node that took the request, or 0. The time only labels failures, and decides nothing.
    #[prost(uint64, tag = 14)]
    pub unix_ms: u64,
}

impl Consume {
    /// A change without a wall clock.
    #[must_use]
    pub fn new(group: Bytes, step: Option<ConsumeStep>) -> Self {
        Self { group, step, unix_ms: 0 }
    }

    /// The size of the errors that the change stores, if they need free space.
    #[must_use]
    pub fn error_bytes(&self) -> usize {
        match &self.step {
            Some(ConsumeStep::Release(release)) if release.error.len() > SHORT_ERROR_BYTES => {
                release.error.len() * release.receipts.len()
            }
            _ => 0,
        }
    }

    /// The feature level that every replica must know, because a replica takes an unknown step for a delete. `None`: every supported
    /// level has this step.
    #[must_use]
    pub fn level(&self) -> Option<FeatureLevel> {
        match self.step {
            Some(ConsumeStep::ClaimExisting(_) | ConsumeStep::Update(_)) => {
                Some(FeatureLevel::GROUP_UPDATES)
            }
            Some(ConsumeStep::SettleIf(_) | ConsumeStep::DeleteIf(_)) => {
                Some(FeatureLevel::JOB_CONDITIONS)
            }
            _ => None,
        }
    }
}

/// What a consumer or an operator does with a stream.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum ConsumeStep {
    /// Claims messages for a consumer, and creates a missing group.
    #[prost(message, tag = 2)]
    Claim(Claim),
    /// Acknowledges claimed messages, which ends their deliveries.
    #[prost(message, tag = 3)]
    Ack(Ack),
    #[prost(message, tag = 4)]
    Extend(Extend),
    #[prost(message, tag = 5)]
    Release(Release),
    /// Creates the group, or replaces its settings.
    #[prost(message, tag = 6)]
    Configure(GroupSettings),
    /// Has dead messages delivered again.
    #[prost(message, tag = 7)]
    Retry(MessageIds),
    /// Finishes delayed, pending, waiting or dead messages without a receipt.
    #[prost(message, tag = 8)]
    Discard(MessageIds),
    /// Sets whether the stream removes the messages that every group has finished.
    #[prost(bool, tag = 9)]
    RemoveFinished(bool),
    /// Removes some of the oldest messages.
    #[prost(message, tag = 10)]
    Trim(Trim),
    /// Searches the next messages for finished ones, while the stream [is sweeping](crate::StreamState::is_sweeping).
    #[prost(message, tag = 11)]
    Sweep(()),
    /// Creates the stream if it does not exist. No other step creates a stream.
    #[prost(message, tag = 12)]
    Create(()),
    #[prost(message, tag = 13)]
    SettleDead(SettleDead),
    /// As `Claim`, but does nothing if the group does not exist.
    #[prost(message, tag = 15)]
    ClaimExisting(Claim),
    /// Creates the group, or changes some of its settings.
    #[prost(message, tag = 16)]
    Update(GroupUpdate),
    /// As `Retry` or `Discard`, with a condition.
    #[prost(message, tag = 17)]
    SettleIf(SettleIf),
    /// Deletes the group or the stream, unless the stream has another generation than this.
    #[prost(uint64, tag = 18)]
    DeleteIf(u64),
}

/// Retries or discards the first dead messages in a range of ids.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SettleDead {
    #[prost(bool, tag = 1)]
    pub is_retry: bool,
    /// The range begins after this id, and ends with the id `last`.
    #[prost(uint64, tag = 2)]
    pub after: u64,
    #[prost(uint64, tag = 3)]
    pub last: u64,
    /// The step does nothing if the stream has another generation. 0 stands for any generation.
    #[prost(uint64, tag = 4)]
    pub generation: u64,
}

/// Extends leases. The receipts stay valid.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Extend {
    #[prost(message, repeated, tag = 1)]
    pub receipts: Vec<Receipt>,
    /// The leases last at least so many milliseconds from now.
    #[prost(uint64, tag = 2)]
    pub lease_ms: u64,
    /// The handlers have reached their timeout. That is the cause of the failures if the leases end.
    #[prost(bool, tag = 3)]
    pub has_timed_out: bool,
}

/// Gives claimed messages back, which ends their receipts.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Release {
    #[prost(message, repeated, tag = 1)]
    pub receipts: Vec<Receipt>,
    /// The time before the next delivery. With `None`, the group's backoff applies.
    #[prost(uint64, optional, tag = 2)]
    pub delay_ms: Option<u64>,
    /// The consumer has not begun the work, so these deliveries do not count.
    #[prost(bool, tag = 3)]
    pub is_unstarted: bool,
    /// Why the deliveries have failed, in at most [`ERROR_BYTES_MAX`] bytes.
    #[prost(string, tag = 4)]
    pub error: String,
}

impl Release {
    /// Shortens the error to at most `bytes`, without splitting a character.
    pub fn cut_error(&mut self, bytes: usize) {
        let end = (0..=bytes).rfind(|end| self.error.is_char_boundary(*end));
        self.error.truncate(end.unwrap_or(0));
    }
}

/// The last failed delivery of a waiting or dead message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JobFailure {
    #[prost(enumeration = "JobEnd", tag = 1)]
    pub end: i32,
    /// The error of the release.
    #[prost(string, tag = 2)]
    pub error: String,
    /// The time of the failure. It is unknown for a lease from before an upgrade, a restore or a switchover.
    #[prost(uint64, optional, tag = 3)]
    pub unix_ms: Option<u64>,
}

/// How a failed delivery has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum JobEnd {
    Released = 0,
    LeaseEnded = 1,
    /// The lease has ended after the consumer had reported a timeout.
    TimedOut = 2,
}

/// The settings of a consumer group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GroupSettings {
    /// The first id that a new group delivers. 0 stands for the oldest message, and [`GroupSettings::END`] for the next append.
    #[prost(uint64, tag = 1)]
    pub start: u64,
    /// A message is dead when so many deliveries have failed. 0 means no limit.
    #[prost(uint64, tag = 2)]
    pub max_deliveries: u64,
    /// The pause after the first failed delivery.
    #[prost(uint64, tag = 3)]
    pub backoff_ms: u64,
    /// Whether each pause is spread between half and all of its length.
    #[prost(bool, tag = 4)]
    pub has_jitter: bool,
}

impl GroupSettings {
    /// The start of a group that receives only later messages.
    pub const END: u64 = u64::MAX;

    /// The pause after a message has failed so many times.
    #[must_use]
    pub fn backoff_after(&self, deliveries: u64) -> u64 {
        let doubled = self.backoff_ms.saturating_mul(1 << deliveries.saturating_sub(1).min(32));
        doubled.min(BACKOFF_MS_MAX.max(self.backoff_ms))
    }

    /// Whether a message is dead after it has failed so many times.
    #[must_use]
    pub fn is_dead_after(&self, deliveries: u64) -> bool {
        self.max_deliveries > 0 && deliveries >= self.max_deliveries
    }
}

/// A change of some [`GroupSettings`]. `None` keeps a setting.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GroupUpdate {
    #[prost(uint64, tag = 1)]
    pub start: u64,
    #[prost(uint64, optional, tag = 2)]
    pub max_deliveries: Option<u64>,
    #[prost(uint64, optional, tag = 3)]
    pub backoff_ms: Option<u64>,
    #[prost(bool, optional, tag = 4)]
    pub has_jitter: Option<bool>,
}

impl GroupUpdate {
    /// The settings after this change.
    #[must_use]
    pub fn applied_to(self, old: GroupSettings) -> GroupSettings {
        GroupSettings {
            start: self.start,
            max_deliveries: self.max_deliveries.unwrap_or(old.max_deliveries),
            backoff_ms: self.backoff_ms.unwrap_or(old.backoff_ms),
            has_jitter: self.has_jitter.unwrap_or(old.has_jitter),
        }
    }
}

/// The ids of some messages of a stream.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MessageIds {
    #[prost(uint64, repeated, tag = 1)]
    pub ids: Vec<u64>,
}

/// Removes the oldest message for as long as its id is below `before` and the stream has more than `keep` messages.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Trim {
    #[prost(uint64, tag = 1)]
    pub before: u64,
    #[prost(uint64, tag = 2)]
    pub keep: u64,
}

/// Takes messages whose lease has ended, and then in turns messages that were given back and new ones.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Claim {
    /// The maximum number of messages to claim.
    #[prost(uint32, tag = 1)]
    pub limit: u32,
    /// For how many milliseconds no other consumer can claim the same messages.
    #[prost(uint64, tag = 2)]
    pub lease_ms: u64,
}

/// Acknowledges claimed messages, which ends their deliveries.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ack {
    #[prost(message, repeated, tag = 1)]
    pub receipts: Vec<Receipt>,
}

/// Identifies one delivery of a message to a consumer.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Receipt {
    #[prost(uint64, tag = 1)]
    pub id: u64,
    /// The version that the shard assigned to the claim which delivered the message.
    #[prost(uint64, tag = 2)]
    pub claim: u64,
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.id, self.claim)
    }
}

impl FromStr for Receipt {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (id, claim) = text.split_once('-').unwrap_or((text, ""));
        Ok(Self { id: id.parse()?, claim: claim.parse()? })
    }
}
