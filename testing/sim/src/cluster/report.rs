//! The results of a run: event counts, the trace hash, and the violation, if any.

use std::any::Any;
use std::fmt;
use std::fmt::Write as _;

use ringfort_log::LogStats;
use ringfort_node::{ShardSummary, WorkerStats};
use ringfort_raft::{PeerStatus, ReplicationState};
use ringfort_request::Code;

use super::network::NetworkCounts;
use super::node::{ClusterNode, Reply};
pub use counts::Count;
use counts::NAMES;

mod counts;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant.
    pub name: &'static str,
    /// What was observed.
    pub what: String,
}

impl From<ringfort_check::Breach> for Violation {
    fn from(breach: ringfort_check::Breach) -> Self {
        Self { name: breach.guarantee.name(), what: breach.what }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.what)
    }
}

/// Counts in the figures of earlier builds, and their present names.
const RENAMED: [(&str, &str); 4] = [
    ("coups", "lease_attacks"),
    ("nodes_mended", "nodes_repaired"),
    ("starts_struck", "starts_failed"),
    ("stragglers_rewritten", "entries_rewritten"),
];

/// The counts of one or more runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Totals([u64; NAMES.len()]);

impl Default for Totals {
    fn default() -> Self {
        Self([0; NAMES.len()])
    }
}

impl Totals {
    /// The value of a count.
    #[must_use]
    pub fn of(&self, count: Count) -> u64 {
        self.0[count as usize]
    }

    pub(super) fn add(&mut self, count: Count, by: u64) {
        self.0[count as usize] += by;
    }

    pub(super) fn set(&mut self, count: Count, value: u64) {
        self.0[count as usize] = value;
    }

    /// All counts with their names.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES.iter().copied().zip(self.0)
    }

    /// Sets a count by its name, or by one that earlier builds gave it. Returns whether the name is known.
    pub fn take(&mut self, name: &str, value: u64) -> bool {
        let renamed = RENAMED.iter().find(|(old, _)| *old == name);
        let name = renamed.map_or(name, |(_, new)| *new);
        let at = NAMES.iter().position(|known| *known == name);
        at.map(|at| self.0[at] = value).is_some()
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (at, value) in other.0.iter().enumerate() {
            if at == Count::HealMillisMax as usize {
                self.0[at] = self.0[at].max(*value);
            } else {
                self.0[at] += value;
            }
        }
    }

    pub(super) fn count_reply(&mut self, reply: &Reply) {
        let replayed = match &reply.results {
            Ok(results) => results
                .iter()
                .filter(|result| match result {
                    Ok(answered) => answered.replayed,
                    Err(refusal) => refusal.replayed,
                })
                .count(),
            Err(refusal) => usize::from(refusal.replayed),
        };
        self.add(Count::Replayed, replayed as u64);
        let of_operations = reply.results.iter().flatten().filter_map(|of| of.as_ref().err());
        let refusals = of_operations.chain(reply.results.as_ref().err());
        let full = refusals.filter(|refusal| refusal.code == Code::StorageFull);
        self.add(Count::StorageFull, full.count() as u64);
    }

    pub(super) fn count_shards(&mut self, shards: &[ShardSummary]) {
        for status in shards.iter().filter_map(|shard| shard.status.as_ref()) {
            let counters = &status.raft.counters;
            for (count, by) in [
                (Count::Elections, counters.elections),
                (Count::TermsLed, counters.terms_led),
                (Count::Truncations, counters.truncations),
                (Count::LeaseReads, counters.reads_by_lease),
                (Count::IndexReads, counters.reads_by_round),
                (Count::SnapshotsBegun, counters.snapshots_begun),
                (Count::SnapshotsResumed, counters.snapshots_resumed),
                (Count::SnapshotsInstalled, counters.snapshots_installed),
                (Count::StalledLeaders, counters.stalls),
                (Count::QuorumsLost, counters.lost_quorum),
                (Count::Transfers, counters.transfers),
                (Count::AppendsHeld, counters.appends_held),
                (Count::ProposalsRefused, counters.proposals_refused),
                (Count::WritesGathered, counters.writes_gathered),
                (Count::AppliesCut, counters.applies_cut),
                (Count::ExpiresFull, status.expires_full),
            ] {
                self.add(count, by);
            }
        }
    }

    /// Counts the snapshot transfers that end with a process.
    pub(super) fn count_interrupted(&mut self, shards: &[ShardSummary]) {
        for status in shards.iter().filter_map(|shard| shard.status.as_ref()) {
            let sends = |peer: &&PeerStatus| matches!(peer.state, ReplicationState::Snapshot { offset, .. } if offset > 0);
            let sent = status.raft.peers.iter().filter(sends).count();
            let received = usize::from(status.raft.staged.is_some_and(|bytes| bytes > 0));
            self.add(Count::SnapshotsInterrupted, (sent + received) as u64);
        }
    }

    pub(super) fn count_process(&mut self, log: &LogStats, workers: &[WorkerStats]) {
        self.add(Count::Recycled, log.segments_recycled);
        self.add(Count::EntriesRewritten, log.entries_rewritten);
        self.add(Count::SegmentWaits, log.segment_waits);
        for stats in workers {
            self.add(Count::Flushes, stats.flushes);
            self.add(Count::DowntimesCounted, (!stats.downtime_max.is_zero()).into());
            self.add(Count::FlushesFailed, stats.flushes_failed);
            self.add(Count::Timeouts, stats.timeouts);
            self.add(Count::ChunksUrgent, stats.chunks_urgent);
            self.add(Count::SpilledReads, stats.spilled_reads);
            self.add(Count::RequestsRefused, stats.refused);
            self.add(Count::FramesSplit, stats.frames_split);
            self.add(Count::WritesPutOff, stats.writes_put_off);
            self.add(Count::AppendsApart, stats.appends_apart);
            self.add(Count::AppendsGivenUp, stats.appends_given_up);
            self.add(Count::WakesPutOff, stats.wakes_put_off);
            self.add(Count::ListingsPutOff, stats.listings_put_off);
            self.add(Count::GroupsPutOff, stats.groups_put_off);
        }
    }

    pub(super) fn count_member(&mut self, process: &ClusterNode) {
        self.add(Count::BlockedReads, process.blocked_reads());
        self.add(Count::MapsSpread, process.maps_spread);
        self.add(Count::CatalogsSaved, process.catalog_files());
        for stats in process.scan_stats() {
            self.add(Count::StreamItems, stats.items_received);
            self.add(Count::StreamTakeovers, stats.taken_over);
            self.add(Count::StreamRests, stats.rests);
        }
        for stats in process.forward_stats() {
            self.add(Count::StaleMaps, stats.stale_maps);
            self.add(Count::StaleMapsCorrected, stats.stale_maps_corrected);
            self.add(Count::ForwardsRefused, stats.refused);
        }
    }

    pub(super) fn count_network(&mut self, counts: &NetworkCounts) {
        self.add(Count::Frames, counts.delivered);
        self.add(Count::FramesLost, counts.lost);
        self.add(Count::FramesUnsent, counts.unsent);
        self.add(Count::FramesDoubled, counts.doubled);
        self.add(Count::FramesOvertaken, counts.overtaken);
        self.add(Count::Cuts, counts.cuts);
    }

    /// The counts as text, one on each line.
    #[must_use]
    pub fn text(&self) -> String {
        let mut out = String::new();
        for (name, value) in NAMES.iter().zip(self.0) {
            let _ = writeln!(out, "{name:<40} {value:>14}");
        }
        out
    }
}

/// The result of one seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seed: u64,
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// The trace hash.
    pub hash: u64,
    /// The event counts.
    pub totals: Totals,
    /// The history that the clients recorded.
    pub history: Vec<ringfort_check::Event>,
}

/// Converts a panic to a violation.
pub(super) fn of_panic(panic: &(dyn Any + Send)) -> Violation {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("of no known kind");
    Violation { name: "panic", what: text.to_owned() }
}
