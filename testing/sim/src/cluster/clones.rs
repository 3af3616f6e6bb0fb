//! Copies of disks that start in the place of their node, and the marks by which other nodes refuse them.
//!
//! Only seeds with clones keep marks. In these, every handshake is checked: no fault may get an original refused.
//!
//! A copy runs on its node's machine while the original disk is set aside, until it is refused or ends otherwise. It cannot reach nodes that
//! have seen no later mark: nothing could protect those. If another node admits it, the checks of copies and of the history notice.

use std::collections::BTreeMap;
use std::mem::swap;

use bytes::Bytes;
use ringfort_disk::{Disk, DiskError, DiskOperation, FileName};
use ringfort_engine::suite::ModelTables;
use ringfort_node::lineage::{LINEAGE_FILE, LINEAGE_FILE_NEW, Ledger, LedgerOwner, Lineage};
use ringfort_node::{NodeGuard, NodeGuards};
use ringfort_sim_disk::{PowerLoss, SimDisk};
use ringfort_sim_random::Random;
use ringfort_types::BootId;

use super::mix::{MILLI, SECOND};
use super::mutants::Mutant;
use super::queue::Event;
use super::report::{Count, Violation};
use super::{Run, RunOptions};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x636c_6f6e_6573;
const ADMITS_COPIES: Mutant = Mutant::WithoutNode(NodeGuard::CopiesAreRefused);

/// What the timer of the clones triggers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cloning {
    /// A disk is copied, or a copy starts.
    Choose,
    /// A copy ends, unless it has.
    End { node: usize, boot: u64 },
}

/// The clones of a seed.
pub(super) struct Clones {
    random: Random,
    pub(super) is_on: bool,
    /// By node, the latest process and its ledger.
    ledgers: BTreeMap<usize, (BootId, Ledger)>,
    /// By node and count, the hello of the process that has announced a mark.
    hellos: BTreeMap<(usize, u64), (BootId, Lineage)>,
    /// By node, the disk that is not in its machine.
    aside: BTreeMap<usize, (SimDisk, ModelTables)>,
    /// By node, the count of the newest mark that its copy has taken from the original.
    inherited: BTreeMap<usize, u64>,
}

impl Clones {
    /// One seed of three has clones, and every one that looks for their mutant.
    pub(super) fn choose(options: &RunOptions) -> Self {
        let mut clones = Self::none(options.seed);
        clones.is_on = clones.random.one_in(3) || options.mutant == Some(ADMITS_COPIES);
        clones
    }

    pub(super) fn none(seed: u64) -> Self {
        let (ledgers, hellos, aside, inherited) = Default::default();
        Self { random: Random::new(seed ^ STREAM), is_on: false, ledgers, hellos, aside, inherited }
    }

    pub(super) fn handle_write(&mut self, node: usize) {
        if let Some((_, ledger)) = self.ledgers.get_mut(&node) {
            ledger.handle_write();
        }
    }

    /// The mark for a frame of a node.
    pub(super) fn announce(&mut self, node: usize) -> u64 {
        let Some((boot, ledger)) = self.ledgers.get(&node) else { return 0 };
        let count = ledger.announced();
        if self.hellos.get(&(node, count)).is_none_or(|(known, _)| known != boot) {
            self.hellos.insert((node, count), (*boot, ledger.lineage().clone()));
        }
        count
    }
}

impl Run {
    pub(super) fn plan_cloning(&mut self) {
        if self.clones.is_on {
            let at = self.now + self.clones.random.between(200 * MILLI, 4 * SECOND);
            self.queue.push(at, Event::Cloning(Cloning::Choose));
        }
    }

    pub(super) fn handle_cloning(&mut self, cloning: Cloning) -> Result<(), Violation> {
        match cloning {
            Cloning::Choose if !self.healed => {
                self.plan_cloning();
                let node = self.clones.random.index(self.machines.len());
                let machine = &self.machines[node];
                let is_busy = machine.runs_copy || machine.damaged || machine.is_gone;
                if is_busy || self.now < machine.held_until || !self.is_member(node) {
                    return Ok(());
                }
                if self.clones.aside.contains_key(&node) && !self.clones.random.one_in(4) {
                    return self.start_copy(node, 2 * SECOND);
                }
                let is_stopped = self.clones.random.one_in(2);
                self.copy_disk(node, is_stopped);
            }
            Cloning::End { node, boot } if self.machines[node].boot == boot => {
                self.end_process(node, false);
            }
            Cloning::Choose | Cloning::End { .. } => {}
        }
        Ok(())
    }

    /// Copies a disk while its node runs, or stops the node for that. The only replica of a shard would serve without asking any other node.
    fn copy_disk(&mut self, node: usize, is_stopped: bool) {
        let machine = &self.machines[node];
        let Some(process) = machine.process.as_ref().filter(|_| machine.formed) else { return };
        let is_alone = process.members().any(|(_, committed, status)| {
            committed.voters().len() == 1 || status.configuration.voters().len() == 1
        });
        if is_alone {
            return;
        }
        if is_stopped {
            self.end_process(node, false);
        }
        self.trace(|| format!("the disk of node {node} is copied"));
        let mut disk = self.machines[node].disk.clone();
        disk.heal();
        disk.power_loss(PowerLoss::Any);
        self.clones.aside.insert(node, (disk, self.machines[node].tables.copy()));
        self.clones.inherited.remove(&node);
    }

    /// Ends a node, and runs its copy for at most this time.
    fn start_copy(&mut self, node: usize, time: u64) -> Result<(), Violation> {
        self.end_process(node, false);
        self.trace(|| format!("a copy of node {node} starts"));
        self.swap_disks(node);
        self.start_process(node)?;
        let machine = &self.machines[node];
        match machine.process {
            Some(_) => {
                let end = Cloning::End { node, boot: machine.boot };
                self.queue.push(self.now + time, Event::Cloning(end));
            }
            None => self.restore_original(node),
        }
        Ok(())
    }

    /// Puts the original disk back into a machine without a process.
    pub(super) fn restore_original(&mut self, node: usize) {
        if self.machines[node].runs_copy {
            self.swap_disks(node);
        }
    }

    fn swap_disks(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let (disk, tables) = self.clones.aside.get_mut(&node).expect("the node has a copy");
        swap(&mut machine.disk, disk);
        swap(&mut machine.tables, tables);
        machine.runs_copy = !machine.runs_copy;
    }

    /// Reads the ledger of a process that has started, and stores its first mark.
    pub(super) fn open_ledger(&mut self, node: usize) {
        let unix_ms = self.unix_ms();
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.as_ref().filter(|_| self.clones.is_on) else { return };
        let guards = match self.options.mutant {
            Some(Mutant::WithoutNode(guard)) => NodeGuards::without(guard),
            _ => NodeGuards::default(),
        };
        let (incarnation, boot) = (machine.info.name.incarnation, process.boot());
        let owner = LedgerOwner { incarnation, recovery: Default::default(), boot, guards };
        match Ledger::open(&mut machine.disk, owner, unix_ms) {
            Ok((ledger, _)) if !machine.disk.crashed() => {
                if machine.runs_copy {
                    self.clones.inherited.entry(node).or_insert(ledger.lineage().count());
                }
                self.clones.ledgers.insert(node, (boot, ledger));
                self.store_ledger(node);
            }
            _ => self.end_process(node, false),
        }
    }

    /// Stores the ledger of a running process if that is due.
    pub(super) fn store_ledger(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some((_, ledger)) = self.clones.ledgers.get_mut(&node) else { return };
        let Some(process) = machine.process.as_ref().filter(|_| !machine.paused) else { return };
        let has_peers = process.map().members().nth(1).is_some();
        let Some(bytes) = ledger.poll_store(machine.clock.at(self.now), has_peers) else { return };
        let is_renamed = replace_file(&mut machine.disk, bytes).is_ok();
        let is_durable = is_renamed && machine.disk.execute(&DiskOperation::SyncDirectory).is_ok();
        ledger.handle_stored(is_durable);
        if machine.disk.crashed() || is_renamed && !is_durable {
            let power = self.clones.random.one_in(2);
            self.end_process(node, power);
        }
    }

    /// Passes the mark of a frame to its receiver.
    pub(super) fn hear_mark(&mut self, from: usize, to: usize, count: u64) {
        let Clones { ledgers, hellos, .. } = &mut self.clones;
        if let (Some((boot, lineage)), Some((_, ledger))) =
            (hellos.get(&(from, count)), ledgers.get_mut(&to))
        {
            // It is not admitted if the frame is a late one of an earlier process.
            ledger.handle_mark(self.machines[from].info.name.incarnation, *boot, lineage, count);
        }
    }

    /// Whether two running processes admit each other. A copy that dials and is refused ends.
    pub(super) fn shake_hands(&mut self, from: usize, to: usize) -> Result<bool, Violation> {
        if self.machines[from].runs_copy && self.machines[to].runs_copy {
            return Ok(false);
        }
        for (node, judge) in [(from, to), (to, from)] {
            let ledgers = &self.clones.ledgers;
            let (Some((boot, own)), Some((_, other))) = (ledgers.get(&node), ledgers.get(&judge))
            else {
                continue;
            };
            let machine = &self.machines[node];
            let directory = machine.info.name.incarnation;
            let seen = other.seen(directory).map_or(0, |mark| mark.count);
            if machine.runs_copy
                && self.clones.inherited.get(&node).is_none_or(|count| seen <= *count)
            {
                return Ok(false);
            }
            if other.admits(directory, *boot, own.lineage()) {
                continue;
            }
            if machine.runs_copy && node == from {
                self.trace(|| format!("the copy of node {node} is refused by node {judge}"));
                self.totals.add(Count::CopiesRefused, 1);
                self.end_process(node, false);
            } else if !machine.runs_copy && self.is_member(node) {
                let what = format!(
                    "node {judge} has seen mark {seen} of node {node}, which has {:?}",
                    own.lineage()
                );
                return Err(Violation { name: "only_copies_are_refused", what });
            }
            return Ok(false);
        }
        Ok(true)
    }
}

/// Writes the new file, and renames it.
fn replace_file(disk: &mut SimDisk, bytes: Bytes) -> Result<(), DiskError> {
    let (file, new) = (FileName::new(LINEAGE_FILE), FileName::new(LINEAGE_FILE_NEW));
    if disk.list()?.iter().any(|(name, _)| *name == new) {
        disk.execute(&DiskOperation::Delete(new.clone()))?;
    }
    let steps = [
        DiskOperation::Create(new.clone()),
        DiskOperation::WriteAt { file: new.clone(), offset: 0, bytes },
        DiskOperation::SyncData(new.clone()),
        DiskOperation::Rename { from: new, to: file },
    ];
    steps.iter().try_for_each(|step| disk.execute(step).map(drop))
}

#[cfg(test)]
mod tests {
    use super::super::script::usual_cluster;
    use super::*;

    /// Node 1 misses writes. Then the other two are down, and a copy of node 2 that lacks those writes could form a majority with it.
    fn a_copy_meets_a_node_that_lags(
        mutant: Option<Mutant>,
        is_stopped: bool,
    ) -> Result<Run, Violation> {
        let mut run = usual_cluster(1, 3, 2, |formed| formed);
        (run.clones.is_on, run.options.mutant) = (true, mutant);
        run.pass(4 * SECOND);
        run.copy_disk(2, is_stopped);
        run.pass(5 * SECOND);
        run.power_off(1);
        run.pass(4 * SECOND);
        run.power_off(0);
        run.end_process(2, true);
        run.power_on(1);
        run.start_copy(2, 10 * SECOND)?;
        let until = run.now + 11 * SECOND;
        while run.now < until {
            run.step()?;
        }
        run.power_on(0);
        run.heal()?;
        run.check_history()?;
        Ok(run)
    }

    #[test]
    fn a_copy_that_appears_while_its_node_is_down_loses_no_write() {
        for is_stopped in [false, true] {
            let run = a_copy_meets_a_node_that_lags(None, is_stopped);
            let run = run.unwrap_or_else(|violation| panic!("{violation}"));
            assert_eq!(run.totals.of(Count::CopiesRefused), 1);
        }
    }

    #[test]
    fn a_copy_that_is_admitted_breaks_the_cluster() {
        let violation = a_copy_meets_a_node_that_lags(Some(ADMITS_COPIES), true).err().unwrap();
        assert_ne!(violation.name, "liveness", "{violation}");
    }
}
