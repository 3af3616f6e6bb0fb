//! Decides which time a majority of the voters confirms.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_raft::{Configuration, Guards, quorum_value};
use ringfort_types::{Monotonic, ReplicaId, ShardTime};

use super::witness::ClockReading;
use crate::outages::Outages;

/// Clocks that differ by no more than this agree.
pub(super) const AGREEMENT_MS: u64 = 750;
/// While the clocks of a majority disagree, the leader waits this long for the other voters.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The answers of the voters to a new leader.
#[derive(Debug)]
pub(super) struct Testimony {
    began: Monotonic,
    /// Each reading with the time of its arrival. `None`: the voter has no reading.
    answers: BTreeMap<ReplicaId, (Option<ClockReading>, Monotonic)>,
}

/// What the voters have said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The time from which the leader continues.
    pub(super) confirmed: ShardTime,
    /// The latest time that any voter has named.
    pub(super) highest: ShardTime,
    /// The shard is known to have had a leader until this time. `None`: no voter has a reading.
    pub(super) led_until: Option<ShardTime>,
}

impl Testimony {
    pub(super) fn new(now: Monotonic) -> Self {
        Self { began: now, answers: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, now: Monotonic, voter: ReplicaId, reading: Option<ClockReading>) {
        self.answers.insert(voter, (reading, now));
    }

    pub(super) fn has(&self, voter: ReplicaId) -> bool {
        self.answers.contains_key(&voter)
    }

    /// The latest time that a majority has reached, and at least `least`. `None` while further answers are needed.
    pub(super) fn verdict(
        &self,
        now: Monotonic,
        configuration: &Configuration,
        outages: &Outages,
        least: ShardTime,
    ) -> Option<Verdict> {
        let time_of = |voter: ReplicaId| {
            let (reading, arrived) = *self.answers.get(&voter)?;
            let valid = reading.filter(|it| outages.accepts_clock_of(it.term));
            Some(valid.map_or(least, |it| it.advanced_by(now.since(arrived)).time.max(least)))
        };
        // `None` is below every time, so it is the result unless a majority has answered.
        let confirmed = quorum_value(configuration, Guards::default(), time_of).flatten()?;
        let at_most = |voter| time_of(voter).unwrap_or(ShardTime(u64::MAX));
        let possible = quorum_value(configuration, Guards::default(), at_most)?;
        if possible.millis_since(confirmed) > AGREEMENT_MS && now.since(self.began) < WAIT_MAX {
            return None;
        }
        let highest = self.answers.keys().filter_map(|voter| time_of(*voter)).max()?;
        let readings = self.answers.values().filter_map(|(reading, _)| *reading);
        Some(Verdict { confirmed, highest, led_until: readings.map(|it| it.led_until).max() })
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::Term;

    use super::*;
    use crate::outages::Downtime;

    /// The confirmed second among three voters, of which the first ones answer with a term and a second. Term 0 stands for no reading.
    fn confirmed(answers: &[(u64, u64)], waited: Duration) -> Option<u64> {
        let configuration = Configuration::initial([1, 2, 3].map(ReplicaId));
        let mut outages = Outages::default();
        outages.add(
            ShardTime(1),
            Term(2),
            Downtime { ms: 1, retires_clocks: true, spares_locks: false },
        );
        let (mut testimony, now) = (Testimony::new(Monotonic(0)), Monotonic(0) + waited);
        for (voter, &(term, second)) in (1..).zip(answers) {
            let time = ShardTime(second * 1000);
            let reading = ClockReading { term: Term(term), time, led_until: ShardTime(0) };
            testimony.add(now, ReplicaId(voter), (term > 0).then_some(reading));
        }
        let verdict = testimony.verdict(now, &configuration, &outages, ShardTime(5000))?;
        Some(verdict.confirmed.0 / 1000)
    }

    #[test]
    fn the_leader_waits_for_a_majority_and_briefly_for_a_voter_that_could_settle_a_dispute() {
        assert_eq!(confirmed(&[(2, 60)], WAIT_MAX), None);
        assert_eq!(confirmed(&[(2, 60), (3, 60)], Duration::ZERO), Some(60));
        assert_eq!(confirmed(&[(2, 60), (2, 9000)], Duration::ZERO), None);
        assert_eq!(confirmed(&[(2, 60), (2, 9000)], WAIT_MAX), Some(60));
    }

    #[test]
    fn one_wrong_clock_of_three_changes_nothing() {
        for wrong in [0, 9000] {
            assert_eq!(confirmed(&[(2, wrong), (2, 60), (2, 60)], Duration::ZERO), Some(60));
        }
    }

    #[test]
    fn missing_and_retired_readings_confirm_nothing() {
        for term in [0, 1] {
            assert_eq!(confirmed(&[(2, 60), (term, 60)], WAIT_MAX), Some(5));
        }
    }
}
