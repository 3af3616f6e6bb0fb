//! `KEYS` and `DBSIZE` of a large database, beside writers, expiry and failovers.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_request::{Condition, Operation};

use super::scene::{SHARDS, Scene, database_in};
use super::task::{key, put, txn};
use crate::cluster::disk_engines::DiskEngines;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::script::TIMEOUT;

const SEED: u64 = 13_500_000;
const JOBS: usize = 1500;

/// Each job has the name `a:N` or `z:N`. The database has no counter, and a listing takes many turns.
fn with_jobs(seed: u64, is_on_disk: bool, bytes_max: usize) -> Scene {
    let mut scene = Scene::with(seed, 3, |run| {
        if is_on_disk {
            run.disk_engines = DiskEngines::everywhere(32 << 10);
        }
        run.mix.limits.redis_listed_keys_max = usize::MAX;
        let limits = &mut run.mix.limits.redis_programs;
        (limits.slice, limits.piece_bytes, limits.bytes) =
            (Duration::from_nanos(300), 100, bytes_max);
    });
    let names = Vec::from_iter((0..JOBS).map(|job| format!(" {} 1", name(job, false))));
    for part in names.chunks(250) {
        assert_eq!(scene.call(scene.leader, &format!("MSET{}", part.concat())), "OK");
    }
    scene.pass(2 * SECOND);
    scene
}

fn name(job: usize, is_moved: bool) -> String {
    format!("{}:{job}", if (job % 2 == 1) == is_moved { "a" } else { "z" })
}

fn assert_has_each_job_once(reply: &str) {
    let jobs = Vec::from_iter(reply.split(' ').filter_map(|it| Some(it.split_once(':')?.1)));
    assert_eq!([jobs.len(), BTreeSet::from_iter(&jobs).len()], [JOBS; 2], "{reply}");
}

/// Changes a job through Redis, through the key API, or in a transaction across shards.
fn change(scene: &mut Scene, moved: &mut [bool]) {
    let (job, database) = (scene.run.random.index(JOBS), scene.database);
    let (old, new) = (name(job, moved[job]), name(job, !moved[job]));
    let delete = Operation::Delete { key: key(database, &old), condition: Condition::Always };
    let mut operations = vec![delete, put(key(database, &new))];
    match scene.run.random.below(5) {
        0 => return assert_eq!(scene.call(scene.leader, &format!("SET {old} 2")), "OK"),
        1 => {
            // The batch is rolled back.
            let other = (job + 1) % JOBS;
            let key = key(database, &name(other, moved[other]));
            operations.push(Operation::Delete { key, condition: Condition::Absent });
            scene.answer(txn(operations));
            return;
        }
        2 => assert_eq!(scene.call(scene.leader, &format!("RENAME {old} {new}")), "OK"),
        choice => {
            operations.extend((choice == 3).then(|| put(key(database_in(SHARDS - 1), "other"))));
            assert!(scene.answer(txn(operations)).results.is_ok());
        }
    }
    moved[job] = !moved[job];
}

#[test]
fn listings_show_one_moment_while_writers_go_on() {
    for seed in SEED..SEED + 2 {
        let (mut scene, mut moved) = (with_jobs(seed, seed % 2 == 1, 1 << 30), vec![false; JOBS]);
        // More listings than a database runs at once, one of them in a request that writes.
        let lines = ["KEYS *", "KEYS *;DEL nothing;KEYS ?:*", "KEYS *:*", "DBSIZE", "DBSIZE"];
        let clients = lines.map(|line| scene.begin(scene.follower, line));
        let mut changes = 0;
        while clients.iter().any(|client| scene.clients[*client].reply.is_none()) {
            change(&mut scene, &mut moved);
            changes += 1;
            assert!(changes < 10_000, "the listings do not end");
        }
        assert!(changes >= 10, "only {changes} writes were answered during the listings");
        for (line, client) in lines.into_iter().zip(clients) {
            let reply = scene.clients[client].reply.as_deref().unwrap();
            match line {
                "DBSIZE" => assert_eq!(reply, JOBS.to_string()),
                _ => assert_has_each_job_once(reply),
            }
        }
    }
}

#[test]
fn keys_with_one_deadline_are_all_listed_or_none() {
    let (mut scene, mut seen) = (with_jobs(SEED + 2, true, 1 << 30), BTreeSet::new());
    for millis in [5, 10, 20, 40, 80, 160, 320] {
        let sets =
            String::from_iter(["0", "b", "y", "~"].map(|it| format!("SET {it} 1 PX {millis};")));
        scene.call(scene.leader, &format!("MULTI;{sets}EXEC"));
        scene.pass(20 * MILLI);
        let listed = scene.call(scene.leader, "KEYS ?");
        seen.insert(listed.split_whitespace().count());
        if listed.is_empty() {
            assert_eq!(scene.call(scene.follower, "EXISTS 0 b y ~"), "0");
        }
    }
    assert_eq!(seen, [0, 4].into());
}

#[test]
fn a_listing_begins_again_under_the_next_leader() {
    let mut scene = with_jobs(SEED + 3, true, 1 << 30);
    let client = scene.begin(scene.follower, "KEYS *");
    assert_eq!(scene.reply(client, 5 * MILLI), None);
    scene.run.power_off(scene.leader);
    assert_has_each_job_once(&scene.reply(client, TIMEOUT).unwrap());
}

#[test]
fn only_a_reply_beyond_the_memory_limit_fails() {
    let mut scene = with_jobs(SEED + 4, false, 4096);
    let reply = scene.call(scene.follower, "KEYS *");
    assert!(reply.contains("limits.redis_program_bytes"), "{reply}");
    assert_eq!(scene.call(scene.follower, "KEYS *:1499"), name(1499, false));
}
