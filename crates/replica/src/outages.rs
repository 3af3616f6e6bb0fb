//! The downtime that a shard has counted. It is a part of the state.
//!
//! Downtime passes for the shard's time, and thus for all deadlines and delays. The history, sessions and remembered answers serve readers
//! and writers who had to wait meanwhile, so they get that time back.

use ringfort_types::{ShardTime, Term};

/// Older outages are joined, which can only keep the history longer.
const OUTAGES_MAX: usize = 16;

/// What the entry says with which a leader ends an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Downtime {
    /// How many of the milliseconds before the entry's time stamp the shard had no leader.
    pub ms: u64,
    /// Whether clocks from earlier terms confirm no further downtime. They may be ahead by what the leader has not counted.
    pub retires_clocks: bool,
    /// Whether the locks of clients get the downtime back, because only one clock has measured it.
    pub spares_locks: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Outages {
    /// The oldest comes first.
    #[prost(message, repeated, tag = 1)]
    list: Vec<Outage>,
    /// The term of the last entry that has retired clocks.
    #[prost(uint64, tag = 2)]
    first_valid_term: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct Outage {
    /// The shard's time at the end of the outage.
    #[prost(uint64, tag = 1)]
    end: u64,
    #[prost(uint64, tag = 2)]
    ms: u64,
}

impl Outages {
    pub(crate) fn add(&mut self, end: ShardTime, term: Term, downtime: Downtime) {
        self.list.push(Outage { end: end.0, ms: downtime.ms });
        if self.list.len() > OUTAGES_MAX {
            let oldest = self.list.remove(0);
            self.list[0].ms = self.list[0].ms.saturating_add(oldest.ms);
        }
        if downtime.retires_clocks {
            self.first_valid_term = term.0;
        }
    }

    /// The milliseconds of all outages.
    pub(crate) fn total_ms(&self) -> u64 {
        self.list.iter().fold(0, |sum, outage| sum.saturating_add(outage.ms))
    }

    /// The end of the last outage, or 0.
    pub(crate) fn last_end(&self) -> ShardTime {
        ShardTime(self.list.last().map_or(0, |outage| outage.end))
    }

    /// Whether a clock that has followed the leader of `term` can confirm downtime.
    pub(crate) fn accepts_clock_of(&self, term: Term) -> bool {
        term.0 >= self.first_valid_term
    }

    /// A time stamp plus the downtime since. The distance to the present is then the time for which the shard has run.
    pub(crate) fn postponed(&self, stamp: ShardTime) -> ShardTime {
        let later = self.list.iter().rev().take_while(|outage| outage.end > stamp.0);
        ShardTime(later.fold(stamp.0, |time, outage| time.saturating_add(outage.ms)))
    }

    /// The present time without all downtime.
    pub(crate) fn uptime(&self, now: ShardTime) -> ShardTime {
        ShardTime(now.0.saturating_sub(self.total_ms()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_postponed_by_later_outages_and_never_by_less() {
        let mut outages = Outages::default();
        for number in 1..=40 {
            let downtime = Downtime { ms: 10, retires_clocks: number == 7, spares_locks: false };
            outages.add(ShardTime(100 * number), Term(number), downtime);
        }
        assert_eq!((outages.list.len(), outages.total_ms()), (OUTAGES_MAX, 400));
        let postponed = |stamp| outages.postponed(ShardTime(stamp)).0 - stamp;
        assert_eq!([4000, 3999, 3850, 150].map(postponed), [0, 10, 20, 400]);
        assert_eq!([6, 7].map(|term| outages.accepts_clock_of(Term(term))), [false, true]);
    }
}
