//! Compares a node with the answers that a release gave, and checks that the node has today's features.
//!
//! `docs/formats/README.md` says how the archives were made. The `checks` of an `answers.json` are requests that change nothing, each with its
//! answer. The members `flushed` and `logged` have the digest of a Redis script and the receipt of a job, if the release had those features.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{retry, wait_until_every};
use serde_json::{Value, json};

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(50);
/// A time to live falls by less than this during a test.
const ELAPSED_MS_MAX: u64 = 3_600_000;
const JSON: &str = "application/json";
const RESP: &str = "application/vnd.ringfort.resp";

/// Reads the `answers.json` in a directory.
pub(super) fn read(directory: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&std::fs::read(directory.join("answers.json"))?)?)
}

/// Sends every request of `checks`, and compares the answers.
pub(super) fn compare(port: u16, checks: &Value) -> Result<()> {
    let mut client = HttpClient::new(port).with_timeout(TIMEOUT);
    for check in checks.as_array().context("the archive has no checks")? {
        let headers = check["headers"].as_object().context("a check has no headers")?;
        let headers = Vec::from_iter(headers.iter().map(|(name, it)| (name.as_str(), text(it))));
        let line = text(&check["request"]);
        let mut attempt = || {
            let answer = send(&mut client, line, &headers, text(&check["body"]))?;
            let found =
                if check["answer"].is_string() { json!(answer.text()) } else { answer.json() };
            ensure!(
                check["status"] == answer.status && agrees(&check["answer"], &found),
                "{check} has got {}, {found}",
                answer.status
            );
            Ok(())
        };
        // The usage of quotas is unknown until the shards have reported it.
        if line == "GET /v1/quotas" { retry(line, TIMEOUT, attempt)? } else { attempt()? }
    }
    Ok(())
}

/// Whether two answers are equal, except for new members and for the time that has passed.
fn agrees(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            old.iter().all(|(name, old)| match (name.as_str(), old.as_u64(), new[name].as_u64()) {
                ("ttl_ms", Some(old), Some(new)) => old.abs_diff(new) < ELAPSED_MS_MAX,
                _ => agrees(old, &new[name]),
            })
        }
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| agrees(old, new))
        }
        _ => old == new,
    }
}

/// Writes with a transaction over several shards, a Redis consumer group, and a job with an error. None of the `checks` notices these writes.
pub(super) fn write_new_data(client: &mut HttpClient) -> Result<()> {
    let add = |number| json!({"op": "increment", "key": format!("new.{number}"), "by": 7});
    post(client, "txn", &json!({"ops": Vec::from_iter((0..8).map(add))}))?;
    let commands = "XADD new 1 f v\nXGROUP CREATE new g 0\nXREADGROUP GROUP g ada STREAMS new >\n";
    assert!(redis(client, commands)?.starts_with("*3 $3 1-0 +OK *1 *2 $3 new"));
    post(client, "streams/new.jobs", &json!("job"))?;
    let claimed = post(client, "streams/new.jobs/groups/g/claim", &json!({}))?;
    let receipts = [&claimed["items"][0]["receipt"]];
    let release = json!({"receipts": receipts, "delay": "1h", "error": "broken"});
    post(client, "streams/new.jobs/groups/g/release", &release)?;
    check_new_data(client)
}

/// Reads what [`write_new_data`] has written.
pub(super) fn check_new_data(client: &mut HttpClient) -> Result<()> {
    let get = |number| json!({"op": "get", "key": format!("new.{number}")});
    let read = post(client, "txn", &json!({"ops": Vec::from_iter((0..8).map(get))}))?;
    ensure!(agrees(&json!(vec![json!({"value": "7"}); 8]), &read["results"]), "{read}");
    assert_eq!(redis(client, "XPENDING new g\n")?, "*1 *4 :1 $3 1-0 $3 1-0 *1 *2 $3 ada $1 1");
    let waiting = send(client, "GET /v1/streams/new.jobs/groups/g/waiting", &[], "")?;
    ensure!(waiting.json()["items"][0]["error"] == "broken", "{}", waiting.text());
    Ok(())
}

/// Acknowledges the jobs that were claimed before the release was killed.
pub(super) fn finish_jobs(client: &mut HttpClient, old: &Value) -> Result<()> {
    for part in ["flushed", "logged"].into_iter().filter(|part| old[part].is_object()) {
        let receipts = json!({"receipts": [old[part]["receipt"]]});
        let answer = post(client, &format!("streams/{part}/groups/g/ack"), &receipts)?;
        assert_eq!(answer["results"], json!([{"status": 200}]));
    }
    Ok(())
}

/// Waits until a node has the feature level that `level` takes from the member `upgrade` of the cluster's document.
pub(super) fn await_level(client: &mut HttpClient, level: impl Fn(&Value) -> Value) -> Result<()> {
    retry("the feature level", TIMEOUT, || {
        let upgrade = &client.get("/v1/cluster")?.json()["upgrade"];
        ensure!(upgrade.is_object() && upgrade["feature_level"] == level(upgrade), "{upgrade}");
        Ok(())
    })
}

pub(super) fn await_newest_level(client: &mut HttpClient) -> Result<()> {
    await_level(client, |upgrade| upgrade["newest_feature_level"].clone())
}

fn post(client: &mut HttpClient, route: &str, body: &Value) -> Result<Value> {
    let line = format!("POST /v1/{route}");
    let answer = send(client, &line, &[("Content-Type", JSON)], &body.to_string())?;
    ensure!(answer.status == 200, "{line}: {}", answer.text());
    Ok(answer.json())
}

/// Returns the replies of database 0, with a space in place of each line break.
fn redis(client: &mut HttpClient, commands: &str) -> Result<String> {
    let answer = send(client, "POST /v1/redis", &[("Content-Type", RESP)], commands)?;
    ensure!(answer.status == 200, "{commands}: {}", answer.text());
    Ok(Vec::from_iter(answer.text().lines()).join(" "))
}

/// Repeats a request while the cluster is unavailable and has certainly not applied the request.
fn send(
    client: &mut HttpClient,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<Response> {
    let (method, target) = line.split_once(' ').context("a request has no target")?;
    wait_until_every(PAUSE, line, TIMEOUT, || {
        let answer = client.send(&Request { method, target, headers, body: body.as_bytes() })?;
        let waits = matches!(answer.status, 503 | 504) && answer.json()["outcome"] != "unknown";
        Ok((!waits).then_some(answer))
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
