//! Scripts that have to be stopped.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::testing::Server;
use ringfort_redis::{Error, Leader, Moment, Round, ScriptHost, command};
use ringfort_request::redis::{Listing, Obstacle, Store, Stored};
use ringfort_types::{ShardTime, Version};

use super::{assert_has, call, eval, with_stack};

/// In each line, a part of the error and a script.
const RUNAWAYS: &str = "\
time limit: while true do end
time limit: while true do pcall(function() while true do end end) end
time limit: local function spin() while true do end end while true do xpcall(spin, spin) end
time limit: while true do coroutine.resume(coroutine.create(function() while true do end end)) end
time limit: while true do redis.pcall('incr', 'written') end
time limit: ('a'):rep(50):find(('a*'):rep(20) .. 'b')
time limit: ('a'):rep(4e5):find(('a'):rep(2e5) .. 'b', 1, true)
time limit: ('a'):rep(1e5):match('[' .. ('b'):rep(1e3) .. 'a]*')
time limit: local step = ('a'):rep(2e3):gmatch('[' .. ('b'):rep(1e3) .. 'a]*') for i = 1, 6e4 do end step()
time limit: local digits, all = ('1'):rep(1e5), {} for i = 1, 1e4 do all[i] = digits end math.max(unpack(all))
time limit: table.sort({('abc'):rep(3e4):byte(1, -1)})
time limit: table.sort({('a'):rep(9e4):byte(1, -1)}, coroutine.running)
time limit: local tree = {} for i = 1, 99 do tree = {tree, tree} end cjson.encode(tree)
time limit: local cycle = {} for i = 1, 9 do cycle[i] = cycle end cmsgpack.pack(cycle)
time limit: local tree = {} for i = 1, 99 do tree = {tree, tree} end return tree
memory limit: ('a'):rep(1e8)
memory limit: pcall(string.rep, 'a', 1e8)
memory limit: xpcall(error, function() ('a'):rep(1e8) end)
memory limit: coroutine.resume(coroutine.create(function() ('a'):rep(1e8) end))
nested calls: local function dive() return 1 + dive() end dive()
nested calls: local function dive() pcall(dive) end dive()
nested calls: local function dive() ('a'):gsub('a', dive) end dive()
nested calls: local function dive() coroutine.wrap(dive)() end dive()
nested tables: local cycle = {} cycle[1] = cycle return cycle
values in a call: redis.call('del', unpack({}, 1, 100000))";

#[test]
fn counted_work_stops_runaway_scripts_and_undoes_their_writes() {
    let server = &mut Server::new(1);
    with_stack(|| {
        for (limit, script) in RUNAWAYS.lines().map(|line| line.split_once(": ").unwrap()) {
            let script = format!("redis.call('set', 'written', 1); {script}");
            let words: [Bytes; 3] = ["EVAL".into(), script.clone().into(), "0".into()];
            // With only a part of the time left, the test is quick.
            let result = server.with_db(|db| {
                db.spend(if limit == "time limit" { 195_000_000 } else { 0 })?;
                db.call(command::resolve(&words)?, &words)
            });
            let is_stopped = matches!(&result, Err(Error::Limit(text)) if text.contains(limit));
            assert!(is_stopped && server.store.keys.is_empty(), "{script}: {result:?}");
        }
    });
    let large = "for i = 1, 20 do pcall(redis.pcall, 'set', i, ARGV[1]) end";
    assert_has(&call(server, &["EVAL", large, "0", &"a".repeat(1 << 20)]), "max_request_bytes");
    assert_eq!(eval(server, "return redis.call('dbsize')"), ":0");
}

#[test]
fn the_clock_stops_a_script_without_loops_and_calls() {
    thread_local!(static TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) });
    let (server, script) =
        (&mut Server::new(1), format!("local a {}", "a = 'a' < 'b' ".repeat(500)));
    assert_eq!(eval(server, &script), "_$");
    // One reading stands for up to 16 instructions.
    let clock = || TIME.replace(TIME.get() + Duration::from_millis(8));
    server.leader.script_host = Some(ScriptHost::with_clock(clock));
    assert_has(&eval(server, &script), "time limit");
    assert!(TIME.get() < Duration::from_millis(200));
}

#[test]
fn the_compiler_refuses_long_and_deep_scripts_and_survives_the_deepest() {
    let server = &mut Server::new(1);
    with_stack(|| {
        assert_has(&eval(server, &" ".repeat(1 << 18)), "at most 131072 bytes");
        assert_has(&eval(server, &format!("return {}", "{".repeat(300))), "recursion depth");
        let chains: String = (0..190).map(|len| format!("{})", ".a".repeat(len))).collect();
        let deepest = format!("local a = {{}} a.a = a return {}a{chains}", "(".repeat(190));
        assert_eq!(eval(server, &deepest), "*[]");
    });
}

#[test]
fn a_script_cannot_turn_on_the_optimizer() {
    let server = &mut Server::new(1);
    // Only optimized code shares one closure among all evaluations of a function without upvalues.
    let is_optimized =
        "local all = {} for i = 1, 2 do all[i] = function() end end return all[1] == all[2]";
    let in_function = "local function new(...) return function() end end return new() == new()";
    for header in ["", "--!optimize 1\n", "--!optimize 2\n", "#!lua\n--[[]] --!native\n"] {
        for script in [is_optimized, in_function] {
            assert_eq!(eval(server, &format!("{header}{script}")), "_$", "{header}");
        }
    }
    for attribute in ["@native", "@[native]"] {
        let script = format!("\n{attribute} local function any() end {in_function}");
        assert_has(&eval(server, &script), "user_script:2: unexpected symbol near '@'");
    }
}

#[test]
fn comments_and_strings_end_where_they_end_for_the_compiler() {
    let server = &mut Server::new(1);
    for hiding in [
        "-- @`\n",
        "--[= @\r",
        "--[[ ]=] \n @ ]]",
        "local a = [==[ ]] ]=] \n @ ]=]==]",
        "local a = '\" \\' -- @ \\\\'",
        "local a = \"\\\r\n @ \\\n @ \\z \x0b\n\n @\"",
        "local a = 1e1--@\n",
        "local a, e = 1 a = a..e--@\n",
    ] {
        let script = |rest: &str| format!("if false then {hiding} end {rest} return 1");
        assert_eq!(eval(server, &script("")), ":1", "{hiding}");
        assert_has(&eval(server, &script("@native local function a() end")), "unexpected symbol");
    }
    // The parser goes on after these errors.
    for broken in ["a = 1e-- ", "a = ' \n", "a = [= ", "a = `"] {
        assert_has(&eval(server, &format!("{broken}@")), "unexpected symbol");
    }
}

#[test]
fn the_compiler_begins_only_if_its_worst_case_fits_into_the_limits() {
    let server = &mut Server::new(1);
    let names = |count| Vec::from_iter((0..count).map(|name| format!("a{name}"))).join(",");
    let unused = |list: String| format!("local function unused() return {{{list}}} end return 1");
    // Names like these could all have the same hash.
    assert_eq!(eval(server, &unused(names(2_000))), ":1");
    assert_has(&eval(server, &unused(names(10_000))), "too many names");
    assert_has(&eval(server, &unused(names(1_000) + &",a0".repeat(30_000))), "too many names");
    let nest =
        format!("{}{{{}}}{},", "function()return ".repeat(90), names(199), " end".repeat(90));
    let upvalues = format!("local {} return {{{}}}", names(199), nest.repeat(45));
    assert_has(&eval(server, &upvalues), "too many names");

    server.leader.free_bytes = 0;
    assert_has(&eval(server, &unused("a,".repeat(20_000))), "memory limit of 4 MiB");
    assert_eq!(eval(server, &unused(format!("'{}'", "a,".repeat(60_000)))), ":1");
    let words: [Bytes; 3] = ["EVAL".into(), unused(names(1_999)).into(), "0".into()];
    let late = server.with_db(|db| {
        db.spend(195_000_000)?;
        db.call(command::resolve(&words)?, &words)
    });
    assert!(matches!(&late, Err(Error::Limit(text)) if text.contains("time limit")), "{late:?}");
}

#[test]
fn a_script_gets_only_memory_that_the_worker_has() {
    let (server, script) = (&mut Server::new(1), "return #('a'):rep(1e7)");
    assert_eq!(eval(server, script), ":10000000");
    server.leader.free_bytes = 16 << 20;
    assert_has(&eval(server, script), "memory limit of 8 MiB");
}

/// An empty store, which cannot list its keys.
struct Unlisted;

impl Store for Unlisted {
    fn get(&mut self, _: &[u8]) -> Result<Option<Stored>, Obstacle> {
        Ok(None)
    }
    fn replaces(&mut self, _: &[u8]) -> Result<Option<usize>, Obstacle> {
        Ok(None)
    }
    fn list(&mut self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Listing, Obstacle> {
        Err(Obstacle::Fetch)
    }
    fn prefetch(&mut self, _: &[u8]) -> bool {
        true
    }
    fn key_count(&self) -> u64 {
        0
    }
    fn revision(&self) -> Version {
        Version(0)
    }
    fn has_existed_since(&mut self, _: &[u8], _: Version) -> Result<bool, Obstacle> {
        Ok(false)
    }
}

#[test]
fn a_script_cannot_catch_an_obstacle() {
    let words = ["EVAL", "redis.call('incr', 'a') pcall(redis.pcall, 'dbsize') return 1", "0"]
        .map(Bytes::from);
    let mut round = Round::new(Moment { time: ShardTime(0), unix_ms: 0 });
    let result = round.run_internal((&mut Unlisted, &mut Leader::new(1)), 0, |db| {
        db.call(command::resolve(&words)?, &words)
    });
    assert_eq!((result, round.size()), (Err(Obstacle::Fetch.into()), (0, 0)));
}
