//! Saves the clock marks of a worker's shards in a local file, for the next process on this machine.
//!
//! ```text
//!   tick ──▶ Replica::clock_mark ──▶ slot of its group ──▶ clocks-<worker>.bin ──▶ next start ──▶ ReplicaConfig::clock
//! ```
//!
//! The file is never synced, because it only serves restarts of the process, not of the machine. Each slot contains the boot id of the
//! machine and a checksum, so marks from before a power loss are ignored. The file is optional: see [`ClockMark`] for a start without
//! it. `docs/formats/README.md` describes the layout.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use ringfort_disk::{Disk, DiskOperation, DiskRequest, FileName, Lane, OperationId};
use ringfort_raft::Position;
use ringfort_replica::ClockMark;
use ringfort_types::{GroupId, Index, Monotonic, ReplicaId, ShardTime, Term};

/// The id of the write in progress. Engines number their operations from 1.
pub(crate) const OPERATION: OperationId = OperationId(0);

const PREFIX: &str = "clocks-";
const FORMAT: u32 = 1;
const SLOT_BYTES: usize = 64;
const CHECKSUM_BYTES: usize = 4;
/// The minimum time between the starts of two writes, because the marks of shards under load change constantly.
const PAUSE: Duration = Duration::from_millis(100);
/// In the first moments of a process, marks are taken in every turn and written without a pause. Otherwise a process that is killed again
/// and again soon after its start would save none, and each start would forget how long the one before took.
const EARLY: Duration = Duration::from_secs(1);

/// The latest mark of each group, from this process or an earlier one.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// Identifies the boot of the machine and the data directory.
    boot: u128,
    /// `None` if no marks are saved.
    file: Option<FileName>,
    marks: BTreeMap<GroupId, (ReplicaId, ClockMark)>,
    /// The first and last group whose mark is newer than the file.
    changed: Option<(GroupId, GroupId)>,
    under_way: bool,
    /// The time of the first tick.
    started: Option<Monotonic>,
    now: Monotonic,
    /// No write starts before this time.
    paused_until: Monotonic,
}

impl Clocks {
    /// Reads the marks of earlier processes, regardless of their number of workers, and creates this worker's file if it is missing.
    /// `boot` is `None` if boots of the machine cannot be distinguished. Then no marks are read or saved. Errors of the disk have the
    /// same effect, and do not prevent the start.
    pub(crate) fn open(disk: &mut dyn Disk, worker: u16, boot: Option<u128>, shards: u32) -> Self {
        let Some(boot) = boot else { return Self::default() };
        let own = FileName::new(&format!("{PREFIX}{worker}.bin"));
        let bytes_max = (shards as usize + 1) * SLOT_BYTES;
        let mut marks = BTreeMap::new();
        let files = disk.list().unwrap_or_default();
        for (name, _) in files.iter().filter(|(name, _)| name.as_str().starts_with(PREFIX)) {
            let bytes = disk.read(name, 0, bytes_max).unwrap_or_default();
            for (group, slot) in (0..).map(GroupId).zip(bytes.as_chunks::<SLOT_BYTES>().0) {
                let Some(found) = decode(boot, group, slot) else { continue };
                let newest = marks.entry(group).or_insert(found);
                if (newest.0, newest.1.upto) < (found.0, found.1.upto) {
                    *newest = found;
                }
            }
        }
        let is_there = files.iter().any(|(name, _)| *name == own);
        let is_made = is_there || disk.execute(&DiskOperation::Create(own.clone())).is_ok();
        Self { boot, file: is_made.then_some(own), marks, ..Self::default() }
    }

    /// The latest mark of a replica.
    pub(crate) fn mark_of(&self, group: GroupId, replica: ReplicaId) -> Option<ClockMark> {
        self.marks.get(&group).filter(|(of, _)| *of == replica).map(|(_, mark)| *mark)
    }

    /// Records a newer mark of a replica.
    pub(crate) fn note(&mut self, group: GroupId, replica: ReplicaId, mark: ClockMark) {
        self.marks.insert(group, (replica, mark));
        let (first, last) = self.changed.unwrap_or((group, group));
        self.changed = Some((first.min(group), last.max(group)));
    }

    /// Advances the time.
    pub(crate) fn handle_tick(&mut self, now: Monotonic) {
        self.now = now;
        self.started.get_or_insert(now);
    }

    /// Whether the process has just started.
    pub(crate) fn is_early(&self) -> bool {
        self.started.is_none_or(|started| self.now.since(started) < EARLY)
    }

    /// Whether a write can start now.
    pub(crate) fn has_request(&self) -> bool {
        let may_write = !self.under_way && self.now >= self.paused_until;
        self.changed.is_some() && self.file.is_some() && may_write
    }

    /// Starts the next write, if there is one.
    pub(crate) fn poll_disk(&mut self) -> Option<DiskRequest> {
        if !self.has_request() {
            return None;
        }
        let (file, (first, last)) = (self.file.clone()?, self.changed.take()?);
        let pause = if self.is_early() { Duration::ZERO } else { PAUSE };
        (self.under_way, self.paused_until) = (true, self.now + pause);
        let mut bytes = BytesMut::new();
        for group in (first.0..=last.0).map(GroupId) {
            match self.marks.get(&group) {
                Some((replica, mark)) => encode(&mut bytes, self.boot, group, *replica, mark),
                None => bytes.put_bytes(0, SLOT_BYTES),
            }
        }
        let offset = u64::from(first.0) * SLOT_BYTES as u64;
        let operation = DiskOperation::WriteAt { file, offset, bytes: bytes.freeze() };
        Some(DiskRequest { id: OPERATION, lane: Lane::Background, operation })
    }

    /// Handles the end of the write. Failures are ignored, because a start does not depend on the marks, and later marks are written
    /// anyway.
    pub(crate) fn handle_written(&mut self) {
        self.under_way = false;
    }
}

fn encode(out: &mut BytesMut, boot: u128, group: GroupId, replica: ReplicaId, mark: &ClockMark) {
    let from = out.len();
    let ClockMark { upto, stamp, since } = mark;
    out.put_u32_le(FORMAT);
    out.put_u128_le(boot);
    for number in [replica.0, upto.term.0, upto.index.0, stamp.0, since.0] {
        out.put_u64_le(number);
    }
    let checksum = checksum(group, &out[from..]);
    out.put_u32_le(checksum);
}

/// Decodes the mark in a slot, or returns `None` if the slot has none of this boot.
fn decode(boot: u128, group: GroupId, slot: &[u8]) -> Option<(ReplicaId, ClockMark)> {
    let (mut content, mut rest) = slot.split_at(SLOT_BYTES - CHECKSUM_BYTES);
    let is_whole = rest.get_u32_le() == checksum(group, content);
    if !is_whole || content.get_u32_le() != FORMAT || content.get_u128_le() != boot {
        return None;
    }
    let replica = ReplicaId(content.get_u64_le());
    let upto = Position { term: Term(content.get_u64_le()), index: Index(content.get_u64_le()) };
    let (stamp, since) = (ShardTime(content.get_u64_le()), Monotonic(content.get_u64_le()));
    Some((replica, ClockMark { upto, stamp, since }))
}

/// The checksum covers the group's number too, so a slot is valid only at its own position.
fn checksum(group: GroupId, content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&group.0.to_le_bytes()), content)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap as Files;

    use bytes::Bytes;
    use ringfort_disk::{DiskAnswer, DiskError, DiskErrorKind};

    use super::*;

    /// A disk in memory.
    #[derive(Default)]
    struct Memory(Files<FileName, Vec<u8>>);

    impl Disk for Memory {
        fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
            match operation {
                DiskOperation::Create(file) => drop(self.0.insert(file.clone(), Vec::new())),
                DiskOperation::WriteAt { file, offset, bytes } => {
                    let content = self.0.get_mut(file).unwrap();
                    let from = usize::try_from(*offset).unwrap();
                    content.resize(content.len().max(from + bytes.len()), 0);
                    content[from..from + bytes.len()].copy_from_slice(bytes);
                }
                DiskOperation::Read { file, len, .. } => {
                    let content = &self.0[file];
                    let read = &content[..content.len().min(*len)];
                    return Ok(DiskAnswer::Read(Bytes::copy_from_slice(read)));
                }
                DiskOperation::List => {
                    let list =
                        self.0.iter().map(|(name, bytes)| (name.clone(), bytes.len() as u64));
                    return Ok(DiskAnswer::Listed(list.collect()));
                }
                other => return Err(other.error(DiskErrorKind::Other, "not asked for here")),
            }
            Ok(DiskAnswer::Done)
        }
    }

    const SHARDS: u32 = 8;

    fn mark(index: u64) -> ClockMark {
        let upto = Position { term: Term(3), index: Index(index) };
        ClockMark { upto, stamp: ShardTime(index * 10), since: Monotonic(index * 1000) }
    }

    fn write(disk: &mut Memory, clocks: &mut Clocks) {
        let request = clocks.poll_disk().unwrap();
        assert!(clocks.poll_disk().is_none(), "one write at a time");
        disk.execute(&request.operation).unwrap();
        clocks.handle_written();
    }

    #[test]
    fn only_later_processes_of_the_same_boot_read_the_marks() {
        let mut disk = Memory::default();
        let mut clocks = Clocks::open(&mut disk, 1, Some(7), SHARDS);
        assert!(!clocks.has_request());
        for (group, index) in [(2, 5), (8, 6)] {
            clocks.note(GroupId(group), ReplicaId(1), mark(index));
        }
        write(&mut disk, &mut clocks);
        // With fewer workers than before, each of them reads all marks.
        let mut clocks = Clocks::open(&mut disk, 0, Some(7), SHARDS);
        assert_eq!(clocks.mark_of(GroupId(2), ReplicaId(1)), Some(mark(5)));
        assert_eq!(clocks.mark_of(GroupId(8), ReplicaId(1)), Some(mark(6)));
        assert_eq!(
            clocks.mark_of(GroupId(8), ReplicaId(2)),
            None,
            "the mark is that of another replica"
        );
        assert_eq!(clocks.mark_of(GroupId(3), ReplicaId(1)), None);
        clocks.note(GroupId(2), ReplicaId(1), mark(9));
        write(&mut disk, &mut clocks);
        let clocks = Clocks::open(&mut disk, 1, Some(7), SHARDS);
        assert_eq!(
            clocks.mark_of(GroupId(2), ReplicaId(1)),
            Some(mark(9)),
            "the latest mark is used"
        );
        for boot in [Some(8), None] {
            let clocks = Clocks::open(&mut disk, 0, boot, SHARDS);
            assert_eq!(clocks.mark_of(GroupId(2), ReplicaId(1)), None);
        }
    }

    #[test]
    fn damaged_and_misplaced_slots_are_ignored() {
        let mut slot = BytesMut::new();
        encode(&mut slot, 7, GroupId(2), ReplicaId(1), &mark(5));
        assert_eq!(slot.len(), SLOT_BYTES);
        assert_eq!(decode(7, GroupId(2), &slot), Some((ReplicaId(1), mark(5))));
        assert_eq!(decode(7, GroupId(3), &slot), None);
        for byte in 0..SLOT_BYTES {
            let mut damaged = slot.clone();
            damaged[byte] ^= 1;
            assert_eq!(decode(7, GroupId(2), &damaged), None, "byte {byte}");
        }
        assert_eq!(decode(0, GroupId(0), &[0; SLOT_BYTES]), None);
    }

    #[test]
    fn writes_are_a_pause_apart_after_the_first_second() {
        let mut disk = Memory::default();
        let mut clocks = Clocks::open(&mut disk, 0, Some(7), SHARDS);
        let (mut early, mut later) = (0, 0);
        for tick in 0..100 {
            clocks.handle_tick(Monotonic(0) + Duration::from_millis(20 * tick));
            clocks.note(GroupId(1), ReplicaId(1), mark(tick));
            if clocks.has_request() {
                write(&mut disk, &mut clocks);
                *if tick < 50 { &mut early } else { &mut later } += 1;
            }
        }
        assert_eq!((early, later), (50, 10));
    }
}
