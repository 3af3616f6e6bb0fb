//! `SORT`, geo searches, bitmaps and `LCS`: examples, and what a comparison with Valkey cannot check.

#![allow(clippy::unwrap_used)]

use ringfort_redis::command;
use ringfort_redis::testing::Server;
use ringfort_request::redis::Grants;

use crate::long::request;
use crate::types::{check, filled, words};

/// The counted work of a command that succeeds.
pub(crate) fn work_of(server: &mut Server, line: &str) -> u64 {
    let call = words(line);
    server.with_db(|db| db.call(command::resolve(&call)?, &call).map(|_| db.work())).unwrap()
}

#[test]
fn sort_finds_weights_and_values_in_other_keys() {
    let script = "MSET w1 5 w3 -1 -> OK
        HSET w2 name two -> 1
        SORT s BY w* GET # GET w*->name -> 3 $ 2 two 1 $
        SORT_RO z BY nosort DESC LIMIT 1 5 -> 2 1
        SORT l DESC LIMIT 0 2 GET w* STORE h -> 2
        LPOS h '' -> 1
        SORT l BY w*->name -> ERR One or more scores can\\'t be converted into double";
    let server = &mut filled(3);
    check(server, script);
    check(server, &format!("SORT l GET {}* -> $ $ $", "w".repeat(5000)));
}

#[test]
fn a_reader_can_query_but_needs_a_grant_for_each_computed_key() {
    let server = &mut filled(2);
    server.run("MSET w1 1 w2 2\nPFADD p a");
    let read = ["l", "p", "w1", "z"].map(|name| format!("{{redis0}}/{name}").into()).into();
    server.connection.client.grants = Some(Grants { read, write: Vec::new() });
    check(
        server,
        "PFCOUNT p -> 1\nSORT l LIMIT 0 1 GET w* -> 1\nGEORADIUSBYMEMBER z 1 1 km -> 1 2",
    );
    let denied = "SORT l BY w*, SORT_RO l GET w*, SORT l GET absent*->f, SORT l STORE l, PFADD p b, PFMERGE p, \
        BITOP NOT w1 w1, LCS w1 w2, GEORADIUS z 0 0 1 m STORE z";
    for line in denied.split(", ") {
        assert!(server.run(line).starts_with("-NOPERM"), "{line}");
    }
}

#[test]
fn each_key_that_a_query_reads_is_one_hit_or_miss() {
    let server = &mut filled(3);
    server.run("HSET h1 f 1\nPFADD p a");
    for (line, expected) in [
        ("SORT l BY h*->f STORE m", (2, 2)),
        ("PFADD p b", (0, 0)),
        ("PFMERGE q p", (1, 1)),
        ("BITOP OR b p q absent", (2, 1)),
        ("GEOSEARCHSTORE y z FROMMEMBER 1 BYRADIUS 1 m", (1, 0)),
    ] {
        let activity = server.execute(&request(words(line))).activity.unwrap_or_default();
        assert_eq!((activity.hits, activity.misses), expected, "{line}");
    }
}

#[test]
fn a_search_reads_only_nearby_members() {
    let server = &mut Server::new(1);
    let places = String::from_iter((0..1600).map(|n| format!(" {} {} {n}", n / 40, n % 40)));
    server.run(&format!("GEOADD g{places} 180 0 east -180 0 west"));
    let near = "GEOSEARCH g FROMLONLAT 20 20.4 BYRADIUS 80 km ASC";
    check(server, &format!("{near} -> 820 821\nGEORADIUS g -179.9 0 20 km DESC -> east west"));
    let all = work_of(server, "GEORADIUS g 0 0 inf m");
    assert!(work_of(server, near) < all / 20);
    assert!(work_of(server, "GEORADIUS g 0 0 inf m COUNT 2 ANY") < all / 20);
}

#[test]
fn large_strings_are_combined_searched_and_refused_by_lcs() {
    let script = "SETBIT a 600001 1 -> 0
        SETBIT b 300000 1 -> 0
        BITOP XOR c b a -> 75001
        BITPOS c 1 300001 -1 BIT -> 600001
        BITOP AND d b c -> 75001
        BITOP NOT d d -> 75001
        BITPOS d 0 -> 300000
        BITPOS d 0 40000 -> 600008
        BITPOS d 0 40000 -1 -> -1
        BITCOUNT d -> 600007
        LCS a b -> ERR String too long for LCS: the product of the lengths may be at most 134217728
        MSET a ringfort b rainforest -> OK
        LCS a b -> rinfort";
    check(&mut Server::new(1), script);
}
