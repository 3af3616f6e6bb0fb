//! Reads keys, and finds those that Ringfort cannot hold.

use redis::Value;
use ringfort_request::redis::keys::{Kind, NAME_BYTES_MAX};
use ringfort_types::Version;
use ringfort_types::limits::REQUEST_BYTES_MAX;

use super::deadlines;
use super::key::{ELEMENT_BYTES, Element, Key, Stop, Word, command, parse};
use super::server::Database;
use super::stream::{Entries, Id};

/// The size that an element is taken to have if the source refuses `MEMORY USAGE`.
const ASSUMED_BYTES: usize = 4096;
pub(super) const CHANGING: &str = "it kept changing while it was read: stop its writers";

/// A small key with all its elements.
pub(super) type Whole = (Key, Vec<Element>);

/// Finds the type and the size of each key.
pub(super) async fn describe(
    database: Database<'_>,
    names: &[Word],
) -> Result<Vec<Result<Key, Stop>>, Stop> {
    let types = database.read_each("TYPE", names).await?;
    let keys = Vec::from_iter(names.iter().zip(types).map(|(name, reply)| typed(name, reply)));
    let questions = keys.iter().flatten().flat_map(|key| {
        let name = &key.name;
        let memory = (key.kind != Kind::String).then(|| command("MEMORY", ("USAGE", name)));
        [command("PTTL", name), key.measure(name)].into_iter().chain(memory)
    });
    let mut replies = database.read(&Vec::from_iter(questions)).await?.into_iter();
    let mut measured = |mut key: Key| {
        let (ttl, length) = (replies.next(), replies.next());
        let memory = (key.kind != Kind::String).then(|| replies.next()).flatten();
        key.set_ttl(ttl)?;
        key.length = parse(length)?;
        let (elements, bytes) = match key.kind {
            Kind::String if key.length > REQUEST_BYTES_MAX => {
                return Err(Stop::Problem(format!(
                    "its {} bytes are more than a value can have",
                    key.length
                )));
            }
            Kind::String => (1, key.length),
            _ => (key.length, parse(memory).unwrap_or(key.length.saturating_mul(ASSUMED_BYTES))),
        };
        key.bytes = elements.saturating_mul(ELEMENT_BYTES).saturating_add(bytes).max(1);
        Ok(key)
    };
    Ok(keys.into_iter().map(|key| key.and_then(&mut measured)).collect())
}

/// Reads small keys. A key with any problem is left out.
pub(super) async fn small(database: Database<'_>, keys: &[Key]) -> Result<Vec<Whole>, Stop> {
    let reads = keys.iter().flat_map(|key| [key.read_whole(), command("PTTL", &key.name)]);
    let mut replies = match database.read(&Vec::from_iter(reads)).await {
        Err(Stop::TooLarge(_)) => return Ok(Vec::new()),
        replies => replies?.into_iter(),
    };
    let mut read = Vec::from_iter(keys.iter().cloned().filter_map(|mut key| {
        let (elements, ttl) = (key.elements(replies.next()), replies.next());
        key.set_ttl(ttl).ok()?;
        let elements = elements.ok().filter(|elements| !elements.is_empty())?;
        // The key may have changed since it was measured.
        key.length = if key.kind == Kind::String { elements[0][0].len() } else { elements.len() };
        Some((key, elements))
    }));
    let keys = read.iter().map(|(key, elements)| (key, &elements[..]));
    let mut replies = deadlines::ask(database, keys).await?.into_iter();
    read.retain_mut(|(_, elements)| {
        let (length, reply) = (elements.len(), replies.next().flatten());
        deadlines::attach(elements, reply).is_ok() && elements.len() == length
    });
    Ok(read)
}

/// `None`: the key does not exist.
pub(super) async fn describe_one(database: Database<'_>, name: &Word) -> Result<Option<Key>, Stop> {
    match describe(database, std::slice::from_ref(name)).await?.pop() {
        Some(Err(Stop::Gone)) => Ok(None),
        key => key.transpose(),
    }
}

/// Reads one key in pieces.
pub(super) struct Pieces<'a> {
    pub(super) key: Key,
    /// Whether any field so far has had a deadline. Such a hash changes by itself, so its pieces need not be of one state.
    pub(super) has_deadlines: bool,
    database: Database<'a>,
    is_watched: bool,
    version: Option<Version>,
    /// The cursor of a scan, or the position in a list. `None`: all is read.
    cursor: Option<u64>,
    entries: Entries,
}

impl<'a> Pieces<'a> {
    /// The last piece fails unless all pieces are of one state.
    pub(super) async fn open(database: Database<'a>, name: &Word) -> Result<Self, Stop> {
        let version = database.watch(name).await?;
        let key = describe_one(database, name).await?.ok_or(Stop::Gone)?;
        Ok(Self { is_watched: true, version, ..Self::unwatched(database, key) })
    }

    pub(super) fn unwatched(database: Database<'a>, key: Key) -> Self {
        let entries = Entries::between(Some(Id::MIN), Id::MAX);
        Self {
            key,
            has_deadlines: false,
            database,
            is_watched: false,
            version: None,
            cursor: Some(0),
            entries,
        }
    }

    /// The next elements. A scan may return no elements, or some for a second time.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Element>>, Stop> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let (database, key, name) = (self.database, &self.key, &self.key.name);
        let mut count = key.piece_length();
        let mut elements = match key.kind {
            Kind::String => key.elements(Some(database.ask(key.read_whole()).await?))?,
            Kind::List => {
                let read = |count| command("LRANGE", (name, cursor, cursor + count as u64 - 1));
                let reply = database.ask_range(&mut count, read).await?;
                self.cursor = Some(cursor + count as u64).filter(|next| *next < key.length as u64);
                key.elements(Some(reply))?
            }
            Kind::Stream => {
                let piece = self.entries.next(database, key, name).await?.unwrap_or_default();
                let position = cursor + piece.len() as u64;
                self.cursor =
                    (!piece.is_empty() && position < key.length as u64).then_some(position);
                piece.into_values().collect()
            }
            Kind::Hash | Kind::Set | Kind::SortedSet => {
                let verb = match key.kind {
                    Kind::Hash => "HSCAN",
                    Kind::Set => "SSCAN",
                    _ => "ZSCAN",
                };
                let read = |count| command(verb, (name, cursor, "COUNT", count));
                let (next, found) = parse(Some(database.ask_range(&mut count, read).await?))?;
                self.cursor = Some(next).filter(|next| *next != 0);
                key.elements(Some(found))?
            }
        };
        if key.kind == Kind::Hash {
            let reply = deadlines::ask(database, [(key, &elements[..])].into_iter()).await?.pop();
            deadlines::attach(&mut elements, reply.flatten())?;
            self.has_deadlines |= deadlines::has_any(&elements);
        }
        if self.cursor.is_none()
            && self.is_watched
            && !database.is_unchanged(name, self.version).await?
            && !self.has_deadlines
        {
            return Err(Stop::Retry(CHANGING));
        }
        Ok(Some(elements))
    }
}

fn typed(name: &Word, reply: Value) -> Result<Key, Stop> {
    let word: String = parse(Some(reply))?;
    match Kind::ALL.into_iter().find(|kind| kind.name() == word) {
        None if word == "none" => Err(Stop::Gone),
        None => Err(unsupported(&format!("it has the type {word}"))),
        Some(_) if name.len() > NAME_BYTES_MAX => {
            Err(Stop::Problem(format!("its name is longer than {NAME_BYTES_MAX} bytes")))
        }
        Some(kind) => Ok(Key { name: name.clone(), kind, length: 0, bytes: 0, deadline: None }),
    }
}

fn unsupported(what: &str) -> Stop {
    Stop::Problem(format!("{what}, which Ringfort does not support"))
}
