//! The connection to the server that the URL names. Its calls block, because the transfer has nothing else to do meanwhile.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::time::Duration;

use redis::{Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo, ServerError, Value};

use super::connection::{Connection, Credentials, Dialer};
use crate::error::{Error, escape};
use crate::redis::key::{command, encode, error_text, parse};

const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What the URL says.
pub struct Address {
    info: ConnectionInfo,
    /// `source` or `target`.
    role: &'static str,
    /// `None`: all databases.
    pub database: Option<u32>,
}

impl Address {
    /// No error repeats the URL, which may have a password.
    pub fn parse(url: &str, role: &'static str) -> Result<Self, Error> {
        let parsed = || {
            let url = redis::parse_redis_url(url).filter(|url| !url.scheme().contains("unix"))?;
            let database = match url.path().trim_matches('/') {
                _ if url.query().is_some() || url.fragment().is_some() => return None,
                "" => None,
                number => Some(number.parse().ok()?),
            };
            Some(Self { info: url.into_connection_info().ok()?, role, database })
        };
        parsed().ok_or_else(|| Error::Invalid(format!("the {role} must have the form redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS. Give a password with special characters in --{role}-password-file"),
        ))
    }
}

pub(crate) struct Remote {
    dialer: Dialer,
    /// `None`: the connection has failed.
    connection: RefCell<Option<Connection>>,
    selected: Cell<u32>,
    role: &'static str,
    /// The host and the port.
    pub(crate) address: String,
    /// The id that the server's process had at the first connection.
    pub(crate) run_id: Option<String>,
    pub(crate) is_ringfort: bool,
    /// Whether the server can give the fields of a hash their own times to live.
    pub(crate) has_field_expiry: Cell<bool>,
}

impl Remote {
    pub(crate) fn connect(address: &Address, credentials: Credentials) -> Result<Self, Error> {
        let dialer = Dialer::new(&address.info, credentials).map_err(|error| {
            Error::Invalid(format!("the settings for the {} are wrong: {error}", address.role))
        })?;
        let mut remote = Self {
            dialer,
            connection: RefCell::new(None),
            selected: Cell::new(0),
            role: address.role,
            address: address.info.addr().to_string(),
            run_id: None,
            is_ringfort: false,
            has_field_expiry: Cell::new(false),
        };
        remote.connection.replace(Some(remote.open(SILENCE_MAX)?));
        let info = remote.check_server()?;
        remote.run_id = field(&info, "run_id").map(str::to_owned);
        remote.is_ringfort = field(&info, "server_name") == Some("ringfort");
        remote.probe_field_expiry()?;
        Ok(remote)
    }

    pub(crate) fn reconnect(&self) -> Result<(), Error> {
        self.connection.replace(Some(self.open(SILENCE_MAX)?));
        self.selected.set(0);
        let info = self.check_server()?;
        if field(&info, "server_name") == Some("ringfort") {
            return Err(self.refusal("is now a node of Ringfort"));
        }
        // `INFO` also works while the server loads its keys.
        self.run(&[redis::cmd("DBSIZE")])?;
        // After a failover or a restart, the server may have another version.
        self.probe_field_expiry()
    }

    /// Opens a further connection, which fails after `silence` without progress.
    pub(crate) fn open(&self, silence: Duration) -> Result<Connection, Error> {
        self.dialer.open(silence).map_err(|error| self.lost(error))
    }

    /// Returns false if the server refuses the database.
    pub(crate) fn try_select(&self, database: u32) -> Result<bool, Error> {
        match self.select(database) {
            Err(failure) if self.is_lost() => Err(failure),
            selected => Ok(selected.is_ok()),
        }
    }

    pub(crate) fn select(&self, database: u32) -> Result<(), Error> {
        if self.selected.get() != database {
            if self.is_ringfort {
                // Ringfort refuses `SELECT` while a key is watched.
                self.call::<()>(redis::cmd("UNWATCH"))?;
            }
            self.call::<()>(command("SELECT", database))?;
            self.selected.set(database);
        }
        Ok(())
    }

    /// Each database that has keys, with their number.
    pub(crate) fn databases(&self) -> Result<Vec<(u32, u64)>, Error> {
        let database = |line: &str| {
            let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
        };
        Ok(self.call::<String>(command("INFO", "keyspace"))?.lines().filter_map(database).collect())
    }

    /// The setting `notify-keyspace-events`. `None`: the server forbids `CONFIG`.
    pub(crate) fn event_setting(&self) -> Result<Option<String>, Error> {
        let reply = self.run(&[command("CONFIG", ("GET", "notify-keyspace-events"))])?.pop();
        Ok(parse::<(String, String)>(reply).ok().map(|(_, flags)| flags))
    }

    /// Runs commands in a pipeline. Each has a reply, which may be an error.
    pub(crate) fn run(&self, commands: &[Cmd]) -> Result<Vec<Value>, Error> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let mut connection =
            self.connection.take().ok_or_else(|| self.failed("the connection is closed"))?;
        let sent = connection.send(&encode(commands));
        let replies = sent.and_then(|()| commands.iter().map(|_| connection.receive()).collect());
        let replies: Vec<Value> = replies.map_err(|error| self.lost(error))?;
        // These errors say nothing about a key.
        if let Some(error) =
            errors(&replies).find(|it| matches!(it.code(), "LOADING" | "BUSY" | "MASTERDOWN"))
        {
            return Err(self.lost(error_text(error)));
        }
        self.connection.replace(Some(connection));
        Ok(replies)
    }

    /// Runs commands between `MULTI` and `EXEC`. Fails if the server refuses the block, for example because its memory is full.
    pub(crate) fn run_block(&self, mut commands: Vec<Cmd>) -> Result<Vec<Value>, Error> {
        commands.insert(0, redis::cmd("MULTI"));
        commands.push(redis::cmd("EXEC"));
        let mut replies = self.run(&commands)?;
        if let Some(error) = errors(&replies).next() {
            return Err(self.failed(error_text(error)));
        }
        Ok(parse(replies.pop())?)
    }

    /// Runs a command without which the transfer cannot continue.
    pub(crate) fn call<T: FromRedisValue>(&self, command: Cmd) -> Result<T, Error> {
        match self.run(&[command])?.pop() {
            Some(Value::ServerError(error)) if error.code() == "NOAUTH" => Err(self
                .failed(format_args!("a password is needed: give --{}-password-file", self.role))),
            reply => parse(reply).map_err(|stop| self.failed(Error::from(stop))),
        }
    }

    /// Closes the connection after a failure that a new connection may overcome.
    pub(crate) fn lost(&self, error: impl Display) -> Error {
        self.connection.take();
        self.failed(error)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.connection.borrow().is_none()
    }

    pub(crate) fn refusal(&self, why: &str) -> Error {
        Error::Invalid(format!("the {} {} {why}", self.role, self.address))
    }

    fn failed(&self, error: impl Display) -> Error {
        let (Self { role, address, .. }, error) = (self, escape(error.to_string().as_bytes()));
        let verb = if *role == "source" { "read" } else { "written" };
        Error::Failed(format!("the {role} {address} cannot be {verb}: {error}"))
    }

    fn probe_field_expiry(&self) -> Result<(), Error> {
        // A server that does not know the command answers `ERR`.
        let probe = self.run(&[command("HTTL", ("ringfort-import", "FIELDS", 1, ""))])?;
        self.has_field_expiry
            .set(!matches!(&probe[..], [Value::ServerError(it)] if it.code() == "ERR"));
        Ok(())
    }

    /// Returns the reply to `INFO`.
    fn check_server(&self) -> Result<String, Error> {
        let info: String = self.call(command("INFO", "default"))?;
        let refusal = info.lines().find_map(|line| match line.split_once(':')? {
            ("cluster_enabled", "1") => Some(
                "runs in cluster mode, which is not supported: one server has only a part of the keys",
            ),
            ("redis_mode" | "server_mode", "sentinel") => {
                Some("is a sentinel: give the address of the primary")
            }
            ("master_link_status", "down") => {
                Some("is a replica that has lost its primary, and may lack keys: give the address of the primary")
            }
            _ => None,
        });
        refusal.map_or(Ok(info), |why| Err(self.refusal(why)))
    }
}

/// A value in a reply to `INFO`.
pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

fn errors(replies: &[Value]) -> impl Iterator<Item = &ServerError> {
    replies.iter().filter_map(|reply| match reply {
        Value::ServerError(error) => Some(error),
        _ => None,
    })
}
