//! `/v1/cluster…`: what the cluster looks like. `change` has the requests that change it.

use std::collections::BTreeMap;

use http::StatusCode;
use ringfort_request::{Code, Refusal};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::request::{
    ClusterSettingsView, ClusterView, NodeView, ReplicaView, ShardView, TablesView, TaskView,
};
use ringfort_types::{FeatureLevel, Key, NamespaceId, NodeId, Version};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::body::Body;
use super::call::Call;
use super::condition::ConditionDocument;
use super::head::Head;
use super::query::Query;
use super::reply::{Content, Reply};
use super::route::Route;
use super::{json, query};
use crate::rules::cluster::{parse_node, shard_in};
use crate::rules::operation::refuse_key;
use crate::{Administration, ClusterReport, RecoveryView, UpgradeView};

/// Answers a request that reads about the cluster.
pub(crate) async fn read<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    route: Route<'_>,
    query: &Query,
    head: &Head<'_>,
) -> Result<Reply, Refusal> {
    let key = match route {
        Route::WhereIs => Some(key_of(query)?),
        _ => None,
    };
    let base64 = query.base64()?;
    let node = query.text("node")?.map(parse_node).transpose()?;
    let context = call.hand_over(backend, head).await?;
    let ClusterReport { view, conditions, repair_after_ms } = backend.cluster(&context).await?;
    let settings = SettingsDocument::new(&view.settings, repair_after_ms);
    let document = match (route, key) {
        (Route::Nodes, _) => render(&NodesDocument { epoch: view.epoch.0, nodes: nodes(&view) }),
        (Route::Shards, _) => return Ok(tagged(shards_document(&view, node.as_ref())?, head)),
        (Route::Settings, _) => render(&settings),
        (Route::Map, _) => return Ok(tagged(render(&map_document(&view)), head)),
        (Route::WhereIs, Some(key)) => route_document(backend, &view, &key, base64)?,
        _ => render(&ClusterDocument {
            cluster_id: view.cluster_id.to_string(),
            epoch: view.epoch.0,
            replication_factor: view.replication_factor,
            answered_by: view.answered_by.as_str(),
            quorum: view.quorum,
            nodes: nodes(&view),
            shards: shards(&view, None),
            warnings: &view.warnings,
            tasks: view.tasks.iter().map(TaskDocument::from).collect(),
            settings,
            conditions: conditions.iter().map(Into::into).collect(),
            engines: view.nodes.iter().filter_map(engine).collect(),
            tables: view.tables.as_ref().map(Into::into),
            recoveries: backend.recoveries().await?.iter().map(Into::into).collect(),
            upgrade: backend.upgrade().await?.map(Into::into),
        }),
    };
    Ok(Reply::json(document))
}

/// A document with an entity tag of its content, or 304 if the client has it.
fn tagged(document: Vec<u8>, head: &Head<'_>) -> Reply {
    tagged_as(document, head, Reply::json)
}

/// The same for a document of any type.
pub(crate) fn tagged_as<D: AsRef<[u8]>>(
    document: D,
    head: &Head<'_>,
    whole: fn(D) -> Reply,
) -> Reply {
    let tag = tag_of(document.as_ref());
    let is_known = head.if_none_match().is_some_and(|tags| tags.matches(tag));
    let reply = if is_known {
        Reply { status: StatusCode::NOT_MODIFIED, ..Reply::new(Content::None, Body::Empty) }
    } else {
        whole(document)
    };
    Reply { etag: Some(tag), ..reply }
}

/// A number as a version is one, so that tags of documents and of keys are written and read in one way: most of the bits of
/// XXH3, and never 0.
fn tag_of(document: &[u8]) -> Version {
    Version(xxh3_64(document) % VERSION_MAX + 1)
}

fn key_of(query: &Query) -> Result<Key, Refusal> {
    let Some(bytes) = query.bytes("key") else {
        let detail = "the query parameter key is missing";
        return Err(Refusal::new(Code::InvalidArgument, detail));
    };
    Key::new(bytes.clone()).map_err(|error| refuse_key(&error))
}

#[derive(Serialize)]
struct ClusterDocument<'a> {
    cluster_id: String,
    epoch: u64,
    replication_factor: u32,
    answered_by: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    quorum: Option<bool>,
    nodes: Vec<NodeDocument<'a>>,
    shards: Vec<ShardDocument<'a>>,
    warnings: &'a [String],
    tasks: Vec<TaskDocument<'a>>,
    settings: SettingsDocument<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conditions: Vec<ConditionDocument<'a>>,
    engines: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tables: Option<TablesDocument<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    recoveries: Vec<RecoveryDocument>,
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<UpgradeDocument>,
}

#[derive(Serialize)]
struct UpgradeDocument {
    feature_level: u8,
    newest_feature_level: u8,
    held_by: Vec<String>,
    waits_for: Vec<String>,
}

impl From<UpgradeView> for UpgradeDocument {
    fn from(upgrade: UpgradeView) -> Self {
        Self {
            feature_level: upgrade.level.0,
            newest_feature_level: FeatureLevel::NEWEST.0,
            held_by: upgrade.held_by.iter().map(NodeId::to_string).collect(),
            waits_for: upgrade.waits_for.iter().map(NodeId::to_string).collect(),
        }
    }
}

#[derive(Serialize)]
struct RecoveryDocument {
    number: u32,
    unix_seconds: u64,
    survivors: Vec<String>,
    lost_nodes: Vec<String>,
    rebuilt_shards: Vec<u32>,
    emptied_shards: Vec<u32>,
}

impl From<&RecoveryView> for RecoveryDocument {
    fn from(recovery: &RecoveryView) -> Self {
        Self {
            number: recovery.number,
            unix_seconds: recovery.unix_seconds,
            survivors: recovery.survivors.iter().map(NodeId::to_string).collect(),
            lost_nodes: recovery.lost.iter().map(NodeId::to_string).collect(),
            rebuilt_shards: recovery.rebuilt.iter().map(|shard| shard.0).collect(),
            emptied_shards: recovery.emptied.iter().map(|shard| shard.0).collect(),
        }
    }
}

/// Figures of the engine of the node that answers.
#[derive(Serialize)]
struct TablesDocument<'a> {
    buffer_bytes: u64,
    cache_bytes: u64,
    cache_hits: u64,
    cache_misses: u64,
    bytes: u64,
    files: &'a [u64],
    compactions: u64,
}

impl<'a> From<&'a TablesView> for TablesDocument<'a> {
    fn from(tables: &'a TablesView) -> Self {
        Self {
            buffer_bytes: tables.buffer_bytes,
            cache_bytes: tables.cache_bytes,
            cache_hits: tables.cache_hits,
            cache_misses: tables.cache_misses,
            bytes: tables.bytes,
            files: &tables.files,
            compactions: tables.compactions,
        }
    }
}

#[derive(Serialize)]
struct TaskDocument<'a> {
    kind: &'a str,
    node: Option<&'a str>,
    state: &'a str,
    replicas_done: u32,
    replicas_total: u32,
    bytes_done: u64,
    bytes_total: u64,
    remaining_ms: Option<u64>,
    cause: &'a str,
    remedy: &'a str,
}

impl<'a> From<&'a TaskView> for TaskDocument<'a> {
    fn from(task: &'a TaskView) -> Self {
        Self {
            kind: task.kind,
            node: task.node.as_ref().map(NodeId::as_str),
            state: task.state,
            replicas_done: task.replicas_done,
            replicas_total: task.replicas_total,
            bytes_done: task.bytes_done,
            bytes_total: task.bytes_total,
            remaining_ms: task.remaining_ms,
            cause: &task.cause,
            remedy: &task.remedy,
        }
    }
}

#[derive(Serialize)]
pub(crate) struct SettingsDocument<'a> {
    replication_factor: u32,
    balancer: &'a str,
    move_bytes_per_second: u64,
    moves_max: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    repair_after_ms: Option<u64>,
}

impl<'a> SettingsDocument<'a> {
    pub(crate) fn new(settings: &'a ClusterSettingsView, repair_after_ms: Option<u64>) -> Self {
        Self {
            replication_factor: settings.replication_factor,
            balancer: settings.balancer,
            move_bytes_per_second: settings.move_bytes_per_second,
            moves_max: settings.moves_max,
            repair_after_ms,
        }
    }
}

#[derive(Serialize)]
struct NodesDocument<'a> {
    epoch: u64,
    nodes: Vec<NodeDocument<'a>>,
}

#[derive(Serialize)]
struct ShardsDocument<'a> {
    epoch: u64,
    shards: Vec<ShardDocument<'a>>,
}

/// What a client routes by, and nothing that changes while that does not: no counts, no lags, no ages.
#[derive(Serialize)]
struct MapDocument<'a> {
    cluster_id: String,
    epoch: u64,
    nodes: Vec<MapNode<'a>>,
    shards: Vec<MapShard<'a>>,
}

#[derive(Serialize)]
struct MapNode<'a> {
    id: &'a str,
    client: &'a str,
}

#[derive(Serialize)]
struct MapShard<'a> {
    shard: u32,
    leader: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    replicas: Vec<MapReplica<'a>>,
}

#[derive(Serialize)]
struct MapReplica<'a> {
    id: u64,
    node: &'a str,
    role: &'a str,
}

#[derive(Serialize)]
struct NodeDocument<'a> {
    id: &'a str,
    state: &'a str,
    client: &'a str,
    peer: &'a str,
    zone: &'a str,
    capacity: f64,
    version: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    heard_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
    /// Its replicas, and those that lead.
    replicas: usize,
    leaders: usize,
}

#[derive(Serialize)]
struct ShardDocument<'a> {
    shard: u32,
    first_token: String,
    last_token: String,
    state: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    leader: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    under_replicated: bool,
    replicas: Vec<ReplicaDocument<'a>>,
    keys: Option<u64>,
    bytes: Option<u64>,
}

#[derive(Serialize)]
struct ReplicaDocument<'a> {
    id: u64,
    node: &'a str,
    role: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    commit_lag: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    apply_lag: Option<u64>,
}

fn map_document(view: &ClusterView) -> MapDocument<'_> {
    MapDocument {
        cluster_id: view.cluster_id.to_string(),
        epoch: view.epoch.0,
        nodes: view
            .nodes
            .iter()
            .map(|node| MapNode { id: node.id.as_str(), client: &node.client })
            .collect(),
        shards: view.shards.iter().map(map_shard).collect(),
    }
}

fn map_shard(shard: &ShardView) -> MapShard<'_> {
    let replicas = shard.replicas.iter().map(|replica| MapReplica {
        id: replica.id.0,
        node: replica.node.as_str(),
        role: replica.role,
    });
    MapShard {
        shard: shard.shard.0,
        leader: shard.leader.as_ref().map(NodeId::as_str),
        term: shard.term.map(|term| term.0),
        replicas: replicas.collect(),
    }
}

fn nodes(view: &ClusterView) -> Vec<NodeDocument<'_>> {
    view.nodes.iter().map(|node| node_document(view, node)).collect()
}

/// The name of a node with its storage engine, if that is known.
fn engine(node: &NodeView) -> Option<(&str, &str)> {
    (!node.engine.is_empty()).then_some((node.id.as_str(), &node.engine))
}

fn node_document<'a>(view: &ClusterView, node: &'a NodeView) -> NodeDocument<'a> {
    let replicas = view.shards.iter().flat_map(|shard| &shard.replicas);
    let leads = |shard: &&ShardView| shard.leader.as_ref() == Some(&node.id);
    NodeDocument {
        id: node.id.as_str(),
        state: node.state,
        client: &node.client,
        peer: &node.peer,
        zone: &node.zone,
        capacity: node.capacity,
        version: &node.version,
        heard_ms: node.heard_ms,
        epoch: node.epoch.map(|epoch| epoch.0),
        replicas: replicas.filter(|replica| replica.node == node.id).count(),
        leaders: view.shards.iter().filter(leads).count(),
    }
}

fn replica_document(replica: &ReplicaView) -> ReplicaDocument<'_> {
    ReplicaDocument {
        id: replica.id.0,
        node: replica.node.as_str(),
        role: replica.role,
        reason: &replica.reason,
        commit_lag: replica.commit_lag,
        apply_lag: replica.apply_lag,
    }
}

fn shards<'a>(view: &'a ClusterView, node: Option<&NodeId>) -> Vec<ShardDocument<'a>> {
    let is_asked = |shard: &&ShardView| {
        node.is_none_or(|node| shard.replicas.iter().any(|replica| replica.node == *node))
    };
    view.shards.iter().filter(is_asked).map(|shard| shard_document(view, shard)).collect()
}

fn shard_document<'a>(view: &ClusterView, shard: &'a ShardView) -> ShardDocument<'a> {
    ShardDocument {
        shard: shard.shard.0,
        first_token: token(shard.tokens.first),
        last_token: token(shard.tokens.last),
        state: shard.state,
        reason: &shard.reason,
        leader: shard.leader.as_ref().map(NodeId::as_str),
        term: shard.term.map(|term| term.0),
        under_replicated: view.is_under_replicated(shard),
        replicas: shard.replicas.iter().map(replica_document).collect(),
        keys: shard.keys,
        bytes: shard.bytes,
    }
}

fn token(token: ringfort_types::Token) -> String {
    format!("{:016x}", token.0)
}

fn shards_document(view: &ClusterView, node: Option<&NodeId>) -> Result<Vec<u8>, Refusal> {
    if let Some(node) = node.filter(|node| view.nodes.iter().all(|known| known.id != **node)) {
        let shown = query::shown(node.as_str().as_bytes());
        let detail = format!("the query parameter node is not a node of this cluster: {shown}");
        return Err(Refusal::new(Code::InvalidArgument, detail));
    }
    Ok(render(&ShardsDocument { epoch: view.epoch.0, shards: shards(view, node) }))
}

/// `{"epoch":…,"key":…,"token":…, and the members of the shard}`.
fn route_document<B: Administration>(
    backend: &B,
    view: &ClusterView,
    key: &Key,
    base64: bool,
) -> Result<Vec<u8>, Refusal> {
    let shard = shard_in(view, backend.shard_of(key))?;
    let mut document = b"{\"epoch\":".to_vec();
    json::write_number(&mut document, view.epoch.0);
    document.push(b',');
    json::write_bytes(&mut document, "key", key.to_bytes(), base64);
    document.extend_from_slice(b",\"token\":");
    json::write_text(&mut document, &token(key.token(NamespaceId(0))));
    document.push(b',');
    let members = render(&shard_document(view, shard));
    document.extend_from_slice(members.strip_prefix(b"{").unwrap_or(&members));
    Ok(document)
}

/// Serialization cannot fail: maps have text keys, and numbers are finite.
pub(crate) fn render(document: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(document).unwrap_or_default()
}
