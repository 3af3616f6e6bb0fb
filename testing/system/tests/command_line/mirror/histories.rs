//! Readers notice that the history is no longer the same: after a rollback of the disks, and after a change of role.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringfort_client::{Client, Options, StreamEvent};
use ringfort_testkit::Cluster;
use serde_json::{Value, json};

use super::ONCE;
use super::support::{Pair, url};
use crate::command_line::backup::support::{Shell, cluster, single, until};

/// Stops all nodes, runs `work` on each data directory and the place of its image, and starts the nodes again.
fn while_stopped(nodes: &mut Cluster, home: &Path, work: impl Fn(&Path, &Path)) {
    nodes.kill_all().unwrap();
    for node in 0..nodes.ports().len() {
        work(nodes.node(node).data_dir(), &home.join(format!("image-{node}")));
    }
    nodes.start_all().unwrap();
}

pub(super) fn take_images(nodes: &mut Cluster, home: &Path) {
    while_stopped(nodes, home, |data, image| {
        assert!(Command::new("cp").arg("-a").args([data, image]).status().unwrap().success());
    });
}

pub(super) fn roll_back(nodes: &mut Cluster, home: &Path) {
    while_stopped(nodes, home, |data, image| {
        std::fs::remove_dir_all(data).unwrap();
        assert!(Command::new("cp").arg("-a").args([image, data]).status().unwrap().success());
    });
}

impl Shell<'_> {
    /// Reads the lines of a watch or a channel up to the first one that is not a change, and returns that line.
    fn first_note(&self, target: &str) -> Value {
        let url = format!("http://127.0.0.1:{}{target}", self.ports[0]);
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--no-buffer", "--max-time", "60", &url]).stdout(Stdio::piped());
        let mut curl = curl.spawn().unwrap();
        let lines = BufReader::new(curl.stdout.take().unwrap()).lines();
        let mut lines = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let note = lines.find(|line| line["version"].is_null());
        curl.kill().unwrap();
        curl.wait().unwrap();
        note.unwrap()
    }

    fn token(&self, target: &str) -> String {
        let note = self.first_note(target);
        format!("{target}&from={}", note["token"].as_str().unwrap())
    }

    fn staleness(&self, key: &str) -> Duration {
        Duration::from_millis(
            self.stale(key).header("ringfort-staleness-ms").unwrap().parse().unwrap(),
        )
    }

    fn is_gone(&self, resumed: &str) -> bool {
        let note = self.first_note(resumed);
        assert!(note["code"] == "history_gone" || note["type"] == "progress", "{note}");
        note["code"] == "history_gone"
    }
}

#[test]
fn a_mirror_breaks_when_its_primary_continues_from_earlier_disks() {
    let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    take_images(&mut east, home.path());
    pair.east.fill("lost/", 8, 16);
    pair.west.catches_up();
    pair.cut();
    roll_back(&mut east, home.path());
    // Every shard passes the position that the mirror has.
    pair.east.fill("new/", 2000, 16);
    pair.mend();

    pair.west.becomes("broken");
    pair.east.run("mirror switchover --yes").exits(3);
    assert_eq!(pair.west.stale("lost/000007").status, 200);
    assert_eq!(pair.west.stale("new/001999").status, 404);
    pair.west.ok("mirror resync --accept-loss --yes");
    pair.west.becomes("following");
    let state = pair.east.items("");
    pair.east.ok("mirror switchover --yes");
    assert!(pair.west.items("") == state);
}

#[test]
fn either_cluster_can_be_promoted_after_a_rollback_to_before_switchovers() {
    let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    take_images(&mut east, home.path());
    pair.east.ok("kv put newer v");
    for mirror in [&pair.west, &pair.east] {
        mirror.catches_up();
        mirror.ok("mirror switchover --yes");
    }
    let mut lose_switchovers = || {
        pair.west.catches_up();
        roll_back(&mut east, home.path());
        pair.east.becomes("fenced");
        pair.west.becomes("broken");
        let status = pair.east.mirror();
        assert!(status["problem"].as_str().unwrap().contains("promote that cluster"), "{status}");
    };

    lose_switchovers();
    pair.west.ok("mirror promote --accept-loss --yes");
    pair.east.ok("mirror rejoin --save-lost lost.jsonl --yes");
    pair.east.becomes("following");
    pair.east.ok("mirror switchover --yes");
    pair.east.ok("kv get newer");

    lose_switchovers();
    pair.east.ok("mirror promote --accept-loss --yes");
    assert_eq!([&pair.east, &pair.west].map(|site| site.mirror()["generation"].take()), [6, 5]);
    pair.west.ok("mirror resync --accept-loss --yes");
    pair.east.ok("kv put newest v");
    pair.west.becomes("following");
    pair.west.catches_up();
    assert_eq!(["newer", "newest"].map(|key| pair.west.stale(key).status), [404, 200]);

    // The other cluster reaches a further generation after the fence.
    lose_switchovers();
    pair.west.ok("mirror promote --accept-loss --yes");
    pair.east.ok("mirror promote --accept-loss --yes");
    assert_eq!([&pair.east, &pair.west].map(|site| site.mirror()["generation"].take()), [8, 7]);
}

#[test]
fn a_mirror_that_was_put_back_to_before_switchovers_can_be_promoted_without_its_primary() {
    let (home, east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    take_images(&mut west, home.path());
    for (mirror, key) in [(&pair.west, "western"), (&pair.east, "eastern")] {
        mirror.catches_up();
        mirror.ok("mirror switchover --yes");
        mirror.ok(&format!("kv put {key} v"));
    }
    pair.cut();
    roll_back(&mut west, home.path());
    pair.west.becomes("following");
    // No monotonic clock knows how old the images are.
    assert_eq!(pair.west.http().get("/v1/kv/k?max_staleness=1h").unwrap().status, 503);
    pair.west.ok("mirror promote --accept-loss --yes").says("at least");
    pair.mend();
    pair.east.becomes("fenced");
    pair.east.ok("mirror rejoin --save-lost lost.jsonl --yes");
    let lost = std::fs::read_to_string(home.path().join("lost.jsonl")).unwrap();
    assert!(lost.contains("western") && lost.contains("eastern"), "{lost}");
}

#[test]
fn a_mirror_that_is_stopped_in_its_images_needs_only_one_promotion() {
    let (home, east, mut west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.ok("mirror stop");
    take_images(&mut west, home.path());
    pair.west.ok("mirror resync --accept-loss --yes");
    for mirror in [&pair.west, &pair.east] {
        mirror.becomes("following");
        mirror.catches_up();
        mirror.ok("mirror switchover --yes");
    }
    roll_back(&mut west, home.path());
    pair.west.becomes("stopped");
    pair.west.ok("mirror promote --accept-loss --yes");
    pair.east.becomes("fenced");
    pair.west.ok("kv put k v");
}

#[test]
fn a_primary_that_was_put_back_to_before_a_change_of_roles_does_not_understate_its_staleness() {
    // After 2,000 new keys, the history is long enough again, and only its fingerprint differs.
    let promote = "promote --accept-loss";
    for (change, new_keys) in [("switchover", 1), (promote, 1), (promote, 2000)] {
        let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
        let pair = Pair::start(home.path(), &east, &west);
        pair.east.ok("kv put k old");
        take_images(&mut east, home.path());
        pair.east.ok("kv put k new");
        let overwritten = Instant::now();
        pair.west.catches_up();
        pair.west.ok(&format!("mirror {change} --yes"));
        pair.cut();
        roll_back(&mut east, home.path());
        pair.east.fill("new/", new_keys, 16);
        pair.mend();
        pair.east.becomes("fenced");
        assert_eq!(pair.east.stale("k").text(), "old");
        assert!(overwritten.elapsed() <= pair.east.staleness("k"), "{change}");
        pair.east.run("mirror promote").says("all newer writes");
    }
}

#[test]
fn the_staleness_of_an_intact_former_primary_counts_from_the_promotion() {
    let began = Instant::now();
    let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    pair.cut();
    pair.east.ok("kv put lost v");
    pair.west.ok("mirror promote --accept-loss --yes");
    let promoted = Instant::now();
    while_stopped(&mut east, home.path(), |_, _| ());
    pair.mend();
    pair.east.becomes("fenced");
    let (least, staleness) = (promoted.elapsed(), pair.east.staleness("lost"));
    assert!((least..began.elapsed()).contains(&staleness), "{staleness:?}");
    pair.east.run("mirror promote").says("Writes from the last");
}

#[test]
fn a_mirror_notices_a_rollback_that_loses_only_a_revocation() {
    let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let has_role = || pair.west.http().get("/v1/auth/roles/revoked").unwrap().status == 200;
    pair.east.ok("auth role add revoked --read a/");
    take_images(&mut east, home.path());
    for is_stopped in [false, true] {
        pair.west.catches_up();
        until("the copy of the role", has_role);
        pair.east.ok("auth role remove revoked --yes");
        until("the copy of the revocation", || !has_role());
        if is_stopped {
            pair.west.ok("mirror stop");
        }
        roll_back(&mut east, home.path());
        // A further change must not hide the lost change.
        pair.east.ok("auth role add later --read b/");
        pair.west.becomes(if is_stopped { "stopped" } else { "broken" });
        pair.west.run("mirror resync --yes").exits(3).says("--accept-loss");
        assert!(!has_role());
        pair.west.ok("mirror resync --accept-loss --yes");
        pair.west.becomes("following");
    }
}

#[test]
fn a_resync_finds_a_rollback_that_the_stopped_mirror_has_not_noticed() {
    let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    take_images(&mut east, home.path());
    pair.east.ok("kv put lost v");
    pair.west.catches_up();
    pair.west.ok("mirror stop");
    roll_back(&mut east, home.path());
    // At first the history is too short. After the new writes, only its fingerprint differs.
    for new_keys in [1, 2000] {
        pair.east.fill("new/", new_keys, 16);
        pair.west.run("mirror resync --yes").exits(3).says("--accept-loss");
        assert_eq!(pair.west.stale("lost").status, 200);
    }
    pair.west.ok("mirror resync --accept-loss --yes");
    pair.west.becomes("following");

    pair.west.ok("mirror stop");
    pair.east.ok("kv put later v");
    pair.west.ok("mirror resync --yes");
}

#[test]
fn a_token_survives_a_restart_but_not_the_loss_of_changes_that_it_has_passed() {
    // With 300 shards, a token names a mark.
    for shards in ["4", "300"] {
        let home = tempfile::tempdir().unwrap();
        let mut nodes = cluster(1, |_, options| options.set("cluster.shards", shards));
        let shell = Shell::new(home.path(), nodes.ports());
        let watches = ["/v1/watch?prefix=k", "/v1/watch?key=k000000"];
        let early = watches.map(|watch| shell.token(watch));
        take_images(&mut nodes, home.path());
        shell.fill("k", 1, 16);
        let late = watches.map(|watch| shell.token(watch));
        while_stopped(&mut nodes, home.path(), |_, _| ());
        assert!(!late.iter().any(|token| shell.is_gone(token)));

        roll_back(&mut nodes, home.path());
        shell.fill("k", 2, 16);
        // A new mark takes the id of the lost one.
        shell.token(watches[0]);
        assert!(late.iter().all(|token| shell.is_gone(token)), "{shards} shards");
        assert!(!early.iter().any(|token| shell.is_gone(token)), "{shards} shards");
    }
}

#[tokio::test]
async fn a_stream_reader_continues_after_a_restart_and_starts_over_after_a_rollback() {
    let (home, mut nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let append = |value: &str| assert_eq!(shell.post("/v1/streams/s", &json!(value)).status, 200);
    let client =
        Client::new(&[url(nodes.ports()[0]).parse().unwrap()], Options::default()).unwrap();
    let mut reader = client.stream(&ringfort_types::Key::new("s").unwrap()).reader(0, 0);
    let mut count = async || match reader.next(10, Duration::ZERO).await.unwrap() {
        StreamEvent::Messages(read) => Some(read.items.len()),
        _ => None,
    };
    append("kept");
    assert_eq!(count().await, Some(1));
    take_images(&mut nodes, home.path());
    append("lost");
    assert_eq!(count().await, Some(1));
    let plain = client.stream(&ringfort_types::Key::new("s").unwrap());
    assert_eq!(plain.read(0, 10, Duration::ZERO).await.unwrap().last_id, 2);
    roll_back(&mut nodes, home.path());
    append("takes the lost id");
    append("follows it");
    assert!(plain.read(2, 10, Duration::ZERO).await.unwrap_err().is_history_gone());
    assert_eq!([count().await, count().await], [None, Some(3)]);
}

#[test]
fn a_change_of_role_ends_the_tokens_of_keys_and_channels() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let readers = ["/v1/watch?prefix=k", "/v1/channels?prefix=c"];
    let before = readers.map(|reader| pair.east.token(reader));
    pair.east.ok("mirror switchover --yes");
    pair.east.becomes("following");
    pair.west.ok("mirror switchover --yes");
    assert!(before.iter().all(|token| pair.east.is_gone(token)));
    assert!(!readers.iter().any(|reader| pair.east.is_gone(&pair.east.token(reader))));
}

#[test]
fn no_repeated_write_is_confirmed_after_a_promotion_has_lost_it() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let session = pair.east.post("/v1/sessions", &json!({})).json()["session"].clone();
    let write = |sequence: u64| {
        let header = format!("{}, {sequence}, 1", session.as_str().unwrap());
        pair.east.put_with("order", &[("Ringfort-Session", &header)])
    };
    pair.cut();
    assert_eq!((write(1).status, pair.east.put_with("keyed", &[ONCE]).status), (200, 200));
    pair.west.ok("mirror promote --accept-loss");
    pair.mend();
    pair.east.becomes("fenced");
    until("the fence of the shards", || write(1).status != 200);
    assert_eq!(write(1).json()["code"], "session_expired");
    pair.east.ok("mirror rejoin --save-lost lost.jsonl");
    assert_eq!(pair.east.put_with("keyed", &[ONCE]).json()["code"], "not_primary");

    pair.east.becomes("following");
    pair.west.ok("mirror switchover --yes");
    assert_eq!(write(1).json()["code"], "session_expired");
    pair.east.run("kv get order").exits(1);
    assert_eq!(write(2).status, 200);
    assert_eq!(write(2).header("ringfort-replayed"), Some("true"));
    assert_eq!(write(1).json()["code"], "session_expired");
}
