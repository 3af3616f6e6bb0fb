//! All stores of one engine and their open snapshots, without files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashTable;
use ringfort_types::{Applied, GroupId};

use super::content::Content;
use crate::records::KeyHasher;
use crate::store::{EngineError, Generation, SnapshotId};

/// The store of one group.
pub(super) struct Store {
    /// The current content.
    pub(super) content: Content,
    /// Contents that were replaced by an installed snapshot, while snapshots of them are open.
    replaced: Vec<Content>,
    /// Generations that have a file.
    pub(super) files: BTreeSet<Generation>,
}

impl Store {
    fn contents(&mut self) -> impl Iterator<Item = &mut Content> {
        std::iter::once(&mut self.content).chain(&mut self.replaced)
    }
}

/// Stores by group, and the group of each snapshot.
pub(super) struct Stores {
    hasher: Arc<KeyHasher>,
    /// Each read and write looks its store up here. No result depends on the order of this table.
    stores: HashTable<Store>,
    snapshots: BTreeMap<SnapshotId, GroupId>,
    snapshots_made: u64,
}

impl Stores {
    pub(super) fn new(hasher: KeyHasher) -> Self {
        Self {
            hasher: Arc::new(hasher),
            stores: HashTable::new(),
            snapshots: BTreeMap::new(),
            snapshots_made: 0,
        }
    }

    pub(super) fn hasher(&self) -> Arc<KeyHasher> {
        Arc::clone(&self.hasher)
    }

    /// Checks that a group has no store yet.
    pub(super) fn check_absent(&self, group: GroupId) -> Result<(), EngineError> {
        match self.get(group).is_ok() {
            true => Err(EngineError::StoreExists(group)),
            false => Ok(()),
        }
    }

    /// Adds a store for a group without one.
    pub(super) fn add(&mut self, content: Content, file: Option<Generation>) {
        let store = Store { replaced: Vec::new(), files: file.into_iter().collect(), content };
        let group = store.content.group;
        assert!(self.get(group).is_err(), "the group has no store");
        self.stores.insert_unique(hash_of(group), store, |store| hash_of(store.content.group));
    }

    /// Removes a store with its snapshots.
    pub(super) fn remove(&mut self, group: GroupId) -> Option<Store> {
        self.snapshots.retain(|_, of| *of != group);
        let found = self.stores.find_entry(hash_of(group), |store| store.content.group == group);
        Some(found.ok()?.remove().0)
    }

    #[inline]
    pub(super) fn get(&self, group: GroupId) -> Result<&Store, EngineError> {
        let store = self.stores.find(hash_of(group), |store| store.content.group == group);
        store.ok_or(EngineError::NoStore(group))
    }

    #[inline]
    pub(super) fn get_mut(&mut self, group: GroupId) -> Result<&mut Store, EngineError> {
        let store = self.stores.find_mut(hash_of(group), |store| store.content.group == group);
        store.ok_or(EngineError::NoStore(group))
    }

    /// Replaces the content of a store. Open snapshots of the old content stay readable.
    pub(super) fn replace(&mut self, content: Content) -> Result<(), EngineError> {
        let store = self.get_mut(content.group)?;
        let before = std::mem::replace(&mut store.content, content);
        if !before.views.is_empty() {
            store.replaced.push(before);
        }
        Ok(())
    }

    /// Starts a snapshot of a store.
    pub(super) fn snapshot(
        &mut self,
        group: GroupId,
    ) -> Result<(SnapshotId, Applied), EngineError> {
        let id = SnapshotId(self.snapshots_made + 1);
        let store = self.get_mut(group)?;
        store.content.add_view(id);
        let applied = store.content.applied;
        self.snapshots_made = id.0;
        self.snapshots.insert(id, group);
        Ok((id, applied))
    }

    /// Returns the next part of a snapshot.
    pub(super) fn read_snapshot(
        &mut self,
        id: SnapshotId,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError> {
        let missing = EngineError::NoSnapshot(id);
        let group = *self.snapshots.get(&id).ok_or(missing.clone())?;
        let mut contents = self.get_mut(group)?.contents();
        let content = contents.find(|content| content.views.contains_key(&id));
        Ok(content.ok_or(missing)?.read_view(id, bytes_max))
    }

    /// Ends a snapshot.
    pub(super) fn release_snapshot(&mut self, id: SnapshotId) {
        let Some(group) = self.snapshots.remove(&id) else {
            return;
        };
        let Ok(store) = self.get_mut(group) else {
            return;
        };
        for content in store.contents() {
            content.remove_view(id);
        }
        store.replaced.retain(|content| !content.views.is_empty());
    }

    /// Number of open snapshots, including those of flushes.
    pub(super) fn snapshots(&self) -> u64 {
        self.snapshots.len() as u64
    }

    /// Number of records that are kept only for snapshots.
    pub(super) fn records_superseded(&self) -> u64 {
        let stores = self.stores.iter();
        let contents =
            stores.flat_map(|store| std::iter::once(&store.content).chain(&store.replaced));
        contents.map(|content| content.history.len()).sum()
    }
}

/// Spreads consecutive ids over all bits (Fibonacci hashing). Clients cannot choose the ids of groups.
#[inline]
fn hash_of(group: GroupId) -> u64 {
    u64::from(group.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
