//! `ringfort backup create`.

use std::cell::Cell;

use ringfort_backup::{Backup, Continuous, Event, Made, Place, Retention, Target, format_time};
use serde_json::json;

use super::{Display, Remote, key_of, unless_stopped};
use crate::arguments::backup::CreateArguments;
use crate::commands::progress::keys;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, human_size};

pub(super) async fn run(arguments: &CreateArguments) -> Result<Exit, Failure> {
    let CreateArguments { target: place, continuous, keep, transfer, connection, .. } = arguments;
    if *place == Place::Standard && output::is_terminal() {
        return Err(Failure::usage(
            "a backup is not text: redirect standard output, or name a file",
        ));
    }
    let target = Target::open(place, *continuous || keep.is_some(), transfer.files.instance_role)?
        .retrying_for(transfer.retries.retry_for);
    let (key, cluster) = (key_of(&transfer.files)?, Remote::of(connection)?);
    let (display, has_backup) = (Display::new(connection.output), Cell::new(false));
    let observer = |event: Event<'_>| {
        let made = if let Event::Made(made) = event { Some(made) } else { None };
        display.show(event);
        if let Some(made) = made {
            has_backup.set(true);
            announce(made, connection.output, place);
            made.retention_error.iter().for_each(|error| {
                output::say(&format!("warning: older backups are not deleted: {error}"));
            });
        }
    };
    let backup = Backup {
        cluster: &cluster,
        target: &target,
        key: key.as_ref(),
        rate: transfer.rate,
        keep: keep.map(|count| Retention {
            count: count.into(),
            every: continuous.then_some(arguments.full_every),
        }),
        patience: transfer.retries.retry_for,
        observer: &observer,
    };
    let intervals =
        Continuous { point_every: arguments.point_every, full_every: arguments.full_every };
    let work = async {
        match continuous {
            true => ringfort_backup::continuously(backup, intervals).await.map(|_| None),
            false => ringfort_backup::create(backup).await.map(|made| made.retention_error),
        }
    };
    let ended = unless_stopped(work).await?;
    display.clear();
    target.settle().await;
    match ended.transpose()? {
        None if !has_backup.get() => {
            Err(Failure::not_done("stopped before the backup was complete"))
        }
        Some(Some(_)) => Ok(Exit::NotDone),
        _ => Ok(Exit::Done),
    }
}

/// The document goes to standard error if the backup has standard output.
fn announce(made: &Made, format: Format, place: &Place) {
    let Made { name, location, unix_ms, keys: count, bytes, .. } = made;
    let document = json!({ "name": name, "location": location, "time": format_time(*unix_ms), "keys": count, "bytes": bytes });
    match (format, place) {
        (Format::Json, Place::Standard) => output::say(&document.to_string()),
        (Format::Json, _) => output::print_answer(&document),
        (Format::Table, _) => {
            output::say(&format!(
                "backed up {} as of {} to {location} ({})",
                keys(*count),
                format_time(*unix_ms),
                human_size(*bytes)
            ));
        }
    }
}
