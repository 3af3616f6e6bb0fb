//! Metrics of the storage engine.

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use ringfort_listener::metrics::encoding::{Encoded, counter, gauge};
use ringfort_node::Pacing;
use ringfort_node::host::{EngineStats, SharedTableStats};

/// The figures of a node's engine.
#[derive(Debug, Default)]
pub(crate) struct EngineMetrics {
    pub(crate) keys_evicted: u64,
    /// Its name in the setting `storage.engine`.
    pub(crate) name: &'static str,
    /// One for each worker.
    pub(crate) workers: Vec<EngineStats>,
    /// One for each worker.
    pub(crate) pacing: Vec<Pacing>,
    /// What the tables of all workers share. `None`: the engine has no tables.
    pub(crate) tables: Option<SharedTableStats>,
}

impl EngineMetrics {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let help = "1 for the storage engine in use";
        let mut metric =
            encoder.encode_descriptor("ringfort_engine_info", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_u64).encode(metric.encode_family(&[("engine", self.name)])?)?;
        let help = "How strongly backups, range deletes and rewrites hold back: 0 without writes, 1 with writes, up to 3 with slow writes";
        let restraint = self.pacing.iter().map(|worker| u64::from(worker.restraint)).max();
        gauge(encoder, "ringfort_background_restraint", help, restraint.unwrap_or(0))?;
        let help = "Shards that wait for the rewrite that returns the space of their removed data";
        let rewrites: u64 = self.pacing.iter().map(|worker| worker.waiting_rewrites as u64).sum();
        gauge(encoder, "ringfort_background_rewrites_waiting", help, rewrites)?;
        match &self.tables {
            Some(tables) => self.encode_tables(tables, encoder),
            None => Ok(()),
        }
    }

    fn encode_tables(
        &self,
        tables: &SharedTableStats,
        encoder: &mut DescriptorEncoder<'_>,
    ) -> Encoded {
        let sum = |of: fn(&EngineStats) -> u64| self.workers.iter().map(of).sum::<u64>();
        for (name, help, value) in [
            (
                "ringfort_engine_buffer_bytes",
                "Memory of changes that are not in tables yet",
                sum(|s| s.buffer_bytes),
            ),
            (
                "ringfort_engine_record_cache_bytes",
                "Memory of cached records",
                sum(|s| s.cache_bytes),
            ),
            (
                "ringfort_engine_block_cache_bytes",
                "Memory of cached blocks of tables",
                tables.cache_bytes,
            ),
            ("ringfort_engine_table_bytes", "Bytes of tables on disk", sum(|s| s.tables.bytes)),
        ] {
            gauge(encoder, name, help, value)?;
        }
        for (name, help, value) in [
            (
                "ringfort_engine_block_cache_hits",
                "Blocks of tables found in the cache",
                tables.cache_hits,
            ),
            (
                "ringfort_engine_block_cache_misses",
                "Blocks of tables read from the disk",
                tables.cache_misses,
            ),
            (
                "ringfort_engine_written_bytes",
                "Bytes written to tables by flushes and compactions",
                tables.written_bytes,
            ),
            ("ringfort_engine_compactions", "Completed compactions of tables", tables.compactions),
            (
                "ringfort_engine_compactions_failed",
                "Failed compactions of tables",
                sum(|s| s.compactions_failed),
            ),
            (
                "ringfort_engine_removals_failed",
                "Failed deletions of unused tables, which the next start repeats",
                sum(|s| s.removals_failed),
            ),
            (
                "ringfort_engine_blocked_reads",
                "Reads during which a worker waited for the disk",
                sum(|s| s.blocked_reads),
            ),
        ] {
            counter(encoder, name, help, value)?;
        }
        let help = "Files of tables, by level; 0 has the newest data";
        let name = "ringfort_engine_table_files";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for level in 0..EngineStats::default().tables.levels.len() {
            let of_worker = |stats: &EngineStats| u64::from(stats.tables.levels[level]);
            let files: u64 = self.workers.iter().map(of_worker).sum();
            let labels = [("level", level.to_string())];
            ConstGauge::new(files).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
