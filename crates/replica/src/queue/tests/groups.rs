//! Changes of single settings, and the consumers of a deleted group.

use ringfort_request::{Configured, GroupUpdate, SettleIf};

use super::*;

const CLAIM: Claim = Claim { limit: 1, lease_ms: 5 };

#[test]
fn an_update_changes_only_the_settings_that_it_has() {
    let mut store = Store::default();
    (0..3).for_each(|_| _ = store.append(0));
    let mut update = |start, max_deliveries, backoff_ms, has_jitter| {
        let update = GroupUpdate { start, max_deliveries, backoff_ms, has_jitter };
        let answer = Configured::from(store.step("g", ConsumeStep::Update(update)));
        let GroupSettings { start, max_deliveries, backoff_ms, has_jitter } =
            answer.settings.unwrap();
        (answer.is_created, start, max_deliveries, backoff_ms, has_jitter)
    };
    assert_eq!(update(2, Some(3), None, Some(true)), (true, 2, 3, 0, true));
    assert_eq!(update(0, None, Some(7), None), (false, 2, 3, 7, true));
    assert_eq!(update(3, Some(0), None, None), (false, 2, 0, 7, true));
    assert_eq!(update(0, None, Some(0), Some(false)), (false, 2, 0, 0, false));
    assert_eq!(store.claim("g", 1, 5)[0].id, 2);
}

#[test]
fn no_step_of_a_running_consumer_creates_a_deleted_group_or_stream() {
    for deleted in ["g", ""] {
        let mut store = Store::default();
        (0..2).for_each(|_| _ = store.append(0));
        let receipts = store.claim("g", 1, 5);
        let claimed = Claimed::from(store.step("g", ConsumeStep::ClaimExisting(CLAIM)));
        assert_eq!((claimed.group_exists, claimed.items[0].id), (true, 2));
        store.step(deleted, None);
        let before = store.records.clone();
        let claimed = Claimed::from(store.step("g", ConsumeStep::ClaimExisting(CLAIM)));
        assert_eq!((claimed.group_exists, claimed.items.len()), (false, 0));
        for step in [
            ConsumeStep::Ack(Ack { receipts: receipts.clone() }),
            ConsumeStep::Extend(Extend { receipts: receipts.clone(), ..Extend::default() }),
            ConsumeStep::Release(Release { receipts, ..Release::default() }),
        ] {
            assert_eq!(store.found("g", step), [false]);
        }
        assert_eq!(store.records, before);
    }
}

#[test]
fn answers_show_a_group_only_if_all_replicas_can_require_it() {
    for (level, is_shown) in
        [(FeatureLevel::JOB_ERRORS, false), (FeatureLevel::GROUP_UPDATES, true)]
    {
        let mut store = Store { level: Some(level), ..Store::default() };
        store.append(0);
        let exists =
            |store: &mut Store| store.with(|queue| queue.claimable(&"g".into())).group_exists;
        assert!(!exists(&mut store));
        assert_eq!(
            Claimed::from(store.step("g", ConsumeStep::Claim(CLAIM))).group_exists,
            is_shown
        );
        assert_eq!(exists(&mut store), is_shown);
    }
}

#[test]
fn the_bytes_of_the_steps_of_level_8_never_change() {
    let update = GroupUpdate {
        start: 1,
        max_deliveries: Some(0),
        backoff_ms: Some(2),
        has_jitter: Some(false),
    };
    let settle = SettleIf { is_retry: true, ids: vec![2], generation: 3, state: Some(5) };
    for (step, bytes) in [
        (ConsumeStep::ClaimExisting(CLAIM), &b"\x0a\x01g\x7a\x04\x08\x01\x10\x05"[..]),
        (ConsumeStep::Update(update), b"\x0a\x01g\x82\x01\x08\x08\x01\x10\x00\x18\x02\x20\x00"),
        (
            ConsumeStep::SettleIf(settle),
            b"\x0a\x01g\x8a\x01\x09\x08\x01\x12\x01\x02\x18\x03\x20\x05",
        ),
        (ConsumeStep::DeleteIf(3), b"\x0a\x01g\x90\x01\x03"),
    ] {
        let consume = Consume::new("g".into(), Some(step));
        assert_eq!((&consume.encode_to_vec()[..], consume.level()), (bytes, Some(FeatureLevel(8))));
        assert_eq!(Consume::decode(bytes).unwrap(), consume);
    }
}
