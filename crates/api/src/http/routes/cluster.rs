//! `/v1/cluster…`: what the cluster looks like. `change` has the requests that change it.

use http::StatusCode;
use ringfort_request::status::{NodesDocument, Standing};
use ringfort_request::{Code, Refusal};
use ringfort_status::{ClusterReport, ShardView, hexadecimal};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::{Key, NamespaceId, NodeId, Version};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::route::Route;
use crate::Administration;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::query;
use crate::http::request::query::Query;
use crate::http::response::body::Body;
use crate::http::response::json;
use crate::http::response::reply::{Content, Reply};
use crate::rules::cluster::{parse_node, shard_in};
use crate::rules::operation::refuse_key;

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
    let view = backend.cluster(&context).await?;
    let document = match (route, key) {
        (Route::Nodes, _) => render(&NodesDocument { epoch: view.epoch, nodes: view.nodes }),
        (Route::Shards, _) => return Ok(tagged(shards_document(&view, node.as_ref())?, head)),
        (Route::Settings, _) => render(&view.settings),
        (Route::Map, _) => return Ok(tagged(render(&map_document(&view)), head)),
        (Route::WhereIs, Some(key)) => route_document(backend, &view, &key, base64)?,
        _ => render(&view),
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
struct ShardsDocument<'a> {
    epoch: u64,
    shards: Vec<&'a ShardView>,
}

/// What a client routes by, and nothing that changes while that does not: no counts, no lags, no ages.
#[derive(Serialize)]
struct MapDocument<'a> {
    cluster_id: &'a str,
    epoch: u64,
    nodes: Vec<MapNode<'a>>,
    shards: Vec<MapShard<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirror: Option<Standing>,
}

#[derive(Serialize)]
struct MapNode<'a> {
    id: &'a str,
    client: &'a str,
    /// Only in a cluster of several zones.
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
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

fn map_document(view: &ClusterReport) -> MapDocument<'_> {
    let has_zones = view.nodes.windows(2).any(|pair| pair[0].zone != pair[1].zone);
    let nodes = view.nodes.iter().map(|node| MapNode {
        id: &node.id,
        client: &node.client,
        zone: has_zones.then_some(&node.zone),
    });
    MapDocument {
        cluster_id: &view.cluster_id,
        epoch: view.epoch,
        nodes: nodes.collect(),
        shards: view.shards.iter().map(map_shard).collect(),
        mirror: view.mirror.as_ref().map(|of| Standing {
            peer_cluster_id: of.peer_cluster_id.clone(),
            serving_generation: if of.state == "serving" { of.generation } else { 0 },
        }),
    }
}

fn map_shard(shard: &ShardView) -> MapShard<'_> {
    let replicas = shard.replicas.iter().map(|replica| MapReplica {
        id: replica.id,
        node: &replica.node,
        role: replica.role.as_str(),
    });
    MapShard {
        shard: shard.shard,
        leader: shard.leader.as_deref(),
        term: shard.term,
        replicas: replicas.collect(),
    }
}

fn shards_document(view: &ClusterReport, node: Option<&NodeId>) -> Result<Vec<u8>, Refusal> {
    let node = node.map(NodeId::as_str);
    if let Some(node) = node.filter(|node| view.nodes.iter().all(|known| known.id != *node)) {
        let shown = query::shown(node.as_bytes());
        let detail = format!("the query parameter node is not a node of this cluster: {shown}");
        return Err(Refusal::new(Code::InvalidArgument, detail));
    }
    let is_asked = |shard: &&ShardView| {
        node.is_none_or(|node| shard.replicas.iter().any(|replica| replica.node == node))
    };
    let shards = view.shards.iter().filter(is_asked).collect();
    Ok(render(&ShardsDocument { epoch: view.epoch, shards }))
}

/// `{"epoch":…,"key":…,"token":…, and the members of the shard}`.
fn route_document<B: Administration>(
    backend: &B,
    view: &ClusterReport,
    key: &Key,
    base64: bool,
) -> Result<Vec<u8>, Refusal> {
    let shard = shard_in(view, backend.shard_of(key))?;
    let mut document = b"{\"epoch\":".to_vec();
    json::write_number(&mut document, view.epoch);
    document.push(b',');
    json::write_bytes(&mut document, "key", key.to_bytes(), base64);
    document.extend_from_slice(b",\"token\":");
    json::write_text(&mut document, &hexadecimal::text(key.token(NamespaceId(0))));
    document.push(b',');
    let members = render(shard);
    document.extend_from_slice(members.strip_prefix(b"{").unwrap_or(&members));
    Ok(document)
}

/// Serialization cannot fail: maps have text keys, and numbers are finite.
pub(crate) fn render(document: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(document).unwrap_or_default()
}
