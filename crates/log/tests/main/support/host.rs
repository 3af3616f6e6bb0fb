//! Runs a file log over a simulated disk, step by step.

use std::time::Duration;

use ringfort_disk::{DiskError, DiskOperation, Lane};
use ringfort_log::{FileLog, Headroom, LogError, LogEvent, LogOptions, ReopenedLog, Submission};
use ringfort_sim_disk::SimDisk;
use ringfort_types::{GroupId, Monotonic};

/// The smallest segments, so that tests write kilobytes instead of gigabytes.
pub(crate) fn small_options() -> LogOptions {
    LogOptions { segment_bytes: 256 << 10, log_bytes_target: 512 << 10, ..LogOptions::new(0x5a17) }
}

/// What the log reported.
#[derive(Debug, Default)]
pub(crate) struct Said {
    pub(crate) durable: Vec<(u16, u64)>,
    pub(crate) compaction_needed: Vec<GroupId>,
    pub(crate) headroom: Vec<Headroom>,
    pub(crate) failed: Option<DiskError>,
}

/// A log that could not be started, and its disk.
#[derive(Debug)]
pub(crate) struct Down {
    pub(crate) disk: Box<SimDisk>,
    pub(crate) error: LogError,
}

/// A log that runs.
pub(crate) struct Host {
    pub(crate) disk: SimDisk,
    pub(crate) log: FileLog,
    pub(crate) now: Monotonic,
}

impl Host {
    /// Starts a log on what is on a disk.
    pub(crate) fn start(disk: SimDisk, options: LogOptions) -> Result<(Self, ReopenedLog), Down> {
        let mut disk = disk;
        let now = Monotonic(1_000_000_000);
        match ringfort_log::reopen(&mut disk, options, now) {
            Ok((log, reopened)) => Ok((Self { disk, log, now }, reopened)),
            Err(error) => Err(Down { disk: Box::new(disk), error }),
        }
    }

    /// Starts a log on an empty disk.
    pub(crate) fn fresh(seed: u64, options: LogOptions) -> Self {
        let (host, reopened) = Self::start(SimDisk::new(seed), options).unwrap();
        assert!(reopened.groups.is_empty() && reopened.findings.is_empty());
        host
    }

    pub(crate) fn submit(&mut self, submission: Submission) {
        self.log.submit(self.now, submission);
        self.hand_over();
    }

    /// Moves requests from the log to the disk's queues.
    pub(crate) fn hand_over(&mut self) {
        while let Some(request) = self.log.poll_disk() {
            self.disk.submit(request);
        }
    }

    /// Whether the next operation of the log's lane is a sync.
    pub(crate) fn before_sync(&self) -> bool {
        let front = self.disk.front(Lane::Log);
        front.is_some_and(|request| matches!(request.operation, DiskOperation::SyncData(_)))
    }

    /// Completes one disk operation of a lane, or of any. Returns whether there was one.
    pub(crate) fn step(&mut self, lane: Option<Lane>) -> bool {
        self.now = self.now + Duration::from_micros(50);
        let completion = match lane {
            Some(lane) => self.disk.complete(lane),
            None => self.disk.complete_any(),
        };
        let Some(completion) = completion else {
            return false;
        };
        self.log.handle_disk(self.now, completion);
        self.hand_over();
        true
    }

    /// Returns what the log reported since the last call.
    pub(crate) fn said(&mut self) -> Said {
        let mut said = Said::default();
        while let Some(event) = self.log.poll_event() {
            match event {
                LogEvent::Durable { source, id } => said.durable.push((source.0, id.0)),
                LogEvent::CompactionNeeded { groups } => said.compaction_needed.extend(groups),
                LogEvent::Headroom { headroom, .. } => said.headroom.push(headroom),
                LogEvent::Failed(error) => said.failed = Some(error),
            }
        }
        said
    }

    /// Lets the log's timer expire, if it has one. Returns whether it had.
    pub(crate) fn pass_timer(&mut self) -> bool {
        let Some(due) = self.log.poll_timer() else {
            return false;
        };
        self.now = self.now.max(due);
        self.log.handle_timer(self.now);
        self.hand_over();
        true
    }

    /// Completes all operations and timers until nothing is left to do.
    pub(crate) fn settle(&mut self) -> Said {
        let mut all = Said::default();
        self.hand_over();
        loop {
            while self.step(None) {}
            let said = self.said();
            all.durable.extend(said.durable);
            all.compaction_needed.extend(said.compaction_needed);
            all.headroom.extend(said.headroom);
            all.failed = all.failed.or(said.failed);
            if !self.pass_timer() && self.disk.queued() == 0 {
                return all;
            }
        }
    }
}
