//! What people read of a cluster, in `golden/`: a state of the cluster each, as `cluster status` and as `cluster route` show
//! it. `UPDATE_GOLDENFILES=1` writes them anew, and then a person reads them.

use std::path::Path;

use ringfort_client::{Readiness, Route};
use ringfort_request::ReadyCheck;
use ringfort_status::{
    ClusterReport, NodeView, ReplicaRole, ReplicaView, ShardView, TaskView, UpgradeView, Warning,
};

use ringfort_types::Token;
use serde_json::json;

use super::{route, status, tables};

const SHARDS: u32 = 12;

/// Compares with a file of `golden/`.
fn assert_golden(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/commands/cluster/golden").join(name);
    if std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1") {
        std::fs::write(&path, text).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, golden, "{name} differs; UPDATE_GOLDENFILES=1 writes it anew");
}

fn node(number: u32) -> NodeView {
    let port = 7400 + 10 * number;
    NodeView {
        id: format!("n{number}"),
        state: "active".into(),
        client: format!("127.0.0.1:{port}"),
        peer: format!("127.0.0.1:{}", port + 1),
        zone: format!("rack-{number}"),
        capacity: 1.0,
        version: "0.4.0".into(),
        heard_ms: (number > 0).then_some(u64::from(40 * number)),
        epoch: Some(7),
        ..NodeView::default()
    }
}

fn shard(number: u32, nodes: u32) -> ShardView {
    let leader = number % nodes;
    let replica = |node: u32| ReplicaView {
        id: u64::from(4096 + node),
        node: format!("n{node}"),
        role: if node == leader { "leader".into() } else { "follower".into() },
        ..ReplicaView::default()
    };
    ShardView {
        shard: number,
        first_token: Token(u64::from(number) << 60),
        last_token: Token((u64::from(number) << 60) + (1 << 60) - 1),
        state: "serving".into(),
        leader: Some(format!("n{leader}")),
        term: Some(3),
        replicas: (0..nodes).map(replica).collect(),
        keys: Some(100),
        bytes: Some(25_600),
        ..ShardView::default()
    }
}

/// A cluster where all is well.
fn cluster(nodes: u32) -> ClusterReport {
    counted(ClusterReport {
        cluster_id: "45953bb1efb9b48622325cb59c97918a".into(),
        epoch: 7,
        replication_factor: 3.min(nodes),
        answered_by: "n0".into(),
        quorum: Some(true),
        nodes: (0..nodes).map(node).collect(),
        shards: (0..SHARDS).map(|number| shard(number, nodes)).collect(),
        engines: (0..nodes).map(|number| (format!("n{number}"), "memory".into())).collect(),
        upgrade: UpgradeView {
            feature_level: 8,
            newest_feature_level: 8,
            ..UpgradeView::default()
        },
        ..ClusterReport::default()
    })
}

/// With the counts that a server makes of its shards.
fn counted(mut cluster: ClusterReport) -> ClusterReport {
    for node in &mut cluster.nodes {
        let has = |shard: &&ShardView| shard.replicas.iter().any(|r| r.node == node.id);
        let leads = |shard: &&ShardView| shard.leader.as_ref() == Some(&node.id);
        node.replicas = cluster.shards.iter().filter(has).count();
        node.leaders = cluster.shards.iter().filter(leads).count();
    }
    cluster
}

/// The nodes stop, and so do their replicas; those that are left elect others where they can.
fn lose(mut cluster: ClusterReport, lost: &[&str]) -> ClusterReport {
    for node in cluster.nodes.iter_mut().filter(|node| lost.contains(&&*node.id)) {
        node.state = "down".into();
        node.heard_ms = Some(42_000);
    }
    let left = cluster.nodes.len() - lost.len();
    let majority = left > cluster.nodes.len() / 2;
    for shard in &mut cluster.shards {
        shard.under_replicated = true;
        let leader = shard.leader.take().filter(|leader| !lost.contains(&&**leader));
        shard.leader = leader.or(Some("n0".into())).filter(|_| majority);
        shard.state = if majority { "serving".into() } else { "no_leader".into() };
        let votes = |replica: &&mut ReplicaView| {
            replica.role != ReplicaRole::Learner && replica.reason.is_empty()
        };
        for replica in shard.replicas.iter_mut().filter(votes) {
            let leads = shard.leader.as_ref() == Some(&replica.node);
            replica.role = if leads { "leader".into() } else { "follower".into() };
        }
    }
    cluster.quorum = Some(majority);
    counted(cluster)
}

/// One replica of shard 4 is quarantined, and its successor on the same node catches up.
fn with_quarantine(mut cluster: ClusterReport) -> ClusterReport {
    let shard = &mut cluster.shards[4];
    shard.under_replicated = true;
    let damaged = &mut shard.replicas[2];
    damaged.role = "quarantined".into();
    damaged.reason = "log-00000003 is damaged at offset 8192".into();
    shard.replicas.push(ReplicaView {
        id: 4 << 12 | 2,
        node: "n2".into(),
        role: "learner".into(),
        commit_lag: Some(12_345),
        apply_lag: Some(10),
        ..ReplicaView::default()
    });
    cluster
}

fn ready() -> Readiness {
    Readiness { ready: true, checks: Vec::new() }
}

fn not_ready() -> Readiness {
    let detail = "12 of 12 shards have no leader".into();
    let check = |name: &str, ok, detail| ReadyCheck { name: name.into(), ok, detail };
    let checks = vec![check("joined", true, "joined".into()), check("routes", false, detail)];
    Readiness { ready: false, checks }
}

fn text(cluster: &ClusterReport, readiness: &Readiness) -> String {
    status::text(cluster, readiness, false)
}

#[test]
fn status_of_a_healthy_cluster() {
    assert_golden("status-healthy.txt", &text(&cluster(3), &ready()));
}

#[test]
fn status_of_tables_on_disk() {
    let mut report = cluster(1);
    report.engines.insert("n0".into(), "lsm".into());
    let tables = serde_json::json!({
        "buffer_bytes": 65_621_923, "cache_bytes": 67_108_066, "cache_hits": 2635, "cache_misses": 410,
        "bytes": 178_914_483, "files": [1072, 0, 0, 0, 0, 0, 64], "compactions": 2064,
    });
    report.tables = serde_json::from_value(tables.clone()).unwrap();
    assert_golden("status-tables.txt", &status::text(&report, &ready(), false));
    assert_eq!(status::document(&report, &ready())["tables"], tables);
}

#[test]
fn status_of_a_single_node() {
    assert_golden("status-single.txt", &text(&cluster(1), &ready()));
}

/// A cluster of one node cannot keep three copies: that is how it was formed, and no fault.
#[test]
fn status_of_a_single_node_with_the_default_replication_factor() {
    let mut single = cluster(1);
    single.replication_factor = 3;
    single.shards.iter_mut().for_each(|shard| shard.under_replicated = true);
    assert_golden("status-one-copy.txt", &text(&single, &ready()));
    let document = status::document(&single, &ready());
    assert_eq!(
        (&document["health"]["state"], &document["replication_factor"]),
        (&"healthy".into(), &3.into())
    );
    assert_eq!(document["shards"]["under_replicated"], 12, "as the server counts");
    // Of two nodes one is lost: the copy that it had is missing.
    let mut pair = lose(cluster(2), &["n1"]);
    pair.replication_factor = 3;
    let document = status::document(&pair, &ready());
    assert!(
        document["health"]["reasons"].to_string().contains("12 of 12 shards are under-replicated"),
        "{document}"
    );
}

/// A cluster of this many nodes that is configured for more or fewer copies.
fn with_factor(nodes: u32, factor: u32) -> ClusterReport {
    let mut cluster = cluster(nodes);
    cluster.replication_factor = factor;
    cluster.shards.iter_mut().for_each(|shard| shard.under_replicated = nodes < factor);
    cluster
}

#[test]
fn a_cluster_is_healthy_only_if_it_survives_the_failure_that_it_is_meant_to() {
    let recovery =
        |lost: &[&str]| json!([{"number": 1, "lost_nodes": lost, "rebuilt_shards": [0]}]);
    for (nodes, factor, recoveries, state) in [
        (2, 3, json!([]), "degraded"),
        (2, 5, json!([]), "degraded"),
        (2, 2, json!([]), "healthy"),
        (3, 5, json!([]), "healthy"),
        (1, 3, recovery(&["n1", "n2"]), "degraded"),
        (1, 1, recovery(&["n1", "n2"]), "healthy"),
        (3, 3, recovery(&["n3", "n4"]), "healthy"),
        // A single node was recovered from damage.
        (1, 3, recovery(&[]), "healthy"),
    ] {
        let mut report = with_factor(nodes, factor);
        report.recoveries = serde_json::from_value(recoveries).unwrap();
        let health = &status::document(&report, &ready())["health"];
        assert_eq!(health["state"], state, "{nodes} nodes, {factor} copies: {health}");
    }
    assert_golden("status-two-copies.txt", &text(&with_factor(2, 3), &ready()));
    let mut damaged = cluster(3);
    damaged.catalog_quarantined_on = vec!["n1".into()];
    assert_eq!(status::document(&damaged, &ready())["health"]["state"], "degraded");
}

#[test]
fn copies_are_counted_from_the_replicas() {
    let mut pair = with_factor(2, 3);
    for shard in &mut pair.shards {
        shard.replicas.truncate(1);
        (shard.replicas[0].role, shard.leader) = ("leader".into(), Some("n0".into()));
    }
    pair.nodes[1].state = "down".into();
    let shown = text(&pair, &ready());
    assert!(shown.starts_with("degraded: node n1 is down\n"), "{shown}");
    assert!(shown.contains("\neach key has only one copy;"), "{shown}");
    let shown = text(&lose(with_factor(2, 3), &["n1"]), &ready());
    assert!(shown.contains("\neach key has only 2 copies, 1 on nodes that are up;"), "{shown}");
}

/// With generated node ids, long addresses, much data and a node that is down.
#[test]
fn tables_fit_into_80_columns() {
    let mut large = lose(with_quarantine(cluster(3)), &["n1"]);
    for shard in &mut large.shards {
        (shard.keys, shard.bytes) = (Some(12_345_678), Some(900 << 30));
    }
    let short = serde_json::to_string(&large).unwrap();
    let long =
        short.replace("\"n0\"", "\"node-0123456789a0\"").replace("127.0.0.1", "a.db.example.org");
    for cluster in [short, long].map(|text| serde_json::from_str::<ClusterReport>(&text).unwrap()) {
        let status = text(&cluster, &ready());
        let parts = status.split("\n\n").filter(|part| part.starts_with(['N', 'S']));
        let mut all: Vec<_> =
            parts.map(|part| part.split("\nshard ").next().unwrap().to_owned()).collect();
        assert_eq!(all.len(), 2, "{status}");
        all.extend([
            tables::nodes(&cluster),
            tables::shards(&cluster, None),
            routed("k", &cluster),
        ]);
        for table in all {
            assert!(table.lines().all(|line| line.chars().count() <= 80), "{table}");
        }
    }
    let down = lose(cluster(3), &["n1"]);
    assert_golden("tables.txt", &[tables::nodes(&down), tables::shards(&down, None)].join("\n"));
}

#[test]
fn status_with_a_full_disk() {
    let mut full = cluster(3);
    full.warnings.push(Warning::full_disk("n1"));
    assert_golden("status-full-disk.txt", &text(&full, &ready()));
    full.warnings.push(Warning::full_disk("n2"));
    let document = status::document(&full, &ready());
    assert_eq!(document["health"]["state"], "degraded");
    let reasons = document["health"]["reasons"].to_string();
    assert!(
        reasons.contains("refused if they need nodes n1, n2, whose disks are full"),
        "{reasons}"
    );
}

#[test]
fn status_with_a_full_disk_and_a_node_down_advises_no_deletes() {
    let mut full = lose(cluster(3), &["n2"]);
    full.warnings.push(Warning::full_disk("n1"));
    let reasons = status::document(&full, &ready())["health"]["reasons"].to_string();
    assert!(
        reasons.contains("start the nodes that are down") && !reasons.contains("delete keys"),
        "{reasons}"
    );
}

#[test]
fn status_with_full_memory() {
    let mut full = cluster(3);
    full.warnings.push(Warning::full_memory("n1"));
    let document = status::document(&full, &ready());
    assert_eq!(document["health"]["state"], "degraded");
    let reasons = document["health"]["reasons"].to_string();
    assert!(reasons.contains("the memory of node n1 is full: delete keys"), "{reasons}");
}

#[test]
fn status_with_a_node_that_catches_up() {
    let mut behind = cluster(3);
    behind.warnings.push(Warning::lagging("n2"));
    let health = json!({ "state": "degraded", "reasons": ["node n2 is still catching up"] });
    assert_eq!(status::document(&behind, &ready())["health"], health);
}

#[test]
fn status_with_a_node_down() {
    assert_golden("status-node-down.txt", &text(&lose(cluster(3), &["n2"]), &ready()));
}

#[test]
fn status_without_quorum() {
    let cluster = lose(cluster(3), &["n1", "n2"]);
    assert_golden("status-no-quorum.txt", &text(&cluster, &not_ready()));
}

#[test]
fn status_with_a_quarantined_replica() {
    let mut cluster = with_quarantine(cluster(3));
    cluster.nodes[1].epoch = Some(5);
    cluster
        .warnings
        .push(Warning::other("raft.heartbeat is 200ms on n1 and 100ms in the cluster".into()));
    assert_golden("status-quarantined.txt", &text(&cluster, &ready()));
}

/// Only the node of a damaged replica knows the damage, and only the node of a shard without a leader knows its size.
#[test]
fn status_with_what_only_other_nodes_know() {
    let mut cluster = with_quarantine(cluster(5));
    cluster.shards[4].replicas[2].reason.clear();
    let closed = &mut cluster.shards[8];
    closed.replicas.truncate(1);
    closed.replicas[0].node = "n3".into();
    closed.replicas[0].role = "follower".into();
    (closed.state, closed.leader) = ("no_leader".into(), None);
    (closed.keys, closed.bytes) = (None, None);
    let document = status::document(&cluster, &ready());
    assert_eq!((&document["keys"], &document["partial"]), (&1100.into(), &true.into()));
    assert_golden("status-elsewhere.txt", &text(&counted(cluster), &ready()));
}

/// What one that is down ran last, or one that has said nothing yet, is no news.
#[test]
fn status_during_an_upgrade() {
    let mut upgrading = cluster(5);
    upgrading.nodes[1].version = "0.5.0".into();
    upgrading.nodes[3].version = String::new();
    upgrading.engines.remove("n3");
    let mut upgrading = lose(upgrading, &["n4"]);
    upgrading.nodes[4].version = "0.4.1".into();
    assert_golden("status-upgrade.txt", &text(&upgrading, &ready()));
    upgrading.nodes[1].version = "0.4.0".into();
    assert_eq!(status::document(&upgrading, &ready())["warnings"].as_array().unwrap().len(), 0);
}

#[test]
fn status_of_a_node_that_waits_for_the_lowest_feature_level() {
    let mut old = cluster(3);
    (old.upgrade.feature_level, old.upgrade.waits_for) = (6, vec!["n2".into()]);
    let shown = text(&old, &ready());
    assert!(shown.starts_with("unavailable: clients of n0 wait until"), "{shown}");
    assert!(!shown.contains("can still return") && !shown.contains("waits for n2"), "{shown}");
    // A node of version 0.4.0 serves this level.
    old.upgrade.newest_feature_level = 7;
    let shown = text(&old, &ready());
    assert!(shown.starts_with("healthy") && shown.contains("can still return"), "{shown}");
}

#[test]
fn the_document_shows_the_unknown_figures_of_a_condition() {
    let conditions = serde_json::from_value(json!([{"node": "n0"}])).unwrap();
    let document = status::document(&ClusterReport { conditions, ..cluster(1) }, &ready());
    for figure in ["since_unix_ms", "requests_per_second", "disk_free_bytes"] {
        assert_eq!(document["conditions"][0].get(figure), Some(&json!(null)));
    }
}

/// The worst comes first, and a list has an end.
#[test]
fn status_with_much_that_is_wrong() {
    let mut cluster = lose(with_quarantine(cluster(9)), &["n5", "n6", "n7", "n8"]);
    cluster.nodes[4].state = "suspect".into();
    cluster.shards[11].state = "closed".into();
    cluster.shards[11].reason = "the snapshot is damaged: restore n0 from a backup".into();
    cluster.shards[11].leader = None;
    cluster.shards[10].state = "no_leader".into();
    cluster.shards[10].leader = None;
    for shard in &mut cluster.shards {
        shard.replicas.truncate(3);
    }
    cluster.warnings = (0..25).map(|number| Warning::other(format!("number {number}"))).collect();
    assert_golden("status-much.txt", &text(&counted(cluster), &not_ready()));
}

#[test]
fn documents_say_how_the_cluster_is() {
    for (cluster, readiness, state, reasons) in [
        (cluster(3), ready(), "healthy", 0),
        (cluster(3), not_ready(), "degraded", 1),
        (lose(cluster(3), &["n2"]), ready(), "degraded", 2),
        (lose(cluster(3), &["n1", "n2"]), not_ready(), "unavailable", 5),
        (with_quarantine(cluster(3)), ready(), "degraded", 2),
        (ClusterReport { quorum: Some(false), ..cluster(3) }, ready(), "unavailable", 1),
        (ClusterReport { quorum: None, ..cluster(3) }, ready(), "healthy", 0),
    ] {
        let document = status::document(&cluster, &readiness);
        assert_eq!(document["health"]["state"], state, "{document}");
        assert_eq!(document["health"]["reasons"].as_array().unwrap().len(), reasons, "{document}");
    }
    let document = status::document(&lose(cluster(3), &["n2"]), &ready());
    assert_eq!(document["shards"]["under_replicated"], 12);
    assert_eq!(document["shards"]["states"]["serving"], 12);
}

/// A task that is 25% done, with these members instead.
fn task(members: &serde_json::Value) -> TaskView {
    let mut task = json!({
        "kind": "drain", "node": "n1", "state": "moving", "replicas_done": 3, "replicas_total": 12,
        "bytes_done": 100 << 20, "bytes_total": 400 << 20, "remaining_ms": 540_000,
    });
    task.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    serde_json::from_value(task).unwrap()
}

/// A cluster with these tasks, as text with and without bars.
fn assert_tasks(name: &str, cluster: &ClusterReport, tasks: Vec<TaskView>) {
    let report = ClusterReport { tasks, ..cluster.clone() };
    let text = [false, true].map(|has_bars| status::text(&report, &ready(), has_bars));
    assert_golden(name, &text.join("\n# On a terminal:\n"));
}

#[test]
fn status_during_a_join() {
    let mut growing = cluster(4);
    growing.replication_factor = 3;
    growing.nodes[3].state = "joining".into();
    let join = task(&json!({"kind": "join", "node": "n3"}));
    assert_tasks("status-join.txt", &growing, vec![join]);
}

/// The first lines name the node whose disk is slow, and what to do.
#[test]
fn status_of_a_second_node_that_waits_for_a_third() {
    let mut pair = cluster(2);
    pair.replication_factor = 3;
    pair.nodes[1].state = "joining".into();
    for shard in &mut pair.shards {
        shard.replicas.truncate(1);
        shard.replicas[0].role = "leader".into();
        shard.leader = Some("n0".into());
        shard.under_replicated = true;
    }
    let join = task(&json!({
        "kind": "join", "state": "waiting", "replicas_total": 0, "bytes_total": 0, "remaining_ms": null,
        "cause": "the data stays on one node until a third one joins", "remedy": "add a third node",
    }));
    assert_tasks("status-second-node.txt", &counted(pair), vec![join]);
}

/// The new node has the id of the one that it replaces.
#[test]
fn status_while_a_dead_node_is_replaced() {
    let mut replaced = cluster(3);
    replaced.nodes[2].state = "joining".into();
    for shard in &mut replaced.shards {
        shard.replicas[2].node = "n2~2".into();
        shard.replicas[2].role = "follower".into();
        shard.leader = Some("n0".into());
        shard.under_replicated = true;
    }
    let tasks = [("join", "n2"), ("remove", "n2~2")];
    let tasks = tasks.map(|(kind, node)| task(&json!({"kind": kind, "node": node})));
    assert_tasks("status-replaced.txt", &counted(replaced), tasks.into());
}

#[test]
fn status_during_a_drain_that_waits_for_a_slow_disk() {
    let mut shrinking = cluster(4);
    shrinking.replication_factor = 3;
    shrinking.nodes[1].state = "draining".into();
    let drain = task(&json!({
        "state": "waiting", "remaining_ms": null,
        "cause": "the disk of node n3 is slow: a write took 840 ms",
        "remedy": "look for other programs that use this disk, and check its health",
    }));
    let balance = task(&json!({"kind": "balance", "node": null, "bytes_total": 0}));
    assert_tasks("status-drain.txt", &shrinking, vec![drain, balance]);
}

#[test]
fn status_after_a_drain() {
    let mut drained = cluster(4);
    drained.replication_factor = 3;
    drained.nodes[1].state = "draining".into();
    for shard in &mut drained.shards {
        shard.replicas.retain(|replica| replica.node != "n1");
        shard.leader = Some("n0".into());
    }
    let drain = task(&json!({
        "state": "done", "replicas_done": 12, "remaining_ms": 0,
        "remedy": "node n1 is empty: stop it, then run `ringfort cluster remove n1`",
    }));
    assert_tasks("status-drained.txt", &counted(drained), vec![drain]);
}

#[test]
fn status_with_a_paused_balancer() {
    let mut paused = cluster(3);
    paused.settings = serde_json::from_value(json!({"balancer": "paused"})).unwrap();
    assert_golden("status-paused.txt", &status::text(&paused, &ready(), false));
    let document = status::document(&paused, &ready());
    assert_eq!(document["settings"]["balancer"], "paused");
    paused.tasks = vec![task(&json!({
        "kind": "balance", "node": null, "state": "paused", "cause": "The balancer is paused.",
    }))];
    let text = status::text(&paused, &ready(), false);
    assert_eq!(text.matches("balancer").count(), 1, "{text}");
    assert_eq!(status::document(&paused, &ready())["tasks"][0]["state"], "paused");
}

/// The text of the route of a key that shard 4 holds.
fn routed(key: &str, cluster: &ClusterReport) -> String {
    let token = "4a00000000000017".into();
    let route = Route { epoch: 7, token, shard: cluster.shards[4].clone(), ..Route::default() };
    route::text(key.as_bytes(), &route, cluster)
}

#[test]
fn routes_are_explained() {
    let mut electing = cluster(3);
    electing.shards[4].leader = None;
    electing.shards[4].state = "no_leader".into();
    electing.shards[4].replicas[1].role = "follower".into();
    let mut closed = cluster(1);
    let shard = &mut closed.shards[4];
    (shard.state, shard.leader) = ("closed".into(), None);
    shard.reason = "log-00000003 is damaged at offset 8192: restore the node from a backup".into();
    shard.replicas[0].role = "closed".into();
    let mut elsewhere = cluster(3);
    let shard = &mut elsewhere.shards[4];
    (shard.state, shard.leader) = ("no_leader".into(), None);
    shard.replicas.remove(0);
    shard.replicas.truncate(1);
    shard.replicas[0].role = "follower".into();
    let mut quarantined = lose(with_quarantine(cluster(3)), &["n1"]);
    quarantined.shards[4].leader = None;
    quarantined.shards[4].replicas[0].role = "follower".into();
    let cases = [
        ("a leader", "user:1", cluster(3)),
        ("a hash tag", "{user42}:cart", cluster(3)),
        ("a replica that is replaced", "k", with_quarantine(cluster(3))),
        ("a node down", "k", lose(cluster(3), &["n2"])),
        ("an election", "k", electing),
        ("no majority", "k", lose(cluster(3), &["n1", "n2"])),
        ("one down, one quarantined", "k", quarantined),
        ("a closed shard of a single node", "k", closed),
        ("a closed shard whose only replica is elsewhere", "k", elsewhere),
    ];
    let text: String = cases
        .iter()
        .map(|(title, key, cluster)| format!("# {title}\n{}\n", routed(key, cluster)))
        .collect();
    assert_golden("routes.txt", &text);
}
