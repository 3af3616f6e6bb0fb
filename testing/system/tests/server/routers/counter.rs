//! Counters behind proxies that lose a tenth of the answers.
//!
//! ```text
//!   library, with its own sessions ──▶ proxy ──▶ ┌────────┐
//!   plain HTTP ────────────────────────────────▶ │ router │ ──▶ a proxy for each node ──▶ three nodes
//!   plain HTTP, as the control ──────▶ proxy ──▶ └────────┘
//! ```

use std::time::Instant;

use anyhow::{Result, ensure};
use ringfort_testkit::counter::{increment_with_http, increment_with_library};
use ringfort_testkit::{Cluster, Proxy, Random, Router, fixed_seed, seed_from_environment};

use crate::server::cluster::sessions;

const LOST_PERCENT: u64 = 10;
/// Enough that some answer is lost with any seed.
const CONTROL_INCREMENTS: u64 = 200;

type Increment = fn(u16, &str, u64) -> Result<()>;

#[test]
fn a_counter_is_exact_although_answers_are_lost() -> Result<()> {
    count(fixed_seed()?, 100, 1)
}

#[test]
#[ignore = "slow: a campaign with a new seed"]
fn slow_a_counter_is_exact_although_answers_are_lost() -> Result<()> {
    let increments = super::number_from_environment("RINGFORT_INCREMENTS", 300)?;
    let counters = super::number_from_environment("RINGFORT_COUNTERS", 1)?;
    count(seed_from_environment()?, increments, counters)
}

fn count(seed: u64, increments: u64, counters: u64) -> Result<()> {
    println!("RINGFORT_SEED={seed}");
    let proxy = |port, part| Proxy::lossy(port, LOST_PERCENT, Random::new(seed).fork(part));
    let (mut cluster, mut behind) = (Cluster::prepare(3, 3, |_, options| options)?, Vec::new());
    for node in 0..3 {
        behind.push(proxy(cluster.node(node).port(), node as u64)?);
        let address = format!("127.0.0.1:{}", behind[node].port());
        cluster
            .node_mut(node)
            .set_options(|options| options.set("listen.advertise_client", &address));
    }
    cluster.start_all()?;
    sessions::open(&mut cluster.node(0).client())?;
    let ports: Vec<_> = behind.iter().map(Proxy::port).collect();
    let router = Router::start(&ports, |options| options)?;
    let (port, front, begun) = (router.port(), proxy(router.port(), 3)?, Instant::now());
    let ways: [(&str, u16, Increment); 2] =
        [("library", front.port(), increment_with_library), ("plain", port, increment_with_http)];
    let numbered =
        |number| ways.map(|(name, port, increment)| (format!("{name}{number}"), port, increment));
    let clients: Vec<_> = (0..counters).flat_map(numbered).collect();
    std::thread::scope(|scope| {
        let threads: Vec<_> = clients
            .iter()
            .map(|(key, port, increment)| scope.spawn(|| increment(*port, key, increments)))
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })?;
    let value = |key: &str| -> Result<u64> {
        Ok(cluster.node(0).client().get(&format!("/v1/kv/{key}"))?.text().parse()?)
    };
    let values = clients.iter().map(|(key, ..)| value(key)).collect::<Result<Vec<_>>>()?;
    let lost = [front.faults(), behind.iter().map(Proxy::faults).sum()];
    println!(
        "counters {values:?} after {:.1?}; answers lost before and behind the router: {lost:?}",
        begun.elapsed()
    );
    assert_eq!(values, vec![increments; clients.len()]);
    ensure!(lost.iter().all(|lost| *lost > increments / 50), "too few answers were lost");
    increment_with_http(front.port(), "control", CONTROL_INCREMENTS)?;
    ensure!(value("control")? > CONTROL_INCREMENTS, "retries without an identity must count twice");
    Ok(())
}
