use ringfort_node::NodeGuard;

use crate::cluster::mutants::{Mutant, try_mutant};
use crate::cluster::report::Count;
use crate::cluster::{RunOptions, run};

const FIRST_SEED: u64 = 8_000_000;
const SECONDS: u64 = 10;

#[test]
fn redis_commands_keep_their_promises_under_faults() {
    let (mut tasks, mut retries) = (0, 0);
    for seed in FIRST_SEED..FIRST_SEED + 2 {
        let outcome = run(RunOptions {
            seed,
            seconds: SECONDS,
            mutant: None,
            on_disk: seed % 2 == 1,
            outages: false,
            counters: false,
            sites: false,
            redis: true,
            trace: false,
        });
        assert_eq!(outcome.violation, None, "seed {seed}");
        tasks += outcome.totals.of(Count::RedisTasks);
        retries += outcome.totals.of(Count::RedisRetries);
    }
    assert!(tasks > 100 && retries > 0, "{tasks} tasks, {retries} retries");
}

#[test]
fn rounds_need_their_guards() {
    for guard in [NodeGuard::RoundsWaitForWrites, NodeGuard::WatchSeesRemovals] {
        let caught = try_mutant(Mutant::WithoutNode(guard), FIRST_SEED, 20, SECONDS).caught;
        let is_named = caught.as_ref().is_some_and(|(_, broken)| broken.name.starts_with("redis_"));
        assert!(is_named, "{guard:?}: {caught:?}");
    }
}
