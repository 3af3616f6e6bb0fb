//! The connection to the server that the URL names. Its calls block, because the transfer has nothing else to do meanwhile.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use redis::{
    Client, ClientTlsConfig, Cmd, Connection, ConnectionInfo, FromRedisValue, IntoConnectionInfo,
    ProtocolVersion, ServerError, TlsCertificates, Value,
};

use crate::access::secret;
use crate::arguments::redis::Credentials;
use crate::commands::redis::key::{command, encode, error_text, parse};
use crate::exit::Failure;
use crate::output;

const CONNECT_TIME: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What the URL says.
pub(crate) struct Address {
    info: ConnectionInfo,
    /// `source` or `target`.
    role: &'static str,
    /// `None`: all databases.
    pub(crate) database: Option<u32>,
}

impl Address {
    /// No error repeats the URL, which may have a password.
    pub(crate) fn parse(url: &str, role: &'static str) -> Result<Self, Failure> {
        let parsed = || {
            let url = redis::parse_redis_url(url).filter(|url| !url.scheme().contains("unix"))?;
            let database = match url.path().trim_matches('/') {
                _ if url.query().is_some() || url.fragment().is_some() => return None,
                "" => None,
                number => Some(number.parse().ok()?),
            };
            Some(Self { info: url.into_connection_info().ok()?, role, database })
        };
        parsed().ok_or_else(|| Failure::usage(
            format_args!("the {role} must have the form redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS. Give a password with special characters in --{role}-password-file"),
        ))
    }
}

pub(crate) struct Remote {
    client: Client,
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
    pub(crate) has_field_expiry: bool,
}

impl Remote {
    pub(crate) fn connect(
        address: &Address,
        credentials: &Credentials<'_>,
    ) -> Result<Self, Failure> {
        let mut remote = Self {
            client: client(address, credentials)?,
            connection: RefCell::new(None),
            selected: Cell::new(0),
            role: address.role,
            address: address.info.addr().to_string(),
            run_id: None,
            is_ringfort: false,
            has_field_expiry: false,
        };
        remote.connection.replace(Some(remote.open()?));
        let info = remote.check_server()?;
        remote.run_id = field(&info, "run_id").map(str::to_owned);
        remote.is_ringfort = field(&info, "server_name") == Some("ringfort");
        // A server that does not know the command answers `ERR`.
        let probe = remote.run(&[command("HTTL", ("ringfort-import", "FIELDS", 1, ""))])?;
        remote.has_field_expiry =
            !matches!(&probe[..], [Value::ServerError(it)] if it.code() == "ERR");
        Ok(remote)
    }

    pub(crate) fn reconnect(&self) -> Result<(), Failure> {
        self.connection.replace(Some(self.open()?));
        self.selected.set(0);
        let info = self.check_server()?;
        if field(&info, "server_name") == Some("ringfort") {
            return Err(self.refusal("is now a node of Ringfort"));
        }
        // `INFO` also works while the server loads its keys.
        self.run(&[redis::cmd("DBSIZE")]).map(drop)
    }

    /// Opens a further connection.
    pub(crate) fn open(&self) -> Result<Connection, Failure> {
        let connection =
            self.client.get_connection_with_timeout(CONNECT_TIME).and_then(|connection| {
                connection.set_read_timeout(Some(SILENCE_MAX))?;
                connection.set_write_timeout(Some(SILENCE_MAX))?;
                Ok(connection)
            });
        connection.map_err(|error| self.lost(error))
    }

    /// Returns false if the server refuses the database.
    pub(crate) fn try_select(&self, database: u32) -> Result<bool, Failure> {
        match self.select(database) {
            Err(failure) if self.is_lost() => Err(failure),
            selected => Ok(selected.is_ok()),
        }
    }

    pub(crate) fn select(&self, database: u32) -> Result<(), Failure> {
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
    pub(crate) fn databases(&self) -> Result<Vec<(u32, u64)>, Failure> {
        let database = |line: &str| {
            let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
        };
        Ok(self.call::<String>(command("INFO", "keyspace"))?.lines().filter_map(database).collect())
    }

    /// Runs commands in a pipeline. Each has a reply, which may be an error.
    pub(crate) fn run(&self, commands: &[Cmd]) -> Result<Vec<Value>, Failure> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let mut connection =
            self.connection.take().ok_or_else(|| self.failed("the connection is closed"))?;
        let sent = connection.send_packed_command(&encode(commands));
        let replies =
            sent.and_then(|()| commands.iter().map(|_| connection.recv_response()).collect());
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
    pub(crate) fn run_block(&self, mut commands: Vec<Cmd>) -> Result<Vec<Value>, Failure> {
        commands.insert(0, redis::cmd("MULTI"));
        commands.push(redis::cmd("EXEC"));
        let mut replies = self.run(&commands)?;
        if let Some(error) = errors(&replies).next() {
            return Err(self.failed(error_text(error)));
        }
        Ok(parse(replies.pop())?)
    }

    /// Runs a command without which the transfer cannot continue.
    pub(crate) fn call<T: FromRedisValue>(&self, command: Cmd) -> Result<T, Failure> {
        match self.run(&[command])?.pop() {
            Some(Value::ServerError(error)) if error.code() == "NOAUTH" => Err(self
                .failed(format_args!("a password is needed: give --{}-password-file", self.role))),
            reply => parse(reply).map_err(|stop| self.failed(Failure::from(stop).into_message())),
        }
    }

    /// Closes the connection after a failure that a new connection may overcome.
    pub(crate) fn lost(&self, error: impl Display) -> Failure {
        self.connection.take();
        self.failed(error)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.connection.borrow().is_none()
    }

    pub(crate) fn refusal(&self, why: &str) -> Failure {
        Failure::usage(format_args!("the {} {} {why}", self.role, self.address))
    }

    fn failed(&self, error: impl Display) -> Failure {
        let (Self { role, address, .. }, error) =
            (self, output::escape(error.to_string().as_bytes()));
        let verb = if *role == "source" { "read" } else { "written" };
        Failure::not_done(format_args!("the {role} {address} cannot be {verb}: {error}"))
    }

    /// Returns the reply to `INFO`.
    fn check_server(&self) -> Result<String, Failure> {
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

fn client(
    Address { info, role, .. }: &Address,
    credentials: &Credentials<'_>,
) -> Result<Client, Failure> {
    let mut settings = info.redis_settings().clone().set_db(0).set_protocol(ProtocolVersion::RESP2);
    if let Some(file) = credentials.password {
        settings = settings.set_password(secret::from_file("password", file)?);
    }
    let info = info.clone().set_redis_settings(settings);
    let read = |path: &Path| {
        std::fs::read(path).map_err(|error| {
            Failure::usage(format_args!("{} cannot be read: {error}", path.display()))
        })
    };
    let root_cert = credentials.ca.map(read).transpose()?;
    let client_tls = match credentials.identity {
        Some((cert, key)) => {
            Some(ClientTlsConfig { client_cert: read(cert)?, client_key: read(key)? })
        }
        None => None,
    };
    let client = match root_cert.is_some() || client_tls.is_some() {
        true => Client::build_with_tls(info, TlsCertificates { client_tls, root_cert }),
        false => Client::open(info),
    };
    client.map_err(|error| {
        Failure::usage(format_args!("the settings for the {role} are wrong: {error}"))
    })
}
