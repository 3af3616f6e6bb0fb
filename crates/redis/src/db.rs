//! One database as a program sees it: the applied state, with the writes of the round on top.
//!
//! Every command works only through a [`Db`], which checks permissions and limits, and counts the work. A *name* is a key as Redis clients
//! know it. An *internal name* is what follows `{redis3}~` in the key of a page or a script, and needs no permission.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_request::redis::keys::{self, CollectionHead, ESCAPED, Kind, MARKER};
use ringfort_request::redis::{
    Blocked, Ending, Listing, Part, RedisRequest, RedisWait, Store, Watched, WatchedKeys,
};
use ringfort_types::limits::{REQUEST_BYTES_MAX, TTL_MS_MAX};
use ringfort_types::random::Random;
use ringfort_types::{ShardTime, Version};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::buffer::Buffer;
use crate::command::{Command, Runner};
use crate::cursors::Cursors;
use crate::error::{Error, Result, shown};
use crate::reply::{Protocol, Reply};

/// The work that one program may do, in nanoseconds. It is far below an election timeout.
pub(crate) const WORK_MAX: u64 = 200_000_000;
/// The estimated times of a call, a read, a listed key, and a first write, which also has to be logged and applied.
const CALL_WORK: u64 = 150;
const READ_WORK: u64 = 400;
const LIST_WORK: u64 = 300;
const WRITE_WORK: u64 = 2_000;

/// The times at which a round runs.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub time: ShardTime,
    /// The leader's wall clock, in milliseconds of Unix time.
    pub unix_ms: u64,
}

/// What a worker keeps between rounds. None of it is replicated.
#[derive(Debug)]
pub struct Leader {
    cursors: Cursors,
    random: Random,
    /// The size at which a page of a collection is split. Only tests change it.
    pub page_bytes: usize,
}

impl Leader {
    /// `seed` must differ between workers and between starts.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { cursors: Cursors::default(), random: Random::new(seed), page_bytes: 1024 }
    }
}

/// A key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The value as it is stored.
    pub stored: Bytes,
    pub due: Option<ShardTime>,
}

impl Entry {
    /// The entry of a string.
    #[must_use]
    pub fn of_string(value: Bytes, due: Option<ShardTime>) -> Self {
        let escaped = || [&MARKER[..], &[ESCAPED], &value].concat().into();
        Self { stored: if value.starts_with(MARKER) { escaped() } else { value }, due }
    }

    /// # Errors
    /// The value begins with the marker, but is malformed.
    pub fn kind(&self) -> Result<Kind> {
        match self.stored.strip_prefix(MARKER) {
            None | Some([ESCAPED, ..]) => Ok(Kind::String),
            Some(_) => Ok(CollectionHead::decode(&self.stored).ok_or(Error::DAMAGED)?.0.kind),
        }
    }

    /// # Errors
    /// The key is no string.
    pub fn string(&self) -> Result<Bytes> {
        match self.kind()? {
            Kind::String if self.stored.starts_with(MARKER) => {
                Ok(self.stored.slice(MARKER.len() + 1..))
            }
            Kind::String => Ok(self.stored.clone()),
            _ => Err(Error::WRONG_TYPE),
        }
    }
}

/// The state of the program that runs.
#[derive(Debug, Default)]
pub(crate) struct Running {
    /// Whether the command is a program by itself. Only such a command can block, or work in steps.
    pub(crate) is_alone: bool,
    pub(crate) resume_after: Option<Bytes>,
    pub(crate) receivers: u32,
    pub(crate) ending: Option<Ending>,
    /// Whether the first command that wrote something removes data.
    pub(crate) removes_first: Option<bool>,
    pub(crate) work: u64,
    /// The bytes that the current command has read from the store, and may still hold.
    read_bytes: usize,
}

/// A database, for the programs of one request.
pub struct Db<'a> {
    pub(crate) store: &'a mut dyn Store,
    pub(crate) buffer: &'a mut Buffer,
    leader: &'a mut Leader,
    request: &'a RedisRequest,
    moment: Moment,
    pub(crate) running: Running,
    /// The Ringfort key of the current access. It always begins with the hash tag of the database.
    key: Vec<u8>,
    tag_len: usize,
}

/// Keys with names.
impl Db<'_> {
    /// Reads a key. The caller needs the permission to read it.
    pub fn get(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        self.select_name(name, false)?;
        self.read()
    }

    /// Sets a key. The caller needs the permission to write it.
    pub fn put(&mut self, name: &[u8], entry: Entry) -> Result<()> {
        self.select_name(name, true)?;
        self.write(Some(entry)).map(drop)
    }

    /// Removes a key of any type, and returns whether it existed. The sweeper removes the pages of a collection later.
    pub fn remove(&mut self, name: &[u8]) -> Result<bool> {
        self.select_name(name, true)?;
        self.write(None)
    }

    /// Lists the names with a prefix that the caller may read, in ascending order. It examines about `limit` keys.
    pub fn names(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Listing> {
        let mut listing = self.list(keys::NAMES, prefix, after, limit)?;
        listing.keys.retain(|name| {
            self.select(keys::NAMES, name);
            self.is_granted(false)
        });
        Ok(listing)
    }

    /// Checks that the caller may read and write every key of the database.
    pub fn check_whole_database(&mut self) -> Result<()> {
        self.select_name(b"", false).and_then(|()| self.select_name(b"", true))
    }

    /// Begins to read a key from the disk, because the command will need that key. Returns whether the key is in memory.
    pub fn prefetch(&mut self, name: &[u8]) -> bool {
        self.select(keys::NAMES, name);
        name.len() > keys::NAME_BYTES_MAX || self.store.prefetch(&self.key)
    }

    /// Publishes a message when the round is applied. Returns the number of subscribers on the caller's node, which a script does not know.
    pub fn publish(&mut self, channel: &[u8], message: Bytes) -> Result<u32> {
        self.select_name(channel, true)?;
        self.check_write(message.len())?;
        self.spend(WRITE_WORK + message.len() as u64)?;
        self.buffer.publish(Bytes::copy_from_slice(&self.key), message);
        self.check_size(0).map(|()| self.running.receivers)
    }
}

/// Pages and scripts.
impl Db<'_> {
    pub fn get_internal(&mut self, name: &[u8]) -> Result<Option<Bytes>> {
        self.select(keys::INTERNAL, name);
        Ok(self.read()?.map(|entry| entry.stored))
    }

    /// Sets or removes an internal key, and returns whether it existed.
    pub fn set_internal(&mut self, name: &[u8], value: Option<Bytes>) -> Result<bool> {
        self.select(keys::INTERNAL, name);
        self.write(value.map(|stored| Entry { stored, due: None }))
    }

    pub fn internal_names(
        &mut self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Listing> {
        self.list(keys::INTERNAL, prefix, after, limit)
    }

    pub fn prefetch_internal(&mut self, name: &[u8]) -> bool {
        self.select(keys::INTERNAL, name);
        self.store.prefetch(&self.key)
    }

    /// The length of the Ringfort key of an internal name.
    #[must_use]
    pub fn internal_key_bytes(&self, name: &[u8]) -> usize {
        self.tag_len + 1 + name.len()
    }
}

/// Time, randomness and limits.
impl Db<'_> {
    /// The number of the database.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.request.database
    }

    #[must_use]
    pub fn protocol(&self) -> Protocol {
        if self.request.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// The leader's wall clock, in milliseconds of Unix time. It stands still during a round.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.moment.unix_ms
    }

    /// The deadline of a key with this time to live, which is cut to 10,000 days.
    #[must_use]
    pub fn deadline(&self, ttl_ms: u64) -> ShardTime {
        // The time is rounded down to milliseconds. The additional millisecond prevents early expiry.
        ShardTime(self.moment.time.0.saturating_add(ttl_ms.min(TTL_MS_MAX) + 1))
    }

    /// The time to live of a key with this deadline, in milliseconds.
    #[must_use]
    pub fn ttl_ms(&self, due: ShardTime) -> u64 {
        due.millis_since(self.moment.time).saturating_sub(1)
    }

    pub fn random(&mut self) -> &mut Random {
        &mut self.leader.random
    }

    /// The size at which a page is split.
    #[must_use]
    pub fn page_bytes(&self) -> usize {
        self.leader.page_bytes
    }

    /// The longest value of a key or a page.
    #[must_use]
    pub fn value_bytes_max(&self) -> usize {
        clamped(self.request.value_bytes_max)
    }

    /// The most bytes that the writes and the reply of a program may have together.
    #[must_use]
    pub fn program_bytes_max(&self) -> usize {
        clamped(self.request.program_bytes_max)
    }

    /// Counts work, in estimated nanoseconds of a release build. Reads and writes count by themselves.
    ///
    /// # Errors
    /// The program has used up its time.
    pub fn spend(&mut self, nanoseconds: u64) -> Result<()> {
        self.running.work = self.running.work.saturating_add(nanoseconds);
        if self.running.work > WORK_MAX {
            return Err(Error::Limit(format!(
                "ERR the command, MULTI block or script exceeded the time limit of about {} ms, and changed nothing: do the work in smaller steps",
                WORK_MAX / 1_000_000
            )));
        }
        Ok(())
    }

    /// The work that the program has done, in estimated nanoseconds.
    #[must_use]
    pub fn work(&self) -> u64 {
        self.running.work
    }

    /// Checks that the writes of the program leave space for a reply of this size.
    pub fn check_size(&self, reply_bytes: usize) -> Result<()> {
        let written = self.buffer.totals.bytes.saturating_sub(self.buffer.before_program().bytes);
        match written.saturating_add(reply_bytes) <= self.program_bytes_max() {
            true => Ok(()),
            false => Err(self.too_large()),
        }
    }

    /// The position behind a cursor of a scan of the key `scope`, or of the database. `None`: the scan begins.
    #[must_use]
    pub fn cursor_position(&self, scope: Option<&[u8]>, cursor: u64) -> Option<Bytes> {
        self.leader.cursors.get(cursor, self.hash_of(scope))
    }

    /// Returns a new cursor for a position.
    pub fn cursor(&mut self, scope: Option<&[u8]>, position: &[u8]) -> u64 {
        let (random, scope) = (self.leader.random.next(), self.hash_of(scope));
        self.leader.cursors.insert(random, scope, position)
    }
}

/// Commands that call other commands, or that outlast a program.
impl Db<'_> {
    /// Runs a command whose number of words has been checked. If the command fails, its writes are undone.
    pub fn call(&mut self, command: &Command, words: &[Bytes]) -> Result<Reply> {
        let (Runner::Leader(function), [_, arguments @ ..]) = (command.runner, words) else {
            return Err(format!("ERR '{}' does not run in a database", command.name).into());
        };
        self.spend(CALL_WORK + 20 * words.len() as u64)?;
        self.buffer.keep_command();
        self.running.read_bytes = 0;
        let result = function(self, arguments);
        if result.is_err() {
            self.buffer.undo_command();
        } else if self.buffer.has_command_written() {
            self.running.removes_first.get_or_insert(command.has(Command::REMOVES));
        }
        self.buffer.keep_command();
        result
    }

    /// Says that the command runs a script. The commands that follow can neither block nor work in steps.
    pub fn begin_script(&mut self) {
        (self.running.is_alone, self.running.receivers) = (false, 0);
        self.buffer.keep_command();
    }

    /// Has the connection wait for an element in one of these keys, and then send the command again. A timeout of 0 has no limit. In a
    /// block or a script, it has no effect, and the command's reply counts.
    ///
    /// With `changed_words`, the wait ends with every change of a key instead, and these words replace those of the command.
    pub fn block(
        &mut self,
        (names, kind): (&[Bytes], Kind),
        timeout_ms: u64,
        changed_words: Option<Vec<Bytes>>,
    ) {
        if self.running.is_alone {
            let wait = RedisWait {
                database: self.number(),
                names: names.to_vec(),
                kind: kind as u32,
                after_revision: changed_words.as_ref().map(|_| self.store.revision().0),
                waited_ms: 0,
            };
            let arguments = changed_words.unwrap_or_default();
            self.running.ending = Some(Ending::Blocked(Blocked { wait, timeout_ms, arguments }));
        }
    }

    /// Whether the command may work in steps, because it is neither in a block nor in a script.
    #[must_use]
    pub fn can_work_in_steps(&self) -> bool {
        self.running.is_alone
    }

    /// The name after which this step of the command begins. `None`: this is the first step.
    #[must_use]
    pub fn resumed_after(&self) -> Option<Bytes> {
        self.running.resume_after.clone()
    }

    /// Has the connection send the command again for another step. The connection adds up the steps' integers or arrays.
    pub fn continue_after(&mut self, name: Bytes) {
        self.running.ending =
            Some(Ending::Part(Part { resume_after: Some(name), ..Part::default() }));
    }

    /// Returns the state of keys to the connection. It ignores the buffer, whose writes count as later changes.
    pub(crate) fn watch(&mut self, names: &[Bytes]) -> Result<()> {
        let revision = self.store.revision().0;
        let watched = |name: &Bytes| {
            self.select_name(name, false)?;
            Ok(Watched { name: name.clone(), version: self.stored_version()?.0, revision })
        };
        let keys = names.iter().map(watched).collect::<Result<_>>()?;
        self.running.ending = Some(Ending::Watched(WatchedKeys { keys }));
        Ok(())
    }

    /// Whether a key has been written, removed or has expired since its `WATCH`.
    pub(crate) fn has_changed(&mut self, watched: &Watched) -> Result<bool> {
        self.select_name(&watched.name, false)?;
        if self.buffer.get(&self.key).is_some() {
            return Ok(true);
        }
        let (version, revision) = (self.stored_version()?, Version(watched.revision));
        Ok(version.0 != watched.version
            || version == Version::ABSENT && self.store.has_existed_since(&self.key, revision)?)
    }
}

impl<'a> Db<'a> {
    pub(crate) fn new(
        (store, buffer): (&'a mut dyn Store, &'a mut Buffer),
        leader: &'a mut Leader,
        request: &'a RedisRequest,
        moment: Moment,
    ) -> Self {
        let key = keys::tag(request.database);
        let (tag_len, running) = (key.len(), Running::default());
        Self { store, buffer, leader, request, moment, running, key, tag_len }
    }

    fn select(&mut self, separator: u8, name: &[u8]) {
        self.key.truncate(self.tag_len);
        self.key.push(separator);
        self.key.extend_from_slice(name);
    }

    fn select_name(&mut self, name: &[u8], is_write: bool) -> Result<()> {
        if name.len() > keys::NAME_BYTES_MAX {
            let limit = keys::NAME_BYTES_MAX;
            return Err(format!("ERR a key or channel may have at most {limit} bytes").into());
        }
        self.select(keys::NAMES, name);
        if self.is_granted(is_write) {
            return Ok(());
        }
        let (verb, key) = (if is_write { "write" } else { "read" }, shown(&self.key));
        Err(Error::Denied(format!("NOPERM this user lacks the permission {verb} on '{key}'")))
    }

    fn is_granted(&self, is_write: bool) -> bool {
        self.request.grants.as_ref().is_none_or(|grants| {
            let prefixes = if is_write { &grants.write } else { &grants.read };
            prefixes.iter().any(|prefix| self.key.starts_with(prefix))
        })
    }

    fn read(&mut self) -> Result<Option<Entry>> {
        self.spend(READ_WORK)?;
        if let Some(slot) = self.buffer.get(&self.key) {
            return Ok(slot.value.clone().map(|stored| Entry { stored, due: slot.due }));
        }
        let Some(stored) = self.store.get(&self.key)? else { return Ok(None) };
        self.spend(stored.value.len() as u64 / 4)?;
        self.running.read_bytes += stored.value.len();
        if self.running.read_bytes > 2 * self.program_bytes_max() {
            return Err(self.too_large());
        }
        Ok(Some(Entry { stored: stored.value, due: stored.due }))
    }

    fn stored_version(&mut self) -> Result<Version> {
        let stored = self.store.get(&self.key)?;
        self.spend(READ_WORK + stored.as_ref().map_or(0, |stored| stored.value.len() as u64 / 4))?;
        Ok(stored.map_or(Version::ABSENT, |stored| stored.version))
    }

    /// Returns whether the key existed.
    fn write(&mut self, entry: Option<Entry>) -> Result<bool> {
        let len = entry.as_ref().map_or(0, |entry| entry.stored.len());
        self.check_write(len)?;
        let (existed, stored_len, work) = match self.buffer.get(&self.key) {
            Some(slot) => (slot.value.is_some(), slot.stored_len, READ_WORK + len as u64 / 4),
            None => {
                let stored_len = self.store.replaces(&self.key)?;
                (stored_len.is_some(), stored_len, WRITE_WORK + 2 * len as u64)
            }
        };
        self.spend(work)?;
        if existed || entry.is_some() {
            let (value, due) = entry.map_or((None, None), |entry| (Some(entry.stored), entry.due));
            self.buffer.write(Bytes::copy_from_slice(&self.key), value, due, stored_len);
        }
        self.check_size(0).map(|()| existed)
    }

    fn check_write(&self, len: usize) -> Result<()> {
        if !self.request.is_write() {
            return Err(Error::of("ERR a request that only reads cannot write"));
        }
        let limit = self.value_bytes_max();
        match len <= limit {
            true => Ok(()),
            false => Err(format!(
                "ERR a string, element or message may have at most {limit} bytes (limits.max_value_bytes)"
            )
            .into()),
        }
    }

    fn list(
        &mut self,
        separator: u8,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Listing> {
        if prefix.len() > keys::NAME_BYTES_MAX {
            return Ok(Listing::default());
        }
        let after = after.map(|after| [&self.key[..self.tag_len], &[separator], after].concat());
        self.select(separator, prefix);
        let listing = self.store.list(&self.key, after.as_deref(), limit)?;
        let (end, mut examined) = (listing.resume_after, listing.keys.len());
        let mut found = BTreeSet::from_iter(listing.keys);
        let written = self.buffer.keys(&self.key, after.as_deref());
        for (key, exists) in
            written.take_while(|(key, _)| end.as_ref().is_none_or(|end| *key <= end))
        {
            examined += 1;
            if exists {
                found.insert(key.clone());
            } else {
                found.remove(key);
            }
        }
        let examined = if end.is_some() { examined.max(limit.min(1024)) } else { examined };
        self.spend(4 * READ_WORK + LIST_WORK * examined as u64)?;
        let name = |key: Bytes| key.slice(self.tag_len + 1..);
        Ok(Listing { keys: found.into_iter().map(name).collect(), resume_after: end.map(name) })
    }

    fn hash_of(&self, scope: Option<&[u8]>) -> u64 {
        let seed = u64::from(self.number()) << 1 | u64::from(scope.is_some());
        xxh3_64_with_seed(scope.unwrap_or_default(), seed)
    }

    fn too_large(&self) -> Error {
        Error::Limit(format!(
            "ERR the writes and the reply of the command, MULTI block or script exceed {} bytes (limits.max_request_bytes), so it changed nothing",
            self.program_bytes_max()
        ))
    }
}

/// Another node sets the limits, but no entry may outgrow a message between nodes.
fn clamped(limit: u64) -> usize {
    const ENTRY_OVERHEAD: usize = 2 << 20;
    usize::try_from(limit).unwrap_or(usize::MAX).min(REQUEST_BYTES_MAX - ENTRY_OVERHEAD)
}
