//! Lost nodes that return after a recovery, and lost nodes that had only been cut off.

use anyhow::{Context, Result, ensure};
use ringfort_check::{Verdict, check};
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::http::Request;
use ringfort_testkit::load::{LoadOptions, Recorder};
use ringfort_testkit::{Cluster, binary, free_ports, node_id};

use super::support::{
    TIMEOUT, await_applied, await_three_copies, get, key_of_each_shard, put, recover, run, served,
};
use crate::server::auth::support::await_log;
use crate::server::{disk_engine, with_small_segments};

/// Makes the first node's log show that all writes so far are committed: a large entry records the commit index.
fn confirm_all_writes(cluster: &Cluster) -> Result<()> {
    let large = "x".repeat(70 << 10);
    for key in key_of_each_shard(cluster.node(0), "fence")? {
        for value in ["small", &large] {
            put(cluster.node(0), &key, value)?;
            await_applied(cluster.node(0), &key, value)?;
        }
    }
    Ok(())
}

/// Whether a write with this version as its condition succeeds.
fn matches(cluster: &Cluster, key: &str, version: u64) -> Result<bool> {
    let (target, tag) = (format!("/v1/kv/{key}"), format!("\"{version}\""));
    let headers = &[("If-Match", tag.as_str())];
    let request = Request { method: "PUT", target: &target, headers, body: b"stale" };
    let response = served(|| Ok(cluster.node(0).client().send(&request)?))?;
    ensure!(matches!(response.status, 200 | 412), "{response:?}");
    Ok(response.status == 200)
}

#[test]
fn the_history_is_that_of_one_store_when_the_lost_majority_returns() -> Result<()> {
    let seed = ringfort_testkit::fixed_seed()?;
    let mut cluster = Cluster::start(3, 3, |node, options| {
        let engine = if (seed + node as u64).is_multiple_of(2) { disk_engine() } else { "memory" };
        with_small_segments(options.for_failover())
            .set("storage.engine", engine)
            .set("cluster.shards", "4")
    })?;
    let (mut recorder, options) =
        (Recorder::default(), LoadOptions { seed, clients: 4, ..LoadOptions::default() });
    let load = recorder.start_load_on(&cluster.ports(), &options)?;
    load.await_acknowledged(400, TIMEOUT)?;
    recorder.stop_load(load)?;
    confirm_all_writes(&cluster)?;
    let survivor = cluster.node(0).data_dir().to_owned();
    recover(&[&survivor], &["--yes"])?.expect(3, "is in use")?;

    // The majority goes on without the survivor, and is lost.
    cluster.kill(0)?;
    let lost_version = put(cluster.node(1), "only-there", "acknowledged")?;
    cluster.kill(2)?;
    recover(&[&survivor], &["--yes"])?.expect(3, "a node answers at the address of n1 ")?;
    cluster.kill(1)?;
    recover(&[&survivor], &["--yes"])?.expect(0, "Lost nodes must stay off (n1 and n2)")?;
    cluster.start_node(0)?;
    await_log(cluster.node(0), "recovered from a lost majority (recovery 1)")?;
    ensure!(get(cluster.node(0), "only-there")?.is_none());
    ensure!(put(cluster.node(0), "only-there", "anew")? > lost_version);
    ensure!(!matches(&cluster, "only-there", lost_version)?);
    ensure!(get(cluster.node(0), "only-there")?.as_deref() == Some("anew"));

    // Clients use all nodes while the old majority returns.
    let load = recorder.start_load_on(&cluster.ports(), &options)?;
    load.await_acknowledged(100, TIMEOUT)?;
    for node in [1, 2] {
        cluster.spawn(node)?;
    }
    let status = await_three_copies(&cluster, 0)?;
    load.await_acknowledged(load.acknowledged() + 200, TIMEOUT)?;
    // The returned nodes alone have everything.
    cluster.kill(0)?;
    load.await_acknowledged(load.acknowledged() + 100, TIMEOUT)?;
    recorder.stop_load(load)?;
    cluster.await_agreement()?;
    recorder.read_all(cluster.node(2).port(), &options)?;
    let history = recorder.history();
    let report = check(&history);
    println!("{} events", history.len());
    ensure!(report.verdict() == Verdict::Passed, "seed {seed}: {report}");

    let event = &cluster.document(2, "/v1/cluster")?["recoveries"][0];
    ensure!(event["number"] == 1 && event["lost_nodes"][1] == "n2", "{event}");
    ensure!(event["rebuilt_shards"].as_array().map(Vec::len) == Some(4), "{event}");
    ensure!(status["warnings"].to_string().contains("before-recovery-1"), "{status}");
    let mut shown = std::process::Command::new(binary::ringfort()?);
    let endpoint = format!("http://127.0.0.1:{}", cluster.node(2).port());
    shown.args(["cluster", "status", "--endpoint", &endpoint]);
    run(shown)?.expect(0, "recovery 1 at ")?;

    // What the lost nodes had acknowledged is in the directories that they have set aside.
    cluster.kill_all()?;
    let old = cluster.node(1).data_dir().join("before-recovery-1");
    recover(&[&old], &["--yes"])?.expect(0, "Recovery 1 is recorded")?;
    let old = with_small_segments(ringfort_testkit::ServerOptions::new()).data_dir(&old).start()?;
    let kept = get(&old, "only-there")?;
    ensure!(kept.as_deref() == Some("acknowledged"), "{kept:?}");
    Ok(())
}

/// The first node has no seeds, so it would form a cluster of its own with an empty directory. The survivor has joined later, and returns
/// at another address, which the others do not know.
#[test]
fn nodes_that_were_cut_off_stop_serving_and_rejoin_with_tls_and_users() -> Result<()> {
    // root:correct horse
    const ROOT: &str = "Basic cm9vdDpjb3JyZWN0IGhvcnNl";
    let (authority, home) = (Authority::new()?, tempfile::tempdir()?);
    let password = home.path().join("password");
    std::fs::write(&password, "correct horse")?;
    let files: Result<Vec<_>> = (0..3).map(|node| authority.sign_node(&node_id(node))).collect();
    let files = files?;
    let mut cluster = Cluster::prepare_growing(3, 3, |node, options| {
        let options = files[node].apply(with_small_segments(options.for_failover()));
        options.set("cluster.shards", "2").client_authorization(ROOT)
    })?;
    let password = password.to_str().context("a path")?;
    cluster.node_mut(0).set_options(|of| of.set("security.root_password_file", password));
    cluster.start_node(0)?;
    cluster.start_all()?;
    await_three_copies(&cluster, 0)?;
    put(cluster.node(2), "key", "before")?;
    await_applied(cluster.node(2), "key", "before")?;

    cluster.kill(2)?;
    let survivor = cluster.node(2).data_dir().to_owned();
    recover(&[&survivor], &["--yes"])?.expect(3, "a node answers at the address of n0 ")?;
    for node in [0, 1] {
        cluster.node_mut(node).pause()?;
    }
    let done = recover(&[&survivor], &["--yes", "-o", "json"])?.json()?;
    ensure!(done["silent_nodes"] == serde_json::json!(["n0", "n1"]), "{done}");
    for node in [0, 1] {
        cluster.node_mut(node).resume()?;
    }
    // They have not heard of it.
    put(cluster.node(0), "key", "cut off")?;

    let port = free_ports(1)?[0];
    cluster.node_mut(2).set_options(|options| options.peer_port(port));
    cluster.start_node(2)?;
    await_three_copies(&cluster, 2)?;
    for node in [0, 1] {
        await_log(cluster.node(node), "this node was lost in recovery 1")?;
        ensure!(get(cluster.node(node), "key")?.as_deref() == Some("before"));
    }
    for node in 0..3 {
        let mut anonymous = ringfort_testkit::http::HttpClient::new(cluster.node(node).port());
        ensure!(anonymous.get("/v1/kv/key")?.status == 401);
    }
    Ok(())
}
