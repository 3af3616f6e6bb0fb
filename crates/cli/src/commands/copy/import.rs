//! `ringfort kv import`.

use std::io::IsTerminal;
use std::sync::Arc;

use ringfort_import::kv::{self, Checked, Hints, Import, Input, Malformed, Problem, Stop, Tally};
use ringfort_import::{Error, Host};
use serde_json::{Value, json};

use super::console::{Console, failure};
use crate::arguments::ImportArguments;
use crate::commands::progress::{Progress, keys};
use crate::commands::quota;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, grouped};

pub(crate) async fn run(arguments: ImportArguments) -> Result<Exit, Failure> {
    let ImportArguments { file, hints, if_absent, dry_run, parallel, retries, connection } =
        arguments;
    let (format, hints) = (connection.output, Hints::from(hints));
    kv::check_hints(&hints).map_err(Failure::usage)?;
    if hints.prefix.as_ref().is_some_and(|prefix| prefix.is_empty()) && !if_absent {
        return Err(Failure::usage(
            "--prefix is empty, so the import would overwrite the keys that have the names in the file. Give a prefix, or leave out --prefix",
        ));
    }
    // Wrong flags and questions for a password come before a long check.
    let connected = (!dry_run).then(|| Console::connect(&connection, &retries)).transpose()?;
    let input = Input::open(file.as_deref(), |pipe| {
        let mut progress = Progress::new(format);
        if pipe.is_terminal() {
            output::say("Reading keys from the terminal. Ctrl-D ends them.");
            progress = progress.hidden();
        }
        progress.bytes("reading", None).wrap_read(pipe)
    });
    let input = Arc::new(input.map_err(|error| failure(error, format))?);
    let mut checked = check(&input, &hints, format)?;
    let Some((console, cluster)) = connected else {
        report_check(&checked, format)?;
        return Ok(Exit::Done);
    };

    console.begin_pass("importing", Some(checked.keys));
    let import = Import { cluster, input, hints, if_absent, parallel };
    let caches = import.prepare(&checked).await.map_err(|error| match error {
        Error::Call(_) => {
            report_failure(Stop { error, line: None }, &Tally::default(), checked.keys, format)
        }
        _ => failure(error, format).in_format(format),
    })?;
    for (line, cache) in caches {
        let note = Problem { line, cause: quota::import_warning(&cache) };
        console.say_to_people(&import.input.located(&note));
        checked.notes.push(note);
    }
    let (tally, stop) = import.run(&checked).await;
    console.end_pass();
    if let Some(stop) = stop {
        return Err(report_failure(stop, &tally, checked.keys, format));
    }
    report_success(&tally, &checked, format);
    Ok(Exit::Done)
}

/// Checks the input, and shows its notes or its problems.
fn check(input: &Input, hints: &Hints, format: Format) -> Result<Checked, Failure> {
    let bar = Progress::new(format).bytes("checking", Some(input.size_bytes()));
    let verdict = kv::check(input, hints, |reader| bar.wrap_read(reader));
    bar.finish_and_clear();
    let checked = verdict.map_err(|error| failure(error, format))?.map_err(
        |Malformed { problems, has_more }| {
            let lines = Vec::from_iter(problems.iter().map(|problem| input.located(problem)));
            let more = if has_more { "These are only the first problems. " } else { "" };
            let message = format!("{}\n{more}Nothing was written.", lines.join("\nringfort: "));
            let message = if format == Format::Json { &lines[0] } else { &message };
            Failure::usage(message).in_format(format).with_member("problems", documents(&problems))
        },
    )?;
    if format == Format::Table {
        checked.notes.iter().for_each(|note| output::say(&input.located(note)));
    }
    Ok(checked)
}

/// Problems or notes for programs.
fn documents(problems: &[Problem]) -> Value {
    problems.iter().map(|problem| json!({ "line": problem.line, "cause": problem.cause })).collect()
}

fn report_check(checked: &Checked, format: Format) -> Result<(), Failure> {
    match format {
        Format::Table => {
            output::say(&format!("checked {}; nothing was written", keys(checked.keys)));
            say_expired(checked.expired);
        }
        Format::Json => {
            let notes = documents(&checked.notes);
            let document = json!({ "checked": checked.keys, "notes": notes });
            output::print_json(&with_expired(document, checked.expired))?;
        }
    }
    Ok(())
}

fn report_success(tally: &Tally, checked: &Checked, format: Format) {
    let (imported, skipped) = (tally.imported, tally.skipped);
    match format {
        Format::Table if checked.keys == 0 => output::say("imported 0 keys: the input has no rows"),
        Format::Table => {
            output::say(&format!("imported {}{}", keys(imported), skipping(skipped)));
            say_expired(tally.expired);
        }
        Format::Json => {
            let notes = documents(&checked.notes);
            let document = json!({ "imported": imported, "skipped": skipped, "notes": notes });
            output::print_answer(&with_expired(document, tally.expired));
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

fn with_expired(mut document: Value, expired: u64) -> Value {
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
fn report_failure(stop: Stop, tally: &Tally, total: u64, format: Format) -> Failure {
    let Tally { imported, skipped, unknown, expired } = *tally;
    let (mut failure, line) = (failure(stop.error, format), stop.line);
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
    let missing = total.saturating_sub(imported + skipped + unknown + expired);
    [("imported", imported), ("skipped", skipped), ("unknown", unknown), ("not_imported", missing)]
        .into_iter()
        .fold(failure.in_format(format), |failure, (name, n)| failure.with_member(name, n.into()))
        .with_member("line", line.into())
}
