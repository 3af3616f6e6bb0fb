//! Which scripts a database knows.

use ringfort_redis::Leader;
use ringfort_redis::testing::Server;

use super::{assert_has, call, eval};

fn load(server: &mut Server, script: &str) -> String {
    call(server, &["SCRIPT", "LOAD", script]).strip_prefix('$').unwrap().into()
}

#[test]
fn a_script_belongs_to_its_database_and_survives_its_leader() {
    let server = &mut Server::new(1);
    let digest = load(server, "return redis.call('incr', 'a')").to_uppercase();
    server.leader = Leader::new(2);
    server.run("FLUSHALL");
    assert_eq!(call(server, &["EVALSHA", &digest, "0"]), ":1");
    assert_has(&call(server, &["EVALSHA_RO", &digest, "0"]), "read-only scripts");
    assert_eq!(call(server, &["EVAL_RO", "return redis.call('get', 'a')", "0"]), "$1");
    assert_has(&eval(server, "redis.call('eval', 'return 1', 0)"), "not allowed from script");
    for change in ["SELECT 1", "SELECT 0\r\nSCRIPT FLUSH"] {
        server.run(change);
        assert_has(&call(server, &["EVALSHA", &digest, "0"]), "-NOSCRIPT");
    }
    assert_eq!(server.store.keys.len(), 1);
}

#[test]
fn a_script_that_another_api_has_changed_is_unknown_until_it_is_sent_again() {
    let server = &mut Server::new(1);
    let digest = load(server, "return 1");
    server
        .store
        .keys
        .values_mut()
        .for_each(|stored| stored.value = "return 'another reply than before'".into());
    server.leader = Leader::new(2);
    assert_has(&call(server, &["EVALSHA", &digest, "0"]), "-NOSCRIPT");
    assert_eq!(call(server, &["SCRIPT", "EXISTS", &digest]), "*[:0]");
    assert_eq!(eval(server, "return 1"), ":1");
    assert_eq!(call(server, &["SCRIPT", "EXISTS", &digest]), "*[:1]");
}

#[test]
fn the_oldest_scripts_are_dropped_beyond_the_number_and_the_size() {
    for (kept, bytes) in [(1000, 16), (64, 128 << 10)] {
        let server = &mut Server::new(1);
        let script = |number: usize| format!("return {number:4}--{}", "-".repeat(bytes - 13));
        let digests: Vec<_> = (0..kept + 2).map(|number| load(server, &script(number))).collect();
        assert_eq!(call(server, &["SCRIPT", "EXISTS", &digests[1], &digests[2]]), "*[:0, :1]");
        assert_eq!(call(server, &["EVALSHA", &digests[2], "0"]), ":2");
        assert_eq!(server.store.keys.len(), 2 * kept + 1);
    }
}
