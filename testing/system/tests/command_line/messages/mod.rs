//! `kv watch`, `stream` and `bench --watchers` with a real node. The transcripts of the manual show the usual cases.

mod queues;
mod tokens;

use std::time::Duration;

use ringfort_testkit::command_line::{Target, finish};
use ringfort_testkit::{Process, Signal, wait_until};

#[test]
fn a_consumer_that_is_stopped_finishes_and_acknowledges_its_job() {
    let target = Target::start();
    for job in ["one", "two"] {
        target.run(&["stream", "add", "s", job]).exits(0);
    }
    let (home, script) =
        (target.server.home(), "trap '' TERM; cat; until [ -e go ]; do sleep 0.05; done");
    let mut command =
        target.command(&["stream", "consume", "s", "--lease", "1h", "--", "sh", "-c", script]);
    command.current_dir(home);
    let mut consumer = Process::start(command, &home.join("consumer.log")).unwrap();
    wait_until("the job", Duration::from_secs(60), || {
        Ok(consumer.log_text().contains("one").then_some(()))
    })
    .unwrap();
    consumer.signal(Signal::TERM).unwrap();
    std::fs::write(home.join("go"), "").unwrap();
    assert!(consumer.wait(Duration::from_secs(60)).unwrap().success());
    let info = target.run(&["stream", "info", "s", "-o", "json"]).exits(0).json();
    assert_eq!([&info["groups"][0]["pending"], &info["groups"][0]["backlog"]], [0, 1]);
    target.run(&["stream", "consume", "s", "--", "./absent"]).exits(127).says("absent");
    let after = target.run(&["stream", "info", "s", "-o", "json"]).exits(0).json();
    assert_eq!(after["groups"][0]["backlog"], 1, "no job was claimed for it");
    target.run(&["stream", "delete", "s"]).exits(0);
    target.run(&["stream", "info", "s"]).exits(1);
}

#[test]
fn any_bytes_stay_on_one_line_and_a_token_resumes() {
    let target = Target::start();
    finish(target.command(&["kv", "put", "a\tb", "-"]), b"\xff\n").exits(0);
    let first = target
        .run(&["kv", "watch", "a\tb", "--from", "state", "--count", "1", "-o", "json"])
        .exits(0)
        .json();
    assert_eq!(first["value_b64"], "/wo=");
    let again = target
        .run(&["kv", "watch", "a\tb", "--from", first["token"].as_str().unwrap(), "--count", "1"])
        .exits(0);
    assert_eq!(again.text().split(['\t', '\n']).count(), 5, "{again:?}");
}

#[test]
fn bench_counts_an_event_for_each_put_and_watcher() {
    let target = Target::start();
    for (more, events) in [("", 150), ("--own-prefixes", 50)] {
        let line = format!(
            "bench --requests 50 --connections 1 --warmup 0ms --keys 3 --watchers 3 -o json {more}"
        );
        let report = target.run(&Vec::from_iter(line.split_whitespace())).exits(0).json();
        assert_eq!(report["watched"]["delay"]["operations"], events);
    }
}

#[test]
fn a_reader_starts_over_with_a_new_stream_and_a_consumer_ends_with_its_output() {
    let target = Target::start();
    let add = |value| target.run(&["stream", "add", "s", value]).exits(0);
    add("old");
    let mut reader = Process::start(
        target.command(&["stream", "read", "s", "-f", "--limit", "3"]),
        &target.server.home().join("reader.log"),
    )
    .unwrap();
    wait_until("the message", Duration::from_secs(60), || {
        Ok(reader.log_text().contains("old").then_some(()))
    })
    .unwrap();
    target.run(&["stream", "delete", "s"]).exits(0);
    let _ = ["one", "two"].map(add);
    assert!(reader.wait(Duration::from_secs(60)).unwrap().success());
    assert!(reader.log_text().ends_with("1\tone\n2\ttwo\n"), "{}", reader.log_text());

    let mut consumer = target
        .command(&["stream", "consume", "s", "--", "cat"])
        .stdout(std::io::pipe().unwrap().1)
        .spawn()
        .unwrap();
    wait_until("the end of the consumer", Duration::from_secs(60), || Ok(consumer.try_wait()?))
        .unwrap();
}
