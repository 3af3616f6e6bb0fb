//! `ringfort cluster`: how a cluster is, and changes to it.

mod change;
mod conditions;
mod cordon;
mod lift_refusal;
mod recover;
#[cfg(test)]
mod repetition_tests;
mod retire;
mod route;
mod settings;
mod status;
mod tables;
mod tasks;
#[cfg(test)]
mod tests;
mod upgrade;
mod wait;
mod zones;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use ringfort_client::status::{Formed, NodesDocument};
use ringfort_client::{Client, Endpoint, Error};
use ringfort_status::ClusterReport;
use ringfort_status::health::State;
use ringfort_types::{Code, Key};
use serde_json::json;

use super::confirm::{Decision, decide};
use crate::arguments::{ChangeArguments, ClusterArguments, ClusterCommand, UpgradeCommand};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(crate) async fn run(command: ClusterCommand) -> Result<Exit, Failure> {
    let format = command.output();
    dispatch(command).await.map_err(|failure| failure.in_format(format))
}

async fn dispatch(command: ClusterCommand) -> Result<Exit, Failure> {
    match command {
        ClusterCommand::Status(arguments) => status(&arguments).await,
        ClusterCommand::Nodes(arguments) => nodes(&arguments).await,
        ClusterCommand::Shards { node, arguments } => shards(node.as_deref(), &arguments).await,
        ClusterCommand::Route { key, arguments } => route(&key, &arguments).await,
        ClusterCommand::Locks(arguments) => super::doctor::locks::run(&arguments.connection).await,
        ClusterCommand::Init(arguments) => init(&arguments).await,
        ClusterCommand::Set(arguments) => change::set(&arguments).await,
        ClusterCommand::SetNode(arguments) => change::set_node(&arguments).await,
        ClusterCommand::Upgrade(UpgradeCommand::Finish(arguments)) => {
            upgrade::finish(&arguments).await
        }
        ClusterCommand::Cordon(arguments) => cordon::set(&arguments, true).await,
        ClusterCommand::Uncordon(arguments) => cordon::set(&arguments, false).await,
        ClusterCommand::Drain(arguments) => change::drain(&arguments).await,
        ClusterCommand::Remove(arguments) => change::remove(&arguments).await,
        ClusterCommand::Retire(arguments) => retire::run(&arguments).await,
        ClusterCommand::Recover(arguments) => recover::run(&arguments).await,
        ClusterCommand::LiftRefusal(arguments) => lift_refusal::run(&arguments),
    }
}

/// The cluster as far as the user may see it. Every user may see its nodes and shards.
async fn visible_cluster(client: &Client) -> Result<ClusterReport, Error> {
    match client.report().await {
        Err(error) if error.code() == Some(Code::PermissionDenied) => {
            let NodesDocument { nodes, .. } = client.document("/v1/cluster/nodes").await?;
            Ok(ClusterReport { nodes, ..client.document("/v1/cluster/shards").await? })
        }
        other => Ok(other?.0),
    }
}

/// Shows how the cluster is. One that serves nothing is "not done" for a script that asks whether it can go on.
async fn status(arguments: &ClusterArguments) -> Result<Exit, Failure> {
    let client = arguments.connection.client()?;
    let failed = |error: Error| Failure::of_call(&error, arguments.connection.output);
    // Of several nodes the one that speaks of the cluster, or has none to show, says whether it is ready.
    let report = arguments.connection.call_raw(&client, async || client.report().await);
    let (mut cluster, endpoint) = match report.await {
        Ok(answer) => answer,
        Err(error) => {
            if error.code() == Some(Code::Unavailable)
                && let Some(endpoint) = &error.endpoint
                && let Ok(readiness) = client.ready_at(endpoint).await
                && !readiness.ready
            {
                // Its checks say what it waits for, and which nodes are missing.
                if arguments.connection.output == Format::Json {
                    return Err(failed(error).with_member("checks", json!(readiness.checks)));
                }
                output::say(&format!("the node is not ready ({})", status::failed(&readiness)));
            }
            return Err(failed(error));
        }
    };
    let readiness = client.ready_at(&endpoint).await.map_err(failed)?;
    match arguments.connection.output {
        Format::Json => output::print_json(&status::document(&cluster, &readiness))?,
        Format::Table => {
            add_scheme(&mut cluster, &client);
            let has_bars = output::has_bars(&std::io::stdout());
            let text = status::text(&cluster, &readiness, has_bars);
            output::print(output::with_coloured_state(&text).as_bytes())?;
        }
    }
    Ok(match status::health(&cluster, &readiness).state {
        State::Healthy | State::Degraded => Exit::Done,
        State::Unavailable => Exit::NotDone,
    })
}

async fn nodes(arguments: &ClusterArguments) -> Result<Exit, Failure> {
    if arguments.connection.output == Format::Json {
        let document =
            arguments.connection.ask(async |client| client.json("/v1/cluster/nodes").await).await?;
        output::print_json(&document)?;
        return Ok(Exit::Done);
    }
    let cluster = arguments.connection.ask(visible_cluster).await?;
    output::print(tables::nodes(&cluster).as_bytes())?;
    Ok(Exit::Done)
}

async fn shards(node: Option<&str>, arguments: &ClusterArguments) -> Result<Exit, Failure> {
    if arguments.connection.output == Format::Json {
        let document = arguments.connection.ask(async |client| client.shards(node).await).await?;
        output::print_json(&document)?;
        return Ok(Exit::Done);
    }
    let cluster = arguments.connection.ask(visible_cluster).await?;
    if let Some(node) = node.filter(|node| !cluster.nodes.iter().any(|known| known.id == *node)) {
        return Err(unknown_node(&cluster, node));
    }
    output::print(tables::shards(&cluster, node).as_bytes())?;
    Ok(Exit::Done)
}

async fn route(key: &OsString, arguments: &ClusterArguments) -> Result<Exit, Failure> {
    Key::new(key.as_bytes().to_vec()).map_err(Failure::usage)?;
    let route = async |client: &Client| client.route(key.as_bytes()).await;
    if arguments.connection.output == Format::Json {
        output::print_json(&json!(arguments.connection.ask(route).await?))?;
        return Ok(Exit::Done);
    }
    let both = async |client: &Client| Ok((route(client).await?, visible_cluster(client).await?));
    let client = arguments.connection.client()?;
    let (route, mut cluster) =
        arguments.connection.call(&client, async || both(&client).await).await?;
    add_scheme(&mut cluster, &client);
    output::print(route::text(key.as_bytes(), &route, &cluster).as_bytes())?;
    Ok(Exit::Done)
}

/// Marks the addresses of nodes as `https` if the client uses TLS, so that suggested commands work.
fn add_scheme(cluster: &mut ClusterReport, client: &Client) {
    if client.endpoints().any(Endpoint::is_tls) {
        for node in cluster.nodes.iter_mut().filter(|node| !node.client.is_empty()) {
            node.client.insert_str(0, "https://");
        }
    }
}

fn unknown_node(cluster: &ClusterReport, node: &str) -> Failure {
    let known: Vec<_> = cluster.nodes.iter().map(|node| node.id.as_str()).collect();
    Failure::not_done(format_args!(
        "there is no node {node:?}; the members are {}",
        known.join(", ")
    ))
}

/// Forms a cluster, unless the node has one. A node that waits for one refuses to show it, which distinguishes it
/// from a node that is unreachable. The server decides.
async fn init(arguments: &ChangeArguments) -> Result<Exit, Failure> {
    let client = arguments.connection.client()?;
    let format = arguments.connection.output;
    let failed = |error: Error| Failure::of_call(&error, format);
    let mut endpoints = client.endpoints();
    let (Some(endpoint), None) = (endpoints.next(), endpoints.next()) else {
        return Err(Failure::usage("one node forms the cluster: name one --endpoint"));
    };
    match client.cluster().await {
        Ok(cluster) => {
            let id = cluster.cluster_id;
            return Err(Failure::not_done(format_args!(
                "the node at {endpoint} belongs to cluster {id} already; nothing was changed"
            )));
        }
        Err(error) if error.code() == Some(Code::Unavailable) => {}
        Err(error) => return Err(failed(error)),
    }
    let what = format!("form a new cluster of the node at {endpoint} and those that wait for it");
    if let Decision::Stop(exit) = decide(&what, arguments)? {
        return Ok(exit);
    }
    let cluster_id = client.init_cluster().await.map_err(failed)?;
    match format {
        Format::Json => output::print_answer(&json!(Formed { cluster_id })),
        Format::Table => output::say(&format!("cluster {cluster_id} is formed")),
    }
    Ok(Exit::Done)
}
