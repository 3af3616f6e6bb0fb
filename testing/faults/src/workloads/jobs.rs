//! A stream with one producer, whose messages are their ids, and the consumers of one group.

use anyhow::{Context, Result, ensure};
use ringfort_check::{Ack, Delivery};
use serde_json::json;

use crate::caller::Caller;

const LEASE_MS: u64 = 1000;

pub(crate) fn stream(prefix: &str) -> String {
    format!("/v1/streams/{}jobs", prefix.replace('/', "%2F"))
}

/// Appends the next message, however many attempts that takes.
pub(crate) fn produce(caller: &mut Caller, prefix: &str, last_id: &mut u64) -> Result<()> {
    *last_id += 1;
    let (body, identity) = (last_id.to_string(), format!("{prefix}job/{last_id}"));
    let answer = caller.insist(|caller| caller.post(&stream(prefix), &body, Some(&identity)))?;
    ensure!(answer["id"] == *last_id, "message {last_id} has got {answer}");
    Ok(())
}

/// Claims messages, and mostly acknowledges them.
pub(crate) fn consume(
    caller: &mut Caller,
    prefix: &str,
    deliveries: &mut Vec<Delivery>,
) -> Result<()> {
    let (group, asked_us) = (format!("{}/groups/workers", stream(prefix)), caller.now_us());
    let claim = format!("{group}/claim?limit=20&lease={LEASE_MS}ms&wait=200ms");
    let Ok(answer) = caller.post(&claim, "", None)? else { return Ok(()) };
    let (answer, returned_us) = (answer.json(), caller.now_us());
    let items = answer["items"].as_array().with_context(|| format!("a claim has got {answer}"))?;
    let receipts = json!({"receipts": Vec::from_iter(items.iter().map(|item| &item["receipt"]))});
    let acknowledged = match !items.is_empty() && caller.random.percent(95) {
        true => Some(
            caller
                .post(&format!("{group}/ack"), &receipts.to_string(), None)?
                .unwrap_or_default()
                .json(),
        ),
        false => None,
    };
    for (position, item) in items.iter().enumerate() {
        let (id, number) = item["id"].as_u64().zip(item["deliveries"].as_u64()).context("no id")?;
        ensure!(item["value"] == id.to_string().as_str(), "a consumer has got {item}");
        let ack = match &acknowledged {
            Some(answer) if answer["results"][position]["status"] == 200 => Ack::Accepted,
            Some(_) => Ack::Sent,
            None => Ack::None,
        };
        deliveries.push(Delivery {
            id,
            number,
            leased_until_us: asked_us + LEASE_MS * 1000,
            returned_us,
            ack,
        });
    }
    Ok(())
}

/// Whether the group has finished all messages.
pub(crate) fn are_done(caller: &mut Caller, prefix: &str) -> Result<bool> {
    let info = caller.insist(|caller| caller.get(&format!("{}/info", stream(prefix))))?;
    Ok(info["groups"][0]["backlog"] == 0 && info["groups"][0]["pending"] == 0)
}
