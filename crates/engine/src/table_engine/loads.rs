//! Reads under way: keys and ranges that requests wait for. Several are read in one job, and several
//! jobs at the same time.
//!
//! A job ends at a budget in bytes and hands back the reads that it has not begun. The number of jobs is
//! limited too. So the values on their way to the worker take little memory, however many are asked for.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringfort_types::GroupId;

use super::cache::ContentId;
use super::pieces::Piece;
use crate::heads::ValueHead;
use crate::store::Range;
use crate::tables::{TableError, Tables};

/// Jobs into which the keys of one turn are divided, so that the disk is asked for several at once.
const JOBS_PER_TURN: usize = 8;
/// Jobs at the same time: the most for small values, the least for those that are large beside the cache.
const JOBS: [usize; 2] = [2, 16];
/// A job begins no further read when it has read this many bytes.
const JOB_BYTES: usize = 1 << 20;
/// A read for a head keeps a value of up to this many bytes as a whole, which saves the next get a read.
const SMALL_VALUE_BYTES: usize = 1 << 10;

/// What to read: a value, its head, or the beginning of a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Value(Box<[u8]>),
    Head(Box<[u8]>),
    Range { start: Box<[u8]>, end: Option<Box<[u8]>>, reverse: bool, rows_max: usize },
}

impl Place {
    /// The range, or one that starts at the key.
    pub(super) fn range(&self) -> Range<'_> {
        match self {
            Self::Value(key) | Self::Head(key) => Range::new(key, None),
            Self::Range { start, end, reverse, .. } => {
                Range { start, end: end.as_deref(), reverse: *reverse }
            }
        }
    }
}

/// A read of a store's tables.
pub(crate) struct Load {
    pub(super) group: GroupId,
    pub(super) content: ContentId,
    /// Number of flushes of the content that had ended when the read began. If another one ended
    /// since, the result may be outdated.
    pub(super) flushes: u64,
    pub(super) place: Place,
    pub(super) tables: Arc<dyn Tables>,
    /// The bytes of values that a piece may keep.
    pub(super) values_max: usize,
}

/// What a read has found.
pub(crate) enum Found {
    Absent,
    Value(Bytes),
    Head(ValueHead),
    Piece(Piece),
}

impl Found {
    fn read_bytes(&self) -> usize {
        match self {
            Self::Absent => 0,
            Self::Value(value) => value.len(),
            Self::Head(head) => head.value_len(),
            Self::Piece(piece) => piece.read_bytes,
        }
    }
}

/// The result of a read.
pub(crate) struct Loaded {
    pub(super) group: GroupId,
    pub(super) content: ContentId,
    pub(super) flushes: u64,
    pub(super) place: Place,
    pub(super) found: Result<Found, TableError>,
}

/// The result of a job.
pub(crate) struct LoadJob {
    loaded: Vec<Loaded>,
    not_begun: Vec<Load>,
    /// Bytes of its largest read.
    largest: usize,
}

impl LoadJob {
    /// Reads until the budget is spent.
    pub(super) fn run(loads: Vec<Load>) -> Self {
        let (mut loads, mut loaded) = (loads.into_iter(), Vec::new());
        let (mut bytes, mut largest) = (0, 0);
        while bytes < JOB_BYTES
            && let Some(load) = loads.next()
        {
            let next = load.run();
            let read = next.found.as_ref().map_or(0, Found::read_bytes);
            (bytes, largest) = (bytes + read, largest.max(read));
            loaded.push(next);
        }
        Self { loaded, not_begun: loads.collect(), largest }
    }
}

impl Load {
    fn run(self) -> Loaded {
        let Self { group, content, flushes, place, tables, values_max } = self;
        let found = match &place {
            Place::Value(key) | Place::Head(key) => tables.get(key).map(|value| match value {
                None => Found::Absent,
                Some(value)
                    if matches!(place, Place::Head(_)) && value.len() > SMALL_VALUE_BYTES =>
                {
                    Found::Head(ValueHead::of(&value))
                }
                Some(value) => Found::Value(value),
            }),
            Place::Range { rows_max, .. } => {
                Piece::read(&*tables, place.range(), *rows_max, values_max).map(Found::Piece)
            }
        };
        Loaded { group, content, flushes, place, found }
    }
}

/// All reads of an engine.
#[derive(Default)]
pub(super) struct Loads {
    wanted: VecDeque<Load>,
    begun: u64,
    /// Reads for each of the next jobs.
    per_job: usize,
    /// Jobs that have not ended.
    jobs: usize,
    /// Bytes of the largest read of the last job.
    largest: usize,
    under_way: BTreeSet<(ContentId, Place)>,
    /// Number of reads that have ended.
    ended: u64,
    /// Groups with finished reads that were not reported yet.
    finished: BTreeSet<GroupId>,
}

impl Loads {
    /// Starts a read, unless it is under way.
    pub(super) fn begin(&mut self, load: Load) {
        if self.under_way.insert((load.content, load.place.clone())) {
            self.wanted.push_back(load);
            self.begun += 1;
        }
    }

    /// Number of reads since the start.
    pub(super) fn begun(&self) -> u64 {
        self.begun
    }

    /// Number of reads that have ended.
    pub(super) fn ended(&self) -> u64 {
        self.ended
    }

    /// The next reads for one job. The jobs together should hold at most `bytes_max` bytes.
    pub(super) fn next(&mut self, bytes_max: usize) -> Option<Vec<Load>> {
        let jobs_max = (bytes_max / self.largest.max(1)).clamp(JOBS[0], JOBS[1]);
        if self.wanted.is_empty() || self.jobs >= jobs_max {
            self.per_job = 0;
            return None;
        }
        if self.per_job == 0 {
            self.per_job = self.wanted.len().div_ceil(JOBS_PER_TURN);
        }
        self.jobs += 1;
        Some(self.wanted.drain(..self.per_job.min(self.wanted.len())).collect())
    }

    /// Handles the end of a job, and returns its reads. The others queue again behind those of other
    /// requests, which therefore do not wait for a whole batch of large values.
    pub(super) fn finish_job(&mut self, job: LoadJob) -> Vec<Loaded> {
        self.jobs -= 1;
        self.largest = job.largest;
        self.wanted.extend(job.not_begun);
        job.loaded
    }

    /// Handles the end of a read.
    pub(super) fn finish(&mut self, loaded: &Loaded) {
        self.under_way.remove(&(loaded.content, loaded.place.clone()));
        self.ended += 1;
        self.finished.insert(loaded.group);
    }

    /// Reports a group although none of its keys was read.
    pub(super) fn report(&mut self, group: GroupId) {
        self.finished.insert(group);
    }

    /// The next group with a finished read.
    pub(super) fn poll_finished(&mut self) -> Option<GroupId> {
        self.finished.pop_first()
    }
}
