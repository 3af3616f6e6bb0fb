//! A leaf of the ordered index: up to 64 keys with their short values, packed into one allocation.
//!
//! ```text
//!  order    2 0 1 | 3 4 …               the slots in the order of their keys, and then the free slots
//!  starts   5 31 18                     for each slot, the offset of its entry
//!  bytes    template | entry of slot 0 | entry of slot 2 | garbage | entry of slot 1 | spare capacity
//!
//!  entry    length(2)  own bytes of the key  length(1)  value  sequence number(varint)
//!           length(2)  own bytes of the key  ff                 the value is in a record of its own
//! ```
//!
//! An entry keeps its *slot* for as long as it is in the leaf, so a hash table can refer to the entry. A new entry is appended, and a
//! removed entry stays as garbage. The leaf is packed again when it lacks space, when it has far too much space, or when a new key does
//! not fit its [template](super::template).

use std::cmp::Ordering;
use std::hint::black_box;
use std::ops::Range;

use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use super::record::Sequence;
use super::template::{TEMPLATE_BYTES_MAX, Template};
use crate::store::STORED_KEY_BYTES_MAX;

/// The longest value that a leaf can hold.
pub(crate) const PACKED_VALUE_BYTES_MAX: usize = NO_VALUE as usize - 1;
/// The most entries of a leaf.
pub(super) const SLOTS: usize = 64;

/// A leaf with this many bytes takes no further key, unless it has only one key.
const FULL_BYTES: usize = 8 << 10;
const CAPACITY_MIN: usize = 256;
const KEY_LEN_BYTES: usize = 2;
/// Takes the place of the value's length.
const NO_VALUE: u8 = u8::MAX;

// Offsets fit into 16 bits, because `discard` limits the capacity of a leaf. A leaf is largest if it has two keys of the maximum length, or
// if one such key joins an almost full leaf and empties its template, and all values grow afterwards.
const _: () = {
    let entry = KEY_LEN_BYTES + 1 + PACKED_VALUE_BYTES_MAX + 10;
    let many = FULL_BYTES + STORED_KEY_BYTES_MAX + SLOTS * (TEMPLATE_BYTES_MAX + entry);
    assert!(2 * (STORED_KEY_BYTES_MAX + entry) <= many && capacity_for(many + many / 4) <= 1 << 16);
};

/// Identifies an entry within its leaf.
pub(super) type Slot = u8;

/// A short value in two parts, and when it was written.
#[derive(Clone, Copy)]
pub(crate) struct Packed<'a> {
    pub(crate) sequence: Sequence,
    pub(crate) value: [&'a [u8]; 2],
}

/// Sorted keys without duplicates, each with a short value or without a value. The fields that every read needs are next to each other.
#[repr(C)]
pub(super) struct Leaf {
    bytes: Vec<u8>,
    /// The bytes that belong neither to the template nor to an entry.
    garbage: u16,
    len: u8,
    prefix_len: u8,
    infix_len: u8,
    starts: [u16; SLOTS],
    order: [Slot; SLOTS],
}

/// A key in a leaf, with its value if that is packed.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    template: Template<'a>,
    own: &'a [u8],
    /// The bytes from the length of the value to the end of the leaf.
    rest: &'a [u8],
}

impl Leaf {
    /// A leaf without keys.
    pub(super) fn new() -> Self {
        Self {
            bytes: Vec::new(),
            starts: [0; SLOTS],
            order: std::array::from_fn(small),
            garbage: 0,
            len: 0,
            prefix_len: 0,
            infix_len: 0,
        }
    }

    /// The slots that are in use, in the order of their keys.
    #[inline]
    pub(super) fn slots(&self) -> &[Slot] {
        &self.order[..self.len.into()]
    }

    /// Whether the leaf has to be split before it takes another key.
    pub(super) fn is_full(&self) -> bool {
        self.slots().len() == SLOTS || (self.len > 1 && self.used() >= FULL_BYTES)
    }

    /// Whether less than a quarter of the leaf is in use.
    pub(super) fn is_sparse(&self) -> bool {
        self.slots().len() < SLOTS / 4 && self.used() < FULL_BYTES / 4
    }

    /// Whether two leaves together fill at most three quarters of one leaf.
    pub(super) fn can_merge(&self, other: &Self) -> bool {
        let spelled_out = |leaf: &Self| leaf.used() + leaf.slots().len() * leaf.template().len();
        self.slots().len() + other.slots().len() <= SLOTS / 4 * 3
            && spelled_out(self) + spelled_out(other) <= FULL_BYTES / 4 * 3
    }

    /// The entry in a slot that is in use.
    #[inline]
    pub(super) fn entry(&self, slot: Slot) -> Entry<'_> {
        let (len, rest) = self.bytes[self.start(slot)..].split_at(KEY_LEN_BYTES);
        let (own, rest) = rest.split_at(u16::from_le_bytes([len[0], len[1]]).into());
        Entry { template: self.template(), own, rest }
    }

    /// The entry at a position in the order of keys, or `None` after the last entry.
    #[inline]
    pub(super) fn at(&self, position: usize) -> Option<Entry<'_>> {
        self.slots().get(position).map(|slot| self.entry(*slot))
    }

    /// Returns the position of a key (`Ok`), or the position where it would be inserted (`Err`).
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let template = self.template();
        let beyond = |order: Ordering| if order.is_lt() { self.slots().len() } else { 0 };
        let stripped = template.strip(key).map_err(beyond)?;
        self.slots().binary_search_by(|slot| template.compare(self.entry(*slot).own, stripped))
    }

    /// The first entry of each leaf that is not below `key`. The searches advance together, so that their reads of memory overlap.
    pub(super) fn first_of_each<'a, const N: usize>(
        leaves: [Option<&'a Self>; N],
        key: &[u8],
    ) -> [Option<Entry<'a>>; N] {
        let mut spans = leaves.map(|leaf| 0..leaf.map_or(0, |leaf| leaf.slots().len()));
        let middle = |span: &Range<usize>| span.start.midpoint(span.end);
        while spans.iter().any(|span| !span.is_empty()) {
            let probes: [_; N] = std::array::from_fn(|at| {
                let leaf = leaves[at].filter(|_| !spans[at].is_empty())?;
                Some((leaf, leaf.order[middle(&spans[at])]))
            });
            // No branch depends on these reads, so the processor begins all of them at once.
            black_box(probes.iter().flatten().fold(0, |sum, (leaf, slot)| sum ^ leaf.touch(*slot)));
            for (span, probe) in spans.iter_mut().zip(probes) {
                match probe.map(|(leaf, slot)| leaf.entry(slot).compare(key)) {
                    Some(Ordering::Less) => span.start = middle(span) + 1,
                    Some(_) => span.end = middle(span),
                    None => {}
                }
            }
        }
        std::array::from_fn(|at| leaves[at]?.at(spans[at].start))
    }

    /// Reads the fields that lead to the entry in a slot.
    #[inline]
    pub(super) fn touch_fields(&self, slot: Slot) -> usize {
        self.start(slot) ^ self.bytes.len() ^ usize::from(self.prefix_len)
    }

    /// Reads a byte from the template and from each cache line of a usual entry.
    #[inline]
    pub(super) fn touch(&self, slot: Slot) -> u8 {
        let (start, last) = (self.start(slot), self.bytes.len() - 1);
        self.bytes[0] ^ self.bytes[start] ^ self.bytes[last.min(start + 48)]
    }

    /// Inserts a key at the position that [`Self::search`] returned. The leaf must not be full.
    pub(super) fn insert(
        &mut self,
        position: usize,
        key: &[u8],
        value: Option<Packed<'_>>,
    ) -> Slot {
        let (len, size) = (self.slots().len(), KEY_LEN_BYTES + key.len() + value_size(value));
        if len == 0 || !self.template().fits(key) {
            *self = self.packed(0..len, self.template_for(0..len, key), size);
        }
        let (slot, own) = (self.order[len], self.template().own(key));
        self.reserve(size - self.template().len());
        self.begin_entry(slot, own);
        put_value(&mut self.bytes, value);
        self.order.copy_within(position..len, position + 1);
        self.order[position] = slot;
        self.len += 1;
        slot
    }

    /// Replaces the value of an entry. Returns whether the entry had a value.
    #[inline]
    pub(super) fn replace(&mut self, slot: Slot, value: Option<Packed<'_>>) -> bool {
        let entry = self.entry(slot);
        let had_value = entry.value().is_some();
        let (key_size, old_size) = (KEY_LEN_BYTES + entry.own.len(), entry.value_bytes().len());
        if let Some(freed) = old_size.checked_sub(value_size(value)) {
            let start = self.start(slot) + key_size;
            put_value(&mut &mut self.bytes[start..], value);
            self.discard(freed);
            return had_value;
        }
        self.reserve(key_size + value_size(value));
        let start = self.start(slot);
        self.starts[usize::from(slot)] = small(self.bytes.len());
        self.bytes.extend_from_within(start..start + key_size);
        put_value(&mut self.bytes, value);
        self.discard(key_size + old_size);
        had_value
    }

    /// Removes an entry.
    pub(super) fn remove(&mut self, slot: Slot) {
        let (len, size) = (self.slots().len(), self.entry(slot).size());
        let Some(position) = self.slots().iter().position(|other| *other == slot) else {
            unreachable!("the slot is in use");
        };
        self.order.copy_within(position + 1..len, position);
        self.order[len - 1] = slot;
        self.len -= 1;
        self.discard(size);
    }

    /// Moves the entries from a position on to a new leaf, in which they have the same slots.
    pub(super) fn split_off(&mut self, position: usize) -> Self {
        let part = |positions: Range<usize>| {
            let mut first = Vec::new();
            self.at(positions.start)?.key(&mut first);
            Some(self.packed(positions.clone(), self.template_for(positions, &first), 0))
        };
        let Some(right) = part(position..self.slots().len()) else { return Self::new() };
        *self = part(0..position).unwrap_or_else(Self::new);
        right
    }

    /// Allocated bytes, for tests of the memory usage.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }

    /// The offset of the entry in a slot.
    #[inline]
    fn start(&self, slot: Slot) -> usize {
        self.starts[usize::from(slot)].into()
    }

    #[inline]
    fn template(&self) -> Template<'_> {
        let (prefix, rest) = self.bytes.split_at(self.prefix_len.into());
        Template { prefix, infix: &rest[..self.infix_len.into()] }
    }

    /// The template for a key and the entries at these positions.
    fn template_for<'k>(&self, positions: Range<usize>, key: &'k [u8]) -> Template<'k> {
        let slots = &self.order[positions];
        Template::covering(key, slots.len(), |at, other| _ = self.entry(slots[at]).key(other))
    }

    /// The bytes of the template and of all entries.
    #[inline]
    pub(super) fn used(&self) -> usize {
        self.bytes.len() - usize::from(self.garbage)
    }

    /// Makes space to append so many bytes.
    fn reserve(&mut self, more: usize) {
        let needed = self.bytes.len() + more;
        match self.garbage {
            _ if needed <= self.bytes.capacity() => {}
            0 => self.bytes.reserve_exact(capacity_for(needed) - self.bytes.len()),
            _ => self.collect_garbage(more),
        }
    }

    /// Counts bytes as garbage, and frees memory if a smaller allocation would leave enough space.
    #[inline]
    fn discard(&mut self, bytes: usize) {
        self.garbage += small::<u16>(bytes);
        if bytes > 0 && capacity_for(self.used() + self.used() / 4) < self.bytes.capacity() {
            self.collect_garbage(0);
        }
    }

    /// Packs the leaf again. An eighth of spare capacity limits how often changes have to repeat that.
    fn collect_garbage(&mut self, more: usize) {
        *self = self.packed(0..self.slots().len(), self.template(), more + self.used() / 8);
    }

    /// A leaf without garbage that has the entries at these positions in the same slots, and space for `more` bytes.
    fn packed(&self, positions: Range<usize>, template: Template<'_>, more: usize) -> Self {
        let (slots, old) = (&self.order[positions.clone()], self.template());
        let sizes = slots.iter().map(|slot| self.entry(*slot).size() + old.len() - template.len());
        let mut leaf = Self {
            bytes: Vec::with_capacity(capacity_for(template.len() + sizes.sum::<usize>() + more)),
            garbage: 0,
            len: small(slots.len()),
            prefix_len: small(template.prefix.len()),
            infix_len: small(template.infix.len()),
            ..*self
        };
        leaf.order.rotate_left(positions.start);
        leaf.bytes.extend_from_slice(template.prefix);
        leaf.bytes.extend_from_slice(template.infix);
        let (is_same, mut key) = (template == old, Vec::new());
        for slot in slots {
            let entry = self.entry(*slot);
            if is_same {
                leaf.starts[usize::from(*slot)] = small(leaf.bytes.len());
                leaf.bytes.extend_from_slice(&self.bytes[self.start(*slot)..][..entry.size()]);
            } else {
                leaf.begin_entry(*slot, template.own(entry.key(&mut key)));
                leaf.bytes.extend_from_slice(entry.value_bytes());
            }
        }
        leaf
    }

    /// Appends an entry up to the end of its key.
    fn begin_entry(&mut self, slot: Slot, [before, after]: [&[u8]; 2]) {
        self.starts[usize::from(slot)] = small(self.bytes.len());
        let len: u16 = small(before.len() + after.len());
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(before);
        self.bytes.extend_from_slice(after);
    }
}

impl<'a> Entry<'a> {
    /// Replaces the content of a buffer with the key, and returns it.
    #[inline]
    pub(crate) fn key(self, buffer: &mut Vec<u8>) -> &[u8] {
        self.template.join(self.own, buffer);
        buffer
    }

    /// The value, if it is packed.
    #[inline]
    pub(crate) fn value(self) -> Option<&'a [u8]> {
        let len = self.rest[0];
        (len != NO_VALUE).then(|| &self.rest[1..][..len.into()])
    }

    /// Like [`Self::value`], with the sequence number of the write.
    #[inline]
    pub(crate) fn written(self) -> Option<(Sequence, &'a [u8])> {
        let value = self.value()?;
        let number = decode_varint(&mut &self.rest[1 + value.len()..]);
        Some((Sequence(number.expect("a sequence number follows the value")), value))
    }

    /// Compares the key to another key.
    #[inline]
    pub(super) fn compare(self, key: &[u8]) -> Ordering {
        let stripped = self.template.strip(key);
        stripped.map_or_else(|order| order, |stripped| self.template.compare(self.own, stripped))
    }

    #[inline]
    fn size(self) -> usize {
        KEY_LEN_BYTES + self.own.len() + self.value_bytes().len()
    }

    /// The bytes that [`put_value`] has written.
    #[inline]
    fn value_bytes(self) -> &'a [u8] {
        let written = self.written();
        &self.rest[..value_size(written.map(Packed::from))]
    }
}

impl<'a> From<(Sequence, &'a [u8])> for Packed<'a> {
    #[inline]
    fn from((sequence, value): (Sequence, &'a [u8])) -> Self {
        Self { sequence, value: [value, &[]] }
    }
}

/// Writes the part of an entry that follows the key.
#[inline]
fn put_value(out: &mut impl BufMut, value: Option<Packed<'_>>) {
    let Some(Packed { sequence, value: [head, body] }) = value else { return out.put_u8(NO_VALUE) };
    assert!(head.len() + body.len() <= PACKED_VALUE_BYTES_MAX, "a long value needs a record");
    out.put_u8(small(head.len() + body.len()));
    out.put_slice(head);
    out.put_slice(body);
    encode_varint(sequence.0, out);
}

/// The number of bytes that [`put_value`] writes.
#[inline]
fn value_size(value: Option<Packed<'_>>) -> usize {
    1 + value.map_or(0, |Packed { sequence, value: [head, body] }| {
        head.len() + body.len() + encoded_len_varint(sequence.0)
    })
}

/// Rounds up to one of four sizes for each power of two. The allocator rounds to the same sizes, so the spare capacity costs nothing.
pub(super) const fn capacity_for(bytes: usize) -> usize {
    if bytes <= CAPACITY_MIN {
        return CAPACITY_MIN;
    }
    bytes.next_multiple_of(bytes.next_power_of_two() / 8)
}

/// Converts an offset, a length or a count to the width of its field.
#[inline]
fn small<T: TryFrom<usize>>(number: usize) -> T {
    T::try_from(number).unwrap_or_else(|_| unreachable!("{number} exceeds the limits of a leaf"))
}
