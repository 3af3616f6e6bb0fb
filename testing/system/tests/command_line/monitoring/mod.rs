//! The alert rules and the dashboard, with Prometheus' own programs.

mod queues;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ringfort_testkit::binary::workspace_dir;
use ringfort_testkit::command_line::{executable, finish};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, Process, Router, free_ports, manual, node_id, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);
const RULES: &str = "deploy/chart/files/alerts.yaml";
const RULE_TESTS: &str = "deploy/observe/alerts.test.yaml";

fn path(name: &str) -> PathBuf {
    workspace_dir().unwrap().join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap()
}

/// A Prometheus that scrapes these ports each second, and has the rules.
pub(crate) struct Prometheus {
    client: HttpClient,
    _process: Process,
    _home: tempfile::TempDir,
}

impl Prometheus {
    pub(crate) fn start(nodes: &[u16], router: u16) -> Self {
        let (home, port) = (tempfile::tempdir().unwrap(), free_ports(1).unwrap()[0]);
        let job = |name: &str, ports: &[u16]| {
            let targets = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
            json!({ "job_name": name, "static_configs": [{ "targets": targets }] })
        };
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [path(RULES)],
            "scrape_configs": [job("nodes", nodes), job("routers", &[router])],
        });
        std::fs::write(home.path().join("config.yaml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=config.yaml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).current_dir(home.path());
        let process = Process::start(command, &home.path().join("log")).unwrap();
        Self { client: HttpClient::new(port), _process: process, _home: home }
    }

    /// Waits until a query has a result that is a number. `meanwhile` runs before each attempt.
    pub(crate) fn await_data(&mut self, query: &str, mut meanwhile: impl FnMut()) {
        let target =
            format!("/api/v1/query?query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
        let has_data = || {
            meanwhile();
            let answer = self.client.get(&target).map_or_default(|answer| answer.json());
            let mut series = answer["data"]["result"].as_array().into_iter().flatten();
            Ok(series.any(|one| one["value"][1] != "NaN").then_some(()))
        };
        wait_until(query, TIMEOUT, has_data).unwrap();
    }
}

#[test]
fn each_alert_has_a_test_and_a_remedy() {
    let (rules, tests) = (read(RULES), read(RULE_TESTS));
    let runbook = manual::read("operate/alerts.md").unwrap();
    let alerts =
        Vec::from_iter(rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")));
    assert_eq!(alerts, Vec::from_iter(runbook.lines().filter_map(|line| line.strip_prefix("## "))));
    for alert in alerts {
        assert!(tests.contains(&format!("- alertname: {alert}\n")), "{alert} never fires");
        assert!(rules.contains(&format!("alerts.md#{}\n", alert.to_lowercase())), "{alert}");
    }
}

#[test]
#[ignore = "needs promtool"]
fn each_alert_fires_in_its_test() {
    let mut promtool = Command::new("promtool");
    promtool.args(["test", "rules"]).arg(path(RULE_TESTS));
    finish(promtool, b"").exits(0);
}

#[test]
#[ignore = "needs Prometheus"]
fn a_real_prometheus_fills_the_dashboard_and_names_a_dead_node() {
    let mut cluster =
        Cluster::start(3, 3, |_, options| options.for_failover().binary(executable())).unwrap();
    let router = Router::start(&cluster.ports(), |options| options.binary(executable())).unwrap();
    let mut prometheus = Prometheus::start(&cluster.ports(), router.port());
    let mut client = router.client();
    cluster.await_feature_level().unwrap();
    queues::fill_queue(&mut client);
    let quota = json!({ "prefix": "shop/", "limit_bytes": 1 << 20 });
    assert_eq!(client.send_json("PUT", "/v1/quotas/shop", &quota.to_string()).unwrap().status, 200);
    let dashboard: Value =
        serde_json::from_str(&read("deploy/chart/files/dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let queries = Vec::from_iter(panels.filter_map(|panel| panel["targets"].as_array()).flatten());
    assert!(queries.len() > 20);
    for query in queries {
        let query = query["expr"]
            .as_str()
            .unwrap()
            .replace("$job", ".*")
            .replace("$namespace", ".*")
            .replace("$__rate_interval", "1m");
        // A put may meet an election. Only its traces in the metrics matter.
        prometheus.await_data(&query, || drop(client.put("key", b"value").unwrap()));
    }
    for server in [cluster.node(0), &router] {
        let mut promtool = Command::new("promtool");
        promtool.args(["check", "metrics"]);
        let ran = finish(promtool, &server.client().get("/metrics").unwrap().body);
        // This name is released, and has a twin in seconds.
        let is_known =
            |line: &str| line.starts_with("ringfort_certificate_expiry_days use base unit");
        assert!(matches!(ran.code, 0 | 3) && ran.stderr.lines().all(is_known), "{ran:?}");
    }
    prometheus.await_data(r#"sum(ringfort_cluster_state{state="healthy"}) == 3"#, || {});
    prometheus.await_data("count(ringfort_peer_round_trip_seconds > 0 < 1) == 6", || {});

    let is_raised =
        |alert: &str, labels: &str| format!(r#"ALERTS{{alertname="Ringfort{alert}",{labels}}}"#);
    let instance = format!(r#"instance="127.0.0.1:{}""#, cluster.node(2).port());
    cluster.kill(2).unwrap();
    for query in [
        is_raised("NodeDown", &format!(r#"node="{}""#, node_id(2))),
        is_raised("NotScraped", &instance),
        is_raised("UnderReplicated", ""),
        r#"sum(ringfort_cluster_state{state="degraded"}) == 2"#.to_owned(),
    ] {
        prometheus.await_data(&query, || {});
    }
    cluster.kill(1).unwrap();
    for alert in ["Unavailable", "ShardsUnavailable", "NodeNotReady", "NoNodeReady"] {
        prometheus.await_data(&is_raised(alert, ""), || {});
    }
    for alert in ["RouterNotReady", "NoRouterReady"] {
        prometheus.await_data(&is_raised(alert, r#"job="routers""#), || {});
    }
}

#[test]
fn a_node_without_a_cluster_says_that_it_is_not_ready() {
    let mut cluster = Cluster::prepare(3, 3, |_, options| options.binary(executable())).unwrap();
    cluster.spawn(0).unwrap();
    let scrape = || Ok(cluster.node(0).client().get("/metrics").ok());
    let text = wait_until("the node to listen", TIMEOUT, scrape).unwrap().text();
    assert!(
        text.contains("\nringfort_node_ready 0\n") && text.contains("\nringfort_build_info{"),
        "{text}"
    );
}
