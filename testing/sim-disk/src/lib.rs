//! A disk that loses unsynced data at a power loss, and that fails on request.
//!
//! ```text
//!             write                 sync
//!   core ──────────────▶ page cache ──────────────▶ platter
//!                            │                          ▲
//!             power loss ────┴── any part of it ────────┘   sector by sector, name by name
//!             process crash: completed operations are kept
//! ```
//!
//! It can be used in two ways: synchronously, as a blocking [`Disk`]; or with a queue for each lane, as a host's disk
//! threads work. Operations complete when the test says so, and the seed chooses the lane.
//!
//! # Model
//! - A file has its current content and the content replaced since its last sync. At a power loss, each sector of 512
//!   bytes written since then is old or new. The patterns are: none kept, a prefix kept (torn), any kept.
//! - Names that were created, renamed or deleted since the last directory sync are each kept or lost.
//! - After a failed sync of a file, the data still reads as written, as on Linux. It is lost at the next power loss,
//!   and no later sync writes it unless it is written again. Names wait for the next directory sync.
//! - Sectors are atomic. Bits flip only on request.
//!
//! Not modelled: sectors with an intermediate state (written twice between syncs), and files that share sectors.

mod content;
mod faults;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use ringfort_disk::{
    Disk, DiskAnswer, DiskCompletion, DiskError, DiskErrorKind, DiskOperation, DiskRequest,
    FileName, Lane,
};
use ringfort_sim_random::Random;

use content::Content;
use faults::Faults;

/// What a power loss does to unsynced sectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerLoss {
    /// All unsynced data is lost.
    LoseAll,
    /// The writes up to some sector are kept, the rest is lost.
    Torn,
    /// Each sector and each name is kept or lost.
    Partial,
    /// All unsynced data is kept.
    KeepAll,
    /// A random one of the others.
    Any,
}

/// Identifies a file independently of its name.
type Inode = u64;

/// A change of names since the last directory sync.
#[derive(Clone, Debug)]
enum NameChange {
    Bind(FileName, Inode),
    Unbind(FileName),
    Rename(FileName, Inode),
}

/// The simulated disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    random: Random,
    names: BTreeMap<FileName, Inode>,
    durable_names: BTreeMap<FileName, Inode>,
    name_changes: Vec<NameChange>,
    contents: BTreeMap<Inode, Content>,
    next_inode: Inode,
    lanes: [VecDeque<DiskRequest>; 2],
    faults: Faults,
    operations_executed: u64,
}

impl SimDisk {
    /// An empty disk with random choices from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            name_changes: Vec::new(),
            contents: BTreeMap::new(),
            next_inode: 1,
            lanes: [VecDeque::new(), VecDeque::new()],
            faults: Faults::default(),
            operations_executed: 0,
        }
    }

    /// Continues with another seed, so that a test can try several ends of one history.
    pub fn reseed(&mut self, seed: u64) {
        self.random = Random::new(seed);
    }

    /// How many operations were executed so far, including failed ones.
    #[must_use]
    pub fn operations_executed(&self) -> u64 {
        self.operations_executed
    }

    // Asynchronous interface.

    /// Queues a request in its lane.
    pub fn submit(&mut self, request: DiskRequest) {
        self.lanes[lane_number(request.lane)].push_back(request);
    }

    /// The number of queued requests.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    /// The next request of a lane.
    #[must_use]
    pub fn front(&self, lane: Lane) -> Option<&DiskRequest> {
        self.lanes[lane_number(lane)].front()
    }

    /// Executes the next request of a random lane that has one and is not stalled.
    pub fn complete_any(&mut self) -> Option<DiskCompletion> {
        let ready = |lane: usize| !self.lanes[lane].is_empty() && !self.faults.stalled[lane];
        let lane = match (ready(0), ready(1)) {
            (true, true) => self.random.index(2),
            (true, false) => 0,
            (false, true) => 1,
            (false, false) => return None,
        };
        self.complete_number(lane)
    }

    /// Executes the next request of a lane, unless it is stalled.
    pub fn complete(&mut self, lane: Lane) -> Option<DiskCompletion> {
        let lane = lane_number(lane);
        if self.faults.stalled[lane] { None } else { self.complete_number(lane) }
    }

    fn complete_number(&mut self, lane: usize) -> Option<DiskCompletion> {
        let request = self.lanes[lane].pop_front()?;
        let result = self.execute(&request.operation);
        Some(DiskCompletion { id: request.id, result })
    }

    // Crashes.

    /// Ends the process but not the machine. Queued requests are lost, except for a random number at the head of each
    /// lane; the next write may be cut short. The page cache is kept.
    pub fn process_crash(&mut self) {
        for lane in 0..2 {
            let executed = self.random.index(self.lanes[lane].len() + 1);
            let requests: Vec<DiskRequest> = self.lanes[lane].drain(..).collect();
            for request in &requests[..executed] {
                let _ = self.execute(&request.operation);
            }
            if let Some(request) = requests.get(executed) {
                self.cut_short(&request.operation);
            }
        }
        self.faults.crash_in = None;
        self.faults.crashed = false;
    }

    /// Cuts the power. Queued requests are lost, and unsynced data according to the pattern.
    pub fn power_loss(&mut self, pattern: PowerLoss) {
        for lane in &mut self.lanes {
            lane.clear();
        }
        let pattern = match pattern {
            PowerLoss::Any => match self.random.below(8) {
                0 | 1 => PowerLoss::LoseAll,
                2 | 3 => PowerLoss::Torn,
                4..=6 => PowerLoss::Partial,
                _ => PowerLoss::KeepAll,
            },
            chosen => chosen,
        };
        self.lose_names(pattern);
        for content in self.contents.values_mut() {
            content.lose(pattern, &mut self.random);
        }
        self.faults.crash_in = None;
        self.faults.crashed = false;
    }

    fn lose_names(&mut self, pattern: PowerLoss) {
        let mut names = std::mem::take(&mut self.durable_names);
        let changes = std::mem::take(&mut self.name_changes);
        let upto = self.random.index(changes.len() + 1);
        for (at, change) in changes.into_iter().enumerate() {
            let kept = match pattern {
                PowerLoss::LoseAll => false,
                PowerLoss::Torn => at < upto,
                PowerLoss::Partial => self.random.one_in(2),
                PowerLoss::KeepAll | PowerLoss::Any => true,
            };
            if kept {
                apply_change(&mut names, change);
            }
        }
        self.contents.retain(|inode, _| names.values().any(|named| named == inode));
        self.names.clone_from(&names);
        self.durable_names = names;
    }

    // Execution.

    fn inode(&self, operation: &DiskOperation, file: &FileName) -> Result<Inode, DiskError> {
        let inode = self.names.get(file).copied();
        inode.ok_or_else(|| operation.error(DiskErrorKind::NotFound, "no such file"))
    }

    fn content_mut(
        &mut self,
        operation: &DiskOperation,
        file: &FileName,
    ) -> Result<&mut Content, DiskError> {
        let inode = self.inode(operation, file)?;
        Ok(self.contents.entry(inode).or_default())
    }

    fn write(
        &mut self,
        operation: &DiskOperation,
        file: &FileName,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), DiskError> {
        let used = self.used();
        let capacity = self.faults.capacity.filter(|_| !self.faults.full_at_sync);
        let content = self.content_mut(operation, file)?;
        let end = offset + bytes.len() as u64;
        let growth = end.saturating_sub(content.now.len() as u64);
        if growth > 0 && capacity.is_some_and(|capacity| used + growth > capacity) {
            return Err(operation.error(DiskErrorKind::Full, "no space left on device"));
        }
        content.write(offset, bytes);
        Ok(())
    }

    fn sync(&mut self, operation: &DiskOperation, file: &FileName) -> Result<(), DiskError> {
        let is_over = self.faults.capacity.is_some_and(|capacity| self.used() > capacity);
        let content = self.content_mut(operation, file)?;
        if is_over && content.has_grown() {
            content.fail_sync();
            return Err(operation.error(DiskErrorKind::Full, "disk quota exceeded"));
        }
        content.sync();
        Ok(())
    }

    fn perform(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        match operation {
            DiskOperation::Create(file) => {
                if self.names.contains_key(file) {
                    return Err(operation.error(DiskErrorKind::Exists, "the file exists"));
                }
                let inode = self.next_inode;
                self.next_inode += 1;
                self.contents.insert(inode, Content::default());
                self.change(NameChange::Bind(file.clone(), inode));
            }
            DiskOperation::WriteAt { file, offset, bytes } => {
                self.write(operation, file, *offset, bytes)?;
            }
            DiskOperation::Read { file, offset, len } => {
                let inode = self.inode(operation, file)?;
                return Ok(DiskAnswer::Read(self.contents[&inode].read(*offset, *len)));
            }
            DiskOperation::SyncData(_) if self.faults.skips_syncs => {}
            DiskOperation::SyncData(file) => self.sync(operation, file)?,
            DiskOperation::SyncDirectory => {
                self.name_changes.clear();
                self.durable_names.clone_from(&self.names);
            }
            DiskOperation::Rename { from, to } => {
                let inode = self.inode(operation, from)?;
                self.change(NameChange::Rename(to.clone(), inode));
            }
            DiskOperation::Truncate { file, len } => {
                let len = usize::try_from(*len).unwrap_or(usize::MAX);
                self.content_mut(operation, file)?.truncate(len);
            }
            DiskOperation::Delete(file) => {
                self.inode(operation, file)?;
                self.change(NameChange::Unbind(file.clone()));
            }
            DiskOperation::List => {
                return Ok(DiskAnswer::Listed(self.files()));
            }
        }
        Ok(DiskAnswer::Done)
    }

    fn change(&mut self, change: NameChange) {
        self.name_changes.push(change.clone());
        apply_change(&mut self.names, change);
        let (names, durable) = (&self.names, &self.durable_names);
        let pending = &self.name_changes;
        self.contents.retain(|inode, _| {
            names.values().chain(durable.values()).any(|named| named == inode)
                || pending.iter().any(|change| change.binds(*inode))
        });
    }
}

impl Disk for SimDisk {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        self.operations_executed += 1;
        self.strike(operation)?;
        self.perform(operation)
    }
}

impl NameChange {
    fn binds(&self, wanted: Inode) -> bool {
        match self {
            Self::Bind(_, inode) | Self::Rename(_, inode) => *inode == wanted,
            Self::Unbind(_) => false,
        }
    }
}

fn apply_change(names: &mut BTreeMap<FileName, Inode>, change: NameChange) {
    match change {
        NameChange::Bind(name, inode) => {
            names.insert(name, inode);
        }
        NameChange::Unbind(name) => {
            names.remove(&name);
        }
        NameChange::Rename(to, inode) => {
            // Of two renames in a row the first may be lost and the second kept. The file still has one name only.
            names.retain(|_, named| *named != inode);
            names.insert(to, inode);
        }
    }
}

fn lane_number(lane: Lane) -> usize {
    match lane {
        Lane::Log => 0,
        Lane::Background => 1,
    }
}
