//! A Redis client that makes numbered edits in a database of its own, and the check of that database.
//!
//! An edit is a `MULTI` block that adds its number to a value of every type, and counts itself with a script. The block watches that
//! counter, so the client can repeat an edit that is in doubt. In the end, each value has to contain exactly the acknowledged edits.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ringfort_testkit::http::Request;
use ringfort_testkit::{RedisClient, wait_until};

use super::nodes::Nodes;

/// The maximum time for a reply, and for an edit with all its retries.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Creates the consumer group, and a bitmap that is large enough for patches.
const FIRST_COMMANDS: [&str; 2] = ["XGROUP CREATE stream g 0 MKSTREAM", "SETBIT bits 40000 0"];

pub(super) struct Editor<'a> {
    /// The Redis ports of the nodes.
    ports: &'a [u16],
    database: usize,
    /// The node of the present or the next connection.
    node: usize,
    connection: Option<RedisClient>,
}

impl<'a> Editor<'a> {
    pub(super) fn new(ports: &'a [u16], database: usize) -> Self {
        Self { ports, database, node: database, connection: None }
    }

    /// Makes the edit that follows `done` earlier edits.
    pub(super) fn edit(&mut self, done: usize) -> anyhow::Result<()> {
        let (block, mut is_in_doubt) = (block(done + 1), false);
        let select = format!("SELECT {}", self.database);
        wait_until("a Redis edit", TIMEOUT, || {
            // From level 8 on, a pop that repeatedly finds nothing is tried as a read.
            let begin = [select.as_str(), "LPOP empty", "WATCH edits", "GET edits"];
            let Some(reply) = self.pipeline(&begin)? else { return Ok(None) };
            let counted = words(reply.split(' ')).next().map_or(Ok(0), str::parse::<usize>)?;
            if is_in_doubt && counted == done + 1 {
                return Ok(self.pipeline(&["UNWATCH"])?.map(drop));
            }
            ensure!(counted == done, "{done} edits were acknowledged, but there are {counted}");
            let reply = self.pipeline(&block)?;
            is_in_doubt |= reply.is_none();
            Ok(reply.filter(|reply| reply != "*-1").map(drop))
        })
    }

    /// Returns the last reply. `None` means that the connection has ended, and that the next call goes to another node.
    fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> anyhow::Result<Option<String>> {
        let Ok(mut replies) = self.exchange(commands) else {
            (self.connection, self.node) = (None, self.node + 1);
            return Ok(None);
        };
        if let Some(error) = replies.iter().find(|it| it.starts_with('-') || it.contains(" -")) {
            bail!("a Redis command has got {error}");
        }
        Ok(replies.pop())
    }

    fn exchange(&mut self, commands: &[impl AsRef<str>]) -> anyhow::Result<Vec<String>> {
        if self.connection.is_none() {
            let address = (Ipv4Addr::LOCALHOST, self.ports[self.node % self.ports.len()]);
            self.connection = Some(RedisClient::connect_to(address.into(), None, TIMEOUT)?);
        }
        let connection = self.connection.as_mut().context("there is no connection")?;
        let encoded = commands.iter().map(|command| RedisClient::encode(command.as_ref()));
        connection.send(&String::from_iter(encoded))?;
        commands.iter().map(|_| connection.reply()).collect()
    }
}

/// Checks that a database has exactly the edits from 1 to `edits`.
pub(super) fn check(nodes: &Nodes, database: usize, edits: usize) -> anyhow::Result<()> {
    let (count, all) =
        (vec![edits.to_string()], Vec::from_iter((1..=edits).map(|it| it.to_string())));
    let fields = format!("HMGET hash {}", all.join(" "));
    let (first, last) = ("1-1".to_owned(), format!("{edits}-1"));
    let pending = vec![edits.to_string(), first, last, "worker".to_owned(), edits.to_string()];
    for (command, expected) in [
        ("GET edits", &count),
        ("GET session", &count),
        ("LRANGE list 0 -1", &all),
        ("ZRANGE zset 0 -1", &all),
        (fields.as_str(), &all),
        ("HLEN hash", &count),
        ("SCARD set", &count),
        ("BITCOUNT bits", &count),
        ("XLEN stream", &count),
        ("XPENDING stream g", &pending),
        ("DBSIZE", &vec!["8".to_owned()]),
    ] {
        let (target, body) =
            (&format!("/v1/redis?database={database}"), RedisClient::encode(command));
        let headers = &[("Content-Type", "application/vnd.ringfort.resp")];
        let request = Request { method: "POST", target, headers, body: body.as_bytes() };
        let reply = nodes.answer(&request)?.text();
        let found = Vec::from_iter(words(reply.lines()));
        ensure!(found == *expected, "after {edits} edits, {command:.20} has got {found:?}");
    }
    Ok(())
}

fn block(number: usize) -> Vec<String> {
    let mut commands = vec!["MULTI".to_owned()];
    if number == 1 {
        commands.extend(FIRST_COMMANDS.map(str::to_owned));
    }
    commands.extend([
        "EVAL return(redis.call('INCR',KEYS[1])) 1 edits".to_owned(),
        format!("SET session {number} EX 86400"),
        format!("RPUSH list {number}"),
        format!("HSET hash {number} {number}"),
        format!("SADD set {number}"),
        format!("ZADD zset {number} {number}"),
        format!("SETBIT bits {number} 1"),
        format!("XADD stream {number}-1 edit {number}"),
        "XREADGROUP GROUP g worker STREAMS stream >".to_owned(),
        "EXEC".to_owned(),
    ]);
    commands
}

/// The strings and numbers among the lines of a reply.
fn words<'a>(lines: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    lines.filter(|line| !line.starts_with(['*', '$'])).map(|line| line.trim_start_matches(':'))
}
