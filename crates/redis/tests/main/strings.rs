//! Commands on a part of a large string.

use ringfort_redis::testing::{Server, encode_command};
use ringfort_redis::{Admission, Growth, Moment, Round, command};
use ringfort_request::redis::keys::{self, ESCAPED, MARKER};
use ringfort_request::redis::{Effect, Programs, RedisRequest};
use ringfort_types::random::Random;

use crate::long::{force, heap, request};
use crate::types::words;

const SMALL_COMMANDS: [&str; 22] = [
    "GETBIT a 800",
    "STRLEN a",
    "GETRANGE a 10 20",
    "TYPE a",
    "TTL a",
    "EXISTS a",
    "BITFIELD_RO a GET u8 99",
    "BITCOUNT a 10 20",
    "BITPOS a 1",
    "OBJECT ENCODING a",
    "MEMORY USAGE a",
    "SCAN 0 TYPE string",
    "SETNX a b",
    "SET a b NX",
    "RENAMENX b a",
    "COPY b a",
    "APPEND a bc",
    "SETBIT a 800 1",
    "SETRANGE a 3000 bc",
    "BITFIELD a INCRBY u8 2044 1",
    "EXPIRE a 9",
    "PERSIST a",
];

fn with_strings(names: &[&str], len: usize) -> Server {
    let mut server = Server::new(1);
    for name in names {
        server.call(&[b"SET", name.as_bytes(), &vec![b'a'; len]]);
    }
    server
}

/// Runs commands as one round. Returns how many have run, their effects, and what the last one has asked admission for.
fn run_round(server: &mut Server, lines: &[String]) -> (usize, Vec<Effect>, Growth) {
    let programs = Programs::of_commands(lines.iter().map(|line| words(line)));
    let request = RedisRequest { programs, ..request(Vec::new()) };
    let mut round = Round::new(Moment { time: server.store.time, unix_ms: 0 });
    let mut last = Growth::default();
    let answer = round.run((&mut server.store, &mut server.leader), &request, &mut |growth| {
        last = growth;
        Admission::Admit
    });
    (answer.expect("no obstacle").lengths.len(), round.finish().to_vec(), last)
}

#[test]
fn the_work_and_the_memory_of_a_small_command_do_not_depend_on_the_length_of_its_string() {
    let mut servers = [8 << 10, 4 << 20].map(|len| with_strings(&["a"], len));
    servers.iter_mut().for_each(|server| drop(server.run("SET b c")));
    // The second list reads and changes what its program has changed before.
    for lines in SMALL_COMMANDS.chunks(1).chain([&SMALL_COMMANDS.repeat(2)[..]]) {
        let [small, large] = servers.each_mut().map(|server| {
            let before = heap::BYTES.get();
            let cost = server.with_db(|db| {
                for call in lines.iter().map(|line| words(line)) {
                    db.call(command::resolve(&call)?, &call)?;
                }
                Ok((db.work(), heap::BYTES.get() - before))
            });
            cost.unwrap()
        });
        assert!(small.0 == large.0 && large.1 < 16 << 10, "{lines:?}: {small:?}, {large:?}");
    }
}

#[test]
fn a_round_counts_and_logs_only_the_changes_of_a_large_string() {
    let mut server = with_strings(&["a"], 4 << 20);
    let (count, effects, growth) = run_round(&mut server, &vec!["APPEND a 12345".into(); 200]);
    let [Effect::Patch { patch, .. }] = &effects[..] else { panic!("{} effects", effects.len()) };
    assert_eq!(patch.splices, [(4 << 20, "12345".repeat(200).into())]);
    assert!(count == 200 && growth.net_bytes == 5 && growth.bytes < 1100, "{count}, {growth:?}");

    let (_, _, growth) = run_round(&mut server, &["SETBIT a 0 1".into(), "DEL a".into()]);
    assert_eq!(growth.freed_bytes, 4 << 20);
}

#[test]
fn a_round_changes_a_limited_number_of_large_strings() {
    let names = Vec::from_iter((0..20).map(|number| number.to_string()));
    let mut server = with_strings(&Vec::from_iter(names.iter().map(String::as_str)), 4 << 20);
    let lines = Vec::from_iter(names.iter().map(|name| format!("EXPIRE {name} 9")));
    assert_eq!(run_round(&mut server, &lines).0, 5);
}

/// A random command on the key `a`, whose effect is also applied to `model`.
fn random_command(random: &mut Random, model: &mut Vec<u8>) -> Vec<u8> {
    let offset = if random.percent(20) { random.index(5) } else { random.index(model.len() + 600) };
    let (at, end) = (offset.to_string(), (offset + random.index(700)).to_string());
    let len = 1 + random.index(600);
    let bytes = if random.percent(30) { MARKER[..1 + len % 4].to_vec() } else { random.bytes(len) };
    let mut write = |offset: usize, bytes: &[u8]| {
        model.resize(model.len().max(offset + bytes.len()), 0);
        model[offset..][..bytes.len()].copy_from_slice(bytes);
    };
    match random.below(24) {
        0..6 => {
            write(offset, &bytes);
            encode_command(&[b"SETRANGE", &b"a"[..], at.as_bytes(), &bytes])
        }
        6..8 => {
            write(0, MARKER);
            encode_command(&[b"SETRANGE", &b"a"[..], b"0", MARKER])
        }
        8..11 => {
            write(offset, &bytes[..1]);
            format!("BITFIELD a SET u8 #{at} {} GET i64 {end}\r\n", bytes[0]).into()
        }
        11..14 => {
            model.extend(&bytes);
            encode_command(&[b"APPEND", &b"a"[..], &bytes])
        }
        14 => {
            *model = bytes.repeat(5);
            encode_command(&[b"SET", &b"a"[..], model])
        }
        15 => format!("PEXPIRE a 1{end}\r\nPTTL a\r\n").into(),
        16 => "RENAME a b\r\nRENAME b a\r\nPERSIST a\r\n".into(),
        17 => "GET a\r\nMEMORY USAGE a\r\nLPUSH a wrong\r\n".into(),
        18..21 => format!("GETRANGE a {at} {end}\r\nSTRLEN a\r\n").into(),
        _ => format!("BITCOUNT a {at} {end}\r\nBITPOS a 1 {at} {end}\r\n").into(),
    }
}

#[test]
fn commands_see_the_changes_of_their_round_and_not_those_of_a_refused_program() {
    for seed in crate::seeds(0..6) {
        let (random, mut model) = (&mut Random::new(seed), vec![b'a'; 3000]);
        // The second server stores a whole value after each command.
        let [mut server, mut plain] = [(); 2].map(|()| with_strings(&["a"], model.len()));
        plain.leader.limits.patched_bytes_min = usize::MAX;
        if seed % 3 == 0 {
            force(&mut server);
        }
        for _ in 0..40 {
            let commands = (0..=random.below(12)).map(|_| random_command(random, &mut model));
            let commands = Vec::from_iter(commands);
            let expected = Vec::from_iter(commands.iter().flat_map(|it| plain.feed(it)));
            let replies =
                server.feed(&[b"MULTI\r\n", &commands.concat()[..], b"EXEC\r\n"].concat());
            assert!(replies.ends_with(&expected), "seed {seed}");
            let escape = [&MARKER[..], &[ESCAPED]].concat();
            let stored = [&escape[..5 * usize::from(model.starts_with(MARKER))], &model].concat();
            assert!(server.store.keys[&keys::key(0, b"a")].value == stored, "seed {seed}");
        }
    }
    let mut server = with_strings(&["a"], 3000);
    let lines = ["SETRANGE a 9 b", "SETRANGE a 10 c", "APPEND a d", "SETRANGE a 11 e"];
    let programs = Programs::of_commands(lines.map(words));
    let request = RedisRequest { programs, ..request(Vec::new()) };
    let mut admissions = [true, false, false, true].into_iter();
    let mut round = Round::new(Moment { time: server.store.time, unix_ms: 0 });
    let admit = &mut |_| match admissions.next() {
        Some(true) => Admission::Admit,
        _ => Admission::Refuse(String::new()),
    };
    round.allows_series = false;
    round.run((&mut server.store, &mut server.leader), &request, admit).unwrap();
    server.store.apply(round.finish().to_vec());
    assert_eq!(server.run("GETRANGE a 8 12\nSTRLEN a"), "$5\r\nabaea\r\n:3000\r\n");
}

#[test]
fn a_new_deadline_keeps_the_bytes_that_another_api_has_stored() {
    let (mut server, key) = (Server::new(1), keys::key(0, b"k"));
    let value = bytes::Bytes::from([&MARKER[..], b"\0hello"].concat());
    server.store.apply(vec![Effect::Put { key: key.clone(), value: value.clone(), due: None }]);
    assert_eq!(server.run("EXPIRE k 9"), ":1\r\n");
    assert_eq!(server.store.keys[&key].value, value);
}
