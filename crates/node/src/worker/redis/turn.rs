//! The work of one shard's Redis requests in one turn of the worker: its reads, and at most one round.

use bytes::Bytes;
use ringfort_redis::{Moment, RoundEffects};
use ringfort_replica::command::Round;
use ringfort_replica::{Replica, RoundWait};
use ringfort_request::redis::keys::{CollectionHead, is_name};
use ringfort_request::redis::{EffectRef, Effects, Ending, RedisAnswer};
use ringfort_request::{Cause, Refusal};
use ringfort_types::{FeatureLevel, GroupId, Monotonic, Outcome};

use super::Rounds;
use super::bounds::{LONG_WORK, TURN_WORK};
use super::event::Event;
use super::queue::{Pause, Queue, WAIT_MAX, Waiting};
use super::reap::Reaping;
use super::room::Room;
use super::rounds::{Proposed, abandoned_answers};
use super::run::{Ran, Runner};
use super::write_back::{self, WriteBack};
use crate::guard::NodeGuard;
use crate::pending::{Kind, Pending};
use crate::worker::admission::{Demand, DiskAdmission, Shard, judge};
use crate::worker::quotas::Ledger;
use crate::worker::requests::waiter::Waiter;
use crate::worker::{Replicas, RoundStats, WorkerConfig};

pub(super) struct Turn<'a> {
    pub(super) group: GroupId,
    pub(super) now: Monotonic,
    pub(super) unix_ms: Option<u64>,
    pub(super) config: &'a WorkerConfig,
    pub(super) rounds: &'a mut Rounds,
    pub(super) replicas: &'a mut Replicas,
    pub(super) disk: &'a mut DiskAdmission,
    pub(super) ledger: &'a mut Ledger,
    pub(super) pending: &'a mut Pending<Waiter>,
    pub(super) stats: &'a mut RoundStats,
    pub(super) events: Vec<Event>,
}

impl Turn<'_> {
    /// Runs the requests that can run. Returns whether the replica has to be polled.
    pub(super) fn poll(&mut self) -> bool {
        let (group, now) = (self.group, self.now);
        let Some(mut queue) = self.rounds.queues.remove(&group) else { return false };
        let mut needs_poll = false;
        match self.replicas.get(group).map(|open| &open.replica) {
            Ok(replica) if replica.serves() => {
                queue.handle_locks_ended(replica.state().locks_ended());
                let engine = &self.replicas.engine;
                let ended = engine.reads_begun().saturating_sub(engine.reads_under_way());
                queue.resume(|pause| matches!(pause, Pause::Fetches(last) if last <= ended));
                let awaits_round = queue.owes_round && queue.needs_round() && !replica.is_settled();
                if queue.rests_until <= now && !awaits_round {
                    let before = self.rounds.work;
                    // After long reads, the round goes first.
                    if queue.owes_round {
                        self.rounds.due |= !queue.reads.is_empty();
                    } else {
                        needs_poll |= self.run_reads(&mut queue);
                    }
                    queue.owes_round = self.rounds.work - before >= LONG_WORK;
                    if !queue.owes_round {
                        needs_poll |= self.run_round(&mut queue);
                        self.ledger.bind(None);
                    }
                    queue.rest(now, self.rounds.work - before);
                }
            }
            other => {
                let refusal = other.err().unwrap_or_else(|| Refusal::of(Cause::NoLeader));
                queue.sweeps = false;
                for waiting in queue.take_all() {
                    let refusal = refusal.clone().with_outcome(Outcome::NotApplied);
                    self.events.push(Event::Finished(waiting, Err(refusal)));
                }
            }
        }
        if let Ok(open) = self.replicas.get_mut(group) {
            if open.replica.state().not_primary().is_some() && queue.has_paused() {
                needs_poll |= open.replica.confirm_leadership(now);
            }
            let mut wait = queue.wait(now, open.replica.is_settled());
            if !self.config.guards.has(NodeGuard::RoundsGetTheirTurn) {
                wait = RoundWait::default();
            }
            // Other writes take their turn right after a round.
            wait.for_writes &= !std::mem::take(&mut queue.has_just_run);
            needs_poll |= open.replica.set_round_wait(wait);
        }
        if !queue.is_idle(now) {
            self.rounds.queues.insert(group, queue);
        }
        needs_poll
    }

    /// Answers the reads that arrived before the leadership was last confirmed. Returns whether a probe was sent for the others.
    fn run_reads(&mut self, queue: &mut Queue) -> bool {
        let (group, now) = (self.group, self.now);
        let (before, needs_lease) =
            (self.rounds.work, self.config.guards.has(NodeGuard::RedisReadsAreConfirmed));
        while let Some(since) = queue.reads.front().map(|waiting| waiting.since) {
            let Ok(open) = self.replicas.get_mut(group) else { break };
            if needs_lease && !open.replica.freshness().is_current(now, since) {
                return open.replica.confirm_leadership(now);
            }
            if self.rounds.work - before >= TURN_WORK {
                self.rounds.due = true;
                break;
            }
            let Some(mut waiting) = queue.reads.pop_front() else { break };
            match self.read(&mut waiting) {
                Ran::Answered(answer) | Ran::Replayed(answer) => {
                    self.events.push(Event::Finished(waiting, Ok(answer.into())));
                }
                Ran::Refused(refusal) => self.events.push(Event::Finished(waiting, Err(refusal))),
                Ran::Paused(pause) => queue.push(waiting, Some(pause)),
            }
        }
        false
    }

    /// Runs a request that only reads on the applied state, which is current.
    pub(super) fn read(&mut self, waiting: &mut Waiting) -> Ran {
        let ran = self.with_runner(false, |runner, _| runner.run(waiting, &mut Room::default()));
        let Some((ran, round)) = ran else { return Ran::Refused(Refusal::of(Cause::NoLeader)) };
        self.rounds.leader.recycle(round.effects);
        self.stats.paused += u64::from(matches!(ran, Ran::Paused(why) if why != Pause::Program));
        if let (true, Ran::Answered(answer)) = (waiting.request.is_trial, &ran) {
            self.stats.trials += 1;
            self.stats.failed_trials +=
                u64::from(matches!(answer.ending, Some(Ending::NeedsSession(()))));
        }
        ran
    }

    /// Until when the next round waits for the paired mirror. The bound counts from the arrival of the first request.
    fn mirror_delay(&mut self, queue: &mut Queue) -> Option<Monotonic> {
        let delay = queue.writes.front().and_then(|first| {
            let replica = self.replicas.replica(self.group)?;
            self.disk.mirror_delay(self.now, replica, (first.since, first.deadline))
        });
        let before = std::mem::replace(&mut queue.mirror_delay, delay);
        self.stats.mirror_delays += u64::from(delay.is_some() && before.is_none());
        delay
    }

    /// Runs the waiting writes as one round, if the replica is settled. Returns whether the round was queued.
    fn run_round(&mut self, queue: &mut Queue) -> bool {
        let Ok(open) = self.replicas.get(self.group) else { return false };
        let is_settled = open.replica.is_settled()
            || !self.config.guards.has(NodeGuard::RoundsWaitForWrites)
                && self.rounds.proposed.is_empty();
        let delay = || self.mirror_delay(queue).or_else(|| queue.delayed_until(self.now));
        let delayed_until = is_settled.then(delay).flatten();
        if !queue.needs_round() || !is_settled {
            return false;
        } else if delayed_until.is_some() {
            let first = &mut self.rounds.delayed_until;
            *first = first.or(delayed_until).min(delayed_until);
            return false;
        }
        queue.sweeps = false;
        let replica = self.replicas.replica(self.group);
        let shard = Shard::without_backlog(self.config, self.disk, self.group, replica);
        if let Some(limit) = judge(&shard, Demand::REDIS_START) {
            self.events.extend(queue.writes.drain(..).map(|it| Event::Refused(it, limit.clone())));
            return false;
        }
        let copies = replica.map_or(0, copies_min);
        let (mut requests, mut others) = (Vec::with_capacity(queue.writes.len()), Vec::new());
        let mut in_series = 0;
        let ran = self.with_runner(true, |runner, room| {
            while !runner.is_full() {
                runner.warm(&queue.writes);
                let answers = runner.run_together(&mut queue.writes, room);
                if !answers.is_empty() {
                    in_series += answers.len() as u64;
                    requests.extend(queue.writes.drain(..answers.len()).zip(answers));
                    continue;
                }
                // A series without answers may have met a failure of the engine.
                let next = queue.writes.pop_front_if(|_| !runner.has_failed());
                let Some(mut waiting) = next else { break };
                match runner.run(&mut waiting, room) {
                    Ran::Answered(answer) => requests.push((waiting, answer)),
                    other => others.push((waiting, other)),
                }
            }
            for (waiting, answer) in &mut requests {
                runner.programs.report_writes(&waiting.request, answer);
            }
        });
        self.stats.requests_in_series += in_series;
        requests.iter_mut().for_each(|(_, answer)| answer.copies = copies);
        for (waiting, ran) in others {
            match ran {
                Ran::Answered(answer) | Ran::Replayed(answer) => {
                    let answer = RedisAnswer { copies, ..answer };
                    self.stats.replayed += u64::from(!waiting.is_running);
                    if waiting.is_running {
                        self.rounds.waits.handle_returned(&waiting.request);
                    }
                    self.events.push(Event::Finished(waiting, Ok(answer.into())));
                }
                Ran::Refused(refusal) => self.events.push(Event::Finished(waiting, Err(refusal))),
                Ran::Paused(pause) => {
                    self.stats.paused += u64::from(pause != Pause::Program);
                    match pause {
                        Pause::Room(growth) => self.events.push(Event::LacksRoom(waiting, growth)),
                        pause => queue.push(waiting, Some(pause)),
                    }
                }
            }
        }
        let Some(((), round)) = ran else {
            for (waiting, _) in requests {
                let refusal = Refusal::of(Cause::NoLeader).with_outcome(Outcome::NotApplied);
                self.events.push(Event::Finished(waiting, Err(refusal)));
            }
            return false;
        };
        queue.has_just_run =
            !requests.is_empty() || !round.answers.is_empty() || round.effects.count() > 0;
        self.rounds.due |= !queue.has_just_run && !queue.writes.is_empty();
        // A round that only sweeps is followed by the next one at once.
        queue.sweeps = requests.is_empty() && round.effects.count() > 0;
        if queue.has_just_run {
            queue.delay.handle_proposed(self.now, requests.len());
            self.propose(&round, requests);
        }
        self.rounds.leader.recycle(round.effects);
        queue.has_just_run
    }

    /// Lets programs run on a replica. Returns their effects, or `None` if the replica has had to stop.
    fn with_runner<T>(
        &mut self,
        is_round: bool,
        work: impl FnOnce(&mut Runner<'_>, &mut Room<'_>) -> T,
    ) -> Option<(T, Round<RoundEffects>)> {
        let (group, now) = (self.group, self.now);
        let (open, engine) = self.replicas.with_engine(group).ok()?;
        let mut due = match is_round {
            true => WriteBack::of(&self.rounds.leader, self.config, (group, &open.replica)),
            false => WriteBack::default(),
        };
        let sweeps = is_round
            && (open.replica.may_sweep() || !due.is_empty())
            && self.config.guards.has(NodeGuard::PagesAreSwept);
        let mut orphans = sweeps.then(|| std::mem::take(open.replica.orphans()));
        let (replica, rounds) = (&open.replica, &mut *self.rounds);
        let time = replica.state().shard_time(now);
        let moment = Moment { time, unix_ms: self.unix_ms.unwrap_or(time.0) };
        let mut room = match is_round {
            true => {
                Room::new(self.config, self.disk, (group, replica, engine), &mut rounds.exemptions)
            }
            false => Room::default(),
        };
        rounds.leader.spare_bytes = room.spare_bytes();
        if replica.proposals().active_level() >= FeatureLevel::REDIS_FIGURES {
            rounds.leader.allow_clocks(rounds.clock_id);
        }
        rounds.leader.libraries.shards = self.config.shards;
        rounds.leader.libraries.tenure =
            replica.raft().leader().term.0.wrapping_add(replica.state().intake_steps());
        rounds.leader.allows_trials = allows_trials(replica);
        rounds.leader.allows_journals = write_back::allows_journals(self.config, replica);
        rounds.leader.without = write_back::missing_guard(self.config.guards);
        let mut runner = Runner::new(
            (replica, engine),
            (&mut rounds.leader, &mut rounds.long, self.ledger),
            self.config,
            (now, moment),
            is_round,
        );
        runner.has_log = !self.disk.is_exhausted();
        if let Some(orphans) = &mut orphans {
            due.admit(&room);
            let mut reaping = Reaping::new(self.config, group, time);
            let swept = runner.sweep(orphans, (&mut due, &mut reaping));
            room.exclude(swept);
            room.exclude(reaping.size);
            self.stats.expired_fields += reaping.fields;
            self.stats.failed_field_expiries += reaping.failures;
            self.stats.swept += swept.effects as u64;
            self.stats.written_back += due.effects as u64;
            self.stats.failed_write_backs += due.failures;
        }
        if let Some(since) = rounds.short_of_answers.get(&group).filter(|_| is_round) {
            for request in abandoned_answers(replica, now, *since) {
                self.stats.answers_discarded += 1;
                runner.discard_answer(request);
            }
        }
        let result = work(&mut runner, &mut room);
        let (work, growth) = (runner.work(), room.growth_of(runner.size()));
        rounds.work += work;
        if work >= LONG_WORK {
            rounds.long_work += work;
        }
        let finished = runner.finish();
        if let Some(orphans) = orphans {
            *open.replica.orphans() = orphans;
        }
        rounds.counting.note(group, &open.replica);
        match finished {
            Ok(round) => {
                self.disk.admit(growth);
                Some((result, round))
            }
            Err(error) => {
                self.events.push(Event::Failed(error));
                None
            }
        }
    }

    fn propose(&mut self, round: &Round<RoundEffects>, requests: Vec<(Box<Waiting>, RedisAnswer)>) {
        let (group, now) = (self.group, self.now);
        let stats = &mut *self.stats;
        (stats.rounds, stats.requests) = (stats.rounds + 1, stats.requests + requests.len() as u64);
        stats.count_patches(&round.effects);
        let id = stats.rounds;
        let may_wake = |effect: &EffectRef<'_>| match *effect {
            // The consumers of a group also learn that their stream is gone.
            EffectRef::Put { .. } | EffectRef::Delete { .. } if self.rounds.waits.consumers > 0 => {
                true
            }
            EffectRef::Put { value, .. } => CollectionHead::decode(value).is_some(),
            EffectRef::Patch { key, .. } => is_name(key),
            _ => false,
        };
        let mut keys = Vec::new();
        round
            .effects
            .each()
            .filter(may_wake)
            .for_each(|it| keys.push(Bytes::copy_from_slice(it.key())));
        let deadline = requests.iter().map(|(waiting, _)| waiting.deadline).min();
        let deadline = deadline.unwrap_or(now + WAIT_MAX);
        let ticket = self.pending.insert(now, deadline, Kind::Write, Waiter::Round(id));
        self.ledger.bind(Some(ticket));
        self.rounds.proposed.insert(id, Proposed { group, requests, keys });
        let queued =
            self.replicas.update(group, |open, _| open.replica.enqueue_round(now, ticket, round));
        if let Err(refusal) = queued {
            self.events.push(Event::RoundIsRefused(ticket, refusal));
        }
    }
}

/// The fewest replicas that have an entry once it is committed. That holds for the earlier entries and for an entry that is proposed now,
/// also while the voters change.
fn copies_min(replica: &Replica) -> u32 {
    let raft = replica.raft();
    let configurations = [raft.configuration(), raft.committed_configuration().1];
    let halves = configurations.into_iter().flat_map(|it| [it.voters(), it.outgoing()]);
    let majorities = halves.filter(|voters| !voters.is_empty()).map(|voters| voters.len() / 2 + 1);
    majorities.min().and_then(|count| count.try_into().ok()).unwrap_or(1)
}

/// Leases may only make reads stale. A trial of `DEL` that missed a key would lose a write.
fn allows_trials(replica: &Replica) -> bool {
    let raft = replica.raft();
    replica.proposals().active_level() >= FeatureLevel::REDIS_TRIALS
        && (raft.checks_terms() || raft.configuration().is_alone(replica.id()))
}
