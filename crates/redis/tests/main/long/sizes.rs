//! The slices and the memory of commands on many elements.

use std::time::Duration;

use ringfort_redis::ScriptHost;
use ringfort_redis::testing::Server;

use super::heap::{BYTES, CALLS};
use super::{reply_of, request, start};
use crate::keys::texts;
use crate::types::words;

const ELEMENTS: u64 = 1500;
const COMMANDS: [&str; 17] = [
    "SORT l DESC",
    "SORT s BY w* GET # GET w*->f STORE m",
    "SORT_RO z ALPHA LIMIT 0 9",
    "GEORADIUS z -180 -85 9 km DESC WITHCOORD WITHDIST",
    "GEORADIUS z -180 -85 9 km STOREDIST y",
    "LRANGE l 0 -1",
    "RPOP l 1400",
    "COPY l m",
    "HGETALL h",
    "HRANDFIELD h -1500 WITHVALUES",
    "SPOP s 1400",
    "SDIFFSTORE t s u",
    "ZUNION 2 z s",
    "ZRANGESTORE y z 0 -1 REV",
    "ZREMRANGEBYRANK z 0 1399",
    "XRANGE x - +",
    "KEYS *",
];

#[derive(Debug, Default)]
struct Measured {
    slices: u64,
    /// The most calls of the allocator in one slice.
    calls: u64,
    /// The highest memory between two slices, as the allocator and the program know it.
    true_bytes: isize,
    noted_bytes: isize,
}

/// Runs a command, and cancels it after `slices_max` slices.
fn measure(server: &mut Server, line: &str, slices_max: u64) -> Measured {
    let mut request = request(words(line));
    request.programs.options_mut(0).unwrap().is_whole = true;
    let (mut run, mut most, before) = (start(server, request), Measured::default(), BYTES.get());
    loop {
        let calls = CALLS.get();
        let result = match most.slices < slices_max {
            true => run.resume(&mut server.store).ok().map(Some),
            false => run.wind_down().then_some(None),
        };
        (most.slices, most.calls) = (most.slices + 1, most.calls.max(CALLS.get() - calls));
        most.true_bytes = most.true_bytes.max(BYTES.get() - before);
        most.noted_bytes = most.noted_bytes.max(run.bytes().cast_signed());
        if let Some(result) = result {
            assert!(!result.is_some_and(|it| reply_of(it).starts_with('-')), "{line}");
            return most;
        }
    }
}

fn large() -> Server {
    let mut server = Server::new(1);
    for n in 1..=ELEMENTS {
        let text = format!("{n:0200}");
        let n = n.to_string();
        let commands: [&[&str]; 6] = [
            &["HSET", "h", &n, &text],
            &["RPUSH", "l", &text],
            &["SADD", "s", &text],
            &["ZADD", "z", &n, &text],
            &["XADD", "x", &n, "f", "1", "g", "2"],
            &["SET", &n, "1"],
        ];
        commands.iter().for_each(|command| drop(server.call(command)));
    }
    let host = ScriptHost::with_clock(|| Duration::from_micros(CALLS.get()));
    server.leader.script_host = Some(ScriptHost { dispose: |it| _ = Box::leak(it), ..host });
    (server.leader.limits.slice, server.leader.limits.piece_bytes) =
        (Duration::from_micros(50), 4096);
    server
}

#[test]
fn no_slice_handles_all_elements_and_the_noted_memory_is_near_the_truth() {
    let (server, mut faults) = (&mut large(), String::new());
    let script = cfg!(feature = "lua").then_some("EVAL return(redis.call('lrange','l',0,-1)) 0");
    for line in COMMANDS.into_iter().chain(script) {
        let whole = measure(server, line, u64::MAX);
        let canceled = measure(server, line, whole.slices / 2);
        if whole.calls.max(canceled.calls) > ELEMENTS / 2
            || !(60..200).contains(&(100 * whole.noted_bytes / whole.true_bytes))
        {
            faults += &format!("{line}: {whole:?}, {canceled:?}\n");
        }
    }
    assert!(faults.is_empty(), "{faults}");
}

#[test]
fn a_listing_examines_only_a_part_of_the_keys_that_its_program_has_written() {
    let mut server = Server::new(1);
    let pairs = String::from_iter((0..3000).map(|n| format!(" {n} 1")));
    server.run("MSET 1a 1 5 1 9a 1");
    server.run(&format!("MULTI\nMSET{pairs}\nSCAN 0\nDBSIZE"));
    let reply = server.run("EXEC");
    assert!(texts(&reply).len() < 1100 && reply.ends_with(":3002\r\n"));
}

#[test]
fn a_pass_over_a_large_string_takes_many_slices() {
    let server = &mut Server::new(1);
    server.leader.limits.slice = Duration::from_micros(3);
    server.run("SETRANGE a 400000 x\nSETRANGE b 200 x");
    let fields = format!("BITFIELD b{}", " INCRBY u8 0 1".repeat(200));
    let elements = format!("PFADD p{}", " a".repeat(1000));
    for line in ["BITCOUNT a", "BITPOS a 1", "BITOP NOT c a", "LCS b b", &fields, &elements] {
        assert!(measure(server, line, u64::MAX).slices > 10, "{line:.20}");
    }
}
