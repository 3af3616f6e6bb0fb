//! Keys and values in memory: by the hash of their keys, and in key order.
//!
//! A short value is [packed](leaf) into the [ordered index](index), next to its key. A long value is in a [record] of its own, which
//! readers can share.

mod hash;
mod index;
mod large;
mod leaf;
mod locators;
mod patches;
mod record;
mod table;
mod template;

pub(crate) use hash::KeyHasher;
pub(crate) use index::{Entries, OrderedIndex, Spot};
pub(crate) use leaf::{Entry, PACKED_VALUE_BYTES_MAX, Packed};
pub(crate) use record::{Record, Sequence};
pub(crate) use table::{PointTable, WARMED_KEYS};
