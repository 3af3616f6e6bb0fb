//! The writes of a round before they become an entry. Later programs of the round see them, and a command or a program can undo its own.
//!
//! The entry is encoded directly from the [finished buffer](RoundEffects), whose memory the worker then keeps for its next round.

mod edits;
mod effects;
#[cfg(test)]
mod tests;

use std::ops::Bound;

use bytes::Bytes;
use ringfort_request::redis::{Effect, Events, Stored};
use ringfort_types::ShardTime;

pub(crate) use self::edits::Edits;
pub use self::effects::RoundEffects;
use crate::key_map::{KeyMap, Place, Search};
use crate::long;

/// The memory of an effect besides its key and its value.
pub(crate) const EFFECT_BYTES: usize = 256;
/// The memory that a worker keeps for its next round. That is enough for about 2,000 keys, and a larger buffer is freed.
const KEPT_BYTES_MAX: usize = 512 << 10;
/// So many bytes that a round's patches leave in place do not count towards its size. A replica that is writing a snapshot or has just
/// flushed its tables may have to read and copy them all, and reads only this much ahead for one entry.
const IN_PLACE_BYTES_MAX: usize = 16 << 20;

/// The new state of a key.
#[derive(Debug, Default)]
pub(crate) struct Write {
    /// `None`: the key is removed.
    pub(crate) value: Option<Bytes>,
    pub(crate) due: Option<ShardTime>,
    /// The key's state in the store, if the write may become a patch.
    pub(crate) base: Option<Stored>,
    pub(crate) is_page: bool,
}

/// The last state of a key in a round.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    /// `None`: the key is removed. Of a string with [edits](Self::edits), this is only their base.
    pub(crate) value: Option<Bytes>,
    edited: Option<Box<Edited>>,
    pub(crate) due: Option<ShardTime>,
    /// The length of the value in the store.
    pub(crate) stored_len: Option<usize>,
    /// The position of the stored value in [`Buffer::bases`].
    base: Option<usize>,
    /// The number of the command that wrote the slot.
    pub(crate) command: u64,
}

#[derive(Clone, Debug)]
struct Edited {
    edits: Edits,
    /// The bytes of the stored value that count neither as written nor as replaced.
    in_place_bytes: usize,
}

impl Slot {
    #[inline]
    pub(crate) fn edits(&self) -> Option<&Edits> {
        self.edited.as_ref().map(|it| &it.edits)
    }

    /// The length of the value with its edits. `None`: the key is removed.
    #[inline]
    pub(crate) fn value_len(&self) -> Option<usize> {
        self.value.as_ref().map(|value| self.edits().map_or(value.len(), |edits| edits.len))
    }
}

/// Whether two values are the same memory.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    std::ptr::eq(one, other)
}

/// What the store has for a key. Each write of the key passes this on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    stored_len: Option<usize>,
    base: Option<usize>,
}

impl Origin {
    pub(crate) fn in_store(stored_len: Option<usize>) -> Self {
        Self { stored_len, base: None }
    }

    pub(crate) fn of(slot: &Slot) -> Self {
        Self { stored_len: slot.stored_len, base: slot.base }
    }
}

/// The size of a buffer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The part of `bytes` that keyspace events take.
    pub(crate) event_bytes: usize,
    /// The bytes of all effects.
    pub(crate) bytes: usize,
    /// The part of `bytes` that belongs to keys.
    pub(crate) key_bytes: usize,
    /// The bytes of the keys and values that the effects replace in the store.
    pub(crate) replaced: usize,
    pub(crate) effects: usize,
    /// The size of the stored pages that will probably be patched.
    pub(crate) patched_bytes: usize,
    /// The part of the edited strings that `bytes` and `replaced` do not include.
    in_place_bytes: usize,
    /// The number of bases, and the memory that they and the edits need besides the values of the slots.
    bases: usize,
    base_bytes: usize,
}

impl Totals {
    fn add(&mut self, Edited { edits, in_place_bytes }: &Edited, base: &[u8]) {
        self.bytes = self.bytes + (edits.len - base.len()) - in_place_bytes;
        self.replaced -= in_place_bytes;
        self.in_place_bytes += in_place_bytes;
        self.base_bytes += edits.covered_bytes;
    }

    /// Takes back a slot that another write of its key replaces.
    #[inline]
    fn remove(&mut self, slot: &Slot) {
        if let Some(Edited { edits, in_place_bytes }) = slot.edited.as_deref() {
            self.bytes += in_place_bytes;
            self.replaced += in_place_bytes;
            self.in_place_bytes -= in_place_bytes;
            self.base_bytes -= edits.covered_bytes;
        }
        self.bytes -= slot.value_len().unwrap_or(0);
    }
}

/// The state to which a buffer can return.
#[derive(Clone, Copy, Debug, Default)]
struct Savepoint {
    /// The number of the first command after the savepoint. Only commands that write take a number.
    command: u64,
    totals: Totals,
    messages: usize,
    /// The length of [`Buffer::earlier`].
    earlier: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Buffer {
    slots: KeyMap<Slot>,
    messages: Vec<Effect>,
    /// The stored values of the keys whose effects may become patches.
    bases: Vec<Option<Stored>>,
    /// The slots that the current program has replaced: first each key of its finished commands once, then each key of the current
    /// command once.
    earlier: Vec<(Place, Option<Slot>)>,
    /// Whether the buffer has only one program, which then needs no savepoint.
    is_single: bool,
    pub(crate) totals: Totals,
    /// The memory in which each [`Db`](crate::Db) of the buffer builds its keys.
    pub(crate) spare_key: Vec<u8>,
    program: Savepoint,
    command: Savepoint,
}

impl Buffer {
    /// The buffer of a long program.
    pub(crate) fn single() -> Self {
        Self { is_single: true, ..Self::default() }
    }

    /// Empties the buffer for another round. Its memory is kept, unless the round was large.
    pub(crate) fn clear(&mut self) {
        if self.kept_bytes() > KEPT_BYTES_MAX {
            *self = Self::default();
        } else if self.slots.positions() > 0 || self.totals.effects > 0 {
            self.slots.clear();
            self.messages.clear();
            self.bases.clear();
            self.earlier.clear();
            (self.totals, self.program, self.command) = Default::default();
        }
    }

    /// The memory that an empty buffer would still have.
    pub(crate) fn kept_bytes(&self) -> usize {
        fn allocated<T>(list: &Vec<T>) -> usize {
            list.capacity() * size_of::<T>()
        }
        let lists = allocated(&self.messages) + allocated(&self.bases) + allocated(&self.earlier);
        self.slots.kept_bytes() + lists + self.spare_key.capacity()
    }

    /// Lets the empty buffer of a round find its keys by their hashes.
    pub(crate) fn hash_with(&mut self, seed: u64) {
        if !self.is_single {
            self.slots.hash_with(seed);
        }
    }

    /// By how much the writes change the number of keys with a prefix.
    pub(crate) fn added_keys(&self, prefix: &[u8]) -> i64 {
        let slots = long::paced(self.slots.iter()).filter(|(key, _)| key.starts_with(prefix));
        slots
            .map(|(_, it)| i64::from(it.value.is_some()) - i64::from(it.stored_len.is_some()))
            .sum()
    }

    /// The approximate memory of the buffer.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.totals.bytes
            + self.totals.base_bytes
            + EFFECT_BYTES * (self.totals.effects + self.bases.len())
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Slot> {
        self.slots.get(key)
    }

    /// Like [`Self::get`], for a key that may be [written](Self::write_found). `earlier` is a search for the same key in this round.
    #[inline]
    pub(crate) fn search(&self, key: &[u8], earlier: Option<Search>) -> (Search, Option<&Slot>) {
        self.slots.search(key, earlier)
    }

    /// The keys with a prefix that come after `after`, each with whether it exists.
    pub(crate) fn keys<'a>(
        &'a mut self,
        prefix: &'a [u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, bool)> + use<'a> {
        let after = after.filter(|after| *after >= prefix);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let slots = self.slots.range(start).take_while(move |(key, _)| key.starts_with(prefix));
        slots.map(|(key, slot)| (key, slot.value.is_some()))
    }

    /// `origin` is that of the key's slot, if the key has a slot.
    pub(crate) fn write(&mut self, key: &[u8], write: Write, origin: Origin) {
        self.write_found(self.search(key, None).0, key, write, origin);
    }

    /// Like [`Self::write`], for the key of the last [search](Self::search).
    #[inline]
    pub(crate) fn write_found(
        &mut self,
        search: Search,
        key: &[u8],
        write: Write,
        mut origin: Origin,
    ) {
        let Write { value, due, base, is_page } = write;
        if let Some((base, value)) = base.zip(value.as_ref()).filter(|_| origin.base.is_none()) {
            self.totals.base_bytes +=
                if base.value.as_ptr() == value.as_ptr() { 0 } else { base.value.len() };
            self.totals.patched_bytes += usize::from(is_page) * base.value.len().min(value.len());
            origin.base = Some(self.bases.len());
            self.bases.push(Some(base));
            self.totals.bases += 1;
        }
        self.totals.bytes += value.as_ref().map_or(0, Bytes::len);
        let (command, Origin { stored_len, base }) = (self.command.command, origin);
        let slot = Slot { value, edited: None, due, stored_len, base, command };
        let (place, earlier) = self.slots.insert(search, key, slot);
        match &earlier {
            Some(earlier) => self.totals.remove(earlier),
            None => {
                self.totals.bytes += key.len();
                self.totals.key_bytes += key.len();
                self.totals.replaced += stored_len.map_or(0, |len| key.len() + len);
                self.totals.effects += 1;
            }
        }
        if earlier.as_ref().is_none_or(|earlier| earlier.command < command) {
            self.earlier.push((place, earlier));
        }
    }

    /// Gives edits to the value that has just been written. `is_in_place` says whether the store would apply them without a copy.
    pub(crate) fn edit(&mut self, key: &[u8], edits: Edits, is_in_place: bool) {
        let Some(Slot { value: Some(value), edited, base, stored_len, .. }) =
            self.slots.get_mut(key)
        else {
            unreachable!("the key has been written")
        };
        let stored = base.and_then(|position| self.bases[position].as_ref());
        let is_exempt = is_in_place
            && stored.is_some_and(|it| is_same(&it.value, value) && stored_len.is_some())
            && self.totals.in_place_bytes + value.len() <= IN_PLACE_BYTES_MAX;
        let in_place_bytes = if is_exempt { value.len() - edits.covered_bytes } else { 0 };
        self.totals.add(edited.insert(Box::new(Edited { edits, in_place_bytes })), value);
    }

    pub(crate) fn publish(&mut self, channel: Bytes, message: Bytes) {
        self.totals.bytes += channel.len() + message.len();
        self.totals.effects += 1;
        self.messages.push(Effect::Publish { channel, message });
    }

    /// Adds a keyspace event. An event counts neither as a value nor as growth, so a full node still admits a delete.
    pub(crate) fn notify(&mut self, events: Events, database: u32, name: &[u8], event: &str) {
        let (channel, message) = events.record(database, name, event);
        self.totals.key_bytes += channel.len() + message.len();
        self.totals.replaced += channel.len() + message.len();
        self.totals.event_bytes += channel.len() + message.len();
        self.publish(channel, message);
    }

    /// The size of the buffer before the current program.
    pub(crate) fn before_program(&self) -> Totals {
        self.program.totals
    }

    /// The keys that the finished commands of the current program have written, each with its slot before the program and now.
    pub(crate) fn program_writes(&self) -> impl Iterator<Item = (&[u8], Option<&Slot>, &Slot)> {
        let of_single = self.slots.iter().take_while(|_| self.is_single);
        let of_round =
            self.earlier[..self.command.earlier].iter().filter_map(|(place, earlier)| {
                self.slots.at(place).map(|(key, slot)| (key, earlier.as_ref(), slot))
            });
        of_single.map(|(key, slot)| (key, None, slot)).chain(of_round)
    }

    /// Whether the current command has written anything.
    #[inline]
    pub(crate) fn has_command_written(&self) -> bool {
        self.earlier.len() > self.command.earlier || self.messages.len() > self.command.messages
    }

    /// Keeps the writes of the current command, and begins the next command.
    #[inline]
    pub(crate) fn keep_command(&mut self) {
        if self.has_command_written() {
            self.pass_writes_to_program();
            let (command, messages) = (self.command.command + 1, self.messages.len());
            self.command =
                Savepoint { command, totals: self.totals, messages, earlier: self.earlier.len() };
        }
    }

    /// Forgets the earlier slots that only an undo of the current command would need.
    fn pass_writes_to_program(&mut self) {
        if self.is_single {
            self.earlier.drain(..).for_each(|_| long::pause_if_due());
        } else if self.command.earlier > 0 {
            let first = self.program.command;
            let is_of_program = |(_, earlier): &mut (Place, Option<Slot>)| {
                earlier.as_ref().is_some_and(|earlier| earlier.command >= first)
            };
            self.earlier.extract_if(self.command.earlier.., is_of_program).for_each(drop);
        }
    }

    pub(crate) fn undo_command(&mut self) {
        self.restore(self.command);
    }

    /// Keeps the writes of the current program, and begins the next program.
    #[inline]
    pub(crate) fn keep_program(&mut self) {
        self.keep_command();
        if self.program.command < self.command.command {
            self.earlier.clear();
            self.command.earlier = 0;
            self.program = self.command;
        }
    }

    pub(crate) fn undo_program(&mut self) {
        if self.is_single {
            return long::dispose(std::mem::replace(self, Self::single()));
        }
        self.restore(self.program);
        self.command = self.program;
    }

    fn restore(&mut self, savepoint: Savepoint) {
        for (place, earlier) in self.earlier.drain(savepoint.earlier..).rev() {
            long::pause_if_due();
            self.slots.restore(place, earlier);
        }
        self.messages.truncate(savepoint.messages);
        self.bases.truncate(savepoint.totals.bases);
        self.totals = savepoint.totals;
    }
}
