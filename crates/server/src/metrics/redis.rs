//! The connections and commands of Redis clients, and the rounds in which leaders run the commands.

use std::collections::BTreeMap;
use std::time::Duration;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_node::WorkerStats;
use ringfort_redis::tracking::TrackingStats;
use ringfort_status::diagnostics::ProgramView;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommandCounts {
    pub(crate) calls: u64,
    pub(crate) errors: u64,
    /// The time of each request to a leader is divided evenly among the commands that the request has answered.
    pub(crate) time: Duration,
}

/// The subscribers of the whole node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PubSubMetrics {
    pub(crate) subscribers: u64,
    pub(crate) channels: u64,
    pub(crate) patterns: u64,
    pub(crate) shard_channels: u64,
    pub(crate) queued_bytes: u64,
    pub(crate) messages: u64,
    pub(crate) dropped: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RedisMetrics {
    pub(crate) connections: u64,
    pub(crate) connections_max: u64,
    pub(crate) blocked: u64,
    pub(crate) pubsub: PubSubMetrics,
    pub(crate) tracking: TrackingStats,
    pub(crate) accepted: u64,
    pub(crate) refused: u64,
    /// The keys that reading commands have found and missed.
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// The traffic of the connections, without the overhead of TLS.
    pub(crate) input_bytes: u64,
    pub(crate) output_bytes: u64,
    /// By the command's name. All unknown commands count as `unknown`.
    pub(crate) commands: BTreeMap<&'static str, CommandCounts>,
}

impl RedisMetrics {
    /// Counts a command that has got its reply.
    pub(crate) fn count(
        &mut self,
        command: &'static str,
        calls: u32,
        has_failed: bool,
        time: Duration,
    ) {
        let counts = self.commands.entry(command).or_default();
        counts.calls += u64::from(calls);
        counts.time += time;
        counts.errors += u64::from(has_failed);
    }

    /// Adds the counts of another worker.
    pub(crate) fn add(&mut self, other: &Self) {
        self.connections += other.connections;
        self.connections_max += other.connections_max;
        self.blocked += other.blocked;
        self.accepted += other.accepted;
        self.refused += other.refused;
        self.hits += other.hits;
        self.misses += other.misses;
        self.input_bytes += other.input_bytes;
        self.output_bytes += other.output_bytes;
        for (command, added) in &other.commands {
            let counts = self.commands.entry(command).or_default();
            counts.calls += added.calls;
            counts.time += added.time;
            counts.errors += added.errors;
        }
    }

    pub(super) fn encode(
        &self,
        workers: &[WorkerStats],
        encoder: &mut DescriptorEncoder<'_>,
    ) -> Encoded {
        let PubSubMetrics { subscribers, queued_bytes, messages, dropped, .. } = self.pubsub;
        for (name, help, value) in [
            ("connections", "Open Redis connections", self.connections),
            (
                "connections_blocked",
                "Redis connections that wait in a blocking command",
                self.blocked,
            ),
            (
                "subscribers",
                "Redis connections that subscribe to channels or patterns",
                subscribers,
            ),
            (
                "subscriber_queued_bytes",
                "Memory of the messages and replies that wait for Redis subscribers",
                queued_bytes,
            ),
        ] {
            gauge(encoder, &format!("ringfort_redis_{name}"), help, value)?;
        }
        for (name, help, value) in [
            (
                "subscriber_messages",
                "Messages that were queued for Redis subscribers, once for each subscription",
                messages,
            ),
            (
                "subscribers_dropped",
                "Redis subscribers that were closed because they read too slowly, had costly patterns, or would have missed messages",
                dropped,
            ),
            ("connections_accepted", "Redis connections that were served", self.accepted),
            ("connections_refused", "Redis connections beyond limits.connections", self.refused),
            (
                "keyspace_hits",
                "Keys that the reading commands of this node's Redis clients have found",
                self.hits,
            ),
            (
                "keyspace_misses",
                "Keys that the reading commands of this node's Redis clients have missed",
                self.misses,
            ),
            ("received_bytes", "Bytes that Redis clients have sent", self.input_bytes),
            ("sent_bytes", "Bytes that were sent to Redis clients", self.output_bytes),
        ] {
            counter(encoder, &format!("ringfort_redis_{name}"), help, value)?;
        }
        encode_tracking(&self.tracking, encoder)?;
        encode_rounds(workers, encoder)?;
        let help = "Redis commands that were answered, by `command`";
        self.by_command(encoder, "ringfort_redis_commands", help, |counts| counts.calls)?;
        let help = "Redis commands that were answered with an error, by `command`";
        self.by_command(encoder, "ringfort_redis_command_errors", help, |counts| counts.errors)
    }

    fn by_command(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        of: fn(&CommandCounts) -> u64,
    ) -> Encoded {
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (command, counts) in &self.commands {
            ConstCounter::new(of(counts))
                .encode(metric.encode_family(&[("command", *command)])?)?;
        }
        Ok(())
    }
}

fn encode_tracking(of: &TrackingStats, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    for (name, help, value) in [
        ("connections", "Redis connections that have turned CLIENT TRACKING on", of.connections),
        ("keys", "Keys that Redis connections track, once for each connection", of.keys),
        (
            "bytes",
            "Memory of the keys and prefixes that Redis connections track, and of their waiting invalidations",
            of.bytes,
        ),
    ] {
        gauge(encoder, &format!("ringfort_redis_tracking_{name}"), help, value)?;
    }
    for (name, help, value) in [
        (
            "invalidations",
            "Invalidations of single keys that were sent to Redis connections",
            of.invalidations,
        ),
        ("flushes", "Invalidations of all keys that were sent to Redis connections", of.flushes),
        (
            "evicted_keys",
            "Tracked Redis keys that were invalidated to free memory, although they had not changed",
            of.evicted,
        ),
        (
            "gaps",
            "Times that this node lost track of the changes of a Redis database, and invalidated all its tracked keys",
            of.gaps,
        ),
    ] {
        counter(encoder, &format!("ringfort_redis_tracking_{name}"), help, value)?;
    }
    Ok(())
}

/// The counters of this node as a leader.
fn encode_rounds(workers: &[WorkerStats], encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let sum = |of: fn(&WorkerStats) -> u64| workers.iter().map(of).sum();
    for (name, help, value) in [
        (
            "keys_expired",
            "Redis keys that have expired while this node led their shard",
            sum(|of| of.rounds.expired),
        ),
        (
            "answers_discarded",
            "Large answers to Redis writes that this node discarded as their leader, because their connections were gone",
            sum(|of| of.rounds.answers_discarded),
        ),
        (
            "rounds",
            "Rounds in which this node ran Redis commands as their leader",
            sum(|of| of.rounds.rounds),
        ),
        (
            "round_requests",
            "Redis requests that ran in this node's rounds. A request has the pipelined commands of one connection",
            sum(|of| of.rounds.requests),
        ),
        (
            "trials",
            "Redis requests that this node ran as their leader without a log entry, because similar requests had changed nothing",
            sum(|of| of.rounds.trials),
        ),
        (
            "trials_failed",
            "Redis requests that this node began without a log entry, and that had to be sent again to be logged",
            sum(|of| of.rounds.failed_trials),
        ),
        (
            "requests_replayed",
            "Repeated Redis requests that got their remembered answer",
            sum(|of| of.rounds.replayed),
        ),
        (
            "requests_paused",
            "Redis requests that waited for a lock, the disk or free space",
            sum(|of| of.rounds.paused),
        ),
        (
            "pages_swept",
            "Pages of removed Redis collections that this node deleted as their leader",
            sum(|of| of.rounds.swept),
        ),
        (
            "fields_expired",
            "Expired fields of Redis hashes that this node removed in the background as their leader",
            sum(|of| of.rounds.expired_fields),
        ),
        (
            "field_expiry_failures",
            "Times that this node could not remove the expired fields of a Redis hash, for example because the hash is damaged",
            sum(|of| of.rounds.failed_field_expiries),
        ),
        (
            "keys_written_back",
            "Keys that this node wrote or deleted as a leader, to move changes from the journals of Redis collections into their pages",
            sum(|of| of.rounds.written_back),
        ),
        (
            "write_backs_failed",
            "Journals of Redis collections that this node could not move into their pages, because the collection is damaged or its pages are too large",
            sum(|of| of.rounds.failed_write_backs),
        ),
    ] {
        counter(encoder, &format!("ringfort_redis_{name}"), help, value)?;
    }
    let help = "Memory of the pages of Redis collections that this node caches as their leader";
    gauge(encoder, "ringfort_redis_page_cache_bytes", help, sum(|of| of.rounds.open_tree_bytes))?;
    let help = "Size of the journals of Redis collections that this node has to write back as their leader";
    gauge(encoder, "ringfort_redis_journal_bytes", help, sum(|of| of.rounds.journal_bytes))
}

/// Encodes the metrics of long programs. The programs in `running` hold a database now.
pub(super) fn encode_programs(
    workers: &[WorkerStats],
    running: &[ProgramView],
    encoder: &mut DescriptorEncoder<'_>,
) -> Encoded {
    let sum = |of: fn(&WorkerStats) -> u64| workers.iter().map(of).sum();
    let help =
        "Runs of Redis commands, blocks and scripts that locked their database on this leader";
    counter(encoder, "ringfort_redis_long_programs", help, sum(|of| of.rounds.long_runs))?;
    let help =
        "Long Redis programs that changed nothing because of a limit, a full node or SCRIPT KILL";
    counter(
        encoder,
        "ringfort_redis_long_program_failures",
        help,
        sum(|of| of.rounds.long_failures),
    )?;
    let help =
        "Pieces of about 256 KiB in which long Redis programs have logged their writes and replies";
    counter(encoder, "ringfort_redis_long_program_pieces", help, sum(|of| of.rounds.pieces))?;
    let help = "For how long a long Redis program has held its database on this leader, by `database` and `command`";
    let mut metric = encoder.encode_descriptor(
        "ringfort_redis_database_held_seconds",
        help,
        None,
        MetricType::Gauge,
    )?;
    for program in running {
        let labels =
            [("database", program.database.to_string()), ("command", program.command.clone())];
        ConstGauge::new(program.age_ms as f64 / 1000.0).encode(metric.encode_family(&labels)?)?;
    }
    Ok(())
}
