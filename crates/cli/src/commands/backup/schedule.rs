//! `ringfort backup schedule`.

use ringfort_backup::now_ms;
use ringfort_status::backups::{BackupStatus, BackupsView, Line, ScheduleUpdate};
use serde_json::json;

use crate::arguments::backup::ScheduleArguments;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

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
    let BackupStatus { schedule, summary, by_hand, .. } = record.status(now_of(record));
    format!("backups: {schedule}; {summary}{}", further_lines(&by_hand))
}

fn text(record: &BackupsView) -> String {
    let BackupStatus { backup, runs, .. } = record.status(now_of(record));
    let mut lines = vec![summary(record) + &further_lines(&[backup, runs].concat())];
    lines.extend(record.warnings(now_of(record)).iter().map(|it| format!("warning: {it}")));
    lines.join("\n")
}

fn further_lines(lines: &[Line]) -> String {
    Vec::from_iter(lines.iter().map(|line| format!("\n{}: {}", line.label, line.text))).concat()
}
