//! `cargo xtask failover`: measures how long writes fail after `kill -9` of the node that leads the most shards, compared with
//! etcd.
//!
//! Three members of each system run in turn with default settings, under an open loop of writes. The result is the longest time
//! between two successful writes of a shard that lost its leader. All keys of etcd are in one group, so its result is the longest
//! time between any two successful writes. Then the member starts again. The next kill follows when all members serve.

mod lanes;
mod trio;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use ringfort_testkit::wait_until;
use serde_json::{Value, json};

use self::lanes::Lanes;
use self::trio::Trio;
use crate::launcher::Launcher;
use crate::load::System;
use crate::options::{Executable, Output, up_to};
use crate::programs::require;

const SYSTEMS: [System; 2] = [System::Ringfort, System::Etcd];
/// The maximum time until all lanes succeed again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long writes continue before and after each kill, so that a second interruption is visible.
const CALM_US: u64 = 2_000_000;

/// The gaps after one kill in milliseconds, one for each shard that lost its leader.
type Gaps = Vec<f64>;

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// How often a member of each system is killed
    #[arg(long, default_value_t = 20, value_parser = up_to(1_000))]
    kills: u64,
    /// The number of new clusters over which the kills are spread
    #[arg(long, default_value_t = 4, value_parser = up_to(1_000))]
    rounds: u64,
    /// The time between two writes to a shard
    #[arg(long, default_value_t = 10, value_parser = up_to(1_000))]
    interval_ms: u64,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let Options { kills, interval_ms, .. } = *options;
    let rounds = options.rounds.min(kills);
    require("etcd")?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let interval = Duration::from_millis(interval_ms);
    let mut measured: Vec<Vec<Gaps>> = vec![Vec::new(); SYSTEMS.len()];
    for round in 0..rounds {
        // The first rounds have one more kill each if the kills cannot be divided equally.
        let share = kills / rounds + u64::from(round < kills % rounds);
        for (system, gaps) in SYSTEMS.into_iter().zip(&mut measured) {
            measure(system, &launcher, interval, share, gaps)?;
        }
    }
    let results: Vec<_> = SYSTEMS.into_iter().zip(measured).map(Failovers::new).collect();
    options.output.print(&table(&results, interval_ms), &document(&results, interval_ms));
    Ok(())
}

fn measure(
    system: System,
    launcher: &Launcher,
    interval: Duration,
    kills: u64,
    gaps: &mut Vec<Gaps>,
) -> anyhow::Result<()> {
    let mut trio = Trio::start(system, launcher)?;
    let lanes = Lanes::start(&trio.writes()?, &trio.ports(), interval)?;
    for _ in 0..kills {
        await_calm(&lanes, lanes.now_us())?;
        let (member, lost) = trio.leader()?;
        lanes.take();
        await_success(&lanes, lanes.now_us())?;
        let killed_us = lanes.now_us();
        trio.kill(member)?;
        await_calm(&lanes, killed_us)?;
        let found = gaps_of(system, &lanes.take(), &lost, killed_us)?;
        let worst = found.iter().copied().fold(0.0, f64::max);
        eprintln!(
            "  {:<9} killed member {member}, leader of {} groups: gaps of {:.0} ms in the median, {worst:.0} at worst",
            system.name(),
            lost.len(),
            median(&found),
        );
        gaps.push(found);
        trio.start_all()?;
    }
    Ok(())
}

/// Waits until all lanes have succeeded after `since_us`, and again some time later.
fn await_calm(lanes: &Lanes, since_us: u64) -> anyhow::Result<()> {
    await_success(lanes, since_us)?;
    await_success(lanes, lanes.now_us().max(since_us) + CALM_US)
}

fn await_success(lanes: &Lanes, since_us: u64) -> anyhow::Result<()> {
    let succeeded = || Ok(lanes.all_succeeded_since(since_us).then_some(()));
    wait_until("a successful write in every lane", RECOVERY_TIMEOUT, succeeded)
}

/// The longest gap around a kill for each shard that lost its leader.
fn gaps_of(
    system: System,
    lanes: &[Vec<u64>],
    lost: &[usize],
    killed_us: u64,
) -> anyhow::Result<Gaps> {
    let groups: Vec<Vec<u64>> = match system {
        System::Etcd => {
            let mut all: Vec<_> = lanes.iter().flatten().copied().collect();
            all.sort_unstable();
            vec![all]
        }
        _ => lost.iter().map(|lane| lanes[*lane].clone()).collect(),
    };
    groups.iter().map(|successes| gap_ms(successes, killed_us)).collect()
}

/// The longest time between two consecutive successes, the later of which is after the kill, in milliseconds.
fn gap_ms(successes: &[u64], killed_us: u64) -> anyhow::Result<f64> {
    let pairs = successes.windows(2).filter(|pair| pair[1] >= killed_us);
    let longest = pairs.map(|pair| pair[1] - pair[0]).max();
    let longest = longest.context("no two writes succeeded around the kill")?;
    Ok(Duration::from_micros(longest).as_secs_f64() * 1e3)
}

fn median(values: &[f64]) -> f64 {
    crate::load::median(values, |value| Some(*value))
}

/// The results of one system.
struct Failovers {
    system: System,
    kills: Vec<Gaps>,
    all: Gaps,
}

impl Failovers {
    fn new((system, kills): (System, Vec<Gaps>)) -> Self {
        Self { system, all: kills.iter().flatten().copied().collect(), kills }
    }

    fn worst(&self) -> f64 {
        self.all.iter().copied().fold(0.0, f64::max)
    }
}

fn table(results: &[Failovers], interval_ms: u64) -> String {
    let mut out = format!(
        "kill -9 of the leader of the most; longest gap between successful writes of each group that lost its leader; each \
         group is written every {interval_ms} ms or more often\n\n{:<10}{:>8}{:>10}{:>14}{:>14}\n",
        "", "kills", "groups", "median, ms", "worst, ms"
    );
    for result in results {
        out += &format!(
            "{:<10}{:>8}{:>10}{:>14.0}{:>14.0}\n",
            result.system.name(),
            result.kills.len(),
            result.all.len(),
            median(&result.all),
            result.worst()
        );
    }
    if let [ours, peer] = results {
        let good = median(&ours.all) <= median(&peer.all);
        out += &format!("\nmedian at most etcd's: {}\n", if good { "pass" } else { "MISS" });
    }
    out
}

fn document(results: &[Failovers], interval_ms: u64) -> Value {
    let system = |result: &Failovers| {
        json!({
            "system": result.system.name(),
            "kills": result.kills.len(),
            "groups_that_lost_their_leader": result.all.len(),
            "median_ms": median(&result.all),
            "worst_ms": result.worst(),
            "gaps_ms_by_kill": result.kills,
        })
    };
    json!({
        "interval_ms": interval_ms,
        "systems": results.iter().map(system).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_that_around_the_kill_or_a_later_one() {
        let gap = |successes: &[u64], killed| gap_ms(successes, killed).unwrap();
        assert!((gap(&[0, 9_000, 10_000, 30_000, 31_000], 10_500) - 20.0).abs() < 1e-9);
        assert!((gap(&[0, 10_000, 11_000, 14_000], 10_500) - 3.0).abs() < 1e-9);
        assert!(gap_ms(&[0, 1_000], 5_000).is_err());
    }

    #[test]
    fn etcd_is_one_group() {
        let lanes = [vec![0, 20_000], vec![10_000, 50_000]];
        assert_eq!(gaps_of(System::Etcd, &lanes, &[0], 5_000).unwrap(), [30.0]);
        assert_eq!(gaps_of(System::Ringfort, &lanes, &[1], 5_000).unwrap(), [40.0]);
    }
}
