//! Saves the readings of the shards' clocks together with the machine's clocks, so that the next process can tell how long it was down.
//!
//! ```text
//!   Replica::clock_reading ──▶ downtime-<worker>-<0 or 1>.bin ──▶ next start: + the time since ──▶ Replica::handle_saved_clock
//! ```
//!
//! A worker writes its two files in turn and syncs them, so a power loss leaves one intact. It saves when a reading or the wall clock has
//! moved. A step of the wall clock therefore does not look like downtime later. `docs/formats/downtime.md` describes the files.
//!
//! Invariant: unless saves fail, an entry goes to the log only while no saved reading of its group is
//! [ahead](SavedReadings::hurry_if_ahead) of the present reading. A majority has each write that its leader acknowledges, so no majority can
//! confirm time that had passed before that write.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use ringfort_disk::{Disk, DiskError, DiskOperation, DiskRequest, FileName, Lane, OperationId};
use ringfort_replica::{CLOCK_TOLERANCE, ClockChange, ClockReading, CountedDowntime};
use ringfort_types::{GroupId, Monotonic, ShardTime, Term};

/// The id of the operation in progress. Engines number theirs from 1, and spills from the next number.
pub(crate) const OPERATION: OperationId = OperationId((1 << 63) - 1);

const PREFIX: &str = "downtime-";
const FORMAT: u32 = 1;
/// More than the bytes of a [`Saved`].
const SAVED_BYTES_MAX: usize = 128;
/// A saved reading may be ahead by the tolerances of the shard's clock and of the wall clock.
const AHEAD_MAX: Duration = CLOCK_TOLERANCE.saturating_mul(2);
/// This much downtime is not counted.
const MARGIN_MS: u64 = 500;
const _: () = assert!(MARGIN_MS as u128 > AHEAD_MAX.as_millis());
/// The time between two saves for clocks that have moved, unless an entry waits. The clocks keep moving on a follower that lags.
const PAUSE: Duration = Duration::from_millis(100);
/// A failed save is repeated this long after it began.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The least time between two recalls of the inherited readings, each of which visits all their groups.
const RECALL_EVERY: Duration = Duration::from_millis(200);
/// The longest time between two saves. It bounds how much time before the outage of an idle shard is reported as downtime.
const SAVE_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct Content {
    /// Higher than that of all files which existed when the process started, and of the worker's other file.
    #[prost(uint64, tag = 1)]
    sequence: u64,
    #[prost(message, repeated, tag = 2)]
    readings: Vec<Saved>,
}

/// A [`ClockReading`], and the machine's clocks at that moment.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct Saved {
    #[prost(uint32, tag = 1)]
    group: u32,
    #[prost(uint64, tag = 2)]
    term: u64,
    #[prost(uint64, tag = 3)]
    time_ms: u64,
    #[prost(uint64, tag = 4)]
    led_until_ms: u64,
    #[prost(uint64, tag = 5)]
    unix_ms: u64,
    /// Identifies the boot of the machine, if boots can be distinguished.
    #[prost(fixed64, optional, tag = 6)]
    boot: Option<u64>,
    #[prost(uint64, tag = 7)]
    monotonic_ns: u64,
}

impl Saved {
    fn passed_on_wall_clock(&self, unix_ms: u64) -> Duration {
        Duration::from_millis(unix_ms.saturating_sub(self.unix_ms))
    }

    /// No step changes the monotonic clock, but that clock starts again with each boot.
    fn passed_in_boot(&self, boot: Option<u64>, now: Monotonic) -> Option<Duration> {
        (boot.is_some() && boot == self.boot).then(|| now.since(Monotonic(self.monotonic_ns)))
    }
}

/// The downtime that leaders have counted, and that no message has reported yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unreported {
    pub(crate) since: Monotonic,
    pub(crate) shards: usize,
    pub(crate) longest: CountedDowntime,
}

/// The saved readings of a worker.
#[derive(Debug, Default)]
pub(crate) struct SavedReadings {
    worker: u16,
    boot: Option<u64>,
    /// The readings of earlier processes that no reading of this process has replaced yet.
    inherited: BTreeMap<GroupId, Saved>,
    next_recall: Monotonic,
    /// The readings that the next process finds: those of the last completed save, or those of the save in progress.
    durable: BTreeMap<GroupId, Saved>,
    in_progress: BTreeMap<GroupId, Saved>,
    sequence: u64,
    /// Which of the two files exist, and which is written next.
    exists: [bool; 2],
    next_file: usize,
    /// Which of the two files have a name that is known to be durable.
    is_name_durable: [bool; 2],
    /// The rest of the save in progress. The first operation has been started if `is_started`.
    operations: VecDeque<DiskOperation>,
    is_started: bool,
    has_failed: bool,
    /// When the last save began, and the wall clock at that time.
    last: Option<(Monotonic, u64)>,
    due: Monotonic,
}

impl SavedReadings {
    /// Reads the files of earlier processes, regardless of their number of workers. A node whose files cannot be read confirms no downtime.
    pub(crate) fn open(disk: &mut dyn Disk, worker: u16, boot: Option<u128>, shards: u32) -> Self {
        let boot = boot.map(|boot| xxhash_rust::xxh3::xxh3_64(&boot.to_le_bytes()));
        let mut opened = Self { worker, boot, ..Self::default() };
        let mut contents = Vec::new();
        let names = disk.list().unwrap_or_default().into_iter().map(|(name, _)| name);
        for name in names.filter(|name| name.as_str().starts_with(PREFIX)) {
            let own = (0..2).find(|number| name == opened.file(*number));
            if let Some(number) = own {
                opened.exists[number] = true;
            }
            let bytes = disk.read(&name, 0, (shards as usize + 1) * SAVED_BYTES_MAX);
            contents.extend(bytes.ok().and_then(|bytes| decode(&bytes)).map(|it| (it, own)));
        }
        contents.sort_by_key(|(content, _)| content.sequence);
        for (Content { sequence, readings }, own) in contents {
            opened.sequence = sequence;
            opened.next_file = own.map_or(opened.next_file, |number| 1 - number);
            opened.inherited.extend(readings.into_iter().map(|it| (GroupId(it.group), it)));
        }
        opened.durable = opened.inherited.clone();
        opened
    }

    /// Whether an earlier process has saved a reading of this group.
    pub(crate) fn has_inherited(&self, group: GroupId) -> bool {
        self.inherited.contains_key(&group)
    }

    pub(crate) fn is_recall_due(&self, now: Monotonic) -> bool {
        !self.inherited.is_empty() && now >= self.next_recall
    }

    /// Passes each reading of an earlier process to `take`, with the time since added. The reading is dropped if `take` returns false.
    pub(crate) fn recall(
        &mut self,
        (now, unix_ms): (Monotonic, u64),
        mut take: impl FnMut(GroupId, ClockReading) -> bool,
    ) {
        self.next_recall = now + RECALL_EVERY;
        let boot = self.boot;
        self.inherited.retain(|group, saved| {
            let passed =
                saved.passed_in_boot(boot, now).unwrap_or(saved.passed_on_wall_clock(unix_ms));
            let (time, led_until) = (ShardTime(saved.time_ms), ShardTime(saved.led_until_ms));
            let reading = ClockReading { term: Term(saved.term), time, led_until };
            let time = ShardTime(reading.advanced_by(passed).time.0.saturating_sub(MARGIN_MS));
            take(*group, ClockReading { time, ..reading })
        });
    }

    /// Takes a reading of the wall clock, and notices if that clock has stepped since the last save.
    pub(crate) fn handle_wall_clock(&mut self, now: Monotonic, unix_ms: u64) {
        let Some((at, saved_ms)) = self.last else { return };
        let expected = Duration::from_millis(saved_ms) + now.since(at);
        if expected.abs_diff(Duration::from_millis(unix_ms)) > CLOCK_TOLERANCE {
            self.handle_change(now, ClockChange::Moved);
        }
    }

    pub(crate) fn handle_change(&mut self, now: Monotonic, change: ClockChange) {
        let paused = self.last.filter(|_| change == ClockChange::Moved);
        self.due = self.due.min(paused.map_or(now, |(at, _)| at + PAUSE));
    }

    /// Whether a process that started now could recall a later time than `time`, the group's true time. A save is then due at once.
    ///
    /// That happens when the wall clock steps forward, or when the leader's machine was paused with stopped clocks. The answer is false after a
    /// failed save, because entries would otherwise wait for as long as the disk is full.
    pub(crate) fn hurry_if_ahead(
        &mut self,
        now: Monotonic,
        unix_ms: u64,
        group: GroupId,
        time: ShardTime,
    ) -> bool {
        let is_ahead = |readings: &BTreeMap<GroupId, Saved>| {
            readings.get(&group).is_some_and(|saved| {
                let in_boot = saved.passed_in_boot(self.boot, now).unwrap_or_default();
                let passed = in_boot.max(saved.passed_on_wall_clock(unix_ms));
                ShardTime(saved.time_ms).advanced_by(passed) > time.advanced_by(AHEAD_MAX)
            })
        };
        let has_to_save =
            !self.has_failed && (is_ahead(&self.durable) || is_ahead(&self.in_progress));
        if has_to_save && self.operations.is_empty() {
            self.due = now;
        }
        has_to_save
    }

    pub(crate) fn is_due(&self, now: Monotonic) -> bool {
        now >= self.due && self.operations.is_empty()
    }

    /// Begins to save these readings, and the inherited readings of other groups.
    pub(crate) fn save(
        &mut self,
        (now, unix_ms): (Monotonic, u64),
        readings: impl Iterator<Item = (GroupId, ClockReading)>,
    ) {
        (self.last, self.due) = (Some((now, unix_ms)), now + SAVE_EVERY);
        let mut all = self.inherited.clone();
        for (group, ClockReading { term, time, led_until }) in readings {
            let saved = Saved {
                group: group.0,
                term: term.0,
                time_ms: time.0,
                led_until_ms: led_until.0,
                unix_ms,
                boot: self.boot,
                monotonic_ns: now.0,
            };
            all.insert(group, saved);
        }
        if all.is_empty() {
            return;
        }
        self.sequence += 1;
        let readings = all.values().copied().collect();
        let bytes = encode(&Content { sequence: self.sequence, readings });
        self.in_progress = all;
        let (file, is_new) = (self.file(self.next_file), !self.exists[self.next_file]);
        self.operations.extend(is_new.then(|| DiskOperation::Create(file.clone())));
        self.operations.push_back(DiskOperation::WriteAt { file: file.clone(), offset: 0, bytes });
        self.operations.push_back(DiskOperation::SyncData(file));
        if !self.is_name_durable[self.next_file] {
            self.operations.push_back(DiskOperation::SyncDirectory);
        }
    }

    pub(crate) fn has_request(&self) -> bool {
        !self.is_started && !self.operations.is_empty()
    }

    pub(crate) fn poll_disk(&mut self) -> Option<DiskRequest> {
        let operation = self.operations.front().filter(|_| !self.is_started)?.clone();
        self.is_started = true;
        Some(DiskRequest { id: OPERATION, lane: Lane::Background, operation })
    }

    /// Handles the end of an operation. A failed save is repeated in the same file. Returns the error if the last save had not failed.
    pub(crate) fn handle_disk(&mut self, error: Option<DiskError>) -> Option<DiskError> {
        self.is_started = false;
        let operation = self.operations.pop_front();
        if error.is_some() {
            self.operations.clear();
            self.due = self.last.map_or(self.due, |(at, _)| self.due.min(at + RETRY_AFTER));
            let had_failed = std::mem::replace(&mut self.has_failed, true);
            return error.filter(|_| !had_failed);
        }
        self.exists[self.next_file] |= matches!(operation, Some(DiskOperation::Create(_)));
        if self.operations.is_empty() {
            self.is_name_durable[self.next_file] = true;
            (self.next_file, self.has_failed) = (1 - self.next_file, false);
            self.durable = std::mem::take(&mut self.in_progress);
        }
        None
    }

    fn file(&self, number: usize) -> FileName {
        FileName::new(&format!("{PREFIX}{}-{number}.bin", self.worker))
    }
}

fn encode(content: &Content) -> Bytes {
    let body = content.encode_length_delimited_to_vec();
    let mut out = Vec::with_capacity(8 + body.len());
    out.put_u32_le(FORMAT);
    out.put_u32_le(crc32c::crc32c(&body));
    out.put_slice(&body);
    out.into()
}

/// `None` if the file is damaged or of another format. Bytes after the content are left from a longer one.
fn decode(mut bytes: &[u8]) -> Option<Content> {
    let (format, checksum) = (bytes.try_get_u32_le().ok()?, bytes.try_get_u32_le().ok()?);
    let body = bytes;
    let content = Content::decode_length_delimited(&mut bytes).ok()?;
    let is_whole = crc32c::crc32c(&body[..body.len() - bytes.len()]) == checksum;
    (format == FORMAT && is_whole).then_some(content)
}

#[cfg(test)]
mod tests {
    use ringfort_sim_disk::SimDisk;

    use super::*;

    const GROUP: GroupId = GroupId(3);
    const NOON_MS: u64 = 1_800_000_000_000;

    fn at(second: u64) -> Monotonic {
        Monotonic(0) + Duration::from_secs(second)
    }

    fn save(disk: &mut SimDisk, saved: &mut SavedReadings, clocks: (Monotonic, u64), time_ms: u64) {
        assert!(saved.is_due(clocks.0));
        let (time, led_until) = (ShardTime(time_ms), ShardTime(time_ms - 1));
        saved.save(clocks, [(GROUP, ClockReading { term: Term(2), time, led_until })].into_iter());
        while let Some(request) = saved.poll_disk() {
            assert!(saved.handle_disk(disk.execute(&request.operation).err()).is_none());
        }
    }

    /// The shard's time for another worker in a new process.
    fn recalled(disk: &mut SimDisk, boot: u128, clocks: (Monotonic, u64)) -> Option<u64> {
        let mut time = None;
        SavedReadings::open(disk, 1, Some(boot), 8).recall(clocks, |_, reading| {
            time = Some(reading.time.0);
            true
        });
        time
    }

    #[test]
    fn the_wall_clock_measures_the_downtime_only_after_a_reboot() {
        let mut disk = SimDisk::new(1);
        assert_eq!(recalled(&mut disk, 7, (at(0), NOON_MS)), None);
        let mut saved = SavedReadings::open(&mut disk, 0, Some(7), 8);
        save(&mut disk, &mut saved, (at(10), NOON_MS), 5000);
        assert_eq!(recalled(&mut disk, 7, (at(30), NOON_MS + 900_000)), Some(24_500));
        assert_eq!(recalled(&mut disk, 8, (at(1), NOON_MS + 60_000)), Some(64_500));
        assert_eq!(recalled(&mut disk, 8, (at(1), 0)), Some(4500), "the clock was reset");
    }

    #[test]
    fn a_step_of_the_wall_clock_is_saved_and_is_no_downtime() {
        let mut disk = SimDisk::new(1);
        let mut saved = SavedReadings::open(&mut disk, 0, Some(7), 8);
        save(&mut disk, &mut saved, (at(10), NOON_MS), 5000);
        saved.handle_wall_clock(at(11), NOON_MS + 1000);
        assert!(!saved.is_due(at(11)));
        let stepped_ms = NOON_MS + 3_600_000;
        saved.handle_wall_clock(at(12), stepped_ms);
        save(&mut disk, &mut saved, (at(12), stepped_ms), 7000);
        assert_eq!(recalled(&mut disk, 8, (at(1), stepped_ms + 3000)), Some(9500));
    }

    #[test]
    fn a_reading_is_ahead_until_the_jump_of_a_clock_is_saved() {
        let mut disk = SimDisk::new(1);
        let mut saved = SavedReadings::open(&mut disk, 0, Some(7), 8);
        save(&mut disk, &mut saved, (at(10), NOON_MS), 5000);
        let mut is_ahead = |unix_ms, time_ms| {
            saved.hurry_if_ahead(at(12), NOON_MS + unix_ms, GROUP, ShardTime(time_ms))
        };
        assert!(!is_ahead(2000, 7000));
        assert!(!is_ahead(0, 7000), "the wall clock has stepped back");
        assert!(is_ahead(3000, 7000), "the wall clock has stepped forward");
        assert!(is_ahead(1000, 6000), "the leader's clock has stood still");
        save(&mut disk, &mut saved, (at(12), NOON_MS + 3000), 7000);
        assert!(!saved.hurry_if_ahead(at(12), NOON_MS + 3000, GROUP, ShardTime(7000)));

        let mut next = SavedReadings::open(&mut disk, 0, Some(8), 8);
        assert!(next.hurry_if_ahead(at(1), NOON_MS + 9000, GROUP, ShardTime(8000)), "inherited");
    }

    #[test]
    fn a_save_in_progress_can_be_ahead_and_a_failed_save_holds_nothing_back() {
        let mut disk = SimDisk::new(1);
        let mut saved = SavedReadings::open(&mut disk, 0, Some(7), 8);
        save(&mut disk, &mut saved, (at(10), NOON_MS), 5000);
        // The wall clock is five seconds behind while the next save begins.
        let (time, led_until) = (ShardTime(15_000), ShardTime(0));
        let reading = ClockReading { term: Term(2), time, led_until };
        saved.save((at(20), NOON_MS + 5000), [(GROUP, reading)].into_iter());
        assert!(saved.hurry_if_ahead(at(20), NOON_MS + 10_000, GROUP, time));

        let missing = DiskOperation::SyncData(FileName::new("missing"));
        assert!(saved.handle_disk(disk.execute(&missing).err()).is_some());
        assert!(!saved.hurry_if_ahead(at(20), NOON_MS + 10_000, GROUP, time));
        assert!(!saved.is_due(at(20)) && saved.is_due(at(21)));
    }

    #[test]
    fn the_fixture_is_read_and_any_damage_is_noticed() {
        let saved = Saved {
            group: 3,
            term: 2,
            time_ms: 5000,
            led_until_ms: 4999,
            unix_ms: NOON_MS,
            boot: Some(7),
            monotonic_ns: 10_000_000_000,
        };
        let content = Content { sequence: 9, readings: vec![saved] };
        let bytes = include_bytes!("../fixtures/downtime-v1.bin");
        assert_eq!(encode(&content), bytes[..]);
        assert_eq!(decode(&[&bytes[..], b"rest"].concat()), Some(content));
        for byte in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[byte] ^= 1;
            assert_eq!(decode(&damaged), None, "byte {byte}");
        }
    }
}
