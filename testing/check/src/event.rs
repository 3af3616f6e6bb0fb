//! The events of a history.

use serde::{Deserialize, Serialize};

/// One operation on one key, with its result. Each operation of a batch is a separate event, with the times of the batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// The client. It sends one request at a time.
    pub client: u32,
    pub key: String,
    pub operation: Operation,
    /// The time of the request, in microseconds since the start of the history. All clients use the same monotonic clock.
    pub invoked_us: u64,
    /// The time of the response or failure. A write with [`Outcome::Unknown`] may take effect later.
    pub returned_us: u64,
    pub outcome: Outcome,
    /// The position in a batch, if the operation is part of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<Member>,
    /// For a stale read, its staleness in microseconds: its result was current at most this long before the request. `None` for
    /// linearizable reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staleness_us: Option<u64>,
    /// A number that identifies a write among those of the key. Attempts with the same identity (idempotency key, or session and sequence)
    /// have the same number, and take effect at most once. `None` if there was only one attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write: Option<u64>,
}

/// A position in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// A number that identifies the batch in the history.
    pub batch: u64,
    /// The position of the operation, from 0.
    pub position: u32,
    /// Whether the batch is atomic.
    pub atomic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
pub enum Operation {
    /// Writes the key. No value is put twice on the same key, so each value identifies its put.
    Put {
        value: String,
        #[serde(default, skip_serializing_if = "Condition::is_always")]
        condition: Condition,
        /// The TTL in milliseconds. `None`: the key does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<u64>,
    },
    /// Deletes the key.
    Delete {
        #[serde(default, skip_serializing_if = "Condition::is_always")]
        condition: Condition,
    },
    /// Reads the key.
    Get,
    /// Tests a condition of a transaction. It writes nothing, and precedes the other operations.
    Check { condition: Condition },
    /// Adds 1 to a counter. Its result is [`Outcome::Found`], with the new number.
    Increment {
        /// The highest result that is allowed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max: Option<u64>,
        /// The TTL in milliseconds, if the key is created.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<u64>,
    },
    /// Sets or removes the TTL of a counter.
    Expire {
        /// The TTL in milliseconds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<u64>,
    },
    /// Puts a number again if the counter has it, and keeps the deadline.
    Rewrite { value: u64 },
}

impl Operation {
    /// Whether it is a write of a counter.
    #[must_use]
    pub fn is_of_counter(&self) -> bool {
        matches!(self, Self::Increment { .. } | Self::Expire { .. } | Self::Rewrite { .. })
    }
}

/// The condition of a write or a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// There is no condition.
    #[default]
    Always,
    /// The key does not exist.
    Absent,
    /// The key exists.
    Exists,
    /// The key has this version. 0: the key does not exist.
    Version(u64),
}

impl Condition {
    fn is_always(&self) -> bool {
        *self == Self::Always
    }

    /// Whether the condition holds for a key with this version. 0: the key does not exist.
    #[must_use]
    pub fn holds(self, version: u64) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => version == 0,
            Self::Exists => version != 0,
            Self::Version(wanted) => version == wanted,
        }
    }
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum Outcome {
    /// The write took effect.
    Written {
        /// The new version of the key.
        version: u64,
    },
    /// The key did not exist, for a get, a delete or an expire.
    Absent,
    /// A get found the key, or an increment took effect.
    Found { value: String, version: u64 },
    /// The condition of a check held, and its transaction took effect.
    Held,
    /// The condition of a write or a check did not hold.
    Refused {
        /// The current version of the key. 0: the key does not exist.
        current_version: u64,
    },
    /// The write did not take effect and never will, or the read failed.
    NotApplied,
    /// The write may have taken effect, or may still do so.
    Unknown,
}

impl Event {
    /// Whether the operation is a write.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self.operation, Operation::Get | Operation::Check { .. })
    }

    pub(crate) fn is_check(&self) -> bool {
        matches!(self.operation, Operation::Check { .. })
    }

    /// The number of its batch, if that is atomic.
    pub(crate) fn transaction(&self) -> Option<u64> {
        self.batch.filter(|at| at.atomic).map(|at| at.batch)
    }

    /// The earliest moment at which it can have taken effect.
    pub(crate) fn earliest_us(&self) -> u64 {
        self.invoked_us.saturating_sub(self.staleness_us.unwrap_or(0))
    }

    /// The version that the operation met if it took effect, as far as the result or the condition tells. 0: the key was absent.
    pub(crate) fn version_read(&self) -> Option<u64> {
        match (&self.outcome, self.condition()) {
            (Outcome::Found { version, .. }, _) if !self.is_write() => Some(*version),
            (Outcome::Refused { current_version }, _) => Some(*current_version),
            (Outcome::Absent, _) | (_, Condition::Absent) => Some(0),
            (_, Condition::Version(version)) => Some(version),
            _ => None,
        }
    }

    /// The condition of the write or the check.
    #[must_use]
    pub fn condition(&self) -> Condition {
        match self.operation {
            Operation::Put { condition, .. }
            | Operation::Delete { condition }
            | Operation::Check { condition } => condition,
            _ => Condition::Always,
        }
    }

    /// The value, if the operation is a put.
    #[must_use]
    pub fn put_value(&self) -> Option<&str> {
        match &self.operation {
            Operation::Put { value, .. } => Some(value),
            _ => None,
        }
    }

    /// The version of the key in the result, if it has one.
    #[must_use]
    pub fn named_version(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Written { version } | Outcome::Found { version, .. } => Some(version),
            Outcome::Refused { current_version } if current_version > 0 => Some(current_version),
            Outcome::Held => self.version_read().filter(|version| *version > 0),
            _ => None,
        }
    }
}
