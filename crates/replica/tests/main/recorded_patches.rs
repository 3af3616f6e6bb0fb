//! Patches in the history, and the whole values that watchers and old readers get for them.

use std::time::Duration;

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_replica::command::Round;
use ringfort_replica::{Attempt, Attempted, Reply, Ticket};
use ringfort_request::redis::{Effect, Events, Patch, Stored};
use ringfort_request::{
    BackupRead, Change, ChangeKind, CompleteCut, Condition, Follow, HistoryPage, HistoryRead, Load,
    MirrorAction, MirrorPage, Operation, RecordedPatch, RestoreStep, Selector, ShardAnswer,
    ShardCut, ShardRequest, ShardRole, ShardStep,
};
use ringfort_types::{FeatureLevel, Levels, ShardId, Term, Version};

use crate::counting::ColdCache;
use crate::mirror::{role, step};
use crate::replica::{Host, at_levels, fresh};
use crate::support::{Bench, GROUP, delete, key, put};

const KEY: &str = "{redis3}/a";
const LEN: usize = 300_000;
const KEEP: Duration = Duration::from_secs(60);

/// A replica, and each version that its key has had. A deleted key has an empty value.
struct Scene {
    host: Host,
    versions: Vec<(u64, Bytes)>,
}

impl Scene {
    /// The first value is not recorded.
    fn new(mut host: Host, len: usize) -> Self {
        let value = String::from_iter(('a'..='w').cycle().take(len));
        host.write(0, put(KEY, &value));
        host.settle();
        Self { host, versions: vec![(1, value.into())] }
    }

    fn note(&mut self, value: Bytes) {
        self.host.settle();
        self.versions.push((self.host.replica.state().revision().0, value));
    }

    fn last(&self) -> (u64, Bytes) {
        self.versions.last().unwrap().clone()
    }

    fn edit(&mut self, change: impl FnOnce(&mut Vec<u8>)) {
        let (version, value) = self.last();
        let mut new = value.to_vec();
        change(&mut new);
        let (old, new) = (Stored { version: Version(version), due: None, value }, Bytes::from(new));
        let patch = Patch::between(&old, &new).unwrap();
        let effects = vec![Effect::Patch { key: KEY.into(), patch, due: None }];
        let round = Round { term: Term(1), effects, ..Round::default() };
        self.host.replica.enqueue_round(self.host.now, Ticket(0), &round);
        self.note(new);
    }

    fn run(&mut self, operation: Operation, value: Bytes) {
        self.host.write(0, operation);
        self.note(value);
    }

    fn expire(&mut self, seconds: u64) {
        let (ttl, condition) = (Some(Duration::from_secs(seconds)), Condition::Always);
        self.run(Operation::Expire { key: key(KEY), ttl, condition }, self.last().1);
    }

    /// Changes the key in every way.
    fn mix(&mut self, count: usize) {
        for number in 0..count {
            let (byte, first) = (number.to_le_bytes()[0], self.versions[0].1.clone());
            match number % 60 {
                59 => self.run(delete(KEY), Bytes::new()),
                0 | 51 => self.run(put(KEY, str::from_utf8(&first).unwrap()), first),
                7 | 8 => self.expire(1000 + number as u64),
                40 => self.edit(|value| value.insert(100, byte)),
                43 => self.edit(|value| drop(value.drain(30..70))),
                46 => self.edit(|value| value.truncate(value.len() - 50)),
                _ if number % 3 == 0 => self.edit(|value| value.extend([0, byte])),
                _ => self.edit(|value| value[number % 5 * 40] ^= byte | 1),
            }
        }
    }

    fn ask<R: ShardRequest<Addressed = Follow>>(&mut self, read: R) -> R::Answer {
        let (host, (mut follow, expected)) = (&mut self.host, read.to_shard(ShardId(0)));
        let mut attempt = Attempt { asked: host.now, keep: Some(KEEP), ..Attempt::default() };
        let answer = (0..3).find_map(|_| {
            let attempted =
                host.replica.follow(&mut host.engine, host.now, &mut follow.what, &mut attempt);
            host.settle();
            if let Attempted::Answer(answer) = attempted.unwrap() { Some(answer) } else { None }
        });
        expected.answer(Ok(answer.unwrap())).unwrap()
    }

    fn page(&mut self, reader: Reader, after: Option<u64>) -> HistoryPage {
        let bytes_max = 1 << 20;
        if let Reader::Backup { takes_patches } = reader {
            let read = BackupRead {
                after,
                bytes_max,
                keep_ms: 60_000,
                takes_patches,
                ..BackupRead::default()
            };
            let page = self.ask(read);
            let (through, end, is_gone) = (page.through, page.end, page.is_gone);
            return HistoryPage {
                changes: page.changes,
                through,
                end,
                is_gone,
                ..HistoryPage::default()
            };
        }
        let (selectors, is_feed) = (vec![Selector::default()], reader == Reader::Feed);
        self.ask(HistoryRead { selectors, is_feed, after, bytes_max, ..HistoryRead::default() })
    }

    /// The changes of the key after a position. `None`: they are gone.
    fn changes(&mut self, reader: Reader, mut after: u64) -> Option<Vec<Change>> {
        let mut changes = Vec::new();
        loop {
            let page = Some(self.page(reader, Some(after))).filter(|page| !page.is_gone)?;
            changes.extend(page.changes.into_iter().filter(|change| change.key == KEY));
            if page.through == page.end {
                return Some(changes);
            }
            after = page.through;
        }
    }

    /// Checks that a reader gets the last `count` versions, and no patch.
    fn assert_values(&mut self, reader: Reader, after: u64, count: usize) {
        let changes = self.changes(reader, after).unwrap();
        assert!(changes.iter().all(|change| change.kind() != ChangeKind::Patch));
        let found =
            Vec::from_iter(changes.into_iter().map(|change| (change.version, change.value)));
        assert!(found == self.versions[self.versions.len() - count..], "{} changes", found.len());
    }

    /// Trims the history to this size, and returns the last position that is gone.
    fn trim(&mut self, bytes_max: u64) -> u64 {
        let Host { replica, engine, now, .. } = &mut self.host;
        assert!(replica.upkeep().trim_history(engine, *now, bytes_max, KEEP, &mut 0).unwrap());
        self.host.settle();
        self.host.replica.state().history_floor()
    }

    /// The undo records and their index.
    fn undo_records(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut records = Vec::new();
        let mut add = |key: &[u8], value: &[u8]| {
            records.push((key.to_vec(), value.to_vec()));
            ScanControl::Continue
        };
        self.host.engine.scan(GROUP, Range::new(&[0x18], Some(&[0x1a])), &mut add).unwrap();
        records
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Watcher,
    Feed,
    Backup { takes_patches: bool },
}

const MIRROR: Reader = Reader::Backup { takes_patches: true };
const OLD_MIRROR: Reader = Reader::Backup { takes_patches: false };

#[test]
fn small_changes_of_a_large_value_are_small_in_the_history_whoever_reads_it() {
    for reader in [MIRROR, OLD_MIRROR, Reader::Watcher] {
        let mut scene = Scene::new(fresh(), LEN);
        scene.page(reader, None);
        for number in 0..20 {
            scene.edit(|value| value[number * 1000] = 0);
            scene.edit(|value| value.extend(number.to_le_bytes()));
            scene.expire(1000 + number as u64);
        }
        assert!(scene.host.replica.state().history_bytes() < 60 * 500);
        assert_eq!(scene.undo_records().is_empty(), reader == MIRROR);
    }
}

#[test]
fn watchers_and_old_readers_get_each_whole_value_until_its_record_is_trimmed() {
    for (reader, len) in [(Reader::Watcher, 1000), (Reader::Watcher, 20_000), (OLD_MIRROR, 40_000)]
    {
        let mut scene = Scene::new(fresh(), len);
        let start = scene.page(reader, None).through;
        scene.mix(100);
        scene.assert_values(reader, start, 100);

        let floor = scene.trim(scene.host.replica.state().history_bytes() * 3 / 4);
        scene.assert_values(reader, floor, 100 - usize::try_from(floor - start).unwrap());

        // A replay applies many entries in one batch.
        let records = scene.undo_records();
        scene.host = scene.host.restart(Duration::ZERO);
        (0..scene.host.entries.len()).for_each(|_| scene.host.settle());
        assert_eq!(scene.host.replica.state().history_floor(), floor);
        assert!(!records.is_empty() && records == scene.undo_records(), "{len}");
        scene.trim(0);
        assert_eq!(scene.undo_records(), []);
    }
}

#[test]
fn an_earlier_value_holds_no_more_memory_than_its_length() {
    let mut scene = Scene::new(fresh(), 1000);
    let start = scene.page(Reader::Watcher, None).through;
    scene.edit(|value| value[0] = 0);
    scene.edit(|value| value.insert(100, 1));
    scene.edit(|value| value.resize(20_000, 0));
    scene.edit(|value| value.resize(LEN, 0));
    scene.edit(|value| value[990..30_000].fill(1));
    scene.assert_values(Reader::Watcher, start, 5);
    for change in scene.changes(Reader::Watcher, start).unwrap() {
        assert!(change.value.len() + 100 > Vec::from(change.value).capacity());
    }
}

#[test]
fn a_watcher_waits_until_the_whole_chain_and_the_value_at_its_end_are_fetched() {
    let mut scene = Scene::new(fresh(), LEN);
    let after = Some(scene.page(Reader::Watcher, None).through);
    (0..20).for_each(|number| scene.edit(|value| value[number] = 0));
    scene.run(delete(KEY), Bytes::new());
    let records = scene.undo_records();
    let (copy, _) = records.iter().find(|(_, record)| record.len() > LEN).unwrap();

    let selectors = vec![Selector::default()];
    let read = HistoryRead { selectors, after, bytes_max: 1, ..HistoryRead::default() };
    let (Host { replica, engine, now, .. }, (mut follow, _)) =
        (&mut scene.host, read.to_shard(ShardId(0)));
    engine.cold.insert(ColdCache::default()).range_rows = Some(4);
    let mut attempt = Attempt { asked: *now, ..Attempt::default() };
    let is_answered = (0..20).any(|_| {
        engine.cold.as_mut().unwrap().finish_reads();
        replica.follow(engine, *now, &mut follow.what, &mut attempt).unwrap() != Attempted::Later
    });
    let loaded = &engine.cold.as_ref().unwrap().loaded;
    assert!(is_answered && loaded.contains(&(copy.clone(), true)));
    assert_eq!(loaded.iter().filter(|(key, is_value)| key[0] == copy[0] && !is_value).count(), 5);
}

#[test]
fn the_patches_for_a_mirror_yield_each_value() {
    let mut scene = Scene::new(fresh(), 20_000);
    let start = scene.page(MIRROR, None).through;
    scene.mix(100);
    let (mut last, mut patches) = (scene.versions[0].clone(), 0);
    for (change, expected) in scene.changes(MIRROR, start).unwrap().iter().zip(&scene.versions[1..])
    {
        let value = change.patch().map_or(change.value.clone(), |recorded| {
            assert_eq!((recorded.patch.version.0, recorded.old_len), (last.0, last.1.len()));
            patches += 1;
            recorded.patch.apply(&last.1).unwrap()
        });
        last = (change.version, value);
        assert!(last == *expected);
    }
    assert_eq!(patches, 96);
}

#[test]
fn only_a_later_deadline_or_none_postpones() {
    let mut scene = Scene::new(fresh(), LEN);
    let start = scene.page(MIRROR, None).through;
    [100, 50, 50, 70].into_iter().for_each(|seconds| scene.expire(seconds));
    scene.edit(|_| {});
    let changes = scene.changes(MIRROR, start).unwrap();
    let found = Vec::from_iter(changes.iter().map(|change| change.patch().unwrap().postpones));
    assert_eq!(found, [false, false, false, true, true]);
}

#[test]
fn a_value_that_was_not_kept_is_gone_and_never_wrong() {
    let mut scene = Scene::new(fresh(), LEN);
    let start = scene.page(MIRROR, None).through;
    scene.edit(|value| value[0] = 0);
    // No watcher of this feed has the key.
    assert_eq!(scene.changes(Reader::Feed, start), Some(Vec::new()));
    assert_eq!(scene.changes(OLD_MIRROR, start), None);

    // That read has asked for whole values, until its time ends. The other mirror keeps the recording alive.
    let start = scene.page(OLD_MIRROR, None).through;
    scene.edit(|value| value[1] = 0);
    scene.assert_values(OLD_MIRROR, start, 1);
    for _ in 0..4 {
        scene.host.pass(KEEP / 2);
        scene.page(MIRROR, None);
    }
    scene.edit(|value| value[2] = 0);
    assert_eq!(scene.changes(MIRROR, start).unwrap().len(), 2);
    assert_eq!([Reader::Feed, OLD_MIRROR].map(|it| scene.changes(it, start)), [None, None]);
}

#[test]
fn a_history_below_the_feature_level_has_only_whole_values() {
    let mut scene = Scene::new(at_levels(Levels::active(FeatureLevel::FLOOR)), 20_000);
    let start = scene.page(MIRROR, None).through;
    scene.mix(20);
    scene.assert_values(MIRROR, start, 20);
    assert_eq!(scene.undo_records(), []);
}

#[test]
fn the_bytes_of_undo_records_never_change() {
    let mut scene = Scene::new(fresh(), 300);
    scene.page(Reader::Watcher, None);
    (0..2).for_each(|number| scene.edit(|value| value[number] = b'!'));
    let undo_key =
        |version| [&b"\x18\0\x0f\x01\0\0\0\0{redis3}/a\0\0\0\0\0\0\0"[..], &[version]].concat();
    let index_key = |position, version| {
        [&[0x19, 0, 0, 0, 0, 0, 0, 0, position], &undo_key(version)[..]].concat()
    };
    let mut expected = [
        (undo_key(2), b"\x01\x03\xac\x02\0\x01\0\x10!bcdefghijklmnop".to_vec()),
        (undo_key(3), b"\0\x18\x01\0\0\0\0\0\0".to_vec()),
        (index_key(2, 2), Vec::new()),
        (index_key(3, 3), Vec::new()),
    ];
    assert_eq!(scene.undo_records(), expected);
    expected[1].1 = [&[2], &scene.last().1[..]].concat();
    scene.run(delete(KEY), Bytes::new());
    assert_eq!(scene.undo_records(), expected);
}

fn item() -> Change {
    Change { key: KEY.into(), value: vec![1; LEN].into(), version: 5, ..Change::default() }
}

/// A patch of the value with this version and length.
fn patch_of(version: u64, old_len: usize) -> Change {
    let patch = Patch::unchanged(Version(version), old_len);
    let value = RecordedPatch { old_len, postpones: false, patch }.encode();
    Change { kind: ChangeKind::Patch.into(), value, version: 9, ..item() }
}

/// The steps that close all keys, and then load each change by itself.
fn restore(changes: Vec<Change>) -> impl Iterator<Item = Operation> {
    let claim = RestoreStep { plan: Some("plan".into()), ..RestoreStep::default() };
    let loads = (0..).zip(changes).map(|(after, change)| {
        let load = Some(Load { after, through: after + 1, changes: vec![change] });
        RestoreStep { serial: 1, load, ..RestoreStep::default() }
    });
    std::iter::once(claim)
        .chain(loads)
        .map(|step| Operation::OnShard { key: key("0"), step: ShardStep::Restore(step.into()) })
}

fn last_answer(steps: impl Iterator<Item = Operation>) -> ShardAnswer {
    let mut bench = Bench::new();
    let mut replies = Vec::from_iter(steps.map(|step| bench.run(step)));
    let Some(Reply::Shard(answer)) = replies.pop() else { panic!("no answer") };
    *answer
}

#[test]
fn a_mirror_reports_a_patch_that_does_not_fit_unless_a_copy_lacks_the_key() {
    for (own_role, is_recopy, changes, has_diverged) in [
        (ShardRole::Mirror, true, vec![patch_of(5, LEN)], false),
        (ShardRole::Mirror, false, vec![item(), patch_of(5, LEN)], false),
        (ShardRole::Mirror, false, vec![item(), patch_of(6, LEN)], true),
        (ShardRole::Mirror, false, vec![item(), patch_of(5, LEN + 1)], true),
        (ShardRole::Mirror, false, vec![patch_of(5, LEN)], true),
        (ShardRole::Copying, false, vec![patch_of(5, LEN)], false),
        (ShardRole::Copying, false, vec![item(), patch_of(6, LEN)], true),
    ] {
        let page =
            MirrorPage { changes, position: Some(ShardCut::default()), ..MirrorPage::default() };
        let page = MirrorPage { recopy: is_recopy.then(Box::default), ..page };
        let cut = CompleteCut { label: 1, ..CompleteCut::default() };
        let actions = [role(own_role), MirrorAction::Stage(page), MirrorAction::Apply(cut)];
        let answer = last_answer((0..).zip(actions).map(|(serial, it)| step(serial, 1, it)));
        let ShardAnswer::Mirror(answer) = answer else { panic!("{answer:?}") };
        assert_eq!((answer.shard.label, answer.shard.has_diverged), (1, has_diverged));
    }
}

#[test]
fn a_restore_reports_a_patch_that_finds_another_value() {
    for (changes, has_diverged) in [
        (vec![patch_of(5, LEN), item(), patch_of(5, LEN)], false),
        (vec![item(), patch_of(5, LEN + 1), patch_of(5, LEN)], true),
    ] {
        let answer = last_answer(restore(changes));
        let ShardAnswer::Restore(state) = answer else { panic!("{answer:?}") };
        assert_eq!((state.loaded, state.has_diverged), (3, has_diverged));
    }
}

#[test]
fn the_keyspace_events_of_a_restore_do_not_depend_on_the_batches_of_a_replica() {
    let mut scene = Scene::new(fresh(), 1);
    scene.host.replica.set_keyspace_events(Events::parse(b"KEA").unwrap());
    let selectors = vec![Selector { is_channel: true, ..Selector::default() }];
    scene.ask(HistoryRead { selectors, ..HistoryRead::default() });
    let before = scene.host.replica.state().history_bytes();
    let item = Change { value: vec![1; 20_000].into(), ..item() };
    for step in restore(vec![item, patch_of(5, 20_000)]) {
        scene.run(step, Bytes::new());
    }
    let after = scene.host.replica.state().history_bytes();
    assert!(after > before);

    // A replay applies the put and the patch in one batch, so the engine cannot apply the patch.
    let mut host = scene.host.restart(Duration::ZERO);
    (0..host.entries.len()).for_each(|_| host.settle());
    assert_eq!(host.replica.state().history_bytes(), after);
}
