//! The answer to a request, while the request's programs run.

use ringfort_request::redis::{Activity, Ending, RedisAnswer};

/// The space that is allocated for each reply before any reply is known.
const FIRST_GUESS_BYTES: usize = 32;
/// The replies of an answer may keep this much memory, however short they are.
const SPARE_BYTES: usize = 1 << 10;

pub(crate) struct Draft {
    pub(crate) replies: Vec<u8>,
    /// The length of each complete reply.
    pub(crate) lengths: Vec<u32>,
    pub(crate) ending: Option<Box<Ending>>,
    pub(crate) activity: Activity,
    /// See [`RedisAnswer::changed_nothing`].
    pub(crate) changed_nothing: bool,
}

impl Draft {
    #[inline]
    pub(crate) fn new(programs: usize) -> Self {
        Self {
            replies: Vec::with_capacity(programs * FIRST_GUESS_BYTES),
            lengths: Vec::with_capacity(programs),
            ending: None,
            activity: Activity::default(),
            changed_nothing: false,
        }
    }

    /// Ends the reply that begins at `start`.
    ///
    /// The replies of a pipeline mostly have similar sizes. If another reply of this size would not fit, the space for the `later` replies
    /// is therefore allocated at once, up to about `bytes_target` in all. Doubling would copy large replies several times.
    #[inline]
    pub(crate) fn end_reply(&mut self, start: usize, later: usize, bytes_target: usize) {
        let (end, len) = (self.replies.len(), self.replies.len() - start);
        self.lengths.push(u32::try_from(len).unwrap_or(u32::MAX));
        if self.replies.capacity() - end < len && later > 0 && end < bytes_target {
            let expected = later.saturating_mul(len).min(bytes_target - end + len);
            self.replies.reserve(expected + FIRST_GUESS_BYTES);
        }
    }

    /// Adds the counts of a finished program.
    #[inline]
    pub(crate) fn add_activity(&mut self, program: &Activity) {
        let sum = &mut self.activity;
        (sum.hits, sum.misses) = (sum.hits + program.hits, sum.misses + program.misses);
        sum.flushed_unix_ms = sum.flushed_unix_ms.or(program.flushed_unix_ms);
    }

    #[inline]
    pub(crate) fn into_answer(mut self, library_epoch: u64) -> RedisAnswer {
        // Only the length of an answer counts towards the limits of memory.
        self.replies.shrink_to(SPARE_BYTES + 2 * self.replies.len());
        RedisAnswer {
            replies: self.replies.into(),
            lengths: self.lengths,
            ending: self.ending.map(|ending| *ending),
            activity: (self.activity != Activity::default()).then_some(self.activity),
            exceeds_quota: false,
            empty_databases: Vec::new(),
            changed_nothing: self.changed_nothing,
            used_keys: None,
            library_epoch,
            copies: 0,
        }
    }
}
