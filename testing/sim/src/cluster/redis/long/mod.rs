//! Makes ordinary Redis programs long, and observes them (`docs/rfd/0046-long-redis-programs.md`).

#[cfg(test)]
mod flush_tests;
pub(super) mod scripts;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ringfort_node::{KeyRequest, ProgramPhase, ProgramRecord, WorkerLimits};
use ringfort_redis::ProgramLimits;
use ringfort_sim_random::Random;

use crate::cluster::Run;
use crate::cluster::node::ClusterNode;
use crate::cluster::report::{Count, Totals};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x6c6f_6e67;

/// Chooses tiny pages, patches and journals, and in three seeds of four also tiny rounds, slices and pieces. Most long programs
/// defer their removals.
pub(in crate::cluster) fn shrink_limits(seed: u64, limits: &mut WorkerLimits) {
    let mut random = Random::new(seed ^ STREAM);
    limits.redis_page_bytes = 64 << (seed % 3);
    limits.redis_listed_keys_max = 1 << (seed % 8);
    limits.redis_reply_idle_max = Duration::from_secs(3);
    if !random.one_in(4) {
        limits.redis_programs = ProgramLimits {
            // These limits are exceeded by every read, by every write, and by a few writes.
            first_attempt: Duration::from_nanos([300, 2_000, 2_000, 10_000][random.index(4)]),
            slice: Duration::from_micros(4 << random.below(4)),
            piece_bytes: 64 << random.below(4),
            ..ProgramLimits::default()
        };
    }
    let programs = &mut limits.redis_programs;
    programs.patched_bytes_min = 1;
    programs.journal_changes_min = [0, 0, 0, 2][random.index(4)];
    programs.generation_bytes = 256 << random.below(5);
    programs.open_bytes = [16 << 10, 128 << 10, 64 << 20][random.index(3)];
    if !random.one_in(4) {
        (programs.removal_bytes_max, programs.freed_pages_max) = (0, random.index(3));
    }
}

impl Run {
    /// The records of long programs in all running replicas.
    pub(in crate::cluster) fn programs(&self) -> impl Iterator<Item = ProgramRecord> {
        self.machines.iter().flat_map(|it| &it.process).flat_map(ClusterNode::program_records)
    }

    pub(in crate::cluster) fn has_program(&self, phase: ProgramPhase) -> bool {
        self.programs().any(|program| program.phase() == phase)
    }

    /// The state machine itself asserts that no piece outlasts its record.
    pub(in crate::cluster) fn no_program_is_left(&self) -> Result<(), String> {
        let members = self.running().filter(|node| self.is_member(*node));
        let mut left = members
            .flat_map(|node| &self.machines[node].process)
            .flat_map(ClusterNode::program_records);
        left.next().map_or(Ok(()), |program| Err(format!("a long program is left: {program:?}")))
    }
}

impl Totals {
    /// Counts the programs of a process that ends.
    pub(in crate::cluster) fn count_programs(&mut self, process: &ClusterNode) {
        for stats in process.worker_stats() {
            self.add(Count::LongRuns, stats.rounds.long_runs);
            self.add(Count::LongFailures, stats.rounds.long_failures);
            self.add(Count::LongPieces, stats.rounds.pieces);
            self.add(Count::RedisPatches, stats.rounds.patches);
            self.add(Count::RedisWriteBacks, stats.rounds.written_back);
            self.add(Count::RedisSeries, stats.rounds.requests_in_series);
        }
        let is_half_applied = |it: &ProgramRecord| it.phase() == ProgramPhase::Committed;
        self.add(
            Count::LongInterrupted,
            process.program_records().iter().any(is_half_applied).into(),
        );
    }

    pub(in crate::cluster) fn count_redis_request(&mut self, request: &KeyRequest) {
        if let KeyRequest::Redis(_, request) = request {
            self.add(Count::RedisScripts, request.has_script.into());
            self.add(Count::ReplyPieces, request.piece.is_some().into());
        }
    }
}
