//! The reads with which a node follows the changes of one database.
//!
//! One read waits at the leader until there are changes. While a write waits for the feed, a second read asks for an immediate answer.

use std::time::Duration;

use ringfort_request::redis::keys;
use ringfort_request::{
    Change, Follow, HistoryPage, HistoryRead, Refusal, Seen, Selector, ShardRequest,
};
use ringfort_types::Monotonic;

/// A feed that lacks the changes of this long a time counts as broken.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);
const WAIT: Duration = Duration::from_secs(1);
/// The time for an answer, besides the wait.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a refusal that passes by itself. Other refusals lead to a pause of [`WAIT`].
const PAUSE: Duration = Duration::from_millis(50);

/// A read for the leader of a database.
#[derive(Debug)]
pub struct FeedRead {
    /// The host returns this with the result, which it has to report even after a timeout.
    pub sent: SentRead,
    pub follow: Follow,
    pub timeout: Duration,
}

/// Identifies a [`FeedRead`].
#[derive(Clone, Copy, Debug)]
pub struct SentRead {
    pub database: u32,
    /// Later reads of any feed have higher numbers.
    pub(super) number: u64,
    pub(super) at: Monotonic,
}

/// A read that the leader answers when the earlier locks in a database have ended. A transaction is answered before its changes are in
/// the history, so its [barrier](super::Tracker::barrier_in) has to follow this read.
#[must_use]
pub fn read_after_locks(database: u32, shards: u32) -> Follow {
    history_read(database, shards, None, 0)
}

/// What the answer to a read means.
pub(super) enum News {
    None,
    /// The feed has a position now. The flag says whether any reply has left while the feed had none.
    Opened(bool),
    Changes(Vec<Change>),
    Gap,
}

#[derive(Debug, Default)]
pub(super) struct Feed {
    /// `None`: the feed opens.
    position: Option<Seen>,
    /// The feed has every change since the recent change with this number.
    pub(super) since: u64,
    /// Whether the feed has broken, or has failed to open. No reply waits for such a feed.
    has_failed: bool,
    /// The feed has every change that was acknowledged before this time, or has failed then.
    confirmed: Monotonic,
    /// The numbers of the read that waits, and of the read that does not.
    reads: [Option<u64>; 2],
    next_read: Monotonic,
    /// A write waits until a read with at least the number `wanted` has reached the end of the history.
    pub(super) wanted: u64,
    pub(super) reached: u64,
}

impl Feed {
    pub(super) fn new(now: Monotonic, next_number: u64) -> Self {
        Self { confirmed: now, wanted: next_number, reached: next_number, ..Self::default() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.position.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(super) fn is_silent(&self, now: Monotonic) -> bool {
        now.since(self.confirmed) >= SILENCE_MAX
    }

    /// Begins again at the end of the history.
    pub(super) fn fail(&mut self, now: Monotonic) {
        (self.has_failed, self.confirmed, self.reached) = (true, now, self.wanted);
        if self.position.take().is_some() {
            self.reads = [None; 2];
        }
    }

    /// The read that is due, if any.
    pub(super) fn poll(&mut self, sent: SentRead, shards: u32, bytes_max: u64) -> Option<FeedRead> {
        let is_urgent = !self.is_open() || self.wanted > self.reached;
        let is_due = self.reads[1].is_none() && (is_urgent || self.reads[0].is_none());
        if !is_due || sent.at < self.next_read {
            return None;
        }
        self.reads[usize::from(is_urgent)] = Some(sent.number);
        let follow = history_read(sent.database, shards, self.position, bytes_max);
        let wait = if is_urgent { Duration::ZERO } else { WAIT };
        Some(FeedRead { sent, follow: Follow { wait, ..follow }, timeout: wait + TIMEOUT })
    }

    pub(super) fn handle_result(
        &mut self,
        now: Monotonic,
        sent: SentRead,
        result: Result<HistoryPage, Refusal>,
    ) -> News {
        let Some(read) = self.reads.iter_mut().find(|it| **it == Some(sent.number)) else {
            return News::None;
        };
        *read = None;
        let mut page = match result {
            Ok(page) if page.is_gone => return News::Gap,
            Ok(page) => page,
            Err(refusal) => {
                let passes = refusal.code.is_transient();
                self.next_read = now + if passes { PAUSE } else { WAIT };
                self.has_failed |= !self.is_open();
                return if passes || !self.is_open() { News::None } else { News::Gap };
            }
        };
        let Some(before) = self.position else {
            (self.position, self.confirmed) = (Some(page.seen()), now);
            return News::Opened(std::mem::take(&mut self.has_failed));
        };
        if page.through >= before.position {
            self.position = Some(page.seen());
        }
        if page.through == page.end {
            // A transaction is acknowledged before its changes are recorded. The page's age covers its locks.
            let [waited, age] =
                [page.waited_ms, page.age_ms].map(|ms| ms.saturating_mul(1_000_000));
            let confirmed = Monotonic(sent.at.0.saturating_add(waited).saturating_sub(age));
            self.confirmed = self.confirmed.max(confirmed.min(now));
            self.reached = self.reached.max(sent.number);
        }
        page.changes.retain(|change| change.position > before.position);
        News::Changes(page.changes)
    }
}

fn history_read(database: u32, shards: u32, after: Option<Seen>, bytes_max: u64) -> Follow {
    let read = HistoryRead {
        selectors: vec![Selector { prefix: keys::key(database, b""), ..Selector::default() }],
        after: after.map(|seen| seen.position),
        fingerprint: after.map_or(0, |seen| seen.fingerprint),
        bytes_max,
        keys_only: true,
        ..HistoryRead::default()
    };
    read.to_shard(keys::shard_of(database, shards)).0
}
