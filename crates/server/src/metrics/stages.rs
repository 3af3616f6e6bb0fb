//! The time that requests spend in each stage of a node.

use std::time::Duration;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use ringfort_listener::metrics::encoding::Encoded;
use ringfort_listener::metrics::histogram::Latencies;
use ringfort_request::{Stage, Stages};

/// The labels, each with the stages whose times it adds up.
const LABELS: [(&str, &[Stage]); 6] = [
    ("queue", &[Stage::Prepare, Stage::Queue]),
    ("replicate", &[Stage::Replicate, Stage::Apply]),
    ("confirm", &[Stage::Confirm, Stage::Scan]),
    ("forward", &[Stage::FindLeader, Stage::Forward]),
    ("log_sync", &[Stage::LogSync]),
    ("read_disk", &[Stage::ReadDisk]),
];

/// The stages of one worker's requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct StageMetrics {
    stages: [Latencies; LABELS.len()],
}

impl StageMetrics {
    /// Takes the time that a request spent in the stages that it passed through.
    pub(crate) fn observe(&mut self, stages: &Stages) {
        // The stages at another node say nothing about this one.
        let is_own = |stage: &&Stage| {
            stages.forwarded_to.is_none() || matches!(stage, Stage::FindLeader | Stage::Forward)
        };
        for (latencies, (_, parts)) in self.stages.iter_mut().zip(LABELS) {
            let micros: u64 =
                parts.iter().filter(is_own).map(|stage| u64::from(stages.micros(*stage))).sum();
            let is_unfinished = stages.is_sync_unfinished && parts == [Stage::LogSync];
            if micros > 0 && !is_unfinished {
                latencies.observe(Duration::from_micros(micros));
            }
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (mine, others) in self.stages.iter_mut().zip(&other.stages) {
            mine.add(others);
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let help = "Time that requests spent in each stage, of those that were not answered at once: waiting to be proposed, until a quorum had them, until a replica knew that it may answer, at other nodes, until the own log had them if that was first, and for reads from the disk";
        let name = "ringfort_request_stage_duration";
        let mut metric =
            encoder.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Histogram)?;
        for ((stage, _), latencies) in LABELS.into_iter().zip(&self.stages) {
            latencies.encode(metric.encode_family(&[("stage", stage)])?)?;
        }
        Ok(())
    }
}
