//! The letters of one subscriber that wait behind [barriers](super::barrier), while its connection goes on taking commands.
//!
//! ```text
//!   commands   UNSUBSCRIBE a, SUBSCRIBE b, PING
//!   letters    messages of a │ unsubscribe a, subscribe b, messages of b │ pong
//! ```
//!
//! A reply follows the last barrier. A message passes every barrier after the confirmation of its subscription, but passes an earlier
//! message only if its subscription ends before that message.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringfort_redis::pubsub::Kind;

/// The memory of a held change of a subscription, besides its name.
const CHANGE_BYTES: usize = 128;

/// A channel or a pattern.
pub(super) type Name = (Kind, Bytes);

/// What lies between a barrier and the next barrier.
pub(super) struct Section<Letter> {
    /// The round that removes the barrier.
    round: u64,
    pub(super) letters: Vec<Letter>,
    /// The subscriptions whose start or end is confirmed here.
    pub(super) changed: Vec<Name>,
    /// The memory of the section, without its letters.
    pub(super) bytes: usize,
}

pub(super) struct Held<Letter> {
    sections: VecDeque<Section<Letter>>,
    /// The number of the first section.
    first: usize,
    /// The held confirmations of each name, in their order: the section's number, and whether the subscription starts.
    changes: BTreeMap<Name, VecDeque<(usize, bool)>>,
    /// The number of the last section that has got a message.
    last_message: usize,
}

impl<Letter> Default for Held<Letter> {
    fn default() -> Self {
        Self { sections: VecDeque::new(), first: 1, changes: BTreeMap::new(), last_message: 0 }
    }
}

impl<Letter> Held<Letter> {
    pub(super) fn is_empty(&self) -> bool {
        self.sections.is_empty()
    }

    pub(super) fn has_change(&self, name: &Name) -> bool {
        self.changes.contains_key(name)
    }

    /// Returns the memory of the new section.
    pub(super) fn add_barrier(&mut self, round: u64) -> usize {
        // A queue that grows has about as much unused capacity as content.
        let bytes = 2 * size_of::<Section<Letter>>();
        self.sections.push_back(Section { round, letters: Vec::new(), changed: Vec::new(), bytes });
        bytes
    }

    /// Notes that a subscription starts or ends with the next reply, and returns by how much the memory of the last section grows. The
    /// first change of a name counts as a part of its subscription, so a client can end all its subscriptions at once.
    pub(super) fn add_change(&mut self, name: Name, is_start: bool) -> usize {
        let number = self.first + self.sections.len() - 1;
        let Some(last) = self.sections.back_mut() else { return 0 };
        let changes = self.changes.entry(name.clone()).or_default();
        let bytes = if changes.is_empty() { 0 } else { CHANGE_BYTES + name.1.len() };
        changes.push_back((number, is_start));
        last.changed.push(name);
        last.bytes += bytes;
        bytes
    }

    /// The section in which a letter has to wait, if any. A reply has no subscription.
    pub(super) fn section_of(
        &mut self,
        subscription: impl FnOnce() -> Option<Name>,
    ) -> Option<&mut Section<Letter>> {
        let last = self.sections.len().checked_sub(1)?;
        let Some(name) = subscription() else { return self.sections.get_mut(last) };
        let mut changes = self.changes.get(&name).into_iter().flatten().peekable();
        let start = changes.next_if(|(_, is_start)| *is_start).map_or(0, |(number, _)| *number);
        let before_end = changes.next().map_or(usize::MAX, |(number, _)| number - 1);
        let number = self.last_message.min(before_end).max(start);
        self.last_message = self.last_message.max(number);
        self.sections.get_mut(number.checked_sub(self.first)?)
    }

    /// Removes the first barrier, unless it needs a later round.
    pub(super) fn pop(&mut self, round: u64) -> Option<Section<Letter>> {
        let section = self.sections.pop_front_if(|first| first.round <= round)?;
        self.first += 1;
        for name in &section.changed {
            if self
                .changes
                .get_mut(name)
                .is_some_and(|it| it.pop_front().is_some() && it.is_empty())
            {
                self.changes.remove(name);
            }
        }
        if self.is_empty() {
            self.sections.shrink_to(1);
        }
        Some(section)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_stays_behind_earlier_messages_and_before_the_end_of_its_subscription() {
        let (mut held, name) =
            (Held::<()>::default(), |name: &'static str| (Kind::Channel, name.into()));
        for (round, ended, started) in [(1, "x", "b"), (2, "y", "c")] {
            held.add_barrier(round);
            held.add_change(name(ended), false);
            held.add_change(name(started), true);
        }
        let round_of = |it| held.section_of(|| Some(name(it))).map_or(0, |section| section.round);
        assert_eq!(["a", "b", "a", "x", "c", "b", "y"].map(round_of), [0, 1, 1, 0, 2, 2, 1]);
    }
}
