//! Decides what a command changes, as a pure function of the catalog and of what is known about the nodes.

use std::collections::BTreeSet;

use ringfort_placement::{
    DrainProblem, MemberState, Placement, Replica, ShardPlacement, drain_problem, removal_report,
};
use ringfort_types::request::ReadsBy;
use ringfort_types::{
    Epoch, FeatureLevel, GroupId, NODE_NUMBER_MAX, NodeId, NodeNumber, ShardId, Version,
    format_duration, join_names,
};

use super::super::catalog::{
    CatalogCopy, FORMATION_EPOCH, GroupRecord, NodeRecord, NodeState, RecordKey, RecordValue,
};
use super::super::cluster_map::{ClusterMap, MapMember};
use super::super::effect::RecordUpdate;
use super::super::formation_record::NodeInfo;
use super::{
    Command, CommandDone, CommandRefusal, CommandRefusalKind, CommandRequest, CommandResult,
    SettingsChange, wording,
};

/// No node joins while this many other nodes have joined and do not run: each start without a data directory is a new node.
const SILENT_JOINING_MAX: usize = 16;
/// The lowest limit for moves, in bytes per second. Below it a single chunk takes minutes.
const MOVE_BYTES_MIN: u64 = 64 << 10;

/// The shortest time until a repair, in milliseconds.
const REPAIR_AFTER_MS_MIN: u64 = 1_000;

/// What a decision is based on.
pub(in super::super) struct Situation<'a> {
    pub(in super::super) catalog: &'a CatalogCopy,
    pub(in super::super) map: &'a ClusterMap,
    pub(in super::super) nodes: &'a dyn Fn(NodeNumber) -> NodeLife,
    pub(in super::super) stuck: &'a BTreeSet<NodeNumber>,
}

/// What is known about a node.
#[derive(Clone, Debug)]
pub(in super::super) struct NodeLife {
    pub(in super::super) liveness: Liveness,
    /// Whether the node was heard from within the last moments. A process that was just stopped no longer counts.
    pub(in super::super) is_heard: bool,
    /// The highest feature level that the node supports and permits, or `None` if that is unknown.
    pub(in super::super) level: Option<FeatureLevel>,
    /// The higher feature level that the node supports, if the node is holding back the upgrade.
    pub(in super::super) withheld: Option<FeatureLevel>,
    /// Whether the node's configuration names leases for reads.
    pub(in super::super) is_lease_configured: bool,
    /// The version of the node's executable, or empty if the version is unknown.
    pub(in super::super) version: String,
}

/// Whether a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Liveness {
    /// The node was heard from recently.
    Alive,
    /// The node has been silent for a while.
    Silent,
    /// This process has led the catalog for too short a time to know.
    Unknown,
}

/// What to do about a command.
#[derive(Debug)]
pub(super) enum Decision {
    /// Nothing has to change, or the command is refused.
    Answer(CommandResult),
    /// Write these records, then answer.
    Write { updates: Vec<RecordUpdate>, done: CommandDone },
    /// Decide again soon. If the reason remains, it is the answer.
    Wait(CommandRefusal),
}

impl From<CommandRefusal> for Decision {
    fn from(refusal: CommandRefusal) -> Self {
        Self::Answer(Err(refusal))
    }
}

pub(super) fn invalid(reason: impl Into<String>) -> CommandRefusal {
    CommandRefusal::new(CommandRefusalKind::Invalid, reason)
}

pub(super) fn conflict(reason: impl Into<String>) -> CommandRefusal {
    CommandRefusal::new(CommandRefusalKind::Conflict, reason)
}

pub(super) fn unavailable(reason: impl Into<String>) -> CommandRefusal {
    CommandRefusal::new(CommandRefusalKind::Unavailable, reason)
}

pub(super) fn done(detail: impl Into<String>) -> CommandDone {
    CommandDone { detail: detail.into(), ..CommandDone::default() }
}

pub(super) fn nothing_to_do(detail: impl Into<String>) -> Decision {
    Decision::Answer(Ok(done(detail)))
}

/// A dry run only changes the words of the answer.
pub(super) fn decide(situation: &Situation<'_>, request: &CommandRequest) -> Decision {
    let (command, is_dry_run) = (&request.command, request.dry_run);
    if let Some(reason) = situation.map.below_floor() {
        return Decision::Wait(unavailable(reason));
    }
    let given_up = match command {
        Command::Remove(id) => Some(id),
        Command::Join { replaces, .. } => replaces.as_ref(),
        _ => None,
    };
    let decided = match command {
        Command::Join { node, replaces, level } => situation.join(node, replaces.as_ref(), *level),
        Command::Drain(id) => situation.drain(id),
        Command::CancelDrain(id) => situation.cancel_drain(id),
        Command::Remove(id) => situation.remove(id, is_dry_run),
        Command::Set(change) => situation.set(change),
        Command::SetNode(change) => situation.set_node(change),
        Command::Cordon { node, is_cordoned } => situation.cordon(node, *is_cordoned),
        Command::FinishUpgrade => return situation.finish_upgrade(),
        Command::Accounts { replaces, record } => Ok(situation.accounts(*replaces, record)),
        Command::Backups { replaces, content } => situation.backups(*replaces, content),
        Command::Quotas(quotas) => Ok(situation.quotas(quotas)),
    };
    match decided {
        Ok(Decision::Write { updates, mut done }) => {
            if is_dry_run && !matches!(command, Command::Remove(_)) {
                done.detail = wording::planned(&done.detail);
            }
            if situation.gives_up_zone_tolerance(command) {
                if !request.accepts_zone_risk {
                    return situation.zone_refusal(command).into();
                }
                done.detail = format!("{}; {}", done.detail, wording::ZONE_RISK);
            }
            if given_up.is_some_and(|id| situation.is_last_to_keep_level(id)) {
                done.detail += wording::LEVEL_RISES;
            }
            Decision::Write { updates, done }
        }
        Ok(decision) => decision,
        Err(refusal) => refusal.into(),
    }
}

impl Situation<'_> {
    pub(super) fn member(&self, id: &NodeId) -> Result<&MapMember, CommandRefusal> {
        self.map.member_by_id(id).ok_or_else(|| {
            let all: Vec<_> =
                self.map.members().map(|member| member.info.name.id.as_str()).take(20).collect();
            invalid(format!(
                "there is no node {id} in this cluster; it has {}",
                join_names(&all, "and")
            ))
        })
    }

    fn works(&self, number: NodeNumber) -> bool {
        (self.nodes)(number).liveness == Liveness::Alive && !self.stuck.contains(&number)
    }

    /// Replaces the state of a node.
    fn update_state(&self, number: NodeNumber, state: NodeState) -> Option<RecordUpdate> {
        let (version, record) = self.catalog.node(number)?;
        let value = RecordValue::Node(NodeRecord { state, ..record.clone() });
        Some(RecordUpdate { key: RecordKey::Node(number), version: written(version), value })
    }

    fn join(
        &self,
        node: &NodeInfo,
        replaces: Option<&NodeId>,
        level: FeatureLevel,
    ) -> Result<Decision, CommandRefusal> {
        let id = &node.name.id;
        let active = self.map.settings().feature_level;
        if level < active {
            return Err(conflict(format!(
                "the cluster uses feature level {active}, and node {id} supports only {level}: start a newer version there"
            )));
        }
        if let Some(member) = self.map.members().find(|member| member.info.name == node.name) {
            let votes = self.held(member.number).any(|(_, _, replica)| replica.is_voter());
            if votes {
                // It would vote again in terms in which it has voted.
                return Err(conflict(format!(
                    "node {id} is a member, but its data directory is an old copy without its replicas: start it with the newest one. If that is lost, empty the directory and start with `--replace {id}`"
                )));
            }
            let number = Some(member.number);
            return Ok(Decision::Answer(Ok(CommandDone {
                number,
                ..done("the node is a member")
            })));
        }
        if self.map.left().values().any(|left| *left == node.name) {
            return Err(conflict(format!(
                "node {id} was removed from the cluster: empty its data directory, and it joins as a new node"
            )));
        }
        let replaced = replaces.and_then(|id| self.map.member_by_id(id));
        if let Some(same) = self
            .map
            .member_by_id(id)
            .filter(|same| Some(same.number) != replaced.map(|replaced| replaced.number))
        {
            return Err(conflict(format!(
                "the node id {id} belongs to the node at {}, which has another data directory. If that node is permanently lost, start this node with `--replace {id}`, or run `ringfort cluster remove {id}`; otherwise give it another node.id",
                same.recorded
            )));
        }
        if replaces.is_some() && replaced.is_none() {
            let was_there = self.map.left().values().any(|left| Some(&left.id) == replaces);
            if let Some(unknown) = replaces.filter(|_| !was_there) {
                self.member(unknown)?;
            }
        }
        let silent = self.map.members().filter(|member| {
            member.is_joining && (self.nodes)(member.number).liveness == Liveness::Silent
        });
        let silent: Vec<_> = silent.map(|member| member.info.name.id.as_str()).collect();
        if silent.len() >= SILENT_JOINING_MAX {
            return Err(conflict(format!(
                "{} nodes have joined and not come back, such as {}: start them, or remove them with `ringfort cluster remove`. A node needs a data directory that outlives its process",
                silent.len(),
                silent[0]
            )));
        }
        let highest = self
            .map
            .members()
            .map(|member| member.number)
            .chain(self.map.left().keys().copied())
            .max();
        let number = highest.map_or(0, |highest| highest.0.saturating_add(1));
        if number > NODE_NUMBER_MAX {
            return Err(conflict(format!(
                "a cluster can have had at most {} nodes in its whole life, and this one has: back it up, and restore it into a new one",
                u32::from(NODE_NUMBER_MAX) + 1
            )));
        }
        let number = NodeNumber(number);
        let record = NodeRecord::new(node.clone(), NodeState::Joining);
        let mut updates = vec![RecordUpdate {
            key: RecordKey::Node(number),
            version: Version::ABSENT,
            value: RecordValue::Node(record),
        }];
        let mut answer = CommandDone { number: Some(number), ..done(format!("node {id} joined")) };
        if let Some(replaced) = replaced {
            if (self.nodes)(replaced.number).is_heard {
                let replaced = &replaced.info.name.id;
                return Err(conflict(format!(
                    "node {replaced} runs: stop it, or start this node without `--replace {replaced}`"
                )));
            }
            answer.under_replicated = self.check_removal(replaced)?;
            answer.detail = format!("node {id} took the place of {}", replaced.info.name.id);
            updates.extend(self.update_state(replaced.number, NodeState::Left));
            updates.extend(self.hand_over_places(replaced.number, number));
        }
        Ok(Decision::Write { updates, done: answer })
    }

    /// Makes another node the desired one wherever a node is: no other replica has to move.
    fn hand_over_places(&self, from: NodeNumber, to: NodeNumber) -> Vec<RecordUpdate> {
        let groups =
            self.map.groups().filter_map(|(group, _)| Some((group, self.catalog.group(group)?)));
        let placed = groups.filter(|(_, (_, record))| record.desired.contains(&from));
        let update = |(group, (version, record)): (GroupId, (Version, &GroupRecord))| {
            let take = |node: &NodeNumber| if *node == from { to } else { *node };
            let desired = record.desired.iter().map(take).collect();
            let value = RecordValue::Group(GroupRecord { desired, ..record.clone() });
            RecordUpdate { key: RecordKey::Group(group), version: written(version), value }
        };
        placed.map(update).collect()
    }

    fn drain(&self, id: &NodeId) -> Result<Decision, CommandRefusal> {
        let member = self.member(id)?;
        if member.state == MemberState::Draining {
            return Ok(nothing_to_do(format!("node {id} is being drained")));
        }
        let factor = self.map.settings().replication_factor;
        let problem = drain_problem(&self.map.placement_members(), factor, id);
        if let Some(DrainProblem::TooFewNodes { remaining: rest, required: factor }) = problem {
            if rest == 0 {
                return Err(conflict(format!(
                    "no other node could take the data of node {id}: add a node first"
                )));
            }
            return Err(conflict(format!(
                "{rest} {} would be left for {factor} copies of the data. A node that you have just started counts once `ringfort cluster nodes` shows it. Otherwise add a node first, or lower the number of copies with `ringfort cluster set replication_factor={rest}`",
                if rest == 1 { "node" } else { "nodes" },
            )));
        }
        let updates = self.update_state(member.number, NodeState::DRAINING).into_iter().collect();
        let held = self.held(member.number).count();
        let done = done(format!(
            "the {held} replicas on node {id} (counting any replica of the catalog) move to other nodes"
        ));
        Ok(Decision::Write { updates, done })
    }

    fn cancel_drain(&self, id: &NodeId) -> Result<Decision, CommandRefusal> {
        let member = self.member(id)?;
        if member.state != MemberState::Draining {
            return Ok(nothing_to_do(format!("node {id} is not being drained")));
        }
        let updates = self.update_state(member.number, NodeState::ACTIVE).into_iter().collect();
        Ok(Decision::Write { updates, done: done(format!("node {id} holds replicas again")) })
    }

    fn remove(&self, id: &NodeId, is_dry_run: bool) -> Result<Decision, CommandRefusal> {
        let Some(member) = self.map.member_by_id(id) else {
            if self.map.left().values().any(|left| left.id == *id) {
                return Ok(nothing_to_do(format!("node {id} is removed")));
            }
            return Err(self.member(id).err().unwrap_or_else(|| invalid("there is no such node")));
        };
        let is_empty = self.held(member.number).next().is_none();
        if is_empty && (self.nodes)(member.number).is_heard && self.map.members().count() > 1 {
            let reason =
                format!("node {id} still runs: stop it, so that no client uses it, then remove it");
            return Ok(Decision::Wait(conflict(reason)));
        }
        let mut others = self.map.members().filter(|other| other.number != member.number);
        if !others.any(|other| other.state == MemberState::Active) {
            return Err(conflict(format!(
                "no node would be left that takes data: add one, or end a drain with `ringfort cluster drain ID --cancel`, before node {id} is removed"
            )));
        }
        let under_replicated = self.check_removal(member)?;
        let updates = self.update_state(member.number, NodeState::Left).into_iter().collect();
        let is_active = |other: &&MapMember| {
            other.number != member.number && other.state == MemberState::Active
        };
        let rest = self.map.members().filter(is_active).count();
        let has_spare = rest >= self.map.settings().replication_factor.get();
        let mut groups: BTreeSet<_> = self.held(member.number).map(|(group, ..)| group).collect();
        let has_catalog = groups.remove(&GroupId::CATALOG);
        let holdings = wording::Holdings {
            shards: groups.len(),
            under_replicated: under_replicated.len(),
            has_catalog,
        };
        let detail = wording::removal(id, holdings, has_spare, is_dry_run);
        Ok(Decision::Write { updates, done: CommandDone { under_replicated, ..done(detail) } })
    }

    /// The groups with a replica on a node, and the replica.
    fn held(
        &self,
        number: NodeNumber,
    ) -> impl Iterator<Item = (GroupId, &ShardPlacement, &Replica)> {
        self.map.groups().flat_map(move |(group, placement)| {
            let replicas = placement.replicas().iter();
            let here = replicas.filter(move |replica| replica.id.node() == number);
            here.map(move |replica| (group, placement, replica))
        })
    }

    /// Checks that a node can be given up. Returns the shards that have too few copies without it.
    fn check_removal(&self, member: &MapMember) -> Result<Vec<ShardId>, CommandRefusal> {
        let (id, number) = (&member.info.name.id, member.number);
        let held: BTreeSet<_> = self.held(number).map(|(group, ..)| group).collect();
        if held.is_empty() {
            if self.map.members().count() == 1 {
                return Err(conflict(format!("node {id} is the only one of the cluster")));
            }
            return Ok(Vec::new());
        }
        match (self.nodes)(number).liveness {
            Liveness::Alive => {
                let catalog =
                    if held.contains(&GroupId::CATALOG) { " and the catalog" } else { "" };
                return Err(conflict(format!(
                    "node {id} runs, and holds replicas of {} shards{catalog}: `ringfort cluster drain {id}` moves them to other nodes first. If the node is lost, stop it",
                    held.iter().filter(|group| **group != GroupId::CATALOG).count()
                )));
            }
            Liveness::Unknown => {
                return Err(unavailable(format!(
                    "it is not known yet whether node {id} runs: try again in a few seconds"
                )));
            }
            Liveness::Silent => {}
        }
        let members = self.map.living_members(|number| !self.works(number));
        let placement = Placement::new(self.map.shards().to_vec());
        let factor = self.map.settings().replication_factor;
        let report = removal_report(&placement, self.map.catalog(), &members, factor, id);
        let lost = report.without_quorum;
        if !lost.is_empty() {
            return Err(conflict(format!(
                "{} would permanently lose most of its replicas: start node {id} again, or other nodes that are down or stuck. If they are lost, see `ringfort cluster recover --help`",
                wording::name_groups(&lost)
            )));
        }
        Ok(report.under_replicated)
    }

    fn set(&self, change: &SettingsChange) -> Result<Decision, CommandRefusal> {
        let Some((version, RecordValue::Settings(old))) = self.catalog.get(RecordKey::Settings)
        else {
            return Ok(Decision::Wait(unavailable("the catalog has no settings yet")));
        };
        let mut new = *old;
        let mut texts = Vec::new();
        if let Some(factor) = change.replication_factor {
            let active = self.map.members().filter(|member| member.state == MemberState::Active);
            let active = active.count();
            if factor > old.replication_factor && factor.get() > active {
                return Err(conflict(format!(
                    "{} copies need {} nodes, and the cluster has {active}: add nodes first",
                    factor.get(),
                    factor.get()
                )));
            }
            new.replication_factor = factor;
            texts.push(format!("each shard gets {} replicas", factor.get()));
        }
        if let Some(is_paused) = change.is_balancer_paused {
            new.balancer.is_paused = is_paused;
            texts.push(
                if is_paused { "the balancer is paused" } else { "the balancer is on" }.into(),
            );
        }
        if let Some(bytes) = change.bytes_per_second {
            if (1..MOVE_BYTES_MIN).contains(&bytes) {
                return Err(invalid(format!(
                    "move_rate must be auto (0 in the API) or at least {MOVE_BYTES_MIN} bytes per second; got {bytes}"
                )));
            }
            new.balancer.bytes_per_second = bytes;
            texts.push(match bytes {
                0 => {
                    "move_rate is auto: each node uses its limits.snapshot_bytes_per_second".into()
                }
                _ => format!("each node sends at most {bytes} bytes per second"),
            });
        }
        if let Some(moves) = change.moves_max {
            new.balancer.moves_max = moves;
            texts.push(match moves {
                0 => "nodes receive the default number of shards at the same time".into(),
                _ => format!("a node receives at most {moves} shards at the same time"),
            });
        }
        if let Some(after_ms) = change.repair_after_ms {
            if (1..REPAIR_AFTER_MS_MIN).contains(&after_ms) {
                return Err(invalid(format!(
                    "the time until a repair is 0 (never) or at least {REPAIR_AFTER_MS_MIN} ms; got {after_ms}"
                )));
            }
            new.balancer.repair_after_ms = Some(after_ms);
            texts.push(match new.balancer.repair_after().map(format_duration) {
                None => "no further repair begins for a node that is down".into(),
                Some(after) => {
                    format!("the replicas of a node that is down for {after} are rebuilt")
                }
            });
        }
        if let Some(events) = change.keyspace_events {
            new.keyspace_events = events;
            texts.push("the keyspace events are set".into());
        }
        if let Some(reads) = change.reads {
            self.check_reads_can_change()?;
            new.reads = reads;
            texts.push(match reads {
                ReadsBy::Lease => "leaders answer reads from their leases, so a machine whose clock stops can return an overwritten value".into(),
                _ => "leaders ask a majority before they answer reads".into(),
            });
        }
        let value = RecordValue::Settings(new);
        // The catalog's settings exist since its formation, also where a copy has them from the formation record.
        let update =
            (new != *old).then_some(RecordUpdate { key: RecordKey::Settings, version, value });
        self.set_with_sites(change, update, texts)
    }
}

/// The version that a record has in the catalog, by its version in a copy. See `group_update`.
pub(in super::super) fn written(version: Version) -> Version {
    if Epoch(version.0) == FORMATION_EPOCH { Version::ABSENT } else { version }
}
