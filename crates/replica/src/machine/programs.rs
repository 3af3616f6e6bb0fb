//! Applies the [steps](crate::program) of long Redis programs.
//!
//! Invariants:
//! - While a database is locked, only the pieces of its program change its keys.
//! - A program changes nothing before all its pieces are stored. Afterwards every piece is applied once, in any term.
//! - A flush removes every key of the database before the first piece is applied.
//! - The answer is remembered by the same command that ends the lock.

use bytes::{Buf, Bytes};
use prost::Message;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::redis::{Events, keys};
use ringfort_request::{ChangeKind, ShardRole};
use ringfort_types::ShardTime;

use super::{EntryContext, Machine, MachineError};
use crate::command::{
    CountedRange, LoggedEffects, Piece, ProgramAction, ProgramStep, RememberedAnswer, Round,
};
use crate::database_sizes::range_of_names;
use crate::layout::{self, PROGRAM};
use crate::locks::database_range;
use crate::program::{ProgramPhase, ProgramRecord};
use crate::{batches, round_command};

const MALFORMED: MachineError = MachineError::Malformed("record of a long Redis program");

impl Machine {
    pub(super) fn load_programs(&mut self, engine: &dyn StorageEngine) -> Result<(), MachineError> {
        self.programs.spared = self.load(engine, layout::SPARED_HISTORY)?.unwrap_or_default();
        let mut records = Vec::new();
        engine.scan(
            self.group,
            Range::new(&[PROGRAM], Some(&[PROGRAM + 1])),
            &mut |key, value| {
                records.push((&key[1..]).try_get_u64().ok().zip(ProgramRecord::decode(value).ok()));
                ScanControl::Continue
            },
        )?;
        self.programs.by_id = records.into_iter().collect::<Option<_>>().ok_or(MALFORMED)?;
        for program in self.programs.by_id.values().filter(|it| it.holds_lock()) {
            self.locks.set_program(program);
        }
        Ok(())
    }

    /// Whether a restore has closed any key of a database.
    pub(crate) fn is_database_restoring(&self, database: u32) -> bool {
        self.restore_claim().is_some_and(|claim| {
            let tag = keys::tag(database);
            claim.prefix.starts_with(&tag) || tag.starts_with(&claim.prefix)
        })
    }

    /// Whether [`ProgramAction::Lock`] would succeed.
    pub(crate) fn can_lock(&self, database: u32) -> bool {
        let (start, end) = database_range(database);
        self.is_primary()
            && !self.is_database_restoring(database)
            && !self.locks.databases().contains_key(&database)
            && self.locks.within(&start, &end).next().is_none()
    }

    pub(super) fn program_step(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        ProgramStep { id, action }: ProgramStep,
    ) -> Result<(), MachineError> {
        let known = self.programs.by_id.get(&id);
        let (mut program, phase) =
            (known.cloned().unwrap_or_default(), known.map(ProgramRecord::phase));
        match (action.ok_or(MALFORMED)?, phase) {
            (ProgramAction::Lock(owner), None) if self.can_lock(owner.database) => {
                (program.owner, program.time_ms) = (owner, at.stamp.0);
            }
            (ProgramAction::Stage(piece), Some(ProgramPhase::Running))
                if piece.number == program.pieces =>
            {
                self.stage_piece(id, &mut program, piece);
                // Effects that fit one piece need no further entry.
                if program.steps_left() == 1 {
                    self.advance(engine, at, id, &mut program)?;
                }
            }
            (ProgramAction::Advance(()), _) if program.steps_left() > 0 => {
                self.advance(engine, at, id, &mut program)?;
            }
            (ProgramAction::Flush(range), _)
                if program.unflushed.as_ref() == Some(&range.start) =>
            {
                self.flush(engine, at, &mut program, &range)?;
            }
            (ProgramAction::Drop(mut round), phase) if phase != Some(ProgramPhase::Committed) => {
                let answers = round_command::read(&mut round).ok_or(MALFORMED)?.answers;
                if self.is_primary() {
                    self.remember_for_redis(engine, at, &answers)?;
                }
                program.set_phase(ProgramPhase::Dropped);
            }
            _ => return Ok(()),
        }
        self.save_program(id, program);
        Ok(())
    }

    /// Drops the programs that a new role or a restore keeps from finishing. A committed program goes on, unless the shard's data is
    /// about to be replaced by that of another cluster.
    pub(super) fn interrupt_programs(&mut self) {
        let keeps_data =
            matches!(self.intake.mirror.role(), ShardRole::Primary | ShardRole::Fenced);
        for (id, mut program) in self.programs.by_id.clone() {
            let goes_on = match program.phase() {
                ProgramPhase::Running => {
                    self.is_primary() && !self.is_database_restoring(program.owner.database)
                }
                ProgramPhase::Committed => keeps_data,
                ProgramPhase::Replying | ProgramPhase::Dropped => true,
            };
            if !goes_on {
                (program.unflushed, program.flushed_history_bytes) = (None, 0);
                program.set_phase(ProgramPhase::Dropped);
                self.save_program(id, program);
            }
        }
    }

    fn stage_piece(&mut self, id: u64, program: &mut ProgramRecord, piece: Piece) {
        self.meta.bytes += piece.content.len() as u64;
        program.bytes += piece.content.len() as u64;
        program.pieces += 1;
        program.reply_pieces += u32::from(piece.is_reply);
        if piece.is_last && !piece.is_reply {
            program.set_phase(ProgramPhase::Committed);
            program.unflushed = piece.flushes.then(|| range_of_names(program.owner.database).0);
        }
        self.staged.put(layout::piece_key(id, piece.number), piece.content, Bytes::new());
    }

    /// Removes the keys of a range. The database is locked, so every replica finds the keys that the leader has seen there.
    fn flush(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        program: &mut ProgramRecord,
        CountedRange { start, end, .. }: &CountedRange,
    ) -> Result<(), MachineError> {
        let (_, end_of_names) = range_of_names(program.owner.database);
        if end <= start || *end > end_of_names {
            return Ok(());
        }
        let (events, history_bytes) = (self.events, self.meta.history.total);
        // As in Redis, a flush publishes no event `del`.
        self.events = events.only(Events::EXPIRED);
        for key in self.keys_within(engine, start, end)? {
            if let Some(before) = self.before_round(engine, &key, ShardTime(program.time_ms))? {
                self.delete(ChangeKind::Delete, &key, &before);
            }
        }
        self.events = events;
        self.rewritten_bytes += batches::REWRITTEN_BYTES;
        program.flushed_history_bytes += self.meta.history.total - history_bytes;
        // A slice would keep its whole entry in memory.
        program.unflushed = (*end < end_of_names).then(|| Bytes::copy_from_slice(end));
        if program.unflushed.is_none() {
            self.spare(at, std::mem::take(&mut program.flushed_history_bytes));
        }
        Ok(())
    }

    /// Exempts these new bytes of the history from the history's limit for a while.
    fn spare(&mut self, at: EntryContext, bytes: u64) {
        if bytes > 0 {
            self.programs.spared.add(self.outages.uptime(at.stamp), bytes);
            self.save(Bytes::from_static(layout::SPARED_HISTORY), &self.programs.spared.clone());
        }
    }

    /// Deletes the next piece, after applying it if the program is committed.
    fn advance(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        id: u64,
        program: &mut ProgramRecord,
    ) -> Result<(), MachineError> {
        let key = layout::piece_key(id, program.next_piece());
        let len = self.staged.head(engine, self.group, &key)?.map_or(0, |(_, len)| len);
        if program.phase() == ProgramPhase::Committed {
            let stored = self.staged.get(engine, self.group, &key)?.ok_or(MALFORMED)?;
            let round = round_command::read(&mut stored.into_head());
            self.apply_piece(engine, at, program, round.ok_or(MALFORMED)?)?;
        } else {
            program.pieces -= 1;
        }
        // A piece of many deletes is small, but takes as long as a large piece.
        self.rewritten_bytes += len.max(batches::REWRITTEN_BYTES);
        self.meta.bytes = self.meta.bytes.saturating_sub(len as u64);
        program.bytes = program.bytes.saturating_sub(len as u64);
        self.removed.bytes += len as u64;
        self.staged.delete(key);
        Ok(())
    }

    fn apply_piece(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        program: &mut ProgramRecord,
        mut round: Round<LoggedEffects>,
    ) -> Result<(), MachineError> {
        round.time = ShardTime(program.time_ms);
        // The other cluster has been promoted without these effects, so no client may be told of them.
        for remembered in round.answers.iter_mut().filter(|_| self.is_disowned()) {
            remembered.answer = RememberedAnswer::DISCARDED;
        }
        let (before, is_only) =
            (self.meta.history.total, program.applied + program.steps_left() == 1);
        self.apply_round(engine, at, &round)?;
        if !is_only {
            self.spare(at, self.meta.history.total - before);
        }
        program.applied += 1;
        if program.steps_left() == 0 {
            program.pieces = program.reply_pieces;
            program.set_phase(ProgramPhase::Replying);
        }
        Ok(())
    }

    fn save_program(&mut self, id: u64, program: ProgramRecord) {
        let before = self.programs.by_id.remove(&id);
        if program.holds_lock() || before.is_some_and(|it| it.holds_lock()) {
            self.locks.set_program(&program);
        }
        if program.holds_lock() || program.pieces > 0 {
            self.save(layout::program_key(id), &program);
            self.programs.by_id.insert(id, program);
        } else {
            debug_assert_eq!(program.bytes, 0, "a piece outlasts its record");
            self.staged.delete(layout::program_key(id));
        }
    }
}
