//! `ringfort backup list` and `verify`.

use std::io::{self, IsTerminal};

use ringfort_backup::{Error, Event, Listed, Place, Target, format_time};
use serde_json::json;

use super::{Display, key_of};
use crate::arguments::backup::{ListArguments, VerifyArguments};
use crate::commands::progress::keys;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, human_size};

pub(super) async fn list(arguments: &ListArguments) -> Result<Exit, Failure> {
    if arguments.target == Place::Standard {
        return Err(Failure::usage(
            "standard input cannot be listed: use `ringfort backup verify -`",
        ));
    }
    let all =
        ringfort_backup::list(&Target::open(&arguments.target, false, arguments.instance_role)?)
            .await?;
    if arguments.output == Format::Json {
        let document = |backup: &Listed| {
            json!({
                "name": backup.name,
                "cluster": backup.cluster,
                "time": backup.first_ms.map(format_time),
                "last_time": backup.last_ms.map(format_time),
                "points": backup.points(),
                "keys": backup.keys,
                "bytes": backup.bytes,
                "complete": backup.first_ms.and(backup.last_ms).is_some() && !backup.lacks_range,
            })
        };
        output::print_json(&json!({ "backups": Vec::from_iter(all.iter().map(document)) }))?;
    } else if all.is_empty() {
        output::say(&format!("{} has no backup", arguments.target));
    } else {
        let mut table =
            output::unbroken_table(["NAME", "CLUSTER", "TIME", "CHANGES UNTIL", "KEYS", "SIZE"]);
        let time = |unix_ms: Option<u64>| unix_ms.map_or("damaged".into(), format_time);
        for backup in &all {
            table.add_row([
                output::escape(backup.name.as_bytes()),
                backup.cluster.as_deref().map_or("-".into(), |id| output::escape(id.as_bytes())),
                time(backup.first_ms),
                if backup.points() > 1 { time(backup.last_ms) } else { "-".into() },
                backup.keys.map_or("-".into(), output::grouped)
                    + if backup.lacks_range { ", lacks a range" } else { "" },
                human_size(backup.bytes),
            ]);
        }
        output::print_table(table)?;
    }
    Ok(Exit::Done)
}

/// Reads all backups, also after one has failed.
pub(super) async fn verify(arguments: &VerifyArguments) -> Result<Exit, Failure> {
    refuse_terminal(&arguments.target)?;
    let target = Target::open(&arguments.target, false, arguments.files.instance_role)?;
    let (key, display) = (key_of(&arguments.files)?, Display::new(arguments.output));
    let all = ringfort_backup::list(&target).await?;
    let (mut documents, mut exit) = (Vec::new(), Exit::Done);
    for backup in &all {
        let verified =
            ringfort_backup::verify(&target, &backup.whole(), key.as_ref(), &|event: Event<'_>| {
                display.show(event);
            })
            .await;
        display.clear();
        let (line, document) = match verified {
            Ok(point) => {
                let (name, time) =
                    (output::escape(point.name.as_bytes()), format_time(point.unix_ms));
                let lacks = point.incomplete.as_deref().map(output::escape);
                let note = lacks.as_ref().map(|prefix| {
                    format!(". It lacks the prefix {prefix}, which was being restored")
                });
                let line = format!(
                    "{name} is sound: {} as of {time}, {}{}",
                    keys(point.keys),
                    human_size(point.bytes),
                    note.unwrap_or_default()
                );
                (
                    line,
                    json!({ "name": point.name, "sound": true, "cluster_id": point.cluster_id, "time": time, "keys": point.keys, "bytes": point.bytes, "lacks_prefix": lacks }),
                )
            }
            Err(error) => {
                let document =
                    json!({ "name": backup.name, "sound": false, "error": error.to_string() });
                let line = error.to_string();
                // Damage counts most.
                exit = if exit == Exit::No { exit } else { Failure::from(error).exit };
                (line, document)
            }
        };
        documents.push(document);
        if arguments.output == Format::Table {
            output::say(&line);
        }
    }
    if all.is_empty() {
        return Err(Error::Damaged(format!("{} has no backup", arguments.target)).into());
    }
    if arguments.output == Format::Json {
        output::print_answer(&json!({ "backups": documents }));
    }
    Ok(exit)
}

pub(super) fn refuse_terminal(source: &Place) -> Result<(), Failure> {
    if *source == Place::Standard && io::stdin().is_terminal() {
        return Err(Failure::usage("standard input is a terminal: redirect it, or name a file"));
    }
    Ok(())
}
