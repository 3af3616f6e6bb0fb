//! Sends random commands to Valkey and to Ringfort, and compares the replies.
//!
//! `RINGFORT_TEST_SEEDS=100..5000` chooses other seeds. A further type needs its lines in [`TEMPLATES`], and in [`agree`] if its replies
//! have no fixed order.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use ringfort_redis::Protocol;
use ringfort_redis::connection::Connection;
use ringfort_redis::testing::{Server, encode_command};
use ringfort_types::random::Random;

use crate::replies::{self, Value};

const STEPS: u64 = 200;

/// Commands, separated by commas. [`Generator::word`] fills in the words with `@`. A command that begins with `=` gets no wrong arguments.
const TEMPLATES: [&str; 5] = [
    "GET @key, SET @key @value, SET @key @value @set, SET @key @value @set @set, SET @key @value @set EX @seconds, \
     SET @key @value PX @ms @set, SET @key @value EXAT @unix, SET @key @value PXAT @unix_ms @set, SET @key @value EX @seconds PX @ms, \
     SETNX @key @value, SETEX @key @seconds @value, PSETEX @key @ms @value, GETSET @key @value, GETDEL @key, GETEX @key, \
     GETEX @key PERSIST, GETEX @key @set, =GETEX @key EX @seconds, =GETEX @key PXAT @unix_ms, MGET @key @key @key, \
     MSET @key @value @key @value, MSETNX @key @value @key @value, APPEND @key @value, STRLEN @key, GETRANGE @key @index @index, \
     SUBSTR @key @index @index, SETRANGE @key @index @value, SETRANGE @key 9223372036854775807 x",
    // Valkey adds floats with 19 digits, and Ringfort with 16, so floats stay short.
    "INCR @key, DECR @key, INCRBY @key @value, DECRBY @key @value, =SET float @float, =INCRBYFLOAT float @float, \
     =INCRBYFLOAT float @float, =SET @key 9223372036854775807",
    "DEL @key @key, UNLINK @key, EXISTS @key @key, TOUCH @key @key, TYPE @key, RENAME @key @key, RENAMENX @key @key, KEYS @pattern, \
     DBSIZE, SCAN 0 MATCH @pattern COUNT 1000, =SCAN 0 COUNT 1000 TYPE @type, FLUSHDB @flush, PING, ECHO @value, NOTHING @value",
    "EXPIRE @key @seconds, EXPIRE @key @seconds @if, PEXPIRE @key @ms @if @if, EXPIREAT @key @unix @if, PEXPIREAT @key @unix_ms, \
     EXPIRE @key -1 @if, EXPIRE @key 9223372036854775807, PEXPIRE @key 9223372036854775807, TTL @key, PTTL @key, EXPIRETIME @key, \
     PEXPIRETIME @key, PERSIST @key",
    "MULTI, =MULTI, EXEC, =EXEC, =EXEC, DISCARD, WATCH @key, WATCH @key @key, UNWATCH",
];

/// The values of the words with `@`, separated by spaces.
const CHOICES: [(&str, &str); 10] = [
    ("@key", "a b ab c-]"),
    ("@value", " 0 1 -7 12 007 text \u{e4}\r\n 9223372036854775807 -9223372036854775808"),
    ("@float", "0 1 -3 0.5 -2.25 1e2 .125 5. +4 inf nan x"),
    ("@index", "0 1 2 5 -1 -2 -5 100 -100"),
    ("@set", "NX xx GET KEEPTTL"),
    ("@if", "nx XX GT LT"),
    ("@flush", "ASYNC sync"),
    ("@type", "string STRING hash"),
    ("@pattern", "* a* ? *b ?*? [ab] [^a]* [b-a]* \\a* c[\\-]] [a a\\ *[]* c-\\] [a-]*"),
    ("@wrong", " x 0 -1 1.5 +1 01 NX 9223372036854775808 -9223372036854775808"),
];

#[test]
#[ignore = "needs valkey-server"]
#[expect(clippy::disallowed_methods, reason = "the environment chooses the seeds")]
fn random_commands_get_the_replies_of_valkey() {
    let seeds = std::env::var("RINGFORT_TEST_SEEDS").unwrap_or_else(|_| "0..40".into());
    let (first, end) = seeds.split_once("..").expect("a range such as 0..100");
    let valkey = Valkey::start();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        compare(&valkey, seed);
    }
}

fn compare(valkey: &Valkey, seed: u64) {
    let mut server = Server::new(seed);
    server.epoch_ms = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    let mut generator =
        Generator { random: Random::new(seed), unix: server.epoch_ms / 1000, step: 0 };
    let mut clients = [Protocol::Resp2, Protocol::Resp3].map(|it| Client::connect(valkey, it));
    clients[0].ask_valkey(b"FLUSHALL\r\n");
    let mut history = String::new();
    for _ in 0..STEPS {
        let (number, words) = (generator.random.index(2), generator.command());
        let (client, name) = (&mut clients[number], &words[0][..]);
        // Valkey aborts the block in these cases, and Redis 7.2 does not.
        if client.ours.is_in_block() && matches!(name, "MULTI" | "WATCH") {
            continue;
        }
        let input =
            if generator.random.percent(20) { inline(&words) } else { encode_command(&words) };
        let (ours, theirs) = (client.ask_ringfort(&mut server, &input), client.ask_valkey(&input));
        history += &format!("{number}: {words:?} -> {ours:?}\n");
        let agrees = match (name, &ours, &theirs) {
            ("EXEC", Value::Aggregate(_, ours), Value::Aggregate(_, theirs)) => {
                let mut all = client.queued.iter().zip(ours).zip(theirs);
                ours.len() == theirs.len() && all.all(|((name, a), b)| agree(name, a, b))
            }
            _ => agree(name, &ours, &theirs),
        };
        assert!(agrees, "{history}seed {seed}: Valkey answers {theirs:?}");
        if !client.ours.is_in_block() {
            client.queued.clear();
        } else if ours == Value::Text('+', "QUEUED".into()) {
            client.queued.push(name.into());
        }
    }
}

/// Whether two replies are equal, except for their order and the time that has passed.
fn agree(command: &str, ours: &Value, theirs: &Value) -> bool {
    match (command, ours, theirs) {
        ("KEYS" | "SCAN", ..) => sorted(ours) == sorted(theirs),
        (
            "TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME",
            Value::Text(':', a),
            Value::Text(':', b),
        ) => {
            let [a, b] = [a, b].map(|time| time.parse::<i64>().unwrap());
            a == b
                || a.min(b) > 0
                    && (a - b).abs() < if command.starts_with('P') { 50_000 } else { 50 }
        }
        // The limits differ.
        ("SETRANGE", Value::Text('-', a), Value::Text('-', b)) if a != b => {
            [a, b].iter().all(|text| text.starts_with("ERR string exceeds maximum allowed size"))
        }
        _ => ours == theirs,
    }
}

fn sorted(value: &Value) -> Value {
    let Value::Aggregate(kind, all) = value else { return value.clone() };
    let mut all: Vec<_> = all.iter().map(sorted).collect();
    all.sort();
    Value::Aggregate(*kind, all)
}

fn inline(words: &[String]) -> Vec<u8> {
    let quoted = |word: &String| match !word.is_empty()
        && word.bytes().all(|it| it.is_ascii_alphanumeric())
    {
        true => format!("{word} "),
        false => format!("\"{}\" ", word.as_bytes().escape_ascii()),
    };
    format!("{}\r\n", words.iter().map(quoted).collect::<String>()).into_bytes()
}

struct Generator {
    random: Random,
    /// The start of the run, in seconds of Unix time.
    unix: u64,
    step: u64,
}

impl Generator {
    fn command(&mut self) -> Vec<String> {
        self.step += 1;
        let group: Vec<_> = self.random.pick(&TEMPLATES).split(", ").collect();
        let template = self.random.pick(&group);
        let mut words: Vec<_> =
            template.trim_start_matches('=').split(' ').map(|it| self.word(it)).collect();
        if !template.starts_with('=') && self.random.percent(15) {
            let (position, wrong) = (self.random.index(words.len()), self.word("@wrong"));
            match position {
                0 => words.push(wrong),
                2.. if self.random.percent(60) => words[position] = wrong,
                _ => drop(words.remove(position)),
            }
        }
        words
    }

    fn word(&mut self, word: &str) -> String {
        // Only Valkey's clock advances, so no key may expire during a run, and no two times to live may be close.
        let seconds = (self.random.below(100) * STEPS + self.step) * 100;
        let unix = if self.random.percent(20) {
            1
        } else {
            self.unix + 10_000_000 + self.random.below(3) * 100
        };
        match (word, CHOICES.iter().find(|(name, _)| *name == word)) {
            (_, Some((_, all))) => self.random.pick(&all.split(' ').collect::<Vec<_>>()).into(),
            ("@seconds", _) => seconds.to_string(),
            ("@ms", _) => format!("{seconds}000"),
            ("@unix", _) => unix.to_string(),
            ("@unix_ms", _) => format!("{unix}000"),
            _ => word.into(),
        }
    }
}

/// A client with a connection to each server.
struct Client {
    ours: Connection,
    theirs: BufReader<TcpStream>,
    /// The names of the commands since `MULTI`.
    queued: Vec<String>,
}

impl Client {
    fn connect(valkey: &Valkey, protocol: Protocol) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", valkey.port)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut client =
            Self { ours: Server::connect(), theirs: BufReader::new(stream), queued: Vec::new() };
        client.ours.client.protocol = protocol;
        if protocol == Protocol::Resp3 {
            client.ask_valkey(b"HELLO 3\r\n");
        }
        client
    }

    fn ask_valkey(&mut self, input: &[u8]) -> Value {
        self.theirs.get_mut().write_all(input).unwrap();
        replies::read(&mut self.theirs).expect("a reply of Valkey")
    }

    fn ask_ringfort(&mut self, server: &mut Server, input: &[u8]) -> Value {
        std::mem::swap(&mut server.connection, &mut self.ours);
        let output = server.feed(input);
        std::mem::swap(&mut server.connection, &mut self.ours);
        let mut rest = &output[..];
        replies::read(&mut rest).filter(|_| rest.is_empty()).expect("exactly one reply")
    }
}

struct Valkey {
    process: Child,
    port: u16,
}

impl Valkey {
    fn start() -> Self {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut command = Command::new("valkey-server");
        command.args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()]);
        let process = command.stdout(Stdio::piped()).spawn().expect("valkey-server is on the PATH");
        let mut valkey = Self { process, port };
        let mut log = BufReader::new(valkey.process.stdout.as_mut().unwrap()).lines();
        assert!(
            log.any(|line| line.unwrap().contains("Ready to accept")),
            "Valkey has not started"
        );
        valkey
    }
}

impl Drop for Valkey {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).expect("Valkey ends");
    }
}
