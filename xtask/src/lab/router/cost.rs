//! Latency and CPU time of puts at 30% of the sustainable rate.
//!
//! Each round measures every path, and begins with another one than the round before. Differences and ratios are taken within the rounds.
//! There are two direct paths: a simple client uses any node, which forwards most puts, and the library finds the leader like a router.

use super::setup::{NORMAL_SHARE, Setup, puts};
use crate::lab::cluster::verdict::{Limit, Verdict};
use crate::lab::load::{LoadResult, Until, median};

const PATHS: [&str; 4] = ["any node", "leader", "router", "haproxy"];
const ANY_NODE: usize = 0;
const LEADER: usize = 1;
const ROUTER: usize = 2;
const HAPROXY: usize = 3;

type Round = [LoadResult; PATHS.len()];

/// Measures, and prints a table.
pub(super) fn measure(
    setup: &Setup,
    peak: f64,
    rounds: u64,
    seconds: u64,
) -> anyhow::Result<Vec<Verdict>> {
    let (nodes, haproxy) = (setup.cluster.target(), setup.start_haproxy()?);
    let targets = [&nodes, &nodes, &setup.router.target, &haproxy.target];
    let load = puts(Until::Seconds(seconds), Some(NORMAL_SHARE * peak));
    let mut results = vec![Round::default(); usize::try_from(rounds)?];
    for (number, round) in results.iter_mut().enumerate() {
        for path in (0..PATHS.len()).map(|step| (number + step) % PATHS.len()) {
            let mut command = load.command(&setup.executable, targets[path]);
            round[path] =
                load.run_as(command.args((path == LEADER).then_some("--route")), targets[path])?;
            eprintln!(
                "round {} of {rounds}, {}: p50 {:.0} µs",
                number + 1,
                PATHS[path],
                round[path].p50_us
            );
        }
    }
    print_table(&results);
    let added = |direct: usize| {
        let what = format!("median put, router minus {}", PATHS[direct]);
        let added = median(&results, |round| Some(round[ROUTER].p50_us - round[direct].p50_us));
        Verdict::new(what, added, "µs", Limit::AtMost(200.0))
    };
    let cpu = median(&results, |round| Some(round[ROUTER].cpu_us? / round[HAPROXY].cpu_us?));
    let cpu = Verdict::new("CPU per put, router to haproxy", cpu, "x", Limit::AtMost(2.0));
    Ok(vec![added(ANY_NODE), added(LEADER), cpu])
}

fn print_table(rounds: &[Round]) {
    println!("| path | puts/s | p50, µs | p99, µs | CPU, µs/put | CPU of |");
    println!("| --- | ---: | ---: | ---: | ---: | --- |");
    for (path, name) in PATHS.iter().enumerate() {
        println!(
            "| {name} | {:.0} | {:.0} | {:.0} | {:.1} | {} |",
            median(rounds, |round| Some(round[path].per_second)),
            median(rounds, |round| Some(round[path].p50_us)),
            median(rounds, |round| Some(round[path].p99_us)),
            median(rounds, |round| round[path].cpu_us),
            if path < ROUTER { "three nodes" } else { name },
        );
    }
    println!();
}
