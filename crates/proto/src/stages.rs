//! The stages of a forwarded request, as the node that served it reports them.

use std::time::Duration;

use ringfort_request::{Stage, Stages};
use ringfort_types::NodeNumber;

use crate::peer;

impl From<Stages> for peer::Stages {
    fn from(stages: Stages) -> Self {
        Self {
            read_disk_us: stages.micros(Stage::ReadDisk),
            prepare_us: stages.micros(Stage::Prepare),
            queue_us: stages.micros(Stage::Queue),
            log_sync_us: stages.micros(Stage::LogSync),
            replicate_us: stages.micros(Stage::Replicate),
            apply_us: stages.micros(Stage::Apply),
            confirm_us: stages.micros(Stage::Confirm),
            scan_us: stages.micros(Stage::Scan),
            acknowledged_by: stages.acknowledged_by.map(|node| node.0.into()),
            sync_unfinished: stages.is_sync_unfinished,
        }
    }
}

/// Stages only inform, so a node number out of range is left out, and does not cost the answer.
impl From<peer::Stages> for Stages {
    fn from(wire: peer::Stages) -> Self {
        let mut stages = Self::default();
        for (stage, micros) in [
            (Stage::ReadDisk, wire.read_disk_us),
            (Stage::Prepare, wire.prepare_us),
            (Stage::Queue, wire.queue_us),
            (Stage::LogSync, wire.log_sync_us),
            (Stage::Replicate, wire.replicate_us),
            (Stage::Apply, wire.apply_us),
            (Stage::Confirm, wire.confirm_us),
            (Stage::Scan, wire.scan_us),
        ] {
            if micros > 0 {
                stages = stages.with(stage, Duration::from_micros(micros.into()));
            }
        }
        stages.acknowledged_by =
            wire.acknowledged_by.and_then(|number| number.try_into().ok()).map(NodeNumber);
        stages.is_sync_unfinished = wire.sync_unfinished;
        stages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stage_of_the_serving_node_arrives() {
        let served = (1..).zip(&Stage::ALL[Stage::ReadDisk as usize..]);
        let add =
            |all: Stages, (ms, stage): (u64, &Stage)| all.with(*stage, Duration::from_millis(ms));
        let mut stages = served.fold(Stages::default(), add);
        (stages.acknowledged_by, stages.is_sync_unfinished) = (Some(NodeNumber(0)), true);
        assert_eq!(Stages::from(peer::Stages::from(stages)), stages);
    }
}
