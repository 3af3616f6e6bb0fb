//! Reads stay within their budgets, however large the values and however many keys are deleted.

use super::*;
use crate::table_engine::scanning::SKIPPED_MAX;

const VALUE_BYTES: usize = 200 << 10;

fn key(number: usize) -> String {
    format!("key-{number:06}")
}

/// A store on disk with values of which the cache takes four.
fn with_large_values(count: usize) -> TableEngine {
    let (keys, value): (Vec<_>, _) = ((0..count).map(key).collect(), "v".repeat(VALUE_BYTES));
    let rows: Vec<_> = keys.iter().map(|key| (&key[..], &value[..])).collect();
    restarted(&ModelTables::default(), &rows)
}

fn delete(engine: &mut TableEngine, numbers: std::ops::Range<usize>) {
    let operations = numbers.map(|it| WriteOperation::Delete { key: key(it).into() });
    engine.write(GROUP, &WriteBatch::new(operations, Applied::default())).unwrap();
}

/// The number of keys that one scan from the start visits, and its end.
fn scan(engine: &TableEngine) -> (usize, Scanned) {
    let mut keys = 0;
    let scanned = engine.scan_heads(GROUP, Range::default(), 100, &mut |_, _| {
        keys += 1;
        ScanControl::Continue
    });
    (keys, scanned.unwrap())
}

#[test]
fn heads_are_fetched_without_keeping_their_values() {
    let mut engine = with_large_values(100);
    assert!((0..100).all(|it| !engine.fetch_head(GROUP, key(it).as_bytes())));
    run_jobs(&mut engine);
    for key in (0..100).map(key) {
        assert!(engine.fetch_head(GROUP, key.as_bytes()));
        let head = engine.head(GROUP, key.as_bytes()).unwrap().unwrap();
        assert_eq!((head.bytes(), head.value_len()), (&[b'v'; crate::HEAD_BYTES][..], VALUE_BYTES));
    }
    let stats = engine.stats();
    assert!(stats.blocked_reads == 0 && stats.cache_bytes < 20 << 10, "{stats:?}");
    assert!(!engine.fetch(GROUP, key(0).as_bytes()), "a head is not a value");
    assert_eq!(get(&engine, &key(0)).unwrap().len(), VALUE_BYTES);
}

#[test]
fn few_values_are_on_their_way_to_the_worker_at_a_time() {
    let mut engine = with_large_values(400);
    assert!((0..400).all(|it| !engine.fetch(GROUP, key(it).as_bytes())));
    let mut most = 0;
    while engine.loads.ended() < 400 {
        let (before, jobs) = (engine.loads.ended(), std::iter::from_fn(|| engine.poll_job()));
        for done in jobs.map(Job::run).collect::<Vec<_>>() {
            engine.handle_job(done).unwrap();
        }
        assert!(engine.loads.ended() > before);
        most = most.max(engine.loads.ended() - before);
    }
    assert_eq!(most, 8 * 6, "eight jobs that end after 1 MiB");
}

#[test]
fn a_range_of_large_values_is_fetched_in_small_pieces() {
    let mut engine = with_large_values(100);
    assert!(!engine.fetch_range(GROUP, Range::default(), 30));
    run_jobs(&mut engine);
    assert!(engine.fetch_range(GROUP, Range::default(), 30));
    assert_eq!(scan(&engine), (3, Scanned { skipped: 0, cut_after: Some(key(2).into()) }));
    let stats = engine.stats();
    assert!(stats.blocked_reads == 0 && stats.cache_bytes < 1 << 10, "{stats:?}");
}

#[test]
fn a_lack_of_memory_frees_large_values_below_the_limits() {
    let mut engine = restarted(&ModelTables::default(), &[("a", "1")]);
    put(&mut engine, 2, &[("small", "2")]);
    assert_eq!(engine.release_memory(), []);
    put(&mut engine, 3, &[("large", &"v".repeat(3 * VALUE_BYTES))]);
    assert_eq!((engine.flush_wanted(), engine.release_memory()), (vec![], vec![GROUP]));
    engine.flush(GROUP, Generation(2)).unwrap();
    run_jobs(&mut engine);
    let stats = engine.stats();
    assert!(stats.buffer_bytes + stats.cache_bytes < 1 << 10, "{stats:?}");
    assert_eq!(get(&engine, "large").unwrap().len(), 3 * VALUE_BYTES);
}

#[test]
fn a_store_above_the_limit_awaits_the_end_of_its_flush() {
    let mut engine = restarted(&ModelTables::default(), &[("a", "1")]);
    delete(&mut engine, 0..100);
    assert!(!engine.awaits_flush(GROUP));
    put(&mut engine, 2, &[("large", &"v".repeat(1 << 20))]);
    assert!(engine.awaits_flush(GROUP) && engine.flush_wanted().contains(&GROUP));
    engine.flush(GROUP, Generation(2)).unwrap();
    assert!(engine.awaits_flush(GROUP));
    run_jobs(&mut engine);
    assert!(!engine.awaits_flush(GROUP));
}

#[test]
fn a_piece_is_not_used_after_a_flush() {
    let mut engine = restarted(&ModelTables::default(), &[("a", "1")]);
    engine.fetch_range(GROUP, Range::default(), 10);
    run_jobs(&mut engine);
    put(&mut engine, 2, &[("b", "2")]);
    engine.flush(GROUP, Generation(2)).unwrap();
    run_jobs(&mut engine);
    assert_eq!(scan(&engine).0, 2);
}

#[test]
fn scans_pass_few_deleted_keys_and_have_them_flushed() {
    let mut engine = restarted(&ModelTables::default(), &[("last", "1")]);
    delete(&mut engine, 0..2 * SKIPPED_MAX);
    let cut_after = Some(key(SKIPPED_MAX - 1).into());
    assert_eq!(scan(&engine), (0, Scanned { skipped: SKIPPED_MAX, cut_after }));
    assert_eq!(engine.flush_wanted(), [], "one scan is not worth a flush");
    (0..200).for_each(|_| drop(scan(&engine)));
    assert_eq!(engine.flush_wanted(), [GROUP]);
    engine.flush(GROUP, Generation(2)).unwrap();
    run_jobs(&mut engine);
    assert_eq!(scan(&engine), (1, Scanned::default()));
    assert_eq!(engine.flush_wanted(), []);
}

/// More than the cache and the buffers have.
const LARGE_BYTES: usize = 1200 << 10;

/// A store on disk with values of which only the cache for large records takes three.
fn with_larger_values(count: usize) -> TableEngine {
    let (keys, value): (Vec<_>, _) = ((0..count).map(key).collect(), "v".repeat(LARGE_BYTES));
    restarted(&ModelTables::default(), &Vec::from_iter(keys.iter().map(|it| (&it[..], &value[..]))))
}

/// Whether a value can be read at once, and without a copy.
fn is_shared(engine: &mut TableEngine, key: &str) -> bool {
    engine.fetch(GROUP, key.as_bytes())
        && matches!(engine.get(GROUP, key.as_bytes()), Ok(Some(Value::Record(_))))
}

#[test]
fn large_values_stay_in_memory_within_their_limit() {
    let mut engine = with_larger_values(10);
    assert!((0..10).all(|it| !is_shared(&mut engine, &key(it))));
    run_jobs(&mut engine);
    // Most of the values were displaced before their readers ran.
    for key in (0..10).map(key) {
        assert!(is_shared(&mut engine, &key));
        assert!(get(&engine, &key).unwrap().as_ptr() == get(&engine, &key).unwrap().as_ptr());
        assert!((LARGE_BYTES as u64..4 << 20).contains(&engine.stats().cache_bytes));
    }
    assert_eq!(engine.reads_begun(), 10);
}

#[test]
fn a_cached_large_value_follows_each_write() {
    let mut engine = with_larger_values(1);
    let [one, other] = ["a", "b"].map(|it| it.repeat(LARGE_BYTES));
    let too_large = "c".repeat(4 << 20);
    for (number, value) in (2..).zip([&one, "short", &other, &too_large, &one]) {
        put(&mut engine, number, &[(&key(0), value)]);
        engine.flush(GROUP, Generation(number)).unwrap();
        run_jobs(&mut engine);
        assert!(get(&engine, &key(0)).unwrap() == value);
        assert_eq!(is_shared(&mut engine, &key(0)), value != too_large);
    }
}

#[test]
fn patches_of_large_values_cause_a_flush_only_beyond_their_limit() {
    let mut engine = with_larger_values(5);
    let patch = |engine: &mut TableEngine, number| {
        let splices = vec![(7, "x".into())];
        let patch = crate::BodyPatch { old_head_len: 0, len: LARGE_BYTES, splices };
        let patch = WriteOperation::Patch { key: key(number).into(), head: Bytes::new(), patch };
        engine.write(GROUP, &WriteBatch::new([patch], Applied::default())).unwrap();
        !engine.flush_wanted().is_empty()
    };
    for generation in 2..4 {
        let is_wanted = [0, 0, 1, 2, 3, 0, 4].map(|number| patch(&mut engine, number));
        assert_eq!(is_wanted, [false, false, false, false, false, false, true]);
        engine.flush(GROUP, Generation(generation)).unwrap();
        run_jobs(&mut engine);
        assert!(is_shared(&mut engine, &key(4)));
    }
    put(&mut engine, 1, &[("put", &"v".repeat(LARGE_BYTES))]);
    assert_eq!(engine.flush_wanted(), [GROUP]);
}
