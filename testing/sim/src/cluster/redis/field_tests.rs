//! Fields of hashes that expire, in rare situations. The random runs have a lease in a field.

use ringfort_request::redis::keys;
use ringfort_types::ShardId;

use super::scene::Scene;
use crate::cluster::disk_engines::DiskEngines;
use crate::cluster::mix::SECOND;
use crate::cluster::sizes::Size;

#[test]
fn expired_fields_leave_nothing_without_a_read_also_after_a_start_with_a_small_cache() {
    let mut scene = Scene::with(1, 3, |run| run.disk_engines = DiskEngines::everywhere(64 << 10));
    let pairs = String::from_iter((0..150).map(|it| format!(" {it} {it:0100}")));
    let small = String::from_iter((0..150).map(|it| format!("HSETEX {it} EX 20 FIELDS 1 a 1;")));
    let commands = format!("{small}HSETEX large EX 20 FIELDS 150{pairs};HSET large kept 1");
    assert_eq!(scene.call(scene.leader, &commands), "1");
    (0..3).for_each(|node| scene.run.power_off(node));
    (0..3).for_each(|node| scene.run.power_on(node));
    scene.until(|scene| scene.run.leader_of(ShardId(0)).is_some());
    assert_eq!(scene.call(0, "HLEN large"), "151");
    scene.pass(25 * SECOND);
    let left = Vec::from_iter(scene.run.swept_database().unwrap().0.into_keys());
    assert_eq!(left, [keys::key(scene.database, b"large")]);
    assert_eq!(scene.call(0, "HGETALL large"), "kept 1");
}

#[test]
fn a_full_node_evicts_neither_the_clock_nor_a_hash_without_a_deadline() {
    let mut scene = Scene::new(0, 3, None);
    // Only the last key expires after the clock. The kept string lets the node stay full.
    let commands = "HSETEX h EX 1000 FIELDS 1 a 1;SETRANGE kept 599999 x;SET last 1 EX 864000000";
    scene.call(scene.leader, &format!("{commands};SETRANGE last 399999 x"));
    scene.run.sizes.set(scene.follower, Size::Small { limit: 1 << 20, base: 0 });
    scene.run.machines[scene.follower].process.as_mut().unwrap().start_eviction();
    scene.pass(10 * SECOND);
    assert_eq!(scene.call(scene.leader, "MULTI;EXISTS last;HGET h a;EXEC"), "0 1");
    assert!(scene.run.list_all(keys::PREFIX).unwrap().keys().any(|key| keys::is_field_clock(key)));
}

#[test]
fn the_alarms_of_removed_hashes_end_long_before_they_would_ring() {
    let mut scene = Scene::with(2, 3, |run| run.disk_engines = DiskEngines::everywhere(64 << 10));
    let set = |name: &str| format!("HSETEX {name} EX 1000 FIELDS 1 a 1");
    let timers = |scene: &mut Scene| {
        scene.pass(3 * SECOND);
        scene.run.list_all(keys::PREFIX).unwrap().keys().filter(|key| keys::is_timer(key)).count()
    };
    scene.call(scene.leader, &["kept", "deleted", "expired"].map(set).join(";"));
    assert_eq!(timers(&mut scene), 7);
    scene.call(scene.leader, &format!("DEL deleted;PEXPIRE expired 9;{};DEL brief", set("brief")));
    assert_eq!(timers(&mut scene), 3);
    scene.call(scene.leader, "FLUSHDB");
    assert_eq!(timers(&mut scene), 0);
}

#[test]
fn the_clock_alone_does_not_make_a_shard_evictable() {
    let mut scene = Scene::new(0, 3, None);
    for (command, expected) in
        [("HSETEX h EX 1000 FIELDS 1 a 1", false), ("SET a 1 EX 864000000", true), ("DEL a", false)]
    {
        scene.call(scene.leader, command);
        scene.pass(2 * SECOND);
        let machine = &scene.run.machines[scene.leader];
        let (now, process) = (machine.clock.at(scene.run.now), machine.process.as_ref().unwrap());
        let is_evictable = process.workers().any(|it| it.eviction_survey(now).evictable > 0);
        assert_eq!(is_evictable, expected, "{command}");
    }
}

#[test]
fn an_outage_counts_for_fields_and_one_clock_that_is_ahead_does_not() {
    let mut scene = Scene::new(0, 3, None);
    let began = scene.run.now;
    scene.call(scene.leader, "HSETEX h EX 8 FIELDS 1 short 1;HSETEX h EX 100 FIELDS 1 long 1");
    scene.pass(SECOND);
    (0..3).for_each(|node| scene.run.power_off(node));
    scene.run.step_clock(scene.leader, 3_600_000);
    scene.pass(20 * SECOND);
    (0..3).for_each(|node| scene.run.power_on(node));
    assert_eq!(scene.call(scene.follower, "HKEYS h"), "long");
    let left: u64 = scene.call(scene.follower, "HTTL h FIELDS 1 long").parse().unwrap();
    let lives = (scene.run.now - began) / SECOND + left;
    assert!((99..=102).contains(&lives), "{lives}");
}
