//! Prints what a check has found, or what an import or an export has done, for people and for programs.

use ringfort_import::redis::{Check, Direction, Problems, Report};
use ringfort_status::text::counted;
use serde_json::{Map, Value, json};

use crate::commands::progress::keys;
use crate::exit::Exit;
use crate::output::{self, Format, grouped, span};

pub(super) fn finish_check(check: &Check, format: Format) -> Exit {
    let period = check.uptime_seconds.map(|seconds| span(seconds.saturating_mul(1000)));
    let summary = format!(
        "checked {}, and {} that the server has run{}: {}",
        keys(check.keys),
        counted(check.commands, "command"),
        period.map_or_default(|period| format!(" since its start {period} ago")),
        if check.is_success() { "no problem found" } else { "not everything is known to work" }
    );
    match format {
        Format::Json => output::print_answer(&json!(check)),
        Format::Table => {
            check.findings.iter().for_each(output::print_answer);
            output::print_answer(&summary);
        }
    }
    if check.is_success() { Exit::Done } else { Exit::No }
}

/// Prints the report of a complete transfer.
pub(super) fn finish(report: &Report, format: Format) -> Exit {
    let verb = report.direction.verb();
    let extra =
        if report.direction == Direction::Import { "only_in_ringfort" } else { "only_in_target" };
    match format {
        Format::Table => say(report),
        Format::Json => output::print_answer(&json!({
            format!("{verb}ed"): report.copied,
            "kept": report.kept,
            format!("not_{verb}ed"): listed(&report.not_copied),
            "equal": report.equal,
            "evicted": report.evicted,
            "different": listed(&report.different),
            extra: report.extra.remaining,
            "stale": report.extra.stale,
            "deleted": report.extra.deleted,
        })),
    }
    if report.is_success() { Exit::Done } else { Exit::No }
}

pub(super) fn say(report: &Report) {
    let verb = report.direction.verb();
    let target = if report.direction == Direction::Import { "Ringfort" } else { "the target" };
    for (verdict, problems) in
        [(&*format!("is not {verb}ed"), &report.not_copied), ("differs", &report.different)]
    {
        for ((database, name), reason) in problems {
            let [name, reason] = [name, reason.as_bytes()].map(output::escape);
            output::say(&format!("the key \"{name}\" of database {database} {verdict}: {reason}"));
        }
    }
    let [left_out, different] = [&report.not_copied, &report.different].map(|it| it.len() as u64);
    let part = |before: &str, count: u64, after: &str| match count {
        0 => String::new(),
        _ => format!(", {before}{}{after}", grouped(count)),
    };
    output::say(&format!(
        "{verb}ed {}{}{}{}\ncompared {}: {} equal{}{}{}",
        keys(report.copied),
        part("kept ", report.kept, " that existed"),
        part("left out ", left_out, ""),
        part("deleted ", report.extra.deleted, " that the source lacks"),
        keys(report.equal + report.evicted + different),
        grouped(report.equal),
        part("", report.evicted, " evicted from a cache"),
        part("", different, " different"),
        part(&format!("and {target} has "), report.extra.remaining, " more"),
    ));
    if different > 0 {
        output::say(report.remedy.unwrap_or(&format!(
                "To overwrite {target}'s keys, stop the source's writers, and {verb} again with --replace."
            )));
    }
    if report.extra.stale > 0 {
        let remedy = match report.extra.has_protected {
            true if report.direction == Direction::Export => {
                "They may also never have been imported. Choose your keys with --match, which lets --delete-extra delete all such keys that match."
            }
            true => {
                "They may also be from another source. To leave them alone, choose this source's keys with --match. To delete them, give --delete-extra and --only-source."
            }
            false => {
                "To delete them, give --delete-extra. To leave them alone, choose the keys to copy with --match."
            }
        };
        output::say(&format!(
            "The source lacks {} that {target} has. Such keys may be left from an earlier copy, and would bring back finished jobs or closed sessions. {remedy}",
            keys(report.extra.stale)
        ));
    }
}

pub(in crate::commands) fn listed(problems: &Problems) -> Vec<Value> {
    let entry = |((database, name), reason): (&(u32, Vec<u8>), &String)| {
        let mut entry = Map::from_iter([
            ("database".into(), json!(database)),
            ("reason".into(), json!(reason)),
        ]);
        output::put_bytes(&mut entry, "key", name);
        entry.into()
    };
    problems.iter().map(entry).collect()
}
