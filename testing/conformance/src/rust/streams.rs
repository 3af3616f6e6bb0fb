//! The commands for streams that end with their answer.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, anyhow};
use ringfort_client::{
    GroupMessage, GroupOptions, GroupStart, MessageStream, Retention, Store, Trim,
};
use serde_json::{Value, json};

use super::wire::{Answer, base64, bytes, duration, list};

pub(super) async fn run(store: &Store, name: &str, command: &Value) -> Answer {
    let stream = store.stream(bytes(&command["stream"]))?;
    let number = |name: &str| command[name].as_u64().unwrap_or(0);
    let limit = u32::try_from(number("limit")).context("limit")?;
    let group = command["group"].as_str().unwrap_or("");
    let lease = duration(&command["lease_ms"]).unwrap_or_default();
    let receipts: Vec<_> = list(&command["receipts"]).filter_map(Value::as_str).collect();
    let ids: Vec<_> = list(&command["ids"]).filter_map(Value::as_u64).collect();
    Ok(match name {
        "read" => {
            let wait = duration(&command["wait_ms"]).unwrap_or_default();
            let after = number("after");
            let read = match command["generation"].as_u64() {
                Some(generation) => stream.read_generation(generation, after, limit, wait).await?,
                None => stream.read(after, limit, wait).await?,
            };
            read.items.iter().map(|it| json!({"id": it.id, "value": base64(&it.value)})).collect()
        }
        "info" => json!(stream.info().await?),
        "set_retention" => {
            let retain =
                if command["retain"] == "all" { Retention::All } else { Retention::Unacknowledged };
            stream.set_retention(retain).await?;
            Value::Null
        }
        "trim" => {
            let trim = command["before"].as_u64().map_or(Trim::Keep(number("keep")), Trim::Before);
            stream.trim(trim).await?.trimmed.into()
        }
        "configure_group" => json!(stream.configure_group(group, group_options(command)).await?),
        "claim" => {
            let items = stream.claim(group, limit, lease, Duration::ZERO).await?.items.into_iter();
            items
                .map(|it| json!({"id": it.message.id, "value": base64(it.message.value), "deliveries": it.deliveries, "receipt": it.receipt}))
                .collect()
        }
        "ack" => stream.ack(group, &receipts).await?.into(),
        "extend" => stream.extend(group, &receipts, lease).await?.into(),
        "release" => {
            let delay = duration(&command["delay_ms"]);
            match command["error"].as_str() {
                Some(error) => {
                    stream.release_with_error(group, &receipts, delay, error).await?.into()
                }
                None => stream.release(group, &receipts, delay).await?.into(),
            }
        }
        "pending" | "dead" | "waiting" | "delayed" | "backlog" => {
            messages(&stream, group, name, command["details"] == true).await?
        }
        "retry_all" => stream.retry_all(group).await?.into(),
        "discard_all" => stream.discard_all(group).await?.into(),
        "retry" => stream.retry(group, &ids).await?.into(),
        "discard" => stream.discard(group, &ids).await?.into(),
        _ => return Err(anyhow!("no such command").into()),
    })
}

fn group_options(command: &Value) -> GroupOptions {
    let start = match command["start"].as_u64() {
        Some(id) => GroupStart::Id(id),
        None if command["start"] == "end" => GroupStart::End,
        None => GroupStart::Beginning,
    };
    let options = GroupOptions::default().start(start);
    let options = duration(&command["backoff_ms"]).into_iter().fold(options, GroupOptions::backoff);
    let options = command["jitter"].as_bool().into_iter().fold(options, GroupOptions::jitter);
    if command["max_deliveries"] == "none" {
        return options.no_limit();
    }
    let limit = command["max_deliveries"].as_u64().and_then(|limit| limit.try_into().ok());
    limit.into_iter().fold(options, GroupOptions::max_deliveries)
}

async fn messages(
    stream: &MessageStream<'_>,
    group: &str,
    state: &str,
    has_details: bool,
) -> Answer {
    let (mut all, mut cursor) = (Vec::new(), None);
    loop {
        let page = match state {
            "dead" => stream.dead(group, 1000, cursor.as_deref()).await?,
            "waiting" => stream.waiting(group, 1000, cursor.as_deref()).await?,
            "delayed" => stream.delayed(group, 1000, cursor.as_deref()).await?,
            "backlog" => stream.backlog(group, 1000, cursor.as_deref()).await?,
            _ => stream.pending(group, 1000, cursor.as_deref()).await?,
        };
        all.extend(page.items.iter().map(|it| item(it, state, has_details)));
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(all.into());
        }
    }
}

fn item(message: &GroupMessage, state: &str, has_details: bool) -> Value {
    let mut item = json!({"id": message.id, "deliveries": message.deliveries});
    if has_details && matches!(state, "dead" | "waiting") {
        let time = message.failed_at.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        item["error"] = json!(message.error);
        item["failed_at_ms"] = json!(time.map(|time| time.as_millis()));
    }
    if has_details && matches!(state, "waiting" | "delayed") {
        item["delay_ms"] = json!(message.delay_ms);
    }
    item
}
