//! Reads all shards into files: the items of a few shards at a time, and the changes of those that have begun.
//!
//! Changes and items of a shard are written in the order in which its leader had them, and each sets a state or patches the previous
//! state. So replaying them up to a cut that was taken after the last item gives the state at that cut.
//!
//! A cluster that is rolled back to earlier disks gives out the same positions again. So each read names what the copier has seen of the
//! shard, and the leader checks that. A cut counts only when every shard has confirmed that the cut and the copied data are of one history.

use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ringfort_request::{BackupPage, BackupRead, Change, MirrorRead, Seen, ShardRole};
use ringfort_types::Monotonic;

use crate::calls::{Calls, malformed};
use crate::clock::LabelClock;
use crate::format::{Entry, Manifest, Writer};
use crate::partial::Leaderless;
use crate::throttle::{COPIES_MAX, Throttle};
use crate::{Activity, Error, Event, Observer, Phase, point};

/// The most reads of changes alone at a time.
const FOLLOWS_MAX: usize = 4;
/// The size of a page that has only changes.
const CHANGES_PAGE_BYTES: u64 = 256 << 10;
/// The time between two reads of a shard that has changes, and of one that has none.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// How often the copy of one shard may begin.
const ATTEMPTS_MAX: u32 = 3;
/// The number of the copy of a shard that a partial backup lacks. No entry has this number.
const LEFT_OUT: u32 = u32::MAX;

type Read<'a> = Pin<Box<dyn Future<Output = Result<Answered, Error>> + 'a>>;

/// A read that has succeeded.
struct Answered {
    shard: usize,
    asked: Monotonic,
    /// What the read has asked the leader to check.
    checked: Vec<Seen>,
    page: BackupPage,
}

/// How far one shard is.
#[derive(Clone)]
struct Lane {
    /// The end of the last page. `None`: its copy has not begun.
    seen: Option<Seen>,
    /// The end of a cut that is not yet reached, or not yet known to be in the same history as `seen`.
    cut: Option<Seen>,
    /// `None`: its copy is complete.
    cursor: Option<Bytes>,
    copy: u32,
    /// The shard's time at the last page that reached the end of the history.
    caught_up_ms: u64,
    /// When its changes are read next.
    due: Monotonic,
    is_reading: bool,
}

impl Lane {
    /// A lane whose copy with this number has not begun.
    fn new(copy: u32) -> Self {
        let cursor = (copy != LEFT_OUT).then(Bytes::new);
        Self {
            seen: None,
            cut: None,
            cursor,
            copy,
            caught_up_ms: 0,
            due: Monotonic::default(),
            is_reading: false,
        }
    }
}

pub(crate) struct Copier<'a> {
    pub(crate) calls: Calls<'a>,
    pub(crate) clock: LabelClock<'a>,
    activity: &'a Activity,
    observer: Observer<'a>,
    lanes: Vec<Lane>,
    reads: FuturesUnordered<Read<'a>>,
    /// The shards whose items are being read.
    copying: Vec<usize>,
    /// How long shards record for it without a read.
    keep_ms: u64,
    throttle: Throttle,
    /// Empty unless the backup is partial.
    leaderless: Leaderless,
    /// The ranges whose keys are not stored.
    pub(crate) excluded: Vec<Bytes>,
    /// The last restore point. From then on no shard can be copied again.
    pub(crate) last: Option<Manifest>,
}

impl<'a> Copier<'a> {
    pub(crate) fn new(
        calls: Calls<'a>,
        clock: LabelClock<'a>,
        observer: Observer<'a>,
        activity: &'a Activity,
        shards: u32,
        keep_ms: u64,
        rate: Option<u64>,
    ) -> Self {
        let now = calls.host.now();
        let (lanes, reads) = (vec![Lane::new(0); shards as usize], FuturesUnordered::new());
        Self {
            calls,
            clock,
            activity,
            observer,
            lanes,
            reads,
            copying: Vec::new(),
            keep_ms,
            throttle: Throttle::new(now, rate),
            leaderless: Leaderless::default(),
            excluded: Vec::new(),
            last: None,
        }
    }

    /// Makes the backup partial: from now on these parts of the cluster are not asked, and what was copied of them does not count.
    pub(crate) fn leave_out(&mut self, leaderless: Leaderless) {
        self.cancel_reads();
        for (_, lane) in
            (0..).zip(&mut self.lanes).filter(|(shard, _)| leaderless.shards.contains(shard))
        {
            (self.observer)(Event::Advanced(lane.cursor.is_some().into()));
            *lane = Lane::new(LEFT_OUT);
        }
        self.leaderless = leaderless;
    }

    /// Completes the copy, takes a cut, and writes all changes up to it. A partial backup also leaves out what loses its leader meanwhile.
    pub(crate) async fn reach_cut(&mut self, writer: &mut Writer) -> Result<Manifest, Error> {
        loop {
            match self.try_cut(writer).await {
                Ok(Some(manifest)) => return Ok(manifest),
                Ok(None) => {}
                Err(error @ Error::Cluster(_)) if !self.leaderless.is_empty() => {
                    let mut leaderless = self.leaderless.clone();
                    if !leaderless.survey(&self.calls).await? {
                        return Err(error);
                    }
                    self.leave_out(leaderless);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// `None`: the copy of a shard has begun again, so the cut is too early.
    async fn try_cut(&mut self, writer: &mut Writer) -> Result<Option<Manifest>, Error> {
        self.lanes.iter_mut().for_each(|lane| lane.cut = None);
        self.read_until(writer, |lanes| lanes.iter().all(|lane| lane.cursor.is_none())).await?;
        let before = self.lanes.clone();
        let is_recopied =
            |lanes: &[Lane]| lanes.iter().zip(&before).any(|(now, then)| now.copy != then.copy);
        let manifest = self.take_point(writer).await?;
        let ends = &manifest.cut.shards;
        if ends.len() != self.lanes.len() {
            return Err(malformed());
        }
        if is_recopied(&self.lanes) {
            return Ok(None);
        }
        // Within one history, a cut has everything that was read before the cut was requested.
        let mut parts = before.iter().zip(ends);
        if let Some(shard) =
            parts.position(|(lane, end)| lane.seen.is_some_and(|seen| seen.position > end.position))
        {
            return self.start_over(shard).map(|()| None);
        }
        let now = self.calls.host.now();
        for (lane, end) in self.lanes.iter_mut().zip(ends) {
            if lane.seen.is_some_and(|seen| seen != end.seen()) {
                (lane.cut, lane.due) = (Some(end.seen()), now);
            }
        }
        let is_reached = |lanes: &[Lane]| lanes.iter().all(|lane| lane.cut.is_none());
        self.read_until(writer, |lanes| is_recopied(lanes) || is_reached(lanes)).await?;
        self.activity.advance();
        // A later point never has an earlier label, whatever the clock does.
        let unix_ms = manifest.unix_ms.max(self.last.as_ref().map_or(0, |last| last.unix_ms + 1));
        let copies = before.iter().map(|lane| lane.copy).collect();
        Ok((!is_recopied(&self.lanes)).then_some(Manifest { unix_ms, copies, ..manifest }))
    }

    async fn take_point(&mut self, writer: &mut Writer) -> Result<Manifest, Error> {
        let _wait = self.activity.wait("a cut of all shards");
        let (calls, leaderless, mut clock) =
            (self.calls.clone(), self.leaderless.clone(), self.clock.clone());
        if self.last.is_none() {
            clock.catch_up();
        }
        let taking = async {
            match leaderless.is_empty() {
                true => point::take(&calls, &mut clock).await,
                false => leaderless.take_point(&calls, &mut clock).await,
            }
        };
        let manifest = self.read_during(writer, taking).await?;
        self.clock = clock;
        manifest
    }

    /// Goes on reading until something else is done.
    pub(crate) async fn read_during<T>(
        &mut self,
        writer: &mut Writer,
        other: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let mut other = pin!(other);
        loop {
            tokio::select! {
                biased;
                done = &mut other => return Ok(done),
                answered = self.next_page() => self.store(writer, answered?).await?,
            }
        }
    }

    async fn read_until(
        &mut self,
        writer: &mut Writer,
        is_done: impl Fn(&[Lane]) -> bool,
    ) -> Result<(), Error> {
        while !is_done(&self.lanes) {
            let answered = self.next_page().await?;
            self.store(writer, answered).await?;
        }
        Ok(())
    }

    /// Begins the reads that are due, and waits for one. It can be cancelled.
    async fn next_page(&mut self) -> Result<Answered, Error> {
        loop {
            let now = self.calls.host.now();
            // The shards that have begun come first.
            while self.copying.len() < COPIES_MAX && self.throttle.resumes <= now {
                let idle = self
                    .lanes
                    .iter()
                    .enumerate()
                    .filter(|(_, lane)| !lane.is_reading && lane.cursor.is_some());
                let Some((shard, _)) = idle.min_by_key(|(_, lane)| lane.seen.is_none()) else {
                    break;
                };
                self.copying.push(shard);
                self.begin_read(shard, self.lanes[shard].cursor.clone());
            }
            let mut wake = Some(self.throttle.resumes)
                .filter(|resumes| *resumes > now)
                .unwrap_or(now + IDLE_PAUSE);
            while self.reads.len() - self.copying.len() < FOLLOWS_MAX {
                let idle = self
                    .lanes
                    .iter()
                    .enumerate()
                    .filter(|(_, lane)| !lane.is_reading && lane.seen.is_some());
                let Some((shard, lane)) = idle.min_by_key(|(_, lane)| lane.due) else { break };
                if lane.due > now {
                    wake = wake.min(lane.due);
                    break;
                }
                self.begin_read(shard, None);
            }
            tokio::select! {
                biased;
                Some(read) = self.reads.next() => return read,
                () = self.calls.host.sleep_until(wake) => {}
            }
        }
    }

    fn begin_read(&mut self, shard: usize, cursor: Option<Bytes>) {
        let lane = &mut self.lanes[shard];
        lane.is_reading = true;
        // A cut may want it sooner, before the answer is here.
        let asked = self.calls.host.now();
        lane.due = asked + IDLE_PAUSE;
        let checked = Vec::from_iter(lane.seen.into_iter().chain(lane.cut));
        let read = BackupRead {
            after: lane.seen.map(|seen| seen.position),
            bytes_max: if cursor.is_some() { self.throttle.page_bytes } else { CHANGES_PAGE_BYTES },
            cursor,
            keep_ms: self.keep_ms,
            seen: checked.clone(),
            takes_patches: true,
            ..BackupRead::of_this_version()
        };
        let (calls, number) = (self.calls.clone(), u32::try_from(shard).unwrap_or(u32::MAX));
        let activity = self.activity;
        self.reads.push(Box::pin(async move {
            let _wait = activity.wait(format!("the leader of shard {shard}"));
            Ok(Answered { shard, asked, checked, page: calls.call(number, read).await? })
        }));
    }

    fn cancel_reads(&mut self) {
        self.reads.clear();
        self.copying.clear();
        self.lanes.iter_mut().for_each(|lane| lane.is_reading = false);
    }

    async fn store(&mut self, writer: &mut Writer, answered: Answered) -> Result<(), Error> {
        let Answered { shard, asked, checked, page } = answered;
        if page.contradicts(&checked) {
            return self.start_over(shard);
        }
        let (lane, now) = (&mut self.lanes[shard], self.calls.host.now());
        let has_items = self
            .copying
            .iter()
            .position(|copied| *copied == shard)
            .map(|at| self.copying.remove(at))
            .is_some();
        lane.is_reading = false;
        if page.is_gone {
            return self.copy_again(shard).await;
        }
        lane.seen = Some(page.seen());
        if page.through == page.end {
            lane.caught_up_ms = page.clock_ms;
        }
        // The cut is checked with every page up to its end, because the history could fork between two pages.
        lane.cut.take_if(|cut| {
            *cut == page.seen() || checked.contains(cut) && page.through >= cut.position
        });
        if page.through < page.end || lane.cut.is_some() {
            lane.due = now;
        } else if !page.changes.is_empty() {
            lane.due = lane.due.min(now + BUSY_PAUSE);
        }
        if has_items {
            lane.cursor = page.cursor.as_deref().map(Bytes::copy_from_slice);
            (self.observer)(Event::Advanced(lane.cursor.is_none().into()));
            let bytes = |change: &Change| (change.key.len() + change.value.len()) as u64;
            let bytes: u64 =
                page.changes.iter().filter(|change| change.position == 0).map(bytes).sum();
            if bytes > 0 {
                self.activity.advance();
            }
            // Items follow the changes in a page, so a shard with many changes needs whole pages to get to its items.
            let restraint = if page.through < page.end { 0 } else { page.restraint };
            self.throttle.handle_page(now, asked, bytes, restraint);
        }
        let (shard, copy) = (u32::try_from(shard).unwrap_or(u32::MAX), lane.copy);
        let is_kept = |it: &Change| {
            it.kind().is_of_stream() || !self.excluded.iter().any(|range| it.key.starts_with(range))
        };
        for change in page.changes.into_iter().filter(is_kept) {
            writer.add(&Entry { shard, copy, change, whole_value: None }).await?;
        }
        Ok(())
    }

    async fn copy_again(&mut self, shard: usize) -> Result<(), Error> {
        let lane = &mut self.lanes[shard];
        let gone = format!("shard {shard} no longer keeps the changes that the backup needs");
        if self.last.is_some() || lane.copy + 1 >= ATTEMPTS_MAX {
            let number = u32::try_from(shard).unwrap_or(u32::MAX);
            let mirror = self.calls.call(number, MirrorRead::default()).await?.shard;
            // A rejoin or a resync deletes and writes all keys once, which no history is meant to hold.
            let is_replaced = match mirror.role() {
                ShardRole::Copying => true,
                ShardRole::Mirror => mirror.disowned_ms > lane.caught_up_ms,
                ShardRole::Primary | ShardRole::Fenced => false,
            };
            return Err(Error::Gap(match is_replaced {
                true => format!(
                    "{gone}, because this cluster has deleted its data to make a new copy of its primary. A backup succeeds again when that copy is complete: see `ringfort mirror status`"
                ),
                false => format!(
                    "{gone}: raise history.max_bytes, give a full node more memory or disk, or use a faster target"
                ),
            }));
        }
        (self.observer)(Event::Warning(format!("{gone}, and is copied again")));
        *lane = Lane::new(lane.copy + 1);
        Ok(())
    }

    /// Begins the copies of all shards again, after this shard has shown that the cluster was rolled back.
    fn start_over(&mut self, shard: usize) -> Result<(), Error> {
        let forked = format!(
            "shard {shard} has lost changes that the backup had already read, because the cluster was rolled back to an earlier state"
        );
        let is_copied = |lane: &Lane| lane.copy != LEFT_OUT;
        if self.last.is_some()
            || self.lanes.iter().any(|lane| is_copied(lane) && lane.copy + 1 >= ATTEMPTS_MAX)
        {
            return Err(Error::Gap(forked));
        }
        (self.observer)(Event::Warning(format!("{forked}. All shards are copied again")));
        self.cancel_reads();
        let mut count = 0;
        for lane in self.lanes.iter_mut().filter(|lane| is_copied(lane)) {
            (*lane, count) = (Lane::new(lane.copy + 1), count + 1);
        }
        (self.observer)(Event::Began(Phase::Copy, Some(count)));
        Ok(())
    }
}
