//! `ringfort kv watch`, `ringfort subscribe` and `ringfort publish`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::{Duration, Instant};

use ringfort_client::{Change, Event, WatchOptions};
use serde_json::{Map, json};

use super::operation;
use crate::arguments::messages::{Following, PublishArguments, SubscribeArguments, WatchArguments};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

/// Longer than the time between two lines of progress.
const SILENCE: Duration = Duration::from_secs(6);
/// Progress is printed only after this long without a line. So a command that finds its changes at once prints nothing else.
const QUIET: Duration = Duration::from_secs(1);

pub(super) async fn publish(
    PublishArguments { channel, value, connection }: PublishArguments,
) -> Result<Exit, Failure> {
    let (channel, value, identity) =
        (operation::key(channel)?, operation::value(value)?, operation::identity()?);
    let version = connection
        .ask(async |client| client.publish(&channel, value.clone(), identity.as_deref()).await)
        .await?;
    Ok(operation::say_version(version, connection.output))
}

pub(super) async fn keys(
    WatchArguments { name, keys_only, following }: WatchArguments,
) -> Result<Exit, Failure> {
    let options = name
        .map(operation::key)
        .transpose()?
        .map_or_else(|| WatchOptions::prefix(prefix(&following)), |key| WatchOptions::key(&key));
    follow(if keys_only { options.keys_only() } else { options }, &following, keys_only).await
}

pub(super) async fn subscribe(
    SubscribeArguments { name, following }: SubscribeArguments,
) -> Result<Exit, Failure> {
    let options = name.map(operation::key).transpose()?.map_or_else(
        || WatchOptions::channels(prefix(&following)),
        |name| WatchOptions::channel(&name),
    );
    follow(options, &following, false).await
}

fn prefix(following: &Following) -> Vec<u8> {
    following.prefix.clone().or_else(|| following.redis.clone()).map_or_default(OsString::into_vec)
}

async fn follow(
    options: WatchOptions,
    Following { from, count, connection, .. }: &Following,
    keys_only: bool,
) -> Result<Exit, Failure> {
    let (client, options, format) = (connection.client()?, options.after(from), connection.output);
    let mut watch = connection.call(&client, async || client.watch(options.clone()).await).await?;
    let mut left = count.unwrap_or(u64::MAX);
    let (mut printed_token, mut printed_at) = (from.clone(), Instant::now());
    while left > 0 {
        let event = match tokio::time::timeout(SILENCE, watch.next()).await {
            Ok(event) => event,
            Err(_) => {
                output::say("ringfort: the watch has no answer from a server; trying again");
                watch.next().await
            }
        };
        let (kind, change) = match event.map_err(|error| Failure::of_call(&error, format))? {
            Event::Put(change) => ("put", Some(change)),
            Event::Delete(change) => ("delete", Some(change)),
            Event::Expire(change) => ("expire", Some(change)),
            Event::Message(change) => ("message", Some(change)),
            Event::Current => ("current", None),
            Event::Reset => ("reset", None),
            Event::Progress(behind)
                if format == Format::Json
                    && watch.token() != printed_token
                    && printed_at.elapsed() >= QUIET =>
            {
                watch.token().clone_into(&mut printed_token);
                let behind_ms = u64::try_from(behind.as_millis()).unwrap_or(u64::MAX);
                output::print_json(
                    &json!({ "type": "progress", "behind_ms": behind_ms, "token": printed_token }),
                )?;
                continue;
            }
            _ => continue,
        };
        left -= u64::from(change.is_some());
        let line =
            Line { kind, change, has_value: !keys_only && matches!(kind, "put" | "message") };
        match format {
            Format::Table => output::print_line(&line.text())?,
            Format::Json => output::print_json(&line.document(watch.token()))?,
        }
        watch.token().clone_into(&mut printed_token);
        printed_at = Instant::now();
    }
    Ok(Exit::Done)
}

struct Line {
    kind: &'static str,
    change: Option<Change>,
    has_value: bool,
}

impl Line {
    fn text(self) -> String {
        let Some(Change { key, value, version, .. }) = self.change else {
            return self.kind.to_owned();
        };
        let value =
            if self.has_value { format!("\t{}", output::escape(&value)) } else { String::new() };
        format!("{}\t{}\t{version}{value}", self.kind, output::escape(key.as_bytes()))
    }

    fn document(self, token: &str) -> serde_json::Value {
        let mut members = Map::from_iter([("type".to_owned(), self.kind.into())]);
        if let Some(Change { key, value, version, ttl_ms, txn, .. }) = self.change {
            output::put_bytes(
                &mut members,
                if self.kind == "message" { "channel" } else { "key" },
                key.as_bytes(),
            );
            if self.has_value {
                output::put_bytes(&mut members, "value", &value);
            }
            members.insert("version".into(), version.0.into());
            members.extend(ttl_ms.map(|ms| ("ttl_ms".to_owned(), ms.into())));
            members.extend(txn.map(|txn| ("txn".to_owned(), txn.into())));
        }
        members.insert("token".into(), token.into());
        members.into()
    }
}
