//! What the Raft groups of this node did, added up: a cluster has up to 4,096 of them, so none has series of its own.
//! `ringfort cluster shards` tells them apart.
//!
//! Counters go on where a replica is closed or leaves: its worker keeps what it had counted.

use std::time::Duration;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_node::ShardSummary;
use ringfort_node::host::{Counters, Status};

/// Sums and maxima over the groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RaftTotals {
    counters: Counters,
    leaderless: u64,
    asleep: u64,
    term_max: u64,
    /// Entries that a follower of a group led here lacks, of those that are committed.
    commit_lag_max: u64,
    /// Entries that a replica here has not applied, of those that it knows committed.
    apply_lag_max: u64,
}

impl RaftTotals {
    /// Of the shards, and of the catalog's group where the node has a replica of it. What is closed has no group; `departed` is
    /// what replicas had counted that have none any more.
    pub(super) fn of(
        shards: &[ShardSummary],
        catalog: Option<&Status>,
        departed: impl Iterator<Item = Counters>,
    ) -> Self {
        let mut totals = Self::default();
        departed.for_each(|counters| totals.counters += counters);
        let of_shards = shards.iter().filter_map(|shard| Some(&shard.status.as_ref()?.raft));
        of_shards.chain(catalog).for_each(|raft| totals.add(raft));
        totals
    }

    fn add(&mut self, raft: &Status) {
        self.counters += raft.counters;
        self.leaderless += u64::from(raft.leader.is_none());
        self.asleep += u64::from(raft.quiesced);
        self.term_max = self.term_max.max(raft.term.0);
        self.apply_lag_max = self.apply_lag_max.max(raft.commit.0.saturating_sub(raft.applied.0));
        // Only a leader knows peers.
        let lags = raft.peers.iter().map(|peer| raft.commit.0.saturating_sub(peer.matched.0));
        self.commit_lag_max = lags.max().unwrap_or(0).max(self.commit_lag_max);
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let counters = &self.counters;
        for (name, help, value) in [
            (
                "ringfort_raft_pre_votes",
                "Pre-votes that replicas here began, to find out whether they could win an election",
                counters.pre_votes,
            ),
            ("ringfort_raft_elections", "Elections begun by replicas here", counters.elections),
            ("ringfort_raft_terms_led", "Elections won by replicas here", counters.terms_led),
            ("ringfort_raft_proposals", "Entries proposed by leaders here", counters.proposals),
            ("ringfort_raft_transfers", "Leaderships handed over", counters.transfers),
            (
                "ringfort_raft_quorums_lost",
                "Times that a leader stepped down because a quorum was missing",
                counters.lost_quorum,
            ),
            (
                "ringfort_raft_stalls",
                "Times that a leader stepped down because the disk stalled",
                counters.stalls,
            ),
            (
                "ringfort_raft_truncations",
                "Times that uncommitted entries were replaced",
                counters.truncations,
            ),
            (
                "ringfort_raft_snapshots_begun",
                "Snapshots begun for other replicas",
                counters.snapshots_begun,
            ),
            (
                "ringfort_raft_snapshots_resumed",
                "Snapshots that went on where they had stopped",
                counters.snapshots_resumed,
            ),
            (
                "ringfort_raft_snapshots_installed",
                "Snapshots of other replicas installed here",
                counters.snapshots_installed,
            ),
        ] {
            counter(encoder, name, help, value)?;
        }
        encode_held(encoder, counters)?;
        encode_reads(encoder, counters)?;
        let dropped = [
            ("misaddressed", counters.dropped_misaddressed),
            ("stale", counters.dropped_stale),
            ("unknown", counters.dropped_unknown),
            ("impossible", counters.dropped_impossible),
        ];
        let (name, help) =
            ("ringfort_raft_messages_dropped", "Raft messages dropped, by the reason");
        by_label(encoder, name, help, "reason", &dropped)?;
        for (name, help, value) in [
            (
                "ringfort_raft_leaderless",
                "Raft groups with a replica on this node that know no leader",
                self.leaderless,
            ),
            (
                "ringfort_raft_asleep",
                "Raft groups with a replica on this node that are idle and send no heartbeats",
                self.asleep,
            ),
            ("ringfort_raft_term_max", "The highest term of a group here", self.term_max),
            (
                "ringfort_raft_commit_lag_entries_max",
                "Committed entries that the slowest follower of a group led here lacks",
                self.commit_lag_max,
            ),
            (
                "ringfort_raft_apply_lag_entries_max",
                "Committed entries that the slowest replica here has not applied",
                self.apply_lag_max,
            ),
        ] {
            gauge(encoder, name, help, value)?;
        }
        Ok(())
    }
}

fn encode_reads(encoder: &mut DescriptorEncoder<'_>, counters: &Counters) -> Encoded {
    let reads = [("lease", counters.reads_by_lease), ("round", counters.reads_by_round)];
    let help = "Linearizable reads that leaders here confirmed, by the method";
    by_label(encoder, "ringfort_raft_reads", help, "by", &reads)?;
    let help =
        "Rounds in which a leader here asked the nearest voters to confirm its waiting reads";
    counter(encoder, "ringfort_raft_read_rounds", help, counters.term_checks)?;
    let help = "Rounds in which a leader here asked all voters, because a node did not confirm reads in time";
    counter(encoder, "ringfort_raft_read_rounds_repeated", help, counters.term_checks_repeated)
}

fn encode_held(encoder: &mut DescriptorEncoder<'_>, counters: &Counters) -> Encoded {
    let name = "ringfort_cut_held_seconds";
    let help = "Time for which cuts of backups and mirrors delayed writes, added up over the shards led here";
    let seconds = Duration::from_nanos(counters.held_ns).as_secs_f64();
    ConstCounter::new(seconds).encode(encoder.encode_descriptor(
        name,
        help,
        None,
        MetricType::Counter,
    )?)
}

fn by_label(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    label: &str,
    values: &[(&str, u64)],
) -> Encoded {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (value, count) in values {
        ConstCounter::new(*count).encode(metric.encode_family(&[(label, *value)])?)?;
    }
    Ok(())
}
