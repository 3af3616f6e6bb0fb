//! The answer of each read and change of a stream. Between nodes, every answer travels as a [`StreamAnswer`].

mod wire;

use bytes::Bytes;
pub use wire::StreamAnswer;

use crate::message_state::MessageState;
use crate::messages::{GroupCursor, GroupSettings, JobFailure, MESSAGES_MAX};

/// A message of a stream.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Message {
    /// The id of the message. The ids of a stream start at 1 and have no gaps.
    #[prost(uint64, tag = 1)]
    pub id: u64,
    /// The content of the message.
    #[prost(bytes = "bytes", tag = 2)]
    pub value: Bytes,
    /// The claim that delivered the message, as in [`Receipt`](crate::Receipt). 0 means that the message was read without a claim.
    #[prost(uint64, tag = 3)]
    pub claim: u64,
    /// How often the message was claimed.
    #[prost(uint64, tag = 4)]
    pub deliveries: u64,
    /// In a listing of pending messages: what is left of the lease.
    #[prost(uint64, tag = 5)]
    pub lease_ms: u64,
    /// In a listing of waiting or delayed messages: the time until the message can be delivered.
    #[prost(uint64, tag = 6)]
    pub delay_ms: u64,
    /// In a listing of waiting or dead messages: the last failure, if the cluster has recorded it.
    #[prost(message, optional, tag = 7)]
    pub failure: Option<JobFailure>,
    /// In [`Located`] and [`Matched`]: the state of the message in a group.
    #[prost(enumeration = "MessageState", tag = 8)]
    pub state: i32,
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
    #[prost(bool, tag = 10)]
    pub has_jitter: bool,
    /// The part of the backlog whose delay has not ended. It is exact in a [`StreamInfo`], and an estimate in other answers.
    #[prost(uint64, tag = 11)]
    pub delayed: u64,
}

impl GroupInfo {
    /// The settings of the group, without its start.
    #[must_use]
    pub fn settings(&self) -> GroupSettings {
        let Self { max_deliveries, backoff_ms, has_jitter, .. } = *self;
        GroupSettings { start: 0, max_deliveries, backoff_ms, has_jitter }
    }
}

/// The figures of a stream, which are all 0 if the stream does not exist. They are the answer to a creation, a sweep and a change of the retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamState {
    /// A number that distinguishes this stream from every earlier stream with the same name.
    pub generation: u64,
    /// A lower bound on the ids of the stored messages.
    pub first_id: u64,
    /// The id of the latest append.
    pub last_id: u64,
    /// The number of stored messages, and the total size of their values.
    pub count: u64,
    pub bytes: u64,
    /// Whether the stream removes the messages that every group has finished.
    pub removes_finished: bool,
    /// Whether some messages have not been searched for finished ones since the retention or the groups have changed.
    pub is_sweeping: bool,
    /// The number of stored messages whose delay has not ended. It is exact in a [`StreamInfo`], and an upper bound in other answers.
    pub delayed: u64,
}

impl StreamState {
    #[must_use]
    pub fn exists(&self) -> bool {
        self.first_id > 0
    }
}

/// A stream with all its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamInfo {
    pub stream: StreamState,
    pub groups: Vec<GroupInfo>,
}

/// The answer to a plain read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagesRead {
    pub stream: StreamState,
    pub items: Vec<Message>,
    /// The read has looked at the ids up to this one.
    pub through: u64,
}

/// The answer to the question whether a group has something to claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claimable {
    pub stream: StreamState,
    /// As in [`Claimed`].
    pub group: Option<GroupInfo>,
    pub has_work: bool,
    /// As in [`Claimed`].
    pub group_exists: bool,
}

/// The answer to a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claimed {
    pub stream: StreamState,
    /// `None` if the stream does not exist, or the cluster lacks the feature level of job queues.
    pub group: Option<GroupInfo>,
    pub items: Vec<Message>,
    /// Pending messages that the claim has found expired or deleted.
    pub expired: Vec<u64>,
    /// Whether the cluster has the feature level for a release with an error.
    pub keeps_errors: bool,
    /// Whether the group exists, and the cluster has the feature level for a claim that requires this.
    pub group_exists: bool,
}

impl Claimed {
    /// Whether the claim is empty, and the group has its limit of pending messages and further messages.
    #[must_use]
    pub fn is_group_full(&self) -> bool {
        self.items.is_empty()
            && self.group.as_ref().is_some_and(|group| {
                group.pending >= MESSAGES_MAX.into() && group.backlog + group.waiting > 0
            })
    }
}

/// The answer to a step that names receipts or ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Matched {
    /// Whether each receipt or id has matched a message.
    pub found: Vec<bool>,
    /// The id and the state of each message that a retry or a discard has not changed, in the order of the step. The list is empty below
    /// the feature level of conditions.
    pub refused: Vec<Message>,
    /// The stream has another generation than the step requires, so the step has looked at no message.
    pub is_replaced: bool,
}

impl Matched {
    /// For each id of a retry or a discard: `None` if the step has changed the message, and otherwise the state of the message.
    pub fn refusals(&self) -> impl Iterator<Item = Option<MessageState>> {
        let mut states = self.refused.iter().map(Message::state);
        self.found.iter().map(move |found| (!found).then(|| states.next().unwrap_or_default()))
    }
}

/// The answer to the look-up of a message by its id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Located {
    pub stream: StreamState,
    /// Whether a read would return the message.
    pub is_stored: bool,
    /// The name of each group, and the message as that group has it, without its value.
    pub groups: Vec<(Bytes, Message)>,
}

/// The answer to the configuration of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Configured {
    pub stream: StreamState,
    pub is_created: bool,
    /// The settings after an update. A step that replaces all settings does not repeat them.
    pub settings: Option<GroupSettings>,
}

/// The answer to one step of a trim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trimmed {
    pub stream: StreamState,
    /// The number of removed messages.
    pub count: u64,
    /// Whether the step has to be repeated.
    pub is_unfinished: bool,
}

/// The answer to one step of the delete of a stream or a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamDeleted {
    pub existed: bool,
    /// Whether the step has to be repeated.
    pub is_unfinished: bool,
    /// As in [`StreamState`].
    pub is_sweeping: bool,
    /// The stream has another generation than the step requires, so nothing was deleted.
    pub is_replaced: bool,
}

/// One page of a group's messages in one state, without their values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupListing {
    pub stream: StreamState,
    /// `None` if the group does not exist.
    pub group: Option<GroupInfo>,
    pub items: Vec<Message>,
    /// Where the next page begins. `None` on the last page.
    pub next: Option<GroupCursor>,
}

/// The answer to one step of a retry or discard of all dead messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeadSettled {
    pub stream: StreamState,
    /// A number that no other step in the shard has. `None` if the stream has no such group, or has another generation.
    pub number: Option<u64>,
    pub count: u64,
    /// The id after which the next step begins. `None` after the last step.
    pub next: Option<u64>,
}
