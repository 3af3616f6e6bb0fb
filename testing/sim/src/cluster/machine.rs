//! A machine: its disk, its clock, and the process on it, if one runs.

use std::collections::{BTreeSet, VecDeque};

use ringfort_cluster::control::NodeInfo;
use ringfort_disk::{DiskOperation, DiskRequest, FileName, Lane};
use ringfort_engine::JobLane;
use ringfort_engine::suite::ModelTables;
use ringfort_sim_disk::{PowerLoss, SimDisk};
use ringfort_types::{Monotonic, ReplicaId, ShardId};

use super::clock::Clock;
use super::impairments::Impairments;
use super::node::{ClusterNode, Thread};

pub(super) struct Machine {
    /// What the node says about itself.
    pub(super) info: NodeInfo,
    /// It never starts again, unless an operator returns it.
    pub(super) is_gone: bool,
    /// It has started again after its node was removed.
    pub(super) is_back: bool,
    /// An earlier state of the disk.
    pub(super) backup: Option<(SimDisk, ModelTables)>,
    /// The disk is a copy, and the original is set aside.
    pub(super) runs_copy: bool,
    pub(super) disk: SimDisk,
    /// The tables of an engine on disk. They are on the same disk.
    pub(super) tables: ModelTables,
    pub(super) clock: Clock,
    /// Each power loss starts a new clock.
    pub(super) power_losses: u64,
    /// Counts starts and ends of processes. It is odd while a process runs.
    pub(super) boot: u64,
    pub(super) process: Option<ClusterNode>,
    /// The process is suspended and does not notice it.
    pub(super) paused: bool,
    /// The founding of the node's groups has been durable.
    pub(super) formed: bool,
    /// The disk has lost synced data.
    pub(super) damaged: bool,
    /// The latest start found every replica complete.
    pub(super) found_all: bool,
    /// No process starts before this time.
    pub(super) held_until: u64,
    /// Replicas that a start found damaged.
    pub(super) quarantined: BTreeSet<(ShardId, ReplicaId)>,
    /// The factor by which this disk is slower than others.
    pub(super) disk_factor: u64,
    /// Each sync takes this much longer.
    pub(super) sync_delay: u64,
    pub(super) impairments: Impairments,
    /// What its processes have used.
    pub(super) usage: Usage,
    /// A stalled lane completes nothing before this time.
    pub(super) stalled_until: [u64; 2],
    /// Whether an operation of the lane is in progress.
    pub(super) busy: [bool; 2],
    /// When the latest operation of the background lane began.
    pub(super) background_began: Option<Monotonic>,
    /// The running jobs of the engines and their beginnings, oldest first.
    pub(super) jobs: Vec<(JobLane, Monotonic)>,
    /// By thread number, whether its next turn is scheduled.
    pub(super) planned: Vec<bool>,
    /// When the process's timer is scheduled to fire.
    pub(super) timer: Option<u64>,
    /// The latest writes to the log since the start, oldest first.
    log_writes: VecDeque<Place>,
}

/// What the processes of a machine have used.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// Frames sent.
    pub(super) frames: u64,
    /// Those of them with gossip.
    pub(super) gossip_frames: u64,
    pub(super) bytes: u64,
    /// Real processor time of the turns in nanoseconds, if it is measured.
    pub(super) processor: u64,
}

/// A range of bytes in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) file: FileName,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// How many writes to the log are kept.
const WRITES_MAX: usize = 64;
/// The last synced batch of the log and the one in progress have no later batch that proves them. Damage to them cannot
/// be told from a torn tail.
const UNPROVEN_WRITES: usize = 2;

impl Machine {
    pub(super) fn new(info: NodeInfo, disk: SimDisk, clock: Clock, disk_factor: u64) -> Self {
        Self {
            info,
            is_gone: false,
            is_back: false,
            backup: None,
            runs_copy: false,
            disk,
            tables: ModelTables::default(),
            clock,
            power_losses: 0,
            boot: 0,
            process: None,
            paused: false,
            formed: false,
            damaged: false,
            found_all: true,
            held_until: 0,
            quarantined: BTreeSet::new(),
            disk_factor,
            sync_delay: 0,
            impairments: Impairments::default(),
            usage: Usage::default(),
            stalled_until: [0; 2],
            busy: [false; 2],
            background_began: None,
            jobs: Vec::new(),
            planned: Vec::new(),
            timer: None,
            log_writes: VecDeque::new(),
        }
    }

    /// The process, unless it runs on a copy: the replicas of a copy do not count.
    pub(super) fn original(&self) -> Option<&ClusterNode> {
        self.process.as_ref().filter(|_| !self.runs_copy)
    }

    /// Whether the thread runs that accepts and relays connections.
    pub(super) fn accepts(&self) -> bool {
        self.process.is_some() && !self.paused && !self.impairments.hangs(Thread::Worker(0))
    }

    /// A process has started.
    pub(super) fn begin(&mut self, process: ClusterNode) {
        self.boot += 1;
        self.planned = process.threads().map(|_| false).collect();
        self.process = Some(process);
        self.paused = false;
        self.timer = None;
        self.busy = [false; 2];
        self.jobs.clear();
        self.log_writes.clear();
    }

    /// The process ends. The caller handles what it leaves.
    pub(super) fn end(&mut self) -> Option<ClusterNode> {
        self.boot += 1;
        self.process.take()
    }

    /// The machine loses its power, and with it what its disk has not synced.
    pub(super) fn lose_power(&mut self) {
        self.disk.power_loss(PowerLoss::Any);
        self.tables.power_loss();
    }

    /// Whether a thread needs a turn to be scheduled now. Marks it as scheduled.
    pub(super) fn needs_turn(&mut self, thread: Thread, time: u64) -> bool {
        let Some(process) = &self.process else { return false };
        let planned = &mut self.planned[thread.number()];
        let needed = !self.paused
            && !self.impairments.hangs(thread)
            && !*planned
            && process.wants_turn(thread, self.clock.at(time));
        *planned |= needed;
        needed
    }

    /// Queues an operation of the disk.
    pub(super) fn submit(&mut self, request: DiskRequest) {
        if let (Lane::Log, DiskOperation::WriteAt { file, offset, bytes }) =
            (request.lane, &request.operation)
        {
            if self.log_writes.len() == WRITES_MAX {
                self.log_writes.pop_front();
            }
            let to = offset + bytes.len() as u64;
            self.log_writes.push_back(Place { file: file.clone(), from: *offset, to });
        }
        self.disk.submit(request);
    }

    /// The log writes that later ones prove, oldest first.
    pub(super) fn proven_writes(
        &self,
    ) -> impl ExactSizeIterator<Item = &Place> + DoubleEndedIterator {
        let proven = self.log_writes.len().saturating_sub(UNPROVEN_WRITES);
        self.log_writes.iter().take(proven)
    }

    /// Whether damage to this range can be told from a torn tail.
    pub(super) fn is_proven(&self, place: &Place) -> bool {
        let touches = |write: &&Place| {
            write.file == place.file && write.from < place.to && place.from < write.to
        };
        let mut unproven = self.log_writes.iter().rev().take(UNPROVEN_WRITES);
        self.log_writes.len() >= UNPROVEN_WRITES && !unproven.any(|write| touches(&write))
    }
}
