//! The passes of [eviction](crate::eviction). The first worker runs them, one at a time.
//!
//! ```text
//!   pause ─▶ survey all workers ─▶ the host measures ─▶ search all workers ─▶ orders to all workers ─▶ pause
//!                                          └─ enough room ────────────────────────▲
//! ```
//!
//! Each pass plans from the applied state, so nothing tracks what earlier passes have ordered.

use std::time::Duration;

use ringfort_replica::EvictionPlace;
use ringfort_types::{GroupId, Monotonic};

use super::layout::Layout;
use crate::eviction::{Candidates, Choice, EvictionState, EvictionSurvey, Evictor, Room};
use crate::worker::admission::{Holdings, Measurement, Space};

/// The pause between two eviction passes while the node has plenty of free space.
const INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two eviction passes while free space is short, or may soon be.
const INTERVAL_NEAR: Duration = Duration::from_millis(100);
/// The pause after an eviction pass that could not choose enough keys at once.
const INTERVAL_BEHIND: Duration = Duration::from_millis(25);

/// Why a pass has chosen keys.
#[derive(Clone, Copy, Debug)]
pub struct Shortage {
    /// Bytes of data that have to be evicted.
    pub need: u64,
    /// The room in memory.
    pub memory: Room,
    /// The room on the disk.
    pub disk: Room,
    /// What the workers know.
    pub survey: EvictionSurvey,
}

/// What a pass does next.
#[derive(Debug)]
pub(super) enum Action {
    /// Ask each worker for its survey and its holdings at this time.
    Survey(Monotonic),
    /// Ask the host for a measurement.
    Measure,
    /// Ask each worker for candidates of `need` bytes in total. All workers use the time `at`, so that deadlines can be compared.
    Search { at: Monotonic, need: u64 },
    /// Give each worker its orders, and tell the host if keys were chosen. The pass has ended.
    Order(Vec<Orders>, Option<Shortage>),
}

/// The result of a pass for one worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Orders {
    pub(super) state: EvictionState,
    pub(super) is_short: bool,
    pub(super) put_max: u64,
    pub(super) evictable: u64,
    /// The last key to evict from each of its shards.
    pub(super) last_keys: Vec<(GroupId, EvictionPlace)>,
    /// With a value, stores are written again to return their space. It says whether puts wait for that.
    pub(super) reclaim: Option<bool>,
}

#[derive(Debug)]
enum Step {
    Pausing { until: Monotonic, is_behind: bool },
    Surveying(Vec<(EvictionSurvey, Holdings)>),
    Measuring(EvictionSurvey, Vec<Holdings>),
    Searching(Shortage, Vec<Candidates>),
}

/// The eviction of a node. Inputs that its present step does not expect are ignored.
#[derive(Debug)]
pub(super) struct Passes {
    layout: Layout,
    evictor: Evictor,
    /// When the latest pass began. All its decisions use this time.
    began: Monotonic,
    step: Step,
}

impl Passes {
    /// The first pass is due at once.
    pub(super) fn new(now: Monotonic, layout: Layout) -> Self {
        let step = Step::Pausing { until: now, is_behind: false };
        Self { layout, evictor: Evictor::default(), began: now, step }
    }

    /// The end of a pause that is too short to be left to ticks.
    pub(super) fn due(&self) -> Option<Monotonic> {
        let Step::Pausing { until, is_behind } = self.step else { return None };
        is_behind.then_some(until)
    }

    /// Begins a pass if one is due.
    pub(super) fn poll(&mut self, now: Monotonic) -> Option<Action> {
        if !matches!(self.step, Step::Pausing { until, .. } if until <= now) {
            return None;
        }
        (self.began, self.step) = (now, Step::Surveying(Vec::new()));
        Some(Action::Survey(now))
    }

    pub(super) fn handle_survey(
        &mut self,
        survey: EvictionSurvey,
        holdings: Holdings,
    ) -> Option<Action> {
        let Step::Surveying(all) = &mut self.step else { return None };
        all.push((survey, holdings));
        if all.len() < self.layout.workers {
            return None;
        }
        let mut survey = EvictionSurvey::default();
        all.iter().for_each(|(of_worker, _)| survey.add(*of_worker));
        self.step = Step::Measuring(survey, all.iter().map(|(_, holdings)| *holdings).collect());
        Some(Action::Measure)
    }

    pub(super) fn handle_measurement(
        &mut self,
        now: Monotonic,
        measurement: Option<Measurement>,
    ) -> Option<Action> {
        let Step::Measuring(survey, holdings) = &self.step else { return None };
        let Some(Measurement { space, memory, .. }) = measurement else {
            return Some(self.suspend(now + INTERVAL));
        };
        let space =
            Space { for_flushes: holdings.iter().map(Holdings::for_flushes).sum(), ..space };
        let disk = Room::of_disk(&space, holdings.iter().map(|of| of.stored).sum(), survey);
        let memory = Room::of_memory(memory.memory, survey);
        let need = self.evictor.need(self.began, survey, memory, disk);
        let shortage = Shortage { need, memory, disk, survey: *survey };
        if need == 0 {
            return Some(self.choose(now, shortage, Vec::new()));
        }
        self.step = Step::Searching(shortage, Vec::new());
        Some(Action::Search { at: self.began, need })
    }

    pub(super) fn handle_candidates(
        &mut self,
        now: Monotonic,
        found: Candidates,
    ) -> Option<Action> {
        let Step::Searching(shortage, all) = &mut self.step else { return None };
        all.push(found);
        if all.len() < self.layout.workers {
            return None;
        }
        let (shortage, all) = (*shortage, std::mem::take(all));
        Some(self.choose(now, shortage, all))
    }

    /// Ends a pass of a node that cannot evict.
    fn suspend(&mut self, until: Monotonic) -> Action {
        self.step = Step::Pausing { until, is_behind: false };
        let (state, put_max, last_keys) = (EvictionState::Off, u64::MAX, Vec::new());
        let orders =
            Orders { state, is_short: false, put_max, evictable: 0, last_keys, reclaim: None };
        Action::Order(vec![orders; self.layout.workers], None)
    }

    /// Ends a pass with the choice among the candidates of all workers.
    fn choose(&mut self, now: Monotonic, shortage: Shortage, all: Vec<Candidates>) -> Action {
        let Shortage { need, memory, disk, survey } = shortage;
        let listed: u64 = all.iter().flat_map(|of| &of.keys).map(|key| key.bytes).sum();
        let is_behind = listed < need && all.iter().any(|of| of.is_cut);
        let pause = match (is_behind, memory.is_near() || disk.is_near()) {
            (true, _) => INTERVAL_BEHIND,
            (false, true) => INTERVAL_NEAR,
            (false, false) => INTERVAL,
        };
        self.step = Step::Pausing { until: now + pause, is_behind };
        let Choice { last_keys: chosen, state, freed_max } =
            self.evictor.choose(self.began, &survey, need, all);
        let room_max = memory.free.min(disk.free).saturating_add(freed_max);
        let common = Orders {
            state,
            is_short: memory.is_short() || disk.is_short(),
            put_max: memory.put_max.min(disk.put_max).min(room_max / self.layout.workers as u64),
            evictable: self.evictor.evictable(self.began, &survey, state),
            last_keys: Vec::new(),
            reclaim: disk.is_short().then_some(survey.wanted > 0),
        };
        let mut orders = vec![common; self.layout.workers];
        let shortage = (!chosen.is_empty()).then_some(shortage);
        for (group, last) in chosen {
            let worker = self.layout.worker_of(group.shard().unwrap_or_default());
            orders[worker].last_keys.push((group, last));
        }
        Action::Order(orders, shortage)
    }
}

#[cfg(test)]
mod tests {
    use ringfort_types::ShardId;

    use super::*;
    use crate::eviction::Candidate;
    use crate::worker::admission::MemoryShare;

    const NOW: Monotonic = Monotonic(1);

    /// Runs a pass over two workers until both have answered the survey.
    fn surveyed() -> Passes {
        let mut passes = Passes::new(NOW, Layout { shards: 4, workers: 2 });
        assert!(matches!(passes.poll(NOW), Some(Action::Survey(NOW))));
        let survey = EvictionSurvey::default();
        assert!(passes.handle_survey(survey, Holdings::default()).is_none());
        assert!(passes.poll(NOW + INTERVAL).is_none(), "one pass at a time");
        let action = passes.handle_survey(survey, Holdings::default());
        assert!(matches!(action, Some(Action::Measure)));
        passes
    }

    fn disk(free: u64) -> Option<Measurement> {
        let space = Space { free, total: 1 << 30, segment: 100, for_flushes: 0, workers: 2 };
        Some(Measurement { space, memory: MemoryShare::default(), stored: 0 })
    }

    fn orders(action: Option<Action>) -> Vec<Orders> {
        let Some(Action::Order(orders, _)) = action else { panic!("{action:?}") };
        orders
    }

    fn assert_pause(passes: &mut Passes, pause: Duration) {
        assert!(passes.poll(NOW + (pause - Duration::from_nanos(1))).is_none());
        assert!(passes.poll(NOW + pause).is_some());
    }

    #[test]
    fn a_pass_without_need_searches_nothing() {
        for (measurement, state, pause) in [
            (None, EvictionState::Off, INTERVAL),
            (disk(10_000), EvictionState::On, INTERVAL),
            (disk(550), EvictionState::On, INTERVAL_NEAR),
        ] {
            let mut passes = surveyed();
            assert_eq!(orders(passes.handle_measurement(NOW, measurement))[1].state, state);
            assert_eq!(passes.due(), None);
            assert_pause(&mut passes, pause);
        }
    }

    /// A client writes a small key with a time to live again and again, on a node that is full of permanent keys.
    #[test]
    fn puts_wait_only_for_as_much_room_as_the_last_keys_can_free() {
        let mut passes = Passes::new(NOW, Layout { shards: 4, workers: 2 });
        let mut put_max = |pass: u32, bytes, is_cut| {
            let now = NOW + INTERVAL_NEAR * pass;
            let survey = EvictionSurvey { data: 1_000 + bytes, ..EvictionSurvey::default() };
            passes.poll(now);
            for survey in [survey, EvictionSurvey::default()] {
                passes.handle_survey(survey, Holdings::default());
            }
            passes.handle_measurement(now, disk(404));
            let place = EvictionPlace::parse(&[2, 0, 0, 0, 0, 0, 0, 0, 1]).unwrap();
            let keys = vec![Candidate { ms_left: 1, bytes, group: GroupId(1), place }];
            passes.handle_candidates(now, Candidates { keys, is_cut, has_locked: false });
            orders(passes.handle_candidates(now, Candidates::default()))[0].put_max
        };
        assert_eq!(put_max(0, 60, true), 50, "further keys can be evicted");
        for pass in 1..20 {
            assert_eq!(put_max(pass, 10, false), 32, "the space of the first key may still show");
        }
        for pass in 20..60 {
            assert_eq!(put_max(pass, 10, false), 7, "two workers share 4 free and 10 freed bytes");
        }
    }

    #[test]
    fn keys_go_to_their_worker_and_a_pass_that_is_behind_is_soon_repeated() {
        let mut passes = surveyed();
        let action = passes.handle_measurement(NOW, disk(0));
        assert!(matches!(action, Some(Action::Search { at: NOW, need: 100 })), "{action:?}");
        let (group, place) = (GroupId::of_shard(ShardId(3)), [2, 0, 0, 0, 0, 0, 0, 0, 1]);
        let place = EvictionPlace::parse(&place).unwrap();
        let keys = vec![Candidate { ms_left: 1, bytes: 10, group, place: place.clone() }];
        assert!(
            passes
                .handle_candidates(NOW, Candidates { keys, is_cut: true, has_locked: false })
                .is_none()
        );
        let orders = orders(passes.handle_candidates(NOW, Candidates::default()));
        assert_eq!([&orders[0].last_keys[..], &orders[1].last_keys], [&[][..], &[(group, place)]]);
        assert!(orders.iter().all(|of| of.is_short && of.reclaim == Some(false)));
        assert_eq!(passes.due(), Some(NOW + INTERVAL_BEHIND));
    }
}
