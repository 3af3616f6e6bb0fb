//! Clusters in which nothing fails by itself, and the steps of scripts that change them. A step that does not succeed in time panics.

use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::Command;
use ringfort_raft::Settings;
use ringfort_sim_random::Random;
use ringfort_types::{FeatureLevel, NodeId};

use super::buggify::Buggify;
use super::disk_engines::DiskEngines;
use super::faults::Fault;
use super::formed::{Formed, node_info};
use super::mix::{MILLI, Mix, SECOND};
use super::operator::Operator;
use super::report::Violation;
use super::{Run, RunOptions};

/// The longest time for any step.
pub(super) const TIMEOUT: u64 = 60 * SECOND;

/// A cluster of founders with clients. The seed chooses times and limits.
#[cfg(test)]
pub(super) fn cluster(seed: u64, nodes: usize, replicas: usize, shards: u32) -> Run {
    cluster_with(seed, nodes, |mix| {
        let formed = Arc::new(Formed::new(nodes, replicas, shards, &mix.settings));
        Mix { shards, formed, ..mix }
    })
}

/// A cluster with three replicas, one worker on each node, the server's settings of Raft, and a fast network and fast disks.
pub(super) fn usual_cluster(
    seed: u64,
    nodes: usize,
    shards: u32,
    form: fn(Formed) -> Formed,
) -> Run {
    let settings = Settings { quiesce_after: Duration::from_secs(3), ..Settings::default() };
    cluster_with(seed, nodes, |mix| Mix {
        shards,
        formed: Arc::new(form(Formed::new(nodes, 3, shards, &settings))),
        settings,
        log: ringfort_log::LogOptions {
            segment_bytes: 4 << 20,
            groups_max: shards + 1,
            log_bytes_target: 16 << 20,
            reopen_bytes_max: u64::MAX,
            ..mix.log
        },
        workers: 1,
        requests_max: 10_000,
        payload_bytes_target: 1 << 20,
        latency: 200_000,
        sync: MILLI,
        timeout: 5 * SECOND,
        holds: false,
        ..mix
    })
}

fn cluster_with(seed: u64, nodes: usize, change: impl FnOnce(Mix) -> Mix) -> Run {
    let mut random = Random::new(seed);
    let mix = change(Mix {
        nodes,
        snapshot_bytes_per_second: 0,
        drift: 0,
        loss: 0,
        doubled: 0,
        overtaken: 0,
        late_turns: 0,
        crashed_starts: 0,
        clients: 4,
        rate: 30,
        every: [0; Fault::ALL.len()],
        ..Mix::choose(&mut random)
    });
    let options = RunOptions { seed, ..RunOptions::default() };
    let (buggify, operator) = (Buggify::none(seed), Operator::idle(nodes));
    let mut run = Run::of(options, random, mix, buggify, operator, DiskEngines::none());
    run.plan_start();
    run
}

/// The id of a node in a cluster of at most ten founders.
pub(super) fn id(node: usize) -> NodeId {
    node_info(node, node).name.id
}

impl Run {
    pub(super) fn pass(&mut self, time: u64) {
        let until = self.now + time;
        while self.now < until {
            self.must_step();
        }
    }

    pub(super) fn must_step(&mut self) {
        self.step().unwrap_or_else(|violation| panic!("{violation}"));
    }

    pub(super) fn until(&mut self, condition: impl Fn(&Self) -> Result<(), String>) {
        let reached: Result<(), Violation> = self.run_until(self.now + TIMEOUT, condition);
        reached.unwrap_or_else(|violation| panic!("{violation}"));
    }

    /// Waits until all replicas are where they should be, and know the same members.
    #[cfg(test)]
    pub(super) fn until_settled(&mut self) {
        self.until(Self::replicas_agree);
    }

    /// The term of each replica, by node and group.
    #[cfg(test)]
    pub(super) fn terms(&self) -> Vec<(usize, ringfort_types::GroupId, ringfort_types::Term)> {
        let of = |node: usize| {
            let process = self.machines[node].process.iter();
            let replicas = process.flat_map(super::node::ClusterNode::members);
            replicas.map(move |(group, _, status)| (node, group, status.term))
        };
        self.running().flat_map(of).collect()
    }

    /// Writes so many values of 20 kB to each shard. The clients' own keys may leave a shard almost empty, and its copy would take no time.
    #[cfg(test)]
    pub(super) fn fill_shards(&mut self, values: usize) {
        use ringfort_check::{Condition, Operation};

        use super::clients::{Call, shard_of};

        let shards = self.mix.shards;
        for shard in 0..shards {
            let keys =
                (0..).map(|n| format!("f{n}")).filter(|key| shard_of(key, shards).0 == shard);
            self.clients.script.extend(keys.take(values).map(|key| {
                let (value, condition) = ("0.0.20000".to_owned(), Condition::Always);
                let operations = vec![(key, Operation::Put { value, condition, ttl_ms: None })];
                let (stale, keyed, until_answered) = (false, false, true);
                Call {
                    operations,
                    batch: None,
                    stale,
                    keyed,
                    list: None,
                    node: None,
                    until_answered,
                }
            }));
        }
        self.clients.script_only = true;
        self.until(|run| match run.clients.script.is_empty() && !run.clients.is_busy() {
            true => Ok(()),
            false => Err("the shards are not filled".into()),
        });
        self.clients.script_only = false;
        self.start_clients();
    }

    /// Executes a command. Returns why it is refused, if it is.
    pub(super) fn command(&mut self, command: Command) -> Result<(), String> {
        self.ask(command);
        while self.operator.is_busy() {
            self.must_step();
        }
        self.operator.refusal.take().map_or(Ok(()), |refusal| Err(refusal.reason))
    }

    pub(super) fn join_as(
        &mut self,
        name: usize,
        replaces: Option<usize>,
    ) -> Result<usize, String> {
        let node = self.new_node(name);
        let (replaces, level) = (replaces.map(id), FeatureLevel::NEWEST);
        self.command(Command::Join { node, replaces, level })?;
        Ok(self.machines.len() - 1)
    }

    /// Takes a machine down until [`Self::power_on`].
    pub(super) fn power_off(&mut self, node: usize) {
        self.end_process(node, true);
        self.machines[node].is_gone = true;
    }

    pub(super) fn power_on(&mut self, node: usize) {
        self.machines[node].is_gone = false;
        self.start_process(node).unwrap_or_else(|violation| panic!("{violation}"));
    }

    /// Ends the clients' load and checks what they have seen.
    #[cfg(test)]
    pub(super) fn check(mut self) {
        self.heal().unwrap_or_else(|violation| panic!("{violation}"));
        self.check_history().unwrap_or_else(|violation| panic!("{violation}"));
        assert!(self.clients.history.len() > 100, "the clients did little");
    }
}
