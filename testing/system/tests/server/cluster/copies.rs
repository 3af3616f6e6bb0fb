//! Outdated copies of data directories, and second clusters: they are refused durably, and the remedies that they name work.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, Server, ServerOptions, binary, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

fn put(server: &Server, key: &str, value: &str) -> Result<()> {
    wait_until("a write", TIMEOUT, || {
        Ok((server.client().put(key, value.as_bytes())?.status == 200).then_some(()))
    })
}

fn await_value(server: &Server, key: &str, value: &str) -> Result<()> {
    let response = wait_until("a read", TIMEOUT, || {
        let response = server.client().get(&format!("/v1/kv/{key}"))?;
        Ok((response.status < 500).then_some(response))
    })?;
    ensure!(response.body == value.as_bytes(), "{key}: {}", response.text());
    Ok(())
}

fn await_warning(server: &Server, words: &str) -> Result<()> {
    wait_until(words, TIMEOUT, || {
        let warnings = server.client().get("/v1/cluster")?.json()["warnings"].to_string();
        Ok(warnings.contains(words).then_some(()))
    })
}

/// Starts a server, and requires that it ends with these words.
fn is_refused(server: &mut Server, words: &[&str]) -> Result<()> {
    let before = server.log_text().len();
    server.spawn()?;
    let (status, log) = (server.wait()?, server.log_text());
    let says = words.iter().all(|word| log[before..].contains(word));
    ensure!(status.code() == Some(3) && says, "{status}: {log}");
    Ok(())
}

/// Runs the command, and requires an exit code and words in its output.
fn lift(data_dir: &Path, flags: &[&str], code: i32, words: &str) -> Result<()> {
    let mut command = Command::new(binary::ringfort()?);
    command.args(["cluster", "lift-refusal", "--data-dir"]).arg(data_dir).args(flags);
    let output = command.output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(code) && said.contains(words), "{output:?}");
    Ok(())
}

/// What a node has stored about the marks of others.
fn seen(server: &Server) -> Result<serde_json::Value> {
    let file = std::fs::read(server.data_dir().join("lineage.json"))?;
    Ok(serde_json::from_slice::<serde_json::Value>(&file)?["content"]["seen"].take())
}

/// Whether a node has stored a mark of the latest start of another one.
fn has_seen_start(witness: &Server, node: &Server) -> Result<bool> {
    let file = std::fs::read(node.data_dir().join("lineage.json"))?;
    let own = &serde_json::from_slice::<serde_json::Value>(&file)?["content"];
    let newest = own["lineage"]["marks"].as_array().and_then(|marks| marks.last());
    let directory = own["incarnation"].as_str().context("an incarnation")?;
    Ok(seen(witness)?[directory]["start"] == newest.context("a mark")?["start"])
}

#[test]
fn a_copy_that_appears_while_its_node_is_down_is_refused_until_that_is_lifted() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    put(cluster.node(0), "key", "old")?;
    cluster.kill(2)?;
    let directory = cluster.node(2).home().join("copy");
    let copied =
        Command::new("cp").arg("-a").arg(cluster.node(2).data_dir()).arg(&directory).status()?;
    ensure!(copied.success());
    let mut copy = ServerOptions::new().data_dir(&directory).prepare()?;
    cluster.start_all()?;
    wait_until("both other nodes to store a mark", TIMEOUT, || {
        put(cluster.node(2), "key", "between")?;
        let knows = |node| has_seen_start(cluster.node(node), cluster.node(2));
        Ok((knows(0)? && knows(1)?).then_some(()))
    })?;
    // The copy and node 1 are a majority, and neither has this write.
    cluster.kill(1)?;
    put(cluster.node(0), "key", "new")?;
    cluster.kill(0)?;
    cluster.kill(2)?;
    cluster.spawn(1)?;
    is_refused(&mut copy, &["outdated_copy", "--replace n2", "lift-refusal"])?;
    cluster.start_all()?;
    await_value(cluster.node(1), "key", "new")?;
    await_warning(cluster.node(0), "a copy of the data directory of n2 was refused")?;

    is_refused(&mut copy, &["cannot start", "is refused as an outdated copy"])?;
    let warnings = ringfort_server::data_dir_warnings(&directory, 1 << 20).concat();
    ensure!(warnings.contains("is refused as an outdated copy"), "{warnings}");
    lift(&directory, &[], 2, "may be lost")?;
    lift(&directory, &["--dry-run"], 0, "nothing was changed")?;
    cluster.kill(2)?;
    lift(&directory, &["--yes"], 0, "may be lost")?;
    lift(&directory, &["--yes"], 3, "it is not refused")?;
    copy.restart()?;
    await_value(&copy, "key", "new")?;
    wait_until("a mark of the copy to be stored", TIMEOUT, || {
        put(&copy, "key", "newest")?;
        Ok(has_seen_start(cluster.node(0), &copy)?.then_some(()))
    })?;
    is_refused(cluster.node_mut(2), &["outdated_copy"])
}

#[test]
fn a_first_node_that_lost_its_disk_stops_and_can_carry_on_or_rejoin() -> Result<()> {
    let mut cluster = Cluster::prepare_growing(3, 3, |_, options| options.for_failover())?;
    (0..3).try_for_each(|node| cluster.start_node(node))?;
    super::membership::await_placed(&cluster, 3, &[0, 1, 2])?;
    put(cluster.node(0), "order", "paid")?;
    cluster.kill_all()?;
    let data_dir = cluster.node(0).data_dir().to_owned();
    std::fs::remove_dir_all(&data_dir)?;
    cluster.start_node(0)?;
    put(cluster.node(0), "parcel", "sent")?;
    (1..3).try_for_each(|node| cluster.spawn(node))?;
    ensure!(cluster.node_mut(0).wait()?.code() == Some(3));
    cluster.stopped(0);
    is_refused(
        cluster.node_mut(0),
        &["cannot start", "second cluster", "--replace n0", "lift-refusal"],
    )?;

    lift(&data_dir, &["--yes"], 0, "carry on")?;
    cluster.start_node(0)?;
    await_warning(cluster.node(0), "expects its member n0 at this address")?;
    await_value(cluster.node(0), "parcel", "sent")?;

    cluster.kill(0)?;
    std::fs::rename(&data_dir, cluster.node(0).home().join("away"))?;
    let seeds =
        [1, 2].map(|node| format!("127.0.0.1:{}", cluster.node(node).peer_port())).join(",");
    cluster.node_mut(0).set_options(|options| {
        options
            .set("cluster.seeds", &seeds)
            .set("cluster.bootstrap_expect", "0")
            .set("cluster.replace", "n0")
    });
    cluster.start_node(0)?;
    await_value(cluster.node(0), "order", "paid")
}

#[test]
fn a_first_node_that_lost_its_disk_stops_before_it_serves_if_other_machines_can_call_it()
-> Result<()> {
    let mut cluster = Cluster::prepare_growing(2, 2, |_, options| options.for_failover())?;
    (0..2).try_for_each(|node| cluster.start_node(node))?;
    super::membership::await_placed(&cluster, 2, &[0, 1])?;
    cluster.kill(0)?;
    std::fs::remove_dir_all(cluster.node(0).data_dir())?;
    // A name does not show that the address is a loopback address.
    let name = format!("localhost:{}", cluster.node(0).peer_port());
    cluster.node_mut(0).set_options(|options| options.set("listen.advertise_peer", &name));
    let before = cluster.node(0).log_text().len();
    is_refused(cluster.node_mut(0), &["second cluster"])?;
    let log = cluster.node(0).log_text();
    ensure!(!log[before..].contains("serving clients"), "{log}");
    Ok(())
}

#[test]
fn a_lone_founder_repeats_its_pause_until_it_has_completed_the_pause() -> Result<()> {
    let mut server = ServerOptions::new().prepare()?;
    let name = format!("localhost:{}", server.peer_port());
    server.set_options(|options| options.set("listen.advertise_peer", &name));
    let pauses = |server: &Server| server.log_text().matches("and serves after").count();
    server.spawn()?;
    wait_until("the pause", TIMEOUT, || Ok((pauses(&server) == 1).then_some(())))?;
    server.kill()?;
    // On a busy machine, the pause may have ended before the kill.
    let is_interrupted = !server.log_text().contains("serving clients");
    for _ in 0..2 {
        server.spawn()?;
        server.await_ready()?;
        server.kill()?;
        ensure!(pauses(&server) == 1 + usize::from(is_interrupted), "{}", server.log_text());
    }
    Ok(())
}

#[test]
fn a_first_node_without_an_id_that_lost_its_disk_stops_and_is_told_whom_to_replace() -> Result<()> {
    let mut cluster = Cluster::prepare_growing(3, 3, |node, options| match node {
        0 => options.for_failover().unset("node.id"),
        _ => options.for_failover(),
    })?;
    (0..3).try_for_each(|node| cluster.start_node(node))?;
    let former = wait_until("three copies", TIMEOUT, || {
        let view = cluster.node(0).client().get("/v1/cluster")?.json();
        let nodes = view["nodes"].as_array().context("nodes")?;
        let is_placed = nodes.len() == 3
            && nodes.iter().all(|node| node["state"] == "active")
            && view["tasks"].as_array().is_some_and(Vec::is_empty);
        Ok(view["answered_by"].as_str().filter(|_| is_placed).map(str::to_owned))
    })?;
    put(cluster.node(0), "order", "paid")?;
    cluster.kill_all()?;
    let data_dir = cluster.node(0).data_dir().to_owned();
    std::fs::remove_dir_all(&data_dir)?;
    cluster.start_node(0)?;
    // The evidence outlasts a restart of the emptied node.
    cluster.kill(0)?;
    cluster.start_node(0)?;
    (1..3).try_for_each(|node| cluster.spawn(node))?;
    ensure!(cluster.node_mut(0).wait()?.code() == Some(3));
    cluster.stopped(0);
    is_refused(cluster.node_mut(0), &["second cluster", &format!("`--replace {former}`")])?;

    std::fs::rename(&data_dir, cluster.node(0).home().join("away"))?;
    let seeds = format!("127.0.0.1:{}", cluster.node(1).peer_port());
    cluster.node_mut(0).set_options(|options| {
        options
            .set("cluster.seeds", &seeds)
            .set("cluster.bootstrap_expect", "0")
            .set("cluster.replace", &former)
    });
    cluster.start_node(0)?;
    await_value(cluster.node(0), "order", "paid")
}
