//! Compares the figures of `INFO`, `DBSIZE`, `XINFO`, `XLEN` and `XPENDING` with the data, after trims, deletes, expiry and failovers.

use std::sync::Arc;

use ringfort_node::KeyRequest;
use ringfort_request::Expected;
use ringfort_request::redis::{ProgramOptions, Programs, RedisRequest};
use ringfort_types::ShardId;

use super::Value;
use super::scene::Scene;
use crate::cluster::disk_engines::DiskEngines;
use crate::cluster::mix::{MILLI, SECOND};

const SEED: u64 = 13_500_100;
const DAY_MS: i64 = 86_400_000;

/// Stops the leader until another node leads.
fn fail_over(scene: &mut Scene) {
    let old = scene.run.leader_of(ShardId(0)).unwrap();
    scene.run.power_off(old);
    scene.until(|scene| scene.run.leader_of(ShardId(0)).is_some());
    scene.run.power_on(old);
    scene.pass(2 * SECOND);
    scene.leader = scene.run.leader_of(ShardId(0)).unwrap();
}

fn numbers(reply: &str) -> Vec<i64> {
    reply.split_whitespace().map(|it| it.parse().unwrap_or_else(|_| panic!("{reply}"))).collect()
}

/// The figures that `INFO keyspace` gets from the leader.
fn census(scene: &mut Scene) -> Vec<i64> {
    let options = ProgramOptions { counts_deadlines: true, ..ProgramOptions::default() };
    let request = RedisRequest {
        database: scene.database,
        session: scene.run.random.next_u64(),
        programs: Programs::of_program([["dbsize".into()]], options),
        program_bytes_max: u64::MAX,
        may_be_long: true,
        ..RedisRequest::default()
    };
    let result = scene.answer(KeyRequest::Redis(ShardId(0), request.into())).into_other();
    let answer = Expected::<Arc<RedisRequest>>::default().answer(result).unwrap();
    numbers(&Value::last_of(str::from_utf8(&answer.replies).unwrap()).unwrap())
}

#[test]
fn the_figures_of_a_database_equal_a_count_of_its_keys() {
    const NAMES: u64 = 40;
    let look = format!(
        "MULTI;DBSIZE;{}EXEC",
        String::from_iter((0..NAMES).map(|it| format!("PTTL {it};")))
    );
    for (seed, listed_keys_max) in (SEED..).zip([4, 4, usize::MAX]) {
        let mut scene = Scene::with(seed, 3, |run| {
            run.mix.limits.redis_listed_keys_max = listed_keys_max;
            // Expired keys stay in the store for a while.
            run.mix.limits.expire_keys_max = 1;
            if seed % 2 == 1 {
                run.disk_engines = DiskEngines::everywhere(64 << 10);
            }
        });
        for round in 0..30 {
            let random = &mut scene.run.random;
            let writes = String::from_iter((0..12).map(|_| {
                let (name, other) = (random.below(NAMES), random.below(NAMES));
                match random.below(8) {
                    0 => format!("DEL {name};"),
                    1 => format!("PERSIST {name};"),
                    2 => format!("RENAME {name} {other};"),
                    3 => format!("RPUSH {name} {other:0300};"),
                    4 => format!("EXPIRE {name} {};", 1000 + 100 * other),
                    5 => format!("SET {name} 1 EX {};", 1000 + 100 * other),
                    _ => format!("SET {name} 1 PX 100;"),
                }
            }));
            scene.call(scene.follower, &format!("{writes}PING"));
            scene.pass(101 * MILLI);
            if round % 10 == 5 {
                fail_over(&mut scene);
            }
            let (began, counted) = (scene.run.now, census(&mut scene));
            let found = numbers(&scene.call(scene.follower, &look));
            let ttls = Vec::from_iter(found[1..].iter().copied().filter(|it| *it >= 0));
            let keys = found[1..].iter().filter(|it| **it != -2).count();
            let [keys, expires] = [keys, ttls.len()].map(|it| i64::try_from(it).unwrap());
            assert_eq!([found[0], counted[0], counted[1]], [keys, keys, expires], "seed {seed}");
            let older_ms = counted[2] - ttls.iter().sum::<i64>() / expires.max(1);
            let passed_ms = i64::try_from((scene.run.now - began) / MILLI).unwrap();
            assert!((0..=passed_ms + 1).contains(&older_ms), "seed {seed}: {older_ms}");
        }
        scene.run.check_counters(ShardId(0)).unwrap();
    }
}

/// The value after the first occurrence of a field's name.
fn field<'a>(reply: &'a str, name: &str) -> &'a str {
    reply.split(' ').skip_while(|word| *word != name).nth(1).unwrap_or_else(|| panic!("{reply}"))
}

#[test]
fn the_figures_of_a_stream_equal_a_count_of_its_entries() {
    let (mut scene, mut added, mut known) = (Scene::new(SEED + 10, 3, None), 0, 0);
    let node = scene.follower;
    scene.call(node, "XGROUP CREATE x g 0 MKSTREAM");
    for round in 0..200 {
        let (choice, count) = (scene.run.random.below(12), scene.run.random.between(1, 4));
        let id = (added + 1_u64).saturating_sub(3 * count).max(1);
        let line = match choice {
            0..4 => {
                added += count;
                String::from_iter((added - count + 1..=added).map(|id| format!("XADD x {id} f v;")))
            }
            4..7 => format!("XREADGROUP GROUP g c{count} COUNT {count} STREAMS x >;"),
            7 => format!("XACK x g {id} {};", id + 1),
            8 => format!("XDEL x {id};"),
            9 => format!("XAUTOCLAIM x g c{count} 0 0 COUNT {count};"),
            _ => format!("XTRIM x MAXLEN {count};"),
        };
        scene.call(node, &format!("{line}PING"));
        if round % 70 == 35 {
            fail_over(&mut scene);
        }
        let [stream, group, consumers, summary, pending, length] = [
            "XINFO STREAM x",
            "XINFO GROUPS x",
            "XINFO CONSUMERS x g",
            "XPENDING x g",
            "XPENDING x g - + 999",
            "XLEN x",
        ]
        .map(|line| scene.call(node, line));
        let last = field(&group, "last-delivered-id");
        let [entries, waiting] = ["-".to_owned(), format!("({last}")].map(|first| {
            scene.call(node, &format!("XRANGE x {first} +")).matches('f').count().to_string()
        });
        assert_eq!([field(&stream, "length"), length.as_str()], [entries.as_str(); 2]);
        assert_eq!(field(&stream, "entries-added"), added.to_string());
        assert!(
            ["nil", waiting.as_str()].contains(&field(&group, "lag")),
            "{group}: {waiting} wait"
        );
        // The ids count the entries.
        assert!(
            ["nil", last.trim_end_matches("-0")].contains(&field(&group, "entries-read")),
            "{group}"
        );
        known += usize::from(field(&group, "lag") != "nil");
        let count = pending.matches('c').count().to_string();
        assert_eq!(
            [field(&group, "pending"), summary.split(' ').next().unwrap()],
            [count.as_str(); 2]
        );
        assert_eq!(field(&group, "consumers"), consumers.matches("name").count().to_string());
        for consumer in consumers.split("name ").skip(1) {
            assert_eq!(
                field(consumer, "pending"),
                pending.matches(&consumer[..2]).count().to_string()
            );
        }
    }
    assert!(known > 40, "{known}");
}

#[test]
fn an_idle_time_survives_steps_of_the_wall_clocks_and_a_failover() {
    let mut scene = Scene::new(SEED + 20, 3, None);
    let step_clocks = |scene: &mut Scene, days: i64| {
        (0..3).for_each(|node| scene.run.step_clock(node, days * DAY_MS));
    };
    step_clocks(&mut scene, 1);
    scene
        .call(scene.leader, "XADD x 1 f v;XGROUP CREATE x g 0;XREADGROUP GROUP g dead STREAMS x >");
    let delivered = scene.run.now;
    for (days, fails) in [(-1, false), (2, false), (-1002, true), (2000, true)] {
        scene.pass(3 * SECOND);
        if fails {
            fail_over(&mut scene);
        }
        step_clocks(&mut scene, days);
        // Each attempt of a living consumer is a write.
        scene.call(scene.leader, "XAUTOCLAIM x g alive 3600000 0");
        let reply = scene.call(scene.leader, "XPENDING x g - + 1");
        let (idle_ms, true_ms) = (field(&reply, "dead"), (scene.run.now - delivered) / MILLI);
        assert!(idle_ms.parse::<u64>().unwrap().abs_diff(true_ms) < 500, "{reply} after {true_ms}");
    }
}
