//! Names what commands read before they are executed, so that an engine on disk can bring it into
//! memory. A read that is missing here is correct, but makes the worker wait for the disk.

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_types::request::Operation;
use ringfort_types::{Entry, FeatureLevel, GroupId, Key, NamespaceId, ShardTime};

use crate::command::{Command, CommandIdentity, PayloadReader, SessionWrite};
use crate::layout;
use crate::read::ListQuery;
use crate::session::Session;

/// Most forgotten answers that are fetched for one entry.
const FORGET_MAX: usize = 256;

/// Fetches one key. Returns whether it is in memory.
pub fn fetch_key(engine: &mut dyn StorageEngine, group: GroupId, key: &Key) -> bool {
    engine.fetch(group, &layout::data_key(NamespaceId::default(), key.as_bytes()))
}

/// Fetches what the leader reads to execute a command. Returns whether all of it is in memory.
pub fn fetch_command<'a>(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    identity: &CommandIdentity,
    operations: impl IntoIterator<Item = &'a Operation, IntoIter: Clone>,
) -> bool {
    let namespace = NamespaceId::default();
    let keys =
        operations.into_iter().map(|each| layout::data_key(namespace, each.key().as_bytes()));
    let ready = fetch_all(engine, group, identity, keys.clone());
    // An idempotency key may be known in its other spelling.
    match identity.written_otherwise() {
        Some(other) => fetch_all(engine, group, &other, keys) && ready,
        None => ready,
    }
}

/// Fetches the first keys of a listing. Returns whether they are in memory.
pub fn fetch_list(engine: &mut dyn StorageEngine, group: GroupId, query: &ListQuery) -> bool {
    let (start, end) = crate::read::bounds(query);
    let range = Range { start: &start, end: Some(&end) };
    engine.fetch_range(group, range, query.limit.min(query.records_max))
}

fn fetch_all(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    identity: &CommandIdentity,
    data_keys: impl Iterator<Item = Bytes>,
) -> bool {
    let mut ready = match identity {
        CommandIdentity::Session(write) => fetch_session(engine, group, write),
        CommandIdentity::None | CommandIdentity::Key { .. } => true,
    };
    for (offset, data_key) in (0..).zip(data_keys) {
        ready &= engine.fetch(group, &data_key);
        if let CommandIdentity::Key { principal, key, position } = identity {
            let position = position.wrapping_add(offset);
            let record = layout::idempotency_key(principal, key, position, &data_key);
            ready &= engine.fetch(group, &record);
        }
    }
    ready
}

/// Fetches the record of a session, and then the answers to this request if they have a record of their own.
fn fetch_session(engine: &mut dyn StorageEngine, group: GroupId, write: &SessionWrite) -> bool {
    let key = layout::session_key(write.session, &write.principal);
    if !engine.fetch(group, &key) {
        return false;
    }
    // An error is reported when the entry is applied.
    let has_own_record = engine.get(group, &key).ok().flatten().is_some_and(|stored| {
        let request = Session::decode(&stored).and_then(|session| session.request(write.sequence));
        request.is_some_and(|request| request.inline.is_none())
    });
    !has_own_record || engine.fetch(group, &layout::session_answers_key(&key, write.sequence))
}

/// Fetches what committed entries read. Returns whether all of it is in memory. Malformed entries
/// read nothing: applying them reports the error.
pub(crate) fn fetch_entries(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    entries: &[Entry],
    known: FeatureLevel,
    next_forget: Option<ShardTime>,
) -> bool {
    let mut ready = true;
    for entry in entries {
        if entry.payload.is_empty() {
            continue;
        }
        let Ok(mut reader) = PayloadReader::new(entry.payload.clone(), known) else { continue };
        if next_forget.is_some_and(|due| due <= reader.stamp) {
            ready &= fetch_forgotten(engine, group, reader.stamp);
        }
        while let Ok(Some(command)) = reader.command() {
            ready &= match command {
                Command::Operations(operations) => {
                    let keys = operations.operations.iter().map(|each| each.data_key.clone());
                    fetch_all(engine, group, &operations.identity, keys)
                }
                Command::Expire(due) => fetch_keys(engine, group, due.iter().map(|(key, _)| key)),
            };
        }
    }
    ready
}

/// Fetches the next deadlines of keys, from the first one or after a record. Returns whether they are in
/// memory.
pub(crate) fn fetch_due(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    after: Option<&[u8]>,
    count_max: usize,
) -> bool {
    let (first, end) = layout::EXPIRY_ALL;
    let start = after.map_or(first.to_vec(), |after| [after, &[0]].concat());
    engine.fetch_range(group, Range { start: &start, end: Some(end) }, count_max)
}

/// Fetches the remembered answers and sessions that are to be deleted.
fn fetch_forgotten(engine: &mut dyn StorageEngine, group: GroupId, now: ShardTime) -> bool {
    let range = Range { start: layout::FORGET_ALL.0, end: Some(layout::FORGET_ALL.1) };
    if !engine.fetch_range(group, range, FORGET_MAX) {
        return false;
    }
    let mut due = Vec::new();
    // An error is reported when the entry is applied.
    let _ = engine.scan(group, range, &mut |key, _| match layout::parse_forget_key(key) {
        Some((time, record)) if time <= now && due.len() < FORGET_MAX => {
            due.push(Bytes::copy_from_slice(record));
            ScanControl::Continue
        }
        _ => ScanControl::Stop,
    });
    fetch_keys(engine, group, &due)
}

fn fetch_keys<'a>(
    engine: &mut dyn StorageEngine,
    group: GroupId,
    keys: impl IntoIterator<Item = &'a Bytes>,
) -> bool {
    let mut ready = true;
    for key in keys {
        ready &= engine.fetch(group, key);
    }
    ready
}
