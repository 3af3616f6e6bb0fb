//! What the kernel says of this process, under the names that Prometheus' own client libraries use.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

use super::encoding::{counter, known_gauge};

/// Lines of the process's log that were lost, counted by the code that writes the log. A process has one log, which may begin before
/// the server.
pub static LOG_LINES_LOST: AtomicU64 = AtomicU64::new(0);

/// Numbers of `/proc/self`. One that cannot be read is `None`, and its metric is left out.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessMetrics {
    cpu_seconds: Option<f64>,
    resident_bytes: Option<u64>,
    open_files: Option<u64>,
    threads: Option<u64>,
    context_switches: Option<u64>,
    /// Seconds since the beginning of 1970 at which the process was started.
    start_time: Option<f64>,
}

impl ProcessMetrics {
    /// Reads the present numbers.
    pub fn read() -> Self {
        let stat = std::fs::read_to_string("/proc/self/stat").ok();
        // The name in parentheses, which is field 2, may have any characters.
        let field = |number: usize| {
            let (_, rest) = stat.as_ref()?.rsplit_once(')')?;
            rest.split_whitespace().nth(number - 3)?.parse::<u64>().ok()
        };
        Self {
            cpu_seconds: field(14).zip(field(15)).map(|(user, system)| seconds(user + system)),
            start_time: boot_time().zip(field(22)).map(|(boot, ticks)| boot + seconds(ticks)),
            threads: field(20),
            resident_bytes: resident_bytes(),
            open_files: std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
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
        let seconds = Some(&Unit::Seconds);
        if let Some(cpu_seconds) = self.cpu_seconds {
            let (name, help) = ("process_cpu", "CPU time, user and system");
            let cpu = encoder.encode_descriptor(name, help, seconds, MetricType::Counter)?;
            ConstCounter::new(cpu_seconds).encode(cpu)?;
        }
        if let Some(bytes) = self.resident_bytes {
            let (name, help, unit) = ("process_resident_memory", "Memory in RAM", Unit::Bytes);
            let rss = encoder.encode_descriptor(name, help, Some(&unit), MetricType::Gauge)?;
            ConstGauge::new(bytes).encode(rss)?;
        }
        known_gauge(&mut encoder, "process_open_fds", "Open files", self.open_files)?;
        known_gauge(&mut encoder, "process_threads", "Threads", self.threads)?;
        if let Some(switches) = self.context_switches {
            let help = "Context switches of all threads, voluntary or not";
            counter(&mut encoder, "process_context_switches", help, switches)?;
        }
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

fn context_switches() -> Option<u64> {
    let of_task = |task: std::fs::DirEntry| {
        let status = match std::fs::read_to_string(task.path().join("status")) {
            // The thread has ended.
            Err(_) if !task.path().exists() => return Some(0),
            status => status.ok()?,
        };
        let lines = status.lines().filter(|line| line.contains("ctxt_switches:"));
        lines.map(|line| line.split_whitespace().last()?.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    std::fs::read_dir("/proc/self/task").ok()?.map(|task| of_task(task.ok()?)).sum()
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_figure_that_cannot_be_read_is_left_out() {
        let text = |metrics: ProcessMetrics| {
            super::super::encoding::write(metrics, ringfort_api::MetricsFormat::Prometheus)
        };
        assert!(text(ProcessMetrics::read()).contains("\nprocess_open_fds "));
        assert!(!text(ProcessMetrics::default()).contains("process_"));
    }

    #[test]
    fn the_process_was_started_a_little_ago() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        let start_time = ProcessMetrics::read().start_time.unwrap();
        assert!((now - 3600.0..now + 2.0).contains(&start_time), "{start_time} at {now}");
    }
}
