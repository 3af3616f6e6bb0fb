//! Owns the replicas of one worker and the engine below them. Tracks how many commands they hold, which groups the next turn has to look
//! at, and which are quiet and need no ticks.

use std::collections::VecDeque;

use ringfort_engine::{Generation, StorageEngine, TableError};
use ringfort_replica::{Load, Replica};
use ringfort_request::redis::Events;
use ringfort_request::{Code, Refusal};
use ringfort_types::{FeatureLevel, GroupId, Index, Monotonic, ReplicaId, ShardId};

use super::closed::{ClosedGroup, closed};
use super::installing::Installing;
use crate::clocks::Clocks;
use crate::downtime::SavedReadings;
use crate::downtime::Unreported;
use crate::reclaim::Garbage;
use crate::worker::{ReplicaSettings, name_of};

/// Whether a group needed no tick at the latest one, and nothing has happened to it since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Quiet {
    No,
    Yes,
    /// The group is quiet, and its state was reported to the node's member of the catalog.
    Reported,
}

/// What a worker holds for a group.
pub(in crate::worker) enum Slot {
    Open(Box<OpenReplica>),
    Closed(ClosedGroup),
    /// The record of its creation is on its way to the log: the replica does not exist before that is durable. The files of its predecessor
    /// (generation `left`) are removed then.
    Creating {
        replica: ReplicaId,
        left: Generation,
    },
    /// The record of its removal is on its way to the log.
    Removing {
        replica: ReplicaId,
        left: Generation,
    },
}

impl Slot {
    pub(in crate::worker) fn replica(&self) -> ReplicaId {
        match self {
            Self::Open(open) => open.replica.id(),
            Self::Closed(closed) => closed.replica,
            Self::Creating { replica, .. } | Self::Removing { replica, .. } => *replica,
        }
    }
}

/// A replica that takes part in its group.
pub(in crate::worker) struct OpenReplica {
    pub(in crate::worker) replica: Replica,
    /// The newest generation for which a flush was started.
    pub(in crate::worker) last_generation: Generation,
    /// The flush of applied state under way: its generation, and the bytes of log that it makes obsolete.
    pub(in crate::worker) flushing: Option<(Generation, u64)>,
    /// The size of the data in the newest generation, in bytes.
    pub(in crate::worker) flushed_bytes: u64,
    /// What was removed or replaced since the store was last written again to return its space.
    pub(in crate::worker) garbage: Garbage,
    /// A snapshot from another replica that is in the store and not yet recorded in the log.
    pub(in crate::worker) installing: Option<Installing>,
    /// When a snapshot first found no space, with the index at which the replica's log began then.
    pub(in crate::worker) lacks_space_since: Option<(Monotonic, Index)>,
    /// Whether the replica lost entries that other replicas have to send again. Its store is flushed once the entries have arrived.
    pub(in crate::worker) healing: bool,
    /// The group is in [`Replicas::dirty`].
    pub(in crate::worker) dirty: bool,
    /// The group is in [`Replicas::backlog`]. A backlogged replica leaves that queue while its entries wait for the engine.
    pub(in crate::worker) in_backlog: bool,
    /// Whether the replica's queue of commands is held back for batching.
    pub(in crate::worker) held: bool,
}

/// All replicas of a worker.
pub(crate) struct Replicas {
    pub(in crate::worker) engine: Box<dyn StorageEngine>,
    pub(in crate::worker) settings: ReplicaSettings,
    /// The saved clocks of the shards.
    pub(in crate::worker) clocks: Clocks,
    /// What the next process needs to count its downtime.
    pub(in crate::worker) readings: SavedReadings,
    pub(in crate::worker) unreported: Option<Unreported>,
    /// The searches for keys to evict that have had to wait for the disk, in a row.
    pub(in crate::worker) fruitless_searches: u32,
    /// By group; `None` where another worker owns the group or this node has no replica of it.
    slots: Vec<Option<Slot>>,
    /// This worker's groups, in order.
    own: Vec<GroupId>,
    /// The state of quiescence, indexed by group.
    quiet: Vec<Quiet>,
    /// Groups that the next turn has to look at.
    pub(in crate::worker) dirty: Vec<GroupId>,
    /// The groups with more committed entries than one poll applies, in the order of their turns.
    pub(in crate::worker) backlog: VecDeque<GroupId>,
    /// Commands that are queued, or proposed and not yet applied, including those whose clients no longer wait.
    load: Load,
}

impl Replicas {
    pub(in crate::worker) fn new(
        shards: u32,
        settings: ReplicaSettings,
        engine: Box<dyn StorageEngine>,
        (clocks, readings): (Clocks, SavedReadings),
    ) -> Self {
        let groups = shards as usize + 1;
        Self {
            engine,
            settings,
            fruitless_searches: 0,
            clocks,
            readings,
            unreported: None,
            slots: (0..groups).map(|_| None).collect(),
            own: Vec::new(),
            quiet: vec![Quiet::No; groups],
            dirty: Vec::new(),
            backlog: VecDeque::new(),
            load: Load::default(),
        }
    }

    /// This worker's groups, in order.
    pub(in crate::worker) fn groups(&self) -> &[GroupId] {
        &self.own
    }

    /// The commands that the replicas hold.
    pub(in crate::worker) fn load(&self) -> Load {
        self.load
    }

    /// What this worker holds for a group, if anything.
    pub(in crate::worker) fn slot(&self, group: GroupId) -> Option<&Slot> {
        self.slots.get(group.0 as usize)?.as_ref()
    }

    pub(in crate::worker) fn slot_mut(&mut self, group: GroupId) -> Option<&mut Slot> {
        self.slots.get_mut(group.0 as usize)?.as_mut()
    }

    /// Every group of the cluster, with what this worker holds for it.
    pub(in crate::worker) fn slots(&self) -> impl Iterator<Item = (GroupId, Option<&Slot>)> {
        (0..).map(GroupId).zip(self.slots.iter().map(Option::as_ref))
    }

    /// Whether the cluster has this group.
    pub(in crate::worker) fn knows(&self, group: GroupId) -> bool {
        (group.0 as usize) < self.slots.len()
    }

    pub(in crate::worker) fn set(&mut self, group: GroupId, slot: Slot) {
        self.quiet[group.0 as usize] = Quiet::No;
        self.slots[group.0 as usize] = Some(slot);
        if let Err(position) = self.own.binary_search(&group) {
            self.own.insert(position, group);
        }
    }

    /// Removes an open replica, with the commands that it holds. Its group still belongs to this worker.
    pub(in crate::worker) fn take(&mut self, group: GroupId) -> Option<Box<OpenReplica>> {
        let slot = self.slots.get_mut(group.0 as usize)?;
        let Some(Slot::Open(open)) = slot.take_if(|slot| matches!(slot, Slot::Open(_))) else {
            return None;
        };
        self.load = self.load.moved(open.replica.proposals().load(), Load::default());
        Some(open)
    }

    pub(in crate::worker) fn remove(&mut self, group: GroupId) {
        self.slots[group.0 as usize] = None;
        self.own.retain(|own| *own != group);
    }

    /// Adds a replica whose store is open.
    pub(in crate::worker) fn open(
        &mut self,
        group: GroupId,
        mut replica: Replica,
        generation: Generation,
    ) {
        if self.settings.levels.active >= FeatureLevel::TERM_CHECKS {
            replica.allow_term_checks();
        }
        let healing = replica.raft().has_lost_entries();
        let stored = self.engine.size(group).map_or(0, |size| size.bytes);
        let open = OpenReplica {
            flushed_bytes: replica.state().size().bytes,
            garbage: Garbage::estimate(
                stored.saturating_sub(
                    replica.state().retry_bytes() + replica.state().history_bytes(),
                ),
                replica.state().size(),
            ),
            replica,
            last_generation: generation,
            flushing: None,
            installing: None,
            lacks_space_since: None,
            healing,
            dirty: false,
            in_backlog: false,
            held: false,
        };
        self.set(group, Slot::Open(Box::new(open)));
        self.mark_dirty(group);
    }

    /// The open replica of a group.
    ///
    /// # Errors
    /// No replica of the group is open here.
    pub(in crate::worker) fn get(&self, group: GroupId) -> Result<&OpenReplica, Refusal> {
        match self.slot(group) {
            Some(Slot::Open(open)) => Ok(open),
            slot => Err(not_open(group, slot)),
        }
    }

    /// As [`Replicas::get`], without the cost of a refusal.
    pub(in crate::worker) fn replica(&self, group: GroupId) -> Option<&Replica> {
        match self.slot(group)? {
            Slot::Open(open) => Some(&open.replica),
            _ => None,
        }
    }

    /// See [`Replica::handle_read_arrival`].
    pub(in crate::worker) fn handle_read_arrival(&mut self, now: Monotonic, group: GroupId) {
        if let Some(Slot::Open(open)) = self.slot_mut(group) {
            open.replica.handle_read_arrival(now);
        }
    }

    /// The open replica of a shard.
    ///
    /// # Errors
    /// No replica of the shard is open here.
    pub(in crate::worker) fn of_shard(&self, shard: ShardId) -> Result<&OpenReplica, Refusal> {
        self.get(GroupId::of_shard(shard))
    }

    /// As [`Replicas::get`]. Changes to the commands that a replica holds go through [`Replicas::update`] instead, which keeps
    /// [`Replicas::load`] right.
    pub(in crate::worker) fn get_mut(
        &mut self,
        group: GroupId,
    ) -> Result<&mut OpenReplica, Refusal> {
        self.with_engine(group).map(|(open, _)| open)
    }

    /// The open replica of a group, and the engine.
    ///
    /// # Errors
    /// No replica of the group is open here.
    pub(in crate::worker) fn with_engine(
        &mut self,
        group: GroupId,
    ) -> Result<(&mut OpenReplica, &mut dyn StorageEngine), Refusal> {
        match self.slots.get_mut(group.0 as usize) {
            Some(Some(Slot::Open(open))) => Ok((open, self.engine.as_mut())),
            slot => Err(not_open(group, slot.and_then(|slot| slot.as_ref()))),
        }
    }

    /// Runs `change` on an open replica, and updates [`Replicas::load`].
    ///
    /// # Errors
    /// No replica of the group is open here.
    pub(in crate::worker) fn update<T>(
        &mut self,
        group: GroupId,
        change: impl FnOnce(&mut OpenReplica, &mut dyn StorageEngine) -> T,
    ) -> Result<T, Refusal> {
        let load = self.load;
        let (open, engine) = self.with_engine(group)?;
        let before = open.replica.proposals().load();
        let result = change(open, engine);
        self.load = load.moved(before, open.replica.proposals().load());
        Ok(result)
    }

    /// Passes an input to a group's replica, if that is open, and marks the group for the next turn.
    #[inline]
    pub(in crate::worker) fn notify(&mut self, group: GroupId, input: impl FnOnce(&mut Replica)) {
        if let Some(Slot::Open(open)) = self.slot_mut(group) {
            input(&mut open.replica);
            self.mark_dirty(group);
        }
    }

    /// Marks a group for the next turn, because something has happened to it.
    pub(in crate::worker) fn mark_dirty(&mut self, group: GroupId) {
        self.wake(group);
        if let Some(Some(Slot::Open(open))) = self.slots.get_mut(group.0 as usize)
            && !open.dirty
        {
            open.dirty = true;
            self.dirty.push(group);
        }
    }

    pub(in crate::worker) fn quiet(&self, group: GroupId) -> Quiet {
        self.quiet[group.0 as usize]
    }

    pub(in crate::worker) fn set_quiet(&mut self, group: GroupId, quiet: Quiet) {
        self.quiet[group.0 as usize] = quiet;
    }

    /// Marks a group for the next tick.
    pub(in crate::worker) fn wake(&mut self, group: GroupId) {
        if let Some(quiet) = self.quiet.get_mut(group.0 as usize) {
            *quiet = Quiet::No;
        }
    }

    /// Adds a group that is not served.
    pub(crate) fn add_closed(&mut self, group: GroupId, closed: ClosedGroup) {
        self.set(group, Slot::Closed(closed));
    }

    /// The open replicas of shards, in order.
    pub(in crate::worker) fn open_shards(&self) -> impl Iterator<Item = (ShardId, &Replica)> {
        self.own.iter().filter_map(|group| Some((group.shard()?, self.replica(*group)?)))
    }

    /// The cluster's feature level, as far as this worker knows.
    pub(crate) fn active_level(&self) -> FeatureLevel {
        self.settings.levels.active
    }

    /// Makes all replicas of this worker, and those created later, put this feature level and these keyspace events into their entries.
    /// The level never falls, even if an older map arrives later.
    pub(in crate::worker) fn set_proposal_header(&mut self, active: FeatureLevel, events: Events) {
        self.settings.keyspace_events = events;
        let levels = &mut self.settings.levels;
        let rises = active > levels.active;
        levels.active = levels.active.max(active);
        for group in self.groups().to_vec() {
            if let Ok(open) = self.get_mut(group) {
                open.replica.raise_level(active);
                if active >= FeatureLevel::TERM_CHECKS {
                    open.replica.allow_term_checks();
                }
                open.replica.set_keyspace_events(events);
                // A quiescent follower asks for its leader's clock only in a poll.
                if rises {
                    self.mark_dirty(group);
                }
            }
        }
    }

    /// Takes the clock marks of all groups, as ticks do later.
    pub(in crate::worker) fn note_clocks(&mut self) {
        for position in 0..self.groups().len() {
            let group = self.groups()[position];
            let Ok(open) = self.get_mut(group) else { continue };
            if let Some(mark) = open.replica.clock_mark() {
                let replica = open.replica.id();
                self.clocks.note(group, replica, mark);
            }
        }
    }

    /// The first open group whose last compaction has failed, with the reason.
    pub(in crate::worker) fn failed_compaction(&self) -> Option<(GroupId, &TableError)> {
        let mut open = self.own.iter().filter(|group| self.replica(**group).is_some());
        open.find_map(|group| Some((*group, self.engine.compaction_status(*group).failure?)))
    }
}

fn not_open(group: GroupId, slot: Option<&Slot>) -> Refusal {
    match slot {
        Some(Slot::Closed(is)) => closed(group, &is.reason),
        _ => {
            let detail = format!("{} has no replica on this worker", name_of(group));
            Refusal::new(Code::Unavailable, detail)
        }
    }
}
