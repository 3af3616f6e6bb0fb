//! The commands that begin a conversation: `HELLO`, `AUTH` and `RESET`.

use bytes::Bytes;
use ringfort_auth::Authenticator;
use ringfort_redis::number::integer;
use ringfort_redis::{Error, Protocol, RedisVersion, Reply, Result, connection};
use ringfort_request::Code;
use ringfort_types::FeatureLevel;

use super::arguments::{self, lower};
use crate::services::handles::{HasMirror, HasRedis, NodeView};
use crate::services::redis::clients::Client;

const NOT_AUTHENTICATED: Error = Error::of(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
);

const NO_PASSWORD: Error = Error::of(
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
);
const WRONG_PASSWORD: Error =
    Error::of("WRONGPASS invalid username-password pair or user is disabled.");

/// While authentication is off, only the user `default` exists, and has no password. A client that expects protection thus gets an error.
pub(super) async fn auth(
    authenticator: &Authenticator,
    client: &Client,
    arguments: &[Bytes],
) -> Result<Reply> {
    let is_off = !authenticator.accounts().is_enabled;
    let (user, secret) = match arguments {
        [_] if is_off => return Err(NO_PASSWORD),
        [user, _] if is_off && user != "default" => return Err(WRONG_PASSWORD),
        [secret] => (&b"default"[..], secret),
        [user, secret] => (&user[..], secret),
        _ => return Err(Error::SYNTAX),
    };
    match client.login.log_in(authenticator, user, secret).await {
        Ok(()) => Ok(Reply::OK),
        Err(refusal) => Err(match refusal.code {
            Code::Unauthenticated => WRONG_PASSWORD,
            _ if refusal.code.is_transient() => format!("LOADING {}", refusal.detail).into(),
            _ => format!("ERR {}", refusal.detail).into(),
        }),
    }
}

pub(super) async fn hello(
    shell: &(impl HasRedis + HasMirror),
    client: &Client,
    state: &mut connection::Client,
    arguments: &[Bytes],
) -> Result<Reply> {
    let protocol = match arguments.first().map(|version| integer(version)) {
        None => state.protocol,
        Some(Ok(2)) => Protocol::Resp2,
        Some(Ok(3)) => Protocol::Resp3,
        Some(Ok(_)) => return Err(Error::of("NOPROTO unsupported protocol version")),
        Some(Err(_)) => {
            return Err(Error::of("ERR Protocol version is not an integer or out of range"));
        }
    };
    let (mut options, mut credentials, mut name) =
        (arguments.get(1..).unwrap_or_default(), None, None);
    while let Some((option, rest)) = options.split_first() {
        options = match (lower(option).as_str(), rest) {
            ("auth", [_, _, later @ ..]) => {
                credentials = Some(&rest[..2]);
                later
            }
            ("setname", [given, later @ ..]) => {
                name = Some(arguments::name("Client names", given)?);
                later
            }
            (option, _) => {
                return Err(format!("ERR Syntax error in HELLO option '{option}'").into());
            }
        };
    }
    if let Some(credentials) = credentials {
        auth(shell.authenticator(), client, credentials).await?;
    }
    if !client.login.is_authenticated() {
        return Err(NOT_AUTHENTICATED);
    }
    let mut description = client.description.borrow_mut();
    if let Some(name) = name {
        description.name = name;
    }
    state.protocol = protocol;
    let fields = [
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(redis_version(shell))),
        ("proto", Reply::Integer(if protocol == Protocol::Resp3 { 3 } else { 2 })),
        ("id", Reply::count(description.id)),
        ("mode", Reply::bulk("standalone")),
        ("role", Reply::bulk(if shell.mirror().refuses_writes() { "replica" } else { "master" })),
        ("modules", Reply::Array(Vec::new())),
    ];
    Ok(Reply::Map(fields.map(|(field, value)| (Reply::bulk(field), value)).into()))
}

pub(super) fn redis_version(shell: &impl NodeView) -> &'static str {
    RedisVersion::new(shell.map().settings().feature_level >= FeatureLevel::REDIS_FIGURES).text
}

/// The next command finds its caller as the first command of a new connection does.
pub(super) fn reset(client: &Client) -> Reply {
    client.login.log_out();
    client.description.borrow_mut().name.clear();
    Reply::Status("RESET".into())
}
