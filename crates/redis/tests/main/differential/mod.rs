//! Sends random commands to Valkey and to Ringfort, and compares the replies. One client speaks RESP2, and one RESP3.
//!
//! `RINGFORT_TEST_SEEDS=100..5000` chooses other seeds. Any 70 consecutive seeds cover each type with short and long runs, and with pages of
//! 1 KiB and of 64 bytes. A further command needs a template in [`generator`], and a line in [`agree`] if its reply has no fixed order.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use ringfort_redis::Protocol;
use ringfort_redis::connection::Connection;
use ringfort_redis::testing::{Audit, Server, encode_command};

use crate::replies::{self, Value};

mod agreement;
mod generator;

use agreement::{agree, rounded_differently};
use generator::Generator;

/// These commands end each run, so that a wrong write cannot stay unnoticed.
const LAST_READS: [&str; 8] = [
    "DISCARD",
    "KEYS *",
    "HGETALL h",
    "LRANGE l 0 -1",
    "SMEMBERS s",
    "ZRANGE z 0 -1 WITHSCORES",
    "ZRANGE lex 0 -1",
    "XRANGE x - +",
];

#[test]
#[ignore = "needs valkey-server"]
#[expect(clippy::disallowed_methods, reason = "the environment chooses the seeds")]
fn random_commands_get_the_replies_of_valkey() {
    let seeds = std::env::var("RINGFORT_TEST_SEEDS").unwrap_or_else(|_| "0..70".into());
    let (first, end) = seeds.split_once("..").expect("a range such as 0..100");
    let valkey = Valkey::start();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        compare(&valkey, seed);
    }
}

#[test]
#[ignore = "needs valkey-server"]
#[cfg(feature = "lua")]
fn valkey_gives_the_recorded_replies_to_scripts() {
    let valkey = Valkey::start();
    let mut client = Client::connect(&valkey, Protocol::Resp2);
    crate::scripts::check_replies(|command| client.ask_valkey(command));
}

fn compare(valkey: &Valkey, seed: u64) {
    let mut server = Server::new(seed);
    server.epoch_ms = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    server.leader.page_bytes = if seed.is_multiple_of(2) { 64 } else { 1024 };
    let mut generator = Generator::new(seed, server.epoch_ms / 1000);
    let mut clients = [Protocol::Resp2, Protocol::Resp3].map(|it| Client::connect(valkey, it));
    clients[0].ask_valkey(b"FLUSHALL\r\n");
    let mut commands: Vec<_> =
        (0..generator.steps()).map(|_| (generator.random.index(2), generator.command())).collect();
    commands.extend(LAST_READS.map(|line| (0, line.split(' ').map(String::from).collect())));
    let mut history = String::new();
    for (number, words) in commands {
        history += &format!("{number}: {words:?}\n");
        let input =
            if generator.random.percent(20) { inline(&words) } else { encode_command(&words) };
        let (client, is_exec) = (&mut clients[number], words[0] == "EXEC");
        for (words, ours, theirs) in client.ask_both(&mut server, words, &input) {
            match rounded_differently(&words, &ours, &theirs) {
                // The rest of the block has already run on different data.
                Some(_) if is_exec => return,
                Some(sum) => client.correct_valkey(&words, sum),
                None => assert!(
                    agree(&words[0], &ours, &theirs),
                    "{history}seed {seed}: {words:?}\nRingfort: {ours:?}\nValkey: {theirs:?}"
                ),
            }
        }
    }
    server.sweep();
    assert_eq!(server.audit(), Audit::default(), "seed {seed}");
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

/// A client with a connection to each server.
struct Client {
    ours: Connection,
    theirs: BufReader<TcpStream>,
    /// The commands since `MULTI`.
    queued: Vec<Vec<String>>,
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

    /// Returns the command with Ringfort's reply and the expected reply. For `EXEC`, it returns each command of the block.
    fn ask_both(
        &mut self,
        server: &mut Server,
        words: Vec<String>,
        input: &[u8],
    ) -> Vec<(Vec<String>, Value, Value)> {
        let theirs = match (self.ours.is_in_block(), &words[0][..], words.len()) {
            // Valkey would abort the block. Redis 7.2 answers with these errors, and the block goes on as if the command had not been sent.
            (true, "MULTI", 1) => Value::Text('-', "ERR MULTI calls can not be nested".into()),
            (true, "WATCH", 2..) => {
                Value::Text('-', "ERR WATCH inside MULTI is not allowed".into())
            }
            _ => self.ask_valkey(input),
        };
        let ours = self.ask_ringfort(server, input);
        if ours == Value::Text('+', "QUEUED".into()) {
            self.queued.push(words.clone());
        }
        let block = if self.ours.is_in_block() { Vec::new() } else { self.queued.split_off(0) };
        match (ours, theirs) {
            (Value::Aggregate('*', ours), Value::Aggregate('*', theirs))
                if !block.is_empty() && [ours.len(), theirs.len()] == [block.len(); 2] =>
            {
                block
                    .into_iter()
                    .zip(ours)
                    .zip(theirs)
                    .map(|((words, a), b)| (words, a, b))
                    .collect()
            }
            (ours, theirs) => vec![(words, ours, theirs)],
        }
    }

    /// Replaces the sum that `INCRBYFLOAT` or `HINCRBYFLOAT` has stored.
    fn correct_valkey(&mut self, words: &[String], sum: &str) {
        self.ask_valkey(&encode_command(&match words {
            [_, key, field, _] => ["HSET", key, field, sum],
            _ => ["SET", &words[1], sum, "KEEPTTL"],
        }));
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
        // Valkey notices a timeout only at its next tick.
        command.args(["--hz", "500"]);
        // With a negative offset in `LIMIT`, only Valkey's compact sorted sets answer as Redis 7.2 does.
        command.args(["--zset-max-listpack-entries", "1000", "--zset-max-listpack-value", "1000"]);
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
