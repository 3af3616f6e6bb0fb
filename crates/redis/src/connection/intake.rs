//! Decides what becomes of each command that arrives: a reply at once, a part of a `MULTI` block, a program, or work for the host.

use bytes::Bytes;
use ringfort_request::redis::CallNotes;
use ringfort_request::redis::keys::DATABASES;

use super::client::Client;
use super::pipeline::Pipeline;
use super::transaction::Transaction;
use crate::command::{self, Command};
use crate::commands::ping;
use crate::error::{Error, Result};
use crate::functions;
use crate::number::integer;
use crate::parser::ProtocolError;
use crate::pubsub::published_channel;
use crate::reply::{Protocol, Reply};
use crate::tracking::options::Options;

/// What the connection has to do for a command.
pub(super) enum Taken {
    Done,
    /// The command runs only after all earlier commands have their replies, and before any later command is taken.
    Exclusive(&'static Command, Vec<Bytes>),
    /// The input breaks the protocol, so the connection closes after the error reply.
    Malformed,
    /// The input comes from a web page, and must not run.
    Foreign,
}

/// The parts of a connection that commands change when they arrive.
pub(super) struct Intake<'a> {
    pub(super) client: &'a mut Client,
    pub(super) transaction: &'a mut Transaction,
    pub(super) pipeline: &'a mut Pipeline,
    pub(super) bytes_max: usize,
    pub(super) receivers: &'a dyn Fn(&[u8]) -> usize,
}

impl Intake<'_> {
    #[inline]
    pub(super) fn take(&mut self, words: &mut Vec<Bytes>) -> Taken {
        if self.client.tracking.is_some() { self.take_tracked(words) } else { self.take_any(words) }
    }

    /// Answers `CLIENT CACHING` at once, so that a pipeline of cached reads needs only one request. As in Redis, its mark lasts
    /// until the end of the next command or block, unless that command is `CLIENT`.
    #[inline(never)]
    fn take_tracked(&mut self, words: &mut Vec<Bytes>) -> Taken {
        let is_client = words[0].eq_ignore_ascii_case(b"client");
        if is_client
            && words.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"caching"))
            && !self.transaction.is_open()
            && !self.is_subscribed()
        {
            let result = Options::mark(self.client.tracking.as_deref_mut(), &words[2..], false);
            return self.reply(command::find(&words[0]), result);
        }
        let position = self.pipeline.queue.entries.len();
        let taken = self.take_any(words);
        let Some(options) = &mut self.client.tracking else { return taken };
        if let Some(queued) = self.pipeline.queue.entries.get_mut(position) {
            let command = queued.command;
            let may_read = command.has_keys() && !command.has(Command::WRITES)
                || command.has(Command::IS_SCRIPT)
                || command.name == "exec";
            queued.is_tracked = options.tracks_next() && may_read;
        }
        options.is_marked &= is_client || self.transaction.is_open();
        taken
    }

    #[inline]
    fn take_any(&mut self, words: &mut Vec<Bytes>) -> Taken {
        let command = match command::resolve(words) {
            Ok(command) => command,
            Err(error) => return self.take_unresolved(&words[0], error),
        };
        if let Err(error) = self.check(command) {
            self.refuse(Some(command), error)
        } else if command.has(Command::IS_INTERCEPTED) {
            self.intercept(command, words)
        } else if self.transaction.is_open() {
            self.queue(command, words)
        } else {
            let notes = self.notes(command, words);
            self.pipeline.push_command(command, words, notes);
            Taken::Done
        }
    }

    #[cold]
    pub(super) fn take_malformed(&mut self, error: &ProtocolError) -> Taken {
        let text = match error {
            ProtocolError::TooLarge(_) if !self.client.is_authenticated => {
                "NOAUTH Authentication required.".into()
            }
            error => format!("ERR Protocol error: {error}"),
        };
        self.reply(None, Err(text.into()));
        Taken::Malformed
    }

    /// Handles a command that is unknown, or has the wrong number of words.
    #[cold]
    fn take_unresolved(&mut self, name: &[u8], error: Error) -> Taken {
        if is_http(name) {
            Taken::Foreign
        } else if name.eq_ignore_ascii_case(b"exec") {
            // A client that has sent `EXEC` takes the block for ended, whatever the reply.
            *self.transaction = Transaction::default();
            let text = "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
            self.reply(command::find(name), Err(Error::of(text)))
        } else {
            self.refuse(command::find(name), error)
        }
    }

    /// Handles a command that does not simply become a program.
    fn intercept(&mut self, command: &'static Command, words: &mut Vec<Bytes>) -> Taken {
        let arguments = &words[1..];
        let result = match (command.name, self.transaction.is_open()) {
            ("quit" | "reset", _) => return Taken::Exclusive(command, std::mem::take(words)),
            ("multi", _) => self.transaction.open().map(|()| Reply::OK),
            ("exec", _) => return self.exec(command, words),
            ("discard", false) => Err(Error::of("ERR DISCARD without MULTI")),
            ("discard", true) | ("unwatch", false) => {
                *self.transaction = Transaction::default();
                Ok(Reply::OK)
            }
            ("watch", true) => Err(Error::of("ERR WATCH inside MULTI is not allowed")),
            (_, true) => return self.queue(command, words),
            ("ping", _) if self.is_subscribed() && arguments.len() <= 1 => {
                let message = Reply::Bulk(arguments.first().cloned().unwrap_or_default());
                Ok(Reply::Array(vec![Reply::bulk("pong"), message]))
            }
            ("ping", _) => ping(arguments),
            ("echo", _) => Ok(Reply::Bulk(arguments[0].clone())),
            _ => return Taken::Exclusive(command, std::mem::take(words)),
        };
        self.reply(Some(command), result)
    }

    /// In RESP2, a subscriber could not tell replies from messages.
    fn is_subscribed(&self) -> bool {
        self.client.subscriptions > 0 && self.client.protocol == Protocol::Resp2
    }

    #[inline]
    fn check(&self, command: &Command) -> Result<()> {
        let name = command.name;
        if !self.client.is_authenticated && !command.has(Command::IS_PUBLIC) {
            return Err(Error::of("NOAUTH Authentication required."));
        }
        if self.client.lacks_functions && command.has(Command::OF_FUNCTIONS) {
            return Err(Error::of(functions::TOO_EARLY));
        }
        if self.is_subscribed()
            && !name.ends_with("subscribe")
            && !matches!(name, "ping" | "quit" | "reset")
        {
            return Err(format!("ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context").into());
        }
        Ok(())
    }

    #[inline]
    fn notes(&self, command: &Command, words: &[Bytes]) -> CallNotes {
        let mut notes = CallNotes { command: Some(command.index), receivers: 0 };
        if command.has(Command::PUBLISHES)
            && let Some(channel) = published_channel(self.client.database, words)
        {
            notes.receivers = u32::try_from((self.receivers)(&channel)).unwrap_or(u32::MAX);
        }
        notes
    }

    /// Adds a command to the open block.
    fn queue(&mut self, command: &'static Command, words: &mut Vec<Bytes>) -> Taken {
        let result = self.check_for_block(command, words).and_then(|()| {
            let notes = self.notes(command, words);
            self.transaction.queue(command, (words, notes), self.bytes_max)
        });
        if let Err(error) = result {
            return self.refuse(Some(command), error);
        }
        self.pipeline.reply(Some(command), |out| out.extend_from_slice(b"+QUEUED\r\n"));
        Taken::Done
    }

    fn check_for_block(&self, command: &Command, words: &[Bytes]) -> Result<()> {
        if command.has(Command::NOT_IN_BLOCKS) {
            let name = command.name;
            return Err(format!("ERR Command '{name}' not allowed inside a transaction").into());
        }
        if command.name == "select" && database(&words[1])? != self.client.database {
            return Err(Error::of("ERR a MULTI block cannot SELECT another database"));
        }
        Ok(())
    }

    fn exec(&mut self, command: &'static Command, words: &mut Vec<Bytes>) -> Taken {
        if self.transaction.call_for_host().is_some() {
            return Taken::Exclusive(command, std::mem::take(words));
        }
        match self.transaction.exec() {
            Ok(block) => self.pipeline.push_block(command, block),
            Err(error) => return self.reply(Some(command), Err(error)),
        }
        Taken::Done
    }

    #[cold]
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
