//! The result of a check.

use std::fmt;

use crate::{Anomaly, Event};

/// The rules that a history can violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// The history is well-formed. It is not if, for example, a value is put twice on one key, or a response does not match its
    /// request.
    WellFormed,
    /// Each value that is read was written to that key by a put that may have taken effect.
    NoInventedValue,
    /// Each write has exactly one version, and no two writes of a key have the same.
    OneVersionPerWrite,
    /// All attempts of one write have the same result.
    RetriesAgree,
    /// The operations have an order that explains all responses.
    Linearizable,
    /// Keys expire neither too early nor too late. Without TTLs, the operations would have an order.
    ExpiryInTime,
    /// Writes take effect exactly if their condition holds. Without conditions, the operations would have an order.
    ConditionsHold,
    /// Stale reads are not older than they claim. Without them, the operations would have an order.
    StaleWithinBound,
    /// The dependencies between transactions have no cycle.
    StrictlySerializable,
    /// Transactions take effect as a whole. Each key has an order by itself and no cycle was found, but the keys together have no order.
    AllOrNothing,
    /// A counter has each acknowledged increment once, and each one of unknown outcome at most once.
    CountIsExact,
}

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated rule.
    pub rule: Rule,
    /// The name of the anomaly, for cycles and for reads of writes that did not take effect.
    pub anomaly: Option<Anomaly>,
    /// The key, or one of several.
    pub key: String,
    /// An explanation.
    pub message: String,
    /// The contradicting events. The first one has no place in any order.
    pub events: Vec<Event>,
}

impl Violation {
    pub(crate) fn new(rule: Rule, message: impl Into<String>, events: &[&Event]) -> Self {
        Self {
            rule,
            anomaly: None,
            key: events.first().map_or_default(|event| event.key.clone()),
            message: message.into(),
            events: events.iter().map(|event| (*event).clone()).collect(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let anomaly = self.anomaly.map_or_default(|anomaly| format!(" ({anomaly})"));
        write!(f, "{:?}{anomaly}: key {}: {}", self.rule, self.key, self.message)?;
        for event in &self.events {
            let line = serde_json::to_string(event).map_err(|_| fmt::Error)?;
            write!(f, "\n    {}", shortened(&line))?;
        }
        Ok(())
    }
}

/// Truncates lines with long values.
fn shortened(line: &str) -> String {
    const LINE_CHARS_MAX: usize = 400;
    if line.chars().count() <= LINE_CHARS_MAX {
        return line.to_owned();
    }
    line.chars().take(LINE_CHARS_MAX).chain(['…']).collect()
}

/// The overall result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All keys were decided, and there are no violations.
    Passed,
    /// There are violations.
    Violated,
    /// There are no known violations, but the search reached its limit for some keys.
    Undecided,
}

/// The result of a check, with counters that show how much the history contained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// All violations.
    pub violations: Vec<Violation>,
    /// The keys whose search reached its limit. Keys that atomic batches join are listed together.
    pub undecided: Vec<Vec<String>>,
    /// The number of keys.
    pub keys: usize,
    /// The number of sets of keys that atomic batches join.
    pub joined: usize,
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of writes with an unknown outcome.
    pub unknown: usize,
    /// The number of writes with an unknown outcome whose value was read.
    pub unknown_seen: usize,
    /// The number of successful reads and failed conditions.
    pub reads: usize,
    /// The number of steps of all searches.
    pub steps: u64,
}

impl Report {
    /// The overall result.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        if !self.violations.is_empty() {
            Verdict::Violated
        } else if !self.undecided.is_empty() {
            Verdict::Undecided
        } else {
            Verdict::Passed
        }
    }

    /// Whether all keys were decided and there are no violations.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.verdict() == Verdict::Passed
    }

    /// Whether a rule is violated.
    #[must_use]
    pub fn breaks(&self, rule: Rule) -> bool {
        self.violations.iter().any(|found| found.rule == rule)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 10;
        write!(
            f,
            "{} keys ({} sets joined by atomic batches), {} acknowledged writes, {} writes with an unknown outcome ({} of them read), \
             {} reads, {} steps: {} violations, {} undecided",
            self.keys,
            self.joined,
            self.acknowledged,
            self.unknown,
            self.unknown_seen,
            self.reads,
            self.steps,
            self.violations.len(),
            self.undecided.len()
        )?;
        for violation in self.violations.iter().take(SHOWN_MAX) {
            write!(f, "\n  {violation}")?;
        }
        for keys in self.undecided.iter().take(SHOWN_MAX) {
            write!(f, "\n  undecided: {}", keys.join(", "))?;
        }
        let hidden = self.violations.len().saturating_sub(SHOWN_MAX)
            + self.undecided.len().saturating_sub(SHOWN_MAX);
        if hidden > 0 {
            write!(f, "\n  … and {hidden} more")?;
        }
        Ok(())
    }
}
