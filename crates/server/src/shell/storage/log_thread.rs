//! The log thread: feeds the log core and executes its appends and syncs, one after the other. Submissions that arrive during a
//! sync wait in the inbox and form the next batch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;

use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskOperation, DiskRequest, Lane};
use ringfort_listener::clock;
use ringfort_node::Input;
use ringfort_node::host::{FileLog, Headroom, LogEvent, SourceId, Submission};
use ringfort_node::log_target;

use crate::fatal;
use crate::metrics::{LogFigures, PublishedLogStats};
use crate::shell::storage::background::Job;
use crate::shell::storage::disk::FileDisk;

/// An input of the log thread.
pub(crate) enum LogInput {
    /// To be written and synced.
    Submit(Submission),
    /// A background operation of the log has ended.
    Disk(DiskCompletion),
    /// The size of a worker's data.
    Holdings { source: SourceId, holdings: Holdings },
    /// Ends the thread. Nothing more is submitted.
    Stop,
}

/// The size of a worker's data, and by how much the data may grow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holdings {
    /// Bytes of its stores.
    pub(crate) bytes: u64,
    /// Bytes by which the stores of all workers together may grow, as this worker measured it.
    pub(crate) growth_max: u64,
    /// Whether the worker's own share of that is too small.
    pub(crate) is_short: bool,
}

/// Receives the events of the log.
pub(crate) trait LogListener: Send + 'static {
    /// Sends an input to the worker of a source.
    fn send(&self, source: SourceId, input: Input);
    /// Sends an input to every worker.
    fn send_all(&self, input: impl Fn() -> Input);
    /// Reports how far the log can be written, and why not further.
    fn report(&self, headroom: Headroom, why: Option<&DiskError>);
}

/// The state of the log thread.
pub(crate) struct LogThread<L> {
    pub(crate) log: FileLog,
    pub(crate) disk: FileDisk,
    pub(crate) inbox: Receiver<LogInput>,
    /// The other end of the inbox, for completions from the background.
    pub(crate) to_self: Sender<LogInput>,
    pub(crate) background: Sender<Job>,
    pub(crate) listener: L,
    /// The log is allowed this size, or that of the data if that is larger and flushes write whole stores.
    pub(crate) log_bytes_min: u64,
    /// Whether a flush writes the whole store, not only what has changed.
    pub(crate) flushes_stores: bool,
    /// Size of a segment.
    pub(crate) segment_bytes: u64,
    /// As of the log's last event.
    pub(crate) headroom: Headroom,
    pub(crate) figures: LogFigures,
    /// Where other threads read the log's counters and figures.
    pub(crate) published: Arc<PublishedLogStats>,
}

impl<L: LogListener> LogThread<L> {
    /// Starts the thread.
    pub(crate) fn start(self) -> std::io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name("log".into()).spawn(move || fatal::guard(|| self.run()))
    }

    fn run(mut self) {
        let mut by_source = BTreeMap::new();
        let mut stopping = false;
        self.settle();
        while !stopping {
            let Some(first) = self.wait() else { break };
            let mut next = first;
            while let Some(input) = next.take() {
                let now = clock::now();
                match input {
                    LogInput::Submit(submission) => self.log.submit(now, submission),
                    LogInput::Disk(completion) => self.log.handle_disk(now, completion),
                    LogInput::Holdings { source, holdings } => {
                        by_source.insert(source, holdings);
                        let is_short = self.is_short(&by_source);
                        self.log.set_low_disk_space(now, is_short);
                        self.log.set_log_bytes_target(self.target(&by_source, is_short));
                    }
                    LogInput::Stop => stopping = true,
                }
                next = self.inbox.try_recv().ok();
            }
            self.settle();
        }
    }

    /// Whether the disk has too little space for the log or for a worker.
    fn is_short(&self, by_source: &BTreeMap<SourceId, Holdings>) -> bool {
        self.headroom.is_short() || by_source.values().any(|holdings| holdings.is_short)
    }

    /// The size that the log may have: the smallest possible if the disk is short of space, so that flushes free some.
    fn target(&self, by_source: &BTreeMap<SourceId, Holdings>, is_short: bool) -> u64 {
        let stored = by_source.values().map(|holdings| holdings.bytes).sum();
        let data = if self.flushes_stores { stored } else { 0 };
        let growth = by_source.values().map(|holdings| holdings.growth_max).min();
        let growth = growth.filter(|_| !is_short).unwrap_or(0);
        log_target(self.log_bytes_min, data, growth, self.segment_bytes)
    }

    /// Waits for an input or the log's timer. `None`: every sender is gone; `Some(None)`: the timer was due, and no input came.
    fn wait(&mut self) -> Option<Option<LogInput>> {
        let Some(due) = self.log.poll_timer() else {
            return self.inbox.recv().ok().map(Some);
        };
        let now = clock::now();
        if due > now {
            match self.inbox.recv_timeout(due.since(now)) {
                Ok(input) => return Some(Some(input)),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        self.log.handle_timer(clock::now());
        Some(self.inbox.try_recv().ok())
    }

    /// Executes disk requests and passes events on until the log has none left.
    fn settle(&mut self) {
        loop {
            // Before the events: a client that has its answer finds its sync counted.
            self.published.write(self.log.stats(), self.figures);
            while let Some(event) = self.log.poll_event() {
                self.pass_on(event);
            }
            let Some(request) = self.log.poll_disk() else {
                break;
            };
            match request.lane {
                Lane::Log => {
                    let began = clock::now();
                    let is_sync = matches!(request.operation, DiskOperation::SyncData(_));
                    self.published.set_syncing(is_sync.then_some(began));
                    let result = self.disk.execute(&request.operation);
                    let ended = clock::now();
                    self.published.set_syncing(None);
                    let before = self.log.stats();
                    self.log.handle_disk(ended, DiskCompletion { id: request.id, result });
                    if is_sync {
                        self.figures.observe(ended, ended.since(began), &before, &self.log.stats());
                    }
                }
                Lane::Background => self.send_to_background(request),
            }
        }
    }

    fn send_to_background(&self, request: DiskRequest) {
        let to_self = self.to_self.clone();
        // The log thread has ended only if the server stops, and then it needs no completion.
        let done = Box::new(move |completion| drop(to_self.send(LogInput::Disk(completion))));
        drop(self.background.send(Job { request, done }));
    }

    fn pass_on(&mut self, event: LogEvent) {
        match event {
            LogEvent::Durable { source, id } => {
                self.listener.send(source, Input::Durable(source, id));
            }
            LogEvent::CompactionNeeded { groups } => {
                let groups: Arc<[_]> = groups.into();
                self.listener.send_all(|| Input::CompactionNeeded(Arc::clone(&groups)));
            }
            LogEvent::Headroom { headroom, why } => {
                self.headroom = headroom;
                self.listener.report(headroom, why.as_ref());
                self.listener.send_all(|| Input::Headroom(headroom));
            }
            LogEvent::Failed(error) => fatal::disk_failed(&error),
        }
    }
}
