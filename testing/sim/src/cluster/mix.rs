//! The configuration of one seed: the cluster, its settings, its clients, and the frequency of each fault. Each fault
//! may be absent, because many faults together can hide a bug (Groce et al., "Swarm Testing", 2012). Limits have their
//! production values here, or are low where that costs nothing; [`buggify`](super::buggify) lowers more of them.

use std::sync::Arc;
use std::time::Duration;

use ringfort_log::LogOptions;
use ringfort_node::WorkerLimits;
use ringfort_raft::{Reads, Settings};
use ringfort_sim_random::Random;

use super::clock::nanos;
use super::faults::Fault;
use super::formed::Formed;

/// Nanoseconds of a millisecond.
pub(super) const MILLI: u64 = 1_000_000;
/// Nanoseconds of a second.
pub(super) const SECOND: u64 = 1_000 * MILLI;

/// The configuration of one seed. Times are in nanoseconds, probabilities are of 1,024.
#[derive(Clone, Debug)]
pub(super) struct Mix {
    /// The nodes that form the cluster.
    pub(super) nodes: usize,
    pub(super) shards: u32,
    pub(super) formed: Arc<Formed>,
    pub(super) workers: u16,
    pub(super) settings: Settings,
    /// One bit for each node that asks for the short lease of [`Settings::with_timing`]. The others ask for the lease in `settings`.
    pub(super) short_leases: u64,
    pub(super) log: LogOptions,
    pub(super) payload_bytes_target: usize,
    /// For each worker; 0 for no limit.
    pub(super) snapshot_bytes_per_second: u64,
    pub(super) retry_bytes_max: u64,
    pub(super) requests_max: usize,
    pub(super) unapplied_bytes_max: usize,
    /// Frames with requests up to this size use the consensus connection.
    pub(super) along_bytes_max: usize,
    pub(super) limits: WorkerLimits,
    /// The interval between two ticks of a worker.
    pub(super) tick: u64,
    /// A worker takes a turn at the time that its driver asks for, and may pause for a sync. Otherwise it waits for its tick.
    pub(super) has_alarms: bool,
    /// The typical latency of a frame.
    pub(super) latency: u64,
    /// What a frame takes in addition between the sites 0 and 1, 0 and 2, and 1 and 2.
    pub(super) site_delays: [u64; 3],
    /// The typical duration of a sync.
    pub(super) sync: u64,
    /// The greatest drift of a clock, in millionths.
    pub(super) drift: u64,
    pub(super) loss: u64,
    pub(super) doubled: u64,
    pub(super) overtaken: u64,
    /// Frames wait for the end of a partition or for a new connection instead of being dropped.
    pub(super) holds: bool,
    /// The probability that a turn is very late.
    pub(super) late_turns: u64,
    /// The probability that a start is interrupted by a crash.
    pub(super) crashed_starts: u64,
    pub(super) clients: usize,
    /// The number of keys in use at a time that are written one by one.
    pub(super) keys: u64,
    /// The number of key pairs in use at a time that are written by atomic batches.
    pub(super) pairs: u64,
    /// How long a set of keys is in use.
    pub(super) keys_for: u64,
    /// The greatest length of most values.
    pub(super) value_bytes: u64,
    /// The target rate of all clients together, in operations a second.
    pub(super) rate: u64,
    /// Request timeouts are between a tenth of this and all of it.
    pub(super) timeout: u64,
    /// The mean time between two faults of a kind; 0 for never.
    pub(super) every: [u64; Fault::ALL.len()],
}

impl Mix {
    pub(super) fn choose(random: &mut Random) -> Self {
        let replicas = [3, 3, 3, 5, 1][random.index(5)];
        let nodes = match replicas {
            1 => 1 + random.index(3),
            3 => [3, 3, 3, 4, 5][random.index(5)],
            _ => 5,
        };
        let settings = settings(random);
        let shards = [1, 1, 2, 3, 4, 8][random.index(6)];
        let mut every = [0; Fault::ALL.len()];
        for fault in Fault::ALL {
            if random.one_in(2) {
                every[fault as usize] = random.between(fault.every_min(), 8 * fault.every_min());
            }
        }
        let mut rare = |most: u64| if random.one_in(2) { random.between(1, most) } else { 0 };
        let (loss, doubled, overtaken) = (rare(40), rare(40), rare(40));
        let (late_turns, crashed_starts) = (rare(10), rare(300));
        let workers = [1, 1, 2][random.index(3)];
        let log = log_options(random);
        Self {
            formed: Arc::new(Formed::new(nodes, replicas, shards, &settings)),
            nodes,
            shards,
            workers,
            settings,
            short_leases: if log.salt.is_multiple_of(2) { u64::MAX } else { log.salt >> 8 },
            log,
            payload_bytes_target: 1 << random.between(8, 16),
            snapshot_bytes_per_second: [0, 256 << 10, 4 << 20][random.index(3)],
            retry_bytes_max: 1 << random.between(16, 24),
            requests_max: 1_000,
            unapplied_bytes_max: 4 << 20,
            along_bytes_max: 32 << 10,
            limits: WorkerLimits::default(),
            tick: 20 * MILLI,
            has_alarms: false,
            latency: [50_000, 200_000, MILLI, 5 * MILLI][random.index(4)],
            sync: [100_000, 500_000, 2 * MILLI, 8 * MILLI][random.index(4)],
            site_delays: [0; 3],
            drift: if random.one_in(2) { drift_max(&settings) } else { 0 },
            loss,
            doubled,
            overtaken,
            holds: random.one_in(2),
            late_turns,
            crashed_starts,
            clients: 10 + random.index(10),
            keys: random.between(2, 24),
            pairs: random.between(1, 4),
            keys_for: random.between(10, 40) * SECOND,
            value_bytes: [20, 200, 1_000][random.index(3)],
            rate: random.between(60, 90),
            timeout: random.between(500, 4_000) * MILLI,
            every,
        }
    }

    /// Sets how reads are confirmed, in a cluster whose formation is the plain one.
    pub(super) fn set_reads(&mut self, reads: Reads) {
        self.settings.reads = reads;
        let replicas = self.formed.record.settings.replication_factor.get();
        self.formed = Arc::new(Formed::new(self.nodes, replicas, self.shards, &self.settings));
    }

    /// The mean time between two faults of a kind; 0 for never.
    pub(super) fn every(&self, fault: Fault) -> u64 {
        self.every[fault as usize]
    }

    /// The settings of Raft on one node.
    pub(super) fn settings_of(&self, node: usize) -> Settings {
        let settings = self.settings;
        match self.short_leases >> (node % 32) & 1 {
            1 => settings.with_timing(settings.heartbeat, settings.election_timeout),
            _ => settings,
        }
    }

    pub(super) fn election(&self) -> u64 {
        nanos(self.settings.election_timeout)
    }
}

fn settings(random: &mut Random) -> Settings {
    let heartbeat = [50, 100, 200][random.index(3)];
    let election = heartbeat * random.between(5, 10);
    let lease = election * [6, 8, 9, 10, 10, 10][random.index(6)] / 10;
    let margin = lease / random.between(5, 20);
    let millis = Duration::from_millis;
    Settings {
        heartbeat: millis(heartbeat),
        election_timeout: millis(election),
        lease: millis(lease),
        lease_margin: millis(margin),
        lease_max: millis(lease),
        stall_timeout: millis(random.between(500, 3_000)),
        reads: if random.one_in(4) { Reads::Lease } else { Reads::Index },
        append_bytes_max: 1 << random.between(8, 20),
        append_entries_max: 1 << random.between(0, 10),
        inflight_messages_max: 1 << random.between(0, 6),
        trailing_bytes: [0, 4 << 10, 64 << 10, 1 << 20][random.index(4)],
        quiesce_after: millis(if random.one_in(2) { 0 } else { random.between(200, 2_000) }),
        snapshot_chunk_bytes: 1 << random.between(9, 14),
        ..Settings::default()
    }
}

fn log_options(random: &mut Random) -> LogOptions {
    let options = LogOptions {
        segment_bytes: 256 << 10,
        groups_max: 16,
        log_bytes_target: [512 << 10, 768 << 10, 2 << 20][random.index(3)],
        salt: random.next_u64(),
        sync_delay_max: Duration::from_micros([0, 100, 1_000][random.index(3)]),
        marker_delay: Duration::from_millis(random.between(20, 200)),
        reopen_bytes_max: u64::MAX,
    };
    let reopen_bytes_max = match options.salt % 3 {
        0 => u64::MAX,
        1 => 16 << 10,
        _ => 0,
    };
    LogOptions { reopen_bytes_max, ..options }
}

/// The greatest drift that a lease's margin covers, in millionths: with a slow leader and a fast voter the lease still
/// ends before the promise.
fn drift_max(settings: &Settings) -> u64 {
    let (lease, margin) = (nanos(settings.lease), nanos(settings.lease_margin));
    margin * 1_000_000 / (2 * lease - margin)
}

/// A random time around a typical one, rarely much longer.
pub(super) fn about(random: &mut Random, typical: u64) -> u64 {
    let usual = typical / 2 + random.below(typical + 1);
    match random.below(512) {
        0 => 50 * usual,
        1..16 => 6 * usual,
        _ => usual,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_within_the_bound_keeps_leases_within_promises() {
        for seed in 0..200 {
            let settings = settings(&mut Random::new(seed));
            let drift = i128::from(drift_max(&settings));
            let (lease, margin) = (nanos(settings.lease), nanos(settings.lease_margin));
            let leader = i128::from(lease - margin) * 1_000_000 / (1_000_000 - drift);
            let voter = i128::from(lease) * 1_000_000 / (1_000_000 + drift);
            assert!(leader <= voter + 1, "{leader} {voter}");
            assert!(settings.lease <= settings.election_timeout);
        }
    }
}
