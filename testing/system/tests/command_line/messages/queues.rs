//! Streams as job queues: consumers, and the commands that administer a queue.

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use ringfort_testkit::command_line::{Ran, Target, run, scripted};
use ringfort_testkit::{Process, Signal, wait_until};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

fn stream(target: &Target, line: &str) -> Ran {
    target.run(&Vec::from_iter(["stream"].into_iter().chain(line.split(' '))))
}

fn add(target: &Target, jobs: &[&str]) {
    for job in jobs {
        stream(target, &format!("add s {job}")).exits(0);
    }
}

/// Starts a consumer of a shell script, in the server's directory.
fn consumer(target: &Target, name: &str, options: &str, script: &str) -> Process {
    let words = ["stream", "consume", "s"].into_iter().chain(options.split(' '));
    let mut command = target.command(&Vec::from_iter(words.chain(["--", "sh", "-c", script])));
    command.current_dir(target.server.home());
    Process::start(command, &target.server.home().join(name)).unwrap()
}

/// Runs a consumer to its end, and returns what it has printed.
fn consume(target: &Target, name: &str, options: &str, script: &str) -> String {
    let mut process = consumer(target, name, options, script);
    assert!(process.wait(TIMEOUT).unwrap().success(), "{}", process.log_text());
    process.log_text()
}

fn await_text(process: &Process, text: &str) {
    wait_until(text, TIMEOUT, || Ok(process.log_text().contains(text).then_some(()))).unwrap();
}

fn info(target: &Target) -> Value {
    stream(target, "info s -o json").exits(0).json()
}

fn await_end_of(process: &str) {
    let has_ended = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.trim()));
        Ok(stat.ok().is_none_or(|stat| stat.contains(") Z ")).then_some(()))
    };
    wait_until("the end of the job's child", TIMEOUT, has_ended).unwrap();
}

#[test]
fn a_job_that_outlasts_its_lease_runs_once_and_blocks_no_other() {
    let target = Target::start();
    add(&target, &["long"]);
    let script = "echo begun; until [ -e go ]; do sleep 0.05; done";
    let mut first = consumer(&target, "first", "--lease 2s --count 1", script);
    await_text(&first, "begun");
    // This job becomes deliverable only after the lease of the first one would have ended.
    add(&target, &["short --delay 3s"]);
    assert_eq!(consume(&target, "second", "--count 1", "cat"), "short");
    std::fs::write(target.server.home().join("go"), "").unwrap();
    assert!(first.wait(TIMEOUT).unwrap().success());
    assert_eq!(first.log_text(), "begun\n");
    let group = &info(&target)["groups"][0];
    assert_eq!([&group["pending"], &group["backlog"], &group["waiting"]], [0; 3]);
}

#[test]
fn failing_jobs_do_not_keep_a_consumer_from_the_others() {
    let target = Target::start();
    add(&target, &["bad", "bad", "bad", "good"]);
    let script = "if [ $(cat) = good ]; then echo succeeded; else sleep 0.3; exit 1; fi";
    await_text(&consumer(&target, "log", "--lease 600ms", script), "succeeded");
}

#[test]
fn jobs_that_expire_unclaimed_are_reported() {
    let target = Target::start();
    stream(&target, "group s").exits(0);
    add(&target, &["missed --ttl 1ms", "missed --ttl 1ms", "last --delay 100ms"]);
    let printed = consume(&target, "log", "--count 1", "cat");
    assert!(printed.contains("2 missed") && printed.contains("last"), "{printed}");
    assert!(stream(&target, "info s").exits(0).text().contains("2 missed"));
}

#[test]
fn commands_run_concurrently() {
    let target = Target::start();
    add(&target, &["1", "2", "3"]);
    let script = "touch at$(cat); until [ -e at1 -a -e at2 -a -e at3 ]; do sleep 0.05; done";
    assert_eq!(consume(&target, "log", "--concurrency 3 --no-wait", script), "");
    assert_eq!(info(&target)["groups"][0]["pending"], 0);
}

#[test]
fn a_job_is_killed_with_its_children_at_its_timeout_and_when_its_lease_is_lost() {
    let target = Target::start();
    add(&target, &["hangs", "discarded"]);
    let script = "sleep 600 & echo $! > child; echo begun >&2; wait";
    let child = || std::fs::read_to_string(target.server.home().join("child")).unwrap();
    let printed = consume(&target, "first", "--lease 1h --job-timeout 2s --count 1", script);
    assert!(printed.contains("timeout"), "{printed}");
    await_end_of(&child());
    assert_eq!(info(&target)["groups"][0]["waiting"], 1);
    let waiting = stream(&target, "waiting s -o json").exits(0).json();
    assert_eq!(waiting["error"], "the job was cancelled at its timeout of 2s\nbegun");

    let mut second = consumer(&target, "second", "--lease 2s --count 1", script);
    await_text(&second, "begun");
    assert!(stream(&target, "pending s").exits(0).text().starts_with("2\t1\t"));
    assert_eq!(stream(&target, "discard s 2").exits(0).text(), "1\n");
    assert!(second.wait(TIMEOUT).unwrap().success());
    assert!(second.log_text().contains("message 2 is cancelled"), "{}", second.log_text());
    await_end_of(&child());
}

#[test]
fn dead_messages_are_listed_retried_and_discarded() {
    let target = Target::start();
    stream(&target, "group s --max-deliveries 2 --backoff 1ms").exits(0);
    stream(&target, "retain s unacknowledged").exits(0);
    add(&target, &["a", "b", "c"]);
    consume(&target, "failing", "--count 6", "exit 1");
    assert_eq!(stream(&target, "dead s").exits(0).text(), "1\t2\ta\n2\t2\tb\n3\t2\tc\n");
    let first = stream(&target, "dead s --limit 1 -o json").exits(0).json();
    let (time, generation) = (first["failed_at"].as_str().unwrap(), &info(&target)["generation"]);
    assert_eq!(
        first,
        json!({"id": 1, "deliveries": 2, "value": "a", "error": "exit status: 1", "failed_at": time, "generation": generation})
    );
    let listed = stream(&target, "list -o json").exits(0).json();
    assert_eq!((&listed["name"], &listed["groups"][0]["dead"]), (&json!("s"), &json!(3)));

    assert_eq!(stream(&target, "discard s 2 9").exits(1).says("message 9").text(), "1\n");
    assert_eq!(stream(&target, "retry s 3").exits(0).text(), "1\n");
    assert_eq!(stream(&target, "retry s --all").exits(0).text(), "1\n");
    assert!(["ac", "ca"].contains(&&*consume(&target, "working", "--count 2", "cat")));
    assert_eq!(info(&target)["messages"], 0);
    stream(&target, "dead s --group absent").exits(1);
}

#[test]
fn a_job_is_shown_by_its_id_and_is_changed_only_if_it_is_what_was_shown() {
    let target = Target::start();
    stream(&target, "group s --max-deliveries 1").exits(0);
    stream(&target, "group s --group audit").exits(0);
    add(&target, &["dies --delay 1ms", "later --delay 1h"]);
    consume(&target, "failing", "--count 1", "exit 1");
    let shown = stream(&target, "show s 1 -o json").exits(0).json();
    let [first, second] = [0, 1].map(|group| &shown["groups"][group]);
    assert_eq!(
        [&shown["value"], &first["state"], &first["error"], &second["name"], &second["state"]],
        ["dies", "dead", "exit status: 1", "audit", "backlog"]
    );
    assert!(stream(&target, "show s 2").exits(0).text().contains("group audit: delayed, due in"));
    stream(&target, "show s 3").exits(1).says("its last id is 2");

    let seen = format!("--if-generation {}", shown["generation"]);
    let cancel = format!("discard s 1 2 --if-state delayed {seen}");
    assert_eq!(stream(&target, &cancel).exits(1).says("because it is dead").text(), "1\n");
    assert_eq!(
        stream(&target, &format!("{cancel} -o json")).exits(1).json()["refused"],
        json!([{"id": 1, "state": "dead"}, {"id": 2, "state": "finished"}])
    );
    assert_eq!(stream(&target, &format!("retry s --all {seen}")).exits(0).text(), "1\n");

    stream(&target, "delete s").exits(0);
    stream(&target, "group s").exits(0);
    add(&target, &["other --delay 1h"]);
    for line in ["discard s 1", "discard s --all", "retry s 1", "retry s --all"] {
        stream(&target, &format!("{line} {seen}")).exits(1).says("created again");
    }
    for line in ["delete s --group default", "delete s"] {
        stream(&target, &format!("{line} {seen}")).exits(1).says("created again");
    }
    assert_eq!(info(&target)["groups"][0]["delayed"], 1);
    let seen = format!("--if-generation {}", info(&target)["generation"]);
    for line in ["delete s --group default", "delete s"] {
        stream(&target, &format!("{line} {seen}")).exits(0);
    }
}

#[test]
fn a_group_starts_where_it_is_told_and_trimming_removes_old_messages() {
    let target = Target::start();
    add(&target, &["a", "b", "c"]);
    stream(&target, "group s --start end").exits(0);
    add(&target, &["d"]);
    assert_eq!(consume(&target, "log", "--no-wait", "cat"), "d");
    assert_eq!(stream(&target, "trim s --before 2").exits(0).text(), "1\n");
    assert_eq!(stream(&target, "trim s --keep 1").exits(0).text(), "2\n");
    assert_eq!(stream(&target, "read s").exits(0).text(), "4\td\n");
}

#[test]
fn a_reader_notices_a_new_stream_at_its_start() {
    let target = Target::start();
    add(&target, &["old"]);
    let generation = info(&target)["generation"].clone();
    stream(&target, "delete s").exits(0);
    add(&target, &["a", "b"]);
    let ran = stream(&target, &format!("read s --after 1 --generation {generation}")).exits(0);
    assert_eq!(ran.says("replaced").text(), "1\ta\n2\tb\n");
}

#[test]
fn the_end_of_standard_error_is_stored_and_a_background_process_keeps_its_output() {
    let target = Target::start();
    add(&target, &["a"]);
    let script = r"exec >&2; (until [ -e go -o ! -e log ]; do sleep 0.05; done; echo later) &
        seq 30000; printf '\033[2J\377end'; exit 7";
    let mut process = consumer(&target, "log", "--count 1", script);
    assert!(process.wait(TIMEOUT).unwrap().success());
    let line = stream(&target, "waiting s --errors").exits(0);
    let columns = Vec::from_iter(line.text().split('\t'));
    assert_eq!([columns[0], columns[1], columns[3]], ["1", "1", "a"]);
    assert!(columns[5].starts_with(r"exit status: 7\n"), "{line:?}");
    assert!(columns[5].ends_with("30000\\n\\u{1b}[2J\u{fffd}end\n"), "{line:?}");
    std::fs::write(target.server.home().join("go"), "").unwrap();
    await_text(&process, "later");
    assert_eq!(process.log_text().lines().count(), 30_002);
}

#[test]
fn a_failure_counts_unless_the_signal_has_reached_the_command_too() {
    let target = Target::start();
    stream(&target, "group s --max-deliveries 1").exits(0);
    add(&target, &["a"]);
    for (name, trap) in [("killed", ""), ("trapped", "trap 'exit 1' TERM;")] {
        let script = format!("{trap} echo begun; while :; do sleep 0.05; done");
        let mut process = consumer(&target, name, "--concurrency 2", &script);
        await_text(&process, "begun");
        process.signal(Signal::TERM).unwrap();
        assert!(process.wait(TIMEOUT).unwrap().success());
        let group = &info(&target)["groups"][0];
        assert_eq!([&group["pending"], &group["dead"]], [0, 0], "{}", process.log_text());
    }
    consume(&target, "alone", "--concurrency 1", "kill $PPID; exit 1");
    assert_eq!(stream(&target, "dead s").exits(0).text(), "1\t1\ta\n");
}

#[test]
fn a_further_group_is_created_only_by_its_name() {
    let target = Target::start();
    add(&target, &["a"]);
    stream(&target, "group s --group workers").exits(0);
    for line in ["consume s --no-wait -- cat", "group s --backoff 1s"] {
        assert_eq!(stream(&target, line).exits(2).says(r#"one of: "workers""#).text(), "");
    }
    for line in ["retry s 1", "discard s 1", "backlog s", "dead s"] {
        stream(&target, line).exits(1).says(r#"one of: "workers""#);
    }
    for line in ["delete s --group=", "group s --group=", "consume s --group= -- cat"] {
        stream(&target, line).exits(2).says("--group");
    }
    let printed = consume(&target, "first", "--group default --no-wait", "true");
    assert!(printed.contains(r#"further group "default" beside "workers""#), "{printed}");
    assert_eq!(consume(&target, "second", "--no-wait", "true"), "");
}

#[test]
fn a_group_keeps_the_settings_that_the_command_does_not_name() {
    let target = Target::start();
    for (flags, printed) in [
        ("--max-deliveries 3 --jitter", "created\nmax deliveries: 3, backoff: 0ms, jitter: on\n"),
        ("--backoff 5s", "updated\nmax deliveries: 3, backoff: 5s, jitter: on\n"),
        ("--max-deliveries none", "updated\nmax deliveries: no limit, backoff: 5s, jitter: on\n"),
        (
            "--backoff 0s --no-jitter",
            "updated\nmax deliveries: no limit, backoff: 0ms, jitter: off\n",
        ),
    ] {
        assert_eq!(stream(&target, &format!("group s {flags}")).exits(0).text(), printed);
    }
}

#[test]
fn a_consumer_whose_group_is_deleted_exits_with_an_error() {
    let target = Target::start();
    add(&target, &["a"]);
    // The delete finds the consumer between two claims.
    let mut process = consumer(&target, "log", "--lease 1s", "echo begun; sleep 600");
    await_text(&process, "begun");
    stream(&target, "delete s --group default").exits(0);
    assert!(!process.wait(TIMEOUT).unwrap().success());
    assert!(process.log_text().contains("has been deleted"), "{}", process.log_text());
    assert_eq!(info(&target)["groups"], json!([]));
}

#[test]
fn a_read_beyond_the_end_of_a_stream_fails() {
    let target = Target::start();
    add(&target, &["a"]);
    assert_eq!(stream(&target, "read s --after 1").exits(0).text(), "");
    assert_eq!(stream(&target, "read s --after 2").exits(3).says("read from 0").text(), "");
    stream(&target, "read s --after 2").says("history_gone");
    stream(&target, "read s --after 2 -o json").says(r#""code":"history_gone""#);
}

const EMPTY_INFO: &str = r#"{"first_id":1,"last_id":0,"messages":0,"bytes":0,"generation":1,"retain":"all","delayed":0,"groups":[]}"#;

#[test]
fn a_consumer_that_stops_at_a_full_group_says_so() {
    let endpoint = scripted(|line| {
        let body = if line.contains("/info") { EMPTY_INFO } else { r#"{"items":[],"full":true}"# };
        ("200 OK", body.into())
    });
    run(&["stream", "consume", "s", "--no-wait", "--endpoint", &endpoint, "--", "true"])
        .exits(0)
        .says("limit of pending messages");
}

#[test]
fn a_command_that_cannot_start_uses_no_delivery_and_standard_error_can_be_inherited() {
    let target = Target::start();
    stream(&target, "group s --max-deliveries 1").exits(0);
    add(&target, &["a"]);
    let program = target.server.home().join("program");
    std::fs::write(&program, "#!/absent\n").unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    target.run(&["stream", "consume", "s", "--", program.to_str().unwrap()]).says("program: ");
    let script = "test -f /dev/stderr && echo $RINGFORT_MESSAGE_DELIVERIES >&2";
    assert_eq!(consume(&target, "log", "--count 1 --inherit-stderr", script), "1\n");
}

#[test]
fn a_stalled_reader_of_standard_error_holds_up_neither_a_finished_job_nor_a_shutdown() {
    let target = Target::start();
    add(&target, &["a"]);
    let (_reader, writer) = std::io::pipe().unwrap();
    // This is more than one pipe holds.
    let script = "dd if=/dev/zero bs=100000 count=1 >&2; kill $PPID";
    let mut command = target.command(&["stream", "consume", "s", "--", "sh", "-c", script]);
    let mut process = command.stderr(writer).spawn().unwrap();
    assert!(wait_until("the end", TIMEOUT, || Ok(process.try_wait()?)).unwrap().success());
    let group = &info(&target)["groups"][0];
    assert_eq!([&group["pending"], &group["backlog"], &group["waiting"]], [0; 3]);
}

#[test]
fn a_shutdown_gives_back_a_job_that_waits_for_a_stalled_reader() {
    let ((sender, requests), mut id) = (std::sync::mpsc::channel(), 0);
    let endpoint = scripted(move |line| {
        id += u64::from(line.contains("/claim"));
        // The output of 65 jobs fills the consumer's queue.
        if id > 65 {
            sender.send(line.to_owned()).unwrap();
        }
        let item = json!({"id": id, "value": "", "receipt": id.to_string(), "deliveries": 1});
        if line.contains("/info") {
            return ("200 OK", EMPTY_INFO.into());
        }
        let body = json!({"items": [item], "backoff_ms": 0, "results": [{"status": 200}]});
        ("200 OK", body.to_string())
    });
    let (_reader, writer) = std::io::pipe().unwrap();
    let mut filler = writer.try_clone().unwrap();
    std::thread::spawn(move || std::io::copy(&mut std::io::repeat(0), &mut filler));
    let line =
        format!("stream consume s --endpoint {endpoint} --lease 1s --job-timeout 1h -- sh -c");
    let words = Vec::from_iter(line.split(' ').chain(["echo >&2"]));
    let mut process =
        ringfort_testkit::command_line::command(&words).stderr(writer).spawn().unwrap();
    while !requests.recv_timeout(TIMEOUT).unwrap().contains("/extend") {}
    let kill = format!("kill {}", process.id());
    assert!(std::process::Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    assert!(wait_until("the end", TIMEOUT, || Ok(process.try_wait()?)).unwrap().success());
    assert!(requests.try_iter().any(|line| line.contains("/release")));
}
