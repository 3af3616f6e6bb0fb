//! `cargo xtask background`: measures how much a backup, a move and a range delete delay the puts of other clients.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use ringfort_testkit::{Cluster, Random, ServerOptions};

use crate::launcher::{Launcher, NODES, running};
use crate::load::{Load, Target, Until, WARMUP, median};
use crate::moves::await_join;
use crate::options::{Executable, existing_file, up_to};

const KEYS: u64 = 10_000;
const QUIET_SECONDS: u64 = 5;
/// One backup is too short for a p99.
const BACKUPS: usize = 2;
const WORKS: [&str; 4] = ["nothing", "backups", "range delete", "move"];

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    executable: Executable,
    /// A second executable, which takes turns with the first
    #[arg(long, value_name = "PATH", value_parser = existing_file)]
    beside: Option<PathBuf>,
    /// The storage engine
    #[arg(long, default_value = "lsm")]
    engine: String,
    /// The number of records that are backed up and moved. Half of them are deleted
    #[arg(long, default_value_t = 400_000, value_parser = up_to(100_000_000))]
    records: u64,
    /// The puts per second of the other clients
    #[arg(long, default_value_t = 1_000, value_parser = up_to(1_000_000))]
    rate: u64,
    /// The number of rounds, each with a new cluster
    #[arg(long, default_value_t = 3, value_parser = up_to(100))]
    rounds: u64,
}

/// The p99 of puts during one kind of work, and how long that work took.
#[derive(Clone, Copy)]
struct Measured {
    p99_ms: f64,
    seconds: f64,
}

pub(crate) fn run(root: &Path, options: &Options) -> anyhow::Result<()> {
    let executables = [options.executable.resolve(root)?].into_iter().chain(options.beside.clone());
    let mut sides = Vec::new();
    for executable in executables {
        let launcher = Launcher::new(root, executable)?;
        fs::write(launcher.directory.file("records.csv"), records(options.records)?)?;
        sides.push((launcher, Vec::new()));
    }
    for _ in 0..options.rounds {
        for (launcher, rounds) in &mut sides {
            rounds.push(measure(launcher, options)?);
        }
    }
    for (launcher, rounds) in sides {
        println!(
            "{}\n  {:<14}{:>10}{:>14}{:>12}",
            launcher.executable.display(),
            "beside",
            "p99, ms",
            "of nothing",
            "seconds"
        );
        for (at, work) in WORKS.into_iter().enumerate() {
            println!(
                "  {work:<14}{:>10.1}{:>14.1}{:>12.1}",
                median(&rounds, |round| Some(round[at].p99_ms)),
                median(&rounds, |round| Some(round[at].p99_ms / round[0].p99_ms)),
                median(&rounds, |round| Some(round[at].seconds)),
            );
        }
    }
    Ok(())
}

/// A CSV file with two folders of keys. Each value has 256 random hexadecimal digits.
fn records(count: u64) -> anyhow::Result<String> {
    let (mut text, mut random) = (String::from("key,value\n"), Random::new(1));
    for number in 0..count {
        write!(text, "{}/{number:09},", number % 2)?;
        (0..16).try_for_each(|_| write!(text, "{:016x}", random.next()))?;
        text.push('\n');
    }
    Ok(text)
}

/// Measures each of [`WORKS`] on a new cluster.
fn measure(launcher: &Launcher, options: &Options) -> anyhow::Result<[Measured; 4]> {
    let with_engine = |node: ServerOptions| node.set("storage.engine", &options.engine);
    let mut cluster = launcher.cluster_with(NODES, with_engine)?;
    cluster.await_feature_level()?;
    launcher.time_command(cluster.node(0), &["kv", "import", "records.csv"])?;
    let target = Target::of(running(&cluster))?;
    let puts = Load {
        workload: "put",
        connections: 128,
        rate: Some(options.rate as f64),
        ..Load::of_all(KEYS)
    };
    Load::of_all(KEYS).run(&launcher.executable, &target)?;
    let mut during = |work: &dyn Fn(&mut Cluster) -> anyhow::Result<()>| {
        let load = Load { until: Until::Stopped, ..puts }.start(&launcher.executable, &target)?;
        std::thread::sleep(WARMUP);
        let began = std::time::Instant::now();
        work(&mut cluster)?;
        let (seconds, result) = (began.elapsed().as_secs_f64(), load.stop()?);
        anyhow::ensure!(result.errors == 0, "{} puts have failed", result.errors);
        eprintln!("p99 {:.1} ms for {seconds:.1} s", result.p99_us / 1e3);
        Ok(Measured { p99_ms: result.p99_us / 1e3, seconds })
    };
    let wait = |_: &mut Cluster| {
        std::thread::sleep(std::time::Duration::from_secs(QUIET_SECONDS));
        Ok(())
    };
    // The flushes and compactions of the import end during the first wait.
    during(&wait)?;
    let quiet = during(&wait)?;
    let backups = during(&|cluster| {
        (0..BACKUPS).try_for_each(|_| {
            launcher.time_command(cluster.node(0), &["backup", "create", "backups/"]).map(drop)
        })
    })?;
    fs::remove_dir_all(launcher.directory.file("backups"))?;
    let delete = during(&|cluster| {
        launcher.time_command(cluster.node(0), &["kv", "del", "--prefix", "0/", "--yes"]).map(drop)
    })?;
    let moved = during(&|cluster| {
        let node = cluster.add(|node| with_engine(launcher.configure(node)))?;
        cluster.start_node(node)?;
        await_join(cluster, node)
    })?;
    Ok([quiet, backups, delete, moved])
}
