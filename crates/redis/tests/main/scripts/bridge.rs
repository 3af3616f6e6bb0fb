//! The values and errors that pass between Rust and Luau.

use ringfort_redis::testing::{MemoryStore, Server};

use super::{assert_has, call, eval, with_stack};
use crate::long::heap::{BYTES, CALLS};

/// Each script makes a native function create more than 4 MiB of values, from the keys of [`large_values`].
const TOO_LARGE: [&str; 7] = [
    "redis.call('mget', 1, 2, 3, 4, 5, 6, 7, 8, 9)",
    "local all = {} for i = 1, 1e5 do all[i] = redis.call('ping') end",
    "redis.setresp(3) local all = {} for i = 1, 99 do all[i] = redis.call('hgetall', 'hash') end",
    "local all = {} for i = 1, 99 do all[i] = redis.call('hkeys', 'hash') end",
    "cjson.decode('[' .. ('{},'):rep(2e5) .. '1]')",
    "cmsgpack.unpack(('\\1'):rep(5e5))",
    "cmsgpack.unpack('\\221\\0\\16\\0\\0' .. ('\\1'):rep(2^20))",
];

fn large_values() -> MemoryStore {
    let mut server = Server::new(1);
    eval(&mut server, "for i = 1, 9 do redis.call('set', i, tostring(i):rep(1e6)) end");
    eval(&mut server, "for i = 1, 4000 do redis.call('hset', 'hash', i, i) end");
    server.store
}

/// A server whose scripts get 4 MiB. Its new sandbox has no garbage, whose collection would make more space.
fn with_little_memory(store: &MemoryStore) -> Server {
    let mut server = Server::new(1);
    (server.store, server.leader.free_bytes) = (store.clone(), 0);
    server
}

#[test]
fn a_lack_of_memory_in_a_native_function_stops_the_script_and_spares_the_next() {
    let store = large_values();
    for body in TOO_LARGE {
        for start in ["run()", "pcall(pcall, run)", "coroutine.resume(coroutine.create(run))"] {
            let server = &mut with_little_memory(&store);
            let script =
                format!("redis.call('set', 'a', 1) local function run() {body} end {start}");
            assert_has(&eval(server, &script), "memory limit of 4 MiB");
            assert_eq!(eval(server, "return redis.call('exists', 'a', 1)"), ":1", "{script}");
        }
    }
}

#[test]
fn arguments_that_do_not_fit_leave_the_globals_read_only() {
    let server = &mut with_little_memory(&MemoryStore::default());
    let words = Vec::from_iter((0..5).map(|digit| digit.to_string().repeat(1_000_000)));
    let mut command = vec!["EVAL", "return 1", "2"];
    command.extend(words.iter().map(String::as_str));
    assert_has(&call(server, &command), "memory limit of 4 MiB");
    let observes = "return {#KEYS, #ARGV, (pcall(rawset, _G, 'a', 1))}";
    assert_eq!(eval(server, observes), "*[:0, :0, _$]");
}

#[test]
fn failures_leak_no_memory() {
    let store = large_values();
    let fail_often = || {
        let server = &mut with_little_memory(&store);
        for script in TOO_LARGE.into_iter().chain([
            "redis.call('incr', 'hash')",
            "cjson.encode({'text', type})",
            "cjson.decode('[\"a\\\\n')",
            "cmsgpack.unpack('\\129\\192\\1')",
            "local cycle = {'text'} cycle[2] = cycle return cycle",
        ]) {
            assert!(eval(server, script).starts_with('-'), "{script}");
        }
    };
    // The first call also fills the static tables.
    fail_often();
    let before = BYTES.get();
    fail_often();
    assert_eq!(BYTES.get(), before);
}

#[test]
fn deep_and_long_values_pass_in_both_directions() {
    let server = &mut Server::new(1);
    with_stack(|| {
        let nested = |depth| format!("local t = 1 for i = 1, {depth} do t = {{t}} end return t");
        assert_eq!(eval(server, &nested(200)), "*[".repeat(200) + ":1" + &"]".repeat(200));
        assert_has(&eval(server, &nested(201)), "limit of 200 nested tables");
        let json = "local text = ('{\"a\":'):rep(1000) .. 1 .. ('}'):rep(1000)
            return cjson.encode(cjson.decode(text)) == text";
        assert_eq!(eval(server, json), ":1");
    });
    let long = "redis.call('rpush', 'list', cmsgpack.unpack(('\\7'):rep(30000)))
        return redis.call('lrange', 'list', 0, -1)";
    assert_eq!(eval(server, long), format!("*[{}]", ["$7"; 30_000].join(", ")));
}

#[test]
fn borrowed_strings_survive_the_collector() {
    // Only the frame of `decode` refers to its argument, while it creates enough values for several collections.
    let script = "local item = '{\"name\":\"' .. ('a'):rep(50) .. '\",\"tags\":[1,2]},'
        local all = cjson.decode('[' .. item:rep(10000) .. '\"last\"]')
        return {#all, #all[10000].name, all[10001]}";
    assert_eq!(eval(&mut Server::new(1), script), "*[:10001, :50, $last]");
}

#[test]
fn errors_of_native_functions_pass_through_nested_calls_and_coroutines() {
    let server = &mut Server::new(1);
    let unknown = "ERR Unknown command called from script";
    let script = "local function fail() redis.call('nothing') end
        local outer, inner, text = pcall(pcall, fail)
        local _, handled = xpcall(fail, function(problem) return redis.call('echo', problem.err) end)
        local _, again = xpcall(fail, function() cjson.decode('') end)
        local _, resumed = coroutine.resume(coroutine.create(redis.call), 'nothing')
        return {outer, inner, text, handled, again, resumed, redis.call('ping')}";
    let json = "user_script:4: Expected value but found T_END at character 1";
    let expected = format!("*[:1, _$, ${unknown}, ${unknown}, ${json}, -{unknown}, +PONG]");
    assert_eq!(eval(server, script), expected);
    for (script, text) in [
        ("cmsgpack.unpack('\\129\\192\\1')", "ERR table index is nil script: on @user_script:1."),
        ("cjson.decode({})", "ERR bad argument #1 (error converting Lua table to string"),
        ("table.sort({1, 2}, redis.call)", unknown),
    ] {
        assert_has(&eval(server, script), text);
    }
}

#[test]
fn a_run_that_fails_leaves_nothing_to_the_next_run() {
    let server = &mut Server::new(1);
    let changes = "redis.setresp(3) cjson.encode_number_precision(1) KEYS.a, ARGV.a = 1, 1
        setmetatable(KEYS, {}) local function dive() pcall(dive) end";
    let observes = "return {next(KEYS) or next(ARGV) or getmetatable(KEYS) or 'empty',
        redis.call('get', 'a') == false, cjson.encode(12), redis.call('del', 'a')}";
    for ending in ["error()", "redis.call('del', 'a')", "dive()", "string.rep('a', 1e8)"] {
        let script = format!("{changes} {ending}");
        assert!(call(server, &["EVAL_RO", &script, "1", "key", "secret"]).starts_with('-'));
        assert_eq!(eval(server, observes), "*[$empty, :1, $12, :0]", "{ending}");
    }
}

#[test]
fn a_script_with_one_command_allocates_little_more_than_that_command() {
    let server = &mut Server::new(1);
    server.run("SET key value");
    let digest = call(server, &["SCRIPT", "LOAD", "return redis.call('GET', KEYS[1])"]);
    let mut calls_of = |line: &str| {
        let before = CALLS.get();
        (0..100).for_each(|_| assert_eq!(server.run(line), "$5\r\nvalue\r\n"));
        (CALLS.get() - before) / 100
    };
    let (plain, script) =
        (calls_of("GET key"), calls_of(&format!("EVALSHA {} 1 key", &digest[1..])));
    // An allocation and its release count as two calls.
    assert!(script <= plain + 2 * 8, "{script} calls, and {plain} without a script");
}
