//! The choices and the cost of `RANDOMKEY`.

use std::collections::BTreeSet;

use ringfort_redis::testing::Server;
use ringfort_request::redis::Grants;
use ringfort_types::ShardTime;

use crate::keys::server_with_keys;
use crate::queries::work_of;
use crate::types::check;

#[test]
fn every_key_can_be_chosen() {
    let server = &mut Server::new(1);
    let wide = (0..=255).step_by(3).flat_map(|byte| [vec![b'k', byte], vec![b'k', byte, 255]]);
    for name in wide.chain([vec![], vec![b'k'], vec![255; 4080]]) {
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
