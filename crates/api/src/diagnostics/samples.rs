//! A node's main figures over the last ten minutes, for charts.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_types::Monotonic;
use serde::{Deserialize, Serialize};

/// The time between two samples.
pub const SAMPLE_STEP: Duration = Duration::from_secs(2);
const SAMPLES_MAX: usize = 300;

/// The figures of one step. `None`: unknown.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Requests for data per second.
    pub requests: Option<f32>,
    /// Those of them that have failed.
    pub errors: Option<f32>,
    /// The 99th percentile of their latency, in microseconds.
    pub p99_us: Option<u64>,
    /// The resident memory of the process.
    pub memory_bytes: Option<u64>,
    /// The free space of its disk.
    pub disk_free_bytes: Option<u64>,
}

/// The samples of a node as JSON has them: one list for each figure, the oldest first.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct SamplesView {
    /// Of the latest sample.
    age_ms: u64,
    requests: Vec<Option<f32>>,
    errors: Vec<Option<f32>>,
    p99_us: Vec<Option<u64>>,
    memory_bytes: Vec<Option<u64>>,
    disk_free_bytes: Vec<Option<u64>>,
}

#[derive(Debug, Default)]
pub(super) struct Samples {
    samples: VecDeque<Sample>,
    latest: Option<Monotonic>,
}

impl Samples {
    /// Steps in which the process did not run become gaps.
    pub(super) fn add(&mut self, now: Monotonic, sample: Sample) {
        let passed = self.latest.replace(now).map_or(Duration::ZERO, |latest| now.since(latest));
        let steps = (passed + SAMPLE_STEP / 2).as_millis() / SAMPLE_STEP.as_millis();
        let gaps = usize::try_from(steps.saturating_sub(1)).unwrap_or(usize::MAX).min(SAMPLES_MAX);
        self.samples.extend(std::iter::repeat_n(Sample::default(), gaps).chain([sample]));
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
    }

    pub(super) fn view(&self, now: Monotonic) -> SamplesView {
        let (all, age) = (|| self.samples.iter(), now.since(self.latest.unwrap_or(now)));
        SamplesView {
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            requests: all().map(|sample| sample.requests).collect(),
            errors: all().map(|sample| sample.errors).collect(),
            p99_us: all().map(|sample| sample.p99_us).collect(),
            memory_bytes: all().map(|sample| sample.memory_bytes).collect(),
            disk_free_bytes: all().map(|sample| sample.disk_free_bytes).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_leaves_a_gap_and_old_samples_are_dropped() {
        let (mut samples, at) = (Samples::default(), |ms: u64| Monotonic(ms * 1_000_000));
        let mut add = |ms| {
            samples.add(at(ms), Sample { p99_us: Some(ms), ..Sample::default() });
            samples.view(at(ms + 7))
        };
        let [.., view] = [0, 2_900, 4_000, 10_000].map(&mut add);
        assert_eq!(view.p99_us, [Some(0), Some(2_900), Some(4_000), None, None, Some(10_000)]);
        assert_eq!(view.age_ms, 7);
        let later = add(9_000_000_000).p99_us;
        assert_eq!((later.len(), later.iter().flatten().count()), (SAMPLES_MAX, 1));
    }
}
