//! Nodes that cannot serve say so, and say what helps. Each remedy is followed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, ServerOptions, wait_until};

use super::membership::change;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until an answer contains a text. Returns its status.
fn await_text(cluster: &Cluster, node: usize, target: &str, text: &str) -> Result<u16> {
    let mut last = String::new();
    let found = wait_until(text, TIMEOUT, || {
        // The node may not listen yet.
        let Ok(answer) = cluster.node(node).client().get(target) else { return Ok(None) };
        last = answer.text();
        Ok(last.contains(text).then_some(answer.status))
    });
    found.with_context(|| last)
}

/// A node with one key, and the position of a second one that has not been started.
fn first_and_second(second: impl Fn(ServerOptions) -> ServerOptions) -> Result<(Cluster, usize)> {
    let mut cluster = Cluster::prepare_growing(1, 3, |_, options| options)?;
    cluster.start_node(0)?;
    ensure!(cluster.node(0).client().put("key", b"value")?.status == 200);
    let node = cluster.add(second)?;
    Ok((cluster, node))
}

fn expect_served(cluster: &Cluster, node: usize) -> Result<()> {
    let found = cluster.node(node).client().get("/v1/kv/key")?;
    ensure!((found.status, &*found.body) == (200, &b"value"[..]), "{}", found.text());
    Ok(())
}

#[test]
fn a_node_that_others_cannot_reach_is_not_ready_until_its_address_is_corrected() -> Result<()> {
    // The port of a node that never starts.
    let unused = ServerOptions::new().prepare()?;
    let wrong = format!("127.0.0.1:{}", unused.peer_port());
    let (mut cluster, node) =
        first_and_second(|options| options.set("listen.advertise_peer", &wrong))?;
    cluster.spawn(node)?;
    let remedy = format!("{wrong} (listen.advertise_peer)");
    ensure!(await_text(&cluster, node, "/readyz", &remedy)? == 503);
    await_text(&cluster, 0, "/v1/cluster", &format!("cannot connect to it at {wrong}"))?;
    cluster.kill(node)?;
    cluster.node_mut(node).set_options(|options| options.unset("listen.advertise_peer"));
    cluster.start_node(node)?;
    expect_served(&cluster, node)
}

#[test]
fn a_removed_node_says_so_and_joins_again_when_it_is_emptied() -> Result<()> {
    let (mut cluster, node) = first_and_second(|options| options)?;
    cluster.start_node(node)?;
    cluster.kill(node)?;
    let planned = wait_until("the node to count as stopped", TIMEOUT, || {
        let (status, answer) =
            change(&cluster, 0, "DELETE", "/v1/cluster/nodes/n1?dry_run=true", "")?;
        Ok((status < 300).then_some(answer))
    })?;
    ensure!(planned["detail"] == "node n1 will be removed; it holds no replicas", "{planned}");
    let (_, done) = change(&cluster, 0, "DELETE", "/v1/cluster/nodes/n1", "")?;
    ensure!(done["detail"] == "node n1 is removed; it held no replicas", "{done}");
    cluster.spawn(node)?;
    let removed = "this node was removed from its cluster";
    for target in ["/readyz", "/v1/kv/key", "/v1/kv/key?consistency=stale", "/v1/cluster"] {
        ensure!(await_text(&cluster, node, target, removed)? == 503, "{target}");
    }
    let refused = cluster.node(node).client().put("key", b"other")?.json();
    ensure!(refused["outcome"] == "not_applied", "{refused}");
    let is_logged = || Ok(cluster.node(node).log_text().contains(removed).then_some(()));
    wait_until("the log to say so", TIMEOUT, is_logged)?;
    cluster.kill(node)?;
    std::fs::remove_dir_all(cluster.node(node).data_dir())?;
    cluster.start_node(node)?;
    expect_served(&cluster, node)
}

#[test]
fn a_lost_majority_leads_to_the_recovery() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.kill(1)?;
    await_text(&cluster, 0, "/v1/cluster", "or add a node")?;
    cluster.kill(2)?;
    let recovery = "`ringfort cluster recover --help`";
    await_text(&cluster, 0, "/v1/cluster", recovery)?;
    let conditions = cluster.document(0, "/v1/cluster")?["conditions"].clone();
    for down in [&conditions[1], &conditions[2]] {
        let names_recovery = |field: &str| down[field].to_string().contains(recovery);
        ensure!(
            ["reason", "remedy", "evidence"].map(names_recovery) == [true, true, false],
            "{down}"
        );
    }
    ensure!(!conditions.to_string().contains("add a node"), "{conditions}");
    // If n0 leads the catalog, it takes n1 for running until it steps down.
    let refused = wait_until("n1 not to count as running", TIMEOUT, || {
        let (_, refused) = change(&cluster, 0, "DELETE", "/v1/cluster/nodes/n1", "")?;
        Ok((!refused.to_string().contains("node n1 runs")).then_some(refused))
    })?;
    ensure!(refused["detail"].as_str().is_some_and(|why| why.contains(recovery)), "{refused}");
    await_text(&cluster, 0, "/readyz", "\"ready\":false")?;
    await_text(&cluster, 0, "/readyz", "no contact with n1 and n2: start").map(drop)
}

#[test]
fn warnings_about_settings_end_when_their_remedies_are_followed() -> Result<()> {
    let (mut cluster, _) = first_and_second(|options| options)?;
    let restart = |cluster: &mut Cluster, setting: &str, value: &str| {
        cluster.kill(0)?;
        cluster.node_mut(0).set_options(|options| options.set(setting, value));
        cluster.start_node(0)
    };
    let warnings =
        |cluster: &Cluster| anyhow::Ok(cluster.document(0, "/v1/cluster")?["warnings"].to_string());
    restart(&mut cluster, "cluster.replication_factor", "1")?;
    ensure!(warnings(&cluster)?.contains("`ringfort cluster set replication_factor=1`"));
    wait_until("the command to end the warning", TIMEOUT, || {
        change(&cluster, 0, "PATCH", "/v1/cluster/settings", r#"{"replication_factor":1}"#)?;
        Ok((!warnings(&cluster)?.contains("is configured as")).then_some(()))
    })?;
    restart(&mut cluster, "cluster.shards", "16")?;
    ensure!(warnings(&cluster)?.contains("configure 8 and restart the node"));
    restart(&mut cluster, "cluster.shards", "8")?;
    ensure!(!warnings(&cluster)?.contains("is configured as"));
    Ok(())
}
