//! `cargo xtask upgrade-test`: upgrades three nodes of the last release one after the other, under [`traffic`].
//!
//! The upgrade is [`held`], taken back, and finished. A router keeps the earlier version, and a [`mirror`] and two [`backups`] follow the cluster.
//! In the end a fourth node [`join`]s. Everything that was acknowledged has to be in the cluster, in both backups and in the mirror.
//! Optionally, the last part checks that an older release is [`refused`].

mod backups;
mod bank;
mod held;
mod jobs;
mod join;
mod mirror;
mod nodes;
mod puts;
mod redis;
mod refused;
mod traffic;
mod watcher;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use ringfort_testkit::{Cluster, free_ports, node_id, retry};
use xtask::workspace::target_directory;

use self::backups::Backups;
use self::traffic::Traffic;
use crate::earlier::earlier_executable;
use crate::launcher::{Launcher, NODES, stop_nodes};
use crate::options::{build_release, existing_file};

pub(crate) const LAST_RELEASE: &str = "9d054a63";
/// The engines of the nodes, so that the files of each engine pass between the versions.
const ENGINES: [&str; NODES] = ["memory", "lsm", "memory"];
/// The maximum time until the cluster has noticed a change of its nodes.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug, Default)]
pub(crate) struct Options {
    /// Build this commit, and upgrade from it [default: the last release]
    #[arg(long, value_name = "COMMIT")]
    from: Option<String>,
    /// Upgrade from this executable instead of building one
    #[arg(long, value_name = "PATH", value_parser = existing_file, conflicts_with = "from")]
    old_binary: Option<PathBuf>,
    /// Upgrade to this executable [default: the result of `cargo build --release`]
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    new_binary: Option<PathBuf>,
    /// Also check that the new version refuses a node with this executable of version 0.3.0
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    refused_binary: Option<PathBuf>,
}

/// What was measured: titles and values.
type Rows = Vec<(&'static str, String)>;

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let old = match &options.old_binary {
        Some(old) => old.clone(),
        None => earlier_executable(root, options.from.as_deref().unwrap_or(LAST_RELEASE))?,
    };
    let old = Launcher::new(root, old)?;
    let new =
        Launcher::new(root, options.new_binary.clone().map_or_else(|| build_release(root), Ok)?)?;
    step("start three earlier nodes");
    let (backups, redis_ports) = (Backups::new(&old)?, free_ports(NODES)?);
    let mut cluster = Cluster::start(NODES, NODES, |node, options| {
        backups
            .configure(old.configure(options))
            .set("listen.redis", &format!("127.0.0.1:{}", redis_ports[node]))
            .set("storage.engine", ENGINES[node])
    })?;
    cluster.await_feature_level()?;
    step("start an earlier mirror");
    let mut mirror = mirror::start(&cluster, &old)?;
    let result = upgrade(&mut cluster, &mut mirror, &backups, redis_ports, &old, &new);
    if result.is_err() {
        let directory = target_directory(root).join("upgrade-test");
        let saved = save_logs(&cluster, &directory)
            .and_then(|()| save_logs(&mirror, &directory.join("mirror")));
        if let Err(error) = saved {
            eprintln!("the logs of the nodes were not saved: {error:#}");
        }
    }
    println!("from {}", old.executable.display());
    for (title, value) in result? {
        println!("{title:<52}{value:>12}");
    }
    if let Some(executable) = &options.refused_binary {
        let notice = refused::run(&Launcher::new(root, executable.clone())?, &new)?;
        println!("{} is refused, and all data is intact:\n{notice}", executable.display());
    }
    Ok(())
}

fn upgrade(
    cluster: &mut Cluster,
    mirror: &mut Cluster,
    backups: &Backups,
    redis_ports: Vec<u16>,
    old: &Launcher,
    new: &Launcher,
) -> anyhow::Result<Rows> {
    step("start an earlier router and the backups");
    let (router, backup_command) = (old.router(cluster)?, backups.start(cluster, old)?);
    let with_router = |cluster: &Cluster| [cluster.ports(), vec![router.port()]].concat();
    let traffic = Traffic::new(with_router(cluster), redis_ports);
    let (joined, mut outcome) = traffic.run_during(|| {
        traffic.await_progress()?;
        held::go_back(cluster, mirror, &traffic, old, new)?;
        step("verify the backups with the earlier version");
        backups.verify(old)?;
        held::go_forward(cluster, mirror, &traffic, new)?;
        step("upgrade the paused mirror");
        mirror::upgrade(mirror, cluster, new)?;
        let joined = join::add_node(cluster, new)?;
        traffic.await_progress().map(|()| joined)
    })?;
    step("check that nothing is lost");
    outcome.check(&with_router(cluster))?;
    step("restore both backups");
    backups.check(backup_command, new, &outcome)?;
    step("switch over to the mirror");
    mirror::check(mirror, new, &outcome)?;
    let all = cluster.live();
    stop_nodes(cluster, &all)?;
    Ok([traffic.rows(&outcome), joined].concat())
}

/// Restarts a node, and returns when all traffic has continued.
fn replace(
    cluster: &mut Cluster,
    traffic: &Traffic,
    node: usize,
    launcher: &Launcher,
    holds_upgrade: bool,
) -> anyhow::Result<()> {
    restart(cluster, node, launcher, holds_upgrade)?;
    traffic.await_progress()
}

/// Stops a node with SIGTERM, and starts it with another executable and the same data. Returns when the node serves.
fn restart(
    cluster: &mut Cluster,
    node: usize,
    launcher: &Launcher,
    holds_upgrade: bool,
) -> anyhow::Result<()> {
    const HOLD: &str = "cluster.hold_upgrade";
    stop_nodes(cluster, &[node])?;
    cluster.node_mut(node).set_options(|options| {
        let options = options.binary(launcher.executable.clone());
        if holds_upgrade { options.set(HOLD, "true") } else { options.unset(HOLD) }
    });
    cluster.start_node(node)
}

/// The highest feature level that the first node's version supports.
fn newest_level(cluster: &Cluster) -> anyhow::Result<u64> {
    retry("the first node to describe the cluster", NOTICE_TIMEOUT, || {
        let document = cluster.document(0, "/v1/cluster")?;
        document["upgrade"]["newest_feature_level"].as_u64().with_context(|| document.to_string())
    })
}

fn save_logs(cluster: &Cluster, directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    for node in 0..cluster.ports().len() {
        let file = directory.join(format!("{}.log", node_id(node)));
        std::fs::write(&file, cluster.node(node).log_text())
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    eprintln!("the logs of the nodes are in {}", directory.display());
    Ok(())
}

fn step(what: &str) {
    eprintln!("upgrade-test: {what}");
}

fn millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}
