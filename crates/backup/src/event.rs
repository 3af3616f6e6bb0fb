//! What a backup or a restore tells its caller on the way.

use crate::Made;

/// Takes the events.
pub type Observer<'a> = &'a dyn Fn(Event<'_>);

#[derive(Debug)]
pub enum Event<'a> {
    /// A phase begins, with its size if that is known.
    Began(Phase, Option<u64>),
    /// The phase has done so much more.
    Advanced(u64),
    /// A full backup is complete.
    Made(&'a Made),
    /// Something that the operator should know, as a sentence.
    Warning(String),
}

/// A part of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It counts shards.
    Copy,
    /// It counts bytes of files.
    Verify,
    /// It counts keys.
    Delete,
    /// It counts bytes of files.
    Load,
}
