//! Changes of a cluster.

use ringfort_api::ClusterUpdate;
use ringfort_request::{ClusterChange, ClusterSettingsChange, Code, Refusal};
use ringfort_status::TaskView;
use ringfort_types::NodeId;
use serde_json::json;

use crate::client::{Answer, House, run};
use crate::fake::Mood;

const JSON: &str = "Content-Type: application/json\r\n";

fn node(id: &str) -> NodeId {
    NodeId::parse(id).unwrap()
}

#[test]
fn nodes_are_drained_and_removed() {
    run(async {
        let house = House::new();
        let drain = house.post("/v1/cluster/nodes/node-b/drain", "").await;
        assert_eq!(drain.status, 202);
        assert_eq!(
            drain.json(),
            json!({
                "watch": "/v1/cluster/shards?node=node-b",
                "detail": "two shards move",
                "under_replicated": [1, 3],
            })
        );
        assert_eq!(drain.header("location"), Some("/v1/cluster/shards?node=node-b"));
        assert_eq!(house.post("/v1/cluster/nodes/c/drain", " {} ").await.status, 202);
        let cancel = house.ask("DELETE", "/v1/cluster/nodes/c/drain", "", b"").await;
        assert_eq!(
            (cancel.status, cancel.header("location")),
            (202, Some("/v1/cluster/shards?node=c"))
        );
        let remove = house.ask("DELETE", "/v1/cluster/nodes/node%2Db", "", b"").await;
        assert_eq!((remove.status, &remove.json()["watch"]), (202, &json!("/v1/cluster/nodes")));
        let changes = [
            ClusterChange::Drain { node: node("node-b") },
            ClusterChange::Drain { node: node("c") },
            ClusterChange::CancelDrain { node: node("c") },
            ClusterChange::Remove { node: node("node-b") },
        ];
        assert_eq!(*house.fake.changes.borrow(), changes.map(|change| (change, false)));
    });
}

#[test]
fn nodes_are_changed_and_upgrades_are_finished() {
    run(async {
        let house = House::new();
        for (body, status, detail) in [
            (r#"{"zone":"rack-2","capacity":2}"#, 200, ""),
            ("{}", 400, "neither zone nor capacity"),
            (r#"{"zone":"a b"}"#, 400, "zone is 1 to 64"),
            (r#"{"capacity":0}"#, 400, "capacity is 0.01 to 1000"),
            (r#"{"capacity":1e300}"#, 400, "capacity is 0.01 to 1000"),
            (r#"{"weight":1}"#, 400, "weight"),
        ] {
            let answer = house.ask("PATCH", "/v1/cluster/nodes/b", JSON, body.as_bytes()).await;
            assert!(answer.status == status && answer.text().contains(detail), "{answer:?}");
        }
        assert_eq!(house.post("/v1/cluster/upgrade/finish?dry_run=true", "").await.status, 200);
        let (zone, capacity) = (Some("rack-2".to_owned()), Some(2.0));
        let changed = ClusterUpdate::Node { node: node("b"), zone, capacity };
        assert_eq!(
            house.fake.updates.take(),
            [(changed, false), (ClusterUpdate::FinishUpgrade, true)]
        );
    });
}

#[test]
fn a_dry_run_answers_what_a_change_would_do() {
    run(async {
        let house = House::new();
        let requests = [
            ("POST", "/v1/cluster/nodes/b/drain", ""),
            ("DELETE", "/v1/cluster/nodes/b/drain", ""),
            ("DELETE", "/v1/cluster/nodes/b", ""),
            ("PATCH", "/v1/cluster/settings", r#"{"moves_max":2}"#),
        ];
        for (method, target, body) in requests {
            let target = format!("{target}?dry_run=true");
            let answer = house.ask(method, &target, JSON, body.as_bytes()).await;
            assert_eq!((answer.status, answer.header("location")), (200, None), "{target}");
            let expected = json!({"detail": "two shards move", "under_replicated": [1, 3]});
            assert_eq!(answer.json(), expected, "{target}");
        }
        assert!(house.fake.changes.borrow().iter().all(|(_, dry_run)| *dry_run));
        assert_eq!(house.fake.changes.borrow().len(), requests.len());
        let wrong = house.ask("DELETE", "/v1/cluster/nodes/b?dry_run=yes", "", b"").await;
        assert_eq!((wrong.status, wrong.code()), (400, "invalid_argument"));
        let real = house.ask("DELETE", "/v1/cluster/nodes/b?dry_run=false", "", b"").await;
        assert_eq!(real.status, 202);
    });
}

async fn patch(house: &House, body: &str) -> Answer {
    house.ask("PATCH", "/v1/cluster/settings", JSON, body.as_bytes()).await
}

#[test]
fn settings_are_read_and_changed() {
    run(async {
        let house = House::new();
        let before = json!({
            "replication_factor": 3, "balancer": "on", "move_bytes_per_second": 0, "moves_max": 4,
            "repair_after_ms": 0, "heartbeat_ms": 100, "election_timeout_ms": 1000,
        });
        assert_eq!(house.get("/v1/cluster/settings").await.json(), before);
        let changed = patch(&house, r#"{"replication_factor":5,"balancer":"paused"}"#).await;
        assert_eq!(changed.status, 200);
        assert_eq!(
            changed.json(),
            json!({
                "replication_factor": 5, "balancer": "paused", "move_bytes_per_second": 0, "moves_max": 4,
                "repair_after_ms": 0, "heartbeat_ms": 100, "election_timeout_ms": 1000,
                "detail": "two shards move", "under_replicated": [1, 3],
            })
        );
        let changed = patch(&house, r#"{"move_bytes_per_second":1048576,"moves_max":8}"#).await;
        assert_eq!(changed.json()["move_bytes_per_second"], 1_048_576);
        let changes = [
            ClusterSettingsChange {
                replication_factor: Some(5),
                balancer_paused: Some(true),
                ..ClusterSettingsChange::default()
            },
            ClusterSettingsChange {
                move_bytes_per_second: Some(1 << 20),
                moves_max: Some(8),
                ..ClusterSettingsChange::default()
            },
        ];
        let changes = changes.map(|change| (ClusterChange::Set(change), false));
        assert_eq!(*house.fake.changes.borrow(), changes);
        assert_eq!(patch(&house, r#"{"reads":"lease"}"#).await.json()["reads"], "lease");
        assert_eq!(patch(&house, r#"{"reads":"fast"}"#).await.status, 400);
    });
}

#[test]
fn malformed_settings_are_refused_with_the_name_of_the_member() {
    run(async {
        let house = House::new();
        for (body, said) in [
            ("", "not an object of settings"),
            ("[]", "not an object of settings"),
            ("{}", "names no setting"),
            (r#"{"replication":5}"#, "replication"),
            (r#"{"moves_max":1,"moves_max":2}"#, "moves_max"),
            (r#"{"moves_max":null}"#, "names no setting"),
            (r#"{"replication_factor":"5"}"#, "replication_factor is a whole number"),
            (r#"{"replication_factor":4294967296}"#, "replication_factor is too large"),
            (r#"{"balancer":"off"}"#, r#"balancer is one of ["on", "paused"]"#),
            (r#"{"move_bytes_per_second":-1}"#, "move_bytes_per_second is a whole number"),
        ] {
            let answer = patch(&house, body).await;
            assert_eq!((answer.status, answer.code()), (400, "invalid_argument"), "{body}");
            assert_eq!(answer.outcome(), "not_applied", "{body}");
            assert!(answer.detail().contains(said), "{body}: {}", answer.detail());
        }
        assert!(house.fake.changes.borrow().is_empty());
    });
}

#[test]
fn a_change_that_the_state_forbids_is_a_conflict() {
    run(async {
        let house = House::new();
        let detail = "node b is alive: drain it first";
        house.fake.set_mood(Mood::Refuse(Refusal::not_applied(Code::Conflict, detail)));
        let refused = house.ask("DELETE", "/v1/cluster/nodes/b", "", b"").await;
        assert_eq!((refused.status, refused.code()), (409, "conflict"));
        assert_eq!((&*refused.outcome(), &*refused.detail()), ("not_applied", detail));
        // Without the present settings there is no answer, so the change is not made.
        house.fake.set_mood(Mood::Refuse(Refusal::new(Code::Unavailable, "no quorum")));
        assert_eq!(patch(&house, r#"{"moves_max":8}"#).await.outcome(), "not_applied");
        assert!(house.fake.changes.borrow().is_empty());
    });
}

#[test]
fn tasks_are_part_of_the_cluster() {
    run(async {
        let house = House::new();
        house.fake.seen.set(|view| {
            let drain = TaskView {
                kind: "drain".to_owned(),
                node: Some("b".to_owned()),
                state: "waiting".to_owned(),
                replicas_done: 3,
                replicas_total: 12,
                bytes_done: 100,
                bytes_total: 400,
                remaining_ms: Some(9000),
                cause: "The disk of c is slow.".to_owned(),
                remedy: "Check the disk of c.".to_owned(),
            };
            let balance = TaskView {
                kind: "balance".to_owned(),
                node: None,
                remaining_ms: None,
                ..drain.clone()
            };
            view.tasks = vec![drain, balance];
        });
        let tasks = house.get("/v1/cluster").await.json()["tasks"].take();
        assert_eq!(
            tasks[0],
            json!({
                "kind": "drain", "node": "b", "state": "waiting", "replicas_done": 3, "replicas_total": 12,
                "bytes_done": 100, "bytes_total": 400, "remaining_ms": 9000,
                "cause": "The disk of c is slow.", "remedy": "Check the disk of c.",
            })
        );
        assert_eq!((&tasks[1]["node"], &tasks[1]["remaining_ms"]), (&json!(null), &json!(null)));
    });
}

#[test]
fn a_cluster_is_formed() {
    run(async {
        let house = House::new();
        for body in ["", "{}"] {
            let formed = house.post("/v1/cluster/init", body).await;
            let document = r#"{"cluster_id":"00000000000000000000000000000abc"}"#;
            assert_eq!((formed.status, formed.text()), (200, document));
        }
        for method in ["GET", "PUT"] {
            let answer = house.ask(method, "/v1/cluster/init", "", b"").await;
            assert_eq!((answer.status, answer.header("allow")), (405, Some("POST")), "{method}");
        }
        let detail = "the cluster 0abc is formed already";
        house.fake.set_mood(Mood::Refuse(Refusal::not_applied(Code::Unavailable, detail)));
        let refused = house.post("/v1/cluster/init", "").await;
        assert_eq!((refused.status, &*refused.detail()), (503, detail));
        assert_eq!(refused.json()["outcome"], "not_applied");
        assert_eq!(house.fake.clusters_formed.get(), 2);
    });
}

#[test]
fn the_body_of_a_change_is_nothing_or_an_empty_object() {
    run(async {
        let house = House::new();
        for body in ["[]", "null", "0", "\"\"", "{\"a\":1}", "{}{}", "{"] {
            for target in ["/v1/cluster/nodes/c/drain", "/v1/cluster/init"] {
                let answer = house.post(target, body).await;
                assert_eq!((answer.status, answer.code()), (400, "invalid_argument"), "{body}");
            }
        }
        assert!(house.fake.changes.borrow().is_empty());
        assert_eq!(house.fake.clusters_formed.get(), 0);
    });
}
