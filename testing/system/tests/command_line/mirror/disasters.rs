//! Promotions, and old primaries that return.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::ONCE;
use super::support::Pair;
use crate::command_line::backup::support::{Bank, Shell, cluster, single, until};

fn lines_of(file: &std::path::Path) -> Vec<Value> {
    std::fs::read_to_string(file)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn a_partition_promotes_nothing_and_a_promotion_saves_what_it_loses() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let bank = Bank::open(east.ports()[0]);
    pair.east.ok("kv put deleted v");
    bank.await_more(30);
    let kept = bank.transfers();
    pair.west.catches_up();
    bank.await_more(30);
    pair.cut();
    bank.await_more(30);
    drop(bank);
    let (lost_version, all) =
        (pair.east.put_with("lost", &[ONCE]).json()["version"].clone(), pair.east.audit("bank/"));
    pair.east.ok("kv del deleted");

    until("the warning", || pair.west.ok("cluster status").text().contains("behind the primary"));
    let metrics = pair.west.http().get("/metrics").unwrap().text();
    let lag = metrics
        .lines()
        .find_map(|line| line.strip_prefix("ringfort_mirror_lag_seconds ")?.parse::<f64>().ok());
    assert!(lag > Some(10.0) && metrics.contains("ringfort_mirror_problem 1"), "{lag:?}");
    assert!(
        pair.west.stale("deleted").header("ringfort-staleness-ms").unwrap().parse::<u64>().unwrap()
            > 10_000
    );
    let doctor = pair.west.run("doctor").exits(1);
    assert!(doctor.text().contains("behind the primary"), "{doctor:?}");
    assert!(doctor.text().contains("`ringfort mirror promote`"), "{doctor:?}");
    pair.west.run("mirror promote").exits(2).says("may be lost");
    assert_eq!(pair.west.mirror()["role"], "mirror");

    pair.west.ok("mirror promote --accept-loss");
    let promoted = pair.west.audit("bank/");
    assert!((kept..all).contains(&promoted), "{kept} {promoted} {all}");
    assert!(
        pair.west.put_with("lost", &[]).json()["version"].as_u64().unwrap()
            > lost_version.as_u64().unwrap() + (1 << 32)
    );
    pair.mend();
    pair.east.becomes("fenced");
    assert_eq!(pair.east.put_with("late", &[]).json()["primary"], pair.to_west.url());
    pair.east.run("mirror resync --yes").exits(3).says("rejoin");
    pair.east.run("mirror start").exits(3).says("mirror rejoin --save-lost FILE");
    until("the status of the fence", || {
        pair.east.ok("cluster status").text().lines().next().unwrap().contains("is fenced")
    });
    assert_eq!(pair.east.ok("cluster status -o json").json()["health"]["state"], "degraded");
    std::fs::write(home.path().join("earlier"), "").unwrap();
    pair.east.run("mirror rejoin --save-lost earlier").exits(2).says("exists");
    pair.east.ok("mirror rejoin --save-lost lost.jsonl");
    let lost = lines_of(&home.path().join("lost.jsonl"));
    assert_eq!(lost.iter().filter(|line| line["op"] == "append").count() as u64, all - promoted);
    assert!(
        lost.contains(
            &json!({ "op": "put", "key": "lost", "value": "v", "version": lost_version })
        )
    );
    assert!(lost.iter().any(|line| line["op"] == "delete" && line["key"] == "deleted"));

    pair.east.becomes("following");
    let state = pair.west.items("");
    pair.east.ok("mirror switchover --yes");
    assert!(pair.east.items("") == state);
    assert_eq!(pair.east.audit("bank/"), promoted);
    assert_eq!(pair.east.put_with("lost", &[ONCE]).header("ringfort-replayed"), None);
}

#[test]
fn keys_expire_only_after_a_promotion_and_never_early() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.east.ok("kv put over v --ttl 1ms");
    let began = Instant::now();
    pair.east.ok("kv put long v --ttl 12s");
    pair.east.ok("kv put renewed v --ttl 8s");
    pair.west.catches_up();
    pair.cut();
    pair.east.ok("kv expire renewed 1h");
    until("its first deadline", || {
        pair.west.stale("renewed").header("ringfort-ttl-ms") == Some("0")
    });
    assert_eq!(pair.west.stale("renewed").status, 200);
    pair.west.ok("mirror promote --accept-loss");
    pair.west.run("kv get renewed").exits(1);
    pair.west.run("kv get over").exits(1);
    until("the expiry", || pair.west.run("kv get long").code == 1);
    assert!(began.elapsed() >= Duration::from_secs(12));
}

#[test]
fn an_old_primary_without_history_saves_its_state_and_is_not_promoted_during_its_copy() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let east = cluster(1, |_, options| options.set("history.max_bytes", "64KiB"));
    let pair = Pair::start(home.path(), &east, &west);
    pair.cut();
    pair.east.fill("lost/", 200, 4096);
    pair.east.trims_history();
    pair.west.ok("mirror promote --accept-loss");
    pair.west.fill("new/", 100, 1 << 17);
    pair.mend();
    pair.east
        .ok("mirror rejoin --save-lost lost.jsonl")
        .says("saved all keys and messages of")
        .says("no history");
    pair.cut();
    let lost = lines_of(&home.path().join("lost.jsonl"));
    let keys =
        std::collections::BTreeSet::from_iter(lost.iter().filter_map(|line| line["key"].as_str()));
    assert_eq!(keys.len(), 200);

    pair.east.run("mirror promote --accept-loss").exits(3).says("no complete copy");
    assert_eq!(pair.east.mirror()["promotable"], false);
    until("the refusal", || pair.east.stale("new/000001").status == 503);

    pair.mend();
    pair.east.becomes("following");
    pair.east.catches_up();
    assert_eq!(
        [pair.east.stale("new/000099").status, pair.east.stale("lost/000001").status],
        [200, 404]
    );
}

#[test]
fn a_primary_that_hands_over_to_a_promoted_mirror_is_fenced() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.catches_up();
    pair.to_east.cut();
    pair.east.ok("kv put lost v");
    assert_eq!(pair.east.post("/v1/mirror", &json!({ "action": "switchover" })).status, 200);
    pair.west.ok("mirror promote --accept-loss");
    pair.east.becomes("fenced");
    assert_eq!(pair.east.mirror()["failure"], Value::Null, "it has served again in between");
    pair.mend();
    pair.east.ok("mirror rejoin --save-lost lost.jsonl");
    assert_eq!(lines_of(&home.path().join("lost.jsonl"))[0]["key"], "lost");
}

#[test]
fn a_promotion_and_a_rejoin_go_on_after_a_crash() {
    let (home, mut east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.east.fill("kept/", 200, 4096);
    pair.west.catches_up();
    pair.cut();
    pair.east.ok("kv put lost v");
    let crash = |nodes: &mut ringfort_testkit::Cluster| {
        nodes.kill_all().and_then(|()| nodes.start_all()).unwrap();
    };
    let promoted = pair.west.post("/v1/mirror", &json!({"action": "promote", "accept_loss": true}));
    crash(&mut west);
    assert_eq!(promoted.json()["state"], "opening");
    pair.west.becomes("serving");
    pair.mend();
    until("the fence", || pair.east.post("/v1/mirror", &json!({"action": "fence"})).status == 200);
    crash(&mut east);
    pair.east.ok("mirror rejoin --save-lost lost.jsonl");
    crash(&mut east);
    pair.east.becomes("following");
    pair.west.ok("mirror switchover --yes");
    assert_eq!(
        (pair.east.items("").len(), lines_of(&home.path().join("lost.jsonl")).len()),
        (200, 1)
    );
}

#[test]
fn a_rejoin_pairs_with_a_primary_that_has_forgotten_the_old_one() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.ok("mirror promote --accept-loss");
    pair.west.ok("mirror stop");
    pair.east.ok("mirror rejoin --save-lost lost.jsonl");
    assert_eq!(pair.west.mirror()["peer"][0], super::support::url(east.ports()[0]));
}

#[test]
fn a_rejoin_names_and_saves_lost_changes_of_users_and_quotas() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let primary = Shell::new(home.path(), east.ports());
    for line in ["kv put k v", "auth role add kept --read a/", "auth role add revoked --read s/"] {
        primary.ok(line);
    }
    let pair = Pair::start(home.path(), &east, &west);
    pair.cut();
    pair.east.run("auth role remove revoked --yes").exits(4);
    pair.east.ok("auth user add ada --role kept --no-password");
    pair.east.ok("quota set shop --prefix shop/ --limit 1GiB");
    pair.west.ok("mirror promote --accept-loss");
    pair.mend();
    pair.east
        .ok("mirror rejoin --save-lost lost.jsonl")
        .says(r#"differ in user "ada", role "revoked", quota "shop"."#)
        .says("would undo revocations");
    let record = pair.east.ok("backup schedule -o json").json();
    assert!(record["last_good"].is_null(), "{record}");
    pair.west.ok("backup restore lost.jsonl.rfb --into old/ --with-users --yes");
    pair.west.ok("auth user show ada");
    assert!(pair.west.ok("quota list").text().contains("shop/"));
}

#[test]
fn the_newest_backup_of_a_fenced_primary_has_its_last_writes() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.cut();
    pair.west.ok("mirror promote --accept-loss");
    pair.east.ok("backup create b/");
    pair.east.ok("kv put late v");
    pair.mend();
    pair.east.becomes("fenced");
    pair.east.ok("backup create b/");
    pair.west.ok("backup restore b --into saved/");
    assert_eq!(pair.west.ok("kv get saved/late").text(), "v");
}
