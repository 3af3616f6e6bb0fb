//! Measures one cluster over three sites, and a mirror. `docs/reference/benchmarks.md` has the method.
//!
//! ```text
//! RINGFORT_TEST_BINARY=target/release/ringfort cargo run -p ringfort-testkit --bin sites -- stretched|mirror
//! ```

mod bank;
mod mirror;
mod stretched;

use std::time::Duration;

use anyhow::Result;
use clap::Parser;

/// Measures clusters in several sites. RINGFORT_TEST_BINARY selects the executable
#[derive(Parser)]
#[command(name = "sites")]
enum Command {
    /// Measure one cluster over three sites
    Stretched,
    /// Measure a cluster and its mirror
    Mirror,
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Stretched => stretched::measure(),
        Command::Mirror => mirror::measure(),
    }
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() - 1) * percent / 100];
    println!("{what}: p50 {:.2?}, p99 {:.2?}, at most {:.2?}", at(50), at(99), at(100));
}
