//! The time that requests spend in each stage of a node.

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use ringfort_listener::metrics::encoding::Encoded;
use ringfort_listener::metrics::histogram::Latencies;
use ringfort_node::Stages;

/// The stages of one worker's requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct StageMetrics {
    stages: [Latencies; Stages::NAMES.len()],
}

impl StageMetrics {
    /// Takes the time that a request spent in the stages that it passed through.
    pub(crate) fn observe(&mut self, stages: &Stages) {
        for (latencies, time) in self.stages.iter_mut().zip(stages.times()) {
            if !time.is_zero() {
                latencies.observe(time);
            }
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (mine, others) in self.stages.iter_mut().zip(&other.stages) {
            mine.add(others);
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
        let help = "Time that requests spent in each stage, of those that were not answered at once: waiting to be proposed, until a quorum had them, until a replica knew that it may answer, and at other nodes";
        let name = "ringfort_request_stage_duration";
        let mut metric =
            encoder.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Histogram)?;
        for (stage, latencies) in Stages::NAMES.into_iter().zip(&self.stages) {
            latencies.encode(metric.encode_family(&[("stage", stage)])?)?;
        }
        Ok(())
    }
}
