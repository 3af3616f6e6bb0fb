//! `ringfort health`: whether one node is ready, and whether the next node may be stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ringfort_client::{Client, Endpoint, Error};
use ringfort_status::health::copies::{self, TOLERANT_MIN};
use ringfort_status::health::{Health, State};
use ringfort_status::{ClusterReport, FailedCheck, NodeState, NodeView};
use ringfort_types::format_duration;
use serde_json::json;

use super::polling::{self, Look};
use crate::arguments::{Connection, HealthArguments};
use crate::exit::{Exit, Failure};
use crate::local;
use crate::output::{self, Format};
use crate::starting::failed_checks;

/// How long one node may take to say whether it has caught up.
const ANSWER_TIME: Duration = Duration::from_secs(5);
const INTERRUPTS: &str =
    "keys have fewer than three copies, so stopping a node interrupts their service";

pub(crate) async fn run(arguments: HealthArguments) -> Result<Exit, Failure> {
    let connection = &arguments.connection;
    if arguments.wait {
        let waited = wait(connection, arguments.accept_downtime).await;
        return waited.map_err(|failure| failure.in_format(connection.output));
    }
    let client = match arguments.local {
        true => connection.client_at(&local::access()?)?,
        false => connection.client()?,
    };
    // Asked once: what calls this asks again.
    let readiness = match arguments.caught_up {
        true => client.caught_up().await,
        false => client.ready().await,
    };
    let readiness = readiness.map_err(|error| Failure::of_call(&error, connection.output))?;
    // Containers of nodes and of routers share one local check.
    let is_answered = readiness.checks.iter().any(|check| check.name == "caught_up");
    if arguments.caught_up && !arguments.local && readiness.ready && !is_answered {
        return Err(Failure::usage(
            "the endpoint is a router, which does not know whether a node has caught up: give that node as --endpoint",
        ));
    }
    let failing = FailedCheck::describe(&failed_checks(&readiness));
    match connection.output {
        Format::Json => {
            output::print_json(&json!({ "ready": readiness.ready, "checks": readiness.checks }))?;
        }
        Format::Table if readiness.ready => output::print_line("ready")?,
        Format::Table => output::print_line(&format!("not ready: {failing}"))?,
    }
    Ok(if readiness.ready { Exit::Done } else { Exit::NotDone })
}

async fn wait(connection: &Connection, accepts_downtime: bool) -> Result<Exit, Failure> {
    let (client, format) = (connection.waiting_client()?, connection.output);
    // A node that hangs must leave time to name that node.
    let patience = connection.given_timeout().map_or(ANSWER_TIME, |all| ANSWER_TIME.min(all / 3));
    let look = async || look(&client, accepts_downtime, patience).await;
    let survives_stop = polling::until(connection.given_timeout(), format, look).await?;
    if !survives_stop && !accepts_downtime {
        return Err(Failure::not_done(format_args!(
            "every node is ready, but {INTERRUPTS}. Use three nodes with three copies, or pass --accept-downtime"
        )));
    }
    match format {
        Format::Json => {
            output::print_json(&json!({ "ready": true, "survives_stop": survives_stop }))?;
        }
        Format::Table if survives_stop => output::print_line("ready: you can stop the next node")?,
        Format::Table => output::print_line(&format!("ready, but {INTERRUPTS}"))?,
    }
    Ok(Exit::Done)
}

/// Ends when waiting cannot make the cluster safer, with whether the cluster survives the stop of any node.
///
/// A report can be a few seconds old, and miss a node that has just been stopped. So each node is asked too.
async fn look(
    client: &Client,
    accepts_downtime: bool,
    patience: Duration,
) -> Result<Look<bool>, Error> {
    let (cluster, answered_at) = client.report().await?;
    // A fenced cluster and a broken mirror stay degraded, and survive a restart like any other cluster.
    let cluster = ClusterReport { mirror: None, ..cluster };
    let health = Health::of(&cluster, None);
    let only_lacks_nodes = copies::fragility(&cluster).is_some_and(|it| health.reasons == [it]);
    if only_lacks_nodes && !accepts_downtime {
        // The successor of a removed node may be about to join.
        return Ok(Look::Waiting(format!("{}, or pass --accept-downtime", health.summary)));
    }
    if health.state != State::Healthy && !only_lacks_nodes {
        return Ok(Look::Waiting(health.summary));
    }
    let members = cluster.nodes.iter().filter(|node| node.state != NodeState::Left);
    let survives_stop = usize::try_from(cluster.replication_factor)
        .is_ok_and(|factor| factor.min(members.clone().count()) >= TOLERANT_MIN);
    let lacks_copies = |shard| copies::working(&cluster, shard) < TOLERANT_MIN;
    if survives_stop && cluster.shards.iter().any(lacks_copies) {
        return Ok(Look::Waiting("some keys do not have three working copies yet".into()));
    }
    if survives_stop && copies::has_fragile_catalog(&cluster) {
        return Ok(Look::Waiting("the catalog does not have three working voters yet".into()));
    }
    // One node would otherwise answer for several, as at a loopback address or behind a load balancer.
    let mut advertised = BTreeMap::new();
    for NodeView { id, client: address, .. } in members.clone() {
        if let Some(other) = advertised.insert(address, id) {
            return Ok(Look::Waiting(format!(
                "the nodes {other} and {id} both advertise {address}, so they cannot be asked: give each its own listen.advertise_client"
            )));
        }
    }
    let lacks = join_all(members.map(|node| lack(client, node, &answered_at, patience))).await;
    Ok(lacks.into_iter().flatten().next().map_or(Look::Done(survives_stop), Look::Waiting))
}

/// Why a node does not count as caught up.
async fn lack(
    client: &Client,
    node: &NodeView,
    model: &Endpoint,
    patience: Duration,
) -> Option<String> {
    let id = &node.id;
    let endpoint = match node.client.parse::<Endpoint>() {
        Ok(endpoint) => endpoint.with_scheme_of(model),
        Err(error) => return Some(format!("node {id} cannot be asked: {error}")),
    };
    let Ok(answer) = tokio::time::timeout(patience, client.caught_up_at(&endpoint)).await else {
        return Some(format!("node {id} has not answered within {}", format_duration(patience)));
    };
    match answer {
        Err(error) => Some(format!("node {id} does not answer at its advertised address: {error}")),
        Ok(readiness) if !readiness.ready => {
            let failing = FailedCheck::describe(&failed_checks(&readiness));
            Some(format!("node {id} is not ready ({failing})"))
        }
        Ok(readiness) if readiness.checks.iter().any(|check| check.name == "caught_up") => None,
        Ok(_) => Some(format!("node {id} advertises {endpoint}, where no node answers for itself")),
    }
}
