//! What a leader knows about the use of a cache's keys. None of it is replicated, and none of it decides what may be evicted.
//!
//! The *last use* of a key is the later of its last [read](reads) and its last [write](timeline). A [hand] walks over the keys, and finds
//! those whose last use is among the oldest.

mod hand;
mod reads;
mod timeline;

pub(crate) use hand::{Hand, LastUse, RIPE_SHARE};
pub(crate) use reads::Reads;
pub(crate) use timeline::Timeline;
