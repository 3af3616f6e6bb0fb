//! The recent versions of an open tree, as an undo log.
//!
//! The pages in memory show one version at a time. A command names the version that it needs, by what it has read from the tree's key and
//! descriptor, and the log takes the pages there. So a read sees the applied version while a round is under way, and nothing has to be
//! told about a program that is undone, a round that is lost, or the writes of another leader.

use ringfort_request::redis::keys::Pages;

use super::edit::Edit;
use super::journal::Journal;
use super::slots::{Slot, Slots, Status};

/// The log keeps memory for so many changes when it is cleared.
const KEPT_CHANGES: usize = 8192;

/// The state of a tree, apart from its pages. `pages` and `journal` identify the version.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Version {
    /// `None`: the tree has no pages in the database.
    pub(super) pages: Option<Pages>,
    pub(super) journal: Option<Journal>,
    pub(super) elements: u64,
    /// The highest number that a page has had. Numbers are never reused.
    pub(super) last_number: u64,
}

/// The difference between the pages before and after a change. Applying a change to the pages turns it into its inverse.
#[derive(Debug)]
pub(super) enum Change {
    /// The other state of a slot. `None`: the page does not exist in that state, or can be read from the database.
    Slot(u64, Option<Box<Slot>>),
    /// An edit, and whether the page is behind after that edit.
    Edit(u64, Edit, bool),
}

#[derive(Debug)]
pub(super) struct Versions {
    /// Each version, with the number of changes that lead to it. Without a version, nothing is logged.
    all: Vec<(Version, usize)>,
    /// The position in `all` of the version that the pages show, apart from the changes of the current command.
    current: usize,
    changes: Vec<Change>,
    /// The memory that the changes had allocated when they were logged.
    allocated_bytes: usize,
    /// Counts how often the log was cleared. It is never 0.
    pub(super) epoch: u64,
    /// Whether any of the versions has a journal.
    pub(super) has_journal: bool,
}

impl Default for Versions {
    fn default() -> Self {
        let (all, current, changes, allocated_bytes, has_journal) = Default::default();
        Self { all, current, changes, allocated_bytes, epoch: 1, has_journal }
    }
}

impl Versions {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The memory of the log.
    pub(super) fn bytes(&self) -> usize {
        self.allocated_bytes
            + self.changes.capacity() * size_of::<Change>()
            + self.all.capacity() * size_of::<(Version, usize)>()
    }

    /// Whether the key of any version has this checksum.
    pub(super) fn has_checksum(&self, checksum: u32) -> bool {
        self.all.iter().any(|(version, _)| version.pages.is_some_and(|it| it.checksum == checksum))
    }

    /// Takes the pages to a version. `None`: the log does not have that version.
    #[inline]
    pub(super) fn seek(
        &mut self,
        slots: &mut Slots,
        is_wanted: impl Fn(&Version) -> bool,
    ) -> Option<Version> {
        let (current, from) = self.all.get(self.current)?;
        if is_wanted(current) {
            return Some(*current);
        }
        let (from, position) = (*from, self.all.iter().rposition(|it| is_wanted(&it.0))?);
        let (version, to) = self.all[position];
        match to < from {
            true => self.changes[to..from].iter_mut().rev().for_each(|it| it.apply(slots)),
            false => self.changes[from..to].iter_mut().for_each(|it| it.apply(slots)),
        }
        self.current = position;
        Some(version)
    }

    /// Forgets the versions after the current one, because a command is about to change the pages.
    pub(super) fn branch(&mut self) {
        self.all.truncate(self.current + 1);
        self.changes.truncate(self.all.last().map_or(0, |it| it.1));
    }

    /// Forgets all versions.
    pub(super) fn clear(&mut self) {
        self.all.clear();
        self.all.shrink_to(KEPT_CHANGES / 8);
        self.changes.clear();
        self.changes.shrink_to(KEPT_CHANGES);
        (self.current, self.allocated_bytes, self.has_journal) = (0, 0, false);
        self.epoch += 1;
    }

    /// Logs the inverse of a change that the current command has made.
    #[inline]
    pub(super) fn log(&mut self, change: Change) {
        if !self.is_empty() {
            self.allocated_bytes += match &change {
                Change::Slot(_, slot) => slot.as_ref().map_or(0, |slot| slot.census().bytes),
                Change::Edit(_, edit, _) => edit.allocated_bytes(),
            };
            self.changes.push(change);
        }
    }

    /// Says that the pages show this version, with all logged changes.
    pub(super) fn add(&mut self, version: Version) {
        self.current = self.all.len();
        self.all.push((version, self.changes.len()));
        self.has_journal |= version.journal.is_some();
    }

    /// Undoes the changes of the current command, and returns the version before that command.
    pub(super) fn roll_back(&mut self, slots: &mut Slots) -> Option<Version> {
        let (version, len) = *self.all.last()?;
        self.changes.drain(len..).rev().for_each(|mut change| change.apply(slots));
        Some(version)
    }
}

impl Change {
    fn apply(&mut self, slots: &mut Slots) {
        match self {
            Self::Slot(number, slot) => *slot = slots.swap(*number, slot.take()),
            Self::Edit(number, edit, is_behind) => {
                let applied = slots.update(*number, |slot| {
                    let status = if *is_behind { Status::Behind } else { Status::Clean };
                    *is_behind = std::mem::replace(&mut slot.status, status) == Status::Behind;
                    slot.apply(edit)
                });
                applied.flatten().expect("an edited page stays in memory, and its inverse fits");
            }
        }
    }
}
