//! The state of a message in a consumer group, and the retries and discards that depend on that state.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The state of a message in one consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration, Deserialize, Serialize)]
#[serde(from = "String", into = "&'static str")]
#[non_exhaustive]
pub enum MessageState {
    /// The server has not named the state, or only a later version knows it.
    Unknown = 0,
    /// The message was appended with a delay, which has not passed.
    Delayed = 1,
    /// The message is ready for its first delivery.
    Backlog = 2,
    /// A consumer has claimed the message.
    Pending = 3,
    /// A delivery has failed, and the message will be delivered again.
    Waiting = 4,
    /// All allowed deliveries have failed.
    Dead = 5,
    /// The group has acknowledged or discarded the message.
    Finished = 6,
    /// The group starts after the message.
    Skipped = 7,
    /// The stream no longer has the message, and keeps no record of the reason.
    Removed = 8,
    /// The stream has no such group, or has never had a message with this id.
    Absent = 9,
}

/// Each state with its name and its explanation, in the order of their numbers.
const STATES: [(MessageState, &str, &str); 10] = [
    (MessageState::Unknown, "unknown", "is not in a state that allows this"),
    (MessageState::Delayed, "delayed", "is delayed"),
    (MessageState::Backlog, "backlog", "is ready for its first delivery"),
    (MessageState::Pending, "pending", "is running"),
    (MessageState::Waiting, "waiting", "is waiting for another delivery"),
    (MessageState::Dead, "dead", "is dead"),
    (MessageState::Finished, "finished", "has finished or been discarded"),
    (MessageState::Skipped, "skipped", "is older than the start of the group"),
    (
        MessageState::Removed,
        "removed",
        "has finished or been discarded, or has expired or been trimmed",
    ),
    (MessageState::Absent, "absent", "does not exist in this group"),
];

impl MessageState {
    /// The name in JSON and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        STATES[self as usize].1
    }

    /// The rest of a sentence that begins with the message, such as `is running`.
    #[must_use]
    pub fn explanation(self) -> &'static str {
        STATES[self as usize].2
    }

    /// Whether a message in this state meets the condition that it is `expected`.
    ///
    /// The end of a delay changes nothing about a job that no consumer has claimed yet, so that job can still be cancelled.
    #[must_use]
    pub fn meets(self, expected: Self) -> bool {
        self == expected || (self, expected) == (Self::Backlog, Self::Delayed)
    }
}

impl From<String> for MessageState {
    fn from(name: String) -> Self {
        STATES.iter().find(|known| known.1 == name).map_or(Self::Unknown, |known| known.0)
    }
}

impl From<MessageState> for &'static str {
    fn from(state: MessageState) -> Self {
        state.name()
    }
}

impl fmt::Display for MessageState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Retries or discards messages, if they are still what the caller has seen.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SettleIf {
    #[prost(bool, tag = 1)]
    pub is_retry: bool,
    #[prost(uint64, repeated, tag = 2)]
    pub ids: Vec<u64>,
    /// The step does nothing if the stream has another generation. 0 stands for any generation.
    #[prost(uint64, tag = 3)]
    pub generation: u64,
    /// The step spares each message that does not [meet](MessageState::meets) this state.
    #[prost(enumeration = "MessageState", optional, tag = 4)]
    pub state: Option<i32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_read_by_its_name_and_a_later_state_is_unknown() {
        for (state, name, _) in STATES {
            assert_eq!(serde_json::json!(state), name);
            assert_eq!(serde_json::from_value::<MessageState>(name.into()).unwrap(), state);
        }
        assert_eq!(MessageState::from("paused".to_owned()), MessageState::Unknown);
    }
}
