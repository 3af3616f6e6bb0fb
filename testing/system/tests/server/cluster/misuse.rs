//! Nodes that do not belong where they are: each is refused, its own log says why, and the cluster goes on. And what those that
//! do belong say.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, Leaders, Server, ServerOptions, node_id, wait_until};

use super::moves::peer_of;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Enough to reach every shard.
const WRITES: usize = 30;

pub(super) fn await_said(server: &Server, words: &[&str]) -> Result<()> {
    let said = || {
        let log = server.log_text();
        Ok(log.lines().any(|line| words.iter().all(|word| line.contains(word))).then_some(()))
    };
    let awaited = wait_until(&format!("a log line with {words:?}"), TIMEOUT, said);
    awaited.with_context(|| format!("its log:\n{}", server.log_text()))
}

/// The cluster serves through each of these nodes.
fn serves(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    for node in nodes {
        let mut http = cluster.node(*node).client();
        for number in 0..WRITES {
            // A node that was lost just now is noticed by what fails on the way to it.
            wait_until("a write to be acknowledged", TIMEOUT, || {
                let response = http.put(&format!("key-{number}"), node_id(*node).as_bytes())?;
                let refused = matches!(response.status, 503 | 504);
                ensure!(response.status == 200 || refused, "{}", response.text());
                Ok((!refused).then_some(()))
            })?;
        }
    }
    Ok(())
}

/// Who leads each of eight shards once leaders are spread over three nodes: from then on they change where something is wrong.
fn spread(cluster: &Cluster) -> Result<Leaders> {
    wait_until("leaders to be spread", TIMEOUT, || {
        let leaders = cluster.await_agreement()?;
        let led = |node| leaders.values().filter(|(leader, _)| *leader == node_id(node)).count();
        Ok((0..3).all(|node| led(node) <= 3).then_some(leaders))
    })
}

/// Whether a node says that it is ready. One that does not listen yet says nothing.
pub(super) fn is_ready(server: &Server) -> bool {
    server.client().get("/readyz").is_ok_and(|response| response.status == 200)
}

#[test]
fn a_node_of_another_cluster_at_a_peers_address_is_not_taken_for_the_peer() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    let place = cluster.node(2).peer_port();
    cluster.kill(2)?;
    // It forms a cluster of its own first, and comes to the address afterwards.
    let mut foreign = ServerOptions::new().set("node.id", "other").start()?;
    let cluster_id = foreign.client().get("/v1/cluster")?.json()["cluster_id"].to_string();
    foreign.kill()?;
    foreign.restart_with(|options| options.peer_port(place))?;
    for node in 0..2 {
        await_said(cluster.node(node), &["n2", "wrong_cluster", cluster_id.trim_matches('"')])?;
    }
    serves(&cluster, &[0, 1])?;
    await_said(&foreign, &["expects its member n2", "remove or replace n2"])?;
    ensure!(is_ready(&foreign), "a node with another id has stopped");
    foreign.kill()?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    serves(&cluster, &[2])
}

#[test]
fn a_node_of_another_cluster_that_has_this_ones_addresses_says_that_it_is_refused() -> Result<()> {
    let mut other = Cluster::start(3, 3, |_, options| options.for_failover())?;
    other.kill(1)?;
    let place = other.node(1).peer_port();
    // A node that hears of an existing cluster while it forms one would ask to join that cluster instead.
    [0, 2].into_iter().try_for_each(|node| other.node_mut(node).pause())?;
    let one = Cluster::start(3, 3, |node, options| match node {
        1 => options.for_failover().peer_port(place),
        _ => options.for_failover(),
    })?;
    [0, 2].into_iter().try_for_each(|node| other.node_mut(node).resume())?;
    for node in [0, 2] {
        await_said(other.node(node), &["n1", "wrong_cluster"])?;
    }
    serves(&other, &[0, 2])?;
    await_said(one.node(1), &["of another cluster", "expects its member n1"])?;
    one.await_agreement()?;
    serves(&one, &[0, 1, 2])
}

#[test]
fn a_wiped_disk_under_an_old_node_id_is_refused() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    serves(&cluster, &[0])?;
    cluster.kill(1)?;
    let data = cluster.node(1).data_dir().to_owned();
    let aside = cluster.node(1).home().join("aside");
    std::fs::rename(&data, &aside)?;
    std::fs::create_dir(&data)?;
    cluster.spawn(1)?;
    await_said(cluster.node(1), &["n1", "its disk was wiped or replaced"])?;
    ensure!(!is_ready(cluster.node(1)), "a node without its data says that it is ready");
    serves(&cluster, &[0, 2])?;
    // With its own disk it belongs there again.
    cluster.kill(1)?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&aside, &data)?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    serves(&cluster, &[1])
}

#[test]
fn a_second_node_of_the_same_id_is_refused() -> Result<()> {
    let cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    let before = spread(&cluster)?;
    let seeds: Vec<_> =
        (0..3).map(|node| format!("127.0.0.1:{}", cluster.node(node).peer_port())).collect();
    let second = ServerOptions::new()
        .set("node.id", "n0")
        .set("cluster.seeds", &seeds.join(","))
        .set("cluster.bootstrap_expect", "3");
    let mut second = second.prepare()?;
    second.spawn()?;
    await_said(&second, &["n0", "a second node has node.id"])?;
    ensure!(!is_ready(&second), "a second n0 says that it is ready");
    wait_until("`/readyz` to name the remedy", Duration::from_secs(60), || {
        Ok(second.client().get("/readyz")?.text().contains("--replace n0").then_some(()))
    })?;
    serves(&cluster, &[0, 1, 2])?;
    ensure!(cluster.await_agreement()? == before || was_slow(&cluster), "leaders changed");
    Ok(())
}

/// Whether a line of a log says that the machine is too busy. A node then gives its leaderships away.
fn says_slow(line: &str) -> bool {
    line.contains("its disk is slow") || line.contains("it waits for the processor")
}

/// The simulator's `steady_scenarios` and the transport's tests of duplicates make no such exception.
fn was_slow(cluster: &Cluster) -> bool {
    (0..3).any(|node| cluster.node(node).log_text().lines().any(says_slow))
}

/// A correct setup needs no warning.
#[test]
fn a_healthy_start_warns_of_nothing() -> Result<()> {
    let cluster = Cluster::start(3, 3, |_, options| options)?;
    cluster.await_agreement()?;
    for node in 0..3 {
        let log = cluster.node(node).log_text();
        let loud = log.lines().filter(|line| line.contains("WARN") || line.contains("ERROR"));
        let loud: Vec<_> = loud.filter(|line| !says_slow(line)).collect();
        ensure!(loud.is_empty(), "{}: {loud:#?}", node_id(node));
    }
    Ok(())
}

/// A server, not started, on a copy of node 1's data directory, and node 1 running again.
fn with_copy(cluster: &mut Cluster) -> Result<Server> {
    cluster.kill(1)?;
    let directory = cluster.node(1).home().join("copy");
    std::fs::create_dir(&directory)?;
    for entry in std::fs::read_dir(cluster.node(1).data_dir())? {
        let entry = entry?;
        std::fs::copy(entry.path(), directory.join(entry.file_name()))?;
    }
    cluster.start_all()?;
    cluster.await_agreement()?;
    ServerOptions::new().data_dir(&directory).prepare()
}

#[test]
fn a_copy_of_a_data_directory_beside_its_node_is_refused_and_ends() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    serves(&cluster, &[0, 1, 2])?;
    let mut copy = with_copy(&mut cluster)?;
    let before = spread(&cluster)?;
    copy.spawn()?;
    let status = copy.wait().with_context(|| format!("its log:\n{}", copy.log_text()))?;
    ensure!(status.code() == Some(3), "the copy ended with {status}");
    await_said(&copy, &["the process ends", "is refused as an outdated copy"])?;
    serves(&cluster, &[0, 1, 2])?;
    let (after, log) = (cluster.await_agreement()?, cluster.node(1).log_text());
    ensure!(after == before || was_slow(&cluster), "leaders changed: {before:?} to {after:?}");
    ensure!(!log.contains("duplicate_node"), "the node was taken for its copy:\n{log}");
    // Killed and started again at once it is the node, whatever others know of it yet.
    cluster.kill(1)?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    serves(&cluster, &[1])
}

/// Something supervises both, and the copy is quicker.
#[test]
fn a_copy_that_comes_while_its_node_starts_again_gives_way_to_it() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    serves(&cluster, &[0, 1, 2])?;
    let mut copy = with_copy(&mut cluster)?;
    // The copy does not have these.
    serves(&cluster, &[2])?;
    cluster.await_agreement()?;
    cluster.kill(1)?;
    copy.spawn()?;
    let own = cluster.node(1).peer_port();
    cluster.start_all().with_context(|| format!("its log:\n{}", cluster.node(1).log_text()))?;
    let status = copy.wait().with_context(|| format!("its log:\n{}", copy.log_text()))?;
    ensure!(status.code() == Some(3), "the copy ended with {status}");
    await_said(&copy, &["outdated_copy"])?;
    cluster.await_agreement()?;
    for at in 0..3 {
        wait_until("n1 to be at its own address", TIMEOUT, || {
            Ok((peer_of(&cluster, at, 1)? == format!("127.0.0.1:{own}")).then_some(()))
        })?;
        for number in 0..WRITES {
            let response = cluster.node(at).client().get(&format!("/v1/kv/key-{number}"))?;
            ensure!(response.body == node_id(2).as_bytes(), "key-{number}: {}", response.text());
        }
    }
    serves(&cluster, &[0, 1, 2])
}

#[test]
fn settings_that_differ_are_warned_about_by_every_node() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.kill(1)?;
    cluster.node_mut(1).set_options(|options| {
        options
            .set("cluster.shards", "16")
            .set("cluster.replication_factor", "1")
            .set("raft.election_timeout", "2s")
    });
    cluster.start_all()?;
    cluster.await_agreement()?;
    let wanted = [
        "n1: cluster.shards is configured as 16, but the cluster uses 8, as set when it was formed: configure 8 and restart the node",
        "n1: cluster.replication_factor is configured as 1, but the cluster uses 3, which `ringfort cluster set replication_factor=1` changes. Run that, or configure 3 and restart the node",
        "n1: raft.election_timeout is configured as 2s, but the cluster uses 1s, which `ringfort cluster set election_timeout=2s` changes. Run that, or configure 1s and restart the node",
    ];
    for node in 0..3 {
        // The others hear of it within a second.
        wait_until(&format!("{} to warn of n1 alone", node_id(node)), TIMEOUT, || {
            let document = cluster.document(node, "/v1/cluster")?;
            Ok((document["warnings"] == serde_json::json!(wanted)).then_some(()))
        })?;
    }
    serves(&cluster, &[0, 1, 2])
}
