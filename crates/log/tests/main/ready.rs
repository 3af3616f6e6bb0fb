//! Ready segments: how many are needed, and the order in which they are used.

use ringfort_disk::Lane;
use ringfort_log::LogOptions;
use ringfort_sim_disk::PowerLoss;
use ringfort_sim_random::Random;
use ringfort_types::{GroupId, Index};

use crate::support::campaign;
use crate::support::client::{Client, entry, fill_segment, restart};
use crate::support::host::{Host, small_options};

#[test]
fn two_ready_segments_suffice_while_the_background_lane_is_blocked() {
    let mut host = Host::fresh(1, small_options());
    let mut client = Client::default();
    host.submit(client.create(1));
    let mut next = 1;
    fill_segment(&mut host, &mut client, 1, &mut next);
    host.settle();
    let segment = small_options().segment_bytes;
    assert!(host.log.stats().headroom_bytes >= 2 * segment, "two are ready");
    host.disk.stall(Lane::Background, true);
    let mut durable_id = 0;
    let before = host.log.stats().bytes;
    // Both are filled; later submissions are not reported durable.
    for _ in 0..40 {
        host.submit(client.append(1, vec![entry(next, 1, 20_000)]));
        next += 1;
        while host.step(Some(Lane::Log)) {}
        durable_id = host.said().durable.last().map_or(durable_id, |(_, id)| *id);
    }
    let written = host.log.stats().bytes - before;
    assert!(written > 2 * segment - (40 << 10), "{written} bytes in two segments");
    assert!(durable_id < client.id, "{durable_id} of {}", client.id);
    host.disk.stall(Lane::Background, false);
    assert_eq!(host.settle().durable.last(), Some(&(0, client.id)));
    let (_, reopened) = restart(host);
    assert_eq!(reopened.findings, Vec::<String>::new());
    assert_eq!(reopened.groups[&GroupId(1)].entries.len() as u64, next - 1);
}

/// A host may handle completions of background operations only between two batches. With large
/// values, a segment must still be created before the current one is full.
#[test]
fn a_segment_is_created_before_another_one_is_full() {
    let options =
        LogOptions { segment_bytes: 16 << 20, log_bytes_target: 1 << 30, ..small_options() };
    let mut host = Host::fresh(1, options);
    let mut client = Client::default();
    host.submit(client.create(1));
    host.settle();
    for index in 1..=200 {
        host.submit(client.append(1, vec![entry(index, 1, 400_000)]));
        while host.step(Some(Lane::Log)) {}
        host.step(Some(Lane::Background));
    }
    assert_eq!(host.log.stats().segment_waits, 0);
}

/// Jobs may complete in another order than that of their ids: an urgent one overtakes a recycled
/// segment, and a failed one is repeated.
#[test]
fn segments_are_used_in_the_order_of_their_ids() {
    campaign::run("segments_are_taken_in_the_order_of_their_ids", 60, 1000, |seed| {
        let options = LogOptions { log_bytes_target: 1 << 20, ..small_options() };
        let mut random = Random::new(seed ^ 0x0d0e);
        let mut host = Host::fresh(seed, options);
        let mut client = Client::default();
        host.submit(client.create(1));
        host.settle();
        let (mut next, mut base) = (1, 0);
        for _ in 0..300 {
            match random.below(20) {
                0..8 => {
                    host.submit(client.append(1, vec![entry(next, 1, 40_000)]));
                    next += 1;
                }
                8..10 if base + 1 < next => {
                    base = next - 1;
                    host.submit(client.compact(1, base, 1));
                }
                10 => {
                    let stands = random.one_in(2);
                    host.disk.stall(Lane::Background, stands);
                }
                11 => {
                    let used = host.disk.used();
                    let capacity = random.one_in(2).then_some(used + random.below(400 << 10));
                    host.disk.set_capacity(capacity);
                }
                12 => drop(host.pass_timer()),
                13..16 => drop(host.step(Some(Lane::Background))),
                _ => while host.step(Some(Lane::Log)) {},
            }
        }
        host.disk.stall(Lane::Background, false);
        host.disk.set_capacity(None);
        let said = host.settle();
        assert!(said.failed.is_none(), "{:?}", said.failed);
        let mut disk = host.disk;
        disk.power_loss(PowerLoss::LoseAll);
        let (_, reopened) = Host::start(disk, options).unwrap();
        assert_eq!(reopened.findings, Vec::<String>::new());
        let group = &reopened.groups[&GroupId(1)];
        assert_eq!(group.base.applied.index, Index(base));
        assert_eq!(group.entries.len() as u64, next - 1 - base);
    });
}
