//! A driver's process: sends it commands, and collects its answers and events.
//!
//! Scenarios write bytes as strings with one character for each byte, so `"\u{ff}"` is the byte 255. This module converts them to and from base64.

use std::collections::{HashMap, VecDeque};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ringfort_testkit::wait_until;
use serde_json::Value;

use crate::language::Language;

/// The longest wait for an answer or an event.
const TIMEOUT: Duration = Duration::from_secs(70);
/// The most commands without an answer.
const RUNNING_MAX: usize = 300;
/// The members of commands that are bytes.
const BYTES: &str = "key value if_value prefix start end suffix channel channel_prefix stream";

pub(crate) struct Driver {
    child: Child,
    input: Mutex<Option<ChildStdin>>,
    inbox: Arc<Inbox>,
    numbers: AtomicU64,
}

#[derive(Default)]
struct Inbox {
    lines: Mutex<Lines>,
    changed: Condvar,
}

#[derive(Default)]
struct Lines {
    running: usize,
    answers: HashMap<u64, Value>,
    events: HashMap<String, VecDeque<Value>>,
    /// Why no further line comes.
    ended: Option<String>,
}

impl Driver {
    pub(crate) fn start(language: Language, variables: &[(&str, &str)]) -> Result<Self> {
        let mut command = language.task("driver")?;
        command.envs(variables.iter().copied()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("{command:?}"))?;
        let output = child.stdout.take().context("the driver has no output")?;
        let inbox = Arc::new(Inbox::default());
        let filled = Arc::clone(&inbox);
        thread::spawn(move || {
            let why = filled
                .fill(output)
                .map_or_else(|it| format!("{it:#}"), |()| "its output ended".into());
            filled.change(|lines| lines.ended = Some(why));
        });
        Ok(Self { input: Mutex::new(child.stdin.take()), child, inbox, numbers: AtomicU64::new(1) })
    }

    /// A number that no command, client or handle has had.
    pub(crate) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a command, and returns its id.
    pub(crate) fn send(&self, mut command: Value) -> Result<u64> {
        let id = self.number();
        let is_transfer = command["do"] == "transfer";
        let is_group = command["do"] == "configure_group";
        let is_bytes = |name: &str| {
            BYTES.split(' ').any(|known| known == name) && !(is_group && name == "start")
                || is_transfer && ["from", "to"].contains(&name)
        };
        convert(&mut command, false, &is_bytes, &encode)?;
        command["id"] = id.into();
        self.inbox.wait("room for a command", |lines| {
            (lines.running < RUNNING_MAX).then(|| lines.running += 1)
        })?;
        let mut input = self.input.lock().unwrap_or_else(PoisonError::into_inner);
        input
            .as_mut()
            .context("the driver is stopped")?
            .write_all(format!("{command}\n").as_bytes())?;
        Ok(id)
    }

    /// Waits for the result or the error of a command.
    pub(crate) fn answer(&self, id: u64) -> Result<Result<Value, Value>> {
        let mut answer = self.inbox.wait("an answer", |lines| lines.answers.remove(&id))?;
        if !answer["error"].is_null() {
            let mut error = answer["error"].take();
            convert(&mut error, false, &|name| name == "key", &decode)?;
            return Ok(Err(error));
        }
        let mut result = answer["ok"].take();
        convert(&mut result, true, &|name| matches!(name, "key" | "value"), &decode)?;
        Ok(Ok(result))
    }

    /// Waits for the next event of a handle, which must not be its failure.
    ///
    /// This skips `progress`, and the warning `outage`, which a busy machine can cause at any time.
    pub(crate) fn event(&self, handle: &str) -> Result<Value> {
        let event =
            self.find_event(handle, |it| it["type"] != "progress" && it["kind"] != "outage")?;
        ensure!(event["type"] != "error", "the handle has failed: {event}");
        Ok(event)
    }

    /// Waits for a wanted event of a handle, and drops the events before it.
    pub(crate) fn find_event(
        &self,
        handle: &str,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        let mut event = self.inbox.wait("an event", |lines| {
            let events = lines.events.get_mut(handle)?;
            std::iter::from_fn(|| events.pop_front()).find(&is_wanted)
        })?;
        convert(&mut event, false, &|name| matches!(name, "key" | "value"), &decode)?;
        Ok(event)
    }

    /// Takes the events of a handle that have arrived, without decoding their bytes.
    pub(crate) fn take_events(&self, handle: &str) -> VecDeque<Value> {
        let mut lines = self.inbox.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.events.remove(handle).unwrap_or_default()
    }

    /// Ends its input. It has to end by itself then.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.input.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let timeout = Duration::from_secs(20);
        let status = wait_until("the driver to end", timeout, || Ok(self.child.try_wait()?))?;
        ensure!(status.success(), "the driver has ended with {status}");
        Ok(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // An orderly end lets it stop its own children. Killing fails only if it has ended.
        if self.finish().is_err() && self.child.kill().is_ok() {
            drop(self.child.wait());
        }
    }
}

impl Inbox {
    fn fill(&self, output: ChildStdout) -> Result<()> {
        for line in BufReader::new(output).lines() {
            let text = line?;
            let mut line: Value =
                serde_json::from_str(&text).with_context(|| format!("{text:.200}"))?;
            match (line["id"].as_u64(), line["handle"].as_str().map(str::to_owned)) {
                (Some(id), _) => self.change(|lines| {
                    lines.running = lines.running.saturating_sub(1);
                    lines.answers.insert(id, line);
                }),
                (None, Some(handle)) => self.change(|lines| {
                    lines.events.entry(handle).or_default().push_back(line["event"].take());
                }),
                (None, None) => bail!("a line has neither id nor handle: {text:.200}"),
            }
        }
        Ok(())
    }

    fn change(&self, change: impl FnOnce(&mut Lines)) {
        change(&mut self.lines.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_all();
    }

    fn wait<T>(&self, what: &str, mut take: impl FnMut(&mut Lines) -> Option<T>) -> Result<T> {
        let end = Instant::now() + TIMEOUT;
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(taken) = take(&mut lines) {
                return Ok(taken);
            }
            if let Some(why) = &lines.ended {
                bail!("the driver has ended while the suite waited for {what}: {why}");
            }
            let left = end.saturating_duration_since(Instant::now());
            ensure!(!left.is_zero(), "timeout while waiting for {what}");
            lines =
                self.changed.wait_timeout(lines, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// Changes the strings that are bytes, and drops members that are `null`, except conditions.
fn convert(
    value: &mut Value,
    has_bytes: bool,
    is_bytes: &impl Fn(&str) -> bool,
    change: &impl Fn(&str) -> Result<String>,
) -> Result<()> {
    match value {
        Value::String(text) if has_bytes => *text = change(text)?,
        Value::Array(items) => {
            items.iter_mut().try_for_each(|item| convert(item, false, is_bytes, change))?;
        }
        Value::Object(members) => {
            members.retain(|name, member| !member.is_null() || name.starts_with("if_"));
            for (name, member) in members {
                convert(member, is_bytes(name), is_bytes, change)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn encode(text: &str) -> Result<String> {
    if text.is_ascii() {
        return Ok(STANDARD.encode(text));
    }
    Ok(STANDARD.encode(text.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>()?))
}

fn decode(text: &str) -> Result<String> {
    let bytes = STANDARD.decode(text).with_context(|| format!("not base64: {text:.100}"))?;
    match bytes.is_ascii() {
        true => Ok(String::from_utf8(bytes)?),
        false => Ok(bytes.into_iter().map(char::from).collect()),
    }
}
