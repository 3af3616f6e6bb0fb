//! `ringfort kv del` for a range of keys.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use ringfort_client::{Client, Error, Failure as ClientFailure, RangeDelete};
use ringfort_types::Code;
use serde_json::json;

use super::confirm::{Decision, confirm};
use super::operation::identity;
use super::progress::{self, Progress};
use crate::arguments::{Connection, DelArguments};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(super) async fn run(arguments: &DelArguments) -> Result<Exit, Failure> {
    let (range, described) = range_of(arguments)?;
    let (change, connection) = (&arguments.change, &arguments.change.connection);
    let (client, mut total) = (connection.client()?, None);
    if change.dry_run || (!change.yes && io::stdin().is_terminal()) {
        let counting = range.clone().dry_run();
        total = match connection
            .call_raw(&client, async || client.delete_range(&counting).await)
            .await
        {
            Ok(count) => Some(count),
            // The count needs `read`, but the delete does not.
            Err(error) if !change.dry_run && error.code() == Some(Code::PermissionDenied) => None,
            Err(error) => return Err(failure_of(&error, connection.output)),
        };
    }
    let what = format!("delete {}{described}", total.map_or("all keys".into(), progress::keys));
    if change.dry_run {
        match connection.output {
            Format::Table => output::say(&format!("would {what}; nothing was changed")),
            Format::Json => output::print_answer(&json!({ "deleted": total, "dry_run": true })),
        }
        return Ok(Exit::Done);
    }
    if let Decision::Stop(exit) = confirm(&what, change)? {
        return Ok(exit);
    }
    let deleted = delete(connection, &client, &range, total).await?;
    match connection.output {
        Format::Table => output::say(&format!("deleted {}", progress::keys(deleted))),
        Format::Json => output::print_answer(&json!({ "deleted": deleted })),
    }
    Ok(Exit::Done)
}

/// The range, and the words for it. An empty bound is usually a variable that is not set.
fn range_of(arguments: &DelArguments) -> Result<(RangeDelete, String), Failure> {
    let mut described = String::new();
    let mut bound = |given: &Option<OsString>, flag, words| match given
        .as_ref()
        .map(|it| it.as_bytes())
    {
        None => Ok(None),
        Some([]) => Err(Failure::usage(format_args!("{flag} is empty; --all deletes all keys"))),
        Some(bytes) => {
            described.extend([words, "\"", &output::escape(bytes), "\""]);
            Ok(Some(Bytes::copy_from_slice(bytes)))
        }
    };
    let prefix = bound(&arguments.prefix, "--prefix", " with the prefix ")?;
    let prefix = prefix.or(bound(&arguments.redis, "--redis", " with the prefix ")?);
    let start = bound(&arguments.start, "--start", " from ")?;
    let end = bound(&arguments.end, "--end", " before ")?;
    let range = match arguments.all {
        true => RangeDelete::all(),
        false => prefix.map_or_default(RangeDelete::prefix),
    };
    let range = start.into_iter().fold(range, RangeDelete::start);
    Ok((end.into_iter().fold(range, RangeDelete::end), described))
}

async fn delete(
    connection: &Connection,
    client: &Client,
    range: &RangeDelete,
    total: Option<u64>,
) -> Result<u64, Failure> {
    let bar = Progress::new(connection.output).keys("deleting", total);
    let (mut sum, mut cursor) = (0_u64, None);
    loop {
        let identity = identity()?;
        let part = async || client.delete_part(range, cursor.as_deref(), identity.as_deref()).await;
        let part = connection.call_raw(client, part).await.map_err(|mut error| {
            if sum > 0 {
                error.outcome = Some(ringfort_types::Outcome::Unknown);
            }
            let failure = failure_of(&error, connection.output);
            if sum > 0 && connection.output == Format::Table {
                bar.finish_and_clear();
                let deleted = progress::keys(sum);
                output::say(&format!(
                    "deleted at least {deleted}; repeat the command for the rest"
                ));
            }
            failure
        })?;
        (sum, cursor) = (sum.saturating_add(part.deleted), part.next_cursor);
        bar.set_position(sum);
        if cursor.is_none() {
            return Ok(sum);
        }
    }
}

/// Each request asks every shard, so thousands of shards can take longer than the default timeout.
fn failure_of(error: &Error, format: Format) -> Failure {
    let failure = Failure::of_call(error, format);
    let is_unanswered = matches!(error.failure, ClientFailure::TimedOut { sent: true, .. });
    match is_unanswered || error.code() == Some(Code::Timeout) {
        true => failure.with_advice("Repeat the command with a longer --timeout, up to 60s."),
        false => failure,
    }
}
