//! The product's own default settings, which the other tests replace by smaller ones.

use anyhow::{Result, ensure};
use ringfort_testkit::Cluster;

#[test]
fn a_cluster_with_the_production_defaults_keeps_the_largest_value_through_a_crash() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.with_production_defaults())?;
    ensure!(cluster.await_agreement()?.len() == 64);
    let settings = &cluster.document(0, "/v1/cluster")?["settings"];
    ensure!(settings["election_timeout_ms"] == 1000, "{settings}");
    let largest = vec![7; 8 << 20];
    ensure!(cluster.node(0).client().put("largest", &largest)?.status == 200);
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.await_agreement()?;
    ensure!(cluster.node(1).client().get("/v1/kv/largest")?.body == largest);
    Ok(())
}
