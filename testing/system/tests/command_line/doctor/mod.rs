//! `ringfort doctor`, `ringfort requests` and the alerts, on real clusters with real faults.

mod bundle;
mod packet_loss;
mod rights;

use std::time::Duration;

use rcgen::SanType;
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::command_line::{Ran, executable, run};
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::{Cluster, Router, ServerOptions, ShimOptions, node_id, wait_until};
use serde_json::{Value, json};

use crate::command_line::monitoring::Prometheus;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Three nodes behind a router, with an application that keeps writing.
struct Deployment {
    cluster: Cluster,
    router: Router,
    prometheus: Option<Prometheus>,
    application: Application,
}

struct Application {
    client: HttpClient,
    /// What it does between two looks. It is given a number that counts.
    step: fn(&mut HttpClient, u64),
    steps: u64,
}

impl Application {
    fn work(&mut self) {
        self.steps += 1;
        (self.step)(&mut self.client, self.steps);
    }
}

impl Deployment {
    fn start(change: impl Fn(usize, ServerOptions) -> ServerOptions) -> Self {
        let cluster = Cluster::start(3, 3, |node, options| {
            change(node, options.with_production_sizes().for_failover().binary(executable()))
        })
        .unwrap();
        let router =
            Router::start(&cluster.ports(), |options| options.binary(executable())).unwrap();
        // Its answers do not matter: the faults make some of them fail.
        let step = |client: &mut HttpClient, step: u64| {
            (0..4).for_each(|key| drop(client.put(&format!("key/{step}/{key}"), b"value")));
        };
        let application = Application { client: router.client(), step, steps: 0 };
        Self { cluster, router, prometheus: None, application }
    }

    fn run(&self, line: &str) -> Ran {
        let line = format!("{line} --endpoint 127.0.0.1:{}", self.router.port());
        run(&Vec::from_iter(line.split(' ')))
    }

    /// Runs a command through the router until its output has all these texts.
    fn await_output(&mut self, line: &str, texts: &[&str]) -> Ran {
        let look = || {
            self.application.work();
            Ok(Some(self.run(line))
                .filter(|ran| texts.iter().all(|text| ran.text().contains(text))))
        };
        let found = wait_until(&format!("{texts:?}"), TIMEOUT, look);
        found.unwrap_or_else(|error| panic!("{error}: {}", self.run(line).text()))
    }

    fn await_alert(&mut self, alert: &str, labels: &str) {
        let start = || Prometheus::start(&self.cluster.ports(), self.router.port());
        let query = format!(r#"ALERTS{{alertname="Ringfort{alert}",{labels}}}"#);
        self.prometheus.get_or_insert_with(start).await_data(&query, || self.application.work());
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn a_healthy_cluster_has_no_finding_and_a_killed_node_is_named() {
    let mut deployment = Deployment::start(|_, options| options);
    deployment.await_output("doctor", &["no problems found; checked: n0, n1, n2, router"]).exits(0);
    let victim = deployment.cluster.leads_most().unwrap();
    let id = node_id(victim);
    deployment.cluster.kill(victim).unwrap();
    let mut client = deployment.cluster.node((victim + 1) % 3).client();
    (0..32).for_each(|key| drop(client.put(&format!("key/{key}"), b"value")));
    let ran = deployment
        .await_output("doctor", &[&format!("critical  {id}: the node is down since")])
        .exits(1);
    assert!(
        ran.text().starts_with("critical") && ran.text().contains("lack copies"),
        "{}",
        ran.text()
    );
    deployment
        .await_output(
            "requests --slow --limit 100",
            &[&format!("{id} gave no answer ({id}: the node is down")],
        )
        .exits(0);
    deployment.await_alert("NodeDown", &format!(r#"node="{id}""#));
}

#[test]
#[ignore = "needs Prometheus"]
fn a_disk_that_syncs_late_is_named() {
    let slow = ShimOptions { sync_delay_us: 200_000, ..ShimOptions::default() };
    let mut deployment =
        Deployment::start(
            |node, options| if node == 1 { options.shim(slow.clone()) } else { options },
        );
    deployment.await_output("doctor", &["n1: its disk is slow", "the slowest sync took"]).exits(1);
    deployment.await_output("requests --slow", &["n1: its disk is slow"]);
    deployment.await_alert("NodeProblem", r#"node="n1",problem="slow_disk""#);
    // Until now, the other two were a majority without it.
    deployment.cluster.kill(2).unwrap();
    deployment.await_output("requests --slow --limit 100", &["(n1: its disk is slow)"]);
}

#[test]
#[ignore = "needs Prometheus"]
fn a_full_disk_is_named() {
    let mut deployment = Deployment::start(|_, options| {
        options
            .set("storage.segment_bytes", "256KiB")
            .set("limits.max_request_bytes", "64KiB")
            .set("limits.max_value_bytes", "64KiB")
            .shim(ShimOptions::default())
    });
    deployment.application.step = |client, step| {
        (0..4).for_each(|key| drop(client.put(&format!("{step}/{key}"), &[7; 30_000])));
    };
    deployment.cluster.node(1).set_quota_reached(true).unwrap();
    deployment.await_output("doctor", &["critical  n1: its disk is full"]).exits(1);
    deployment.await_alert("NodeProblem", r#"node="n1",problem="full_disk""#);
    deployment.cluster.node(2).set_quota_reached(true).unwrap();
    let ran = deployment.await_output("requests --failed", &[": 507,", "n1: its disk is full"]);
    assert!(
        ran.text().lines().any(|line| line.contains("failure:") && line.contains("disk")),
        "{}",
        ran.text()
    );
}

#[test]
#[ignore = "needs Prometheus"]
fn an_expiring_certificate_and_a_setting_that_differs_are_named() {
    let (authority, now) = (Authority::new().unwrap(), time::OffsetDateTime::now_utc());
    let mut deployment = Deployment::start(|node, options| {
        let names = vec![SanType::DnsName(node_id(node).try_into().unwrap())];
        let left = time::Duration::days(if node == 2 { 3 } else { 300 });
        let files = authority.sign(names, |of| {
            (of.not_before, of.not_after) = (now - time::Duration::days(100), now + left);
        });
        files
            .unwrap()
            .apply(options)
            .set("limits.max_value_bytes", if node == 0 { "1MiB" } else { "8MiB" })
    });
    let expiry = "n2: security.peer_cert expires within 3 days";
    let ran =
        deployment.await_output("doctor", &[expiry, "1MiB on n0; 8MiB on n1, n2, router"]).exits(1);
    assert_eq!(ran.text().matches("expires within").count(), 1, "{}", ran.text());
    deployment.await_output("requests --slow", &[expiry]);
    let instance = format!(r#"instance="127.0.0.1:{}""#, deployment.cluster.node(2).port());
    deployment.await_alert("CertificateExpiring", &instance);
}

#[test]
#[ignore = "needs Prometheus"]
fn a_hot_key_is_named() {
    let mut deployment = Deployment::start(|_, options| options);
    deployment.application.step = |client, step| {
        let get = |number| json!({ "op": "get", "key": if number % 2 == 0 { "hot\n".into() } else { format!("{step}/{number}") } });
        let body = json!({ "ops": Vec::from_iter((0..1_000).map(get)) }).to_string();
        let headers = [("Content-Type", "application/json")];
        let batch = Request {
            method: "POST",
            target: "/v1/batch",
            headers: &headers,
            body: body.as_bytes(),
        };
        (0..4).for_each(|_| drop(client.send(&batch)));
    };
    let shard =
        deployment.cluster.document(0, "/v1/cluster/route?key=hot%0A").unwrap()["shard"].clone();
    let named = format!(r#"the key "hot\n" in shard {shard} is hot"#);
    deployment.await_output("doctor", &[&named]).exits(1);
    deployment.await_output("requests --slow", &[&named, "batch of 1000"]);
    deployment.await_alert("HotKey", &format!(r#"shard="{shard}",leader=~"n.""#));
}

#[test]
fn it_works_without_a_majority_and_when_the_first_endpoint_hangs() {
    let mut deployment = Deployment::start(|_, options| options);
    deployment.cluster.node_mut(0).pause().unwrap();
    deployment.cluster.kill(1).unwrap();
    let [hanging, _, running] = [0, 1, 2]
        .map(|node| format!("--endpoint=127.0.0.1:{}", deployment.cluster.node(node).port()));
    let router = format!("--endpoint=127.0.0.1:{}", deployment.router.port());
    for endpoints in [vec![&*hanging, &running], vec![&router]] {
        let doctor =
            || run(&[&["doctor", "-o", "json", "--timeout", "3s"], &endpoints[..]].concat());
        let look = || {
            let ran = doctor();
            let document: Value = serde_json::from_slice(&ran.stdout).unwrap_or_default();
            let checks = (0..3).map(|position| &document["findings"][position]["check"]);
            Ok(checks.eq(["majority", "node_down", "node_down"].iter()).then_some(ran))
        };
        let found = wait_until("the findings", TIMEOUT, look).unwrap_or_else(|error| {
            let (ran, log) = (doctor(), deployment.cluster.node(2).log_text());
            panic!("{error} at {endpoints:?}: {}{}\n{log}", ran.text(), ran.stderr)
        });
        assert_eq!(found.exits(1).json()["answered"][0], "n2");
    }
    run(&["doctor", &hanging, "--timeout", "200ms"]).exits(3);
}

#[test]
fn a_router_without_a_certificate_is_not_blamed_on_unreachable_nodes() {
    use super::backup::support::{Shell, single, until};

    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let url = format!("http://127.0.0.1:{}", nodes.ports()[0]);
    let router = ringfort_testkit::ServerOptions::router(&[url]).start().unwrap();
    std::fs::write(home.path().join("password"), "the password of root").unwrap();
    Shell::new(home.path(), nodes.ports()).ok("auth enable --password-file password");
    let shell = Shell::new(home.path(), vec![nodes.ports()[0], router.port()]);
    let mut report = String::new();
    until("the finding about the router", || {
        report = shell.run("doctor --user root --password-file password -o json").text().to_owned();
        report.contains("needs a certificate")
    });
    assert!(report.contains("no current users") && !report.contains("start the nodes"), "{report}");
}
