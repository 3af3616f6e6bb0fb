//! A watch, between a protocol module and its backend.

use std::sync::Arc;

use crate::{Change, Refusal, Selector};

/// The token of every position before the state is complete.
pub const FROM_STATE: &str = "state";

/// What a client watches.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The keys or channels.
    pub selector: Selector,
    /// Where the watch begins.
    pub from: WatchFrom,
    /// Whether the client wants the changes without their values.
    pub keys_only: bool,
}

/// Where a watch begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchFrom {
    /// The watch begins with the next change.
    Now,
    /// The watch first sends all existing items, and then their changes.
    State,
    /// The watch resumes after the line that carried this token.
    Token(String),
}

impl WatchFrom {
    /// Reads `now`, `state` or a token.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        match text {
            "" | "now" => Self::Now,
            FROM_STATE => Self::State,
            token => Self::Token(token.to_owned()),
        }
    }

    /// The text form, which [`Self::parse`] accepts.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Now => "now",
            Self::State => FROM_STATE,
            Self::Token(token) => token,
        }
    }
}

/// The next lines of a watch: changes, and then an optional note. A batch has at least one line.
#[derive(Clone, Debug, Default)]
pub struct WatchBatch {
    /// The changes, which are shared with other watchers.
    pub changes: Vec<Arc<Change>>,
    /// The note that follows the changes, if any.
    pub note: Option<Note>,
    /// The token of the last line. Earlier lines carry the previous token. With `None`, the last line carries the previous token too.
    pub token: Option<String>,
}

/// A line of a watch that reports its state instead of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// All existing items have been sent.
    Current,
    /// Every change that was acknowledged at least this many milliseconds ago has been sent.
    Progress(u64),
    /// The watch has ended for this reason. No line follows.
    End(Refusal),
}

impl WatchBatch {
    /// The end of a watch.
    #[must_use]
    pub fn end(why: Refusal) -> Self {
        let token = (why.code == crate::Code::HistoryGone).then(|| FROM_STATE.to_owned());
        Self { changes: Vec::new(), note: Some(Note::End(why)), token }
    }
}
