//! The host: starts processes, runs their threads, and completes disk operations.

use ringfort_cluster::control::CreatedGroups;
use ringfort_disk::{Disk, DiskCompletion, DiskOperation, DiskRequest, Lane};
use ringfort_node::{MemberInput, NodeGuards, UnsentReason};
use ringfort_raft::Guards;
use ringfort_sim_node::Stopped;

use super::impairments::{Files, HANGS, Impairments, RETRY, finite};
use super::mix::{MILLI, SECOND, about};
use super::mutants::Mutant;
use super::node::{ClusterNode, NodeOptions, Outputs, Thread};
use super::queue::Event;
use super::report::{Count, Violation};
use super::{Run, number};

/// The number of ticks between two checks of the free disk space.
const HOUSEKEEPING_TICKS: u64 = 25;
/// The free space of a disk without a limit, in bytes.
const FREE: u64 = 1 << 40;
/// When each run begins, in milliseconds of Unix time.
const BEGIN_UNIX_MS: u64 = 1_800_000_000_000;

impl Run {
    pub(super) fn start_process(&mut self, node: usize) -> Result<(), Violation> {
        if self.machines[node].process.is_some() || self.machines[node].is_gone {
            return Ok(());
        }
        let held_until = self.machines[node].held_until;
        if !self.healed && self.now < held_until {
            self.queue.push(held_until, Event::Start { node });
            return Ok(());
        }
        let options = self.node_options(node);
        if !self.healed && self.chance(self.mix.crashed_starts) {
            let operations = self.random.below(60);
            self.machines[node].disk.crash_in(operations);
        }
        let hash_seed = u128::from(self.random.next_u64());
        let engines = self.engines(node, hash_seed);
        let machine = &mut self.machines[node];
        let now = machine.clock.at(self.now);
        match ClusterNode::start(&mut machine.disk, options, now, engines) {
            // The start treats unreadable data as damage and continues. After the crash of its machine it must not.
            Ok(_) if machine.disk.crashed() => {
                self.start_failed(node, &Stopped("the machine went down".to_owned()))
            }
            Ok((process, findings)) => {
                self.began(node, process, &findings);
                Ok(())
            }
            Err(stopped) => self.start_failed(node, &stopped),
        }
    }

    pub(super) fn node_options(&mut self, node: usize) -> NodeOptions {
        let mix = &self.mix;
        let mutant = self.options.mutant;
        let guards = match mutant {
            Some(Mutant::Without(guard)) => Guards::without(guard),
            _ => Guards::default(),
        };
        let node_guards = match mutant {
            Some(Mutant::WithoutNode(guard)) => NodeGuards::without(guard),
            _ => NodeGuards::default(),
        };
        let created_groups = match self.machines[node].formed {
            true => CreatedGroups::All,
            false => CreatedGroups::None,
        };
        NodeOptions {
            number: number(node),
            info: self.machines[node].info.clone(),
            shards: mix.shards,
            workers: mix.workers,
            created_groups,
            formed: mix.formed.clone(),
            initial_groups: self.initial_groups[node].clone(),
            recovery: self.recovery.clone(),
            log: mix.log,
            raft: mix.settings_of(node),
            guards,
            node_guards,
            retry_bytes_max: mix.retry_bytes_max,
            requests_max: mix.requests_max,
            unapplied_bytes_max: mix.unapplied_bytes_max,
            limits: mix.limits,
            history: self.history_limits(),
            payload_bytes_target: mix.payload_bytes_target,
            snapshot_bytes_per_second: mix.snapshot_bytes_per_second,
            seed: self.random.next_u64(),
            machine_boot: self.machines[node].power_losses,
            has_alarms: mix.has_alarms,
            mutant,
        }
    }

    fn began(&mut self, node: usize, mut process: ClusterNode, findings: &[String]) {
        let now = self.machines[node].clock.at(self.now);
        process.handle_member(now, MemberInput::WallClock(self.wall_clock(node)));
        process.handle_wall_clock(now, self.stepped_wall_clock(node));
        if self.sizes.evicts {
            process.start_eviction();
        }
        self.totals.add(Count::Starts, 1);
        self.totals.add(Count::StoresConverted, process.converted as u64);
        let cached =
            if process.had_catalog_file { Count::CatalogsFound } else { Count::CatalogsMissed };
        self.totals.add(cached, 1);
        let voted = self.groups_with_vote(node);
        let is_member = self.is_member(node);
        let machine = &mut self.machines[node];
        machine.found_all = voted.into_iter().all(|group| process.is_complete(group));
        for shard in process.shards() {
            let name = (shard.shard, shard.replica);
            let new = shard.closed.is_some() && machine.quarantined.insert(name);
            self.totals.add(Count::Quarantines, new.into());
            let lost = shard.status.is_some_and(|status| status.raft.lost);
            self.totals.add(Count::EntriesLost, lost.into());
        }
        machine.begin(process);
        machine.is_back = !is_member;
        self.totals.add(Count::RemovedReturned, (!is_member).into());
        let boot = machine.boot;
        let at = self.now + 1 + self.random.below(self.mix.tick);
        self.queue.push(at, Event::Tick { node, boot });
        self.trace(|| format!("node {node} starts: {findings:?}"));
        // The creation of the groups waits in the log.
        self.queue.push(self.now + 1, Event::Turn { node, boot, thread: Thread::Log });
        self.plan_turns(node);
        self.flush_others(node);
        self.open_ledger(node);
    }

    /// The true time in milliseconds of Unix time.
    pub(super) fn unix_ms(&self) -> u64 {
        BEGIN_UNIX_MS + self.now / MILLI
    }

    /// What the wall clock of a machine shows.
    pub(super) fn wall_clock(&self, node: usize) -> u64 {
        self.unix_ms().saturating_add_signed(self.machines[node].impairments.clock_ms)
    }

    /// Passes an input to the member of a node, if its process runs.
    pub(super) fn tell_member(&mut self, node: usize, input: MemberInput) {
        let machine = &mut self.machines[node];
        if let Some(process) = &mut machine.process {
            process.handle_member(machine.clock.at(self.now), input);
        }
    }

    /// A failed start is repeated, as a supervisor does.
    fn start_failed(&mut self, node: usize, stopped: &Stopped) -> Result<(), Violation> {
        self.totals.add(Count::StartsFailed, 1);
        self.trace(|| format!("node {node} cannot start: {}", stopped.0));
        // The two ways in which a full disk reports it.
        let is_full = ["no space left", "quota exceeded"].iter().any(|w| stopped.0.contains(w));
        let excused = is_fault(stopped) || is_full;
        let damaged = self.machines[node].damaged;
        if !excused && !damaged {
            let what = format!("node {node} cannot start: {}", stopped.0);
            return Err(Violation { name: "starts", what });
        }
        self.leave_disk(node);
        let wait = self.random.between(20 * MILLI, 500 * MILLI);
        self.queue.push(self.now + wait, Event::Start { node });
        Ok(())
    }

    fn leave_disk(&mut self, node: usize) {
        if self.random.one_in(2) {
            self.machines[node].lose_power();
        } else {
            self.machines[node].disk.process_crash();
        }
    }

    /// Adds the counters of a process to the totals.
    pub(super) fn collect_counts(&mut self, process: &ClusterNode) {
        self.totals.count_shards(&process.shards());
        self.totals.count_process(&process.log_stats(), &process.worker_stats());
        self.totals.count_member(process);
        self.totals.count_programs(process);
        let gossip = process.member().gossip_stats();
        self.totals.add(Count::Suspicions, gossip.suspicions);
        self.totals.add(Count::DeclaredDown, gossip.failures);
        self.totals.add(Count::KeysEvicted, process.keys_evicted());
        self.totals.add(Count::FramesLost, process.frames_dropped);
    }

    /// Schedules a turn for each thread that has work.
    pub(super) fn plan_turns(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = &machine.process else { return };
        for thread in process.threads() {
            if self.machines[node].needs_turn(thread, self.now) {
                let late = !self.healed && self.chance(self.mix.late_turns);
                let wait = match late {
                    true => about(&mut self.random, 20 * MILLI),
                    false => 2_000 + self.random.below(30_000),
                };
                let boot = self.machines[node].boot;
                let at = self.machines[node].impairments.runs_at(self.now + wait);
                self.queue.push(at, Event::Turn { node, boot, thread });
            }
        }
        self.plan_timer(node);
    }

    fn plan_timer(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let due = machine.process.as_ref().and_then(|it| it.timer(machine.clock.at(self.now)));
        let Some(at) = due.map(|due| machine.clock.when(due).max(self.now + 1)) else { return };
        if machine.timer.is_none_or(|planned| planned > at) {
            machine.timer = Some(at);
            let boot = machine.boot;
            self.queue.push(at, Event::Timer { node, boot });
        }
    }

    pub(super) fn ring_timer(&mut self, node: usize, boot: u64) {
        let machine = &mut self.machines[node];
        if machine.boot != boot || machine.timer.is_none_or(|planned| planned > self.now) {
            return;
        }
        machine.timer = None;
        if machine.paused {
            let at = self.now + self.mix.tick;
            machine.timer = Some(at);
            self.queue.push(at, Event::Timer { node, boot });
        } else if let Some(process) = &mut machine.process {
            process.handle_log_timer();
            self.plan_turns(node);
        }
    }

    pub(super) fn tick(&mut self, node: usize, boot: u64) {
        let machine = &mut self.machines[node];
        if machine.boot != boot {
            return;
        }
        self.queue.push(self.now + self.mix.tick, Event::Tick { node, boot });
        let house = self.random.one_in(HOUSEKEEPING_TICKS);
        self.hand_over(node);
        self.store_ledger(node);
        let (work, unix_ms) = (self.disk_work(node), self.stepped_wall_clock(node));
        let machine = &mut self.machines[node];
        if let Some(process) = machine.process.as_mut().filter(|_| !machine.paused) {
            process.handle_wall_clock(machine.clock.at(self.now), unix_ms);
            process.handle_tick(work);
            if house {
                self.measure_room(node);
            }
            self.plan_turns(node);
        }
    }

    /// Measures the disk and the memory of a node for all its workers.
    pub(super) fn measure_room(&mut self, node: usize) {
        let ((free, total), size) = (self.disk_space(node), self.size_of(node));
        if let Some(process) = &mut self.machines[node].process {
            process.handle_space(free, total, size);
        }
    }

    fn measure_for_eviction(&mut self, node: usize) {
        let ((free, total), size) = (self.disk_space(node), self.size_of(node));
        let machine = &mut self.machines[node];
        if let Some(process) = &mut machine.process {
            process.handle_space_for_eviction(machine.clock.at(self.now), free, total, size);
        }
    }

    /// The free space of a node's disk, and its size.
    fn disk_space(&self, node: usize) -> (u64, u64) {
        let disk = &self.machines[node].disk;
        let free = disk.free().unwrap_or(FREE);
        (free, disk.used() + free)
    }

    pub(super) fn turn(&mut self, node: usize, boot: u64, thread: Thread) -> Result<(), Violation> {
        let machine = &mut self.machines[node];
        if machine.boot != boot {
            return Ok(());
        }
        machine.planned[thread.number()] = false;
        if machine.process.is_none() || machine.paused {
            return Ok(());
        }
        let (intake, unix_ms) = (self.choose_intake(), self.stepped_wall_clock(node));
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.as_mut().filter(|_| !machine.paused) else {
            return Ok(());
        };
        let mut out = Outputs::default();
        let began = self.is_measured.then(processor_time);
        let blocked =
            (machine.impairments.read_of(Files::Stores) == HANGS).then(|| process.blocked_reads());
        process.handle_wall_clock(machine.clock.at(self.now), unix_ms);
        let result = process.turn(thread, intake, machine.clock.at(self.now), &mut out);
        if let (Some(before), Thread::Worker(worker)) = (blocked, thread) {
            // A worker that reads a hung disk by itself hangs too.
            machine.impairments.hung_workers |=
                u64::from(process.blocked_reads() > before) << worker;
        }
        machine.usage.processor += began.map_or(0, |began| processor_time() - began);
        machine.formed |= process.has_groups();
        self.copies.note_map(process.map());
        if std::mem::take(&mut process.has_written) {
            self.clones.handle_write(node);
        }
        while let Some(operation) = process.deletions.poll() {
            if machine.disk.execute(&operation).is_err() {
                self.end_process(node, false);
                return Ok(());
            }
        }
        self.count_intake(intake, out.taken.0, out.taken.1);
        self.totals.add(Count::Alarms, out.is_by_alarm.into());
        self.note_commits(node);
        if let Err(stopped) = result {
            return self.stopped(node, &stopped);
        }
        self.perform(node, out)
    }

    /// Does what a turn has asked for.
    fn perform(&mut self, node: usize, mut out: Outputs) -> Result<(), Violation> {
        if let Some(violation) = out.violation {
            return Err(violation);
        }
        if out.wants_measurement {
            self.measure_for_eviction(node);
        }
        for request in out.disk {
            let lane = request.lane;
            self.machines[node].submit(request);
            self.plan_disk(node, lane);
        }
        for (worker, job) in out.jobs {
            self.plan_job(node, worker, job);
        }
        for (worker, to, channel, mut frame) in out.frames {
            frame.mark = self.clones.announce(node);
            let why = match self.refuses_frame() {
                true => UnsentReason::Full,
                false if self.send_frame(node, to, channel, &frame)? => continue,
                false => UnsentReason::Unreachable,
            };
            if let Some(process) = &mut self.machines[node].process {
                process.handle_unsent(worker, to, channel, frame, why);
            }
        }
        if let Some(relays) = out.relays {
            self.set_relays(node, &relays);
        }
        for to in out.link_probes {
            self.probe_link(node, to.0.into());
        }
        if out.probes_disk {
            self.probe_disk(node);
        }
        for (probed, address) in out.probes {
            self.probe_address(node, probed, &address);
        }
        for (to, records) in out.introductions {
            self.introduce(node, usize::from(to.0), records);
        }
        if let Some(finding) = out.findings.pop() {
            let what = format!("node {node}: {finding}");
            return Err(Violation { name: "the_catalog_makes_maps", what });
        }
        for (client, request, reply) in out.replies {
            self.send_reply(node, client, request, reply);
        }
        for (number, result) in out.commands {
            self.handle_command_answer(number, result)?;
        }
        for message in out.messages {
            self.trace(|| format!("node {node}: {message}"));
        }
        self.plan_turns(node);
        Ok(())
    }

    /// A process ends by itself. This is allowed only if its disk failed.
    fn stopped(&mut self, node: usize, stopped: &Stopped) -> Result<(), Violation> {
        self.trace(|| format!("node {node} stops: {}", stopped.0));
        if !is_fault(stopped) {
            let what = format!("node {node} stops: {}", stopped.0);
            return Err(Violation { name: "processes_go_on", what });
        }
        let power = self.machines[node].disk.crashed() && self.random.one_in(2);
        self.end_process(node, power);
        Ok(())
    }

    pub(super) fn plan_disk(&mut self, node: usize, lane: Lane) {
        let machine = &mut self.machines[node];
        let number = usize::from(lane == Lane::Background);
        let Some(request) = machine.disk.front(lane).filter(|_| !machine.busy[number]) else {
            return;
        };
        let takes = match &request.operation {
            DiskOperation::SyncData(_) | DiskOperation::SyncDirectory => {
                about(&mut self.random, self.mix.sync * machine.disk_factor) + machine.sync_delay
            }
            DiskOperation::WriteAt { bytes, .. } => 10_000 + 2 * bytes.len() as u64,
            _ => 20_000,
        };
        let takes = takes + finite(delay_of(request, &machine.impairments));
        machine.busy[number] = true;
        if lane == Lane::Background {
            machine.background_began = Some(machine.clock.at(self.now));
        }
        let at = self.now.max(machine.stalled_until[number]) + takes;
        let boot = machine.boot;
        self.queue.push(at, Event::Disk { node, boot, lane });
    }

    pub(super) fn complete_disk(
        &mut self,
        node: usize,
        boot: u64,
        lane: Lane,
    ) -> Result<(), Violation> {
        let machine = &mut self.machines[node];
        if machine.boot != boot {
            return Ok(());
        }
        if machine
            .disk
            .front(lane)
            .is_some_and(|request| delay_of(request, &machine.impairments) == HANGS)
        {
            self.queue.push(self.now + RETRY, Event::Disk { node, boot, lane });
            return Ok(());
        }
        machine.busy[usize::from(lane == Lane::Background)] = false;
        let again = match self.options.mutant {
            Some(Mutant::SyncAgain) => machine.disk.front(lane).map(|next| next.operation.clone()),
            _ => None,
        };
        let mut completion = machine.disk.complete(lane);
        if let (Some(completion), Some(sync @ DiskOperation::SyncData(_))) =
            (&mut completion, again)
            && completion.result.is_err()
        {
            completion.result = machine.disk.execute(&sync);
        }
        if machine.disk.crashed() {
            let power = self.random.one_in(2);
            self.end_process(node, power);
            return Ok(());
        }
        let Some(completion) = completion else { return self.hand_completion(node, lane, None) };
        match self.completion_waits(lane) {
            0 => self.hand_completion(node, lane, Some(completion)),
            wait => {
                self.plan_late(node, lane, wait, completion);
                Ok(())
            }
        }
    }

    /// Delivers a disk completion, if there is one, and continues with the lane.
    pub(super) fn hand_completion(
        &mut self,
        node: usize,
        lane: Lane,
        completion: Option<DiskCompletion>,
    ) -> Result<(), Violation> {
        if let (Some(completion), Some(process)) = (completion, &mut self.machines[node].process)
            && let Err(stopped) = process.handle_disk(completion)
        {
            return self.stopped(node, &stopped);
        }
        self.plan_disk(node, lane);
        self.plan_turns(node);
        Ok(())
    }
}

/// The delay of an operation on an impaired disk.
fn delay_of(request: &DiskRequest, disk: &Impairments) -> u64 {
    let files = if request.lane == Lane::Log { Files::Log } else { Files::Stores };
    match request.operation {
        DiskOperation::SyncData(_) | DiskOperation::SyncDirectory => disk.sync_of(files),
        DiskOperation::Read { .. } => disk.read_of(files),
        _ => 0,
    }
}

/// The real processor time of this thread in nanoseconds. It is reported, and never influences a run.
fn processor_time() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec.cast_unsigned() * SECOND + time.tv_nsec.cast_unsigned()
}

/// Whether a process stopped because of an injected disk fault.
fn is_fault(stopped: &Stopped) -> bool {
    ["(injected)", "the machine"].iter().any(|words| stopped.0.contains(words))
}
