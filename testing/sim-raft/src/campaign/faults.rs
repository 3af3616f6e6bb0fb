//! Faults of links, processes, power, disks and clocks.

use ringfort_raft::DataLoss;
use ringfort_types::{Index, ReplicaId};

use super::queue::{Action, Event, Local};
use super::report::Count;
use super::{Mutant, Run, Violation};
use crate::Crash;

/// The limit for replica ids: the number of bits in a row of links.
pub(super) const IDS_MAX: u64 = 64;
const ROWS: usize = 64;

/// The cut links by direction.
#[derive(Debug)]
pub(super) struct Links {
    cut: [u64; ROWS],
    /// Counts partitions, so that the end of one does not end a later one.
    count: u64,
}

impl Default for Links {
    fn default() -> Self {
        Self { cut: [0; ROWS], count: 0 }
    }
}

impl Links {
    pub(super) fn is_cut(&self, from: ReplicaId, to: ReplicaId) -> bool {
        let row = usize::try_from(from.0).ok().and_then(|from| self.cut.get(from));
        row.is_some_and(|row| row & (1 << (to.0 % IDS_MAX)) != 0)
    }

    fn cut(&mut self, from: ReplicaId, to: ReplicaId) {
        let row = usize::try_from(from.0).ok().and_then(|from| self.cut.get_mut(from));
        if let Some(row) = row {
            *row |= 1 << (to.0 % IDS_MAX);
        }
    }

    pub(super) fn heal(&mut self, count: u64) {
        if self.count == count {
            self.heal_all();
        }
    }

    pub(super) fn heal_all(&mut self) {
        self.cut = [0; ROWS];
    }
}

impl Run {
    pub(super) fn fault(&mut self, action: Action) -> Result<(), Violation> {
        let ids = self.cluster.ids();
        let Some(id) = ids.get(self.random.index(ids.len().max(1))).copied() else { return Ok(()) };
        let id = self.cluster.leader().filter(|_| self.chance(self.mix.at_leader)).unwrap_or(id);
        match action {
            Action::Crash => self.crash(id),
            Action::Pause => self.pause(id),
            Action::Stall => self.stall(id),
            Action::Partition => self.partition(id, &ids),
            Action::LoseEntries => self.lose_entries(id),
            Action::Wipe => self.wipe(id),
            Action::Clock => {
                let drift = self.choose_drift();
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.drift = drift;
                }
            }
            Action::Replay => self.replay(),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn count_fault(&mut self, id: ReplicaId, what: &str) {
        self.count_step(id.0 ^ 0x8000);
        if self.options.trace {
            self.trace(id, what);
        }
    }

    fn is_running(&self, id: ReplicaId) -> bool {
        self.cluster.nodes.get(&id).is_some_and(|node| node.group.is_some())
    }

    /// Ends a process, or also the power of its node.
    pub(super) fn end(&mut self, id: ReplicaId, power: bool) {
        self.collect_counts(id);
        let written = self.cluster.nodes.get(&id).map_or(0, |node| node.disk.written.len());
        let staged = self.cluster.nodes.get(&id).is_some_and(|node| !node.staged.is_empty());
        self.totals.add(Count::SnapshotsInterrupted, u64::from(staged));
        if power {
            let whole = self.random.index(written + 1);
            let torn_entries = self.random.index(4);
            self.totals.add(Count::PowerLosses, 1);
            self.totals.add(Count::WritesLost, (written - whole) as u64);
            self.cluster.crash(id, Crash::Power { whole, torn_entries });
            // A new start of the machine begins a new clock.
            let boot = i64::try_from(self.random.below(1 << 33)).unwrap_or(0);
            let now = i64::try_from(self.now()).unwrap_or(0);
            self.cluster.with(id, |node, _| node.clock_ahead = boot - now);
        } else {
            self.totals.add(Count::Crashes, 1);
            self.cluster.crash(id, Crash::Process);
        }
    }

    pub(super) fn crash(&mut self, id: ReplicaId) {
        if self.healed || !self.is_running(id) {
            return;
        }
        let power = self.chance(self.mix.power);
        self.count_fault(id, if power { "loses power" } else { "crashes" });
        self.end(id, power);
        // Many processes are back before their absence is noticed.
        let soon = self.chance(512);
        let wait = if soon { self.mix.heartbeat() } else { self.mix.election() * 3 };
        let wait = self.random.below(wait);
        self.queue.push(self.now() + wait, Event::Restart(id));
    }

    pub(super) fn restart(&mut self, id: ReplicaId) -> Result<(), Violation> {
        let Some(node) = self.cluster.nodes.get_mut(&id).filter(|node| node.group.is_none()) else {
            return Ok(());
        };
        let kept = node.disk.hard_state;
        if self.options.mutant == Some(Mutant::ForgetVote) {
            node.disk.hard_state.vote = None;
        }
        self.cluster.restart(id);
        self.cluster.with(id, |node, _| node.disk.hard_state = kept);
        self.adopt(id);
        self.count_fault(id, "starts");
        self.cluster.check(id)
    }

    fn pause(&mut self, id: ReplicaId) {
        let wait = self.random.below(self.mix.election() * 3);
        let until = self.now() + wait;
        self.count_fault(id, "is paused");
        if self.chance(512) {
            // A client reads before the resumed process can learn anything new.
            self.plan_at(id, wait, Local::Read);
        }
        self.totals.add(Count::Pauses, 1);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.paused_until = until;
        }
    }

    fn stall(&mut self, id: ReplicaId) {
        if !self.mix.asynchronous {
            // With synchronous writes, a stalled disk stops the whole process.
            return self.pause(id);
        }
        let until = self.now() + self.random.below(self.mix.election() * 5);
        self.count_fault(id, "has a stalled disk");
        if let Some(host) = self.hosts.get_mut(&id) {
            host.stalled_until = until;
        }
    }

    fn partition(&mut self, id: ReplicaId, ids: &[ReplicaId]) {
        self.count_fault(id, "is partitioned");
        self.totals.add(Count::Partitions, 1);
        self.links.heal_all();
        self.links.count += 1;
        let kind = [0, 1, 2, 3, 3, 4, 4, 5][self.random.index(8)];
        let other = ids[self.random.index(ids.len())];
        let sides = self.random.next_u64();
        let side = |id: ReplicaId| sides >> (id.0 % IDS_MAX) & 1;
        for from in ids {
            for to in ids {
                let cut = match kind {
                    0 => *from == id || *to == id,
                    1 => *from == id,
                    2 => *to == id,
                    3 => (*from == id && *to == other) || (*from == other && *to == id),
                    4 => *from == id && *to == other,
                    _ => side(*from) != side(*to),
                };
                if cut && from != to {
                    self.links.cut(*from, *to);
                }
            }
        }
        let wait = self.random.below(self.mix.election() * 6);
        self.queue.push(self.now() + wait, Event::Heal(self.links.count));
    }

    /// Whether data is lost and not repaired, or the replica has to be replaced.
    pub(super) fn is_damaged(&self, id: ReplicaId) -> bool {
        let wiped = self.hosts.get(&id).is_some_and(|host| host.wiped);
        wiped || self.cluster.nodes.get(&id).is_none_or(|node| node.disk.lost != DataLoss::None)
    }

    /// Whether this member can be damaged and a healthy quorum still remains. No membership change may be in progress,
    /// and few members may be damaged already.
    pub(super) fn may_damage(&self, id: ReplicaId) -> bool {
        let configuration = self.cluster.checks.configuration();
        let damaged = |id: &&ReplicaId| self.is_damaged(**id);
        let few = configuration.voters().iter().filter(damaged).count()
            < configuration.voters().len().saturating_sub(1) / 2;
        let agrees = |id: &ReplicaId| {
            let node = self.cluster.nodes.get(id).and_then(|node| node.group.as_ref());
            self.is_damaged(*id) || node.is_some_and(|group| group.configuration() == configuration)
        };
        configuration.contains(id)
            && few
            && !configuration.is_joint()
            && !self.is_damaged(id)
            && configuration.members().iter().all(agrees)
    }

    /// A disk loses the end of its log, or also its hard state. The next start detects it.
    fn lose_entries(&mut self, id: ReplicaId) {
        if !self.may_damage(id) {
            return;
        }
        self.count_fault(id, "loses entries");
        self.end(id, true);
        let all = self.chance(128);
        let lost = self.random.between(1, 12);
        self.cluster.with(id, |node, _| {
            let disk = &mut node.disk;
            let through = disk.last().index.max(disk.hard_state.commit);
            let kept = Index(through.0.saturating_sub(lost));
            disk.entries.retain(|entry| entry.index <= kept);
            disk.lost = if all { DataLoss::HardState } else { DataLoss::Entries(through) };
        });
        self.totals.add(Count::Losses, 1);
        let wait = self.random.below(self.mix.election());
        self.queue.push(self.now() + wait, Event::Restart(id));
    }

    /// Wipes a disk. If the replica starts again, its disk is blank, and messages for the old one do not arrive.
    fn wipe(&mut self, id: ReplicaId) {
        if !self.may_damage(id) {
            return;
        }
        self.count_fault(id, "is wiped");
        self.end(id, true);
        self.cluster.wipe(id);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.wiped = true;
        }
        self.queue.messages.drop_where(|message| message.to == id);
        self.replays.retain(|message| message.to != id);
        self.totals.add(Count::Wipes, 1);
        if self.chance(512) {
            let wait = self.random.below(self.mix.election());
            self.queue.push(self.now() + wait, Event::Restart(id));
        }
    }

    fn replay(&mut self) {
        if self.replays.is_empty() {
            return;
        }
        let place = self.random.index(self.replays.len());
        let message = self.replays.swap_remove(place);
        self.totals.add(Count::Replays, 1);
        let wait = self.travel();
        self.put(message, wait);
    }
}
