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
    /// Where it begins.
    pub from: WatchFrom,
    /// Values are not needed.
    pub keys_only: bool,
}

/// Where a watch begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchFrom {
    /// With the next change.
    Now,
    /// With all existing items.
    State,
    /// Behind the line that had this token.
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

    /// What [`Self::parse`] reads.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Now => "now",
            Self::State => FROM_STATE,
            Self::Token(token) => token,
        }
    }
}

/// The next lines of a watch: changes, and then a note. It has at least one.
#[derive(Clone, Debug, Default)]
pub struct WatchBatch {
    /// The changes. Watchers share them.
    pub changes: Vec<Arc<Change>>,
    /// What follows them.
    pub note: Option<Note>,
    /// The token of the last line. The others have the previous one. `None`: all do.
    pub token: Option<String>,
}

/// A line that is no change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// All existing items have been sent.
    Current,
    /// Everything was sent that had been acknowledged so many milliseconds ago.
    Progress(u64),
    /// Nothing follows.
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
