//! Notes the trees of Redis collections whose keys were removed, for the sweeper and for eviction.
//!
//! The notes are hints, and no part of the state: the sweeper checks each tree before it deletes a page. Every replica keeps them, so
//! they survive an election. After a start, or if there are too many notes, the sweeper walks over all trees instead.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_request::redis::keys::{self, CollectionHead, TreeId};

use crate::field_alarms::FieldAlarms;

const TREES_MAX: usize = 1 << 15;
const OWED_PAGES_MAX: usize = 1 << 16;

/// The trees of a shard that may be garbage, and the progress of the sweeper.
#[derive(Debug, Default)]
pub struct Orphans {
    /// The bytes that are left of each tree. 0: the size is unknown.
    trees: BTreeMap<TreeId, u64>,
    bytes: u64,
    owed_pages: usize,
    /// Trees that the current command has given to a key, or has deleted. `RENAME` may write the new key before it removes the old key.
    settled: BTreeSet<TreeId>,
    /// The key after which the walk continues. `None`: no walk is needed.
    pub walk: Option<Bytes>,
    /// The tree with which the sweeper continues, and the last page that the sweeper has deleted there.
    pub position: (TreeId, Option<Bytes>),
    /// The rounds in a row in which the sweeper has only asked the disk. The engine's cache may be too small for a step.
    pub fruitless_fetches: u32,
    /// The expired fields of hashes are garbage too.
    pub alarms: FieldAlarms,
}

impl Orphans {
    pub(crate) fn new(has_keys: bool) -> Self {
        Self {
            walk: has_keys.then(Bytes::new),
            alarms: FieldAlarms::new(has_keys),
            ..Self::default()
        }
    }

    /// The size of the pages that the sweeper is about to delete.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of [`Self::bytes`] that belongs to one database.
    pub(crate) fn bytes_in(&self, database: u32) -> u64 {
        let trees =
            self.trees.range(TreeId { database, id: 0 }..=TreeId { database, id: u64::MAX });
        trees.map(|(_, bytes)| bytes).sum()
    }

    /// The deletions that the sweeper is behind. While there is garbage, it owes two for each new page, so the garbage shrinks.
    #[must_use]
    pub fn owed_pages(&self) -> usize {
        self.owed_pages
    }

    /// The number of trees.
    #[must_use]
    pub fn count(&self) -> usize {
        self.trees.len()
    }

    /// All trees, beginning at the sweeper's position.
    pub fn trees(&self) -> impl Iterator<Item = TreeId> {
        let first = self.position.0;
        self.trees.range(first..).chain(self.trees.range(..first)).map(|(tree, _)| *tree)
    }

    /// Adds a tree that the walk has found.
    pub fn suspect(&mut self, tree: TreeId) {
        self.trees.entry(tree).or_default();
    }

    /// Removes a tree, and returns whether it was noted.
    pub fn forget(&mut self, tree: TreeId) -> bool {
        // A restore can bring the tree back, with pages before the sweeper's position.
        if self.position.0 == tree {
            self.position.1 = None;
        }
        self.trees.remove(&tree).inspect(|bytes| self.bytes -= bytes).is_some()
    }

    /// A key has changed. `old` has the length of the earlier value, and that value if it [may have pages](keys::may_have_pages).
    #[inline]
    pub(crate) fn note(&mut self, key: &[u8], old: Option<(usize, &[u8])>, new: Option<&[u8]>) {
        let Some((database, rest)) = keys::split(key) else { return };
        let has_marker = |value: &[u8]| value.starts_with(keys::MARKER);
        // Most writes concern a string or overwrite a page, which changes no tree's owner.
        let may_change_owner = match rest {
            [keys::INTERNAL, name @ ..] if name.starts_with(keys::TIMERS) => {
                if new.is_some() {
                    self.alarms.note_put(database, name);
                }
                false
            }
            [keys::INTERNAL, keys::PAGES, ..] => old.is_none() || new.is_none(),
            _ => {
                if let (None, [keys::NAMES, name @ ..]) = (new, rest) {
                    self.alarms.note_removal(database, name);
                }
                old.is_some_and(|(_, value)| has_marker(value)) || new.is_some_and(has_marker)
            }
        };
        if may_change_owner {
            self.note_change(database, key, old, new);
        }
    }

    fn note_change(
        &mut self,
        database: u32,
        key: &[u8],
        old: Option<(usize, &[u8])>,
        new: Option<&[u8]>,
    ) {
        if let Some((_, id, is_root)) = keys::page_of(key) {
            let tree = TreeId { database, id };
            let owed = self.owed_pages + 2 * usize::from(old.is_none());
            self.owed_pages = owed.saturating_sub(new.is_none().into()).min(OWED_PAGES_MAX);
            match (old, new, self.trees.get_mut(&tree)) {
                (None, ..) if is_root => self.release(tree, 0),
                (_, None, _) if is_root => self.settle(tree),
                (Some((len, _)), None, Some(left)) => {
                    let freed = ((key.len() + len) as u64).min(*left);
                    (*left, self.bytes) = (*left - freed, self.bytes - freed);
                }
                _ => {}
            }
            return;
        }
        let pages = |value: Option<&[u8]>| CollectionHead::decode(value?)?.0.pages;
        if let Some(pages) = pages(old.map(|(_, value)| value)) {
            self.release(TreeId { database, id: pages.id }, pages.bytes);
        }
        if let Some(pages) = pages(new) {
            self.settle(TreeId { database, id: pages.id });
        }
    }

    pub(crate) fn end_command(&mut self) {
        if self.trees.is_empty() {
            self.owed_pages = 0;
        }
        if !self.settled.is_empty() {
            self.settled.clear();
        }
    }

    fn release(&mut self, tree: TreeId, bytes: u64) {
        if self.settled.remove(&tree) {
            return;
        }
        if self.trees.len() >= TREES_MAX {
            *self = Self::new(true);
        }
        self.forget(tree);
        // Any API can write the size.
        let bytes = bytes.min(1 << 40);
        self.trees.insert(tree, bytes);
        self.bytes += bytes;
    }

    fn settle(&mut self, tree: TreeId) {
        if !self.forget(tree) {
            self.settled.insert(tree);
        }
    }
}
