//! What the kernel says of this process, under the names that Prometheus' own client libraries use.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

use super::encoding::{counter, gauge};

/// Lines of the process's log that were lost, counted by the code that writes the log. A process has one log, which may begin before
/// the server.
pub static LOG_LINES_LOST: AtomicU64 = AtomicU64::new(0);

/// Numbers of `/proc/self`; zero where it cannot be read.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessMetrics {
    cpu_seconds: f64,
    resident_bytes: u64,
    open_files: u64,
    threads: u64,
    context_switches: u64,
    /// Seconds since the beginning of 1970 at which the process was started; `None` where the kernel does not say when it started.
    start_time: Option<f64>,
}

impl ProcessMetrics {
    /// Reads the present numbers.
    pub fn read() -> Self {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        // The name in parentheses may have any characters; fields are counted after it.
        let fields: Vec<u64> = stat
            .rsplit_once(')')
            .map(|(_, rest)| {
                rest.split_whitespace().skip(1).map(|field| field.parse().unwrap_or(0)).collect()
            })
            .unwrap_or_default();
        let field = |number: usize| fields.get(number - 4).copied().unwrap_or(0);
        Self {
            cpu_seconds: seconds(field(14) + field(15)),
            start_time: boot_time().map(|boot_time| boot_time + seconds(field(22))),
            threads: field(20),
            resident_bytes: resident_bytes().unwrap_or(0),
            open_files: std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
            context_switches: context_switches(),
        }
    }
}

/// The memory of this process that is in RAM.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    Some(statm.split(' ').nth(1)?.parse::<u64>().ok()? * rustix::param::page_size() as u64)
}

/// A number of the kernel's ticks.
#[expect(clippy::cast_precision_loss, reason = "a double counts ticks for millions of years")]
fn seconds(ticks: u64) -> f64 {
    ticks as f64 / rustix::param::clock_ticks_per_second().max(1) as f64
}

/// When the machine was started, in seconds since the beginning of 1970.
fn boot_time() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let (name, help) = ("process_cpu", "CPU time, user and system");
        let seconds = Some(&Unit::Seconds);
        let cpu = encoder.encode_descriptor(name, help, seconds, MetricType::Counter)?;
        ConstCounter::new(self.cpu_seconds).encode(cpu)?;
        let (name, help) = ("process_resident_memory", "Memory in RAM");
        let rss = encoder.encode_descriptor(name, help, Some(&Unit::Bytes), MetricType::Gauge)?;
        ConstGauge::new(self.resident_bytes).encode(rss)?;
        gauge(&mut encoder, "process_open_fds", "Open files", self.open_files)?;
        gauge(&mut encoder, "process_threads", "Threads", self.threads)?;
        let help = "Context switches of all threads, voluntary or not";
        counter(&mut encoder, "process_context_switches", help, self.context_switches)?;
        if let Some(start_time) = self.start_time {
            let (name, help) =
                ("process_start_time", "When the process was started, in seconds since 1970");
            let start = encoder.encode_descriptor(name, help, seconds, MetricType::Gauge)?;
            ConstGauge::new(start_time).encode(start)?;
        }
        let help = "Lines that are missing in the program's log: its output failed or was too slow";
        let lost = LOG_LINES_LOST.load(Ordering::Relaxed);
        counter(&mut encoder, "ringfort_logging_lines_lost", help, lost)
    }
}

fn context_switches() -> u64 {
    let Ok(tasks) = std::fs::read_dir("/proc/self/task") else {
        return 0;
    };
    let of_task = |path: std::path::PathBuf| {
        let status = std::fs::read_to_string(path.join("status")).unwrap_or_default();
        let lines = status.lines().filter(|line| line.contains("ctxt_switches:"));
        lines.filter_map(|line| line.split_whitespace().last()?.parse::<u64>().ok()).sum::<u64>()
    };
    tasks.flatten().map(|task| of_task(task.path())).sum()
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_process_was_started_a_little_ago() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        let start_time = ProcessMetrics::read().start_time.unwrap();
        assert!((now - 3600.0..now + 2.0).contains(&start_time), "{start_time} at {now}");
    }
}
