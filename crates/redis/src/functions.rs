//! What a host has to know about the commands of functions. `docs/rfd/0066-redis-functions.md` explains the design.
//!
//! The libraries are in a [database of their own](ringfort_request::redis::keys::LIBRARIES), which no client can select. `FUNCTION` runs
//! there. `FCALL` runs in the client's database, whose leader gets the library from a request and keeps it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringfort_request::redis::{Library, LibraryNote, Program, RedisRequest, keys};
use ringfort_types::random::Random;

/// The error of a cluster in which some node may not know functions.
pub const TOO_EARLY: &str =
    "ERR functions need feature level 8: upgrade all nodes, and finish the cluster's upgrade";

/// Whether a call runs in the database of the libraries.
#[must_use]
pub fn concerns_libraries(words: &[Bytes]) -> bool {
    matches!(words, [name, action, ..] if name.eq_ignore_ascii_case(b"function") && !action.eq_ignore_ascii_case(b"kill"))
}

/// Whether a call is `FUNCTION LIST`, which only reads. Its reply stays out of the log.
#[must_use]
pub fn only_lists(words: &[Bytes]) -> bool {
    concerns_libraries(words) && words[1].eq_ignore_ascii_case(b"list")
}

/// The name of the function that a call runs.
pub(crate) fn called(words: &[Bytes]) -> Option<&Bytes> {
    let [name, function, ..] = words else { return None };
    (name.eq_ignore_ascii_case(b"fcall") || name.eq_ignore_ascii_case(b"fcall_ro"))
        .then_some(function)
}

/// The request that makes the leader of a database end its epoch. `session` [names a read](crate::connection::Sessions::name_read).
#[must_use]
pub fn revoking(database: u32, session: u64) -> RedisRequest {
    let library_note = Some(LibraryNote { revokes: true, ..LibraryNote::default() }.into());
    RedisRequest { database, session, library_note, ..RedisRequest::default() }
}

/// The note of a request that follows a complete revocation.
#[must_use]
pub fn after_revocation(token: u64) -> Box<LibraryNote> {
    LibraryNote { token, ..LibraryNote::default() }.into()
}

/// Some of the libraries with one stamp. The limit of the libraries therefore bounds their memory.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    pub(crate) stamp: Bytes,
    /// By the names of their functions.
    libraries: BTreeMap<Bytes, Library>,
}

impl Texts {
    pub(crate) fn get(&self, function: &[u8]) -> Option<&Library> {
        self.libraries.get(&function.to_ascii_lowercase()[..])
    }

    /// Forgets the libraries of another stamp, and returns whether the stamp has changed.
    pub(crate) fn set_stamp(&mut self, stamp: &[u8]) -> bool {
        let is_new = self.stamp != stamp;
        if is_new {
            *self = Self { stamp: Bytes::copy_from_slice(stamp), ..Self::default() };
        }
        is_new
    }

    /// Adds a library, and returns the copy that all users share.
    pub(crate) fn share(&mut self, library: &Library) -> Library {
        if let Some(known) = library.names().next().and_then(|name| self.libraries.get(name)) {
            return known.clone();
        }
        // A slice would keep its whole message in memory.
        let [digest, text, functions] = [&library.digest, &library.text, &library.functions]
            .map(|part| Bytes::copy_from_slice(part));
        let library = Library { digest, text, functions };
        let names = library.names().map(|name| library.functions.slice_ref(name));
        self.libraries.extend(names.map(|name| (name, library.clone())));
        library
    }
}

/// What a leader knows about the libraries.
///
/// Its *epoch* is a number that a revocation changes, and that never returns. A connection that has seen an epoch before a lookup may use
/// the result of that lookup for as long as the leader has that epoch.
#[derive(Debug, Default)]
pub struct LeaderLibraries {
    /// A number that rises whenever the shard that runs now may have missed a revocation: with a new term, a mirror or a restore.
    pub tenure: u64,
    /// The number of shards in the cluster.
    pub shards: u32,
    /// The part of the epoch that all shards of the worker share. It is chosen when a request first needs it.
    base: Option<u64>,
    /// The token of the last change that this leader has run. While that token is stored, the change may still be in the log.
    pub(crate) used_token: Option<u64>,
    pub(crate) texts: Texts,
}

impl LeaderLibraries {
    /// Takes what a request brings, and returns the epoch.
    pub(crate) fn handle_note(
        &mut self,
        note: &LibraryNote,
        libraries: &[Library],
        random: &mut Random,
    ) -> u64 {
        for library in libraries {
            self.texts.set_stamp(&note.stamp);
            self.texts.share(library);
        }
        let kept = self.base.filter(|_| !note.revokes);
        self.base = Some(kept.unwrap_or_else(|| random.next()));
        self.epoch()
    }

    /// Whether the functions of a program can run without a further lookup, or without their texts.
    pub(crate) fn can_run(&self, note: &LibraryNote, program: Program<'_>) -> bool {
        let is_valid = note.epoch == 0 || note.epoch == self.epoch();
        let is_known =
            |name: &Bytes| self.texts.stamp == note.stamp && self.texts.get(name).is_some();
        let mut names = program.calls().filter_map(|call| called(call.arguments));
        names.all(|name| is_valid && (!note.omits_texts || is_known(name)))
    }

    /// One database of each shard that has any.
    pub(crate) fn database_of_each_shard(&self) -> Vec<u32> {
        let mut seen = BTreeSet::new();
        let is_first = |database: &u32| seen.insert(keys::shard_of(*database, self.shards.max(1)));
        (0..keys::DATABASES).filter(is_first).collect()
    }

    fn epoch(&self) -> u64 {
        self.base.map_or(0, |base| base.wrapping_add(self.tenure))
    }
}
