//! The position of an entry in a log.

use std::fmt;

use ringfort_types::{Applied, Entry, Index, Term};

/// Term and index of an entry. Positions are ordered by term first: the log with the greater last
/// position is more up to date (dissertation, section 3.6.1). The default is the position before
/// the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// Term of the leader that created the entry.
    pub term: Term,
    /// The entry's index in the log. Index 0 is before the first entry.
    pub index: Index,
}

impl Position {
    /// The position of an entry.
    #[must_use]
    pub fn of(entry: &Entry) -> Self {
        Self { term: entry.term, index: entry.index }
    }
}

impl From<Applied> for Position {
    fn from(applied: Applied) -> Self {
        Self { term: applied.term, index: applied.index }
    }
}

impl From<Position> for Applied {
    fn from(position: Position) -> Self {
        Self { index: position.index, term: position.term }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}
