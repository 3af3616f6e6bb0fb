//! A mirror of a cluster whose own sites are far apart.

use std::rc::Rc;

use ringfort_sim_random::Random;

use super::{Sites, World};
use crate::cluster::formed::Formed;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::script::usual_cluster;

#[test]
fn clusters_with_100_ms_between_their_sites_follow_each_other_and_switch_over() {
    // The switchover may be refused while the link is cut.
    let has_switched_over = (1..33).any(|seed| {
        let runs = [seed, seed + 100].map(|seed| {
            let mut run = usual_cluster(seed, 3, 3, Formed::in_sites);
            (run.mix.site_delays, run.mix.retry_bytes_max) = ([50 * MILLI; 3], 16 << 20);
            run.clients.script_only = true;
            run
        });
        let world = Rc::new(World::new(Random::new(seed), runs, None));
        world.switches_next.set(true);
        let counts = Sites { world }.run(60 * SECOND);
        let counts = counts.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        assert!(counts.0["transactions acknowledged"] > 20, "seed {seed}:\n{counts}");
        counts.0.contains_key("switchovers completed")
    });
    assert!(has_switched_over);
}
