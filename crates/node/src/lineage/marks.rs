//! The marks that a data directory has had.

use ringfort_proto::peer as wire;
use ringfort_types::BootId;
use serde::{Deserialize, Serialize};

/// The marks of this many starts are kept. They fit into a hello.
pub(super) const STARTS_MAX: usize = 64;

/// A point in the history of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The lower half of the boot id of the process that made it.
    pub start: u64,
    /// Rises with each mark of the directory.
    pub count: u64,
}

impl Mark {
    pub(super) fn new(boot: BootId, count: u64) -> Self {
        Self { start: u64::try_from(boot.0 & u128::from(u64::MAX)).unwrap_or_default(), count }
    }
}

/// The history of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Marks up to this count are forgotten. The directory counts as having all of them.
    forgotten: u64,
    /// The latest mark of each start, oldest first.
    marks: Vec<Mark>,
}

impl Lineage {
    /// The count of the newest mark.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.marks.last().map_or(self.forgotten, |mark| mark.count)
    }

    pub(super) fn contains(&self, mark: Mark) -> bool {
        mark.count <= self.forgotten
            || self.marks.iter().any(|own| own.start == mark.start && own.count >= mark.count)
    }

    /// The newest mark, if this process has made it.
    pub(super) fn mark_of(&self, boot: BootId) -> Option<Mark> {
        self.marks.last().copied().filter(|mark| *mark == Mark::new(boot, mark.count))
    }

    /// Adds the next mark.
    pub(super) fn advance(&mut self, boot: BootId) {
        let next = Mark::new(boot, self.count().saturating_add(1));
        if self.mark_of(boot).is_some() {
            self.marks.pop();
        }
        self.marks.push(next);
        if self.marks.len() > STARTS_MAX {
            self.forgotten = self.marks.remove(0).count;
        }
    }

    /// Forgets all marks, including those of other copies. Counts rise far more slowly than the wall clock, so that exceeds them all.
    pub(super) fn forget(&mut self, unix_ms: u64) {
        *self = Self { forgotten: unix_ms.max(self.count()), marks: Vec::new() };
    }
}

impl From<&Lineage> for wire::Lineage {
    fn from(lineage: &Lineage) -> Self {
        let mark = |mark: &Mark| wire::Mark { start: mark.start, count: mark.count };
        Self { forgotten: lineage.forgotten, marks: lineage.marks.iter().map(mark).collect() }
    }
}

impl From<&wire::Lineage> for Lineage {
    fn from(lineage: &wire::Lineage) -> Self {
        let mark = |mark: &wire::Mark| Mark { start: mark.start, count: mark.count };
        Self { forgotten: lineage.forgotten, marks: lineage.marks.iter().map(mark).collect() }
    }
}
