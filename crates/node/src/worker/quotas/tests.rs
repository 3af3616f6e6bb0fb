//! The rules that a cluster reaches only rarely. The simulator tests the others.

use std::time::Duration;

use ringfort_request::UsageFigures;
use ringfort_request::quota::{Quota, Unevictable};
use ringfort_types::{Monotonic, ShardId};

use super::account::{Account, Verdict};
use super::evictions::divide;

const START: Monotonic = Monotonic(0);

fn figures(index: u64, bytes: u64) -> UsageFigures {
    UsageFigures { index, bytes, keys: 1, is_counted: true, stream_bytes: 0 }
}

/// A full quota of 1,600 bytes in two shards. The second shard offers the older keys.
fn full(is_cache: bool) -> Account {
    let mut account = Account::new(
        &Quota { prefix: "a/".into(), limit_bytes: Some(1600), is_cache, ..Quota::default() },
        2,
    );
    for shard in [ShardId(0), ShardId(1)] {
        account.update(shard, figures(5, 800));
        let share = account.share_mut(shard).unwrap();
        (share.offered_bytes, share.offered_age) = (70, Duration::from_secs(shard.0.into()));
    }
    account
}

#[test]
fn late_figures_and_those_of_unknown_shards_change_nothing() {
    let mut account = full(false);
    account.update(ShardId(1), figures(4, 0));
    account.update(ShardId(2), figures(9, u64::MAX));
    assert_eq!(account.used, 1600);
}

#[test]
fn programs_that_drain_a_full_quota_share_one_allowance() {
    let mut account = full(false);
    account.charge(0, 4 << 20);
    assert!(matches!(account.judge(START, 100_000, true), Verdict::Refuse(_)));
    assert_eq!(account.judge(START, 10, true), Verdict::Admit);
    account.charge(0, 4 << 20);
    assert!(matches!(account.judge(START, 10, true), Verdict::Refuse(_)));
    account.charge(10, 0);
    assert_eq!(account.judge(START, 10, true), Verdict::Admit);
}

#[test]
fn the_oldest_offer_goes_first_unless_its_shard_is_silent_or_keeps_writes_waiting() {
    let part = |account: &Account, seconds, under_way| {
        divide(START + Duration::from_secs(seconds), account, |shard| {
            (shard.0 == 0).then_some(under_way)
        })[0]
            .1
    };
    let mut account = full(true);
    assert_eq!([part(&account, 1, 0), part(&account, 1, 20), part(&account, 11, 0)], [30, 10, 70]);
    assert_eq!(account.judge(START, 1, false), Verdict::Wait(account.id));
    assert_eq!([part(&account, 0, 0), part(&account, 1, 0)], [30, 70]);
}

#[test]
fn a_cache_is_blocked_if_it_stays_full_but_not_while_it_shrinks() {
    let blocked_by = |account: &mut Account, seconds| {
        let now = START + Duration::from_secs(seconds);
        account.handle_tick(now);
        account.status(now, |_| false).blocked_by
    };
    let mut cache = full(true);
    cache.update(ShardId(0), figures(6, 5000));
    assert_eq!(
        [0, 9, 10].map(|it| blocked_by(&mut cache, it)),
        [None, None, Some(Unevictable::HeldKeys)]
    );
    cache.update(ShardId(0), figures(7, 4000));
    assert_eq!(blocked_by(&mut cache, 11), None);
    for (stream_bytes, expected) in [(1400, None), (1401, Some(Unevictable::Streams))] {
        cache.update(ShardId(0), UsageFigures { stream_bytes, ..figures(8, 4000) });
        assert_eq!(blocked_by(&mut cache, 12), expected);
    }
    let mut quota = full(false);
    assert_eq!([0, 60].map(|it| blocked_by(&mut quota, it)), [None, None]);
}

#[test]
fn a_cache_is_shown_as_evicting_for_a_minute_after_an_eviction() {
    let mut cache = full(true);
    let is_evicting = |account: &mut Account, seconds| {
        let now = START + Duration::from_secs(seconds);
        account.handle_tick(now);
        account.status(now, |_| false).is_evicting
    };
    assert!(!is_evicting(&mut cache, 0));
    cache.handle_evicted(1, 100);
    assert_eq!([1, 60, 61].map(|it| is_evicting(&mut cache, it)), [true, true, false]);
}
