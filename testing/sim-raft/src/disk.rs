//! The disk of a replica: its durable state, and unsynced writes.

use std::collections::VecDeque;

use ringfort_raft::{Configuration, DataLoss, InitialState, Persist, PersistId, Position};
use ringfort_types::{Entry, HardState, Index};

use super::node::Machine;

/// A replica's durable state, and its writes that are not durable yet.
#[derive(Clone, Debug, Default)]
pub struct GroupDisk {
    /// Term and vote.
    pub hard_state: HardState,
    /// The last durable state of the state machine.
    pub machine: Machine,
    /// The configuration at the position of that state.
    pub configuration: Configuration,
    /// The durable entries after that position.
    pub entries: Vec<Entry>,
    /// The loss that the next start is told about.
    pub lost: DataLoss,
    /// The unsynced writes in order. A power loss discards them.
    pub written: VecDeque<Persist>,
    /// Durable writes that have not been reported.
    pub unreported: VecDeque<PersistId>,
}

impl GroupDisk {
    /// The disk of a founding member.
    #[must_use]
    pub fn founded(configuration: Configuration) -> Self {
        Self { configuration, ..Self::default() }
    }

    /// The position of the last durable entry.
    #[must_use]
    pub fn last(&self) -> Position {
        self.entries.last().map_or(self.machine.applied, Position::of)
    }

    /// Whether an entry is durable here.
    #[must_use]
    pub fn holds(&self, position: Position) -> bool {
        let behind = position.index > self.machine.applied.index;
        // Entries are contiguous.
        let first = self.entries.first().map_or(Index(0), |entry| entry.index);
        let at = position.index.0.checked_sub(first.0).and_then(|at| usize::try_from(at).ok());
        let entry = at.and_then(|at| self.entries.get(at));
        !behind || entry.is_some_and(|entry| Position::of(entry) == position)
    }

    /// Makes the oldest write durable. It still has to be reported.
    pub fn sync_one(&mut self) -> bool {
        let Some(persist) = self.written.pop_front() else { return false };
        self.unreported.push_back(persist.id);
        self.take(persist.hard_state, persist.entries);
        true
    }

    fn take(&mut self, hard_state: Option<HardState>, entries: Vec<Entry>) {
        if let Some(first) = entries.first().map(|entry| entry.index) {
            self.entries.truncate(self.entries.partition_point(|entry| entry.index < first));
            let base = self.machine.applied.index;
            self.entries.extend(entries.into_iter().filter(|entry| entry.index > base));
        }
        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state;
        }
    }

    /// A process crash: the page cache keeps the writes, and the next start makes them durable.
    pub fn process_crash(&mut self) {
        while self.sync_one() {}
        self.unreported.clear();
    }

    /// A power loss: of the unsynced writes, the first `whole` ones are kept, and `torn_entries` entries of the next
    /// one. If the log is cut between entries and hard state, the start uses the newest entry's term without a vote.
    pub fn power_loss(&mut self, whole: usize, torn_entries: usize) {
        for _ in 0..whole {
            self.sync_one();
        }
        if let Some(mut torn) = self.written.pop_front() {
            torn.entries.truncate(torn_entries);
            self.take(None, torn.entries);
        }
        self.written.clear();
        self.unreported.clear();
        let newest = self.last().term;
        if newest > self.hard_state.term {
            self.hard_state =
                HardState { term: newest, vote: None, commit: self.hard_state.commit };
        }
    }

    /// Makes a state durable and removes the entries up to it. `keeps` says whether the later ones stay.
    pub fn rebase(&mut self, machine: Machine, configuration: Configuration, keeps: bool) {
        let index = machine.applied.index;
        self.entries.retain(|entry| keeps && entry.index > index);
        self.machine = machine;
        self.configuration = configuration;
    }

    /// The state for the next start.
    #[must_use]
    pub fn restore(&self) -> InitialState {
        let mut hard_state = self.hard_state;
        hard_state.commit = hard_state.commit.min(Index(u64::MAX));
        InitialState {
            hard_state,
            applied: self.machine.applied.into(),
            configuration: self.configuration.clone(),
            entries: self.entries.clone(),
            lost: self.lost,
        }
    }
}
