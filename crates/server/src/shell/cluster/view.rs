//! Gathers the parts of the cluster's report from the workers.

use std::time::Duration;

use ringfort_listener::clock;
use ringfort_node::ShardSummary;
use ringfort_node::host::EngineStats;
use ringfort_node::report::{self, HostPart, MemberPart, WorkerPart};
use ringfort_request::{Code, Refusal};
use ringfort_status::{ClusterReport, TablesView, health};
use ringfort_types::Monotonic;

use crate::services::handles::Workers;
use crate::shell::worker::host::Host;

/// For this long after its start, a node waits for the first reports of the other nodes before it answers.
const STARTING_FOR: Duration = Duration::from_secs(15);
/// The longest such wait, and the pause between two looks.
const REPORTS_WAIT_MAX: Duration = Duration::from_secs(2);
const REPORTS_POLL: Duration = Duration::from_millis(50);

/// The same as [`cluster`], for a client. A node that has just started waits a moment for missing reports, so that its first answer is complete.
pub(crate) async fn with_reports(
    host: &Host,
    deadline: Monotonic,
) -> Result<ClusterReport, Refusal> {
    let now = clock::now();
    let until = now + REPORTS_WAIT_MAX.min(deadline.since(now) / 2);
    let until = until.min(host.shared.started + STARTING_FOR);
    loop {
        let report = cluster(host).await?;
        let is_degraded = report.nodes.iter().any(|node| node.state.is_silent());
        if is_degraded || health::unreported(&report).is_empty() || clock::now() >= until {
            return Ok(report);
        }
        tokio::time::sleep(REPORTS_POLL).await;
    }
}

/// The cluster as this node knows it.
pub(crate) async fn cluster(host: &Host) -> Result<ClusterReport, Refusal> {
    let shared = &host.shared;
    let mut workers = Vec::new();
    for number in 0..shared.workers.len() {
        workers.push(host.on_worker(number, |worker| WorkerPart::of(&worker, clock::now())).await?);
    }
    let member = |host: &Host| {
        let is_connected = |node| host.peers.is_up(node) != Some(false);
        host.with_driver(|driver| MemberPart::of(driver, clock::now(), is_connected))
    };
    let member = host.ask(0, member).await??;
    let own = HostPart {
        node: shared.info.node_id.to_string(),
        unix_ms: ringfort_backup::now_ms(),
        version: crate::VERSION,
        engine: shared.info.engine.name(),
        evicts: shared.info.evicts,
        has_full_disk: shared.disk_space.is_full(),
        has_full_memory: shared.memory.figures().is_full,
        warnings: shared.warnings(),
        mirror: shared.mirror.status(),
    };
    let mut report = report::assemble(own, member, &workers);
    report.tables = tables(host).await?;
    report.quota_warnings = crate::services::quotas::view::warnings(host, &report).await?;
    Ok(report)
}

/// Figures of this node's engine, if it has tables on disk.
async fn tables(host: &Host) -> Result<Option<TablesView>, Refusal> {
    let Some(tables) = &host.shared.tables else { return Ok(None) };
    let shared = tables.stats();
    let mut view = TablesView {
        cache_bytes: shared.cache_bytes,
        cache_hits: shared.cache_hits,
        cache_misses: shared.cache_misses,
        compactions: shared.compactions,
        files: vec![0; EngineStats::default().tables.levels.len()],
        ..TablesView::default()
    };
    for number in 0..host.shared.workers.len() {
        let stats = host.on_worker(number, |worker| worker.engine_stats()).await?;
        view.buffer_bytes += stats.buffer_bytes;
        view.cache_bytes += stats.cache_bytes;
        view.bytes += stats.tables.bytes;
        for (files, more) in view.files.iter_mut().zip(stats.tables.levels) {
            *files += u64::from(more);
        }
    }
    Ok(Some(view))
}

/// Every shard of every worker.
pub(crate) async fn summaries(host: &Host) -> Result<Vec<ShardSummary>, Refusal> {
    let mut all = Vec::new();
    for number in 0..host.shared.workers.len() {
        all.extend(host.on_worker(number, |worker| worker.shards()).await?);
    }
    Ok(all)
}

/// Why a node that has a cluster forms no other.
pub(crate) fn refuse_init(host: &Host) -> Refusal {
    let cluster = host.shared.info.cluster_id;
    let detail = format!("the cluster {cluster} is formed already, and this node belongs to it");
    Refusal::not_applied(Code::Conflict, detail)
}
