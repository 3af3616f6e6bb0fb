//! The roles of clusters that were recovered from a lost majority, or put back to earlier disks.

use std::collections::BTreeSet;
use std::path::Path;

use ringfort_testkit::command_line::Ran;
use ringfort_testkit::{Cluster, node_id};
use serde_json::{Value, json};

use super::support::{Pair, url, warns};
use crate::command_line::backup::support::{Shell, cluster, single, until};

fn keys() -> impl Iterator<Item = String> {
    (0..40).map(|number| format!("k/{number:06}"))
}

/// The statuses of writes to all shards.
fn writes(shell: &Shell<'_>) -> BTreeSet<u16> {
    keys().map(|key| shell.put_with(&key, &[]).status).collect()
}

/// Continues a cluster with some nodes. Returns what the command has printed, and a shell for the first of them.
fn recover<'a>(home: &'a Path, nodes: &mut Cluster, survivors: &[usize]) -> (Ran, Shell<'a>) {
    nodes.kill_all().unwrap();
    let shell = Shell::new(home, vec![nodes.ports()[survivors[0]]]);
    let directory = |node: &usize| format!("--data-dir {}", nodes.node(*node).data_dir().display());
    let directories = Vec::from_iter(survivors.iter().map(directory)).join(" ");
    let said = shell.ok(&format!("cluster recover --yes {directories}"));
    survivors.iter().for_each(|node| nodes.spawn(*node).unwrap());
    survivors.iter().for_each(|node| nodes.await_ready(*node).unwrap());
    (said, shell)
}

/// Two nodes that share no shard.
fn unreplicated() -> Cluster {
    cluster(2, |_, options| options.for_failover().set("cluster.replication_factor", "1"))
}

fn node_without_first_shard(nodes: &Cluster) -> usize {
    usize::from(nodes.await_agreement().unwrap()[&0].0 == node_id(0))
}

#[test]
fn a_mirror_that_has_lost_its_first_shard_stays_a_mirror() {
    for remedy in ["resync --yes", "promote --accept-loss"] {
        let (home, east, mut west) = (tempfile::tempdir().unwrap(), single(), unreplicated());
        let pair = Pair::start(home.path(), &east, &west);
        pair.east.fill("k/", 40, 1);
        pair.west.catches_up();
        let survivor = node_without_first_shard(&west);
        let (said, left) = recover(home.path(), &mut west, &[survivor]);
        assert_eq!(writes(&left), [409].into());
        assert!(said.text().contains("is a mirror of") && said.text().contains("mirror resync"));
        let status = left.mirror();
        assert_eq!([&status["role"], &status["state"]], ["mirror", "broken"]);
        left.run("mirror start").exits(3).says("mirror resync");
        assert_eq!(writes(&pair.east), [200].into());

        left.ok(&format!("mirror {remedy}"));
        if remedy.starts_with("resync") {
            until("the copy", || keys().all(|key| left.stale(&key).status == 200));
        } else {
            assert_eq!(writes(&left), [200].into());
        }
    }
}

#[test]
fn a_mirror_is_not_recovered_from_a_node_without_a_shard() {
    let one_shard = |_, options: ringfort_testkit::ServerOptions| {
        options.for_failover().set("cluster.shards", "1").set("cluster.replication_factor", "1")
    };
    let (home, east, mut west) =
        (tempfile::tempdir().unwrap(), cluster(1, one_shard), cluster(2, one_shard));
    let pair = Pair::start(home.path(), &east, &west);
    let directory = west.node(node_without_first_shard(&west)).data_dir().to_owned();
    until("the marker", || directory.join("mirror.on").exists());
    west.kill_all().unwrap();
    let command = format!("cluster recover --yes --data-dir {}", directory.display());
    pair.west.run(&command).exits(3).says("this cluster is a mirror");
}

#[test]
fn a_survivor_from_before_the_start_of_a_mirror_accepts_no_writes_until_it_is_told_its_role() {
    let (home, east) = (tempfile::tempdir().unwrap(), single());
    let start = format!("start --from {}", url(east.ports()[0]));
    for (remedy, state, status) in
        [(&*start, "following", 409), ("promote --accept-loss", "serving", 200)]
    {
        // The survivor's disk is the same whether or not the lost nodes have started a mirror afterwards.
        let mut west = cluster(3, |_, options| options.for_failover());
        let (said, left) = recover(home.path(), &mut west, &[2]);
        assert!(said.text().contains("may have missed that it became a mirror"), "{said:?}");
        assert_eq!(writes(&left), [409].into());
        assert_eq!(left.stale("k").status, 503, "the key may exist in the primary");
        assert_eq!(left.mirror()["lag_ms"], Value::Null);
        warns(&left, "`ringfort mirror start --from URL`");
        left.ok(&format!("mirror {remedy}"));
        left.becomes(state);
        assert_eq!(writes(&left), [status].into());
    }
}

#[test]
fn a_fenced_former_primary_that_has_lost_its_first_shard_stays_fenced() {
    let (home, mut east, west) = (tempfile::tempdir().unwrap(), unreplicated(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.ok("mirror promote --accept-loss");
    pair.west.fill("k/", 40, 1);
    pair.east.becomes("fenced");
    let survivor = node_without_first_shard(&east);
    let (said, left) = recover(home.path(), &mut east, &[survivor]);
    assert_eq!(writes(&left), [409].into());
    assert!(said.text().contains("mirror rejoin"), "{said:?}");
    left.ok("mirror rejoin --save-lost lost.jsonl");
    until("the copy", || keys().all(|key| left.stale(&key).status == 200));
}

#[test]
fn a_survivor_that_has_missed_a_switchover_does_not_act_as_the_primary() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let mut east = cluster(3, |_, options| options.for_failover());
    let pair = Pair::start(home.path(), &east, &west);
    let shards = || east.document(2, "/v1/cluster/map").unwrap_or_default();
    until("the pairing on the third node", || !shards()["mirror"]["peer_cluster_id"].is_null());
    east.kill(2).unwrap();
    until("the switchover", || {
        pair.east.run(&format!("mirror switchover --yes --to {}", pair.to_west.url())).code == 0
    });
    pair.cut();
    let (said, left) = recover(home.path(), &mut east, &[2]);
    assert_eq!(writes(&left), [409].into());
    assert!(said.text().contains("may have taken over"), "{said:?}");
    assert_eq!(left.mirror()["state"], "unconfirmed");
    pair.mend();
    left.becomes("fenced");
    assert_eq!([writes(&left), writes(&pair.west)], [[409].into(), [200].into()]);
    left.ok("mirror rejoin --save-lost lost.jsonl");
    left.becomes("following");
}

#[test]
fn a_recovered_primary_whose_mirror_is_lost_serves_after_a_promotion() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let mut east = cluster(3, |_, options| options.for_failover());
    let pair = Pair::start(home.path(), &east, &west);
    assert_eq!(writes(&pair.east), [200].into());
    pair.cut();
    let (_, left) = recover(home.path(), &mut east, &[0]);
    warns(&left, "`ringfort mirror promote --accept-loss`");
    assert_eq!(left.put_with("k", &[]).json()["primary"], Value::Null);
    left.ok("mirror promote --accept-loss");
    assert_eq!(writes(&left), [200].into());
}

/// The cluster starts as unconfirmed, and opens without a promotion.
#[test]
fn a_recovered_primary_whose_mirror_answers_gives_its_streams_a_new_generation() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let mut east = cluster(3, |_, options| options.for_failover());
    let pair = Pair::start(home.path(), &east, &west);
    assert_eq!(pair.east.post("/v1/streams/s", &json!({})).status, 200);
    let old = pair.east.http().get("/v1/streams/s").unwrap().json()["generation"].take();
    // The survivor has the stream if it has this later key of the same shard.
    assert_eq!(pair.east.put_with("s", &[]).status, 200);
    until("the stream on the survivor", || pair.east.stale("s").status == 200);
    let (_, left) = recover(home.path(), &mut east, &[0]);
    until("an append", || left.post("/v1/streams/s", &json!({})).status == 200);
    let read = left.http().get(&format!("/v1/streams/s?generation={old}")).unwrap();
    assert_eq!(read.status, 410, "{}", read.text());
}

#[test]
fn all_shards_of_a_promoted_cluster_accept_writes_although_a_survivor_has_missed_the_promotion() {
    let (home, east) = (tempfile::tempdir().unwrap(), single());
    let mut west = cluster(4, |_, options| options.for_failover());
    let pair = Pair::start(home.path(), &east, &west);
    let shards = west.document(0, "/v1/cluster/shards").unwrap()["shards"].take();
    let holds = |shard: &Value, node| {
        shard["replicas"].as_array().unwrap().iter().any(|replica| replica["node"] == node_id(node))
    };
    let lacks_one = |node: &usize| shards.as_array().unwrap().iter().any(|of| !holds(of, *node));
    let stays = (0..4).find(lacks_one).unwrap();
    let absent = (stays + 1) % 4;
    pair.cut();
    west.kill(absent).unwrap();
    let shell = Shell::new(home.path(), vec![west.ports()[stays]]);
    until("the promotion", || shell.run("mirror promote --accept-loss").code == 0);
    until("the writes", || writes(&shell) == [200].into());
    let (said, left) = recover(home.path(), &mut west, &[stays, absent]);
    assert!(said.text().contains("This cluster is a primary"), "{said:?}");
    until("all shards", || writes(&left) == [200].into());
}

#[test]
fn a_switchover_that_a_recovery_interrupts_ends_with_one_primary() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let mut east = cluster(3, |_, options| options.for_failover());
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.catches_up();
    pair.to_east.cut();
    assert_eq!(pair.east.post("/v1/mirror", &json!({ "action": "switchover" })).status, 200);
    let (_, left) = recover(home.path(), &mut east, &[0]);
    assert_eq!([writes(&left), writes(&pair.west)], [[200].into(), [409].into()]);
    pair.mend();
    follows_after_the_remedy_for_lost_writes(&pair);
}

/// The primary has lost writes. Both clusters say so, and only the remedy that the mirror shows makes it follow again.
fn follows_after_the_remedy_for_lost_writes(pair: &Pair<'_>) {
    pair.west.becomes("broken");
    warns(&pair.east, "this cluster was recovered or put back");
    pair.east.run("mirror switchover --yes").exits(3).says("does not follow");
    pair.west.ok("mirror stop");
    for refused in ["mirror start", "mirror resync --yes"] {
        pair.west.run(refused).exits(3).says("only copy");
    }
    assert_eq!(pair.west.mirror()["state"], "broken");
    warns(&pair.west, "Run `ringfort mirror resync --accept-loss`");
    pair.west.run("mirror promote").exits(2).says("accepted since then will be lost");
    pair.west.ok("mirror resync --accept-loss --yes");
    pair.west.becomes("following");
    pair.west.catches_up();
    pair.east.ok("mirror switchover --yes");
}

#[test]
fn a_switchover_is_cancelled_if_the_primary_was_put_back_unnoticed() {
    let (home, mut east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let older = home.path().join("older");
    east.kill(0).unwrap();
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-a").arg(east.node(0).data_dir()).arg(&older).status().unwrap().success());
    east.start_node(0).unwrap();
    pair.east.fill("gone/", 20, 1);
    pair.west.catches_up();
    pair.to_east.cut();
    east.kill(0).unwrap();
    east.node_mut(0).set_options(|options| options.set("node.data_dir", older.to_str().unwrap()));
    east.start_node(0).unwrap();
    pair.east.fill("new/", 200, 1);
    // On a slow machine the lag already forbids it.
    let begun = pair.east.post("/v1/mirror", &json!({ "action": "switchover" })).status;
    pair.mend();
    pair.west.becomes("broken");
    pair.east.becomes("serving");
    assert_eq!(pair.east.mirror()["failure"].is_string(), begun == 200);
    west.kill(0).and_then(|()| west.start_node(0)).unwrap();
    follows_after_the_remedy_for_lost_writes(&pair);
}

#[test]
fn a_primary_accepts_a_new_cluster_at_the_address_of_its_mirror_only_if_that_follows_it() {
    let (home, east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    west.kill(0).unwrap();
    std::fs::remove_dir_all(west.node(0).data_dir()).unwrap();
    west.start_node(0).unwrap();
    warns(&pair.east, "another cluster answers");
    pair.east.run("mirror switchover --yes").exits(3).says("not a mirror of this one");
    let start =
        json!({ "action": "start", "peer": [url(east.ports()[0])], "replace_mirror": true });
    until("the start", || pair.west.post("/v1/mirror", &start).status == 200);
    until("the end of the warning", || pair.east.mirror()["problem"].is_null());
    pair.west.becomes("following");
    pair.east.ok("mirror switchover --yes");
}
