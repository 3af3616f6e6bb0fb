//! The Redis commands with which `cargo xtask dist` trains the executable. The compiler optimizes code that the training never runs for
//! size, so each common kind of command has to appear here.

use std::fmt::Write as _;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use ringfort_testkit::RedisClient;
use ringfort_types::random::Random;

const CONNECTIONS: u64 = 32;
const NUMBERS: u64 = 20_000;
/// The loads call these scripts as `{0}` and `{1}`.
const SCRIPTS: [&str; 2] =
    ["return redis.call('GET', KEYS[1])", include_str!("../redis/programs/job.lua")];
/// Each load repeats its commands, which `;` separates. A random number replaces `#`, and a value of 4 KiB replaces `{large}`.
const LOADS: [&str; 16] = [
    "SET key:# value",
    "GET key:#",
    "INCR counter:#",
    "SET session:# value EX 60;DEL key:#",
    "MSET key:# value other:# value;MGET key:# other:#;EXISTS key:#;PUBLISH channel #",
    "SET large {large};GET large",
    "LPUSH list element:#",
    "RPOP list;LRANGE list 0 9",
    "HSET hash field:# value",
    "HGET hash field:#;SADD set member:#",
    "ZADD scores # member:#",
    "ZSCORE scores member:#;ZSCORE scores other:#;ZRANGE scores 0 99 WITHSCORES",
    "XADD stream MAXLEN 1000 * field #",
    "MULTI;HSET job:# state done;ZPOPMIN scores;DEL job:#;EXEC",
    "EVALSHA {0} 1 key:#",
    "EVALSHA {1} 1 queue: #",
];

/// Runs each load for a time without pipelines, and for half of that time with pipelines. The connections are spread over the ports.
pub(crate) fn train(ports: &[u16], time: Duration) -> anyhow::Result<()> {
    thread::scope(|scope| {
        let connections = (0..CONNECTIONS).zip(ports.iter().cycle());
        let threads = Vec::from_iter(
            connections.map(|(seed, port)| scope.spawn(move || run_loads(*port, seed, time))),
        );
        threads
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a load has panicked"))?)
    })
}

fn run_loads(port: u16, seed: u64, time: Duration) -> anyhow::Result<()> {
    let (mut client, mut random) = (RedisClient::connect(port, None)?, Random::new(seed));
    let (first, second) =
        (load_script(&mut client, SCRIPTS[0])?, load_script(&mut client, SCRIPTS[1])?);
    for load in LOADS {
        let load = load
            .replace("{0}", &first)
            .replace("{1}", &second)
            .replace("{large}", &"v".repeat(4096));
        for (pipeline, time) in [(1, time), (16, time / 2)] {
            let end = Instant::now() + time;
            loop {
                let mut text = String::new();
                for _ in 0..pipeline {
                    write!(text, "{};", load.replace('#', &(random.next() % NUMBERS).to_string()))?;
                }
                client.send(&String::from_iter(
                    text.split_terminator(';').map(RedisClient::encode),
                ))?;
                for command in text.split_terminator(';') {
                    let reply = client.reply()?;
                    ensure!(!reply.starts_with('-'), "{command} has failed: {reply}");
                }
                if Instant::now() >= end {
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Returns the script's digest.
fn load_script(client: &mut RedisClient, script: &str) -> anyhow::Result<String> {
    client
        .send(&format!("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${}\r\n{script}\r\n", script.len()))?;
    let reply = client.reply()?;
    let digest =
        reply.strip_prefix("$40").with_context(|| format!("a script is refused: {reply}"))?;
    Ok(digest.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use ringfort_testkit::{ServerOptions, free_ports};

    use super::*;

    #[test]
    #[ignore = "slow: builds the executable"]
    fn slow_each_load_of_the_training_succeeds() {
        let ports = free_ports(1).unwrap();
        let listener = format!("127.0.0.1:{}", ports[0]);
        let _server = ServerOptions::new().set("listen.redis", &listener).start().unwrap();
        train(&ports, Duration::ZERO).unwrap();
        let mut client = RedisClient::connect(ports[0], None).unwrap();
        assert_eq!(client.call("XLEN stream").unwrap(), format!(":{}", 17 * CONNECTIONS));
    }
}
