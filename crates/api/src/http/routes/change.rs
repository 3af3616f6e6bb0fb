//! Changes of a cluster: forming it, draining and removing nodes, and its settings.
//!
//! With `?dry_run=true` a change is checked as usual, and the answer says what it would do.

use http::{HeaderValue, Method, StatusCode};
use ringfort_request::status::{ChangeDocument, Formed};
use ringfort_request::{
    ChangeOptions, ClusterChange, ClusterSettingsChange, Refusal, SettingsUpdate,
};
use ringfort_status::ClusterSettingsView;
use ringfort_types::request::ReadsBy;
use ringfort_types::{NodeId, Outcome};
use serde::Serialize;

use super::cluster::render;
use crate::Administration;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::member::Member;
use crate::http::request::object::Object;
use crate::http::request::query::Query;
use crate::http::request::upload::Arriving;
use crate::http::request::{json_body, percent};
use crate::http::response::reply::Reply;
use crate::rules::admission::Limit;
use crate::rules::cluster::{change_settings, execute, parse_node};
use crate::rules::outcome::invalid;

/// The maximum size of a body. All settings take less than half of it.
const BODY_BYTES_MAX: usize = 1024;

/// Serves a request that drains a node, ends its drain, or removes it. `raw_node` is the node as written in the path.
pub(crate) async fn node<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    raw_node: &str,
    is_drain: bool,
    query: &Query,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    let options = options_of(query)?;
    let node = node_of(raw_node)?;
    if call.parts.method == Method::POST {
        json_body::expect_empty(backend, head, body, call.deadline(head)).await?;
    } else {
        body.expect_none(backend, call.deadline(head)).await?;
    }
    let watch = match is_drain {
        true => format!("/v1/cluster/shards?node={node}"),
        false => "/v1/cluster/nodes".to_owned(),
    };
    let change = match (is_drain, &call.parts.method) {
        (true, &Method::POST) => ClusterChange::Drain { node },
        (true, _) => ClusterChange::CancelDrain { node },
        (false, _) => ClusterChange::Remove { node },
    };
    let context = call.hand_over(backend, head).await?;
    let outcome = execute(backend, &call.access, &context, change, options).await?;
    let watch = (!options.dry_run).then_some(watch);
    let document = render(&ChangeDocument { watch: watch.clone(), ..(&outcome).into() });
    let Some(watch) = watch else {
        return Ok(Reply::json(document));
    };
    Ok(Reply {
        status: StatusCode::ACCEPTED,
        // All characters of a node id are valid in a header.
        location: HeaderValue::from_str(&watch).ok(),
        ..Reply::json(document)
    })
}

/// Serves a request that changes settings. The answer has all settings as they are after the change.
pub(crate) async fn settings<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    query: &Query,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    let options = options_of(query)?;
    let change = read_settings(backend, call, head, body).await?;
    let context = call.hand_over(backend, head).await?;
    // Read first: if this fails, nothing has been changed.
    let before = backend
        .cluster(&context)
        .await
        .map_err(|refusal| Refusal { outcome: Some(Outcome::NotApplied), ..refusal })?;
    let outcome = change_settings(backend, &call.access, &context, change.clone(), options).await?;
    if options.dry_run {
        return Ok(Reply::json(render(&ChangeDocument::from(&outcome))));
    }
    // A later change must not show in this answer.
    let settings = changed(before.settings, &change);
    Ok(Reply::json(render(&ChangedSettings { settings, change: (&outcome).into() })))
}

/// Serves a request to form a cluster.
pub(crate) async fn init<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    json_body::expect_empty(backend, head, body, call.deadline(head)).await?;
    let context = call.hand_over(backend, head).await?;
    let attempt = call.access.audit("form the cluster".to_owned());
    let cluster_id = attempt.end(backend.init_cluster(&context).await)?;
    Ok(Reply::json(render(&Formed { cluster_id: cluster_id.to_string() })))
}

#[derive(Serialize)]
struct ChangedSettings {
    #[serde(flatten)]
    settings: ClusterSettingsView,
    #[serde(flatten)]
    change: ChangeDocument,
}

fn changed(before: ClusterSettingsView, update: &SettingsUpdate) -> ClusterSettingsView {
    let change = &update.placement;
    let balancer = change.balancer_paused.map(|paused| if paused { "paused" } else { "on" });
    ClusterSettingsView {
        replication_factor: change.replication_factor.unwrap_or(before.replication_factor),
        balancer: balancer.map_or(before.balancer, str::to_owned),
        move_bytes_per_second: change.move_bytes_per_second.unwrap_or(before.move_bytes_per_second),
        moves_max: change.moves_max.unwrap_or(before.moves_max),
        repair_after_ms: update.repair_after_ms.or(before.repair_after_ms),
        leader_zones: update.leader_zones.clone().unwrap_or(before.leader_zones),
        heartbeat_ms: update.heartbeat_ms.or(before.heartbeat_ms),
        election_timeout_ms: update.election_timeout_ms.or(before.election_timeout_ms),
        reads: update.reads.map(|reads| reads.as_str().to_owned()).or(before.reads),
    }
}

pub(crate) fn is_dry_run(query: &Query) -> Result<bool, Refusal> {
    query.flag("dry_run")
}

pub(crate) fn options_of(query: &Query) -> Result<ChangeOptions, Refusal> {
    Ok(ChangeOptions::from(is_dry_run(query)?).accepting_zone_risk(query.flag("accept_zone_risk")?))
}

pub(crate) fn node_of(raw: &str) -> Result<NodeId, Refusal> {
    let decoded = percent::decode(raw)
        .map_err(|_| invalid("the node id in the path has a % without two hexadecimal digits"))?;
    parse_node(&String::from_utf8_lossy(&decoded))
}

pub(crate) const LIMIT: Limit = Limit { part: "body", bytes_max: BODY_BYTES_MAX, setting: "fixed" };

async fn read_settings<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<SettingsUpdate, Refusal> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Settings<'a> {
        #[serde(borrow)]
        replication_factor: Option<Member<'a>>,
        #[serde(borrow)]
        balancer: Option<Member<'a>>,
        #[serde(borrow)]
        move_bytes_per_second: Option<Member<'a>>,
        #[serde(borrow)]
        moves_max: Option<Member<'a>>,
        #[serde(borrow)]
        repair_after_ms: Option<Member<'a>>,
        leader_zones: Option<Vec<String>>,
        #[serde(borrow)]
        heartbeat_ms: Option<Member<'a>>,
        #[serde(borrow)]
        election_timeout_ms: Option<Member<'a>>,
        #[serde(borrow)]
        reads: Option<Member<'a>>,
    }

    let upload = json_body::read(backend, head, body, LIMIT, call.deadline(head)).await?;
    let not = "the body is not an object of settings";
    let Object(given): Object<Settings<'_>> = json_body::parse(&upload.bytes, not)?;
    let count = |member: Option<Member<'_>>, name: &'static str| {
        member.map(|member| count_of(member, name)).transpose()
    };
    let balancer =
        given.balancer.map(|member| member.choice("balancer", &[("on", false), ("paused", true)]));
    let rate = given.move_bytes_per_second.map(|member| member.whole("move_bytes_per_second"));
    let mut change = SettingsUpdate::from(ClusterSettingsChange {
        replication_factor: count(given.replication_factor, "replication_factor")?,
        balancer_paused: balancer.transpose()?,
        move_bytes_per_second: rate.transpose()?,
        moves_max: count(given.moves_max, "moves_max")?,
    });
    change.repair_after_ms =
        given.repair_after_ms.map(|member| member.whole("repair_after_ms")).transpose()?;
    change.leader_zones = given.leader_zones;
    change.heartbeat_ms =
        given.heartbeat_ms.map(|member| member.whole("heartbeat_ms")).transpose()?;
    change.election_timeout_ms =
        given.election_timeout_ms.map(|member| member.whole("election_timeout_ms")).transpose()?;
    change.reads = given.reads.map(|member| member.choice("reads", &ReadsBy::NAMES)).transpose()?;
    if change == SettingsUpdate::default() {
        return Err(invalid(
            "the body names no setting: replication_factor, balancer, move_bytes_per_second, moves_max, repair_after_ms, leader_zones, heartbeat_ms, election_timeout_ms or reads",
        ));
    }
    Ok(change)
}

fn count_of(member: Member<'_>, name: &'static str) -> Result<u32, Refusal> {
    let count = member.whole(name)?;
    u32::try_from(count).map_err(|_| invalid(format!("{name} is too large; got {count}")))
}
