//! The events and fields of the log that programs rely on.

use std::time::{Duration, Instant};

use ringfort_testkit::command_line::{Target, executable, run};
use ringfort_testkit::http::Request;
use ringfort_testkit::{Cluster, Server, ServerOptions, wait_until};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(90);

fn in_json(options: ServerOptions) -> ServerOptions {
    options.binary(executable()).set("logging.format", "json")
}

fn lines(server: &Server) -> Vec<Value> {
    server.log_text().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn await_line(server: &Server, field: &str, value: &str) -> Value {
    let found = wait_until(value, TIMEOUT, || {
        Ok(lines(server).into_iter().find(|line| line[field] == value))
    });
    found.unwrap_or_else(|error| panic!("{error}: {}", server.log_text()))
}

#[test]
fn at_level_debug_each_request_has_a_line_with_its_ids() {
    let target = Target::with(|options| {
        in_json(options).set("logging.level", "info,ringfort_api::request=debug")
    });
    let headers = [("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00")];
    let request =
        Request { method: "PUT", target: "/v1/kv/the-key", headers: &headers, body: b"the-value" };
    let answer = target.server.client().send(&request).unwrap();
    let line =
        await_line(&target.server, "request_id", answer.header("ringfort-request-id").unwrap());
    let shown = ["event", "trace_id", "protocol", "operation"].map(|field| &line[field]);
    assert_eq!(shown, ["request", "4bf92f3577b34da6a3ce929d0e0e4736", "http", "put"]);
    assert!(
        line["status"] == 200 && line["duration_us"].is_u64() && line["shard"].is_u64(),
        "{line}"
    );
    assert!(!target.server.log_text().contains("the-"), "{line}");
}

#[test]
fn a_lost_majority_its_return_and_a_pause_are_events() {
    let mut cluster = Cluster::start(3, 3, |_, options| in_json(options.for_failover())).unwrap();
    cluster.kill(1).unwrap();
    cluster.node_mut(2).pause().unwrap();
    let paused = Instant::now();
    let lost = await_line(cluster.node(0), "event", "majority_lost");
    assert!(lost["message"].as_str().unwrap().contains("does not reach n1 and n2"), "{lost}");
    let at_least = paused.elapsed() - Duration::from_millis(500);
    cluster.node_mut(2).resume().unwrap();
    await_line(cluster.node(0), "event", "majority_back");
    let is_it = |line: &Value| {
        line["event"] == "process_paused"
            && u128::from(line["duration_ms"].as_u64().unwrap()) >= at_least.as_millis()
    };
    wait_until("the pause", TIMEOUT, || Ok(lines(cluster.node(2)).into_iter().find(is_it)))
        .unwrap();
}

#[test]
fn nodes_join_without_a_warning_and_the_end_of_a_repair_is_an_event() {
    let mut cluster =
        Cluster::prepare_growing(4, 3, |_, options| in_json(options.for_failover())).unwrap();
    cluster.start_all().unwrap();
    let is_settled = || {
        let document = cluster.document(0, "/v1/cluster")?;
        let is_active = document["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|node| node["state"] == "active")
            .count()
            == 4;
        Ok((is_active && document["tasks"] == serde_json::json!([])).then_some(()))
    };
    wait_until("the moves", TIMEOUT, is_settled).unwrap();
    let warnings =
        (0..4).flat_map(|node| lines(cluster.node(node))).filter(|line| line["level"] != "INFO");
    let warnings = Vec::from_iter(warnings);
    // On a machine that stalls, warnings are true.
    let has_stalled = warnings.iter().any(|line| line["event"] == "process_paused");
    assert!(warnings.is_empty() || has_stalled, "{warnings:#?}");

    let endpoint = format!("127.0.0.1:{}", cluster.node(0).port());
    cluster.kill(3).unwrap();
    let remove = || {
        Ok((run(&["cluster", "remove", "n3", "--yes", "--endpoint", &endpoint]).code == 0)
            .then_some(()))
    };
    wait_until("the removal", TIMEOUT, remove).unwrap();
    await_line(cluster.node(0), "event", "repair_ended");
    let shards = cluster.document(0, "/v1/cluster/map").unwrap()["shards"].clone();
    assert!(
        !shards.to_string().contains("n3") && !shards.to_string().contains("learner"),
        "{shards}"
    );
}
