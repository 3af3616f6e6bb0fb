//! The log thread. Submissions that arrive during a sync wait in its inbox, and form the next batch.
//!
//! With a fast disk and few cores, waking this thread and finding a core for it take longer than the sync. A worker that has nothing else
//! to do may then borrow the [`LogWriter`], and sync its own submission (`docs/rfd/0058-the-path-of-a-redis-command.md`).
//!
//! # Invariants
//! - Only the thread that has taken the writer out of its slot writes the log.
//! - A worker borrows the writer only if the inbox has no submission, so submissions keep their order.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_listener::clock;
use ringfort_node::host::Submission;
use ringfort_types::Monotonic;

use crate::fatal;
use crate::shell::storage::log_writer::{LogInput, LogWriter};

/// A worker that has had the writer for this long cannot report the hanging disk by itself.
const HANG: Duration = Duration::from_secs(1);

/// The way to the log, for any thread.
#[derive(Clone)]
pub(crate) struct LogHandle {
    pub(crate) inbox: Sender<LogInput>,
    slot: Arc<(Mutex<Slot>, Condvar)>,
}

/// Holds the writer while no thread uses it.
#[derive(Default)]
struct Slot {
    writer: Option<Box<LogWriter>>,
    /// The number of submissions in the inbox.
    submissions: usize,
    /// When the log thread wakes without an input.
    wakes_at: Option<Monotonic>,
}

impl LogHandle {
    /// Also returns the inbox for [`Self::start`].
    pub(crate) fn new() -> (Self, Receiver<LogInput>) {
        let (inbox, receiver) = channel();
        (Self { inbox, slot: Arc::default() }, receiver)
    }

    /// Starts the log thread.
    pub(crate) fn start(
        &self,
        writer: LogWriter,
        inbox: Receiver<LogInput>,
    ) -> std::io::Result<JoinHandle<()>> {
        let handle = self.clone();
        let run = move || fatal::guard(|| handle.run(Box::new(writer), &inbox));
        std::thread::Builder::new().name("log".into()).spawn(run)
    }

    /// Passes an input to the log thread.
    pub(crate) fn send(&self, input: LogInput) {
        self.lock().submissions += usize::from(matches!(input, LogInput::Submit(_)));
        // The log thread ends last. If it has ended, no request waits for an answer any more.
        drop(self.inbox.send(input));
    }

    /// Writes and syncs a submission on the calling thread, if the log is idle and the disk is fast. Otherwise passes the submission to
    /// the log thread, and returns false.
    pub(crate) fn sync_or_send(&self, submission: Submission) -> bool {
        let borrowed = {
            let Slot { writer, submissions, .. } = &mut *self.lock();
            writer.take_if(|writer| *submissions == 0 && writer.pace.is_fast(clock::now()))
        };
        let Some(mut writer) = borrowed else {
            self.send(LogInput::Submit(submission));
            return false;
        };
        writer.figures.worker_syncs += 1;
        writer.handle(LogInput::Submit(submission));
        writer.settle();
        let (timer, mut slot) = (writer.log.poll_timer(), self.lock());
        let sleeps_too_long = timer.is_some_and(|due| slot.wakes_at.is_none_or(|at| at > due));
        slot.writer = Some(writer);
        drop(slot);
        self.slot.1.notify_one();
        if sleeps_too_long {
            self.send(LogInput::Wake);
        }
        true
    }

    fn run(&self, mut writer: Box<LogWriter>, inbox: &Receiver<LogInput>) {
        let (mut submissions, mut is_stopping) = (0, false);
        writer.settle();
        while !is_stopping {
            let (timer, mut slot) = (writer.log.poll_timer(), self.lock());
            slot.submissions -= std::mem::take(&mut submissions);
            (slot.writer, slot.wakes_at) = (Some(writer), timer);
            drop(slot);
            let first = match timer {
                Some(due) => inbox.recv_timeout(due.since(clock::now())),
                None => inbox.recv().map_err(RecvTimeoutError::from),
            };
            writer = self.take_writer();
            for input in first.into_iter().chain(inbox.try_iter()) {
                submissions += usize::from(matches!(input, LogInput::Submit(_)));
                is_stopping |= matches!(input, LogInput::Stop);
                writer.handle(input);
            }
            let now = clock::now();
            if writer.log.poll_timer().is_some_and(|due| due <= now) {
                writer.log.handle_timer(now);
            }
            writer.settle();
        }
    }

    /// Waits until no worker has the writer.
    fn take_writer(&self) -> Box<LogWriter> {
        let (began, mut slot, mut patience) = (clock::now(), self.lock(), HANG);
        loop {
            if let Some(writer) = slot.writer.take() {
                return writer;
            }
            let waited = clock::now().since(began);
            if waited >= patience {
                patience *= 2;
                tracing::warn!(
                    seconds = waited.as_secs(),
                    "a sync of the log hangs, and this node answers no request until the sync ends: check the disk of the data directory"
                );
            }
            (slot, _) =
                self.slot.1.wait_timeout(slot, HANG).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        // A panic ends the process.
        self.slot.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
