//! Full and continuous backups of a model of a cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringfort_request::{ClockReadings, ShardRole};

use super::model::{Model, START_MS, State};
use crate::format::{Encryption, HEADER_BYTES, Header, Manifest, Reader};
use crate::target::Stored;
use crate::{
    Access, Backup, Choice, Continuous, EncryptionKey, Error, Event, Fault, Host, KeyId, Made,
    MemoryStore, Retention, Target, choose, continuously, create, create_partial, list,
};

/// The values that are written before and after a rollback.
const LOST: u8 = 1;
const NEW: u8 = 2;

/// A model, its backups, and their warnings.
struct Site<F> {
    model: Model<F>,
    store: MemoryStore,
    warnings: RefCell<Vec<String>>,
}

impl<F: Fn(&mut State)> Site<F> {
    fn new(before_call: F) -> Self {
        let (store, warnings) = Default::default();
        Self { model: Model::new(before_call), store, warnings }
    }

    fn run<T>(&self, work: impl AsyncFnOnce(Backup<'_>) -> T) -> T {
        let observer = |event: Event<'_>| {
            if let Event::Warning(warning) = event {
                self.warnings.borrow_mut().push(warning);
            }
        };
        self.model.run(work(Backup {
            host: &self.model,
            target: &Target::in_memory(&self.store),
            key: &|| Ok(None),
            allows_unencrypted: false,
            excluded: &[],
            rate: None,
            keep: None,
            retry_timeout: Duration::from_secs(2),
            observer: &observer,
        }))
    }

    fn has_warned(&self, words: &str) -> bool {
        self.warnings.borrow().iter().any(|warning| warning.contains(words))
    }

    /// Each restore point, with the values of its keys. A point must have every key up to its cut.
    fn points(&self) -> Vec<(Manifest, BTreeSet<u8>)> {
        let mut paths = Vec::from_iter(self.store.files().into_keys());
        // A full backup comes before its changes.
        paths.sort_by_key(|path| path.with_extension("").into_os_string());
        let (target, mut entries) = (Target::in_memory(&self.store), Vec::new());
        let point = |path: PathBuf| {
            let manifest = self.model.run(async {
                let source = target.read(&Stored { path, bytes: 0 }).unwrap();
                let mut reader = Reader::open(source, &[]).await.unwrap();
                entries.retain(|_| reader.start.sequence > 0);
                while let Some(more) = reader.next().await.unwrap() {
                    entries.extend(more);
                }
                reader.manifest.unwrap()
            });
            let counted = entries.iter().filter(|entry| {
                let shard = entry.shard as usize;
                entry.copy == manifest.copies[shard]
                    && manifest.cut.shards[shard].has(entry.change.position, "")
            });
            let keys = BTreeMap::from_iter(
                counted.map(|entry| (entry.change.key.clone(), entry.change.value[0])),
            );
            let written: u64 = manifest.cut.shards.iter().map(|shard| shard.position).sum();
            assert_eq!(keys.len() as u64, written, "{manifest:?}");
            (manifest, BTreeSet::from_iter(keys.into_values()))
        };
        paths.into_iter().map(point).collect()
    }
}

/// Shard 0 is busy, shard 1 has one lost write, and shard 2 is idle. After the rollback all positions are reached again at once.
fn rollback_at(call: usize) -> impl Fn(&mut State) {
    move |state| {
        if state.calls == 1 {
            state.histories[1].push(LOST);
        }
        if state.calls == call {
            state.histories.iter_mut().for_each(|history| history[1..].fill(NEW));
        }
        state.histories[0].push(if state.calls < call { LOST } else { NEW });
    }
}

fn every(point_ms: u64, full_ms: u64) -> Continuous {
    let [point_every, full_every] = [point_ms, full_ms].map(Duration::from_millis);
    Continuous { point_every, full_every, full_start_ms: None }
}

async fn continue_for(backup: Backup<'_>, intervals: Continuous, seconds: u64) -> Option<u64> {
    continuously(backup, intervals, backup.host.sleep(Duration::from_secs(seconds))).await.unwrap()
}

#[test]
fn no_file_has_an_item_or_a_change_of_an_excluded_prefix() {
    let site = Site::new(|state| {
        state.histories.iter_mut().filter(|all| all.len() < 20).for_each(|all| all.push(NEW));
    });
    let excluded = ["1/".to_owned()];
    site.run(async |backup| create(Backup { excluded: &excluded, ..backup }).await).unwrap();
    let (path, bytes) = site.store.files().pop_first().unwrap();
    // Version 0.4.0 knows the versions 1 and 2.
    assert_eq!(bytes[16..18], [3, 0]);
    let kinds = site.model.run(async {
        let source = Target::in_memory(&site.store).read(&Stored { path, bytes: 0 }).unwrap();
        let (mut reader, mut kinds) = (Reader::open(source, &[]).await.unwrap(), BTreeSet::new());
        assert_eq!(reader.start.excluded, excluded);
        while let Some(entries) = reader.next().await.unwrap() {
            kinds.extend(entries.iter().map(|entry| (entry.shard, entry.change.position > 0)));
        }
        kinds
    });
    assert_eq!(kinds, [(0, false), (0, true), (2, false), (2, true)].into());
}

#[test]
fn a_cluster_below_the_floor_is_refused_before_a_file_is_begun() {
    let site = Site::new(|state: &mut State| state.is_below_floor = true);
    let error = site.run(async |backup| create(backup).await).unwrap_err();
    assert!(matches!(&error, Error::Cluster(why) if why.contains("to Ringfort 0.4.0")), "{error}");
    assert!(site.store.files().is_empty());
}

#[test]
fn a_full_backup_has_one_history_whenever_the_rollback_comes() {
    let mut restarts = 0;
    for call in 2..20 {
        let site = Site::new(rollback_at(call));
        site.run(async |backup| create(backup).await).unwrap();
        let (_, values) = site.points().remove(0);
        assert!(!(values.contains(&LOST) && values.contains(&NEW)), "at call {call}");
        restarts += usize::from(site.has_warned("All shards are copied again"));
    }
    assert!(restarts >= 4, "{restarts}");
}

#[test]
fn a_continuous_backup_reports_a_rollback_and_no_point_mixes_the_histories() {
    for call in 15..60 {
        let site = Site::new(rollback_at(call));
        assert!(
            site.run(async |backup| continue_for(backup, every(100, 3_600_000), 3).await).is_some()
        );
        let points = site.points();
        let has = |value| Vec::from_iter(points.iter().map(|(_, values)| values.contains(&value)));
        let (lost, new) = (has(LOST), has(NEW));
        assert!(lost[0] && new[new.len() - 1], "at call {call}");
        assert!(lost.iter().zip(&new).all(|(lost, new)| lost != new), "at call {call}");
        let state = site.model.state.borrow();
        let reasons = Vec::from_iter(state.reports.iter().flat_map(|report| &report.gap_reason));
        assert!(matches!(reasons[..], [reason] if reason.contains("rolled back")), "{reasons:?}");
    }
}

#[test]
fn a_larger_history_is_no_remedy_for_a_gap_that_a_copy_of_the_primary_has_caused() {
    const TRIM: u64 = 30;
    for (role, disowned_ms, is_caused_by_copy) in [
        (ShardRole::Primary, 0, false),
        (ShardRole::Fenced, TRIM, false),
        (ShardRole::Copying, 1, true),
        (ShardRole::Mirror, TRIM, true),
        (ShardRole::Mirror, 1, false),
    ] {
        let site = Site::new(|state: &mut State| {
            if state.calls as u64 == TRIM {
                state.histories.iter_mut().for_each(|history| history.push(NEW));
                state.trimmed = 2;
                state.mirror.set_role(role);
                state.mirror.disowned_ms = disowned_ms;
            }
        });
        site.run(async |backup| continue_for(backup, every(100, 3_600_000), 9).await);
        let state = site.model.state.borrow();
        let reason = state.reports.iter().find_map(|report| report.gap_reason.as_ref()).unwrap();
        assert_eq!(
            ["copy of its primary", "history.max_bytes"].map(|words| reason.contains(words)),
            [is_caused_by_copy, !is_caused_by_copy],
            "{role:?} since {disowned_ms}: {reason}"
        );
    }
}

#[test]
fn without_fingerprints_positions_that_go_backwards_show_a_rollback() {
    for call in 20..30 {
        let site = Site::new(|state: &mut State| {
            state.lacks_fingerprints = true;
            match state.calls {
                1 => state.histories[1].push(LOST),
                calls if calls == call => state.histories[1].truncate(1),
                _ => {}
            }
        });
        site.run(async |backup| continue_for(backup, every(100, 3_600_000), 3).await);
        assert!(site.has_warned("rolled back"), "at call {call}");
        assert!(!site.points().pop().unwrap().1.contains(&LOST));
    }
}

#[test]
fn full_backups_begin_at_their_times_and_each_takes_the_present_key() {
    let site = Site::new(|state: &mut State| state.histories[0].push(NEW));
    let key_at =
        |unix_ms: u64| EncryptionKey::of(vec![0x80 + u8::from(unix_ms > START_MS + 5_000); 32]);
    let intervals = Continuous { full_start_ms: Some(3_000), ..every(500, 4_000) };
    site.run(async |backup| {
        let key = || Ok(key_at(site.model.unix_ms()));
        continue_for(Backup { key: &key, ..backup }, intervals, 9).await
    });
    let files = site.store.files().into_iter().map(|(path, content)| {
        let header = Header::decode(&content[..HEADER_BYTES]).ok().unwrap();
        (path.to_str().unwrap()[9..15].to_owned(), header.encryption())
    });
    let mut chains = Vec::from_iter(files);
    chains.dedup();
    let [old, new] = [START_MS, u64::MAX]
        .map(|unix_ms| Encryption::Encrypted(key_at(unix_ms).as_ref().map(KeyId::of)));
    assert_ne!(old, new);
    assert_eq!(chains, [("000000".into(), old), ("000003".into(), old), ("000007".into(), new)]);
}

#[test]
fn no_kind_of_backup_is_stored_without_a_key_among_encrypted_ones_unless_that_is_allowed() {
    let site = Site::new(|_: &mut State| {});
    let key = || Ok(EncryptionKey::of(vec![0x80; 32]));
    site.run(async |backup| {
        create(Backup { key: &key, ..backup }).await.unwrap();
        let stop = backup.host.sleep(Duration::from_secs(9));
        for refused in [
            create(backup).await.map(drop),
            create_partial(backup).await.map(drop),
            continuously(backup, every(100, 4_000), stop).await.map(drop),
        ] {
            assert!(matches!(refused, Err(Error::Usage(_))), "{refused:?}");
        }
        assert_eq!(site.store.files().len(), 1);
        create(Backup { allows_unencrypted: true, ..backup }).await.unwrap();
    });
}

#[test]
fn the_cluster_learns_the_time_of_a_point_also_when_no_later_point_follows() {
    let site = Site::new(|state: &mut State| {
        state.histories[0].extend((state.calls == 20).then_some(NEW));
    });
    let last_ms = site.run(async |backup| continue_for(backup, every(2_000, 3_600_000), 70).await);
    let labels = Vec::from_iter(site.points().iter().map(|(manifest, _)| Some(manifest.unix_ms)));
    let state = site.model.state.borrow();
    let reported = state.reports.iter().map(|report| (report.unix_ms, report.is_continuous));
    assert_eq!(Vec::from_iter(reported), [(labels[0], true), (labels[1], true), (last_ms, false)]);
}

#[test]
fn a_partial_backup_leaves_out_what_loses_its_leader_at_any_time() {
    for (call, is_damaged_before) in (1..=7).flat_map(|call| [(call, false), (call, true)]) {
        let site = Site::new(|state: &mut State| {
            // The final cut is the seventh call, or the eighth if shard 0 has no leader from the start.
            let is_lost = state.calls >= call + usize::from(is_damaged_before);
            let shards = [is_damaged_before.then_some(0), is_lost.then_some(2)];
            state.leaderless = shards.into_iter().flatten().collect();
        });
        let keep = Some(Retention { count: 1, every: None });
        let made =
            site.run(async |backup| create_partial(Backup { keep, ..backup }).await).unwrap();
        let lacking: &[u32] = if is_damaged_before { &[0, 2] } else { &[2] };
        assert_eq!(made.partial.unwrap().shards, lacking, "at call {call}");
        assert!(made.location.starts_with("partial/") && !made.name.ends_with("-auto"));
        assert!(
            matches!(&site.points()[..], [(manifest, _)] if manifest.lacking_shards == lacking)
        );
        assert!(site.model.state.borrow().reports.is_empty());
    }
}

#[test]
fn a_partial_backup_names_the_keys_of_undecided_transactions() {
    let site = Site::new(|state: &mut State| state.leaderless = vec![1]);
    let made = site.run(async |backup| create_partial(backup).await).unwrap();
    assert_eq!(made.partial.unwrap().undecided_keys, ["locked"]);
    assert!(site.has_warned("omits 1 transaction whose") && site.has_warned("\"locked\""));
}

#[test]
fn a_missing_leader_of_the_catalog_names_the_option_and_the_option_works() {
    let site = Site::new(|state: &mut State| state.is_catalog_down = true);
    let error = site.run(async |backup| create(backup).await).unwrap_err();
    assert!(matches!(&error, Error::Cluster(why) if why.contains("--partial")), "{error}");
    let Made { partial, .. } = site.run(async |backup| create_partial(backup).await).unwrap();
    assert!(partial.is_some_and(|lacking| lacking.latest_controls && lacking.shards.is_empty()));
}

#[test]
fn with_all_leaders_the_option_makes_a_complete_backup() {
    let site = Site::new(|_: &mut State| {});
    let made = site.run(async |backup| create_partial(backup).await).unwrap();
    assert!(made.partial.is_none() && Path::new(&made.location).parent() == Some(Path::new("")));
    assert_eq!(site.model.state.borrow().reports[0].unix_ms, Some(made.unix_ms));
}

/// Runs a busy continuous backup, and calls `event` in each second.
fn with_events(
    seconds: u64,
    store: MemoryStore,
    event: impl Fn(u64, &mut State, &MemoryStore),
) -> Site<impl Fn(&mut State)> {
    let site = Site {
        store,
        ..Site::new(|state: &mut State| {
            state.histories[0].extend(state.calls.is_multiple_of(4).then_some(NEW));
        })
    };
    site.run(async |backup| {
        let events = async {
            for second in 1..=seconds {
                backup.host.sleep(Duration::from_secs(1)).await;
                event(second, &mut site.model.state.borrow_mut(), &site.store);
            }
        };
        continuously(backup, every(5_000, 3_600_000), events).await.unwrap()
    });
    site
}

#[test]
fn a_leap_of_the_clock_changes_no_label_and_a_lasting_step_begins_a_new_backup() {
    for (until, backups) in [(40, 1), (200, 2)] {
        let site = with_events(110, MemoryStore::default(), |second, state, _| {
            state.ahead_ms = if (20..until).contains(&second) { -600_000 } else { 0 };
        });
        let target = Target::in_memory(&site.store);
        assert_eq!(site.model.run(list(&target)).unwrap().len(), backups);
        let choose = |choice| site.model.run(choose(&target, &choice, START_MS + 120_000, &|_| {}));
        let point = match choose(Choice { at_ms: Some(START_MS + 12_000), ..Choice::default() }) {
            Ok(point) if backups == 1 => point,
            Err(Error::Usage(why)) if backups == 2 => {
                let first = why.split_once("--point ").unwrap().1.split(' ').next().unwrap();
                choose(Choice { point: first.parse().ok(), ..Choice::default() }).unwrap()
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(point.files.len(), 3);
    }
}

#[test]
fn backups_that_lose_files_are_reported_and_replaced_with_growing_pauses() {
    let site = with_events(260, MemoryStore::default(), |_, _, store| {
        let firsts = store.files().into_keys().filter(|path| path.ends_with("0000000002.rfb"));
        firsts.for_each(|path| drop(store.remove(&path)));
    });
    let state = site.model.state.borrow();
    let named = state.reports.iter().filter(|report| !report.name.is_empty());
    let minutes = Vec::from_iter(named.map(|report| (&report.name[11..13], report.is_gap)));
    assert_eq!(
        minutes,
        ["00", "01", "03"].map(|minute| [(minute, false), (minute, true)]).concat()
    );
}

#[test]
fn a_listing_that_fails_proves_nothing_and_restarts_nothing() {
    let refuses =
        |access, _: &Path| std::future::ready((access == Access::List).then_some(Fault::Outage));
    let site = with_events(70, MemoryStore::default().with_faults(refuses), |_, _, _| {});
    let state = site.model.state.borrow();
    let proofs =
        state.reports.iter().map(|report| report.files.as_ref().unwrap().unlisted.is_none());
    assert_eq!(Vec::from_iter(proofs), [true, false, false]);
}

#[test]
fn a_file_that_cannot_be_read_fails_each_check_of_a_long_chain() {
    let fails = |access, path: &Path| {
        let is_failing = access == Access::Read && path.ends_with("0000000007.rfb");
        std::future::ready(is_failing.then_some(Fault::Outage))
    };
    // After 256 files, each check reads only some of them.
    let site = Site {
        store: MemoryStore::default().with_faults(fails),
        ..Site::new(|state: &mut State| {
            state.histories[0].extend(state.calls.is_multiple_of(4).then_some(NEW));
        })
    };
    site.run(async |backup| continue_for(backup, every(500, 3_600_000), 400).await);
    let state = site.model.state.borrow();
    let files = Vec::from_iter(state.reports.iter().filter_map(|it| it.files.as_ref()).skip(1));
    assert!(files.last().unwrap().count > 300);
    let mut since_failure = files.iter().skip_while(|it| it.unlisted.is_none()).peekable();
    assert!(since_failure.peek().is_some() && since_failure.all(|it| it.unlisted.is_some()));
}

#[test]
fn only_the_labels_of_a_mirror_stay_uncertain_after_a_leap() {
    for is_mirror in [false, true] {
        let model = Model::new(|_: &mut State| {});
        let mut clock = crate::clock::LabelClock::new(&model);
        for agreed_ms in [START_MS - 300_000, START_MS] {
            let readings =
                ClockReadings { agreed_ms, earliest_ms: agreed_ms, latest_ms: START_MS, is_mirror };
            clock.compare(model.now(), Some(readings));
        }
        assert_eq!(clock.uncertainty.later_ms, if is_mirror { 300_000 } else { 0 });
    }
}

#[test]
fn a_slow_catch_up_has_no_long_wait() {
    let site = Site::new(|state: &mut State| {
        state.histories[0].extend(vec![NEW; 1000 * usize::from(state.calls == 12)]);
    });
    site.run(async |backup| {
        let watching = async {
            while site.store.files().len() < 2 {
                backup.host.sleep(Duration::from_millis(10)).await;
                let wait = backup.target.activity.longest_wait(backup.host.now());
                assert!(wait.is_none_or(|(time, _)| time < Duration::from_millis(100)));
            }
        };
        continuously(backup, every(100, 3_600_000), watching).await.unwrap()
    });
}
