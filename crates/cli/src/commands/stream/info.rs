//! `ringfort stream list`, and the texts about the state of a stream.

use std::ffi::OsStr;
use std::time::Duration;

use ringfort_client::{GroupInfo, ListedStream, Retention, StreamInfo};
use ringfort_types::format_duration;
use serde_json::json;

use crate::arguments::Connection;
use crate::arguments::messages::DEFAULT_GROUP;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, grouped};

/// Prints a table, or one JSON object for each stream.
pub(super) async fn list(connection: &Connection, prefix: &OsStr) -> Result<Exit, Failure> {
    let head = ["NAME", "MESSAGES", "SIZE", "GROUPS", "BACKLOG", "PENDING", "WAITING", "DEAD"];
    let (client, mut table) = (connection.client()?, output::unbroken_table(head));
    let mut cursor: Option<String> = None;
    loop {
        let next = async || client.list_streams(prefix.as_encoded_bytes(), cursor.as_deref()).await;
        let page = connection.call(&client, next).await?;
        for ListedStream { name, info, .. } in &page.streams {
            if connection.output == Format::Table {
                table.add_row(row(name, info));
                continue;
            }
            let mut document = json!(info);
            if let Some(members) = document.as_object_mut() {
                output::put_bytes(members, "name", name);
            }
            output::print_json(&document)?;
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    if connection.output == Format::Table {
        output::print_searchable_table(table)?;
    }
    Ok(Exit::Done)
}

fn row(name: &[u8], info: &StreamInfo) -> [String; 8] {
    let total = |count: fn(&GroupInfo) -> u64| grouped(info.groups.iter().map(count).sum::<u64>());
    [
        output::escape(name),
        grouped(info.messages),
        output::human_size(info.bytes),
        info.groups.len().to_string(),
        total(|group| group.backlog),
        total(|group| group.pending),
        total(|group| group.waiting),
        total(|group| group.dead),
    ]
}

/// Leaves out the settings that have their default, and the rarer counts that are 0.
pub(super) fn describe(info: &StreamInfo) -> String {
    let (messages, size) = (grouped(info.messages), output::human_size(info.bytes));
    let mut lines = vec![format!(
        "messages: {messages} ({size}), first id {}, last id {}{}",
        info.first_id,
        info.last_id,
        count(info.delayed, "delayed")
    )];
    if info.retain == Retention::Unacknowledged {
        lines.push("retention: until every group has finished a message".into());
    }
    lines.extend(info.groups.iter().flat_map(describe_group));
    lines.join("\n")
}

/// The quoted names of a stream's groups, if it has groups and `group` is not among them.
pub(super) fn other_groups(info: &StreamInfo, group: &str) -> Option<String> {
    let names = Vec::from_iter(info.groups.iter().map(|other| format!("{:?}", other.name)));
    let is_known = info.groups.iter().any(|other| other.name == group);
    (!is_known && !names.is_empty()).then(|| names.join(", "))
}

/// Refuses a command without `--group` that would create the default group beside other groups.
pub(super) fn check_default_group(info: Option<&StreamInfo>) -> Result<(), Failure> {
    let Some(others) = info.and_then(|info| other_groups(info, DEFAULT_GROUP)) else {
        return Ok(());
    };
    Err(Failure::usage(format_args!(
        "the stream has no group {DEFAULT_GROUP:?}, and a further group would get every message again; use --group with one of: {others}, \
         or write --group {DEFAULT_GROUP} to create that group"
    )))
}

/// Warns if a consumer creates its group beside other groups, because a mistyped `--group` runs every job twice.
pub(super) fn warn_of_further_group(info: &StreamInfo, new: &str) {
    let Some(others) = other_groups(info, new) else { return };
    let retention = match info.retain {
        Retention::Unacknowledged => ", and a message stays until every group has finished it",
        _ => "",
    };
    output::say(&format!(
        "ringfort: this command creates the further group {new:?} beside {others}. Each group gets every message{retention}. \
         If you meant an existing group, remove the new group with `ringfort stream delete NAME --group {new:?}`."
    ));
}

fn describe_group(group: &GroupInfo) -> Vec<String> {
    let mut lines = vec![format!(
        "group {}: {} pending, {} not claimed{}{}{}{}",
        output::escape(group.name.as_bytes()),
        grouped(group.pending),
        grouped(group.backlog),
        if group.delayed > 0 {
            format!(" ({} delayed)", grouped(group.delayed))
        } else {
            String::new()
        },
        count(group.waiting, "waiting"),
        count(group.dead, "dead"),
        count(group.missed, "missed"),
    )];
    if group.max_deliveries.is_some() || group.backoff_ms > 0 || group.jitter {
        let settings = describe_settings(group.max_deliveries, group.backoff_ms);
        lines.push(format!("  {settings}{}", if group.jitter { " with jitter" } else { "" }));
    }
    if group.oldest_waiting_ms >= 1000 {
        let waited = output::span(group.oldest_waiting_ms);
        lines.push(format!("  the oldest message has waited {waited} for a consumer"));
    }
    lines
}

pub(super) fn describe_settings(max_deliveries: Option<u64>, backoff_ms: u64) -> String {
    let limit = max_deliveries.map_or("no limit".into(), |limit| limit.to_string());
    let backoff = format_duration(Duration::from_millis(backoff_ms));
    format!("max deliveries: {limit}, backoff: {backoff}")
}

fn count(number: u64, what: &str) -> String {
    if number == 0 { String::new() } else { format!(", {} {what}", grouped(number)) }
}
