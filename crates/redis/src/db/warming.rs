//! Lets the processor load the keys of many programs together, instead of waiting for its memory in each program. This has no effect on
//! any result.

use bytes::Bytes;
use ringfort_request::redis::{RedisRequest, Store, keys};
use smallvec::SmallVec;

use super::Db;

/// The most keys that are loaded together.
pub(crate) const WARMED_NAMES_MAX: usize = 64;
/// A request with more programs loads their keys by itself.
const SHORT_REQUEST_PROGRAMS: usize = 2;

impl Db<'_> {
    /// Loads the keys with the first [`WARMED_NAMES_MAX`] of these names.
    pub(crate) fn warm<'a>(&mut self, names: impl Iterator<Item = &'a Bytes>) {
        self.select(keys::NAMES, b"");
        warm(self.store, &self.key, names);
    }
}

/// Loads the keys of the short requests that are about to run, if they are in the database of the first request.
pub fn warm_requests<'a>(store: &mut dyn Store, requests: impl Iterator<Item = &'a RedisRequest>) {
    let mut short = requests.filter(|it| it.programs.len() <= SHORT_REQUEST_PROGRAMS).peekable();
    if let Some(database) = short.peek().map(|first| first.database) {
        let calls =
            short.filter(|it| it.database == database).flat_map(|it| it.programs.iter().calls());
        // The first argument of a command is mostly its key.
        warm(store, &keys::key(database, b""), calls.filter_map(|it| it.arguments.get(1)));
    }
}

fn warm<'a>(store: &mut dyn Store, prefix: &[u8], all: impl Iterator<Item = &'a Bytes>) {
    let mut names = SmallVec::<[&[u8]; WARMED_NAMES_MAX]>::new();
    names.extend(all.take(WARMED_NAMES_MAX).map(|name| &name[..]));
    store.warm(prefix, &names);
}
