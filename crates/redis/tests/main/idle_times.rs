//! The idle times of pending entries and consumers, under wrong wall clocks and in other clusters.

use ringfort_redis::testing::Server;

use crate::types::check;

const DAY_MS: u64 = 86_400_000;

/// The consumer `a` takes the entries of the stream `x` while the wall clock is wrong by `error_ms`.
fn delivered(clock_id: Option<u64>, error_ms: i64, len: u64) -> Server {
    let mut server = Server::new(1);
    let epoch_ms = server.epoch_ms;
    (server.leader.clock_id, server.epoch_ms) =
        (clock_id, epoch_ms.saturating_add_signed(error_ms));
    server.run(&String::from_iter((1..=len).map(|n| format!("XADD x {n} f v\n"))));
    server.run("XGROUP CREATE x g 0\nXREADGROUP GROUP g a STREAMS x >");
    server.epoch_ms = epoch_ms;
    server
}

#[test]
fn a_step_of_the_wall_clock_changes_no_idle_time() {
    for error_ms in [DAY_MS.cast_signed(), -DAY_MS.cast_signed()] {
        let mut server = delivered(Some(1), error_ms, 1);
        server.store.time.0 += 500;
        let (delivered_at, named) = (server.epoch_ms, server.epoch_ms - 7000);
        let script = format!(
            "XPENDING x g IDLE 500 - + 1 -> 1-0 a 500 1
            XINFO CONSUMERS x g -> name a pending 1 idle 500 inactive 500
            XCLAIM x g b 501 1 JUSTID ->
            XAUTOCLAIM x g b 500 0 JUSTID -> 0-0 1-0
            XCLAIM x g b 0 1 TIME {named} JUSTID -> 1-0
            XPENDING x g - + 1 -> 1-0 b 7500 1"
        );
        check(&mut server, &script);
        let full = server.run("XINFO STREAM x FULL");
        assert!(
            [delivered_at, named].iter().all(|it| full.contains(&format!(":{it}\r"))),
            "{full}"
        );
    }
}

#[test]
fn idle_times_continue_in_a_cluster_whose_shard_has_another_time() {
    for shard_ms in [5, 9 * DAY_MS] {
        let mut server = delivered(Some(1), DAY_MS.cast_signed(), 1);
        server.store.time.0 += 500;
        server.run("XGROUP CREATECONSUMER x g b");
        // A restore or a promotion follows after two seconds.
        server.epoch_ms = server.epoch_ms + 2500 - shard_ms;
        (server.store.time.0, server.leader.clock_id) = (shard_ms, Some(2));
        check(&mut server, "XPENDING x g - + 1 -> 1-0 a 2500 1\nXCLAIM x g b 2501 1 ->");
        server.epoch_ms -= DAY_MS;
        server.store.time.0 += 1;
        check(&mut server, "XPENDING x g - + 1 -> 1-0 a 2501 1");
    }
}

#[test]
fn times_of_the_previous_level_continue_and_those_in_the_future_begin_again() {
    for (error_ms, idle_ms) in [(0, 700), (DAY_MS.cast_signed(), 200)] {
        let mut server = delivered(None, error_ms, 40);
        server.store.time.0 += 500;
        server.leader.clock_id = Some(1);
        server.run("XREADGROUP GROUP g b STREAMS x >\nXREADGROUP GROUP g b STREAMS x >");
        server.store.time.0 += 200;
        server.epoch_ms -= DAY_MS;
        let script = format!(
            "XPENDING x g IDLE {idle_ms} - + 1 -> 1-0 a {idle_ms} 1
            XPENDING x g IDLE {idle_ms} 40 + 1 -> 40-0 a {idle_ms} 1
            XINFO CONSUMERS x g -> name a pending 40 idle {idle_ms} inactive {idle_ms} name b pending 0 idle 200 inactive -1"
        );
        check(&mut server, &script);
    }
}
