//! Clients that watch keys and channels. They pause, lose their connections in the middle of a batch, and resume at any node.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_check::{Line, Watched, check_watches};
use ringfort_node::{HistoryLimits, WatchId};
use ringfort_request::{ChangeKind, Code, Note, Refusal, Selector, Watch, WatchBatch, WatchFrom};

use super::clock::nanos;
use super::mix::{MILLI, SECOND};
use super::mutants::Mutant;
use super::queue::Event;
use super::report::{Count, Violation};
use super::trims::{Ledger, Positions};
use super::{Run, calls, consumers};

const WATCHERS: usize = 6;
/// How long one waits for its first line.
const FIRST_LINE_TIMEOUT: u64 = 5 * SECOND;
/// A watcher that catches up may exceed its deadline until this time after its last new change.
const AFTER_LAST_CHANGE: u64 = 30 * SECOND;

#[derive(Clone, Copy, Debug)]
struct Connection {
    node: usize,
    boot: u64,
    id: (usize, WatchId),
    /// When it was opened, until its first line.
    opened: Option<u64>,
}

#[derive(Debug)]
struct Watcher {
    watch: Watch,
    connection: Option<Connection>,
    seen: Watched,
    /// It has all that was acknowledged at this time.
    confirmed: u64,
    /// What was trimmed when it last began without a token.
    floors: Positions,
    /// When the shards were last known to record for it, and the longest time without that knowledge since it began.
    attended: u64,
    away_max: u64,
    /// When it last got a token.
    token_received: u64,
}

#[derive(Debug, Default)]
pub(super) struct Watchers {
    pub(super) history: HistoryLimits,
    pub(super) ledger: Ledger,
    active: Vec<Watcher>,
    /// What ended watchers of keys have seen, and those of channels.
    ended: [Vec<Watched>; 2],
}

impl Watcher {
    fn new(is_channel: bool, prefix: String, is_exact: bool, from: WatchFrom) -> Self {
        let watch = Watch {
            selector: Selector {
                has_streams: false,
                is_channel,
                prefix: prefix.clone().into(),
                is_exact,
            },
            from,
            keys_only: false,
        };
        Self {
            watch,
            connection: None,
            seen: Watched { prefix, is_exact, lines: Vec::new() },
            confirmed: 0,
            floors: Positions::new(),
            attended: 0,
            away_max: 0,
            token_received: 0,
        }
    }
}

impl Run {
    /// Makes it frequent that history is trimmed, that queues and pages are full, and that tokens need marks.
    pub(super) fn choose_watch_limits(&mut self) {
        let (random, limits, history) =
            (&mut self.random, &mut self.mix.limits, &mut self.clients.watchers.history);
        let mut perhaps = |usual: u64, least: u64, most: u64| {
            if random.one_in(2) { usual } else { 1 << random.between(least, most) }
        };
        // Lack of room spares more history than such a small memory has.
        history.bytes_max =
            if self.sizes.fills { 16 << 10 } else { perhaps(history.bytes_max, 10, 18) };
        history.age_max = Duration::from_secs(perhaps(history.age_max.as_secs(), 0, 5));
        for (limit, least, most) in [
            (&mut limits.watch_queue_max, 0, 4),
            (&mut limits.watch_page_bytes, 7, 12),
            (&mut limits.token_positions_max, 0, 2),
        ] {
            *limit = usize::try_from(perhaps(*limit as u64, least, most)).expect("it is small");
        }
    }

    pub(super) fn start_watchers(&mut self) {
        for number in 0..WATCHERS {
            let watcher = self.choose_watcher(number);
            self.clients.watchers.active.push(watcher);
            self.queue.push(self.now + self.random.below(SECOND), Event::Watcher(number));
        }
    }

    /// The first one listens to channels. The others watch some beginning of a recent key.
    fn choose_watcher(&mut self, number: usize) -> Watcher {
        if number == 0 {
            return Watcher::new(
                true,
                consumers::CHANNEL.to_owned(),
                self.random.one_in(2),
                WatchFrom::Now,
            );
        }
        let key = self.clients.history.last().map_or("", |event| &event.key);
        let length = if self.random.one_in(2) {
            self.random.index(2).min(key.len())
        } else {
            key.len() - self.random.index(3).min(key.len())
        };
        let from = if self.random.one_in(2) { WatchFrom::State } else { WatchFrom::Now };
        Watcher::new(false, key[..length].to_owned(), length > 0 && length == key.len(), from)
    }

    pub(super) fn wake_watcher(&mut self, number: usize) -> Result<(), Violation> {
        let Some(connection) =
            self.clients.watchers.active.get(number).map(|watcher| watcher.connection)
        else {
            return Ok(());
        };
        let has_lines = match connection {
            None => self.connect_watcher(number).map(|()| false)?,
            Some(connection) => self.read_watch(number, connection)?,
        };
        let is_connected = self.clients.watchers.active[number].connection.is_some();
        let pause = match (self.healed, has_lines, is_connected) {
            (false, true, _) if self.random.one_in(60) => SECOND,
            (false, _, false) if self.random.one_in(20) => 3 * SECOND,
            (_, _, false) => 50 * MILLI,
            (_, true, _) => MILLI,
            _ => 10 * MILLI,
        };
        self.queue
            .push(self.now + self.random.between(pause / 2, 2 * pause), Event::Watcher(number));
        Ok(())
    }

    fn connect_watcher(&mut self, number: usize) -> Result<(), Violation> {
        if !self.healed && self.random.one_in(5) {
            let next = self.choose_watcher(number);
            let ended = std::mem::replace(&mut self.clients.watchers.active[number], next);
            self.clients.watchers.ended[usize::from(ended.watch.selector.is_channel)]
                .push(ended.seen);
        }
        let (node, worker) =
            (self.random.index(self.machines.len()), self.random.index(self.mix.workers.into()));
        let is_member = self.is_member(node);
        let (machine, watcher) =
            (&mut self.machines[node], &mut self.clients.watchers.active[number]);
        let Some(process) = machine.process.as_mut().filter(|_| !machine.paused && is_member)
        else {
            return Ok(());
        };
        match process.open_watch(machine.clock.at(self.now), worker, &watcher.watch) {
            Ok(id) => {
                watcher.connection =
                    Some(Connection { node, boot: machine.boot, id, opened: Some(self.now) });
            }
            Err(refusal) => {
                return Err(Violation {
                    name: "tokens_are_accepted",
                    what: format!("{:?}: {refusal:?}", watcher.watch),
                });
            }
        }
        if !matches!(watcher.watch.from, WatchFrom::Token(_)) {
            watcher.floors = self.clients.watchers.ledger.floors(self.mix.shards);
            (watcher.attended, watcher.away_max) = (self.now, 0);
        }
        let line = if watcher.watch.from == WatchFrom::State { Line::Reset } else { Line::Resumed };
        watcher.seen.lines.push((self.now / 1_000, line));
        self.totals
            .add(Count::WatchesResumed, matches!(watcher.watch.from, WatchFrom::Token(_)).into());
        self.plan_turns(node);
        Ok(())
    }

    /// Returns whether there were lines.
    fn read_watch(
        &mut self,
        number: usize,
        Connection { node, boot, id, opened }: Connection,
    ) -> Result<bool, Violation> {
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.as_mut().filter(|_| machine.boot == boot) else {
            self.clients.watchers.active[number].connection = None;
            return Ok(false);
        };
        if machine.paused {
            return Ok(false);
        }
        let mut batch = process.pull_watch(machine.clock.at(self.now), id);
        let is_resumed =
            matches!(self.clients.watchers.active[number].watch.from, WatchFrom::Token(_));
        if self.options.mutant == Some(Mutant::HistoryDenied) && is_resumed && opened.is_some() {
            batch = Some(WatchBatch::end(Refusal::new(Code::HistoryGone, "a mutant says so")));
        }
        let breaks = !self.healed && self.random.one_in(if batch.is_some() { 40 } else { 400 });
        if let Some(batch) = batch.as_mut().filter(|_| breaks && self.random.one_in(2)) {
            batch.changes.truncate(self.random.index(batch.changes.len() + 1));
            (batch.note, batch.token) = (None, None);
        }
        let is_late =
            batch.is_none() && opened.is_some_and(|opened| self.now > opened + FIRST_LINE_TIMEOUT);
        let ends = breaks
            || is_late
            || batch.as_ref().is_some_and(|batch| matches!(batch.note, Some(Note::End(_))));
        if ends {
            process.close_watch(id);
        }
        let opened = opened.filter(|_| batch.is_none());
        self.clients.watchers.active[number].connection =
            (!ends).then_some(Connection { node, boot, id, opened });
        self.plan_turns(node);
        let Some(batch) = batch else { return Ok(false) };
        if matches!(&batch.note, Some(Note::End(why)) if why.code == Code::HistoryGone) {
            self.totals.add(Count::WatchesGone, 1);
            self.check_gone(number)?;
        }
        self.take_lines(number, batch);
        Ok(true)
    }

    /// Checks that a watcher has really lost its history.
    fn check_gone(&self, number: usize) -> Result<(), Violation> {
        let Watchers { history, ledger, active, .. } = &self.clients.watchers;
        let (watcher, age_max) = (&active[number], nanos(history.age_max));
        let (positions, has_mark) = match &watcher.watch.from {
            WatchFrom::Token(token) => ledger.positions_of(token),
            _ => (watcher.floors.clone(), false),
        };
        let was_away = watcher.away_max.max(self.now - watcher.attended) >= age_max;
        if ledger.has_trimmed_after(&positions)
            || was_away && ledger.has_lapsed_after(&positions)
            || has_mark && self.now - watcher.token_received >= age_max
        {
            return Ok(());
        }
        let floors = ledger.floors(self.mix.shards);
        let what = format!("{:?} is at {positions:?}, and {floors:?} is trimmed", watcher.watch);
        Err(Violation { name: "history_gone_is_true", what })
    }

    fn take_lines(&mut self, number: usize, batch: WatchBatch) {
        self.trace(|| {
            format!(
                "watcher {number} gets {:?}, {:?}, {:?}",
                Vec::from_iter(batch.changes.iter().map(|change| (
                    &change.key,
                    change.version,
                    change.position
                ))),
                batch.note,
                batch.token
            )
        });
        self.totals.add(Count::ChangesWatched, batch.changes.len() as u64);
        let watcher = &mut self.clients.watchers.active[number];
        let mut lines = Vec::from_iter(
            (watcher.watch.from == WatchFrom::Now && batch.token.is_some()).then_some(Line::Begun),
        );
        for change in &batch.changes {
            self.clients.cuts.note_change(change);
            let value = matches!(change.kind(), ChangeKind::Put | ChangeKind::Message)
                .then(|| calls::name_of(&change.value));
            lines.push(Line::Change(
                String::from_utf8_lossy(&change.key).into_owned(),
                change.version,
                value,
            ));
        }
        match batch.note {
            Some(Note::Current) => lines.push(Line::Current),
            Some(Note::Progress(behind_ms)) => {
                // It was measured by clocks that drift, over a read that waits.
                let behind_ms =
                    behind_ms + 2 + (behind_ms + 4_000) * 3 * self.mix.drift / 1_000_000;
                let behind_ms = self.stops.real_time(self.now, behind_ms * MILLI).div_ceil(MILLI);
                lines.push(Line::Progress(behind_ms * 1_000));
                watcher.confirmed = self.now.saturating_sub(behind_ms * MILLI);
                watcher.away_max = watcher.away_max.max(self.now - watcher.attended);
                watcher.attended = watcher.attended.max(watcher.confirmed);
            }
            Some(Note::End(_)) | None => {}
        }
        watcher.seen.lines.extend(lines.into_iter().map(|line| (self.now / 1_000, line)));
        if let Some(token) = batch.token {
            (watcher.watch.from, watcher.token_received) = (WatchFrom::parse(&token), self.now);
        }
    }

    /// Waits until each watcher has all that is acknowledged, and ends them. Returns the deadline, which may have been postponed.
    pub(super) fn finish_watchers(&mut self, deadline: u64) -> Result<u64, Violation> {
        let now = self.now;
        let deadline = self.await_catching_up(now, deadline)?;
        self.run_until(deadline, |run| {
            let behind = run.clients.watchers.active.iter().find(|watcher| watcher.confirmed < now);
            behind.map_or(Ok(()), |watcher| {
                Err(format!(
                    "{:?} at {:?} is behind: {:?}",
                    watcher.watch,
                    watcher.connection,
                    watcher.seen.lines.last()
                ))
            })
        })?;
        for Watcher { watch, connection, seen, .. } in
            std::mem::take(&mut self.clients.watchers.active)
        {
            if let Some(Connection { node, id, .. }) = connection
                .filter(|connection| self.machines[connection.node].boot == connection.boot)
            {
                self.machines[node].process.iter_mut().for_each(|process| process.close_watch(id));
            }
            self.clients.watchers.ended[usize::from(watch.selector.is_channel)].push(seen);
        }
        Ok(deadline)
    }

    /// Waits while a watcher is not confirmed up to `time`, and returns the deadline, which each new change for such a watcher postpones.
    /// Some seeds have pages with one record, so a watcher at another site reads only a dozen records a second.
    fn await_catching_up(&mut self, time: u64, mut deadline: u64) -> Result<u64, Violation> {
        // Only a higher version counts as progress, so a watcher that begins again and again is still reported.
        let mut newest = BTreeMap::new();
        let is_behind = |watcher: &Watcher| watcher.confirmed < time;
        while self.now <= deadline && self.clients.watchers.active.iter().any(is_behind) {
            let all = self.clients.watchers.active.iter().enumerate();
            for (number, watcher) in all.filter(|(_, watcher)| is_behind(watcher)) {
                let Some((_, Line::Change(key, version, _))) = watcher.seen.lines.last() else {
                    continue;
                };
                let known = newest.entry((number, key.clone())).or_insert(0);
                if *version > *known {
                    (*known, deadline) = (*version, deadline.max(self.now + AFTER_LAST_CHANGE));
                }
            }
            self.idle(20 * MILLI)?;
        }
        Ok(deadline)
    }

    pub(super) fn check_watchers(&self) -> Result<(), Violation> {
        let [of_keys, of_channels] = &self.clients.watchers.ended;
        check_watches(&self.clients.history, of_keys, self.sizes.evicts)?;
        // Channels have no state.
        Ok(check_watches(&self.clients.consumers.published, of_channels, true)?)
    }
}
