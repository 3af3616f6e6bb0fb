//! The commands that a node answers by itself, because they concern its users, its connections or its settings.

mod arguments;
mod client;
mod config;
mod hello;
mod info;
pub(crate) mod other_nodes;
mod pubsub;
mod sentinel;
mod stranded;
mod table;
mod this_node;
mod tracking;
mod wait;

use bytes::Bytes;
use ringfort_api::Serving;
use ringfort_auth::Verb;
use ringfort_redis::command::Command;
use ringfort_redis::number::integer;
use ringfort_redis::{Error, Reply, Result, connection};

use self::arguments::{forbidden, lower, unsupported};
pub(super) use self::sentinel::announce_losses;
use super::clients::Client;
use super::leader::Leaders;
use super::pubsub::Kind;
use crate::services::handles::{CommandHandles, HasRedis, Shards};

/// Runs a command. The number of `words` fits the command's arity.
pub(super) async fn run(
    (shell, leaders): (&impl CommandHandles, &Leaders<impl Shards, impl Serving>),
    client: &Client,
    state: &mut connection::Client,
    command: &Command,
    words: &[Bytes],
) -> Result<Reply> {
    let (authenticator, arguments) = (shell.authenticator(), &words[1..]);
    match command.name {
        "acl" => acl(client, arguments),
        "auth" => hello::auth(authenticator, client, arguments).await,
        "client" => client::run(shell, (client, state), arguments).await,
        "command" => table::run(arguments),
        "config" => config::run(shell, client, state.database, arguments).await,
        "hello" => hello::hello(shell, client, state, arguments).await,
        "info" => Ok(info::info(shell, (client, state), arguments).await),
        name @ "psubscribe" => {
            pubsub::subscribe(shell, (client, state), (name, Kind::Pattern), arguments).await
        }
        "pubsub" => pubsub::pubsub(shell, (client, state), arguments).await,
        name @ "punsubscribe" => {
            Ok(pubsub::unsubscribe(shell, (client, state), (name, Kind::Pattern), arguments))
        }
        "reset" => {
            state.subscriptions = 0;
            tracking::configure(shell, (client, state), None)?;
            Ok(hello::reset(client))
        }
        "role" => Ok(sentinel::role(shell)),
        "sentinel" => sentinel::sentinel(shell, client, arguments).await,
        "slowlog" => slowlog(shell, client, arguments),
        name @ "ssubscribe" => {
            pubsub::subscribe(shell, (client, state), (name, Kind::ShardChannel), arguments).await
        }
        name @ "subscribe" => {
            pubsub::subscribe(shell, (client, state), (name, Kind::Channel), arguments).await
        }
        name @ "sunsubscribe" => {
            Ok(pubsub::unsubscribe(shell, (client, state), (name, Kind::ShardChannel), arguments))
        }
        name @ "unsubscribe" => {
            Ok(pubsub::unsubscribe(shell, (client, state), (name, Kind::Channel), arguments))
        }
        "wait" => wait::wait((shell, leaders), state, arguments).await,
        "waitaof" => wait::waitaof((shell, leaders), state, arguments).await,
        name => Err(format!("ERR unknown command '{name}'").into()),
    }
}

fn acl(client: &Client, arguments: &[Bytes]) -> Result<Reply> {
    match (lower(&arguments[0]).as_str(), arguments.len()) {
        ("whoami", 1) => Ok(Reply::bulk(client.description.borrow().user().to_owned())),
        ("whoami", _) => Err(Error::arity("acl|whoami")),
        (name, _) => Err(unsupported("ACL", name, "WHOAMI")),
    }
}

fn slowlog(shell: &impl HasRedis, client: &Client, arguments: &[Bytes]) -> Result<Reply> {
    /// How many entries `SLOWLOG GET` returns without a count.
    const USUAL_COUNT: usize = 10;
    if !client.login.may(Verb::Cluster) {
        return Err(forbidden(client.description.borrow().user(), "slowlog"));
    }
    let log = &shell.redis().slow_log;
    match (lower(&arguments[0]).as_str(), &arguments[1..]) {
        ("get", []) => Ok(log.newest(USUAL_COUNT)),
        ("get", [count]) => match integer(count) {
            Ok(count @ -1..) => Ok(log.newest(count.try_into().unwrap_or(usize::MAX))),
            _ => Err(Error::of("ERR count should be greater than or equal to -1")),
        },
        ("len", []) => Ok(Reply::count(log.len())),
        ("reset", []) => {
            log.clear();
            Ok(Reply::OK)
        }
        (name @ ("get" | "len" | "reset"), _) => Err(Error::arity(&format!("slowlog|{name}"))),
        (name, _) => Err(unsupported("SLOWLOG", name, "GET, LEN and RESET")),
    }
}
