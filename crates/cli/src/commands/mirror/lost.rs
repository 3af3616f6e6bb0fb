//! The file of the writes that an old primary has lost, and a backup for what the lines of that file cannot bring back.

use std::io::{BufWriter, Write};

use bytes::Bytes;
use prost::Message;
use ringfort_backup::Place;
use ringfort_import::kv::Destination;
use ringfort_import::redis::Stored;
use ringfort_mirror::{Clusters, Lost, lost_writes};
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_request::{
    BackupCall, BackupRequest, Change, ChangeKind, Code, Controls, ControlsRead, Refusal,
};
use ringfort_status::text::counted;
use serde_json::{Map, Value, json};

use super::lost_controls::Differences;
use super::site::Site;
use crate::arguments::mirror::RejoinArguments;
use crate::commands::backup;
use crate::exit::Failure;
use crate::output::{self, Format};

/// It gets its name when it is complete and durable.
pub(super) struct File<'a> {
    arguments: &'a RejoinArguments,
    destination: Destination,
    out: BufWriter<std::fs::File>,
}

struct Both<'a>(&'a Site<'a>, &'a Site<'a>);

async fn call(site: &Site<'_>, call: &BackupCall) -> Result<Bytes, Refusal> {
    let answer = site.client.backup_call(call.encode_to_vec().into()).await;
    answer.map_err(|error| {
        Refusal::new(Code::Unavailable, Failure::of_call(&error, Format::Table).into_message())
    })
}

async fn differences(old: &Site<'_>, new: &Site<'_>) -> Result<Differences, Refusal> {
    let read = BackupCall { step: Some(ControlsRead {}.into_step()), ..BackupCall::default() };
    let [old, new] = [call(old, &read).await?, call(new, &read).await?].map(Controls::decode);
    let found = old.ok().zip(new.ok()).and_then(|(old, new)| Differences::of(&old, &new));
    found.ok_or_else(|| Refusal::new(Code::Internal, "the users or the quotas are malformed"))
}

impl Clusters for Both<'_> {
    async fn own(&self, asked: BackupCall) -> Result<Bytes, Refusal> {
        call(self.0, &asked).await
    }

    async fn other(&self, _: &[String], asked: BackupCall) -> Result<Bytes, Refusal> {
        call(self.1, &asked).await
    }
}

impl<'a> File<'a> {
    pub(super) fn open(arguments: &'a RejoinArguments) -> Result<Self, Failure> {
        if arguments.backup == Some(Place::Standard) {
            return Err(Failure::usage("--backup takes a file, a directory or s3://bucket/path"));
        }
        let path = arguments.save_lost.as_path();
        // It may be the only copy of what an earlier event has lost.
        if path.exists() {
            return Err(Failure::usage(format_args!(
                "{} exists: give --save-lost a new name",
                path.display()
            )));
        }
        let (destination, file) = Destination::open(Some(path)).map_err(Failure::usage)?;
        Ok(Self { arguments, destination, out: BufWriter::new(file) })
    }

    /// Returns what it has saved, for people.
    pub(super) async fn save(mut self, old: &Site<'_>, new: &Site<'_>) -> Result<String, Failure> {
        let (mut writes, mut shards, mut needs_backup) = (0_u64, 0_u64, false);
        let save = |lost: Lost| {
            needs_backup |= is_only_in_backup(&lost);
            let Some(line) = line_of(&lost) else { return Ok(()) };
            writes += u64::from(matches!(lost, Lost::Change(_)) && line["op"] != "redis_page");
            shards += u64::from(matches!(lost, Lost::History(_)));
            let written = writeln!(self.out, "{line}");
            written.map_err(|error| {
                Refusal::new(Code::Internal, self.destination.unwritable(error).to_string())
            })
        };
        let failed = |refusal: Refusal| {
            Failure::not_done(format_args!(
                "nothing was deleted; repeat the command: {}",
                refusal.detail
            ))
        };
        lost_writes(&Both(old, new), save).await.map_err(failed)?;
        let Differences { names, is_overwritten } = differences(old, new).await.map_err(failed)?;
        if !names.is_empty() {
            output::say(&format!(
                "warning: the two clusters differ in {}. Either cluster may have the newer state. If you made a change or a removal here shortly before the promotion or after it, repeat that on the new primary",
                names.join(", ")
            ));
        }
        self.out.flush().map_err(|error| Failure::not_done(self.destination.unwritable(error)))?;
        // The file gets its name last, so that the command can be repeated as it is if the backup fails.
        if (needs_backup || is_overwritten) && !self.arguments.no_backup {
            output::say(&back_up(self.arguments).await?);
        }
        self.destination.finish(self.out.get_ref()).map_err(Failure::not_done)?;
        let path = self.arguments.save_lost.display();
        if shards == 0 {
            return Ok(format!("saved {} to {path}", counted(writes, "lost write")));
        }
        let others = if writes == 0 { "" } else { ", and the lost writes of the other shards" };
        Ok(format!(
            "saved all keys and messages of {}{others} to {path}. Keep the file: a shard with no history cannot identify its lost writes, so you have to compare its keys and messages with the new primary",
            counted(shards, "shard")
        ))
    }
}

/// Backs up the fenced old primary, and says how to use the backup.
async fn back_up(arguments: &RejoinArguments) -> Result<String, Failure> {
    let RejoinArguments { save_lost, backup, files, allow_unencrypted, change, .. } = arguments;
    let place = backup.clone().unwrap_or_else(|| {
        let mut name = save_lost.clone().into_os_string();
        name.push(".rfb");
        Place::Local(name.into())
    });
    let made = backup::make_one(&place, files, *allow_unencrypted, &change.connection).await;
    let made = made.map_err(|failure| {
        Failure::not_done(format_args!(
            "nothing was deleted, because only a backup can bring back {ONLY_IN_BACKUP}, and the backup has failed: {}. Correct the cause, name another place with --backup, or give up that data with --no-backup",
            failure.into_message()
        ))
    })?;
    let location = made.location;
    // The file of the lost writes would replace the backup. Comparing the two names would miss other spellings and links.
    if save_lost.exists() {
        return Err(Failure::usage(format_args!(
            "nothing was deleted, because the backup {location} has the name in --save-lost: repeat the command with two different new names"
        )));
    }
    let key = if made.key_id.is_some() { " --key-file FILE" } else { "" };
    Ok(format!(
        "backed up this cluster to {location}, which has {ONLY_IN_BACKUP}. To read them, run `ringfort backup restore {location} --prefix PREFIX --into UNUSED{key}` on the new primary. Add --with-expired for keys that have expired by then. To read the users and quotas, restore with --with-users into a separate cluster, because on the new primary that would undo revocations"
    ))
}

const ONLY_IN_BACKUP: &str = "the lost Redis collections, states of job queues, users and quotas";

/// Whether no line can bring this back: a Redis collection, which is stored in a binary form, or the state of a stream besides its messages.
fn is_only_in_backup(lost: &Lost) -> bool {
    let (Lost::Change(change) | Lost::Item(change)) = lost else { return false };
    let Change { key, value, .. } = change;
    match change.kind() {
        ChangeKind::Put => {
            keys::is_name(key) && CollectionHead::decode(value).is_some()
                || Stored::of(key, value) == Stored::Page && !keys::is_timer(key)
        }
        ChangeKind::Appended | ChangeKind::Stream | ChangeKind::StreamDeleted => false,
        kind => kind.is_of_stream(),
    }
}

/// `None`: it is the progress of consumers, the cache of Redis scripts, or what follows from other lines.
fn line_of(lost: &Lost) -> Option<Value> {
    let (op, change) = match lost {
        // Only the delay of an append has an empty state.
        Lost::Item(delay) | Lost::Change(delay)
            if delay.kind() == ChangeKind::Parked && delay.value.is_empty() =>
        {
            ("delay", delay)
        }
        Lost::Item(script) | Lost::Change(script)
            if matches!(
                keys::split(&script.key),
                Some((_, [keys::INTERNAL, keys::SCRIPTS, ..]))
            ) =>
        {
            return None;
        }
        Lost::Item(internal) | Lost::Change(internal)
            if keys::is_timer(&internal.key) || keys::is_revocation(&internal.key) =>
        {
            return None;
        }
        Lost::History(shard) => return Some(json!({ "op": "history_gone", "shard": shard })),
        Lost::Item(item) if item.kind() == ChangeKind::Put => ("key", item),
        Lost::Item(item) if item.kind() == ChangeKind::Appended => ("message", item),
        Lost::Item(_) => return None,
        Lost::Change(change) => match change.kind() {
            ChangeKind::Put => ("put", change),
            ChangeKind::Delete if keys::page_of(&change.key).is_some() => return None,
            ChangeKind::Delete => ("delete", change),
            ChangeKind::Appended => ("append", change),
            ChangeKind::StreamDeleted => ("delete_stream", change),
            _ => return None,
        },
    };
    let Change { key, value, version, txn, due_ms, .. } = change;
    // A script that applies each `put` again would damage the collections of the new primary.
    let op = match (change.kind(), Stored::of(key, value)) {
        (ChangeKind::Put, Stored::Owner) => "redis_collection",
        (ChangeKind::Put, Stored::Page) => "redis_page",
        _ => op,
    };
    let mut line = Map::from_iter([("op".into(), json!(op))]);
    output::put_bytes(&mut line, "key", key);
    if matches!(change.kind(), ChangeKind::Put | ChangeKind::Appended) {
        output::put_bytes(&mut line, "value", value);
    }
    let number = if change.kind().is_of_stream() { "id" } else { "version" };
    line.extend((*version > 0).then(|| (number.into(), json!(version))));
    line.extend(due_ms.filter(|_| op != "delay").map(|_| ("expires".into(), json!(true))));
    line.extend((!txn.is_empty()).then(|| ("txn".into(), json!(txn))));
    Some(line.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_a_job_queue_needs_a_backup_and_a_plain_write_does_not() {
        use ChangeKind::{Appended, Delete, Group, Parked, Put, QueueGroup, Retention, Stream};
        let needs = |kind: ChangeKind| {
            let change = Change { kind: kind.into(), key: "k".into(), ..Change::default() };
            is_only_in_backup(&Lost::Change(change))
        };
        assert_eq!([Put, Delete, Appended, Stream].map(needs), [false; 4]);
        assert_eq!([Group, QueueGroup, Parked, Retention].map(needs), [true; 4]);
    }

    #[test]
    fn a_cached_script_and_the_token_of_a_revocation_are_no_lost_writes() {
        for (key, is_saved) in
            [("{redis0}~se0e1f9", false), ("{redis-functions}~r", false), ("{redis0}/~s", true)]
        {
            let put = Change { kind: ChangeKind::Put.into(), key: key.into(), ..Change::default() };
            assert_eq!(line_of(&Lost::Change(put)).is_some(), is_saved, "{key}");
        }
    }
}
