//! The steps of a long Redis program in the log, and its record in the store (`docs/formats/redis.md`).
//!
//! ```text
//!            Stage…              Flush…, Advance…
//!   Lock ─▶ Running ─ last Stage ─▶ Committed ─▶ Replying, if the reply has pieces
//!              └────── Drop ──────▶ Dropped ◀── Drop ──┘
//!                                   Advance…
//! ```
//!
//! The database is locked while its program is running or committed. A record is deleted with its last piece.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use ringfort_types::ShardTime;

use crate::quota_command::CountedRange;
use crate::round_command::{self, Round};

/// The long programs of a shard.
#[derive(Debug, Default)]
pub(crate) struct Programs {
    pub(crate) by_id: BTreeMap<u64, ProgramRecord>,
    pub(crate) spared: SparedHistory,
    /// A recovery collects the data keys that rounds and pieces set here. It is not a part of the state.
    pub(crate) written: Option<BTreeSet<Bytes>>,
}

/// One command of a long program. A step that does not fit the program's phase has no effect.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ProgramStep {
    /// A random number that names one run of the program.
    #[prost(fixed64, tag = 1)]
    pub id: u64,
    #[prost(oneof = "ProgramAction", tags = "2, 3, 4, 5, 6")]
    pub action: Option<ProgramAction>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum ProgramAction {
    /// Locks the database of this request.
    #[prost(message, tag = 2)]
    Lock(ProgramOwner),
    #[prost(message, tag = 3)]
    Stage(Piece),
    /// Applies the next piece of a committed program, or deletes a piece of a dropped program.
    #[prost(message, tag = 4)]
    Advance(()),
    /// Ends a program that is not committed, or frees a reply. The encoded round may have an answer to remember.
    #[prost(bytes = "bytes", tag = 5)]
    Drop(Bytes),
    /// Removes the keys of a range, if the flush has got exactly as far as its start. The range's prefix is empty.
    #[prost(message, tag = 6)]
    Flush(CountedRange),
}

/// The request to which a program belongs.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ProgramOwner {
    #[prost(uint32, tag = 1)]
    pub database: u32,
    #[prost(fixed64, tag = 2)]
    pub session: u64,
    #[prost(uint64, tag = 3)]
    pub sequence: u64,
}

/// A part of a program's reply, or an encoded round with a part of its effects. The pieces of the reply come first.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Piece {
    /// From 0.
    #[prost(uint32, tag = 1)]
    pub number: u32,
    #[prost(bytes = "bytes", tag = 2)]
    pub content: Bytes,
    #[prost(bool, tag = 3)]
    pub is_reply: bool,
    /// The last piece has the answer to remember, and commits the program.
    #[prost(bool, tag = 4)]
    pub is_last: bool,
    /// In the last piece: all keys of the database are removed before the first effect is applied.
    #[prost(bool, tag = 5)]
    pub flushes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum ProgramPhase {
    Running = 0,
    Committed = 1,
    Replying = 2,
    Dropped = 3,
}

/// What all replicas know about a long program.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ProgramRecord {
    #[prost(message, required, tag = 1)]
    pub owner: ProgramOwner,
    #[prost(enumeration = "ProgramPhase", tag = 2)]
    pub phase: i32,
    /// The time stamp of the lock. For the database, time stands still here.
    #[prost(uint64, tag = 3)]
    pub time_ms: u64,
    /// The store has no piece with this number or a higher one.
    #[prost(uint32, tag = 4)]
    pub pieces: u32,
    #[prost(uint32, tag = 5)]
    pub reply_pieces: u32,
    /// The number of pieces whose effects are applied.
    #[prost(uint32, tag = 6)]
    pub applied: u32,
    /// The size of the pieces in the store.
    #[prost(uint64, tag = 7)]
    pub bytes: u64,
    /// While the committed program empties its database: the data key at which the next step begins.
    #[prost(bytes = "bytes", optional, tag = 8)]
    pub unflushed: Option<Bytes>,
    /// What the unfinished flush has added to the history. No mirror or backup can use that part yet, so the history's limit spares it.
    #[prost(uint64, tag = 9)]
    pub flushed_history_bytes: u64,
}

impl ProgramRecord {
    #[must_use]
    pub fn holds_lock(&self) -> bool {
        matches!(self.phase(), ProgramPhase::Running | ProgramPhase::Committed)
    }

    /// How many further steps [`ProgramAction::Advance`] the phase needs. None is possible before a flush has ended.
    #[must_use]
    pub fn steps_left(&self) -> u32 {
        match self.phase() {
            ProgramPhase::Committed if self.unflushed.is_some() => 0,
            ProgramPhase::Committed => self.pieces.saturating_sub(self.next_piece()),
            ProgramPhase::Dropped => self.pieces,
            ProgramPhase::Running | ProgramPhase::Replying => 0,
        }
    }

    /// The piece that the next such step takes.
    pub(crate) fn next_piece(&self) -> u32 {
        match self.phase() {
            ProgramPhase::Dropped => self.pieces.saturating_sub(1),
            _ => self.reply_pieces.saturating_add(self.applied),
        }
    }
}

impl Round {
    /// The form of the round in a step of a long program.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        round_command::put(&mut out, self);
        out.freeze()
    }
}

/// The history that long programs have added lately. It does not count towards the history's limit, because one program can exceed that
/// limit before a mirror or a backup may read any of its changes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct SparedHistory {
    /// Bytes by the minute of the shard's time, without its downtime.
    #[prost(btree_map = "uint64, uint64", tag = 1)]
    minutes: BTreeMap<u64, u64>,
}

impl SparedHistory {
    const MINUTES: u64 = 5;

    pub(crate) fn add(&mut self, now: ShardTime, bytes: u64) {
        self.minutes = self.minutes.split_off(&Self::minute(now).saturating_sub(Self::MINUTES));
        *self.minutes.entry(Self::minute(now)).or_default() += bytes;
    }

    pub(crate) fn bytes(&self, now: ShardTime) -> u64 {
        let recent = self.minutes.range(Self::minute(now).saturating_sub(Self::MINUTES)..);
        recent.map(|(_, bytes)| bytes).sum()
    }

    fn minute(time: ShardTime) -> u64 {
        time.0 / 60_000
    }
}
