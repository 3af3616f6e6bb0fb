//! Flushes that take many steps, beside writers, failovers, cuts and full nodes.

use ringfort_node::KeyRequest;
use ringfort_request::{BackupRead, ShardRequest};
use ringfort_types::ShardId;

use super::scripts::set_many;
use super::tests::select_neighbour;
use crate::cluster::Run;
use crate::cluster::disk_engines::DiskEngines;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::redis::scene::{Scene, database_in};
use crate::cluster::redis::task::{count, key, put, txn, write};
use crate::cluster::script::TIMEOUT;
use crate::cluster::sizes::Size;

const SEED: u64 = 13_400_000;

/// A database with 400 keys. A step of a flush removes two keys.
fn filled(seed: u64, nodes: usize, prepare: impl FnOnce(&mut Run)) -> Scene {
    let mut scene = Scene::long(SEED + seed, nodes, prepare);
    assert_eq!(scene.call(0, &set_many(400, 1)), "OK");
    scene
}

fn is_flushing(scene: &Scene) -> bool {
    scene.run.programs().any(|program| program.unflushed.is_some())
}

/// Sends commands, and waits until their flush is committed.
fn begin_flush(scene: &mut Scene, commands: &str) -> usize {
    scene.slow(10 * MILLI);
    let client = scene.begin(scene.follower, commands);
    scene.until(is_flushing);
    client
}

#[test]
fn a_flush_takes_effect_once_and_spares_later_writes_whenever_its_leader_is_lost() {
    for seed in 0..6 {
        let mut scene = filled(seed, 3, |run| {
            if seed % 2 == 1 {
                run.disk_engines = DiskEngines::everywhere(4 << 10);
            }
        });
        let flusher = begin_flush(&mut scene, "MULTI;FLUSHDB;INCR 7;EXEC");
        // The flush passes the first key early, and the second key last.
        let writer = scene.begin(scene.follower, "MULTI;INCR 0;INCR 99;DBSIZE;EXEC");
        scene.pass(seed * 60 * MILLI);
        assert!(is_flushing(&scene), "seed {seed}");
        scene.run.power_off(scene.leader);
        assert_eq!(scene.reply(flusher, TIMEOUT).unwrap(), "OK 1");
        assert_eq!(scene.reply(writer, TIMEOUT).unwrap(), "1 1 3");
        scene.run.power_on(scene.leader);
        scene.run.until(Run::no_program_is_left);
        assert_eq!(scene.call(scene.follower, "MULTI;DBSIZE;GET 7;EXEC"), "3 1");
    }
}

#[test]
fn cuts_and_other_apis_wait_for_a_flush_and_other_databases_do_not() {
    let mut scene = filled(10, 3, |_| ());
    let database = scene.database;
    begin_flush(&mut scene, "FLUSHDB");
    select_neighbour(&mut scene);
    assert_eq!(scene.call(scene.leader, "INCR count"), "1");
    assert!(is_flushing(&scene));
    let cut = scene.answer(KeyRequest::Cut).into_other().unwrap().into_cut().unwrap();
    assert_eq!(cut.shards[0].figures.keys, 1);

    scene.database = database;
    scene.call(0, &set_many(400, 1));
    begin_flush(&mut scene, "FLUSHDB");
    scene.answer(write(count(key(database, "99")))).results.unwrap().remove(0).unwrap();
    assert_eq!(scene.call(0, "MULTI;DBSIZE;GET 99;EXEC"), "1 1");
}

#[test]
fn a_flush_has_all_or_none_of_a_transaction() {
    for delay in 0..5 {
        let mut scene = filled(20 + delay, 3, |_| ());
        scene.slow(10 * MILLI);
        let [first, last] = ["!", "~"].map(|name| put(key(scene.database, name)));
        let flusher = scene.begin(scene.follower, "FLUSHDB");
        scene.pass(delay * 5 * MILLI);
        let reply = scene.answer(txn(vec![first, last, put(key(database_in(3), "other"))]));
        reply.results.unwrap().remove(0).unwrap();
        assert_eq!(scene.reply(flusher, TIMEOUT).unwrap(), "OK");
        let left = scene.call(0, "MULTI;DBSIZE;EXISTS ! ~;EXEC");
        assert!(left == "0 0" || left == "2 2", "{left}");
    }
}

#[test]
fn a_command_waits_for_a_flush_beyond_the_patience_of_its_connection() {
    let mut scene = Scene::long(SEED + 30, 3, |_| ());
    scene.call(0, &set_many(5000, 1));
    begin_flush(&mut scene, "FLUSHDB");
    scene.slow(80 * MILLI);
    let waiting = ["INCR 5", "GET 6"].map(|command| scene.begin(scene.follower, command));
    scene.pass(40 * SECOND);
    assert!(is_flushing(&scene));
    scene.slow(0);
    assert_eq!(waiting.map(|client| scene.reply(client, TIMEOUT).unwrap()), ["1", "nil"]);
}

#[test]
fn a_flush_ends_the_wait_of_a_consumer_group_but_not_that_of_a_pop() {
    let mut scene = filled(40, 1, |_| ());
    scene.call(0, "XGROUP CREATE work g 0 MKSTREAM");
    let consumer = scene.begin(0, "XREADGROUP GROUP g c BLOCK 0 STREAMS work >");
    let popper = scene.begin(0, "BLPOP jobs 0");
    scene.pass(SECOND);
    assert_eq!(scene.call(0, "FLUSHDB"), "OK");
    assert!(scene.reply(consumer, SECOND).unwrap().starts_with('-'));
    scene.call(0, "RPUSH jobs 1");
    assert_eq!(scene.reply(popper, SECOND).unwrap(), "jobs 1");
}

#[test]
fn a_full_node_is_emptied_with_the_pages_of_its_collections() {
    for size in [Size::Memory(0), Size::Disk(0)] {
        let mut scene = filled(50, 1, |_| ());
        scene.call(0, &format!("RPUSH list{}", " element".repeat(200)));
        scene.database = database_in(2);
        scene.call(0, "SET other 1");
        scene.run.sizes.set(0, size);
        scene.pass(3 * SECOND);
        assert!(scene.call(0, "SET new 1").starts_with("-OOM"), "{size:?}");
        assert_eq!(scene.call(0, "FLUSHALL"), "OK", "{size:?}");
        assert_eq!(scene.run.swept_database().unwrap().0.len(), 0, "{size:?}");
    }
}

#[test]
fn the_history_keeps_a_flush_that_exceeds_its_limit() {
    let mut scene = filled(60, 3, |run| run.clients.watchers.history.bytes_max = 4 << 10);
    let read = |scene: &mut Scene, after: Option<u64>| {
        let cursor = after.is_none().then(Default::default);
        let read = BackupRead {
            after,
            cursor,
            bytes_max: 1 << 20,
            keep_ms: 900_000,
            ..BackupRead::of_this_version()
        };
        let (request, expected) = read.to_shard(ShardId(0));
        expected.answer(scene.answer(request.into()).into_other()).unwrap()
    };
    let start = Some(read(&mut scene, None).through);
    let flusher = begin_flush(&mut scene, "FLUSHDB");
    assert_eq!(scene.reply(flusher, TIMEOUT).unwrap(), "OK");
    scene.pass(10 * SECOND);
    assert_eq!(read(&mut scene, start).changes.len(), 400);
}
