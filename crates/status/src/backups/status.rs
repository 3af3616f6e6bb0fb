//! The state of the backups in words. The command line and the dashboard only lay these words out.

use std::time::Duration;

use ringfort_types::format_duration;
use serde::Serialize;

use super::{BackupsView, GoodBackup, Schedule};
use crate::text::{escape, format_time, span};

/// What `ringfort backup schedule` says, apart from the [problems](BackupsView::problems).
#[derive(Clone, Debug, Serialize)]
pub struct BackupStatus {
    /// The judgement, such as `the last good backup is at most 7s old`.
    pub summary: String,
    /// The judgement in short, such as `at most 7s ago`, `lost` or `none`.
    pub age: String,
    /// The settings of the schedule, or `not scheduled`.
    pub schedule: String,
    /// Where the last good backup is, and how to use it.
    pub backup: Vec<Line>,
    /// The runs of the schedule.
    pub runs: Vec<Line>,
    /// The backups that run outside the nodes.
    pub by_hand: Vec<Line>,
}

/// A fact with its label.
#[derive(Clone, Debug, Serialize)]
pub struct Line {
    pub label: &'static str,
    pub text: String,
    /// The text is a command for a shell.
    #[serde(rename = "command")]
    pub is_command: bool,
}

impl BackupsView {
    /// The record in words.
    #[must_use]
    pub fn status(&self, now_ms: u64) -> BackupStatus {
        let (summary, age) = self.judgement(now_ms);
        let running = self.manual.iter().filter(|backup| backup.is_running(now_ms));
        let by_hand = running.map(|backup| {
            let kind = if backup.is_continuous { "continuous" } else { "full" };
            let (target, ago) = (&backup.target, span(now_ms.saturating_sub(backup.seen_unix_ms)));
            fact(
                "started by hand",
                format!("a {kind} backup to {target}, which has reported {ago} ago"),
            )
        });
        BackupStatus {
            summary,
            age,
            schedule: self.active().map_or("not scheduled".into(), settings),
            backup: self.backup_lines(),
            runs: self.run_lines(now_ms),
            by_hand: by_hand.collect(),
        }
    }

    /// The long and the short form.
    fn judgement(&self, now_ms: u64) -> (String, String) {
        let Some(good) = &self.last_good else {
            let is_first = self.losses.is_none() && self.last_scheduled.is_none();
            let (summary, age) = match &self.lost {
                Some(_) => ("the newest backup is lost", "lost"),
                None if is_first => ("there is no good backup yet", "none"),
                None => ("there is no good backup", "none"),
            };
            return (summary.into(), age.into());
        };
        let note = if good.is_empty { ", and is empty" } else { "" };
        if good.unix_ms == 0 {
            return (format!("the last good backup has an unknown age{note}"), "unknown".into());
        }
        // A continuous backup stores more restore points than it reports.
        let is_continuous = good.is_continuous || self.active().is_some_and(|it| it.continuous);
        let bound = if is_continuous { "at most " } else { "" };
        let age = format!("{bound}{}", span(now_ms.saturating_sub(good.unix_ms)));
        (format!("the last good backup is {age} old{note}"), format!("{age} ago"))
    }

    fn backup_lines(&self) -> Vec<Line> {
        let good = self.last_good.as_ref().map(|good| ("last good", good));
        let remaining = self.remaining().filter(|remaining| remaining.problem.is_none());
        let remaining = remaining.map(|remaining| ("newest remaining", &remaining.backup));
        let shown = good.into_iter().chain(remaining).max_by_key(|(_, backup)| backup.unix_ms);
        let Some((label, backup)) = shown else {
            return vec![command("make a backup", "ringfort backup create backups/".into())];
        };
        let mut lines = vec![fact(label, &backup.name)];
        lines.extend((backup.unix_ms > 0).then(|| fact("data as of", time(backup.unix_ms))));
        lines.extend(self.location_lines(backup).into_iter().flatten());
        let notes = [
            (backup.has_exclusions, "that backup leaves out caches or prefixes"),
            (
                backup.is_encrypted,
                "that backup is encrypted, and KEY_FILE is the file with its key",
            ),
            (
                backup.is_manual && !backup.is_continuous,
                "that backup was made by hand, so the nodes cannot check that it still exists",
            ),
        ];
        lines.extend(notes.iter().filter(|(applies, _)| *applies).map(|(_, it)| fact("note", *it)));
        lines
    }

    fn location_lines(&self, backup: &GoodBackup) -> Option<[Line; 3]> {
        let location = backup.location.as_ref()?;
        let machine = match self.checked().filter(|checked| checked.backup.name == backup.name) {
            _ if location.starts_with("s3://") => String::new(),
            Some(checked) => format!(" on node {}", checked.node),
            None => " on the machine that has made the backup".into(),
        };
        let key = if backup.is_encrypted { " --key-file KEY_FILE" } else { "" };
        let line = |verb: &str| format!("ringfort backup {verb} {}{key}", shell_word(location));
        Some([
            fact("location", format!("{location}{machine}")),
            command("verify", line("verify")),
            command("restore into an empty cluster", line("restore")),
        ])
    }

    fn run_lines(&self, now_ms: u64) -> Vec<Line> {
        let off = self.schedule.as_ref().filter(|schedule| !schedule.enabled);
        let off =
            off.map(|it| fact("off until you run `ringfort backup schedule --on`", settings(it)));
        let run = self.run.as_ref().map(|run| {
            let (node, began) = (&run.node, time(run.began_unix_ms));
            let result = match run.ended_unix_ms {
                None => return fact("running", format!("on {node} since {began}")),
                Some(_) if run.is_interrupted => "was interrupted",
                Some(_) if run.failures > 0 => "has failed",
                Some(_) => "has succeeded",
            };
            fact("latest run", format!("began on {node} at {began}, and {result}"))
        });
        let next = self.due_ms(now_ms).map(|due| match due > now_ms {
            true => fact("next", time(due)),
            false => fact("next", "now, on a node that has backup.target"),
        });
        [off, run, next].into_iter().flatten().collect()
    }
}

fn fact(label: &'static str, text: impl Into<String>) -> Line {
    Line { label, text: text.into(), is_command: false }
}

fn command(label: &'static str, text: String) -> Line {
    Line { label, text, is_command: true }
}

fn settings(schedule: &Schedule) -> String {
    let every = format_duration(Duration::from_millis(schedule.every_ms));
    let (hour, minute) = (schedule.start_ms / 3_600_000, schedule.start_ms / 60_000 % 60);
    let kind = if schedule.continuous { "continuous, with a full backup " } else { "" };
    let words = Vec::from_iter(schedule.exclude.iter().map(|it| escape(it.as_bytes(), true)));
    let excluded = match words.is_empty() {
        true => String::new(),
        false => format!(", excluding {}", words.join(" and ")),
    };
    format!(
        "{kind}every {every} from {hour:02}:{minute:02} UTC, keeping {}{excluded}",
        schedule.keep
    )
}

fn time(unix_ms: u64) -> String {
    if unix_ms == 0 { "an unknown time".into() } else { format_time(unix_ms) }
}

/// A text as one word of a POSIX shell.
fn shell_word(text: &str) -> String {
    match text.chars().all(|char| char.is_ascii_alphanumeric() || "/:._-".contains(char)) {
        true => text.into(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
