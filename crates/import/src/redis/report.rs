//! What an import or an export has done, for people and for programs.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::extra::Extra;
use super::key::Word;
use crate::commands::progress::keys;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format, grouped};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Direction {
    #[default]
    Import,
    Export,
}

impl Direction {
    pub(super) fn verb(self) -> &'static str {
        if self == Self::Import { "import" } else { "export" }
    }
}

/// What has become of a key without a problem.
#[derive(Clone, Copy)]
pub(super) enum Done {
    Copied,
    /// The target had a key of that name.
    Kept,
    Equal,
}

/// A reason for each key, by its database in the source and its name.
type Problems = BTreeMap<(u32, Word), String>;

#[derive(Default)]
pub(super) struct Report {
    direction: Direction,
    copied: u64,
    kept: u64,
    equal: u64,
    pub(super) extra: Extra,
    pub(super) not_copied: Problems,
    pub(super) different: Problems,
    /// What helps against the differences, if `--replace` alone does not.
    pub(super) remedy: Option<&'static str>,
}

impl Report {
    pub(super) fn new(direction: Direction) -> Self {
        Self { direction, ..Self::default() }
    }

    pub(super) fn count(&mut self, done: Done, keys: usize) {
        *match done {
            Done::Copied => &mut self.copied,
            Done::Kept => &mut self.kept,
            Done::Equal => &mut self.equal,
        } += keys as u64;
    }

    /// Prints the report of a complete transfer.
    pub(super) fn finish(&self, format: Format) -> Exit {
        let verb = self.direction.verb();
        let extra =
            if self.direction == Direction::Import { "only_in_ringfort" } else { "only_in_target" };
        match format {
            Format::Table => self.say(),
            Format::Json => output::print_answer(&json!({
                format!("{verb}ed"): self.copied,
                "kept": self.kept,
                format!("not_{verb}ed"): listed(&self.not_copied),
                "equal": self.equal,
                "different": listed(&self.different),
                extra: self.extra.remaining,
                "stale": self.extra.stale,
                "deleted": self.extra.deleted,
            })),
        }
        if self.not_copied.is_empty() && self.different.is_empty() && self.extra.stale == 0 {
            Exit::Done
        } else {
            Exit::No
        }
    }

    /// Adds to a failure how far the transfer got.
    pub(super) fn explain(&self, failure: Failure, format: Format) -> Failure {
        let verb = self.direction.verb();
        let failure =
            failure.in_format(format).with_member(&format!("{verb}ed"), self.copied.into());
        let done = keys(self.copied);
        failure.about(format_args!(
            "the {verb} has stopped after {done}, and continues if you run it again"
        ))
    }

    pub(super) fn say(&self) {
        let verb = self.direction.verb();
        let target = if self.direction == Direction::Import { "Ringfort" } else { "the target" };
        for (verdict, problems) in
            [(&*format!("is not {verb}ed"), &self.not_copied), ("differs", &self.different)]
        {
            for ((database, name), reason) in problems {
                let [name, reason] = [name, reason.as_bytes()].map(output::escape);
                output::say(&format!(
                    "the key \"{name}\" of database {database} {verdict}: {reason}"
                ));
            }
        }
        let [left_out, different] = [&self.not_copied, &self.different].map(|it| it.len() as u64);
        let part = |before: &str, count: u64, after: &str| match count {
            0 => String::new(),
            _ => format!(", {before}{}{after}", grouped(count)),
        };
        output::say(&format!(
            "{verb}ed {}{}{}{}\ncompared {}: {} equal{}{}",
            keys(self.copied),
            part("kept ", self.kept, " that existed"),
            part("left out ", left_out, ""),
            part("deleted ", self.extra.deleted, " that the source lacks"),
            keys(self.equal + different),
            grouped(self.equal),
            part("", different, " different"),
            part(&format!("and {target} has "), self.extra.remaining, " more"),
        ));
        if different > 0 {
            output::say(self.remedy.unwrap_or(&format!(
                "To overwrite {target}'s keys, stop the source's writers, and {verb} again with --replace."
            )));
        }
        if self.extra.stale > 0 {
            let remedy = match self.extra.has_protected {
                true if self.direction == Direction::Export => {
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
                keys(self.extra.stale)
            ));
        }
    }
}

/// Says something on standard error while the transfer continues.
pub(super) fn notice(format: Format, message: &str) {
    match format {
        Format::Table => output::say(message),
        Format::Json => output::say(&json!({ "type": "notice", "message": message }).to_string()),
    }
}

fn listed(problems: &Problems) -> Vec<Value> {
    let entry = |((database, name), reason): (&(u32, Word), &String)| {
        let mut entry = Map::from_iter([
            ("database".into(), json!(database)),
            ("reason".into(), json!(reason)),
        ]);
        output::put_bytes(&mut entry, "key", name);
        entry.into()
    };
    problems.iter().map(entry).collect()
}
