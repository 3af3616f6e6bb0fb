//! A worker's cuts against scripted leaders.

use ringfort_request::{Followed, Principal, ShardAnswer, Trace};

use super::*;

struct Bench {
    cuts: Cuts<()>,
    now: Monotonic,
    answer: Option<RequestResult>,
}

impl Bench {
    /// A cut of two shards has begun, 100 ms away from the other sites.
    fn new(scope: Scope) -> Self {
        let (timing, now) = (Timing { distance: Duration::from_millis(100) }, Monotonic(0));
        let guards = NodeGuards::default();
        let mut cuts =
            Cuts { shards: 2, guards, timing, worker: 0, begun: 0, open: BTreeMap::new() };
        let (principal, trace) = (Principal::default(), Trace::default());
        let deadline = now + Duration::from_secs(5);
        let context = Context { arrived: now, deadline, principal, trace };
        cuts.begin(now, &context, scope, || ()).unwrap();
        Self { cuts, now, answer: None }
    }

    /// Answers the next round after `ms`, with each leader's wait and this index. Returns the hold that the round asked for.
    fn round(&mut self, ms: u64, waits_us: [u64; 2], index: u64) -> Option<u64> {
        self.now = self.cuts.due().unwrap_or(self.now);
        let requests = Vec::from_iter(std::iter::from_fn(|| self.cuts.poll_request(self.now)));
        assert_eq!(requests.len(), 2);
        let Followed::Cut(CutRead { hold_us, .. }) = requests[0].2.what else { unreachable!() };
        self.now = self.now + Duration::from_millis(ms);
        for ((sent, ..), wait_us) in requests.into_iter().zip(waits_us.map(Some)) {
            let state = ShardAnswer::State(ShardState { index, wait_us, ..ShardState::default() });
            let answer = self.cuts.handle_result(self.now, sent, Ok(Response::Shard(state.into())));
            self.answer = answer.map(|((), answer)| answer);
        }
        hold_us
    }

    /// Answers all rounds, in which the second shard has no leader for so many milliseconds.
    fn finish_without_leader_for(mut self, ms: u64) -> Result<Cut, Refusal> {
        loop {
            self.now = self.cuts.due().unwrap_or(self.now);
            let (sent, ..) = self.cuts.poll_request(self.now).unwrap();
            let result = match sent.shard == ShardId(1) && self.now.0 < ms * 1_000_000 {
                true => Err(Refusal::of(Cause::NoLeader)),
                false => Ok(Response::Shard(ShardAnswer::State(ShardState::default()).into())),
            };
            if let Some(((), answer)) = self.cuts.handle_result(self.now, sent, result) {
                return answer.and_then(Response::into_cut);
            }
        }
    }
}

#[test]
fn a_slow_probe_is_repeated_before_anything_is_held() {
    let mut bench = Bench::new(Scope::AllShards);
    assert_eq!(bench.round(310, [0; 2], 1), None);
    assert_eq!(bench.round(80, [0; 2], 1), None);
    assert_eq!(bench.round(80, [0; 2], 1), Some(165_000));
    assert_eq!(bench.round(80, [0; 2], 1), Some(0));
    assert!(bench.answer.unwrap().is_ok());
}

#[test]
fn a_hold_that_a_leader_has_ended_early_gives_no_cut() {
    let mut bench = Bench::new(Scope::AllShards);
    bench.round(110, [0; 2], 1);
    assert_eq!(bench.round(110, [0; 2], 1), Some(225_000));
    assert_eq!(bench.round(110, [0; 2], 2), Some(0));
    assert!(bench.answer.is_none() && bench.cuts.due().is_some());
}

#[test]
fn a_cut_waits_for_earlier_holds_once() {
    let (mut bench, waits) = (Bench::new(Scope::AllShards), [0, 900_000]);
    bench.round(100, waits, 1);
    assert_eq!(bench.cuts.due(), Some(Monotonic(0) + Duration::from_secs(1)));
    assert_eq!(bench.round(100, waits, 1), None);
    assert_eq!(bench.round(100, waits, 1), Some(205_000));
}

#[test]
fn a_cut_whose_turn_comes_after_its_deadline_holds_nothing() {
    let mut bench = Bench::new(Scope::AllShards);
    bench.round(100, [0, 4_800_000], 1);
    assert_eq!(bench.answer.unwrap().unwrap_err().code, Code::Timeout);
    assert!(!bench.cuts.has_requests());
}

#[test]
fn a_cut_that_has_no_time_for_another_attempt_says_why_its_hold_has_failed() {
    let mut bench = Bench::new(Scope::AllShards);
    for index in [1, 1, 2] {
        bench.round(100, [0; 2], index);
    }
    bench.round(100, [0, 4_000_000], 2);
    let detail = bench.answer.unwrap().unwrap_err().detail;
    assert!(detail.contains("the hold of shard 0 has ended"), "{detail}");
}

#[test]
fn a_shard_is_missing_only_if_it_stays_without_a_leader() {
    let cut = |scope, ms| Bench::new(scope).finish_without_leader_for(ms);
    assert!(cut(Scope::Partial, 1_500).unwrap().missing.is_empty());
    assert_eq!(cut(Scope::Partial, 60_000).unwrap().missing, [1]);
    assert!(cut(Scope::AllShards, 60_000).unwrap_err().has_cause(&Cause::NoLeader));
}

#[test]
fn a_cut_reports_the_delay_of_the_hold_that_succeeded() {
    let mut bench = Bench::new(Scope::AllShards);
    bench.round(100, [0, 900_000], 1);
    // The first attempt fails, because the index has changed at the release.
    for index in [1, 1, 2, 2] {
        bench.round(100, [0; 2], index);
    }
    let held = bench.now.since(Monotonic(0));
    bench.round(100, [0; 2], 2);
    bench.round(100, [0; 2], 2);
    let cut = bench.answer.unwrap().and_then(Response::into_cut).unwrap();
    assert_eq!((cut.attempts, u128::from(cut.delay_ms)), (2, held.as_millis()));
}
