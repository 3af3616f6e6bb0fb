//! The letters of one subscriber that wait behind [barriers](super::barrier), while its connection goes on taking commands.
//!
//! ```text
//!   commands   UNSUBSCRIBE a, SUBSCRIBE b, PING
//!   letters    messages of a │ unsubscribe a, subscribe b, messages of b │ pong
//! ```
//!
//! A reply follows the last barrier. A message passes every barrier after the confirmation of its subscription.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Channel = 0,
    Pattern = 1,
}

/// A channel or a pattern.
pub(super) type Name = (Kind, Bytes);

/// What lies between a barrier and the next barrier.
pub(super) struct Section<Letter> {
    /// The round that removes the barrier.
    round: u64,
    pub(super) letters: Vec<Letter>,
    /// The subscriptions whose start or end is confirmed here.
    pub(super) changed: Vec<Name>,
}

pub(super) struct Held<Letter> {
    sections: VecDeque<Section<Letter>>,
    /// The number of the first section.
    first: usize,
    /// The held confirmations of each name, in their order: the section's number for a start, and `None` for an end.
    changes: BTreeMap<Name, VecDeque<Option<usize>>>,
}

impl<Letter> Default for Held<Letter> {
    fn default() -> Self {
        Self { sections: VecDeque::new(), first: 0, changes: BTreeMap::new() }
    }
}

impl<Letter> Held<Letter> {
    pub(super) fn is_empty(&self) -> bool {
        self.sections.is_empty()
    }

    pub(super) fn has_change(&self, name: &Name) -> bool {
        self.changes.contains_key(name)
    }

    pub(super) fn add_barrier(&mut self, round: u64) {
        self.sections.push_back(Section { round, letters: Vec::new(), changed: Vec::new() });
    }

    /// Notes that a subscription starts or ends with the next reply.
    pub(super) fn add_change(&mut self, name: Name, is_start: bool) {
        let Some(last) = self.sections.back_mut() else { return };
        last.changed.push(name.clone());
        let number = self.first + self.sections.len() - 1;
        self.changes.entry(name).or_default().push_back(is_start.then_some(number));
    }

    /// The section in which a letter has to wait, if any. A reply has no subscription.
    pub(super) fn section_of(
        &mut self,
        subscription: impl FnOnce() -> Option<Name>,
    ) -> Option<&mut Section<Letter>> {
        let last = self.sections.len().checked_sub(1)?;
        let index = match subscription() {
            Some(name) => (*self.changes.get(&name)?.front()?)? - self.first,
            None => last,
        };
        self.sections.get_mut(index)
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
