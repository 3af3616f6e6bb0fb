//! Export and import while the cluster, the file or the process fails.

use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ringfort_testkit::command_line::{
    Ran, Target, command, finish, run, scripted, scripted_by_request,
};
use ringfort_testkit::{Process, Signal, wait_until};
use serde_json::{Value, json};

use super::{contents, table};

const TIMEOUT: Duration = Duration::from_secs(60);

fn import_to(endpoint: &str, flags: &[&str], input: &str) -> Ran {
    finish(command(&[&["kv", "import", "--endpoint", endpoint], flags].concat()), input.as_bytes())
}

fn refusal(status: u16, code: &str, outcome: &str) -> Value {
    json!({"status": status, "code": code, "outcome": outcome, "detail": "scripted"})
}

/// Answers a batch or a put with a result for each key.
fn answer(request: &str, mut result: impl FnMut(&str) -> Value) -> (&'static str, String) {
    if let Some(rest) = request.strip_prefix("PUT /v1/kv/") {
        let result = result(rest.split_once(' ').unwrap().0);
        return (if result["status"] == 200 { "200 OK" } else { "503 No" }, result.to_string());
    }
    let Ok(batch) = serde_json::from_str::<Value>(request.split_once("\r\n\r\n").unwrap().1) else {
        return ("404 Not Found", String::new());
    };
    let results =
        batch["ops"].as_array().unwrap().iter().map(|op| result(op["key"].as_str().unwrap()));
    ("200 OK", json!({"results": Vec::from_iter(results)}).to_string())
}

fn done() -> Value {
    json!({"status": 200, "version": 1})
}

fn page(key: &str, cursor: Option<&str>) -> (&'static str, String) {
    let items = json!([{"key": key, "value": "1", "version": 1}]);
    ("200 OK", json!({"items": items, "next_cursor": cursor}).to_string())
}

#[test]
fn only_what_failed_is_sent_again() {
    let mut whole = vec![
        ("504 Gateway Timeout", refusal(504, "timeout", "unknown")),
        ("503 Service Unavailable", refusal(503, "unavailable", "unknown")),
        ("429 Too Many Requests", refusal(429, "overloaded", "not_applied")),
    ];
    let mut single = whole.clone();
    let (written, keys) = mpsc::channel();
    let endpoint = scripted_by_request(move |request| {
        if let Some((status, body)) = whole.pop_if(|_| request.starts_with("POST")) {
            return (status, body.to_string());
        }
        answer(request, |key| match single.pop_if(|_| key.ends_with('7')) {
            Some((_, refusal)) => refusal,
            None => written.send(key.to_owned()).map(|()| done()).unwrap(),
        })
    });
    import_to(&endpoint, &[], &table(2500)).exits(0).says("imported 2,500 keys");
    let mut keys = Vec::from_iter(keys.try_iter());
    assert_eq!(keys.len(), 2500);
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), 2500);
}

#[test]
fn an_import_gives_up_and_says_what_is_in_doubt() {
    for (refusal, code, unknown) in [
        (refusal(429, "overloaded", "not_applied"), 3, 0),
        (refusal(507, "storage_full", "not_applied"), 3, 0),
        (refusal(504, "timeout", "unknown"), 4, 1),
    ] {
        let name = refusal["code"].clone();
        let endpoint = scripted_by_request(move |request| {
            answer(request, |key| if key == "k3" { refusal.clone() } else { done() })
        });
        let ran = import_to(&endpoint, &["--retry-for", "200ms", "-o", "json"], &table(5));
        let document: Value = serde_json::from_str(&ran.exits(code).stderr).unwrap();
        let counts = ["imported", "unknown", "not_imported", "line"].map(|name| &document[name]);
        assert_eq!(json!(counts), json!([4, unknown, 1 - unknown, 5]), "{document}");
        assert_eq!(document["code"], name);
    }
}

#[test]
fn a_file_that_changes_after_its_check_fails_the_import() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), table(10_000)).unwrap();
    let mut appended = std::fs::File::options().append(true).open(file.path()).unwrap();
    let endpoint = scripted_by_request(move |request| {
        appended.write_all(b"k1,again\n").unwrap();
        answer(request, |_| done())
    });
    let flags = [file.path().to_str().unwrap(), "--parallel", "1"];
    import_to(&endpoint, &flags, "").exits(3).says("has changed during the import");
}

#[test]
fn one_wrong_clock_cannot_make_an_import_leave_out_keys() {
    let is_written = Arc::new(AtomicBool::new(false));
    let written = Arc::clone(&is_written);
    let endpoint = scripted_by_request(move |request| match request.split(' ').nth(1).unwrap() {
        "/readyz" => ("200 OK\r\ndate: Fri, 01 Jan 2100 00:00:00 GMT", String::new()),
        path if path.starts_with("/v1/streams?") => ("200 OK", json!({"streams": []}).to_string()),
        path if path.starts_with("/v1/kv?") => {
            let items = json!([{"key": "k", "value": "1", "version": 1, "ttl_ms": 5000}]);
            ("200 OK", json!({"items": items}).to_string())
        }
        _ => answer(request, |_| {
            written.store(true, Ordering::Relaxed);
            done()
        }),
    });
    let file = run(&["kv", "export", "--partial", "--endpoint", &endpoint]).exits(0).stdout;
    let file = String::from_utf8(file).unwrap();
    let dated = serde_json::from_str::<Value>(&file).unwrap()["exported_unix_ms"].as_u64();
    assert!(dated.unwrap().abs_diff(4_102_444_800_000) < 60_000, "{file}");

    import_to(&endpoint, &[], &file).exits(3).says("behind the cluster's clock");
    assert!(!is_written.load(Ordering::Relaxed));
    import_to(&endpoint, &["--ignore-column", "exported_unix_ms"], &file).exits(0);
    assert!(is_written.load(Ordering::Relaxed));
}

#[test]
fn an_import_outlasts_a_restart() {
    let mut target = Target::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.csv");
    std::fs::write(&file, table(20_000)).unwrap();
    let import = target.command(&["kv", "import", file.to_str().unwrap(), "--parallel", "1"]);
    let mut import = Process::start(import, &dir.path().join("log")).unwrap();
    // The second batch has begun, so the first was confirmed.
    let has_begun =
        || Ok((target.server.client().get("/v1/kv/k1000")?.status == 200).then_some(()));
    wait_until("the import writes", TIMEOUT, has_begun).unwrap();
    target.server.kill().unwrap();
    target.server.restart().unwrap();
    assert!(import.wait(2 * TIMEOUT).unwrap().success(), "{}", import.log_text());
    assert_eq!(contents(&target).len(), 20_000);
}

/// A server without streams, whose other answers come from the script.
fn without_streams(
    mut script: impl FnMut(&str) -> (&'static str, String) + Send + 'static,
) -> String {
    scripted(move |line| match line.contains("/v1/streams") {
        true => ("200 OK", json!({"streams": [], "next_cursor": null}).to_string()),
        false => script(line),
    })
}

#[test]
fn an_export_repeats_a_page() {
    let mut failures = 5;
    let endpoint = without_streams(move |line| match line.contains("cursor=next") {
        false => page("a", Some("next")),
        true if failures > 0 => {
            failures -= 1;
            ("504 Gateway Timeout", refusal(504, "timeout", "unknown").to_string())
        }
        true => page("b", None),
    });
    let ran = run(&["kv", "export", "--format", "csv", "--endpoint", &endpoint]).exits(0);
    assert_eq!(ran.text(), "key,value,ttl,key_b64,value_b64\na,1,,,\nb,1,,,\n");
}

#[test]
fn an_export_fails_if_all_rights_are_lost_during_its_last_page() {
    // Without authentication, the caller has no grant.
    for (kind, exit, message) in [("token", 3, "no longer read any key"), ("none", 0, "1 key")] {
        let mut grants = json!([{"prefix": "", "allow": ["read"]}]);
        let endpoint = without_streams(move |line| {
            if line.contains("whoami") {
                return (
                    "200 OK",
                    json!({"name": "app", "kind": kind, "grants": grants}).to_string(),
                );
            }
            grants = json!([]);
            page("a", None)
        });
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("keys.jsonl");
        let mut export =
            command(&["kv", "export", "--endpoint", &endpoint, file.to_str().unwrap()]);
        std::fs::write(dir.path().join("token"), "secret").unwrap();
        export.env("RINGFORT_TOKEN_FILE", dir.path().join("token"));
        finish(export, b"").exits(exit).says(message);
        assert_eq!(file.exists(), exit == 0);
    }
}

#[test]
fn an_incomplete_export_fails_and_keeps_the_earlier_file() {
    let (asked, questions) = mpsc::channel();
    let endpoint = without_streams(move |line| {
        if !line.contains("cursor=next") {
            return page("a", Some("next"));
        }
        // The test may have ended.
        asked.send(()).unwrap_or_default();
        ("504 Gateway Timeout", refusal(504, "timeout", "unknown").to_string())
    });
    let (dir, logs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = dir.path().join("keys.jsonl");
    std::fs::write(&file, "earlier").unwrap();
    let export = ["kv", "export", "--endpoint", &endpoint, file.to_str().unwrap()];

    let mut interrupted = Process::start(command(&export), &logs.path().join("log")).unwrap();
    questions.recv_timeout(TIMEOUT).unwrap();
    interrupted.signal(Signal::TERM).unwrap();
    assert_eq!(interrupted.wait(TIMEOUT).unwrap().code(), Some(3));
    run(&[&export[..], &["--retry-for", "100ms"]].concat()).exits(3).says("scripted");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "earlier");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);

    let to_stream = run(&[&export[..4], &["--retry-for", "0s"]].concat());
    to_stream.exits(3).says("incomplete: it ends after 1 key");
}

#[test]
fn an_export_fails_if_its_output_does() {
    let endpoint = without_streams(|_| page("a", None));
    let export = ["kv", "export", "--endpoint", &endpoint];
    run(&[&export[..], &["absent/keys.csv"]].concat()).exits(2).says("absent/keys.csv");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    // A process that another test starts may hold the pipe for a moment.
    let is_closed = || Ok((&writer).write(b"x").is_err().then_some(()));
    wait_until("the pipe is closed", TIMEOUT, is_closed).unwrap();
    let status = command(&export).stdout(writer).stderr(Stdio::null()).status().unwrap();
    assert_eq!(status.code(), Some(3));
}
