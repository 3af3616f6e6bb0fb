//! Pauses of whole machines, whose monotonic clocks stop meanwhile, as when a hypervisor migrates a guest.
//!
//! Only runs with `read_index` have them, because a lease needs a running clock. Linearizable reads and writes are checked as ever. An
//! age that a node states is measured by its clock, so the checks of such ages add the stops that fall into them.

use std::ops::Range;

use ringfort_raft::Reads;
use ringfort_sim_random::Random;

use super::faults::Fault;
use super::mix::Mix;
use super::mutants::Mutant;
use super::report::Count;
use super::{Run, RunOptions};

const STREAM: u64 = 0x7374_6f70_7065;

/// The stops of clocks in one run.
#[derive(Debug, Default)]
pub(super) struct Stops {
    /// Chooses the pauses that stop a clock. `None` if no clock stops in this run.
    random: Option<Random>,
    /// The end and the length of each stop, in nanoseconds and in the order of their ends.
    past: Vec<(u64, u64)>,
}

impl Stops {
    /// Sets how the run confirms reads, if its options or its mutant decide that, and makes pauses frequent on request.
    pub(super) fn prepare(options: &RunOptions, mix: &mut Mix) {
        if options.mutant.is_some_and(Mutant::needs_leases) {
            mix.set_reads(Reads::Lease);
        } else if options.stopped_clocks {
            mix.set_reads(Reads::Index);
        }
        if options.stopped_clocks {
            for fault in [Fault::Pause, Fault::LeaseAttack] {
                mix.every[fault as usize] = fault.every_min();
            }
        }
    }

    pub(super) fn choose(options: &RunOptions, mix: &Mix) -> Self {
        let stops =
            mix.settings.reads == Reads::Index || options.mutant == Some(Mutant::ClockStops);
        Self { random: stops.then(|| Random::new(options.seed ^ STREAM)), past: Vec::new() }
    }

    /// The real length of a time that ended at `end`, and that a clock has measured as `measured`, at most.
    pub(super) fn real_time(&self, end: u64, measured: u64) -> u64 {
        let add = |time: u64, (until, length): &(u64, u64)| {
            let falls_into_it = until + time >= end && until - length <= end;
            if falls_into_it { time + length } else { time }
        };
        self.past.iter().rev().fold(measured, add)
    }

    /// The same for an age that a node has measured at some moment of a call.
    pub(super) fn real_age(&self, call: Range<u64>, measured: u64) -> u64 {
        let length = call.end - call.start;
        self.real_time(call.end, measured + length) - length
    }

    /// The length of the longest stop.
    pub(super) fn longest(&self) -> u64 {
        self.past.iter().map(|(_, length)| *length).max().unwrap_or(0)
    }
}

impl Run {
    /// Pauses a node. If clocks stop in this run, most pauses stop the node's clock too.
    pub(super) fn pause_machine_for(&mut self, node: usize, time: u64) {
        match self.stops.random.as_mut().is_some_and(|random| !random.one_in(4)) {
            true => self.pause_with_stopped_clock(node, time),
            false => self.pause_for(node, time),
        }
    }

    pub(super) fn pause_with_stopped_clock(&mut self, node: usize, time: u64) {
        let machine = &mut self.machines[node];
        if machine.process.is_none() || machine.paused {
            return;
        }
        machine.clock.stop(self.now);
        let stop = (self.now + time, time);
        let place = self.stops.past.partition_point(|earlier| *earlier <= stop);
        self.stops.past.insert(place, stop);
        self.totals.add(Count::StoppedClocks, 1);
        self.trace(|| format!("the clock of node {node} stops"));
        self.pause_for(node, time);
    }
}

#[cfg(test)]
mod tests {
    use ringfort_check::Operation;
    use ringfort_cluster::control::{Command, ReadsBy, SettingsChange};
    use ringfort_raft::{Counters, Guard};
    use ringfort_types::ShardId;

    use super::super::mix::{MILLI, SECOND};
    use super::super::node::ClusterNode;
    use super::super::report::Violation;
    use super::super::script::usual_cluster;
    use super::super::script_calls::put;
    use super::*;

    const SEED: u64 = 13_100_000;
    /// Long enough for groups without writes to quiesce.
    const IDLE: u64 = 5 * SECOND;

    /// Three nodes at the newest level, with one shard. Returns them and the shard's leader.
    fn started(reads: Reads, mutant: Option<Mutant>) -> (Run, usize) {
        let mut run = usual_cluster(SEED, 3, 1, |formed| formed);
        run.mix.set_reads(reads);
        (run.options.mutant, run.clients.script_only) = (mutant, true);
        run.until(Run::is_upgraded);
        run.pass(3 * SECOND);
        let leader = run.leader_of(ShardId(0)).unwrap();
        call(&mut run, leader, put(10, None));
        (run, leader)
    }

    fn call(run: &mut Run, node: usize, operation: Operation) {
        run.send_once(node, "key".into(), operation);
        run.await_calls();
    }

    /// A leader is paused and cut off, its successor overwrites a key, and the first leader gets a read as soon as it resumes.
    fn read_after_a_pause(reads: Reads, mutant: Option<Mutant>, idle: u64) -> Option<Violation> {
        let (mut run, leader) = started(reads, mutant);
        run.pass(idle);
        pause_and_read(run, leader)
    }

    fn pause_and_read(mut run: Run, leader: usize) -> Option<Violation> {
        let (others, resumes) = ([(leader + 1) % 3, (leader + 2) % 3], run.now + 4 * SECOND);
        run.pause_with_stopped_clock(leader, resumes - run.now);
        run.cut_off_leader(leader, &others);
        run.pass(3_500 * MILLI);
        call(&mut run, others[0], put(20, None));
        assert!(run.now < resumes && run.written_and_unknown() == (2, 0));
        run.pass(resumes - run.now);
        call(&mut run, leader, Operation::Get);
        run.check_history().err()
    }

    #[test]
    fn only_a_confirmed_read_survives_a_stopped_clock() {
        let unconfirmed = Some(Mutant::Without(Guard::ReadConfirmed));
        for idle in [0, IDLE] {
            assert_eq!(read_after_a_pause(Reads::Index, None, idle), None);
            for (reads, mutant) in [(Reads::Index, unconfirmed), (Reads::Lease, None)] {
                let violation = read_after_a_pause(reads, mutant, idle);
                assert_eq!(violation.map(|it| it.name), Some("history"), "{reads:?}, {idle}");
            }
        }
    }

    #[test]
    fn a_command_ends_the_leases_of_busy_and_of_quiescent_shards() {
        for idle in [0, IDLE] {
            let (mut run, leader) = started(Reads::Lease, None);
            run.pass(idle);
            let reads = Some(ReadsBy::ReadIndex);
            run.command(Command::Set(SettingsChange { reads, ..SettingsChange::default() }))
                .unwrap();
            run.pass(200 * MILLI);
            assert_eq!(pause_and_read(run, leader), None, "{idle}");
        }
    }

    #[test]
    fn a_read_through_a_voter_needs_no_round() {
        let (mut run, leader) = started(Reads::Index, None);
        run.pass(IDLE);
        let counters = |run: &Run| -> Counters {
            let shards = run.machines[leader].process.iter().flat_map(ClusterNode::shards);
            shards.filter_map(|shard| shard.status).next().unwrap().raft.counters
        };
        let before = counters(&run);
        for (node, checks) in [((leader + 1) % 3, 0), (leader, 1)] {
            call(&mut run, node, Operation::Get);
            assert_eq!(counters(&run).term_checks - before.term_checks, checks);
        }
        assert_eq!((counters(&run).woken, run.clients.history.len()), (before.woken, 3));
    }

    #[test]
    fn a_measured_time_grows_by_the_stops_within_it() {
        let stops = Stops { random: None, past: vec![(20, 10), (100, 70), (300, 50)] };
        assert_eq!([9, 10, 20].map(|measured| stops.real_time(110, measured)), [9, 80, 100]);
    }
}
