//! Commands that add to one collection have the same results together as one by one.

use std::sync::Arc;

use proptest::prelude::*;
use ringfort_redis::testing::Server;
use ringfort_redis::{Admission, Moment, Round, requests_in_series};
use ringfort_request::redis::{Events, Grants, Programs, RedisRequest};
use ringfort_types::ShardTime;

use crate::keys::limit;

const READS: &str = "ZRANGE z 0 -1 WITHSCORES\nHGETALL h\nSMEMBERS s\nLRANGE l 0 -1\nXRANGE x - +";

/// Several commands for one key. Some fail, change nothing, have the wrong type, or interrupt the series.
fn commands() -> impl Strategy<Value = Vec<String>> {
    let steps = prop::collection::vec((0..16_u8, 0..60_u8, 0..9_u8), 1..90);
    (0..5_usize, steps).prop_map(|(kind, steps)| {
        let key = ["z", "h", "s", "l", "x"][kind];
        let command = |(variant, member, score): (u8, u8, u8)| match (kind, variant) {
            (_, 0) if member < 6 => format!("DEL {key}"),
            (_, 0) if member < 12 => format!("SADD {key} m{member}"),
            (_, 0) if member < 18 => format!("ZADD {key} nan m"),
            (0, ..4) => format!("ZINCRBY z {score} m{member}"),
            (0, ..8) => format!("ZADD z GT CH {score} m{member}"),
            (0, _) => format!("ZADD z {score} m{member}"),
            (1, _) => format!("HSET h m{member} {}", "v".repeat(1 + 9 * usize::from(score))),
            (2, _) => format!("SADD s m{member} n{score}"),
            (3, ..8) => format!("LPUSH l m{member}"),
            (3, _) => format!("RPUSH l m{member}"),
            (_, ..2) => format!("XADD x NOMKSTREAM MAXLEN {member} * f {score}"),
            _ => format!("XADD x * f {score}"),
        };
        steps.into_iter().map(command).collect()
    })
}

fn server() -> Server {
    let mut server = Server::new(1);
    (server.leader.page_bytes, server.leader.events) = (96, Events(u16::MAX));
    server
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn replies_events_and_contents_are_those_of_single_commands(
        pipelines in prop::collection::vec(commands(), 1..5),
    ) {
        let (mut piped, mut single) = (server(), server());
        for pipeline in pipelines {
            let replies = String::from_iter(pipeline.iter().map(|command| single.run(command)));
            prop_assert_eq!(piped.run(&pipeline.join("\n")), replies);
        }
        prop_assert!(!single.store.messages.is_empty() || single.store.keys.is_empty());
        prop_assert_eq!(&piped.store.messages, &single.store.messages);
        prop_assert_eq!(piped.run(READS), single.run(READS));
        piped.sweep();
        prop_assert!(piped.audit().damaged.is_empty());
    }
}

fn request(commands: &[&str]) -> RedisRequest {
    let words = |command: &&str| Vec::from_iter(command.split(' ').map(|it| it.to_owned().into()));
    RedisRequest {
        programs: Programs::of_commands(commands.iter().map(words)),
        sequence: 1,
        value_bytes_max: 1 << 20,
        program_bytes_max: 1 << 20,
        ..RedisRequest::default()
    }
}

/// Runs requests as one series on a list of one element. Returns the replies to each request, and the length of the list.
fn together(requests: &[&[&str]], admission: &Admission) -> (Vec<String>, String) {
    let mut server = Server::new(1);
    server.run("RPUSH l first");
    let requests = Vec::from_iter(requests.iter().map(|commands| Arc::new(request(commands))));
    assert_eq!(requests_in_series(requests.iter().map(AsRef::as_ref)), requests.len());
    let mut round = Round::new(Moment { time: ShardTime(0), unix_ms: 0 });
    let on = (&mut server.store as _, &mut server.leader);
    let answers = round.run_together(on, &requests, &mut |_| admission.clone());
    server.store.apply(round.finish().to_vec());
    let replies = answers.iter().map(|answer| {
        assert_eq!(answer.lengths.iter().sum::<u32>() as usize, answer.replies.len());
        String::from_utf8_lossy(&answer.replies).replace("\r\n", "")
    });
    (replies.collect(), server.run("LLEN l").trim().into())
}

#[test]
fn each_request_of_a_series_gets_its_own_replies() {
    let requests: [&[_]; 3] = [&["RPUSH l a"], &["LPUSH l b c", "RPUSH l d"], &["lpush l e"]];
    let (replies, len) = together(&requests, &Admission::Admit);
    assert_eq!((replies.join(" "), len), (":2 :4:5 :6".into(), ":6".into()));
}

#[test]
fn a_series_of_requests_that_fails_or_lacks_room_changes_nothing() {
    let nothing = (vec![], ":1".to_owned());
    assert_eq!(together(&[&["RPUSH l a"], &["SADD l b"]], &Admission::Admit), nothing);
    assert_eq!(together(&[&["RPUSH l a"], &["RPUSH l b"]], &Admission::Wait), nothing);
}

#[test]
fn only_requests_with_the_same_key_permissions_limits_and_protocol_form_a_series() {
    let push = || request(&["RPUSH l a"]);
    for other in [
        request(&["RPUSH other a"]),
        request(&["RPUSH l a", "LLEN l"]),
        request(&["RPUSH l a"; 63]),
        request(&[]),
        RedisRequest { database: 1, ..push() },
        RedisRequest { is_resp3: true, ..push() },
        RedisRequest { grants: Some(Grants::default()), ..push() },
        RedisRequest { value_bytes_max: 1 << 19, ..push() },
        RedisRequest { program_bytes_max: 1 << 19, ..push() },
        RedisRequest { sequence: 0, ..push() },
    ] {
        assert_eq!(requests_in_series([&push(), &push(), &other, &push()].into_iter()), 2);
    }
}

/// Pushes 16 elements in one request, of which the node admits `bytes_max` bytes. Returns the replies and the number of admissions.
fn push(bytes_max: usize) -> (String, usize) {
    let mut server = Server::new(1);
    server.run("RPUSH l first");
    let request = request(&["RPUSH l 12345678"; 16]);
    let (mut round, mut admissions) = (Round::new(Moment { time: ShardTime(0), unix_ms: 0 }), 0);
    let answer = round.run((&mut server.store, &mut server.leader), &request, &mut |growth| {
        assert_eq!(growth.is_tentative, admissions == 0);
        admissions += 1;
        if growth.bytes <= bytes_max { Admission::Admit } else { Admission::Refuse("full".into()) }
    });
    server.store.apply(round.finish().to_vec());
    let replies = String::from_utf8_lossy(&answer.expect("nothing waits").replies).into_owned();
    assert_eq!(server.run("LLEN l"), format!(":{}\r\n", 17 - replies.matches("-OOM").count()));
    (replies, admissions)
}

#[test]
fn a_series_is_stored_once() {
    assert_eq!(push(usize::MAX), (String::from_iter((2..=17).map(|len| format!(":{len}\r\n"))), 1));
}

#[test]
fn a_node_with_little_room_takes_the_first_commands_of_a_series() {
    let (replies, _) = push(100);
    assert!(replies.starts_with(":2\r\n:3\r\n") && replies.ends_with("full\r\n"), "{replies}");
}

#[test]
fn an_element_above_the_limit_is_refused_although_the_next_command_replaces_it() {
    let mut server = Server::new(1);
    limit(&mut server, 1000, 1 << 20);
    server.run("HSET h f v");
    let replies = server.run(&format!("HSET h f {}\nHSET h f w", "v".repeat(1500)));
    assert!(replies.starts_with("-ERR") && replies.ends_with(":0\r\n"), "{replies}");
}
