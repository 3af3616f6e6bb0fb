//! Reads all streams of a shard in small steps, for metrics and diagnostics.
//!
//! A *pass* lists the streams page by page, and adds up their figures. It reads only the applied state, so it needs no entry and no
//! message, and a quiesced group stays quiesced. Followers make passes too: their streams take space, and a new leader finds its delayed messages counted.
//!
//! Invariants:
//! - A step does a bounded amount of work, and never waits for the disk.
//! - A pass is repeated only if a stream has changed, or if a group has unfinished messages, whose state depends on the time.
//! - The pause after a pass is at least as long as the pass, unless the replica has become the leader.
//! - A leader shows no pass that it made as a follower, whose state may have been old, unless the streams have stayed the same.

use std::time::Duration;

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_request::{MARKS_STREAM, Operation, Selector, StreamInfo};
use ringfort_types::{FeatureLevel, Key, Monotonic, Term};

use super::follow::query_of;
use super::state::AppliedState;
use crate::fetch::{Fetcher, Preview, fetch_list};
use crate::figures::QueueFigures;
use crate::machine::MachineError;
use crate::queue::{Context, InfoStep, OVERHEAD_BYTES, Queue};
use crate::read::{self, ListQuery, Times};

const PAUSE_MIN: Duration = Duration::from_millis(800);
/// The number of streams whose records are fetched together.
const PAGE_STREAMS: usize = 32;
/// A step ends with the stream that reaches this much work.
const STEP_WORK: u64 = 64;
/// So many pending messages take about as long to read as one small record.
const PENDING_PER_WORK: u64 = 64;

/// What a step of the survey has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct SurveyStep {
    /// The cost of the step, in reads of small records.
    pub work: u64,
    /// Whether the next step needs something that the engine is reading from the disk.
    pub waits: bool,
}

/// The result of the latest pass, and the pass that is under way. It describes one [`Machine`](crate::Machine), and is replaced with it.
#[derive(Debug, Default)]
pub(super) struct Survey {
    latest: Option<Box<Pass>>,
    running: Option<Box<Pass>>,
    due: Monotonic,
}

#[derive(Debug, Default)]
struct Pass {
    began: Monotonic,
    /// The value of [`AppliedState::stream_changes`] at the beginning.
    changes: u64,
    /// The term, if the replica led the shard at the beginning, and had applied the entries of earlier leaders.
    led: Option<Term>,
    /// Streams that were listed and not read yet.
    unread: Vec<Bytes>,
    after: Option<Key>,
    is_listed: bool,
    figures: QueueFigures,
    /// What the streams add to the size of the shard.
    stored_bytes: u64,
}

/// In these methods, `led` is the [term in which the replica leads](super::leadership::Leadership::led_term).
impl Survey {
    pub(super) fn is_wanted(
        &self,
        state: &AppliedState,
        led: Option<Term>,
        now: Monotonic,
    ) -> bool {
        let is_due = now >= self.due || led.is_some() && self.trusted_pass(state, led).is_none();
        self.running.is_some() || is_due && !self.is_current(state)
    }

    pub(super) fn figures(
        &self,
        state: &AppliedState,
        led: Option<Term>,
        now: Monotonic,
    ) -> Option<(QueueFigures, Duration)> {
        led?;
        let Some(pass) = self.trusted_pass(state, led) else {
            return self.is_current(state).then(Default::default);
        };
        let age = if self.is_current(state) { Duration::ZERO } else { now.since(pass.began) };
        Some((pass.figures.clone(), age))
    }

    pub(super) fn stream_bytes(&self, state: &AppliedState) -> u64 {
        let size = state.size();
        // This case is exact, also if appends fill the node between two passes. A mirror's size includes its staged changes.
        if size.keys == 0 && state.machine.is_primary() {
            return size.bytes;
        }
        self.latest.as_ref().map_or(0, |pass| pass.stored_bytes.min(size.bytes))
    }

    pub(super) fn step(
        &mut self,
        engine: &mut dyn StorageEngine,
        state: &mut AppliedState,
        led: Option<Term>,
        level: FeatureLevel,
        now: Monotonic,
    ) -> Result<SurveyStep, MachineError> {
        let mut pass = self.running.take().unwrap_or_else(|| {
            Box::new(Pass { began: now, changes: state.stream_changes(), led, ..Pass::default() })
        });
        let mut step = SurveyStep { work: 1, waits: false };
        if pass.unread.is_empty() {
            state.list_streams(engine, now, &mut pass, &mut step)?;
        }
        for name in std::mem::take(&mut pass.unread) {
            if step.work >= STEP_WORK {
                pass.unread.push(name);
            } else if let Some(info) = state.stream_info(engine, now, level, &name, &mut step)? {
                pass.figures.lacks_groups |= !state.machine.is_primary();
                pass.add(&name, info);
            } else {
                pass.unread.push(name);
            }
        }
        pass.figures.shorten();
        if pass.is_listed && pass.unread.is_empty() {
            let due = now + PAUSE_MIN.max(now.since(pass.began));
            *self = Self { latest: Some(pass), running: None, due };
        } else {
            self.running = Some(pass);
        }
        Ok(step)
    }

    /// The latest pass, if a leader may show it.
    fn trusted_pass(&self, state: &AppliedState, led: Option<Term>) -> Option<&Pass> {
        let latest = self.latest.as_deref();
        latest.filter(|pass| pass.led == led || pass.changes == state.stream_changes())
    }

    /// Whether another pass would find the same figures.
    fn is_current(&self, state: &AppliedState) -> bool {
        let Some(pass) = &self.latest else { return state.size().bytes == 0 };
        let total = &pass.figures.total;
        pass.changes == state.stream_changes() && total.backlog + total.pending + total.waiting == 0
    }
}

impl Pass {
    fn add(&mut self, name: &Bytes, info: StreamInfo) {
        // The stream may have been deleted since it was listed.
        if info.stream.generation > 0 {
            let record_bytes = name.len() as u64 + OVERHEAD_BYTES;
            self.stored_bytes += info.stream.bytes + (info.stream.count + 1) * record_bytes;
            self.figures.add_stream(name, info);
        }
    }
}

impl AppliedState {
    /// A number that rises when a stream or the role of the shard changes.
    fn stream_changes(&self) -> u64 {
        self.machine.stream_changes.total + self.machine.intake.mirror.serial
    }

    pub(super) fn queue_context(&self, now: Monotonic, level: FeatureLevel) -> Context {
        Context::of(self.clock.now(now), level, &self.machine.intake.mirror)
    }

    /// Lists the next page of streams, or has it fetched.
    fn list_streams(
        &self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        pass: &mut Pass,
        step: &mut SurveyStep,
    ) -> Result<(), MachineError> {
        let query = ListQuery {
            after: pass.after.clone(),
            limit: PAGE_STREAMS,
            key_bytes_max: 8 << 10,
            ..query_of(Operation::STREAMS, &Selector::default())
        };
        step.waits = !fetch_list(engine, self.group, &query);
        if step.waits {
            return Ok(());
        }
        let (applied, locks) = (self.machine.time(), &self.machine.locks);
        let times = Times { applied, now: self.clock.now(now), locks };
        let page = read::list(engine, self.group, &query, times)?;
        step.work += (page.records / PAGE_STREAMS) as u64;
        let names = page.items.iter().map(|item| Bytes::copy_from_slice(item.key.as_bytes()));
        pass.unread.extend(names.filter(|name| name != MARKS_STREAM));
        (pass.is_listed, pass.after) = (page.behind.is_none(), page.behind);
        Ok(())
    }

    /// The state of a stream and its groups. `None`: a record is being fetched, or the count of delayed messages needs a further step.
    fn stream_info(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        level: FeatureLevel,
        name: &[u8],
        step: &mut SurveyStep,
    ) -> Result<Option<StreamInfo>, MachineError> {
        let (at, known) = (self.queue_context(now, level), self.machine.delay_counts.get(name));
        let mut fetcher = Fetcher::new(engine);
        let mut records = Preview { fetcher: &mut fetcher, group: self.group, may_block: false };
        // No consumer works on a mirror, and its groups would repeat the alerts of the primary.
        let read = Queue::change(&mut records, at, name, |queue| {
            if at.is_primary {
                return queue.info_step(known);
            }
            let info = Some(StreamInfo { stream: queue.state(), groups: Vec::new() });
            Ok(InfoStep { info, count: None, work: 0 })
        });
        let groups = read.iter().flat_map(|read| &read.info).flat_map(|info| &info.groups);
        step.work += 1 + groups.map(|group| 1 + group.pending / PENDING_PER_WORK).sum::<u64>();
        if fetcher.finish(0).is_some() {
            step.waits = true;
            return Ok(None);
        }
        let InfoStep { info, count, work } = read?;
        step.work += work;
        self.machine.delay_counts.set(name, count);
        Ok(info)
    }
}
