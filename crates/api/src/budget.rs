//! The memory that requests and answers take on one worker: `limits.inflight_bytes` (`docs/rfd/0037-one-budget-for-answers.md`).
//!
//! An answer counts until its client has received it. Answers that contain the same large bytes share one copy, which counts once.
//!
//! Answers below [`COUNTED_BYTES_MIN`] are not counted, which keeps the usual read fast. They belong to the [`ConnectionMemory`].

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use ringfort_request::{Code, Refusal};
use tokio::sync::Notify;

use crate::ConnectionMemory;

/// Answers with fewer bytes are not counted, and smaller values are not shared.
pub(crate) const COUNTED_BYTES_MIN: usize = 16 << 10;
/// The bodies of small requests may exceed the limit by this much, so that slow readers of large values stop no ordinary write.
const SMALL_REQUESTS_BYTES: usize = 4 << 20;
/// Reservations of this size cannot keep smaller ones from getting a share of the limit, which is this fraction.
const LARGE_BYTES_MIN: usize = 512 << 10;
const MEDIUM_SHARE: usize = 8;
/// With so many bytes in use, or half of a lower limit, stalled readers are closed sooner.
const SHORT_BYTES: usize = 16 << 20;
/// Shared bytes are found by their length, and by so many of their first, middle and last bytes.
const SAMPLE_BYTES: usize = 128;

/// The bytes that a worker holds for its clients, and how many it may hold. Clones share the bytes.
#[derive(Clone, Debug)]
pub struct Budget {
    state: Arc<State>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct State {
    bytes: AtomicUsize,
    /// The part of `bytes` that belongs to the bodies of small requests.
    small_bytes: AtomicUsize,
    /// The part of `bytes` that belongs to reservations of at least [`LARGE_BYTES_MIN`].
    large_bytes: AtomicUsize,
    /// The part of `bytes` that belongs to shared copies below [`LARGE_BYTES_MIN`].
    medium_answer_bytes: AtomicUsize,
    /// By how much the limit is lowered, because the process is short of memory.
    cut_bytes: AtomicUsize,
    connections: ConnectionMemory,
    refusals: AtomicU64,
    /// The tasks that wait for `freed`.
    waiting: AtomicUsize,
    freed: Notify,
    hasher: RandomState,
    shared: Mutex<HashMap<u64, Weak<Shared>>>,
}

/// Counts bytes towards a [`Budget`] until it is dropped, on any thread.
#[derive(Debug, Default)]
pub struct Reservation {
    bytes: usize,
    is_small_request: bool,
    of: Option<Arc<State>>,
}

/// The one copy of some bytes that all their readers have.
#[derive(Debug)]
struct Shared {
    bytes: Bytes,
    sample: u64,
    reservation: Reservation,
}

/// Bytes that keep something else alive.
struct Owning<T> {
    bytes: Bytes,
    _owned: T,
}

impl<T> AsRef<[u8]> for Owning<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes, which drop `owned` with their last reference. Over HTTP/2, that is later than the end of their body.
pub(crate) fn owning<T: Send + 'static>(bytes: Bytes, owned: T) -> Bytes {
    Bytes::from_owner(Owning { bytes, _owned: owned })
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Some(state) = &self.of else { return };
        if self.is_small_request {
            state.small_bytes.fetch_sub(self.bytes, Relaxed);
        } else if self.bytes >= LARGE_BYTES_MIN {
            state.large_bytes.fetch_sub(self.bytes, Relaxed);
        }
        state.bytes.fetch_sub(self.bytes, SeqCst);
        if state.waiting.load(SeqCst) > 0 {
            state.freed.notify_waiters();
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let Some(state) = &self.reservation.of else { return };
        if self.bytes.len() < LARGE_BYTES_MIN {
            state.medium_answer_bytes.fetch_sub(self.bytes.len(), Relaxed);
        }
        let mut shared = state.shared();
        // Other bytes with the same sample may have taken the entry.
        if shared.get(&self.sample).is_some_and(|entry| entry.strong_count() == 0) {
            shared.remove(&self.sample);
        }
    }
}

impl State {
    fn shared(&self) -> MutexGuard<'_, HashMap<u64, Weak<Shared>>> {
        // Changed by single calls: valid even after a panic.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for Budget {
    /// A budget without a limit.
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl Budget {
    /// Creates a budget with nothing reserved.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { state: Arc::default(), bytes_max }
    }

    /// The memory of the same worker's connections.
    #[must_use]
    pub fn connections(&self) -> &ConnectionMemory {
        &self.state.connections
    }

    /// The present limit.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.bytes_max.saturating_sub(self.state.cut_bytes.load(Relaxed))
    }

    /// Lowers the limit of this budget and its clones to at most `bytes`, until the next call.
    pub fn cap(&self, bytes: usize) {
        let cut = self.bytes_max.saturating_sub(bytes);
        if self.state.cut_bytes.swap(cut, Relaxed) > cut {
            self.state.freed.notify_waiters();
        }
    }

    /// The same bytes under another limit.
    #[must_use]
    pub fn with_limit(&self, bytes_max: usize) -> Self {
        Self { state: Arc::clone(&self.state), bytes_max }
    }

    /// The same budget, for reservations that may exceed it by `bytes`.
    #[must_use]
    pub fn with_headroom(&self, bytes: usize) -> Self {
        self.with_limit(self.bytes_max.saturating_add(bytes))
    }

    /// The same budget with twice the limit, for the answer to a write that has been executed and cannot be refused any more.
    pub(crate) fn overdrawn(&self) -> Self {
        self.with_headroom(self.bytes_max)
    }

    /// The number of bytes that are reserved.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.state.bytes.load(SeqCst)
    }

    /// The number of bytes that can still be reserved.
    #[must_use]
    pub fn free_bytes(&self) -> usize {
        self.limit().saturating_sub(self.bytes())
    }

    /// How many reservations have been refused.
    #[must_use]
    pub fn refusals(&self) -> u64 {
        self.state.refusals.load(Relaxed)
    }

    /// Whether so much is in use that a reader which has stalled is in the way of others.
    pub(crate) fn is_short(&self) -> bool {
        self.bytes() > SHORT_BYTES.min(self.limit() / 2)
    }

    /// Reserves memory whatever the limit is.
    #[must_use]
    pub fn reserve_anyway(&self, bytes: usize) -> Reservation {
        self.state.bytes.fetch_add(bytes, SeqCst);
        if bytes >= LARGE_BYTES_MIN {
            self.state.large_bytes.fetch_add(bytes, Relaxed);
        }
        Reservation { bytes, is_small_request: false, of: Some(Arc::clone(&self.state)) }
    }

    /// Reserves memory for something that was read, or is about to be.
    ///
    /// # Errors
    /// The limit is reached. The refusal has no outcome.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation, Refusal> {
        self.check(bytes).map(|()| self.reserve_anyway(bytes))
    }

    /// Reserves memory for the body of a request.
    ///
    /// # Errors
    /// The limit is reached, so the request is not applied.
    pub fn admit(&self, bytes: usize) -> Result<Reservation, Refusal> {
        let small = &self.state.small_bytes;
        if bytes < COUNTED_BYTES_MIN && small.load(Relaxed) + bytes <= SMALL_REQUESTS_BYTES {
            small.fetch_add(bytes, Relaxed);
            let mut reservation = self.reserve_anyway(bytes);
            reservation.is_small_request = true;
            return Ok(reservation);
        }
        self.reserve(bytes).map_err(|refusal| Refusal::not_applied(refusal.code, refusal.detail))
    }

    /// Reserves memory for something that can wait, unless that fills more than half of the budget. The other half stays for what would be
    /// refused.
    #[must_use]
    pub fn reserve_within_half(&self, bytes: usize) -> Option<Reservation> {
        (self.bytes() + bytes <= self.limit() / 2).then(|| self.reserve_anyway(bytes))
    }

    /// Waits until `bytes` can be reserved.
    pub(crate) async fn until_free(&self, bytes: usize) {
        struct Waiting<'a>(&'a AtomicUsize);

        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }

        self.state.waiting.fetch_add(1, SeqCst);
        let _waiting = Waiting(&self.state.waiting);
        loop {
            let freed = self.state.freed.notified();
            if self.fits(bytes) {
                return;
            }
            freed.await;
        }
    }

    /// Counts the values of an answer that is encoded while it is sent, and `other_bytes` for the rest of it. Each large value is replaced
    /// by its shared copy, which counts until the last reader has dropped it. The returned reservation covers everything else.
    ///
    /// # Errors
    /// The limit is reached. The refusal has no outcome.
    pub(crate) fn hold<'a>(
        &self,
        values: impl IntoIterator<Item = &'a mut Bytes>,
        other_bytes: usize,
    ) -> Result<Reservation, Refusal> {
        let (mut unshared, mut rest, mut has_shared) = (Vec::new(), other_bytes, false);
        for value in values {
            if value.len() < COUNTED_BYTES_MIN {
                rest += value.len();
            } else if let Some(shared) = self.find(value) {
                (*value, has_shared) = (shared, true);
            } else {
                unshared.push(value);
            }
        }
        let needed = rest + unshared.iter().map(|value| value.len()).sum::<usize>();
        if needed < COUNTED_BYTES_MIN && !has_shared {
            return Ok(Reservation::default());
        }
        // Also if all values are shared: the encoded pieces of this answer need room too.
        self.check(needed)?;
        for value in unshared {
            *value = self.share_anyway(std::mem::take(value));
        }
        Ok(self.reserve_anyway(rest))
    }

    /// Counts encoded bytes until the last reference to them is dropped. Equal bytes that are on their way to another client count once.
    ///
    /// # Errors
    /// The limit is reached. The refusal has no outcome.
    pub(crate) fn share(&self, bytes: Bytes) -> Result<Bytes, Refusal> {
        if bytes.len() < COUNTED_BYTES_MIN {
            return Ok(bytes);
        }
        if let Some(shared) = self.find(&bytes) {
            return Ok(shared);
        }
        // Thousands of unfinished commands may hold the share of medium reservations for a long time.
        let answers = self.state.medium_answer_bytes.load(Relaxed) + bytes.len();
        if bytes.len() >= LARGE_BYTES_MIN || answers > self.limit() / MEDIUM_SHARE {
            self.check(bytes.len())?;
        }
        Ok(self.insert(bytes))
    }

    /// As [`Self::share`], for a part of an answer that has been admitted and cannot be refused any more.
    pub(crate) fn share_anyway(&self, bytes: Bytes) -> Bytes {
        if bytes.len() < COUNTED_BYTES_MIN {
            return bytes;
        }
        self.find(&bytes).unwrap_or_else(|| self.insert(bytes))
    }

    /// Whether so many bytes can be reserved. One request or answer always fits, however low the limit is.
    #[must_use]
    pub fn fits(&self, bytes: usize) -> bool {
        let (taken, limit) = (self.bytes(), self.limit());
        let others = taken.saturating_sub(self.state.small_bytes.load(Relaxed));
        let medium = others.saturating_sub(self.state.large_bytes.load(Relaxed));
        taken.saturating_add(bytes) <= limit
            || others == 0
            || (COUNTED_BYTES_MIN..LARGE_BYTES_MIN).contains(&bytes)
                && medium + bytes <= limit / MEDIUM_SHARE
    }

    fn check(&self, bytes: usize) -> Result<(), Refusal> {
        if self.fits(bytes) {
            return Ok(());
        }
        self.state.refusals.fetch_add(1, Relaxed);
        let detail = "requests and responses in flight have reached limits.inflight_bytes";
        Err(Refusal::new(Code::Overloaded, detail))
    }

    fn sample_of(&self, bytes: &[u8]) -> u64 {
        let (len, part) = (bytes.len(), |start: usize| &bytes[start..start + SAMPLE_BYTES]);
        self.state.hasher.hash_one((len, part(0), part(len / 2), part(len - SAMPLE_BYTES)))
    }

    fn find(&self, bytes: &[u8]) -> Option<Bytes> {
        let sample = self.sample_of(bytes);
        let shared = self.state.shared().get(&sample)?.upgrade()?;
        let is_equal = std::ptr::eq(&shared.bytes[..], bytes) || shared.bytes == bytes;
        is_equal.then(|| owning(shared.bytes.clone(), shared))
    }

    fn insert(&self, bytes: Bytes) -> Bytes {
        let (sample, reservation) = (self.sample_of(&bytes), self.reserve_anyway(bytes.len()));
        if bytes.len() < LARGE_BYTES_MIN {
            self.state.medium_answer_bytes.fetch_add(bytes.len(), Relaxed);
        }
        let shared = Arc::new(Shared { bytes, sample, reservation });
        self.state.shared().insert(sample, Arc::downgrade(&shared));
        owning(shared.bytes.clone(), shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn value(byte: u8) -> Bytes {
        vec![byte; MIB].into()
    }

    #[test]
    fn equal_bytes_count_once_until_their_last_reader_has_gone() {
        let budget = Budget::new(2 * MIB);
        let readers = Vec::from_iter((0..10).map(|_| budget.share(value(1)).unwrap()));
        assert!(readers.iter().all(|reader| reader.as_ptr() == readers[0].as_ptr()));
        // The sample is the same, but the bytes are not.
        let mut similar = vec![1; MIB];
        similar[MIB / 4] = 2;
        let other = budget.share(similar.clone().into()).unwrap();
        assert_eq!((budget.bytes(), &other[..]), (2 * MIB, &similar[..]));
        assert_eq!(budget.share(value(3)).unwrap_err().outcome, None);
        drop((readers, other));
        assert_eq!((budget.bytes(), budget.state.shared().len()), (0, 0));
    }

    #[test]
    fn a_cap_lowers_the_limit_of_all_clones_until_it_is_lifted() {
        let budget = Budget::new(4 * MIB);
        let (clone, _held) = (budget.clone(), budget.reserve(MIB).unwrap());
        budget.cap(MIB);
        assert!(!clone.fits(MIB) && clone.overdrawn().fits(4 * MIB));
        budget.cap(usize::MAX);
        assert_eq!(clone.free_bytes(), 3 * MIB);
    }

    #[test]
    fn the_values_of_an_answer_are_held_together_or_not_at_all() {
        let budget = Budget::new(2 * MIB + 100);
        let first = budget.share(value(1)).unwrap();
        assert!(budget.hold(&mut [value(2), value(3)], 0).is_err());
        assert_eq!(budget.bytes(), MIB);
        let mut values = [value(1), value(2), "small".into()];
        let rest = budget.hold(&mut values, 10).unwrap();
        assert_eq!(budget.bytes(), 2 * MIB + 15);
        drop((first, values, rest));
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn medium_answers_have_a_bounded_room_that_requests_cannot_take() {
        let budget = Budget::new(MIB);
        let _requests = Vec::from_iter(std::iter::from_fn(|| budget.admit(64 << 10).ok()));
        let answer = |byte: u8| budget.share(vec![byte; MIB / MEDIUM_SHARE].into());
        let first = answer(1).unwrap();
        assert!(answer(2).is_err());
        drop(first);
        assert!(answer(2).is_ok());
    }

    #[test]
    fn small_and_medium_requests_have_a_bounded_room_of_their_own() {
        let budget = Budget::new(MIB);
        let _answer = budget.share(value(1)).unwrap();
        let _medium = budget.admit(MIB / MEDIUM_SHARE).unwrap();
        assert!(budget.admit(COUNTED_BYTES_MIN).is_err());
        let admitted = Vec::from_iter(std::iter::from_fn(|| budget.admit(1024).ok()));
        assert_eq!(admitted.len(), SMALL_REQUESTS_BYTES / 1024);
    }
}
