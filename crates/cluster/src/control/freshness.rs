//! How old this node's copy of the catalog may be.
//!
//! ```text
//!   node ── check 7, sent at t ──▶ the catalog's leader: confirms that it still leads
//!        ◀── check 7: epoch e ────┘
//!   once the copy is at epoch e, it contains everything that was committed before t
//! ```
//!
//! Only the node's own clock is used. A late answer proves nothing about the time after its check was sent.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_types::{BootId, Epoch, Monotonic};

/// The copy is checked when it may be this old.
const INTERVAL: Duration = Duration::from_secs(1);
/// A check without an answer is followed by another one after this time.
const RETRY: Duration = Duration::from_millis(100);
/// Answers to older checks are ignored.
const OPEN_MAX: usize = 64;

/// The checks of one process.
#[derive(Debug)]
pub struct Freshness {
    last_id: u64,
    open: VecDeque<Check>,
    confirmed: Option<Monotonic>,
    /// A check that is sent at or after this time is needed, until the second time.
    wanted: Option<(Monotonic, Monotonic)>,
}

#[derive(Debug)]
struct Check {
    id: u64,
    sent: Monotonic,
    answer: Option<Epoch>,
}

impl Freshness {
    /// The state at the start of a process.
    pub fn new(boot: BootId) -> Self {
        // A later process must not take the answers for an earlier one.
        let last_id = (boot.0 >> 64) as u64 >> 1;
        Self { last_id, open: VecDeque::new(), confirmed: None, wanted: None }
    }

    /// The copy contains everything that was committed before this time. `None`: unknown since the start.
    pub fn confirmed(&self) -> Option<Monotonic> {
        self.confirmed
    }

    /// Has the copy checked now, and again until that succeeds or a deadline passes.
    pub fn want(&mut self, now: Monotonic, deadline: Monotonic) {
        let earlier = self.wanted.map_or(deadline, |(_, until)| until);
        self.wanted = Some((now, deadline.max(earlier)));
    }

    /// The id of a check to send now, which is never 0. `regularly`: the copy is to be kept fresh.
    pub fn poll_check(&mut self, now: Monotonic, regularly: bool) -> Option<u64> {
        self.wanted.take_if(|(since, until)| self.confirmed >= Some(*since) || *until <= now);
        let is_old = self.confirmed.is_none_or(|confirmed| now.since(confirmed) >= INTERVAL);
        let is_needed = self.wanted.is_some() || regularly && is_old;
        if !is_needed || self.open.back().is_some_and(|check| now.since(check.sent) < RETRY) {
            return None;
        }
        if self.open.len() == OPEN_MAX {
            self.open.pop_front();
        }
        self.last_id += 1;
        self.open.push_back(Check { id: self.last_id, sent: now, answer: None });
        Some(self.last_id)
    }

    /// Handles the leader's answer to a check.
    pub fn handle_answer(&mut self, id: u64, epoch: Epoch) {
        if let Some(check) = self.open.iter_mut().find(|check| check.id == id) {
            check.answer = Some(epoch);
        }
    }

    /// Handles the present epoch of the copy.
    pub fn handle_epoch(&mut self, own: Epoch) {
        let is_met = |check: &Check| check.answer.is_some_and(|epoch| epoch <= own);
        if let Some(newest) = self.open.iter().rposition(is_met) {
            self.confirmed = self.open.drain(..=newest).next_back().map(|check| check.sent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(ms * 1_000_000)
    }

    #[test]
    fn a_copy_is_as_fresh_as_the_check_whose_epoch_it_has() {
        let mut freshness = Freshness::new(BootId(0));
        let [first, second] = [0, 9000].map(|ms| freshness.poll_check(at(ms), true).unwrap());
        freshness.handle_answer(first, Epoch(5));
        freshness.handle_answer(second, Epoch(6));
        freshness.handle_answer(second + 1, Epoch(1));
        for (own, confirmed) in [(4, None), (5, Some(at(0))), (7, Some(at(9000)))] {
            freshness.handle_epoch(Epoch(own));
            assert_eq!(freshness.confirmed(), confirmed);
        }
        assert_eq!(freshness.poll_check(at(9999), true), None);
        assert!(freshness.poll_check(at(10_000), true).is_some());
    }

    #[test]
    fn checks_are_sent_only_while_they_are_needed() {
        let mut freshness = Freshness::new(BootId(0));
        assert_eq!(freshness.poll_check(at(0), false), None);
        freshness.want(at(0), at(250));
        let sent = (0..1000).filter(|ms| freshness.poll_check(at(*ms), false).is_some());
        assert_eq!(sent.collect::<Vec<_>>(), [0, 100, 200]);
    }
}
