//! The worker's side of coalesced heartbeats ([`crate::heartbeats`]): collects the quiesced groups for each node, renews leases, and wakes
//! groups whose leader or followers are silent.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringfort_proto::peer::{self, Channel};
use ringfort_types::{BootId, GroupId, Monotonic, NodeNumber, ReplicaId, Term};

use crate::heartbeats::{Heartbeats, Led};
use crate::limits::{PeerWorker, WORKERS_MAX};
use crate::outbox::Outbox;
use crate::worker::{DiskAdmission, Placement, Replicas, WorkerConfig, WorkerStats};

/// The parts of a worker that coalesced heartbeats use.
pub(in crate::worker) struct Coalescing<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) placement: &'a Placement,
    pub(in crate::worker) disk: &'a DiskAdmission,
    pub(in crate::worker) heartbeats: &'a mut Heartbeats,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) outbox: &'a mut Outbox,
    pub(in crate::worker) stats: &'a mut WorkerStats,
}

impl Coalescing<'_> {
    /// Sends heartbeats that are due, and wakes groups that must not stay quiesced, a limited number per tick.
    pub(in crate::worker) fn tick_heartbeats(&mut self, now: Monotonic) {
        let timeout = self.replicas.settings.raft.election_timeout;
        let silent = self.heartbeats.silent_leaders(now, timeout);
        self.heartbeats.to_wake.extend(silent);
        if self.heartbeats.take_due(now, self.replicas.settings.raft.heartbeat) {
            self.note_absent_members();
            self.send_pair_heartbeats(now);
        }
        let sent = self.heartbeats.sent.values_mut();
        let silent: Vec<_> = sent.flat_map(|node| node.silent(now, timeout)).collect();
        self.heartbeats.to_wake.extend(silent);
        for _ in 0..self.config.limits.wakes_per_tick {
            let Some(group) = self.heartbeats.to_wake.pop_front() else { return };
            self.replicas.notify(group, |replica| replica.handle_wake(now));
        }
        self.stats.wakes_put_off += u64::from(!self.heartbeats.to_wake.is_empty());
    }

    /// Lets groups quiesce without their members on silent nodes, and wakes those groups when such a node is heard again.
    fn note_absent_members(&mut self) {
        let peers = &self.disk.peers;
        let has_silent = self.placement.nodes().iter().any(|node| peers.is_silent(*node));
        if !(has_silent || self.heartbeats.has_absent) || !self.heartbeats.to_wake.is_empty() {
            return;
        }
        for group in self.replicas.groups().to_vec() {
            let Ok(open) = self.replicas.get_mut(group) else { continue };
            if open.replica.set_absent(|member| peers.is_silent(member.node())) {
                self.heartbeats.to_wake.push_back(group);
            }
        }
        self.heartbeats.has_absent = has_silent || !self.heartbeats.to_wake.is_empty();
    }

    /// The quiesced groups that this worker leads, by the nodes of their other members; and until when it certainly led those groups.
    fn quiesced_sets(&self, now: Monotonic) -> BTreeMap<NodeNumber, (Vec<Led>, Monotonic)> {
        let mut sets: BTreeMap<NodeNumber, (Vec<Led>, Monotonic)> = BTreeMap::new();
        for group in self.replicas.groups() {
            let Ok(open) = self.replicas.get(*group) else { continue };
            let replica = &open.replica;
            if !replica.raft().is_quiesced() || !replica.leads() {
                continue;
            }
            let (leader, term) = (replica.id(), replica.raft().leader().term);
            for member in replica.raft().configuration().members() {
                if member != leader && !replica.raft().is_absent(member) {
                    let until = replica.has_led_until(now, member);
                    let (set, led_until) = sets.entry(member.node()).or_insert((Vec::new(), until));
                    set.push(Led { group: *group, leader, term, member });
                    *led_until = until.min(*led_until);
                }
            }
        }
        sets
    }

    fn send_pair_heartbeats(&mut self, now: Monotonic) {
        let mut sets = self.quiesced_sets(now);
        for node in self.heartbeats.sent.keys() {
            sets.entry(*node).or_default();
        }
        for (node, (set, led_until)) in sets {
            let to_node = self.heartbeats.sent.entry(node).or_default();
            let Some(beat) = to_node.begin(now, set, led_until) else { continue };
            let led = |led: &Led| peer::LedGroup {
                group: led.group.0,
                from: led.leader.0,
                term: led.term.0,
                ..peer::LedGroup::default()
            };
            let heartbeat = peer::CoalescedHeartbeat {
                round: beat.round,
                set_version: beat.version,
                groups: beat.set.iter().map(led).collect(),
                lease_us: microseconds(self.replicas.settings.raft.lease),
                boot_id: boot_bytes(self.config.boot),
                worker: self.config.source.0.into(),
                acknowledged: beat.acknowledged,
            };
            self.outbox.frame(node, Channel::Consensus).heartbeat = Some(heartbeat);
        }
    }

    /// Handles a heartbeat for quiesced groups. Groups of other workers are ignored.
    pub(in crate::worker) fn handle_coalesced_heartbeat(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        heartbeat: &peer::CoalescedHeartbeat,
    ) {
        let boot = boot_of(&heartbeat.boot_id);
        let Some(boot) = boot.filter(|_| heartbeat.worker < WORKERS_MAX.into()) else {
            self.stats.frames_malformed += 1;
            return;
        };
        let replicas = &self.replicas;
        let is_mine = |led: &peer::LedGroup| {
            replicas.get(GroupId(led.group)).is_ok() && ReplicaId(led.from).node() == from
        };
        let mine = heartbeat.groups.iter().filter(|led| is_mine(led));
        let mine = mine.map(|led| (GroupId(led.group), ReplicaId(led.from), Term(led.term)));
        let set: Option<Vec<_>> = (!heartbeat.groups.is_empty()).then(|| mine.collect());
        let (round, set_version) = (heartbeat.round, heartbeat.set_version);
        let pair = (from, heartbeat.worker);
        if set.is_some() {
            // A group that is missing from the new set has to monitor its leader itself.
            for (group, _, _) in self.heartbeats.covered_groups(pair) {
                self.replicas.wake(*group);
            }
        }
        let (is_known, orphans) =
            self.heartbeats.handle_heartbeat(now, pair, boot, set_version, set);
        let sent_after = self.heartbeats.acknowledge(now, pair, round, heartbeat.acknowledged);
        let lease = Duration::from_micros(heartbeat.lease_us);
        let mut exceptions = Vec::new();
        for (group, leader, term) in
            if is_known { self.heartbeats.covered_groups(pair) } else { &[] }
        {
            let follows = self.replicas.get_mut(*group).is_ok_and(|open| {
                open.replica.handle_coalesced_heartbeat(now, *leader, *term, lease, sent_after)
            });
            if !follows {
                exceptions.push(group.0);
            }
        }
        self.heartbeats.to_wake.extend(orphans);
        self.outbox.frame(from, Channel::Consensus).heartbeat_acks.push(
            peer::CoalescedHeartbeatAck {
                round,
                set_version,
                unknown_set: !is_known,
                exceptions,
                boot_id: boot_bytes(self.config.boot),
                worker: heartbeat.worker,
                by: self.config.source.0.into(),
                of: self.config.workers.into(),
            },
        );
    }

    /// Handles the acknowledgement of a heartbeat of this worker.
    pub(in crate::worker) fn handle_coalesced_ack(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        ack: &peer::CoalescedHeartbeatAck,
    ) {
        let by = PeerWorker { number: ack.by, of: ack.of };
        if !by.is_valid() {
            self.stats.frames_malformed += 1;
            return;
        }
        let Some(to_node) = self.heartbeats.sent.get_mut(&from) else { return };
        if ack.unknown_set {
            return to_node.handle_unknown_set(ack.by);
        }

        let Some((sent, set)) = to_node.acknowledged(now, ack.round, ack.set_version, by) else {
            return;
        };
        for Led { group, term, member, .. } in set {
            if ack.exceptions.contains(&group.0) {
                // That member does not follow, or no longer does: the group has to exchange Raft messages.
                self.replicas.notify(group, |replica| replica.handle_wake(now));
            } else if let Ok(open) = self.replicas.get_mut(group) {
                open.replica.handle_coalesced_ack(now, member, term, sent);
            }
        }
    }
}

/// Rounded up: a lease promise must not end early.
fn microseconds(lease: Duration) -> u64 {
    u64::try_from(lease.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX)
}

fn boot_bytes(boot: BootId) -> Bytes {
    Bytes::copy_from_slice(&boot.0.to_be_bytes())
}

fn boot_of(bytes: &[u8]) -> Option<BootId> {
    bytes.try_into().ok().map(|bytes| BootId(u128::from_be_bytes(bytes)))
}
