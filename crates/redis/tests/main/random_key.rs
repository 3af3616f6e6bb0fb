//! The choices and the cost of `RANDOMKEY`.

use std::collections::BTreeSet;

use ringfort_redis::testing::Server;
use ringfort_redis::{Moment, Reply, Round, command};
use ringfort_request::redis::Grants;
use ringfort_types::ShardTime;
use ringfort_types::random::Random;

use crate::costs::Metered;
use crate::keys::server_with_keys;
use crate::queries::work_of;
use crate::types::{check, words};

#[test]
fn every_key_can_be_chosen() {
    let server = &mut Server::new(1);
    let wide = (0..=255).step_by(3).flat_map(|byte| [vec![b'k', byte], vec![b'k', byte, 255]]);
    for name in
        wide.chain([vec![], vec![b'k'], vec![255; 4080], [vec![b'k', 5], vec![255; 20]].concat()])
    {
        server.call(&[&b"SET"[..], &name, b"1"]);
    }
    let mut seen = BTreeSet::new();
    assert!(
        (0..5000)
            .any(|_| seen.insert(server.call(&["RANDOMKEY"]))
                && seen.len() == server.store.keys.len())
    );
    assert!(!seen.contains(
        &b"$-1
"[..]
    ));
}

#[test]
fn few_keys_are_listed_and_only_readable_keys_are_chosen() {
    let server = &mut server_with_keys(10_000);
    assert!(work_of(server, "RANDOMKEY") < work_of(server, "DBSIZE") / 10);
    for (prefix, expected) in [("{redis0}/key:9876", "key:9876"), ("{redis0}/other", "$")] {
        let read = vec!["{redis1}/".into(), "{redis0}/absent".into(), prefix.into()];
        server.connection.client.grants = Some(Grants { read, write: vec!["".into()] });
        check(server, &format!("RANDOMKEY -> {expected}"));
    }
}

#[test]
fn the_only_key_is_found_among_expired_and_deleted_keys() {
    let server = &mut Server::new(1);
    server.run(&String::from_iter((0..500).map(|n| format!("SET {n} 1 PX 1\n"))));
    server.store.time = ShardTime(10);
    check(server, "RANDOMKEY -> $\nSET 98 1 -> OK\nRANDOMKEY -> 98");
    server.run("MULTI\nRENAME 98 new\nRANDOMKEY");
    check(server, "EXEC -> OK new");
}

/// Draws keys from a store with a counter. Returns the keys, and the mean work of a draw.
fn draw(names: &[String], count: u32) -> (Vec<Reply>, u128) {
    let (mut server, call) = (Server::new(1), words("RANDOMKEY"));
    server.call(&words(&format!("MSET {} 1", names.join(" 1 "))));
    let mut round = Round::new(Moment { time: server.store.time, unix_ms: 0 });
    let mut store = Metered::new(server.store);
    let drawn = Vec::from_iter((0..count).flat_map(|_| {
        round.run_internal((&mut store, &mut server.leader), 0, |db| {
            db.call(command::resolve(&call)?, &call)
        })
    }));
    (drawn, round.work().as_nanos() / u128::from(count))
}

#[test]
fn a_shared_prefix_adds_little_work() {
    let mut random = Random::new(1);
    let digests = Vec::from_iter((0..5000).map(|_| format!("{:016x}", random.next())));
    for prefix_len in [0, 60, 2000] {
        let prefix = "p".repeat(prefix_len);
        let work = draw(&Vec::from_iter(digests.iter().map(|it| format!("{prefix}{it}"))), 50).1;
        assert!(work < 65_000, "{prefix_len}: {work}");
    }
}

#[test]
fn similar_keys_are_chosen_about_equally_often_and_a_single_key_rarely() {
    let mut names = Vec::from_iter((0..300).map(|n| format!("user:{n:03}:name")));
    names.extend(["config", "version"].map(String::from));
    let drawn = draw(&names, 3000).0;
    for name in names {
        let reply = Reply::bulk(name.clone());
        let count = drawn.iter().filter(|it| **it == reply).count();
        assert!((1..40).contains(&count), "{name}: {count}");
    }
}
