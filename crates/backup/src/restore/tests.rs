//! Restores of points with deadlines, into a model of a cluster whose clocks a test sets.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::quota::Quota;
use ringfort_request::{
    BackupCall, BackupStep, Change, ChangeKind, ClockReadings, Cut, Description, NodeCapacity,
    QuotaUsage, RecordedPatch, RestoreClaim, RestoreState, RestoreStep, ShardCut, ShardFigures,
};
use ringfort_types::{Monotonic, Version};

use super::{HeldDeadlines, Restore, Restored, prepare};
use crate::format::{Entry, Manifest, Start, Writer, salt_with};
use crate::{
    CallError, Choice, Cluster, Error, Host, MemoryStore, Reply, Sleep, Target, Uncertainty,
    repository,
};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
/// The true time of each point.
const TAKEN: u64 = 500_000 * HOUR;
/// The shard's clock at the cut. The last time stamp is a minute older.
const CLOCK: u64 = 9 * HOUR;
const POSITION: u64 = 10;

/// An empty cluster of one shard, and the machine that restores.
#[derive(Default)]
struct Model {
    age_ms: Cell<u64>,
    /// The part of the age that the monotonic clock has missed.
    suspended_ms: Cell<u64>,
    /// How far the clock of the machine is ahead.
    ahead_ms: Cell<i64>,
    /// The next load takes this long, and is refused with this status.
    refusal: Cell<Option<(u64, u16)>>,
    quotas: Vec<QuotaUsage>,
    /// So many descriptions still report the quotas as empty and uncounted. Each of them takes a minute.
    uncounted: Cell<u32>,
    nodes: Vec<NodeCapacity>,
    /// The cluster has level 8 instead of level 7.
    is_upgraded: bool,
    state: RefCell<RestoreState>,
    /// The last change of each name: its kind, and its time to live in minutes.
    changes: RefCell<BTreeMap<Bytes, (ChangeKind, Option<u64>)>>,
}

impl Model {
    fn after(age_ms: u64) -> Self {
        Self { age_ms: age_ms.into(), ..Self::default() }
    }

    fn upgraded() -> Self {
        Self { is_upgraded: true, ..Self::after(HOUR) }
    }

    fn answer(&self, step: BackupStep) -> Result<Vec<u8>, u16> {
        let mut state = self.state.borrow_mut();
        match step {
            BackupStep::Describe(_) => {
                let mut quotas = self.quotas.clone();
                if self.uncounted.replace(self.uncounted.get().saturating_sub(1)) > 0 {
                    self.age_ms.update(|age_ms| age_ms + MINUTE);
                    for usage in &mut quotas {
                        (usage.used_bytes, usage.is_estimate) = (0, true);
                    }
                }
                let description = Description {
                    shards: 1,
                    feature_level: 7 + u32::from(self.is_upgraded),
                    clocks: Some(clocks(TAKEN + self.age_ms.get())),
                    value_bytes_max: 1 << 20,
                    request_bytes_max: 1 << 20,
                    quotas,
                    nodes: self.nodes.clone(),
                    ..Description::default()
                };
                return Ok(description.encode_to_vec());
            }
            BackupStep::Inspect(_) => {}
            BackupStep::Restore(step) => match RestoreStep::decode(step).unwrap() {
                RestoreStep { load: Some(load), .. } => {
                    if let Some((ms, status)) = self.refusal.take() {
                        self.age_ms.update(|age_ms| age_ms + ms);
                        return Err(status);
                    }
                    state.loaded = load.through;
                    load.changes.iter().for_each(|change| self.apply(change));
                }
                RestoreStep { prefix, plan, .. } => {
                    state.serial += 1;
                    state.claim = plan.map(|plan| RestoreClaim { prefix, plan });
                }
            },
            _ => return Ok(Vec::new()),
        }
        Ok(state.encode_to_vec())
    }

    /// A patch needs a value.
    fn apply(&self, change: &Change) {
        let (mut changes, kind) = (self.changes.borrow_mut(), change.kind());
        let has_value = changes.get(&change.key).is_some_and(|it| it.0 != ChangeKind::Delete);
        if kind != ChangeKind::Patch || has_value && change.patch().is_some() {
            changes.insert(change.key.clone(), (kind, change.ttl_ms.map(|ms| ms.div_ceil(MINUTE))));
        }
    }

    fn options<'a>(&'a self, source: &'a Target) -> Restore<'a> {
        Restore {
            host: self,
            source,
            spool: None,
            choice: Choice::default(),
            keys: &[],
            prefix: Bytes::new(),
            into: None,
            replaces: false,
            with_users: false,
            with_expired: false,
            resumes: false,
            rate: None,
            retry_timeout: Duration::from_secs(3600),
            observer: &|_| {},
        }
    }

    fn of(&self, name: &str) -> (ChangeKind, Option<u64>) {
        self.changes.borrow()[name.as_bytes()]
    }
}

impl Cluster for Model {
    fn call(&self, body: Bytes) -> Reply<'_> {
        let answer = self.answer(BackupCall::decode(body).unwrap().step.unwrap());
        let refused = |status| CallError { status: Some(status), message: "refused".into() };
        Box::pin(std::future::ready(answer.map(Bytes::from).map_err(refused)))
    }
}

impl Host for Model {
    fn now(&self) -> Monotonic {
        Monotonic((self.age_ms.get() - self.suspended_ms.get()) * 1_000_000)
    }

    fn sleep_until(&self, _: Monotonic) -> Sleep<'_> {
        Box::pin(std::future::ready(()))
    }

    fn unix_ms(&self) -> u64 {
        (TAKEN + self.age_ms.get()).saturating_add_signed(self.ahead_ms.get())
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        bytes.fill(1);
        Ok(())
    }
}

fn clocks(unix_ms: u64) -> ClockReadings {
    let (agreed_ms, earliest_ms, latest_ms) = (unix_ms, unix_ms, unix_ms);
    ClockReadings { agreed_ms, earliest_ms, latest_ms, is_mirror: false }
}

/// An entry with so many minutes left at the cut.
fn entry(kind: ChangeKind, name: &str, position: u64, minutes: Option<u64>) -> Entry {
    let (key, due_ms) = (name.to_owned().into(), minutes.map(|it| CLOCK + it * MINUTE));
    let change = Change { kind: kind.into(), key, position, due_ms, ..Change::default() };
    Entry { change, ..Entry::default() }
}

fn put(name: &str, minutes: u64) -> Entry {
    entry(ChangeKind::Put, name, 0, Some(minutes))
}

async fn backup(entries: &[Entry]) -> Target {
    backup_with(entries, Uncertainty::default(), |_| {}).await
}

async fn backup_with(
    entries: &[Entry],
    uncertainty: Uncertainty,
    change: impl FnOnce(&mut Manifest),
) -> Target {
    let (store, name) =
        (MemoryStore::default(), repository::new_name(0, "aaaaaaaa", false, [0; 4]));
    let path = repository::path_of(&name, 0);
    let sink = Target::in_memory(&store).create(&path, true).await.unwrap();
    let start = Start { shards: 1, name, ..Start::default() };
    let mut writer = Writer::new(sink, None, &start, salt_with(uncertainty, [0; 24])).unwrap();
    for entry in entries {
        writer.add(entry).await.unwrap();
    }
    let figures = ShardFigures { clock_ms: CLOCK, ..ShardFigures::default() };
    let shard =
        ShardCut { position: POSITION, time_ms: CLOCK - MINUTE, figures, ..ShardCut::default() };
    let cut = Cut { shards: vec![shard], ..Cut::default() };
    let mut manifest = Manifest { unix_ms: TAKEN, cut, copies: vec![0], ..Manifest::default() };
    change(&mut manifest);
    writer.finish(&manifest).await.unwrap();
    Target::file_in_memory(&store, &path)
}

async fn restore(options: Restore<'_>) -> Result<Restored, Error> {
    prepare(options).await?.run().await
}

#[tokio::test]
async fn the_age_counts_for_keys_messages_and_delays_unless_expired_keys_are_wanted() {
    use ChangeKind::{Appended, Delete, Parked, Put, Stream};
    let kinds = [Put, Put, Appended, Appended, Parked, Parked];
    let entries = (0..).zip(kinds).map(|(n, kind): (u64, _)| {
        entry(kind, &n.to_string(), 0, Some(if n.is_multiple_of(2) { 60 } else { 90 }))
    });
    let source = backup(&Vec::from_iter(entries)).await;
    for (with_expired, kinds, minutes) in [
        (false, [Delete, Put, Stream, Appended, Parked, Parked], [0, 30, 0, 30, 0, 30]),
        (true, kinds, [61, 91, 60, 90, 60, 90]),
    ] {
        let model = Model::after(HOUR);
        let restored = restore(Restore { with_expired, ..model.options(&source) }).await.unwrap();
        let expected = kinds.into_iter().zip(minutes.map(|it| (it > 0).then_some(it)));
        assert_eq!(Vec::from_iter(model.changes.take().into_values()), Vec::from_iter(expected));
        assert_eq!((restored.expired.keys, restored.expired.messages), (1, 1));
    }
}

#[tokio::test]
async fn only_the_last_state_at_the_point_counts_as_expired() {
    use ChangeKind::{Delete, Put};
    let mut gone = put("gone at the point", 0);
    gone.change.due_ms = Some(CLOCK - MINUTE);
    let entries = [
        put("renewed", 1),
        entry(Put, "renewed", 1, Some(600)),
        put("kept", 1),
        entry(Put, "kept", 2, None),
        put("deleted", 1),
        entry(Delete, "deleted", 3, None),
        put("twice", 1),
        entry(Put, "twice", 4, Some(2)),
        put("renewed too late", 1),
        entry(Put, "renewed too late", POSITION + 1, Some(600)),
        Entry { copy: 1, ..put("of another copy", 1) },
        gone,
    ];
    let (source, model) = (backup(&entries).await, Model::after(HOUR));
    let expired = prepare(model.options(&source)).await.unwrap().expired();
    assert_eq!((expired.keys, expired.is_estimate), (2, false));
}

#[tokio::test]
async fn a_count_from_a_sample_says_that_it_is_an_estimate() {
    let entries = (0..30_000_u64).map(|n| put(&n.to_string(), 30 + 60 * (n % 2)));
    let (source, model) = (backup(&Vec::from_iter(entries)).await, Model::after(HOUR));
    let expired = prepare(model.options(&source)).await.unwrap().expired();
    assert!(expired.is_estimate && expired.keys.abs_diff(15_000) < 1500, "{expired:?}");
}

#[tokio::test]
async fn clocks_that_differ_by_over_a_minute_refuse_a_restore_without_expired_keys() {
    let source = backup(&[put("key", 90)]).await;
    for (ahead_ms, with_expired, expected) in [
        (61_000, false, Err("61s ahead of")),
        (-61_000, false, Err("61s behind")),
        (60_000, false, Ok(30)),
        (-60_000, false, Ok(31)),
        (86_400_000, true, Ok(91)),
    ] {
        let model = Model { ahead_ms: Cell::new(ahead_ms), ..Model::after(HOUR) };
        match (restore(Restore { with_expired, ..model.options(&source) }).await, expected) {
            (Ok(_), Ok(minutes)) => assert_eq!(model.of("key").1, Some(minutes)),
            (Err(error), Err(words)) => {
                assert!(error.to_string().contains(words), "{error}");
                assert_eq!(model.state.borrow().serial, 0);
            }
            other => panic!("{ahead_ms}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn no_wrong_clock_of_a_backup_makes_a_key_expire_early() {
    let (early, late) = (TAKEN - 5 * HOUR, TAKEN + 5 * HOUR);
    // The true time left is 30 minutes. Backups of version 0.4.0 lack the time of the cluster.
    for (label_ms, taken_ms, cluster_ms, (earlier_ms, later_ms), minutes) in [
        (early, None, None, (0, 5 * HOUR), 30),
        (early, None, Some(TAKEN), (0, 0), 30),
        (TAKEN, None, Some(early), (5 * HOUR, 0), 30),
        (TAKEN, None, Some(late), (0, 5 * HOUR), 30),
        (late, None, Some(TAKEN), (5 * HOUR, 0), 30),
        (late, None, None, (0, 0), 90),
        (TAKEN + 10 * MINUTE, None, Some(TAKEN), (10 * MINUTE, 0), 40),
        (early, Some(TAKEN), None, (0, 0), 30),
    ] {
        let date = |manifest: &mut Manifest| {
            (manifest.unix_ms, manifest.taken_unix_ms) = (label_ms, taken_ms);
            manifest.cut.clocks = cluster_ms.map(clocks);
        };
        let uncertainty = Uncertainty { earlier_ms, later_ms };
        let source = backup_with(&[put("key", 90)], uncertainty, date).await;
        let model = Model::after(HOUR);
        restore(model.options(&source)).await.unwrap();
        assert_eq!(model.of("key").1, Some(minutes), "{label_ms} {cluster_ms:?}");
    }
}

#[tokio::test]
async fn the_time_of_the_question_and_of_retries_counts_but_a_step_of_the_clock_does_not() {
    let source = backup(&[put("key", 90)]).await;
    for (suspended_ms, ahead_ms) in [(0, 0), (HOUR, 0), (0, 86_400_000), (0, -86_400_000)] {
        let model = Model::default();
        let prepared = prepare(model.options(&source)).await.unwrap();
        model.age_ms.set(HOUR);
        model.suspended_ms.set(suspended_ms);
        model.ahead_ms.set(ahead_ms);
        model.refusal.set(Some((10 * MINUTE, 503)));
        prepared.run().await.unwrap();
        assert_eq!(model.of("key").1, Some(20), "{suspended_ms} {ahead_ms}");
    }
}

#[tokio::test]
async fn a_resumed_restore_keeps_its_option_and_counts_the_interruption() {
    let source = backup(&[put("key", 90)]).await;
    for (with_expired, minutes) in [(false, 30), (true, 91)] {
        let model = Model { refusal: Some((HOUR, 400)).into(), ..Model::default() };
        let first = restore(Restore { with_expired, ..model.options(&source) }).await;
        assert!(matches!(first, Err(Error::Interrupted(_))), "{first:?}");
        let resumed = Restore { resumes: true, ..model.options(&source) };
        let repeated = prepare(Restore { with_expired: true, ..resumed.clone() }).await;
        assert_eq!(repeated.is_ok(), with_expired);
        restore(resumed).await.unwrap();
        assert_eq!(model.of("key").1, Some(minutes));
    }
}

#[tokio::test]
async fn expired_keys_need_no_room_in_a_quota() {
    let source = backup(&[put("shop/a", 30), put("shop/b", 90)]).await;
    let limit_bytes = Some(ringfort_request::quota::plain_usage("shop/a".len(), 0));
    let quota = Quota { prefix: "shop/".into(), limit_bytes, ..Quota::default() };
    let model =
        Model { quotas: vec![QuotaUsage { quota, ..QuotaUsage::default() }], ..Model::after(HOUR) };
    let all = restore(Restore { with_expired: true, ..model.options(&source) }).await;
    assert!(all.unwrap_err().to_string().contains("does not fit"));
    restore(model.options(&source)).await.unwrap();
}

#[tokio::test]
async fn a_restore_waits_for_the_count_of_a_quota_that_could_refuse_it() {
    let source = backup(&[put("shop/new/a", 9000)]).await;
    let attempt = async |used_bytes, is_cache, uncounted: u32| {
        let quota =
            Quota { prefix: "shop/".into(), limit_bytes: Some(1000), is_cache, ..Quota::default() };
        let quotas = vec![QuotaUsage { quota, used_bytes, is_estimate: false }];
        let model = Model { quotas, uncounted: uncounted.into(), ..Model::after(HOUR) };
        let result =
            restore(Restore { prefix: "shop/new/".into(), ..model.options(&source) }).await;
        assert_eq!(model.changes.borrow().is_empty(), result.is_err());
        result.err().map(|error| error.to_string())
    };
    assert_eq!([attempt(0, false, 9).await, attempt(990, true, 999).await], [None, None]);
    assert!(attempt(990, false, 9).await.unwrap().contains("does not fit"));
    assert!(attempt(0, false, 999).await.unwrap().contains("is not known yet"));
}

const LEN: usize = 5000;

/// An item that had one minute left at the cut.
fn large(name: &str) -> Entry {
    let mut entry = put(name, 1);
    entry.change.value = vec![0; LEN].into();
    entry
}

fn patch(name: &str, position: u64, minutes: Option<u64>, postpones: bool) -> Entry {
    let patch = ringfort_request::redis::Patch::unchanged(Version(1), LEN);
    let mut entry = entry(ChangeKind::Patch, name, position, minutes);
    entry.change.value = RecordedPatch { old_len: LEN, postpones, patch }.encode();
    entry
}

#[tokio::test]
async fn more_postponed_deadlines_than_fit_into_memory_are_set_in_several_passes() {
    let names = Vec::from_iter((0..50).map(|number| format!("{}", number * 37 % 50)));
    let renew = |minutes| names.iter().map(move |name| patch(name, 1, Some(minutes), true));
    let entries = names.iter().map(|name| large(name)).chain(renew(30)).chain(renew(90));
    let mut entries = Vec::from_iter(entries);
    let (source, model) = (backup(&entries).await, Model::upgraded());
    let prepared = prepare(model.options(&source)).await.unwrap();
    let mut held = HeldDeadlines::new(&prepared.patches, &prepared.verified.manifest, b"");
    entries.iter_mut().for_each(|entry| held.take_from(entry));
    assert_eq!(held.into_entries().count(), 10);
    prepared.run().await.unwrap();
    assert!(names.iter().all(|name| model.of(name) == (ChangeKind::Patch, Some(30))));
    // Each entry and each deadline has one number.
    assert_eq!(model.state.borrow().loaded, 4 * 50);
}

#[tokio::test]
async fn an_expired_key_needs_space_only_if_a_patch_has_postponed_its_deadline() {
    for postpones in [false, true] {
        let entries = [large("shop/a"), patch("shop/a", 1, Some(1), postpones)];
        let figures = |manifest: &mut Manifest| manifest.cut.shards[0].figures.bytes = LEN as u64;
        let source = backup_with(&entries, Uncertainty::default(), figures).await;
        let node = NodeCapacity { replicas: 1, room_bytes: 1000, ..NodeCapacity::default() };
        let model = Model { nodes: vec![node], ..Model::upgraded() };
        let refusal = restore(model.options(&source)).await.err();
        assert_eq!(
            refusal.map(|it| it.to_string().contains("too small")),
            postpones.then_some(true)
        );
    }
}

#[tokio::test]
async fn a_patch_that_postpones_a_deadline_finds_the_value_that_has_expired_since() {
    use ChangeKind::{Delete, Patch};
    let names = ["renewed", "kept", "ended", "deleted", "renewed too late", "edited"];
    let changes = [
        patch("renewed", 1, Some(30), true),
        patch("renewed", 2, Some(90), true),
        patch("kept", 3, None, true),
        patch("ended", 4, Some(30), true),
        patch("deleted", 5, Some(90), true),
        entry(Delete, "deleted", 6, None),
        patch("edited", 7, Some(1), false),
        patch("renewed too late", POSITION + 1, Some(90), true),
    ];
    let source = backup(&Vec::from_iter(names.map(large).into_iter().chain(changes))).await;
    let refusal = restore(Model::after(HOUR).options(&source)).await.unwrap_err();
    assert!(refusal.to_string().contains("feature level 8"), "{refusal}");

    let diverged = Model::upgraded();
    diverged.state.borrow_mut().has_diverged = true;
    let failure = restore(diverged.options(&source)).await.unwrap_err();
    assert!(failure.to_string().contains("does not fit the earlier value"), "{failure}");

    let model = Model::upgraded();
    assert_eq!(restore(model.options(&source)).await.unwrap().expired.keys, 3);
    let gone = (Delete, None);
    assert_eq!(
        names.map(|it| model.of(it)),
        [(Patch, Some(30)), (Patch, None), gone, gone, gone, gone]
    );
}
