//! Nodes die, hang and get slow, and the cluster notices and repairs that without a command.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use ringfort_check::{Verdict, check};
use ringfort_testkit::load::{LoadOptions, Recorder};
use ringfort_testkit::{Cluster, ServerOptions, ShimOptions, node_id, wait_until};
use serde_json::Value;

use super::membership::{await_placed, await_writes, change};

const DEADLINE: Duration = Duration::from_secs(60);

/// The condition of a node, as another one shows it.
fn condition(cluster: &Cluster, at: usize, of: usize) -> Result<Value> {
    let mut document = cluster.document(at, "/v1/cluster")?;
    let mut conditions = document["conditions"].as_array_mut().into_iter().flatten();
    let found = conditions.find(|condition| condition["node"] == node_id(of).as_str());
    found.map(Value::take).context("the node has no condition")
}

fn await_condition(
    cluster: &Cluster,
    (at, of): (usize, usize),
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Result<Value> {
    wait_until(what, DEADLINE, || Ok(Some(condition(cluster, at, of)?).filter(&holds)))
}

fn set_repair_after(cluster: &Cluster, millis: u64) -> Result<(u16, Value)> {
    let body = format!("{{\"repair_after_ms\":{millis}}}");
    // A new cluster may not have its feature level yet.
    wait_until("the setting to be decided", DEADLINE, || {
        let answer = change(cluster, 0, "PATCH", "/v1/cluster/settings", &body)?;
        Ok((!matches!(answer.0, 409 | 503 | 504)).then_some(answer))
    })
}

fn led_by(cluster: &Cluster, at: usize, node: usize) -> Result<u64> {
    let document = cluster.document(at, "/v1/cluster/nodes")?;
    document["nodes"][node]["leaders"].as_u64().context("no number of leaders")
}

#[test]
fn a_dead_node_is_rebuilt_elsewhere_and_gets_its_share_when_it_returns() -> Result<()> {
    let seed = ringfort_testkit::fixed_seed()?;
    let mut cluster = Cluster::start(4, 3, |_, options| options.for_failover())?;
    ensure!(cluster.document(0, "/v1/cluster/settings")?["repair_after_ms"] == 600_000);
    ensure!(set_repair_after(&cluster, 10)?.0 == 400);
    let (status, answer) = set_repair_after(&cluster, 2_000)?;
    ensure!(status == 200 && answer["repair_after_ms"] == 2_000, "{answer}");
    let mut recorder = Recorder::default();
    let options = LoadOptions { seed, ..LoadOptions::default() };
    let load = recorder.start_load_on(&cluster.ports(), &options)?;
    let mut script = || {
        await_writes(&load)?;
        cluster.kill(3)?;
        await_placed(&cluster, 3, &[0, 1, 2])?;
        let shown = condition(&cluster, 1, 3)?;
        ensure!(shown["state"] == "down", "{shown}");
        ensure!(cluster.node(0).log_text().contains("other nodes rebuild its replicas"));
        await_writes(&load)?;
        cluster.spawn(3)?;
        cluster.await_ready(3)?;
        wait_until("the node to get its share", DEADLINE, || {
            let nodes = cluster.document(0, "/v1/cluster/nodes")?;
            Ok((nodes["nodes"][3]["replicas"] == 6).then_some(()))
        })?;
        await_placed(&cluster, 3, &[0, 1, 2, 3])
    };
    let done = script();
    recorder.stop_load(load)?;
    done?;
    recorder.read_all(cluster.node(3).port(), &options)?;
    let report = check(&recorder.history());
    ensure!(report.verdict() != Verdict::Violated, "seed {seed}: {report}");
    Ok(())
}

/// Its connections stay open, so only probes find it.
#[test]
fn a_node_that_hangs_is_down_until_it_refutes_that() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    ensure!(set_repair_after(&cluster, 0)?.0 == 200);
    wait_until("both nodes to run their failure detectors", DEADLINE, || {
        let is_set = cluster.document(0, "/v1/cluster/settings")?["repair_after_ms"] == 0;
        let nodes = cluster.document(0, "/v1/cluster/nodes")?["nodes"].take();
        Ok((is_set && nodes[2]["epoch"] == nodes[0]["epoch"]).then_some(()))
    })?;
    await_condition(&cluster, (0, 2), "the load", |shown| shown["disk_free_bytes"].is_u64())?;
    let (paused, began) = (SystemTime::UNIX_EPOCH.elapsed()?.as_millis(), Instant::now());
    cluster.node_mut(2).pause()?;
    let shown = await_condition(&cluster, (0, 2), "down", |shown| shown["state"] == "down")?;
    println!("down after {:?}", began.elapsed());
    let reason = shown["reason"].as_str().unwrap_or_default();
    ensure!(reason.contains("answers no probes") && reason.contains("add a node"), "{shown}");
    ensure!(shown["since_unix_ms"].as_u64().map(u128::from) > Some(paused), "{shown}");
    let metrics = cluster.node(0).client().get("/metrics")?.text();
    ensure!(metrics.contains("ringfort_cluster_nodes{state=\"down\"} 1"), "{metrics}");
    cluster.node_mut(2).resume()?;
    for at in [0, 1] {
        await_condition(&cluster, (at, 2), "active", |shown| shown["state"] == "active")?;
    }
    Ok(())
}

#[test]
fn a_node_with_a_slow_disk_gives_its_leaderships_away() -> Result<()> {
    let slow = |node, options: ServerOptions| match node {
        0 => options.shim(ShimOptions { sync_delay_us: 400_000, ..ShimOptions::default() }),
        _ => options,
    };
    let cluster = Cluster::start(3, 3, slow)?;
    let mut client = cluster.node(1).client();
    let mut puts = 0;
    let mut put = || {
        puts += 1;
        client.put(&format!("key{puts}"), b"value").map(drop)
    };
    wait_until("the slow node to be shown, and to lead nothing", DEADLINE, || {
        put()?;
        let problems = condition(&cluster, 1, 0)?["problems"].take();
        let is_shown =
            problems.as_array().into_iter().flatten().any(|of| of["kind"] == "slow_disk");
        Ok((is_shown && led_by(&cluster, 1, 1)? + led_by(&cluster, 1, 2)? == 8).then_some(()))
    })?;
    ensure!(cluster.node(0).log_text().contains("its disk is slow"));
    Ok(())
}
