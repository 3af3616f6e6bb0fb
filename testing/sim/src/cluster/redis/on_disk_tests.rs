//! Redis commands on a node whose engine keeps its data on disk, and has little memory.

use super::scene::Scene;
use crate::cluster::disk_engines::DiskEngines;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::sizes::Size;

fn on_disk(cache_bytes: usize) -> Scene {
    Scene::with(0, 1, |run| run.disk_engines = DiskEngines::everywhere(cache_bytes))
}

fn stored_keys(scene: &Scene) -> u64 {
    scene.run.machines[0].process.as_ref().unwrap().shards().iter().map(|it| it.size.keys).sum()
}

#[test]
fn a_client_cannot_create_garbage_faster_than_the_sweeper_reads_it() {
    let mut scene = on_disk(32 << 10);
    let replace = format!(
        "MULTI;DEL a;{}EXEC",
        format!("RPUSH a{};", format!(" {:0200}", 0).repeat(200)).repeat(2)
    );
    let counts = Vec::from_iter((0..30).map(|_| {
        assert!(scene.call(0, &replace).ends_with(" 400"));
        stored_keys(&scene)
    }));
    assert!(counts.iter().all(|count| *count < 6 * counts[0]), "{counts:?}");
}

#[test]
fn reads_that_wait_for_the_disk_make_their_shard_rest() {
    let mut scene = Scene::with(0, 1, |run| {
        run.disk_engines = DiskEngines::everywhere(4 << 10);
        // The command must not become long, because a long program pauses instead of waiting.
        run.mix.limits.redis_programs.first_attempt = std::time::Duration::from_secs(1);
    });
    let names = Vec::from_iter((0..600).map(|name| name.to_string()));
    scene.call(0, &String::from_iter(names.iter().map(|name| format!("SET {name} {:0200};", 1))));
    scene.pass(5 * SECOND);
    assert!(scene.call(0, &format!("MGET {}", names.join(" "))).ends_with("01"));
    let next = scene.begin(0, "MULTI;EXISTS nothing;EXEC");
    assert_eq!(scene.reply(next, 30 * MILLI), None);
    assert_eq!(scene.reply(next, SECOND).as_deref(), Some("0"));
}

/// The node estimates the sizes of most keys from the first ones, which are tiny here.
#[test]
fn eviction_reads_the_size_of_each_collection_and_removes_no_more_than_it_needs() {
    let mut scene = on_disk(64 << 10);
    for key in 0..20 {
        scene.call(0, &format!("SET string{key} 1 EX 500"));
        let pushes = format!("RPUSH {key} {key:08000};").repeat(25);
        scene.call(0, &format!("{pushes}EXPIRE {key} {}", 1000 + key));
    }
    scene.pass(5 * SECOND);
    // Besides the reserve for a flush, the disk has three quarters of its margin of 4 MiB. It lacks about a quarter of the lists.
    scene.run.sizes.set(0, Size::Disk(7));
    scene.run.machines[0].process.as_mut().unwrap().start_eviction();
    scene.pass(20 * SECOND);
    scene.run.swept_database().unwrap();
    let lengths = Vec::from_iter((0..20).map(|key| scene.call(0, &format!("LLEN {key}"))));
    let evicted = lengths.iter().take_while(|length| *length == "0").count();
    assert!((4..=10).contains(&evicted), "{lengths:?}");
    assert!(lengths[evicted..].iter().all(|length| length == "25"), "{lengths:?}");
    assert_eq!(scene.call(0, "DBSIZE"), (20 - evicted).to_string());
}

#[test]
fn the_size_of_a_large_database_is_exact_and_needs_no_listing() {
    let mut scene = Scene::with(0, 3, |run| {
        run.disk_engines = DiskEngines::everywhere(256 << 10);
        // Twenty listings of the database would exceed this time.
        run.mix.limits.redis_programs.time = std::time::Duration::from_millis(10);
    });
    for part in 0..10 {
        scene.call(
            0,
            &format!("MSET{}", String::from_iter((0..500).map(|key| format!(" {key}:{part} 1")))),
        );
    }
    scene.pass(2 * SECOND);
    let block =
        format!("MULTI;SET new 1;DEL 1:1 1:2;RPUSH list {:0300} 1;{}EXEC", 0, "DBSIZE;".repeat(20));
    let reply = scene.call(0, &block);
    assert!(reply.ends_with(&" 5000".repeat(20)), "{reply}");
    for millis in 20..40 {
        scene.call(0, &format!("SET brief 1 PX {millis}"));
        while let reply = scene.call(scene.leader, "MULTI;DBSIZE;EXISTS brief;EXEC")
            && reply != "5000 0"
        {
            assert_eq!(reply, "5001 1");
            scene.pass(MILLI);
        }
    }
}

#[test]
fn a_long_program_gets_the_size_although_the_cache_cannot_hold_the_expired_keys() {
    let mut scene = Scene::with(0, 1, |run| {
        run.disk_engines = DiskEngines::everywhere(64 << 10);
        run.mix.limits.expire_keys_max = 1;
        run.mix.limits.redis_programs.first_attempt = std::time::Duration::from_nanos(300);
    });
    let sets = String::from_iter((0..5000).map(|key| format!("SET {key} 1 EX 20;")));
    let client = scene.begin(0, &format!("MULTI;SET kept 1;{sets}EXEC"));
    scene.pass(20 * SECOND + 100 * MILLI);
    assert!(scene.clients[client].reply.is_some() && stored_keys(&scene) > 3000);
    assert_eq!(scene.call(0, "MULTI;DBSIZE;DBSIZE;EXEC"), "1 1");
}
