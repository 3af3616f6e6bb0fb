//! Restores that do not end by themselves.

use std::io::Read;
use std::time::Duration;

use ringfort_testkit::{Process, Signal};
use serde_json::json;

use super::support::{Shell, cluster, single, until};

/// Begins a slow restore into `r/`, and waits until it has written a part.
fn begin(shell: &Shell<'_>, flags: &str) -> Process {
    let restore =
        shell.spawn(&format!("backup restore b.rfb --prefix a/ --into r/ --rate 50KiB {flags}"));
    until("a part of the restore", || {
        let keys = shell.ok("cluster status -o json").json()["keys"].as_u64().unwrap();
        assert!(!restore.log_text().contains("ringfort: "), "{}", restore.log_text());
        keys > 3100
    });
    restore
}

#[test]
fn the_range_stays_closed_through_crashes_until_the_restore_is_resumed() {
    let (home, mut nodes) =
        (tempfile::tempdir().unwrap(), cluster(3, |_, options| options.for_failover()));
    let shell = Shell::new(home.path(), nodes.ports());
    shell.fill("a/", 3000, 512);
    shell.ok("stream add a/jobs one");
    shell.ok("backup create b.rfb");
    let mut first = begin(&shell, "");
    shell.run("backup restore b.rfb --into s/").exits(3).says("is under way, or was interrupted");
    let (bundle, mut text) = (shell.run("doctor --bundle -"), String::new());
    flate2::read::GzDecoder::new(&bundle.stdout[..]).read_to_string(&mut text).unwrap();
    assert!(
        text.contains(r#""restoring_prefix": "(left out)""#) && !text.contains("\"r/"),
        "{text}"
    );
    first.kill().unwrap();
    nodes.kill_all().unwrap();
    nodes.start_all().unwrap();

    for (method, target) in [
        ("GET", "kv/r/000001"),
        ("GET", "kv/r/000001?consistency=stale"),
        ("GET", "kv"),
        ("GET", "watch?prefix=r"),
        ("GET", "count?prefix=r/0"),
        ("GET", "streams/r%2Fjobs"),
        ("PUT", "kv/r/x"),
        ("DELETE", "kv/r/000001"),
        ("POST", "streams/r%2Fjobs"),
        ("GET", "streams"),
    ] {
        for port in nodes.ports() {
            // A node may not know the leader yet.
            until(target, || {
                let answer = ringfort_testkit::http::HttpClient::new(port)
                    .call(method, &format!("/v1/{target}"))
                    .unwrap();
                assert!(answer.status >= 503, "{method} {target}: {}", answer.text());
                answer.status == 503
                    && answer.json()["cause"] == "restoring"
                    && (method == "GET" || answer.json()["outcome"] == "not_applied")
            });
        }
    }
    for op in ["get", "delete"] {
        let ops = json!({ "ops": [{ "op": op, "key": "a/000001" }, { "op": op, "key": "a/000002" }, { "op": op, "key": "r/000001" }] });
        assert_eq!(shell.post("/v1/txn", &ops).status, 503);
    }

    assert_eq!(shell.items("a/").len(), 3000);
    assert!(shell.run("doctor").exits(1).text().contains("--resume or --abandon"));
    assert!(shell.ok("cluster status").text().starts_with("degraded: an unfinished restore"));

    // A backup meanwhile lacks the range, and says so.
    shell
        .run("backup create meanwhile.rfb")
        .exits(3)
        .says("--partial")
        .says("lacks the prefix \"r/\"");
    shell.run("backup restore meanwhile.rfb --resume").exits(2).says("name the same source");
    shell.run("backup restore b.rfb --resume --into s/").exits(2).says("had other options");
    shell.ok("backup restore b.rfb --resume").says("restored 3,000 keys");
    assert!(shell.values("r/") == shell.values("a/"));
    assert_eq!(shell.http().get("/v1/streams/r%2Fjobs/info").unwrap().json()["messages"], 1);
    assert!(!shell.ok("cluster status").text().contains("restore"));
    shell.run("backup restore b.rfb --resume").exits(3).says("no restore is under way");

    shell
        .run("backup restore meanwhile.rfb --prefix r/0 --into t/")
        .exits(1)
        .says("lacks the prefix");
    shell.run("backup restore meanwhile.rfb --replace --yes").exits(1).says("--partial");
    shell
        .ok("backup restore meanwhile.rfb --replace --partial --yes")
        .says("They stay as they are");
    assert_eq!(shell.items("").len(), 6000);
}

#[test]
fn an_abandoned_restore_leaves_nothing_and_its_process_can_write_no_more() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.fill("a/", 3000, 512);
    shell.ok("backup create b.rfb");
    let mut paused = begin(&shell, "");
    paused.signal(Signal::STOP).unwrap();
    shell.run("backup restore --abandon").exits(2).says("--yes");
    shell.ok("backup restore --abandon --yes").says("opened its range");
    paused.signal(Signal::CONT).unwrap();
    assert_eq!(paused.wait(Duration::from_secs(60)).unwrap().code(), Some(3));
    assert!(paused.log_text().contains("another process"), "{}", paused.log_text());
    assert_eq!([shell.items("r/").len(), shell.items("a/").len()], [0, 3000]);
    shell.ok("backup restore --abandon").says("no restore is under way");

    shell.ok("kv put r/earlier 1");
    let mut stopped = begin(&shell, "--replace --yes");
    stopped.signal(Signal::TERM).unwrap();
    assert_eq!(stopped.wait(Duration::from_secs(60)).unwrap().code(), Some(4));
    shell.ok("backup restore --abandon --yes").says("those do not return");
    assert!(shell.items("r/").is_empty());
}

#[test]
fn a_cluster_with_small_requests_is_replaced_in_small_steps() {
    let (home, source) = (tempfile::tempdir().unwrap(), single());
    let target = cluster(1, |_, options| {
        options
            .set("limits.max_request_bytes", "4KiB")
            .set("limits.max_value_bytes", "1KiB")
            .set("cluster.shards", "1")
    });
    let (from, to) =
        (Shell::new(home.path(), source.ports()), Shell::new(home.path(), target.ports()));
    from.fill("a/", 600, 16);
    from.ok("backup create b.rfb");
    to.ok("backup restore b.rfb");
    to.ok("backup restore b.rfb --replace --yes --into b/").says("restored 600 keys");
    to.ok("backup restore b.rfb --replace --yes").says("restored 600 keys");
    assert!(to.values("") == from.values(""));
}
