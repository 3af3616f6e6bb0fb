//! `ringfort kv export`: lists the keys page by page. A thread writes one page while the next is fetched.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;
use indicatif::ProgressBar;
use ringfort_backup::now_ms;
use ringfort_client::{Client, Identity, ListQuery};
use ringfort_types::limits::LIST_LIMIT_MAX;
use ringfort_types::request::Item;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::clock::Skew;
use super::destination::Destination;
use super::file;
use super::import::joined;
use super::omitted::{self, Omitted};
use super::retry::{Retries, Streak};
use crate::arguments::{ExportArguments, FileFormat};
use crate::commands::progress::{Progress, keys};
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

const BUFFER_BYTES: usize = 256 << 10;

/// The items of a page, and the Unix time at which they have arrived.
type Page = (Vec<Item>, u64);

pub(crate) async fn run(arguments: ExportArguments) -> Result<Exit, Failure> {
    let format = arguments.connection.output;
    let path = arguments.file.as_deref().filter(|path| *path != "-");
    let file_format = arguments.format.unwrap_or_else(|| format_of(path));
    let client = arguments.connection.client()?;
    if !is_anonymous(&arguments)? {
        let user = arguments.connection.call(&client, async || client.whoami().await).await?;
        // Without any right, the server refuses the listing.
        if !readable_prefixes(&user).is_empty() {
            check_rights(&arguments, &user)?;
        }
    }
    let (destination, file) = Destination::open(path)?;
    let progress = Progress::new(format);
    let bar = if file.is_terminal() { progress.hidden() } else { progress }.keys("exporting", None);

    let (queue, pages) = mpsc::channel(1);
    let writing = tokio::task::spawn_blocking(move || write(file, file_format, pages));
    let listed = tokio::select! {
        biased;
        failure = interruption(), if destination.is_temporary() => Err(failure),
        listed = list(&arguments, &client, queue, &bar) => listed,
    };
    let written = joined(writing.await);
    bar.finish_and_clear();
    let (count, omitted) = listed.inspect_err(|_| {
        if format == Format::Table && bar.position() > 0 && !destination.is_temporary() {
            output::say(&format!(
                "the export is incomplete: it ends after {}",
                keys(bar.position())
            ));
        }
    })?;
    let file = written.map_err(|error| destination.unwritable(&error))?;
    let is_file = destination.is_temporary();
    destination.finish(&file)?;

    let mut document = json!({ "exported": count });
    match (omitted.report().filter(|_| arguments.partial), format) {
        (Some((note, _)), Format::Table) => output::say(&note),
        (Some((_, counts)), Format::Json) => document["omitted"] = counts,
        (None, _) => {}
    }
    match format {
        Format::Table => output::say(&format!("exported {}", keys(count))),
        Format::Json if is_file => output::print_answer(&document),
        // Standard output may have the keys.
        Format::Json => output::say(&document.to_string()),
    }
    Ok(Exit::Done)
}

/// A listing leaves out what the user may not read, and the export would look complete.
fn check_rights(arguments: &ExportArguments, user: &Identity) -> Result<(), Failure> {
    let prefix = arguments.prefix.as_deref().unwrap_or_default().as_bytes();
    let readable = readable_prefixes(user);
    if user.kind == "none" || readable.iter().any(|granted| prefix.starts_with(granted)) {
        return Ok(());
    }
    if readable.is_empty() {
        return Err(Failure::not_done(format_args!(
            "permission_denied: the export would be incomplete, because you may no longer read any key"
        )));
    }
    let names = readable.iter().map(|granted| format!("\"{}\"", output::escape(granted)));
    Err(Failure::not_done(format_args!(
        "permission_denied: the export would be incomplete, because you may read only {}: choose one with --prefix",
        Vec::from_iter(names).join(", ")
    )))
}

fn readable_prefixes(user: &Identity) -> Vec<&[u8]> {
    let reading = user.grants.iter().filter(|grant| grant.allow.iter().any(|verb| verb == "read"));
    reading.filter_map(|grant| grant.prefix.as_deref()).collect()
}

fn is_anonymous(arguments: &ExportArguments) -> Result<bool, Failure> {
    let security = &arguments.connection.access()?.security;
    Ok(security.credentials.is_none() && security.tls.is_none())
}

fn format_of(path: Option<&Path>) -> FileFormat {
    match path.and_then(Path::extension) {
        Some(extension) if extension.eq_ignore_ascii_case("csv") => FileFormat::Csv,
        _ => FileFormat::Jsonl,
    }
}

/// Fills the queue until the listing ends or the writer fails. Returns the number of keys, and what was left out.
async fn list(
    arguments: &ExportArguments,
    client: &Client,
    queue: mpsc::Sender<Page>,
    bar: &ProgressBar,
) -> Result<(u64, Omitted), Failure> {
    let ExportArguments { connection, prefix, .. } = arguments;
    let retries = Retries::new(arguments.retries.retry_for, connection.output, bar.clone());
    let mut query = ListQuery {
        prefix: Bytes::copy_from_slice(prefix.as_deref().unwrap_or_default().as_bytes()),
        // A page also ends at 4 MiB.
        limit: Some(LIST_LIMIT_MAX),
        ..ListQuery::default()
    };
    let (mut count, mut streak, mut omitted) = (0, Streak::default(), Omitted::default());
    let (is_anonymous, mut skew) = (is_anonymous(arguments)?, None);
    if !arguments.partial {
        omitted::refuse_streams(connection, client, &retries, &query.prefix).await?;
    }
    loop {
        // A role can be narrowed at any time, so the rights are read after each page.
        let fetch = async || {
            let page = client.list(&query).await?;
            Ok((page, if is_anonymous { None } else { Some(client.whoami().await?) }))
        };
        let (mut page, user) = match connection.call_raw(client, fetch).await {
            Ok(fetched) => fetched,
            Err(error) if retries.wait(&mut streak, &error).await => continue,
            Err(error) => return Err(Failure::of_call(&error, connection.output)),
        };
        if let Some(user) = user {
            check_rights(arguments, &user)?;
        }
        retries.handle_progress(&mut streak);
        omitted.take_from(&mut page.items);
        if !arguments.partial {
            omitted.refuse(&query.prefix)?;
        }
        count += page.items.len() as u64;
        query.cursor = page.next_cursor;
        if skew.is_none() && page.items.iter().any(|item| item.ttl_ms.is_some()) {
            let measured = Skew::measure(connection, client, &retries).await;
            skew = Some(measured.map_err(|error| Failure::of_call(&error, connection.output))?);
        }
        // The later of the two clocks dates the page, so that no key expires early.
        let listed_ms = now_ms() + skew.map_or(0, |skew| skew.behind.as_secs() * 1000);
        // A writer that has closed the queue returns its error.
        let is_closed = queue.send((page.items, listed_ms)).await.is_err();
        bar.set_position(count);
        if is_closed || query.cursor.is_none() {
            return Ok((count, omitted));
        }
    }
}

/// Writes the pages. Without a first page, it writes no header either.
fn write(file: File, format: FileFormat, mut pages: mpsc::Receiver<Page>) -> io::Result<File> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
    let mut header = file::header(format);
    while let Some((items, listed_ms)) = pages.blocking_recv() {
        out.write_all(std::mem::take(&mut header).as_bytes())?;
        for item in &items {
            file::write_item(&mut out, format, item, listed_ms)?;
        }
        out.flush()?;
    }
    Ok(out.into_inner()?)
}

/// Waits for a signal that would otherwise leave the temporary file behind.
async fn interruption() -> Failure {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            Failure::not_done("the export was interrupted; no file was written")
        }
        (Err(error), _) | (_, Err(error)) => {
            Failure::not_done(format_args!("signals cannot be handled: {error}"))
        }
    }
}
