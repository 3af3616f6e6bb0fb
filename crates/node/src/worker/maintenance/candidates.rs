//! Finds the keys of a worker that expire first, by merging the deadlines of its shards. It owns no state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use ringfort_replica::{Evictable, EvictionPlace, MachineError};
use ringfort_types::{GroupId, Monotonic};

use crate::eviction::{Candidate, Candidates, KEY_OVERHEAD_BYTES};
use crate::worker::{Replicas, Stores};

/// The most keys of one search. It limits how long the worker is busy.
const KEYS_MAX: usize = 4096;
/// Deadlines that are read from a shard in memory at a time.
const PAGE_KEYS: usize = 8;
/// With an engine on disk, only this many values are read. The other keys are assumed to have their average size, except Redis keys.
const SAMPLES: usize = 16;
/// After this many searches in a row without a result, the next search waits for the disk. The cache may be too small for what a search
/// reads.
const FETCHES_MAX: u32 = 4;

/// The maximum number of scans of a shard in a row that find only deleted records. The next search continues after those records.
const EMPTY_SCANS_MAX: usize = 16;

/// A failure of a shard's store.
type Failure = (GroupId, MachineError);

/// The deadlines of all shards in one order.
struct Merge<'a> {
    replicas: &'a mut Replicas,
    now: Monotonic,
    page_keys: usize,
    /// The first page of each shard, and the samples, are read even if that waits for the disk.
    may_block: bool,
    /// Each shard's keys that were read and not yet taken, and whether it may have more.
    pages: BTreeMap<GroupId, (VecDeque<EvictionPlace>, bool)>,
    /// When the first key of each page expires.
    firsts: BinaryHeap<Reverse<(i128, GroupId)>>,
    /// The engine has to read from the disk before the merge can go on.
    is_fetching: bool,
    has_locked: bool,
}

impl Stores<'_> {
    /// The keys that expire first, up to `need` bytes. Shards without a leader are left out, because they cannot evict.
    pub(crate) fn eviction_candidates(&mut self, now: Monotonic, need: u64) -> Candidates {
        let can_evict = |group: &GroupId| {
            let replica = self.replicas.get(*group).ok().map(|open| &open.replica);
            group.shard().is_some()
                && replica.is_some_and(|of| {
                    of.state().has_deadlines() && of.raft().leader().leader.is_some()
                })
        };
        let groups: Vec<_> = self.replicas.groups().iter().copied().filter(can_evict).collect();
        // On disk, each further page would take another search.
        let page_keys = match self.replicas.engine.blocks() {
            true => (KEYS_MAX / groups.len().max(1)).clamp(PAGE_KEYS, KEYS_MAX / 4),
            false => PAGE_KEYS,
        };
        let may_block = self.replicas.fruitless_searches >= FETCHES_MAX;
        let merge = Merge {
            replicas: self.replicas,
            now,
            page_keys,
            may_block,
            pages: BTreeMap::new(),
            firsts: BinaryHeap::new(),
            is_fetching: false,
            has_locked: false,
        };
        let found = merge.run(&groups, need).unwrap_or_else(|(group, error)| {
            self.close(group, &error);
            Candidates { is_cut: true, ..Candidates::default() }
        });
        let fetches = &mut self.replicas.fruitless_searches;
        *fetches = if found.is_cut && found.keys.is_empty() { *fetches + 1 } else { 0 };
        found
    }
}

impl Merge<'_> {
    fn run(mut self, groups: &[GroupId], need: u64) -> Result<Candidates, Failure> {
        for group in groups {
            self.read_page(*group, None)?;
        }
        let is_exact = !self.replicas.engine.blocks();
        let mut keys = Vec::<Candidate>::new();
        let (mut bytes, mut is_sampled, mut unsampled_max) = (0, true, SAMPLES);
        // Values that are being fetched count as empty, so that all samples are fetched together.
        while bytes < need && keys.len() < if is_sampled { KEYS_MAX } else { unsampled_max } {
            let Some((ms_left, group, place)) = self.next()? else { break };
            let size = match is_exact || keys.len() < SAMPLES {
                true => self.size_of(group, &place, self.may_block)?,
                false if place.may_be_collection() => self.size_of(group, &place, false)?,
                false => Some(bytes / keys.len() as u64),
            };
            if size.is_none() && place.may_be_collection() {
                unsampled_max = KEYS_MAX;
            }
            is_sampled &= size.is_some();
            bytes += size.unwrap_or(0);
            keys.push(Candidate { ms_left, bytes: size.unwrap_or(0), group, place });
        }
        keys.truncate(keys.iter().take_while(|key| key.bytes > 0).count());
        let is_cut = self.is_fetching || !is_sampled || !self.firsts.is_empty();
        Ok(Candidates { keys, is_cut, has_locked: self.has_locked })
    }

    /// The key that expires next. `None` if there is none, or if it is not known yet.
    fn next(&mut self) -> Result<Option<(i128, GroupId, EvictionPlace)>, Failure> {
        if self.is_fetching {
            return Ok(None);
        }
        let Some(Reverse((ms_left, group))) = self.firsts.pop() else { return Ok(None) };
        let (page, has_more) = self.pages.get_mut(&group).expect("a first key has its page");
        let place = page.pop_front().expect("a first key is in its page");
        match page.is_empty() && *has_more {
            true => self.read_page(group, Some(&place))?,
            false => self.note_first(group),
        }
        Ok(Some((ms_left, group, place)))
    }

    fn read_page(&mut self, group: GroupId, after: Option<&EvictionPlace>) -> Result<(), Failure> {
        let Ok((open, engine)) = self.replicas.with_engine(group) else { return Ok(()) };
        let may_block = self.may_block && after.is_none();
        let (mut after, mut is_locked) = (after.cloned(), false);
        for _ in 0..EMPTY_SCANS_MAX {
            if !may_block && !open.replica.fetch_evictable(engine, after.as_ref(), self.page_keys) {
                break;
            }
            let page = open.replica.evictable(engine, after.as_ref(), self.page_keys);
            let Evictable { places, behind, has_locked } = page.map_err(|error| (group, error))?;
            self.has_locked |= has_locked;
            is_locked |= has_locked;
            if !places.is_empty() || behind.is_none() {
                self.pages.insert(group, (places.into(), behind.is_some()));
                self.note_first(group);
                return Ok(());
            }
            after = behind;
        }
        // The other shards do not wait until the search has passed the keys of a locked database.
        self.is_fetching |= !is_locked;
        Ok(())
    }

    fn note_first(&mut self, group: GroupId) {
        let first = self.pages.get(&group).and_then(|(page, _)| page.front());
        if let (Some(first), Ok(open)) = (first, self.replicas.get(group)) {
            self.firsts.push(Reverse((open.replica.state().ms_left(self.now, first), group)));
        }
    }

    /// What the eviction of a key frees. `None` while it is being fetched.
    fn size_of(
        &mut self,
        group: GroupId,
        place: &EvictionPlace,
        may_block: bool,
    ) -> Result<Option<u64>, Failure> {
        let Ok((open, engine)) = self.replicas.with_engine(group) else { return Ok(None) };
        if engine.blocks()
            && !may_block
            && !open.replica.state().fetch_evictable_bytes(engine, place)
        {
            return Ok(None);
        }
        let bytes =
            open.replica.state().evictable_bytes(engine, place).map_err(|error| (group, error))?;
        Ok(Some(bytes + KEY_OVERHEAD_BYTES))
    }
}
