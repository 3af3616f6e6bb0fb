//! One client's connection: bytes go in, and requests for the leader and encoded replies come out.
//!
//! A host repeats three steps. It calls [`Connection::poll`], sends the [output](Connection::output) to the client, and does what the
//! [`Action`] says. The connection takes no further command meanwhile, so a client that does not read its replies is not read either.
//!
//! ```text
//!   input ─▶ Parser ─▶ Intake ─┬─ MULTI, PING, errors ───────────────┐
//!                              ├─ AUTH, INFO, SUBSCRIBE ─▶ host ─────┼─▶ Pipeline ─▶ output
//!                              └─ programs ─▶ Exchange ─▶ leader ────┘
//! ```

mod client;
mod errands;
mod exchange;
mod exclusive;
mod flush_all;
mod intake;
mod lookup;
mod pipeline;
mod progress;
mod queue;
mod release;
mod sessions;
mod status;
mod transaction;
mod trials;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringfort_request::redis::{
    Ending, Part, Programs, RedisAnswer, RedisRequest, RedisWait, RedisWoken, Revocation, keys,
};
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;

pub use client::{Client, Copies};
use exchange::{Exchange, Verdict};
pub use exchange::{PATIENCE, error_of};
use flush_all::FlushAll;
use intake::{Intake, Taken};
use lookup::Lookup;
pub use pipeline::Finished;
use pipeline::Pipeline;
use progress::{Blocking, Download, Steps};
use sessions::Session;
pub use sessions::Sessions;
pub use status::Status;
use transaction::Transaction;
use trials::Kind;

use crate::command::Command;
use crate::functions::concerns_libraries;
use crate::long::is_kill;
use crate::parser::Parser;
use crate::reply::{Protocol, Reply};

/// No further command is taken while this many programs, or this many bytes of programs and output, are waiting.
const PROGRAMS_MAX: usize = 512;
const WAITING_BYTES_MAX: usize = 256 << 10;
/// The largest command before `AUTH`. It leaves space for a long token.
const PUBLIC_BYTES_MAX: usize = 32 << 10;

/// The limits of a connection, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The longest string, element or message.
    pub value_bytes_max: usize,
    /// The largest command or `MULTI` block. A program with larger writes or a larger reply becomes long.
    pub request_bytes_max: usize,
}

/// What the host has to do, after it has sent the output.
#[derive(Debug)]
pub enum Action {
    /// Add bytes to the [input](Connection::input), or [report its end](Connection::handle_end_of_input).
    Read,
    /// Nothing more. The output has grown large.
    Continue,
    /// Pass the request to the leader, and its result to [`Connection::handle_answer`]. The host must not give up before the deadline.
    Send {
        request: Arc<RedisRequest>,
        deadline: Monotonic,
    },
    /// Let the read wait at the leader for this time, and pass its result to [`Connection::handle_woken`]. The host watches the client
    /// meanwhile, and may drop the read at any moment.
    Wait(RedisWait, Duration),
    /// Poll again at this time.
    Sleep(Monotonic),
    /// Run a command of the [host](crate::command::Runner::Host), and pass its reply to [`Connection::handle_reply`].
    Run(&'static Command, Vec<Bytes>),
    Close,
}

#[derive(Debug)]
pub struct Connection {
    pub client: Client,
    limits: Limits,
    input: BytesMut,
    parser: Parser,
    transaction: Transaction,
    pipeline: Pipeline,
    /// A command that waits until the pipeline is empty, or that the host runs.
    exclusive: Option<(&'static Command, Vec<Bytes>)>,
    exchange: Option<Exchange>,
    blocking: Option<Box<Blocking>>,
    steps: Steps,
    download: Option<Download>,
    /// A download has failed, so the output ends within a reply.
    is_cut_off: bool,
    /// Is present while the only program is that of `FLUSHALL`.
    flush_all: Option<FlushAll>,
    /// The libraries for the waiting programs, and what `FUNCTION` has to revoke. Both end with those programs.
    lookup: Option<Box<Lookup>>,
    revocation: Option<Box<Revocation>>,
    /// The first program has failed as a trial.
    needs_session: bool,
    /// The client has closed its side. The commands that have arrived still run, up to the first blocking one.
    has_input_ended: bool,
    /// The node stops, so no command may block any more.
    is_stopping: bool,
    /// No further command is taken, and the connection closes when the pipeline is empty.
    is_closing: bool,
}

impl Connection {
    #[must_use]
    pub fn new(client: Client, limits: Limits) -> Self {
        Self {
            client,
            limits,
            input: BytesMut::new(),
            parser: Parser::default(),
            transaction: Transaction::default(),
            pipeline: Pipeline::default(),
            exclusive: None,
            exchange: None,
            blocking: None,
            steps: Steps::default(),
            download: None,
            is_cut_off: false,
            flush_all: None,
            lookup: None,
            revocation: None,
            needs_session: false,
            has_input_ended: false,
            is_stopping: false,
            is_closing: false,
        }
    }

    /// The bytes that have arrived and are not parsed yet. The host appends to them.
    pub fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// The encoded replies. The host removes what it has sent, and may append messages for a subscriber.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.pipeline.output
    }

    /// Takes the commands that have got their replies since the last call. The host has to call this after every poll.
    #[inline]
    pub fn take_finished(&mut self) -> std::vec::Drain<'_, Finished> {
        self.pipeline.finished.drain(..)
    }

    /// The client has closed the connection, or its sending side.
    pub fn handle_end_of_input(&mut self) {
        self.has_input_ended = true;
    }

    /// The node stops. The commands that have been taken are still answered, up to the first blocking one, and no further one is taken.
    pub fn handle_stop(&mut self) {
        (self.is_closing, self.is_stopping, self.exclusive) = (true, true, None);
    }

    /// Takes the commands that have arrived, and says what to do next. `receivers` counts the subscribers of a channel, and gets the
    /// channel's name with the prefix of the connection's database.
    pub fn poll(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        receivers: &dyn Fn(&[u8]) -> usize,
    ) -> Action {
        loop {
            sessions.queues.reclaim(&mut self.pipeline.queue);
            if (self.has_input_ended || self.is_stopping) && self.download.is_none() {
                self.drop_blocking_commands(now, sessions);
            }
            if let Some(exchange) = &self.exchange {
                let (request, deadline) = (Arc::clone(&exchange.request), exchange.deadline(now));
                let is_due = exchange.next_attempt <= now;
                return if is_due {
                    Action::Send { request, deadline }
                } else {
                    Action::Sleep(exchange.next_attempt)
                };
            }
            if let Some(blocking) = self.blocking.as_ref().filter(|it| !it.is_due(now)) {
                match blocking.wait(now) {
                    Some(_) if blocking.next_wait > now => {
                        return Action::Sleep(blocking.next_wait);
                    }
                    Some((wait, time)) => return Action::Wait(wait, time),
                    None => self.finish_first_with(&Reply::NullArray),
                }
            } else if !self.pipeline.queue.entries.is_empty() {
                self.send(now, sessions);
            } else if self.lookup.is_some() || self.revocation.is_some() {
                (self.lookup, self.revocation) = (None, None);
            } else if self.exclusive.is_some() {
                if let Some(action) = self.run_exclusive(receivers) {
                    return action;
                }
            } else if self.is_closing {
                return Action::Close;
            } else if self.pipeline.output.len() >= WAITING_BYTES_MAX {
                return Action::Continue;
            } else if !self.take_commands(sessions, receivers) {
                return if self.has_input_ended { Action::Close } else { Action::Read };
            }
        }
    }

    /// Handles the result of an [`Action::Send`].
    pub fn handle_answer(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        mut result: Result<RedisAnswer, Refusal>,
    ) {
        let Some(exchange) = &mut self.exchange else { return };
        if exchange.is_errand {
            return self.handle_errand(now, sessions, result);
        }
        let (database, finds_empty) = (exchange.request.database, exchange.request.finds_empty);
        let programs = if finds_empty { 1 } else { exchange.request.programs.len() };
        match &result {
            Ok(RedisAnswer { ending: Some(Ending::Running(())), .. }) => {
                return exchange.handle_progress(now);
            }
            _ if self.download.is_some() => return self.handle_piece(now, sessions, result),
            Ok(answer) if !finds_empty && !fits(answer, programs) => {
                result =
                    Err(Refusal::unknown(Code::Internal, "the answer does not fit the request"));
            }
            _ => {}
        }
        if let (Some(kind), Ok(answer)) = (exchange.kind, &result) {
            sessions.trials.handle_answer(kind, exchange.request.is_trial, answer);
        }
        let verdict = result.as_ref().err().map(|refusal| exchange.handle_refusal(now, refusal));
        if verdict == Some(Verdict::Retry) {
            return;
        }
        if let Ok(answer) = &result {
            self.client.copies.note(database, answer.copies);
            self.note_libraries(now, sessions, answer);
        }
        self.end_exchange(now, sessions, result.as_ref().map_or(0, RedisAnswer::bytes));
        match (result, verdict) {
            (Ok(answer), None) if finds_empty => self.handle_empty(&answer.empty_databases),
            (Ok(answer), None) => self.deliver(now, answer),
            (_, Some(Verdict::Fail(error))) => {
                // Each removal of a single program would move the words of all later programs.
                self.pipeline.queue.programs.remove_first(programs);
                (0..programs).for_each(|_| self.finish_first_with(&Reply::error(error.clone())));
            }
            (_, Some(Verdict::GiveUp(error))) => {
                self.finish_first_with(&Reply::error(error));
                self.close_after(0);
            }
            _ => self.close_after(0),
        }
    }

    /// Handles the result of an [`Action::Wait`].
    pub fn handle_woken(&mut self, now: Monotonic, result: Result<RedisWoken, Refusal>) {
        let Some(blocking) = &mut self.blocking else { return };
        match result {
            Ok(woken) => blocking.handle_woken(woken),
            Err(refusal) if !refusal.code.is_transient() => {
                self.finish_first_with(&Reply::error(error_of(&refusal)));
            }
            Err(refusal) if refusal.code == Code::Overloaded => blocking.poll_instead(now),
            // The command has taken nothing, so it can wait through an election. A node that is cut off sends its clients elsewhere.
            Err(refusal) => {
                if blocking.pause(now) >= PATIENCE {
                    self.finish_first_with(&Reply::error(error_of(&refusal)));
                    self.close_after(0);
                }
            }
        }
    }

    /// Handles the reply to an [`Action::Run`].
    pub fn handle_reply(&mut self, reply: &Reply) {
        let protocol = self.client.protocol;
        if let Some((command, _)) = self.exclusive.take_if(|(command, _)| command.name != "exec") {
            self.pipeline.reply(Some(command), |out| reply.encode(protocol, out));
        } else {
            let mut encoded = Vec::new();
            reply.encode(protocol, &mut encoded);
            self.transaction.handle_reply(encoded.into(), self.limits.request_bytes_max);
        }
    }

    #[cold]
    fn handle_piece(
        &mut self,
        now: Monotonic,
        sessions: &mut Sessions,
        result: Result<RedisAnswer, Refusal>,
    ) {
        let (Some(exchange), Some(download)) = (&mut self.exchange, &mut self.download) else {
            return;
        };
        match result {
            Ok(piece) => {
                self.pipeline.output.extend_from_slice(&piece.replies);
                download.received += 1;
                if !download.is_complete() {
                    *exchange = Exchange::new(now, download.request());
                    return;
                }
                self.finish_first(Bytes::new());
            }
            Err(refusal) if exchange.handle_refusal(now, &refusal) == Verdict::Retry => return,
            // The program has had its effects, and an error cannot follow a part of a reply.
            Err(_) => {
                self.is_cut_off = true;
                self.close_after(0);
            }
        }
        self.exchange = None;
        self.download.take().into_iter().for_each(|it| sessions.release_later(it.release()));
    }

    /// Returns whether anything has changed.
    fn take_commands(
        &mut self,
        sessions: &mut Sessions,
        receivers: &dyn Fn(&[u8]) -> usize,
    ) -> bool {
        // Every command ends with a byte that has not been parsed yet.
        if self.input.is_empty() {
            return false;
        }
        sessions.queues.lend(&mut self.pipeline.queue);
        let (is_public, mut has_taken) = (!self.client.is_authenticated, false);
        let bytes_max = if is_public { PUBLIC_BYTES_MAX } else { self.limits.request_bytes_max };
        let (mut intake, parser, input) = self.intake(receivers);
        while intake.pipeline.queue.entries.len() < PROGRAMS_MAX
            && intake.pipeline.bytes + intake.pipeline.output.len() < WAITING_BYTES_MAX
        {
            let taken = match parser.next(input, bytes_max) {
                Ok(None) => break,
                Ok(Some(words)) => intake.take(words),
                Err(error) => intake.take_malformed(&error),
            };
            has_taken = true;
            if !matches!(taken, Taken::Done) {
                self.handle_taken(taken);
                break;
            }
        }
        self.parser.release();
        self.transaction.detach_from_input();
        sessions.queues.reclaim(&mut self.pipeline.queue);
        has_taken
    }

    /// Also returns the parts of the connection from which the commands come.
    fn intake<'a>(
        &'a mut self,
        receivers: &'a dyn Fn(&[u8]) -> usize,
    ) -> (Intake<'a>, &'a mut Parser, &'a mut BytesMut) {
        let Self { client, transaction, pipeline, parser, input, limits, .. } = self;
        let bytes_max = limits.request_bytes_max;
        (Intake { client, transaction, pipeline, bytes_max, receivers }, parser, input)
    }

    fn handle_taken(&mut self, taken: Taken) {
        match taken {
            Taken::Done => {}
            Taken::Exclusive(command, words) => self.exclusive = Some((command, words)),
            Taken::Malformed => self.is_closing = true,
            Taken::Foreign => self.close_after(0),
        }
    }

    #[cold]
    fn handle_empty(&mut self, databases: &[u32]) {
        let Some(all) = &mut self.flush_all else { return };
        all.handle_empty(databases);
        if all.database().is_none() {
            self.finish_first_with(&Reply::OK);
        }
    }

    /// The database of the first program.
    fn database(&self) -> u32 {
        if self.pipeline.first_command().is_some_and(|first| first.has(Command::OF_FUNCTIONS))
            && let Some(call) = self.pipeline.queue.programs.iter().calls().next()
            && concerns_libraries(call.arguments)
        {
            return keys::LIBRARIES;
        }
        self.flush_all.as_ref().and_then(FlushAll::database).unwrap_or(self.client.database)
    }

    fn send(&mut self, now: Monotonic, sessions: &mut Sessions) {
        let flags = self.pipeline.flags();
        if flags & Command::OF_FUNCTIONS != 0 && !self.prepare_functions(now, sessions) {
            return;
        }
        let database = self.database();
        let finds_empty = self.flush_all.as_ref().is_some_and(|all| !all.flushes_next);
        let writes = !finds_empty && flags & Command::WRITES != 0;
        // A command that was woken will probably find its element.
        let is_typical = writes && self.blocking.is_none() && self.flush_all.is_none();
        let first = self.pipeline.first_command().filter(|_| is_typical);
        let kind = first.map(|command| Kind::of(command, &self.pipeline.queue.programs));
        let is_trial = !std::mem::take(&mut self.needs_session)
            && kind.is_some_and(|kind| sessions.trials.is_promising(kind));
        let session = (writes && !is_trial).then(|| sessions.borrow(database));
        let has_script = flags & Command::IS_SCRIPT != 0;
        let mut request = RedisRequest {
            database,
            is_resp3: self.client.protocol == Protocol::Resp3,
            session: session.map_or_else(|| sessions.name_read(), |session| session.id),
            sequence: session.map_or(0, |session| session.sequence),
            programs: if finds_empty {
                Programs::default()
            } else {
                std::mem::take(&mut self.pipeline.queue.programs)
            },
            grants: self.client.grants.clone(),
            value_bytes_max: self.limits.value_bytes_max as u64,
            program_bytes_max: self.limits.request_bytes_max as u64,
            woken_for: self.blocking.as_ref().and_then(|blocking| blocking.woken_for.clone()),
            woken_group: self.blocking.as_ref().and_then(|blocking| blocking.wait.group.clone()),
            has_script,
            user: if has_script { self.client.user.clone() } else { Bytes::new() },
            may_be_long: database != keys::LIBRARIES,
            // A message for a subscriber could get between two pieces.
            takes_pieces: self.client.subscriptions == 0,
            piece: None,
            finds_empty,
            is_trial,
            ..RedisRequest::default()
        };
        if self.client.tracking.is_some() {
            self.ask_for_keys(&mut request);
        }
        self.add_libraries(&mut request);
        // `SCRIPT KILL` runs no Lua, so it cannot be what ends a leader.
        request.has_script = has_script && !(request.programs.len() == 1 && is_kill(&request));
        self.exchange.insert(Exchange::new(now, request)).kind = kind;
    }

    fn end_exchange(&mut self, now: Monotonic, sessions: &mut Sessions, answer_bytes: usize) {
        let Some(Exchange { mut request, is_errand, .. }) = self.exchange.take() else { return };
        if request.is_write() {
            let session = Session { id: request.session, sequence: request.sequence };
            sessions.give_back(now, (request.database, session), answer_bytes);
        }
        if !request.finds_empty && !is_errand {
            std::mem::swap(
                &mut self.pipeline.queue.programs,
                &mut Arc::make_mut(&mut request).programs,
            );
        }
    }

    fn deliver(&mut self, now: Monotonic, answer: RedisAnswer) {
        if let [_] = answer.lengths[..] {
            self.finish_first(answer.replies);
        } else if !answer.lengths.is_empty() {
            (self.blocking, self.steps) = (None, Steps::default());
            self.pipeline.finish(answer.replies, answer.lengths.iter().map(|len| *len as usize));
        }
        if let Some(ending) = answer.ending {
            self.handle_ending(now, ending);
        }
    }

    /// Handles what the first program has returned instead of a reply.
    #[cold]
    fn handle_ending(&mut self, now: Monotonic, ending: Ending) {
        let queue = &mut self.pipeline.queue;
        match ending {
            Ending::Blocked(mut blocked) => {
                if !blocked.arguments.is_empty() {
                    queue.programs.replace_first_command(std::mem::take(&mut blocked.arguments));
                }
                queue.shrink_to_fit();
                self.blocking = Some(Blocking::new(now, blocked, self.blocking.as_deref()).into());
            }
            Ending::Pieces(pieces) => {
                let download = Download { database: self.database(), pieces, received: 0 };
                (self.download, self.blocking) = (Some(download), None);
                self.exchange = Some(Exchange::new(now, download.request()));
            }
            Ending::Part(part) => self.handle_part(part),
            Ending::Watched(watched) => {
                let result = self.transaction.watch(watched.keys, self.limits.request_bytes_max);
                self.finish_first_with(&result.map_or_else(Reply::from, |()| Reply::OK));
            }
            Ending::NeedsSession(()) => self.needs_session = true,
            Ending::NeedsRevocation(revocation) => self.revocation = Some(revocation.into()),
            Ending::Running(()) | Ending::NeedsLibraries(()) => {}
        }
    }

    fn handle_part(&mut self, part: Part) {
        let Some(first) = self.pipeline.queue.programs.options_mut(0) else { return };
        let bytes_max = self.limits.request_bytes_max;
        if !first.is_whole && self.steps.elements.len() + part.elements.len() > bytes_max {
            // Only the leader can keep such a large reply, so the command begins again.
            (first.is_whole, first.resume_after, self.steps) = (true, None, Steps::default());
        } else if let Some(reply) = self.steps.add(&part, bytes_max) {
            self.finish_first(reply.into());
        } else {
            first.resume_after = part.resume_after;
        }
    }

    #[cold]
    fn finish_first_with(&mut self, reply: &Reply) {
        let mut encoded = Vec::new();
        reply.encode(self.client.protocol, &mut encoded);
        self.finish_first(encoded.into());
    }

    fn finish_first(&mut self, reply: Bytes) {
        (self.blocking, self.steps) = (None, Steps::default());
        let has_failed = reply.starts_with(b"-");
        if let Some(all) = self.flush_all.as_mut().filter(|_| !has_failed) {
            all.handle_flushed();
            if all.database().is_some() {
                return;
            }
        }
        if has_failed && self.pipeline.first_command().is_some_and(|it| it.name == "watch") {
            self.transaction.fail_watch();
        }
        self.flush_all = None;
        let len = reply.len();
        self.pipeline.finish(reply, std::iter::once(len));
    }

    /// A blocking command must not take an element for a client that has gone. The later commands are dropped too, as in Redis.
    #[cold]
    fn drop_blocking_commands(&mut self, now: Monotonic, sessions: &mut Sessions) {
        let Some(position) = self.pipeline.first_blocking() else { return };
        let is_in_doubt = self.exchange.as_ref().is_some_and(|exchange| exchange.is_in_doubt);
        // A request in doubt can only be repeated as it is. A client that is still there has to get the element that it may have taken.
        if !is_in_doubt || self.has_input_ended {
            self.end_exchange(now, sessions, 0);
            self.close_after(if is_in_doubt { 0 } else { position });
        }
    }

    /// Drops all commands after the first `programs` programs, and closes the connection when those have their replies.
    #[cold]
    fn close_after(&mut self, programs: usize) {
        self.pipeline.truncate(programs);
        (self.is_closing, self.exclusive, self.blocking) = (true, None, None);
    }
}

/// Whether an answer from another node fits its request, and lets the connection advance.
fn fits(answer: &RedisAnswer, programs: usize) -> bool {
    let results = answer.lengths.len() + usize::from(answer.ending.is_some());
    let bytes: usize = answer.lengths.iter().map(|len| *len as usize).sum();
    (1..=programs).contains(&results) && bytes == answer.replies.len()
}
