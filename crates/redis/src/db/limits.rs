//! The limits of a program's work and size.

use ringfort_types::limits::REQUEST_BYTES_MAX;

use super::{Db, Running};
use crate::error::{Error, Result};
use crate::long;
use crate::program_limits::{Mode, UNAVAILABLE, WORK_MAX};

impl Db<'_> {
    /// Whether the program pauses now and then. Such a program waits for the disk instead of meeting an obstacle.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.mode == Mode::Long
    }

    /// The longest value of a key or a page.
    #[must_use]
    pub fn value_bytes_max(&self) -> usize {
        self.running.value_bytes_max.unwrap_or_else(|| clamped(self.request.value_bytes_max))
    }

    /// The most bytes that the writes of a program may have, and also its reply.
    #[must_use]
    pub fn program_bytes_max(&self) -> usize {
        if self.is_long() {
            self.leader.long_bytes_max()
        } else {
            clamped(self.request.program_bytes_max)
        }
    }

    /// Whether the program may leave a part of a removal to the leader's work in the background.
    pub(crate) fn may_defer_removals(&self) -> bool {
        self.is_long() && self.leader.allows_journals
    }

    /// Whether the program should do that, because further writes with this memory would take too much of its memory or of a full node's
    /// reserve.
    pub(crate) fn defers_removal(&self, bytes: usize) -> bool {
        self.may_defer_removals()
            && self.buffer.memory_bytes() + bytes
                >= (self.program_bytes_max() / 16)
                    .min(self.leader.spare_bytes / 4)
                    .min(self.leader.limits.removal_bytes_max)
    }

    /// Counts work, in estimated nanoseconds of a release build. Reads and writes count by themselves. A long program may pause here.
    ///
    /// # Errors
    /// The program has used up its time, or has been stopped.
    #[inline]
    pub fn spend(&mut self, nanoseconds: u64) -> Result<()> {
        self.running.work = self.running.work.saturating_add(nanoseconds);
        if self.running.work > self.work_max { self.pause_or_fail() } else { Ok(()) }
    }

    /// The work that the program has done, in estimated nanoseconds.
    #[must_use]
    pub fn work(&self) -> u64 {
        self.running.work
    }

    /// Says that the command has dropped a value that it has read.
    pub(crate) fn release_read(&mut self, bytes: usize) {
        self.running.read_bytes = self.running.read_bytes.saturating_sub(bytes);
    }

    /// Counts memory that the command keeps, and the work of filling that memory. In a round, only the work has a limit.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<()> {
        self.running.held_bytes += bytes;
        self.spend(bytes as u64)
    }

    /// Says that the command has dropped memory that [`Self::hold`] has counted.
    pub(crate) fn release_held(&mut self, bytes: usize) {
        self.running.held_bytes = self.running.held_bytes.saturating_sub(bytes);
    }

    /// Says that the command has dropped the elements that it has read, or has counted them with [`Self::hold`].
    pub(crate) fn release_copies(&mut self) {
        self.running.copied_bytes = 0;
    }

    /// Runs a read whose memory does not count afterwards, because the command drops the result before its next read.
    pub(crate) fn transiently<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let Running { read_bytes, copied_bytes, held_bytes, .. } = self.running;
        let result = read(self);
        (self.running.read_bytes, self.running.copied_bytes, self.running.held_bytes) =
            (read_bytes, copied_bytes, held_bytes);
        result
    }

    /// Says that the memory of the last command is free, including its reply.
    pub(crate) fn release_all(&mut self) {
        (self.running.read_bytes, self.running.copied_bytes, self.running.held_bytes) = (0, 0, 0);
        if self.is_long() {
            // The program has its own open trees.
            self.running.held_bytes = self.leader.trees.load().memory_bytes;
            self.note_bytes();
        }
    }

    /// Checks that the writes of the program leave space for a reply of this size.
    #[inline]
    pub fn check_size(&self, reply_bytes: usize) -> Result<()> {
        let written = self.buffer.totals.bytes.saturating_sub(self.buffer.before_program().bytes);
        let total_max = if self.is_long() { self.program_bytes_max() } else { clamped(u64::MAX) };
        // A program that fits without keyspace events should also fit with them.
        let events = self.buffer.totals.event_bytes - self.buffer.before_program().event_bytes;
        let fits = written.saturating_add(reply_bytes) <= total_max
            && written.saturating_sub(events).max(reply_bytes) <= self.program_bytes_max();
        if fits { Ok(()) } else { Err(self.too_large()) }
    }

    /// Like [`Self::check_size`], for the reply that goes to the client. `bytes` does not include the complete pieces.
    pub(crate) fn check_reply(&self, bytes: usize) -> Result<()> {
        let (bytes, limit) = (bytes + self.piece_bytes(), clamped(self.request.program_bytes_max));
        if self.is_long() && !self.request.takes_pieces && bytes > limit {
            return Err(Error::reply_too_long(limit));
        }
        self.check_size(bytes)
    }

    /// Whether the first attempt of a read has already copied more than long programs may use. A write continues, because it may be
    /// what empties a full node.
    #[inline]
    pub(super) fn has_outgrown_free_memory(&self) -> bool {
        /// So much is always allowed, which saves ordinary commands the other checks.
        const FREE_COPY_BYTES: usize = 1 << 20;
        let copied = self.running.copied_bytes;
        copied > FREE_COPY_BYTES
            && self.mode == Mode::FirstAttempt
            && copied > long::shared_bytes(self.leader.free_bytes, self.leader.reserve_bytes)
            && !self.request.is_write()
    }

    #[cold]
    pub(super) fn too_large(&self) -> Error {
        if self.is_long() {
            return self.leader.out_of_memory();
        }
        Error::Limit(format!(
            "ERR the command, MULTI block or script reads, writes or returns too much, and changed nothing: its writes and its reply must not exceed {} bytes (limits.max_request_bytes) each, or 26 MiB together{}",
            self.program_bytes_max(),
            UNAVAILABLE
        ))
    }

    fn piece_bytes(&self) -> usize {
        self.running.reply_pieces.len() * self.leader.limits.piece_bytes
    }

    #[inline(never)]
    fn pause_or_fail(&self) -> Result<()> {
        if !self.is_long() {
            return Err(Error::Limit(format!(
                "ERR the command, MULTI block or script exceeded the time limit of about {} ms, and changed nothing: do the work in smaller steps{}",
                WORK_MAX / 1_000_000,
                UNAVAILABLE
            )));
        }
        self.note_bytes();
        long::pace(self.running.work)
    }

    fn note_bytes(&self) {
        let of_command =
            self.running.read_bytes + self.running.copied_bytes + self.running.held_bytes;
        long::note_bytes(self.buffer.memory_bytes() + of_command + self.piece_bytes());
    }
}

/// Another node sets the limits, but no entry may outgrow a message between nodes.
fn clamped(limit: u64) -> usize {
    const ENTRY_OVERHEAD: usize = 2 << 20;
    usize::try_from(limit).unwrap_or(usize::MAX).min(REQUEST_BYTES_MAX - ENTRY_OVERHEAD)
}
