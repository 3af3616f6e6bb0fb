//! Several survivors on different machines, damaged ones, and directories that do not belong together.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Cluster, ServerOptions, wait_until};
use serde_json::Value;

use super::support::{
    TIMEOUT, await_applied, await_three_copies, copy_directory, files_of, get, kept,
    key_of_each_shard, put, recover,
};
use crate::server::{disk_engine, with_small_segments};

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}

/// Which of the first two nodes have a replica of each shard.
fn surviving_replicas(cluster: &Cluster) -> Result<Vec<Vec<usize>>> {
    let map = cluster.document(0, "/v1/cluster/shards")?;
    let survivors = |shard: &Value| {
        let holds = |node: &usize| shard["replicas"].to_string().contains(&format!("\"n{node}\""));
        (0..2).filter(holds).collect()
    };
    Ok(map["shards"].as_array().context("no shards")?.iter().map(survivors).collect())
}

#[test]
fn two_of_five_nodes_continue_by_way_of_a_report_and_a_plan() -> Result<()> {
    let mut cluster = Cluster::start(5, 3, |node, options| {
        let engine = if node == 1 { disk_engine() } else { "memory" };
        with_small_segments(options.for_failover())
            .set("storage.engine", engine)
            .set("cluster.shards", "16")
    })?;
    let (keys, survivors) =
        (key_of_each_shard(cluster.node(0), "k")?, surviving_replicas(&cluster)?);
    for (key, nodes) in keys.iter().zip(&survivors) {
        put(cluster.node(0), key, key)?;
        nodes.iter().try_for_each(|node| await_applied(cluster.node(*node), key, key))?;
    }
    cluster.kill_all()?;
    let directories: Vec<PathBuf> = (0..5).map(|of| cluster.node(of).data_dir().into()).collect();
    let all: Vec<&Path> = directories.iter().map(PathBuf::as_path).collect();
    recover(&all[..4], &["--yes"])?.expect(3, "needs no recovery")?;

    let report = cluster.node(1).home().join("n1.report");
    recover(&[all[1]], &["--write-report", text(&report)?])?.expect(0, "report of node n1")?;
    let with_report = ["--report", text(&report)?];
    recover(&all[..2], &with_report)?.expect(2, "node n1 is given twice")?;
    recover(&[all[0]], &with_report)?.expect(2, "confirm with --yes")?;
    let before = files_of(all[0])?;
    let planned = recover(&[all[0]], &[&with_report[..], &["--dry-run", "-o", "json"]].concat())?;
    let planned = planned.json()?;
    ensure!(files_of(all[0])? == before, "a dry run has changed files");
    let results = ["emptied", "rebuilt", "intact"];
    for (shard, nodes) in survivors.iter().enumerate() {
        ensure!(planned["shards"][shard]["result"] == results[nodes.len()], "{planned}");
    }
    ensure!((0..3).all(|count| survivors.iter().any(|nodes| nodes.len() == count)));
    ensure!(planned["catalog"]["result"] == "rebuilt", "{planned}");
    let done = recover(&[all[0]], &[&with_report[..], &["--yes"]].concat())?;
    println!("{}", done.expect(0, "--plan recovery.plan")?.stdout);

    // The other survivor starts too early.
    cluster.spawn(0)?;
    wait_until("the second start of n0", TIMEOUT, || {
        Ok(cluster.node(0).log_text().matches("serving clients").nth(1).map(drop))
    })?;
    cluster.spawn(1)?;
    ensure!(cluster.node_mut(1).wait()?.code() == Some(3));
    cluster.stopped(1);
    ensure!(cluster.node(1).log_text().contains("--plan"), "{}", cluster.node(1).log_text());

    let plan = all[0].join("recovery.plan");
    let with_plan = ["--plan", text(&plan)?, "--yes"];
    recover(&[all[2]], &with_plan)?.expect(3, "not among the survivors")?;
    recover(&[all[4]], &["--yes"])?.expect(3, "a node answers at the address of n0 ")?;
    recover(&[all[1]], &with_plan)?.expect(0, "Recovery 1 is recorded.")?;
    recover(&[all[1]], &with_plan)?.expect(0, "recorded already")?;
    cluster.start_node(1)?;
    let new = cluster.add(with_small_segments)?;
    cluster.start_node(new)?;
    await_three_copies(&cluster, new)?;
    for (key, nodes) in keys.iter().zip(&survivors) {
        let expected = (!nodes.is_empty()).then(|| key.clone());
        ensure!(get(cluster.node(new), key)? == expected, "{key} on {nodes:?}");
        put(cluster.node(1), key, "2")?;
        await_applied(cluster.node(new), key, "2")?;
    }

    // Once more, from the node that has joined since.
    cluster.kill_all()?;
    let newest = cluster.node(new).data_dir().to_owned();
    recover(&[&newest, all[3]], &["--yes"])?.expect(3, "leave them out")?;
    recover(&[all[4]], &["--yes"])?.expect(0, "Recovery 1 is recorded.")?;
    recover(&[all[0], all[4]], &["--yes"])?.expect(2, "separate recovery")?;
    recover(&[&newest], &["--yes"])?.expect(0, "Recovery 2 is recorded")?;
    cluster.start_node(new)?;
    for key in &keys {
        ensure!(get(cluster.node(new), key)?.as_deref() == Some("2"), "{key}");
    }
    Ok(())
}

#[test]
fn the_only_copies_continue_with_what_damage_has_left() -> Result<()> {
    let options = with_small_segments(ServerOptions::new()).set("cluster.shards", "2");
    let mut server = options.start()?;
    let keys = key_of_each_shard(&server, "k")?;
    for (key, value) in [(&keys[0], "early"), (&keys[1], "early"), (&keys[0], "to be damaged")] {
        put(&server, key, value)?;
    }
    let lost_version = put(&server, &keys[0], "behind the damage")?;
    put(&server, &keys[1], "late")?;
    server.kill()?;
    for (name, mut content) in files_of(server.data_dir())? {
        if let Some(at) = content.windows(13).position(|bytes| bytes == b"to be damaged") {
            content[at] ^= 1;
            fs::write(server.data_dir().join(name), content)?;
        }
    }
    let done = recover(&[server.data_dir()], &["--yes", "-o", "json"])?.json()?;
    ensure!(done["shards"][0]["copies"][0]["health"] == "log_damaged", "{done}");
    ensure!(done["shards"][1]["result"] == "intact", "{done}");
    server.restart()?;
    ensure!(get(&server, &keys[0])?.as_deref() == Some("early"));
    ensure!(get(&server, &keys[1])?.as_deref() == Some("late"));
    let second = put(&server, &keys[0], "anew")?;
    ensure!(second > lost_version);

    // The undamaged shard has gone on since. From the old data, it must not issue the same versions again.
    let again = recover(&[&kept(&server, 1)?], &["--dry-run", "-o", "json"])?.json()?;
    ensure!(again["shards"][1]["result"] == "rebuilt", "{again}");
    let mut stranger = with_small_segments(ServerOptions::new()).start()?;
    stranger.kill()?;
    let plan = server.data_dir().join("recovery.plan");
    recover(&[stranger.data_dir()], &["--plan", text(&plan)?])?.expect(2, "belongs to cluster")?;

    // Now the store of that shard is lost, and the cached catalog too.
    server.kill()?;
    for name in files_of(server.data_dir())?.keys() {
        if name.starts_with("snap-00000001-") || name == "catalog.bin" {
            fs::remove_file(server.data_dir().join(name))?;
        }
    }
    recover(&[server.data_dir()], &["--yes"])?.expect(0, "(unusable)")?.expect(0, "all keys")?;
    server.restart()?;
    ensure!(get(&server, &keys[0])?.is_none());
    ensure!(get(&server, &keys[1])?.as_deref() == Some("late"));
    ensure!(put(&server, &keys[0], "again")? > second);
    Ok(())
}

#[test]
fn directories_and_files_that_do_not_belong_are_refused() -> Result<()> {
    let start = || with_small_segments(ServerOptions::new()).set("cluster.shards", "1").start();
    let (mut one, mut other) = (start()?, start()?);
    one.kill()?;
    other.kill()?;
    let (data_dir, copy, missing) =
        (one.data_dir(), one.home().join("copy"), one.home().join("no"));
    copy_directory(data_dir, &copy)?;
    let before = files_of(data_dir)?;
    recover(&[data_dir, other.data_dir()], &["--yes"])?.expect(2, "belongs to cluster")?;
    recover(&[data_dir, &data_dir.join(".")], &["--yes"])?.expect(2, "given twice")?;
    recover(&[data_dir, &copy], &["--yes"])?.expect(2, "given twice")?;
    recover(&[&missing], &["--yes", "-o", "json"])?.expect(2, "{\"error\":")?;
    ensure!(!missing.exists());

    let (report, identity) = (one.home().join("report"), data_dir.join("identity.json"));
    recover(&[data_dir], &["--write-report", text(&identity)?])?.expect(2, "another file")?;
    let nowhere = missing.join("report");
    recover(&[data_dir], &["--write-report", text(&nowhere)?])?.expect(4, "again")?;
    // As `mktemp` leaves it.
    fs::write(&report, "")?;
    recover(&[data_dir], &["--write-report", text(&report)?])?.expect(0, "")?;
    recover(&[data_dir], &["--plan", text(&report)?])?.expect(2, "it is not the plan")?;
    let bytes = fs::read(&report)?;
    fs::write(&report, &bytes[..bytes.len() - 1])?;
    recover(&[data_dir], &["--report", text(&report)?])?.expect(2, "it is damaged")?;
    ensure!(files_of(data_dir)? == before);
    Ok(())
}
