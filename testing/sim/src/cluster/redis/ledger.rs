//! Checks each reply against everything that the clients have learned before.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_check::Library;
use ringfort_request::{Code, Done};
use ringfort_types::Outcome;

use super::deliveries::{Deliveries, jobs_in};
use super::replies::Value;
use super::task::{GROUP, ID_BYTES, Task};
use super::{Database, NOT_FOUND, Pipeline, Seen, require};
use crate::cluster::mix::SECOND;
use crate::cluster::node::Reply;
use crate::cluster::report::Violation;

/// A connection gives up after 30 seconds of its node's clock, which may be fast.
const PATIENCE_MIN: u64 = 27 * SECOND;

/// The greatest known value of each counter. The length of the log counts as one.
pub(super) type Floors = BTreeMap<&'static str, u64>;

/// By id, when a lease was first seen, and when it was first known to have expired.
#[derive(Debug, Default)]
struct Leases(BTreeMap<u64, (u64, Option<u64>)>);

#[derive(Debug, Default)]
pub(super) struct Ledger {
    last_id: u64,
    floors: Floors,
    /// For each counter, the number of increments that have begun and may have been applied.
    ceilings: BTreeMap<&'static str, u64>,
    /// The results of acknowledged increments.
    results: BTreeSet<(&'static str, u64)>,
    /// The longest log that was read.
    log: String,
    /// The ids of acknowledged appends, by the length of the log after them.
    appended: BTreeMap<u64, u64>,
    leases: Leases,
    field_leases: Leases,
    library: Library,
    pub(super) function_calls: u64,
    pub(super) seen: Seen,
    pub(super) deliveries: Deliveries,
    pub(super) work: Deliveries,
    /// The id of the last [`Task::Sleep`], until its [`Task::Wake`] is acknowledged.
    pub(super) sleeping: Option<u64>,
}

impl Ledger {
    /// Notes a task before it is sent, and returns its id.
    pub(super) fn begin(&mut self, task: Task, now: u64) -> u64 {
        if let Some(counter) = task.counter() {
            *self.ceilings.entry(counter).or_default() += 1;
        }
        self.last_id += 1;
        match task {
            Task::Pop => self.deliveries.pops_in_doubt += 1,
            Task::Load => self.library.begin_load(self.last_id, now),
            Task::Sleep => self.sleeping = Some(self.last_id),
            _ => {}
        }
        self.last_id
    }

    pub(super) fn floors(&self) -> Floors {
        self.floors.clone()
    }

    pub(super) fn handle_native(
        &mut self,
        task: Task,
        floors: &mut Floors,
        reply: Reply,
    ) -> Result<(), Violation> {
        let Some(counter) = task.counter() else { return Ok(()) };
        match reply.results.and_then(|mut results| results.remove(0)).map(|result| result.done) {
            Ok(Done::Incremented { value, .. }) => {
                self.handle_increment(counter, value.cast_unsigned(), floors)
            }
            Err(refusal) if is_transient(refusal.code) => {
                if refusal.outcome == Some(Outcome::NotApplied) {
                    *self.ceilings.entry(counter).or_default() -= 1;
                }
                Ok(())
            }
            other => Err(broken("answers_fit", format!("{task:?} got {other:?}"))),
        }
    }

    /// Checks the output of a connection. Returns the number of tasks that have got all their replies without an error.
    pub(super) fn handle_output(
        &mut self,
        pipeline: &mut Pipeline,
        now: u64,
        output: &str,
        is_closed: bool,
    ) -> Result<usize, Violation> {
        let (mut lines, mut checked) = (output.lines(), 0);
        let is_script =
            |text: String| ["EVAL", "FCALL", "FUNCTION"].iter().any(|it| text.starts_with(it));
        let has_script = pipeline.tasks.iter().any(|(id, task)| is_script(task.commands(*id)));
        for &(id, task) in &pipeline.tasks {
            let count = task.commands(id).split(';').count();
            let replies = Vec::from_iter((0..count).map_while(|_| Value::decode(&mut lines)));
            let explain = |Violation { name, what }| {
                broken(name, format!("{what}: task {id}, {task:?}, got {replies:?}"))
            };
            if let Some(Value::Error(_)) = replies.get(count - 2) {
                self.handle_failure(id, task).map_err(explain)?;
            }
            match (replies.iter().find_map(Value::error_code), replies.split_last()) {
                // Disks and memories run full.
                (Some("OOM"), _) => {}
                // A native client has overwritten the list.
                (Some("WRONGTYPE"), _) if matches!(task, Task::Cache(..)) => {}
                (Some("ERR" | "EXECABORT"), _) if replies.iter().any(Value::is_killed) => {}
                (Some("ERR"), _) if replies.contains(&Value::Error(NOT_FOUND)) => {
                    self.handle_call(0, (pipeline.sent, now)).map_err(explain)?;
                    checked += 1;
                }
                (Some("NOTBUSY" | "UNKILLABLE"), _) if matches!(task, Task::Kill) => checked += 1,
                (Some("LOADING" | "BUSY"), _) if now - pipeline.sent >= PATIENCE_MIN => {}
                // A connection gives up on a script that may have crashed several leaders.
                (Some("LOADING"), _) if has_script && is_closed => {}
                (None, _) if is_closed && replies.len() < count => {}
                (None, Some((echo, replies))) if echo.number() == Some(id) => {
                    let times = (pipeline.sent, now);
                    self.handle_replies((id, task), replies, &mut pipeline.floors, times)
                        .map_err(explain)?;
                    checked += 1;
                }
                _ => return Err(explain(unfit())),
            }
        }
        Ok(checked)
    }

    /// Compares the final state with all replies.
    pub(super) fn check(self, database: &Database) -> Result<(), Violation> {
        self.check_log()?;
        database.check_edits(&self.seen)?;
        self.seen.check_failures(database.ids("jobs"))?;
        let [pending, left] = database.work();
        self.seen.check_failures(pending.iter().chain(&left).copied())?;
        self.work.check_group(&pending, &left)?;
        self.deliveries.check(&database.ids("jobs"))
    }

    /// The last program of a task has got an error, so that program must never have an effect.
    fn handle_failure(&mut self, id: u64, task: Task) -> Result<(), Violation> {
        self.seen.failed.insert(id);
        if let Some(counter) = task.counter() {
            *self.ceilings.entry(counter).or_default() -= 1;
        }
        if let Task::Load = task {
            self.library.handle_refused(id)?;
        }
        Ok(())
    }

    /// A function has run this version of the library.
    fn handle_call(&mut self, version: u64, (sent, now): (u64, u64)) -> Result<(), Violation> {
        self.function_calls += 1;
        Ok(self.library.handle_call(version, sent, now)?)
    }

    /// Checks that the log has no id twice, and each acknowledged id in its place.
    fn check_log(&self) -> Result<(), Violation> {
        let ids = self.log.as_bytes().chunks(ID_BYTES).map(String::from_utf8_lossy);
        let ids = Vec::from_iter(ids.map(|id| id.parse::<u64>().ok()));
        self.seen.check_failures(ids.iter().flatten().copied())?;
        let is_unique = BTreeSet::from_iter(&ids).len() == ids.len();
        require(is_unique, "redis_applies_once", "the log has an id twice")?;
        let ids = BTreeMap::from_iter((1_u64..).zip(ids));
        let has_all = self.appended.iter().all(|(place, id)| ids.get(place) == Some(&Some(*id)));
        require(has_all, "redis_applies_once", "the log lacks an acknowledged id")
    }

    fn handle_replies(
        &mut self,
        (id, task): (u64, Task),
        replies: &[Value<'_>],
        floors: &mut Floors,
        times: (u64, u64),
    ) -> Result<(), Violation> {
        let number = |value: &Value<'_>| value.number().ok_or_else(unfit);
        let last = replies.last().ok_or_else(unfit)?;
        let results = match last {
            Value::Array(results) => &results[..],
            _ => std::slice::from_ref(last),
        };
        match (task, results) {
            (Task::Count, [value]) => self.handle_increment("count", number(value)?, floors),
            (Task::ReadCount, [value]) => self.handle_read("count", number(value)?, floors),
            (Task::CountWatched, [Value::Null]) => {
                *self.ceilings.entry("count").or_default() -= 1;
                self.handle_read("count", number(&replies[1])?, floors)
            }
            (Task::CountWatched, [value]) => {
                let is_next = number(value)? == number(&replies[1])? + 1;
                require(is_next, "redis_watch_aborts", "the watched key has changed")?;
                self.handle_increment("count", number(value)?, floors)
            }
            (Task::Ghost, _) => {
                require(*last == Value::Null, "redis_watch_aborts", "the watched key came and went")
            }
            (Task::CountPair | Task::ReadPair, [left, right]) => {
                require(left == right, "redis_blocks_are_atomic", "the counters differ")?;
                match task {
                    Task::CountPair => self.handle_increment("pair", number(left)?, floors),
                    _ => self.handle_read("pair", number(left)?, floors),
                }
            }
            (Task::Append, [length]) => {
                let place = number(length)? / ID_BYTES as u64;
                self.appended.insert(place, id);
                self.handle_increment("log", place, floors)
            }
            (Task::ReadLog, [Value::Null]) => self.handle_read("log", 0, floors),
            (Task::ReadLog, [Value::Text(log)]) => {
                if log.starts_with(&self.log) {
                    (*log).clone_into(&mut self.log);
                }
                require(self.log.starts_with(log), "redis_is_linearizable", "the log has forked")?;
                self.handle_read("log", (log.len() / ID_BYTES) as u64, floors)
            }
            (Task::Lease(_), [_, holder]) | (Task::ReadLease, [holder]) => {
                self.leases.handle_read(number(holder)?, times)
            }
            (Task::FieldLease(_) | Task::ReadFieldLease, [.., len, holder]) => {
                let is_exact = number(len)? == number(holder)?.min(1);
                require(is_exact, "redis_expiry_is_final", "HLEN counts an expired field")?;
                self.field_leases.handle_read(number(holder)?, times)
            }
            (Task::Move(_), [_, _, moves]) => {
                self.handle_increment("moves", number(moves)?, floors)
            }
            (Task::ReadSize, [size, moves]) => {
                let expected = if number(moves)? == 0 { 0 } else { 2 };
                require(number(size)? == expected, "redis_blocks_are_atomic", "a move is torn")?;
                self.handle_read("moves", number(moves)?, floors)
            }
            (Task::Edit, [length, ..]) => {
                self.seen.edits.insert(id, last.words());
                self.handle_increment("order", number(length)?, floors)
            }
            (Task::Look, [length, ..]) => {
                self.seen.looks.entry(number(length)?).or_default().push((id, last.words()));
                self.handle_read("order", number(length)?, floors)
            }
            (Task::Load, [Value::Text("a")]) => {
                self.library.handle_loaded(id, times.1);
                Ok(())
            }
            (Task::CallVersion, [version]) => self.handle_call(number(version)?, times),
            (Task::CallCount, [version, value]) => {
                self.handle_call(number(version)?, times)?;
                self.handle_increment("count", number(value)?, floors)
            }
            (Task::Sleep, _)
                if replies.iter().any(|it| it.words().starts_with(&format!("w{id} "))) =>
            {
                Ok(())
            }
            (Task::Take, _) => {
                jobs_in(&last.words()).into_iter().try_for_each(|id| self.work.handle_popped(id))
            }
            _ => self.handle_elements((id, task), results),
        }
    }

    /// Handles the results of a task that pushes or pops.
    fn handle_elements(
        &mut self,
        (id, task): (u64, Task),
        results: &[Value<'_>],
    ) -> Result<(), Violation> {
        match (task, results) {
            (Task::Cache(..), [.., Value::Array(list)]) => {
                let is_whole = list.chunk_by(PartialEq::eq).all(|group| group.len() == GROUP)
                    && list.last().and_then(Value::number) == Some(id);
                require(is_whole, "redis_collections_are_whole", "a group is incomplete")?;
            }
            (Task::Kill, [Value::Text("OK")]) => {}
            (Task::Push, [_]) => _ = self.deliveries.pushed.insert(id),
            (Task::Enqueue, [_]) => _ = self.work.pushed.insert(id),
            (Task::Pop, [Value::Null]) => self.deliveries.pops_in_doubt -= 1,
            (Task::Pop, [Value::Text("jobs"), job]) => {
                self.deliveries.pops_in_doubt -= 1;
                self.deliveries.handle_popped(job.number().ok_or_else(unfit)?)?;
            }
            (Task::Wake(woken), [_]) => self.sleeping = self.sleeping.filter(|id| *id != woken),
            _ => return Err(unfit()),
        }
        Ok(())
    }

    fn handle_increment(
        &mut self,
        counter: &'static str,
        value: u64,
        floors: &mut Floors,
    ) -> Result<(), Violation> {
        if value <= floor(floors, counter) || !self.results.insert((counter, value)) {
            let what = format!("an increment of {counter} has returned {value} again");
            return Err(broken("redis_is_linearizable", what));
        }
        self.handle_read(counter, value, floors)
    }

    /// `floors` has what was known when the pipeline was sent, and what its earlier tasks have shown.
    fn handle_read(
        &mut self,
        counter: &'static str,
        value: u64,
        floors: &mut Floors,
    ) -> Result<(), Violation> {
        let (least, most) = (floor(floors, counter), floor(&self.ceilings, counter));
        let what = format!("{counter} is {value}, and not between {least} and {most}");
        require(value >= least, "redis_is_linearizable", &what)?;
        require(value <= most, "redis_applies_once", &what)?;
        floors.insert(counter, value);
        self.floors.insert(counter, value.max(floor(&self.floors, counter)));
        Ok(())
    }
}

impl Leases {
    /// Only expiry ends a lease, so every other lease that was seen before this read has expired. `holder` is 0 for none.
    fn handle_read(&mut self, holder: u64, (sent, now): (u64, u64)) -> Result<(), Violation> {
        for (id, (seen, expired)) in &mut self.0 {
            if *id != holder && *seen < sent {
                expired.get_or_insert(now);
            }
        }
        let expired = (holder > 0).then(|| self.0.entry(holder).or_insert((now, None)).1);
        let is_possible = expired.flatten().is_none_or(|expired| expired >= sent);
        require(is_possible, "redis_expiry_is_final", "an expired key or field has returned")
    }
}

fn floor(floors: &Floors, counter: &str) -> u64 {
    floors.get(counter).copied().unwrap_or(0)
}

/// A conflict is a locked key.
fn is_transient(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable | Code::Timeout | Code::Overloaded | Code::StorageFull | Code::Conflict
    )
}

fn unfit() -> Violation {
    broken("redis_replies_fit", "the replies do not fit".into())
}

fn broken(name: &'static str, what: String) -> Violation {
    Violation { name, what }
}
