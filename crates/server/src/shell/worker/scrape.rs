//! Gathers the metrics of all threads when `/metrics` is requested.

use std::time::Duration;

use ringfort_api::MetricsFormat;
use ringfort_listener::clock;
use ringfort_listener::metrics::credentials::CredentialMetrics;
use ringfort_listener::metrics::traces::TraceMetrics;
use ringfort_node::host::EngineStats;
use ringfort_node::{ForwardStats, ScanStats, TxnStats, WorkerStats};

use ringfort_request::Refusal;
use ringfort_types::GroupId;

use crate::metrics::redis::RedisMetrics;
use crate::metrics::watches::WatchMetrics;
use crate::metrics::{
    self, ClusterMetrics, GossipMetrics, NodeMetrics, ProcessMetrics, RequestMetrics, StageMetrics,
};
use crate::services::handles::{Members, Workers};
use crate::shell::cluster::view;
use crate::shell::peers::PeerStats;
use crate::shell::worker::host::Host;
use crate::shell::worker::{locks, queues, readiness};

/// The metrics of one worker's thread.
struct WorkerMetrics {
    requests: RequestMetrics,
    stages: StageMetrics,
    connections: usize,
    connection_bytes: usize,
    inflight_bytes: usize,
    pending: usize,
    keys_evicted: u64,
    pacing: ringfort_node::Pacing,
    stats: WorkerStats,
    engine: EngineStats,
    forwards: ForwardStats,
    streams: ScanStats,
    transactions: TxnStats,
    watches: WatchMetrics,
    peers: PeerStats,
    redis: RedisMetrics,
}

impl WorkerMetrics {
    fn of(host: &Host) -> Self {
        let (pending, stats, engine, forwards) = host.with_worker(|worker| {
            (worker.pending(), worker.stats(), worker.engine_stats(), worker.forward_stats())
        });
        Self {
            requests: host.requests.borrow().clone(),
            stages: host.stages.borrow().clone(),
            connections: host.connections.get(),
            connection_bytes: host.inflight.connections().bytes(),
            inflight_bytes: host.inflight.bytes(),
            pending,
            keys_evicted: host.with_worker(|worker| worker.keys_evicted()),
            pacing: host.with_worker(|worker| worker.pacing()),
            stats,
            engine,
            forwards,
            streams: host.with_driver(|driver| driver.scan_stats()),
            transactions: host.with_driver(|driver| driver.txn_stats()),
            watches: WatchMetrics {
                watchers: host.connections.watchers() as u64,
                hub: host.with_driver(|driver| driver.watch_stats()),
                history_bytes: host.with_worker(|worker| worker.history_bytes()),
                trims: host.with_worker(|worker| worker.history_trims()),
            },
            peers: host.peers.stats(),
            redis: host.redis.metrics(),
        }
    }
}

/// All metrics of the node, as text.
///
/// # Errors
/// A worker does not answer. Sums without that worker would look like lost keys and restarted counters.
pub(crate) async fn metrics(host: &Host, format: MetricsFormat) -> Result<String, Refusal> {
    let mut all = NodeMetrics { process: ProcessMetrics::read(), ..NodeMetrics::default() };
    for number in 0..host.shared.workers.len() {
        let worker = host.ask(number, WorkerMetrics::of).await?;
        all.peers.add(&host.shared.map(), &worker.peers);
        all.requests.add(&worker.requests);
        all.redis.add(&worker.redis);
        all.stages.add(&worker.stages);
        all.connections += worker.connections as u64;
        all.connection_bytes += worker.connection_bytes as u64;
        all.inflight_bytes += worker.inflight_bytes as u64;
        all.pending += worker.pending as u64;
        all.engine.keys_evicted += worker.keys_evicted;
        all.engine.pacing.push(worker.pacing);
        all.workers.push(worker.stats);
        all.engine.workers.push(worker.engine);
        all.forwards.push(worker.forwards);
        all.coordinators.watches.push(worker.watches);
        all.coordinators.streams.push(worker.streams);
        all.coordinators.transactions.push(worker.transactions);
    }
    all.redis.pubsub = host.shared.redis.broker.subscribers().metrics();
    all.redis.tracking = host.shared.redis.tracking.with(|tracker| tracker.stats());
    all.coordinators.locks = locks::view(host).await;
    all.queues = queues::metrics(host).await;
    all.quotas = crate::services::quotas::view::with_node_counters(host).await;
    let own = |host: &Host| {
        host.with_driver(|driver| {
            driver.member().map(|member| (member.health(), member.gossip_stats()))
        })
    };
    let (health, stats) = host.ask(0, own).await?.unwrap_or_default();
    let conditions = host.conditions().await?;
    let feature_level = host.shared.map().settings().feature_level.0;
    let round_trips = host.ask(0, round_trips).await?;
    let packet_losses = host.ask(0, packet_losses).await?;
    let cluster = cluster(host).await;
    all.tasks = cluster.as_ref().map_or_default(|cluster| cluster.report.tasks.clone());
    all.gossip = GossipMetrics {
        conditions,
        health,
        stats,
        feature_level,
        round_trips,
        packet_losses,
        cluster,
    };
    all.shards = view::summaries(host).await?;
    let catalog = |host: &Host| host.with_worker(|worker| worker.group_status(GroupId::CATALOG));
    all.catalog = host.ask(0, catalog).await?;
    all.log = host.shared.log_stats.read();
    all.disk = host.shared.disk_space.figures();
    all.engine.name = host.shared.info.engine.name();
    all.engine.tables = host.shared.tables.as_ref().map(|tables| tables.stats());
    all.traces = TraceMetrics::of(&host.shared.info.diagnostics);
    all.memory = host.shared.memory.figures();
    all.credentials =
        CredentialMetrics::of(&host.shared.certificates, &host.shared.accounts.authenticator);
    Ok(metrics::write(all, format))
}

/// Runs on the first worker's thread.
fn round_trips(host: &Host) -> Vec<(String, Duration)> {
    let map = host.shared.map();
    let time = |node| host.with_driver(|driver| driver.member()?.round_trips().of(node));
    map.members()
        .filter_map(|member| Some((member.info.name.id.to_string(), time(member.number)?)))
        .collect()
}

/// `None`: a worker has stopped.
async fn cluster(host: &Host) -> Option<ClusterMetrics> {
    let report = view::cluster(host).await.ok()?;
    let checks = readiness::checks(host).await;
    let failed = checks.iter().find(|check| check.decides() && !check.ok);
    let traffic = host.shared.info.diagnostics.traffic(clock::now());
    let is_restoring = report.restoring_prefix.is_some();
    Some(ClusterMetrics {
        report,
        traffic,
        is_restoring,
        not_ready: failed.map(|check| check.name),
    })
}

/// The share of the packets to each node that are lost, in percent.
fn packet_losses(host: &Host) -> Vec<(String, u8)> {
    host.with_driver(|driver| {
        let Some(member) = driver.member() else { return Vec::new() };
        let named = |(node, percent)| Some((member.map().name_of(node)?.to_string(), percent));
        member.packet_losses().filter_map(named).collect()
    })
}
