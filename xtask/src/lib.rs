//! What `cargo xtask` shares with the lab in `testing/lab`.

pub mod chart;
pub mod shell;
pub mod system_tests;
pub mod workspace;

use std::process::ExitCode;

/// The commands that the lab implements, with a summary of each.
pub const LAB_COMMANDS: [(&str, &str); 26] = [
    ("dist", "Build the released executable"),
    ("release", "Build everything that a release publishes"),
    ("slow-tests", "Run the tests that take too long for CI"),
    ("fuzz", "Fuzz the parsers"),
    ("faults", "Test real nodes under random faults"),
    ("deploy-test", "Test the images and Compose"),
    ("chart-test", "Test the Helm chart in a cluster"),
    ("package-test", "Test the Debian package"),
    ("upgrade-test", "Test the upgrade from the last release"),
    ("jobs-test", "Test a job queue while consumers and nodes are killed"),
    ("redis", "Test and measure the Redis protocol with real client programs"),
    ("peers", "Install the programs that the benchmarks need"),
    ("compare", "Compare Ringfort with etcd and with Valkey or Redis"),
    ("compare-builds", "Compare two executables or two configurations"),
    ("engines", "Compare the storage engines"),
    ("jobs", "Compare a job queue with Valkey or Redis and with NATS JetStream"),
    ("failover", "Measure a failover"),
    ("restart", "Measure a restart"),
    ("catch-up", "Measure how a node catches up"),
    ("idle", "Measure idle nodes"),
    ("overload", "Measure a router under overload"),
    ("background", "Measure puts during background work"),
    ("large-node", "Measure a node with more data than memory"),
    ("large-cluster", "Measure a cluster of many nodes"),
    ("perf", "Measure the CPU time of a put"),
    ("instructions", "Count the instructions of each operation"),
];

/// Prints the error of a command, if it has failed.
pub fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
