//! Lists and closes the connections of this node, for `CLIENT` on any node.

use std::time::Duration;

use bytes::Bytes;
use ringfort_listener::clock;
use ringfort_redis::connection::Status;
use ringfort_redis::number::integer;
use ringfort_redis::{Error, Protocol, Result};
use ringfort_request::Refusal;

use super::arguments::lower;
use crate::services::handles::{HasRedis, Workers};
use crate::services::redis::clients::Description;

/// The connections of this node that `CLIENT LIST` shows, in the order of their ids.
pub(super) async fn listed(
    shell: &(impl HasRedis + Workers),
    user: Option<&str>,
    filter: &[Bytes],
) -> Result<Vec<Description>> {
    /// A question to another node must fit into one message.
    const IDS_MAX: usize = 10_000;
    let mut all = visible(shell, user).await?;
    match (filter.first().map(|word| lower(word)).as_deref(), filter) {
        (None, _) => {}
        (Some("type"), [_, kind]) => keep_type(shell, &mut all, kind)?,
        (Some("id"), [_, ids @ ..]) if ids.len() > IDS_MAX => {
            return Err(format!("ERR CLIENT LIST takes at most {IDS_MAX} ids").into());
        }
        (Some("id"), [_, ids @ ..]) if !ids.is_empty() => {
            let mut ids = ids.iter().map(|word| id(word)).collect::<Result<Vec<_>>>()?;
            ids.sort_unstable();
            all.retain(|one| ids.binary_search(&one.id).is_ok());
        }
        _ => return Err(Error::SYNTAX),
    }
    Ok(all)
}

/// Closes the connections of this node that match all filters, and returns their number.
pub(super) async fn kill_here(
    shell: &(impl HasRedis + Workers),
    user: Option<&str>,
    caller: Option<u64>,
    filters: &[Bytes],
) -> Result<u64> {
    /// Each filter is applied to all connections.
    const WORDS_MAX: usize = 32;
    if filters.len() > WORDS_MAX {
        return Err(Error::SYNTAX);
    }
    let (mut all, mut skips_caller) = (visible(shell, user).await?, true);
    for filter in filters.chunks(2) {
        let [option, value] = filter else { return Err(Error::SYNTAX) };
        match (lower(option).as_str(), lower(value).as_str()) {
            ("id", _) => id(value).map(|id| all.retain(|one| one.id == id))?,
            ("addr", address) => all.retain(|one| one.address.to_string() == address),
            ("laddr", address) => all.retain(|one| one.local_address.to_string() == address),
            ("user", _) => all.retain(|one| one.user().as_bytes() == value),
            ("type", _) => keep_type(shell, &mut all, value)?,
            ("maxage", _) => {
                let age = Duration::from_secs(integer(value)?.try_into().unwrap_or_default());
                all.retain(|one| clock::now().since(one.opened) >= age);
            }
            ("skipme", answer @ ("yes" | "no")) => skips_caller = answer == "yes",
            _ => return Err(Error::SYNTAX),
        }
    }
    all.retain(|one| !skips_caller || Some(one.id) != caller);
    close(shell, &all).await.map_err(|refusal| failed(&refusal))?;
    Ok(all.len() as u64)
}

async fn close<S: HasRedis + Workers>(
    shell: &S,
    all: &[Description],
) -> std::result::Result<(), Refusal> {
    for worker in 0..shell.workers() {
        let ids: Vec<_> = all.iter().map(|one| one.id).collect();
        let close = move |shell: &S| {
            let open = shell.clients().open.borrow();
            ids.iter().filter_map(|id| open.get(id)).for_each(|client| client.close());
        };
        shell.ask(worker, close).await?;
    }
    Ok(())
}

async fn visible<S: HasRedis + Workers>(shell: &S, user: Option<&str>) -> Result<Vec<Description>> {
    let describe = |shell: &S| -> Vec<Description> {
        let open = shell.clients().open.borrow();
        let staying = open.values().filter(|client| !client.must_close.get());
        staying.map(|client| client.description.borrow().clone()).collect()
    };
    let mut all = Vec::new();
    for worker in 0..shell.workers() {
        all.extend(shell.ask(worker, describe).await.map_err(|refusal| failed(&refusal))?);
    }
    all.retain(|one| user.is_none_or(|user| one.user.as_str() == user));
    all.sort_by_key(|one| one.id);
    Ok(all)
}

fn keep_type(shell: &impl HasRedis, all: &mut Vec<Description>, kind: &[u8]) -> Result<()> {
    let is_subscriber =
        |one: &Description| shell.redis().broker.subscribers().counts(one.id) != [0; 3];
    match lower(kind).as_str() {
        "normal" => all.retain(|one| !is_subscriber(one)),
        "pubsub" => all.retain(is_subscriber),
        "master" | "replica" | "slave" => all.clear(),
        kind => return Err(format!("ERR Unknown client type '{kind}'").into()),
    }
    Ok(())
}

pub(super) fn id(word: &[u8]) -> Result<u64> {
    let id = integer(word).ok().and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0);
    id.ok_or(Error::of("ERR client-id should be greater than 0"))
}

pub(super) fn failed(refusal: &Refusal) -> Error {
    format!("ERR {}", refusal.detail).into()
}

pub(super) fn line(shell: &impl HasRedis, of: &Description) -> String {
    let Description { id, address, local_address, name, database, command, .. } = of;
    let Description { library_name, library_version, redirection, broadcasts, .. } = of;
    let is_broken = *redirection > 0 && shell.redis().tracking.with(|it| it.is_broken(*id));
    let [age, idle] = [of.opened, of.active].map(|time| clock::now().since(time).as_secs());
    let protocol = if of.protocol == Protocol::Resp3 { 3 } else { 2 };
    // The name of a provider's user can have any characters.
    let user = of.user().replace(|it: char| it.is_whitespace() || it.is_control(), "_");
    let subscribers = shell.redis().broker.subscribers();
    let ([channels, patterns, sharded], (letters, mailbox_bytes)) =
        (subscribers.counts(*id), subscribers.backlog(*id));
    drop(subscribers);
    let Status { is_blocked, queued, watched, input_bytes, free_input_bytes, .. } = of.status;
    let Status { command_bytes, output_bytes, bytes, .. } = of.status;
    let flags = [
        ('P', channels + patterns + sharded > 0),
        ('x', queued.is_some()),
        ('b', is_blocked),
        ('t', *redirection >= 0),
        ('R', is_broken),
        ('B', *broadcasts),
    ];
    let flags: String = flags.iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
    let flags = if flags.is_empty() { "N" } else { &flags };
    let (queued, total_bytes) =
        (queued.map_or(-1, usize::cast_signed), bytes + free_input_bytes + mailbox_bytes);
    format!(
        "id={id} addr={address} laddr={local_address} name={name} age={age} idle={idle} flags={flags} db={database} sub={channels} \
         psub={patterns} ssub={sharded} multi={queued} watch={watched} qbuf={input_bytes} qbuf-free={free_input_bytes} argv-mem={command_bytes} \
         obl={output_bytes} oll={letters} omem={mailbox_bytes} tot-mem={total_bytes} \
         cmd={command} user={user} redir={redirection} resp={protocol} lib-name={library_name} lib-ver={library_version}\n"
    )
}
