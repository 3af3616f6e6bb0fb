//! `ringfort dev`: a whole local cluster of separate node processes and a router, for as long as this process lives.
//!
//! ```text
//!   ports free? ──► children ──► /readyz of each ──► "ready" ──► supervise ──Ctrl-C, SIGTERM, SIGHUP──► stop all ──► exit 0
//!                      │                               │
//!                      └── one ends before: exit 3     └── one ends: reported, not restarted; the last: exit 3
//! ```

use std::fs::{DirBuilder, Permissions};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ringfort_client::{Client, Endpoint};
use ringfort_types::join_names;
use tempfile::TempDir;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::dev_router;
use super::node_process::{self, Ended, NodeOptions};
use crate::arguments::DevArguments;
use crate::config::layers::Assignment;
use crate::config::{Problems, Sources};
use crate::exit::{Exit, Failure};
use crate::output::say;

/// How often people are told why a start takes long.
const EXPLAIN_EVERY: Duration = Duration::from_secs(5);
/// How often a node that starts is asked whether it is ready.
const ASK_EVERY: Duration = Duration::from_millis(20);

/// Replicas of a shard, where there are as many nodes.
const REPLICAS: u16 = 3;

/// Settings that differ for each node, and what to use instead.
const OWN: [(&str, &str); 8] = [
    ("node.id", "each node has its own, n0 and so on"),
    ("node.data_dir", "each node has its own, use --data-dir"),
    ("listen.client", "each node has its own, use --base-port"),
    ("listen.peer", "each node has its own, use --base-port"),
    ("listen.redis", "each node has its own, use --redis"),
    ("cluster.seeds", "the nodes know each other, use --nodes"),
    ("cluster.bootstrap_expect", "every node is a founder, use --nodes"),
    ("cluster.replace", "every node is a founder, and none joins"),
];

pub(crate) fn run(arguments: &DevArguments) -> Result<Exit, Failure> {
    check_settings(&Sources::with_environment(None, arguments.settings.set.clone()))?;
    if let Some((nodes, zones)) = arguments.nodes.zip(arguments.zones)
        && nodes < zones
    {
        return Err(Failure::usage(format_args!(
            "{zones} zones need at least {zones} nodes; got --nodes {nodes}"
        )));
    }
    let data = DataDir::of(arguments.data_dir.as_deref())?;
    let nodes = nodes(arguments, data.path());
    check_count(data.path(), &nodes)?;
    for node in &nodes {
        check_port(node.client_port, "--base-port")?;
        check_port(node.peer_port, "--base-port")?;
        node.redis_port.map_or(Ok(()), |port| check_port(port, "port for --redis"))?;
    }
    let exit =
        super::runtime::build()?.block_on(run_nodes(&nodes, !arguments.no_router, data.restart()));
    data.remove()?;
    exit
}

/// Where the nodes keep their data: a directory of the user's, or one that goes with us.
enum DataDir {
    Given(PathBuf),
    Temporary(TempDir),
}

impl DataDir {
    fn of(given: Option<&Path>) -> Result<Self, Failure> {
        let failed = |error| {
            Failure::not_done(format_args!("the data directory cannot be created: {error}"))
        };
        match given {
            Some(path) => {
                DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
                // Children may not share our idea of where a relative path begins.
                Ok(Self::Given(std::path::absolute(path).map_err(failed)?))
            }
            None => {
                let made = tempfile::Builder::new()
                    .prefix("ringfort-dev-")
                    .permissions(Permissions::from_mode(0o700))
                    .tempdir();
                Ok(Self::Temporary(made.map_err(failed)?))
            }
        }
    }

    fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Temporary(dir) => dir.path(),
        }
    }

    /// How a node that has ended is started again.
    fn restart(&self) -> &'static str {
        match self {
            Self::Given(_) => {
                "To restart it, press Ctrl-C and run this command again with the same --data-dir."
            }
            Self::Temporary(_) => {
                "To restart it, press Ctrl-C and run this command again. It keeps its data only with --data-dir."
            }
        }
    }

    fn remove(self) -> Result<(), Failure> {
        match self {
            Self::Given(_) => Ok(()),
            Self::Temporary(dir) => dir.close().map_err(|error| {
                Failure::not_done(format_args!(
                    "the temporary directory cannot be removed: {error}"
                ))
            }),
        }
    }
}

/// The nodes. All of them are founders, and each has all of them as seeds.
fn nodes(arguments: &DevArguments, data_dir: &Path) -> Vec<NodeOptions> {
    let count = arguments.nodes.or(arguments.zones).unwrap_or(1);
    let zone = |position: u16| {
        let name = ('a'..).nth((position % arguments.zones?).into())?;
        Some(format!("node.zone={name}"))
    };
    let client_port = |position: u16| arguments.base_port + 10 * position;
    let peer_port = |position| client_port(position) + 1;
    let seeds: Vec<_> =
        (0..count).map(|position| node_process::peer(peer_port(position))).collect();
    let redis_port = |position: u16| Some(arguments.redis? + position);
    let redis = |position| Some(format!("listen.redis=127.0.0.1:{}", redis_port(position)?));
    let node = |position: u16| NodeOptions {
        id: format!("n{position}"),
        client_port: client_port(position),
        peer_port: peer_port(position),
        redis_port: redis_port(position),
        seeds: seeds.clone(),
        data_dir: data_dir.join(format!("n{position}")),
        engine: arguments.engine.clone(),
        replication_factor: count.min(REPLICAS),
        settings: zone(position)
            .into_iter()
            .chain(redis(position))
            .chain(arguments.settings.set.clone())
            .collect(),
    };
    (0..count).map(node).collect()
}

/// Refuses settings that cannot be those of every node.
fn check_settings(sources: &Sources) -> Result<(), Failure> {
    let mut problems = Problems::default();
    for Assignment { key, origin, .. } in sources.assignments(&mut problems) {
        if let Some((_, instead)) = OWN.iter().find(|(own, _)| *own == key) {
            problems.add(origin, key, *instead);
        }
    }
    problems.or(()).map_err(Failure::usage)
}

/// A cluster keeps its nodes: with more or fewer it would be waited for without end.
fn check_count(data_dir: &Path, nodes: &[NodeOptions]) -> Result<(), Failure> {
    let held = nodes.iter().find_map(|node| cluster_size(&node.data_dir));
    let Some(held) = held.filter(|held| *held != nodes.len()) else {
        return Ok(());
    };
    let (data_dir, s) = (data_dir.display(), if held == 1 { "" } else { "s" });
    Err(Failure::usage(format_args!(
        "{data_dir} holds a cluster of {held} node{s}: use --nodes {held}, or another --data-dir"
    )))
}

/// How many nodes the cluster has that a node's directory belongs to, if it has one (docs/formats/README.md). What is wrong with
/// the file is for the node to say.
fn cluster_size(data_dir: &Path) -> Option<usize> {
    let identity = std::fs::read(data_dir.join("identity.json")).ok()?;
    let identity: serde_json::Value = serde_json::from_slice(&identity).ok()?;
    identity["formation"]["founders"].as_array().map(Vec::len)
}

/// Fails if a port is in use: another program there would answer the readiness check.
fn check_port(port: u16, option: &str) -> Result<(), Failure> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let bind = || TcpListener::bind(address).map(drop);
    bind().or_else(|in_use| dev_router::claim(port).map_or(Err(in_use), |()| bind())).map_err(
        |error| {
            Failure::not_done(format_args!(
                "{address} cannot be listened on: {error}; choose another {option}"
            ))
        },
    )
}

/// What asks this process to end.
struct StopSignals([Signal; 3]);

impl StopSignals {
    fn take() -> std::io::Result<Self> {
        Ok(Self([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    async fn recv(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

async fn run_nodes(
    nodes: &[NodeOptions],
    has_router: bool,
    restart: &str,
) -> Result<Exit, Failure> {
    let signals = StopSignals::take();
    let mut signals = signals
        .map_err(|error| Failure::not_done(format_args!("signals cannot be handled: {error}")))?;
    let (stop, stopped) = watch::channel(false);
    let (stop_router, router_stopped) = watch::channel(false);
    let (mut running, mut router) = (JoinSet::new(), JoinSet::new());
    let start_router = async {
        if has_router {
            let (starting, started) = oneshot::channel();
            router.spawn(dev_router::run(nodes.to_vec(), starting, router_stopped));
            // The sender is only ever dropped.
            let _ = started.await;
        }
    };
    let ended = tokio::select! {
        () = signals.recv() => Ok(Exit::Done),
        ended = start_and_supervise(nodes, &mut running, &stopped, start_router, restart) => ended,
    };
    // The router first: its requests in flight need the nodes.
    stop_router.send_replace(true);
    router.join_all().await;
    stop.send_replace(true);
    let mut clean = true;
    while let Some(ended) = running.join_next().await {
        clean &= ended.is_ok_and(|ended| stopped_well(&ended));
    }
    match ended? {
        Exit::Done if !clean => Ok(Exit::NotDone),
        exit => Ok(exit),
    }
}

/// Starts the nodes, and supervises them until none is left.
async fn start_and_supervise(
    nodes: &[NodeOptions],
    running: &mut JoinSet<Ended>,
    stopped: &watch::Receiver<bool>,
    start_router: impl Future<Output = ()>,
    restart: &str,
) -> Result<Exit, Failure> {
    for node in nodes {
        let (id, port, data_dir) = (&node.id, node.client_port, node.data_dir.display());
        let redis = node.redis_port.map(|port| format!(", redis://127.0.0.1:{port}"));
        let redis = redis.unwrap_or_default();
        say(&format!("node {id}: http://127.0.0.1:{port}{redis}, data in {data_dir}"));
        running.spawn(node_process::supervise(id.clone(), node.spawn()?, stopped.clone()));
    }
    supervise_nodes(nodes, running, start_router, restart).await
}

/// Waits until all are ready, says so, and goes on until none is left.
async fn supervise_nodes(
    nodes: &[NodeOptions],
    running: &mut JoinSet<Ended>,
    start_router: impl Future<Output = ()>,
    restart: &str,
) -> Result<Exit, Failure> {
    tokio::select! {
        ready = await_ready(nodes) => ready?,
        Some(ended) = running.join_next() => {
            let exit = ended.as_ref().map_or(Exit::NotDone, exit_before_ready);
            ended.iter().for_each(report);
            return Ok(exit);
        }
    }
    start_router.await;
    if let Some(notice) = crate::output::SLOW_BUILD {
        say(notice);
    }
    if let Some(link) = dashboard(nodes).await {
        say(&format!("dashboard: {link}"));
    }
    crate::output::print_answer(&"ready");
    let mut left: Vec<&str> = nodes.iter().map(|node| node.id.as_str()).collect();
    while let Some(ended) = running.join_next().await {
        if let Ok(ended) = &ended {
            left.retain(|id| *id != ended.id);
            let loss = loss(ended, &left, nodes.len());
            say(&if left.is_empty() { loss } else { format!("{loss} {restart}") });
        }
    }
    say("all nodes have ended");
    Ok(Exit::NotDone)
}

/// The link to the dashboard, if the first node serves one.
async fn dashboard(nodes: &[NodeOptions]) -> Option<String> {
    let endpoint = Endpoint::new("127.0.0.1", nodes.first()?.client_port);
    let index: serde_json::Value = Client::of(endpoint.clone()).ok()?.document("/").await.ok()?;
    Some(format!("{endpoint}{}", index["dashboard"].as_str()?))
}

/// A node that refuses its configuration has said what is wrong with it.
fn exit_before_ready(ended: &Ended) -> Exit {
    let code = ended.status.as_ref().ok().and_then(std::process::ExitStatus::code);
    if code == Some(Exit::Usage as i32) { Exit::Usage } else { Exit::NotDone }
}

async fn await_ready(nodes: &[NodeOptions]) -> Result<(), Failure> {
    let mut explained = Instant::now();
    for node in nodes {
        let client = Client::of(Endpoint::new("127.0.0.1", node.client_port));
        let client = client.map_err(Failure::not_done)?;
        loop {
            let readiness = client.ready().await.unwrap_or_default();
            if readiness.ready {
                break;
            }
            if let Some(reason) = readiness.checks.iter().find(|check| !check.ok)
                && explained.elapsed() >= EXPLAIN_EVERY
            {
                explained = Instant::now();
                say(&format!("node {} is starting: {}", node.id, reason.detail));
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
    Ok(())
}

fn report(ended: &Ended) {
    say(&format!("Node {} {}.", ended.id, ended.fate()));
}

/// What it means that a node has ended by itself: for the others of so many, and for the user.
fn loss(ended: &Ended, left: &[&str], nodes: usize) -> String {
    let (id, fate) = (&ended.id, ended.fate());
    if left.is_empty() {
        return format!("Node {id} {fate}.");
    }
    let keep = if left.len() == 1 { "keeps" } else { "keep" };
    // A shard has up to three replicas, and needs most of them.
    let spare = (nodes.min(REPLICAS.into()) - 1) / 2;
    let rest = if nodes - left.len() <= spare {
        format!("{} {keep} serving", join_names(left, "and"))
    } else {
        format!(
            "{} {keep} running, but too few for some keys: those are unavailable",
            join_names(left, "and")
        )
    };
    format!("Node {id} {fate}; {rest}.")
}

/// Whether a node that was asked to stop did so; one that did not is reported.
fn stopped_well(ended: &Ended) -> bool {
    let well = ended.asked && ended.status.as_ref().is_ok_and(std::process::ExitStatus::success);
    if !well {
        report(ended);
    }
    well
}

#[cfg(test)]
mod tests;
