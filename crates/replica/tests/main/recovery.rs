//! A state that continues under a new group.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::Configuration;
use ringfort_replica::command::{CommandIdentity, PayloadBuilder, Round};
use ringfort_replica::{NewHistory, Reply, stored_configuration};
use ringfort_request::redis::{Effect, keys};
use ringfort_request::{Condition, Operation};
use ringfort_types::{Applied, Entry, FeatureLevel, Index, NamespaceId, ReplicaId, Term, Version};

use crate::support::{Bench, GROUP, done_put, key, put, put_if};

#[test]
fn unconfirmed_writes_take_effect_and_no_old_version_is_used_again() {
    let mut bench = Bench::new();
    bench.run(put("confirmed", "1"));
    let expiring = Operation::Put {
        key: key("expiring"),
        value: Bytes::from_static(b"4"),
        ttl: Some(Duration::from_secs(1)),
        condition: Condition::Always,
    };
    let operations = [
        put("twice", "2"),
        // It depends on the version that the write before it had.
        put_if("twice", "3", Condition::version(Version(2))),
        put_if("confirmed", "refused", Condition::Absent),
        expiring,
    ];
    let entry = |(index, operation)| {
        let mut payload = PayloadBuilder::new();
        payload.operations(NamespaceId::default(), &CommandIdentity::None, false, &[operation]);
        let payload = payload.finish(bench.now, FeatureLevel::NEWEST);
        Entry { term: Term(1), index: Index(index), payload }
    };
    let unconfirmed: Vec<_> = (2..).zip(operations).map(entry).collect();
    let configuration = Configuration::initial([ReplicaId(9)]);
    let history = NewHistory {
        position: Applied { index: Index(6), term: Term(1) },
        configuration: configuration.clone(),
        revision: Version(1000),
        role: Default::default(),
    };
    bench.machine.begin_history(&mut bench.engine, &unconfirmed, history).unwrap();
    bench.index = 6;

    assert_eq!(stored_configuration(&bench.engine, GROUP).unwrap(), Some(configuration));
    let mut all = Vec::new();
    let note = |key: &[u8], version: Version, value: &[u8]| {
        all.push(format!("{} {version} {}", key.escape_ascii(), value.escape_ascii()));
    };
    bench.machine.read_all(&bench.engine, note).unwrap();
    assert_eq!(all, ["confirmed 1 1", "expiring 1001 4", "twice 1002 3"]);
    let stale = bench.run(put_if("twice", "5", Condition::version(Version(3))));
    assert_eq!(stale, Reply::PreconditionFailed { current: Version(1002), operation: None });
    assert_eq!(bench.run(put("new", "6")), done_put(1003));

    // The key with the new version still expires.
    let data_key = Bytes::from_static(b"\x01\0\0\0\0expiring");
    bench.entry(|payload| payload.expire(&[(data_key, Version(1001))]));
    assert_eq!(bench.value("expiring"), None);
}

#[test]
fn the_keys_of_an_unconfirmed_redis_round_get_new_versions() {
    let (mut bench, mut payload, term) = (Bench::new(), PayloadBuilder::new(), Term(1));
    let effects = vec![Effect::Put { key: keys::key(0, b"a"), value: "1".into(), due: None }];
    payload.round(&Round { term, effects, ..Round::default() });
    let payload = payload.finish(bench.now, FeatureLevel::NEWEST);
    let history = NewHistory {
        position: Applied { index: Index(2), term },
        configuration: Configuration::initial([ReplicaId(9)]),
        revision: Version(1000),
        role: Default::default(),
    };
    let unconfirmed = [Entry { term, index: Index(1), payload }];
    bench.machine.begin_history(&mut bench.engine, &unconfirmed, history).unwrap();
    let mut versions = Vec::new();
    bench.machine.read_all(&bench.engine, |_, version, _| versions.push(version)).unwrap();
    assert_eq!(versions, [Version(1001)]);
}
