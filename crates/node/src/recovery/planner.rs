//! Decides a recovery, as a pure function of the reports of the survivors.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_cluster::control::{
    CatalogCopy, DeltaError, GroupRecord, NodeInfo, NodeName, NodeRecord, NodeState, Record,
    RecordKey, RecordValue, RecoveryId, RecoveryRecord, ReplicaRecord,
};
use ringfort_mirror::{RecoveredRole, Survivors};
use ringfort_placement::{Capacity, Role, Zone};
use ringfort_request::{VERSION_JUMP, version_at};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::{
    ClusterId, Epoch, FeatureLevel, GroupId, Incarnation, NodeId, NodeNumber, ReplicaId, ShardId,
    Term, Version,
};

use super::plan::{GroupOutcome, GroupPlan, Plan};
use super::report::{CopyHealth, ReplicaCopy, Report};

// The lost nodes may have gone on without the survivors. Each jump is far more than they can have used.
const EPOCH_JUMP: u64 = 1_000_000_000;
const COUNTER_JUMP: u64 = 1 << 24;
const TERM_JUMP: u64 = 1_000_000;

/// Why there is no plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// There is no report.
    #[error("no surviving node was given")]
    NoSurvivor,
    /// The nodes belong to different clusters.
    #[error("node {0} belongs to cluster {1}, but node {2} to cluster {3}")]
    OtherCluster(NodeId, ClusterId, NodeId, ClusterId),
    /// A node was given twice.
    #[error("node {0} is given twice: give only its newest directory")]
    Twice(NodeId),
    /// The two nodes differ in the latest recovery that they took part in.
    #[error("nodes {0} and {1} have not taken part in the same recoveries: leave one of them out")]
    OtherRecovery(NodeId, NodeId),
    /// The catalog does not name this directory as a member.
    #[error(
        "node {0} with this data directory is no member of the cluster: it was removed or replaced. Leave it out"
    )]
    NoMember(NodeId),
    /// The recovered cluster would be open to everyone.
    #[error(
        "authentication was on at node {0}, but no survivor has the users and roles. To recover without them, remove the file auth.on from the data directories"
    )]
    AccountsLost(NodeId),
    /// Every group has a quorum.
    #[error(
        "the cluster needs no recovery: the catalog and every shard have a majority on these nodes. Start them; `ringfort cluster remove` removes a dead node"
    )]
    NotNeeded,
    /// Versions cannot rise any further.
    #[error("no versions would be left for later writes: check the clock of this machine")]
    NoVersions,
    /// The record of a mirror cannot be read.
    #[error("the role of the cluster cannot be determined: {0}")]
    Role(String),
    /// The reports contradict each other.
    #[error("the surviving copies of the catalog cannot be used: {0}")]
    Catalog(#[from] DeltaError),
}

/// Decides how a cluster continues with these nodes alone. `random` consists of random bits.
///
/// # Errors
/// See [`PlanError`].
pub fn make_plan(reports: &[Report], unix_ms: u64, random: u64) -> Result<Plan, PlanError> {
    let first = check_together(reports)?;
    let old = newest_catalog(reports).ok_or(PlanError::NoSurvivor)?;
    check_members(reports, old)?;
    let map = old.map()?;
    let survivors: BTreeSet<_> = reports.iter().map(|report| report.number).collect();
    let compare = |(group, _)| (group, compare_copies(group, reports, old));
    let mut groups: BTreeMap<_, _> = map.groups().map(compare).collect();
    if groups.values().all(|group| group.outcome == GroupOutcome::Intact) {
        return Err(PlanError::NotNeeded);
    }
    let copies = || reports.iter().flat_map(|report| report.copies.values());
    let ids = copies().map(|copy| copy.replica.max(copy.configuration.highest()).counter());
    let counter = ids.chain(old.counter().map(|(_, next)| next)).max().unwrap_or_default();
    let counter = counter.saturating_add(COUNTER_JUMP);
    place_new_replicas(&mut groups, &hosts(old, &survivors), counter);
    let shards = |outcome| {
        let with = groups.iter().filter(|(_, group)| group.outcome == outcome);
        with.filter_map(|(group, _)| group.shard()).collect()
    };
    let members = map.members().map(|member| member.number);
    let record = RecoveryRecord {
        id: RecoveryId { number: first.recovery.number.saturating_add(1), random },
        unix_seconds: unix_ms / 1000,
        lost: members.filter(|number| !survivors.contains(number)).collect(),
        survivors: survivors.into_iter().collect(),
        rebuilt: shards(GroupOutcome::Rebuilt),
        emptied: shards(GroupOutcome::Emptied),
        version_floor: version_floor(reports, old, unix_ms)?,
    };
    let term = copies().map(|copy| copy.term.max(copy.last.term)).max().unwrap_or_default();
    let catalog = new_catalog(old, &record, &groups, counter.saturating_add(1))?;
    let may_have_missed_start =
        !record.lost.is_empty() && map.settings().feature_level >= FeatureLevel::STREAMS;
    let role = role(&groups, may_have_missed_start, unix_ms)?;
    Ok(Plan { record, catalog, term: Term(term.0.saturating_add(TERM_JUMP)), groups, role })
}

/// Decides the cluster's part in a mirror from all surviving copies, including those that are dropped.
fn role(
    groups: &BTreeMap<GroupId, GroupPlan>,
    may_have_missed_start: bool,
    unix_ms: u64,
) -> Result<Option<RecoveredRole>, PlanError> {
    let copies = groups.values().flat_map(|group| &group.copies);
    let intact = || {
        let intact = groups.iter().filter(|(_, group)| group.outcome == GroupOutcome::Intact);
        intact.filter_map(|(group, _)| group.shard())
    };
    let shards = groups.iter().filter(|(group, _)| group.shard().is_some());
    let is_empty = shards.flat_map(|(_, group)| &group.copies).all(|(_, copy)| copy.is_empty);
    let survivors = Survivors {
        replicas: copies.filter_map(|(_, copy)| copy.role.as_ref()).collect(),
        is_first_intact: intact().any(|shard| shard == ShardId(0)),
        is_any_intact: intact().next().is_some(),
        could_start_mirror: is_empty && may_have_missed_start,
    };
    RecoveredRole::decide(&survivors, unix_ms)
        .map_err(|refusal| PlanError::Role(refusal.detail.into_owned()))
}

/// Checks that the reports are of different nodes of one cluster. Returns the first.
fn check_together(reports: &[Report]) -> Result<&Report, PlanError> {
    let first = reports.first().ok_or(PlanError::NoSurvivor)?;
    let mut ids = BTreeSet::new();
    for report in reports {
        let (one, other) = (first.name.id.clone(), report.name.id.clone());
        let [ours, theirs] = [first, report].map(|report| report.cached_catalog.cluster_id());
        if ours != theirs {
            return Err(PlanError::OtherCluster(one, ours, other, theirs));
        }
        if !ids.insert(&report.name.id) {
            return Err(PlanError::Twice(other));
        }
        if report.recovery != first.recovery {
            return Err(PlanError::OtherRecovery(one, other));
        }
    }
    Ok(first)
}

fn check_members(reports: &[Report], catalog: &CatalogCopy) -> Result<(), PlanError> {
    for report in reports {
        let is_member = catalog.node(report.number).is_some_and(|(_, record)| {
            record.info.name == report.name && record.state != NodeState::Left
        });
        if !is_member {
            return Err(PlanError::NoMember(report.name.id.clone()));
        }
        if report.had_authentication && catalog.accounts().is_none() {
            return Err(PlanError::AccountsLost(report.name.id.clone()));
        }
    }
    Ok(())
}

/// The most advanced replica of the catalog, unless a cached copy is newer.
fn newest_catalog(reports: &[Report]) -> Option<&CatalogCopy> {
    let replicas = reports.iter().filter_map(|report| {
        Some((report.copies.get(&GroupId::CATALOG)?.rank(), report.replicated_catalog.as_ref()?))
    });
    let replicated = replicas.max_by_key(|(rank, _)| *rank).map(|(_, catalog)| catalog);
    let cached = reports.iter().map(|report| &report.cached_catalog);
    // Of equal ones the last is taken: a cached copy, which is known to be committed.
    replicated.into_iter().chain(cached).max_by_key(|catalog| catalog.epoch())
}

/// Finds out what a group has lost.
fn compare_copies(group: GroupId, reports: &[Report], catalog: &CatalogCopy) -> GroupPlan {
    let copy = |report: &Report| Some((report.number, report.copies.get(&group)?.clone()));
    let mut copies: Vec<_> = reports.iter().filter_map(copy).collect();
    copies.sort_by_key(|(node, copy)| (std::cmp::Reverse(copy.rank()), *node));
    let record = catalog.group(group).map_or_default(|(_, record)| record.clone());
    let best = copies.first().map(|(_, copy)| copy);
    let outcome = match best {
        Some(best) if has_quorum(best, &copies, &record) => GroupOutcome::Intact,
        Some(best) if best.has_data() => GroupOutcome::Rebuilt,
        // Every node has a cached copy.
        _ if group == GroupId::CATALOG => GroupOutcome::Rebuilt,
        _ => GroupOutcome::Emptied,
    };
    let configured = best.map_or_default(|best| best.configuration.members());
    let named = record.replicas.iter().map(|replica| replica.id).chain(configured);
    let is_lost = |node: &NodeNumber| reports.iter().all(|report| report.number != *node);
    let lost: BTreeSet<_> = named.map(ReplicaId::node).filter(is_lost).collect();
    GroupPlan { outcome, new_replica: None, copies, lost: lost.into_iter().collect() }
}

/// Whether undamaged survivors are a quorum of the newest configuration. Then each committed entry is on one of them, and the lost
/// nodes can commit no other.
fn has_quorum(
    best: &ReplicaCopy,
    copies: &[(NodeNumber, ReplicaCopy)],
    record: &GroupRecord,
) -> bool {
    let votes = |id: &&ReplicaId| {
        copies.iter().any(|(_, copy)| copy.replica == **id && copy.health == CopyHealth::Whole)
    };
    let is_majority = |voters: &[ReplicaId]| voters.iter().filter(votes).count() * 2 > voters.len();
    let configuration = &best.configuration;
    // Otherwise the group has moved on, and these are old copies.
    let is_current = configuration.is_joint() || configuration.age() >= record.age();
    is_current
        && is_majority(configuration.voters())
        && (!configuration.is_joint() || is_majority(configuration.outgoing()))
}

/// The survivors that may receive a group without a copy.
fn hosts(catalog: &CatalogCopy, survivors: &BTreeSet<NodeNumber>) -> Vec<NodeNumber> {
    let stays = |number: &NodeNumber| {
        catalog.node(*number).is_some_and(|(_, node)| node.state != NodeState::DRAINING)
    };
    let all = || survivors.iter().copied();
    if all().any(|number| stays(&number)) { all().filter(stays).collect() } else { all().collect() }
}

/// Places the replica of each new group: on the node of the group's source copy, or else on the `hosts` in turn.
fn place_new_replicas(
    groups: &mut BTreeMap<GroupId, GroupPlan>,
    hosts: &[NodeNumber],
    counter: u64,
) {
    let mut hosts = hosts.iter().copied().cycle();
    for (group, plan) in groups {
        let node = match plan.outcome {
            _ if *group == GroupId::CATALOG => hosts.next(),
            GroupOutcome::Emptied => hosts.next(),
            GroupOutcome::Rebuilt => plan.copies.first().map(|(node, _)| *node),
            GroupOutcome::Intact => None,
        };
        plan.new_replica = node.map(|node| ReplicaId::new(counter, node));
    }
}

fn version_floor(
    reports: &[Report],
    catalog: &CatalogCopy,
    unix_ms: u64,
) -> Result<Version, PlanError> {
    let seen = reports.iter().flat_map(|report| report.copies.values()).map(|copy| copy.revision);
    let earlier = catalog.recoveries().map(|recovery| recovery.version_floor);
    let highest = seen.chain(earlier).max().unwrap_or_default();
    // The clock also covers shards of which no survivor knows a version.
    let clock = version_at(unix_ms);
    let floor = ringfort_request::version_floor(clock, highest.0.saturating_add(VERSION_JUMP));
    let has_room = floor < VERSION_MAX - 16 * VERSION_JUMP;
    has_room.then_some(Version(floor)).ok_or(PlanError::NoVersions)
}

/// The catalog without the lost nodes, and with the new groups.
fn new_catalog(
    old: &CatalogCopy,
    recovery: &RecoveryRecord,
    groups: &BTreeMap<GroupId, GroupPlan>,
    counter: u64,
) -> Result<CatalogCopy, DeltaError> {
    let is_draining = |number: &NodeNumber| {
        old.node(*number).is_some_and(|(_, node)| node.state == NodeState::DRAINING)
    };
    let all_drain = recovery.survivors.iter().all(is_draining);
    let mut values: BTreeMap<_, _> =
        old.records().map(|record| (record.key, record.value)).collect();
    for (key, value) in &mut values {
        match (*key, value) {
            (_, RecordValue::Settings(settings)) => {
                settings.feature_level = settings.feature_level.max(FeatureLevel::RECOVERY);
            }
            (RecordKey::Node(number), RecordValue::Node(node)) => {
                let state = match recovery.survivors.contains(&number) {
                    false => NodeState::Left,
                    true if all_drain => NodeState::ACTIVE,
                    true => node.state,
                };
                if state != node.state {
                    node.since_unix_ms = recovery.unix_seconds.saturating_mul(1000);
                }
                (node.state, node.is_given_up) = (state, false);
            }
            (RecordKey::Group(group), RecordValue::Group(record)) => {
                match groups.get(&group).and_then(|group| group.new_replica) {
                    Some(id) => *record = group_of_one(id),
                    None => record.pending = None,
                }
            }
            _ => {}
        }
    }
    // A group may have replicas on nodes that joined after this catalog. It can remove only those of nodes with a record.
    for number in groups.values().flat_map(|group| &group.lost) {
        if let Some(unknown) = unknown_node(*number) {
            values.entry(RecordKey::Node(*number)).or_insert(RecordValue::Node(unknown));
        }
    }
    values.insert(RecordKey::Counter, RecordValue::Counter(counter));
    values.insert(RecordKey::Recovery(recovery.id.number), RecordValue::Recovery(recovery.clone()));
    let epoch = old.epoch().0.saturating_add(EPOCH_JUMP);
    let record = |(key, value)| Record { key, version: Version(epoch), value };
    let records = values.into_iter().map(record).collect();
    CatalogCopy::from_records(old.cluster_id(), Epoch(epoch), records)
}

fn group_of_one(id: ReplicaId) -> GroupRecord {
    let replicas = vec![ReplicaRecord { id, role: Role::Voter, quarantined: false }];
    GroupRecord { replicas, desired: vec![id.node()], highest_id: id, pending: None }
}

/// The record of a removed node of which only the number is known.
fn unknown_node(number: NodeNumber) -> Option<NodeRecord> {
    let id = NodeId::parse(&format!("unknown-{number}")).ok()?;
    let info = NodeInfo {
        name: NodeName { id, incarnation: Incarnation(0) },
        peer: "unknown".to_owned(),
        client: String::new(),
        zone: Zone::default(),
        capacity: Capacity::ONE,
    };
    Some(NodeRecord::new(info, NodeState::Left))
}
