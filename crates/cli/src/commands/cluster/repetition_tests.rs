//! `cluster status` names each problem and each remedy once.

use ringfort_client::Readiness;
use ringfort_status::Warning;
use ringfort_status::health::restore_warning;
use serde_json::{Value, json};

use super::status;

/// The status of three nodes, of which those with a condition are in that condition's state.
fn status_with(mut cluster: Value) -> String {
    let node = |id: &str| {
        let mut conditions = cluster["conditions"].as_array().into_iter().flatten();
        let state = conditions.find(|of| of["node"] == id).map(|of| of["state"].clone());
        json!({"id": id, "epoch": 1, "state": state.unwrap_or_else(|| "active".into())})
    };
    cluster["nodes"] = json!(["a", "b", "c"].map(node));
    let readiness = Readiness { ready: true, checks: Vec::new() };
    status::text(&serde_json::from_value(cluster).unwrap(), &readiness, false)
}

fn down(node: &str) -> Value {
    json!({"node": node, "state": "down", "reason": "silent: wake", "evidence": "silent", "remedy": "wake"})
}

#[test]
fn the_remedy_for_a_lost_majority_follows_the_first_line() {
    let text = status_with(json!({"quorum": false, "conditions": [down("b"), down("c")]}));
    let start =
        "unavailable: nodes b and c are down, so the cluster has no majority\n  remedy: wake\n";
    assert!(text.starts_with(start), "{text}");
    assert_eq!(text.matches("wake").count(), 1, "{text}");
}

#[test]
fn one_node_that_is_down_is_not_blamed_for_a_missing_quorum() {
    let text = status_with(json!({"quorum": false, "conditions": [down("c")]}));
    assert!(text.starts_with("unavailable: no quorum: "), "{text}");
    assert!(text.ends_with("\nnode c is down: silent\n  remedy: wake\n"), "{text}");
}

#[test]
fn a_full_disk_is_reported_once() {
    let problems = json!([{"kind": "full_disk", "detail": "its disk is full"}]);
    let text = status_with(json!({
        "warnings": [Warning::full_disk("b")],
        "conditions": [{"node": "b", "state": "active", "problems": problems}],
    }));
    assert_eq!(text.lines().filter(|line| line.contains("disk")).count(), 1, "{text}");
}

#[test]
fn an_unfinished_restore_degrades_the_cluster() {
    for (prefix, range) in
        [("r/", "the keys and streams with the prefix \"r/\""), ("", "all keys and streams")]
    {
        let text =
            status_with(json!({"restoring_prefix": prefix, "warnings": [restore_warning(prefix)]}));
        let start = format!("degraded: an unfinished restore has closed {range}\n  remedy: wait");
        assert!(text.starts_with(&start), "{text}");
        assert_eq!(text.matches("--resume or --abandon").count(), 1, "{text}");
    }
}

#[test]
fn a_cluster_that_works_neither_as_primary_nor_as_mirror_is_degraded() {
    for (role, state, start) in [
        ("former_primary", "fenced", "degraded: this cluster is fenced"),
        ("primary", "unconfirmed", "degraded: this recovered cluster refuses all writes"),
        ("mirror", "broken", "degraded: this mirror is broken"),
        ("mirror", "following", "healthy: "),
        ("primary", "serving", "healthy: "),
    ] {
        let text = status_with(json!({"mirror": {"role": role, "state": state}}));
        assert!(text.starts_with(start), "{text}");
    }
}

#[test]
fn a_broken_link_between_other_nodes_degrades_the_cluster() {
    let problems = json!([{"kind": "broken_link", "peer": "c", "detail": "check the network"}]);
    let text = status_with(
        json!({"conditions": [{"node": "b", "state": "active", "problems": problems}]}),
    );
    assert!(text.starts_with("degraded: the link between b and c is broken\n"), "{text}");
    assert_eq!(text.matches("check the network").count(), 1, "{text}");
}

#[test]
fn a_link_is_named_once_and_only_grave_problems_degrade_the_cluster() {
    for (of_b, of_c, start) in [
        (
            json!({"kind": "slow_link", "peer": "c"}),
            json!({"kind": "broken_link", "peer": "b"}),
            "degraded: the link between b and c is broken\n",
        ),
        (
            json!({"kind": "clock_offset", "grave": true}),
            json!({"kind": "slow_disk"}),
            "degraded: node b has a wrong clock\n",
        ),
    ] {
        let node = |id, problem| json!({"node": id, "state": "active", "problems": [problem]});
        let text = status_with(json!({"conditions": [node("b", of_b), node("c", of_c)]}));
        assert!(text.starts_with(start), "{text}");
    }
}

#[test]
fn a_node_that_is_cut_off_from_the_catalogs_leader_reports_no_lost_quorum() {
    let cut_off = json!({"node": "b", "state": "active", "problems": [{"kind": "broken_link"}]});
    for (answered_by, other, start) in [
        ("b", json!({"node": "c", "state": "suspect"}), "degraded: b is cut off"),
        ("b", down("c"), "unavailable: no quorum"),
        ("a", json!({"node": "c", "state": "suspect"}), "unavailable: no quorum"),
    ] {
        let text = status_with(
            json!({"answered_by": answered_by, "quorum": false, "conditions": [cut_off, other]}),
        );
        assert!(text.starts_with(start), "{text}");
    }
}
