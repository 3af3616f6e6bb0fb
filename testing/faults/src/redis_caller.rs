//! A Redis client that moves between nodes, and never repeats a command by itself.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use ringfort_check::Outcome;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{RedisClient, wait_until};

use crate::closures::{Awaited, Closure};
use crate::credentials::{CA, PASSWORD, USER};
use crate::operator::TIMEOUT;
use crate::site::{MIRROR, NODES, REDIS_PORT};
use crate::{Violation, network};

/// Longer than an election, so that a node also has to repeat commands.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The errors that a fault explains. Each of them promises that nothing has changed.
const REFUSALS: [&str; 5] = ["-LOADING", "-BUSY", "-READONLY", "-OOM", "exceeded the time limit"];

/// The strings and numbers of a reply, or what a fault leaves: [`Outcome::NotApplied`] or [`Outcome::Unknown`].
pub(crate) type Reply = Result<Vec<String>, Outcome>;

pub(crate) struct RedisCaller {
    /// The connections that their nodes have ended.
    pub(crate) closures: Vec<Closure>,
    /// How often a local cache would have been emptied: by a message of the node, or by the end of the connection.
    pub(crate) invalidations: u64,
    tracks: bool,
    /// The first one is the node of the connection.
    nodes: Vec<usize>,
    tls: ClientTls,
    user: &'static str,
    database: u64,
    connection: Option<RedisClient>,
    /// The node has not closed the connection before this time.
    open_at: Instant,
}

impl RedisCaller {
    /// The caller knows the nodes of both clusters. `first` chooses the node of its first connection.
    pub(crate) fn new(database: u64, first: usize) -> Result<Self> {
        let mut nodes = Vec::from_iter(NODES.chain([MIRROR]));
        nodes.rotate_left(first % NODES.end);
        let (tls, open_at) = (ClientTls::new(Path::new(CA), None)?, Instant::now());
        Ok(Self {
            closures: Vec::new(),
            invalidations: 0,
            tracks: false,
            nodes,
            tls,
            user: USER,
            database,
            connection: None,
            open_at,
        })
    }

    /// A caller with all permissions, which stays with one node.
    pub(crate) fn root(node: usize) -> Result<Self> {
        Ok(Self { nodes: vec![node], user: "root", ..Self::new(0, 0)? })
    }

    /// Has each connection turn on `CLIENT TRACKING`.
    pub(crate) fn with_tracking(self) -> Self {
        Self { tracks: true, ..self }
    }

    /// Sends one command, whose words are separated by single spaces.
    pub(crate) fn call(&mut self, command: &str) -> Result<Reply> {
        self.pipeline(&[command])
    }

    /// Sends commands as one `MULTI` block.
    pub(crate) fn block(&mut self, commands: &[impl AsRef<str>]) -> Result<Reply> {
        let commands = Vec::from_iter(commands.iter().map(AsRef::as_ref));
        self.pipeline(&[&["MULTI"], &commands[..], &["EXEC"]].concat())
    }

    /// Repeats a request until it is answered.
    pub(crate) fn insist(
        &mut self,
        mut request: impl FnMut(&mut Self) -> Result<Reply>,
    ) -> Result<Vec<String>> {
        wait_until("a Redis reply", TIMEOUT, || Ok(request(self)?.ok()))
    }

    /// The next message of a subscription. `None` means that the subscription has ended.
    pub(crate) fn message(&mut self) -> Option<Vec<String>> {
        match self.connection.as_mut()?.reply() {
            Ok(reply) => return Some(words_of(&reply)),
            Err(error) => self.note_end(Awaited::Message, &error),
        }
        self.move_on();
        None
    }

    /// Returns the last reply. Fails for an error that no fault explains.
    fn pipeline(&mut self, commands: &[&str]) -> Result<Reply> {
        let reply = match self.connection.is_some() || self.connect()? {
            true => self.exchange(commands)?,
            false => Err(Outcome::NotApplied),
        };
        if reply.is_err() {
            self.move_on();
        }
        Ok(reply)
    }

    /// Returns whether the new connection is ready for commands.
    fn connect(&mut self) -> Result<bool> {
        let address = SocketAddr::from((network::address(self.nodes[0]), REDIS_PORT));
        self.open_at = Instant::now();
        self.connection = RedisClient::connect_to(address, Some(&self.tls), REPLY_TIMEOUT).ok();
        Ok(self.connection.is_some()
            && self.exchange(&[&format!("AUTH {} {PASSWORD}", self.user)])?.is_ok()
            && self.exchange(&[&format!("SELECT {}", self.database)])?.is_ok()
            && (!self.tracks || self.exchange(&["HELLO 3", "CLIENT TRACKING ON"])?.is_ok()))
    }

    fn move_on(&mut self) {
        self.connection = None;
        self.invalidations += 1;
        self.nodes.rotate_left(1);
    }

    fn exchange(&mut self, commands: &[&str]) -> Result<Reply> {
        let (connection, sent) =
            (self.connection.as_mut().context("no connection")?, Instant::now());
        let is_script = ["EVAL", "FCALL", "FUNCTION"].iter().any(|it| commands[0].starts_with(it));
        let awaited = if is_script { Awaited::Script } else { Awaited::Commands };
        let text = String::from_iter(commands.iter().map(|command| RedisClient::encode(command)));
        let replies: Result<Vec<String>> = connection.send(&text).and_then(|()| {
            commands.iter().map(|_| next_reply(connection, &mut self.invalidations)).collect()
        });
        let Ok(replies) = replies.inspect_err(|error| self.note_end(awaited, error)) else {
            return Ok(Err(Outcome::Unknown));
        };
        let is_error = |reply: &&String| reply.starts_with('-') || reply.contains(" -");
        let is_refusal = |reply: &str| REFUSALS.iter().any(|refusal| reply.contains(refusal));
        match replies.iter().find(is_error) {
            None => {
                self.open_at = sent;
                Ok(Ok(words_of(&replies[replies.len() - 1])))
            }
            // An error inside an array would belong to a block that has run in part.
            Some(error) if error.starts_with('-') && is_refusal(error) => {
                if error.starts_with("-LOADING") {
                    self.note_end(awaited, &anyhow!("{error}"));
                }
                Ok(Err(Outcome::NotApplied))
            }
            Some(_) => Err(anyhow!("{commands:?} has got {replies:?}").context(Violation)),
        }
    }

    /// Notes a closure, unless the error is this client's own timeout.
    fn note_end(&mut self, awaited: Awaited, error: &anyhow::Error) {
        if error.downcast_ref::<io::Error>().is_none_or(|io| io.kind() != io::ErrorKind::WouldBlock)
        {
            let (node, period) = (self.nodes[0], self.open_at..Instant::now());
            self.closures.push(Closure { node, awaited, period, error: error.to_string() });
        }
    }
}

/// Counts the invalidations that precede the reply.
fn next_reply(connection: &mut RedisClient, invalidations: &mut u64) -> Result<String> {
    loop {
        let reply = connection.reply()?;
        if !reply.starts_with(">2 $10 invalidate") {
            return Ok(reply);
        }
        *invalidations += 1;
    }
}

/// Leaves out the lengths of arrays and strings.
fn words_of(reply: &str) -> Vec<String> {
    let words = reply.split(' ').filter(|word| !word.starts_with(['*', '$']));
    words.map(|word| word.trim_start_matches(':').to_owned()).collect()
}
