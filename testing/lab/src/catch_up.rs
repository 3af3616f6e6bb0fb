//! `cargo xtask catch-up`: measures how a follower catches up under load after it has missed many writes.
//!
//! The follower has caught up when its lag in each shard, according to the leader and to itself, is at most that of normal
//! operation. All loads start with a warm-up, because 256 clients that connect at the same time delay each other.
//!
//! Catching up takes only a second or two, so a single pause of the machine can determine the p99. Therefore the result contains
//! the pauses.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use ringfort_testkit::{Cluster, node_id, wait_until_every};
use serde_json::{Value, json};

use crate::launcher::{Launcher, NODES, running, stop_nodes};
use crate::load::{Load, LoadResult, Target, Until, WARMUP, median};
use crate::options::{Executable, Output, up_to};
use crate::still::{Monitor, Standstills};
use crate::verdict::{self, Limit, Verdict};

const KEYS: u64 = 100_000;
/// The number of clients. Each sends one put at a time.
const CLIENTS: u64 = 256;
/// The node that is stopped.
const FOLLOWER: usize = 2;
/// The ratio of the load to the maximum rate.
const SHARE: f64 = 0.3;
/// The maximum ratio of the p99 during the catch-up to that before.
const RATIO_MAX: f64 = 2.0;
/// The maximum lag of a shard, in entries, at which the follower has caught up.
const LAG_MAX: u64 = 64;
/// The time between the end of the warm-up and the start of the follower.
const BEFOREHAND: Duration = Duration::from_millis(100);
/// The interval at which the lag is read from all nodes. Reading it is expensive: twenty times a second, it took a fifth of a core.
const ASKED_EVERY: Duration = Duration::from_millis(250);
/// The maximum time until the follower has caught up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// The phases of the measurement.
const PHASES: [&str; 3] = ["before", "two nodes", "during"];

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// How often the follower is stopped and started
    #[arg(long, default_value_t = 5, value_parser = up_to(100))]
    rounds: u64,
    /// The duration of each measured load
    #[arg(long, default_value_t = 4, value_parser = up_to(600))]
    seconds: u64,
    /// The number of writes that the follower misses
    #[arg(long, default_value_t = 1_000_000, value_parser = up_to(100_000_000))]
    missed_writes: u64,
    /// The format of the result
    #[arg(short, long, default_value = "table")]
    output: Output,
}

/// The results of a phase, with the pauses of the machine.
#[derive(Clone, Debug)]
struct Phase {
    load: LoadResult,
    still: Standstills,
}

/// The results of one restart of the follower.
#[derive(Clone, Debug)]
struct Return {
    /// The time from the start of the follower until it had caught up.
    seconds: f64,
    /// The results of [`PHASES`].
    phases: [Phase; PHASES.len()],
}

impl Return {
    /// The ratio of the p99 during the catch-up to that before.
    fn ratio(&self) -> f64 {
        let [before, _, during] = &self.phases;
        during.load.p99_us / before.load.p99_us
    }
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let mut cluster = launcher.cluster()?;
    let (generator, all) = (&launcher.executable, Target::of(running(&cluster))?);
    Load::of_all(KEYS).run(generator, &all)?;
    let peak = puts(Until::Seconds(options.seconds), None).run(generator, &all)?.per_second;
    let rate = SHARE * peak;
    eprintln!("  maximum rate {peak:.0}/s, measuring at {rate:.0}/s");
    let mut returns = Vec::new();
    for round in 1..=options.rounds {
        let measured = come_back(options, generator, &mut cluster, rate)?;
        eprintln!(
            "  {round} of {}: caught up after {:.1} s, p99 {:.2} times that before",
            options.rounds,
            measured.seconds,
            measured.ratio()
        );
        returns.push(measured);
    }
    print(options, rate, &returns);
    Ok(())
}

fn puts(until: Until, rate: Option<f64>) -> Load<'static> {
    Load { workload: "put", connections: CLIENTS, until, rate, ..Load::of_all(KEYS) }
}

/// Stops the follower, writes without it, and starts it again.
fn come_back(
    options: &Options,
    generator: &Path,
    cluster: &mut Cluster,
    rate: f64,
) -> anyhow::Result<Return> {
    let open = puts(Until::Seconds(options.seconds), Some(rate));
    let usual = |cluster: &Cluster| -> anyhow::Result<Phase> {
        let monitor = Monitor::start();
        let load = open.run(generator, &Target::of(running(cluster))?)?;
        Ok(Phase { load, still: monitor.stop()? })
    };
    let before = usual(cluster)?;

    stop_nodes(cluster, &[FOLLOWER])?;
    cluster.live().into_iter().try_for_each(|node| cluster.await_ready(node))?;
    let missed = Until::Operations(options.missed_writes);
    puts(missed, None).run(generator, &Target::of(running(cluster))?)?;
    // The load with two nodes shows the effect of the missing node alone.
    let two = usual(cluster)?;

    let load = puts(Until::Stopped, Some(rate));
    let load = load.start(generator, &Target::of(running(cluster))?)?;
    thread::sleep(WARMUP + BEFOREHAND);
    let (monitor, began) = (Monitor::start(), Instant::now());
    cluster.spawn(FOLLOWER)?;
    let caught_up =
        wait_until_every(ASKED_EVERY, "the follower to catch up", CATCH_UP_TIMEOUT, || {
            cluster.node_mut(FOLLOWER).require_running()?;
            // The lag is unknown while the follower is starting or a shard has no leader.
            Ok(lag(cluster).is_ok_and(|lag| lag.is_some_and(|lag| lag <= LAG_MAX)).then_some(()))
        });
    let seconds = began.elapsed().as_secs_f64();
    let still = monitor.stop()?;
    let during = Phase { load: load.stop()?, still };
    caught_up?;
    Ok(Return { seconds, phases: [before, two, during] })
}

/// The maximum lag of the follower over all shards, in entries, or `None` if it is unknown.
fn lag(cluster: &Cluster) -> anyhow::Result<Option<u64>> {
    let name = node_id(FOLLOWER);
    let mut furthest = 0;
    let mut seen_by = Vec::new();
    for position in 0..NODES {
        let view = cluster.document(position, "/v1/cluster/shards")?;
        let shards = view.get("shards").and_then(Value::as_array).cloned().unwrap_or_default();
        seen_by.resize(seen_by.len().max(shards.len()), false);
        for (shard, seen) in shards.iter().zip(&mut seen_by) {
            let replicas = shard.get("replicas").and_then(Value::as_array);
            let its = |replica: &&Value| replica.get("node") == Some(&Value::from(name.as_str()));
            let replica = replicas.and_then(|replicas| replicas.iter().find(its));
            let number = |key| replica.and_then(|it| it.get(key)).and_then(Value::as_u64);
            let leads = shard.get("leader") == Some(&Value::from(node_id(position)));
            if leads {
                // The leader knows which entries are durable on the follower.
                let Some(behind) = number("commit_lag") else { return Ok(None) };
                furthest = furthest.max(behind);
                *seen = true;
            }
            if position == FOLLOWER {
                let Some(behind) = number("apply_lag") else { return Ok(None) };
                furthest = furthest.max(behind);
            }
        }
    }
    Ok((!seen_by.is_empty() && seen_by.into_iter().all(|seen| seen)).then_some(furthest))
}

fn print(options: &Options, rate: f64, returns: &[Return]) {
    let what = "p99 of puts during the catch-up / before";
    let ratio = median(returns, |each| Some(each.ratio()));
    let verdicts = [Verdict::new(what, ratio, "x", Limit::AtMost(RATIO_MAX))];
    let mut table = format!(
        "a follower misses {} writes, open loop at {rate:.0}/s, medians of {} rounds\n  caught up {:.1} s after its start\n",
        options.missed_writes,
        returns.len(),
        median(returns, |each| Some(each.seconds))
    );
    let mut phases = Vec::new();
    for (number, name) in PHASES.into_iter().enumerate() {
        let all: Vec<&Phase> = returns.iter().map(|each| &each.phases[number]).collect();
        let of = |figure: fn(&Phase) -> f64| median(&all, |phase| Some(figure(phase)));
        table += &format!(
            "  {name:<10} {:>8.0}/s  p50 {:>8.0} µs  p99 {:>8.0} µs  {} errors; the machine was paused {:.0}% of the time, for up to {:.0} ms\n",
            of(|phase| phase.load.per_second),
            of(|phase| phase.load.p50_us),
            of(|phase| phase.load.p99_us),
            all.iter().map(|phase| phase.load.errors).sum::<u64>(),
            100.0 * of(|phase| phase.still.share),
            1e3 * of(|phase| phase.still.longest.as_secs_f64()),
        );
        let each = |figure: fn(&Phase) -> f64| -> Vec<f64> {
            all.iter().map(|phase| figure(phase)).collect()
        };
        phases.push(json!({
            "phase": name,
            "operations_per_second": each(|phase| phase.load.per_second),
            "p50_us": each(|phase| phase.load.p50_us),
            "p99_us": each(|phase| phase.load.p99_us),
            "errors": all.iter().map(|phase| phase.load.errors).collect::<Vec<_>>(),
            "machine_still_share": each(|phase| phase.still.share),
            "machine_still_longest_ms": each(|phase| 1e3 * phase.still.longest.as_secs_f64()),
        }));
    }
    let ratios: Vec<f64> = returns.iter().map(Return::ratio).collect();
    let listed: Vec<String> = ratios.iter().map(|ratio| format!("{ratio:.2}")).collect();
    table +=
        &format!("  p99 during the catch-up / before, for each round: {}\n", listed.join(", "));
    table += &verdict::lines(&verdicts);
    let json = json!({
        "missed_writes": options.missed_writes,
        "due_per_second": rate,
        "seconds_until_caught_up": returns.iter().map(|each| each.seconds).collect::<Vec<_>>(),
        "p99_over_before": ratios,
        "phases": phases,
        "targets": verdict::json(&verdicts),
    });
    options.output.print(&table, &json);
}
