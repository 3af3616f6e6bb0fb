//! Runs the programs of requests one after another, at one time, and collects their effects.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::redis::{
    Activity, Effect, Ending, Obstacle, Part, Program, RedisAnswer, RedisRequest, Shape, Store,
};

use crate::buffer::Buffer;
use crate::db::{Db, Running};
use crate::error::{Error, Result};
use crate::leader::Moment;
use crate::program_limits::{Mode, WORK_MAX};
use crate::reply::{Reply, dispose_reply, put_length};
use crate::{Leader, QuotaGrowth, command, long, quota_growth, series};

/// A round takes no further program after this many bytes of effects and replies, or after this much work.
const BYTES_TARGET: usize = 256 << 10;
const WORK_TARGET: Duration = Duration::from_millis(5);
/// A program with this much work appears in `SLOWLOG`. Such a program fills its round, so it is the last of its answer.
pub const SLOW_WORK: Duration = Duration::from_millis(10);
const _: () = assert!(SLOW_WORK.as_nanos() >= WORK_TARGET.as_nanos());
/// The keys of so many programs of a pipeline are loaded together.
const WARMED_PROGRAMS: usize = 32;
/// Nodes accept no larger wait from each other.
const WAIT_BYTES_MAX: usize = 30 << 10;

/// What a program would add to a round.
#[derive(Clone, Debug, Default)]
pub struct Growth {
    /// The size and the number of the round's effects, with those of the program.
    pub bytes: usize,
    pub effects: usize,
    /// By how many bytes the program lets the data grow. 0: the data shrinks or stays as large.
    pub net_bytes: usize,
    /// By how many bytes the program lets the data shrink.
    pub freed_bytes: usize,
    /// The size of the values that the program adds to the round.
    pub value_bytes: usize,
    /// The size of the reply, which the log stores for retries. A small reply may count as 0.
    pub reply_bytes: usize,
    /// Whether the program creates pages of a collection.
    pub adds_pages: bool,
    /// Whether the program's first write removes or moves something.
    pub removes_first: bool,
    /// Whether the program is a series of commands, which run one by one unless the series is admitted. No client sees its refusal.
    pub is_tentative: bool,
    /// The quotas in which the program has written keys.
    pub quotas: Vec<QuotaGrowth>,
}

impl Growth {
    /// Only a reply beyond this size needs admission.
    pub const SMALL_REPLY_BYTES: usize = 64 << 10;
}

/// Whether there is room for the effects of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    Admit,
    /// The program meets [`Obstacle::Room`].
    Wait,
    /// The program fails with `OOM` and this explanation.
    Refuse(String),
}

/// The programs that become one entry. Requests that only read also use a round, which stays empty.
#[derive(Debug)]
pub struct Round {
    moment: Moment,
    buffer: Buffer,
    reply_bytes: usize,
    work: Duration,
    /// A program whose reply would make the answer to its request larger than this meets [`Obstacle::Answers`].
    pub answer_bytes_max: usize,
    /// Whether a program that exceeds a limit meets [`Obstacle::Long`] instead of failing.
    pub allows_long: bool,
    /// Whether consecutive commands may share one open collection. If such a series fails, its reads are repeated.
    pub allows_series: bool,
    /// So many bytes of patched pages count only with a quarter towards the size of the round. Every replica has to read these pages.
    pub patched_bytes_max: usize,
}

impl Round {
    #[must_use]
    pub fn new(moment: Moment) -> Self {
        Self {
            moment,
            buffer: Buffer::default(),
            reply_bytes: 0,
            work: Duration::ZERO,
            answer_bytes_max: usize::MAX,
            allows_long: false,
            allows_series: true,
            patched_bytes_max: 0,
        }
    }

    /// Whether the round should take no further request.
    #[must_use]
    pub fn is_full(&self) -> bool {
        is_full(&self.buffer, self.patched_bytes_max, self.reply_bytes, self.work)
    }

    /// The estimated time that the programs have taken, including those that were undone.
    #[must_use]
    pub fn work(&self) -> Duration {
        self.work
    }

    /// Counts time that the store has taken.
    pub fn add_work(&mut self, work: Duration) {
        self.work += work;
    }

    /// The size and the number of the effects.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        (self.buffer.totals.bytes, self.buffer.totals.effects)
    }

    /// Runs the first programs of a request, until the round is full. `admit` is asked for each program that writes, or
    /// whose large reply goes into the log.
    ///
    /// # Errors
    /// The first program has met an obstacle, and the request has changed nothing.
    pub fn run(
        &mut self,
        (store, leader): (&mut dyn Store, &mut Leader),
        request: &RedisRequest,
        admit: &mut dyn FnMut(Growth) -> Admission,
    ) -> std::result::Result<RedisAnswer, Obstacle> {
        let mode = if self.allows_long { Mode::FirstAttempt } else { Mode::Short };
        let mut db = Db::new(store, &mut self.buffer, leader, request, self.moment, mode);
        let (mut replies, mut answer) = (Vec::new(), RedisAnswer::default());
        let mut activity = Activity::default();
        // The programs before this position run one by one.
        let mut single_until = if self.allows_series { 0 } else { usize::MAX };
        while let Some(program) = request.programs.get(answer.lengths.len()) {
            let position = answer.lengths.len();
            let programs = &request.programs[position..];
            if position >= single_until
                && let length @ 1.. = series::length(programs)
            {
                let (series, bytes_max) = (programs[..length].iter(), self.answer_bytes_max);
                let result = run_series(&mut db, series, &mut replies, bytes_max, admit);
                let work = Duration::from_nanos(db.work().min(WORK_MAX));
                self.work += work;
                match result {
                    Some(lengths) => {
                        answer.lengths.extend(lengths);
                        activity.slow_us = slow_us(work);
                    }
                    None => single_until = position + length,
                }
                let reply_bytes = self.reply_bytes + replies.len();
                if !answer.lengths.is_empty()
                    && is_full(db.buffer, self.patched_bytes_max, reply_bytes, self.work)
                {
                    break;
                }
                continue;
            }
            if position % WARMED_PROGRAMS == 0
                && let [_, _, _, ..] = programs
            {
                db.warm(&programs[..programs.len().min(WARMED_PROGRAMS)]);
            }
            let start = replies.len();
            let result = run_program(&mut db, program, &mut replies);
            let result = db.unless_guessed(result).and_then(|ending| {
                if replies.len() + ending.as_ref().map_or(0, Ending::encoded_len)
                    > self.answer_bytes_max
                {
                    return Err(Obstacle::Answers.into());
                }
                let reply_bytes = Some(replies.len() - start)
                    .filter(|bytes| *bytes > Growth::SMALL_REPLY_BYTES && request.is_write());
                check_room(&mut db, program, reply_bytes, admit).map(|()| ending)
            });
            let work = Duration::from_nanos(db.work().min(WORK_MAX));
            self.work += work;
            match result {
                Ok(ending) => {
                    add_activity(&mut activity, &db.running.activity);
                    answer.ending = ending;
                }
                Err(error) => {
                    db.buffer.undo_program();
                    replies.truncate(start);
                    match error.or_long(self.allows_long) {
                        Error::Obstacle(obstacle) if obstacle != Obstacle::Disk || position > 0 => {
                            if obstacle == Obstacle::Fetch {
                                prefetch(&mut db, programs);
                            }
                            if position == 0 || obstacle == Obstacle::Failure {
                                return Err(obstacle);
                            }
                            break;
                        }
                        error => Reply::from(error).encode(db.protocol(), &mut replies),
                    }
                }
            }
            db.buffer.keep_program();
            activity.slow_us = slow_us(work);
            if answer.ending.is_some() {
                break;
            }
            answer.lengths.push(u32::try_from(replies.len() - start).unwrap_or(u32::MAX));
            let reply_bytes = self.reply_bytes + replies.len();
            if is_full(db.buffer, self.patched_bytes_max, reply_bytes, self.work) {
                break;
            }
        }
        answer.replies = replies.into();
        answer.activity = (activity != Activity::default()).then_some(activity);
        self.reply_bytes += answer.encoded_len();
        Ok(answer)
    }

    /// Runs [requests that can form a series](crate::requests_in_series), and returns the answers to the first of them. The last answer may
    /// lack some replies. Without an answer, nothing has changed, and the caller has to run the requests one by one.
    pub fn run_together(
        &mut self,
        (store, leader): (&mut dyn Store, &mut Leader),
        requests: &[impl AsRef<RedisRequest>],
        admit: &mut dyn FnMut(Growth) -> Admission,
    ) -> Vec<RedisAnswer> {
        let Some(first) = requests.first().map(AsRef::as_ref) else { return Vec::new() };
        let mut db = Db::new(store, &mut self.buffer, leader, first, self.moment, Mode::Short);
        let (programs, mut replies) =
            (requests.iter().flat_map(|it| &it.as_ref().programs), Vec::new());
        let lengths = run_series(&mut db, programs, &mut replies, usize::MAX, admit);
        let work = Duration::from_nanos(db.work().min(WORK_MAX));
        self.work += work;
        let (mut lengths, mut replies) = (lengths.into_iter().flatten(), &replies[..]);
        let mut answers = Vec::from_iter(requests.iter().map_while(|request| {
            let lengths = Vec::from_iter(lengths.by_ref().take(request.as_ref().programs.len()));
            let own =
                replies.split_off(..lengths.iter().map(|len| *len as usize).sum::<usize>())?;
            let replies = Bytes::copy_from_slice(own);
            (!lengths.is_empty()).then(|| RedisAnswer {
                replies,
                lengths,
                ..RedisAnswer::default()
            })
        }));
        if let Some((last, slow_us)) = answers.last_mut().zip(slow_us(work)) {
            last.activity = Some(Activity { slow_us: Some(slow_us), ..Activity::default() });
        }
        self.reply_bytes += answers.iter().map(Message::encoded_len).sum::<usize>();
        answers
    }

    /// Runs work of the leader itself as a program of a database, with all permissions.
    ///
    /// # Errors
    /// The work has failed, and has changed nothing.
    pub fn run_internal<T>(
        &mut self,
        (store, leader): (&mut dyn Store, &mut Leader),
        database: u32,
        work: impl FnOnce(&mut Db<'_>) -> Result<T>,
    ) -> Result<T> {
        let (sequence, value_bytes_max, program_bytes_max) = (1, u64::MAX, u64::MAX);
        let request = RedisRequest {
            database,
            sequence,
            value_bytes_max,
            program_bytes_max,
            ..RedisRequest::default()
        };
        let mut db = Db::new(store, &mut self.buffer, leader, &request, self.moment, Mode::Short);
        let result = work(&mut db);
        let result = db.unless_guessed(result);
        self.work += Duration::from_nanos(db.work().min(WORK_MAX));
        match result {
            Ok(_) => self.buffer.keep_program(),
            Err(_) => self.buffer.undo_program(),
        }
        result
    }

    /// The last state of each key that the programs have written, and then their messages.
    #[must_use]
    pub fn into_effects(self) -> Vec<Effect> {
        self.buffer.into_effects().collect()
    }
}

pub(crate) fn slow_us(work: Duration) -> Option<u64> {
    u64::try_from(work.as_micros()).ok().filter(|_| work >= SLOW_WORK)
}

/// Adds the counts of a finished program to those of its request.
fn add_activity(sum: &mut Activity, program: &Activity) {
    (sum.hits, sum.misses) = (sum.hits + program.hits, sum.misses + program.misses);
    sum.flushed_unix_ms = sum.flushed_unix_ms.or(program.flushed_unix_ms);
}

fn is_full(buffer: &Buffer, patched_bytes_max: usize, reply_bytes: usize, work: Duration) -> bool {
    // A patched page needs little space in the log, but is still copied in memory.
    let bytes = buffer
        .totals
        .bytes
        .saturating_sub(buffer.totals.patched_bytes.min(patched_bytes_max) / 4 * 3);
    bytes + reply_bytes >= BYTES_TARGET || work >= WORK_TARGET
}

/// Runs and keeps the first programs of a series, and returns the lengths of their replies. `None`: nothing has changed.
fn run_series<'a>(
    db: &mut Db<'_>,
    programs: impl Iterator<Item = &'a Program>,
    replies: &mut Vec<u8>,
    answer_bytes_max: usize,
    admit: &mut dyn FnMut(Growth) -> Admission,
) -> Option<Vec<u32>> {
    let start = replies.len();
    let lengths = series::run(db, programs, replies).filter(|_| {
        replies.len() <= answer_bytes_max
            && growth_of(db).is_ok_and(|growth| {
                growth
                    .is_none_or(|it| admit(Growth { is_tentative: true, ..it }) == Admission::Admit)
            })
    });
    if lengths.is_some() {
        db.buffer.keep_program();
    } else {
        db.buffer.undo_program();
        replies.truncate(start);
    }
    lengths
}

/// Appends the program's reply, or returns what the program has instead of a reply. After an error, the caller undoes the program.
pub(crate) fn run_program(
    db: &mut Db<'_>,
    program: &Program,
    out: &mut Vec<u8>,
) -> Result<Option<Ending>> {
    db.running = Running::default();
    (db.running.is_alone, db.running.resume_after) =
        (!program.is_block && !program.is_whole, program.resume_after.clone());
    db.running.counts_deadlines = program.counts_deadlines;
    let start = out.len();
    for watched in &program.watched {
        if db.has_changed(watched)? {
            Reply::NullArray.encode(db.protocol(), out);
            return Ok(None);
        }
    }
    if program.is_block {
        put_length(out, b'*', program.calls.len());
    }
    for call in &program.calls {
        if let Some(reply) = &call.reply {
            out.extend_from_slice(reply);
            continue;
        }
        db.running.receivers = call.receivers;
        let result = command::resolve(&call.arguments).and_then(|it| db.call(it, &call.arguments));
        let (reply, ending) = match (result, db.running.ending.take()) {
            (Ok(_), Some(Ending::Blocked(it))) if it.wait.encoded_len() > WAIT_BYTES_MAX => (
                Reply::error("ERR the keys on which a command blocks may have at most 30 KiB"),
                None,
            ),
            // The block is undone in the end, but the disk then reads the pages of many commands at once.
            (Err(Error::Obstacle(Obstacle::Fetch)), _) if db.guess() => continue,
            (Ok(reply), ending) => (reply, ending),
            (Err(Error::Failed(text)), _) => (Reply::Error(text), None),
            // A script keeps its earlier writes.
            (Err(Error::Denied(text)), _) if !program.is_block => (Reply::error(text), None),
            (Err(error), _) => return Err(error),
        };
        let bytes = reply.bytes();
        if let Err(error) =
            db.check_reply(out.len() - start + bytes).and_then(|()| db.spend(bytes as u64))
        {
            dispose_reply(reply);
            return Err(error);
        }
        let is_step = program.resume_after.is_some() && !matches!(reply, Reply::Error(_));
        match ending.or_else(|| is_step.then(|| Ending::Part(Part::default()))) {
            Some(Ending::Part(part)) => return Ok(Some(Ending::Part(with_reply(db, part, reply)))),
            Some(ending) if !program.is_block => return Ok(Some(ending)),
            _ if db.is_long() => encode_in_pieces(db, reply, out),
            _ => reply.encode(db.protocol(), out),
        }
    }
    Ok(None)
}

/// Appends a reply, and moves each complete piece out of the output.
fn encode_in_pieces(db: &mut Db<'_>, reply: Reply, out: &mut Vec<u8>) {
    let (protocol, size) = (db.protocol(), db.leader.limits.piece_bytes);
    reply.encode_with(protocol, out, &mut |out| {
        if out.len() >= size {
            for piece in out.chunks_exact(size) {
                db.running.reply_pieces.push(Bytes::copy_from_slice(piece));
                long::pause_if_due();
            }
            out.drain(..out.len() / size * size);
        }
    });
    db.release_all();
}

fn with_reply(db: &Db<'_>, part: Part, reply: Reply) -> Part {
    let mut elements = Vec::new();
    let (shape, count) = match reply {
        Reply::Integer(count) => (Shape::Integer, count.unsigned_abs()),
        Reply::Array(all) => {
            all.iter().for_each(|each| each.encode(db.protocol(), &mut elements));
            (Shape::Array, all.len() as u64)
        }
        _ => (Shape::Status, 0),
    };
    Part { shape: shape.into(), count, elements: elements.into(), ..part }
}

/// `None`: the program has written nothing.
pub(crate) fn growth_of(db: &mut Db<'_>) -> Result<Option<Growth>> {
    let Some(removes_first) = db.running.removes_first else { return Ok(None) };
    let (before, after) = (db.buffer.before_program(), db.buffer.totals);
    let (added, removed) = (after.bytes + before.replaced, before.bytes + after.replaced);
    Ok(Some(Growth {
        bytes: after.bytes,
        effects: after.effects,
        net_bytes: added.saturating_sub(removed),
        freed_bytes: removed.saturating_sub(added),
        value_bytes: (after.bytes - after.key_bytes)
            .saturating_sub(before.bytes - before.key_bytes),
        reply_bytes: 0,
        adds_pages: db.running.adds_pages,
        removes_first,
        is_tentative: false,
        quotas: quota_growth::of_program(db)?,
    }))
}

fn check_room(
    db: &mut Db<'_>,
    program: &Program,
    reply_bytes: Option<usize>,
    admit: &mut dyn FnMut(Growth) -> Admission,
) -> Result<()> {
    let mut growth = growth_of(db)?;
    if let Some(bytes) = reply_bytes {
        growth.get_or_insert_default().reply_bytes = bytes;
    }
    match growth.map_or(Admission::Admit, &mut *admit) {
        Admission::Admit => Ok(()),
        Admission::Wait => Err(Obstacle::Room.into()),
        Admission::Refuse(detail) => {
            keep_scripts(db, program, admit);
            Err(format!("OOM command not allowed: {detail}").into())
        }
    }
}

/// Undoes a refused program, but stores its scripts if the node has room for them. After one `EVAL`, clients send only the digest.
#[cfg(feature = "lua")]
fn keep_scripts(db: &mut Db<'_>, program: &Program, admit: &mut dyn FnMut(Growth) -> Admission) {
    db.buffer.undo_program();
    (db.running.removes_first, db.running.adds_pages) = (None, false);
    // After a failure, the client gets `NOSCRIPT`, and sends the script again.
    let growth = crate::script::remember(db, program).and_then(|()| growth_of(db));
    if growth.is_ok_and(|growth| growth.map(admit) == Some(Admission::Admit)) {
        db.buffer.keep_program();
    }
}

#[cfg(not(feature = "lua"))]
fn keep_scripts(_: &mut Db<'_>, _: &Program, _: &mut dyn FnMut(Growth) -> Admission) {}

/// Lets the disk read the keys of all programs at once, instead of one key in each attempt.
fn prefetch(db: &mut Db<'_>, programs: &[Program]) {
    const KEYS_MAX: usize = 1024;
    let mut begun = 0;
    for name in names_in(programs) {
        begun += usize::from(!db.prefetch(name));
        if begun == KEYS_MAX {
            break;
        }
    }
}

/// The keys that the calls of programs name.
pub(crate) fn names_in(programs: &[Program]) -> impl Iterator<Item = &Bytes> {
    let calls = programs.iter().flat_map(|program| &program.calls);
    calls
        .filter_map(|call| Some(command::find(call.arguments.first()?)?.keys_in(&call.arguments)))
        .flatten()
}
