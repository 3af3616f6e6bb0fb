//! Applies the [steps](crate::program) of long Redis programs.
//!
//! Invariants:
//! - While a database is locked, only the pieces of its program change its keys.
//! - A program changes nothing before all its pieces are stored. Afterwards every piece is applied once, in any term.
//! - The answer is remembered by the same command that ends the lock.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use prost::Message;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::ShardRole;
use ringfort_request::redis::keys;
use ringfort_types::ShardTime;

use super::{EntryContext, Machine, MachineError};
use crate::command::{Piece, ProgramAction, ProgramStep, RememberedAnswer, Round};
use crate::layout::{self, PROGRAM};
use crate::locks::database_range;
use crate::program::{ProgramPhase, ProgramRecord, SparedHistory};
use crate::{batches, round_command};

const MALFORMED: MachineError = MachineError::Malformed("record of a long Redis program");

#[derive(Debug, Default)]
pub(crate) struct Programs {
    pub(crate) by_id: BTreeMap<u64, ProgramRecord>,
    pub(crate) spared: SparedHistory,
    /// A recovery collects the data keys that rounds and pieces set here. It is not a part of the state.
    pub(super) written: Option<BTreeSet<Bytes>>,
}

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
            self.locks.set_program(*program);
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
        let known = self.programs.by_id.get(&id).copied();
        let mut program = known.unwrap_or_default();
        match (action.ok_or(MALFORMED)?, known.map(|it| it.phase())) {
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
            (ProgramAction::Drop(mut round), phase) if phase != Some(ProgramPhase::Committed) => {
                let answers = round_command::read(&mut round).ok_or(MALFORMED)?.answers;
                if self.is_primary() {
                    self.apply_round(engine, at, Round { answers, ..Round::default() })?;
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
        }
        self.staged.put(layout::piece_key(id, piece.number), piece.content, Bytes::new());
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
            let round = round_command::read(&mut Bytes::copy_from_slice(stored.head()));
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
        mut round: Round,
    ) -> Result<(), MachineError> {
        round.time = ShardTime(program.time_ms);
        // The other cluster has been promoted without these effects, so no client may be told of them.
        for remembered in round.answers.iter_mut().filter(|_| self.is_disowned()) {
            remembered.answer = RememberedAnswer::DISCARDED;
        }
        let (before, is_only) =
            (self.meta.history.total, program.applied + program.steps_left() == 1);
        self.apply_round(engine, at, round)?;
        if self.meta.history.total > before && !is_only {
            self.programs
                .spared
                .add(self.outages.uptime(at.stamp), self.meta.history.total - before);
            self.save(Bytes::from_static(layout::SPARED_HISTORY), &self.programs.spared.clone());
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
            self.locks.set_program(program);
        }
        if program.holds_lock() || program.pieces > 0 {
            self.programs.by_id.insert(id, program);
            self.save(layout::program_key(id), &program);
        } else {
            debug_assert_eq!(program.bytes, 0, "a piece outlasts its record");
            self.staged.delete(layout::program_key(id));
        }
    }
}
