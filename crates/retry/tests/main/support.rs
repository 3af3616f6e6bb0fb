//! Shared functions of the tests.

use std::time::Duration;

use ringfort_placement::{DesiredNodes, Replica, Role, ShardPlacement};
use ringfort_types::random::Random;
use ringfort_types::{Monotonic, NodeId, NodeNumber, ReplicaId};

struct Seed(u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with RINGFORT_SEED={}", self.0);
        }
    }
}

/// Runs a test with `RINGFORT_SEED`, or `RINGFORT_SEEDS` seeds, `seeds` by default.
pub(crate) fn for_seeds(seeds: u64, mut test: impl FnMut(Random)) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let range = match number("RINGFORT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGFORT_SEEDS").unwrap_or(seeds),
    };
    for seed in range {
        let _says = Seed(seed);
        test(Random::new(seed));
    }
}

pub(crate) fn at(ms: u64) -> Monotonic {
    // The time does not start at 0, so that an uninitialized time is detected.
    Monotonic(0) + Duration::from_secs(1000) + Duration::from_millis(ms)
}

/// The initial replica of a node.
pub(crate) fn on(node: u16) -> ReplicaId {
    ReplicaId::new(1, NodeNumber(node))
}

/// Parses the replicas of a shard: `1 2 3!` are voters on nodes 1, 2 and 3, the last of which is damaged. `4+` is a learner.
pub(crate) fn shard(text: &str) -> ShardPlacement {
    let replica = |text: &str| {
        let node: u16 = text.trim_end_matches(['!', '+']).parse().unwrap();
        let role = if text.contains('+') { Role::Learner { replaces: None } } else { Role::Voter };
        let quarantined = text.contains('!');
        let name = NodeId::parse(&format!("n{node}")).unwrap();
        Replica { id: on(node), node: name, role, quarantined }
    };
    ShardPlacement::new(text.split_whitespace().map(replica).collect(), DesiredNodes::default())
}
