//! A busy counter fills its shard's memory for idempotency keys. Other keys are still written, and operators are told.

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{ServerOptions, wait_until};
use serde_json::json;

use super::TIMEOUT;

const WARNING: &str = "the memory for idempotency keys is nearly or completely full in shard 0";

fn post(client: &mut HttpClient, target: &str, identity: &str, body: &str) -> Result<Response> {
    let headers = &[("content-type", "application/json"), ("idempotency-key", identity)];
    let headers = &headers[usize::from(body.is_empty())..];
    Ok(client.send(&Request { method: "POST", target, headers, body: body.as_bytes() })?)
}

/// Increments the counter that `name` gives for each number, until one increment is refused.
fn fill(client: &mut HttpClient, name: impl Fn(u32) -> String) -> Result<()> {
    for number in 0..1000 {
        let target = format!("/v1/increment/{}", name(number));
        let response = post(client, &target, &number.to_string(), "")?;
        if response.status != 200 {
            ensure!(response.status == 429 && number > 0, "{number}: {}", response.text());
            return Ok(());
        }
    }
    anyhow::bail!("the memory has no limit")
}

fn expect_transactions_and_deletes(client: &mut HttpClient, identity: &str) -> Result<()> {
    let txn = json!({"ops": [{"op": "put", "key": "tmp/title", "value": "x"}]}).to_string();
    let written = post(client, "/v1/txn", identity, &txn)?;
    let deleted = post(client, "/v1/delete", identity, r#"{"prefix":"tmp/"}"#)?;
    ensure!(deleted.json()["deleted"] == 1, "{} {}", written.text(), deleted.text());
    Ok(())
}

#[test]
fn a_busy_counter_leaves_memory_for_the_answers_of_other_keys() -> Result<()> {
    let options = ServerOptions::new().set("limits.idempotency_bytes", "16KiB");
    let server = options.set("cluster.shards", "1").start()?;
    let mut client = server.client();
    let txn = json!({"ops": [{"op": "get", "key": "absent"}]});
    wait_until("transactions", TIMEOUT, || {
        Ok((post(&mut client, "/v1/txn", "first", &txn.to_string())?.status == 200).then_some(()))
    })?;
    ensure!(!client.get("/v1/cluster")?.text().contains(WARNING));
    fill(&mut client, |_| "visits".into())?;
    // Single writes of other keys are accepted too, but even many keys leave something to transactions and deletes.
    fill(&mut client, |number| format!("other-{number}"))?;
    expect_transactions_and_deletes(&mut client, "beside")?;

    let first = post(&mut client, "/v1/increment/visits", "0", "")?;
    let is_replayed = first.header("ringfort-replayed") == Some("true");
    ensure!(is_replayed && first.json()["value"] == "1", "{}", first.text());

    wait_until("the warning", TIMEOUT, || {
        Ok(client.get("/v1/cluster")?.text().contains(WARNING).then_some(()))
    })?;
    let endpoint = format!("--endpoint=http://127.0.0.1:{}", server.port());
    let doctor = std::process::Command::new(ringfort_testkit::binary::ringfort()?)
        .args(["doctor", &endpoint])
        .output()?;
    let said = String::from_utf8(doctor.stdout)?;
    let (_, rest) = said.split_once(WARNING).with_context(|| said.clone())?;
    ensure!(rest.contains("remedy    use sessions"), "{said}");
    wait_until("the warning in the log", TIMEOUT, || {
        Ok(server.log_text().contains(WARNING).then_some(()))
    })
}
