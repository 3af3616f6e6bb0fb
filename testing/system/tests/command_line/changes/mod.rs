//! `ringfort cluster set`, `drain` and `remove` against a server that follows a script.

mod cordon;

use std::sync::{Arc, Mutex};

use ringfort_testkit::command_line::{Ran, run, scripted};
use serde_json::json;

/// A server with one task, whose state advances with each request for the cluster and stays at the last one.
struct Server {
    endpoint: String,
    requests: Arc<Mutex<Vec<String>>>,
}

const CHANGED: &str = r#"{"detail":"12 replicas move to other nodes","under_replicated":[1,3]}"#;

impl Server {
    /// The states are `percent state`.
    fn start(kind: &'static str, states: &'static [&'static str]) -> Self {
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let seen = Arc::clone(&requests);
        let mut asked = 0;
        let endpoint = scripted(move |line| {
            let line = line.replace(" HTTP/1.1", "");
            if line == "GET /v1/cluster" {
                let state = states.get(asked).or(states.last()).unwrap();
                asked += 1;
                return ("200 OK", cluster(kind, state).to_string());
            }
            seen.lock().unwrap().push(line);
            ("200 OK", CHANGED.into())
        });
        Self { endpoint, requests }
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        run(&[&["cluster"], arguments, &["--endpoint", &self.endpoint]].concat())
    }

    /// The requests since the last call, without those for the cluster.
    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

fn cluster(kind: &str, state: &str) -> serde_json::Value {
    let (percent, state) = state.split_once(' ').unwrap();
    let cause = if state == "waiting" { "the disk of c is full" } else { "" };
    json!({
        "nodes": [{"id": "a", "state": "active"}, {"id": "b", "state": "draining"}],
        "catalog": {"voters": ["a"]},
        "tasks": [{
            "kind": kind, "node": "b", "state": state, "cause": cause, "remedy": "",
            "bytes_done": percent.parse::<u64>().unwrap() << 20, "bytes_total": 100 << 20,
        }],
    })
}

#[test]
fn a_drain_is_followed_to_its_end() {
    let states = &["0 moving", "25 moving", "25 moving", "25 waiting", "100 done"];
    let server = Server::start("drain", states);
    let ran = server.run(&["drain", "b", "--wait"]).exits(0);
    assert!(ran.text().contains("Node b is drained. Stop it"), "{ran:?}");
    let lines: Vec<_> =
        ran.stderr.lines().skip_while(|line| line.starts_with("cluster: ")).collect();
    assert_eq!(
        lines,
        [
            "12 replicas move to other nodes; shards with too few copies until then: 1, 3",
            "drain of b: 0%; 0 B of 100.0 MiB",
            "drain of b: 25%; 25.0 MiB of 100.0 MiB",
            "drain of b: 25%, waiting; 25.0 MiB of 100.0 MiB; the disk of c is full",
        ]
    );
    assert_eq!(server.take_requests(), ["POST /v1/cluster/nodes/b/drain"]);
    let ran = server.run(&["drain", "b", "--wait", "-o", "json"]).exits(0);
    assert_eq!((&ran.json()["under_replicated"], &*ran.stderr), (&json!([1, 3]), ""));
}

#[test]
fn a_wait_that_takes_too_long_ends_with_the_cause() {
    let server = Server::start("remove", &["25 waiting"]);
    let arguments = &["remove", "b", "--yes", "--wait", "--timeout", "100ms"];
    let ran = server.run(arguments).exits(3);
    let last = ran.stderr.lines().last().unwrap();
    assert!(
        last.contains("not done after 100ms") && last.ends_with("the disk of c is full"),
        "{ran:?}"
    );
}

#[test]
fn a_removal_is_shown_before_it_is_made() {
    let server = Server::start("remove", &["0 moving"]);
    let ran = server.run(&["remove", "b"]).exits(2);
    assert!(ran.stderr.contains("remove node b: 12 replicas move"), "{ran:?}");
    let dry_run = "DELETE /v1/cluster/nodes/b?dry_run=true";
    assert_eq!(server.take_requests(), [dry_run]);
    let ran = server.run(&["remove", "b", "--dry-run"]).exits(0);
    assert!(ran.text().ends_with(": 1, 3\n"), "{ran:?}");
    assert!(ran.stderr.contains("nothing was changed"), "{ran:?}");
    assert_eq!(server.take_requests(), [dry_run]);
    server.run(&["remove", "b", "--yes"]).exits(0);
    assert_eq!(server.take_requests(), ["DELETE /v1/cluster/nodes/b"]);
}

#[test]
fn what_can_be_taken_back_is_not_asked() {
    let server = Server::start("drain", &["0 moving"]);
    for (arguments, request) in [
        (&["drain", "b"][..], "POST /v1/cluster/nodes/b/drain"),
        (&["drain", "b", "--dry-run"], "POST /v1/cluster/nodes/b/drain?dry_run=true"),
        (&["drain", "b", "--cancel"], "DELETE /v1/cluster/nodes/b/drain"),
        (&["set", "moves_max=8", "balancer=paused"], "PATCH /v1/cluster/settings"),
        (&["set", "moves_max=8", "--dry-run"], "PATCH /v1/cluster/settings?dry_run=true"),
    ] {
        let ran = server.run(arguments).exits(0);
        assert!(ran.text().starts_with("12 replicas move to other nodes; "), "{ran:?}");
        assert_eq!(server.take_requests(), [request], "{arguments:?}");
    }
    for wrong in [&["set", "moves_max"][..], &["set", "shards=9"], &["drain", "b/c"]] {
        server.run(wrong).exits(2);
    }
    assert!(server.take_requests().is_empty());
}

#[test]
fn settings_are_shown() {
    let endpoint = scripted(|line| {
        assert_eq!(line, "GET /v1/cluster/settings HTTP/1.1");
        let settings = json!({
            "replication_factor": 5, "balancer": "on", "move_bytes_per_second": 50 << 20, "moves_max": 4,
        });
        ("200 OK", settings.to_string())
    });
    let ran = run(&["cluster", "set", "--endpoint", &endpoint]).exits(0);
    let lines: Vec<Vec<_>> =
        ran.text().lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[1..3], [["replication_factor", "5"], ["balancer", "on"]]);
    assert_eq!(lines[3..], [["move_rate", "50MiB"], ["moves_max", "4"]]);
}

#[test]
fn a_forbidden_change_is_not_done() {
    let endpoint = scripted(|_| {
        let detail = "Node b is alive. Drain it first: `ringfort cluster drain b`.";
        let problem = json!({"code": "conflict", "outcome": "not_applied", "detail": detail});
        ("409 Conflict", problem.to_string())
    });
    for more in [&["--yes"][..], &["--dry-run"], &[]] {
        let arguments = [&["cluster", "remove", "b", "--endpoint", &endpoint], more].concat();
        let ran = run(&arguments).exits(3);
        assert!(ran.stderr.contains("`ringfort cluster drain b`"), "{ran:?}");
    }
}
