//! Scripts. These tests need the feature `lua`, which `cargo test --workspace` turns on.

#![allow(clippy::unwrap_used)]

mod bridge;
pub(crate) mod functions;
mod limits;
mod store;

use ringfort_redis::ScriptHost;
use ringfort_redis::testing::{Server, encode_command};

use crate::replies::{self, Value};

#[test]
fn scripts_get_the_recorded_replies() {
    let mut server = Server::new(1);
    with_stack(|| check_replies(|command| replies::read(&mut &server.feed(command)[..]).unwrap()));
}

#[test]
fn long_scripts_get_the_recorded_replies() {
    let mut server = Server::new(1);
    crate::long::force(&mut server);
    check_replies(|command| replies::read(&mut &server.feed(command)[..]).unwrap());
}

#[test]
fn a_script_sees_version_7_4_as_soon_as_fields_can_expire() {
    let server = &mut Server::new(1);
    let script = "return string.format('%s %x', redis.REDIS_VERSION, redis.REDIS_VERSION_NUM)";
    server.leader.clock_id = None;
    assert_has(&eval(server, script), "7.2.0 70200");
    server.leader.allow_clocks(1);
    assert_has(&eval(server, script), "7.4.0 70400");
}

#[test]
fn a_script_reaches_no_file_and_leaves_nothing_behind() {
    let server = &mut Server::new(1);
    for name in
        "io os require dofile load loadstring getfenv setfenv debug print collectgarbage".split(' ')
    {
        assert_has(&eval(server, &format!("return {name}")), "nonexistent global variable");
    }
    let find_writable = "
        local seen, count = {[KEYS]=true, [ARGV]=true}, 0
        local function visit(value)
            if type(value) ~= 'table' or seen[value] then return end
            seen[value], count = true, count + 1
            assert(not pcall(rawset, value, 'a', 1) and not pcall(setmetatable, value, {}))
            visit(getmetatable(value))
            for _, field in pairs(value) do visit(field) end
        end
        visit(_G) visit(getmetatable('')) return count";
    assert_eq!(eval(server, find_writable), ":12");
    assert_has(&eval(server, "\x06\x03\x01"), "-ERR Error compiling script");
    assert_has(&eval(server, "-- \0\nreturn 1"), "zero byte");
    let changes =
        "KEYS[1] = 1 redis.setresp(3) cjson.encode_number_precision(1) return cjson.encode(12)";
    assert_eq!(eval(server, changes), "$1e+01");
    let observes = "return {#KEYS, redis.call('get', 'a') == false, cjson.encode(12)}";
    assert_eq!(eval(server, observes), "*[:0, :1, $12]");
}

#[test]
fn random_numbers_depend_only_on_the_seed_of_the_leader() {
    let draw = |seed: u64| {
        let server = &mut Server::new(seed);
        [(); 3].map(|()| eval(server, "local it = math.random(1e9) math.randomseed(1) return it"))
    };
    let numbers = draw(1);
    assert!(numbers == draw(1) && numbers != draw(2) && numbers[1] != numbers[2], "{numbers:?}");
}

#[test]
fn whole_numbers_keep_all_their_digits() {
    let script = "return 1800000000123456 .. ' ' .. tostring(1 - 2^53) .. ' ' .. 1e14";
    assert_eq!(
        eval(&mut Server::new(1), script),
        "$1800000000123456 -9007199254740991 100000000000000"
    );
}

#[test]
fn a_script_can_find_the_limit_of_unpack() {
    let probe =
        "local fits = 999 while pcall(unpack, {}, 1, 2 * fits) do fits = 2 * fits end return fits";
    assert_eq!(eval(&mut Server::new(1), probe), ":63936");
}

#[test]
fn each_program_of_a_round_gets_a_later_time() {
    let server = &mut Server::new(1);
    let micros = "EVAL \"redis.call('time') return redis.call('time')[2] + 0\" 0\r\n";
    assert_eq!(server.run(&micros.repeat(3)), ":0\r\n:1\r\n:2\r\n");
    // The clock advances, steps back a little, and steps back far.
    for (step_ms, expected) in [(7, ":7000\r\n"), (-2, ":7001\r\n"), (-60_000, ":5000\r\n")] {
        server.epoch_ms = server.epoch_ms.strict_add_signed(step_ms);
        assert_eq!(server.run(micros), expected);
    }
}

#[test]
fn a_block_can_have_a_failing_script_and_ten_thousand_computed_keys() {
    let server = &mut Server::new(1);
    server.run("MULTI");
    eval(
        server,
        "for i = 1, 10000 do redis.call('set', 'job:' .. i, i) end redis.setresp(3) error('late')",
    );
    server.run("DBSIZE\r\nGET nothing");
    assert_has(&call(server, &["EXEC"]), "late script: on @user_script:1., :10000, _$]");
}

pub(crate) fn check_replies(mut ask: impl FnMut(&[u8]) -> Value) {
    let lines = include_str!("replies.txt").lines();
    let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with("# ")).collect();
    let differences = lines.chunks(2).filter_map(|case| {
        let reply = show(&ask(&encode_command(&[
            "EVAL",
            &case[0].replace('⏎', "\n"),
            "1",
            "key",
            "argument",
        ])));
        (reply != case[1].trim()).then(|| format!("{}\nbut {reply}\n", case.join("\n")))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
}

fn eval(server: &mut Server, script: &str) -> String {
    call(server, &["EVAL", script, "0"])
}

fn call(server: &mut Server, words: &[&str]) -> String {
    show(&replies::read(&mut &server.call(words)[..]).unwrap())
}

fn show(value: &Value) -> String {
    match value {
        Value::Text(kind, text) => {
            format!("{kind}{}", text.replace("\\'", "'").replace("\\\"", "\""))
        }
        Value::Aggregate(kind, all) => {
            format!("{kind}[{}]", Vec::from_iter(all.iter().map(show)).join(", "))
        }
    }
}

#[track_caller]
fn assert_has(reply: &str, part: &str) {
    assert!(reply.contains(part), "{reply:?} lacks {part:?}");
}

/// Runs a test with the stack of a worker.
fn with_stack(test: impl FnOnce() + Send) {
    let thread = std::thread::Builder::new().stack_size(ScriptHost::STACK_BYTES);
    std::thread::scope(|scope| drop(thread.spawn_scoped(scope, test).unwrap()));
}
