//! `kv export` and `kv import` copy all keys, or fail.

mod failures;
mod foreign;
mod pace;

use std::process::Command;

use ringfort_testkit::command_line::{Ran, Target, command, executable, finish, run};
use ringfort_testkit::{Router, ServerOptions, manual};
use serde_json::{Value, json};

fn import(target: &Target, flags: &[&str], input: &str) -> Ran {
    finish(target.command(&[&["kv", "import"], flags].concat()), input.as_bytes())
}

/// A table with this many keys.
fn table(rows: usize) -> String {
    (0..rows).fold("key,value\n".into(), |text, row| text + &format!("k{row},{row}\n"))
}

fn lines(objects: impl IntoIterator<Item = Value>) -> String {
    objects.into_iter().map(|object| format!("{object}\n")).collect()
}

/// All items without versions. Times to live are rounded up to hours.
fn contents(target: &Target) -> Vec<Value> {
    let listed = target.run(&["kv", "scan", "-o", "json"]).exits(0);
    let item = |line| {
        let mut item: Value = serde_json::from_str(line).unwrap();
        item["version"].take();
        item["ttl_ms"] = item["ttl_ms"].as_u64().map(|ms| ms.div_ceil(3_600_000)).into();
        item
    };
    listed.text().lines().map(item).collect()
}

#[test]
fn both_formats_copy_all_keys_through_a_router() {
    let source = Target::start();
    let special = lines([
        json!({"key_b64": "/wA=", "value_b64": "+/8=", "ttl": "90m"}),
        json!({"key": "..", "value": ""}),
        json!({"key": "=A1", "value": "'=1+1\r\n\"é\";\u{0}"}),
    ]);
    import(&source, &[], &special).exits(0).says("imported 3 keys");
    // More than one page, and many batches.
    import(&source, &[], &table(10_500)).exits(0).says("imported 10,500 keys");
    let expected = contents(&source);
    assert_eq!((expected.len(), &expected[10_502]["ttl_ms"]), (10_503, &json!(2)));

    let dir = tempfile::tempdir().unwrap();
    for (name, begin) in [("keys.jsonl", "{\"key\":\"..\""), ("keys.CSV", "key,value,ttl,")] {
        let path = dir.path().join(name);
        let file = path.to_str().unwrap();
        let exported = source.run(&["kv", "export", file, "-o", "json"]).exits(0);
        assert_eq!(exported.json(), json!({"exported": 10_503}));
        assert!(std::fs::read_to_string(&path).unwrap().starts_with(begin));

        let target = Target::start();
        let ports = [target.server.port()];
        let router = Router::start(&ports, |options| options.binary(executable())).unwrap();
        let endpoint = format!("http://127.0.0.1:{}", router.port());
        let imported = run(&["kv", "import", file, "--endpoint", &endpoint, "-o", "json"]).exits(0);
        assert_eq!(imported.json(), json!({"imported": 10_503, "skipped": 0, "notes": []}));
        assert!(contents(&target) == expected, "{name}");
        let some = run(&["kv", "export", "--prefix", "k1049", "--endpoint", &endpoint]);
        assert_eq!(some.exits(0).says("exported 11 keys").text().lines().count(), 11);
    }
}

#[test]
fn large_values_are_counted_in_bytes() {
    let (source, target) = (
        Target::with(ServerOptions::with_production_sizes),
        Target::with(ringfort_testkit::ServerOptions::with_production_sizes),
    );
    // Bytes 0xff in base64: together far above the 16 MiB of a request.
    let binary = |key: usize, bytes: usize| {
        format!("{{\"key\":\"{key}\",\"value_b64\":\"{}\"}}\n", "////".repeat(bytes / 3))
    };
    let sizes = [[1 << 20; 13].as_slice(), &[300_000; 8], &[8 << 20]].concat();
    let input: String = sizes.iter().enumerate().map(|(key, size)| binary(key, *size)).collect();
    import(&source, &["--timeout", "60s"], &input).exits(0).says("imported 22 keys");
    let exported = source.run(&["kv", "export", "--format", "csv", "--timeout", "60s"]).exits(0);
    import(&target, &["--timeout", "60s"], exported.text()).exits(0).says("imported 22 keys");
    for key in [0, 13, 21] {
        let value = target.run(&["kv", "get", &key.to_string(), "--timeout", "60s"]).exits(0);
        assert!(value.stdout == vec![0xff; sizes[key] / 3 * 3], "{key}");
    }
}

#[test]
fn lower_limits_of_a_cluster_are_found() {
    let target = Target::with(|options| {
        options.set("limits.max_value_bytes", "8KiB").set("limits.max_request_bytes", "8KiB")
    });
    // The last value fits into a request only without base64.
    let rows = (0..200).map(|key| json!({"key": key, "value": "x".repeat(5000)}));
    let input = lines(rows.chain([json!({"key": "b", "value_b64": "////".repeat(2700)})]));
    import(&target, &[], &input).exits(0).says("imported 201 keys");

    let input = table(50) + &format!("large,{}\nlast,1\n", "x".repeat(9000));
    import(&target, &[], &input).exits(3).says("line 52 failed").says("too_large");
    let input = format!("key,value\nlarge,{}\n", "x".repeat(9 << 20));
    import(&target, &[], &input).exits(3).says("needs a higher").says("too_large");
}

#[test]
fn if_absent_keeps_what_exists() {
    let target = Target::start();
    target.run(&["kv", "put", "k1", "mine"]).exits(0);
    // The last row is a request of its own.
    let input = table(1001);
    import(&target, &["--if-absent"], &input).exits(0).says("1,000 keys, skipped 1 that existed");
    import(&target, &["--if-absent"], &input).exits(0).says("0 keys, skipped 1,001 that existed");
    assert_eq!(target.run(&["kv", "get", "k1"]).text(), "mine");
    import(&target, &[], &input).exits(0);
    assert_eq!(target.run(&["kv", "get", "k1"]).text(), "1");
}

#[test]
fn nothing_is_written_unless_all_rows_are_right() {
    let target = Target::start();
    let wrong = table(3000) + "k7,again\n,no key\n";
    import(&target, &[], &wrong)
        .exits(2)
        .says("standard input, line 3002: line 9 has the same key")
        .says("line 3003: the key is empty");
    let refused = import(&target, &["-o", "json"], &wrong).exits(2);
    let document: Value = serde_json::from_str(&refused.stderr).unwrap();
    assert_eq!(document["problems"][1]["line"], 3003);
    import(&target, &["--dry-run"], &table(3)).exits(0).says("checked 3 keys");
    import(&target, &[], "").exits(0).says("no rows");
    target.run(&["kv", "import", "absent.csv"]).exits(2).says("absent.csv");
    target.run(&["kv", "import", "."]).exits(2);
    assert!(contents(&target).is_empty());

    let offline = command(&["kv", "import", "--dry-run", "--endpoint", "http://127.0.0.1:1"]);
    finish(offline, table(1).as_bytes()).exits(0);
}

#[test]
fn the_manual_copies_a_cluster() {
    let (source, target) = (Target::start(), Target::start());
    import(&source, &[], &table(3)).exits(0);
    let page = manual::read("develop/import-and-export.md").unwrap();
    let block = page.split_once("## Copy a cluster").unwrap().1.split("```").nth(1).unwrap();
    let block = block.strip_prefix("sh").unwrap().replace(":7400", ":$1").replace(":8400", ":$2");
    let copy = |from: &Target, to: &Target| {
        let mut shell = Command::new("bash");
        shell.args(["-c", &format!("ringfort() {{ \"$0\" \"$@\"; }}{block}")]).arg(executable());
        shell.args([from, to].map(|node| node.server.port().to_string()));
        shell.env("XDG_CONFIG_HOME", "/dev/null");
        finish(shell, b"")
    };
    copy(&source, &target).exits(0);
    assert_eq!(contents(&target), contents(&source));
    let mut stopped = source;
    stopped.server.kill().unwrap();
    copy(&stopped, &target).exits(3);
    copy(&target, &stopped).exits(3);
}

#[test]
fn an_export_is_private_and_fails_if_its_range_has_a_stream() {
    use std::os::unix::fs::PermissionsExt;

    let (source, home) = (Target::start(), tempfile::tempdir().unwrap());
    let file = home.path().join("keys.jsonl");
    let export =
        |flags: &[&str]| source.run(&[&["kv", "export", file.to_str().unwrap()], flags].concat());
    import(&source, &[], &table(2)).exits(0);
    source.run(&["stream", "add", "jobs", "resize"]).exits(0);
    export(&["--prefix", "k1"]).exits(0);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    export(&[]).exits(3).says("\"jobs\"").says("--partial");
    assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 1);
    export(&["--partial"]).exits(0).says("exported 2 keys").says("omits 1 stream (jobs)");
    let summary = |prefix| export(&["--partial", "--prefix", prefix, "-o", "json"]).exits(0).json();
    assert_eq!(summary("j")["omitted"]["streams"], 1);
    assert!(summary("k")["omitted"].is_null());
}
