//! `ringfort backup restore --redis N --match PATTERN`: brings chosen Redis keys back into a database that keeps serving.

use std::cell::Cell;

use bytes::Bytes;
use ringfort_backup::{Event, Growth, Restore, Selection, format_time};
use ringfort_import::Host;
use ringfort_import::redis::{Report, Restorer, is_match};
use serde_json::json;

use super::display::Display;
use super::reading::{ask, warn_of_eviction};
use super::signals::unless_stopped;
use crate::arguments::backup::RestoreArguments;
use crate::commands::confirm::Decision;
use crate::commands::copy::console::{Console, failure};
use crate::commands::progress::keys;
use crate::commands::redis::report::listed;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, grouped};

/// The plan names this many of the missing keys, and of the existing keys.
const EXAMPLES_MAX: usize = 5;
const EARLIER: &str = "If the keys were deleted before that time, give an earlier time with --at";
const UNCHANGED: &str = "stopped; nothing was changed";

/// Which keys are restored.
pub(super) struct Wanted<'a> {
    /// The database in the backup, and in the cluster.
    pub(super) database: u32,
    pub(super) into: u32,
    pub(super) pattern: &'a str,
}

/// The matching keys of the point.
#[derive(Default)]
struct Plan {
    missing: Names,
    existing: Names,
    expired: u64,
}

#[derive(Default)]
struct Names {
    count: u64,
    examples: Vec<String>,
}

struct Matching<'a> {
    arguments: &'a RestoreArguments,
    wanted: Wanted<'a>,
    selection: &'a Selection<'a>,
    restorer: Restorer<'a>,
    display: &'a Display,
    console: &'a Console,
    has_begun: Cell<bool>,
}

pub(super) async fn restore(
    arguments: &RestoreArguments,
    options: Restore<'_>,
    wanted: Wanted<'_>,
    display: &Display,
) -> Result<Exit, Failure> {
    let connection = &arguments.change.connection;
    let (console, cluster) = Console::connect(connection, &arguments.retries)?;
    let restorer = Restorer::new(&cluster, wanted.into).await;
    let restorer = restorer.map_err(|error| failure(error, connection.output))?;
    let opened = unless_stopped(Selection::open(options, wanted.database)).await?;
    display.clear();
    let selection = opened.ok_or_else(|| Failure::not_done(UNCHANGED))??;
    let (console, has_begun) = (&*console, Cell::new(false));
    let matching = Matching {
        arguments,
        wanted,
        selection: &selection,
        restorer,
        display,
        console,
        has_begun,
    };
    let ended = unless_stopped(matching.run()).await;
    let (has_begun, point) = (matching.has_begun.get(), selection.point());
    display.clear();
    console.end_pass();
    selection.close().await;
    let why = match ended? {
        Some(Err(failure)) if has_begun => failure.into_message(),
        Some(ended) => return ended,
        None if has_begun => "stopped".into(),
        None => return Err(Failure::not_done(UNCHANGED)),
    };
    // An age such as 15m would choose a later point, which may have the mistake.
    Err(Failure::new(
        Exit::Unknown,
        format_args!(
            "{why}\nSome keys may be restored. For the other keys, repeat the command with --point {point} and without --at"
        ),
    ))
}

impl Matching<'_> {
    async fn run(&self) -> Result<Exit, Failure> {
        let RestoreArguments { replace, at, point, change, .. } = self.arguments;
        let mut growth = self.selection.growth(self.wanted.into).await?;
        let plan = self.plan(&mut growth).await?;
        let (format, verified) = (change.connection.output, &self.selection.verified);
        let (name, time) =
            (output::escape(verified.name.as_bytes()), format_time(verified.unix_ms));
        let Wanted { database, into, pattern } = self.wanted;
        if plan.missing.count + plan.existing.count + plan.expired == 0 {
            let pattern = output::escape(pattern.as_bytes());
            return Err(Failure::new(
                Exit::No,
                format_args!(
                    "no key of Redis database {database} matches \"{pattern}\" in {name} as of {time}. {EARLIER}"
                ),
            ));
        }
        let mut document = json!({
            "name": verified.name, "cluster_id": verified.cluster_id, "time": time, "database": into, "missing": plan.missing.count,
            "existing": plan.existing.count, "expired": plan.expired, "dry_run": change.dry_run,
        });
        if format == Format::Table {
            plan.say(*replace);
        }
        for warning in growth.check()? {
            self.display.show(Event::Warning(warning));
        }
        let count = plan.missing.count + if *replace { plan.existing.count } else { 0 };
        // Keys that were created again hide that the point comes after the mistake.
        let is_newest = at.is_none() && point.is_none();
        if is_newest && count == 0 {
            return Err(Failure::new(
                Exit::No,
                format_args!(
                    "no key is restored, because no matching key of {name} as of {time} is missing. {EARLIER}"
                ),
            ));
        }
        if format == Format::Table && (is_newest || count == 0) {
            output::say(&format!("the restore point is as of {time}. {EARLIER}"));
        }
        let whence = format!("into Redis database {into}, using {name} as of {time}");
        if warn_of_eviction(&change.connection.client()?).await || *replace || change.dry_run {
            let decision = ask(format!("restore {} {whence}", keys(count)), change).await?;
            if let Decision::Stop(exit) = decision {
                if format == Format::Json && change.dry_run {
                    output::print_answer(&document);
                }
                return Ok(exit);
            }
        }
        let report = self.write(plan.missing.count + plan.existing.count).await?;
        if format == Format::Json {
            (document["keys"], document["kept"]) = (json!(report.copied), json!(report.kept));
            document["not_restored"] = listed(&report.not_copied).into();
            output::print_answer(&document);
        } else {
            output::say(&format!("restored {} {whence}", keys(report.copied)));
            for ((_, name), reason) in &report.not_copied {
                let [name, reason] = [name, reason.as_bytes()].map(output::escape);
                output::say(&format!("the key \"{name}\" is not restored: {reason}"));
            }
        }
        Ok(if report.not_copied.is_empty() { Exit::Done } else { Exit::Unknown })
    }

    /// Adds the keys that will be written to `growth`.
    async fn plan(&self, growth: &mut Growth) -> Result<Plan, Failure> {
        let (mut plan, mut next) = (Plan::default(), Some(Bytes::new()));
        while let Some(start) = next {
            let portion =
                self.selection.portion(&|name| is_match(self.wanted.pattern, name), &start).await?;
            let names = Vec::from_iter(portion.keys().map(|key| key.name));
            let sizes = self.restorer.sizes(&names).await.map_err(|error| self.failed(error))?;
            for (key, size) in portion.keys().zip(sizes) {
                if size.is_none() { &mut plan.missing } else { &mut plan.existing }.add(key.name);
                if size.is_none() || self.arguments.replace {
                    growth.add(key, size);
                }
            }
            (plan.expired, next) = (plan.expired + portion.expired, portion.next);
        }
        self.display.clear();
        Ok(plan)
    }

    async fn write(&self, total: u64) -> Result<Report, Failure> {
        let (mut report, mut next) = (Report::default(), Some(Bytes::new()));
        while let Some(start) = next {
            let mut portion =
                self.selection.portion(&|name| is_match(self.wanted.pattern, name), &start).await?;
            next = portion.next.take();
            let stored = self.selection.stored(portion).await?;
            self.display.clear();
            self.has_begun.set(true);
            self.console.begin_pass("restoring", Some(total));
            self.console.advance(report.copied + report.kept);
            let copy = self.restorer.copy(
                self.wanted.database,
                stored,
                self.arguments.replace,
                &mut report,
            );
            copy.await.map_err(|error| self.failed(error))?;
            self.console.end_pass();
        }
        Ok(report)
    }

    fn failed(&self, error: ringfort_import::Error) -> Failure {
        failure(error, self.arguments.change.connection.output)
    }
}

impl Plan {
    fn say(&self, replaces: bool) {
        self.missing.say("missing, to be restored");
        self.existing.say(if replaces {
            "existing, to be overwritten"
        } else {
            "existing, kept without --replace"
        });
        if self.expired > 0 {
            output::say(&format!(
                "expired, left out without --with-expired: {}",
                keys(self.expired)
            ));
        }
    }
}

impl Names {
    fn add(&mut self, name: &[u8]) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("\"{:.100}\"", output::escape(name)));
        }
    }

    fn say(&self, fate: &str) {
        let more = match self.count - self.examples.len() as u64 {
            0 => String::new(),
            more => format!(" and {} more", grouped(more)),
        };
        if self.count > 0 {
            output::say(&format!("{fate}: {}{more}", self.examples.join(", ")));
        }
    }
}
