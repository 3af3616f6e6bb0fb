//! The estimates for moves and for eviction follow the memory that packed keys take.

use std::time::Duration;

use ringfort_cluster::control::GroupReport;
use ringfort_node::EvictionSurvey;
use ringfort_proto::cluster as pb;
use ringfort_request::{Condition, Identity, Operation, Write};
use ringfort_types::Key;

use crate::support::{Driver, Requests, code, context};

const KEYS: u64 = 2000;
const KEY_BYTES: u64 = 106;

/// The room that the catalog learns for all shards, and the survey, after puts of keys with a long common prefix.
fn estimates(value_bytes: usize) -> (u64, EvictionSurvey) {
    let mut driver = Driver::new(1);
    for number in 0..KEYS {
        let key = Key::new(format!("{number:0106}")).unwrap();
        let (value, now) = (vec![7; value_bytes].into(), driver.node.now);
        let operation = Operation::Put { key, value, ttl: None, condition: Condition::Always };
        let write = Write { operation, identity: Identity::None };
        driver.node.worker().write(now, &context(now), &write, number).unwrap();
        if number % 50 == 49 {
            driver.node.pass(Duration::from_millis(100)).unwrap();
            driver.node.settle().unwrap();
        }
    }
    assert_eq!(
        driver.node.answers.iter().filter(|(_, it)| code(it).is_none()).count() as u64,
        KEYS
    );
    let (now, view) = (driver.node.now, driver.node.look());
    let sent = view.reports().into_iter().filter_map(|(_, report)| report);
    let received =
        sent.map(|report| GroupReport::try_from(pb::GroupReport::from(&report)).unwrap());
    let room =
        received.filter_map(|report| report.leading).map(|it| it.progress.memory_bytes()).sum();
    (room, view.eviction_survey(now))
}

#[test]
fn packed_keys_count_with_the_memory_that_they_take() {
    let (room, survey) = estimates(16);
    assert!((45..90).contains(&(room / KEYS)), "{room}");
    assert_eq!((survey.data, survey.data - survey.saved), (KEYS * (KEY_BYTES + 16 + 128), room));
}

#[test]
fn long_values_count_with_a_fixed_overhead() {
    let (room, survey) = estimates(300);
    assert_eq!((room, survey.saved), (KEYS * (KEY_BYTES + 300 + 64), 0));
}
