//! Durable streams of messages, and their groups of consumers (`docs/rfd/0028-channels-and-streams.md`, `docs/rfd/0038-job-queues.md`).

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use ringfort_types::FeatureLevel;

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
    #[prost(oneof = "StreamPart", tags = "3, 4, 5, 6")]
    pub part: Option<StreamPart>,
    /// The read does not wait if the stream has another generation than this. 0 stands for any generation.
    #[prost(uint64, tag = 7)]
    pub generation: u64,
}

impl StreamRead {
    /// The feature level that the leader must know.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        match self.part {
            Some(StreamPart::Pending(_) | StreamPart::Dead(_)) => FeatureLevel::QUEUES,
            None | Some(StreamPart::After(_) | StreamPart::Claimable(_)) => {
                FeatureLevel::OPERATIONS
            }
        }
    }
}

/// What a [`StreamRead`] asks for.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum StreamPart {
    /// The messages after this id.
    #[prost(uint64, tag = 3)]
    After(u64),
    /// Whether this group has something to claim, in [`Messages::more`].
    #[prost(bytes = "bytes", tag = 4)]
    Claimable(Bytes),
    /// The pending messages of a group, without their values.
    #[prost(message, tag = 5)]
    Pending(GroupPage),
    /// The dead messages of a group, without their values.
    #[prost(message, tag = 6)]
    Dead(GroupPage),
}

/// One page of a listing of a group's messages.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupPage {
    #[prost(bytes = "bytes", tag = 1)]
    pub group: Bytes,
    /// The page begins after this id.
    #[prost(uint64, tag = 2)]
    pub after: u64,
}

/// A change of a stream other than an append. Its result is [`Messages`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Consume {
    /// The name of a group. It is empty in steps that concern the whole stream.
    #[prost(bytes = "bytes", tag = 1)]
    pub group: Bytes,
    /// The step to execute. `None` deletes the group, or the whole stream if `group` is empty.
    #[prost(oneof = "ConsumeStep", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub step: Option<ConsumeStep>,
}

impl Consume {
    /// The feature level that every replica must know. An earlier version would take a step that it does not know for a delete.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        match self.step {
            None | Some(ConsumeStep::Claim(_) | ConsumeStep::Ack(_)) => FeatureLevel::OPERATIONS,
            Some(_) => FeatureLevel::QUEUES,
        }
    }
}

/// What a consumer or an operator does with a stream.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum ConsumeStep {
    /// Claims messages for a consumer.
    #[prost(message, tag = 2)]
    Claim(Claim),
    /// Acknowledges claimed messages, which ends their deliveries.
    #[prost(message, tag = 3)]
    Ack(Ack),
    #[prost(message, tag = 4)]
    Extend(Extend),
    #[prost(message, tag = 5)]
    Release(Release),
    /// Creates or configures the group.
    #[prost(message, tag = 6)]
    Configure(GroupSettings),
    /// Has dead messages delivered again.
    #[prost(message, tag = 7)]
    Retry(MessageIds),
    /// Finishes pending, waiting or dead messages without a receipt.
    #[prost(message, tag = 8)]
    Discard(MessageIds),
    /// Sets whether the stream removes the messages that every group has finished.
    #[prost(bool, tag = 9)]
    RemoveFinished(bool),
    /// Removes some of the oldest messages. [`Messages::more`] says whether the step has to be repeated.
    #[prost(message, tag = 10)]
    Trim(Trim),
    /// Searches the next messages for finished ones, while [`Messages::is_sweeping`] is true.
    #[prost(message, tag = 11)]
    Sweep(()),
    /// Creates the stream if it does not exist. No other step creates a stream, so only this step needs free space.
    #[prost(message, tag = 12)]
    Create(()),
}

/// Extends leases. The receipts stay valid.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Extend {
    #[prost(message, repeated, tag = 1)]
    pub receipts: Vec<Receipt>,
    /// The leases last at least so many milliseconds from now.
    #[prost(uint64, tag = 2)]
    pub lease_ms: u64,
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

/// A message of a stream.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Message {
    /// The id of the message. The ids of a stream start at 1 and have no gaps.
    #[prost(uint64, tag = 1)]
    pub id: u64,
    /// The content of the message.
    #[prost(bytes = "bytes", tag = 2)]
    pub value: Bytes,
    /// The claim that delivered the message, as in [`Receipt::claim`]. 0 means that the message was read without a claim.
    #[prost(uint64, tag = 3)]
    pub claim: u64,
    /// How often the message was claimed.
    #[prost(uint64, tag = 4)]
    pub deliveries: u64,
    /// In a listing of pending messages: what is left of the lease.
    #[prost(uint64, tag = 5)]
    pub lease_ms: u64,
}

/// The state of a consumer group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GroupInfo {
    #[prost(bytes = "bytes", tag = 1)]
    pub name: Bytes,
    /// Messages that were claimed and not acknowledged.
    #[prost(uint64, tag = 2)]
    pub pending: u64,
    /// An upper bound on the number of messages that the group has never claimed.
    #[prost(uint64, tag = 3)]
    pub backlog: u64,
    /// Messages that were given back, and will be delivered again.
    #[prost(uint64, tag = 4)]
    pub waiting: u64,
    /// Messages that have used up their deliveries.
    #[prost(uint64, tag = 5)]
    pub dead: u64,
    /// How many messages have expired or were trimmed before the group had finished them.
    #[prost(uint64, tag = 6)]
    pub missed: u64,
    /// For how long the oldest message that could be delivered has been waiting. 0 if there is no such message.
    #[prost(uint64, tag = 7)]
    pub oldest_waiting_ms: u64,
    /// As in [`GroupSettings`].
    #[prost(uint64, tag = 8)]
    pub max_deliveries: u64,
    #[prost(uint64, tag = 9)]
    pub backoff_ms: u64,
}

/// The result of a [`StreamRead`] or a [`Consume`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Messages {
    /// What was read or claimed.
    #[prost(message, repeated, tag = 1)]
    pub items: Vec<Message>,
    /// A lower bound on the ids of the stored messages. 0 means that the stream does not exist.
    #[prost(uint64, tag = 2)]
    pub first_id: u64,
    /// The id of the latest append.
    #[prost(uint64, tag = 3)]
    pub last_id: u64,
    /// A read has looked at the ids up to this one.
    #[prost(uint64, tag = 4)]
    pub through: u64,
    /// There is something to claim, something left to delete or to trim, or a further page.
    #[prost(bool, tag = 5)]
    pub more: bool,
    /// Whether each receipt or id of the step matched a message. For a delete or a configuration, whether its object existed.
    #[prost(bool, repeated, tag = 6)]
    pub found: Vec<bool>,
    /// Pending messages that a claim has found expired or deleted.
    #[prost(uint64, repeated, tag = 7)]
    pub expired: Vec<u64>,
    /// The number of stored messages.
    #[prost(uint64, tag = 8)]
    pub count: u64,
    /// The total size of the values of the stored messages.
    #[prost(uint64, tag = 9)]
    pub bytes: u64,
    /// The groups that were asked for. From feature level 6, the answer to a claim has its group.
    #[prost(message, repeated, tag = 10)]
    pub groups: Vec<GroupInfo>,
    /// A number that distinguishes this stream from every earlier stream with the same name. 0 means that the stream does not exist.
    #[prost(uint64, tag = 11)]
    pub generation: u64,
    /// Whether the stream removes the messages that every group has finished.
    #[prost(bool, tag = 12)]
    pub removes_finished: bool,
    /// Whether some messages have not been searched for finished ones since the retention or the groups have changed.
    #[prost(bool, tag = 13)]
    pub is_sweeping: bool,
    /// The number of messages that were appended with a delay, and whose delay no claim has found ended.
    #[prost(uint64, tag = 14)]
    pub delayed: u64,
    /// The number of messages that a trim has removed.
    #[prost(uint64, tag = 15)]
    pub trimmed: u64,
}
