//! The stored form of a HyperLogLog. The comparison with Valkey checks the estimates.

use ringfort_redis::testing::Server;

use crate::queries::work_of;
use crate::types::check;

/// A `PFADD` of the numbers below `count`.
pub(crate) fn pfadd(name: &str, count: u32) -> Vec<String> {
    ["PFADD".into(), name.into()].into_iter().chain((0..count).map(|n| n.to_string())).collect()
}

#[test]
fn a_value_is_sparse_while_it_is_small_and_keeps_its_deadline() {
    let server = &mut Server::new(1);
    server.call(&pfadd("large", 2000));
    server.run("PFADD p a b c");
    assert_eq!(server.call(&["GET", "p"]), b"$27\r\nHYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80`\xf3\x80P\xb1\x84K\xfb\x80BZ\r\n");
    let script = "EXPIRE p 100 -> 1
        PFADD p a -> 0
        PFADD p d -> 1
        PFCOUNT p absent -> 4
        PFMERGE p large -> OK
        STRLEN p -> 12304
        TTL p -> 100";
    check(server, script);
}

#[test]
fn a_corrupt_value_gets_an_error_and_stays() {
    let server = &mut Server::new(1);
    let cases: [(u8, &[u8], &str); 7] = [
        (0, b"\x7f\xff", "-WRONGTYPE"),
        (2, b"\x7f\xff", "-WRONGTYPE"),
        (1, b"", "-INVALIDOBJ"),
        (1, b"\x7f", "-INVALIDOBJ"),
        (1, b"\x7f\xfe", "-INVALIDOBJ"),
        (1, b"\x7f\xfe\x83", "-INVALIDOBJ"),
        (1, b"\x7f\xff\x80", "-INVALIDOBJ"),
    ];
    for (encoding, body, error) in cases {
        server.call(&[&b"SET"[..], b"p", &[b"HYLL", &[encoding][..], &[0xff; 11], body].concat()]);
        let before = server.store.keys.clone();
        for line in ["PFADD p a", "PFCOUNT p", "PFCOUNT q p", "PFMERGE p", "PFMERGE q p"] {
            assert!(server.run(line).starts_with(error), "{line}: {body:?}");
        }
        assert_eq!(server.store.keys, before);
    }
    // No element can give a register this value.
    server.call(&[&b"SET"[..], b"p", &[&b"HYLL\0"[..], &[0xff; 12299]].concat()]);
    check(server, "PFCOUNT p -> 9223372036854775807");
}

#[test]
fn a_large_value_stores_its_current_count() {
    for count in [500, 5000] {
        let server = &mut Server::new(1);
        server.call(&pfadd("p", count / 2));
        server.call(&pfadd("p", count));
        server.run("PFMERGE q p");
        let computed = server.run("PFCOUNT p absent");
        assert_eq!(server.run("PFCOUNT p\nPFCOUNT q"), computed.repeat(2));
        assert!(work_of(server, "PFCOUNT p") <= work_of(server, "GET p"));
    }
}
