//! The tick of the node's member, and what it exchanges with the workers.

use std::time::Duration;

use prost::Message as _;
use ringfort_proto::peer::Frame;
use ringfort_types::{Monotonic, NodeNumber};

use super::{Driver, Output, WorkerMessage};

/// How often the member checks the time and the reports of the workers.
const MEMBER_TICK: Duration = Duration::from_millis(100);

impl Driver {
    /// Adds the member's echo to the announcement of the free space, which leaves once a second anyway.
    pub(super) fn add_echo(&mut self, to: NodeNumber, frame: &mut Frame) {
        let echo = self.member.as_mut().and_then(|member| member.gossiper.links.echo(self.now, to));
        frame.echo = echo.map_or_default(|echo| echo.encode_to_vec().into());
    }

    pub(super) fn tick_member(&mut self, now: Monotonic) {
        let Some(member) = &mut self.member else { return };
        if now.since(self.member_ticked) < MEMBER_TICK {
            return;
        }
        self.member_ticked = now;
        member.handle_reports(now, self.worker.take_reports());
        let vitals = self.meter.take(self.worker.is_full());
        member.gossiper.links.handle_late(vitals.late);
        member.gossiper.monitor.handle_vitals(now, 0, vitals);
        member.set_rooms(self.worker.budgets().rooms());
        member.handle_tick(now);
        let others = (1..self.layout.workers)
            .map(|worker| Output::ToWorker(worker, WorkerMessage::ReportRequest));
        self.outputs.extend(others);
        let gossiper = &mut member.gossiper;
        self.outputs.extend(gossiper.monitor.poll_disk_probe(now).then_some(Output::ProbeDisk));
        self.outputs.extend(gossiper.links.poll_probes(now).into_iter().map(Output::ProbeLink));
        let relays = gossiper.links.relays();
        if relays != self.relays {
            let message = |worker| Output::ToWorker(worker, WorkerMessage::Relays(relays.clone()));
            self.outputs.extend((0..self.layout.workers).map(message));
            self.relays = relays;
        }
        let distances = member.round_trips().distances(member.map(), self.worker.config.node);
        if distances != self.distances {
            let message =
                |worker| Output::ToWorker(worker, WorkerMessage::Distances(distances.clone()));
            self.outputs.extend((0..self.layout.workers).map(message));
            self.distances = distances;
        }
    }
}
