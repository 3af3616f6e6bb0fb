//! Coalesced heartbeats: one heartbeat between two nodes replaces those of all quiesced groups that one of them leads and the other
//! follows.
//!
//! ```text
//!   leaders' node                                           followers' node
//!   the set: quiesced groups, led here, a member there
//!   CoalescedHeartbeat(round, version of the set, lease) ─▶ every group of the set promises, or is an exception
//!   lease renewed for all the others ◀───────────────────── CoalescedHeartbeatAck(round, version, exceptions)
//! ```
//!
//! A heartbeat names the newest round that was acknowledged while its sender is certain to have led all groups of the set. The quiesced
//! groups have not changed before that acknowledgement, which tells a follower how old its state may be.
//!
//! The set is sent until its version is acknowledged. Rounds are counted by each sending worker, and each worker of the other node
//! acknowledges for its own groups. A node that receives nothing for an election timeout wakes the groups between the two nodes, a few at a
//! time. A new boot id has the same effect.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfort_types::{BootId, GroupId, Monotonic, NodeNumber, ReplicaId, Term};

use crate::limits::PeerWorker;

/// Rounds whose sending time is remembered. Acknowledging an older round renews no lease.
const ROUNDS_MAX: usize = 64;

/// A quiesced group that this worker leads, as part of the set that is announced to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Led {
    pub(crate) group: GroupId,
    /// The group's leader, which is on this node.
    pub(crate) leader: ReplicaId,
    pub(crate) term: Term,
    /// The group's member on the other node.
    pub(crate) member: ReplicaId,
}

/// What this worker sends to one other node.
#[derive(Debug, Default)]
pub(crate) struct ToNode {
    /// The set, in order.
    set: Vec<Led>,
    /// For each group of the set, the version since which the group has been in the set.
    since: Vec<u64>,
    version: u64,
    /// The latest acknowledgement of each worker of that node.
    known: BTreeMap<u32, Known>,
    round: u64,
    /// When the newest rounds were sent, in order.
    sent: VecDeque<Monotonic>,
    /// The newest rounds that all workers of that node have acknowledged, in order, and when that became known.
    complete: VecDeque<(u64, Monotonic)>,
    /// When that node last acknowledged the set, or when the set became non-empty.
    heard: Monotonic,
}

/// The set version and round that a worker of the other node has acknowledged.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    version: u64,
    round: u64,
}

/// A heartbeat to another node.
#[derive(Debug)]
pub(crate) struct Beat<'a> {
    pub(crate) round: u64,
    pub(crate) version: u64,
    /// The set, if it has to be sent; empty otherwise.
    pub(crate) set: &'a [Led],
    /// The newest round that all workers of that node acknowledged while the groups had no other leader; 0 if there is none.
    pub(crate) acknowledged: u64,
}

/// A quiesced group that another node leads, with its leader and term.
pub(crate) type QuiescedGroup = (GroupId, ReplicaId, Term);

/// The heartbeats of one worker of another node.
#[derive(Debug)]
pub(crate) struct FromWorker {
    boot: BootId,
    version: u64,
    /// The quiesced groups that the other worker leads, in order.
    set: Vec<QuiescedGroup>,
    /// Acknowledged rounds and their times, in order. Rounds before the newest one that the sender knows to be acknowledged are removed.
    acknowledged: VecDeque<(u64, Monotonic)>,
    /// The time at which the other worker's last heartbeat arrived.
    at: Monotonic,
}

/// The coalesced heartbeats of a worker, to and from every other node.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    pub(crate) sent: BTreeMap<NodeNumber, ToNode>,
    pub(crate) heard: BTreeMap<(NodeNumber, u32), FromWorker>,
    /// When the latest heartbeats were sent.
    pub(crate) sent_at: Monotonic,
    /// A group that is led here has quiesced since then.
    pub(crate) has_new_group: bool,
    /// Some group that is led here may count a member as absent. Such a member is in no set.
    pub(crate) has_absent: bool,
    /// Groups to wake, a few in each tick.
    pub(crate) to_wake: VecDeque<GroupId>,
}

impl ToNode {
    /// Updates the set and starts a round; `None` if no group is quiesced. No group of the set had a later leader before `led_until`.
    pub(crate) fn begin(
        &mut self,
        now: Monotonic,
        mut set: Vec<Led>,
        led_until: Monotonic,
    ) -> Option<Beat<'_>> {
        set.sort_unstable();
        if self.set != set {
            if self.set.is_empty() {
                self.heard = now;
            }
            self.version += 1;
            let since = |led| self.set.binary_search(led).map_or(self.version, |at| self.since[at]);
            self.since = set.iter().map(since).collect();
            self.set = set;
        }
        if self.set.is_empty() {
            self.sent.clear();
            return None;
        }
        self.round += 1;
        if self.sent.len() == ROUNDS_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(now);
        let version = self.version;
        let known = !self.known.is_empty() && self.known.values().all(|is| is.version == version);
        let certain = self.complete.iter().rev().find(|(_, at)| *at < led_until);
        Some(Beat {
            round: self.round,
            version,
            set: if known { &[] } else { &self.set },
            acknowledged: certain.map_or(0, |(round, _)| *round),
        })
    }

    /// Handles an acknowledgement from one worker of the node. Returns when its round was sent and the groups that it covers;
    /// `None` if it is outdated.
    ///
    /// On a long link, the set may have changed since the round was sent. The groups that have stayed in the set are still covered.
    pub(crate) fn acknowledged(
        &mut self,
        now: Monotonic,
        round: u64,
        version: u64,
        PeerWorker { number: by, of }: PeerWorker,
    ) -> Option<(Monotonic, Vec<Led>)> {
        if version > self.version || round > self.round || of == 0 {
            return None;
        }
        self.known.retain(|worker, _| *worker < of);
        for worker in 0..of {
            self.known.entry(worker).or_default();
        }
        self.known.insert(by, Known { version, round });
        self.heard = now;
        let complete = self.known.values().map(|is| is.round).min().unwrap_or(0);
        if self.complete.back().is_none_or(|(newest, _)| *newest < complete) {
            if self.complete.len() == ROUNDS_MAX {
                self.complete.pop_front();
            }
            self.complete.push_back((complete, now));
        }
        let back = usize::try_from(self.round - round).ok()?;
        let sent = *self.sent.get(self.sent.len().checked_sub(back + 1)?)?;
        let covered = self.set.iter().zip(&self.since).filter(|(led, since)| {
            **since <= version && led.group.shard().unwrap_or_default().0 % of == by
        });
        Some((sent, covered.map(|(led, _)| *led).collect()))
    }

    /// Notes that a worker of the node does not know the set.
    pub(crate) fn handle_unknown_set(&mut self, by: u32) {
        self.known.insert(by, Known::default());
        self.complete.clear();
    }

    /// The groups to wake, if the node has acknowledged nothing for `timeout`.
    pub(crate) fn silent(&mut self, now: Monotonic, timeout: Duration) -> Vec<GroupId> {
        if self.set.is_empty() || now.since(self.heard) < timeout {
            return Vec::new();
        }
        self.heard = now;
        self.set.iter().map(|led| led.group).collect()
    }
}

impl Heartbeats {
    /// Whether heartbeats are due, which then count as sent. A group that has just quiesced has already left out one heartbeat of its own,
    /// so its lease could end on a long link if the group waited for another whole interval.
    pub(crate) fn take_due(&mut self, now: Monotonic, interval: Duration) -> bool {
        let is_due =
            now.since(self.sent_at) >= if self.has_new_group { interval / 4 } else { interval };
        if is_due {
            (self.sent_at, self.has_new_group) = (now, false);
        }
        is_due
    }

    /// Whether the heartbeats of some node cover a quiesced group: if they stop, the group is woken.
    pub(crate) fn covers(&self, group: GroupId) -> bool {
        let covers =
            |heard: &FromWorker| heard.set.binary_search_by_key(&group, |(of, _, _)| *of).is_ok();
        self.heard.values().any(covers)
    }

    /// The groups that the heartbeats of this worker of another node cover.
    pub(crate) fn covered_groups(&self, from: (NodeNumber, u32)) -> &[QuiescedGroup] {
        self.heard.get(&from).map_or(&[], |heard| &heard.set)
    }

    /// Handles a heartbeat, with this worker's groups of the set if that was sent. Returns whether the set that it refers to is known, and
    /// the groups to wake because their leader's node has restarted.
    pub(crate) fn handle_heartbeat(
        &mut self,
        now: Monotonic,
        from: (NodeNumber, u32),
        boot: BootId,
        version: u64,
        set: Option<Vec<QuiescedGroup>>,
    ) -> (bool, Vec<GroupId>) {
        let fresh = || FromWorker {
            boot,
            version: 0,
            set: Vec::new(),
            acknowledged: VecDeque::new(),
            at: now,
        };
        let heard = self.heard.entry(from).or_insert_with(fresh);
        let mut orphans = Vec::new();
        if heard.boot != boot {
            orphans = heard.set.iter().map(|(group, _, _)| *group).collect();
            *heard = fresh();
        }
        heard.at = now;
        if let Some(mut set) = set {
            set.sort_unstable_by_key(|(group, _, _)| *group);
            heard.version = version;
            heard.set = set;
        }
        (heard.version == version && version > 0, orphans)
    }

    /// Notes that a round is acknowledged; `heard_of` is the newest acknowledged round that its heartbeat names. Returns a time before
    /// which that heartbeat was certainly not sent.
    pub(crate) fn acknowledge(
        &mut self,
        now: Monotonic,
        from: (NodeNumber, u32),
        round: u64,
        heard_of: u64,
    ) -> Option<Monotonic> {
        let rounds = &mut self.heard.get_mut(&from)?.acknowledged;
        while rounds.len() == ROUNDS_MAX || rounds.get(1).is_some_and(|(of, _)| *of <= heard_of) {
            rounds.pop_front();
        }
        let sent_after = rounds.front().filter(|(of, _)| *of <= heard_of).map(|(_, at)| *at);
        // A late or repeated heartbeat is acknowledged after newer ones.
        if rounds.back().is_none_or(|(newest, _)| *newest < round) {
            rounds.push_back((round, now));
        }
        sent_after
    }

    /// Returns the groups whose leader's node has been silent for `timeout`, and forgets them until its next heartbeat.
    pub(crate) fn silent_leaders(&mut self, now: Monotonic, timeout: Duration) -> Vec<GroupId> {
        let mut groups = Vec::new();
        for heard in self.heard.values_mut() {
            if now.since(heard.at) >= timeout && heard.version > 0 {
                heard.version = 0;
                groups.extend(heard.set.drain(..).map(|(group, _, _)| group));
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::ShardId;

    use super::*;

    fn led(shard: u32) -> Led {
        let group = GroupId::of_shard(ShardId(shard));
        Led { group, leader: ReplicaId(1), term: Term(1), member: ReplicaId(2) }
    }

    #[test]
    fn a_late_acknowledgement_covers_only_the_groups_that_have_stayed_in_the_set() {
        let (mut node, now) = (ToNode::default(), Monotonic(1));
        let first = node.begin(now, vec![led(0), led(1), led(2)], now).unwrap();
        let (round, version) = (first.round, first.version);
        node.begin(Monotonic(2), vec![led(0), led(2)], now);
        let set = vec![led(0), led(1), Led { term: Term(2), ..led(2) }, led(3)];
        node.begin(Monotonic(3), set, now);
        let covered = node.acknowledged(Monotonic(4), round, version, PeerWorker::ONLY);
        assert_eq!(covered, Some((now, vec![led(0)])));
    }

    #[test]
    fn a_heartbeat_names_only_a_round_that_was_acknowledged_during_a_certain_leadership() {
        let mut node = ToNode::default();
        for round in 1..=3 {
            node.begin(Monotonic(10 * round), vec![led(0)], Monotonic(0));
            node.acknowledged(Monotonic(10 * round + 1), round, 1, PeerWorker::ONLY);
        }
        let named = [0, 21, 22, u64::MAX].map(|led_until| {
            node.begin(Monotonic(40), vec![led(0)], Monotonic(led_until)).unwrap().acknowledged
        });
        assert_eq!(named, [0, 1, 2, 3]);
    }
}
