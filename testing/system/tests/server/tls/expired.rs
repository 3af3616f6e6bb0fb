//! What the status and the doctor say when the certificates of nodes expire, and that their remedy works.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use ringfort_testkit::certificates::{Authority, SanType};
use ringfort_testkit::command_line::run;
use ringfort_testkit::{Cluster, ShimFaults, ShimOptions, node_id, wait_until};

use super::support::*;

const FIVE_DAYS_LATER: ShimFaults = ShimFaults {
    wall_clock_ahead_s: 5 * 86_400,
    sync_delay_us: 0,
    fails_syncs: false,
    read_delay_us: 0,
};

/// Runs a command against a node until its output has all `wanted` texts, and none that blames a process or the network.
fn await_output(cluster: &Cluster, node: usize, command: &str, wanted: &[&str]) -> Result<()> {
    let line = format!("{command} --endpoint 127.0.0.1:{}", cluster.node(node).port());
    let output = || run(&Vec::from_iter(line.split(' '))).text().to_owned();
    let is_right = |text: &String| {
        let wrong = [" down", "cluster recover", "firewall", "--replace", "not stop any node"];
        wanted.iter().all(|part| text.contains(part))
            && !wrong.iter().any(|part| text.contains(part))
    };
    let found = wait_until(&format!("{wanted:?}"), TIMEOUT, || Ok(Some(output()).filter(is_right)));
    found.map(drop).with_context(output)
}

#[test]
fn expired_certificates_are_named_and_can_be_renewed_without_a_majority() -> Result<()> {
    let authority = Authority::new()?;
    let sign = |node| {
        authority.sign(vec![SanType::DnsName(node_id(node).try_into()?)], |params| {
            params.not_after = (SystemTime::now() + Duration::from_hours(48)).into();
        })
    };
    let files = [sign(0)?, sign(1)?, sign(2)?];
    let mut cluster = Cluster::start(3, 3, |node, options| {
        files[node].apply(options).shim(ShimOptions::default())
    })?;
    await_output(&cluster, 0, "cluster status", &["healthy: "])?;

    (0..3).try_for_each(|node| cluster.node(node).shim()?.inject(FIVE_DAYS_LATER))?;
    let all = "degraded: nodes n0, n1, n2 have invalid certificates\n";
    await_output(&cluster, 0, "cluster status", &[all, "ringfort certs issue"])?;

    // The new process has the real time, so it starts, and the other nodes refuse it.
    cluster.kill(2)?;
    cluster.spawn(2)?;
    let one = "it answers at 127.0.0.1";
    await_output(&cluster, 0, "cluster status", &["node n2 is unreachable", one, "has expired"])?;
    let alone = "unavailable: nodes n0 and n1 are unreachable, so the cluster has no majority";
    await_output(&cluster, 2, "cluster status", &[alone, "remedy: renew the expired"])?;
    await_output(&cluster, 2, "doctor", &["security.peer_cert", "renew the expired"])?;

    for (node, old) in files.iter().enumerate() {
        let renewed = authority.sign_node(&node_id(node))?;
        fs::copy(renewed.cert, &old.cert)?;
        fs::copy(renewed.key, &old.key)?;
    }
    cluster.node(2).shim()?.inject(FIVE_DAYS_LATER)?;
    (0..3).try_for_each(|node| await_output(&cluster, node, "cluster status", &["healthy: "]))
}
