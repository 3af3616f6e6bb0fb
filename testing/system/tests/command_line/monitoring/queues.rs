//! What operators see of streams and their consumer groups: metrics, the doctor's findings, and the advice of a full node.

use std::time::Duration;

use ringfort_testkit::command_line::{Target, executable};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Cluster, Server, free_ports, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const WORKERS: &str = r#"{stream="jobs",group="workers"}"#;

/// Sends a request below `/v1/streams/`, which has to succeed.
fn call(client: &mut HttpClient, method: &str, path: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = client.send_json(method, &format!("/v1/streams/{path}"), &body).unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    answer.json()
}

fn append(client: &mut HttpClient, path: &str, body: &[u8]) -> Response {
    let target = &format!("/v1/streams/{path}");
    client.send(&Request { method: "POST", target, body, ..Request::default() }).unwrap()
}

/// Claims one message of the group `workers`, and returns the body that acknowledges it.
fn claim(client: &mut HttpClient, lease: &str) -> Value {
    let path = format!("jobs/groups/workers/claim?limit=1&lease={lease}");
    json!({ "receipts": [call(client, "POST", &path, &Value::Null)["items"][0]["receipt"]] })
}

/// Leaves the group `workers` of `jobs` with 1 missed, 1 dead, 1 waiting and 1 pending message, and a backlog of 3.
pub(super) fn fill_queue(client: &mut HttpClient) {
    call(client, "PUT", "jobs/groups/workers", &json!({ "max_deliveries": 1 }));
    (0..7).for_each(|_| assert_eq!(append(client, "jobs", b"0123456789").status, 200));
    call(client, "POST", "jobs/trim", &json!({ "before": 2 }));
    let dying = claim(client, "1h");
    call(client, "POST", "jobs/groups/workers/release", &dying);
    call(client, "PUT", "jobs/groups/workers", &json!({ "backoff": "1h" }));
    let failing = claim(client, "1h");
    call(client, "POST", "jobs/groups/workers/release", &failing);
    claim(client, "1h");
}

fn scrape(server: &Server) -> String {
    server.client().get("/metrics").unwrap().text()
}

/// The sum of the series that are called `ringfort_queue_` and `series`.
fn sum(text: &str, series: &str) -> Option<f64> {
    let start = format!("ringfort_queue_{series} ");
    let values = text.lines().filter_map(|line| line.strip_prefix(&start)?.parse::<f64>().ok());
    values.reduce(|a, b| a + b)
}

/// Waits until the metrics of these nodes together pass a check, and returns them.
fn await_metrics(servers: &[&Server], check: impl Fn(&str) -> bool) -> String {
    let all = || String::from_iter(servers.iter().map(|server| scrape(server)));
    wait_until("the metrics", TIMEOUT, || Ok(Some(all()).filter(|text| check(text))))
        .unwrap_or_else(|error| {
            let text = all();
            panic!(
                "{error}: {:#?}",
                Vec::from_iter(text.lines().filter(|line| line.starts_with("ringfort_queue_")))
            )
        })
}

/// Whether the metrics count the queue of [`fill_queue`] exactly once.
fn shows_queue(text: &str) -> bool {
    let counts = [("backlog", 3), ("pending", 1), ("waiting", 1), ("dead", 1), ("missed", 1)];
    let has = |series: &str, count: u32| sum(text, series) == Some(count.into());
    has(r#"stream_bytes{stream="jobs"}"#, 60)
        && counts.into_iter().all(|(name, count)| {
            has(&format!("{name}_messages"), count)
                && has(&format!("group_{name}_messages{WORKERS}"), count)
        })
}

#[test]
fn the_metrics_are_right_without_a_consumer_and_after_a_restart() {
    for engine in ["memory", "lsm"] {
        let mut target = Target::with(|options| options.set("storage.engine", engine));
        fill_queue(&mut target.server.client());
        let age = |text: &str| sum(text, &format!("group_oldest_waiting_seconds{WORKERS}"));
        let before = age(&await_metrics(&[&target.server], shows_queue));
        await_metrics(&[&target.server], |text| age(text) > before);
        let doctor = target.run(&["doctor"]);
        assert_eq!(
            doctor.text().matches("group workers of jobs: 1 message").count(),
            1,
            "{doctor:?}"
        );

        target.server.terminate().unwrap();
        target.server.restart().unwrap();
        let text = await_metrics(&[&target.server], shows_queue);
        assert!(engine == "memory" || text.contains("\nringfort_engine_blocked_reads_total 0\n"));
    }
}

#[test]
fn a_last_lease_that_ends_makes_a_dead_message_without_any_request() {
    let target = Target::start();
    let client = &mut target.server.client();
    call(client, "PUT", "jobs/groups/workers", &json!({ "max_deliveries": 1 }));
    append(client, "jobs", b"job");
    claim(client, "2s");
    await_metrics(&[&target.server], |text| sum(text, "dead_messages") == Some(1.0));
    call(client, "DELETE", "jobs", &Value::Null);
    let text = await_metrics(&[&target.server], |text| sum(text, "streams") == Some(0.0));
    assert!(!text.contains("stream=\""), "{text}");
}

#[test]
fn the_next_leader_reports_the_same_figures() {
    let mut cluster =
        Cluster::start(3, 3, |_, options| options.for_failover().binary(executable())).unwrap();
    cluster.await_feature_level().unwrap();
    cluster.await_agreement().unwrap();
    fill_queue(&mut cluster.node(0).client());
    await_metrics(&[0, 1, 2].map(|node| cluster.node(node)), shows_queue);
    let leads = |node: &usize| scrape(cluster.node(*node)).contains(WORKERS);
    let leader = wait_until("a leader", TIMEOUT, || Ok((0..3).find(leads))).unwrap();
    cluster.kill(leader).unwrap();
    let is_complete = |text: &str| {
        let shards = text.lines().filter_map(|it| {
            it.strip_prefix("ringfort_cluster_shards{")?.rsplit(' ').next()?.parse::<f64>().ok()
        });
        // Each of the two nodes lists all shards of the cluster.
        sum(text, "reported_shards") == Some(shards.sum::<f64>() / 2.0)
    };
    let text = await_metrics(&[1, 2].map(|step| cluster.node((leader + step) % 3)), is_complete);
    assert!(shows_queue(&text) && sum(&text, "delayed_messages") == Some(0.0), "{text}");
}

#[test]
fn many_groups_have_exact_totals_and_few_series() {
    let target = Target::with(|options| options.set("cluster.shards", "2"));
    let client = &mut target.server.client();
    for number in 0..100 {
        call(client, "PUT", &format!("idle-{number}/groups/workers"), &json!({}));
    }
    fill_queue(client);
    append(client, "a%22b%0A%FF", b"x");
    append(client, &"long".repeat(50), b"x");
    let is_complete = |text: &str| shows_queue(text) && sum(text, "streams") == Some(103.0);
    let text = await_metrics(&[&target.server], is_complete);
    assert_eq!(sum(&text, "groups"), Some(101.0));
    assert_eq!(text.matches("\nringfort_queue_group_dead_messages{").count(), 64);
    assert_eq!(text.matches("\nringfort_queue_stream_bytes{").count(), 16);
    assert_eq!(sum(&text, r#"stream_bytes{stream="a%22b%0A%FF"}"#), Some(1.0));
    assert!(text.contains(&format!("\"{}#", "long".repeat(25))));
}

#[test]
fn names_are_hidden_from_those_who_may_not_read_the_streams() {
    let is_hidden = |text: &str| {
        text.contains(",group=\"#") && !text.contains("jobs") && !text.contains("\"workers\"")
    };
    let health = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
    let mut target = Target::with(|options| options.set("listen.health", &health));
    fill_queue(&mut target.server.client());
    await_metrics(&[&target.server], is_hidden);
    target.server.terminate().unwrap();
    let named = "server.stream_names_in_metrics";
    target.server.restart_with(|options| options.set(named, "true")).unwrap();
    await_metrics(&[&target.server], shows_queue);

    let target = Target::start();
    let mut client = target.server.client();
    fill_queue(&mut client);
    await_metrics(&[&target.server], shows_queue);
    for (method, path, body) in [
        ("PUT", "roles/monitor", r#"{"grants":[{"allow":["metrics","cluster"]}]}"#),
        ("PUT", "users/monitor", r#"{"password":"long-password","roles":["monitor"]}"#),
        ("POST", "enable", r#"{"password":"long-password"}"#),
    ] {
        let answer = client.send_json(method, &format!("/v1/auth/{path}"), body).unwrap();
        assert!(answer.status < 300, "{}", answer.text());
    }
    let mut monitor = client.with_header("Authorization", "Basic bW9uaXRvcjpsb25nLXBhc3N3b3Jk");
    assert!(is_hidden(&monitor.get("/metrics").unwrap().text()));
    let groups = &monitor.get("/v1/diagnostics").unwrap().json()["queues"]["groups"];
    assert_eq!([&groups[0]["stream"], &groups[0]["group"]], [&json!({}), &json!("")]);
    assert_eq!(groups[0]["dead"], 1);
}

#[test]
fn a_node_that_jobs_have_filled_says_so_and_its_remedy_works() {
    let target = Target::with(|options| options.set("limits.memory_bytes", "80MiB"));
    let (client, job) = (&mut target.server.client(), vec![b'j'; 400_000]);
    append(client, "jobs", b"finished");
    let receipts = claim(client, "1h");
    call(client, "POST", "jobs/groups/workers/ack", &receipts);
    let fill = || {
        let answer = append(client, "jobs", &job);
        Ok((answer.status == 507).then(|| answer.text()))
    };
    let refusal = wait_until("the node to be full", TIMEOUT, fill).unwrap();
    assert!(refusal.contains("streams take") && refusal.contains("stream retain"), "{refusal}");
    let await_text = |command: &[&str], text: &str| {
        let look = || Ok(Some(target.run(command)).filter(|ran| ran.text().contains(text)));
        wait_until(text, TIMEOUT, look).unwrap()
    };
    await_text(&["cluster", "status"], "`ringfort stream retain NAME unacknowledged`");
    let doctor = await_text(&["doctor"], "the largest streams are: jobs (");
    assert_eq!(doctor.text().matches("streams take").count(), 1, "{doctor:?}");

    assert!(target.run(&["stream", "list"]).exits(0).text().contains("jobs"));
    target.run(&["stream", "retain", "jobs", "unacknowledged"]).exits(0);
    assert_eq!(call(client, "GET", "jobs/info", &Value::Null)["first_id"], 2);
    target.run(&["stream", "trim", "jobs", "--keep", "1"]).exits(0);
    let accepts = || Ok((append(client, "jobs", &job).status == 200).then_some(()));
    wait_until("the node to accept a job", TIMEOUT, accepts).unwrap();
    let is_quiet =
        || Ok((!target.run(&["cluster", "status"]).text().contains("streams take")).then_some(()));
    wait_until("the warning to end", TIMEOUT, is_quiet).unwrap();
}
