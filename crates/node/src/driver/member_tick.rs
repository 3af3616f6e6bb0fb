//! The tick of the node's member, and what it exchanges with the workers.

use std::time::Duration;

use ringfort_types::Monotonic;

use super::{Driver, Output, WorkerMessage};

/// How often the member checks the time and the reports of the workers.
const MEMBER_TICK: Duration = Duration::from_millis(100);

impl Driver {
    pub(super) fn tick_member(&mut self, now: Monotonic) {
        let Some(member) = &mut self.member else { return };
        if now.since(self.member_ticked) < MEMBER_TICK {
            return;
        }
        self.member_ticked = now;
        member.handle_reports(now, self.worker.take_reports());
        member.handle_vitals(now, self.meter.take(self.worker.is_full()));
        member.set_rooms(self.worker.rooms());
        member.handle_tick(now);
        let others = (1..self.layout.workers)
            .map(|worker| Output::ToWorker(worker, WorkerMessage::ReportRequest));
        self.outputs.extend(others);
        let distances = member.round_trips().distances(member.map(), self.worker.config.node);
        if distances != self.distances {
            let message =
                |worker| Output::ToWorker(worker, WorkerMessage::Distances(distances.clone()));
            self.outputs.extend((0..self.layout.workers).map(message));
            self.distances = distances;
        }
    }
}
