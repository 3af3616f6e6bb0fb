//! `ringfort cluster retire`: check, drain, wait for the stop, remove.
//!
//! The command stores nothing. Each step does nothing if it is done already, so a second run continues an interrupted one.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ringfort_client::{Client, Endpoint};
use ringfort_status::diagnostics::DiagnosticsReport;
use ringfort_status::doctor::Survey;
use ringfort_status::{ClusterReport, NodeState, NodeView, Room};
use ringfort_types::Code;
use ringfort_types::request::ClusterChange;
use serde_json::json;

use super::change::send;
use super::wait::{self, Goal};
use crate::access::Access;
use crate::arguments::{Connection, RetireArguments};
use crate::commands::confirm::{Decision, decide};
use crate::commands::doctor::survey::{self, Depth};
use crate::commands::init;
use crate::commands::polling::{self, Look};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// The time that a node needs from its start until the cluster counts on it.
const JOIN_TIME: Duration = Duration::from_secs(10);

pub(super) async fn run(arguments: &RetireArguments) -> Result<Exit, Failure> {
    let RetireArguments { node: id, zones, change } = arguments;
    let (connection, format, began) =
        (&change.connection, change.connection.output, Instant::now());
    let time_left = || connection.given_timeout().map(|all| all.saturating_sub(began.elapsed()));
    let client = connection.waiting_client()?;
    await_successor(&client, arguments).await;
    let (cluster, answered_at) = connection.call(&client, async || client.report().await).await?;
    let client = with_other_nodes(connection, &cluster, id.as_str(), &answered_at)?;
    let node = member(&cluster, id.as_str());
    let (drain, remove) =
        (ClusterChange::Drain { node: id.clone() }, ClusterChange::Remove { node: id.clone() });

    // The dry run of a drain checks the zones and the number of nodes, also for a node that is down.
    let is_running = node.is_some_and(|node| !node.state.is_lost());
    let checks = [node.map(|_| &drain), (!is_running).then_some(&remove)];
    for check in checks.into_iter().flatten() {
        send(&client, change, check, zones.options(true)).await?;
    }
    let survey = survey::take(connection, Depth::Figures).await?;
    let addresses = client_addresses(&survey, node);
    let edits = edits(&survey, id.as_str(), node, &addresses);
    if let Some(node) = node {
        if let Some(warning) = check_backups(&cluster, &survey, id.as_str())? {
            output::say(&warning);
        }
        // A drain that has begun reports a lack of space by itself.
        if node.state != NodeState::Draining {
            check_space(&cluster, &survey, id.as_str())?;
        }
        let what = match (is_running, node.replicas) {
            (true, _) => {
                format!("drain node {id}, and remove it permanently once you have stopped it")
            }
            (false, 0) => {
                format!("permanently remove node {id}, which is stopped and holds no data")
            }
            (false, _) => format!(
                "permanently remove node {id}, which is down, and copy its data from other nodes"
            ),
        };
        if let Decision::Stop(exit) = decide(&what, change)? {
            return Ok(exit);
        }
    }
    if is_running {
        send(&client, change, &drain, zones.options(false)).await?;
        wait::wait(&client, Goal::Drain(id), time_left(), format).await?;
        let look = async || {
            let now: ClusterReport = client.report().await?.0;
            Ok(match now.cluster_id == cluster.cluster_id {
                true => look_for_stop(&now, id.as_str(), &addresses),
                false => Look::Waiting("only a node of another cluster answers".into()),
            })
        };
        polling::until(time_left(), format, look).await?;
    }
    if node.is_some() {
        send(&client, change, &remove, zones.options(false)).await?;
    }
    if let (Some(profile), Some(node)) = (connection.profile_path()?, node) {
        init::note_retirement(&profile, id, &node.peer);
    }
    wait::wait(&client, Goal::Remove(id), time_left(), format).await?;
    match format {
        Format::Json => output::print_answer(&json!({ "node": id.as_str(), "edits": edits })),
        Format::Table => {
            output::print_answer(&format!(
                "Node {id} is retired. Now remove\n  {}",
                edits.join("\n  ")
            ));
        }
    }
    Ok(Exit::Done)
}

/// Gives a node that has just been started the time to join, if the cluster cannot do without the retired node yet.
async fn await_successor(client: &Client, arguments: &RetireArguments) {
    let RetireArguments { node, zones, change } = arguments;
    let drain = ClusterChange::Drain { node: node.clone() };
    let look = async || {
        Ok(match client.change_cluster(&drain, zones.options(true)).await {
            Err(error) if error.code() == Some(Code::Conflict) => Look::Waiting(format!(
                "the cluster still needs node {node}, but a new node may be about to join"
            )),
            _ => Look::Done(()),
        })
    };
    let time = change.connection.given_timeout().map_or(JOIN_TIME, |all| JOIN_TIME.min(all / 4));
    // The checks that follow report whatever is still wrong.
    drop(polling::until(Some(time), change.connection.output, look).await);
}

fn member<'a>(cluster: &'a ClusterReport, id: &str) -> Option<&'a NodeView> {
    cluster.nodes.iter().find(|node| node.id == id && node.state != NodeState::Left)
}

/// Done when the node has stopped while it was drained. After a cancelled drain, a restart of the node must not remove it.
fn look_for_stop(cluster: &ClusterReport, id: &str, addresses: &str) -> Look<()> {
    let Some(node) = member(cluster, id) else { return Look::Done(()) };
    let mut drains = cluster.tasks.iter().filter(|task| task.kind == "drain");
    // The state of a node that is down does not show its drain.
    let has_drain = drains.any(|task| task.node.as_deref() == Some(id));
    Look::Waiting(match node.state.is_lost() {
        true if has_drain && node.replicas == 0 => return Look::Done(()),
        true => format!("node {id} is down, but is not reported as drained"),
        false if node.replicas > 0 || node.state == NodeState::Active => format!(
            "node {id} is no longer drained, so keep it running. Drain it again, or end this command"
        ),
        false => format!(
            "node {id} is drained. Take {addresses} out of your load balancers, and stop the node"
        ),
    })
}

/// A client that still reaches the cluster after the stop, even if the retired node is its only endpoint.
fn with_other_nodes(
    connection: &Connection,
    cluster: &ClusterReport,
    id: &str,
    answered_at: &Endpoint,
) -> Result<Client, Failure> {
    let mut access: Access = connection.access()?.clone();
    if cluster.answered_by == id && access.endpoints.len() == 1 {
        let others = cluster.nodes.iter().filter(|node| node.id != id && !node.state.is_absent());
        let others = others.filter_map(|node| node.client.parse::<Endpoint>().ok());
        access.endpoints.extend(others.map(|other| other.with_scheme_of(answered_at)));
    }
    connection.waiting_client_at(&access)
}

/// Refuses to retire the only node that can make the scheduled backups.
///
/// Returns a warning if no remaining node is known to have a target. That is no refusal, because the repair after a lost node must not wait.
fn check_backups(
    cluster: &ClusterReport,
    survey: &Survey,
    id: &str,
) -> Result<Option<String>, Failure> {
    let has_target =
        |node: &str| Some(setting(report_of(survey, node)?, "backup.target").is_some());
    let is_scheduled = cluster.backups.as_ref().is_some_and(|record| record.active().is_some());
    let others = cluster.nodes.iter().filter(|it| it.id != id && it.state != NodeState::Left);
    if !is_scheduled || others.clone().any(|it| has_target(&it.id) == Some(true)) {
        return Ok(None);
    }
    let silent = others.filter(|it| has_target(&it.id).is_none());
    let silent = Vec::from_iter(silent.map(|it| it.id.clone()));
    let all_answer = silent.is_empty();
    if all_answer && has_target(id) == Some(true) {
        return Err(Failure::not_done(format_args!(
            "only node {id} has backup.target, so the scheduled backups would stop: give another node the [backup] settings of node {id} and restart that node, or run `ringfort backup schedule --off`; nothing was changed"
        )));
    }
    let finding = match all_answer {
        true => "no remaining node has backup.target, so no scheduled backup will be made".into(),
        false => format!(
            "the scheduled backups may stop, because no remaining node that answers has backup.target, and the settings of {} are unknown",
            output::list(&silent)
        ),
    };
    Ok(Some(format!(
        "warning: {finding}. To keep the backups going, give a node the [backup] settings and restart that node"
    )))
}

fn report_of<'a>(survey: &'a Survey, id: &str) -> Option<&'a DiagnosticsReport> {
    survey.reports.iter().find(|report| report.node == id)
}

fn setting<'a>(report: &'a DiagnosticsReport, name: &str) -> Option<&'a str> {
    report.settings.get(name)?.as_str()
}

/// Refuses if the keys and values alone do not fit on the other nodes. The cluster checks each move exactly, but only when that move is due.
fn check_space(cluster: &ClusterReport, survey: &Survey, id: &str) -> Result<(), Failure> {
    let others = cluster.nodes.iter().filter(|node| node.id != id);
    let others = others.filter(|node| !matches!(node.state, NodeState::Draining | NodeState::Left));
    let mut spaces = Vec::from_iter(others.map(|node| (&node.id, space(cluster, survey, node))));
    let mut missing = 0;
    for shard in &cluster.shards {
        let is_on = |node: &str| shard.replicas.iter().any(|replica| replica.node == node);
        let receivers = spaces.iter_mut().filter(|(node, _)| is_on(id) && !is_on(node));
        if let Some(space) = receivers.map(|(_, space)| space).max() {
            let bytes = shard.bytes.unwrap_or(0);
            missing += bytes.saturating_sub(*space);
            *space = space.saturating_sub(bytes);
        }
    }
    if missing == 0 {
        return Ok(());
    }
    Err(Failure::not_done(format_args!(
        "the other nodes lack at least {} of memory or disk space for the data of node {id}: add a node, enlarge them, or delete keys; nothing was changed",
        output::human_size(missing)
    )))
}

/// The most bytes that a node can receive. A figure that is unknown refuses nothing here, and is left to the check of each move.
fn space(cluster: &ClusterReport, survey: &Survey, node: &NodeView) -> u64 {
    let report = report_of(survey, &node.id);
    let Some(report) = report.filter(|_| node.evicts != Some(true)) else { return u64::MAX };
    let free = |room: Option<Room>| {
        room.map_or(u64::MAX, |room| room.free_bytes.saturating_sub(room.reserve_bytes))
    };
    let is_in_memory = cluster.engines.get(&node.id).is_some_and(|engine| engine == "memory");
    // A replica is rewritten while its old files exist.
    (free(report.resources.disk) / 2).min(free(report.resources.memory.filter(|_| is_in_memory)))
}

/// Where clients reach the node. Only the node itself knows its Redis address.
fn client_addresses(survey: &Survey, node: Option<&NodeView>) -> String {
    let client = node.map_or("its client address", |node| node.client.as_str());
    let redis = match node.and_then(|node| report_of(survey, &node.id)) {
        Some(report) => redis_address(report, client),
        None => {
            let is_served = survey.reports.iter().any(|it| redis_address(it, client).is_some());
            is_served.then(|| "its Redis address".to_owned())
        }
    };
    redis.map_or_else(|| client.to_owned(), |redis| format!("{client} and {redis}"))
}

/// A node that listens on all its addresses is found at the host of its `client` address.
fn redis_address(report: &DiagnosticsReport, client: &str) -> Option<String> {
    let listen: SocketAddr = setting(report, "listen.redis")?.parse().ok()?;
    Some(match (setting(report, "listen.advertise_redis"), client.rsplit_once(':')) {
        (Some(advertised), _) => advertised.to_owned(),
        (None, Some((host, _))) if listen.ip().is_unspecified() => {
            format!("{host}:{}", listen.port())
        }
        (None, _) => listen.to_string(),
    })
}

/// What still names the node. Its addresses are unknown if an earlier run has removed it.
fn edits(survey: &Survey, id: &str, node: Option<&NodeView>, client: &str) -> Vec<String> {
    let peer = node.map_or("its peer address", |node| node.peer.as_str());
    let others = survey.reports.iter().filter(|report| report.role == "node" && report.node != id);
    let with_seed = others.filter(|report| {
        let seeds = report.settings.get("cluster.seeds").and_then(|seeds| seeds.as_array());
        seeds.is_some_and(|seeds| seeds.iter().any(|seed| seed == peer))
    });
    let with_seed = Vec::from_iter(with_seed.map(|report| report.node.clone()));
    let seeds = match &with_seed[..] {
        [] => "from any cluster.seeds or DNS record that names it".to_owned(),
        nodes => format!(
            "from cluster.seeds of {}, and from any other list of seeds",
            output::list(nodes)
        ),
    };
    vec![
        format!("{peer} {seeds}"),
        format!(
            "{client} from load balancers, router.nodes, profiles, and the endpoints of clients"
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node b has two shards of 100 bytes. Only node c can receive them, although node a is empty.
    fn fits(engine: &str, memory: u64, disk: u64) -> bool {
        let shard = json!({"bytes": 100, "replicas": [{"node": "a"}, {"node": "b"}]});
        let nodes = ["a", "b", "c"].map(|id| json!({"id": id, "state": "active"}));
        let cluster = json!({"nodes": nodes, "shards": [shard, shard], "engines": {"c": engine}});
        let room = |free: u64| json!({"free_bytes": free + 7, "reserve_bytes": 7});
        let report =
            json!({"node": "c", "resources": {"memory": room(memory), "disk": room(disk)}});
        let reports = vec![serde_json::from_value(report).unwrap()];
        let survey = Survey { reports, ..Survey::default() };
        check_space(&serde_json::from_value(cluster).unwrap(), &survey, "b").is_ok()
    }

    #[test]
    fn the_loss_of_the_last_backup_target_is_refused_or_named() {
        // The nodes without a report are down.
        let check = |enabled: bool, targets: &[(&str, Option<&str>)]| {
            let nodes = ["a", "b", "c"].map(|id| json!({"id": id, "state": "active"}));
            let cluster = json!({"nodes": nodes, "backups": {"schedule": {"enabled": enabled}}});
            let reports = Vec::from_iter(targets.iter().map(|(node, target)| {
                let report = json!({"node": node, "settings": {"backup.target": target}});
                serde_json::from_value::<DiagnosticsReport>(report).unwrap()
            }));
            let survey = Survey { reports, ..Survey::default() };
            check_backups(&serde_json::from_value(cluster).unwrap(), &survey, "c").ok()
        };
        let (a, b) = (("a", None), ("b", None));
        assert_eq!(check(true, &[a, b, ("c", Some("/backups"))]), None);
        assert!(check(true, &[a, b]).flatten().unwrap().contains("no remaining node has"));
        let unknown = check(true, &[a]).flatten().unwrap();
        assert!(unknown.contains("may stop") && unknown.contains("of b are unknown"), "{unknown}");
        assert!(!unknown.contains("no scheduled backup"), "{unknown}");
        assert_eq!(check(true, &[a, ("b", Some("/backups"))]), Some(None));
        assert_eq!(check(false, &[a, b]), Some(None));
    }

    #[test]
    fn a_stopped_node_is_removed_only_if_its_drain_still_holds() {
        let is_done = |replicas: u32, drained: &str| {
            let cluster = json!({
                "nodes": [{"id": "b", "state": "down", "replicas": replicas}],
                "tasks": [{"kind": "drain", "node": drained, "state": "done"}],
            });
            matches!(
                look_for_stop(&serde_json::from_value(cluster).unwrap(), "b", ""),
                Look::Done(())
            )
        };
        assert_eq!([is_done(0, "b"), is_done(0, "c"), is_done(1, "b")], [true, false, false]);
    }

    #[test]
    fn the_redis_address_is_named_as_clients_know_it() {
        for (listen, advertised, expected) in [
            (Some("0.0.0.0:6379"), None, "b:7400 and b:6379"),
            (Some("10.0.0.2:6379"), None, "b:7400 and 10.0.0.2:6379"),
            (Some("0.0.0.0:6379"), Some("front:16379"), "b:7400 and front:16379"),
            (Some("off"), None, "b:7400"),
        ] {
            let settings = json!({"listen.redis": listen, "listen.advertise_redis": advertised});
            let report =
                serde_json::from_value(json!({"node": "b", "settings": settings})).unwrap();
            let survey = Survey { reports: vec![report], ..Survey::default() };
            let node: NodeView =
                serde_json::from_value(json!({"id": "b", "client": "b:7400"})).unwrap();
            assert_eq!(client_addresses(&survey, Some(&node)), expected);
        }
    }

    #[test]
    fn the_data_has_to_fit_on_nodes_that_lack_its_shards() {
        assert!(fits("memory", 200, 400) && fits("lsm", 0, 400));
        assert!(!fits("memory", 199, 400) && !fits("lsm", 1000, 399));
    }
}
