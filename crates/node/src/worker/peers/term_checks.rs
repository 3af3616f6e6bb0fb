//! Term checks: one message to a node confirms the reads of all groups that this worker leads, and wakes none of them (RFD 55).
//!
//! ```text
//!   end of a turn       (group, voter, term, round), … ─▶ the nearest voters that make a quorum, which compare their terms
//!   an answer is late   its node counts as late; all voters are asked again
//!   a voter refuses, or a third of the election timeout passes: the group wakes, and its own heartbeats decide
//! ```
//!
//! A late node is the last choice. It is asked in addition once for each tick, until one of its answers comes in time to confirm a read.
//!
//! Owns the choice of voters and the timers. The Raft groups own the reads, and decide what an answer proves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_cluster::Distances;
use ringfort_proto::peer::{Channel, TermCheck};
use ringfort_raft::{Configuration, Guards, Round, quorum_value};
use ringfort_replica::{Replica, Ticket};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId, Term};

use crate::outbox::Outbox;
use crate::worker::Replicas;

/// An answer is late after this time and one and a half round trips to its zone. Only ticks notice that.
const PATIENCE: Duration = Duration::from_millis(10);
/// A group wakes when its oldest read has waited for this fraction of the election timeout.
const WAKE_SHARE: u32 = 3;

/// A replica of another node, and its term when it forwarded a read.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) struct Witness {
    pub(in crate::worker) group: GroupId,
    pub(in crate::worker) replica: ReplicaId,
    pub(in crate::worker) term: Term,
}

/// The term checks of one worker.
#[derive(Debug, Default)]
pub(in crate::worker) struct TermChecks {
    /// The groups that begin a check at the end of the turn. A group can be listed several times.
    wanted: Vec<GroupId>,
    /// The groups that may have unconfirmed reads.
    awaited: BTreeMap<GroupId, Awaited>,
    /// The late nodes, and whether each is to be asked in addition.
    late: BTreeMap<NodeNumber, bool>,
    /// The witness of the forwarded request that is being handled. It proves nothing about any other request.
    pub(in crate::worker) witness: Option<Witness>,
}

/// What ticks have seen of a group's oldest read.
#[derive(Clone, Copy, Debug, Default)]
struct Awaited {
    check: Round,
    since: Monotonic,
    asked: Monotonic,
}

impl TermChecks {
    /// A group's replica wants a check.
    pub(in crate::worker) fn want(&mut self, group: GroupId) {
        self.wanted.push(group);
    }

    pub(in crate::worker) fn has_work(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Whether a linearizable read of the request that is being handled can be served from a group's applied state.
    #[inline]
    pub(in crate::worker) fn can_read_now(
        &self,
        now: Monotonic,
        group: GroupId,
        replica: &Replica,
    ) -> bool {
        let proves =
            |it: Witness| it.group == group && replica.raft().can_read_with(it.replica, it.term);
        replica.raft().can_read_now(now) || self.witness.is_some_and(proves)
    }

    /// Makes a node the last choice, because its connection has broken.
    pub(in crate::worker) fn handle_disconnected(&mut self, node: NodeNumber) {
        self.late.insert(node, false);
    }

    /// Begins the wanted checks.
    pub(in crate::worker) fn poll(
        &mut self,
        replicas: &mut Replicas,
        distances: &Distances,
        outbox: &mut Outbox,
    ) {
        while let Some(group) = self.wanted.pop() {
            let Ok(open) = replicas.get_mut(group) else { continue };
            let replica = &mut open.replica;
            if !replica.raft().wants_term_check() {
                continue;
            }
            let Some(check) = replica.begin_term_check() else { continue };
            self.awaited.entry(group).or_default();
            let last_needed = self.last_needed(replica, distances);
            for voter in other_voters(replica) {
                let is_needed = Some(self.rank(voter, distances)) <= last_needed;
                if is_needed || self.late.get_mut(&voter.node()).is_some_and(std::mem::take) {
                    ask(outbox, (group, replica), voter, check);
                }
            }
        }
    }

    /// Handles answers, and returns the reads that can be served now.
    pub(in crate::worker) fn handle_answers(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        answers: &[TermCheck],
        replicas: &mut Replicas,
    ) -> Vec<Ticket> {
        let mut ready = Vec::with_capacity(answers.len());
        for answer in answers {
            let (group, voter) = (GroupId(answer.group), ReplicaId(answer.voter));
            let (term, check) = (Term(answer.term), Round(answer.round));
            let Ok(open) = replicas.get_mut(group) else { continue };
            let replica = &mut open.replica;
            let is_awaited =
                replica.raft().awaited_term_check().is_some_and(|oldest| oldest <= check);
            if !is_awaited || voter.node() != from || term != replica.raft().leader().term {
                continue;
            }
            self.late.remove(&from);
            if !answer.confirms {
                replica.confirm_by_heartbeats(now);
            }
            if !answer.confirms || replica.handle_term_confirmed(voter, term, check, &mut ready) {
                replicas.mark_dirty(group);
            }
        }
        ready
    }

    /// Asks all voters again if some answer is late. Other groups would wait for the same node, so they ask again too.
    pub(in crate::worker) fn handle_tick(
        &mut self,
        now: Monotonic,
        replicas: &mut Replicas,
        distances: &Distances,
        outbox: &mut Outbox,
    ) {
        let wake_after = replicas.settings.raft.election_timeout / WAKE_SHARE;
        self.late.values_mut().for_each(|is_due| *is_due = true);
        let late = self.find_late(now, replicas, distances, wake_after);
        if late.is_empty() {
            return;
        }
        self.late.extend(late.into_iter().map(|node| (node, true)));
        for (group, awaited) in &mut self.awaited {
            let Ok(open) = replicas.get_mut(*group) else { continue };
            let replica = &mut open.replica;
            awaited.asked = now;
            if now.since(awaited.since) >= wake_after && replica.raft().is_quiesced() {
                replica.confirm_by_heartbeats(now);
                replicas.mark_dirty(*group);
            } else if let Some(check) = replica.begin_term_check() {
                for voter in other_voters(replica) {
                    ask(outbox, (*group, replica), voter, check);
                }
            }
        }
    }

    /// Forgets the groups without unconfirmed reads, and returns the nodes whose answers are late.
    fn find_late(
        &mut self,
        now: Monotonic,
        replicas: &Replicas,
        distances: &Distances,
        patience_max: Duration,
    ) -> Vec<NodeNumber> {
        let (mut late, mut groups) = (Vec::new(), std::mem::take(&mut self.awaited));
        groups.retain(|group, awaited| {
            let Ok(open) = replicas.get(*group) else { return false };
            let replica = &open.replica;
            let Some(check) = replica.raft().awaited_term_check() else { return false };
            if awaited.check != check {
                *awaited = Awaited { check, since: now, asked: now };
            }
            let last_needed = self.last_needed(replica, distances);
            for voter in other_voters(replica) {
                let rank = self.rank(voter, distances);
                let patience = PATIENCE + rank.distance.min(patience_max) * 3 / 2;
                if Some(rank) <= last_needed
                    && !replica.raft().has_confirmed(voter, check)
                    && now.since(awaited.asked) >= patience.min(patience_max)
                {
                    late.push(voter.node());
                }
            }
            true
        });
        self.awaited = groups;
        late
    }

    fn rank(&self, voter: ReplicaId, distances: &Distances) -> Rank {
        let node = voter.node();
        let distance = distances.get(&node).copied().unwrap_or_default();
        Rank { is_late: self.late.contains_key(&node), distance, node }
    }

    fn last_needed(&self, replica: &Replica, distances: &Distances) -> Option<Rank> {
        last_needed(replica.raft().configuration(), replica.id(), |voter| {
            self.rank(voter, distances)
        })
    }
}

/// The order in which voters are asked. All groups prefer the same nodes, so that a turn sends few frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_late: bool,
    distance: Duration,
    node: NodeNumber,
}

/// The rank up to which the other voters are needed for a quorum with the leader. `None` if the leader is a quorum by itself.
fn last_needed<R: Ord + Copy>(
    configuration: &Configuration,
    leader: ReplicaId,
    rank: impl Fn(ReplicaId) -> R,
) -> Option<R> {
    let preference = |voter| Reverse((voter != leader).then(|| rank(voter)));
    quorum_value(configuration, Guards::default(), preference)?.0
}

/// The voters of both halves of a leader's configuration, without the leader.
fn other_voters(replica: &Replica) -> impl Iterator<Item = ReplicaId> {
    let (voters, leader) = (replica.raft().configuration().voters(), replica.id());
    let outgoing = replica.raft().configuration().outgoing().iter();
    let leaving = outgoing.filter(move |voter| !voters.contains(voter));
    voters.iter().chain(leaving).copied().filter(move |voter| *voter != leader)
}

fn ask(outbox: &mut Outbox, (group, leader): (GroupId, &Replica), voter: ReplicaId, check: Round) {
    let (group, term, round) = (group.0, leader.raft().leader().term.0, check.0);
    let check = TermCheck { group, voter: voter.0, term, round, confirms: false };
    outbox.frame(voter.node(), Channel::Consensus).term_checks.push(check);
}

/// Answers the checks of another node. No replica changes.
pub(in crate::worker) fn answer(
    from: NodeNumber,
    mut checks: Vec<TermCheck>,
    replicas: &Replicas,
    outbox: &mut Outbox,
) {
    for check in &mut checks {
        // An earlier replica of this node may have voted in a term that its successor does not know.
        let voter = replicas.replica(GroupId(check.group)).filter(|it| it.id().0 == check.voter);
        let term = voter.and_then(|it| it.raft().witnessed_term());
        check.confirms = term.is_some_and(|term| term <= Term(check.term));
    }
    outbox.frame(from, Channel::Consensus).term_answers.append(&mut checks);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_voters_that_make_a_quorum_are_needed() {
        let ids = |ids: &[u64]| Vec::from_iter(ids.iter().copied().map(ReplicaId));
        let last = |voters: &[u64], outgoing: &[u64]| {
            let members = Configuration::new(ids(voters), ids(outgoing), Vec::new(), ReplicaId(9));
            last_needed(&members.unwrap(), ReplicaId(5), |voter| voter.0)
        };
        assert_eq!(last(&[5], &[]), None);
        assert_eq!(last(&[1, 2, 5], &[]), Some(1));
        assert_eq!(last(&[1, 2, 3, 4, 5], &[]), Some(2));
        assert_eq!(last(&[1, 2, 5], &[2, 3, 5]), Some(2));
        assert_eq!(
            last(&[1, 2, 3], &[1, 2, 5]),
            Some(2),
            "a leader that leaves counts in one half"
        );
    }
}
