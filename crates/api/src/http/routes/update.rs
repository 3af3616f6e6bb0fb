//! Changes of a cluster that only HTTP offers: the zone, capacity and cordon of a node, and the end of an upgrade.

use std::ops::RangeInclusive;

use http::Method;
use ringfort_request::status::ChangeDocument;
use ringfort_request::{ChangeOptions, Refusal};
use ringfort_types::NodeId;

use super::change::{LIMIT, node_of, options_of};
use super::cluster::render;
use crate::http::request::call::Call;
use crate::http::request::head::Head;
use crate::http::request::json_body;
use crate::http::request::object::Object;
use crate::http::request::query::{self, Query};
use crate::http::request::upload::Arriving;
use crate::http::response::reply::Reply;
use crate::rules::cluster::update_cluster;
use crate::rules::outcome::invalid;
use crate::{Administration, ClusterUpdate};

/// As for the setting `node.capacity`.
const CAPACITIES: RangeInclusive<f64> = 0.01..=1000.0;

/// Serves a request that changes a node. `raw_node` is the node as written in the path.
pub(crate) async fn node<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    raw_node: &str,
    query: &Query,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Values {
        zone: Option<String>,
        capacity: Option<f64>,
    }

    head.refuse_conditions()?;
    let (options, node) = (options_of(query)?, node_of(raw_node)?);
    let upload = json_body::read(backend, head, body, LIMIT, call.deadline(head)).await?;
    let not = "the body is not an object with zone and capacity";
    let Object(Values { zone, capacity }) = json_body::parse(&upload.bytes, not)?;
    if zone.is_none() && capacity.is_none() {
        return Err(invalid("the body names neither zone nor capacity"));
    }
    if let Some(zone) = zone.as_ref().filter(|zone| NodeId::parse(zone).is_err()) {
        return Err(invalid(format!(
            "zone is 1 to 64 letters, digits, '.', '_' or '-', beginning with a letter or digit; got {}",
            query::shown(zone.as_bytes())
        )));
    }
    if let Some(capacity) = capacity.filter(|capacity| !CAPACITIES.contains(capacity)) {
        return Err(invalid(format!("capacity is 0.01 to 1000; got {capacity:?}")));
    }
    answer(backend, call, head, ClusterUpdate::Node { node, zone, capacity }, options).await
}

/// Serves a request that cordons a node (POST) or ends its cordon (DELETE).
pub(crate) async fn cordon<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    raw_node: &str,
    query: &Query,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    let (options, node) = (options_of(query)?, node_of(raw_node)?);
    let is_cordoned = call.parts.method == Method::POST;
    if is_cordoned {
        json_body::expect_empty(backend, head, body, call.deadline(head)).await?;
    } else {
        body.expect_none(backend, call.deadline(head)).await?;
    }
    answer(backend, call, head, ClusterUpdate::Cordon { node, is_cordoned }, options).await
}

/// Serves a request that finishes an upgrade.
pub(crate) async fn finish_upgrade<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    query: &Query,
    head: &Head<'_>,
    body: &mut Arriving,
) -> Result<Reply, Refusal> {
    head.refuse_conditions()?;
    let options = options_of(query)?;
    json_body::expect_empty(backend, head, body, call.deadline(head)).await?;
    answer(backend, call, head, ClusterUpdate::FinishUpgrade, options).await
}

async fn answer<B: Administration>(
    backend: &B,
    call: &Call<'_>,
    head: &Head<'_>,
    update: ClusterUpdate,
    options: ChangeOptions,
) -> Result<Reply, Refusal> {
    let context = call.hand_over(backend, head).await?;
    let outcome = update_cluster(backend, &call.access, &context, update, options).await?;
    Ok(Reply::json(render(&ChangeDocument::from(&outcome))))
}
