//! The fields of a hash that have deadlines. They disappear by themselves, so a digest cannot describe them.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// Two readings of one deadline on the same server can differ by this much.
pub(super) const JITTER: Duration = Duration::from_secs(1);

/// The hash of each field and its value, with the deadline, in the order of the hashes.
#[derive(Clone, Default)]
pub(super) struct Expiring(Option<Arc<Fields>>);

struct Fields {
    list: Vec<(u64, Instant)>,
    /// When the last field expires, if the hash has no other fields.
    end: Option<Instant>,
}

impl Expiring {
    /// `len` counts all fields of the hash.
    pub(super) fn new(mut list: Vec<(u64, Instant)>, len: usize) -> Self {
        list.sort_unstable();
        let end = list.iter().map(|it| it.1).max().filter(|_| list.len() == len);
        Self((!list.is_empty()).then(|| Arc::new(Fields { list, end })))
    }

    /// When the hash disappears with its last field.
    pub(super) fn end(&self) -> Option<Instant> {
        self.0.as_ref()?.end
    }

    /// Whether `other` has each field with about the same deadline. `other` may lack the fields that are due by `excused`.
    pub(super) fn is_in(
        &self,
        other: &Self,
        tolerance: Duration,
        excused: Option<Instant>,
    ) -> bool {
        let other = other.list();
        self.list().iter().all(|&(hash, due)| match other.binary_search_by_key(&hash, |it| it.0) {
            Ok(position) => is_near(Some(due), Some(other[position].1), tolerance),
            Err(_) => excused.is_some_and(|excused| due <= excused),
        })
    }

    fn list(&self) -> &[(u64, Instant)] {
        self.0.as_ref().map_or_default(|fields| &fields.list[..])
    }
}

/// Whether two deadlines agree.
pub(super) fn is_near(this: Option<Instant>, that: Option<Instant>, tolerance: Duration) -> bool {
    match (this, that) {
        (Some(this), Some(that)) => this.max(that) - this.min(that) <= tolerance,
        _ => this == that,
    }
}
