//! Quiesced groups: heartbeats between nodes replace those of the group.
//!
//! A heartbeat between two nodes renews the leases of all quiesced groups whose leader is on the
//! sending node. The end of the lease is stored here, and the Raft group learns of it before
//! anything can make it vote.
//!
//! A follower quiesces when its leader says so. The heartbeats between nodes may not cover the
//! group yet, or no longer. If the leader then failed, the follower would never start an election.
//! A follower that no heartbeat covers therefore still gets ticks, and wakes after a while.

use std::time::Duration;

use ringfort_raft::{Body, Group, Message};
use ringfort_types::Monotonic;

use super::leadership::Leadership;

/// What a follower knows about its leader while no messages of the group arrive.
#[derive(Debug)]
pub(super) struct Quiescence {
    /// End of the lease that this node granted to the leader's node while the group was quiesced.
    promised: Monotonic,
    /// When the last message of the group, or heartbeat of its leader's node, arrived.
    heard: Monotonic,
}

impl Quiescence {
    pub(super) fn new(now: Monotonic) -> Self {
        Self { promised: Monotonic(0), heard: now }
    }

    /// Wakes the group before the group gets a message.
    pub(super) fn handle_message(&mut self, raft: &mut Group, now: Monotonic, message: &Message) {
        self.heard = now;
        if !may_be_late(message) {
            self.wake(raft, now);
        }
    }

    /// A heartbeat of the leader's node has covered the group.
    pub(super) fn handle_heartbeat(&mut self, now: Monotonic, lease: Duration) {
        self.heard = now;
        self.promised = self.promised.max(now + lease);
    }

    /// Wakes a follower that has heard neither from its group nor from its leader's node.
    pub(super) fn wake_if_isolated(&self, raft: &mut Group, now: Monotonic) {
        if raft.is_quiesced() && !raft.leads() && now.since(self.heard) >= raft.leader_silence_max()
        {
            self.wake(raft, now);
        }
    }

    pub(super) fn wake(&self, raft: &mut Group, now: Monotonic) {
        if raft.is_quiesced() {
            raft.handle_wake(now, self.promised);
        }
    }
}

/// Whether a message may have been sent before the group quiesced. Such a message does not wake it.
fn may_be_late(message: &Message) -> bool {
    matches!(
        message.body,
        Body::Quiesce { .. } | Body::AppendAck { .. } | Body::HeartbeatAck { .. }
    )
}
