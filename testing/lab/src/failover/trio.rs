//! Runs three members of one system on this machine.

use std::time::Duration;

use anyhow::Context;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Cluster, node_id, wait_until};
use ringfort_types::limits::SHARDS_DEFAULT;
use ringfort_types::{Key, NamespaceId, shard_of_token};

use super::lanes::Write;
use crate::launcher::{Launcher, NODES};
use crate::load::System;
use crate::peers::Peer;

/// The maximum time until every group has a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of lanes that write to etcd, whose keys are all in one group.
const ETCD_LANES: u32 = 16;
/// The value of 256 bytes, in Base64 for etcd.
const VALUE_BYTES: usize = 256;

/// A member, and the lanes of the groups that it leads.
type Leader = (usize, Vec<usize>);

#[derive(Debug)]
pub(super) enum Trio {
    Ringfort(Cluster),
    Etcd(Peer),
}

impl Trio {
    /// Starts three members with empty directories, and waits until they serve.
    pub(super) fn start(system: System, launcher: &Launcher) -> anyhow::Result<Self> {
        match system {
            System::Etcd => Peer::etcd("etcd", NODES, &launcher.directory).map(Self::Etcd),
            _ => launcher.cluster().map(Self::Ringfort),
        }
    }

    /// Starts the stopped members, and waits until they serve.
    pub(super) fn start_all(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Ringfort(cluster) => cluster.start_all(),
            Self::Etcd(etcd) => etcd.start_all(),
        }
    }

    /// Kills a member with `kill -9`.
    pub(super) fn kill(&mut self, member: usize) -> anyhow::Result<()> {
        match self {
            Self::Ringfort(cluster) => cluster.kill(member),
            Self::Etcd(etcd) => etcd.kill(member),
        }
    }

    /// The client ports of the members.
    pub(super) fn ports(&self) -> Vec<u16> {
        match self {
            Self::Ringfort(cluster) => cluster.ports(),
            Self::Etcd(etcd) => etcd.ports(),
        }
    }

    /// The write of each lane. For Ringfort, there is one lane for each shard.
    pub(super) fn writes(&self) -> anyhow::Result<Vec<Write>> {
        match self {
            Self::Ringfort(_) => (0..SHARDS_DEFAULT).map(write_to_shard).collect(),
            Self::Etcd(_) => Ok((0..ETCD_LANES).map(write_to_etcd).collect()),
        }
    }

    /// The member that leads the most groups. Waits until every group has a leader.
    pub(super) fn leader(&self) -> anyhow::Result<Leader> {
        wait_until("a leader of every group", ELECTION_TIMEOUT, || match self {
            Self::Ringfort(cluster) => leader_of_most(cluster),
            Self::Etcd(etcd) => leader_of_etcd(etcd),
        })
    }
}

fn leader_of_most(cluster: &Cluster) -> anyhow::Result<Option<Leader>> {
    let document = cluster.document(0, "/v1/cluster/shards")?;
    let mut led = vec![Vec::new(); NODES];
    for shard in document["shards"].as_array().context("the response has no shards")? {
        let leader = (0..NODES).find(|node| shard["leader"] == node_id(*node));
        let (Some(leader), Some(number)) = (leader, shard["shard"].as_u64()) else {
            return Ok(None);
        };
        led[leader].push(usize::try_from(number)?);
    }
    Ok(led.into_iter().enumerate().max_by_key(|(_, led)| led.len()))
}

fn leader_of_etcd(etcd: &Peer) -> anyhow::Result<Option<Leader>> {
    for (member, port) in etcd.ports().into_iter().enumerate() {
        let answer = HttpClient::new(port).send_json("POST", "/v3/maintenance/status", "{}")?;
        let document = answer.json();
        if answer.status == 200 && document["leader"] == document["header"]["member_id"] {
            return Ok(Some((member, vec![0])));
        }
    }
    Ok(None)
}

/// A write of a key of the shard.
fn write_to_shard(shard: u32) -> anyhow::Result<Write> {
    let lies_there = |text: &String| {
        let key = Key::new(text.clone().into_bytes());
        key.is_ok_and(|key| {
            shard_of_token(key.token(NamespaceId::default()), SHARDS_DEFAULT).0 == shard
        })
    };
    let mut keys = (0_u32..100_000).map(|number| format!("key-{number}"));
    let key = keys.find(lies_there).context("no key found for a shard")?;
    Ok(Write {
        method: "PUT",
        target: format!("/v1/kv/{key}"),
        headers: &[],
        body: "v".repeat(VALUE_BYTES),
    })
}

/// A write through etcd's JSON gateway. The key and value are already in Base64.
fn write_to_etcd(lane: u32) -> Write {
    let value = "v".repeat(VALUE_BYTES.div_ceil(3) * 4);
    let body = format!("{{\"key\":\"lane{lane:04}\",\"value\":\"{value}\"}}");
    let headers = &[("Content-Type", "application/json")];
    Write { method: "POST", target: "/v3/kv/put".to_owned(), headers, body }
}
