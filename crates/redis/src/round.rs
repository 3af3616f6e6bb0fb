//! Runs the programs of requests one after another, at one time, and collects their effects.

mod admission;

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::redis::{
    Activity, Call, Ending, Obstacle, Part, Program, ProgramIter, RedisAnswer, RedisRequest, Shape,
    Store,
};

use crate::buffer::{Buffer, RoundEffects};
use crate::db::{Db, Running, WARMED_NAMES_MAX};
use crate::draft::Draft;
use crate::error::{Error, Result};
use crate::leader::Moment;
use crate::program_limits::{Mode, WORK_MAX};
use crate::reply::{Reply, dispose_reply, put_length};
use crate::tracking::writes::FirstWrites;
use crate::{Leader, command, commands, long, revocation, series};
use admission::check_room;
pub(crate) use admission::growth_of;
pub use admission::{Admission, Growth};

/// A round takes no further program after this many bytes of effects and replies, or after this much work.
const BYTES_TARGET: usize = 256 << 10;
const WORK_TARGET: Duration = Duration::from_millis(5);
/// A program with this much work appears in `SLOWLOG`. Such a program fills its round, so it is the last of its answer.
pub const SLOW_WORK: Duration = Duration::from_millis(10);
const _: () = assert!(SLOW_WORK.as_nanos() >= WORK_TARGET.as_nanos());
/// The header of a long string exceeds what [`Reply::bytes`] estimates by at most this much.
const REPLY_SLACK_BYTES: usize = 8;
/// Nodes accept no larger wait from each other.
const WAIT_BYTES_MAX: usize = 30 << 10;

/// The programs that become one entry. Requests that only read also use a round, which stays empty.
#[derive(Debug)]
pub struct Round {
    moment: Moment,
    buffer: Box<Buffer>,
    reply_bytes: usize,
    work: Duration,
    first_writes: FirstWrites,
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
        Self::with_buffer(moment, Box::default())
    }

    /// Begins a round in the memory that the leader has [kept](Leader::recycle).
    #[must_use]
    pub fn reusing(moment: Moment, leader: &mut Leader) -> Self {
        Self::with_buffer(moment, leader.spare_buffer.take().unwrap_or_default())
    }

    fn with_buffer(moment: Moment, buffer: Box<Buffer>) -> Self {
        Self {
            moment,
            buffer,
            reply_bytes: 0,
            work: Duration::ZERO,
            first_writes: FirstWrites::default(),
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
    #[inline]
    pub fn run(
        &mut self,
        on: (&mut dyn Store, &mut Leader),
        request: &RedisRequest,
        admit: &mut dyn FnMut(Growth) -> Admission,
    ) -> std::result::Result<RedisAnswer, Obstacle> {
        if !request.reports_writes {
            return self.run_programs(on, request, admit);
        }
        let keys = FirstWrites::candidates(request, &self.buffer);
        let answer = self.run_programs(on, request, admit)?;
        self.first_writes.add(request, keys, &self.buffer);
        Ok(answer)
    }

    /// After the last request of the round, adds the keys that only this request has written to its answer, if the request asks for them.
    #[inline]
    pub fn report_writes(&self, request: &RedisRequest, answer: &mut RedisAnswer) {
        if request.reports_writes {
            self.first_writes.report(request, answer, &self.buffer);
        }
    }

    fn run_programs(
        &mut self,
        (store, leader): (&mut dyn Store, &mut Leader),
        request: &RedisRequest,
        admit: &mut dyn FnMut(Growth) -> Admission,
    ) -> std::result::Result<RedisAnswer, Obstacle> {
        let library_epoch = request.library_note.as_ref().map_or(0, |note| {
            leader.libraries.handle_note(note, &request.libraries, &mut leader.random)
        });
        let mode = if self.allows_long { Mode::FirstAttempt } else { Mode::Short };
        let mut db = Db::new(store, &mut self.buffer, leader, request, self.moment, mode);
        let (mut draft, mut rest) = (Draft::new(request.programs.len()), request.programs.iter());
        draft.changed_nothing = request.is_write() && db.leader.allows_trials;
        // The programs before this position run one by one.
        let mut single_until = if self.allows_series && !request.is_trial { 0 } else { usize::MAX };
        while let (upcoming, Some(program)) = (rest.clone(), rest.next()) {
            let (position, bytes_max) = (draft.lengths.len(), self.answer_bytes_max);
            if position >= single_until
                && let length @ 1.. = series::length(program, &rest)
            {
                let series = upcoming.clone().take(length);
                match run_series(&mut db, series, &mut draft.replies, bytes_max, admit) {
                    Some(lengths) => {
                        rest.by_ref().take(lengths.len() - 1).for_each(drop);
                        draft.lengths.extend(lengths);
                        draft.changed_nothing = false;
                        draft.activity.slow_us = slow_us(work_of(&db));
                    }
                    None => (single_until, rest) = (position + length, upcoming),
                }
                self.work += work_of(&db);
            } else {
                if position % WARMED_NAMES_MAX == 0 && (rest.len() > 1 || program.is_block) {
                    // The first argument of a command is mostly its key.
                    db.warm(upcoming.calls().filter_map(|it| it.arguments.get(1)));
                }
                let start = draft.replies.len();
                let result =
                    run_admitted(&mut db, (request, program), &mut draft, bytes_max, admit);
                let work = work_of(&db);
                self.work += work;
                if let Err(error) = result {
                    db.buffer.undo_program();
                    draft.replies.truncate(start);
                    let error = error.or_long(self.allows_long);
                    if request.is_trial && ends_trial(&error) {
                        draft.ending = Some(Box::new(Ending::NeedsSession(())));
                        break;
                    }
                    let Some(reply) = failure_reply(&mut db, error, position, upcoming)? else {
                        break;
                    };
                    reply.encode(db.protocol(), &mut draft.replies);
                }
                db.buffer.keep_program();
                draft.activity.slow_us = slow_us(work);
                if draft.ending.is_some() {
                    break;
                }
                draft.end_reply(start, rest.len(), BYTES_TARGET);
            }
            let reply_bytes = self.reply_bytes + draft.replies.len();
            if !draft.lengths.is_empty()
                && is_full(db.buffer, self.patched_bytes_max, reply_bytes, self.work)
            {
                break;
            }
        }
        let mut answer = draft.into_answer(library_epoch);
        answer.used_keys = db.script_reads.take().map(|reads| reads.into_report());
        self.reply_bytes += answer.bytes();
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
            (requests.iter().flat_map(|it| it.as_ref().programs.iter()), Vec::new());
        let lengths = run_series(&mut db, programs, &mut replies, usize::MAX, admit);
        let work = work_of(&db);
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
        self.reply_bytes += answers.iter().map(RedisAnswer::bytes).sum::<usize>();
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
        self.work += work_of(&db);
        match result {
            Ok(_) => db.buffer.keep_program(),
            Err(_) => db.buffer.undo_program(),
        }
        result
    }

    /// The last state of each key that the programs have written, and then their messages.
    #[must_use]
    pub fn finish(self) -> RoundEffects {
        RoundEffects::new(self.buffer)
    }
}

pub(crate) fn slow_us(work: Duration) -> Option<u64> {
    (work >= SLOW_WORK).then(|| u64::try_from(work.as_micros()).unwrap_or(u64::MAX))
}

/// The estimated time of the last program or series.
fn work_of(db: &Db<'_>) -> Duration {
    Duration::from_nanos(db.work().min(WORK_MAX))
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
    programs: impl Iterator<Item = Program<'a>>,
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

/// Runs a program, and asks for its admission. After an error, the caller undoes the program and removes its reply.
fn run_admitted(
    db: &mut Db<'_>,
    (request, program): (&RedisRequest, Program<'_>),
    draft: &mut Draft,
    answer_bytes_max: usize,
    admit: &mut dyn FnMut(Growth) -> Admission,
) -> Result<()> {
    let start = draft.replies.len();
    let result = run_program(db, program, &mut draft.replies);
    let mut ending = db.unless_guessed(result)?;
    if db.running.replaces_library
        && let Some(demand) = revocation::demand(db)?
    {
        draft.replies.truncate(start);
        ending = Some(demand);
    }
    // If only the runs that write were repeated, a script that writes by chance would write too rarely.
    if request.is_trial && db.running.uses_chance {
        return Err(Obstacle::Write.into());
    }
    if draft.replies.len() + ending.as_deref().map_or(0, Ending::encoded_len) > answer_bytes_max {
        return Err(Obstacle::Answers.into());
    }
    let reply_bytes = Some(draft.replies.len() - start)
        .filter(|bytes| *bytes > Growth::SMALL_REPLY_BYTES && request.is_write());
    if db.running.removes_first.is_some() || reply_bytes.is_some() {
        check_room(db, program, reply_bytes, admit)?;
    }
    draft.add_activity(&db.running.activity);
    draft.changed_nothing &= db.running.removes_first.is_none() && !db.running.uses_chance;
    draft.ending = ending;
    Ok(())
}

/// A trial waits only for the disk. It neither joins a round nor becomes long, because there a program could not stop at its first write.
fn ends_trial(error: &Error) -> bool {
    matches!(error, Error::Obstacle(it) if !matches!(it, Obstacle::Fetch | Obstacle::Failure))
}

/// The reply to a program that was undone, which is the first of the `upcoming` programs and has this position in its request. `None`:
/// the answer ends before the program.
#[cold]
fn failure_reply(
    db: &mut Db<'_>,
    error: Error,
    position: usize,
    upcoming: ProgramIter<'_>,
) -> std::result::Result<Option<Reply>, Obstacle> {
    match error {
        Error::Obstacle(obstacle) if obstacle != Obstacle::Disk || position > 0 => {
            if obstacle == Obstacle::Fetch {
                prefetch(db, upcoming);
            }
            if position == 0 || obstacle == Obstacle::Failure { Err(obstacle) } else { Ok(None) }
        }
        error => Ok(Some(error.into())),
    }
}

/// Appends the program's reply, or returns what the program has instead of a reply. After an error, the caller undoes the program.
#[inline]
pub(crate) fn run_program(
    db: &mut Db<'_>,
    program: Program<'_>,
    out: &mut Vec<u8>,
) -> Result<Option<Box<Ending>>> {
    db.running = Running::default();
    (db.running.is_alone, db.running.resume_after) =
        (!program.is_block && !program.is_whole, program.resume_after.clone());
    db.running.counts_deadlines = program.counts_deadlines;
    if db.library_note().is_some_and(|note| !db.leader.libraries.can_run(note, program)) {
        return Ok(Some(Ending::NeedsLibraries(()).into()));
    }
    let start = out.len();
    for watched in &program.watched {
        if db.has_changed(watched)? {
            Reply::NullArray.encode(db.protocol(), out);
            return Ok(None);
        }
    }
    if program.is_block {
        put_length(out, b'*', program.calls().len());
    }
    for call in program.calls() {
        if let Some(reply) = call.reply {
            out.extend_from_slice(reply);
        } else if let Some(ending) = run_call(db, (program, call), out, start)? {
            return Ok(Some(ending));
        }
    }
    Ok(None)
}

/// Like [`run_program`], for one call. The reply of its program begins at `start`.
#[inline]
fn run_call(
    db: &mut Db<'_>,
    (program, call): (Program<'_>, Call<'_>),
    out: &mut Vec<u8>,
    start: usize,
) -> Result<Option<Box<Ending>>> {
    db.running.receivers = call.notes.receivers;
    let result = commands::of_call(call).and_then(|it| db.call(it, call.arguments));
    let mut ending = db.running.ending.take().filter(|_| result.is_ok());
    let mut reply = match result {
        Ok(reply) => reply,
        // The block is undone in the end, but the disk then reads the pages of many commands at once.
        Err(Error::Obstacle(Obstacle::Fetch)) if db.guess() => return Ok(None),
        Err(Error::Failed(text)) => Reply::Error(text),
        // A script keeps its earlier writes.
        Err(Error::Denied(text)) if !program.is_block => Reply::error(text),
        Err(error) => return Err(error),
    };
    if matches!(ending.as_deref(), Some(Ending::Blocked(it)) if it.wait.encoded_len() > WAIT_BYTES_MAX)
    {
        reply = Reply::error("ERR the keys on which a command blocks may have at most 30 KiB");
        ending = None;
    }
    let bytes = reply.bytes();
    if let Err(error) =
        db.check_reply(out.len() - start + bytes).and_then(|()| db.spend(bytes as u64))
    {
        dispose_reply(reply);
        return Err(error);
    }
    if program.resume_after.is_some() && !matches!(reply, Reply::Error(_)) {
        ending.get_or_insert_with(|| Ending::Part(Part::default()).into());
    }
    match ending.as_deref_mut() {
        Some(Ending::Part(part)) => add_reply(db, part, reply),
        Some(_) if !program.is_block => {}
        _ => {
            if db.is_long() {
                encode_in_pieces(db, reply, out);
            } else {
                out.reserve(bytes + REPLY_SLACK_BYTES);
                reply.encode(db.protocol(), out);
            }
            return Ok(None);
        }
    }
    Ok(ending)
}

/// Appends a reply, and moves each complete piece out of the output.
#[cold]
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

#[cold]
fn add_reply(db: &Db<'_>, part: &mut Part, reply: Reply) {
    let mut elements = Vec::new();
    let (shape, count) = match reply {
        Reply::Integer(count) => (Shape::Integer, count.unsigned_abs()),
        Reply::Array(all) => {
            all.iter().for_each(|each| each.encode(db.protocol(), &mut elements));
            (Shape::Array, all.len() as u64)
        }
        _ => (Shape::Status, 0),
    };
    (part.shape, part.count, part.elements) = (shape.into(), count, elements.into());
}

/// Lets the disk read the keys of all programs at once, instead of one key in each attempt.
#[cold]
fn prefetch<'a>(db: &mut Db<'_>, programs: impl Iterator<Item = Program<'a>>) {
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
pub(crate) fn names_in<'a>(
    programs: impl Iterator<Item = Program<'a>>,
) -> impl Iterator<Item = &'a Bytes> {
    let keys =
        |call: Call<'a>| Some(command::find(call.arguments.first()?)?.keys_in(call.arguments));
    programs.flat_map(Program::calls).filter_map(keys).flatten()
}
