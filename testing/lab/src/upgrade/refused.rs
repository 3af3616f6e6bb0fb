//! A release that is too old for a rolling upgrade. The new version refuses its nodes, and no directory is harmed by the meeting.

use anyhow::{Context, ensure};
use ringfort_testkit::{Cluster, Server, retry};

use super::nodes::{Change, Nodes};
use super::{NOTICE_TIMEOUT, puts, step};
use crate::launcher::{Launcher, stop_nodes};

/// The number of keys in each cluster.
const KEYS: usize = 100;

/// Returns the line of the log that has the refusal.
pub(super) fn run(old: &Launcher, new: &Launcher) -> anyhow::Result<String> {
    step("let a refused node contact a new cluster");
    let (mut old_cluster, old_keys) = start(old, 3)?;
    let (mut new_cluster, new_keys) = start(new, 1)?;
    let versions = [version(&old_cluster)?, version(&new_cluster)?];
    let seed = format!("127.0.0.1:{}", new_cluster.node(0).peer_port());
    stop_nodes(&mut old_cluster, &[0])?;
    old_cluster
        .node_mut(0)
        .set_options(|it| it.set("cluster.seeds", &seed).set("cluster.bootstrap_expect", "0"));
    old_cluster.start_node(0)?;
    await_refusal(new_cluster.node(0), &versions)?;
    reopen(&mut new_cluster, new, &new_keys)?;

    step("upgrade one node of the refused release, and go back");
    stop_nodes(&mut old_cluster, &[2])?;
    old_cluster.node_mut(2).set_options(|options| options.binary(new.executable.clone()));
    old_cluster.spawn(2)?;
    let notice = await_refusal(old_cluster.node(2), &versions)?;
    reopen(&mut old_cluster, old, &old_keys)?;
    // Every majority now needs the directory that the new version has opened.
    stop_nodes(&mut old_cluster, &[0])?;
    retry("the keys of two nodes", NOTICE_TIMEOUT, || check(old_cluster.node(2), &old_keys))?;

    step("upgrade all nodes of the refused release at once");
    reopen(&mut old_cluster, new, &old_keys)?;
    Ok(notice)
}

/// Starts a cluster, and writes keys.
fn start(launcher: &Launcher, nodes: usize) -> anyhow::Result<(Cluster, Vec<Change>)> {
    let cluster = launcher.cluster_with(nodes, |options| options)?;
    cluster.await_feature_level()?;
    let clients = Nodes::new(cluster.ports());
    let keys = (0..KEYS).map(|number| puts::put(&clients, nodes, number));
    Ok((cluster, keys.collect::<anyhow::Result<_>>()?))
}

fn version(cluster: &Cluster) -> anyhow::Result<String> {
    let document = cluster.document(0, "/version")?;
    Ok(document["version"].as_str().with_context(|| document.to_string())?.to_owned())
}

fn await_refusal(node: &Server, versions: &[String]) -> anyhow::Result<String> {
    retry(&format!("a refusal that names {versions:?} and the upgrade"), NOTICE_TIMEOUT, || {
        let log = node.log_text();
        let names_versions = |line: &&str| versions.iter().all(|version| line.contains(version));
        let refusal = log.lines().filter(names_versions).find(|line| line.contains("upgrade"));
        Ok(refusal.with_context(|| format!("the new node's log is:\n{log}"))?.to_owned())
    })
}

/// Stops all nodes, starts them with an executable, and reads the keys through each node.
fn reopen(cluster: &mut Cluster, launcher: &Launcher, keys: &[Change]) -> anyhow::Result<()> {
    stop_nodes(cluster, &cluster.live())?;
    for node in 0..cluster.ports().len() {
        cluster.node_mut(node).set_options(|options| options.binary(launcher.executable.clone()));
    }
    cluster.start_all()?;
    cluster.live().into_iter().try_for_each(|node| check(cluster.node(node), keys))
}

fn check(node: &Server, keys: &[Change]) -> anyhow::Result<()> {
    let count = node.client().get("/v1/count")?.json();
    ensure!(count["count"] == keys.len(), "{} keys were written, but there is {count}", keys.len());
    puts::check_values(&Nodes::new(vec![node.port()]), keys)
}
