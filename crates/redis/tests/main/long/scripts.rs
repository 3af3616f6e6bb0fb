//! Scripts that pause inside Luau.

use std::time::Duration;

use ringfort_redis::ScriptHost;
use ringfort_redis::testing::Server;
use ringfort_request::redis::{Grants, RedisRequest};

use super::{force, reply_of, request, start};

/// Each script spends its time below other frames of C++ or Rust.
const SCRIPTS: [&str; 6] = [
    "local n = 0 for i = 1, 9 do n = n + #select(2, pcall(function() redis.call('incrby', 'a', 'b') end)) end return n",
    "local all = {5, 3, 8, 1, 9, 2} table.sort(all, function(a, b) return redis.call('echo', a) > '' .. b end) return all",
    "return (('abc'):rep(5):gsub('.', function(it) return redis.call('echo', it):upper() end))",
    "local f, all = coroutine.wrap(function() for i = 1, 9 do coroutine.yield(redis.call('echo', i)) end end), {} for i = 1, 9 do all[i] = f() end return all",
    "return cjson.encode(cmsgpack.unpack(cmsgpack.pack(cjson.decode('[' .. ('{\"a\":[1]},'):rep(5) .. '2]'))))",
    "xpcall(error, function() for i = 1, 300 do end end) error('the end')",
];

pub(super) fn eval(script: &str) -> RedisRequest {
    request(vec!["EVAL".into(), script.to_owned().into(), "0".into()])
}

#[test]
fn paused_scripts_and_short_scripts_do_not_disturb_each_other() {
    let server = &mut Server::new(1);
    server.leader.limits.slice = Duration::from_nanos(200);
    let mut runs = Vec::from(SCRIPTS.map(|script| (script, start(server, eval(script)))));
    let mut slices = 0;
    while !runs.is_empty() {
        slices += 1;
        runs.retain_mut(|(script, run)| {
            let Ok(result) = run.resume(&mut server.store) else { return true };
            assert_eq!(reply_of(result), server.execute(&eval(script)).replies);
            assert!(slices > 20, "{script}");
            false
        });
        assert_eq!(server.run("EVAL 'return 7' 0"), ":7\r\n");
        assert!(server.run("EVAL 'string.rep(1, 1e8)' 0").contains("memory limit of 64 MiB"));
    }
}

#[test]
fn a_script_can_be_dropped_or_wound_down_after_any_slice() {
    let server = &mut Server::new(1);
    server.leader.limits.slice = Duration::from_micros(2);
    for script in SCRIPTS {
        let mut whole = start(server, eval(script));
        let endless = eval(&format!("while true do pcall(function() {script} end) end"));
        let mut slices = 0;
        while whole.resume(&mut server.store).is_err() {
            let mut run = start(server, endless.clone());
            assert!((0..slices).all(|_| run.resume(&mut server.store).is_err()));
            assert!(slices % 2 == 1 || (0..5).any(|_| run.wind_down()), "{script}: {slices}");
            drop(run);
            assert_eq!(server.run("EVAL 'return 7' 0"), ":7\r\n");
            slices += 1;
        }
    }
}

#[test]
fn a_script_cannot_catch_the_limits_of_a_long_program() {
    let server = &mut Server::new(1);
    force(server);
    (server.leader.limits.time, server.leader.limits.bytes) = (Duration::from_millis(9), 2 << 20);
    for (setting, body) in [
        ("time", "while true do redis.call('incr', 'a') end"),
        ("bytes", "string.rep('a', 1e7)"),
        ("bytes", "local all = {} for i = 1, 1e9 do all[i] = ('a'):rep(1e4) .. i end"),
        ("bytes", "for i = 1, 1e9 do redis.call('set', i, ('a'):rep(1e4)) end"),
    ] {
        let reply =
            server.run(&format!("EVAL \"while true do pcall(function() {body} end) end\" 0"));
        assert!(
            reply.contains(&format!("raise limits.redis_program_{setting}")),
            "{body}: {reply}"
        );
        assert!(server.store.keys.is_empty());
    }
}

#[test]
fn only_a_user_with_a_write_grant_gets_more_than_200_ms() {
    thread_local!(static TIME: std::cell::Cell<Duration> = const { std::cell::Cell::new(Duration::ZERO) });
    let (server, script) = (&mut Server::new(1), "EVAL_RO 'for i = 1, 1000 do end return 1' 0");
    force(server);
    let cpu_time = || TIME.replace(TIME.get() + Duration::from_millis(20));
    server.leader.script_host =
        Some(ScriptHost { cpu_time, ..ScriptHost::with_clock(|| Duration::ZERO) });
    for (prefix, expected) in [("{redis1}/", "time limit of 200ms"), ("{redis0}/a", ":1\r\n")] {
        let grants = Grants { read: vec!["".into()], write: vec![prefix.into()] };
        server.connection.client.grants = Some(grants);
        assert!(server.run(script).contains(expected), "{prefix}");
    }
}

#[test]
fn one_step_allocates_a_limited_amount_but_many_steps_may_allocate_more() {
    let mut server = Server::new(1);
    force(&mut server);
    let mut eval = |script: &str| String::from_utf8(server.call(&["EVAL", script, "0"])).unwrap();
    let joined = eval(&format!("local a = ('a'):rep(4e6) return #(a{})", "..a".repeat(20)));
    assert!(joined.contains("for one string or table"), "{joined}");
    // No instruction runs while the reply of `MGET` is converted, and the collector rests until the memory has doubled.
    let many = "local keys = {} for i = 1, 80 do keys[i] = i redis.call('setrange', i, 4e6, i) end return #redis.call('mget', unpack(keys))";
    assert_eq!(eval(many), ":80\r\n");
}

#[test]
fn the_output_of_an_encoder_counts_as_memory_even_without_strings() {
    let server = &mut Server::new(1);
    force(server);
    server.leader.limits.slice = Duration::from_micros(100);
    (server.leader.limits.time, server.leader.limits.bytes) = (Duration::from_millis(200), 1 << 20);
    for encoder in ["cjson.encode", "cmsgpack.pack"] {
        let script = format!("local t = 1/3 for i = 1, 15 do t = {{t, t, t, t}} end {encoder}(t)");
        let reply = server.run(&format!("EVAL '{script}' 0"));
        assert!(reply.contains("raise limits.redis_program_bytes"), "{encoder}: {reply}");
    }
}

#[test]
fn unpacking_too_many_values_names_that_limit() {
    let server = &mut Server::new(1);
    server.allows_long = true;
    let reply = server.run(r#"EVAL "cmsgpack.unpack(cmsgpack.pack(''):rep(1100000))" 0"#);
    assert!(reply.contains("limit of 600000 results of one cmsgpack.unpack"), "{reply}");
}
