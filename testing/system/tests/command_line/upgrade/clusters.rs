//! Clusters of three nodes that the first release and version 0.3.0 wrote: with all nodes, with a majority, and with one survivor.
//!
//! The nodes start at other addresses than those in their catalog.

use anyhow::{Result, ensure};
use prost::Message;
use ringfort_request::{BACKUP_MEDIA_TYPE, BackupCall, BackupStep, Intent};
use ringfort_testkit::command_line::run_in;
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::{Cluster, node_id, retry};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::answers::{
    self, TIMEOUT, await_level, await_newest_level, check_new_data, compare, finish_jobs,
    write_new_data,
};
use super::directories::check_refused_hold;

const LEVEL_1: &[u8] = include_bytes!("../../../../testkit/fixtures/cluster-level1.tar.gz");
const LEVEL_6: &[u8] = include_bytes!("../../../../testkit/fixtures/cluster-level6.tar.gz");

/// The stopped nodes of an archive.
struct Released {
    // Dropped in this order: the processes before their directories.
    nodes: Cluster,
    home: TempDir,
    answers: Value,
}

impl Released {
    fn unpack(archive: &[u8]) -> Result<Self> {
        let home = tempfile::tempdir()?;
        tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(home.path())?;
        let nodes = Cluster::prepare(3, 3, |node, options| {
            let directory = home.path().join(node_id(node));
            options.for_failover().set("cluster.shards", "4").data_dir(&directory)
        })?;
        Ok(Self { nodes, answers: answers::read(home.path())?, home })
    }

    fn client(&self, node: usize) -> HttpClient {
        self.nodes.node(node).client().with_timeout(TIMEOUT)
    }

    fn compare(&self, node: usize) -> Result<()> {
        compare(self.nodes.node(node).port(), &self.answers["checks"])
    }
}

#[test]
fn a_whole_old_cluster_keeps_everything_and_reaches_the_newest_level() -> Result<()> {
    for archive in [LEVEL_1, LEVEL_6] {
        let mut old = Released::unpack(archive)?;
        old.nodes.start_all()?;
        (0..3).try_for_each(|node| old.compare(node))?;
        write_new_data(&mut old.client(1))?;
        finish_jobs(&mut old.client(2), &old.answers)?;
        old.nodes.await_feature_level()?;
    }
    Ok(())
}

#[test]
fn a_majority_of_level_1_serves_everything_and_the_third_node_catches_up() -> Result<()> {
    start_without_one_node(LEVEL_1)
}

#[test]
fn a_majority_of_level_6_serves_everything_and_the_third_node_catches_up() -> Result<()> {
    start_without_one_node(LEVEL_6)
}

fn start_without_one_node(archive: &[u8]) -> Result<()> {
    let mut old = Released::unpack(archive)?;
    (0..2).try_for_each(|node| old.nodes.spawn(node))?;
    for node in 0..2 {
        old.nodes.await_ready(node)?;
        old.compare(node)?;
        // The version of the missing node is unknown, so the level rises no further.
        await_level(&mut old.client(node), |_| json!(7))?;
    }
    write_new_data(&mut old.client(0))?;

    old.nodes.start_node(2)?;
    old.nodes.await_feature_level()?;
    retry("the third node to have the new keys in its own replicas", TIMEOUT, || {
        let page = old.nodes.document(2, "/v1/kv?prefix=new.&consistency=stale")?;
        ensure!(page["items"].as_array().map(Vec::len) == Some(8), "{page}");
        Ok(())
    })?;
    // Every majority now needs the third node.
    old.nodes.kill(0)?;
    old.nodes.await_agreement()?;
    old.compare(2)?;
    check_new_data(&mut old.client(2))?;
    finish_jobs(&mut old.client(2), &old.answers)
}

#[test]
fn a_backup_or_a_mirror_is_told_to_wait_until_the_level_has_risen() -> Result<()> {
    let mut old = Released::unpack(LEVEL_6)?;
    old.nodes.spawn(0)?;
    let step = Some(BackupStep::Describe(Intent::default()));
    let body = &BackupCall { step, ..BackupCall::default() }.encode_to_vec();
    let headers = &[("Content-Type", BACKUP_MEDIA_TYPE)];
    let request = Request { method: "POST", target: "/v1/backup", headers, body };
    retry("the node to say why it does not describe its cluster", TIMEOUT, || {
        let answer = old.client(0).send(&request)?;
        ensure!(answer.status == 503 && answer.text().contains("level 7"), "{}", answer.text());
        Ok(())
    })
}

#[test]
fn one_survivor_of_an_old_cluster_serves_everything_after_a_recovery() -> Result<()> {
    for archive in [LEVEL_1, LEVEL_6] {
        let mut old = Released::unpack(archive)?;
        run_in(old.home.path(), "cluster recover --yes --data-dir n1").exits(0);
        old.nodes.start_node(1)?;
        forget_versions(&mut old.answers);
        old.compare(1)?;
        write_new_data(&mut old.client(1))?;
        await_newest_level(&mut old.client(1))?;
    }
    Ok(())
}

/// A recovery gives new versions to the most recently written keys, and a new generation to each stream.
fn forget_versions(answers: &mut Value) {
    match answers {
        Value::Object(members) => {
            members.retain(|name, _| name != "version" && name != "generation");
            members.values_mut().for_each(forget_versions);
        }
        Value::Array(elements) => elements.iter_mut().for_each(forget_versions),
        _ => {}
    }
}

#[test]
fn a_node_of_level_1_refuses_a_held_upgrade_and_then_opens_without_it() -> Result<()> {
    let mut old = Released::unpack(LEVEL_1)?;
    check_refused_hold(old.nodes.node_mut(0))?;
    (0..2).try_for_each(|node| old.nodes.spawn(node))?;
    old.nodes.await_ready(0)?;
    old.compare(0)
}
