//! `ringfort backup create`.

use std::cell::{Cell, RefCell};
use std::path::Path;

use ringfort_backup::schedule::{RETRY_TIMEOUT, STALL_TIME};
use ringfort_backup::{
    Activity, Backup, Continuous, EncryptionKey, Error, Event, Made, Manual, Place, Retention,
    Target, announced, check_exclusions, format_time,
};
use serde_json::json;

use super::display::Display;
use super::reading::{lacks_document, prefixes};
use super::remote::Remote;
use super::signals::{stop_signal, unless_stopped};
use super::watchdog::Watchdog;
use crate::arguments::backup::{CreateArguments, FileArguments};
use crate::commands::progress::keys;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, human_size};

const UNFINISHED: &str = "stopped before the backup was complete";

pub(super) async fn run(arguments: &CreateArguments) -> Result<Exit, Failure> {
    let CreateArguments { target: place, continuous, keep, transfer, connection, .. } = arguments;
    if *place == Place::Standard && output::is_terminal() {
        return Err(Failure::usage(
            "a backup is not text: redirect standard output, or name a file",
        ));
    }
    let (target, watchdog) = open_target(arguments)?;
    let (key_file, cluster) = (KeyFile::read(&transfer.files)?, Remote::of(connection)?);
    let words = &[&arguments.exclude[..], &arguments.exclude_redis].concat();
    let retry_for = transfer.retries.retry_for;
    check_exclusions(&cluster, words, arguments.partial, retry_for).await?;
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
    let key = || Ok(key_file.current(&display));
    let backup = Backup {
        host: &cluster,
        target: &target,
        key: &key,
        allows_unencrypted: arguments.allow_unencrypted,
        excluded: words,
        rate: transfer.rate,
        keep: keep.map(|count| Retention {
            count: count.into(),
            every: continuous.then_some(arguments.full_every),
        }),
        retry_timeout: retry_for,
        observer: &observer,
    };
    let manual = Manual {
        host: &cluster,
        target: &place.to_string(),
        is_continuous: *continuous,
        problem: &|| watchdog.problem(),
        unreported: &|error| {
            observer(Event::Warning(format!(
                "the cluster's status may not show the state of this backup: {error}"
            )));
        },
    };
    let ended = match continuous {
        true => run_continuously(arguments, backup, manual, &has_backup).await,
        false => run_once(arguments, backup, manual).await,
    };
    display.clear();
    target.settle().await;
    let (exit, last_ms) = ended?;
    if let Some(unix_ms) = last_ms {
        output::say(&format!("stopped; the last restore point is {}", format_time(unix_ms)));
    }
    Ok(exit)
}

fn open_target(arguments: &CreateArguments) -> Result<(Target, Watchdog), Failure> {
    let CreateArguments { target: place, continuous, keep, transfer, .. } = arguments;
    let (activity, retry_for) = (Activity::default(), transfer.retries.retry_for);
    // Requests to S3 have their own time limits, and the reader of standard output may pause for as long as it likes.
    let limit = STALL_TIME.saturating_add(retry_for.saturating_sub(RETRY_TIMEOUT));
    let watchdog =
        Watchdog::start(activity.clone(), matches!(place, Place::Local(_)).then_some(limit))?;
    let _wait = activity.wait(place.to_string());
    let target = Target::open(place, *continuous || keep.is_some(), transfer.files.instance_role)?;
    Ok((target.retrying_for(retry_for).watched_by(&activity), watchdog))
}

/// Returns the exit code, and the label of the last restore point.
async fn run_continuously(
    arguments: &CreateArguments,
    backup: Backup<'_>,
    manual: Manual<'_>,
    has_backup: &Cell<bool>,
) -> Result<(Exit, Option<u64>), Failure> {
    let &CreateArguments { point_every, full_every, .. } = arguments;
    let intervals = Continuous { point_every, full_every, full_start_ms: None };
    match announced(
        manual,
        Box::pin(ringfort_backup::continuously(backup, intervals, stop_signal()?)),
    )
    .await?
    {
        Some(unix_ms) => Ok((Exit::Done, Some(unix_ms))),
        None if has_backup.get() => Err(Failure::not_done(
            "stopped without a last restore point, so the newest changes may be missing. `ringfort backup list` shows the time of the newest restore point",
        )),
        None => Err(Failure::not_done(UNFINISHED)),
    }
}

async fn run_once(
    arguments: &CreateArguments,
    backup: Backup<'_>,
    manual: Manual<'_>,
) -> Result<(Exit, Option<u64>), Failure> {
    let making = async {
        match arguments.partial {
            true => ringfort_backup::create_partial(backup).await,
            false => ringfort_backup::create(backup).await,
        }
    };
    let ended = announced(manual, Box::pin(async { Ok(unless_stopped(making).await) })).await??;
    let made = ended.ok_or_else(|| Failure::not_done(UNFINISHED))??;
    if made.lacks_prefix.is_some() && !arguments.partial {
        return Err(Failure::not_done(
            "the backup is stored, but lacks a range that a restore has closed. Make another backup after the restore, or add --partial to accept such a backup",
        ));
    }
    Ok((made.retention_error.map_or(Exit::Done, |_| Exit::NotDone), None))
}

pub(super) fn key_of(files: &FileArguments) -> Result<Option<EncryptionKey>, Error> {
    files.key_file.as_deref().map(EncryptionKey::read).transpose()
}

/// The key in `--key-file`, which may be replaced while a continuous backup runs.
struct KeyFile<'a> {
    /// `None`: there is no file that can be read again. A pipe gives its key only once.
    path: Option<&'a Path>,
    key: RefCell<Option<EncryptionKey>>,
    /// The last read has failed, and was reported.
    is_unreadable: Cell<bool>,
}

impl<'a> KeyFile<'a> {
    fn read(files: &'a FileArguments) -> Result<Self, Error> {
        let path = files.key_file.as_deref().filter(|path| path.is_file());
        Ok(Self { path, key: RefCell::new(key_of(files)?), is_unreadable: Cell::new(false) })
    }

    fn current(&self, display: &Display) -> Option<EncryptionKey> {
        let read = self.path.map(EncryptionKey::read);
        let is_known = self.is_unreadable.replace(matches!(read, Some(Err(_))));
        match read {
            Some(Ok(key)) => *self.key.borrow_mut() = Some(key),
            Some(Err(error)) if !is_known => display.show(Event::Warning(format!(
                "{error}. The next full backup uses the previous key"
            ))),
            _ => {}
        }
        self.key.borrow().clone()
    }
}

/// The document goes to standard error if the backup has standard output.
fn announce(made: &Made, format: Format, place: &Place) {
    let Made { name, location, unix_ms, keys: count, bytes, .. } = made;
    let document = json!({
        "name": name,
        "location": location,
        "time": format_time(*unix_ms),
        "taken_from_mirror_at": made.taken_unix_ms.map(format_time),
        "keys": made.excluded.is_empty().then_some(count),
        "bytes": bytes,
        "key_id": made.key_id.map(|id| id.to_string()),
        "lacks_prefix": made.lacks_prefix.as_deref().map(output::escape),
        "excluded": made.excluded,
        "partial": made.partial.is_some(),
        "lacks": made.partial.as_ref().map(lacks_document),
    });
    match (format, place) {
        (Format::Json, Place::Standard) => output::say(&document.to_string()),
        (Format::Json, _) => output::print_answer(&document),
        (Format::Table, _) => {
            let encrypted = made.key_id.map(|id| format!(", encrypted with the key {id}"));
            let excluded = prefixes(&made.excluded).map(|it| format!(". The backup excludes {it}"));
            // The shards count the keys of a closed range and of excluded prefixes too.
            let bound =
                if made.lacks_prefix.is_some() || excluded.is_some() { "at most " } else { "" };
            output::say(&format!(
                "backed up {bound}{} as of {} to {location} ({}{}){}",
                keys(*count),
                format_time(*unix_ms),
                human_size(*bytes),
                encrypted.unwrap_or_default(),
                excluded.unwrap_or_default()
            ));
        }
    }
}
