//! Loops over millions of items, in which a long program can pause. Freeing the items is such a loop too, also after an error.

use std::ops::{Deref, DerefMut};

use super::{is_running, pause_if_due};

/// So many items pass between two readings of the clock.
const ITEMS_PER_CHECK: usize = 64;

/// Iterates with pauses. The items that remain when the iterator is dropped are freed with pauses too.
pub(crate) fn paced<I: IntoIterator>(items: I) -> Paced<I::IntoIter> {
    Paced { items: items.into_iter(), passed: 0 }
}

pub(crate) struct Paced<I: Iterator> {
    items: I,
    passed: usize,
}

impl<I: Iterator> Iterator for Paced<I> {
    type Item = I::Item;

    #[inline]
    fn next(&mut self) -> Option<I::Item> {
        self.passed += 1;
        if self.passed.is_multiple_of(ITEMS_PER_CHECK) {
            pause_if_due();
        }
        self.items.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.items.size_hint()
    }
}

impl<I: Iterator> Drop for Paced<I> {
    fn drop(&mut self) {
        if is_running() && !std::thread::panicking() {
            self.for_each(drop);
        }
    }
}

/// A vector or a map that is consumed or freed with pauses.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Large<C: Default + IntoIterator>(pub(crate) C);

impl<C: Default + IntoIterator> Large<C> {
    pub(crate) fn into_inner(mut self) -> C {
        std::mem::take(&mut self.0)
    }
}

impl<C: Default + IntoIterator> IntoIterator for Large<C> {
    type Item = C::Item;
    type IntoIter = Paced<C::IntoIter>;

    fn into_iter(self) -> Self::IntoIter {
        paced(self.into_inner())
    }
}

impl<T> FromIterator<T> for Large<Vec<T>> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self(Vec::from_iter(items))
    }
}

impl<C: Default + IntoIterator> Deref for Large<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.0
    }
}

impl<C: Default + IntoIterator> DerefMut for Large<C> {
    fn deref_mut(&mut self) -> &mut C {
        &mut self.0
    }
}

impl<C: Default + IntoIterator> Drop for Large<C> {
    fn drop(&mut self) {
        if is_running() {
            drop(paced(std::mem::take(&mut self.0)));
        }
    }
}
