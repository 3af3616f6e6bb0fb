//! `ringfort cluster set`, `set-node`, `drain` and `remove`.

use std::time::{Duration, Instant};

use ringfort_client::status::ChangeDocument;
use ringfort_client::{Client, Error};
use ringfort_status::ClusterReport;
use ringfort_types::request::{ChangeOptions, ChangeOutcome, ClusterChange, SettingsUpdate};
use ringfort_types::{Code, NodeId};
use serde_json::json;

use super::settings;
use super::wait::{self, Goal};
use crate::arguments::{
    ChangeArguments, DrainArguments, RemoveArguments, SetArguments, SetNodeArguments,
};
use crate::commands::confirm::{Decision, confirm};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// More shards than these are counted, not listed.
const SHARDS_LISTED: usize = 16;
/// A node that has been silent for this long counts as dead, so a refusal of its removal has another reason.
const DETECTION_MAX: Duration = Duration::from_secs(20);
const REMOVE_EVERY: Duration = Duration::from_millis(250);

/// Changes settings. Without any, shows them.
pub(super) async fn set(arguments: &SetArguments) -> Result<Exit, Failure> {
    let SetArguments { settings, zones, change } = arguments;
    let request = settings::parse(settings)?;
    if request == SettingsUpdate::default() {
        return show_settings(change).await;
    }
    let client = change.connection.client()?;
    let call = async || client.update_settings(&request, zones.options(change.dry_run)).await;
    match (change.connection.call(&client, call).await?, change.connection.output) {
        ((outcome, None), _) => print_outcome(change, &outcome)?,
        ((outcome, Some(all)), Format::Json) => {
            let mut answer = document(&outcome);
            answer["settings"] = json!(all);
            output::print_answer(&answer);
        }
        ((outcome, Some(all)), Format::Table) => {
            output::print_answer(&format!(
                "{}\n{}",
                text(&outcome),
                settings::text(&all).trim_end()
            ));
        }
    }
    Ok(Exit::Done)
}

async fn show_settings(arguments: &ChangeArguments) -> Result<Exit, Failure> {
    let settings = arguments.connection.ask(Client::settings).await?;
    match arguments.connection.output {
        Format::Json => output::print_json(&json!(settings))?,
        Format::Table => output::print(settings::text(&settings).as_bytes())?,
    }
    Ok(Exit::Done)
}

/// Changes the zone or the capacity of a node. This can be taken back, so nothing is asked.
pub(super) async fn set_node(arguments: &SetNodeArguments) -> Result<Exit, Failure> {
    let SetNodeArguments { node, zone, capacity, zones, change } = arguments;
    let client = change.connection.client()?;
    let call = async || {
        client.change_node(node, zone.as_deref(), *capacity, zones.options(change.dry_run)).await
    };
    print_outcome(change, &change.connection.call(&client, call).await?)?;
    Ok(Exit::Done)
}

/// Drains a node, or ends its drain. Both can be taken back, so nothing is asked.
pub(super) async fn drain(arguments: &DrainArguments) -> Result<Exit, Failure> {
    let DrainArguments { node, cancel, zones, wait, change } = arguments;
    let client = client(change, wait.wait)?;
    let request = match cancel {
        true => ClusterChange::CancelDrain { node: node.clone() },
        false => ClusterChange::Drain { node: node.clone() },
    };
    let outcome = send(&client, change, &request, zones.options(change.dry_run)).await?;
    if wait.wait {
        return follow(&client, change, Goal::Drain(node), &outcome).await;
    }
    print_outcome(change, &outcome)?;
    if !cancel && !change.dry_run {
        hint(change, node, &format!("; `ringfort cluster drain {node} --cancel` ends the drain"));
    }
    Ok(Exit::Done)
}

/// Removes a node. This cannot be taken back, so the user first sees what it does.
pub(super) async fn remove(arguments: &RemoveArguments) -> Result<Exit, Failure> {
    let RemoveArguments { node, zones, wait, change } = arguments;
    let client = client(change, wait.wait)?;
    let request = ClusterChange::Remove { node: node.clone() };
    if change.shows_plan() {
        let outcome = send(&client, change, &request, zones.options(true)).await?;
        if change.dry_run {
            print_outcome(change, &outcome)?;
            return Ok(Exit::Done);
        }
        let what = format!("remove node {node}: {}", text(&outcome));
        if let Decision::Stop(exit) = confirm(&what, change)? {
            return Ok(exit);
        }
    }
    let outcome = send(&client, change, &request, zones.options(false)).await?;
    if wait.wait {
        return follow(&client, change, Goal::Remove(node), &outcome).await;
    }
    print_outcome(change, &outcome)?;
    match outcome.under_replicated[..] {
        [] if change.connection.output == Format::Table => {
            output::say(&format!(
                "stop node {node} if it still runs: it cannot serve requests any more"
            ));
        }
        [] => {}
        _ => hint(change, node, ""),
    }
    Ok(Exit::Done)
}

fn client(arguments: &ChangeArguments, waits: bool) -> Result<Client, Failure> {
    match waits {
        true => arguments.connection.waiting_client(),
        false => arguments.connection.client(),
    }
}

pub(super) async fn send(
    client: &Client,
    arguments: &ChangeArguments,
    change: &ClusterChange,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Failure> {
    let call = async || match change {
        ClusterChange::Remove { node } => {
            send_removal(client, node, options, arguments.connection.given_timeout()).await
        }
        _ => client.change_cluster(change, options).await,
    };
    arguments.connection.call(client, call).await
}

/// A node that has just been stopped counts as running for a few seconds. So a refused removal is repeated while the node stays silent.
async fn send_removal(
    client: &Client,
    id: &NodeId,
    options: ChangeOptions,
    timeout: Option<Duration>,
) -> Result<ChangeOutcome, Error> {
    let (change, began) = (ClusterChange::Remove { node: id.clone() }, Instant::now());
    loop {
        let error = match client.change_cluster(&change, options).await {
            Err(error)
                if error.code() == Some(Code::Conflict) && error.refusal_cause().is_none() =>
            {
                error
            }
            result => return result,
        };
        // Without a report, the refusal is the best answer.
        let Ok::<(ClusterReport, _), _>((cluster, _)) = client.report().await else {
            return Err(error);
        };
        let node = cluster.nodes.iter().find(|node| node.id == id.as_str());
        let silence = node.and_then(|node| node.heard_ms).map(Duration::from_millis);
        // The report has aged on its way, so a node that has been silent throughout may seem to have been heard a little later.
        let is_undecided =
            silence.is_some_and(|it| (began.elapsed() / 2..DETECTION_MAX).contains(&it));
        if !is_undecided || timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
            return Err(error);
        }
        tokio::time::sleep(REMOVE_EVERY).await;
    }
}

async fn follow(
    client: &Client,
    arguments: &ChangeArguments,
    goal: Goal<'_>,
    outcome: &ChangeOutcome,
) -> Result<Exit, Failure> {
    let format = arguments.connection.output;
    if format == Format::Table {
        output::say(&text(outcome));
    }
    wait::wait(client, goal, arguments.connection.given_timeout(), format).await?;
    match format {
        Format::Json => output::print_answer(&document(outcome)),
        Format::Table => output::print_answer(&goal.done()),
    }
    Ok(Exit::Done)
}

/// Says how to follow what was begun.
fn hint(arguments: &ChangeArguments, node: &NodeId, more: &str) {
    if arguments.connection.output == Format::Table {
        output::say(&format!("`ringfort cluster status` shows the progress of {node}{more}"));
    }
}

pub(super) fn print_outcome(
    arguments: &ChangeArguments,
    outcome: &ChangeOutcome,
) -> Result<(), Failure> {
    match (arguments.connection.output, arguments.dry_run) {
        (Format::Json, _) => output::print_answer(&document(outcome)),
        (Format::Table, false) => output::print_answer(&text(outcome)),
        (Format::Table, true) => {
            output::print_line(&text(outcome))?;
            output::say("this was a dry run: nothing was changed");
        }
    }
    Ok(())
}

fn document(outcome: &ChangeOutcome) -> serde_json::Value {
    json!(ChangeDocument::from(outcome))
}

/// The detail, and the shards that have too few copies for a while.
fn text(outcome: &ChangeOutcome) -> String {
    let shards = &outcome.under_replicated;
    let listed = shards.iter().take(SHARDS_LISTED).map(|shard| shard.0.to_string());
    let listed = listed.collect::<Vec<_>>().join(", ");
    let more = if shards.len() > SHARDS_LISTED { ", …" } else { "" };
    let short = match shards.len() {
        0 => String::new(),
        _ => format!("shards with too few copies until then: {listed}{more}"),
    };
    output::join_sentences(&[outcome.detail.clone(), short])
}
