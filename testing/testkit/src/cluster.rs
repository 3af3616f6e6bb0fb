//! A cluster of real server processes on loopback, each with its own data directory.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::defaults::{ELECTION_TIMEOUT, PATIENT};
use crate::wait::POLL_PAUSE;
use crate::{Server, ServerOptions, wait_until_every};

/// The longest wait until all running nodes agree, for debug builds on a busy machine.
const AGREEMENT_DEADLINE: Duration = Duration::from_secs(60);
/// The longest wait for a document. A paused node does not answer.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes of a cluster. All are killed when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Server>,
    running: Vec<bool>,
}

/// By shard, the id of the leading node and its term.
pub type Leaders = BTreeMap<u64, (String, u64)>;

#[must_use]
pub fn node_id(node: usize) -> String {
    format!("n{node}")
}

impl Cluster {
    /// Creates nodes without starting them. All nodes are seeds, all are expected, and each shard has this many
    /// replicas. `change` can modify the options of each node. Several nodes have a long election timeout, so a test in which nodes fail
    /// uses [`ServerOptions::for_failover`].
    ///
    /// # Errors
    /// Ports, directories or the executable are not available.
    pub fn prepare(
        nodes: usize,
        replication_factor: usize,
        change: impl Fn(usize, ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        let servers = (0..nodes).map(|node| change(node, ServerOptions::new()).prepare());
        let mut servers = servers.collect::<Result<Vec<_>>>()?;
        let seeds: Vec<_> =
            servers.iter().map(|server| format!("127.0.0.1:{}", server.peer_port())).collect();
        for (node, server) in servers.iter_mut().enumerate() {
            server.set_options(|options| {
                let options = options
                    .set("node.id", &node_id(node))
                    .set("cluster.seeds", &seeds.join(","))
                    .set("cluster.bootstrap_expect", &nodes.to_string())
                    .set("cluster.replication_factor", &replication_factor.to_string());
                let options =
                    if nodes > 1 { options.set(ELECTION_TIMEOUT, PATIENT) } else { options };
                change(node, options)
            });
        }
        Ok(Self { running: vec![false; nodes], nodes: servers })
    }

    /// Creates nodes without starting them. The first one forms a cluster alone, and the others join it.
    ///
    /// # Errors
    /// See [`Self::prepare`].
    pub fn prepare_growing(
        nodes: usize,
        replication_factor: usize,
        change: impl Fn(usize, ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        let mut cluster = Self::prepare(nodes, replication_factor, change)?;
        cluster.nodes[0].set_options(|options| {
            options.unset("cluster.seeds").set("cluster.bootstrap_expect", "1")
        });
        for node in &mut cluster.nodes[1..] {
            node.set_options(|options| options.set("cluster.bootstrap_expect", "0"));
        }
        Ok(cluster)
    }

    /// Adds a node that joins the cluster, without starting it. Returns its position.
    ///
    /// # Errors
    /// See [`Self::prepare`].
    pub fn add(&mut self, change: impl Fn(ServerOptions) -> ServerOptions) -> Result<usize> {
        let seeds: Vec<_> =
            self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.peer_port())).collect();
        let node = self.nodes.len();
        let options = ServerOptions::new()
            .set("node.id", &node_id(node))
            .set("cluster.seeds", &seeds.join(","))
            .set("cluster.bootstrap_expect", "0");
        // A node warns if its settings differ from those with which the cluster was formed.
        let options = ["cluster.shards", ELECTION_TIMEOUT].into_iter().fold(
            options,
            |options, key| match self.nodes[0].setting(key) {
                Some(value) => options.set(key, value),
                None => options.unset(key),
            },
        );
        self.nodes.push(change(options).prepare()?);
        self.running.push(false);
        Ok(node)
    }

    /// Starts nodes and waits until they have formed a working cluster.
    ///
    /// # Errors
    /// See [`Self::prepare`] and [`Self::start_all`].
    pub fn start(
        nodes: usize,
        replication_factor: usize,
        change: impl Fn(usize, ServerOptions) -> ServerOptions,
    ) -> Result<Self> {
        let mut cluster = Self::prepare(nodes, replication_factor, change)?;
        cluster.start_all()?;
        Ok(cluster)
    }

    /// Starts every stopped node and waits until all are ready.
    ///
    /// # Errors
    /// A node cannot be started, or is not ready before the deadline.
    pub fn start_all(&mut self) -> Result<()> {
        let stopped = self.numbers(false);
        for node in &stopped {
            self.spawn(*node)?;
        }
        stopped.into_iter().try_for_each(|node| self.await_ready(node))
    }

    /// Starts a node and waits until it is ready.
    ///
    /// # Errors
    /// See [`Self::start_all`].
    pub fn start_node(&mut self, node: usize) -> Result<()> {
        self.spawn(node)?;
        self.await_ready(node)
    }

    /// Starts a node without waiting.
    ///
    /// # Errors
    /// The node already runs, or cannot be started.
    pub fn spawn(&mut self, node: usize) -> Result<()> {
        self.nodes[node].spawn()?;
        self.running[node] = true;
        Ok(())
    }

    /// Waits until a node is ready.
    ///
    /// # Errors
    /// The node ends, or is not ready before the deadline.
    pub fn await_ready(&mut self, node: usize) -> Result<()> {
        let ready = self.nodes[node].await_ready();
        self.running[node] = ready.is_ok();
        ready.with_context(|| format!("node {}", node_id(node)))
    }

    /// Kills a node with SIGKILL.
    ///
    /// # Errors
    /// The node does not run, or has ended by itself.
    pub fn kill(&mut self, node: usize) -> Result<()> {
        self.running[node] = false;
        self.nodes[node].kill().with_context(|| format!("node {}", node_id(node)))
    }

    /// Notes that a node was stopped.
    pub fn stopped(&mut self, node: usize) {
        self.running[node] = false;
    }

    /// Kills every running node with SIGKILL.
    ///
    /// # Errors
    /// A node has ended by itself.
    pub fn kill_all(&mut self) -> Result<()> {
        self.live().into_iter().try_for_each(|node| self.kill(node))
    }

    #[must_use]
    pub fn node(&self, node: usize) -> &Server {
        &self.nodes[node]
    }

    /// A node, for signals or other options.
    pub fn node_mut(&mut self, node: usize) -> &mut Server {
        &mut self.nodes[node]
    }

    /// The client ports of all nodes, including stopped ones.
    #[must_use]
    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(Server::port).collect()
    }

    /// The running nodes.
    #[must_use]
    pub fn live(&self) -> Vec<usize> {
        self.numbers(true)
    }

    fn numbers(&self, running: bool) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.running[*node] == running).collect()
    }

    /// Reads a document from a node, such as `/v1/cluster`.
    ///
    /// # Errors
    /// The node does not serve it.
    pub fn document(&self, node: usize, target: &str) -> Result<Value> {
        let response = self.nodes[node].client().with_timeout(DOCUMENT_TIMEOUT).get(target)?;
        ensure!(response.status == 200, "GET {target}: {} {}", response.status, response.text());
        Ok(response.json())
    }

    /// The leaders that a node knows, for the shards with a majority of running replicas. `None` while a leader is
    /// missing.
    fn leaders_seen_by(&self, node: usize) -> Result<Option<(Value, Leaders)>> {
        let live: Vec<_> = self.live().into_iter().map(node_id).collect();
        let document = self.document(node, "/v1/cluster/shards")?;
        let shards = document["shards"].as_array().context("a map without shards")?;
        let mut leaders = Leaders::new();
        let mut placement = Vec::new();
        for shard in shards {
            let replicas = shard["replicas"].as_array().context("a shard without replicas")?;
            let is_live = |replica: &&Value| live.iter().any(|id| replica["node"] == id.as_str());
            if replicas.iter().filter(is_live).count() * 2 <= replicas.len() {
                continue;
            }
            let leader =
                shard["leader"].as_str().filter(|leader| live.iter().any(|id| id == leader));
            let (Some(number), Some(leader)) = (shard["shard"].as_u64(), leader) else {
                return Ok(None);
            };
            leaders.insert(number, (leader.to_owned(), shard["term"].as_u64().unwrap_or(0)));
            let replicas = replicas.iter().map(|replica| {
                let words = ["id", "node", "role"].map(|word| replica[word].to_string());
                words.join(" ")
            });
            placement.push(format!("{number}: {}", replicas.collect::<Vec<_>>().join(", ")));
        }
        Ok(Some((Value::from(placement), leaders)))
    }

    /// The leaders, if all running nodes agree on them and each leader confirms it for its own replica.
    fn agreed(&self) -> Result<Result<Leaders, String>> {
        let mut agreed: Option<(Value, Leaders)> = None;
        for node in self.live() {
            let Some((placement, leaders)) = self.leaders_seen_by(node)? else {
                return Ok(Err(format!("{} knows no live leader of some shard", node_id(node))));
            };
            // A node without a replica of a shard does not know its term.
            let by_name = |leaders: &Leaders| {
                leaders.values().map(|(leader, _)| leader.clone()).collect::<Vec<_>>()
            };
            match &mut agreed {
                None => agreed = Some((placement, leaders)),
                Some((first, known))
                    if *first == placement && by_name(known) == by_name(&leaders) =>
                {
                    for (shard, (_, term)) in known {
                        *term = (*term).max(leaders.get(shard).map_or(0, |(_, term)| *term));
                    }
                }
                Some((first, _)) => {
                    return Ok(Err(format!("{first}\n{} sees {placement}", node_id(node))));
                }
            }
        }
        let (_, leaders) = agreed.context("no node runs")?;
        for node in self.live() {
            if let Some(difference) = self.differs_from_own(node, &leaders)? {
                return Ok(Err(difference));
            }
        }
        Ok(Ok(leaders))
    }

    /// Compares a node's own replicas with the map. It has to lead exactly the shards that the map says.
    fn differs_from_own(&self, node: usize, leaders: &Leaders) -> Result<Option<String>> {
        let id = node_id(node);
        let own = self.document(node, &format!("/v1/cluster/shards?node={id}"))?;
        let shards = own["shards"].as_array().context("a map without shards")?;
        for shard in shards {
            let number = shard["shard"].as_u64().context("a shard without a number")?;
            let replicas = shard["replicas"].as_array().into_iter().flatten();
            let role = replicas.into_iter().find(|replica| replica["node"] == id.as_str());
            let role = role.map_or_default(|replica| replica["role"].clone());
            let Some((leader, term)) = leaders.get(&number) else { continue };
            let expected = if *leader == id { "leader" } else { "follower" };
            if role != expected || shard["term"].as_u64() != Some(*term) {
                let said = format!("{id} is {role} of shard {number} in term {}", shard["term"]);
                return Ok(Some(format!("{said}; {leader} leads it in term {term}")));
            }
        }
        Ok(None)
    }

    /// Waits until the maps of all running nodes are equal, every possible shard has a leader, and the replicas' own
    /// state agrees. Returns the leaders.
    ///
    /// # Errors
    /// The nodes do not agree before the deadline. The message contains the last difference.
    pub fn await_agreement(&self) -> Result<Leaders> {
        let mut difference = String::new();
        let agreed = wait_until_every(POLL_PAUSE, "all maps to agree", AGREEMENT_DEADLINE, || {
            Ok(match self.agreed()? {
                Ok(leaders) => Some(leaders),
                Err(found) => {
                    difference = found;
                    None
                }
            })
        });
        agreed.with_context(|| difference)
    }

    /// Waits until all running nodes know the newest feature level. A cluster is formed at a lower one.
    ///
    /// # Errors
    /// It does not rise in time.
    pub fn await_feature_level(&self) -> Result<()> {
        self.live().into_iter().try_for_each(|node| {
            wait_until_every(POLL_PAUSE, "the newest feature level", AGREEMENT_DEADLINE, || {
                let Ok(document) = self.document(node, "/v1/cluster") else { return Ok(None) };
                let upgrade = &document["upgrade"];
                Ok((upgrade["feature_level"] == upgrade["newest_feature_level"]).then_some(()))
            })
        })
    }

    /// The node that leads the most shards, according to the first running node.
    ///
    /// # Errors
    /// That node does not serve a map.
    pub fn leads_most(&self) -> Result<usize> {
        let document =
            self.document(*self.live().first().context("no node runs")?, "/v1/cluster/nodes")?;
        let nodes = document["nodes"].as_array().context("no nodes")?;
        let live = self.live();
        let leads = |node: &usize| {
            let found = nodes.iter().find(|known| known["id"] == node_id(*node).as_str());
            found.and_then(|known| known["leaders"].as_u64())
        };
        live.into_iter().max_by_key(leads).context("no node runs")
    }
}
