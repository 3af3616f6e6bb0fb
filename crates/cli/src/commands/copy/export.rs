//! `ringfort kv export`.

use std::io::IsTerminal;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use ringfort_import::kv::{Destination, Export, FileFormat, Omitted};
use ringfort_import::{Error, Host};
use ringfort_status::text::counted;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::console::{Console, failure};
use crate::arguments::ExportArguments;
use crate::commands::progress::keys;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(crate) async fn run(arguments: ExportArguments) -> Result<Exit, Failure> {
    let format = arguments.connection.output;
    let path = arguments.file.as_deref().filter(|path| *path != "-");
    let (console, cluster) = Console::connect(&arguments.connection, &arguments.retries)?;
    let security = &arguments.connection.access()?.security;
    let export = Export {
        cluster,
        prefix: arguments.prefix.or(arguments.redis).unwrap_or_default().into_vec().into(),
        format: arguments.format.map_or_else(|| format_of(path), |choice| choice.0),
        is_partial: arguments.partial,
        is_anonymous: security.credentials.is_none() && security.tls.is_none(),
    };
    export.prepare().await.map_err(|error| failure(error, format))?;
    let (destination, file) = Destination::open(path).map_err(|error| failure(error, format))?;
    let is_file = destination.is_temporary();
    if !file.is_terminal() {
        console.begin_pass("exporting", None);
    }
    let exported = export.run((destination, file), interruption()).await;
    let listed = console.position();
    console.end_pass();
    let (count, omitted) = exported.map_err(|error| {
        if listed > 0 && !is_file && !matches!(error, Error::Unwritable { .. }) {
            console.say_to_people(&format!(
                "the export is incomplete: it ends after {}",
                keys(listed)
            ));
        }
        failure(error, format)
    })?;

    let mut document = json!({ "exported": count });
    match (omissions(&omitted).filter(|_| arguments.partial), format) {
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

fn format_of(path: Option<&Path>) -> FileFormat {
    match path.and_then(Path::extension) {
        Some(extension) if extension.eq_ignore_ascii_case("csv") => FileFormat::Csv,
        _ => FileFormat::Jsonl,
    }
}

/// The note for people and the counts for programs. `None`: nothing was left out.
fn omissions(omitted: &Omitted) -> Option<(String, Value)> {
    let Omitted { collections, pages, names, streams, stream_names } = omitted;
    let named = |count: u64, noun: &str, names: &[String]| {
        let more = if count > names.len() as u64 { ", …" } else { "" };
        format!("{} ({}{more})", counted(count, noun), names.join(", "))
    };
    let mut parts = Vec::from_iter((*streams > 0).then(|| named(*streams, "stream", stream_names)));
    if *collections > 0 {
        parts.push(named(*collections, "large or expiring Redis collection", names));
    } else if *pages > 0 {
        parts.push(format!("{} of large Redis collections", counted(*pages, "page")));
    }
    let counts =
        json!({ "streams": streams, "redis_collections": collections, "redis_pages": pages });
    (!parts.is_empty()).then(|| (format!("the export omits {}", parts.join(" and ")), counts))
}

/// Waits for a signal that would otherwise leave the temporary file behind.
async fn interruption() -> Error {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            Error::Failed("the export was interrupted; no file was written".into())
        }
        (Err(error), _) | (_, Err(error)) => {
            Error::Failed(format!("signals cannot be handled: {error}"))
        }
    }
}
