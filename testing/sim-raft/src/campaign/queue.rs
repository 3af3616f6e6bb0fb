//! The event queue, ordered by time. Messages in flight are stored separately.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use ringfort_raft::{Message, ReadId};
use ringfort_types::{Monotonic, ReplicaId, Term};

/// An event. Events of a replica name its start and are ignored after it has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    /// A message arrives.
    Deliver(usize),
    /// A heartbeat between nodes arrives.
    Beat(usize),
    /// An event of a replica, for one start of it.
    At(ReplicaId, u64, Local),
    /// A stopped replica starts.
    Restart(ReplicaId),
    /// A partition ends.
    Heal(u64),
    /// A fault begins, or a client or an administrator acts.
    Action(Action),
}

/// An event of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Local {
    /// The host ticks the group.
    Tick,
    /// The host takes effects that it had postponed.
    Poll,
    /// A write becomes durable.
    Sync,
    /// The host reports a durable write.
    Report,
    /// An entry is applied.
    Apply,
    /// A snapshot effect is executed.
    Snapshot,
    /// The host sends heartbeats to other nodes.
    Beat,
    /// The host checks which nodes have failed.
    Monitor,
    /// The host wakes a quiesced group.
    Wake,
    /// A client reads.
    Read,
    /// The process crashes, or its power fails.
    Crash,
    /// The host noticed that a message to this peer was lost.
    Unreachable(ReplicaId),
}

/// The kinds of faults and of actions by clients and administrators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(usize)]
pub(super) enum Action {
    Propose,
    Read,
    Change,
    Transfer,
    Compact,
    Priority,
    Clean,
    Crash,
    Pause,
    Stall,
    Partition,
    LoseEntries,
    Wipe,
    Clock,
    Replay,
}

impl Action {
    pub(super) const ALL: [Self; 15] = [
        Self::Propose,
        Self::Read,
        Self::Change,
        Self::Transfer,
        Self::Compact,
        Self::Priority,
        Self::Clean,
        Self::Crash,
        Self::Pause,
        Self::Stall,
        Self::Partition,
        Self::LoseEntries,
        Self::Wipe,
        Self::Clock,
        Self::Replay,
    ];
}

/// A coalesced heartbeat from one node to another, or its acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Beat {
    pub(super) from: ReplicaId,
    pub(super) to: ReplicaId,
    /// The sender's start, which serves as its boot id.
    pub(super) boot: u64,
    pub(super) says: Says,
}

/// See [`Beat`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Says {
    /// The sender runs. `leads` is the term that it leads, if any.
    Up { leads: Option<Term>, sent: Monotonic },
    /// Acknowledges a heartbeat of this boot of the receiver.
    Covered { term: Term, sent: Monotonic, boot: u64 },
}

/// Storage for messages in flight.
#[derive(Debug)]
pub(super) struct Slots<T> {
    slots: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slots<T> {
    pub(super) fn put(&mut self, value: T) -> usize {
        if let Some(place) = self.free.pop() {
            self.slots[place] = Some(value);
            return place;
        }
        self.slots.push(Some(value));
        self.slots.len() - 1
    }

    pub(super) fn get(&self, place: usize) -> Option<&T> {
        self.slots.get(place).and_then(Option::as_ref)
    }

    /// Takes a message. `None` if it was dropped. Each slot is taken once.
    pub(super) fn take(&mut self, place: usize) -> Option<T> {
        self.free.push(place);
        self.slots.get_mut(place).and_then(Option::take)
    }

    /// Drops messages in flight.
    pub(super) fn drop_where(&mut self, gone: impl Fn(&T) -> bool) {
        for slot in &mut self.slots {
            if slot.as_ref().is_some_and(&gone) {
                *slot = None;
            }
        }
    }
}

/// The events in the order of time, then of insertion.
#[derive(Debug, Default)]
pub(super) struct Queue {
    heap: BinaryHeap<Reverse<(u64, u64, Event)>>,
    count: u64,
    pub(super) messages: Slots<Message>,
    pub(super) beats: Slots<Beat>,
}

impl Queue {
    pub(super) fn push(&mut self, at: u64, event: Event) {
        self.count += 1;
        self.heap.push(Reverse((at, self.count, event)));
    }

    pub(super) fn pop(&mut self) -> Option<(u64, Event)> {
        self.heap.pop().map(|Reverse((at, _, event))| (at, event))
    }
}

/// The most open reads. The oldest is given up if there are more.
pub(super) const READS_MAX: usize = 16;

/// The oldest read if there are too many.
pub(super) fn oldest(
    reads: &std::collections::BTreeMap<ReadId, super::ReadState>,
) -> Option<ReadId> {
    if reads.len() > READS_MAX { reads.keys().next().copied() } else { None }
}
