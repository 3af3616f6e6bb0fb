//! Makes rare but legal behaviour frequent: limits are so low that they are reached, and the host uses freedoms that
//! production hosts hardly ever use.
//!
//! - *Limits* are plain data in the settings of the cores. A seed has each of them at its production value or low.
//! - *Points* are places in this host. A seed enables each of them or not, with a random probability. A point is not a
//!   fault: no violation may be excused by it.
//!
//! Both use a random stream of their own, so that they do not change the other choices of a seed. One seed in four has
//! neither. Their effects are counted, so that a point that never occurs shows as 0.
//!
//! # Sources
//! FoundationDB's BUGGIFY and its randomized knobs (Zhou et al., "FoundationDB: A Distributed Unbundled Transactional Key Value
//! Store", 2021, section 4), without its macro: see `docs/rfd/0006-buggify-by-parameters.md`.

use ringfort_disk::{DiskCompletion, Lane};
use ringfort_sim_random::Random;
use ringfort_types::GroupId;

use super::Run;
use super::mix::{MILLI, Mix};
use super::node::{Intake, Source};
use super::queue::Event;
use super::report::{Count, Violation};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x6275_6767_6966_7921;
/// The denominator of probabilities.
const OF: u64 = 1024;

/// A place where the host may do something unusual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub(super) enum Point {
    /// A turn takes none of the waiting inputs.
    TurnEmpty,
    /// A turn takes a part of them.
    TurnCut,
    /// A turn skips the inputs of one source, which changes the order between sources.
    SourceHeld,
    /// A connection refuses a frame.
    FrameRefused,
    /// A disk completion is delivered late.
    CompletionLate,
    /// All other nodes flush when a node starts. If they do not keep the log behind the flush, the new node gets
    /// snapshots.
    FlushOnStart,
    /// A node hands over all its leaderships.
    HandOver,
}

impl Point {
    const ALL: [Self; 7] = [
        Self::TurnEmpty,
        Self::TurnCut,
        Self::SourceHeld,
        Self::FrameRefused,
        Self::CompletionLate,
        Self::FlushOnStart,
        Self::HandOver,
    ];

    /// The greatest probability, of [`OF`].
    fn chance_max(self) -> u64 {
        match self {
            Self::TurnEmpty | Self::TurnCut | Self::SourceHeld => 200,
            Self::FrameRefused => 30,
            Self::CompletionLate => 60,
            Self::FlushOnStart => OF,
            // Evaluated at each tick of a node.
            Self::HandOver => 4,
        }
    }
}

/// The choices of a seed.
#[derive(Clone, Debug)]
pub(super) struct Buggify {
    random: Random,
    any: bool,
    /// The probability of each point, of [`OF`]; 0 disables it.
    chances: [u64; Point::ALL.len()],
}

impl Buggify {
    /// Makes the choices of a seed.
    pub(super) fn choose(seed: u64) -> Self {
        let mut random = Random::new(seed ^ STREAM);
        let any = !random.one_in(4);
        let mut chances = [0; Point::ALL.len()];
        for point in Point::ALL.into_iter().filter(|_| any) {
            if random.one_in(2) {
                chances[point as usize] = random.between(1, point.chance_max());
            }
        }
        Self { random, any, chances }
    }

    /// Nothing is unusual.
    pub(super) fn none(seed: u64) -> Self {
        Self { random: Random::new(seed), any: false, chances: [0; Point::ALL.len()] }
    }

    /// Lowers about half of the limits, so that a small cluster reaches them.
    pub(super) fn lower(&mut self, mix: &mut Mix) {
        if !self.any {
            return;
        }
        let settings = &mut mix.settings;
        self.perhaps(&mut settings.inflight_bytes_max, |random| 1 << random.between(0, 12));
        self.perhaps(&mut settings.uncommitted_bytes_max, |random| 1 << random.between(7, 12));
        self.perhaps(&mut settings.apply_bytes_max, |random| 1 << random.between(0, 12));
        self.perhaps(&mut settings.catch_up_bytes, |random| 1 << random.between(10, 18));
        self.perhaps(&mut settings.writes_in_flight_max, |random| 1 << random.between(0, 2));
        self.perhaps(&mut mix.requests_max, |random| 4 + random.index(16));
        // A listing needs one request for each shard that other nodes hold.
        mix.requests_max = mix.requests_max.max(mix.shards as usize + 1);
        self.perhaps(&mut mix.unapplied_bytes_max, |random| 1 << random.between(9, 13));
        let limits = &mut mix.limits;
        self.perhaps(&mut limits.frame_bytes_target, |random| 1 << random.between(6, 12));
        self.perhaps(&mut limits.along_bytes_max, |random| random.index(512));
        self.perhaps(&mut limits.bulk_bytes_max, |random| 1 + random.index(64));
        self.perhaps(&mut limits.bulk_write_bytes, |random| random.index(64));
        self.perhaps(&mut limits.large_under_way_bytes, |random| 1 + random.index(64));
        self.perhaps(&mut limits.wakes_per_tick, |random| 1 + random.index(2));
        self.perhaps(&mut limits.listing_units_per_turn, |random| 1 + random.index(24));
        self.perhaps(&mut limits.expire_keys_max, |random| 1 + random.index(3));
        self.perhaps(&mut limits.apply_bytes_per_turn, |random| 1 << random.between(0, 12));
        self.perhaps(&mut mix.along_bytes_max, |random| random.index(1024));
    }

    fn perhaps(&mut self, limit: &mut usize, low: impl Fn(&mut Random) -> usize) {
        if self.random.one_in(2) {
            *limit = low(&mut self.random);
        }
    }
}

impl Run {
    /// Whether a point occurs now.
    pub(super) fn takes(&mut self, point: Point) -> bool {
        let chance = self.buggify.chances[point as usize];
        !self.healed && chance > 0 && self.buggify.random.below(OF) < chance
    }

    /// Chooses the inputs that a turn takes.
    pub(super) fn choose_intake(&mut self) -> Intake {
        if self.takes(Point::TurnEmpty) {
            return Intake::Part(0);
        }
        if self.takes(Point::TurnCut) {
            return Intake::Part(1 + self.buggify.random.index(15));
        }
        match self.takes(Point::SourceHeld) {
            true => Intake::Without(Source::ALL[self.buggify.random.index(Source::ALL.len())]),
            false => Intake::All,
        }
    }

    /// Counts turns that left inputs.
    pub(super) fn count_intake(&mut self, intake: Intake, taken: usize, left: usize) {
        let count = match intake {
            Intake::All => return,
            _ if left == 0 => return,
            Intake::Part(_) if taken == 0 => Count::TurnsEmpty,
            Intake::Part(_) => Count::TurnsCut,
            Intake::Without(_) => Count::SourcesHeld,
        };
        self.totals.add(count, 1);
    }

    /// Whether a connection refuses a frame that it could accept.
    pub(super) fn refuses_frame(&mut self) -> bool {
        let refuses = self.takes(Point::FrameRefused);
        self.totals.add(Count::FramesRefused, refuses.into());
        refuses
    }

    /// The delay of a disk completion; 0 for none. On the background lane it may be so long that the log runs out of
    /// prepared segments.
    pub(super) fn completion_waits(&mut self, lane: Lane) -> u64 {
        if !self.takes(Point::CompletionLate) {
            return 0;
        }
        self.totals.add(Count::CompletionsLate, 1);
        let most = if lane == Lane::Log { 100 * MILLI } else { 2_000 * MILLI };
        self.buggify.random.between(MILLI, most)
    }

    /// Delivers a delayed disk completion.
    pub(super) fn hear_late(
        &mut self,
        node: usize,
        boot: u64,
        lane: Lane,
        completion: DiskCompletion,
    ) -> Result<(), Violation> {
        if self.machines[node].boot != boot {
            return Ok(());
        }
        self.machines[node].busy[usize::from(lane == Lane::Background)] = false;
        self.hand_completion(node, lane, Some(completion))
    }

    /// After the start of a node, may make the others flush.
    pub(super) fn flush_others(&mut self, node: usize) {
        if !self.takes(Point::FlushOnStart) {
            return;
        }
        let groups: Vec<_> = (0..=self.mix.shards).map(GroupId).collect();
        for other in (0..self.machines.len()).filter(|other| *other != node) {
            let Some(process) = &mut self.machines[other].process else { continue };
            process.want_flush(&groups);
            self.totals.add(Count::FlushesOnStart, 1);
            self.plan_turns(other);
        }
    }

    /// At a node's tick, may make it hand over its leaderships.
    pub(super) fn hand_over(&mut self, node: usize) {
        if self.takes(Point::HandOver)
            && let Some(process) = &mut self.machines[node].process
        {
            process.want_hand_over();
            self.totals.add(Count::HandOvers, 1);
            self.trace(|| format!("node {node} hands over its leaderships"));
        }
    }

    /// Schedules a delayed disk completion: see [`Run::completion_waits`].
    pub(super) fn plan_late(
        &mut self,
        node: usize,
        lane: Lane,
        wait: u64,
        completion: DiskCompletion,
    ) {
        let machine = &mut self.machines[node];
        machine.busy[usize::from(lane == Lane::Background)] = true;
        let boot = machine.boot;
        self.queue.push(self.now + wait, Event::Late { node, boot, lane, completion });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_seeds_chose_before_stays_and_each_limit_and_point_is_somewhere() {
        let mut plain = 0;
        let mut chances = [0; Point::ALL.len()];
        let mut lowered = [false; 13];
        for seed in 0..100 {
            let usual = Mix::choose(&mut Random::new(seed));
            let mut mix = usual.clone();
            let mut buggify = Buggify::choose(seed);
            buggify.lower(&mut mix);
            plain += usize::from(!buggify.any);
            for (sum, chance) in chances.iter_mut().zip(buggify.chances) {
                *sum += chance;
            }
            let (before, after) = (limits_of(&usual), limits_of(&mix));
            for (at, (before, after)) in before.iter().zip(after).enumerate() {
                lowered[at] |= *before != after;
                assert!(buggify.any || *before == after, "seed {seed}");
            }
            let Mix {
                settings, requests_max, unapplied_bytes_max, limits, along_bytes_max, ..
            } = usual;
            let rest =
                Mix { settings, requests_max, unapplied_bytes_max, limits, along_bytes_max, ..mix };
            let again = Mix::choose(&mut Random::new(seed));
            assert_eq!(format!("{rest:?}"), format!("{again:?}"), "seed {seed}");
        }
        assert!((10..50).contains(&plain), "{plain} seeds have none");
        assert!(chances.iter().all(|sum| *sum > 0), "{chances:?}");
        assert_eq!(lowered, [true; 13]);
    }

    fn limits_of(mix: &Mix) -> [usize; 13] {
        let (settings, limits) = (&mix.settings, &mix.limits);
        [
            settings.inflight_bytes_max,
            settings.uncommitted_bytes_max,
            settings.apply_bytes_max,
            settings.catch_up_bytes,
            settings.writes_in_flight_max,
            mix.requests_max,
            mix.unapplied_bytes_max,
            limits.frame_bytes_target,
            limits.wakes_per_tick,
            limits.listing_units_per_turn,
            limits.expire_keys_max,
            limits.apply_bytes_per_turn,
            mix.along_bytes_max,
        ]
    }
}
