//! The problems that a consumer reports without ending.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::Error;

const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The caller's function for warnings.
pub(super) type Warn<'a> = dyn Fn(ConsumerWarning) + Send + Sync + 'a;

/// A problem that does not end a [`Consumer`](crate::Consumer). Its text is a sentence for a log.
#[derive(Debug)]
#[non_exhaustive]
pub enum ConsumerWarning {
    /// The handler of the message with this id has succeeded, but the delivery had ended before. The work may be done twice.
    AckRefused(u64),
    /// The delivery of the message with this id has ended while its handler ran. The handler was cancelled.
    LeaseLost(u64),
    /// The handler of the message with this id was cancelled at its timeout.
    TimedOut(u64),
    /// The message with this id has expired before it was acknowledged.
    Expired(u64),
    /// This is the total number of messages that expired or were trimmed before the group finished them. It is reported when it has risen.
    Missed(u64),
    /// The acknowledgement or release of the message with this id has failed. The message may return when its lease ends.
    Unsettled(u64, Arc<Error>),
    /// A request has failed, and will be repeated. An outage is reported at its first failure, and then once a minute.
    Retrying(Error),
    /// The handler of the message with this id has returned this error to [`Consumer::process`](crate::Consumer::process), or has panicked.
    Failed(u64, String),
    /// The stream was restored, or created again together with the group, so the group may have other settings.
    StreamReplaced,
    /// The group delivers no further message, because too many messages are pending. This is reported at most once a minute.
    GroupFull,
}

impl fmt::Display for ConsumerWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AckRefused(id) => write!(
                f,
                "message {id} may be done twice: its delivery had ended before it was acknowledged; is the lease too short?"
            ),
            Self::LeaseLost(id) => write!(
                f,
                "the work on message {id} is cancelled: another consumer has claimed the message, or it was removed"
            ),
            Self::TimedOut(id) => write!(
                f,
                "the work on message {id} is cancelled: it has taken longer than the timeout of a job"
            ),
            Self::Expired(id) => write!(f, "message {id} has expired before it was acknowledged"),
            Self::Missed(total) => write!(
                f,
                "messages have expired or were trimmed before the group finished them: {total} missed in total"
            ),
            Self::Unsettled(id, error) => write!(f, "message {id} may be done twice: {error}"),
            Self::Retrying(error) => write!(f, "{error}; trying again"),
            Self::Failed(id, error) => write!(f, "message {id} has failed: {error:?}"),
            Self::StreamReplaced => f.write_str(
                "the stream was replaced by a new stream of the same name: check that the group still has its settings",
            ),
            Self::GroupFull => f.write_str(
                "the group is at its limit of pending messages: its further messages are not delivered until consumers finish jobs or leases end",
            ),
        }
    }
}

/// Limits the warnings about a lasting problem to one a minute.
#[derive(Default)]
pub(super) struct Reminder {
    not_before: Duration,
}

impl Reminder {
    /// Returns whether the problem is to be reported now.
    pub(super) fn poll(&mut self, now: Duration) -> bool {
        let is_due = self.not_before <= now;
        if is_due {
            self.not_before = now + REMINDER_INTERVAL;
        }
        is_due
    }
}
