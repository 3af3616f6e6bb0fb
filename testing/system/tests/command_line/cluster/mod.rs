//! `ringfort cluster` against a cluster of one node, and one that grows and shrinks.

mod zones;

use std::time::Duration;

use ringfort_testkit::command_line::Target;
use ringfort_testkit::http::Request;
use ringfort_testkit::wait_until;

#[test]
fn a_cluster_of_one_tells_the_truth_about_itself() {
    let target = Target::with(|options| options.set("cluster.shards", "4").set("node.zone", "z1"));
    target.run(&["kv", "put", "k", "hello"]).exits(0);
    // A busy machine is shown as a problem of the node for a while.
    let status = wait_until("a status without problems", Duration::from_secs(120), || {
        let status = target.run(&["cluster", "status"]).exits(0);
        let has_level = status.text().contains("\nfeature level 8\n");
        Ok((has_level && !status.text().contains("\na: it")).then_some(status))
    })
    .unwrap();
    let lines: Vec<_> = status.text().lines().collect();
    assert_eq!(lines[0], "healthy: 1 of 1 nodes is active, 4 of 4 shards are served");
    assert!(lines[1].contains("seen from a: 4 shards, replication factor 3; 1 key,"), "{status:?}");
    // One node cannot hold the three replicas that the default asks for.
    assert_eq!(lines[2], "each key has only one copy; the cluster needs 3 nodes to keep 3 copies");
    let columns = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(columns(lines[5])[..6], ["NODE", "STATE", "HEARD", "REPLICAS", "LEADERS", "EPOCH"]);
    let node = columns(lines[6]);
    assert_eq!(node[..5], ["a", "active", "here", "4", "4"]);
    // The epoch is the catalog's revision: as many changes as it took to write the first records.
    assert!(node[5].parse::<u64>().unwrap() > 1, "{node:?}");
    assert_eq!(node[6], "z1");
    assert_eq!(lines.len(), 7, "{status:?}");
    assert!(lines[5..].iter().all(|line| line.len() <= 80), "{status:?}");
    let document = target.run(&["cluster", "status", "-o", "json"]).exits(0).json();
    assert_eq!(document["shards"]["states"]["serving"], 4);
    assert_eq!(document["cluster_id"].as_str().unwrap().len(), 32);

    let nodes = target.run(&["cluster", "nodes"]).exits(0);
    let lines: Vec<Vec<_>> =
        nodes.text().lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0][..3], ["NODE", "STATE", "CLIENT"]);
    assert_eq!((lines[1][0], lines[1][1], lines[1][4]), ("a", "active", "z1"));
    assert_eq!(
        target.run(&["cluster", "nodes", "-o", "json"]).exits(0).json()["nodes"][0]["id"],
        "a"
    );

    let shards = target.run(&["cluster", "shards", "--node", "a"]).exits(0);
    assert_eq!(shards.text().lines().count(), 5);
    assert!(shards.text().contains("c000000000000000..ffffffffffffffff"), "{}", shards.text());
    let document = target.run(&["cluster", "shards", "-o", "json"]).exits(0).json();
    assert_eq!(document["shards"].as_array().unwrap().len(), 4);
    assert!(
        target
            .run(&["cluster", "shards", "--node", "b"])
            .exits(3)
            .stderr
            .contains("the members are a")
    );

    let route = target.run(&["cluster", "route", "{tag}x", "-o", "json"]).exits(0).json();
    let other = target.run(&["cluster", "route", "{tag}y", "-o", "json"]).exits(0).json();
    assert_eq!(route["token"], other["token"]);
    assert_eq!((route["leader"].as_str(), route["state"].as_str()), (Some("a"), Some("serving")));
    assert!(
        target
            .run(&["cluster", "route", "k"])
            .exits(0)
            .text()
            .contains("leader    a at 127.0.0.1:")
    );
}

#[test]
fn what_this_version_cannot_change_is_refused() {
    let target = Target::with(|options| options.set("cluster.shards", "1"));
    let init = target.run(&["cluster", "init", "--yes"]).exits(3);
    let document = target.run(&["cluster", "status", "-o", "json"]).exits(0).json();
    let id = document["cluster_id"].as_str().unwrap();
    assert!(init.stderr.contains(&format!("belongs to cluster {id} already")), "{init:?}");
    let request = Request {
        method: "POST",
        target: "/v1/cluster/init",
        headers: &[("content-type", "application/json")],
        body: b"",
    };
    let refused = target.server.client().send(&request).unwrap();
    assert_eq!(refused.status, 409);
    let said = format!("the cluster {id} is formed already");
    assert!(refused.text().contains(&said), "{}", refused.text());
    let recover = target.run(&["cluster", "recover", "--yes"]).exits(3);
    assert!(recover.stderr.contains("nothing was changed"), "{recover:?}");
    // Another node has to take the data over.
    for change in [&["drain", "a"][..], &["drain", "a", "--dry-run"], &["remove", "a", "--yes"]] {
        let refused = target.run(&[&["cluster"], change].concat()).exits(3);
        assert!(refused.stderr.contains("conflict"), "{refused:?}");
        let refused = target.run(&[&["cluster"], change, &["-o", "json"]].concat()).exits(3);
        let error: serde_json::Value = serde_json::from_str(&refused.stderr).unwrap();
        assert_eq!(error["code"], "conflict", "{error}");
    }
}

#[test]
fn nodes_join_are_drained_and_removed() {
    let start = |id: &str, seed: &str| {
        let settings =
            [("node.id", id), ("cluster.shards", "4"), ("cluster.replication_factor", "2")];
        Target::with(|options| {
            let options = settings.iter().fold(options, |all, (key, value)| all.set(key, value));
            if seed.is_empty() { options } else { options.set("cluster.seeds", seed) }
        })
    };
    let first = start("a", "");
    first.run(&["kv", "put", "k", "v"]).exits(0);
    let seed = format!("127.0.0.1:{}", first.server.peer_port());
    let (mut second, third) = (start("b", &seed), start("c", &seed));
    wait_until("both nodes to have joined", Duration::from_secs(120), || {
        let document = third.run(&["cluster", "status", "-o", "json"]).json();
        let nodes = document["nodes"].as_array().unwrap();
        let joined = nodes.len() == 3 && nodes.iter().all(|node| node["state"] == "active");
        Ok((joined && document["tasks"] == serde_json::json!([])).then_some(()))
    })
    .unwrap();
    let drained = third.run(&["cluster", "drain", "b", "--wait", "--timeout", "2m"]).exits(0);
    assert!(drained.text().contains("Node b is drained"), "{drained:?}");
    let status = third.run(&["cluster", "status"]).exits(0);
    assert!(status.text().contains("`ringfort cluster remove b`"), "{status:?}");
    second.server.terminate().unwrap();
    third.run(&["cluster", "remove", "b", "--yes", "--wait", "--timeout", "2m"]).exits(0);
    let nodes = third.run(&["cluster", "nodes"]).exits(0);
    assert_eq!(nodes.text().lines().count(), 3, "{nodes:?}");
    assert_eq!(third.run(&["kv", "get", "k"]).exits(0).text(), "v");
}
