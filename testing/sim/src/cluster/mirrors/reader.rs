//! A reader of the clients' stream, which keeps the stream's generation and its messages from one audit to the next.

use std::collections::BTreeMap;

use super::clients::STREAM;
use super::journal::{State, violation};
use super::world::World;
use crate::cluster::report::Violation;

#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The messages that each generation was seen with.
    seen: BTreeMap<u64, State>,
    /// The latest generation, and how many promotions, recoveries and restores had happened by then.
    latest: Option<(u64, u64)>,
}

/// Checks that a generation never loses or changes a message, and that only a possible loss of messages ends a generation.
pub(super) fn check(world: &World, generation: u64, state: &State) -> Result<(), Violation> {
    let journal = &mut *world.journal.borrow_mut();
    let (reader, losses) = (&mut journal.reader, journal.bases + journal.disasters.len() as u64);
    let mut messages = state.clone();
    messages.retain(|key, _| key.starts_with(STREAM));
    let before = reader.seen.insert(generation, messages).unwrap_or_default();
    if let Some(lost) = before.iter().find(|(key, message)| state.get(*key) != Some(message)) {
        let what = format!("generation {generation} no longer has {lost:?}");
        return Err(violation("a_generation_is_one_stream", what));
    }
    match reader.latest.replace((generation, losses)) {
        None => {}
        Some((old, _)) if old == generation => world.count("generations of a stream kept"),
        Some((_, known)) if known < losses => world.count("generations of a stream renewed"),
        Some((old, _)) => {
            let what = format!("generation {old} has become {generation} without a loss");
            return Err(violation("a_generation_is_one_stream", what));
        }
    }
    Ok(())
}
