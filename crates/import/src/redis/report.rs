//! What an import or an export has done.

use std::collections::BTreeMap;

use super::extra::Extra;
use super::key::Word;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Direction {
    #[default]
    Import,
    Export,
}

impl Direction {
    pub fn verb(self) -> &'static str {
        if self == Self::Import { "import" } else { "export" }
    }
}

/// What has become of a key without a problem.
#[derive(Clone, Copy)]
pub(super) enum Done {
    Copied,
    /// The target had a key of that name.
    Kept,
    Equal,
    /// A cache of Ringfort has evicted the copy.
    Evicted,
}

/// A reason for each key, by its database in the source and its name.
pub type Problems = BTreeMap<(u32, Word), String>;

#[derive(Default)]
pub struct Report {
    pub direction: Direction,
    pub copied: u64,
    pub kept: u64,
    pub equal: u64,
    pub evicted: u64,
    pub extra: Extra,
    pub not_copied: Problems,
    pub different: Problems,
    /// What helps against the differences, if `--replace` alone does not.
    pub remedy: Option<&'static str>,
}

impl Report {
    pub(super) fn new(direction: Direction) -> Self {
        Self { direction, ..Self::default() }
    }

    pub(super) fn count(&mut self, done: Done, keys: usize) {
        *match done {
            Done::Copied => &mut self.copied,
            Done::Kept => &mut self.kept,
            Done::Equal => &mut self.equal,
            Done::Evicted => &mut self.evicted,
        } += keys as u64;
    }

    /// Whether the target has an equal copy of every key, and no key that may be left from an earlier copy.
    pub fn is_success(&self) -> bool {
        self.not_copied.is_empty() && self.different.is_empty() && self.extra.stale == 0
    }
}
