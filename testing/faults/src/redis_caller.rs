//! A Redis client that moves between nodes, and never repeats a command by itself.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use ringfort_check::Outcome;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{RedisClient, wait_until};

use crate::credentials::{CA, PASSWORD, USER};
use crate::operator::TIMEOUT;
use crate::site::{MIRROR, NODES, REDIS_PORT};
use crate::{Violation, network};

/// Longer than an election, so that a node also has to repeat commands.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The errors that a fault explains. Each of them promises that nothing has changed.
const REFUSALS: [&str; 4] = ["-LOADING", "-READONLY", "-OOM", "exceeded the time limit"];

/// The strings and numbers of a reply, or what a fault leaves: [`Outcome::NotApplied`] or [`Outcome::Unknown`].
pub(crate) type Reply = Result<Vec<String>, Outcome>;

pub(crate) struct RedisCaller {
    nodes: Vec<SocketAddr>,
    tls: ClientTls,
    database: u64,
    connection: Option<RedisClient>,
}

impl RedisCaller {
    /// The caller knows the nodes of both clusters. `first` chooses the node of its first connection.
    pub(crate) fn new(database: u64, first: usize) -> Result<Self> {
        let address = |node| SocketAddr::from((network::address(node), REDIS_PORT));
        let mut nodes = Vec::from_iter(NODES.chain([MIRROR]).map(address));
        nodes.rotate_left(first % NODES.end);
        Ok(Self { nodes, tls: ClientTls::new(Path::new(CA), None)?, database, connection: None })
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
        let reply = self.connection.as_mut()?.reply();
        reply.map(|reply| words_of(&reply)).map_err(|_| self.move_on()).ok()
    }

    /// Returns the last reply. Fails for an error that no fault explains.
    fn pipeline(&mut self, commands: &[&str]) -> Result<Reply> {
        let reply = match self.connect()? {
            Some(connection) => exchange(connection, commands)?,
            None => Err(Outcome::NotApplied),
        };
        if reply.is_err() {
            self.move_on();
        }
        Ok(reply)
    }

    fn connect(&mut self) -> Result<Option<&mut RedisClient>> {
        if self.connection.is_none()
            && let Ok(mut new) =
                RedisClient::connect_to(self.nodes[0], Some(&self.tls), REPLY_TIMEOUT)
            && exchange(&mut new, &[&format!("AUTH {USER} {PASSWORD}")])?.is_ok()
            && exchange(&mut new, &[&format!("SELECT {}", self.database)])?.is_ok()
        {
            self.connection = Some(new);
        }
        Ok(self.connection.as_mut())
    }

    fn move_on(&mut self) {
        self.connection = None;
        self.nodes.rotate_left(1);
    }
}

fn exchange(connection: &mut RedisClient, commands: &[&str]) -> Result<Reply> {
    let text = String::from_iter(commands.iter().map(|command| RedisClient::encode(command)));
    let replies: Result<Vec<String>> =
        connection.send(&text).and_then(|()| commands.iter().map(|_| connection.reply()).collect());
    let Ok(replies) = replies else { return Ok(Err(Outcome::Unknown)) };
    let is_error = |reply: &&String| reply.starts_with('-') || reply.contains(" -");
    let is_refusal = |reply: &str| REFUSALS.iter().any(|refusal| reply.contains(refusal));
    match replies.iter().find(is_error) {
        None => Ok(Ok(words_of(&replies[replies.len() - 1]))),
        // An error inside an array would belong to a block that has run in part.
        Some(error) if error.starts_with('-') && is_refusal(error) => Ok(Err(Outcome::NotApplied)),
        Some(_) => Err(anyhow!("{commands:?} has got {replies:?}").context(Violation)),
    }
}

/// Leaves out the lengths of arrays and strings.
fn words_of(reply: &str) -> Vec<String> {
    let words = reply.split(' ').filter(|word| !word.starts_with(['*', '$']));
    words.map(|word| word.trim_start_matches(':').to_owned()).collect()
}
