//! The next step of one shard towards its desired nodes.
//!
//! ```text
//!   learners that are no longer useful?     ── yes ──▶ remove them
//!        │ no
//!   a learner that replaces a voter?        ── yes ──▶ promote it when it has caught up
//!        │ no
//!   enough additional learners?             ── yes ──▶ promote them when they have caught up
//!        │ no
//!   more voters than desired nodes?         ── yes ──▶ remove damaged voters, or those on other nodes
//!        │ no
//!   a desired node without a sound voter?   ── yes ──▶ add a learner there; it replaces a surplus voter, if any
//!        │ no
//!   settled
//! ```
//!
//! # Two voters
//!
//! A group of two voters stops if either is lost. It is therefore less available than a group of one, and
//! occurs only if exactly two nodes should hold the shard:
//!
//! ```text
//!   desired {a b c}   a   ── learner on b, learner on c ──▶   a (b) (c)   ── promote both ──▶   a b c
//!   desired {a}       a b c                               ── remove both ──▶                    a
//! ```
//!
//! # Rules
//!
//! - A learner that replaces a voter is promoted or removed before any other step begins.
//! - A dead voter (damaged, or on a node that is down or not a member) is swapped for its successor in
//!   one change. A repair therefore never increases the quorum.
//! - While all voters are alive, missing voters are added before surplus ones are removed. The number
//!   of copies therefore never becomes smaller than necessary.
//! - While an additional learner is on a node that is down, other desired nodes get theirs. The shard
//!   never has more additional learners than missing voters.
//! - A step needs a majority of live voters before it and after it. A live voter is removed only if as many
//!   live ones remain as nodes are desired. Otherwise the shard is blocked, as it is while a node that should
//!   receive a replica is down.
//!
//! A step maps to one membership change of Raft. The `replaces` of a learner makes its promotion a
//! swap. A group rejects a step that is proposed twice or that was made from an older configuration.

use ringfort_types::{NodeId, ReplicaId};

use crate::member::{MemberState, Members};
use crate::placement::{Replica, Role, ShardPlacement, Step};

/// What to do next for a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Nothing: the shard has sound voters on its desired nodes.
    Settled,
    Take(Step),
    /// A step is necessary, but not possible at present.
    Blocked(Blocker),
}

/// Why a shard cannot take its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// Too few voters are alive for a quorum.
    Quorum,
    /// This node should hold the shard and is down.
    Node(NodeId),
}

/// Returns the next step of a shard. Nodes that do not respond at present must be [`MemberState::Down`] in
/// `members`, because the safety of a step depends on the voters that are alive.
#[must_use]
pub fn next_step(shard: &ShardPlacement, members: &Members) -> NextStep {
    let view = View { shard, members };
    match view.step() {
        NextStep::Take(step) => view.check(step),
        other => other,
    }
}

/// A shard and the nodes of its cluster.
pub(crate) struct View<'a> {
    pub(crate) shard: &'a ShardPlacement,
    pub(crate) members: &'a Members,
}

impl<'a> View<'a> {
    fn step(&self) -> NextStep {
        let (useful, useless): (Vec<_>, Vec<_>) = self.learners();
        if !useless.is_empty() {
            return NextStep::Take(Step::Remove { replicas: useless });
        }
        if let Some(swap) = useful.iter().find(|learner| replaced_by(learner).is_some()) {
            return if self.is_down(&swap.node) {
                NextStep::Blocked(Blocker::Node(swap.node.clone()))
            } else {
                NextStep::Take(Step::Promote { learners: vec![swap.id] })
            };
        }
        let ready = useful.iter().filter(|learner| !self.is_down(&learner.node));
        let together = self.promoted_together();
        let ready: Vec<_> = ready.map(|learner| learner.id).take(together).collect();
        if ready.len() == together {
            return NextStep::Take(Step::Promote { learners: ready });
        }
        self.surplus_step().unwrap_or_else(|| self.step_to_fill(&useful))
    }

    /// The learners whose promotion brings the shard closer to its desired nodes, and the ids of the others.
    fn learners(&self) -> (Vec<&'a Replica>, Vec<ReplicaId>) {
        let (mut useful, mut useless) = (Vec::new(), Vec::new());
        let mut missing = self.desired().saturating_sub(self.voters());
        for learner in self.shard.learners() {
            let is_first = useful.iter().all(|other: &&Replica| other.node != learner.node);
            let is_additional = replaced_by(learner).is_none();
            if is_first && self.is_useful(learner) && (!is_additional || missing > 0) {
                missing -= usize::from(is_additional);
                useful.push(learner);
            } else {
                useless.push(learner.id);
            }
        }
        (useful, useless)
    }

    /// Whether the learner's node needs a voter, and the voter that it replaces, if any, can go.
    fn is_useful(&self, learner: &Replica) -> bool {
        let on_node = |voter: &Replica| voter.node == learner.node;
        let is_needed = self.shard.desired().contains(&learner.node)
            && self.members.get(&learner.node).is_some()
            && !learner.quarantined
            && !self.shard.has_sound_voter_on(&learner.node);
        let has_place = match replaced_by(learner).map(|id| self.shard.replica(id)) {
            None => !self.shard.voters().any(on_node),
            Some(Some(replaced)) if replaced.is_voter() => {
                let in_place = replaced.quarantined && on_node(replaced);
                in_place || !self.shard.desired().contains(&replaced.node)
            }
            Some(_) => false,
        };
        is_needed && has_place
    }

    /// How many additional learners become voters at once.
    fn promoted_together(&self) -> usize {
        if self.voters() == 1 && self.desired() > 2 { 2 } else { 1 }
    }

    /// Removes voters if there are more than desired nodes.
    fn surplus_step(&self) -> Option<NextStep> {
        if self.voters() <= self.desired() {
            return None;
        }
        // Damaged voters go first, even from a desired node. That node later gets a learner that replaces a
        // surplus voter, and meanwhile a majority exists.
        let may_go =
            |voter: &&Replica| voter.quarantined || !self.shard.desired().contains(&voter.node);
        let mut surplus: Vec<_> = self.shard.voters().filter(may_go).collect();
        surplus.sort_by_key(|voter| (!voter.quarantined, voter.is_alive(self.members), voter.id));
        let together = if self.voters() == 3 && self.desired() == 1 { 2 } else { 1 };
        let replicas: Vec<_> = surplus.iter().take(together).map(|voter| voter.id).collect();
        (replicas.len() == together).then_some(NextStep::Take(Step::Remove { replicas }))
    }

    /// Adds a learner on a desired node that has neither a sound voter nor one of these learners.
    fn step_to_fill(&self, learners: &[&Replica]) -> NextStep {
        let is_missing = |node: &&NodeId| {
            !self.shard.has_sound_voter_on(node)
                && learners.iter().all(|learner| learner.node != **node)
        };
        let mut missing: Vec<_> = self.shard.desired().nodes().iter().filter(is_missing).collect();
        // Damaged replicas first: they count towards the size of the quorum, but cannot vote.
        missing.sort_by_key(|node| !self.shard.voters().any(|voter| voter.node == **node));
        let is_active = |node: &&&NodeId| self.members.is_in_state(node, MemberState::Active);
        if let Some(node) = missing.iter().find(is_active)
            && let Some(step) = self.learner_for(node, learners.len())
        {
            return NextStep::Take(step);
        }
        let waiting =
            learners.iter().map(|learner| &learner.node).filter(|node| self.is_down(node));
        let blocker = waiting.chain(missing).next();
        blocker.map_or(NextStep::Settled, |node| NextStep::Blocked(Blocker::Node(node.clone())))
    }

    /// The step that adds a learner on this node, next to this number of additional learners. `None` if they
    /// are as many as the missing voters and no voter can be replaced.
    fn learner_for(&self, node: &NodeId, learners: usize) -> Option<Step> {
        let too_few = self.voters() + learners < self.desired();
        let damaged = self.shard.voters().find(|voter| voter.node == *node);
        let replaced = damaged.or_else(|| {
            self.surplus_voter().filter(|voter| !too_few || !voter.is_alive(self.members))
        });
        let replaces = replaced.map(|voter| voter.id);
        (too_few || replaces.is_some()).then(|| Step::AddLearner { node: node.clone(), replaces })
    }

    /// The voter on a node that is not desired that should go first: a dead one, then the oldest.
    fn surplus_voter(&self) -> Option<&Replica> {
        let surplus =
            self.shard.voters().filter(|voter| !self.shard.desired().contains(&voter.node));
        surplus.min_by_key(|voter| (voter.is_alive(self.members), voter.id))
    }

    /// Permits the step if the group has a quorum of live voters before and after it, and if the shard does
    /// not fall below its number of live copies.
    fn check(&self, step: Step) -> NextStep {
        let mut after = self.shard.clone();
        let highest = after.replicas().iter().map(|replica| replica.id.0).max().unwrap_or_default();
        let applied = after.apply(&step, ReplicaId(highest.saturating_add(1)));
        let (alive_before, alive_after) = (self.alive(self.shard), self.alive(&after));
        if applied.is_err() || 2 * alive_before <= self.voters() {
            return NextStep::Blocked(Blocker::Quorum);
        }
        let has_quorum = 2 * alive_after > after.voters().count();
        if has_quorum && alive_after >= alive_before.min(self.desired()) {
            return NextStep::Take(step);
        }
        // The step removes a live voter while one that stays is down, so it waits for that one.
        let down = after.voters().find(|voter| self.is_down(&voter.node));
        let blocker = down.map_or(Blocker::Quorum, |voter| Blocker::Node(voter.node.clone()));
        NextStep::Blocked(blocker)
    }

    /// The number of live voters.
    fn alive(&self, shard: &ShardPlacement) -> usize {
        shard.voters().filter(|voter| voter.is_alive(self.members)).count()
    }

    fn is_down(&self, node: &NodeId) -> bool {
        self.members.is_in_state(node, MemberState::Down)
    }

    fn voters(&self) -> usize {
        self.shard.voters().count()
    }

    fn desired(&self) -> usize {
        self.shard.desired().nodes().len()
    }
}

/// The voter that the learner replaces.
fn replaced_by(learner: &Replica) -> Option<ReplicaId> {
    match learner.role {
        Role::Learner { replaces } => replaces,
        Role::Voter => None,
    }
}
