//! Decides what becomes of each command that arrives: a reply at once, a part of a `MULTI` block, a program, or work for the host.

use bytes::Bytes;
use ringfort_request::redis::keys::DATABASES;
use ringfort_request::redis::{Call, Program};

use super::client::Client;
use super::pipeline::Pipeline;
use super::transaction::Transaction;
use crate::command::{self, Command, Runner};
use crate::commands::ping;
use crate::error::{Error, Result};
use crate::number::integer;
use crate::pubsub::published_channel;
use crate::reply::{Protocol, Reply};

const SHORT_WORD_BYTES: usize = 16 << 10;

/// What the connection has to do for a command.
pub(super) enum Taken {
    Done,
    /// The command runs only after all earlier commands have their replies, and before any later command is taken.
    Exclusive(&'static Command, Vec<Bytes>),
    /// The input comes from a web page, and must not run.
    Foreign,
}

/// The parts of a connection that commands change when they arrive.
pub(super) struct Intake<'a> {
    pub(super) client: &'a Client,
    pub(super) transaction: &'a mut Transaction,
    pub(super) pipeline: &'a mut Pipeline,
    pub(super) bytes_max: usize,
    pub(super) receivers: &'a dyn Fn(&[u8]) -> usize,
}

impl Intake<'_> {
    pub(super) fn take(&mut self, words: Vec<Bytes>) -> Taken {
        let command = match command::resolve(&words) {
            Ok(command) => command,
            Err(_) if is_http(&words[0]) => return Taken::Foreign,
            // A client that has sent `EXEC` takes the block for ended, whatever the reply.
            Err(_) if words[0].eq_ignore_ascii_case(b"exec") => {
                *self.transaction = Transaction::default();
                let text = "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
                return self.reply(command::find(&words[0]), Err(Error::of(text)));
            }
            Err(error) => return self.refuse(command::find(&words[0]), error),
        };
        if let Err(error) = self.check(command) {
            return self.refuse(Some(command), error);
        }
        let result = match (command.name, self.transaction.is_open()) {
            ("quit" | "reset", _) => return Taken::Exclusive(command, words),
            ("multi", _) => self.transaction.open().map(|()| Reply::OK),
            ("exec", _) => return self.exec(command, words),
            ("discard", false) => Err(Error::of("ERR DISCARD without MULTI")),
            ("discard", true) | ("unwatch", false) => {
                *self.transaction = Transaction::default();
                Ok(Reply::OK)
            }
            ("watch", true) => Err(Error::of("ERR WATCH inside MULTI is not allowed")),
            (_, true) => match self.queue(command, words) {
                Ok(()) => Ok(Reply::Status("QUEUED".into())),
                Err(error) => return self.refuse(Some(command), error),
            },
            ("ping", _) if self.is_subscribed() && words.len() <= 2 => {
                let message = Reply::Bulk(words.get(1).cloned().unwrap_or_default());
                Ok(Reply::Array(vec![Reply::bulk("pong"), message]))
            }
            ("ping", _) => ping(&words[1..]),
            ("echo", _) => Ok(Reply::Bulk(words[1].clone())),
            (name, _) if name == "watch" || !matches!(command.runner, Runner::Leader(_)) => {
                return Taken::Exclusive(command, words);
            }
            _ => {
                let program = Program { calls: vec![self.call(words)], ..Program::default() };
                self.pipeline.push(command, program, command.flags());
                return Taken::Done;
            }
        };
        self.reply(Some(command), result)
    }

    /// In RESP2, a subscriber could not tell replies from messages.
    fn is_subscribed(&self) -> bool {
        self.client.subscriptions > 0 && self.client.protocol == Protocol::Resp2
    }

    fn check(&self, command: &Command) -> Result<()> {
        let name = command.name;
        if !self.client.is_authenticated && !command.has(Command::IS_PUBLIC) {
            return Err(Error::of("NOAUTH Authentication required."));
        }
        if self.is_subscribed()
            && !name.ends_with("subscribe")
            && !matches!(name, "ping" | "quit" | "reset")
        {
            return Err(format!("ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context").into());
        }
        Ok(())
    }

    fn call(&self, arguments: Vec<Bytes>) -> Call {
        let receivers = published_channel(self.client.database, &arguments)
            .map_or(0, |it| (self.receivers)(&it));
        Call { arguments, reply: None, receivers: u32::try_from(receivers).unwrap_or(u32::MAX) }
    }

    fn queue(&mut self, command: &Command, words: Vec<Bytes>) -> Result<()> {
        if command.has(Command::NOT_IN_BLOCKS) {
            let name = command.name;
            return Err(format!("ERR Command '{name}' not allowed inside a transaction").into());
        }
        if command.name == "select" && database(&words[1])? != self.client.database {
            return Err(Error::of("ERR a MULTI block cannot SELECT another database"));
        }
        let mut call = self.call(words);
        // A short word would keep a whole input buffer alive until `EXEC`.
        for word in call.arguments.iter_mut().filter(|word| word.len() < SHORT_WORD_BYTES) {
            *word = Bytes::copy_from_slice(word);
        }
        if matches!(command.runner, Runner::Connection) {
            call.reply = Some(Bytes::from_static(b"+OK\r\n"));
        }
        self.transaction.queue(command, call, self.bytes_max)
    }

    fn exec(&mut self, command: &'static Command, words: Vec<Bytes>) -> Taken {
        if self.transaction.call_for_host().is_some() {
            return Taken::Exclusive(command, words);
        }
        match self.transaction.exec() {
            Ok((program, flags)) => self.pipeline.push(command, program, flags),
            Err(error) => return self.reply(Some(command), Err(error)),
        }
        Taken::Done
    }

    fn refuse(&mut self, command: Option<&'static Command>, error: Error) -> Taken {
        self.transaction.fail();
        self.reply(command, Err(error))
    }

    fn reply(&mut self, command: Option<&'static Command>, result: Result<Reply>) -> Taken {
        let reply = result.unwrap_or_else(Reply::from);
        self.pipeline.reply(command, |out| reply.encode(self.client.protocol, out));
        Taken::Done
    }
}

/// Parses the argument of `SELECT`.
pub(super) fn database(text: &[u8]) -> Result<u32> {
    let database = u32::try_from(integer(text)?).ok().filter(|database| *database < DATABASES);
    database.ok_or(Error::of("ERR DB index is out of range"))
}

/// A web page can make a browser send commands to this port in the body of a request. These words come before every such body.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}
