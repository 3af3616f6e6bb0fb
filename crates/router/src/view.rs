//! The cluster as a node describes it, in the types of the door. gRPC needs them; over HTTP the node's answer is passed on.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use http::{Method, Request, Uri};
use ringfort_client::{
    ClusterOverview, ClusterTask, EngineTables, Envelope, Gateway, NodeStatus, ReplicaStatus,
    ShardStatus,
};
use ringfort_door::{ClusterReport, refusal_of};
use ringfort_request::{Code, Refusal};
use ringfort_types::request::{
    ClusterSettingsView, ClusterView, NodeView, ReplicaView, ShardView, TablesView, TaskView,
};
use ringfort_types::{
    Epoch, NodeCondition, NodeId, NodeNumber, ReplicaId, ShardId, Term, Token, TokenRange,
};

/// Bounds on the names of states and roles that are kept.
const WORDS_MAX: usize = 256;
const WORD_BYTES_MAX: usize = 64;

type Parsed<T> = Result<T, Box<dyn Error>>;

/// Reads the document of the cluster from any node.
pub(crate) async fn fetch(
    gateway: &Gateway,
    envelope: Envelope<'_>,
    path: &'static str,
) -> Result<ClusterReport, Refusal> {
    let response = gateway.send(envelope, request(Method::GET, path)).await?;
    if !response.status().is_success() {
        return Err(refusal_of(&response));
    }
    parse(response.body()).map_err(|error| {
        Refusal::new(
            Code::Internal,
            format!("a node's description of the cluster is malformed: {error}"),
        )
    })
}

/// A request for a document.
pub(crate) fn request(method: Method, path: &'static str) -> Request<Bytes> {
    let mut request = Request::default();
    (*request.method_mut(), *request.uri_mut()) = (method, Uri::from_static(path));
    request
}

fn parse(document: &[u8]) -> Parsed<ClusterReport> {
    let ClusterOverview { cluster, tasks, settings, mut engines, tables, conditions, .. } =
        serde_json::from_slice(document)?;
    let settings = settings.unwrap_or_default();
    let nodes = cluster.nodes.into_iter().map(|one| node(engines.remove(&one.id), one));
    let view = ClusterView {
        cluster_id: cluster.cluster_id.parse()?,
        epoch: Epoch(cluster.epoch),
        replication_factor: cluster.replication_factor,
        answered_by: NodeId::parse(&cluster.answered_by)?,
        quorum: cluster.quorum,
        nodes: nodes.collect::<Parsed<_>>()?,
        shards: cluster.shards.into_iter().map(shard).collect::<Parsed<_>>()?,
        warnings: cluster.warnings,
        tasks: tasks.into_iter().map(task).collect::<Parsed<_>>()?,
        settings: ClusterSettingsView {
            replication_factor: settings.replication_factor,
            balancer: word(settings.balancer),
            move_bytes_per_second: settings.move_bytes_per_second,
            moves_max: settings.moves_max,
        },
        tables: tables.map(engine_tables),
    };
    let conditions = conditions.into_iter().map(condition).collect::<Parsed<_>>()?;
    Ok(ClusterReport { view, conditions, repair_after_ms: settings.repair_after_ms })
}

fn condition(known: ringfort_client::NodeCondition) -> Parsed<NodeCondition> {
    let mut condition =
        NodeCondition::new(node_name(&known.node)?, word(known.state), known.reason);
    let problems = known.problems.into_iter();
    condition.problems = problems.map(|problem| (word(problem.kind), problem.detail)).collect();
    condition.since_unix_ms = known.since_unix_ms;
    condition.requests_per_second = known.requests_per_second;
    condition.disk_free_bytes = known.disk_free_bytes;
    Ok(condition)
}

/// Parses the id of a node, or the name of one that was removed, such as `b~3`.
fn node_name(text: &str) -> Parsed<NodeId> {
    Ok(match text.split_once('~') {
        Some((id, number)) => NodeId::parse(id)?.removed(NodeNumber(number.parse()?)),
        None => NodeId::parse(text)?,
    })
}

fn node(engine: Option<String>, node: NodeStatus) -> Parsed<NodeView> {
    let NodeStatus { id, state, client, peer, zone, capacity, version, heard_ms, epoch, .. } = node;
    let (id, state) = (NodeId::parse(&id)?, word(state));
    let (engine, epoch) = (engine.unwrap_or_default(), epoch.map(Epoch));
    Ok(NodeView { id, state, client, peer, zone, capacity, version, engine, heard_ms, epoch })
}

fn shard(shard: ShardStatus) -> Parsed<ShardView> {
    let token = |text: &str| u64::from_str_radix(text, 16).map(Token);
    Ok(ShardView {
        shard: ShardId(shard.shard),
        tokens: TokenRange { first: token(&shard.first_token)?, last: token(&shard.last_token)? },
        state: word(shard.state),
        reason: shard.reason,
        replicas: shard.replicas.into_iter().map(replica).collect::<Parsed<_>>()?,
        leader: shard.leader.as_deref().map(NodeId::parse).transpose()?,
        term: shard.term.map(Term),
        keys: shard.keys,
        bytes: shard.bytes,
    })
}

fn replica(replica: ReplicaStatus) -> Parsed<ReplicaView> {
    let ReplicaStatus { id, node, role, reason, commit_lag, apply_lag } = replica;
    let (id, node, role) = (ReplicaId(id), node_name(&node)?, word(role));
    Ok(ReplicaView { id, node, role, reason, commit_lag, apply_lag })
}

fn task(task: ClusterTask) -> Parsed<TaskView> {
    Ok(TaskView {
        kind: word(task.kind),
        node: task.node.as_deref().map(node_name).transpose()?,
        state: word(task.state),
        replicas_done: task.replicas_done,
        replicas_total: task.replicas_total,
        bytes_done: task.bytes_done,
        bytes_total: task.bytes_total,
        remaining_ms: task.remaining_ms,
        cause: task.cause,
        remedy: task.remedy,
    })
}

fn engine_tables(tables: EngineTables) -> TablesView {
    TablesView {
        buffer_bytes: tables.buffer_bytes,
        cache_bytes: tables.cache_bytes,
        cache_hits: tables.cache_hits,
        cache_misses: tables.cache_misses,
        bytes: tables.bytes,
        files: tables.files,
        compactions: tables.compactions,
    }
}

/// Interns the name of a state or a role. A fixed list would hide the names that newer nodes add.
fn word(text: String) -> &'static str {
    static WORDS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut words = WORDS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = words.get(text.as_str()) {
        return known;
    }
    if words.len() == WORDS_MAX || text.len() > WORD_BYTES_MAX {
        return "unknown";
    }
    let word = text.leak();
    words.insert(word);
    word
}
