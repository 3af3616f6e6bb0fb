//! A Redis client with a local cache. It reads a key, changes that key through another connection, and waits for the invalidation.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::functions;
use crate::caller::Caller;
use crate::redis_caller::RedisCaller;

/// A node invalidates everything after 5 s without news of a database. A node that stands still for longer than the rest of this time
/// loses its connection.
const STALE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Cacher {
    reader: RedisCaller,
    /// The reader's invalidations up to the reply that has become stale, and when the change was acknowledged.
    stale: Option<(u64, Instant)>,
}

impl Cacher {
    pub(crate) fn new(reader: RedisCaller) -> Self {
        Self { reader: reader.with_tracking(), stale: None }
    }

    pub(crate) fn step(&mut self, caller: &mut Caller, writer: &mut RedisCaller) -> Result<()> {
        let command = if self.stale.is_some() { "PING" } else { "GET cached" };
        let (sent, is_answered) = (Instant::now(), self.reader.call(command)?.is_ok());
        writer.closures.append(&mut self.reader.closures);
        match self.stale {
            Some((before, _)) if self.reader.invalidations > before => {
                self.stale = None;
                caller.count_served();
            }
            Some((_, since)) => {
                ensure!(sent - since < STALE_MAX, "a changed key is not invalidated");
            }
            None if is_answered => {
                let change =
                    if caller.random.percent(50) { "INCR cached" } else { functions::INCREMENT };
                self.stale =
                    writer.call(change)?.ok().map(|_| (self.reader.invalidations, Instant::now()));
            }
            None => {}
        }
        Ok(())
    }
}
