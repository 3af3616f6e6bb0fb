//! Outages of all nodes, and wall clocks that step or are wrong.
//!
//! These faults first occur among all others. The checker then notices a key that expires early, but has to allow for any downtime that no
//! majority could confirm. Once the cluster has healed, a few more outages follow in which a majority can. After those, no read may find a
//! key that has expired meanwhile.

use std::collections::BTreeMap;

use ringfort_check::{Condition, Operation, Outcome};
use ringfort_sim_random::Random;

use super::clients::{Call, Wake};
use super::mix::{MILLI, Mix, SECOND};
use super::outages::Outage;
use super::queue::Event;
use super::report::{Count, Violation};
use super::script::TIMEOUT;
use super::{Run, RunOptions};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x626c_6163_6b6f;
/// The mean time between two of these faults in the first phase.
const EVERY: u64 = 6 * SECOND;
const HOUR_MS: i64 = 3_600_000;
/// The time to live of the keys that have to expire during an outage.
const SHORT_TTL_MS: u64 = 3_000;
/// How long such a key may be found after its put was answered: its time to live with drift, and the second of the contract.
const FOUND_MAX_US: u64 = 5_000_000;
/// Long enough for every node to save its clocks after a step, and to learn the time from new leaders.
const SETTLE: u64 = 3 * SECOND;

/// The state of these faults in a seed.
#[derive(Debug)]
pub(super) struct Blackouts {
    random: Random,
    /// The one node whose wall clock may step forward at any time.
    wrong: Option<usize>,
    /// By node, the sum of its steps in milliseconds. Steps outlast the healing, because to undo them would be further steps.
    stepped_ms: BTreeMap<usize, i64>,
}

impl Blackouts {
    pub(super) fn choose(options: &RunOptions, mix: &mut Mix) -> Self {
        let mut blackouts = Self::none(options.seed);
        // A single replica trusts its clock.
        let is_replicated = mix.formed.record.settings.replication_factor.get().min(mix.nodes) > 1;
        if options.clocks && is_replicated && blackouts.random.one_in(2) {
            blackouts.wrong = Some(blackouts.random.index(mix.nodes));
            // Beside a wrong clock, a node that was away may decide, and its reading lacks the drift of that time.
            mix.drift = 0;
        }
        blackouts
    }

    pub(super) fn none(seed: u64) -> Self {
        Self { random: Random::new(seed ^ STREAM), wrong: None, stepped_ms: BTreeMap::new() }
    }

    /// A few seconds or an hour, in either direction.
    fn step_ms(&mut self) -> i64 {
        [-HOUR_MS, -3_000, 3_000, HOUR_MS][self.random.index(4)]
    }
}

impl Run {
    /// The wall clock as the workers of a node read it.
    pub(super) fn stepped_wall_clock(&self, node: usize) -> u64 {
        let stepped_ms = self.blackouts.stepped_ms.get(&node).copied().unwrap_or(0);
        self.wall_clock(node).saturating_add_signed(stepped_ms)
    }

    /// Lets the workers of a node read a wall clock that is behind the true time.
    pub(super) fn set_clock_behind(&mut self, node: usize, behind_ms: u64) {
        self.blackouts.stepped_ms.insert(node, -behind_ms.cast_signed());
    }

    pub(super) fn plan_blackout(&mut self) {
        if self.options.clocks {
            let at = self.now + 1 + self.blackouts.random.below(2 * EVERY);
            self.queue.push(at, Event::Outage(Outage::Blackout));
        }
    }

    /// Injects a fault of the first phase.
    pub(super) fn handle_blackout(&mut self) {
        self.plan_blackout();
        let (node, step_ms) =
            (self.blackouts.random.index(self.machines.len()), self.blackouts.step_ms());
        if let Some(wrong) = self.blackouts.wrong {
            self.step_clock(wrong, step_ms);
        }
        match self.blackouts.random.below(4) {
            // A step forward just before an outage would make this a second wrong clock.
            0 => self.step_clock(node, -step_ms.abs()),
            1 => {}
            choice => {
                self.totals.add(Count::Blackouts, 1);
                let time = self.blackouts.random.between(SECOND, 5 * SECOND);
                for other in (0..self.machines.len()).filter(|it| choice == 2 || *it != node) {
                    let later = self.blackouts.random.below(2 * SECOND);
                    self.keep_down(other, time + later);
                }
            }
        }
    }

    /// Runs outages in a healed cluster, and checks that they revive no key. The checker looks for early expiry afterwards.
    pub(super) fn check_blackouts(&mut self, count: u64) -> Result<(), Violation> {
        self.run_until(self.now + TIMEOUT, Self::members_are_upgraded)?;
        self.clients.script_only = true;
        (0..count).try_for_each(|number| self.play_blackout(number))
    }

    fn play_blackout(&mut self, number: u64) -> Result<(), Violation> {
        let nodes = Vec::from_iter(self.running());
        let has_three = self
            .newest
            .map()
            .is_some_and(|map| map.groups().all(|(_, placed)| placed.voters().count() >= 3));
        let chosen = nodes[self.blackouts.random.index(nodes.len())];
        self.wait(SETTLE)?;
        let is_away = self.play_prelude(&nodes, has_three.then_some(chosen))?;

        let down = self.blackouts.random.between(6 * SECOND, 12 * SECOND);
        let short = Vec::from_iter((0..4).map(|key| format!("short{number}.{key}")));
        // Some of these keys expire soon after the outage, so that the checker notices a second too many.
        let long = Vec::from_iter((0..8).map(|key| format!("long{number}.{key}")));
        let ttls = (1..).map(|seconds| down / MILLI + seconds * 1_500);
        let puts = long.iter().zip(ttls).chain(short.iter().map(|key| (key, SHORT_TTL_MS)));
        self.call_all(puts.map(|(key, ttl_ms)| {
            let (value, condition) = (format!("{number}.0.20"), Condition::Always);
            call(key, Operation::Put { value, condition, ttl_ms: Some(ttl_ms) }, None)
        }))?;
        let written_us = self.now / 1_000;

        self.totals.add(Count::Blackouts, 1);
        let spared = (!is_away && self.blackouts.random.one_in(4)).then_some(chosen);
        self.stop_all(nodes.iter().copied().filter(|node| Some(*node) != spared));
        if has_three && !is_away && self.blackouts.random.one_in(2) {
            let (node, step_ms) =
                (self.blackouts.random.index(nodes.len()), self.blackouts.step_ms());
            self.step_clock(nodes[node], step_ms);
        }
        self.wait(down)?;
        while self.blackouts.random.one_in(3) {
            self.start_all(&nodes)?;
            let time = self.blackouts.random.below(4 * SECOND);
            self.read_stale_for(time, &short, &nodes)?;
            self.stop_all(nodes.iter().copied());
            self.wait(SECOND)?;
        }
        self.start_all(&nodes)?;
        self.read_stale_for(4 * SECOND, &short, &nodes)?;
        self.call_all(short.iter().chain(&long).map(|key| call(key, Operation::Get, None)))?;
        self.check_expired(&short, written_us + FOUND_MAX_US)?;
        self.run_until(self.now + 2 * TIMEOUT, Self::replicas_agree)
    }

    /// Lets something happen before an outage. Returns whether the `expendable` node is down.
    fn play_prelude(
        &mut self,
        nodes: &[usize],
        expendable: Option<usize>,
    ) -> Result<bool, Violation> {
        let mut is_away = false;
        match (self.blackouts.random.below(4), expendable) {
            (0, _) => {
                let step_ms = self.blackouts.step_ms();
                nodes.iter().for_each(|node| self.step_clock(*node, step_ms));
            }
            (1, _) => {
                for node in nodes {
                    self.stop_all([*node].into_iter());
                    self.wait(SECOND)?;
                    self.start_all(&[*node])?;
                    self.run_until(self.now + 2 * TIMEOUT, Self::replicas_agree)?;
                }
            }
            (2, Some(node)) => {
                self.stop_all([node].into_iter());
                self.wait(20 * SECOND)?;
                is_away = true;
            }
            _ => {}
        }
        self.wait(SETTLE).map(|()| is_away)
    }

    /// No read may show one of these keys as it was after `until_us`.
    fn check_expired(&self, keys: &[String], until_us: u64) -> Result<(), Violation> {
        let revived = self.clients.history.iter().find(|event| {
            matches!(event.outcome, Outcome::Found { .. })
                && keys.contains(&event.key)
                && event.invoked_us.saturating_sub(event.staleness_us.unwrap_or(0)) > until_us
        });
        revived.map_or(Ok(()), |event| {
            let what = format!("the key has expired before {until_us} µs: {event:?}");
            Err(Violation { name: "expired_keys_stay_expired", what })
        })
    }

    pub(super) fn step_clock(&mut self, node: usize, by_ms: i64) {
        self.trace(|| format!("the wall clock of node {node} steps by {by_ms} ms"));
        self.totals.add(Count::ClockSteps, 1);
        *self.blackouts.stepped_ms.entry(node).or_default() += by_ms;
    }

    /// Takes nodes down until they are started. Most lose their power, because only then their wall clocks matter.
    fn stop_all(&mut self, nodes: impl Iterator<Item = usize>) {
        for node in nodes {
            let power = !self.blackouts.random.one_in(4);
            self.end_process(node, power);
            self.clients.excuse(node);
            self.machines[node].is_gone = true;
        }
    }

    fn start_all(&mut self, nodes: &[usize]) -> Result<(), Violation> {
        nodes.iter().try_for_each(|node| {
            self.machines[*node].is_gone = false;
            self.start_process(*node)
        })
    }

    fn wait(&mut self, time: u64) -> Result<(), Violation> {
        let until = self.now + time;
        while self.now < until {
            self.step()?;
        }
        Ok(())
    }

    fn send_all(&mut self, calls: impl Iterator<Item = Call>) {
        self.clients.script.extend(calls);
        for client in 0..self.mix.clients {
            self.queue.push(self.now + 1, Event::Client { client, wake: Wake::Think });
        }
    }

    fn call_all(&mut self, calls: impl Iterator<Item = Call>) -> Result<(), Violation> {
        self.send_all(calls);
        self.await_clients(self.now + 2 * TIMEOUT)
    }

    /// Keeps asking all nodes, because a stale read could show a key in the moments before the downtime is applied.
    fn read_stale_for(
        &mut self,
        time: u64,
        keys: &[String],
        nodes: &[usize],
    ) -> Result<(), Violation> {
        let until = self.now + time;
        while self.now < until {
            if self.clients.script.is_empty() {
                let key = &keys[self.blackouts.random.index(keys.len())];
                self.send_all(nodes.iter().map(|node| call(key, Operation::Get, Some(*node))));
            }
            self.wait(10 * MILLI)?;
        }
        Ok(())
    }
}

/// A stale read at one node, or else a call that is repeated until it is answered.
fn call(key: &str, operation: Operation, stale_at: Option<usize>) -> Call {
    Call {
        keyed: operation != Operation::Get,
        operations: vec![(key.to_owned(), operation)],
        batch: None,
        stale: stale_at.is_some(),
        list: None,
        node: stale_at,
        until_answered: stale_at.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringfort_node::{KeyRequest, NodeGuard};
    use ringfort_request::{Batch, Done, Identity, Operation as KeyOperation};
    use ringfort_types::Key;

    use super::super::mutants::Mutant;
    use super::super::redis::scene::Scene;
    use super::super::script::{cluster, usual_cluster};
    use super::*;

    const FIRST_SEED: u64 = 13_200_000;

    fn play(seed: u64, nodes: usize, without: Option<NodeGuard>) -> Result<(), Violation> {
        let mut run = match nodes {
            1 => cluster(seed, 1, 1, 4),
            _ => usual_cluster(seed, nodes, 4, |formed| formed),
        };
        run.options.mutant = without.map(Mutant::WithoutNode);
        run.pass(5 * SECOND);
        run.heal()?;
        run.check_blackouts(4)?;
        run.check_history()
    }

    #[test]
    fn outages_neither_revive_a_key_nor_end_one_early() {
        for (seed, nodes) in (FIRST_SEED..).zip([1, 3, 3, 3, 5]) {
            play(seed, nodes, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        }
    }

    #[test]
    fn a_single_node_with_a_clock_that_is_ahead_ends_no_lock_early() {
        let (key, ttl) = (Key::new("lock").unwrap(), Duration::from_secs(30));
        for ahead_ms in [1_200, 5_000, HOUR_MS] {
            let mut scene = Scene::with(FIRST_SEED, 1, |_| ());
            let ask = |scene: &mut Scene, operation| {
                let batch =
                    Batch { operations: vec![operation], atomic: false, identity: Identity::None };
                let reply = scene.answer(KeyRequest::Batch(batch));
                reply.results.unwrap().remove(0).unwrap().done
            };
            let (value, condition) =
                (format!("lock{:028x}", 1).into(), ringfort_request::Condition::Absent);
            let sent = scene.run.now;
            ask(
                &mut scene,
                KeyOperation::Put { key: key.clone(), value, ttl: Some(ttl), condition },
            );
            scene.run.power_off(0);
            scene.run.step_clock(0, ahead_ms);
            scene.run.power_on(0);
            scene.pass(10 * SECOND);
            let read = ask(&mut scene, KeyOperation::Get { key: key.clone() });
            let Done::Read(Some(lock)) = read else { panic!("{ahead_ms} ms ahead: {read:?}") };
            let lived_ms = (scene.run.now - sent) / MILLI + lock.ttl_ms.unwrap();
            assert!(lived_ms >= 30_000, "{ahead_ms} ms ahead: {lived_ms}");
        }
    }

    /// Pauses machines with stopped clocks, writes a key while the disks are slow to save the clocks, and cuts the power as soon as the write
    /// is acknowledged. Returns how many milliseconds of its time to live the key has lost.
    fn lost_after_pause(
        nodes: usize,
        paused: usize,
        pause: u64,
        without: Option<NodeGuard>,
    ) -> u64 {
        let mut scene = Scene::with(FIRST_SEED, nodes, |run| {
            run.options.mutant = without.map(Mutant::WithoutNode);
        });
        let leader = scene.leader;
        scene.call(leader, "SET awake 1 PX 60000");
        for node in 0..nodes {
            scene.run.machines[node].stalled_until[1] = scene.run.now + pause + SECOND;
        }
        for node in (leader..).take(paused) {
            scene.run.pause_with_stopped_clock(node % nodes, pause);
        }
        scene.pass(pause + MILLI);
        let sent = scene.run.now;
        assert_eq!(scene.call(leader, "SET key 1 PX 30000"), "OK");
        (0..nodes).for_each(|node| scene.run.power_off(node));
        scene.pass(SECOND);
        (0..nodes).for_each(|node| scene.run.power_on(node));
        scene.pass(10 * SECOND);
        let left_ms: u64 = scene.call(leader, "PTTL key").parse().unwrap_or(0);
        30_000_u64.saturating_sub((scene.run.now - sent) / MILLI + left_ms)
    }

    #[test]
    fn a_pause_before_a_power_loss_is_no_downtime_for_later_writes() {
        for (nodes, paused, pause) in
            [(1, 1, 20 * SECOND), (3, 3, 20 * SECOND), (3, 1, 900 * MILLI)]
        {
            let lost = |without| lost_after_pause(nodes, paused, pause, without);
            assert_eq!(lost(None), 0, "{paused} of {nodes} nodes");
            let lost_ms = lost(Some(NodeGuard::EntriesWaitForSavedClocks));
            assert!(lost_ms > 0, "{paused} of {nodes} nodes: the scene misses its case");
        }
    }

    #[test]
    fn uncounted_downtime_revives_keys() {
        let without = Some(NodeGuard::DowntimeIsCounted);
        let found = (FIRST_SEED..FIRST_SEED + 8).find_map(|seed| play(seed, 3, without).err());
        assert_eq!(found.map(|violation| violation.name), Some("expired_keys_stay_expired"));
    }

    #[test]
    fn a_leader_that_believes_one_clock_ends_keys_early() {
        let without = Some(NodeGuard::DowntimeNeedsMajority);
        let fails = |seed: &u64| play(*seed, 3, without).is_err();
        let seed = (FIRST_SEED..FIRST_SEED + 16).find(fails).expect("it is found");
        play(seed, 3, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}
