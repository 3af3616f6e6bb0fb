//! Finds the libraries of the functions that the waiting programs call.
//!
//! A *lookup* is a linearizable read in the database of the libraries. Its result serves the calls that have arrived before it. It also
//! serves later calls in the same database, for as long as that database's leader keeps its [epoch](crate::functions::LeaderLibraries).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::redis::{FoundLibraries, Library, LibraryNote, Programs, RedisRequest, keys};
use ringfort_types::Monotonic;

use crate::functions::{Texts, called};

/// A lookup serves later calls for at most this time. Another API can delete the keys of the libraries without ending any epoch.
const REUSE_MAX: Duration = Duration::from_secs(10);

/// What the connections of a worker have found.
#[derive(Debug, Default)]
pub(super) struct LibraryCache {
    texts: Texts,
    /// By database: the epoch in the leader's last answer.
    epochs: BTreeMap<u32, u64>,
    /// By database: a lookup that has found the stamp of the texts.
    confirmed: BTreeMap<u32, Beginning>,
}

/// When a lookup began, and the epoch that was known by then. 0: no epoch was known.
#[derive(Clone, Copy, Debug)]
struct Beginning {
    time: Monotonic,
    epoch: u64,
}

/// The libraries for the waiting programs of a connection.
#[derive(Debug)]
pub(super) struct Lookup {
    database: u32,
    state: State,
    /// Empty: the cache lacked a function.
    stamp: Bytes,
    /// The libraries with that stamp, until an answer confirms or replaces them.
    libraries: Vec<Library>,
    sends_texts: bool,
}

#[derive(Debug)]
enum State {
    /// The lookup has to be sent, or is under way.
    Due(Beginning),
    /// The calls rely on an earlier lookup, and on this epoch.
    Reused(u64),
    Found,
    /// The programs that call a function get this error.
    Failed(String),
}

impl Lookup {
    /// `None`: the programs call no function.
    pub(super) fn begin(
        now: Monotonic,
        (database, programs): (u32, &Programs),
        cache: &LibraryCache,
    ) -> Option<Self> {
        let mut names = names_in(programs).peekable();
        names.peek()?;
        let cached = names.map(|name| cache.texts.get(name).map(|it| (&it.digest, it)));
        let (stamp, libraries) = cached.collect::<Option<BTreeMap<_, _>>>().map_or_default(|all| {
            (cache.texts.stamp.clone(), Vec::from_iter(all.into_values().cloned()))
        });
        let state = match cache.confirmed.get(&database) {
            Some(it) if !stamp.is_empty() && now.since(it.time) < REUSE_MAX => {
                State::Reused(it.epoch)
            }
            _ => State::Due(cache.beginning(now, database)),
        };
        Some(Self { database, state, sends_texts: stamp.is_empty(), stamp, libraries })
    }

    /// The request of the lookup, if the programs have to wait for one.
    pub(super) fn request(&self, programs: &Programs) -> Option<RedisRequest> {
        let State::Due(_) = self.state else { return None };
        let names = names_in(programs).map(|name| Bytes::from(name.to_ascii_lowercase()));
        let words = ["fcall_ro".into(), self.stamp.clone(), "0".into()].into_iter();
        Some(RedisRequest {
            database: keys::LIBRARIES,
            programs: Programs::of_commands([words.chain(BTreeSet::from_iter(names))]),
            // The libraries have their own limit, which may be above that of a request.
            program_bytes_max: u32::MAX.into(),
            ..RedisRequest::default()
        })
    }

    /// Takes the reply to the request, or the text of an error.
    pub(super) fn finish(&mut self, reply: Result<Bytes, String>, cache: &mut LibraryCache) {
        let State::Due(began) = self.state else { return };
        let found = match reply.and_then(|reply| parse(&reply)) {
            Ok(found) => found,
            Err(error) => {
                (self.state, self.stamp, self.sends_texts) =
                    (State::Failed(error), Bytes::new(), false);
                return;
            }
        };
        if cache.texts.set_stamp(&found.stamp) {
            cache.confirmed.clear();
        }
        if found.stamp != self.stamp {
            self.libraries = found.libraries.iter().map(|it| cache.texts.share(it)).collect();
            (self.stamp, self.sends_texts) = (found.stamp, true);
        }
        if began.epoch != 0 && !found.is_revoking {
            cache.confirmed.insert(self.database, began);
        }
        self.state = State::Found;
    }

    pub(super) fn error(&self) -> Option<&str> {
        if let State::Failed(error) = &self.state { Some(error) } else { None }
    }

    /// Tells the leader which libraries to run. After a failure, the leader stops before the first program that calls a function.
    pub(super) fn add_to(&self, request: &mut RedisRequest) {
        let epoch = if let State::Reused(epoch) = self.state { epoch } else { 0 };
        let (stamp, omits_texts) = (self.stamp.clone(), !self.sends_texts);
        let note = LibraryNote { stamp, omits_texts, epoch, ..LibraryNote::default() };
        request.library_note = Some(note.into());
        if self.sends_texts {
            request.libraries.clone_from(&self.libraries);
        }
    }

    /// The leader lacks a library, or has another epoch.
    pub(super) fn handle_lack(&mut self, now: Monotonic, cache: &mut LibraryCache) {
        self.sends_texts = self.error().is_none();
        if let State::Reused(_) = self.state {
            cache.confirmed.remove(&self.database);
            self.state = State::Due(cache.beginning(now, self.database));
        }
    }
}

impl LibraryCache {
    /// An answer from the leader of a database has had this epoch.
    pub(super) fn handle_epoch(&mut self, database: u32, epoch: u64) {
        self.epochs.insert(database, epoch);
    }

    fn beginning(&self, time: Monotonic, database: u32) -> Beginning {
        Beginning { time, epoch: self.epochs.get(&database).copied().unwrap_or(0) }
    }
}

fn names_in(programs: &Programs) -> impl Iterator<Item = &Bytes> {
    programs.iter().calls().filter_map(|call| called(call.arguments))
}

fn parse(reply: &[u8]) -> Result<FoundLibraries, String> {
    if let Some(error) = reply.strip_prefix(b"-") {
        return Err(String::from_utf8_lossy(error.trim_ascii_end()).into_owned());
    }
    let content =
        memchr::memchr(b'\n', reply).and_then(|end| reply[end + 1..].strip_suffix(b"\r\n"));
    let found = content.and_then(|content| FoundLibraries::decode(content).ok());
    found.ok_or_else(|| "ERR the leader of the libraries has sent a malformed answer".into())
}
