//! `CLIENT`: the connections of the cluster. Without the permission `cluster`, a user sees and closes only that user's connections.

use bytes::Bytes;
use ringfort_auth::Verb;
use ringfort_auth::audit::Attempt;
use ringfort_redis::tracking::Options;
use ringfort_redis::{Error, Reply, Result, connection};

use super::arguments::{self, lower, unsupported};
use super::this_node::{failed, id, kill_here, line, listed};
use super::{other_nodes, tracking};
use crate::services::handles::{HasRedis, Members, Workers};
use crate::services::redis::clients::{Client, Description, Ids};

const SUPPORTED: &str =
    "CACHING, GETNAME, GETREDIR, ID, INFO, KILL, LIST, SETINFO, SETNAME, TRACKING and TRACKINGINFO";

pub(super) async fn run(
    shell: &(impl HasRedis + Workers + Members),
    (client, state): (&Client, &mut connection::Client),
    arguments: &[Bytes],
) -> Result<Reply> {
    let own = &client.description;
    let subcommand = lower(&arguments[0]);
    own.borrow_mut().command = match subcommand.as_str() {
        "info" => "client|info",
        "list" => "client|list",
        _ => "client",
    };
    match (subcommand.as_str(), &arguments[1..]) {
        ("id", []) => Ok(Reply::count(own.borrow().id)),
        ("info", []) => Ok(Reply::Verbatim(line(shell, &own.borrow()).into())),
        ("getname", []) => {
            let name = own.borrow().name.clone();
            Ok(Reply::optional((!name.is_empty()).then(|| name.into())))
        }
        ("setname", [name]) => {
            own.borrow_mut().name = arguments::name("Client names", name)?;
            Ok(Reply::OK)
        }
        ("setinfo", [field, value]) => set_info(&mut own.borrow_mut(), &lower(field), value),
        ("list", _) => list(shell, client, arguments).await,
        ("kill", [address]) => {
            let words = [b"kill", b"addr", &address[..], b"skipme", b"no"];
            match kill(shell, client, &words.map(Bytes::copy_from_slice)).await? {
                0 => Err(Error::of("ERR No such client")),
                _ => Ok(Reply::OK),
            }
        }
        ("kill", [_, ..]) => kill(shell, client, arguments).await.map(Reply::count),
        ("tracking", words) => tracking::run(shell, (client, state), words).await,
        // With tracking on, the connection answers this command itself, unless the command is in a block.
        ("caching", words) => Options::mark(state.tracking.as_deref_mut(), words, true),
        ("getredir", []) => Ok(Reply::Integer(Options::redirection(state.tracking.as_deref()))),
        ("trackinginfo", []) => {
            let is_broken = shell.redis().tracking.with(|tracker| tracker.is_broken(client.id));
            Ok(Options::describe(state.tracking.as_deref(), is_broken))
        }
        (
            name @ ("getredir" | "trackinginfo" | "id" | "info" | "getname" | "setname" | "setinfo"
            | "kill"),
            _,
        ) => Err(Error::arity(&format!("client|{name}"))),
        (name, _) => Err(unsupported("CLIENT", name, SUPPORTED)),
    }
}

fn set_info(own: &mut Description, field: &str, value: &[u8]) -> Result<Reply> {
    let text = match field {
        "lib-name" => &mut own.library_name,
        "lib-ver" => &mut own.library_version,
        _ => return Err(format!("ERR Unrecognized option '{field}'").into()),
    };
    *text = arguments::name(field, value)?;
    Ok(Reply::OK)
}

/// The user whose connections a client may see. `None`: every user.
fn scope(client: &Client) -> Option<String> {
    (!client.login.may(Verb::Cluster)).then(|| client.login.principal().as_str().to_owned())
}

/// `words` begin with the subcommand.
async fn list(
    shell: &(impl HasRedis + Workers + Members),
    client: &Client,
    words: &[Bytes],
) -> Result<Reply> {
    let user = scope(client);
    let own = listed(shell, user.as_deref(), &words[1..]).await?;
    let mut lines: String = own.iter().map(|one| line(shell, one)).collect();
    lines += &other_nodes::list(shell, user, words).await.map_err(|refusal| failed(&refusal))?;
    Ok(Reply::Verbatim(lines.into()))
}

/// Closes the connections that match all filters, and returns their number. An id or an address names one connection, which may be on
/// any node. The other filters alone concern only this node. `words` begin with the subcommand.
async fn kill(
    shell: &(impl HasRedis + Workers + Members),
    client: &Client,
    words: &[Bytes],
) -> Result<u64> {
    let (user, filters) = (scope(client), &words[1..]);
    let value_of = |option: &str| {
        filters.as_chunks::<2>().0.iter().find(|it| lower(&it[0]) == option).map(|it| &it[1])
    };
    let mut closed = Ok(kill_here(shell, user.as_deref(), Some(client.id), filters).await?);
    let node = value_of("id").map(|word| id(word)).transpose()?.map(Ids::node_of);
    if closed == Ok(0) && (node.is_some() || value_of("addr").is_some()) {
        closed = other_nodes::kill(shell, user, words, node).await;
    }
    let action = match closed {
        Ok(count) => format!("Redis CLIENT KILL of {count} connections"),
        Err(_) => "Redis CLIENT KILL".into(),
    };
    Attempt::begin(client.login.actor(), action).end(closed).map_err(|refusal| failed(&refusal))
}
