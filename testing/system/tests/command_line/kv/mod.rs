//! `ringfort kv` against a real server.

use std::process::Stdio;
use std::time::Duration;

use ringfort_testkit::command_line::{Target, finish};
use ringfort_testkit::http::Request;
use ringfort_testkit::{ServerOptions, Signal, wait_until};
use rustix::process::{Pid, kill_process};

#[test]
fn values_come_back_byte_for_byte_and_alone() {
    let target = Target::with(ServerOptions::with_production_sizes);
    let put = target.run(&["kv", "put", "k", "hello"]).exits(0);
    assert!(put.stdout.is_empty());
    assert_eq!(put.stderr, "version 1\n");
    let get = target.run(&["kv", "get", "k"]).exits(0);
    assert_eq!((&get.stdout[..], &*get.stderr), (&b"hello"[..], ""));

    let value: Vec<u8> = (0..=255).cycle().take(3 << 20).collect();
    finish(target.command(&["kv", "put", "big", "-"]), &value).exits(0);
    assert!(target.run(&["kv", "get", "big"]).exits(0).stdout == value);
    target.run(&["kv", "put", "empty", ""]).exits(0);
    assert!(target.run(&["kv", "get", "empty"]).exits(0).stdout.is_empty());
    target.run(&["kv", "put", "number", "-5"]).exits(0);
    assert_eq!(target.run(&["kv", "get", "number"]).text(), "-5");
    for key in ["a/b c?#%41+", "..", "./x", "ü"] {
        target.run(&["kv", "put", key, key]).exits(0);
        assert_eq!(target.run(&["kv", "get", key]).exits(0).text(), key);
    }

    let over = vec![0; (8 << 20) + 1];
    let ran = finish(target.command(&["kv", "put", "over", "-"]), &over).exits(3);
    assert!(
        ran.stderr.contains("too_large") && ran.stderr.contains("limits.max_value_bytes"),
        "{ran:?}"
    );
}

#[test]
fn no_is_an_answer() {
    let target = Target::start();
    let absent = target.run(&["kv", "get", "k"]).exits(1);
    assert!(absent.stdout.is_empty());
    assert!(absent.stderr.contains("no such key"), "{absent:?}");
    target.run(&["kv", "del", "k"]).exits(1);
    target.run(&["kv", "put", "k", "1", "--if-version", "7"]).exits(1);
    let put = target.run(&["kv", "put", "k", "1", "--if-absent", "-o", "json"]).exits(0);
    let version = put.json()["version"].as_u64().unwrap();
    target.run(&["kv", "put", "k", "2", "--if-absent"]).exits(1);
    let refused = target.run(&["kv", "put", "k", "2", "--if-version", "0", "-o", "json"]).exits(1);
    let error: serde_json::Value = serde_json::from_str(&refused.stderr).unwrap();
    assert_eq!(error["code"], "precondition_failed");
    assert_eq!(error["current_version"].as_u64(), Some(version));
    let matching = version.to_string();
    target.run(&["kv", "del", "k", "--if-version", "999"]).exits(1);
    let deleted = target.run(&["kv", "del", "k", "--if-version", &matching, "-o", "json"]).exits(0);
    assert_eq!(deleted.json()["deleted"], true);
    assert_eq!(target.run(&["kv", "del", "k", "-o", "json"]).exits(1).json()["deleted"], false);
}

/// What people type who know other stores, or `ls`.
#[test]
fn commands_have_the_names_that_people_try() {
    let target = Target::start();
    for key in ["user:1", "user:2", "other"] {
        target.run(&["kv", "set", key, "v"]).exits(0);
    }
    for command in ["scan", "ls", "list"] {
        let listed = target.run(&["kv", command, "user:"]).exits(0);
        assert_eq!(listed.text(), "user:1\tv\nuser:2\tv\n", "{command}");
        assert_eq!(target.run(&["kv", command]).exits(0).text().lines().count(), 3);
    }
    target.run(&["kv", "delete", "user:1"]).exits(0);
    target.run(&["kv", "rm", "user:2"]).exits(0);
    assert!(target.run(&["kv", "scan", "--prefix", "user:"]).exits(0).stdout.is_empty());
}

#[test]
fn a_lifetime_is_set_and_shown() {
    let target = Target::start();
    target.run(&["kv", "put", "k", "v", "--ttl", "1h"]).exits(0);
    let document = target.run(&["kv", "get", "k", "-o", "json"]).exits(0).json();
    assert!((3_000_000..=3_600_000).contains(&document["ttl_ms"].as_u64().unwrap()), "{document}");
    target.run(&["kv", "put", "k", "v"]).exits(0);
    let document = target.run(&["kv", "get", "k", "-o", "json"]).exits(0).json();
    assert_eq!(document["ttl_ms"], serde_json::Value::Null);
}

#[test]
fn scans_list_in_order_over_pages_and_stay_on_their_lines() {
    let target = Target::start();
    load(&target, 2500);
    let all = target.run(&["kv", "scan", "--prefix", "n:"]).exits(0);
    let expected: String = (0..2500).map(|n| format!("n:{n:04}\t{n}\n")).collect();
    assert_eq!(all.text(), expected);
    let some = target.run(&[
        "kv",
        "scan",
        "--prefix",
        "n:",
        "--start",
        "n:0990",
        "--limit",
        "1200",
        "--keys-only",
    ]);
    let expected: String = (990..2190).map(|n| format!("n:{n:04}\n")).collect();
    assert_eq!(some.exits(0).text(), expected);
    let range =
        target.run(&["kv", "scan", "--start", "n:0001", "--end", "n:0003", "-o", "json"]).exits(0);
    let items: Vec<serde_json::Value> =
        range.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(items.len(), 2);
    assert_eq!((items[1]["key"].as_str(), items[1]["value"].as_str()), (Some("n:0002"), Some("2")));

    finish(target.command(&["kv", "put", "odd\tkey", "-"]), b"a\n\\\xff").exits(0);
    let odd = target.run(&["kv", "scan", "--prefix", "odd"]).exits(0);
    assert_eq!(odd.text(), "odd\\tkey\ta\\n\\\\\\xff\n");
    let odd = target.run(&["kv", "scan", "--prefix", "odd", "-o", "json"]).exits(0).json();
    assert_eq!(
        (odd["key"].as_str(), odd["value_b64"].as_str()),
        (Some("odd\tkey"), Some("YQpc/w=="))
    );
    assert!(target.run(&["kv", "scan", "--prefix", "none"]).exits(0).stdout.is_empty());
}

/// Writes `n:0000` and so on, a thousand in a request.
fn load(target: &Target, count: usize) {
    let mut client = target.server.client();
    let numbers: Vec<_> = (0..count).collect();
    for chunk in numbers.chunks(1000) {
        let ops: Vec<_> = chunk
            .iter()
            .map(|n| serde_json::json!({"op": "put", "key": format!("n:{n:04}"), "value": n.to_string()}))
            .collect();
        let body = serde_json::json!({ "ops": ops }).to_string();
        let request = Request {
            method: "POST",
            target: "/v1/batch",
            headers: &[("content-type", "application/json")],
            body: body.as_bytes(),
        };
        let response = client.send(&request).unwrap();
        assert_eq!(response.status, 200);
    }
}

#[test]
fn a_reader_that_has_enough_is_no_failure() {
    let target = Target::start();
    target.run(&["kv", "put", "k", "v"]).exits(0);
    let mut command = target.command(&["kv", "get", "k"]);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let status = command.stdin(Stdio::null()).stdout(writer).status().unwrap();
    assert_eq!(status.code(), Some(0));
}

/// The exit code says whether the write happened, also if the output cannot be written, for example to a full disk.
#[test]
fn a_write_is_done_whether_or_not_its_answer_can_be_written() {
    let target = Target::start();
    let into_full = |arguments: &[&str], code| {
        let mut command = target.command(&[arguments, &["-o", "json"]].concat());
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        let output = command.stdin(Stdio::null()).stdout(full).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let said = into_full(&["kv", "put", "k", "v"], 0);
    assert!(said.contains("cannot be written") && said.contains(r#"{"version":1}"#), "{said}");
    assert_eq!(target.run(&["kv", "get", "k"]).exits(0).text(), "v");
    // What is read has not arrived.
    into_full(&["kv", "get", "k"], 3);
    assert!(into_full(&["kv", "del", "k"], 0).contains(r#""deleted":true"#));
    assert!(into_full(&["kv", "del", "k"], 1).contains(r#""deleted":false"#));
}

#[test]
fn a_server_that_comes_back_is_found_again() {
    let mut target = Target::start();
    target.run(&["kv", "put", "k", "v"]).exits(0);
    target.server.kill().unwrap();
    target.run(&["kv", "get", "k"]).exits(3);
    target.server.restart().unwrap();
    assert_eq!(target.run(&["kv", "get", "k"]).exits(0).text(), "v");
}

#[test]
fn bench_loads_a_server_and_reports() {
    let target = Target::start();
    target.run(&["kv", "put", "mine", "v"]).exits(0);
    let run = "bench --requests 200 --keys 50 --connections 2 --warmup 1ms -o json";
    let run: Vec<_> = run.split(' ').collect();
    assert!(target.run(&run).exits(0).json().is_object());
    // A run leaves nothing, a load leaves its keys to later runs.
    let keys = || target.run(&["kv", "ls", "--keys-only"]).exits(0).text().lines().count();
    assert_eq!(keys(), 1);
    target.run(&["bench", "--workload", "load", "--keys", "50"]).exits(0);
    assert_eq!(keys(), 51);
    target.run(&run).exits(0);
    assert_eq!(keys(), 51);
    let scan = [&run[..], &["--workload", "scan"]].concat();
    assert_eq!(target.run(&scan).exits(0).json()["scan_latency"]["operations"], 200);
    target.run(&[&run[..], &["--clean"]].concat()).exits(0);
    assert_eq!(keys(), 1);
    target.run(&[&run[..], &["--keep"]].concat()).exits(0);
    assert!(keys() > 1);
    let ran = target.run(&["bench", "--connections", "0"]).exits(2);
    assert!(ran.stderr.contains("--connections"), "{ran:?}");
    // `| head` has seen enough.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = target.command(&["bench", "--requests", "9", "--warmup", "0ms"]);
    let output = command.stdout(writer).stderr(Stdio::piped()).output().unwrap();
    assert_eq!((output.status.code(), &*output.stderr), (Some(0), &b""[..]));
}

/// A run that is interrupted leaves no keys among the user's.
#[test]
fn an_interrupted_bench_cleans_up() {
    for signal in [Signal::INT, Signal::TERM] {
        let target = Target::start();
        let mut bench =
            target.command(&["bench", "--duration", "1h", "--connections", "2", "--warmup", "0ms"]);
        let bench = bench.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let keys = || target.run(&["kv", "ls", "--keys-only", "--limit", "1"]).exits(0).stdout;
        let timeout = Duration::from_secs(60);
        wait_until("keys of the run", timeout, || Ok((!keys().is_empty()).then_some(()))).unwrap();
        kill_process(Pid::from_child(&bench), signal).unwrap();
        let ended = bench.wait_with_output().unwrap();
        assert_eq!(ended.status.code(), Some(0), "{ended:?}");
        assert_eq!(String::from_utf8_lossy(&keys()), "");
    }
}

#[test]
fn counters_and_times_to_live_change_in_place() {
    let target = Target::start();
    let ttl_ms =
        || target.run(&["kv", "get", "n", "-o", "json"]).exits(0).json()["ttl_ms"].as_u64();
    target.run(&["kv", "expire", "n", "1h"]).exits(1);
    target.run(&["kv", "put", "n", "text", "--ttl", "keep"]).exits(1).says("To create the key");
    target.run(&["kv", "put", "n", "text", "--if-version", ""]).exits(2);
    assert_eq!(target.run(&["kv", "incr", "n", "--ttl", "1h"]).exits(0).text(), "1\n");
    let lowered = target.run(&["kv", "incr", "n", "--by", "-3", "--min", "-2", "-o", "json"]);
    assert_eq!(lowered.exits(0).json()["value"], "-2");
    target.run(&["kv", "incr", "n", "--by", "-1", "--min", "-2"]).exits(1);
    target.run(&["kv", "incr", "n", "--min", "2", "--max", "1"]).exits(2);
    target.run(&["kv", "put", "n", "text", "--ttl", "keep"]).exits(0);
    assert!(ttl_ms().is_some());
    assert!(target.run(&["kv", "incr", "n"]).exits(3).stderr.contains("not a 64-bit decimal"));
    let refused = target.run(&["kv", "incr", "n", "-o", "json"]).exits(3);
    assert!(refused.stderr.contains(r#""cause":"not_a_number""#), "{refused:?}");
    target.run(&["kv", "expire", "n", "0s"]).exits(2);
    target.run(&["kv", "expire", "n", "none"]).exits(0);
    assert_eq!(ttl_ms(), None);
}

#[test]
fn a_delimiter_shows_folders_and_count_adds_up() {
    let target = Target::start();
    for key in ["a/1", "a/b/1", "a/b/2", "a/c", "b"] {
        target.run(&["kv", "put", key, "v"]).exits(0);
    }
    let scan = ["kv", "scan", "a/", "--delimiter", "/"];
    assert_eq!(target.run(&scan).exits(0).text(), "a/1\tv\na/b/\na/c\tv\n");
    let first = target.run(&["kv", "scan", "--delimiter", "/", "--limit", "1", "-o", "json"]);
    assert_eq!(first.exits(0).text(), "{\"prefix\":\"a/\"}\n");
    assert_eq!(target.run(&["kv", "count", "a/"]).exits(0).text(), "4\n");
    let range = target.run(&["kv", "count", "--start", "a/b", "--end", "b", "-o", "json"]);
    assert_eq!(range.exits(0).json()["count"], 3);
}

#[test]
fn a_range_is_listed_in_reverse_and_deleted_after_a_confirmation() {
    let target = Target::start();
    for key in ["a/1", "a/b/1", "a/c", "b", "c"] {
        target.run(&["kv", "put", key, "v"]).exits(0);
    }
    let kv = |line: &str| target.run(&Vec::from_iter(["kv"].into_iter().chain(line.split(' '))));
    assert_eq!(kv("scan --reverse --limit 2 --keys-only").exits(0).text(), "c\nb\n");
    assert_eq!(kv("scan a/ --reverse --delimiter /").exits(0).text(), "a/c\tv\na/b/\na/1\tv\n");
    for wrong in [
        "del",
        "del --prefix a/",
        "del --prefix= --yes",
        "del --end= --yes",
        "del b --dry-run",
        "del b --prefix a/ --yes",
        "del --all --start b --yes",
    ] {
        kv(wrong).exits(2);
    }
    assert!(kv("del --prefix a/ --dry-run").exits(0).stderr.contains("would delete 3 keys"));
    assert_eq!(kv("del --prefix a/ --yes -o json").exits(0).json()["deleted"], 3);
    assert!(kv("del --start a --end c --yes").exits(0).stderr.contains("deleted 1 key"));
    assert_eq!(kv("del --all --yes -o json").exits(0).json()["deleted"], 1);
}

#[test]
fn a_transaction_is_read_from_a_file_as_people_save_it() {
    let target = Target::start();
    let txn = |arguments: &[&str], input: &[u8]| {
        ringfort_testkit::command_line::finish(
            target.command(&[&["kv", "txn", "-"], arguments].concat()),
            input,
        )
    };
    let text = "\u{feff}{\"checks\":[{\"key\":\"ü\",\"if_exists\":false}],\r\n\"ops\":[{\"op\":\"increment\",\"key\":\"ü\"},{\"op\":\"get\",\"key\":\"b\"}]}\r\n";
    let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(txn(&[], &utf16).exits(0).text(), "ü\twritten\t1\t1\nb\tabsent\t0\n");
    txn(&[], text.as_bytes()).exits(1).says("checks[0], key ü");
    txn(&["-o", "json"], text.as_bytes()).exits(1).says(r#""failed_check":0"#);
    let read = txn(&["-o", "json"], r#"{"ops":[{"op":"get","key":"ü"}]}"#.as_bytes()).exits(0);
    assert_eq!(read.json()["results"][0]["value"], "1");
    txn(&[], br#"{"ops":[{"op":"put","key":"a"}]}"#).exits(2).says("standard input: ops[0]");
    target.run(&["cluster", "locks"]).exits(0).says("locks: 0");
}

#[test]
fn empty_standard_input_replaces_no_value() {
    let target = Target::with(|options| options);
    target.run(&["kv", "put", "k", "v"]).exits(0);
    for arguments in
        [&["kv", "put", "k", "-"][..], &["stream", "add", "s", "-"], &["publish", "c", "-"]]
    {
        finish(target.command(arguments), b"").exits(2).says("standard input is empty");
    }
    assert_eq!(target.run(&["kv", "get", "k"]).exits(0).text(), "v");
}

#[test]
fn standard_input_is_read_up_to_its_limit() {
    let target = Target::with(ServerOptions::with_production_sizes);
    let (put, txn) = (&["kv", "put", "k", "-"][..], &["kv", "txn", "-"][..]);
    let ops = br#"{"ops":[{"op":"put","key":"k","value":"v"}]}"#;
    for (arguments, bytes, code, text) in [
        // The command sends all of it, and the server refuses.
        (put, 32 << 20, 3, "the value has 33554432 bytes"),
        (put, (32 << 20) + 1, 2, "more than 32 MiB"),
        (txn, 64 << 20, 0, ""),
        (txn, (64 << 20) + 1, 2, "more than 64 MiB"),
    ] {
        let mut input = vec![b' '; bytes];
        input[..ops.len()].copy_from_slice(ops);
        finish(target.command(arguments), &input).exits(code).says(text);
    }
}
