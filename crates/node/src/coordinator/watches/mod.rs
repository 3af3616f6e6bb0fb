//! The hub: the watches of one worker's clients (`docs/rfd/0027-history-and-watch.md`).
//!
//! ```text
//!   leader of a shard ── feed: one read that waits ──▶ index ─▶ queues of the watchers ── pull ─▶ host
//!                    └── reads of watchers that open, copy the state or are behind ──┘
//! ```
//!
//! - [`feed`]: what the hub reads of one shard.
//! - [`watcher`]: the positions and the queue of one watcher.
//! - [`results`]: what the answers of leaders do to both.
//! - [`token`], [`marks`]: how clients keep positions.
//!
//! # Invariants
//! - A watcher follows a feed only from a position up to which the shard has confirmed that nothing is missing for it.
//! - The read of a feed counts only if its filter covered all present watchers.
//! - The time that a feed has confirmed holds for each watcher that follows it.
//! - A token is never ahead of what the host has pulled.
//! - A watcher resumes only if the histories of its shards have the fingerprint of its token.
//!
//! Leaders keep no state for a hub but its waiting reads. So a failure needs no repair: the read is sent again.

mod feed;
mod held;
mod index;
mod marks;
mod results;
mod token;
mod watcher;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::RecoveryId;
use ringfort_request::{
    Code, Context, Expected, FROM_STATE, Follow, HistoryRead, Note, Principal, Refusal, Request,
    Selector, ShardRequest, StreamPart, StreamRead, Trace, Watch, WatchBatch, WatchFrom,
};
use ringfort_types::{ClusterId, Key, Monotonic, ShardId};

use super::layout::Layout;
use crate::WorkerLimits;
use crate::guard::NodeGuards;
use crate::worker::{WorkerConfig, shards_of_worker};
use feed::Feed;
use held::Held;
use index::Index;
use marks::Marks;
use token::Token;
use watcher::{Host, Phase, Watcher};

const PROGRESS_EVERY: Duration = Duration::from_secs(3);
/// Longer than any history lasts.
const BEHIND_UNKNOWN: Duration = Duration::from_millis(9_999_999_999);
/// A watch ends if the leader of one of its shards has not answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The time for an answer, besides the wait that was asked for.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a read is repeated.
const PAUSE: Duration = Duration::from_millis(50);
/// The interval at which filters are rebuilt, if watchers have left.
const NARROW_EVERY: Duration = Duration::from_secs(60);
/// The most pairs of a watcher and a shard.
const COVERED_MAX: usize = 1 << 21;
/// The most reads of watchers at a time. One that takes changes counts as many.
const READS_MAX: usize = 1024;
const DATA_READ_WEIGHT: usize = 32;
/// With so many bytes of changes in memory, watchers read nothing by themselves, and slow ones lose their queues. With twice as many, the
/// feeds pause.
const HELD_BYTES_MAX: usize = 32 << 20;
const SLOW: Duration = Duration::from_millis(250);
/// The most watchers that one turn wakes. Writes get their turns in between.
const WAKES_MAX: usize = 64;

/// Identifies a watch on its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(u64);

/// The state of a worker's watches, and their counters since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchStats {
    /// Bytes of changes that wait for watchers.
    pub bytes: u64,
    /// Changes that watchers have got.
    pub changes: u64,
    /// The number of reads that watchers made themselves, to copy the state or to catch up.
    pub own_reads: u64,
    /// Watches that have ended because their history was gone.
    pub gone: u64,
}

/// Identifies a request to a shard.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sent {
    Feed {
        shard: usize,
        number: u64,
        weight: usize,
        at: Monotonic,
        expected: Expected<HistoryRead>,
    },
    Own {
        id: WatchId,
        shard: usize,
        weight: usize,
        at: Monotonic,
        expected: Expected<HistoryRead>,
    },
    ReadMark(WatchId, Expected<StreamRead>),
    WriteMark,
}

/// What has to be done, each by the next poll or after a pause.
#[derive(Debug, Default)]
struct Agenda {
    feeds: BTreeSet<usize>,
    /// Feeds that have a backlog. Only a few of them read at a time.
    behind: BTreeSet<usize>,
    readers: BTreeSet<WatchId>,
    /// The readers have their turns in the order of their ids, from this one.
    next_reader: u64,
    /// Watchers whose token names a mark, until that is read.
    marks: BTreeSet<WatchId>,
}

#[derive(Debug)]
pub(crate) struct Hub {
    layout: Layout,
    guards: NodeGuards,
    limits: WorkerLimits,
    /// A hash of the cluster, and one of the cluster and its recovery.
    origin: (u64, u32),
    /// The last number that was assigned to a watcher or to the read of a feed.
    last: u64,
    watchers: BTreeMap<WatchId, Watcher>,
    index: Index<WatchId>,
    /// The feeds, indexed by shard. Empty until the first watch.
    feeds: Vec<Feed>,
    covered: usize,
    agenda: Agenda,
    paused: (Agenda, Monotonic),
    /// The weight of the reads of watchers that are under way.
    reads: usize,
    woken: VecDeque<WatchId>,
    /// The time at which each watcher is due for its next progress note.
    rotation: VecDeque<(Monotonic, WatchId)>,
    /// The time at which the filters of the feeds are rebuilt.
    narrow_due: Option<Monotonic>,
    marks: Marks,
    /// Watchers that get their first token when a mark is written.
    unmarked: BTreeSet<WatchId>,
    held: Held,
    /// [`HELD_BYTES_MAX`], or less on a node with little memory.
    held_max: usize,
    stats: WatchStats,
    now: Monotonic,
}

type Requests = Vec<(Sent, ShardId, Context, Request)>;

fn gone() -> Refusal {
    Refusal::new(
        Code::HistoryGone,
        "changes after this position are no longer kept: continue with the state",
    )
}

impl Hub {
    pub(super) fn new(layout: Layout, config: &WorkerConfig, cluster: ClusterId) -> Self {
        let (watchers, feeds, agenda, paused, woken, rotation, unmarked, held, stats, now) =
            Default::default();
        let origin = (xxhash_rust::xxh3::xxh3_64(cluster.to_string().as_bytes()), 0);
        let (guards, index, marks) = (
            config.guards,
            Index::new(),
            Marks::new(config.history.age_max, config.limits.token_positions_max),
        );
        Self {
            layout,
            guards,
            limits: config.limits,
            origin,
            last: 0,
            watchers,
            index,
            feeds,
            covered: 0,
            agenda,
            paused,
            reads: 0,
            woken,
            rotation,
            narrow_due: None,
            marks,
            unmarked,
            held,
            held_max: HELD_BYTES_MAX.min(config.unapplied_bytes_max / 2),
            stats,
            now,
        }
    }

    pub(crate) fn stats(&self) -> WatchStats {
        WatchStats { bytes: self.held.bytes() as u64, ..self.stats }
    }

    pub(crate) fn open(
        &mut self,
        now: Monotonic,
        recovery: RecoveryId,
        watch: &Watch,
    ) -> Result<WatchId, Refusal> {
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(
            &recovery.random.to_le_bytes(),
            self.origin.0 ^ u64::from(recovery.number),
        );
        (self.origin.1, self.now) = ((hash >> 32) as u32, now);
        let selector =
            Selector { prefix: Bytes::copy_from_slice(&watch.selector.prefix), ..watch.selector };
        let shards = self.shards_of(&selector);
        let token = if let WatchFrom::Token(text) = &watch.from {
            Some(self.check(text, &shards)?)
        } else {
            None
        };
        if self.covered + shards.len() > COVERED_MAX {
            return Err(Refusal::new(
                Code::Overloaded,
                format!(
                    "the watchers of this worker would cover more than {COVERED_MAX} shards in all: use another node"
                ),
            ));
        }
        (self.last, self.covered) = (self.last + 1, self.covered + shards.len());
        let (id, mut watcher) = (
            WatchId(self.last),
            Watcher::new(selector, watch.keys_only, watch.from == WatchFrom::State, shards.clone()),
        );
        self.feeds.resize_with(self.layout.shards as usize, Feed::default);
        for shard in shards {
            let feed = &mut self.feeds[shard];
            feed.watchers += 1;
            if feed.widen(&watcher.selector) {
                feed.read = None;
                self.agenda.feeds.insert(shard);
            }
        }
        match token {
            Some(token) if token.mark > 0 => {
                watcher.marked = Some(Box::new(token));
                self.agenda.marks.insert(id);
            }
            token => {
                let positions = Vec::from_iter(token.iter().flat_map(Token::positions));
                watcher.begin(now, &positions, token.map_or(0, |token| token.fingerprint));
            }
        }
        self.index.insert(&watcher.selector.prefix, id);
        self.watchers.insert(id, watcher);
        self.rotation.push_back((now + PROGRESS_EVERY, id));
        self.attend(id);
        Ok(id)
    }

    fn shards_of(&self, selector: &Selector) -> Range<usize> {
        let key = Key::new(selector.prefix.clone()).ok().filter(|_| selector.is_exact);
        let shards = key.map_or_else(
            || shards_of_worker(0, 1, self.layout.shards, &selector.prefix),
            |key| vec![self.layout.shard_of(&key)],
        );
        let first = shards.first().map_or(0, |first| first.0 as usize);
        first..first + shards.len()
    }

    /// The shard that a token names if it has a single position.
    fn named(shards: &Range<usize>) -> Vec<u32> {
        u32::try_from(shards.start).into_iter().filter(|_| shards.len() == 1).collect()
    }

    fn check(&mut self, text: &str, shards: &Range<usize>) -> Result<Token, Refusal> {
        let token = Token::parse(text)?;
        if token.origin != self.origin.1 {
            self.stats.gone += 1;
            return Err(gone());
        }
        let fits = match token.mark {
            0 => token.shards == Self::named(shards) && token.offsets.len() == shards.len(),
            _ => {
                shards.len() > 1
                    && token.shards.len() == token.offsets.len()
                    && token.shards.iter().all(|shard| *shard < self.layout.shards)
            }
        };
        fits.then_some(token).ok_or_else(|| {
            Refusal::new(Code::InvalidArgument, "the token belongs to a watch of other keys")
        })
    }

    pub(crate) fn close(&mut self, id: WatchId) {
        let Some(watcher) = self.watchers.remove(&id) else { return };
        self.index.remove(&watcher.selector.prefix, id);
        self.unmarked.remove(&id);
        self.agenda.readers.remove(&id);
        self.covered -= watcher.shards.len();
        for feed in &mut self.feeds[watcher.shards] {
            feed.watchers -= 1;
            if feed.watchers == 0 {
                *feed = Feed::default();
            }
        }
        self.narrow_due.get_or_insert(self.now + NARROW_EVERY);
    }

    pub(crate) fn pull(&mut self, now: Monotonic, id: WatchId) -> Option<WatchBatch> {
        let batch = self.next_batch(now, id);
        self.watchers.get_mut(&id)?.host = if batch.is_some() { Host::Sends } else { Host::Waits };
        self.stats.changes += batch.as_ref().map_or(0, |batch| batch.changes.len() as u64);
        self.attend(id);
        batch
    }

    pub(crate) fn positions(&mut self, id: WatchId) -> Vec<u64> {
        let all = self.watchers.get_mut(&id).map(|it| it.positions(&self.feeds, self.guards));
        all.into_iter().flatten().map(|seen| seen.position).collect()
    }

    fn next_batch(&mut self, now: Monotonic, id: WatchId) -> Option<WatchBatch> {
        let watcher = self.watchers.get_mut(&id).filter(|watcher| watcher.has_lines())?;
        if let Some(end) = &watcher.end {
            return Some(WatchBatch::end(end.clone()));
        }
        // Without a copy, the first line has the token from which a client can resume.
        let may_send = watcher.copies || watcher.phase == Phase::Live;
        let mut batch = WatchBatch {
            changes: if may_send { watcher.take_changes() } else { Vec::new() },
            ..WatchBatch::default()
        };
        let is_first = watcher.phase == Phase::Copying(0);
        if is_first || watcher.phase == Phase::Live {
            let positions = watcher.positions(&self.feeds, self.guards);
            batch.token = Token::new(self.origin.1, 0, Self::named(&watcher.shards), &positions)
                .to_text(self.limits.token_positions_max)
                .or_else(|| {
                    let floor = watcher.floor.get_or_insert_with(|| positions.clone());
                    self.marks.token(now, self.origin.1, positions, floor, is_first)
                });
        }
        if is_first && batch.token.is_some() {
            (watcher.phase, watcher.is_progress_due) = (Phase::Live, !watcher.copies);
            batch.note = watcher.copies.then_some(Note::Current);
        } else if is_first {
            self.unmarked.insert(id);
        }
        if watcher.phase != Phase::Live && watcher.copies {
            batch.token = Some(FROM_STATE.to_owned());
        }
        if std::mem::take(&mut watcher.is_progress_due)
            && (may_send || watcher.phase == Phase::Live)
        {
            let behind = watcher
                .confirmed(&self.feeds)
                .filter(|_| watcher.phase == Phase::Live)
                .map_or(BEHIND_UNKNOWN, |confirmed| now.since(confirmed));
            batch.note =
                Some(Note::Progress(u64::try_from(behind.as_millis()).unwrap_or(u64::MAX)));
        }
        (batch.note.is_some() || !batch.changes.is_empty()).then_some(batch)
    }

    /// Notes what a watcher needs after a change of its state.
    fn attend(&mut self, id: WatchId) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if watcher.host == Host::Waits && watcher.has_lines() && !self.unmarked.contains(&id) {
            watcher.host = Host::IsWoken;
            self.woken.push_back(id);
        }
        if watcher.wants_read() {
            self.agenda.readers.insert(id);
        }
    }

    pub(super) fn take_woken(&mut self) -> impl Iterator<Item = WatchId> {
        self.woken.drain(..self.woken.len().min(WAKES_MAX))
    }

    pub(super) fn has_work(&self) -> bool {
        let Agenda { feeds, behind, readers, marks, .. } = &self.agenda;
        !self.woken.is_empty()
            || !behind.is_empty() && self.reads < 2 * READS_MAX
            || !feeds.is_empty()
            || !marks.is_empty()
            || !readers.is_empty() && self.reads < READS_MAX
            || self.marks.has_work()
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic) {
        self.now = now;
        if now.since(self.paused.1) >= PAUSE {
            let (Agenda { feeds, behind, readers, marks, .. }, _) =
                std::mem::replace(&mut self.paused, (Agenda::default(), now));
            self.agenda.feeds.extend(feeds);
            self.agenda.behind.extend(behind);
            self.agenda.marks.extend(marks);
            for id in readers {
                self.watchers.entry(id).and_modify(Watcher::repeat);
                self.unmarked.remove(&id);
                self.attend(id);
            }
            self.shed_slow(now);
        }
        while let Some((_, id)) = self.rotation.pop_front_if(|(due, _)| *due <= now) {
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            let is_silent =
                |feed: &Feed| feed.position.is_some() && now.since(feed.heard) >= SILENCE_MAX;
            if let Some(number) = self.feeds[watcher.shards.clone()].iter().position(is_silent) {
                let detail = format!(
                    "the leader of shard {} has not answered for 10 s",
                    watcher.shards.start + number
                );
                watcher.end.get_or_insert(Refusal::new(Code::Unavailable, detail));
            }
            watcher.is_progress_due = true;
            self.unmarked.remove(&id);
            self.rotation.push_back((now + PROGRESS_EVERY, id));
            self.attend(id);
        }
        if self.narrow_due.take_if(|due| *due <= now).is_some() {
            self.narrow();
        }
    }

    fn shed_slow(&mut self, now: Monotonic) {
        if self.held.bytes() > self.held_max {
            let is_slow = |watcher: &&mut Watcher| {
                watcher.host == Host::Sends && now.since(watcher.queued_since) >= SLOW
            };
            self.watchers
                .values_mut()
                .filter(is_slow)
                .for_each(|watcher| watcher.shed(self.guards));
        }
    }

    /// Builds the filters from the present watchers.
    fn narrow(&mut self) {
        let mut common = Feed::default();
        let (single, all): (Vec<_>, Vec<_>) =
            self.watchers.values().partition(|watcher| watcher.shards.len() == 1);
        all.iter().for_each(|watcher| _ = common.widen(&watcher.selector));
        for (shard, feed) in self.feeds.iter_mut().enumerate().filter(|(_, feed)| feed.watchers > 0)
        {
            // Joined selectors may cover more than before.
            (feed.filter, feed.read, feed.is_widened) = (common.filter.clone(), None, true);
            self.agenda.feeds.insert(shard);
        }
        single
            .iter()
            .for_each(|watcher| _ = self.feeds[watcher.shards.start].widen(&watcher.selector));
    }

    /// A read with a weight does not wait, and neither does one of a feed whose answer is overdue.
    fn read_feed(
        &mut self,
        now: Monotonic,
        shard: usize,
        weight: usize,
    ) -> Option<(Sent, ShardId, Context, Request)> {
        if self.held.bytes() > 2 * self.held_max {
            self.paused.0.behind.insert(shard);
            return None;
        }
        // With many shards, a hub asks each of them less often, and for less.
        let (seconds, bytes_max) = if weight > 0 {
            (0, usize::MAX)
        } else {
            (u64::from(self.layout.shards / 256).clamp(1, 4), self.held_max / self.feeds.len())
        };
        // Wider filters may replace each read before its wait is over.
        let seconds =
            if now.since(self.feeds[shard].heard).as_secs() < seconds { seconds } else { 0 };
        let read =
            self.feeds[shard].next_read(bytes_max.min(4 * self.limits.watch_page_bytes) as u64)?;
        (self.last, self.reads) = (self.last + 1, self.reads + weight);
        self.feeds[shard].read = Some(self.last);
        let sent = |expected| Sent::Feed { shard, number: self.last, weight, at: now, expected };
        Some(follow(now, sent, shard, Duration::from_secs(seconds), read))
    }

    /// Returns the requests to shards.
    pub(super) fn poll(&mut self, now: Monotonic) -> Requests {
        let (mut requests, page_bytes) = (Vec::new(), self.limits.watch_page_bytes as u64);
        if self.watchers.is_empty() {
            self.agenda = Agenda::default();
        }
        while let Some(shard) = self.agenda.feeds.pop_first() {
            requests.extend(self.read_feed(now, shard, 0));
        }
        while self.reads < 2 * READS_MAX
            && let Some(shard) = self.agenda.behind.pop_first()
        {
            requests.extend(self.read_feed(now, shard, DATA_READ_WEIGHT));
        }
        while self.reads < READS_MAX {
            let readers = &mut self.agenda.readers;
            let Some(&id) =
                readers.range(WatchId(self.agenda.next_reader)..).next().or(readers.first())
            else {
                break;
            };
            readers.remove(&id);
            self.agenda.next_reader = id.0 + 1;
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            let weight = if watcher.is_opening() { 1 } else { DATA_READ_WEIGHT };
            if weight > 1 && self.held.bytes() > self.held_max {
                self.paused.0.readers.insert(id);
                continue;
            }
            while let Some((shard, read)) = watcher.next_read(page_bytes) {
                (self.reads, self.stats.own_reads) =
                    (self.reads + weight, self.stats.own_reads + u64::from(weight > 1));
                requests.push(follow(
                    now,
                    |expected| Sent::Own { id, shard, weight, at: now, expected },
                    shard,
                    Duration::ZERO,
                    read,
                ));
            }
        }
        let home = || self.layout.shard_of(&marks::stream());
        while let Some(id) = self.agenda.marks.pop_first() {
            let Some(token) = self.watchers.get(&id).and_then(|watcher| watcher.marked.as_ref())
            else {
                continue;
            };
            let read = StreamRead {
                name: marks::stream().to_bytes(),
                limit: 1,
                part: Some(StreamPart::After(token.mark - 1)),
                generation: 0,
            };
            requests.push(follow(
                now,
                |expected| Sent::ReadMark(id, expected),
                home().0 as usize,
                Duration::ZERO,
                read,
            ));
        }
        requests.extend(
            self.marks
                .poll(now)
                .map(|write| (Sent::WriteMark, home(), context(now, TIMEOUT), write)),
        );
        requests
    }
}

fn context(now: Monotonic, timeout: Duration) -> Context {
    // No user can have this name.
    Context {
        arrived: now,
        deadline: now + timeout,
        principal: Principal(Some("(watches)".into())),
        trace: Trace::default(),
    }
}

fn follow<R: ShardRequest<Addressed = Follow>>(
    now: Monotonic,
    sent: impl FnOnce(Expected<R>) -> Sent,
    shard: usize,
    wait: Duration,
    read: R,
) -> (Sent, ShardId, Context, Request) {
    let shard = ShardId(u32::try_from(shard).unwrap_or(u32::MAX));
    let (follow, expected) = read.to_shard(shard);
    let request = Request::Follow(Box::new(Follow { wait, ..follow }));
    (sent(expected), shard, context(now, wait + TIMEOUT), request)
}
