//! The result of a run, as JSON and as text.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::arguments::{Arguments, Distribution, Protocol, TargetKind, Workload};
use crate::cost::Cost;
use crate::drive::Measured;
use crate::workload::Kind;

/// The latencies of a kind of operation, in microseconds.
#[derive(Clone, Debug, Serialize)]
pub struct Latency {
    /// The number of operations.
    pub operations: u64,
    pub mean_us: f64,
    pub min_us: f64,
    pub p50_us: f64,
    /// The 90th percentile.
    pub p90_us: f64,
    /// The 95th percentile.
    pub p95_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The 99.9th percentile.
    pub p999_us: f64,
    /// The 99.99th percentile.
    pub p9999_us: f64,
    pub max_us: f64,
}

impl Latency {
    fn of(histogram: &Histogram<u64>) -> Option<Self> {
        if histogram.is_empty() {
            return None;
        }
        let quantile = |q: f64| histogram.value_at_quantile(q) as f64 / 1000.0;
        Some(Self {
            operations: histogram.len(),
            mean_us: round(histogram.mean() / 1000.0),
            min_us: histogram.min() as f64 / 1000.0,
            p50_us: quantile(0.50),
            p90_us: quantile(0.90),
            p95_us: quantile(0.95),
            p99_us: quantile(0.99),
            p999_us: quantile(0.999),
            p9999_us: quantile(0.9999),
            max_us: histogram.max() as f64 / 1000.0,
        })
    }
}

/// The costs of the servers per operation. Unknown values are `null`.
#[derive(Clone, Debug, Serialize)]
pub struct ServerCost {
    /// User and system time of the server's processes, in microseconds per operation.
    pub cpu_us_per_operation: Option<f64>,
    /// User time, in microseconds per operation.
    pub cpu_user_us_per_operation: Option<f64>,
    /// System time, in microseconds per operation.
    pub cpu_system_us_per_operation: Option<f64>,
    /// Context switches of all threads per operation.
    pub switches_per_operation: Option<f64>,
    /// Involuntary context switches of all threads per operation.
    pub involuntary_switches_per_operation: Option<f64>,
    /// Syncs of the log per operation.
    pub syncs_per_operation: Option<f64>,
    /// Syncs of the log per second.
    pub syncs_per_second: Option<f64>,
    /// Bytes written to the disk per operation.
    pub written_bytes_per_operation: Option<f64>,
    /// Frames between the nodes of a cluster per operation. Only known if all nodes are endpoints.
    pub peer_frames_per_operation: Option<f64>,
    /// Bytes between the nodes of a cluster per operation.
    pub peer_bytes_per_operation: Option<f64>,
    /// Resident memory at the end, in bytes.
    pub resident_bytes: Option<f64>,
}

impl ServerCost {
    fn of(cost: &Cost, operations: u64, seconds: f64) -> Self {
        let per_operation =
            |total: Option<f64>| (operations > 0).then_some(total? / operations as f64);
        Self {
            cpu_us_per_operation: per_operation(cost.cpu_us),
            cpu_user_us_per_operation: per_operation(cost.cpu_user_us),
            cpu_system_us_per_operation: per_operation(cost.cpu_system_us),
            switches_per_operation: per_operation(cost.switches),
            involuntary_switches_per_operation: per_operation(cost.involuntary_switches),
            syncs_per_operation: per_operation(cost.syncs),
            syncs_per_second: cost.syncs.map(|syncs| syncs / seconds),
            written_bytes_per_operation: per_operation(cost.written_bytes),
            peer_frames_per_operation: per_operation(cost.peer_frames),
            peer_bytes_per_operation: per_operation(cost.peer_bytes),
            resident_bytes: cost.resident_bytes,
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The kind of server.
    pub target: TargetKind,
    /// How Ringfort was called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    pub endpoints: Vec<String>,
    pub workload: Workload,
    /// The ratio of reads in a mixed workload.
    pub read_share: f64,
    /// The number of concurrent clients.
    pub connections: usize,
    /// The number of gRPC connections that the clients shared, for etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_channels: Option<usize>,
    /// The size of the values.
    pub value_bytes: usize,
    /// The number of keys.
    pub keys: u64,
    /// The distribution of keys.
    pub distribution: Distribution,
    /// The rate of an open loop in operations per second, or `null` for a closed loop.
    pub rate: Option<f64>,
    /// The measured time in seconds.
    pub seconds: f64,
    /// The number of successful operations.
    pub operations: u64,
    /// Successful operations per second.
    pub operations_per_second: f64,
    /// The numbers of failed operations by code, including those of the warm-up and of loading.
    pub errors: BTreeMap<String, u64>,
    /// Latencies of all operations.
    pub latency: Option<Latency>,
    /// Latencies of puts.
    pub put_latency: Option<Latency>,
    /// Latencies of gets.
    pub get_latency: Option<Latency>,
    /// Latencies of scans.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scan_latency: Option<Latency>,
    /// Latencies of deletes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_latency: Option<Latency>,
    /// The same for increments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub increment_latency: Option<Latency>,
    /// The same for transfers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer_latency: Option<Latency>,
    pub server: ServerCost,
    /// With `--watchers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watched: Option<Watched>,
    /// The CPU time of the load generator per operation, in microseconds.
    pub generator_cpu_us_per_operation: Option<f64>,
    /// The messages of the first errors.
    pub error_examples: Vec<String>,
    /// If keys of the run could not be removed: the reason, and how to remove them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_left: Option<String>,
}

/// What the watchers got.
#[derive(Clone, Debug, Serialize)]
pub struct Watched {
    /// Their number.
    pub watchers: u64,
    /// Of all watchers, until the last event has come.
    pub events_per_second: f64,
    /// From the acknowledgement of a put to its event. An event that comes first has none.
    pub delay: Option<Latency>,
}

impl Report {
    pub(crate) fn new(arguments: &Arguments, measured: Measured) -> anyhow::Result<Self> {
        let operations = measured.recorder.operations();
        let seconds = measured.elapsed.as_secs_f64();
        let all = measured.recorder.all()?;
        let latency = |kind| Latency::of(measured.recorder.histogram(kind));
        let [
            put_latency,
            get_latency,
            scan_latency,
            delete_latency,
            increment_latency,
            transfer_latency,
        ] = Kind::ALL.map(latency);
        Ok(Self {
            target: arguments.target,
            protocol: (arguments.target == TargetKind::Ringfort).then_some(arguments.protocol),
            endpoints: arguments.endpoints.clone(),
            workload: arguments.workload,
            read_share: arguments.read_share,
            connections: arguments.connections,
            etcd_channels: (arguments.target == TargetKind::Etcd)
                .then_some(arguments.etcd_channels),
            value_bytes: arguments.value_bytes,
            keys: arguments.keys,
            distribution: arguments.distribution,
            rate: arguments.rate,
            seconds,
            operations,
            operations_per_second: round(operations as f64 / seconds),
            errors: measured
                .recorder
                .errors
                .into_iter()
                .map(|(code, count)| (code.into_owned(), count))
                .collect(),
            latency: Latency::of(&all),
            put_latency,
            get_latency,
            scan_latency,
            delete_latency,
            increment_latency,
            transfer_latency,
            watched: measured.events.map(|events| Watched {
                watchers: arguments.watchers,
                events_per_second: round(events.delays.len() as f64 / events.elapsed.as_secs_f64()),
                delay: Latency::of(&events.delays),
            }),
            server: ServerCost::of(&measured.cost, operations, seconds),
            generator_cpu_us_per_operation: measured
                .own_cpu_us
                .map(|us| us / operations as f64)
                .filter(|us| us.is_finite()),
            error_examples: measured.examples,
            keys_left: None,
        })
    }

    /// Adds the errors of an earlier phase.
    pub(crate) fn add_errors(&mut self, errors: BTreeMap<String, u64>, examples: Vec<String>) {
        for (code, count) in errors {
            *self.errors.entry(code).or_default() += count;
        }
        self.error_examples.splice(0..0, examples);
    }

    /// Whether there were operations and all of them were successful.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.operations > 0 && self.errors.is_empty()
    }
}

fn round(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = format!("{:?}", self.target).to_lowercase();
        let workload = format!("{:?}", self.workload).to_lowercase();
        writeln!(
            f,
            "{workload} at {target}: {} connections, values of {} bytes, {} keys",
            self.connections, self.value_bytes, self.keys
        )?;
        writeln!(
            f,
            "{:>12.0} operations/s   {} operations in {:.2} s",
            self.operations_per_second, self.operations, self.seconds
        )?;
        if let Some(Watched { watchers, events_per_second, .. }) = &self.watched {
            writeln!(f, "{events_per_second:>12.0} events/s       {watchers} watchers")?;
        }
        let rows = [
            ("put", &self.put_latency),
            ("get", &self.get_latency),
            ("scan", &self.scan_latency),
            ("delete", &self.delete_latency),
            ("increment", &self.increment_latency),
            ("transfer", &self.transfer_latency),
            ("event", &self.watched.as_ref().and_then(|watched| watched.delay.clone())),
        ];
        if rows.iter().any(|(_, latency)| latency.is_some()) {
            writeln!(
                f,
                "\n{:>10} {:>10} {:>10} {:>10} {:>10} {:>10} {:>10}",
                "latency", "mean", "p50", "p90", "p99", "p99.9", "max"
            )?;
        }
        for (name, latency) in rows {
            if let Some(latency) = latency {
                let mut line = format!("{name:>10}");
                for us in [
                    latency.mean_us,
                    latency.p50_us,
                    latency.p90_us,
                    latency.p99_us,
                    latency.p999_us,
                    latency.max_us,
                ] {
                    write!(line, " {:>10}", time(us))?;
                }
                writeln!(f, "{line}")?;
            }
        }
        self.write_costs(f)?;
        if !self.errors.is_empty() {
            writeln!(f, "\nerrors")?;
            for (code, count) in &self.errors {
                writeln!(f, "{count:>12} {code}")?;
            }
            for example in &self.error_examples {
                writeln!(f, "             {example}")?;
            }
        }
        Ok(())
    }
}

impl Report {
    fn write_costs(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = &self.server;
        let rows = [
            ("µs CPU of the server", server.cpu_us_per_operation),
            ("context switches of the server", server.switches_per_operation),
            ("syncs", server.syncs_per_operation),
            ("bytes written", server.written_bytes_per_operation),
            ("frames between nodes", server.peer_frames_per_operation),
            ("bytes between nodes", server.peer_bytes_per_operation),
            ("µs CPU of this generator", self.generator_cpu_us_per_operation),
        ];
        if rows.iter().any(|(_, figure)| figure.is_some()) {
            writeln!(f, "\nper operation")?;
        }
        for (name, figure) in rows {
            if let Some(figure) = figure {
                writeln!(f, "{figure:>12.3} {name}")?;
            }
        }
        if let Some(bytes) = server.resident_bytes {
            let mib = bytes / f64::from(1 << 20);
            writeln!(f, "{mib:>12.1} MiB resident memory of the server")?;
        }
        Ok(())
    }
}

/// Formats a time with a suitable unit.
fn time(us: f64) -> String {
    if us < 1000.0 {
        format!("{us:.1} µs")
    } else if us < 1_000_000.0 {
        format!("{:.2} ms", us / 1e3)
    } else {
        format!("{:.2} s", us / 1e6)
    }
}
