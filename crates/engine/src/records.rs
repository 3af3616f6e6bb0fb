//! Records in memory: by hash of their keys, and in key order.

mod block;
mod hash;
mod index;
mod large;
mod record;
mod table;

pub(crate) use hash::KeyHasher;
pub(crate) use index::{IndexBuilder, Keys, OrderedIndex};
pub(crate) use record::{Record, Sequence};
pub(crate) use table::PointTable;
