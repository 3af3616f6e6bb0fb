//! The reconciler. It runs on the catalog's leader, keeps the records of the groups up to date, and moves
//! the groups towards their desired placement.
//!
//! ```text
//!   reports of nodes ──▶ Observations ─┐
//!   catalog: record, desired nodes ────┴─▶ next_action ──▶ correct the record    ──▶ Proposals ──▶ catalog
//!                                                     ├──▶ reserve a learner     ──▶    "
//!                                                     └──▶ change the members    ──▶ leader of the group
//! ```
//!
//! It also writes the first records of the catalog, the records of nodes that have moved or failed, the feature level, the desired
//! nodes of all groups ([`targets`]), and what operators and joining nodes ask for ([`commands`](super::commands)).
//! It begins a move only if the receiver has room, and stops it before the receiver is full ([`receivers`]).
//!
//! The reconciler stores nothing that the catalog and the reports do not contain. A new leader of the catalog
//! therefore continues where the previous one stopped. Every action can be repeated safely: proposals to the
//! catalog are conditional on the versions of the records, and membership changes on the configuration of the
//! group.
//!
//! To add an operation, extend [`Action`] and [`next_action`], which is a pure function, and execute the
//! action in [`Reconciler::execute`], where the limits are applied.

mod action;
mod observations;
mod proposals;
mod receivers;
mod records;
mod targets;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_placement::{DesiredNodes, Fit, Members, ReplicationFactor, ShardPlacement};
use ringfort_raft::Change;
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::catalog::{CatalogCopy, GroupRecord, PendingLearner, RecordKey, RecordValue};
use super::cluster_map::ClusterMap;
use super::commands::{
    Answered, CommandId, CommandRequest, Liveness, NodeLife, OpenCommands, Situation,
};
use super::effect::{ControlEffect, ProposalId, ProposalOutcome, RecordUpdate};
use super::formation_record::FormationRecord;
use super::membership_change::MembershipChange;
use super::report::{GroupProgress, GroupReport};
use crate::room::NodeRoom;
use action::{Action, GroupView, next_action};
use observations::Observations;
use proposals::Proposals;
use receivers::Receivers;
pub(super) use receivers::Shortage;
use records::{first_records, group_update};
use targets::{arrivals, next_level, placement_updates};

/// The maximum number of shards that receive a new replica on the same node at the same time. Shards without
/// a leader do not count: a node that died with learners on it must not block the repair of others.
pub const MOVES_MAX: usize = 4;
/// A group has no leader if none has reported for this long. Leaders report every second while one of the
/// group's replicas is damaged or being added.
const LEADERLESS_AFTER: Duration = Duration::from_secs(10);
/// A move begins only if the group's leader has reported within this time. It is much shorter than `LEADERLESS_AFTER`, so that no
/// group whose leader has died takes the place of another one that has just stopped counting.
const LED_WITHIN: Duration = Duration::from_secs(3);
/// While fewer groups than this are observed, every report leads to a pass of the reconciler.
const SMALL: u32 = 64;
const PAUSE_PER_GROUP: Duration = Duration::from_micros(30);
/// A membership change without effect is requested again after this time.
const CHANGE_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The state that a pass of the reconciler starts from.
pub(super) struct State<'a> {
    pub(super) catalog: &'a CatalogCopy,
    pub(super) map: &'a ClusterMap,
    pub(super) formation: &'a FormationRecord,
    /// New records of nodes that have moved, are given up, or have returned.
    pub(super) node_updates: Vec<RecordUpdate>,
    /// What is known about each node.
    pub(super) life: &'a dyn Fn(NodeNumber) -> NodeLife,
    /// The nodes that answer, but cannot store a replica.
    pub(super) stuck: &'a BTreeSet<NodeNumber>,
}

/// One pass of the reconciler.
struct Pass<'a> {
    now: Monotonic,
    catalog: &'a CatalogCopy,
    /// The number of shards that receive a new replica, by the node that receives it.
    moves: BTreeMap<NodeNumber, usize>,
    /// The maximum of such shards for each node.
    moves_max: usize,
    effects: &'a mut VecDeque<ControlEffect>,
}

/// A requested membership change.
#[derive(Clone, Debug)]
struct Requested {
    change: MembershipChange,
    at: Monotonic,
    /// The number of learners that had caught up. A promotion is possible only then.
    ready: usize,
}

/// The state of the reconciler. On nodes that do not lead the catalog it only collects the reports of leaders.
#[derive(Clone, Debug, Default)]
pub(super) struct Reconciler {
    /// Since when this node has led the catalog. `None` if it does not.
    leads_since: Option<Monotonic>,
    /// Whether the catalog contains its initial records.
    is_initialized: bool,
    observations: Observations,
    proposals: Proposals,
    receivers: Receivers,
    /// Commands of operators and joining nodes.
    commands: OpenCommands,
    /// Nodes, a replication factor, and desired nodes of all groups that are right for them. A proposal that was made for other nodes can
    /// still change the desired ones.
    placed_for: Option<(Members, ReplicationFactor, Vec<DesiredNodes>)>,
    /// The latest membership change requested from each group.
    requested: BTreeMap<GroupId, Requested>,
}

impl Reconciler {
    pub(super) fn leads(&self) -> bool {
        self.leads_since.is_some()
    }

    /// Whether this node has led the catalog long enough to have heard from every node and every leader.
    pub(super) fn is_informed(&self, now: Monotonic) -> bool {
        self.leads_since.is_some_and(|since| now.since(since) >= LEADERLESS_AFTER)
    }

    /// How long to wait after a pass before reports alone lead to the next one: some ten times what a pass takes.
    pub(super) fn pause(&self) -> Duration {
        let groups = self.observations.count();
        if groups < SMALL { Duration::ZERO } else { PAUSE_PER_GROUP * groups }
    }

    /// The catalog's replica on this node has applied records.
    pub(super) fn handle_initialized(&mut self) {
        self.is_initialized = true;
    }

    pub(super) fn handle_role(&mut self, now: Monotonic, leads: bool) {
        if self.leads() != leads {
            self.leads_since = leads.then_some(now);
            self.proposals.clear();
            self.commands.clear();
            self.placed_for = None;
            self.requested.clear();
            // These may be outdated, because only the catalog's leader receives new ones. Nodes repeat them.
            self.observations.forget_replicas();
        }
    }

    /// Handles the outcome of a proposal. Returns the answer to a command if this completes one.
    pub(super) fn handle_proposed(
        &mut self,
        now: Monotonic,
        id: ProposalId,
        outcome: ProposalOutcome,
    ) -> Option<Answered> {
        self.proposals.finish(now, id, outcome);
        self.commands.handle_proposed(id, outcome)
    }

    pub(super) fn handle_report(&mut self, now: Monotonic, from: NodeNumber, report: GroupReport) {
        let GroupReport { group, held, leading } = report;
        if let Some(leading) = leading {
            self.observations.note_leader(now, group, from, leading);
        }
        if self.leads() {
            self.observations.note_replica(group, from, held);
        }
    }

    /// Handles a command. Nodes that do not lead the catalog ignore it.
    pub(super) fn handle_command(
        &mut self,
        now: Monotonic,
        from: NodeNumber,
        id: CommandId,
        request: CommandRequest,
    ) {
        if self.leads() {
            self.commands.add(now, from, id, request);
        }
    }

    /// How far the new replicas of a group are, if its leader has reported recently.
    pub(super) fn progress(&self, now: Monotonic, group: GroupId) -> Option<&GroupProgress> {
        let is_led = self.is_led(now, group);
        self.observations.leader(group).filter(|_| is_led).map(|(_, state)| &state.progress)
    }

    pub(super) fn set_rooms(&mut self, rooms: BTreeMap<NodeNumber, NodeRoom>) {
        self.receivers.set_rooms(rooms);
    }

    /// The desired node of a group that lacks room for it.
    pub(super) fn shortage(&self, group: GroupId) -> Option<Shortage> {
        self.receivers.shortage(group)
    }

    /// Proposes and requests everything that can be done now. Returns answers to commands.
    pub(super) fn reconcile(
        &mut self,
        now: Monotonic,
        state: State<'_>,
        effects: &mut VecDeque<ControlEffect>,
    ) -> Vec<Answered> {
        if !self.leads() {
            return Vec::new();
        }
        if !self.is_initialized {
            effects.extend(self.proposals.begin(now, first_records(state.formation)));
            return Vec::new();
        }
        let State { catalog, map, life, stuck, .. } = state;
        // The raised level is the only record that is written below the floor.
        let is_served = map.below_floor().is_none();
        let node_updates = state.node_updates.into_iter().filter(|_| is_served);
        for update in node_updates.chain(next_level(catalog, map, life)) {
            effects.extend(self.proposals.begin(now, vec![update]));
        }
        let situation = Situation { catalog, map, nodes: life, stuck };
        let proposals = &mut self.proposals;
        let answered = self.commands.advance(now, &situation, |updates| {
            let proposal = proposals.begin(now, updates)?;
            let id = match &proposal {
                ControlEffect::Propose { id, .. } => *id,
                _ => return None,
            };
            effects.push_back(proposal);
            Some(id)
        });
        if !is_served {
            return answered;
        }
        self.place(now, catalog, map, effects);
        let is_silent = |number| life(number).liveness == Liveness::Silent;
        let is_out = |number| is_silent(number) || stuck.contains(&number);
        let living = map.living_members(is_silent);
        let working = (!stuck.is_empty()).then(|| map.living_members(is_out));
        // A group that needs a stuck node for its majority still tries to move, because a dying disk may make a little progress.
        let members = |group: &ShardPlacement| {
            let out = || group.voters().filter(|voter| is_out(voter.id.node())).count();
            working.as_ref().filter(|_| 2 * out() < group.voters().count()).unwrap_or(&living)
        };
        self.observe_room(now, catalog, map, effects);
        self.move_groups(now, catalog, map, members, effects);
        answered
    }

    /// Updates the desired nodes of all groups if the nodes or the replication factor have changed.
    fn place(
        &mut self,
        now: Monotonic,
        catalog: &CatalogCopy,
        map: &ClusterMap,
        effects: &mut VecDeque<ControlEffect>,
    ) {
        // A command that is being written changes what is desired.
        if self.commands.is_proposing() {
            return;
        }
        let desired = map.groups().map(|(_, placement)| placement.desired().clone()).collect();
        let basis = (map.placement_members(), map.settings().replication_factor, desired);
        let updates = if self.placed_for.as_ref() == Some(&basis) {
            arrivals(catalog, map)
        } else {
            placement_updates(catalog, map, &basis.0)
        };
        if updates.is_empty() {
            self.placed_for = Some(basis);
        } else {
            effects.extend(self.proposals.begin(now, updates));
        }
    }

    /// Finds the nodes that lack room for their moves, and reports new ones.
    fn observe_room(
        &mut self,
        now: Monotonic,
        catalog: &CatalogCopy,
        map: &ClusterMap,
        effects: &mut VecDeque<ControlEffect>,
    ) {
        let shard = |group| {
            let (_, record) = catalog.group(group)?;
            Some((group, record, self.observations.shard_progress(group)?))
        };
        let shards: Vec<_> = self.observations.groups().into_iter().filter_map(shard).collect();
        let new = self.receivers.observe(now, &shards).into_iter();
        effects.extend(new.map(|shortage| ControlEffect::Message(shortage.describe(map))));
    }

    /// Moves each group one step towards its desired nodes.
    fn move_groups<'a>(
        &mut self,
        now: Monotonic,
        catalog: &CatalogCopy,
        map: &ClusterMap,
        members: impl Fn(&ShardPlacement) -> &'a Members,
        effects: &mut VecDeque<ControlEffect>,
    ) {
        let moves = self.current_moves(now, catalog, map);
        let balancer = map.settings().balancer;
        let moves_max = usize::try_from(balancer.moves_max).ok().filter(|max| *max > 0);
        let moves_max = moves_max.unwrap_or(MOVES_MAX);
        let mut pass = Pass { now, catalog, moves, moves_max, effects };
        let mut moving = Vec::new();
        let stored_members = &map.placement_members();
        for group in self.observations.groups() {
            let Some((_, record)) = catalog.group(group) else { continue };
            let Some(placement) = map.group(group) else { continue };
            let progress = self.observations.shard_progress(group);
            let fit =
                |node| progress.map_or(Fit::Unknown, |of| self.receivers.fit(node, record, of));
            let view = GroupView {
                record,
                placement,
                members: members(placement),
                stored_members,
                fit: &fit,
                map,
                leader: self.observations.leader(group).map(|(_, state)| state),
                replicas: self.observations.replicas(group),
            };
            let action = next_action(&view);
            if matches!(action, Action::ReserveLearner { .. }) {
                let is_repair = map.lacks_replicas(placement);
                if is_repair || !balancer.is_paused {
                    moving.push((!is_repair, group, action));
                }
            } else {
                self.execute(&mut pass, group, action);
            }
        }
        // Shards that lack replicas come before those that only move.
        moving.sort_by_key(|(is_move, group, _)| (*is_move, *group));
        for (_, group, action) in moving {
            self.execute(&mut pass, group, action);
        }
    }

    /// Counts the moves in progress, as far as the catalog shows them. A new leader of the catalog has not
    /// heard from all groups yet. Until then it also counts those without a known leader.
    fn current_moves(
        &self,
        now: Monotonic,
        catalog: &CatalogCopy,
        map: &ClusterMap,
    ) -> BTreeMap<NodeNumber, usize> {
        let is_new = !self.is_informed(now);
        let mut moves = BTreeMap::new();
        for (group, _) in map.groups().filter(|(group, _)| *group != GroupId::CATALOG) {
            if is_new || self.is_led(now, group) {
                let record = catalog.group(group).map(|(_, record)| record);
                if let Some(node) = record.and_then(GroupRecord::new_replica_node) {
                    *moves.entry(node).or_default() += 1;
                }
            }
        }
        moves
    }

    /// Whether a leader of the group has reported recently.
    fn is_led(&self, now: Monotonic, group: GroupId) -> bool {
        self.reported_within(now, group, LEADERLESS_AFTER)
    }

    fn reported_within(&self, now: Monotonic, group: GroupId, time: Duration) -> bool {
        let reported_at = self.observations.leader_reported_at(group);
        reported_at.is_some_and(|at| now.since(at) < time)
    }

    /// Executes an action as far as the limits permit. The next pass finds what was left out.
    fn execute(&mut self, pass: &mut Pass<'_>, group: GroupId, action: Action) {
        match action {
            Action::None => {}
            Action::UpdateRecord(record) => {
                self.propose(pass, |catalog| Some(vec![group_update(catalog, group, record)?]));
            }
            // No limit applies to the catalog's own group: the repair of all others depends on it.
            Action::ReserveLearner { node, replaces } if group == GroupId::CATALOG => {
                self.reserve_learner(pass, group, node, replaces);
            }
            Action::ReserveLearner { node, replaces } => {
                let moves = pass.moves.get(&node).copied().unwrap_or_default();
                // A shard that has one new replica may wait for the next one: it goes on, or both would wait for ever.
                let has_begun = pass
                    .catalog
                    .group(group)
                    .is_some_and(|(_, record)| record.new_replica_node().is_some());
                let Some(progress) = self.observations.shard_progress(group).cloned() else {
                    return;
                };
                // A damaged replica leaves its room to the one that replaces it.
                let is_in_place = replaces.is_some_and(|damaged| damaged.node() == node);
                if self.reported_within(pass.now, group, LED_WITHIN)
                    && (is_in_place || self.receivers.admits(node, &progress))
                    && (moves < pass.moves_max || has_begun)
                    && self.reserve_learner(pass, group, node, replaces)
                {
                    pass.moves.insert(node, moves + 1);
                    self.receivers.promise(pass.now, node, group, &progress);
                }
            }
            Action::ChangeMembers(changes) => self.request_change(pass, group, changes),
        }
    }

    /// Takes the next replica id and stores it in the group's record, in one command. Returns whether it was
    /// proposed.
    fn reserve_learner(
        &mut self,
        pass: &mut Pass<'_>,
        group: GroupId,
        node: NodeNumber,
        replaces: Option<ReplicaId>,
    ) -> bool {
        self.propose(pass, |catalog| {
            let (version, next) = catalog.counter()?;
            let value = RecordValue::Counter(next.saturating_add(1));
            let counter = RecordUpdate { key: RecordKey::Counter, version, value };
            let pending = Some(PendingLearner { id: ReplicaId::new(next, node), replaces });
            let record = GroupRecord { pending, ..catalog.group(group)?.1.clone() };
            Some(vec![counter, group_update(catalog, group, record)?])
        })
    }

    /// Proposes updates to the catalog. Returns false if the records do not exist or if a limit applies.
    fn propose(
        &mut self,
        pass: &mut Pass<'_>,
        updates: impl FnOnce(&CatalogCopy) -> Option<Vec<RecordUpdate>>,
    ) -> bool {
        let proposal =
            updates(pass.catalog).and_then(|updates| self.proposals.begin(pass.now, updates));
        let is_proposed = proposal.is_some();
        pass.effects.extend(proposal);
        is_proposed
    }

    /// Requests membership changes from the group's leader.
    fn request_change(&mut self, pass: &mut Pass<'_>, group: GroupId, changes: Vec<Change>) {
        let Some((leader, state)) = self.observations.leader(group) else { return };
        let record = pass.catalog.group(group).map(|(_, record)| record);
        if record.is_none_or(|record| record.age() != state.configuration.age()) {
            return;
        }
        let configuration = state.configuration.clone();
        let change = MembershipChange { group, configuration, changes };
        let ready = state.progress.learners.iter().filter(|learner| learner.follows).count();
        let is_recent = |previous: &Requested| {
            (&previous.change, previous.ready) == (&change, ready)
                && pass.now.since(previous.at) < CHANGE_RETRY_INTERVAL
        };
        if !self.requested.get(&group).is_some_and(is_recent) {
            let requested = Requested { change: change.clone(), at: pass.now, ready };
            self.requested.insert(group, requested);
            pass.effects.push_back(ControlEffect::ChangeMembers { to: leader, change });
        }
    }
}
