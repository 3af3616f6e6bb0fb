//! Ranges of positions, counted from either end of a collection.

use std::ops::Range;

use ringfort_request::redis::keys::Kind;

use super::arguments::lowered;
use crate::error::{Error, Result};
use crate::long::{self, paced};

/// The end at which a command begins. The front has the left element, the lowest score, or the oldest entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Front,
    Back,
}

impl End {
    pub(super) fn parse(word: &[u8], kind: Kind) -> Result<Self> {
        match (kind, &lowered(word)[..]) {
            (Kind::List, b"left") | (Kind::SortedSet, b"min") => Ok(Self::Front),
            (Kind::List, b"right") | (Kind::SortedSet, b"max") => Ok(Self::Back),
            _ => Err(Error::SYNTAX),
        }
    }

    /// Skips `offset` positions at this end of a range, and takes up to `count` positions.
    pub(super) fn take(self, range: Range<u64>, offset: u64, count: u64) -> Range<u64> {
        let len = range.end.saturating_sub(range.start);
        let (near, far) = (offset.min(len), offset.saturating_add(count).min(len));
        match self {
            Self::Front => range.start + near..range.start + far,
            Self::Back => range.end - far..range.end - near,
        }
    }

    /// Divides a range for a search that begins at this end. The chunks grow, so a search that ends early reads little.
    pub(super) fn chunks(self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        self.chunks_from(1, range)
    }

    /// Like [`Self::chunks`], for a search that will read at least `first_len` positions.
    pub(super) fn chunks_from(
        self,
        first_len: u64,
        range: Range<u64>,
    ) -> impl Iterator<Item = Range<u64>> {
        const CHUNK_MAX: u64 = 4096;
        let mut offset = 0;
        std::iter::from_fn(move || {
            let chunk = self.take(range.clone(), offset, offset.max(first_len).min(CHUNK_MAX));
            offset += chunk.end - chunk.start;
            (!chunk.is_empty()).then_some(chunk)
        })
    }

    /// Arranges ascending items so that they begin at this end.
    pub(super) fn arrange<T>(self, mut items: Vec<T>) -> Vec<T> {
        if self == Self::Back && long::is_running() {
            paced((0..items.len() / 2).zip((0..items.len()).rev()))
                .for_each(|(a, b)| items.swap(a, b));
        } else if self == Self::Back {
            items.reverse();
        }
        items
    }
}
