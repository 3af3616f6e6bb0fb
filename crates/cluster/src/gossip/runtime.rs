//! Collects the packets and timers of the failure detector, on a clock that stands still while this node does not run.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use foca::{Notification, Timer};
use ringfort_types::{Monotonic, NodeNumber};

use super::process::Process;

/// Time between two ticks counts up to this. After a longer pause, answers wait unread, and their senders are not at fault.
const STEP_MAX: Duration = Duration::from_millis(200);

/// What the failure detector has asked for.
pub(super) struct Runtime {
    /// How long this node has run since the failure detector started.
    pub(super) time: Duration,
    ticked: Monotonic,
    timers: BTreeMap<(Duration, u64), Timer<Process>>,
    last_timer: u64,
    /// Packets with their receivers. An empty one stands for a status alone.
    pub(super) packets: VecDeque<(NodeNumber, Bytes)>,
}

impl Runtime {
    pub(super) fn new(now: Monotonic) -> Self {
        let (timers, packets) = Default::default();
        Self { time: Duration::ZERO, ticked: now, timers, last_timer: 0, packets }
    }

    pub(super) fn advance(&mut self, now: Monotonic) {
        self.time += now.since(self.ticked).min(STEP_MAX);
        self.ticked = now;
    }

    /// The next timer that is due.
    pub(super) fn poll_timer(&mut self) -> Option<Timer<Process>> {
        let first = self.timers.first_entry()?;
        (first.key().0 <= self.time).then(|| first.remove())
    }
}

impl foca::Runtime<Process> for Runtime {
    /// Notifications leave out suspicions, so the detector reads all states from the list of members instead.
    fn notify(&mut self, _: Notification<'_, Process>) {}

    fn send_to(&mut self, to: Process, packet: &[u8]) {
        self.packets.push_back((to.node, Bytes::copy_from_slice(packet)));
    }

    fn submit_after(&mut self, timer: Timer<Process>, after: Duration) {
        self.last_timer += 1;
        self.timers.insert((self.time + after, self.last_timer), timer);
    }
}
