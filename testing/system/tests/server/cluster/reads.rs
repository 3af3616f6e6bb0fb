//! By default, no leader answers a read before a majority has said that it still leads.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, node_id, wait_until};

/// The bound of a request: with a lease it would be answered long before.
const BOUND_MS: &str = "1000";
const TIMEOUT: Duration = Duration::from_secs(60);

fn bounded(cluster: &Cluster, node: usize) -> HttpClient {
    HttpClient::new(cluster.node(node).port()).with_header("Ringfort-Timeout-Ms", BOUND_MS)
}

/// Puts the value until it is acknowledged.
fn put(http: &mut HttpClient, value: &str) -> Result<()> {
    wait_until("a write to be acknowledged", TIMEOUT, || {
        let response = http.put("key", value.as_bytes())?;
        ensure!(matches!(response.status, 200 | 503 | 504), "{}", response.text());
        Ok((response.status == 200).then_some(()))
    })
}

/// Reads until it is served; whatever is served is this value.
fn require(http: &mut HttpClient, value: &str) -> Result<()> {
    wait_until("a read to be served", TIMEOUT, || {
        let response = http.get("/v1/kv/key")?;
        let found = (response.status, response.text());
        ensure!(matches!(found.0, 503 | 504) || found == (200, value.into()), "{found:?}");
        Ok((response.status == 200).then_some(()))
    })
}

fn leader(cluster: &Cluster) -> Result<usize> {
    cluster.await_agreement()?;
    let route = cluster.document(0, "/v1/cluster/route?key=key")?;
    let leads = |node: &usize| route["leader"] == node_id(*node).as_str();
    cluster.live().into_iter().find(leads).with_context(|| format!("{route}"))
}

#[test]
fn without_leases_a_majority_is_asked_before_each_read() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    let old = leader(&cluster)?;
    let others: Vec<_> = cluster.live().into_iter().filter(|node| *node != old).collect();
    put(&mut bounded(&cluster, others[0]), "first")?;
    for node in cluster.live() {
        require(&mut bounded(&cluster, node), "first")?;
    }
    // The leader has heard from both a moment ago: a lease would hold.
    others.iter().try_for_each(|node| cluster.node_mut(*node).pause())?;
    let alone = bounded(&cluster, old).get("/v1/kv/key");
    others.iter().try_for_each(|node| cluster.node_mut(*node).resume())?;
    let alone = alone?;
    ensure!(matches!(alone.status, 503 | 504), "read alone: {} {}", alone.status, alone.text());

    // A leader that was away while another one wrote does not know it yet when it is asked.
    let old = leader(&cluster)?;
    let other = (old + 1) % 3;
    cluster.node_mut(old).pause()?;
    let written = put(&mut bounded(&cluster, other), "second");
    cluster.node_mut(old).resume()?;
    written?;
    for node in [old, other, (old + 2) % 3] {
        require(&mut bounded(&cluster, node), "second")?;
    }
    Ok(())
}
