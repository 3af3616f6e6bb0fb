//! Nodes join, leave and are replaced while clients read and write. The history of the clients must be that of one store.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_check::{Event, Operation, Outcome, Verdict, check};
use ringfort_testkit::http::Request;
use ringfort_testkit::load::{Load, LoadOptions, Recorder};
use ringfort_testkit::{Cluster, ServerOptions, ShimOptions, node_id, wait_until};
use serde_json::Value;

/// The longest time for all replicas to be in place: debug builds on a busy machine.
const MOVE_DEADLINE: Duration = Duration::from_secs(120);
const PROGRESS_DEADLINE: Duration = Duration::from_secs(60);
/// Writes between two changes.
const WRITES: u64 = 100;

/// Sends a change of the cluster to a node. Returns the status and the answer.
pub(super) fn change(
    cluster: &Cluster,
    at: usize,
    method: &str,
    target: &str,
    body: &str,
) -> Result<(u16, Value)> {
    let headers = [("content-type", "application/json")];
    let request = Request { method, target, headers: &headers, body: body.as_bytes() };
    let mut client = cluster.node(at).client().with_timeout(Duration::from_secs(15));
    let response = client.send(&request)?;
    Ok((response.status, response.json()))
}

fn accepted(answer: (u16, Value)) -> Result<Value> {
    ensure!(matches!(answer.0, 200 | 202), "{answer:?}");
    Ok(answer.1)
}

fn drain(cluster: &Cluster, at: usize, node: usize) -> Result<Value> {
    let target = format!("/v1/cluster/nodes/{}/drain", node_id(node));
    accepted(change(cluster, at, "POST", &target, "{}")?)
}

fn remove(cluster: &Cluster, at: usize, node: usize) -> Result<(u16, Value)> {
    change(cluster, at, "DELETE", &format!("/v1/cluster/nodes/{}", node_id(node)), "")
}

fn set_replicas(cluster: &Cluster, at: usize, replicas: usize) -> Result<Value> {
    let body = format!("{{\"replication_factor\":{replicas}}}");
    accepted(change(cluster, at, "PATCH", "/v1/cluster/settings", &body)?)
}

/// Why the cluster does not have this many working replicas of each shard, on these nodes only.
fn unsettled(document: &Value, replicas: usize, nodes: &BTreeSet<String>) -> Option<String> {
    for shard in document["shards"].as_array().into_iter().flatten() {
        let all: Vec<_> = shard["replicas"].as_array().into_iter().flatten().collect();
        let works =
            |replica: &&&Value| matches!(replica["role"].as_str(), Some("leader" | "follower"));
        let is_allowed =
            |replica: &&Value| replica["node"].as_str().is_some_and(|node| nodes.contains(node));
        if all.len() != replicas
            || all.iter().filter(works).count() != replicas
            || !all.iter().copied().all(|replica| is_allowed(&replica))
        {
            return Some(format!("{shard}"));
        }
    }
    let joining = document["nodes"].as_array().into_iter().flatten();
    let joining = joining.into_iter().find(|node| node["state"] == "joining");
    joining.map(|node| format!("{node}"))
}

/// Waits until each shard has this many working replicas, all on these nodes.
pub(super) fn await_placed(cluster: &Cluster, replicas: usize, nodes: &[usize]) -> Result<()> {
    let names = nodes.iter().map(|node| node_id(*node)).collect();
    let mut last = String::new();
    let placed = wait_until("all replicas to be in place", MOVE_DEADLINE, || {
        let document = cluster.document(nodes[0], "/v1/cluster")?;
        Ok(match unsettled(&document, replicas, &names) {
            None => Some(()),
            Some(shard) => {
                last = format!("{shard}\n{}", document["tasks"]);
                None
            }
        })
    });
    placed.with_context(|| last)
}

pub(super) fn await_writes(load: &Load) -> Result<()> {
    load.await_acknowledged(load.acknowledged() + WRITES, PROGRESS_DEADLINE)
}

/// Each step runs under load, and the next one begins when all replicas are in place.
fn change_everything(cluster: &mut Cluster, load: &Load) -> Result<()> {
    let begun = Instant::now();
    let step = |name: &str| println!("{:>6} ms  {name}", begun.elapsed().as_millis());
    await_writes(load)?;
    step("two nodes join");
    for node in [1, 2] {
        cluster.spawn(node)?;
    }
    for node in [1, 2] {
        cluster.await_ready(node)?;
    }
    await_placed(cluster, 3, &[0, 1, 2])?;
    await_writes(load)?;
    step("two more nodes join");
    for node in [3, 4] {
        cluster.spawn(node)?;
        cluster.await_ready(node)?;
    }
    await_placed(cluster, 3, &[0, 1, 2, 3, 4])?;
    step("five replicas");
    set_replicas(cluster, 3, 5)?;
    await_placed(cluster, 5, &[0, 1, 2, 3, 4])?;
    await_writes(load)?;
    step("three replicas");
    set_replicas(cluster, 1, 3)?;
    await_placed(cluster, 3, &[0, 1, 2, 3, 4])?;
    step("the founder and another node are drained");
    for node in [0, 1] {
        drain(cluster, 4, node)?;
    }
    await_placed(cluster, 3, &[2, 3, 4])?;
    step("they are removed");
    for node in [0, 1] {
        // Its replica of the catalog leaves as well.
        wait_until("the node to be empty", MOVE_DEADLINE, || {
            let tasks = cluster.document(3, "/v1/cluster")?["tasks"].take();
            let mut tasks = tasks.as_array().into_iter().flatten();
            let is_done =
                |task: &Value| task["node"] == node_id(node).as_str() && task["state"] == "done";
            Ok(tasks.any(is_done).then_some(()))
        })?;
        step("one is empty, and stops");
        cluster.node_mut(node).terminate()?;
        cluster.stopped(node);
        accepted(remove(cluster, 3, node)?)?;
    }
    step("both are removed");
    await_writes(load)?;
    await_placed(cluster, 3, &[2, 3, 4])
}

/// Whether the event is a read that precedes a write of its key in a batch that is not atomic. The client refuses it after a retry,
/// because it may have seen that write.
fn is_early_read(event: &Event, history: &[Event]) -> bool {
    let Some(read) = event.batch.filter(|read| !read.atomic) else { return false };
    let is_later_write = |other: &Event| {
        other.batch.is_some_and(|write| write.batch == read.batch && write.position > read.position)
            && other.key == event.key
            && other.operation != Operation::Get
    };
    event.operation == Operation::Get && history.iter().any(is_later_write)
}

#[test]
#[ignore = "slow: a campaign with five nodes"]
fn slow_a_cluster_grows_and_shrinks_under_load() -> Result<()> {
    let seed = ringfort_testkit::fixed_seed()?;
    let set =
        |_, options: ServerOptions| crate::server::with_small_segments(options).for_failover();
    let mut cluster = Cluster::prepare_growing(5, 3, set)?;
    cluster.spawn(0)?;
    cluster.await_ready(0)?;
    let mut recorder = Recorder::default();
    let options = LoadOptions { seed, ..LoadOptions::default() };
    let load = recorder.start_load_on(&cluster.ports(), &options)?;
    let changed = change_everything(&mut cluster, &load);
    recorder.stop_load(load)?;
    changed?;
    for node in cluster.live() {
        recorder.read_all(cluster.node(node).port(), &options)?;
    }
    let history = recorder.history();
    let report = check(&history);
    ensure!(report.verdict() != Verdict::Violated, "seed {seed}: {report}");
    // `ringfort-client`, which every second client is, hides that nodes come and go. On a busy machine a write may run out of
    // time. The simulator's `change_scenarios` require that every one is acknowledged.
    let ended = |outcome: Outcome| {
        let found =
            history.iter().filter(|event| event.client % 2 == 1 && event.outcome == outcome);
        found.collect::<Vec<_>>()
    };
    let (mut failed, unknown) = (ended(Outcome::NotApplied), ended(Outcome::Unknown));
    failed.retain(|event| !is_early_read(event, &history));
    println!("{} writes of {} have an unknown outcome", unknown.len(), report.acknowledged);
    ensure!(failed.is_empty(), "requests failed: {:?}", &failed[..failed.len().min(5)]);
    ensure!(unknown.len() * 200 < report.acknowledged, "{:?}", &unknown[..unknown.len().min(5)]);
    ensure!(report.acknowledged > 500, "too little load: {report}");
    Ok(())
}

#[test]
fn a_dead_node_is_replaced_by_starting_another() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    cluster.await_agreement()?;
    let mut http = cluster.node(0).client();
    ensure!(http.put("key", b"value")?.status == 200);
    let (status, answer) = remove(&cluster, 0, 2)?;
    ensure!(status == 409, "a running node with replicas is not removed: {answer}");
    cluster.kill(2)?;
    let node = cluster.add(|options| options.set("cluster.replace", &node_id(2)))?;
    cluster.spawn(node)?;
    cluster.await_ready(node)?;
    await_placed(&cluster, 3, &[0, 1, node])?;
    // The old node is not let in again, and changes nothing.
    cluster.spawn(2)?;
    let refused = || Ok(cluster.node(2).log_text().contains("unknown_node").then_some(()));
    wait_until("the removed node to be refused", PROGRESS_DEADLINE, refused)?;
    let ready = cluster.node(2).client().get("/readyz")?;
    ensure!(ready.status == 503, "clients must not use it: {}", ready.text());
    await_placed(&cluster, 3, &[0, 1, node])?;
    let found = cluster.node(node).client().get("/v1/kv/key")?;
    ensure!((found.status, &*found.body) == (200, &b"value"[..]), "{}", found.text());
    Ok(())
}

/// Replaces the files of a directory by those of another one.
fn copy_files(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for old in std::fs::read_dir(to)? {
        std::fs::remove_file(old?.path())?;
    }
    for file in std::fs::read_dir(from)? {
        let file = file?;
        std::fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}

/// The copy knows no other node, and would lead all shards with old data.
#[test]
fn a_copy_of_the_first_node_from_before_the_cluster_grew_ends() -> Result<()> {
    let mut cluster = Cluster::prepare_growing(3, 3, |_, options| options.for_failover())?;
    cluster.spawn(0)?;
    cluster.await_ready(0)?;
    ensure!(cluster.node_mut(0).terminate()?.success());
    let copy = tempfile::tempdir()?;
    copy_files(cluster.node(0).data_dir(), copy.path())?;
    for node in 0..3 {
        cluster.spawn(node)?;
        cluster.await_ready(node)?;
    }
    await_placed(&cluster, 3, &[0, 1, 2])?;
    cluster.kill(0)?;
    copy_files(copy.path(), cluster.node(0).data_dir())?;
    cluster.spawn(0)?;
    let status = cluster.node_mut(0).wait()?;
    cluster.stopped(0);
    let log = cluster.node(0).log_text();
    ensure!(status.code() == Some(3) && log.contains("from before the cluster grew"), "{log}");
    Ok(())
}

/// An operator must see why a drain takes long.
#[test]
fn a_drain_that_waits_for_a_slow_disk_names_it() -> Result<()> {
    let slow = ShimOptions { sync_delay_us: 400_000, ..ShimOptions::default() };
    let set = |node, options: ServerOptions| {
        if node == 3 { options.shim(slow.clone()) } else { options }
    };
    let cluster = Cluster::start(4, 3, set)?;
    wait_until("the drain to be accepted", PROGRESS_DEADLINE, || Ok(drain(&cluster, 0, 1).ok()))?;
    let mut last = Value::Null;
    let named = wait_until("the cause to be named", PROGRESS_DEADLINE, || {
        last = cluster.document(0, "/v1/cluster")?["tasks"].take();
        let task = last.as_array().into_iter().flatten().find(|task| task["kind"] == "drain");
        let cause = task.and_then(|task| task["cause"].as_str()).unwrap_or_default();
        Ok(cause.contains("the disk of node n3 is slow").then_some(()))
    });
    named.with_context(|| last.to_string())?;
    // All nodes learn it from the catalog's leader.
    wait_until("the metrics of another node to contain the drain", PROGRESS_DEADLINE, || {
        let metrics = cluster.node(2).client().get("/metrics")?.text();
        Ok(metrics.contains(r#"kind="drain",node="n1""#).then_some(()))
    })
}

#[test]
fn impossible_changes_are_refused_with_the_remedy() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options)?;
    cluster.await_agreement()?;
    let refuses = |method: &str, target: &str, body: &str, code: &str, words: &str| {
        // The feature level rises a moment after the start.
        let mut last = Value::Null;
        let refused = wait_until(words, PROGRESS_DEADLINE, || {
            let (_, answer) = change(&cluster, 1, method, target, body)?;
            let says = answer["detail"].as_str().is_some_and(|detail| detail.contains(words));
            last.clone_from(&answer);
            Ok((answer["code"] == code && says).then_some(()))
        });
        refused.with_context(|| last.to_string())
    };
    let settings = "/v1/cluster/settings";
    refuses("PATCH", settings, r#"{"replication_factor":5}"#, "conflict", "add nodes first")?;
    refuses("POST", "/v1/cluster/nodes/n1/drain", "{}", "conflict", "add a node first")?;
    refuses("POST", "/v1/cluster/nodes/other/drain", "{}", "invalid_argument", "n0, n1 and n2")?;
    refuses("DELETE", "/v1/cluster/nodes/n1", "", "conflict", "cluster drain n1")?;
    // A second node with a known id does not join, and says what to do.
    let node = cluster.add(|options| options.set("node.id", "n1"))?;
    cluster.spawn(node)?;
    let told = || Ok(cluster.node(node).log_text().contains("--replace n1").then_some(()));
    wait_until("the new node to say why it is refused", PROGRESS_DEADLINE, told)?;
    let readiness =
        || Ok(cluster.node(node).client().get("/readyz")?.text().find("cluster remove n1"));
    wait_until("/readyz to say it too", PROGRESS_DEADLINE, readiness).map(drop)
}
