//! Measures one cluster over three sites, and a mirror. `docs/reference/benchmarks.md` has the method.
//!
//! ```text
//! RINGFORT_TEST_BINARY=target/release/ringfort cargo run -p ringfort-testkit --bin sites -- stretched|mirror
//! ```

mod bank;
mod mirror;
mod stretched;

use std::time::Duration;

use anyhow::{Result, bail};
use ringfort_testkit::ServerOptions;

fn main() -> Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("stretched") => stretched::measure(),
        Some("mirror") => mirror::measure(),
        _ => bail!("usage: sites stretched|mirror"),
    }
}

fn with_default_shards(options: ServerOptions) -> ServerOptions {
    options.set("cluster.shards", "64")
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() - 1) * percent / 100];
    println!("{what}: p50 {:.2?}, p99 {:.2?}, at most {:.2?}", at(50), at(99), at(100));
}
