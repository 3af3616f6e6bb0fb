//! `cargo xtask upgrade-test`: upgrades three nodes of an earlier commit one after the other, under [`traffic`].
//!
//! The upgrade from the [`first`] release is tested for its refusals. From a later release the upgrade is [`held`], taken back, and
//! finished. In the end a fourth node [`join`]s, and everything that was acknowledged has to be there.

mod bank;
mod first;
mod held;
mod join;
mod nodes;
mod puts;
mod traffic;
mod watcher;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use ringfort_testkit::{Cluster, node_id};
use xtask::workspace::target_directory;

use self::traffic::Traffic;
use crate::earlier::earlier_executable;
use crate::launcher::{Launcher, stop_nodes};
use crate::options::{build_release, existing_file};

/// The released commits, oldest first.
const RELEASES: [&str; 5] = ["6e9fdf9", "277e179", "5705772a", "5ea8afa2", LAST_RELEASE];
pub(crate) const LAST_RELEASE: &str = "9d054a63";
/// The feature level that has transactions and watches.
const TRANSACTIONS_LEVEL: u64 = 5;
/// The maximum time until the cluster has noticed a change of its nodes.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug, Default)]
pub(crate) struct Options {
    /// Build this commit, and upgrade from it [default: each release in turn]
    #[arg(long, value_name = "COMMIT")]
    from: Option<String>,
    /// Upgrade from this executable instead of building one
    #[arg(long, value_name = "PATH", value_parser = existing_file, conflicts_with = "from")]
    old_binary: Option<PathBuf>,
    /// Upgrade to this executable [default: the result of `cargo build --release`]
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    new_binary: Option<PathBuf>,
}

/// What was measured: titles and values.
type Rows = Vec<(&'static str, String)>;

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let earlier = match (&options.old_binary, &options.from) {
        (Some(old), _) => vec![old.clone()],
        (None, Some(commit)) => vec![earlier_executable(root, commit)?],
        (None, None) => RELEASES
            .iter()
            .map(|commit| earlier_executable(root, commit))
            .collect::<Result<_, _>>()?,
    };
    let new =
        Launcher::new(root, options.new_binary.clone().map_or_else(|| build_release(root), Ok)?)?;
    for old in earlier {
        let old = Launcher::new(root, old)?;
        step("start three earlier nodes");
        let mut cluster = old.cluster()?;
        let result = upgrade(&mut cluster, &old, &new);
        if result.is_err()
            && let Err(error) = save_logs(&cluster, &target_directory(root).join("upgrade-test"))
        {
            eprintln!("the logs of the nodes were not saved: {error:#}");
        }
        println!("from {}", old.executable.display());
        for (title, value) in result? {
            println!("{title:<52}{value:>12}");
        }
    }
    Ok(())
}

fn upgrade(cluster: &mut Cluster, old: &Launcher, new: &Launcher) -> anyhow::Result<Rows> {
    // The first release has no settings.
    let is_first = cluster.node(0).client().get("/v1/cluster/settings")?.status != 200;
    let traffic = Traffic::new(cluster.ports(), !is_first && has_transactions(cluster)?);
    let (joined, mut outcome) = traffic.run_during(|| {
        traffic.await_progress()?;
        if is_first {
            first::upgrade(cluster, &traffic, new)?;
        } else {
            held::go_back_and_finish(cluster, &traffic, old, new)?;
            join::start(cluster, new)?;
        }
        let joined = join::await_share(cluster)?;
        traffic.await_progress().map(|()| joined)
    })?;
    step("check that nothing is lost");
    outcome.check(&cluster.ports())?;
    let all = cluster.live();
    stop_nodes(cluster, &all)?;
    Ok([traffic.rows(&outcome), joined].concat())
}

fn has_transactions(cluster: &Cluster) -> anyhow::Result<bool> {
    cluster.await_feature_level()?;
    // Releases before 0.2.0 do not report their level.
    let level = cluster.document(0, "/v1/cluster")?["upgrade"]["feature_level"].as_u64();
    Ok(level >= Some(TRANSACTIONS_LEVEL))
}

/// Stops a node with SIGTERM, and starts it with another executable and the same data. Returns when the node serves and all traffic has
/// continued.
fn replace(
    cluster: &mut Cluster,
    traffic: &Traffic,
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
    cluster.start_node(node)?;
    traffic.await_progress()
}

/// Whether a text gives the earlier version of one of the nodes as the reason.
fn names_one_of(text: &str, nodes: &[String]) -> bool {
    nodes.iter().any(|node| text.contains(&format!("node {node} runs version")))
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
