//! When the threads of a process take their turns.
//!
//! As in the server, a worker's alarm begins a turn at the time that its driver has asked for, and the only worker of a single node pauses
//! for the sync of its submission. A process without alarms waits for the next tick instead, which is an alarm that rings late.

use std::time::Duration;

use ringfort_types::Monotonic;

use super::intake::Sourced;
use super::{ClusterNode, LogInput, Outputs, Source, Thread};
use crate::cluster::report::Violation;

/// The longest pause for a sync.
const PAUSE_MAX: Duration = Duration::from_millis(1);
/// After so many turns in a row that have left their alarm in the past, a worker counts as spinning.
const OVERDUE_MAX: u32 = 1_000;

/// What the last turns of a worker have left.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Alarm {
    /// Until this time, only an input from another thread begins a turn.
    paused_until: Monotonic,
    overdue: u32,
}

impl ClusterNode {
    /// Whether a thread has work.
    pub(in crate::cluster) fn wants_turn(&self, thread: Thread, now: Monotonic) -> bool {
        let Thread::Worker(worker) = thread else { return !self.log_inbox.is_empty() };
        let inbox = &self.inboxes[worker];
        // As in the server, nothing is served before the creation of the groups is durable.
        self.has_groups
            && if now < self.alarms[worker].paused_until {
                inbox.iter().any(|input| matches!(input.source(), Source::Threads | Source::Disk))
            } else {
                !inbox.is_empty() || self.drivers[worker].has_work() || self.is_due(worker, now)
            }
    }

    /// The next time at which the log's timer fires, an alarm rings, or a pause ends.
    pub(in crate::cluster) fn timer(&self, now: Monotonic) -> Option<Monotonic> {
        let has_rung = self.log_inbox.iter().any(|input| matches!(input, LogInput::Timer));
        let alarms = (0..self.drivers.len()).filter_map(|worker| self.turn_due(worker));
        let pauses = self.alarms.iter().map(|alarm| alarm.paused_until);
        let log = self.log.poll_timer().filter(|_| !has_rung);
        alarms.chain(pauses).filter(|due| *due > now).chain(log).min()
    }

    /// Whether the alarm of a worker has rung.
    pub(super) fn is_due(&self, worker: usize, now: Monotonic) -> bool {
        self.turn_due(worker).is_some_and(|due| due <= now)
    }

    /// Ends the turn of a worker.
    pub(super) fn set_alarm(&mut self, worker: usize, now: Monotonic, out: &mut Outputs) {
        let pauses = self.options.has_alarms
            && out.has_submitted
            && self.drivers.len() == 1
            && self.map().members().nth(1).is_none();
        let is_overdue = self.is_due(worker, now) && !self.drivers[worker].has_work();
        let overdue = if is_overdue { self.alarms[worker].overdue + 1 } else { 0 };
        let paused_until = if pauses { now + PAUSE_MAX } else { now };
        self.alarms[worker] = Alarm { paused_until, overdue };
        if overdue > OVERDUE_MAX {
            let (node, due) = (self.options.number, self.turn_due(worker));
            let what = format!("worker {worker} of {node:?} keeps asking for {due:?} at {now:?}");
            out.violation = Some(Violation { name: "workers_do_not_spin", what });
        }
    }

    fn turn_due(&self, worker: usize) -> Option<Monotonic> {
        self.options.has_alarms.then(|| self.drivers[worker].turn_due()).flatten()
    }
}
