//! The cluster as this node sees it: the map, and the state of its own replicas.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_api::{
    ClusterReport, ClusterSettingsView, NodeView, ReplicaView, ShardView, TablesView, TaskView,
};
use ringfort_cluster::control::{ClusterMap, MOVES_MAX, MapMember, PeerStatus, Task, TaskState};
use ringfort_listener::clock;
use ringfort_node::host::{EngineStats, LeaderHint, Replica, ReplicaRole, ShardPlacement};
use ringfort_node::{ShardLead, ShardSummary, WorkerView};
use ringfort_request::{Code, Refusal};
use ringfort_types::{
    Epoch, FullDisk, FullMemory, GroupId, Index, Lagging, Monotonic, NodeCondition, NodeNumber,
    ReplicaId, ShardId, Term, token_range_of_shard,
};

use crate::worker::host::Host;

/// The cluster as this node knows it.
pub(crate) async fn cluster(host: &Host) -> Result<ClusterReport, Refusal> {
    let info = &host.shared.info;
    let map = host.shared.map();
    let summaries = summaries(host).await?;
    let held = summaries.into_iter().map(|summary| (summary.shard, summary)).collect();
    let leaders = leaders(host).await?;
    let members = map.clone();
    let mut full = nodes_of_workers(host, |worker| worker.full_nodes()).await?;
    full.extend(host.shared.disk_space.is_full().then_some(info.number));
    let mut without_memory = nodes_of_workers(host, |worker| worker.nodes_without_memory()).await?;
    without_memory.extend(host.shared.memory.figures().is_full.then_some(info.number));
    let (others, led) = host.on_host(0, move |host| known(host, &members)).await?;
    let conditions = conditions(host).await?;
    let is_up = |number| number == info.number || others.get(&number).is_none_or(Other::is_up);
    let mut shards = Vec::with_capacity(map.shards().len());
    for (shard, placement) in (0..).map(ShardId).zip(map.shards()) {
        // A worker may still take an unreachable node for the leader.
        let nothing = ShardLead { shard, hint: LeaderHint::default(), size: None };
        let mut lead = leaders.get(&shard).copied().unwrap_or(nothing);
        lead.hint.leader = lead.hint.leader.filter(|leader| is_up(leader.node()));
        shards.push(shard_view(host, &map, placement, lead, &held));
    }
    let mut warnings = warnings_of_nodes(host, &map, &others, &full);
    let closed = shards.iter().filter(|shard| shard.state == "closed").count();
    if closed > 0 {
        warnings.push(format!(
            "{closed} of {} shards are closed; the state of each shard has the reason. Stop the node, and put back the damaged files from a copy; without one, see `ringfort cluster recover --help`",
            shards.len()
        ));
    }
    let catalog: Vec<_> = map.catalog().voters().collect();
    let damaged = catalog.iter().filter(|voter| voter.quarantined);
    let damaged: Vec<_> = damaged.map(|voter| voter.node.to_string()).collect();
    // Released command lines recognize this warning by its beginning.
    warnings.extend(damaged.iter().map(|node| {
        format!("the catalog's replica on {node} is quarantined until it is replaced, which happens by itself while most of the other replicas run")
    }));
    let full = full.into_iter().filter_map(|number| map.member(number));
    warnings.extend(full.map(|member| FullDisk { node: member.info.name.id.as_str() }.to_string()));
    let without_memory = without_memory.into_iter().filter_map(|number| map.member(number));
    warnings
        .extend(without_memory.map(|of| FullMemory { node: of.info.name.id.as_str() }.to_string()));
    let alive = catalog.iter().filter(|voter| !voter.quarantined && is_up(voter.id.node())).count();
    let quorum = alive * 2 > catalog.len() && led != Some(false);
    let settings = settings(&map);
    let mut report = ClusterReport {
        cluster_id: info.cluster_id.to_string(),
        epoch: map.epoch().0,
        replication_factor: settings.replication_factor,
        answered_by: info.node_id.to_string(),
        quorum: (catalog.len() > 1).then_some(quorum),
        nodes: map.members().map(|member| node_view(host, member, &others, &conditions)).collect(),
        shards,
        warnings,
        tasks: tasks(host, &map).await?,
        settings,
        conditions: conditions.into_iter().map(Into::into).collect(),
        engines: map.members().filter_map(|member| engine(host, member, &others)).collect(),
        tables: tables(host).await?,
        catalog_quarantined_on: Some(damaged),
        ..ClusterReport::default()
    };
    super::zones::add_to(host, &map, &mut report).await?;
    crate::backups::record::add_to(host, &mut report).await?;
    report.quota_warnings = crate::quotas::view::warnings(host, &report).await?;
    report.mirror = host.shared.mirror.status();
    report.warnings.extend(report.mirror.iter().filter_map(|mirror| mirror.problem.clone()));
    Ok(report.with_counts())
}

pub(crate) fn settings(map: &ClusterMap) -> ClusterSettingsView {
    let balancer = map.settings().balancer;
    ClusterSettingsView {
        replication_factor: u32::try_from(map.settings().replication_factor.get())
            .unwrap_or(u32::MAX),
        balancer: if balancer.is_paused { "paused" } else { "on" }.to_owned(),
        move_bytes_per_second: balancer.bytes_per_second,
        moves_max: match balancer.moves_max {
            0 => u32::try_from(MOVES_MAX).unwrap_or(u32::MAX),
            moves => moves,
        },
        repair_after_ms: balancer.repair_after().unwrap_or_default().as_millis().try_into().ok(),
        leader_zones: map.sites().leader_zones.iter().map(|zone| zone.0.to_string()).collect(),
        heartbeat_ms: map.timing().heartbeat.as_millis().try_into().ok(),
        election_timeout_ms: map.timing().election_timeout.as_millis().try_into().ok(),
    }
}

/// Figures of this node's engine, if it has tables on disk.
async fn tables(host: &Host) -> Result<Option<TablesView>, Refusal> {
    let Some(tables) = &host.shared.info.tables else { return Ok(None) };
    let shared = tables.stats();
    let mut view = TablesView {
        cache_bytes: shared.cache_bytes,
        cache_hits: shared.cache_hits,
        cache_misses: shared.cache_misses,
        compactions: shared.compactions,
        files: vec![0; EngineStats::default().tables.levels.len()],
        ..TablesView::default()
    };
    for number in 0..host.shared.workers.len() {
        let stats = host.on_worker(number, |worker| worker.engine_stats()).await?;
        view.buffer_bytes += stats.buffer_bytes;
        view.cache_bytes += stats.cache_bytes;
        view.bytes += stats.tables.bytes;
        for (files, more) in view.files.iter_mut().zip(stats.tables.levels) {
            *files += u64::from(more);
        }
    }
    Ok(Some(view))
}

/// What the cluster is doing with its nodes.
pub(crate) async fn tasks(host: &Host, map: &ClusterMap) -> Result<Vec<TaskView>, Refusal> {
    let tasks = host.on_host(0, |host| {
        host.with_driver(|driver| {
            driver.member().map(|member| member.tasks(clock::now()).to_vec()).unwrap_or_default()
        })
    });
    let view = |task: Task| TaskView {
        kind: task.kind.as_str().to_owned(),
        node: task.node.and_then(|number| map.name_of(number)).map(|id| id.to_string()),
        state: task.state.as_str().to_owned(),
        replicas_done: task.replicas_done,
        replicas_total: task.replicas_total,
        bytes_done: task.bytes_done,
        bytes_total: task.bytes_total,
        remaining_ms: task
            .remaining
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        cause: task.cause,
        remedy: task.remedy,
    };
    // The list may be a moment older than the map.
    let is_over = |task: &Task| {
        let is_member = task.node.is_none_or(|number| map.member(number).is_some());
        task.state == TaskState::Done && !is_member
    };
    Ok(tasks.await?.into_iter().filter(|task| !is_over(task)).map(view).collect())
}

/// The condition of each member, and of the latest nodes that have left.
pub(crate) async fn conditions(host: &Host) -> Result<Vec<NodeCondition>, Refusal> {
    let look = |host: &Host| {
        let is_connected = |node| host.peers.is_up(node) != Some(false);
        host.with_driver(|driver| Some(driver.member()?.conditions(clock::now(), is_connected)))
    };
    Ok(host.on_host(0, look).await?.unwrap_or_default())
}

/// What this node knows of another one.
struct Other {
    /// Whether the link to it is up; `None`: none was tried yet.
    link: Option<bool>,
    /// Milliseconds since its last frame. It sends at least one every second.
    heard_ms: Option<u64>,
    epoch: Option<Epoch>,
    version: String,
    engine: String,
    evicts: Option<bool>,
    /// Its own warnings.
    warnings: Vec<String>,
}

impl Other {
    fn is_up(&self) -> bool {
        self.link != Some(false)
    }
}

/// The state of the other nodes of a map, and whether this node's replica of the catalog, if it has one, knows a leader.
fn known(host: &Host, map: &ClusterMap) -> (BTreeMap<NodeNumber, Other>, Option<bool>) {
    let now = clock::now();
    let of = |number| {
        let said = peer_status(host, number);
        let heard = heard(host, number).map(|at| now.since(at).as_millis());
        let other = Other {
            link: host.peers.is_up(number),
            heard_ms: heard.map(|millis| u64::try_from(millis).unwrap_or(u64::MAX)),
            epoch: said.as_ref().map(|said| said.epoch),
            version: said.as_ref().map(|said| said.version.clone()).unwrap_or_default(),
            engine: host.with_driver(|driver| {
                driver
                    .member()
                    .map(|member| member.engine_of(number).to_owned())
                    .unwrap_or_default()
            }),
            evicts: host.with_worker(|worker| worker.peer_evicts(number)),
            warnings: said.map(|said| said.warnings).unwrap_or_default(),
        };
        (number, other)
    };
    let own = host.shared.info.number;
    let others = map.members().map(|member| member.number).filter(|number| *number != own);
    let catalog = host.with_worker(|worker| worker.group_status(GroupId::CATALOG));
    (others.map(of).collect(), catalog.map(|status| status.leader.is_some()))
}

/// What another node last said about itself.
fn peer_status(host: &Host, node: NodeNumber) -> Option<PeerStatus> {
    host.with_driver(|driver| driver.member()?.peer_status(node).cloned())
}

/// When the latest frame of another node arrived.
fn heard(host: &Host, node: NodeNumber) -> Option<Monotonic> {
    host.with_driver(|driver| driver.member()?.heard(node))
}

/// The warnings of all reachable nodes: the same lines from whichever node answers.
fn warnings_of_nodes(
    host: &Host,
    map: &ClusterMap,
    others: &BTreeMap<NodeNumber, Other>,
    full: &BTreeSet<NodeNumber>,
) -> Vec<String> {
    let own = host.shared.warnings();
    let (mut warnings, mut lagging) = (Vec::new(), BTreeSet::new());
    for member in map.members() {
        let lines = match others.get(&member.number) {
            None => &own[..],
            Some(other) if other.is_up() => &other.warnings,
            Some(_) => &[],
        };
        for line in lines {
            match Lagging::parse(line) {
                Some(Lagging { node, .. }) => drop(lagging.insert(node)),
                None => warnings.push(format!("{}: {line}", member.info.name.id)),
            }
        }
    }
    // All leaders name a lagging node, also while it is down or full. Then it waits for no snapshot, and the cause is shown instead.
    let up = map.members().filter(|member| others.get(&member.number).is_none_or(Other::is_up));
    let up = up.filter(|member| !full.contains(&member.number));
    let lagging = up.map(|member| member.info.name.id.as_str()).filter(|id| lagging.contains(id));
    warnings.extend(lagging.map(|id| Lagging::new(id).to_string()));
    warnings
}

fn node_view(
    host: &Host,
    member: &MapMember,
    others: &BTreeMap<NodeNumber, Other>,
    conditions: &[NodeCondition],
) -> NodeView {
    let other = others.get(&member.number);
    debug_assert_eq!(other.is_none(), member.number == host.shared.info.number);
    let condition = conditions.iter().find(|condition| condition.node == member.info.name.id);
    // The conditions are a moment newer than the map.
    let state = condition.map_or("left", |condition| condition.state);
    let own_epoch = || Some(host.shared.map().epoch());
    let own_version = || crate::VERSION.to_owned();
    NodeView {
        id: member.info.name.id.to_string(),
        state: state.to_owned(),
        client: member.info.client.clone(),
        peer: member.info.peer.clone(),
        zone: member.info.zone.0.to_string(),
        capacity: f64::from(member.info.capacity.hundredths()) / 100.0,
        version: other.map_or_else(own_version, |other| other.version.clone()),
        heard_ms: other.and_then(|other| other.heard_ms),
        epoch: other.map_or_else(own_epoch, |other| other.epoch).map(|epoch| epoch.0),
        evicts: other.map_or(Some(host.shared.info.evicts), |other| other.evicts),
        ..NodeView::default()
    }
}

/// The id of a node with its storage engine, if that is known.
fn engine(
    host: &Host,
    member: &MapMember,
    others: &BTreeMap<NodeNumber, Other>,
) -> Option<(String, String)> {
    let other = others.get(&member.number);
    let engine = other.map_or(host.shared.info.engine.name(), |other| &other.engine);
    (!engine.is_empty()).then(|| (member.info.name.id.to_string(), engine.to_owned()))
}

fn shard_view(
    host: &Host,
    map: &ClusterMap,
    placement: &ShardPlacement,
    ShardLead { shard, hint, size }: ShardLead,
    held: &BTreeMap<ShardId, ShardSummary>,
) -> ShardView {
    let leader = hint.leader;
    let summary = held.get(&shard);
    let closed = summary.and_then(|summary| summary.closed.clone());
    let raft = summary.and_then(|summary| summary.status.as_ref()).map(|status| &status.raft);
    let alone = placement.replicas().len() == 1;
    let state = match (&closed, leader) {
        (Some(_), _) if alone => "closed",
        (_, Some(_)) => "serving",
        (_, None) => "no_leader",
    };
    let node_of =
        |id: ReplicaId| map.member(id.node()).map(|member| member.info.name.id.to_string());
    let behind = |index: Index, commit: Index| commit.0.saturating_sub(index.0);
    let replica = |replica: &Replica| {
        let is_here = summary.is_some_and(|summary| summary.replica == replica.id);
        let here = raft.filter(|_| is_here);
        let peer = raft.and_then(|raft| raft.peers.iter().find(|peer| peer.id == replica.id));
        let commit_lag = match (here, peer, raft) {
            (Some(raft), _, _) => Some(behind(raft.durable, raft.commit)),
            (None, Some(peer), Some(raft)) => Some(behind(peer.matched, raft.commit)),
            _ => None,
        };
        let quarantined = replica.quarantined || (is_here && closed.is_some() && !alone);
        ReplicaView {
            id: replica.id.0,
            node: replica.node.to_string(),
            role: match replica.role {
                _ if is_here && closed.is_some() && alone => "closed",
                _ if quarantined => "quarantined",
                _ if leader == Some(replica.id) => "leader",
                ReplicaRole::Voter => "follower",
                ReplicaRole::Learner { .. } => "learner",
            }
            .to_owned(),
            reason: closed.clone().filter(|_| is_here).unwrap_or_default(),
            commit_lag,
            apply_lag: here.map(|raft| behind(raft.applied, raft.commit)),
        }
    };
    let tokens = token_range_of_shard(shard, host.shared.shards);
    let term = raft.map(|raft| raft.term).or(Some(hint.term).filter(|term| *term > Term(0)));
    ShardView {
        shard: shard.0,
        first_token: tokens.first,
        last_token: tokens.last,
        state: state.to_owned(),
        term: term.map(|term| term.0),
        reason: closed.clone().filter(|_| alone).unwrap_or_default(),
        replicas: placement.replicas().iter().map(replica).collect(),
        leader: leader.and_then(node_of),
        keys: size.map(|size| size.keys),
        bytes: size.map(|size| size.bytes),
        ..ShardView::default()
    }
}

/// The nodes that some worker names.
async fn nodes_of_workers(
    host: &Host,
    named: fn(WorkerView<'_>) -> Vec<NodeNumber>,
) -> Result<BTreeSet<NodeNumber>, Refusal> {
    let mut all = BTreeSet::new();
    for number in 0..host.shared.workers.len() {
        all.extend(host.on_worker(number, named).await?);
    }
    Ok(all)
}

/// The leader and the size of each shard, as far as this node knows.
async fn leaders(host: &Host) -> Result<BTreeMap<ShardId, ShardLead>, Refusal> {
    let mut all = BTreeMap::new();
    for number in 0..host.shared.workers.len() {
        let leads = host.on_worker(number, |worker| worker.leaders(clock::now())).await?;
        all.extend(leads.into_iter().map(|lead| (lead.shard, lead)));
    }
    Ok(all)
}

/// Every shard of every worker.
pub(crate) async fn summaries(host: &Host) -> Result<Vec<ShardSummary>, Refusal> {
    let mut all = Vec::new();
    for number in 0..host.shared.workers.len() {
        all.extend(host.on_worker(number, |worker| worker.shards()).await?);
    }
    Ok(all)
}

/// Why a node that has a cluster forms no other.
pub(crate) fn refuse_init(host: &Host) -> Refusal {
    let cluster = host.shared.info.cluster_id;
    let detail = format!("the cluster {cluster} is formed already, and this node belongs to it");
    Refusal::not_applied(Code::Conflict, detail)
}
