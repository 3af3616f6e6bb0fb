//! Planned changes of a cluster, which clients with idempotency keys or sessions must not notice.
//!
//! A leader may hand over before its last entries are committed. It answers those writes as unknown, and one repetition has to resolve that.

use std::collections::BTreeSet;

use ringfort_check::Outcome;
use ringfort_cluster::control::{Command, SettingsChange};
use ringfort_node::host::ReplicationFactor;

use super::Run;
use super::mix::{MILLI, SECOND};
use super::report::Count;
use super::script::{TIMEOUT, id, usual_cluster};
use super::script_calls::put;

/// A cluster that gets a write every 2 ms.
struct Loaded {
    run: Run,
    /// The nodes that get the writes, in turn.
    nodes: Vec<usize>,
    sent: usize,
}

impl Loaded {
    /// Writes until a condition has held for a second.
    fn until(&mut self, step: &str, condition: impl Fn(&Run) -> Result<(), String>) {
        let (deadline, mut unmet_at) = (self.run.now + TIMEOUT, self.run.now);
        while self.run.now < unmet_at + SECOND {
            for _ in 0..25 {
                let node = self.nodes[self.sent % self.nodes.len()];
                self.run.send_until_answered(node, format!("k{}", self.sent % 101), put(20, None));
                self.sent += 1;
                self.run.pass(2 * MILLI);
            }
            if let Err(unmet) = condition(&self.run) {
                assert!(self.run.now < deadline, "{step}: {unmet}");
                unmet_at = self.run.now;
            }
        }
        self.run.await_calls();
        self.check_writes(&format!("seed {}: {step}", self.run.options.seed));
    }

    /// Every write is acknowledged. None is refused, is unknown twice, or waits for an election timeout.
    fn check_writes(&self, step: &str) {
        let Self { run, sent, .. } = self;
        let (written, unknown) = run.written_and_unknown();
        assert_eq!(written, *sent, "{step}");
        assert_eq!(run.totals.of(Count::Requests), (sent + unknown) as u64, "{step}: refusals");
        let mut repeated = BTreeSet::new();
        for event in &run.clients.history {
            let took = (event.returned_us - event.invoked_us) * 1_000;
            assert!(took < run.mix.election() / 2, "{step}: {event:?} is late");
            let is_resolved = event.outcome != Outcome::Unknown || repeated.insert(event.write);
            assert!(is_resolved, "{step}: {event:?} is unknown again");
        }
    }

    fn until_placed(&mut self, step: &str) {
        self.until(step, |run| {
            run.all_up()?;
            run.placement_is_final()?;
            let map = run.newest.map().expect("a map is known");
            let (shards, factor) = (map.shards(), map.settings().replication_factor.get());
            let is_moving = shards.iter().any(|shard| {
                let desired = shard.desired();
                let stays = shard.voters().filter(|voter| desired.contains(&voter.node)).count();
                stays != factor || stays != shard.replicas().len()
            });
            if is_moving { Err(format!("replicas move: {shards:?}")) } else { Ok(()) }
        });
    }

    fn join(&mut self, names: [usize; 2]) {
        let joined = names.map(|name| self.run.join_as(name, None).unwrap());
        self.until_placed("two nodes join");
        self.nodes.extend(joined);
    }

    fn set_replicas(&mut self, factor: u8) {
        let replication_factor = ReplicationFactor::new(factor).ok();
        let change = SettingsChange { replication_factor, ..SettingsChange::default() };
        self.run.command(Command::Set(change)).unwrap();
        self.until_placed("the replication factor changes");
    }

    fn remove(&mut self, nodes: [usize; 2]) {
        for node in nodes {
            self.run.command(Command::Drain(id(node))).unwrap();
        }
        self.until("two nodes drain", |run| nodes.iter().try_for_each(|of| run.holds_nothing(*of)));
        self.nodes.retain(|node| !nodes.contains(node));
        for node in nodes {
            self.run.power_off(node);
        }
        let dead_at = self.run.now + 5 * SECOND;
        self.until("they stop", |run| (run.now > dead_at).then_some(()).ok_or_else(String::new));
        for node in nodes {
            self.run.command(Command::Remove(id(node))).unwrap();
        }
        self.until("they are removed", Run::placement_is_final);
    }
}

#[test]
fn every_write_is_acknowledged_while_a_cluster_grows_and_shrinks() {
    grow_and_shrink(1);
}

fn grow_and_shrink(seed: u64) {
    let mut run = usual_cluster(seed, 1, 8, |formed| formed);
    (run.clients.script_only, run.mix.retry_bytes_max) = (true, 16 << 20);
    run.until(Run::is_upgraded);
    let mut loaded = Loaded { run, nodes: vec![0], sent: 0 };
    loaded.join([1, 2]);
    loaded.join([3, 4]);
    loaded.set_replicas(5);
    loaded.set_replicas(3);
    loaded.remove([0, 1]);
    loaded.run.check();
}
