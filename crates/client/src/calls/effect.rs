//! The result of one operation of a batch or a transaction.

use ringfort_request::{Done, Found};
use ringfort_types::Version;

/// What an [`Op`](crate::Op) has done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// A get. `None` if the key is absent.
    Got(Option<Found>),
    /// A put, an expire or a publish, with the new version.
    Written(Version),
    /// A delete, with the shard's revision. `None` if the key was absent.
    Deleted(Option<Version>),
    /// An increment, with the new number and the new version.
    Incremented(i64, Version),
    /// An append, with the id of its message.
    Appended(u64),
}

pub(crate) fn effect_of(done: Done) -> Effect {
    match done {
        Done::Read(found) => Effect::Got(found),
        Done::Put(version) => Effect::Written(version),
        Done::Appended(id) => Effect::Appended(id),
        Done::Consumed(_) => unreachable!("no answer is read as this"),
        Done::Deleted(version) => Effect::Deleted(version),
        Done::Incremented { value, version } => Effect::Incremented(value, version),
    }
}
