//! Random commands against a model, with a mirror that follows the notes; the cost of commands on large queues; the stored format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use proptest::prelude::*;
use ringfort_engine::ValueHead;
use ringfort_request::{
    Ack, Change, Claim, Claimed, Consume, ConsumeStep, Extend, GroupInfo, GroupPage, GroupSettings,
    JobState, Matched, MessageIds, Receipt, Release, SettleDead, StreamAnswer, StreamDeleted,
    StreamInfo, Trim,
};

use super::*;

mod conditions;
mod counts;
mod failures;
mod groups;

#[derive(Clone, Default)]
struct Store {
    records: BTreeMap<Bytes, (Bytes, Bytes)>,
    notes: Vec<Change>,
    bytes: u64,
    version: u64,
    reads: usize,
    now: u64,
    is_mirror: bool,
    /// The feature level of the entries, unless it is the newest one.
    level: Option<FeatureLevel>,
    unix_ms: u64,
    delays: Option<DelayCount>,
}

impl Records for Store {
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, MachineError> {
        self.reads += 1;
        Ok(self.records.get(key).map(|(head, _)| head.clone()))
    }

    fn head(&mut self, key: &Bytes) -> Result<Option<(ValueHead, usize)>, MachineError> {
        self.reads += 1;
        Ok(self.records.get(key).map(|(head, body)| (ValueHead::of(head), head.len() + body.len())))
    }

    fn body(&mut self, key: &Bytes, _: usize) -> Result<Bytes, MachineError> {
        Ok(self.records[key].1.clone())
    }

    fn put(&mut self, key: Bytes, head: Bytes, body: Bytes) {
        self.records.insert(key, (head, body));
    }

    fn delete(&mut self, key: Bytes) {
        self.records.remove(&key);
    }

    fn next_version(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    fn note(&mut self, kind: ChangeKind, _: &[u8], head: Head, value: &dyn Fn() -> Bytes) {
        let (version, due_ms) = (head.version.0, head.due.map(|due| due.0));
        self.notes.push(Change {
            kind: kind.into(),
            version,
            due_ms,
            value: value(),
            ..Change::default()
        });
    }

    fn count_added(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    fn count_removed(&mut self, bytes: u64, _: u64) {
        self.bytes -= bytes;
    }
}

impl Store {
    fn with<T>(&mut self, change: impl FnOnce(&mut Queue<'_>) -> Result<T, MachineError>) -> T {
        let level = self.level.unwrap_or(FeatureLevel::NEWEST);
        let (now, is_primary) = (ShardTime(self.now), !self.is_mirror);
        let context = Context { now, level, is_primary, is_serving: is_primary, generation_min: 0 };
        let delays = self.delays.take();
        let counted = Queue::change(self, context, b"s", |queue| {
            queue.lend_count(delays);
            Ok((change(queue)?, queue.return_count()))
        });
        let (result, delays) = counted.unwrap();
        self.delays = delays;
        result
    }

    fn append(&mut self, delay_ms: u64) -> u64 {
        self.with(|queue| queue.append(None, delay_ms, "job".into()))
    }

    fn step(&mut self, group: &'static str, step: impl Into<Option<ConsumeStep>>) -> StreamAnswer {
        let consume = Consume { unix_ms: self.unix_ms, group: group.into(), step: step.into() };
        self.with(|queue| queue.consume(&consume)).unwrap()
    }

    fn found(&mut self, group: &'static str, step: ConsumeStep) -> Vec<bool> {
        Matched::from(self.step(group, step)).found
    }

    fn claim(&mut self, group: &'static str, limit: u32, lease_ms: u64) -> Vec<Receipt> {
        let items =
            Claimed::from(self.step(group, ConsumeStep::Claim(Claim { limit, lease_ms }))).items;
        items.iter().map(|item| Receipt { id: item.id, claim: item.claim }).collect()
    }

    fn release(&mut self, group: &'static str, receipts: Vec<Receipt>, delay_ms: u64) -> Vec<bool> {
        self.found(
            group,
            ConsumeStep::Release(Release {
                error: String::new(),
                is_unstarted: false,
                receipts,
                delay_ms: Some(delay_ms),
            }),
        )
    }

    fn info(&mut self) -> StreamInfo {
        loop {
            let known = self.delays.take();
            let step = self.with(|queue| queue.info_step(known.as_ref()));
            self.delays = step.count;
            if let Some(info) = step.info {
                return info;
            }
        }
    }

    fn dead(&mut self, group: &'static str) -> Vec<u64> {
        self.list(group, JobState::Dead).iter().map(|item| item.id).collect()
    }

    /// Reads a whole listing in small pages.
    fn list(&mut self, group: &'static str, state: JobState) -> Vec<ringfort_request::Message> {
        let (mut all, mut next) = (Vec::new(), Some(ringfort_request::GroupCursor::default()));
        while let Some(cursor) = next {
            let page =
                self.with(|queue| queue.list(state, &GroupPage::new(group.into(), cursor), 7));
            all.extend(page.items);
            next = page.next;
        }
        all
    }

    /// All records and changes, as a fixture has them.
    fn dump(&self) -> String {
        let (mut text, hex) = (String::new(), |bytes: &[u8]| {
            String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")))
        });
        for (key, (head, body)) in &self.records {
            writeln!(text, "record {} {}{}", hex(key), hex(head), hex(body)).unwrap();
        }
        for change in &self.notes {
            writeln!(text, "change {}", hex(&change.encode_to_vec())).unwrap();
        }
        text
    }

    fn stored(&self) -> BTreeSet<u64> {
        self.records.keys().filter_map(|key| Some(layout::parse_message_key(key)?.0)).collect()
    }

    fn follow(&mut self, source: &mut Self) {
        self.now = source.now;
        for change in std::mem::take(&mut source.notes) {
            self.with(|queue| queue.restore(&change, change.due_ms.map(ShardTime)));
        }
    }
}

const RETRY_ALL: SettleDead =
    SettleDead { is_retry: true, after: 0, last: u64::MAX, generation: 0 };
const GROUPS: [&str; 3] = ["a", "b", "c"];

#[derive(Default)]
struct ModelGroup {
    /// The messages that the group has to finish or to miss.
    owed: BTreeSet<u64>,
    start: u64,
    finished: BTreeSet<u64>,
    /// The end of each message's last lease or delay.
    not_before: BTreeMap<u64, u64>,
    receipts: Vec<Receipt>,
}

#[derive(Default)]
struct Model {
    store: Store,
    /// The end of each message's delay.
    ready: BTreeMap<u64, u64>,
    /// The messages that have expired or were trimmed.
    lost: BTreeSet<u64>,
    groups: BTreeMap<&'static str, ModelGroup>,
    removes_finished: bool,
}

impl Model {
    fn add_group(&mut self, name: &'static str, start: u64) {
        let last = self.ready.len() as u64;
        let start = if start == GroupSettings::END { last + 1 } else { start };
        let owed = if start == 0 { self.store.stored() } else { (start..=last).collect() };
        self.groups.entry(name).or_insert(ModelGroup { owed, start, ..ModelGroup::default() });
    }

    fn claim(&mut self, name: &'static str, limit: u32, lease_ms: u64) -> Vec<Receipt> {
        self.add_group(name, 0);
        let (receipts, now) = (self.store.claim(name, limit, lease_ms), self.store.now);
        let group = self.groups.get_mut(name).unwrap();
        for Receipt { id, .. } in &receipts {
            assert!(
                group.owed.contains(id) && !group.finished.contains(id) && !self.lost.contains(id)
            );
            let earlier = group.not_before.insert(*id, now + lease_ms);
            assert!(earlier.unwrap_or(self.ready[id]) <= now, "{id} is delivered early");
        }
        group.receipts.extend(&receipts);
        receipts
    }

    fn finish(&mut self, name: &'static str, id: u64, step: ConsumeStep) {
        if self.store.found(name, step) == [true] {
            assert!(self.groups.get_mut(name).unwrap().finished.insert(id));
        }
    }

    fn act(&mut self, (action, group, x, y): (u8, usize, u64, u64)) {
        let (name, now, last) = (GROUPS[group], self.store.now, self.ready.len() as u64);
        let id = 1 + x % last.max(1);
        let receipts = self.groups.get(name).map_or_default(|group| &group.receipts[..]);
        let receipt = receipts.iter().rev().nth((x % 6) as usize).copied().unwrap_or_default();
        let hold = |is_done: bool, until: u64, groups: &mut BTreeMap<_, ModelGroup>| {
            is_done.then(|| groups.get_mut(name).unwrap().not_before.insert(receipt.id, until))
        };
        match action {
            0..30 => {
                let delay = if x % 3 == 0 { y } else { 0 };
                self.ready.insert(self.store.append(delay), now + delay);
                self.groups
                    .values_mut()
                    .filter(|group| group.start <= last + 1)
                    .for_each(|group| _ = group.owed.insert(last + 1));
            }
            30..45 => _ = self.claim(name, 1 + (x % 7) as u32, y),
            45..58 => {
                self.finish(name, receipt.id, ConsumeStep::Ack(Ack { receipts: vec![receipt] }));
            }
            58..70 => {
                _ = hold(self.store.release(name, vec![receipt], y)[0], now + y, &mut self.groups);
            }
            70..73 => {
                let extend = Extend { has_timed_out: false, receipts: vec![receipt], lease_ms: y };
                hold(
                    self.store.found(name, ConsumeStep::Extend(extend))[0],
                    now + y,
                    &mut self.groups,
                );
            }
            73..76 => {
                _ = self.store.found(name, ConsumeStep::Retry(MessageIds { ids: vec![id] }))[0]
                    .then(|| self.groups.get_mut(name).unwrap().not_before.insert(id, now));
            }
            76..79 => self.finish(name, id, ConsumeStep::Discard(MessageIds { ids: vec![id] })),
            79..83 => {
                self.lost.extend(self.store.stored().get(&id));
                self.store.with(|queue| queue.expire(id));
            }
            83 => {
                let stored = self.store.stored();
                self.lost.extend(
                    stored
                        .iter()
                        .take(stored.len().saturating_sub(usize::try_from(y).unwrap()))
                        .filter(|old| **old < id),
                );
                self.store.step("", ConsumeStep::Trim(Trim { before: id, keep: y }));
            }
            84..88 => {
                let start = [0, GroupSettings::END, id + 1][(y % 3) as usize];
                self.add_group(name, start);
                self.store.step(
                    name,
                    ConsumeStep::Configure(GroupSettings {
                        start,
                        max_deliveries: x % 3,
                        backoff_ms: x % 5,
                        has_jitter: y % 2 == 0,
                    }),
                );
            }
            88..90 => {
                self.removes_finished = x % 4 > 0;
                self.store.step("", ConsumeStep::RemoveFinished(self.removes_finished));
            }
            90 if x % 3 == 0 => {
                self.groups.remove(name);
                assert!(!StreamDeleted::from(self.store.step(name, None)).is_unfinished);
            }
            91..94 => {
                let id = last.saturating_sub(x % 4);
                self.finish(name, id, ConsumeStep::Discard(MessageIds { ids: vec![id] }));
            }
            _ => self.store.now += y,
        }
    }

    /// Checks that each message of a group is in exactly one state, and that only lost and finished messages are removed.
    fn check(&mut self, stored_before: &BTreeSet<u64>) {
        for GroupInfo { name, backlog, delayed, pending, waiting, dead, missed, .. } in
            self.store.info().groups
        {
            let (&name, group) = self.groups.get_key_value(str::from_utf8(&name).unwrap()).unwrap();
            let listed = [JobState::Delayed, JobState::Backlog]
                .map(|it| self.store.list(name, it).len() as u64);
            assert_eq!([delayed, backlog - delayed], listed);
            let counted = backlog + pending + waiting + dead + missed + group.finished.len() as u64;
            assert_eq!(counted, group.owed.len() as u64);
            assert!(
                group.start > 0 || missed <= group.owed.intersection(&self.lost).count() as u64
            );
        }
        for id in
            stored_before.difference(&self.store.stored()).filter(|id| !self.lost.contains(id))
        {
            assert!(
                self.removes_finished && !self.groups.is_empty() && self.is_finished(*id),
                "{id} is gone"
            );
        }
    }

    /// Checks that each stored and unfinished message is in exactly one listing.
    fn check_listings(&mut self, name: &'static str) {
        let (stored, group) = (self.store.stored(), &self.groups[name]);
        let listed = conditions::checked_listings(&mut self.store, name);
        let mut ids =
            Vec::from_iter(listed.iter().map(|item| item.id).filter(|id| stored.contains(id)));
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(&(&group.owed - &group.finished) & &stored));
    }

    fn is_finished(&self, id: u64) -> bool {
        self.groups.values().all(|group| group.finished.contains(&id) || !group.owed.contains(&id))
    }

    /// Finishes everything, checks that nothing was left out, and deletes the stream.
    fn drain(&mut self) {
        for name in Vec::from_iter(self.groups.keys().copied()) {
            self.check_listings(name);
            for _ in 0..8 {
                self.store.now += 10_000_000;
                self.store.step(name, ConsumeStep::SettleDead(RETRY_ALL));
                for receipt in self.claim(name, 1000, 1) {
                    self.finish(
                        name,
                        receipt.id,
                        ConsumeStep::Ack(Ack { receipts: vec![receipt] }),
                    );
                }
            }
        }
        self.check(&BTreeSet::new());
        for group in self.store.info().groups {
            assert_eq!([group.backlog, group.pending, group.waiting, group.dead], [0; 4]);
        }
        let stored = self.store.stored();
        assert!(stored.iter().all(|id| self.is_finished(*id)));
        assert!(stored.is_empty() || !self.removes_finished || self.groups.is_empty());
        assert!(!StreamDeleted::from(self.store.step("", None)).is_unfinished);
        assert_eq!((self.store.records.len(), self.store.bytes), (0, 0));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_message_is_finished_or_missed_also_after_a_promotion(
        actions in prop::collection::vec((0..100_u8, 0..3_usize, 0..1000_u64, 0..30_u64), 0..400),
        promotion in 0..800_usize,
    ) {
        let (mut model, mut mirror) = (Model::default(), Store { is_mirror: true, ..Store::default() });
        model.store.now = 1;
        model.store.step("", ConsumeStep::Create(()));
        for (number, action) in actions.into_iter().enumerate() {
            let stored = model.store.stored();
            model.act(action);
            model.check(&stored);
            mirror.follow(&mut model.store);
            // A mirror has its own timers for messages.
            model.lost.iter().for_each(|id| mirror.with(|queue| queue.expire(*id)));
            assert_eq!(mirror.stored(), model.store.stored());
            if number == promotion {
                model.store = Store { is_mirror: false, version: 1 << 20, notes: Vec::new(), ..mirror.clone() };
                // Leases are not mirrored.
                model.groups.values_mut().for_each(|group| group.not_before.values_mut().for_each(|time| *time = 0));
            }
        }
        model.drain();
        mirror.follow(&mut model.store);
        assert_eq!((mirror.records.len(), mirror.bytes), (0, 0));
    }
}

#[test]
fn a_claim_reads_few_records_behind_many_delayed_waiting_dead_and_expired_messages() {
    let mut store = Store { now: 1, ..Store::default() };
    store.append(0);
    for (max_deliveries, delay_ms) in [(1, 0), (0, 1000)] {
        store.step(
            "g",
            ConsumeStep::Configure(GroupSettings { max_deliveries, ..GroupSettings::default() }),
        );
        for _ in 0..3 {
            (0..1000).for_each(|_| _ = store.append(0));
            let receipts = store.claim("g", 1000, 1);
            store.release("g", receipts, delay_ms);
        }
    }
    let held = store.claim("g", 1000, 1000);
    for _ in 0..3000 {
        store.append(1000);
        let id = store.append(0);
        store.with(|queue| queue.expire(id));
    }
    let (job, reads) = (store.append(0), store.reads);
    assert_eq!((store.claim("g", 10, 1000)[0].id, held.len()), (job, 1));
    assert!(store.reads - reads < 150, "{}", store.reads - reads);
    let GroupInfo { backlog, pending, waiting, dead, missed, .. } = store.info().groups[0];
    assert_eq!([backlog, pending, waiting, dead, missed], [3000, 2, 3000, 3000, 3000]);
}

#[test]
fn a_group_that_starts_at_the_end_is_not_held_up_by_earlier_delayed_messages() {
    let mut store = Store { now: 1, ..Store::default() };
    (0..1500).for_each(|_| _ = store.append(1));
    store.step(
        "g",
        ConsumeStep::Configure(GroupSettings {
            start: GroupSettings::END,
            ..GroupSettings::default()
        }),
    );
    let (plain, delayed) = (store.append(0), store.append(5));
    store.now += 10;
    let claimed =
        Vec::from_iter((0..3).flat_map(|_| store.claim("g", 1, 1000)).map(|receipt| receipt.id));
    assert_eq!(claimed, [plain, delayed]);
}

#[test]
fn an_unstarted_delivery_does_not_count_and_a_trimmed_dead_message_is_missed_at_once() {
    let mut store = Store { now: 1, ..Store::default() };
    store.append(0);
    store.step(
        "g",
        ConsumeStep::Configure(GroupSettings {
            start: 0,
            max_deliveries: 1,
            backoff_ms: 99,
            has_jitter: false,
        }),
    );
    let receipts = store.claim("g", 1, 1);
    store.step(
        "g",
        ConsumeStep::Release(Release {
            receipts,
            delay_ms: None,
            error: String::new(),
            is_unstarted: true,
        }),
    );
    assert_eq!(store.claim("g", 1, 1).len(), 1);
    store.now += 10;
    assert_eq!(store.dead("g"), [1]);
    store.step("", ConsumeStep::Trim(Trim { before: 2, keep: 0 }));
    assert_eq!((store.dead("g").len(), store.info().groups[0].missed), (0, 1));
}

#[test]
fn a_receipt_outlasts_its_lease_until_the_next_delivery() {
    for max_deliveries in [0, 1] {
        let mut store = Store { now: 1, ..Store::default() };
        (0..2).for_each(|_| _ = store.append(0));
        store.step(
            "g",
            ConsumeStep::Configure(GroupSettings {
                start: 0,
                max_deliveries,
                backoff_ms: 99,
                has_jitter: false,
            }),
        );
        let receipts = store.claim("g", 2, 1);
        store.now += 10;
        assert_eq!(store.claim("g", 2, 1), []);
        let extend = Extend { has_timed_out: false, receipts: vec![receipts[1]], lease_ms: 5 };
        assert_eq!(store.found("g", ConsumeStep::Extend(extend)), [true]);
        assert_eq!(store.found("g", ConsumeStep::Ack(Ack { receipts })), [true, true]);
        let group = &store.info().groups[0];
        assert_eq!([group.pending, group.waiting, group.dead], [0; 3]);
    }
}

#[test]
fn failing_messages_and_new_ones_take_turns() {
    let mut store = Store { now: 1, ..Store::default() };
    (0..6).for_each(|_| _ = store.append(0));
    let failing = store.claim("g", 3, 1);
    store.release("g", failing, 0);
    let order = Vec::from_iter((0..6).map(|_| {
        store.now += 1;
        let claimed = store.claim("g", 1, 1000);
        claimed
            .iter()
            .filter(|receipt| receipt.id <= 3)
            .for_each(|receipt| _ = store.release("g", vec![*receipt], 0));
        claimed[0].id
    }));
    assert_eq!(order, [1, 4, 2, 5, 3, 6]);
}

#[test]
fn a_stream_of_an_earlier_level_becomes_a_queue_and_counts_what_had_expired() {
    let mut store = Store { now: 1, level: Some(FeatureLevel::STREAMS), ..Store::default() };
    (0..5).for_each(|_| _ = store.append(0));
    store.claim("g", 1, 1000);
    [2, 4].into_iter().for_each(|id| store.with(|queue| queue.expire(id)));
    let stream = store.with(|queue| Ok(queue.stream.clone()));
    assert_eq!((stream.is_queue, stream.holes, store.info().groups[0].missed), (false, None, 0));
    store.level = None;
    assert_eq!(Vec::from_iter(store.claim("g", 9, 1000).iter().map(|receipt| receipt.id)), [3, 5]);
    let group = &store.info().groups[0];
    assert_eq!((group.backlog, group.pending, group.missed), (0, 3, 2));
}

#[test]
fn the_records_and_changes_of_a_queue_never_change() {
    let mut store =
        Store { now: 100, level: Some(FeatureLevel::QUEUES), unix_ms: 1 << 40, ..Store::default() };
    store.step("", ConsumeStep::Create(()));
    store.step("", ConsumeStep::RemoveFinished(true));
    store.step(
        "g",
        ConsumeStep::Configure(GroupSettings {
            start: 1,
            max_deliveries: 2,
            backoff_ms: 7,
            has_jitter: false,
        }),
    );
    store.with(|queue| queue.append(Some(ShardTime(900)), 0, "job".into()));
    [0, 0, 5, 50, 60, 70, 80, 90].into_iter().for_each(|delay_ms| _ = store.append(delay_ms));
    store.now += 10;
    let receipts = store.claim("g", 9, 1000);
    store.step("g", ConsumeStep::Ack(Ack { receipts: vec![receipts[1]] }));
    store.release("g", vec![receipts[0]], 0);
    store.release("g", vec![receipts[2]], 30);
    let again = store.claim("g", 1, 1000);
    store.release("g", again, 0);
    let text = store.dump();
    assert!(text == include_str!("../../../fixtures/queue-level6.txt"), "\n{text}");
}

#[test]
fn the_preview_of_a_restored_delete_does_not_spin_on_parked_records_that_are_on_disk() {
    for count in [1, 1500] {
        let mut store = Store::default();
        for _ in 0..count {
            let id = store.append(0);
            let receipts = store.claim("g", 1, 1000);
            store.release("g", receipts, 1000);
            let key =
                store.with(|queue| Ok(layout::parked_key(queue.stream.generation, id, b"g", b"s")));
            // A preview reads such a record as absent.
            assert!(store.records.remove(&key).is_some());
        }
        for kind in [ChangeKind::StreamDeleted, ChangeKind::GroupDeleted] {
            let mut mirror = Store { is_mirror: true, reads: 0, ..store.clone() };
            let value = Group::default().state(&"g".into());
            let delete = Change { kind: kind.into(), value, ..Change::default() };
            mirror.with(|queue| queue.restore(&delete, None));
            assert!(mirror.reads < 20 * count, "{} reads for {count} messages", mirror.reads);
        }
    }
}
