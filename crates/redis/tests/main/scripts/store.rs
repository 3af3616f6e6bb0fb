//! Which scripts a database knows.

use ringfort_redis::testing::Server;
use ringfort_redis::{Admission, Leader, Moment, Round};
use ringfort_request::redis::{Effect, Grants, Programs, RedisRequest};
use ringfort_types::ShardTime;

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
        eval(server, &script(9999));
        assert_eq!(call(server, &["EVALSHA", &digests[2], "0"]), ":2", "EVAL has its own limit");
    }
}

#[test]
fn a_user_displaces_no_script_of_another_user() {
    let server = &mut Server::new(1);
    let mut load_as = |user: &'static str, numbers: std::ops::Range<usize>| {
        server.connection.client.user = user.into();
        Vec::from_iter(numbers.map(|number| load(server, &format!("return {number}"))))
    };
    let [anonymous, shared] = [load_as("", 5000..5001), load_as("ada", 0..1)];
    let flood = load_as("bob", 0..1002);
    let exist =
        call(server, &["SCRIPT", "EXISTS", &anonymous[0], &shared[0], &flood[1], &flood[2]]);
    assert_eq!(exist, "*[:1, :1, :0, :1]");
    call(server, &["SCRIPT", "FLUSH"]);
    assert!(server.store.keys.is_empty());
}

#[test]
fn the_scripts_of_any_number_of_users_can_be_flushed() {
    let server = &mut Server::new(1);
    let put = |user| Effect::Put {
        key: format!("{{redis0}}~su{user:040}l").into(),
        value: "".into(),
        due: None,
    };
    server.store.apply((0..150_000).map(put).collect());
    assert_eq!(call(server, &["SCRIPT", "FLUSH"]), "+OK");
    assert!(server.store.keys.is_empty());
}

#[test]
fn a_reader_can_load_and_run_scripts_but_cannot_write_or_flush() {
    let server = &mut Server::new(1);
    server.connection.client.grants =
        Some(Grants { read: vec!["{redis0}/a".into()], write: vec![] });
    let digest = load(server, "return redis.call(unpack(ARGV))");
    assert_eq!(call(server, &["EVALSHA", &digest, "0", "exists", "a"]), ":0");
    assert_has(&call(server, &["EVALSHA", &digest, "0", "exists", "b"]), "-NOPERM");
    assert_has(&call(server, &["EVALSHA", &digest, "0", "incr", "a"]), "-NOPERM");
    assert_has(&call(server, &["SCRIPT", "FLUSH"]), "-NOPERM");
    server.run("SELECT 1");
    assert_has(&eval(server, "return 1"), "-NOPERM this user has no grant in database 1");
}

#[test]
fn on_a_full_node_the_first_write_of_a_new_script_decides() {
    let server = &mut Server::new(1);
    server.run("SET a 1");
    for (script, is_exempt) in [
        ("return 1", true),
        ("redis.call('del', 'a') redis.call('incr', 'b')", true),
        ("redis.call('incr', 'b') error('late')", false),
        ("#!lua flags=allow-oom\nredis.call('incr', 'b')", true),
    ] {
        let request = RedisRequest {
            sequence: 1,
            programs: Programs::of_commands([["EVAL".into(), script.into(), "0".into()]]),
            value_bytes_max: u64::MAX,
            program_bytes_max: u64::MAX,
            ..RedisRequest::default()
        };
        let (mut round, mut asked) = (Round::new(Moment { time: ShardTime(0), unix_ms: 0 }), None);
        let answer = round.run((&mut server.store, &mut server.leader), &request, &mut |growth| {
            asked = Some(growth.removes_first);
            Admission::Admit
        });
        assert_eq!(asked, Some(is_exempt), "{script}: {answer:?}");
    }
}

#[test]
fn the_stored_form_of_scripts_never_changes() {
    let server = &mut Server::new(1);
    load(server, "return 1");
    eval(server, "return 2");
    assert_eq!(crate::pages::dump(server), include_str!("../../../fixtures/scripts-level6.txt"));
}

#[test]
fn the_stored_form_of_the_scripts_of_a_user_never_changes() {
    let server = &mut Server::new(1);
    server.connection.client.user = "ada".into();
    load(server, "return 1");
    eval(server, "return 2");
    assert_eq!(crate::pages::dump(server), include_str!("../../../fixtures/scripts-level7.txt"));
}
