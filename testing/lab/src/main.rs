//! Benchmarks, slow tests and releases. `cargo xtask COMMAND` passes these commands to this program.
//!
//! The commands start real servers with `ringfort-testkit`, load them over loopback, and always stop them again.

mod background;
mod builds;
mod catch_up;
mod chart;
mod compare;
mod deploy;
mod directory;
mod dist;
mod earlier;
mod engines;
mod failover;
mod faults;
mod fuzz;
mod idle;
mod instructions;
mod jobs;
mod jobs_test;
mod large_cluster;
mod large_node;
mod launcher;
mod load;
mod moves;
mod options;
mod overload;
mod page;
mod peers;
mod perf;
mod programs;
mod redis;
mod redis_training;
mod restart;
mod slow;
mod still;
mod upgrade;
mod usage;
mod verdict;

use std::process::ExitCode;

use clap::Parser;

use crate::deploy::{compose, kubernetes, package, release};

/// Benchmarks, slow tests and releases of Ringfort
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    /// Build the released executable target/dist/ringfort, with a profile of nodes under load
    Dist(dist::Options),
    /// Build executables, packages, images, the chart, SDKs and checksums into target/artifacts
    Release(release::Options),
    /// Run the tests that take too long for CI
    SlowTests(slow::Options),
    /// Fuzz each parser with cargo-fuzz
    Fuzz(fuzz::Options),
    /// Run all features on real nodes under random faults, and check every guarantee (needs root)
    Faults(faults::Options),
    /// Build the images, run Compose, and replace its containers under load (needs a Docker daemon)
    DeployTest(compose::Options),
    /// Install, upgrade and scale the chart under load in the cluster of KUBECONFIG, which must have the image ringfort:VERSION
    ChartTest(kubernetes::Options),
    /// Install, upgrade and remove the Debian package under systemd (needs root)
    PackageTest(package::Options),
    /// Upgrade three nodes of the last release under load: hold the upgrade, go back, and finish it
    UpgradeTest(upgrade::Options),
    /// Work off a job queue on three nodes while consumers and nodes are killed, and check that no job is lost
    JobsTest(jobs_test::Options),
    /// Test and measure the Redis protocol with real client programs, beside Valkey
    Redis(redis::Options),
    /// Install the programs that the benchmarks need (needs root)
    Peers,
    /// Compare one node and three with etcd and with Valkey or Redis, and write the result to docs/reference/benchmarks.md
    Compare(compare::Options),
    /// Compare two executables or two configurations in interleaved rounds
    CompareBuilds(builds::Options),
    /// Compare the storage engines, and write the result to docs/reference/benchmarks.md
    Engines(engines::Options),
    /// Compare a job queue on one node with Valkey or Redis, and on three nodes with NATS JetStream
    Jobs(jobs::Options),
    /// Measure how long writes fail after kill -9 of the node that leads the most shards, compared with etcd
    Failover(failover::Options),
    /// Measure how long a node with many records takes to start, and its memory
    Restart(restart::Options),
    /// Measure how a node that has missed many writes catches up under load
    CatchUp(catch_up::Options),
    /// Measure the CPU time and memory of three idle nodes
    Idle(idle::Options),
    /// Offer a router twice its sustainable rate, and measure how it recovers
    Overload(overload::Options),
    /// Measure how much a backup, a range delete and a move delay other puts
    Background(background::Options),
    /// Measure a node with more data than memory: gets, a restart, a backup and a copy to a second node
    LargeNode(large_node::Options),
    /// Run many nodes through a join, the loss of a zone and a rolling restart
    LargeCluster(large_cluster::Options),
    /// Measure the CPU time of a put by kind of work
    Perf(perf::Options),
    /// Count the instructions, allocations, copies and system calls of a node for each operation, under Valgrind
    Instructions(instructions::Options),
}

fn main() -> ExitCode {
    let root = &xtask::workspace::root();
    xtask::exit_code(match Command::parse() {
        Command::Dist(options) => dist::run(root, &options),
        Command::Release(options) => release::run(root, &options),
        Command::SlowTests(options) => slow::run(root, &options),
        Command::Fuzz(options) => fuzz::run(root, &options),
        Command::Faults(options) => faults::run(root, &options),
        Command::DeployTest(options) => compose::run(root, &options),
        Command::ChartTest(options) => kubernetes::run(root, &options),
        Command::PackageTest(options) => package::run(root, &options),
        Command::UpgradeTest(options) => upgrade::run(root, &options),
        Command::JobsTest(options) => jobs_test::run(root, &options),
        Command::Redis(options) => redis::run(root, &options),
        Command::Peers => peers::install(),
        Command::Compare(options) => compare::run(root, &options),
        Command::CompareBuilds(options) => builds::run(root, &options),
        Command::Engines(options) => engines::run(root, &options),
        Command::Jobs(options) => jobs::run(root, &options),
        Command::Failover(options) => failover::run(root, &options),
        Command::Restart(options) => restart::run(root, &options),
        Command::CatchUp(options) => catch_up::run(root, &options),
        Command::Idle(options) => idle::run(root, &options),
        Command::Overload(options) => overload::run(root, &options),
        Command::Background(options) => background::run(root, &options),
        Command::LargeNode(options) => large_node::run(root, &options),
        Command::LargeCluster(options) => large_cluster::run(root, &options),
        Command::Perf(options) => perf::run(root, &options),
        Command::Instructions(options) => instructions::run(root, &options),
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn xtask_passes_on_every_command() {
        Command::command().debug_assert();
        let command = Command::command();
        let names: Vec<_> = command.get_subcommands().map(clap::Command::get_name).collect();
        assert_eq!(names, xtask::LAB_COMMANDS.map(|(name, _)| name));
    }
}
