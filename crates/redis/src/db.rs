//! One database as a program sees it: the applied state, with the writes of the round on top.
//!
//! Every command works only through a [`Db`], which checks permissions and limits, and counts the work. A *name* is a key as Redis clients
//! know it. An *internal name* is what follows `{redis3}~` in the key of a page or a script, and needs no permission.

mod access;
mod entry;
mod limits;
mod pages;
mod script_reads;
mod view;
mod warming;
mod watch;

use bytes::Bytes;
use ringfort_request::redis::keys::{self, Kind};
use ringfort_request::redis::{
    Activity, Blocked, DatabaseSize, Ending, Events, Library, LibraryNote, Listing, Part,
    RedisRequest, RedisWait, Store, Stored,
};
use ringfort_types::ShardTime;
use ringfort_types::limits::TTL_MS_MAX;
use ringfort_types::random::Random;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::entry::Entry;
pub(crate) use self::pages::PageWrite;
use self::script_reads::ScriptReads;
pub(crate) use self::view::View;
pub(crate) use self::warming::WARMED_NAMES_MAX;
pub use self::warming::warm_requests;
use crate::Leader;
use crate::buffer::Buffer;
use crate::collection::Series;
use crate::cursors::{Pace, Position};
use crate::error::{Error, Result};
use crate::key_map::Search;
use crate::leader::Moment;
use crate::program_limits::{ITEM_BYTES, Mode};
use crate::reply::Protocol;

/// The estimated times of a read, a listed key, and a first write, which also has to be logged and applied.
pub(super) const READ_WORK: u64 = 400;
const LIST_WORK: u64 = 300;
const WRITE_WORK: u64 = 2_000;
/// The most keys that one attempt of a program asks the disk for.
const GUESSES_MAX: u32 = 1024;

/// The state of the program that runs.
#[derive(Debug, Default)]
pub(crate) struct Running {
    /// Whether the command is a program by itself. Only such a command can block, or work in steps.
    pub(crate) is_alone: bool,
    pub(crate) resume_after: Option<Bytes>,
    /// See [`ringfort_request::redis::ProgramOptions::counts_deadlines`].
    pub(crate) counts_deadlines: bool,
    pub(crate) receivers: u32,
    /// The program's reply to `TIME`, once the program has asked.
    unix_us: Option<u64>,
    /// The work that the patterns of subscribers have taken. The host bounds it.
    match_work: u64,
    pub(crate) ending: Option<Box<Ending>>,
    /// Whether the first command that wrote something removes data.
    pub(crate) removes_first: Option<bool>,
    /// Whether any other kind of command has written something.
    pub(crate) has_added: bool,
    pub(crate) adds_pages: bool,
    /// Whether the program has a trim of which a long program could leave a part to the background.
    pub(crate) writes_less_if_long: bool,
    /// Whether the program has made a random choice, so that another run on the same data could take another way.
    pub(crate) uses_chance: bool,
    /// Whether the program has replaced or deleted a library.
    pub(crate) replaces_library: bool,
    pub(crate) activity: Activity,
    /// Whether the reads of the current command count as hits and misses.
    counts_hits: bool,
    pub(crate) work: u64,
    /// The version in which the running script gets the replies of its commands.
    pub(crate) script_protocol: Option<Protocol>,
    /// The number of keys that were taken for absent, because the engine still reads them from the disk.
    guesses: u32,
    /// The bytes that the current command has read from the store, and may still hold.
    read_bytes: usize,
    /// The bytes that the current command has copied out of pages. A command can name one element many times.
    copied_bytes: usize,
    /// The further memory of the current command, such as its decoded pages. Only a long program counts it towards its limit.
    pub(crate) held_bytes: usize,
    /// Whether a long program meets an obstacle at a page on the disk, instead of pausing.
    pub(crate) is_probing: bool,
    /// The last large value that was read from the store, with its key. A write of that key may become a patch.
    pub(crate) last_read: Option<(Vec<u8>, Stored)>,
    /// The limit of a value for the leader's own work, whose request has no limits.
    pub(crate) value_bytes_max: Option<usize>,
    /// Is present while several commands share one open collection.
    pub(crate) series: Option<Series>,
    /// The complete pieces of a long program's reply.
    pub(crate) reply_pieces: Vec<Bytes>,
}

/// A database, for the programs of one request.
pub struct Db<'a> {
    pub(crate) store: &'a mut dyn Store,
    pub(crate) buffer: &'a mut Buffer,
    pub(crate) leader: &'a mut Leader,
    request: &'a RedisRequest,
    moment: Moment,
    pub(crate) mode: Mode,
    /// Beyond this work, [`Self::spend`] takes its slow path.
    work_max: u64,
    pub(crate) running: Running,
    /// The Ringfort key of the current access. It always begins with the hash tag of the database and a separator.
    key: Vec<u8>,
    tag_len: usize,
    /// What the buffer knew about that key when the key was read, which saves a write of the key a second search.
    search: Option<Search>,
    /// Is present if the request asks which keys its scripts read.
    pub(crate) script_reads: Option<Box<ScriptReads>>,
}

/// Keys with names.
impl Db<'_> {
    /// Reads a key. The caller needs the permission to read it.
    pub fn get(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        self.select_name(name, false)?;
        self.read().inspect(|entry| self.count_hit(entry.is_some()))
    }

    /// Whether a key exists. Its value is not read.
    pub fn exists(&mut self, name: &[u8]) -> Result<bool> {
        self.select_name(name, false)?;
        self.spend(READ_WORK)?;
        let exists = match self.buffer.get(&self.key) {
            Some(slot) => slot.value.is_some(),
            None => {
                let len = self.store.replaces(&self.key);
                self.guess_if_fetching(len)?.is_some()
            }
        };
        self.count_hit(exists);
        Ok(exists)
    }

    /// Sets a key. The caller needs the permission to write it.
    pub fn put(&mut self, name: &[u8], entry: Entry) -> Result<()> {
        self.put_edited(name, entry, None)
    }

    /// Removes a key, and publishes the event `del` if the key existed. Returns whether it existed.
    pub fn delete(&mut self, name: &[u8]) -> Result<bool> {
        Ok(self.remove(name)? && self.notify(Events::GENERIC, "del", name).map(|()| true)?)
    }

    /// Publishes a keyspace event when the round is applied, if the events of its class are on.
    #[inline]
    pub fn notify(&mut self, class: Events, event: &str, name: &[u8]) -> Result<()> {
        if !self.leader.events.publishes(class) {
            return Ok(());
        }
        self.spend(WRITE_WORK / 4 + name.len() as u64)?;
        self.buffer.notify(self.leader.events, self.number(), name, event);
        self.check_size(0)
    }

    /// Removes a key of any type, and returns whether it existed. The sweeper removes the pages of a collection later.
    pub fn remove(&mut self, name: &[u8]) -> Result<bool> {
        self.select_name(name, true)?;
        Ok(self.write(None)?.is_some())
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

    /// What a counter says about the keys that the caller may read.
    pub(crate) fn size(&mut self) -> Result<DatabaseSize> {
        self.select(keys::NAMES, b"");
        if !self.is_granted(false) {
            return Ok(DatabaseSize::default());
        }
        let size = self.store.database_size(self.request.database)?;
        self.spend(READ_WORK + LIST_WORK * size.examined + 10 * self.buffer.totals.effects as u64)?;
        // A program that counts deadlines writes nothing, so it counts as running before the round.
        let added =
            |db: &Self| if db.running.counts_deadlines { 0 } else { db.buffer.added_keys(&db.key) };
        Ok(DatabaseSize {
            keys: size.keys.map(|keys| keys.saturating_add_signed(added(self))),
            ..size
        })
    }

    /// The prefixes of the names that the caller may read. No name has two of them.
    pub(crate) fn readable_prefixes(&mut self) -> Vec<Bytes> {
        self.select(keys::NAMES, b"");
        if self.is_granted(false) {
            return vec![Bytes::new()];
        }
        let grants = self.request.grants.iter().flat_map(|grants| &grants.read);
        let within = grants.filter(|prefix| prefix.starts_with(&self.key));
        let mut prefixes = Vec::from_iter(within.map(|prefix| prefix.slice(self.key.len()..)));
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }

    /// Checks that the caller may read and write every key of the database.
    pub fn check_whole_database(&mut self) -> Result<()> {
        self.select_name(b"", false).and_then(|()| self.select_name(b"", true))
    }

    /// Checks that the caller may read or write at least one key of the database.
    pub fn check_any_key(&mut self) -> Result<()> {
        self.select(keys::NAMES, b"");
        self.has_grant_in(&self.key).then_some(()).ok_or_else(|| {
            Error::Denied(format!("NOPERM this user has no grant in database {}", self.number()))
        })
    }

    /// Checks that the caller has a grant in some database, or on the libraries.
    pub fn check_any_database(&self) -> Result<()> {
        let denied = || Error::Denied("NOPERM this user has no grant in any database".into());
        self.has_grant_in(keys::PREFIX).then_some(()).ok_or_else(denied)
    }

    fn has_grant_in(&self, range: &[u8]) -> bool {
        let overlaps = |prefix: &Bytes| prefix.starts_with(range) || range.starts_with(prefix);
        let grants = self.request.grants.as_ref();
        grants.is_none_or(|grants| grants.read.iter().chain(&grants.write).any(overlaps))
    }

    /// In the database of the libraries, checks that the caller may read or write their keys.
    pub fn check_libraries(&mut self, is_write: bool) -> Result<()> {
        self.select(keys::INTERNAL, b"");
        let (verb, tag) = (if is_write { "write" } else { "read" }, keys::LIBRARIES_TAG);
        self.is_granted(is_write).then_some(()).ok_or_else(|| {
            Error::Denied(format!(
                "NOPERM all databases share the libraries, and this user lacks the permission {verb} on '{tag}'"
            ))
        })
    }

    /// Begins to read a key from the disk, because the command will need that key. Returns whether the key is in memory.
    pub fn prefetch(&mut self, name: &[u8]) -> bool {
        self.select(keys::NAMES, name);
        name.len() > keys::NAME_BYTES_MAX || self.store.prefetch(&self.key)
    }

    /// Publishes a message when the round is applied. Returns the number of subscribers, as the caller's node has counted them. A
    /// script computes its channels here, so this node counts for the script.
    pub fn publish(&mut self, channel: &[u8], is_sharded: bool, message: Bytes) -> Result<u32> {
        self.select_name(channel, true)?;
        if is_sharded {
            self.select(keys::INTERNAL, &[keys::SHARD_CHANNELS]);
            self.key.extend_from_slice(channel);
        }
        self.check_write(message.len())?;
        self.spend(WRITE_WORK + message.len() as u64)?;
        if let (Some(_), Some(host)) = (self.running.script_protocol, self.leader.script_host) {
            let before = self.running.match_work;
            let receivers = (host.receivers)(&self.key, &mut self.running.match_work);
            self.running.receivers = u32::try_from(receivers).unwrap_or(u32::MAX);
            self.spend(self.running.match_work - before)?;
        }
        self.buffer.publish(Bytes::copy_from_slice(&self.key), message);
        self.check_size(0).map(|()| self.running.receivers)
    }
}

/// Internal keys by their names.
impl Db<'_> {
    pub fn get_internal(&mut self, name: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.get_internal_entry(name)?.map(|entry| entry.stored))
    }

    pub(crate) fn get_internal_entry(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        self.select(keys::INTERNAL, name);
        self.read()
    }

    pub(crate) fn put_internal(&mut self, name: &[u8], entry: Entry) -> Result<()> {
        self.select(keys::INTERNAL, name);
        self.write(Some(entry)).map(drop)
    }

    /// Sets or removes an internal key, and returns whether it existed.
    pub fn set_internal(&mut self, name: &[u8], value: Option<Bytes>) -> Result<bool> {
        self.select(keys::INTERNAL, name);
        Ok(self.write(value.map(|stored| Entry { stored, due: None }))?.is_some())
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
        self.prefetch_selected()
    }

    /// Copies a part of a page, within the limits of a command.
    pub(crate) fn copy(&mut self, part: &[u8]) -> Result<Bytes> {
        if self.has_outgrown_free_memory() {
            return Err(self.too_large());
        }
        self.running.copied_bytes += part.len() + if self.is_long() { ITEM_BYTES } else { 0 };
        if self.running.copied_bytes > 2 * self.program_bytes_max() {
            return Err(self.too_large());
        }
        self.spend(part.len() as u64 / 4).map(|()| Bytes::copy_from_slice(part))
    }
}

/// Time, randomness and cursors.
impl Db<'_> {
    /// The number of the database.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.request.database
    }

    /// The user for whom scripts are stored. Empty: the anonymous user.
    #[must_use]
    pub fn user(&self) -> &[u8] {
        &self.request.user
    }

    #[must_use]
    pub fn protocol(&self) -> Protocol {
        let of_client = if self.request.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        self.running.script_protocol.unwrap_or(of_client)
    }

    /// The leader's wall clock, in milliseconds of Unix time. It stands still during a round.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.moment.unix_ms
    }

    /// The shard's time. It stands still during a round.
    pub(crate) fn time(&self) -> ShardTime {
        self.moment.time
    }

    /// The time of the program, in microseconds of Unix time.
    pub(crate) fn unix_us(&mut self) -> u64 {
        // Scripts use the last digits as a random number.
        self.running.uses_chance = true;
        *self.running.unix_us.get_or_insert_with(|| self.leader.next_unix_us(self.moment))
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
        self.running.uses_chance = true;
        &mut self.leader.draws
    }

    /// The generator that chooses members of a collection. Commands on most other keys do not advance it.
    pub(crate) fn sampler(&mut self, name: &[u8]) -> &mut Random {
        self.running.uses_chance = true;
        let [index, ..] = self.hash_of(Some(name)).to_le_bytes();
        &mut self.leader.samplers[usize::from(index)]
    }

    /// The size at which a page is split.
    #[must_use]
    pub fn page_bytes(&self) -> usize {
        self.leader.page_bytes.min(self.value_bytes_max() / 2)
    }

    /// The position behind a cursor of a scan of the key `scope`, or of the database. `None`: the scan begins.
    #[must_use]
    pub(crate) fn cursor_position(
        &mut self,
        scope: Option<&[u8]>,
        cursor: u64,
    ) -> Option<Position> {
        let scope = self.hash_of(scope);
        self.leader.cursors().get(cursor, scope)
    }

    /// Returns a new cursor for a position.
    pub(crate) fn cursor(&mut self, scope: Option<&[u8]>, position: (&[u8], Pace)) -> u64 {
        let (random, scope) = (self.leader.random.next(), self.hash_of(scope));
        self.leader.cursors().insert(random, scope, position)
    }
}

/// Commands that call other commands, or that outlast a program.
impl Db<'_> {
    /// Says that the command runs a script. The commands that follow can neither block nor work in steps.
    pub fn begin_script(&mut self) {
        self.running.is_alone = false;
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
                group: None,
            };
            let arguments = changed_words.unwrap_or_default();
            self.running.ending =
                Some(Ending::Blocked(Blocked { wait, timeout_ms, arguments }).into());
        }
    }

    /// Like [`Self::block`], for the entries of streams that a consumer group has not delivered.
    pub(crate) fn block_group(&mut self, names: &[Bytes], group: &Bytes, timeout_ms: u64) {
        self.block((names, Kind::Stream), timeout_ms, None);
        if let Some(Ending::Blocked(blocked)) = self.running.ending.as_deref_mut() {
            blocked.wait.group = Some(group.clone());
        }
    }

    /// Whether the command may work in steps, because it is neither in a block nor in a script.
    #[must_use]
    pub fn can_work_in_steps(&self) -> bool {
        self.running.is_alone
    }

    /// Whether the command may meet [`Obstacle::Long`](ringfort_request::redis::Obstacle::Long) to become a [listing](crate::long::Listing).
    pub(crate) fn can_become_listing(&self) -> bool {
        self.running.is_alone && self.running.resume_after.is_none() && self.request.may_be_long
    }

    /// The name after which this step of the command begins. `None`: this is the first step.
    #[must_use]
    pub fn resumed_after(&self) -> Option<Bytes> {
        self.running.resume_after.clone()
    }

    /// Has the connection send the command again for another step. The connection adds up the steps' integers or arrays.
    pub fn continue_after(&mut self, name: Bytes) {
        self.running.ending =
            Some(Ending::Part(Part { resume_after: Some(name), ..Part::default() }).into());
    }
}

impl<'a> Db<'a> {
    #[inline]
    pub(crate) fn new(
        store: &'a mut dyn Store,
        buffer: &'a mut Buffer,
        leader: &'a mut Leader,
        request: &'a RedisRequest,
        moment: Moment,
        mode: Mode,
    ) -> Self {
        buffer.hash_with(leader.hash_seed);
        let work_max = mode.work_max(&leader.limits);
        let mut key = std::mem::take(&mut buffer.spare_key);
        key.clear();
        keys::write_tag(request.database, |bytes| key.extend_from_slice(bytes));
        let (tag_len, running, search) = (key.len(), Running::default(), None);
        key.push(keys::NAMES);
        Self {
            store,
            buffer,
            leader,
            request,
            moment,
            mode,
            work_max,
            running,
            key,
            tag_len,
            search,
            script_reads: request.reports_reads.then(Box::default),
        }
    }

    /// The library with a function that the request calls.
    pub fn library(&mut self, function: &[u8]) -> Result<Option<Library>> {
        if self.library_note().is_some_and(|note| note.omits_texts) {
            return Ok(self.leader.libraries.texts.get(function).cloned());
        }
        let libraries = &self.request.libraries;
        self.spend(libraries.iter().map(|it| it.functions.len() as u64).sum())?;
        let has = |it: &&Library| it.names().any(|own| own.eq_ignore_ascii_case(function));
        Ok(libraries.iter().find(has).cloned())
    }

    #[inline]
    pub(crate) fn library_note(&self) -> Option<&'a LibraryNote> {
        self.request.library_note.as_deref()
    }

    /// Decides whether the further reads of the current command count as hits and misses.
    pub(crate) fn set_counts_hits(&mut self, counts_hits: bool) {
        self.running.counts_hits = counts_hits;
    }

    fn count_hit(&mut self, exists: bool) {
        let Running { activity, counts_hits, .. } = &mut self.running;
        *(if exists { &mut activity.hits } else { &mut activity.misses }) +=
            u64::from(*counts_hits);
    }

    fn hash_of(&self, scope: Option<&[u8]>) -> u64 {
        let seed = u64::from(self.number()) << 1 | u64::from(scope.is_some());
        xxh3_64_with_seed(scope.unwrap_or_default(), seed)
    }
}

impl Drop for Db<'_> {
    fn drop(&mut self) {
        self.buffer.spare_key = std::mem::take(&mut self.key);
    }
}
