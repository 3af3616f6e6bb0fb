//! What a worker keeps for Redis programs, and the times that it gives them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringfort_request::quota::Quotas;
use ringfort_request::redis::Events;
use ringfort_types::ShardTime;
use ringfort_types::random::Random;

use crate::buffer::Buffer;
use crate::cursors::Cursors;
use crate::functions::LeaderLibraries;
use crate::program_limits::{ProgramLimits, out_of_memory, shared_bytes};
use crate::{Error, OpenTrees, RoundEffects, ScriptHost, TreeGuard};

/// The memory of the trees that a long program keeps open between its commands.
const LONG_OPEN_BYTES: usize = 2 << 20;

/// The times at which a round runs.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub time: ShardTime,
    /// The leader's wall clock, in milliseconds of Unix time.
    pub unix_ms: u64,
}

/// What a worker keeps between rounds. None of it is replicated.
#[derive(Debug)]
pub struct Leader {
    /// Long programs share the cursors.
    cursors: Arc<Mutex<Cursors>>,
    /// Gives the ids of trees and cursors, which must never repeat.
    pub(crate) random: Random,
    /// Gives the choices of commands and scripts.
    pub(crate) draws: Random,
    /// The generators that choose members, by the hash of a collection's name.
    pub(crate) samplers: Vec<Random>,
    /// The seed with which rounds hash their keys.
    pub(crate) hash_seed: u64,
    /// The empty buffer of the last round, whose memory the next round reuses.
    pub(crate) spare_buffer: Option<Box<Buffer>>,
    pub trees: OpenTrees,
    /// The last reply to `TIME`, in microseconds of Unix time.
    last_unix_us: u64,
    /// The size at which a page of a collection is split. Only tests change it.
    pub page_bytes: usize,
    pub limits: ProgramLimits,
    /// The memory that the worker can still use, which limits that of a script or a long program.
    pub free_bytes: u64,
    /// The part of the node's reserve that the worker's long programs may take.
    pub reserve_bytes: u64,
    /// By about how many bytes a command that removes data may let its shard grow, also if a node is full.
    pub spare_bytes: usize,
    pub script_host: Option<ScriptHost>,
    /// Tells the clocks of this cluster's shards from those of other clusters. `None`: consumer groups and hashes may not store a clock yet.
    pub clock_id: Option<u64>,
    /// The keyspace events that programs publish.
    pub events: Events,
    /// Whether all replicas can remove the keys of a flush by ranges.
    pub can_flush: bool,
    /// Whether the shard runs trials, so that answers may invite them.
    pub allows_trials: bool,
    /// Whether all nodes can read journals, and pages in several parts.
    pub allows_journals: bool,
    /// The guard that a mutant lacks.
    pub without: Option<TreeGuard>,
    /// The quotas for which programs compute their growth.
    pub quotas: Arc<Quotas>,
    /// A long program begins without libraries, so its request has to carry them.
    pub libraries: LeaderLibraries,
    #[cfg(feature = "lua")]
    pub(crate) interpreter: crate::script::Interpreter,
}

impl Leader {
    /// `seed` must differ between workers and between starts.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            cursors: Arc::default(),
            random: Random::new(seed),
            samplers: (0..=u8::MAX).map(|part| Random::new(seed).fork(part.into())).collect(),
            draws: Random::new(!seed),
            hash_seed: Random::new(seed).fork(1 << 8).next(),
            spare_buffer: None,
            trees: OpenTrees::default(),
            last_unix_us: 0,
            page_bytes: 1024,
            limits: ProgramLimits::default(),
            free_bytes: u64::MAX,
            reserve_bytes: u64::MAX,
            spare_bytes: usize::MAX,
            script_host: None,
            clock_id: None,
            events: Events::default(),
            can_flush: true,
            allows_trials: false,
            allows_journals: false,
            without: None,
            quotas: Arc::default(),
            libraries: LeaderLibraries::default(),
            #[cfg(feature = "lua")]
            interpreter: crate::script::Interpreter::default(),
        }
    }

    /// Sets [`Self::clock_id`], once the feature level allows that.
    pub fn allow_clocks(&mut self, id: u64) {
        // The sandbox has the version of Redis that the earlier level allowed.
        #[cfg(feature = "lua")]
        if self.clock_id.is_none() {
            self.interpreter = crate::script::Interpreter::default();
        }
        self.clock_id = Some(id);
    }

    /// Begins an attempt of a request. Attempts with the same `seed` choose the same elements, so they find what the disk has read.
    pub fn begin_attempt(&mut self, seed: &mut Option<u64>) {
        self.draws = Random::new(*seed.get_or_insert_with(|| self.random.next()));
    }

    /// Keeps the memory of a finished round for the next round, up to half a megabyte.
    pub fn recycle(&mut self, effects: RoundEffects) {
        self.spare_buffer.insert(effects.buffer).clear();
    }

    /// Lets time pass for the open trees. `leads` tells whether the worker leads a database.
    pub fn handle_tick(&self, leads: impl FnMut(u32) -> bool) {
        self.trees.handle_tick(self, leads);
    }

    /// Whether the guard is in place.
    #[inline]
    pub(crate) fn has(&self, guard: TreeGuard) -> bool {
        !cfg!(debug_assertions) || self.without != Some(guard)
    }

    pub(crate) fn cursors(&self) -> MutexGuard<'_, Cursors> {
        // Only one thread uses the cursors, and a panic ends the process.
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A random number that names a long program.
    pub fn next_id(&mut self) -> u64 {
        self.random.next()
    }

    /// The leader for a long program, which has its own sandbox, open trees and random numbers.
    pub(crate) fn fork(&mut self, moment: Moment) -> Self {
        let Self { last_unix_us, page_bytes, limits, free_bytes, script_host, events, .. } = *self;
        self.next_unix_us(moment);
        let (cursors, new) = (Arc::clone(&self.cursors), Self::new(self.random.next()));
        Self {
            cursors,
            trees: self.trees.fork(),
            last_unix_us,
            page_bytes,
            limits: ProgramLimits { open_bytes: limits.open_bytes.min(LONG_OPEN_BYTES), ..limits },
            allows_journals: self.allows_journals,
            free_bytes,
            reserve_bytes: self.reserve_bytes,
            spare_bytes: self.spare_bytes,
            clock_id: self.clock_id,
            script_host,
            events,
            can_flush: self.can_flush,
            quotas: Arc::clone(&self.quotas),
            ..new
        }
    }

    /// The time of a program, in microseconds of Unix time. Each program gets a later time than the previous program, because rate
    /// limiters name their entries after that time. Only a wall clock that steps back by more than a second takes the time back.
    pub(crate) fn next_unix_us(&mut self, moment: Moment) -> u64 {
        const STEP_MAX_US: u64 = 1_000_000;
        let (wall, last) = (moment.unix_ms.saturating_mul(1000), self.last_unix_us);
        let is_ahead = (wall..wall.saturating_add(STEP_MAX_US)).contains(&last);
        self.last_unix_us = if is_ahead { last + 1 } else { wall };
        self.last_unix_us
    }

    /// The memory of a long program.
    pub(crate) fn long_bytes_max(&self) -> usize {
        self.limits.bytes.min(shared_bytes(self.free_bytes, self.reserve_bytes))
    }

    /// The error of a long program that needs more memory.
    pub(crate) fn out_of_memory(&self) -> Error {
        out_of_memory(self.long_bytes_max(), self.limits.bytes)
    }
}
