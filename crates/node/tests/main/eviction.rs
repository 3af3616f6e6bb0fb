//! Puts that wait for room, from eviction or in the log, and the requests around them.

use std::sync::Arc;
use std::time::Duration;

use ringfort_node::EvictionState;
use ringfort_node::host::Headroom;
use ringfort_request::quota::{Quota, Quotas};
use ringfort_request::{Code, Condition, Identity, Operation, Refusal, Write};
use ringfort_types::{FeatureLevel, Outcome};

use crate::feature_levels::map;
use crate::support::{Driver, Requests, code, context, key};

const MIB: usize = 1 << 20;
const LONG: Duration = Duration::from_secs(3600);

/// A node with room for a value of 0.5 MiB, which makes room for one of 1 MiB.
fn short_of_room() -> Driver {
    let mut driver = Driver::new(1);
    driver.node.worker().budgets().set_growth_max(3 * MIB as u64 / 2);
    driver.node.worker().budgets().set_eviction(EvictionState::On, true, 3 * MIB as u64);
    driver
}

fn put(number: u64, bytes: usize) -> Operation {
    let value = vec![7; bytes].into();
    Operation::Put { key: key(number), value, ttl: None, condition: Condition::Always }
}

fn delete(number: u64) -> Operation {
    Operation::Delete { key: key(number), condition: Condition::Always }
}

fn write(
    driver: &mut Driver,
    id: u64,
    operation: Operation,
    time: Duration,
) -> Result<(), Refusal> {
    let now = driver.node.now;
    let mut context = context(now);
    context.deadline = now + time;
    driver.node.worker().write(now, &context, &Write { operation, identity: Identity::None }, id)
}

/// The requests that are answered within a second, with the codes of refusals.
fn answers(driver: &mut Driver) -> Vec<(u64, Option<&'static str>)> {
    for _ in 0..10 {
        driver.node.pass(Duration::from_millis(100)).unwrap();
        driver.node.settle().unwrap();
    }
    driver.node.answers.drain(..).map(|(id, result)| (id, code(&result))).collect()
}

#[test]
fn a_put_that_would_displace_too_much_is_refused_at_once() {
    let mut driver = short_of_room();
    let refusal = write(&mut driver, 1, put(1, 2 * MIB), LONG).unwrap_err();
    assert_eq!((refusal.code, refusal.outcome), (Code::StorageFull, Some(Outcome::NotApplied)));
    assert!(refusal.detail.contains("would displace too many keys"), "{refusal}");
    let now = driver.node.now;
    assert_eq!(driver.node.worker().view().eviction_survey(now).wanted, 0);
}

#[test]
fn a_full_node_names_the_reserve_of_a_large_shard_and_a_cache_that_can_shrink() {
    let mut driver = Driver::new(1);
    write(&mut driver, 1, put(1, MIB), LONG).unwrap();
    assert_eq!(answers(&mut driver), [(1, None)]);
    driver.node.worker().budgets().set_growth_max(0);
    for (epoch, free, applies) in [(1, 8 * MIB, false), (2, MIB, true)] {
        let (name, prefix) = ("pages".into(), "pages/".into());
        let quota =
            Quota { name, prefix, limit_bytes: Some(1), is_cache: applies, ..Quota::default() };
        let quotas = Arc::new(Quotas { list: vec![quota], ..Quotas::default() });
        let map = Arc::unwrap_or_clone(map(epoch, FeatureLevel::NEWEST)).with_quotas(quotas);
        driver.node.worker().handle_map(&Arc::new(map));
        driver.node.worker().budgets().handle_free(free as u64);
        let detail = write(&mut driver, 2, put(1, MIB), LONG).unwrap_err().detail;
        for remedy in ["1 MiB to rewrite this shard", "lower the limit of a cache"] {
            assert_eq!(detail.contains(remedy), applies, "{detail}");
        }
    }
}

#[test]
fn requests_go_on_when_the_put_of_their_key_has_given_up() {
    let mut driver = short_of_room();
    write(&mut driver, 1, put(1, MIB), LONG).unwrap();
    write(&mut driver, 2, put(2, MIB), Duration::from_millis(1500)).unwrap();
    let now = driver.node.now;
    driver.node.worker().batch(
        now,
        &Identity::None,
        [delete(2), Operation::Get { key: key(2) }],
        3,
    );
    write(&mut driver, 4, put(2, 10), LONG).unwrap();
    assert_eq!(answers(&mut driver), []);
    let mut answered = answers(&mut driver);
    answered.sort_unstable();
    assert_eq!(answered, [(2, Some("overloaded")), (3, None), (4, None)]);
}

#[test]
fn a_large_put_with_room_passes_a_waiting_put_but_not_on_the_same_key() {
    let mut driver = short_of_room();
    write(&mut driver, 1, put(1, MIB), LONG).unwrap();
    write(&mut driver, 2, put(1, 10), LONG).unwrap();
    write(&mut driver, 3, put(2, MIB / 2), LONG).unwrap();
    assert_eq!(answers(&mut driver), [(3, None)]);
    driver.node.worker().budgets().set_growth_max(u64::MAX);
    assert_eq!(answers(&mut driver), [(1, None), (2, None)]);
    assert_eq!(driver.listing()[&key(1)].1.len(), 10);
}

#[test]
fn only_puts_wait_for_a_late_segment_of_the_log() {
    for (outcome, code) in [(Headroom::Ample, None), (Headroom::Short, Some("storage_full"))] {
        let mut driver = Driver::new(1);
        driver.node.worker().budgets().handle_headroom(Headroom::Pending);
        write(&mut driver, 1, put(1, 10), LONG).unwrap();
        write(&mut driver, 2, put(2, 10), Duration::from_millis(700)).unwrap();
        write(&mut driver, 3, delete(3), LONG).unwrap();
        assert_eq!(answers(&mut driver), [(3, None), (2, Some("timeout"))]);
        assert!(!driver.node.worker().is_full());
        driver.node.worker().budgets().handle_headroom(outcome);
        assert_eq!(answers(&mut driver), [(1, code)]);
    }
}
