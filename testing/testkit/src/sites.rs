//! Clusters in several sites, with delays between them.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::http::Request;
use crate::{Cluster, Proxy, Server, ServerOptions, node_id, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends JSON until the node decides.
fn send(node: &Server, method: &str, target: &str, body: &Value) -> Result<()> {
    let (headers, body) = (&[("Content-Type", "application/json")], body.to_string());
    let answer = wait_until(target, TIMEOUT, || {
        let answer =
            node.client().send(&Request { method, target, headers, body: body.as_bytes() })?;
        Ok(Some(answer).filter(|answer| !matches!(answer.status, 503 | 504)))
    })?;
    ensure!(answer.status == 200, "{target} {body}: {}", answer.text());
    Ok(())
}

/// One node in each of the zones `a`, `b` and `c`. The first one leads. Clients that follow the map are in the third.
#[derive(Debug)]
pub struct StretchedCluster {
    /// The nodes.
    pub cluster: Cluster,
    _links: Vec<Proxy>,
}

impl StretchedCluster {
    /// Starts the nodes, and waits until the first one leads all shards.
    ///
    /// # Errors
    /// That does not happen in time.
    pub fn start(
        round_trip: Duration,
        change: impl Fn(ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        let mut cluster = Cluster::prepare(3, 3, |_, options| change(options.for_failover()))?;
        let ports = (0..3).map(|node| cluster.node(node).peer_port());
        let ports = ports.chain([0, 1].map(|node| cluster.node(node).port()));
        let links = ports.map(|port| Proxy::delaying(port, round_trip));
        let links = links.collect::<Result<Vec<_>, _>>()?;
        let seeds = Vec::from_iter(links[..3].iter().map(Proxy::address)).join(",");
        for (node, zone) in ["a", "b", "c"].into_iter().enumerate() {
            cluster.node_mut(node).set_options(|options| {
                let options = options.set("node.zone", zone).set("cluster.seeds", &seeds);
                let options = options.set("listen.advertise_peer", &links[node].address());
                match links.get(3 + node) {
                    Some(link) => options.set("listen.advertise_client", &link.address()),
                    None => options,
                }
            });
        }
        cluster.start_all()?;
        cluster.await_feature_level()?;
        send(
            cluster.node(0),
            "PATCH",
            "/v1/cluster/settings",
            &json!({"leader_zones": ["a", "b"]}),
        )?;
        let stretched = Self { cluster, _links: links };
        stretched.await_leader(0).map(|()| stretched)
    }

    /// Waits until a node leads all shards.
    ///
    /// # Errors
    /// That does not happen in time.
    pub fn await_leader(&self, node: usize) -> Result<()> {
        wait_until(&format!("{} to lead all shards", node_id(node)), TIMEOUT, || {
            let own = self.cluster.document(node, "/v1/cluster/nodes")?["nodes"][node].take();
            Ok((own["leaders"] == own["replicas"]).then_some(()))
        })
    }
}

/// A primary and its mirror, in this order at first.
#[derive(Debug)]
pub struct MirroredPair {
    /// The two sites.
    pub clusters: [Cluster; 2],
    _links: Vec<Proxy>,
}

impl MirroredPair {
    /// Starts two clusters of so many nodes, and waits until the second one follows.
    ///
    /// # Errors
    /// That does not happen in time.
    pub fn start(
        nodes: usize,
        round_trip: Duration,
        change: impl Fn(ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        let start = || Cluster::start(nodes, nodes.min(3), |_, options| change(options));
        let clusters = [start()?, start()?];
        clusters.iter().try_for_each(Cluster::await_feature_level)?;
        let links =
            clusters.iter().flat_map(Cluster::ports).map(|port| Proxy::delaying(port, round_trip));
        let links = links.collect::<Result<Vec<_>, _>>()?;
        let urls = Vec::from_iter(links.iter().map(Proxy::url));
        let pair = Self { clusters, _links: links };
        pair.command(1, &json!({"action": "start", "peer": urls[..nodes]}))?;
        pair.command(0, &json!({"action": "pair", "peer": urls[nodes..]}))?;
        pair.await_following(1).map(|()| pair)
    }

    /// Sends a command to `/v1/mirror` of a site.
    ///
    /// # Errors
    /// It is refused.
    pub fn command(&self, site: usize, command: &Value) -> Result<()> {
        send(self.clusters[site].node(0), "POST", "/v1/mirror", command)
    }

    /// The document of `/v1/mirror` of a site.
    ///
    /// # Errors
    /// Its first node does not serve it.
    pub fn status(&self, site: usize) -> Result<Value> {
        self.clusters[site].document(0, "/v1/mirror")
    }

    /// Waits until a site follows closely enough for a switchover.
    ///
    /// # Errors
    /// That does not happen in time.
    pub fn await_following(&self, site: usize) -> Result<()> {
        wait_until("the mirror to follow", TIMEOUT, || {
            let status = self.status(site).unwrap_or_default();
            Ok((status["state"] == "following" && status["lag_ms"].as_u64() < Some(5000))
                .then_some(()))
        })
    }
}
