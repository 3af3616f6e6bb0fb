//! Deposes a leader while it may still hold its lease. This tests promises, restarts and clocks.
//!
//! ```text
//!   election timeouts   0                     1                     2
//!   clocks      drift ──┴─▶ all are cut off from the leader ─▶ lease and promises end ─▶ another node leads
//!   restart     some are cut off ─▶ the others too, and restart just before the first ones ask for votes
//!   refusal     the others' connections to the leader break ─▶ the lease ends ─▶ another node leads
//!   pause       all are cut off, the leader is paused ─▶ another node leads ─▶ the old leader resumes
//! ```
//!
//! Meanwhile probe clients write one key through the other nodes and read it at the old leader without a pause: a stale
//! answer is possible for a few milliseconds only.

use ringfort_types::ShardId;

use super::Run;
use super::clients::shard_of;
use super::faults::Undo;
use super::mix::{MILLI, SECOND};
use super::probes::Probe;
use super::queue::Event;
use super::report::Count;

/// How the leader is deposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    /// Its clock is as slow as the bound allows, and those of the others are as fast.
    Clocks,
    /// The voters restart whose promises support the lease.
    Restart,
    /// The leader is paused and does not notice it. Its clock may [stop](super::stopped_clocks).
    Pause,
    /// The connections to the leader break and are refused. The leader's own connections stay open, and carry nothing.
    Refusal,
}

/// A lease attack in progress.
#[derive(Clone, Debug)]
pub(super) struct LeaseAttack {
    method: Method,
    leader: usize,
    /// The nodes that are cut off from the leader first.
    first: Vec<usize>,
    rest: Vec<usize>,
    /// The key that the probe clients use.
    key: String,
}

impl Run {
    pub(super) fn begin_lease_attack(&mut self) {
        let shard = self.any_shard();
        let Some(leader) = self.leader_of(shard) else { return };
        let others: Vec<_> = self.holders(shard).filter(|node| *node != leader).collect();
        let (first, rest) = others.split_at(others.len() / 2);
        if first.is_empty() {
            return;
        }
        self.totals.add(Count::LeaseAttacks, 1);
        let number = self.totals.of(Count::LeaseAttacks);
        let is_there = |key: &String| shard_of(key, self.mix.shards) == shard;
        let key = (0..).map(|salt| format!("c{number}.{salt}")).find(is_there);
        let method = match self.random.index(5) {
            _ if self.options.stopped_clocks => Method::Pause,
            4 => Method::Refusal,
            0 | 1 if self.mix.drift > 0 => Method::Clocks,
            0 | 2 => Method::Restart,
            _ => Method::Pause,
        };
        let (first, rest) = (first.to_vec(), rest.to_vec());
        let attack = LeaseAttack { method, leader, first, rest, key: key.unwrap_or_default() };
        self.trace(|| format!("{attack:?}"));
        let election = self.mix.election();
        let wait = match method {
            Method::Refusal => 1,
            Method::Clocks => {
                self.set_clocks_apart(leader);
                2 * election
            }
            Method::Restart => {
                self.cut_off_leader(leader, &attack.first);
                // Just before the first of them asks for votes.
                election - self.random.below(election / 10 + 1)
            }
            Method::Pause => {
                self.cut_off_leader(leader, &others);
                let time = 2 * election + self.random.below(election);
                self.pause_machine_for(leader, time);
                time - time / 16
            }
        };
        self.queue.push(self.now + wait, Event::Undo(Undo::LeaseAttack(attack)));
    }

    pub(super) fn end_lease_attack(&mut self, attack: LeaseAttack) {
        let LeaseAttack { method, leader, first, rest, key } = attack;
        match method {
            Method::Clocks => {
                self.cut_off_leader(leader, &first);
                self.cut_off_leader(leader, &rest);
            }
            Method::Restart => {
                self.cut_off_leader(leader, &rest);
                for node in &rest {
                    self.end_process(*node, false);
                    let soon = self.now + self.random.between(1, 20 * MILLI);
                    self.queue.push(soon, Event::Start { node: *node });
                }
            }
            Method::Pause => {}
            Method::Refusal => self.refuse_connections(leader, &[&first[..], &rest].concat()),
        }
        let election = self.mix.election();
        let (from, until) = (self.now, self.now + 3 * election / 2);
        let others = first.into_iter().chain(rest).collect();
        self.begin_probes(Probe { key, leader, others, ttl_max_ms: None, from, until });
    }

    /// Makes the leader's clock as slow, and all other clocks as fast, as the bound allows.
    fn set_clocks_apart(&mut self, leader: usize) {
        let most = i64::try_from(self.mix.drift).unwrap_or(0);
        for (node, machine) in self.machines.iter_mut().enumerate() {
            machine.clock.set_drift(self.now, if node == leader { -most } else { most });
        }
    }

    /// Cuts nodes off from a leader, in both directions. Both sides notice it.
    pub(super) fn cut_off_leader(&mut self, leader: usize, nodes: &[usize]) {
        let pairs: Vec<_> =
            nodes.iter().flat_map(|node| [(leader, *node), (*node, leader)]).collect();
        self.partition_for(pairs, 4 * self.mix.election() + SECOND);
    }

    /// Cuts nodes off from a leader. Only these nodes notice it.
    pub(super) fn refuse_connections(&mut self, leader: usize, nodes: &[usize]) {
        let time = 4 * self.mix.election() + SECOND;
        let silent: Vec<_> = nodes.iter().map(|node| (leader, *node)).collect();
        self.network.begin_partition(&silent);
        self.queue.push(self.now + time, Event::Undo(Undo::EndPartition(silent)));
        self.partition_for(nodes.iter().map(|node| (*node, leader)).collect(), time);
    }

    pub(super) fn partition_for(&mut self, pairs: Vec<(usize, usize)>, time: u64) {
        self.network.begin_partition(&pairs);
        for (from, to) in &pairs {
            self.cut_between(*from, *to);
        }
        self.queue.push(self.now + time, Event::Undo(Undo::EndPartition(pairs)));
    }

    pub(super) fn any_shard(&mut self) -> ShardId {
        ShardId(u32::try_from(self.random.below(self.mix.shards.into())).unwrap_or(0))
    }
}
