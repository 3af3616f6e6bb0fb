//! The deadlines of the fields of hashes. A field with a deadline is an element with a third word, which has that deadline.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use redis::{Cmd, Value};
use ringfort_request::redis::keys::Kind;
use ringfort_types::Code;
use ringfort_types::limits::TTL_MS_MAX;

use super::key::{Element, Key, Stop, TIME_TOLERANCE_MS, command, ids, parse};
use super::server::{Database, Server, temporary_name};
use crate::error::Error;

/// The reply to `HPTTL` for a field that does not exist.
const GONE: i64 = -2;
/// Deadlines are milliseconds since this moment.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Asks for the times to live of elements, and returns one reply for each key. `None`: the key cannot have any.
pub(super) async fn ask<'a>(
    database: Database<'_>,
    keys: impl Iterator<Item = (&'a Key, &'a [Element])>,
) -> Result<Vec<Option<Value>>, Stop> {
    let questions = Vec::from_iter(keys.map(|(key, elements)| {
        (may_have(database) && key.kind == Kind::Hash && !elements.is_empty())
            .then(|| command("HPTTL", (&key.name, "FIELDS", elements.len(), ids(elements))))
    }));
    if questions.iter().all(Option::is_none) {
        return Ok(vec![None; questions.len()]);
    }
    let mut replies =
        match database.read(&Vec::from_iter(questions.iter().flatten().cloned())).await {
            Err(stop) if is_unknown_command(&stop) => return Ok(vec![None; questions.len()]),
            replies => replies?.into_iter(),
        };
    let mut next = |_| replies.next().unwrap_or(Value::Nil);
    Ok(questions.into_iter().map(|question| question.map(&mut next)).collect())
}

/// Adds the deadlines in a reply of [`ask`] to the elements, and removes the fields that have expired since they were read.
pub(super) fn attach(elements: &mut Vec<Element>, reply: Option<Value>) -> Result<(), Stop> {
    if reply.is_none() {
        return Ok(());
    }
    let mut ttls = ttls_of(reply, elements.len())?.into_iter();
    elements.retain_mut(|element| {
        let ttl = ttls.next().unwrap_or(GONE);
        let deadline = u64::try_from(ttl).map(|ttl| now_ms() + ttl.min(TTL_MS_MAX));
        element.extend(deadline.map(|it| it.to_be_bytes().to_vec()));
        ttl != GONE
    });
    Ok(())
}

/// Whether a reply of [`ask`] has the deadlines of these elements.
pub(super) fn agree(elements: &[Element], reply: Option<Value>) -> Result<bool, Stop> {
    let mut pairs = elements.iter().zip(ttls_of(reply, elements.len())?);
    Ok(pairs.all(|(element, ttl)| match (ttl_ms(element), u64::try_from(ttl).ok()) {
        (Some(here), Some(there)) => here.abs_diff(there) <= TIME_TOLERANCE_MS,
        (here, there) => here == there,
    }))
}

/// Whether any of these elements of a hash has a deadline.
pub(super) fn has_any(elements: &[Element]) -> bool {
    elements.iter().any(|element| ttl_ms(element).is_some())
}

/// Whether a field may have expired in the other server already.
pub(super) fn is_near(element: &Element) -> bool {
    ttl_ms(element).is_some_and(|ms| ms <= TIME_TOLERANCE_MS)
}

/// The commands that give the fields of a key the deadlines of these elements of a hash.
pub(super) fn set(name: &[u8], elements: &[Element]) -> impl Iterator<Item = Cmd> {
    let set =
        move |it: &Element| Some(command("HPEXPIRE", (name, ttl_ms(it)?, "FIELDS", 1, &it[0])));
    elements.iter().filter_map(set)
}

/// Fails unless a server can store deadlines. Otherwise a block would go on after the error, and would leave fields that never expire.
pub(super) async fn check_target(target: Database<'_>) -> Result<(), Stop> {
    let probe = command("HPEXPIRE", (temporary_name(), 1, "FIELDS", 1, ""));
    if may_have(target) {
        match target.run(|| vec![probe.clone()]).await {
            Err(stop) if is_unknown_command(&stop) => {}
            answer => return answer?.take(1).map(drop),
        }
    }
    let place = target.server.name();
    Err(Stop::Problem(format!(
        "fields of the hash have their own times to live, and the version of {place} is too old for them"
    )))
}

/// A node of version 0.4.0 refuses a whole request with a command for deadlines of fields.
fn is_unknown_command(stop: &Stop) -> bool {
    matches!(stop, Stop::Fatal(Error::Call(error)) if error.code() == Some(Code::InvalidArgument))
}

fn may_have(database: Database<'_>) -> bool {
    !matches!(database.server, Server::Remote(remote) if !remote.has_field_expiry.get())
}

fn ttls_of(reply: Option<Value>, count: usize) -> Result<Vec<i64>, Stop> {
    reply.map_or_else(|| Ok(vec![-1; count]), |reply| parse(Some(reply)))
}

/// The deadline of a field of a hash.
pub(super) fn of(element: &Element) -> Option<Instant> {
    Some(*EPOCH + Duration::from_millis(deadline_ms(element)?))
}

/// The time that a field of a hash has left, but at least 1.
fn ttl_ms(element: &Element) -> Option<u64> {
    Some(deadline_ms(element)?.saturating_sub(now_ms()).max(1))
}

fn deadline_ms(element: &Element) -> Option<u64> {
    Some(u64::from_be_bytes(*element.get(2)?.as_array()?))
}

fn now_ms() -> u64 {
    u64::try_from(EPOCH.elapsed().as_millis()).unwrap_or(u64::MAX)
}
