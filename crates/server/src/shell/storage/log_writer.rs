//! Feeds the log core, and executes its appends and syncs one after the other. The [log thread](super::log_thread) owns the writer, and
//! may lend it to a worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use ringfort_disk::{Disk, DiskCompletion, DiskError, DiskOperation, DiskRequest, Lane};
use ringfort_listener::clock;
use ringfort_node::Input;
use ringfort_node::host::{FileLog, Headroom, LogEvent, SourceId, Submission};
use ringfort_node::log_target;

use crate::fatal;
use crate::metrics::{LogFigures, PublishedLogStats};
use crate::options::{EngineKind, StorageOptions};
use crate::shell::storage::background::Job;
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::sync_pace::SyncPace;

/// An input of the log.
pub(crate) enum LogInput {
    /// To be written and synced.
    Submit(Submission),
    /// A background operation of the log has ended.
    Disk(DiskCompletion),
    /// The size of a worker's data.
    Holdings { source: SourceId, holdings: Holdings },
    /// The log's timer has changed.
    Wake,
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
    fn send_all(&self, input: &dyn Fn() -> Input);
    /// Reports how far the log can be written, and why not further.
    fn report(&self, headroom: Headroom, why: Option<&DiskError>);
}

/// The log, and everything that writing it needs.
pub(crate) struct LogWriter {
    pub(super) log: FileLog,
    disk: FileDisk,
    /// The inbox of the log thread, for completions from the background.
    to_self: Sender<LogInput>,
    background: Sender<Job>,
    listener: Box<dyn LogListener>,
    /// The log is allowed this size, or that of the data if that is larger and flushes write whole stores.
    log_bytes_min: u64,
    /// Whether a flush writes the whole store, not only what has changed.
    flushes_stores: bool,
    /// Size of a segment.
    segment_bytes: u64,
    /// As of the log's last event.
    headroom: Headroom,
    holdings: BTreeMap<SourceId, Holdings>,
    pub(super) figures: LogFigures,
    pub(super) pace: SyncPace,
    /// Where other threads read the log's counters and figures.
    published: Arc<PublishedLogStats>,
}

impl LogWriter {
    pub(crate) fn new(
        log: FileLog,
        disk: FileDisk,
        (to_self, background): (Sender<LogInput>, Sender<Job>),
        published: Arc<PublishedLogStats>,
        listener: Box<dyn LogListener>,
        options: &StorageOptions,
    ) -> Self {
        Self {
            log,
            disk,
            to_self,
            background,
            listener,
            log_bytes_min: options.log_bytes,
            flushes_stores: options.engine == EngineKind::Memory,
            segment_bytes: options.segment_bytes,
            headroom: Headroom::default(),
            holdings: BTreeMap::new(),
            figures: LogFigures::default(),
            pace: SyncPace::default(),
            published,
        }
    }

    /// Passes an input to the log. [`Self::settle`] has to follow.
    pub(super) fn handle(&mut self, input: LogInput) {
        let now = clock::now();
        match input {
            LogInput::Submit(submission) => self.log.submit(now, submission),
            LogInput::Disk(completion) => self.log.handle_disk(now, completion),
            LogInput::Holdings { source, holdings } => {
                self.holdings.insert(source, holdings);
                let is_short = self.is_short();
                self.log.set_low_disk_space(now, is_short);
                self.log.set_log_bytes_target(self.target(is_short));
            }
            LogInput::Wake | LogInput::Stop => {}
        }
    }

    /// Whether the disk has too little space for the log or for a worker.
    fn is_short(&self) -> bool {
        self.headroom.is_short() || self.holdings.values().any(|holdings| holdings.is_short)
    }

    /// The size that the log may have: the smallest possible if the disk is short of space, so that flushes free some.
    fn target(&self, is_short: bool) -> u64 {
        let stored = self.holdings.values().map(|holdings| holdings.bytes).sum();
        let data = if self.flushes_stores { stored } else { 0 };
        let growth = self.holdings.values().map(|holdings| holdings.growth_max).min();
        let growth = growth.filter(|_| !is_short).unwrap_or(0);
        log_target(self.log_bytes_min, data, growth, self.segment_bytes)
    }

    /// Executes disk requests and passes events on until the log has no request or event left.
    pub(super) fn settle(&mut self) {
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
                    self.pace.handle_operation(ended, ended.since(began), is_sync);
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
                self.listener.send_all(&|| Input::CompactionNeeded(Arc::clone(&groups)));
            }
            LogEvent::Headroom { headroom, why } => {
                self.headroom = headroom;
                self.listener.report(headroom, why.as_ref());
                self.listener.send_all(&|| Input::Headroom(headroom));
            }
            LogEvent::Failed(error) => fatal::disk_failed(&error),
        }
    }
}
