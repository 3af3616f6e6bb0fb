//! Writes of sessions. Each shard keeps its own record of a session, under the name of its user (`docs/rfd/0015-sessions.md`).
//!
//! ```text
//!   no record ──write──▶ open: a retry gets ──10 minutes──▶ closed: a retry ──1 hour──▶ no record
//!                        its first answer   ◀──new write──  is refused
//! ```
//!
//! Invariants:
//! - While the record exists, each executed request is listed in it or is below its `lowest_open`.
//! - An open record lists at least one request, a closed one none.
//! - A record has one forget key: at its deadline if it is closed, otherwise then or earlier.
//!
//! A session of Redis connections has one open request, whose record is the bare answer. It is closed after one minute.

use bytes::Bytes;
use ringfort_engine::{StorageEngine, Value};
use ringfort_types::limits::{RETRY_MEMORY_MS, SESSION_CLOSED_MS, SESSION_OPEN_MAX};
use ringfort_types::{FeatureLevel, SessionId, ShardTime};
use smallvec::SmallVec;

use super::records::{record_bytes, replay, retry_due};
use super::{Answer, EntryContext, Machine, MachineError, Reply};
use crate::command::{Operations, POSITION_SINGLE, RememberedAnswer, SessionWrite};
use crate::session::{self, OpenRequest, Session};
use crate::staged::StoredValue;
use crate::{layout, retry};

const MALFORMED: MachineError = MachineError::Malformed("session");

/// How long the answer to Redis programs is remembered. A connection retries for half of this time.
const REDIS_MEMORY_MS: u64 = 60_000;

/// What a shard knows about a request of a Redis connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recalled {
    /// The request has not been executed.
    New,
    /// The request has been executed, with this encoded answer.
    Answered(Bytes),
    /// The request may have been executed, but its answer is no longer known.
    Closed,
}

impl Machine {
    pub(super) fn execute_in_session(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        write: &SessionWrite,
        command: Operations,
    ) -> Result<Answer, MachineError> {
        let fresh = |reply| Answer { reply, replayed: false };
        let key = layout::session_key(write.session, &write.principal);
        let (stored, due) = (self.stored_session(engine, &key)?, retry_due(at.stamp));
        let (mut session, known) = match &stored {
            Some(stored) => Session::decode_and_find(stored, write.sequence).ok_or(MALFORMED)?,
            None => (Session::new(due), None),
        };
        let lowest_open = self.lowest_trusted(session, RETRY_MEMORY_MS).max(write.lowest_open);
        match write.sequence.checked_sub(lowest_open) {
            None => return Ok(fresh(Reply::SessionExpired)),
            Some(SESSION_OPEN_MAX..) => return Ok(fresh(Reply::SessionFull)),
            Some(_) => {}
        }
        let earlier = self.answers(engine, &key, known)?;
        let (position, fingerprint) = (position_of(write, command.atomic), command.fingerprint);
        let (answer, answers) = match earlier_answer(&earlier, position, fingerprint)? {
            Some(answer) => (answer, None),
            None => {
                let reply = self.execute(engine, at, command)?;
                let remember = |out: &mut _| retry::put_remembered(out, fingerprint, &reply);
                let Some(answers) = session::with_answer(&earlier, position, remember) else {
                    return Ok(fresh(reply));
                };
                (fresh(reply), Some(answers))
            }
        };
        self.reopen(&key, stored.is_some(), session, due);
        let added = answers.as_ref().map(|answers| OpenRequest::new(write.sequence, answers));
        let is_removed =
            |sequence| sequence < lowest_open || added.is_some() && sequence == write.sequence;

        (session.lowest_open, session.due) = (lowest_open, due);
        let record = session
            .encode(|request| !is_removed(request.sequence) || self.discard(&key, request), added);
        if added.is_some_and(|added| added.inline.is_none()) {
            self.replace(
                &layout::session_answers_key(&key, write.sequence),
                None,
                answers.map(|answers| Value::Shared(answers.freeze())),
            );
        }
        self.replace(&key, stored.as_ref().map(Bytes::len), Some(record));
        Ok(answer)
    }

    /// Gives a new or closed session the forget key of an open session.
    fn reopen(&mut self, key: &[u8], is_stored: bool, session: Session<'_>, due: ShardTime) {
        if session.requests().next().is_none() {
            if is_stored {
                self.staged.delete(layout::forget_key(session.due, key));
            }
            self.forget_at(due, key);
        }
    }

    /// Replaces the answers that sessions of Redis connections remember. The leader has checked that the requests were new.
    pub(super) fn remember_for_redis(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        answers: &[RememberedAnswer],
    ) -> Result<(), MachineError> {
        self.warm_sessions(engine, answers.iter().map(|answer| answer.session));
        let due = ShardTime(at.stamp.0.saturating_add(REDIS_MEMORY_MS + 1));
        let (mut old, mut new) = (Vec::new(), Vec::new());
        for &RememberedAnswer { session: id, sequence, ref answer } in answers {
            let key = layout::redis_session_key(id);
            old.clear();
            let stored = self.staged.get(engine, self.group, &key)?;
            let old_len = stored.inspect(|it| old.extend_from_slice(it.head())).map(|_| old.len());
            let session = old_len.map_or(Some(Session::new(due)), |_| Session::decode(&old));
            let mut session = session.ok_or(MALFORMED)?;
            // The steps of a long program take no turns with rounds, so the session may have moved on.
            if sequence < session.lowest_open && at.level >= FeatureLevel::LONG_PROGRAMS {
                continue;
            }
            self.reopen(&key, old_len.is_some(), session, due);
            (session.lowest_open, session.due) = (sequence, due);
            let added = OpenRequest::new(sequence, answer);
            session.encode_into(&mut new, |request| self.discard(&key, request), Some(added));
            if added.inline.is_none() {
                self.large_answers.note(id, sequence, answer.len(), at.stamp);
                let record = Value::part_of(answer, answer);
                self.replace(&layout::session_answers_key(&key, sequence), None, Some(record));
            }
            self.replace(&key, old_len, Some(Value::Borrowed(&new)));
        }
        Ok(())
    }

    /// Lets the processor load the records of these sessions of Redis connections together.
    pub(crate) fn warm_sessions(
        &self,
        engine: &dyn StorageEngine,
        sessions: impl Iterator<Item = SessionId>,
    ) {
        let keys = SmallVec::<[_; 64]>::from_iter(sessions.map(layout::redis_session_key));
        engine.warm(self.group, &[], &mut keys.iter().map(|key| &key[..]));
    }

    /// Looks up a request of a Redis connection. `None`: the engine reads the answer from the disk first.
    pub(crate) fn recall(
        &self,
        engine: &mut dyn StorageEngine,
        (session, sequence): (SessionId, u64),
        may_block: bool,
    ) -> Result<Option<Recalled>, MachineError> {
        let key = layout::redis_session_key(session);
        if !engine.fetch(self.group, &key) && !may_block {
            return Ok(None);
        }
        let Some(stored) = engine.get(self.group, &key)? else { return Ok(Some(Recalled::New)) };
        let (session, known) = Session::decode_and_find(&stored, sequence).ok_or(MALFORMED)?;
        if sequence < self.lowest_trusted(session, REDIS_MEMORY_MS) {
            return Ok(Some(Recalled::Closed));
        }
        let Some(known) = known else { return Ok(Some(Recalled::New)) };
        if let Some(answer) = known.inline {
            return Ok(Some(Recalled::Answered(Bytes::copy_from_slice(answer))));
        }
        let key = layout::session_answers_key(&key, sequence);
        if !engine.fetch(self.group, &key) && !may_block {
            return Ok(None);
        }
        let answer = engine.get(self.group, &key)?.ok_or(MALFORMED)?;
        Ok(Some(Recalled::Answered(answer.into_bytes())))
    }

    /// The lowest sequence number that a session may use. If the session was last used before a promotion that may have lost its writes,
    /// all its requests are closed: to repeat an answer could confirm a lost write, and to execute a request could apply it twice.
    fn lowest_trusted(&self, session: Session<'_>, memory_ms: u64) -> u64 {
        let disowned_ms = self.intake.mirror.disowned_ms;
        if disowned_ms == 0 || session.due.0 > disowned_ms.saturating_add(memory_ms + 1) {
            return session.lowest_open;
        }
        let next = session.requests().map(|request| request.sequence.saturating_add(1));
        next.fold(session.lowest_open, u64::max)
    }

    /// Handles the forget key of a session, which the caller has deleted.
    pub(super) fn forget_session(
        &mut self,
        engine: &dyn StorageEngine,
        now: ShardTime,
        key: &[u8],
    ) -> Result<(), MachineError> {
        let stored = self.stored_session(engine, key)?.ok_or(MALFORMED)?;
        let mut session = Session::decode(&stored).ok_or(MALFORMED)?;
        if session.due > now {
            self.forget_at(session.due, key);
            return Ok(());
        }
        let Some(highest) = session.requests().map(|request| request.sequence).max() else {
            self.replace(key, Some(stored.len()), None);
            return Ok(());
        };
        // Higher numbers stay valid, because the session may be in use on other shards. But if no other request was open, the very
        // next number shows that it was not.
        let closes_next = highest == session.lowest_open;
        session.lowest_open = highest.saturating_add(1 + u64::from(closes_next));
        session.due = ShardTime(now.0.saturating_add(SESSION_CLOSED_MS));
        let record = session.encode(|request| self.discard(key, request), None);
        self.forget_at(session.due, key);
        self.replace(key, Some(stored.len()), Some(record));
        Ok(())
    }

    /// Gives a session the downtime back that has passed since its forget key was created. The caller has deleted that key.
    pub(super) fn postpone_session(
        &mut self,
        engine: &dyn StorageEngine,
        now: ShardTime,
        key: &[u8],
        downtime_ms: u64,
    ) -> Result<(), MachineError> {
        let stored = self.stored_session(engine, key)?.ok_or(MALFORMED)?;
        let mut session = Session::decode(&stored).ok_or(MALFORMED)?;
        let memory_ms =
            if layout::is_redis_session_key(key) { REDIS_MEMORY_MS } else { RETRY_MEMORY_MS };
        // The new deadline no longer shows whether the session was last used before a promotion.
        session.lowest_open = self.lowest_trusted(session, memory_ms);
        // The session may have been used since the outage, and then needs none of that time.
        let whole_ms = session.requests().next().map_or(SESSION_CLOSED_MS, |_| memory_ms + 1);
        let postponed = session.due.0.saturating_add(downtime_ms);
        session.due = ShardTime(postponed.min(now.0.saturating_add(whole_ms)));
        self.forget_at(session.due, key);
        self.replace(key, Some(stored.len()), Some(session.encode(|_| true, None)));
        Ok(())
    }

    /// Whether applying a write would only answer it. `None`: the session has no readable record, or does not list the request.
    pub(crate) fn has_answer(
        &self,
        engine: &dyn StorageEngine,
        write: &SessionWrite,
    ) -> Option<bool> {
        let key = layout::session_key(write.session, &write.principal);
        let stored = engine.get(self.group, &key).ok()??;
        let has_position = |mut rest: &[u8]| {
            std::iter::from_fn(|| session::next_answer(&mut rest))
                .any(|(known, _)| overlap(known, write.position))
        };
        if let Some(answers) = Session::decode_and_find(&stored, write.sequence)?.1?.inline {
            return Some(has_position(answers));
        }
        let key = layout::session_answers_key(&key, write.sequence);
        Some(has_position(&engine.get(self.group, &key).ok()??))
    }

    /// Bytes of the answers that a write would delete. `None`: the session has no readable record.
    pub(crate) fn freed_bytes(
        &self,
        engine: &dyn StorageEngine,
        write: &SessionWrite,
    ) -> Option<u64> {
        let key = layout::session_key(write.session, &write.principal);
        let stored = engine.get(self.group, &key).ok()??;
        let requests = Session::decode(&stored)?.requests();
        let closed = requests.filter(|request| request.sequence < write.lowest_open);
        Some(closed.map(|request| request.len as u64).sum())
    }

    fn stored_session(
        &self,
        engine: &dyn StorageEngine,
        key: &[u8],
    ) -> Result<Option<Bytes>, MachineError> {
        Ok(self.staged.get(engine, self.group, key)?.map(StoredValue::into_head))
    }

    fn answers(
        &mut self,
        engine: &dyn StorageEngine,
        key: &[u8],
        request: Option<OpenRequest<'_>>,
    ) -> Result<Bytes, MachineError> {
        match request {
            None => Ok(Bytes::new()),
            Some(OpenRequest { inline: Some(answers), .. }) => Ok(Bytes::copy_from_slice(answers)),
            Some(OpenRequest { sequence, .. }) => {
                let key = layout::session_answers_key(key, sequence);
                self.shared_record(engine, &key)?.ok_or(MALFORMED)
            }
        }
    }

    /// Deletes the answers of a request if they have a record of their own. Returns false: the request is not kept.
    fn discard(&mut self, key: &[u8], request: OpenRequest<'_>) -> bool {
        if request.inline.is_none() {
            let key = layout::session_answers_key(key, request.sequence);
            self.large_answers.forget(&key);
            self.replace(&key, Some(request.len), None);
        }
        false
    }

    /// Creates, replaces or deletes a record, and counts its bytes.
    fn replace(&mut self, key: &[u8], old_len: Option<usize>, new: Option<Value<'_>>) {
        let bytes = |len: Option<usize>| len.map_or(0, |len| record_bytes(key, len));
        let others = self.meta.session_bytes.saturating_sub(bytes(old_len));
        self.meta.session_bytes = others + bytes(new.as_deref().map(<[u8]>::len));
        self.staged.stage(key, new.map(|record| [record, Value::Borrowed(&[])]));
    }
}

/// An atomic batch has one answer, like a single write.
fn position_of(write: &SessionWrite, atomic: bool) -> u16 {
    if atomic { POSITION_SINGLE } else { write.position }
}

/// Whether two writes with one sequence number conflict. Only different operations of a batch can share a sequence number.
fn overlap(one: u16, other: u16) -> bool {
    one == other || one == POSITION_SINGLE || other == POSITION_SINGLE
}

fn earlier_answer(
    answers: &Bytes,
    position: u16,
    fingerprint: u128,
) -> Result<Option<Answer>, MachineError> {
    let mut rest = &answers[..];
    while !rest.is_empty() {
        let (known, remembered) = session::next_answer(&mut rest).ok_or(MALFORMED)?;
        if overlap(known, position) {
            return replay(answers.slice_ref(remembered), fingerprint).map(Some);
        }
    }
    Ok(None)
}
