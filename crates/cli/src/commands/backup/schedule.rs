//! `ringfort backup schedule`.

use std::time::Duration;

use ringfort_backup::{format_time, now_ms};
use ringfort_status::backups::{BackupsView, Schedule, ScheduleUpdate};
use ringfort_types::format_duration;
use serde_json::json;

use crate::arguments::backup::ScheduleArguments;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, span};

pub(super) async fn run(arguments: &ScheduleArguments) -> Result<Exit, Failure> {
    let &ScheduleArguments { every, start, keep, continuous, on, off, no_exclude, .. } = arguments;
    let ScheduleArguments { exclude, exclude_redis, connection, .. } = arguments;
    let exclude = [&exclude[..], exclude_redis].concat();
    let update = ScheduleUpdate {
        enabled: (on || off).then_some(on),
        every_ms: every.map(|every| u64::try_from(every.as_millis()).unwrap_or(u64::MAX)),
        start_ms: start,
        keep,
        continuous,
        exclude: (no_exclude || !exclude.is_empty()).then_some(exclude),
    };
    update.applied_to(None).check().map_err(Failure::usage)?;
    let mut record: BackupsView =
        connection.ask(async |client| client.document("/v1/backup/schedule").await).await?;
    if update != ScheduleUpdate::default() {
        if update.enabled.is_none()
            && record.schedule.as_ref().is_some_and(|schedule| !schedule.enabled)
        {
            return Err(Failure::usage(
                "the schedule is off, and nothing was changed. Add --on to make backups with these settings, or --off to only store them",
            ));
        }
        record =
            connection.ask(async |client| client.update_schedule(&json!(update)).await).await?;
    }
    match connection.output {
        Format::Json => output::print_answer(&json!(record)),
        Format::Table => output::print_answer(&text(&record)),
    }
    Ok(Exit::Done)
}

/// The present time by the clock of the record.
fn now_of(record: &BackupsView) -> u64 {
    record.now_unix_ms.unwrap_or_else(now_ms)
}

/// A line for `cluster status`, and one more for each backup that runs outside the nodes.
pub(in crate::commands) fn summary(record: &BackupsView) -> String {
    let now_ms = now_of(record);
    let is_scheduled_continuously = record.active().is_some_and(|schedule| schedule.continuous);
    let good = record.last_good.as_ref().map(|good| {
        // A continuous backup stores more restore points than it reports.
        let bound = if good.is_continuous || is_scheduled_continuously { "at most " } else { "" };
        let note = if good.is_empty { ", and is empty" } else { "" };
        match good.unix_ms {
            0 => format!("the last good backup has an unknown age{note}"),
            unix_ms => format!(
                "the last good backup is {bound}{} old{note}",
                span(now_ms.saturating_sub(unix_ms))
            ),
        }
    });
    let schedule = record.active().map_or("not scheduled".into(), settings);
    let none = if record.losses.is_some() || record.last_scheduled.is_some() {
        "there is no good backup"
    } else {
        "there is no good backup yet"
    };
    let mut lines = vec![format!("backups: {schedule}; {}", good.unwrap_or(none.into()))];
    for backup in record.manual.iter().filter(|backup| backup.is_running(now_ms)) {
        let kind = if backup.is_continuous { "continuous" } else { "full" };
        let ago = span(now_ms.saturating_sub(backup.seen_unix_ms));
        lines.push(format!(
            "started by hand: a {kind} backup to {}, which has reported {ago} ago",
            backup.target
        ));
    }
    lines.join("\n")
}

fn settings(schedule: &Schedule) -> String {
    let every = format_duration(Duration::from_millis(schedule.every_ms));
    let (hour, minute) = (schedule.start_ms / 3_600_000, schedule.start_ms / 60_000 % 60);
    let kind = if schedule.continuous { "continuous, with a full backup " } else { "" };
    let words = Vec::from_iter(schedule.exclude.iter().map(|it| output::escape(it.as_bytes())));
    let excluded = match words.is_empty() {
        true => String::new(),
        false => format!(", excluding {}", words.join(" and ")),
    };
    format!(
        "{kind}every {every} from {hour:02}:{minute:02} UTC, keeping {}{excluded}",
        schedule.keep
    )
}

fn text(record: &BackupsView) -> String {
    let (mut lines, now_ms) = (vec![summary(record)], now_of(record));
    lines.extend(record.schedule.as_ref().filter(|schedule| !schedule.enabled).map(|schedule| {
        format!("off until you run `ringfort backup schedule --on`: {}", settings(schedule))
    }));
    lines.extend(record.last_good.as_ref().map(|good| format!("last good: {}", good.name)));
    let excluding = record.last_good.as_ref().filter(|good| good.has_exclusions);
    lines.extend(excluding.map(|_| "note: that backup leaves out caches or prefixes".into()));
    let by_hand = record.last_good.as_ref().filter(|good| good.is_manual && !good.is_continuous);
    lines.extend(by_hand.map(|_| {
        "note: that backup was made by hand, so the nodes cannot check that it still exists".into()
    }));
    lines.extend(
        record.run.as_ref().filter(|_| record.runner().is_some()).map(|run| {
            format!("running: on {} since {}", run.node, format_time(run.began_unix_ms))
        }),
    );
    lines.extend(record.due_ms(now_ms).map(|due| match due > now_ms {
        true => format!("next: {}", format_time(due)),
        false => "next: now, on a node that has backup.target".into(),
    }));
    lines.extend(record.warnings(now_ms).iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}
