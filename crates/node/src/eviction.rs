//! The policy of eviction: how much a node evicts, and which keys. See RFD 18.
//!
//! ```text
//!   ├─ data and everything else ─────────────────────┬─ room ─────┬─ reserve ─┤
//!                                                    └─ margin ───┘
//! ```
//!
//! Puts need *room*. A node evicts as soon as it has less than a *margin*, so that they seldom have to wait.
//!
//! Freed space shows late: the allocator keeps memory, and files shrink only when they are written again. What has left the data since room
//! became short therefore counts as room. That credit is given up only if puts wait, and the space has had time to show.
//!
//! # The path of an eviction
//!
//! A full node can have keys with a time to live removed from all replicas (`docs/rfd/0018-eviction.md`). Paths are relative to `crates/`.
//!
//! | step | file | function |
//! | --- | --- | --- |
//! | 1. Measure the free space, and decide how many bytes to evict | `server/src/shell/worker/measurements.rs`, `node/src/coordinator/eviction.rs`, `node/src/eviction.rs` | `for_eviction`, `Passes::handle_measurement`, `Evictor::need` |
//! | 2. Find the earliest deadlines among the keys of all workers | `node/src/worker/maintenance/candidates.rs`, `node/src/eviction.rs` | `Stores::eviction_candidates`, `Evictor::choose` |
//! | 3. Tell each leader the last key to evict | `node/src/worker/maintenance/eviction.rs` | `Replicas::evict` |
//! | 4. Propose the commands that expiry uses | `replica/src/replica/expiry.rs` | `ExpiryTurn::continue_round` |

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfort_replica::EvictionPlace;
use ringfort_types::{GroupId, Monotonic};

use crate::worker::admission::{Memory, Space};

/// What a key with a deadline takes besides its own bytes and its value, roughly.
pub(crate) const KEY_OVERHEAD_BYTES: u64 = 128;

/// The margin of the memory, as a fraction of its reserve.
const MEMORY_MARGIN_SHARE: u64 = 2;
/// The margin of the disk, as a fraction of the stores. A smaller one would have them written again more often.
const DISK_MARGIN_SHARE: u64 = 8;
/// The margin is raised for a put that needs at most this fraction of the room and the data together.
const PUT_SHARE: u64 = 8;
/// Freed space shows within this time, once no store is being written.
const SHOWS_AFTER: Duration = Duration::from_secs(2);
/// The longest time until freed space shows while stores are being written, or while writing them fails.
const SHOWS_AFTER_MAX: Duration = Duration::from_secs(30);

/// Whether a node evicts keys to free space for puts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EvictionState {
    /// The node does not evict.
    #[default]
    Off,
    /// The node evicts when free space is short, and puts wait for the eviction.
    On,
    /// Eviction is enabled, but none of the node's keys has a deadline.
    NoKeys,
}

/// What a worker knows, or all workers together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvictionSurvey {
    /// Bytes of keys and values, with an overhead for each key. Unlike the size of stores, it falls as soon as a key is removed.
    pub data: u64,
    /// The bytes by which `data` overstates the memory, because the engine packs short values.
    pub saved: u64,
    /// The part of `data`, without `saved`, in shards that have keys with a deadline. No more than this can be evicted.
    pub evictable: u64,
    /// Bytes of the pages of removed Redis collections. They are not in `data`, and show as free space when the sweeper has deleted them.
    pub unswept: u64,
    /// The growth that a put needs which has lately waited for room, here or on another node. 0: none has.
    pub wanted: u64,
    /// Stores are being flushed or compacted.
    pub is_writing: bool,
}

impl EvictionSurvey {
    /// Adds the survey of another worker.
    pub fn add(&mut self, other: Self) {
        self.data += other.data;
        self.saved += other.saved;
        self.evictable += other.evictable;
        self.unswept += other.unswept;
        self.wanted = self.wanted.max(other.wanted);
        self.is_writing |= other.is_writing;
    }

    /// The size of the data in memory. Files spell out every key, so `data` is the measure for the disk.
    fn packed(&self) -> u64 {
        self.data.saturating_sub(self.saved)
    }
}

/// The free space in memory or on disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// The number of bytes by which the node's shards may grow.
    pub free: u64,
    /// The part of `free` that eviction tries to keep available.
    pub margin: u64,
    /// The largest growth of one put that fits, or for which room is made.
    pub put_max: u64,
}

impl Room {
    /// The room in memory. It has no limit with an engine on disk, where eviction would free none.
    #[must_use]
    pub fn of_memory(memory: Memory, survey: &EvictionSurvey) -> Self {
        if !memory.holds_data {
            return Self { free: u64::MAX, margin: 0, put_max: u64::MAX };
        }
        let free = memory.share().growth_max.saturating_mul(memory.workers);
        Self::new(
            free,
            survey.packed(),
            memory.reserve() / MEMORY_MARGIN_SHARE,
            memory.workers,
            survey,
        )
    }

    /// The room on a disk with stores of this size.
    #[must_use]
    pub fn of_disk(space: &Space, stored: u64, survey: &EvictionSurvey) -> Self {
        let free = space.growth_max().saturating_mul(space.workers);
        Self::new(
            free,
            stored,
            (stored / DISK_MARGIN_SHARE).max(space.segment),
            space.workers,
            survey,
        )
    }

    /// A put has to fit into the share of one worker. One that waits raises the margin, unless it fits here, or would displace too much.
    fn new(free: u64, data: u64, margin: u64, workers: u64, survey: &EvictionSurvey) -> Self {
        let needed = survey.wanted.saturating_mul(workers);
        let needed_max = margin.max(free.saturating_add(data) / PUT_SHARE);
        let raised =
            if free < needed && needed <= needed_max { needed.saturating_mul(2) } else { 0 };
        Self { free, margin: margin.max(raised), put_max: needed_max.max(free) / workers.max(1) }
    }

    /// Whether less than the margin is free.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.free < self.margin
    }

    /// Whether room may soon be short.
    #[must_use]
    pub fn is_near(&self) -> bool {
        self.free / 2 < self.margin
    }
}

/// A key that can be evicted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The number of milliseconds until the key expires.
    pub(crate) ms_left: i128,
    /// The bytes by which evicting the key reduces [`EvictionSurvey::data`]. With an engine on disk, this is an estimate.
    pub(crate) bytes: u64,
    /// The group of the key's shard.
    pub(crate) group: GroupId,
    /// The key's place in the eviction order of its shard.
    pub(crate) place: EvictionPlace,
}

/// The keys of a worker that expire first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Candidates {
    /// The keys, in the order of their deadlines.
    pub(crate) keys: Vec<Candidate>,
    /// Whether the worker may have more candidates. Those expire no earlier than the last key in `keys`.
    pub(crate) is_cut: bool,
    /// Whether more keys can be evicted when a long Redis program has ended.
    pub(crate) has_locked: bool,
}

/// The keys that a pass evicts, and what that means for puts without room.
#[derive(Debug)]
pub(crate) struct Choice {
    /// The last key to evict from each shard.
    pub(crate) last_keys: BTreeMap<GroupId, EvictionPlace>,
    /// Whether any put should wait for room.
    pub(crate) state: EvictionState,
    /// The most bytes that this pass and recent passes can still free. It is `u64::MAX` while further keys may be evicted.
    pub(crate) freed_max: u64,
}

/// Decides how much one node evicts.
#[derive(Debug, Default)]
pub(crate) struct Evictor {
    memory: Credit,
    disk: Credit,
    /// The passes that have chosen keys within [`SHOWS_AFTER_MAX`]: their time, and the size of the data before the eviction.
    evictions: VecDeque<(Monotonic, u64)>,
    /// The data that was left when no key could be evicted, and when that was.
    permanent: Option<(u64, Monotonic)>,
}

/// How long data counts as permanent. No key is found either while shards lack leaders, and keys can get a deadline later.
const PERMANENT_FOR: Duration = Duration::from_secs(3_600);

/// Data that was removed while room was short.
#[derive(Debug, Default)]
struct Credit {
    /// The largest size of the data since `since`.
    peak: u64,
    since: Monotonic,
}

impl Evictor {
    /// How many bytes count as room for moves. The survey counts whole shards, so a move that was stopped because too few keys had a
    /// deadline would otherwise begin again at once, and evict all new ones.
    pub(crate) fn evictable(
        &mut self,
        now: Monotonic,
        survey: &EvictionSurvey,
        state: EvictionState,
    ) -> u64 {
        if state == EvictionState::NoKeys {
            self.permanent = Some((survey.packed(), now));
        }
        self.permanent.take_if(|(_, at)| now.since(*at) >= PERMANENT_FOR);
        let Some((permanent, _)) = &mut self.permanent else { return survey.evictable };
        *permanent = survey.packed().min(*permanent);
        survey.evictable.min(survey.packed() - *permanent)
    }

    /// Returns how many bytes of data have to be evicted now. Those that were chosen before and still exist are included.
    ///
    /// Packed keys free less memory than their [size](Candidate::bytes). Only what they have freed is credited, so later passes evict the rest.
    pub(crate) fn need(
        &mut self,
        now: Monotonic,
        survey: &EvictionSurvey,
        memory: Room,
        disk: Room,
    ) -> u64 {
        let of_memory = self.memory.need(now, survey, survey.packed(), memory, SHOWS_AFTER);
        of_memory.max(self.disk.need(now, survey, survey.data, disk, shows_after(survey)))
    }

    /// Chooses the keys that expire first, up to `need` bytes, from the candidates of all workers.
    pub(crate) fn choose(
        &mut self,
        now: Monotonic,
        survey: &EvictionSurvey,
        need: u64,
        all: Vec<Candidates>,
    ) -> Choice {
        // A key that a worker has not listed may expire before any later one.
        let cut = all.iter().filter(|of| of.is_cut);
        let horizon = cut.map(|of| of.keys.last().map_or(i128::MIN, |last| last.ms_left)).min();
        let has_locked = all.iter().any(|of| of.has_locked);
        let mut keys: Vec<_> = all.into_iter().flat_map(|of| of.keys).collect();
        keys.sort_by_key(|key| key.ms_left);
        let (mut chosen, mut bytes) = (BTreeMap::new(), 0);
        for key in keys {
            if bytes >= need || horizon.is_some_and(|horizon| key.ms_left > horizon) {
                break;
            }
            bytes += key.bytes;
            chosen.insert(key.group, key.place);
        }
        self.evictions.retain(|(at, _)| now.since(*at) < SHOWS_AFTER_MAX);
        if !chosen.is_empty() {
            self.evictions.push_back((now, survey.data));
        }
        let shows_after =
            if survey.unswept >= need { SHOWS_AFTER_MAX } else { shows_after(survey) };
        // Evictions are not added up, because a key that is written again after each eviction frees its space only once.
        let recent = self.evictions.iter().filter(|(at, _)| now.since(*at) < shows_after);
        let (state, freed_max) = match recent.map(|(_, data)| *data).max() {
            _ if bytes >= need || horizon.is_some() || has_locked => (EvictionState::On, u64::MAX),
            Some(peak) => {
                (EvictionState::On, peak.saturating_sub(survey.data) + bytes + survey.unswept)
            }
            None => (EvictionState::NoKeys, 0),
        };
        Choice { last_keys: chosen, state, freed_max }
    }
}

fn shows_after(survey: &EvictionSurvey) -> Duration {
    if survey.is_writing { SHOWS_AFTER_MAX } else { SHOWS_AFTER }
}

impl Credit {
    fn need(
        &mut self,
        now: Monotonic,
        survey: &EvictionSurvey,
        data: u64,
        room: Room,
        shows_after: Duration,
    ) -> u64 {
        // Pages that cover the margin take time to delete, and their space shows only after that.
        let shows_after =
            if survey.unswept >= room.margin.max(1) { SHOWS_AFTER_MAX } else { shows_after };
        let is_blocked = survey.wanted > 0 && room.free < room.margin / 2;
        if !room.is_short() || (is_blocked && now.since(self.since) >= shows_after) {
            (self.peak, self.since) = (data, now);
        }
        self.peak = self.peak.max(data);
        room.margin.saturating_sub(room.free).saturating_sub(self.peak - data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AMPLE: Room = Room { free: u64::MAX, margin: 0, put_max: u64::MAX };

    fn at(seconds: u64) -> Monotonic {
        Monotonic(0) + Duration::from_secs(100 + seconds)
    }

    fn survey(data: u64, wanted: u64) -> EvictionSurvey {
        EvictionSurvey { data, wanted, ..EvictionSurvey::default() }
    }

    fn room(free: u64) -> Room {
        Room { free, margin: 100, ..AMPLE }
    }

    #[test]
    fn data_that_could_not_be_evicted_is_no_room_for_moves() {
        let mut evictor = Evictor::default();
        for (seconds, data, state, room) in [
            (0, 900, EvictionState::On, 900),
            (1, 1_000, EvictionState::NoKeys, 0),
            (2, 800, EvictionState::On, 0),
            (3, 850, EvictionState::On, 50),
            (3_601, 850, EvictionState::On, 850),
        ] {
            let survey = EvictionSurvey { evictable: data, ..survey(data, 0) };
            assert_eq!(evictor.evictable(at(seconds), &survey, state), room, "{seconds} s");
        }
    }

    #[test]
    fn a_put_raises_the_margin_only_where_it_lacks_room_and_displaces_little() {
        const KIB: u64 = 1 << 10;
        const MIB: u64 = 1 << 20;
        // 448 MiB are for data, and the margin is 32 MiB.
        let room = |used: u64, wanted| {
            let (limit, used) = (512 * MIB, used * MIB);
            let memory = Memory { limit, used, workers: 16, holds_data: true, is_shared: false };
            let room = Room::of_memory(memory, &survey(used, wanted));
            (room.margin / MIB, room.put_max)
        };
        let largest = 3584 * KIB;
        assert_eq!(room(448, 0), (32, largest));
        assert_eq!(room(448, largest), (112, largest), "a quarter");
        assert_eq!(room(448, largest + 1), (32, largest));
        assert_eq!(room(448, u64::MAX), (32, largest));
        assert_eq!(room(384, largest), (32, 4 * MIB), "it waits for another node");
    }

    #[test]
    fn space_that_does_not_show_is_not_evicted_again() {
        let mut evictor = Evictor::default();
        let mut need =
            |seconds, data, free| evictor.need(at(seconds), &survey(data, 0), room(free), AMPLE);
        assert_eq!(need(0, 1000, 100), 0);
        assert_eq!(need(1, 1030, 70), 30);
        assert_eq!(need(2, 1020, 70), 20, "a part is applied");
        assert_eq!(need(600, 1000, 70), 0, "the allocator keeps the memory");
        assert_eq!(need(601, 1010, 70), 10, "new keys reuse it, and replace as many");
        assert_eq!(need(602, 930, 0), 0, "no put waits");
    }

    #[test]
    fn packed_keys_are_credited_with_the_memory_that_they_free() {
        for (memory, disk, left) in [(room(0), AMPLE, 60), (AMPLE, room(0), 0)] {
            let mut evictor = Evictor::default();
            let mut need = |data, saved| {
                evictor.need(at(0), &EvictionSurvey { saved, ..survey(data, 0) }, memory, disk)
            };
            assert_eq!(need(1000, 600), 100);
            assert_eq!(need(900, 540), left);
        }
    }

    #[test]
    fn waiting_puts_evict_more_once_the_space_has_had_time_to_show() {
        let mut evictor = Evictor::default();
        let mut need = |seconds, data, is_writing| {
            let survey = EvictionSurvey { is_writing, ..survey(data, 1) };
            evictor.need(at(seconds), &survey, AMPLE, room(0))
        };
        assert_eq!(need(0, 1000, false), 100);
        assert_eq!(need(1, 900, false), 0);
        assert_eq!(need(29, 900, true), 0);
        assert_eq!(need(29, 900, false), 100);
        assert_eq!(need(58, 800, true), 0);
        assert_eq!(need(59, 800, true), 100, "flushes may fail for ever");
    }

    fn place(ms: u8) -> EvictionPlace {
        EvictionPlace::parse(&[2, 0, 0, 0, 0, 0, 0, 0, ms]).unwrap()
    }

    fn candidates(keys: &[(u32, u8)], is_cut: bool) -> Candidates {
        let key = |(group, ms): &(u32, u8)| Candidate {
            ms_left: (*ms).into(),
            bytes: 10,
            group: GroupId(*group),
            place: place(*ms),
        };
        Candidates { keys: keys.iter().map(key).collect(), is_cut, has_locked: false }
    }

    #[test]
    fn the_earliest_deadlines_of_all_workers_are_chosen() {
        let choose = |need, is_cut| {
            let all = vec![
                candidates(&[(1, 1), (3, 2), (1, 5)], is_cut),
                candidates(&[(2, 3), (2, 4), (4, 9)], false),
            ];
            let chosen = Evictor::default().choose(at(0), &survey(0, 0), need, all).last_keys;
            chosen.into_iter().map(|(group, place)| (group.0, place)).collect::<Vec<_>>()
        };
        assert_eq!(choose(21, false), [(1, place(1)), (2, place(3)), (3, place(2))]);
        assert_eq!(choose(1000, false).len(), 4);
        assert_eq!(choose(1000, true), [(1, place(5)), (2, place(4)), (3, place(2))]);
    }

    #[test]
    fn puts_are_refused_once_the_space_of_the_last_key_has_had_time_to_show() {
        let mut evictor = Evictor::default();
        let mut state = |seconds, keys, is_cut| {
            evictor.choose(at(seconds), &survey(0, 1), 50, vec![candidates(keys, is_cut)]).state
        };
        assert_eq!(state(0, &[], false), EvictionState::NoKeys);
        assert_eq!(state(0, &[], true), EvictionState::On, "they are being read");
        assert_eq!(state(1, &[(1, 1)], false), EvictionState::On);
        assert_eq!(state(2, &[], false), EvictionState::On);
        assert_eq!(state(3, &[], false), EvictionState::NoKeys);
    }
}
