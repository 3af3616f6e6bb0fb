//! `cargo xtask large-cluster`: runs many real nodes in three zones through a join, the loss of a zone and a rolling restart, while a
//! client writes. All nodes share this machine, so the results show how costs grow, and not how fast such a cluster is.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use ringfort_testkit::{Cluster, ServerOptions, wait_until_every};

use crate::launcher::{Launcher, running, stop_nodes};
use crate::load::{Load, Target, Until};
use crate::moves::await_join;
use crate::options::{Executable, up_to};
use crate::programs::raise_file_limit;
use crate::usage::{cpu_time, resident_mib};

const ZONES: usize = 3;
const KEYS: u64 = 50_000;
const PUTS_PER_SECOND: f64 = 200.0;
/// Groups quiesce within this time, and idle nodes are then measured for as long.
const IDLE: Duration = Duration::from_secs(6);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// The number of nodes after the join
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u8).range(4..=64))]
    nodes: u8,
    /// The number of shards
    #[arg(long, default_value_t = 1_024, value_parser = up_to(4_096))]
    shards: u64,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    raise_file_limit()?;
    let launcher = Launcher::new(root, options.executable.resolve(root)?)?;
    let founders = usize::from(options.nodes) - 1;
    let configure = |node: usize, server: ServerOptions| {
        // Small segments keep the logs of all nodes within a few GiB.
        launcher
            .configure(server)
            .set("storage.segment_bytes", "16MiB")
            .set("limits.max_request_bytes", "4MiB")
            .set("limits.max_value_bytes", "1MiB")
            .set("node.zone", &format!("zone-{}", node % ZONES))
            .set("cluster.shards", &options.shards.to_string())
    };
    let began = Instant::now();
    let mut cluster = Cluster::start(founders, ZONES, configure)?;
    println!(
        "{founders} nodes with {} shards are ready after {:.1?}",
        options.shards,
        began.elapsed()
    );
    Load::of_all(KEYS).run(&launcher.executable, &Target::of(running(&cluster))?)?;
    report_idle(&cluster)?;
    under_load(&launcher, &mut cluster, "join", |cluster| {
        let node = cluster.add(|server| configure(founders, server))?;
        cluster.start_node(node)?;
        await_join(cluster, node)
    })?;
    let lost: Vec<_> = cluster.live().into_iter().filter(|node| node % ZONES == 1).collect();
    under_load(&launcher, &mut cluster, "loss of a zone", |cluster| {
        lost.iter().try_for_each(|node| cluster.kill(*node))?;
        cluster.await_agreement().map(drop)
    })?;
    under_load(&launcher, &mut cluster, "return of the zone", |cluster| {
        cluster.start_all()?;
        lost.iter().try_for_each(|node| await_caught_up(cluster, *node))
    })?;
    under_load(&launcher, &mut cluster, "rolling restart", |cluster| {
        cluster.live().into_iter().try_for_each(|node| {
            stop_nodes(cluster, &[node])?;
            cluster.start_node(node)?;
            await_caught_up(cluster, node)
        })
    })?;
    // The load generator fails if a key is absent, or has the value of another key.
    let gets = Load { workload: "get", until: Until::Operations(4 * KEYS), ..Load::of_all(KEYS) };
    gets.run(&launcher.executable, &Target::of(running(&cluster))?)?;
    report_idle(&cluster)
}

/// Runs a step while the Rust client writes, and prints what the step has cost.
fn under_load(
    launcher: &Launcher,
    cluster: &mut Cluster,
    name: &str,
    step: impl FnOnce(&mut Cluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut target = Target::of(running(cluster))?;
    (target.pids, target.arguments) = (Vec::new(), vec!["--protocol=client".to_owned()]);
    let puts = Load {
        workload: "put",
        connections: 256,
        until: Until::Stopped,
        rate: Some(PUTS_PER_SECOND),
        ..Load::of_all(KEYS)
    };
    let load = puts.start(&launcher.executable, &target)?;
    std::thread::sleep(2 * crate::load::WARMUP);
    let began = Instant::now();
    step(cluster)?;
    let (time, result) = (began.elapsed(), load.stop()?);
    println!(
        "{name}: {time:.1?}; puts have a p50 of {:.1} ms and a p99 of {:.0} ms",
        result.p50_us / 1e3,
        result.p99_us / 1e3
    );
    ensure!(result.errors == 0, "{} puts have failed", result.errors);
    Ok(())
}

fn await_caught_up(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let mut client = cluster.node(node).client();
    wait_until_every(LOOK_EVERY, "a node to catch up", TIMEOUT, || {
        Ok(client.is_ok("/readyz?caught_up=true").then_some(()))
    })
}

fn report_idle(cluster: &Cluster) -> anyhow::Result<()> {
    let cpu = || running(cluster).map(cpu_time).sum::<anyhow::Result<Duration>>();
    std::thread::sleep(IDLE);
    let before = cpu()?;
    std::thread::sleep(IDLE);
    let nodes = cluster.live().len() as f64;
    let share = (cpu()? - before).div_duration_f64(IDLE) / nodes;
    let mib = running(cluster).map(resident_mib).sum::<anyhow::Result<f64>>()? / nodes;
    println!("an idle node uses {:.1}% of a core and {mib:.0} MiB", 100.0 * share);
    Ok(())
}
