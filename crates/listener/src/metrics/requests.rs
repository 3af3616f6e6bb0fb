//! Requests that were answered, by operation, status and how they ended.

use std::time::Duration;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Unit;
use ringfort_api::diagnostics::Sample;
use ringfort_api::{Observation, OperationKind};
use ringfort_types::Outcome;

use super::encoding::{Encoded, counter};
use super::histogram::Latencies;

/// How a request ended, as a label. `rejected`: the request was wrong; `failed`: the server could not execute it.
const ENDINGS: [&str; 4] = ["ok", "rejected", "failed", "unknown"];

/// The place in [`ENDINGS`]. An absent key and a condition that does not hold are answers like any other.
fn ending_of(status: u16, outcome: Option<Outcome>) -> usize {
    match (status, outcome) {
        (_, Some(Outcome::Unknown)) => 3,
        (..400 | 404 | 412, _) => 0,
        (429 | 500.., _) => 2,
        _ => 1,
    }
}

/// The requests of one worker's connections.
#[derive(Clone, Debug, Default)]
pub struct RequestMetrics {
    latencies: [[Latencies; ENDINGS.len()]; OperationKind::ALL.len()],
    /// Few statuses occur, so a short list finds them fastest.
    statuses: [Vec<(u16, u64)>; OperationKind::ALL.len()],
    pipe_messages: u64,
    pipe_requests: u64,
}

/// The requests for data since the start. Those that may wait for a message are left out.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTotals {
    latencies: Latencies,
    failed: u64,
}

impl RequestTotals {
    /// Adds those of another worker.
    pub fn add(&mut self, other: &Self) {
        self.latencies.add(&other.latencies);
        self.failed += other.failed;
    }

    /// The rates and the latency since an earlier state, which was so long ago.
    #[must_use]
    pub fn sample_since(&self, earlier: &Self, time: Duration) -> Sample {
        let rate = |count: u64| Some((count as f32 * 10.0 / time.as_secs_f32()).round() / 10.0);
        Sample {
            requests: rate(self.latencies.count() - earlier.latencies.count()),
            errors: rate(self.failed - earlier.failed),
            p99_us: self.latencies.p99_since(&earlier.latencies),
            ..Sample::default()
        }
    }
}

impl RequestMetrics {
    /// The sums over operations and endings.
    #[must_use]
    pub fn totals(&self) -> RequestTotals {
        let mut totals = RequestTotals::default();
        let kinds = OperationKind::ALL.into_iter();
        for kind in kinds.filter(|kind| !matches!(kind, OperationKind::Wait | OperationKind::Other))
        {
            let endings @ [_, _, failed, unknown] = &self.latencies[kind as usize];
            endings.iter().for_each(|latencies| totals.latencies.add(latencies));
            totals.failed += failed.count() + unknown.count();
        }
        totals
    }

    /// Counts an answered request.
    pub fn observe(&mut self, observation: Observation) {
        let kind = observation.kind as usize;
        let ending = ending_of(observation.status, observation.outcome);
        self.latencies[kind][ending].observe(observation.elapsed);
        self.count(kind, observation.status, 1);
    }

    /// Counts a message of a pipe with so many requests.
    pub fn observe_piped(&mut self, requests: usize) {
        self.pipe_messages += 1;
        self.pipe_requests += requests as u64;
    }

    fn count(&mut self, kind: usize, status: u16, count: u64) {
        match self.statuses[kind].iter_mut().find(|(known, _)| *known == status) {
            Some((_, counted)) => *counted += count,
            None => self.statuses[kind].push((status, count)),
        }
    }

    /// Adds those of another worker.
    pub fn add(&mut self, other: &Self) {
        self.pipe_messages += other.pipe_messages;
        self.pipe_requests += other.pipe_requests;
        for (kind, endings) in other.latencies.iter().enumerate() {
            for (mine, others) in self.latencies[kind].iter_mut().zip(endings) {
                mine.add(others);
            }
            for (status, count) in &other.statuses[kind] {
                self.count(kind, *status, *count);
            }
        }
    }

    /// Writes counts and durations.
    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        counter(
            encoder,
            "ringfort_pipe_messages",
            "Messages received in pipes",
            self.pipe_messages,
        )?;
        counter(
            encoder,
            "ringfort_pipe_requests",
            "Requests received in pipes",
            self.pipe_requests,
        )?;
        let help = "Requests answered, by operation and status";
        let mut metric =
            encoder.encode_descriptor("ringfort_requests", help, None, MetricType::Counter)?;
        for kind in OperationKind::ALL {
            for (status, count) in &self.statuses[kind as usize] {
                let labels =
                    [("operation", kind.as_str().to_owned()), ("status", status.to_string())];
                ConstCounter::new(*count).encode(metric.encode_family(&labels)?)?;
            }
        }
        let help = "Time from a request's head to its answer, by operation and ending";
        let name = "ringfort_request_duration";
        let mut metric =
            encoder.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Histogram)?;
        for kind in OperationKind::ALL {
            let endings = ENDINGS.into_iter().zip(&self.latencies[kind as usize]);
            // An ending that did not occur yet has no series: there are many, with many buckets each.
            for (ending, latencies) in endings.filter(|(name, l)| *name == "ok" || !l.is_empty()) {
                let labels = [("operation", kind.as_str()), ("ending", ending)];
                latencies.encode(metric.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringfort_api::MetricsFormat;

    use super::*;
    use crate::metrics::encoding::write;

    impl prometheus_client::collector::Collector for RequestMetrics {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Encoded {
            Self::encode(self, &mut encoder)
        }
    }

    #[test]
    fn a_request_ends_well_or_by_its_own_fault_or_by_ours_or_nobody_knows_how() {
        let unknown = Some(Outcome::Unknown);
        let not_applied = Some(Outcome::NotApplied);
        for (status, outcome, ending) in [
            (200, None, "ok"),
            (202, None, "ok"),
            (304, None, "ok"),
            (404, None, "ok"),
            (412, not_applied, "ok"),
            (400, not_applied, "rejected"),
            (413, not_applied, "rejected"),
            (422, not_applied, "rejected"),
            (429, not_applied, "failed"),
            (503, None, "failed"),
            (503, not_applied, "failed"),
            (507, not_applied, "failed"),
            (503, unknown, "unknown"),
            (504, unknown, "unknown"),
        ] {
            assert_eq!(ENDINGS[ending_of(status, outcome)], ending, "{status} {outcome:?}");
        }
    }

    #[test]
    fn workers_add_up_by_operation_ending_and_status() {
        let observation = |kind, status, outcome| Observation {
            kind,
            status,
            outcome,
            elapsed: std::time::Duration::from_micros(100),
        };
        let (mut one, mut other) = (RequestMetrics::default(), RequestMetrics::default());
        one.observe(observation(OperationKind::Put, 200, None));
        other.observe(observation(OperationKind::Put, 200, None));
        other.observe(observation(OperationKind::Put, 504, Some(Outcome::Unknown)));
        one.add(&other);
        let text = write(one, MetricsFormat::Prometheus);
        for line in [
            r#"ringfort_requests_total{operation="put",status="200"} 2"#,
            r#"ringfort_requests_total{operation="put",status="504"} 1"#,
            r#"ringfort_request_duration_seconds_count{operation="put",ending="ok"} 2"#,
            r#"ringfort_request_duration_seconds_count{operation="put",ending="unknown"} 1"#,
            r#"ringfort_request_duration_seconds_count{operation="get",ending="ok"} 0"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        assert!(!text.contains(r#"operation="get",ending="failed""#), "{text}");
    }
}
