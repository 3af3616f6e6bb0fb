//! `ringfort kv import`: checks the input, then reads it again and writes its rows in parallel batches.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use ringfort_client::{Error, Quota};
use ringfort_types::limits::BATCH_OPERATIONS_MAX;
use ringfort_types::request::Condition;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet, LocalSet};

use super::check::{self, Checked};
use super::clock::Skew;
use super::file::{self, Problem, ReadError, Row, Rows};
use super::input::Input;
use super::pace::Pace;
use super::retry::{Retries, Streak};
use super::send::{Sender, Stop, Tally};
use crate::arguments::{Hints, ImportArguments};
use crate::commands::progress::{Progress, keys};
use crate::commands::quota;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, grouped};

/// The keys and values of a batch. In base64 they grow by a third, and stay far below the 16 MiB of a request. A larger row is alone.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The keys and values of all requests under way. A larger row is alone.
const SENDING_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
struct Batch {
    rows: Vec<Row>,
    bytes: usize,
}

pub(crate) async fn run(arguments: ImportArguments) -> Result<Exit, Failure> {
    let connection = &arguments.connection;
    let format = connection.output;
    let hints = arguments.hints;
    file::check_hints(&hints).map_err(Failure::usage)?;
    if hints.prefix.as_ref().is_some_and(|prefix| prefix.is_empty()) && !arguments.if_absent {
        return Err(Failure::usage(
            "--prefix is empty, so the import would overwrite the keys that have the names in the file. Give a prefix, or leave out --prefix",
        ));
    }
    let progress = Progress::new(format);
    // Wrong flags and questions for a password come before a long check.
    let client = if arguments.dry_run { None } else { Some(connection.client()?) };
    let input = Arc::new(Input::open(arguments.file.as_deref(), progress)?);
    let mut checked = check::check(&input, &hints, progress, format)?;
    if format == Format::Table {
        checked.notes.iter().for_each(|note| output::say(&check::located(&input, note)));
    }
    let Some(client) = client else {
        report_check(&checked, format)?;
        return Ok(Exit::Done);
    };

    let bar = progress.keys("importing", Some(checked.keys));
    let sender = Rc::new(Sender {
        connection: arguments.connection,
        client,
        condition: if arguments.if_absent { Condition::Absent } else { Condition::Always },
        pace: Pace::new(arguments.parallel, Instant::now()),
        retries: Retries::new(arguments.retries.retry_for, format, bar.clone()),
        bar,
        tally: Tally::default(),
        stop: RefCell::new(None),
    });
    let failed = |error| {
        report_failure(Failure::of_call(&error, format), None, &sender.tally, checked.keys, format)
    };
    if checked.needs_clock {
        let skew = Skew::measure(&sender.connection, &sender.client, &sender.retries).await;
        skew.map_err(failed)?.check().map_err(|failure| failure.in_format(format))?;
    }
    let caches = caches(&sender).await.map_err(failed)?;
    for note in cache_notes(&input, &hints, &caches, arguments.if_absent)
        .map_err(|it| it.in_format(format))?
    {
        if format == Format::Table {
            sender.bar.suspend(|| output::say(&check::located(&input, &note)));
        }
        checked.notes.push(note);
    }
    let (queue, batches) = mpsc::channel(1);
    let reading = tokio::task::spawn_blocking({
        let input = Arc::clone(&input);
        move || read(&input, &hints, &queue)
    });
    LocalSet::new().run_until(send_all(&sender, batches)).await;
    let read = joined(reading.await);
    sender.bar.finish_and_clear();

    let Tally { imported, skipped, expired, .. } = &sender.tally;
    let (failure, line) = match (sender.stop.take(), read) {
        (Some(Stop { error, line }), _) => (Failure::of_call(&error, format), line),
        (None, Err(failure)) => (failure, None),
        (None, Ok(())) if imported.get() + skipped.get() + expired.get() != checked.keys => {
            (input.changed(), None)
        }
        (None, Ok(())) => {
            report_success(&sender.tally, &checked, format);
            return Ok(Exit::Done);
        }
    };
    Err(report_failure(failure, line, &sender.tally, checked.keys, format))
}

/// The result of a task. Its panic continues here.
pub(super) fn joined<T>(result: Result<T, JoinError>) -> T {
    // No task is cancelled.
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

async fn caches(Sender { connection, client, retries, .. }: &Sender) -> Result<Vec<Quota>, Error> {
    let mut streak = Streak::default();
    loop {
        match connection.call_raw(client, async || quota::caches(client).await).await {
            Err(error) if retries.wait(&mut streak, &error).await => {}
            result => return result,
        }
    }
}

/// Returns a warning for the first row in each cache. Fails for a row that a cache would refuse as the acquisition of a lock.
fn cache_notes(
    input: &Input,
    hints: &Hints,
    caches: &[Quota],
    if_absent: bool,
) -> Result<Vec<Problem>, Failure> {
    let failure = |error| read_failure(input, error);
    let mut rows = Rows::open(input.reader(), hints).map_err(failure)?;
    let (mut warned, mut notes) = (BTreeSet::new(), Vec::new());
    while !caches.is_empty()
        && let Some(Row { key, line, ttl, .. }) = rows.next().map_err(failure)?
    {
        let covers = |cache: &&Quota| key.as_bytes().starts_with(cache.prefix.as_bytes());
        let Some(cache @ Quota { name, .. }) = caches.iter().find(covers) else { continue };
        if if_absent && ttl.is_some() {
            let cause = format!(
                "the cache {name:?} refuses --if-absent for a key with a time to live, because such a write acquires a lock. Import without --if-absent, or before you create the cache. Nothing was written."
            );
            return Err(Failure::usage(check::located(input, &Problem { line, cause })));
        }
        if warned.insert(name) {
            notes.push(Problem { line, cause: quota::import_warning(cache) });
        }
    }
    Ok(notes)
}

/// The failure of a read after the check, which has found no malformed row.
fn read_failure(input: &Input, error: ReadError) -> Failure {
    match error {
        ReadError::Io(error) => input.unreadable(&error),
        ReadError::Row(_) | ReadError::File(_) => input.changed(),
    }
}

/// Fills the queue until the input ends or the queue is closed.
fn read(input: &Input, hints: &Hints, queue: &mpsc::Sender<Batch>) -> Result<(), Failure> {
    let failure = |error| read_failure(input, error);
    let mut rows = Rows::open(input.reader(), hints).map_err(failure)?;
    let mut batch = Batch::default();
    loop {
        let row = rows.next().map_err(failure)?;
        let bytes = row.as_ref().map_or(0, |row| row.key.as_bytes().len() + row.value.len());
        let is_full =
            batch.rows.len() == BATCH_OPERATIONS_MAX || batch.bytes + bytes > BATCH_BYTES_MAX;
        if (is_full || row.is_none()) && !batch.rows.is_empty() {
            input.ensure_unchanged()?;
            if queue.blocking_send(std::mem::take(&mut batch)).is_err() {
                // The sender has stopped, and knows why.
                return Ok(());
            }
        }
        let Some(row) = row else { return Ok(()) };
        batch.rows.push(row);
        batch.bytes += bytes;
    }
}

/// Sends batches until the queue ends or one fails, and waits for all that have begun.
async fn send_all(sender: &Rc<Sender>, mut batches: mpsc::Receiver<Batch>) {
    let (mut sending, mut sending_bytes) = (JoinSet::new(), 0);
    while let Some(Batch { rows, bytes }) = batches.recv().await {
        while (sending.len() >= sender.pace.requests || sending_bytes + bytes > SENDING_BYTES_MAX)
            && let Some(sent_bytes) = sending.join_next().await
        {
            sending_bytes -= joined::<usize>(sent_bytes);
        }
        if sender.is_stopped() {
            break;
        }
        sending_bytes += bytes;
        let sender = Rc::clone(sender);
        sending.spawn_local(async move {
            sender.send(rows).await;
            bytes
        });
    }
    drop(batches);
    sending.join_all().await;
}

fn report_check(checked: &Checked, format: Format) -> Result<(), Failure> {
    match format {
        Format::Table => {
            output::say(&format!("checked {}; nothing was written", keys(checked.keys)));
            say_expired(checked.expired);
        }
        Format::Json => {
            let notes = check::documents(&checked.notes);
            let document = json!({ "checked": checked.keys, "notes": notes });
            output::print_json(&with_expired(document, checked.expired))?;
        }
    }
    Ok(())
}

fn report_success(tally: &Tally, checked: &Checked, format: Format) {
    let (imported, skipped) = (tally.imported.get(), tally.skipped.get());
    match format {
        Format::Table if checked.keys == 0 => output::say("imported 0 keys: the input has no rows"),
        Format::Table => {
            output::say(&format!("imported {}{}", keys(imported), skipping(skipped)));
            say_expired(tally.expired.get());
        }
        Format::Json => {
            let notes = check::documents(&checked.notes);
            let document = json!({ "imported": imported, "skipped": skipped, "notes": notes });
            output::print_answer(&with_expired(document, tally.expired.get()));
        }
    }
}

fn say_expired(expired: u64) {
    if expired > 0 {
        output::say(&format!(
            "expired since the export, and left out: {}. To import expired keys too, add --ignore-column exported_unix_ms",
            keys(expired)
        ));
    }
}

fn with_expired(mut document: serde_json::Value, expired: u64) -> serde_json::Value {
    if expired > 0 {
        document["expired"] = expired.into();
    }
    document
}

fn skipping(skipped: u64) -> String {
    if skipped == 0 {
        String::new()
    } else {
        format!(", skipped {} that existed", grouped(skipped))
    }
}

/// Says how far the import came. The exit code tells whether any row is in doubt, whichever failure came first.
fn report_failure(
    mut failure: Failure,
    line: Option<u64>,
    tally: &Tally,
    total: u64,
    format: Format,
) -> Failure {
    let (imported, skipped, unknown) =
        (tally.imported.get(), tally.skipped.get(), tally.unknown.get());
    failure.exit = if unknown > 0 { Exit::Unknown } else { Exit::NotDone };
    if format == Format::Table {
        let mut text = format!("imported {} of {}", grouped(imported), keys(total));
        text += &skipping(skipped);
        if unknown > 0 {
            text += &format!("; {} more may have been written", grouped(unknown));
        }
        if let Some(line) = line {
            text += &format!("; line {line} failed");
        }
        output::say(&format!("{text}. The import can be repeated."));
    }
    let missing = total.saturating_sub(imported + skipped + unknown + tally.expired.get());
    [("imported", imported), ("skipped", skipped), ("unknown", unknown), ("not_imported", missing)]
        .into_iter()
        .fold(failure.in_format(format), |failure, (name, n)| failure.with_member(name, n.into()))
        .with_member("line", line.into())
}
