//! Records the results of operations: latencies in HDR histograms, and errors by code.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::workload::Kind;

/// The maximum latency of the histograms in nanoseconds: ten minutes. Longer latencies count as this.
const LATENCY_NS_MAX: u64 = 600_000_000_000;
/// The number of significant decimal digits of a latency.
const SIGNIFICANT_DIGITS: u8 = 3;

/// A machine-readable reason, such as `overloaded`, `timeout` or `connection`.
pub(crate) type ErrorCode = Cow<'static, str>;

/// The recorded results of a run.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// Latencies in nanoseconds, by kind.
    histograms: [Histogram<u64>; Kind::ALL.len()],
    /// The numbers of failed operations.
    pub(crate) errors: BTreeMap<ErrorCode, u64>,
}

/// An empty histogram of nanoseconds.
pub(crate) fn histogram() -> anyhow::Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, LATENCY_NS_MAX, SIGNIFICANT_DIGITS)?)
}

impl Recorder {
    /// Creates an empty record.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let empty = histogram()?;
        Ok(Self { histograms: Kind::ALL.map(|_| empty.clone()), errors: BTreeMap::new() })
    }

    /// Records a successful operation.
    pub(crate) fn succeeded(&mut self, kind: Kind, latency: Duration) {
        let ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.histograms[kind as usize].saturating_record(ns);
    }

    /// Records a failed operation.
    pub(crate) fn failed(&mut self, code: ErrorCode) {
        *self.errors.entry(code).or_default() += 1;
    }

    /// The number of successful operations.
    pub(crate) fn operations(&self) -> u64 {
        self.histograms.iter().map(Histogram::len).sum()
    }

    /// The histogram of a kind of operation, in nanoseconds.
    pub(crate) fn histogram(&self, kind: Kind) -> &Histogram<u64> {
        &self.histograms[kind as usize]
    }

    /// The histogram of all operations, in nanoseconds.
    pub(crate) fn all(&self) -> anyhow::Result<Histogram<u64>> {
        let [mut all, others @ ..] = self.histograms.clone();
        for other in others {
            all.add(other)?;
        }
        Ok(all)
    }
}
