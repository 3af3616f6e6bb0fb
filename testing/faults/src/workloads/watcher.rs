//! A watcher of all keys of a round. It resumes at another host when its connection ends, and now and then without a reason.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use ringfort_check::{Event, Line, Operation, Watched};
use serde_json::Value;

use crate::Violation;
use crate::caller::{Caller, State, entry_of, require_equal};
use crate::contents::listing;
use crate::operator::{TIMEOUT, eventually};

#[derive(Default)]
pub(crate) struct Watcher {
    lines: Vec<(u64, Line)>,
    /// The last answer which said that its history is gone.
    pub(crate) gone: Option<String>,
    /// `None`: it begins with the state.
    token: Option<String>,
    /// The newest version of each key, and its value unless that is a removal.
    held: BTreeMap<String, (u64, Option<String>)>,
}

impl Watcher {
    /// Reads from one connection. `is_enough` is asked after each line; after one of progress, with the time up to which it has everything.
    pub(crate) fn follow(
        &mut self,
        caller: &mut Caller,
        prefix: &str,
        is_enough: impl Fn(Option<u64>) -> bool,
    ) -> Result<()> {
        let target =
            format!("/v1/watch?prefix={prefix}&from={}", self.token.as_deref().unwrap_or("state"));
        let asked_us = caller.now_us();
        let Ok(lines) = caller.move_on().lines(&target) else { return Ok(()) };
        let mut lines = lines.map_while(Result::ok);
        match lines.next().unwrap_or_default().split(' ').nth(1) {
            Some("200") => {}
            None | Some("409" | "429" | "503" | "504") => return Ok(()),
            Some("410") => {
                (self.token, self.gone) = (None, lines.last());
                return Ok(());
            }
            Some(status) => bail!("a watch has got {status} {:?}", lines.last()),
        }
        if self.token.is_none() {
            self.held.clear();
        }
        self.lines.push((asked_us, if self.token.is_some() { Line::Resumed } else { Line::Reset }));
        let mut body = lines.skip_while(|line| !line.is_empty()).skip(1);
        while let Some(text) = body.next() {
            let line: Value = match serde_json::from_str(&text) {
                Ok(line) => line,
                Err(_) if body.next().is_none() => break,
                Err(error) => bail!("a watch has got {text}: {error}"),
            };
            self.take(&line, caller.now_us())?;
            caller.count_served();
            let through_us =
                line["behind_ms"].as_u64().map(|ms| caller.now_us().saturating_sub(ms * 1000));
            if is_enough(through_us) || caller.random.below(10_000) == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Follows until the watcher has all changes that were made before this call, and the cluster's state.
    pub(crate) fn await_state(&mut self, caller: &mut Caller, prefix: &str) -> Result<()> {
        let (asked_us, until) = (caller.now_us(), Instant::now() + TIMEOUT);
        let state = caller.list(&listing(prefix))?;
        eventually("a watcher to have the state", || {
            let is_enough = |through_us| through_us > Some(asked_us) || Instant::now() > until;
            self.follow(caller, prefix, is_enough).context(Violation)?;
            require_equal(&self.state(), &state)
        })
    }

    fn take(&mut self, line: &Value, now_us: u64) -> Result<()> {
        let token = line["token"].as_str().with_context(|| format!("no token in {line}"))?;
        self.token = (token != "state").then(|| token.to_owned());
        let got = match line["type"].as_str().unwrap_or_default() {
            kind @ ("put" | "delete" | "expire") => {
                let (key, version) =
                    line["key"].as_str().zip(line["version"].as_u64()).context("no key")?;
                let value = if kind == "put" { Some(entry_of(line)?.0) } else { None };
                let held = self.held.entry(key.to_owned()).or_default();
                if version > held.0 {
                    *held = (version, value.clone());
                }
                Line::Change(key.to_owned(), version, value)
            }
            "current" => Line::Current,
            "progress" => Line::Progress(line["behind_ms"].as_u64().context("no time")? * 1000),
            "end" if line["code"] == "unavailable" || line["code"] == "not_primary" => {
                return Ok(());
            }
            "end" if line["code"] == "history_gone" => {
                self.gone = Some(line.to_string());
                return Ok(());
            }
            _ => bail!("a watch has got {line}"),
        };
        self.lines.push((now_us, got));
        Ok(())
    }

    /// What its changes add up to.
    fn state(&self) -> State {
        let present = |(key, (version, value)): (&String, &(u64, Option<String>))| {
            Some((key.clone(), (value.clone()?, *version)))
        };
        self.held.iter().filter_map(present).collect()
    }

    /// Its lines for the checker. Progress counts from when it was sent, which may be long before it arrived. So it gets the earliest
    /// possible time: that of its connection, or of the latest put before it.
    pub(crate) fn into_watched(mut self, prefix: &str, history: &[Event]) -> Watched {
        let mut requested = HashMap::new();
        for event in history {
            if let Operation::Put { value, .. } = &event.operation {
                requested.entry((event.key.as_str(), value.as_str())).or_insert(event.invoked_us);
            }
        }
        let mut earliest_us = 0;
        for (at_us, line) in &mut self.lines {
            match line {
                Line::Reset | Line::Resumed => earliest_us = *at_us,
                Line::Change(key, _, Some(value)) => {
                    earliest_us = earliest_us
                        .max(*requested.get(&(key.as_str(), value.as_str())).unwrap_or(&0));
                }
                Line::Progress(_) => *at_us = earliest_us,
                _ => {}
            }
        }
        Watched { prefix: prefix.to_owned(), is_exact: false, lines: self.lines }
    }
}
