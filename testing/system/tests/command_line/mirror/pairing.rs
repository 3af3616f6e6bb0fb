//! A primary and its mirror stay a pair through drills, one-way links, new nodes and restores.

use prost::Message;
use ringfort_request::{BACKUP_MEDIA_TYPE, BackupCall, BackupStep, Intent};
use ringfort_testkit::http::Request;
use serde_json::json;

use super::support::{Pair, url, warns};
use crate::command_line::backup::support::{Shell, cluster, single, until};

#[test]
fn a_drill_leaves_the_pair_as_it_was_and_a_promotion_fences_over_a_one_way_link() {
    let (home, east, west, third) = (tempfile::tempdir().unwrap(), single(), single(), single());
    let (pair, drill) =
        (Pair::start(home.path(), &east, &west), Shell::new(home.path(), third.ports()));
    let paired = pair.east.mirror();
    pair.west.run("mirror start --drill").exits(3).says("is paired with this cluster");
    drill.ok(&format!("mirror start --drill --from {}", url(east.ports()[0])));
    for command in ["stop", "start", "resync --yes"] {
        assert_eq!(drill.ok(&format!("mirror {command} -o json")).json()["drill"], true);
    }
    let unmarked = format!("mirror start --from {}", url(east.ports()[0]));
    drill
        .run(&format!("{unmarked} --replace-mirror"))
        .exits(2)
        .says("The drill ends")
        .says("confirm with --yes");
    drill.becomes("following");
    drill.run("mirror switchover --yes").exits(3).says("for a drill");
    drill.ok("mirror promote --accept-loss").says("keeps serving");
    drill.ok("kv put k v");
    assert_eq!((&drill.mirror()["peer"], pair.east.mirror()), (&json!([]), paired));

    pair.to_west.cut();
    pair.west.run("mirror promote").exits(2).says("fences itself only if it is still paired");
    assert!(pair.west.ok("mirror promote --accept-loss").text().contains("has no backup schedule"));
    pair.east.becomes("fenced");
    assert_eq!(pair.east.put_with("k", &[]).status, 409);
}

#[test]
fn a_restore_may_begin_right_after_a_promotion() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let intent = Intent { restores: Some("a/".into()), ..Intent::default() };
    let call = BackupCall { step: Some(BackupStep::Describe(intent)), ..BackupCall::default() };
    let (headers, body) = (&[("Content-Type", BACKUP_MEDIA_TYPE)], &call.encode_to_vec());
    let request = Request { method: "POST", target: "/v1/backup", headers, body };
    until("the refusal", || pair.west.http().send(&request).unwrap().status == 409);
    let promoted = pair.west.post("/v1/mirror", &json!({"action": "promote", "accept_loss": true}));
    let answer = pair.west.http().send(&request).unwrap();
    assert_eq!((promoted.status, answer.status), (200, 200), "{}", answer.text());
}

#[test]
fn both_doctors_report_a_displaced_mirror_until_it_is_paired_again() {
    let (home, east, west, third) = (tempfile::tempdir().unwrap(), single(), single(), single());
    let (pair, second) =
        (Pair::start(home.path(), &east, &west), Shell::new(home.path(), third.ports()));
    let start = format!("mirror start --from {}", url(east.ports()[0]));
    let paired = pair.east.mirror()["peer"].clone();
    for flag in ["--yes", "--dry-run"] {
        second.run(&format!("{start} {flag}")).exits(3).says("--replace-mirror").says("--drill");
    }
    let backwards = format!("mirror start --yes --from {}", url(third.ports()[0]));
    pair.east.run(&backwards).exits(3).says("would give up that mirror");
    assert_eq!(
        (&pair.east.mirror()["peer"], &second.mirror()["role"]),
        (&paired, &json!("primary"))
    );
    second.ok(&format!("{start} --replace-mirror")).says("displaces");
    second.becomes("following");
    for command in ["mirror start --yes", "mirror switchover --yes"] {
        pair.west.run(command).exits(3).says("--replace-mirror");
    }
    let refused = pair.east.post("/v1/mirror", &json!({ "action": "pair", "peer": paired }));
    assert_eq!(refused.json()["cause"], "needs_confirmation");
    pair.west.ok("mirror stop");
    pair.west.ok("mirror resync --yes");
    pair.west.becomes("following");
    assert_eq!(pair.east.mirror()["peer"], json!([url(third.ports()[0])]));
    pair.west.ok("mirror start --replace-mirror");
    second.ok("mirror start --replace-mirror");
    pair.east.ok("mirror stop");
    for (site, words) in [(&pair.east, "was displaced"), (&pair.west, "is not paired")] {
        warns(site, words);
        until("the finding", || site.run("doctor").text().contains(words));
    }
    pair.west.run("mirror promote").exits(2).says("will not fence itself");
    pair.west.ok("mirror start");
    second.ok("mirror start --drill");
    for site in [&pair.east, &pair.west, &second] {
        until("the end of the warning", || site.mirror()["problem"].is_null());
    }
    second.run(&format!("{start} --yes")).exits(3).says("--replace-mirror");
    second.ok(&format!("{start} --yes --replace-mirror")).says("The drill ends");
    warns(&pair.west, "is not paired");
}

#[test]
fn a_start_fails_if_the_primary_does_not_find_the_mirror_and_can_be_repeated() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let [primary, mirror] = [&east, &west].map(|nodes| Shell::new(home.path(), nodes.ports()));
    let own = url(east.ports()[0]);
    mirror.run(&format!("mirror start --from {own} --advertise {own}")).exits(4).says("pairing");
    mirror.becomes("following");
    mirror.ok("mirror start");
    assert_eq!(primary.mirror()["peer"], json!([url(west.ports()[0])]));
}

#[test]
fn a_mirror_follows_through_nodes_that_it_was_not_given() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let mut east = cluster(3, |_, options| options.for_failover());
    let mirror = Shell::new(home.path(), west.ports());
    mirror.ok(&format!("mirror start --from {}", url(east.ports()[0])));
    mirror.becomes("following");
    east.kill(0).unwrap();
    mirror.catches_up();
    assert_ne!(mirror.mirror()["peer"][0], url(east.ports()[0]));
}

#[test]
fn a_restore_that_exceeds_the_history_waits_for_the_mirror_unless_that_is_stopped() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let east = cluster(1, |_, options| options.set("history.max_bytes", "1MiB"));
    let primary = Shell::new(home.path(), east.ports());
    primary.fill("k/", 500, 4096);
    primary.ok("backup create saved.rfb");
    let pair = Pair::start(home.path(), &east, &west);
    let restored = primary.ok("backup restore saved.rfb --into first/");
    assert!(!restored.stderr.contains("mirror"), "{restored:?}");
    pair.west.catches_up();
    assert_eq!(pair.west.ok("kv count --stale").text().trim(), "1000");
    pair.west.ok("mirror stop");
    primary.ok("backup restore saved.rfb --into second/").says("no longer waits");
}
