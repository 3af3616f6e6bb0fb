//! `cargo xtask compare-cluster`: compares three nodes with three etcd members on the same machine.
//!
//! The comparison has these parts:
//!
//! - `speed`: the rate and costs of puts and linearizable gets in closed loops.
//! - `equal-load`: the latency of puts in an open loop, at the same rate for both systems.
//! - `syncs`: the number of syncs with 64 shards and with one, at the same rate.
//! - `idle`: the CPU time and memory of idle nodes.
//! - `catch-up`: a follower that catches up under load.
//!
//! In each round, the clusters run one after the other, each with empty directories.

mod catch_up;
mod equal_load;
mod idle;
mod members;
mod speed;
mod syncs;
pub(super) mod verdict;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::bail;
use serde_json::{Map, Value};

use self::members::executables;
pub(super) use self::members::{Cluster, Contender, MEMBERS, get_json, member_name};
use super::load::{Load, Until};
use super::options::{Options, Output};
use super::process::LabDirectory;
use super::servers::{release_executable, target_directory};

/// The number of keys.
const KEYS: u64 = 100_000;
/// The number of clients of an open loop. Each sends one put at a time.
const OPEN_LOOP_CLIENTS: u64 = 256;
/// The default number of writes that the follower misses.
const MISSED_WRITES: u64 = 1_000_000;

/// The parameters of all parts.
struct Lab {
    /// The executable of Ringfort, which is also the load generator.
    executable: PathBuf,
    directory: LabDirectory,
    rounds: u64,
    seconds: u64,
    /// The number of writes that the follower misses.
    missed_writes: u64,
}

impl Lab {
    /// See [`Cluster::start`].
    fn start(&self, contender: Contender, settings: &[String]) -> anyhow::Result<Cluster> {
        Cluster::start(&self.executable, &self.directory, contender, settings)
    }
}

/// The results of a part, as a table and as JSON.
struct Findings {
    table: String,
    json: Value,
}

type Part = fn(&Lab) -> anyhow::Result<Findings>;

const PARTS: [(&str, Part); 5] = [
    ("speed", speed::measure),
    ("equal-load", equal_load::measure),
    ("syncs", syncs::measure),
    ("idle", idle::measure),
    ("catch-up", catch_up::measure),
];

/// Runs the command.
pub(crate) fn compare_cluster(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let parts = chosen(options.text("--parts")?)?;
    let rounds = options.number("--rounds", 5, 100)?;
    let seconds = options.number("--seconds", 4, 600)?;
    let missed_writes = options.number("--missed-writes", MISSED_WRITES, 100_000_000)?;
    let chosen = options.text("--executable")?;
    let output = options.output()?;
    options.finish()?;
    for contender in Contender::ALL {
        if executables(contender).is_none() {
            bail!("{} is missing: run cargo xtask peers", contender.name());
        }
    }
    let executable = release_executable(root, chosen)?;
    let directory = LabDirectory::new(&target_directory(root))?;
    let lab = Lab { executable, directory, rounds, seconds, missed_writes };
    let mut json = Map::new();
    for (name, part) in parts {
        eprintln!("{name}");
        let findings = part(&lab)?;
        match output {
            // Printed after each part, so that an interrupted run has printed the results so far.
            Output::Table => println!("{}", findings.table),
            Output::Json => drop(json.insert(name.to_owned(), findings.json)),
        }
    }
    if output == Output::Json {
        println!("{:#}", Value::Object(json));
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses a comma-separated list of parts. Without a list, returns all parts.
fn chosen(list: Option<&str>) -> anyhow::Result<Vec<(&'static str, Part)>> {
    let Some(list) = list else { return Ok(PARTS.to_vec()) };
    let names: Vec<&str> = list.split(',').collect();
    if let Some(unknown) = names.iter().find(|name| PARTS.iter().all(|(known, _)| known != *name)) {
        let known: Vec<&str> = PARTS.iter().map(|(name, _)| *name).collect();
        bail!("--parts must be a list of {}, got {unknown:?}", known.join(","));
    }
    Ok(PARTS.into_iter().filter(|(name, _)| names.contains(name)).collect())
}

/// A load of puts.
fn puts(connections: u64, until: Until, rate: Option<f64>) -> Load {
    Load { workload: "put", connections, channels: 1, keys: KEYS, until, rate }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_chosen_by_name() {
        let names = |list| -> Vec<&str> {
            chosen(list).unwrap().into_iter().map(|(name, _)| name).collect()
        };
        assert_eq!(names(None).len(), PARTS.len());
        assert_eq!(names(Some("syncs,speed")), ["speed", "syncs"]);
        assert!(chosen(Some("speed,sped")).is_err());
        assert!(chosen(Some("")).is_err());
    }
}
