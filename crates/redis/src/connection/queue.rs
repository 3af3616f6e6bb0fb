//! The vectors that hold a connection's programs, and the pool from which the connections of a worker borrow those vectors.
//!
//! A connection has a queue only while it has programs. So an idle connection holds none of this memory, and consecutive requests use the
//! same memory, which is probably still in the processor's cache.

use ringfort_request::redis::Programs;

use crate::command::Command;

/// A larger queue is freed after its request.
const QUEUE_BYTES_MAX: usize = 128 << 10;
/// The most memory that the spare queues of a worker take.
const POOL_BYTES_MAX: usize = 1 << 20;

/// The programs of a connection that have no reply yet.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// One entry for each program.
    pub(super) entries: Vec<Queued>,
    /// The programs are in the request while one is in flight.
    pub(super) programs: Programs,
    /// The replies of the connection itself that wait behind programs.
    pub(super) following: Vec<u8>,
}

/// What is known about a program without its calls.
#[derive(Debug)]
pub(super) struct Queued {
    /// The program's command, or `EXEC`.
    pub(super) command: &'static Command,
    /// The flags that any command of the program has.
    pub(super) flags: u16,
    pub(super) may_block: bool,
    /// Whether the keys that the program reads are tracked.
    pub(super) is_tracked: bool,
    pub(super) bytes: usize,
    /// How many bytes of [`Queue::following`] follow the program's reply.
    pub(super) following_bytes: usize,
}

/// Empty queues. The queue that was returned last is lent first.
#[derive(Debug, Default)]
pub(super) struct QueuePool {
    spare: Vec<Queue>,
    bytes: usize,
}

impl Queue {
    /// Frees the memory that the programs do not need, because they may wait for a long time.
    pub(super) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.programs.shrink_to_fit();
        self.following.shrink_to_fit();
    }

    fn capacity_bytes(&self) -> usize {
        size_of::<Self>()
            + self.entries.capacity() * size_of::<Queued>()
            + self.programs.capacity_bytes()
            + self.following.capacity()
    }
}

impl QueuePool {
    /// Replaces a queue that has no memory by a spare queue.
    pub(super) fn lend(&mut self, queue: &mut Queue) {
        if queue.entries.capacity() == 0
            && let Some(spare) = self.spare.pop()
        {
            self.bytes -= spare.capacity_bytes();
            *queue = spare;
        }
    }

    /// Takes the memory of a queue that has no programs.
    #[inline]
    pub(super) fn reclaim(&mut self, queue: &mut Queue) {
        if queue.entries.is_empty() && queue.entries.capacity() > 0 {
            self.add(std::mem::take(queue));
        }
    }

    fn add(&mut self, queue: Queue) {
        // The next borrower may be another user.
        assert!(queue.programs.is_empty() && queue.following.is_empty());
        let bytes = queue.capacity_bytes();
        if bytes <= QUEUE_BYTES_MAX && self.bytes + bytes <= POOL_BYTES_MAX {
            self.bytes += bytes;
            self.spare.push(queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(entries: usize) -> Queue {
        Queue { entries: Vec::with_capacity(entries), ..Queue::default() }
    }

    #[test]
    fn the_pool_keeps_no_large_queue_and_stays_within_its_limit() {
        let mut pool = QueuePool::default();
        pool.reclaim(&mut queue(QUEUE_BYTES_MAX));
        assert!(pool.spare.is_empty());
        (0..1000).for_each(|_| pool.reclaim(&mut queue(100)));
        assert!((POOL_BYTES_MAX / 2..=POOL_BYTES_MAX).contains(&pool.bytes));
        (0..1000).for_each(|_| pool.lend(&mut queue(0)));
        assert_eq!((pool.spare.len(), pool.bytes), (0, 0));
    }
}
