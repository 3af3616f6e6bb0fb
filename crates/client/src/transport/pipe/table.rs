//! The calls of one pipe: those that wait to be sent, and those that wait for their answer. The id of a request is its slot.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use crate::generated::v1::{PipeRequest, PipeResponse};

/// A pipe that owes answers and is silent for this long may be dead. It is no longer than the shortest attempt that leaves time for another.
const SILENCE_MAX: Duration = Duration::from_millis(900);
/// Calls with much more time wait for this long for a pipe that is being opened.
pub(super) const OPEN_WAIT_MAX: Duration = Duration::from_millis(200);
/// With fewer requests at the server, no call waits for others.
const GATHER_FROM: usize = 8;
/// The most calls of a pipe, including those that have left without an answer.
const SLOTS_MAX: usize = 1 << 16;

/// A pipe, as its calls and the task of its connection share it.
pub(super) struct Pipe(Mutex<Table>);

/// Whether a pipe takes a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usability {
    Usable,
    /// Not now, and no other is opened.
    Paused,
    /// Never again.
    Over,
}

/// A request that is not sent yet.
pub(super) struct Queued {
    pub(super) request: PipeRequest,
    /// The server's deadline.
    pub(super) due: Instant,
}

/// What became of a request.
#[derive(Clone)]
pub(crate) enum End {
    Answered(PipeResponse),
    /// The server has not processed it, and never will.
    Unprocessed,
    /// The server may have processed it.
    Lost(Arc<str>),
}

enum Slot {
    Free,
    Waiting {
        is_sent: bool,
        caller: Option<Waker>,
    },
    Ended(End),
    /// The caller is gone, but the id is in the queue or at the server.
    Left {
        is_sent: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It will probably be open in a moment.
    Opening,
    Open,
    /// It takes long to open.
    Late,
    /// It takes no call, and ends with the last one.
    Retired,
    /// No other pipe is opened before this time.
    Ended(Instant),
}

struct Table {
    phase: Phase,
    slots: Vec<Slot>,
    free: Vec<usize>,
    queue: VecDeque<(usize, Queued)>,
    /// Requests in the queue or at the server.
    owed: usize,
    /// Those among them whose caller waits.
    waiting: usize,
    /// When answers last arrived, or began to be owed.
    progressed: Instant,
    driver: Option<Waker>,
}

/// The place of a call in a pipe, until it is dropped.
pub(crate) struct Place {
    pipe: Arc<Pipe>,
    /// `None` once it is given up.
    slot: Option<usize>,
}

/// The side of the connection's task. When it is dropped, the remaining requests are lost.
pub(super) struct Driver(Arc<Pipe>);

impl Pipe {
    pub(super) fn new(now: Instant) -> Arc<Self> {
        let (slots, free, queue, owed, waiting, driver) = Default::default();
        let table = Table {
            phase: Phase::Opening,
            slots,
            free,
            queue,
            owed,
            waiting,
            progressed: now,
            driver,
        };
        Arc::new(Self(Mutex::new(table)))
    }

    pub(super) fn driver(self: &Arc<Self>) -> Driver {
        Driver(Arc::clone(self))
    }

    /// `is_young` is told when the pipe was last used.
    pub(super) fn usability(&self, now: Instant, is_young: impl Fn(Instant) -> bool) -> Usability {
        let table = self.lock();
        let is_silent = table.owed > 0 && now >= table.progressed + SILENCE_MAX;
        match table.phase {
            Phase::Opening | Phase::Open if !is_silent && is_young(table.progressed) => {
                Usability::Usable
            }
            Phase::Late => Usability::Paused,
            Phase::Ended(until) if now < until => Usability::Paused,
            _ => Usability::Over,
        }
    }

    /// Adds a request to the queue. `None`: the pipe does not take it.
    pub(super) fn enqueue(self: &Arc<Self>, mut queued: Queued, now: Instant) -> Option<Place> {
        let mut table = self.lock();
        let can_wait = table.phase == Phase::Opening && queued.due >= now + 4 * OPEN_WAIT_MAX;
        if table.phase != Phase::Open && !can_wait || table.owed >= SLOTS_MAX {
            return None;
        }
        let slot = table.free.pop().unwrap_or_else(|| {
            table.slots.push(Slot::Free);
            table.slots.len() - 1
        });
        table.slots[slot] = Slot::Waiting { is_sent: false, caller: None };
        if table.owed == 0 {
            table.progressed = now;
        }
        (table.owed, table.waiting) = (table.owed + 1, table.waiting + 1);
        queued.request.id = slot as u64;
        table.queue.push_back((slot, queued));
        if table.queue.len() == 1 || !table.should_gather() {
            table.wake_driver();
        }
        Some(Place { pipe: Arc::clone(self), slot: Some(slot) })
    }

    /// Sends the calls in the queue another way. The pipe ends when the others have.
    pub(super) fn retire(&self) {
        self.lock().pause(Phase::Retired);
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        // Nothing under this lock panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn wake_driver(&mut self) {
        self.driver.take().into_iter().for_each(Waker::wake);
    }

    fn poll_over(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.phase == Phase::Retired && self.waiting == 0 {
            return Poll::Ready(());
        }
        self.driver = Some(context.waker().clone());
        Poll::Pending
    }

    fn should_gather(&self) -> bool {
        let (queued, sent) = (self.queue.len(), self.owed - self.queue.len());
        sent >= GATHER_FROM && (1..sent).contains(&queued)
    }

    fn pause(&mut self, phase: Phase) {
        self.phase = phase;
        while let Some((slot, _)) = self.queue.pop_front() {
            self.end(slot, End::Unprocessed);
        }
        self.wake_driver();
    }

    /// Ends the request in this slot, if it is owed.
    fn end(&mut self, slot: usize, end: End) {
        match &mut self.slots[slot] {
            Slot::Waiting { caller, .. } => {
                caller.take().into_iter().for_each(Waker::wake);
                self.slots[slot] = Slot::Ended(end);
                self.waiting -= 1;
            }
            Slot::Left { .. } => drop(self.vacate(slot)),
            Slot::Free | Slot::Ended(_) => return,
        }
        self.owed -= 1;
        if self.waiting == 0 && self.phase == Phase::Retired {
            self.wake_driver();
        }
    }

    fn vacate(&mut self, slot: usize) -> Slot {
        self.free.push(slot);
        std::mem::replace(&mut self.slots[slot], Slot::Free)
    }
}

impl Place {
    /// Waits for the end of the request.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<End> {
        let Some(slot) = self.slot else { return Poll::Ready(End::Unprocessed) };
        let mut table = self.pipe.lock();
        if let Slot::Waiting { caller, .. } = &mut table.slots[slot] {
            *caller = Some(context.waker().clone());
            return Poll::Pending;
        }
        self.slot = None;
        let Slot::Ended(end) = table.vacate(slot) else { unreachable!("a place keeps its slot") };
        Poll::Ready(end)
    }

    /// Whether the server may have the request.
    pub(crate) fn is_sent(&self) -> bool {
        self.slot.is_some_and(|slot| self.pipe.lock().slots[slot].is_sent())
    }

    /// Gives up the place. Returns whether the server may have the request; otherwise it never will.
    pub(crate) fn leave(&mut self) -> bool {
        let Some(slot) = self.slot.take() else { return false };
        let mut table = self.pipe.lock();
        if matches!(table.slots[slot], Slot::Ended(_)) {
            return table.vacate(slot).is_sent();
        }
        table.waiting -= 1;
        table.wake_driver();
        let is_sent = table.slots[slot].is_sent();
        table.slots[slot] = Slot::Left { is_sent };
        is_sent
    }
}

impl Slot {
    fn is_sent(&self) -> bool {
        !matches!(self, Self::Waiting { is_sent: false, .. } | Self::Ended(End::Unprocessed))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Driver {
    /// Notes that the pipe takes long to open, or is open at last.
    pub(super) fn set_late(&self, is_late: bool) {
        let mut table = self.0.lock();
        match (table.phase, is_late) {
            (Phase::Opening, true) => table.pause(Phase::Late),
            (Phase::Opening | Phase::Late, false) => table.phase = Phase::Open,
            _ => {}
        }
    }

    /// Waits for a request in the queue. Returns whether others are at the server. `None`: the pipe is no longer needed.
    pub(super) fn poll_queue(&self, context: &mut Context<'_>) -> Poll<Option<bool>> {
        let mut table = self.0.lock();
        if table.queue.is_empty() {
            return table.poll_over(context).map(|()| None);
        }
        Poll::Ready(Some(table.owed > table.queue.len()))
    }

    /// The length of the queue, if it should wait for more: the callers of the requests at the server will soon call again.
    pub(super) fn gathering(&self) -> Option<usize> {
        let table = self.0.lock();
        table.should_gather().then_some(table.queue.len())
    }

    /// Waits until the queue should wait no longer.
    pub(super) fn poll_gathered(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut table = self.0.lock();
        table.driver = Some(context.waker().clone());
        if table.should_gather() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Waits until the pipe is no longer needed.
    pub(super) fn poll_over(&self, context: &mut Context<'_>) -> Poll<()> {
        self.0.lock().poll_over(context)
    }

    /// Passes the requests of the queue to `send` while that returns true. They count as sent.
    pub(super) fn take(&self, mut send: impl FnMut(&mut Queued) -> bool) {
        let mut table = self.0.lock();
        while let Some((slot, mut queued)) = table.queue.pop_front() {
            let Slot::Waiting { is_sent, .. } = &mut table.slots[slot] else {
                table.end(slot, End::Unprocessed);
                continue;
            };
            *is_sent = true;
            if !send(&mut queued) {
                break;
            }
        }
    }

    /// Gives answers to their calls. Fails at one that no call can have asked for.
    pub(super) fn answer(
        &self,
        responses: impl Iterator<Item = PipeResponse>,
    ) -> Result<(), &'static str> {
        let mut table = self.0.lock();
        table.progressed = Instant::now();
        for response in responses {
            let is_owed = |slot: &usize| {
                matches!(
                    table.slots.get(*slot),
                    Some(Slot::Waiting { is_sent: true, .. } | Slot::Left { is_sent: true })
                )
            };
            let slot = usize::try_from(response.id).ok().filter(is_owed);
            table.end(slot.ok_or("an answer belongs to no request")?, End::Answered(response));
        }
        if !table.queue.is_empty() {
            table.wake_driver();
        }
        Ok(())
    }

    /// Ends the pipe, and with `end` the requests that were sent. No other is opened during the pause.
    pub(super) fn finish(&self, end: &End, pause: Duration) {
        let mut table = self.0.lock();
        if !matches!(table.phase, Phase::Ended(_)) {
            table.pause(Phase::Ended(Instant::now() + pause));
            (0..table.slots.len()).for_each(|slot| table.end(slot, end.clone()));
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.finish(&End::Lost("the task of the pipe has ended".into()), Duration::ZERO);
    }
}
