//! Streams, whose state is more than their entries: counters, consumer groups, consumers and pending entries.

mod state;
mod update;

pub(super) use state::{Entries, Id, State};
pub(super) use update::Update;
