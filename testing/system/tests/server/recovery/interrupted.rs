//! A power loss after each sync of the command, of the start that executes the plan, and of the start that sets old data aside.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ringfort_cluster::control::{Identity, RecoveryId};
use ringfort_node::recovery::{RecoveryFile, Rejoin};
use ringfort_testkit::{Cluster, Process, Server, ServerOptions, Shim, ShimOptions, wait_until};

use super::support::{
    TIMEOUT, await_applied, command, copy_directory, files_of, get, key_of_each_shard, put, recover,
};
use crate::server::{disk_engine, with_small_segments};

fn holding_syncs(seed: u64) -> ShimOptions {
    ShimOptions { hold_syncs: true, leak_percent: 30, seed, ..ShimOptions::default() }
}

/// Runs the command, and cuts the power when so many syncs are complete. Returns whether it had ended before.
fn interrupt_command(root: &Path, home: &Path, data_dirs: &[&Path], syncs: u64) -> Result<bool> {
    let shim = Shim::new(root, home)?;
    let mut command = command(data_dirs, &["--yes"])?;
    shim.apply(&mut command, &holding_syncs(syncs))?;
    let mut process = Process::start(command, &home.join("log"))?;
    let has_ended = wait_until("the syncs of the command", TIMEOUT, || {
        if let Some(status) = process.poll()? {
            ensure!(status.success(), "{}", process.log_text());
            return Ok(Some(true));
        }
        let done = shim.stats().map_or(0, |stats| stats.syncs + stats.directory_syncs);
        Ok(if done >= syncs { Some(false) } else { shim.let_syncs_go().map(|_| None)? })
    })?;
    if !has_ended {
        process.kill()?;
    }
    shim.lose_names(|all| if syncs.is_multiple_of(2) { 0 } else { all })?;
    Ok(has_ended)
}

/// Starts a node, and cuts the power when so many syncs are complete. Returns whether it had logged `end` before.
fn interrupt_start(server: &mut Server, syncs: u64, end: &str) -> Result<bool> {
    let logged = server.log_text().len();
    server.set_options(|options| options.shim(holding_syncs(syncs)));
    server.spawn()?;
    let has_ended = wait_until("the syncs of a start", TIMEOUT, || {
        if server.log_text()[logged..].contains(end) {
            return Ok(Some(true));
        }
        server.require_running()?;
        let done = server.shim_stats().map_or(0, |stats| stats.syncs + stats.directory_syncs);
        Ok(if done >= syncs { Some(false) } else { server.let_syncs_go().map(|_| None)? })
    });
    let log = || format!("after {syncs} syncs; the log:\n{}", &server.log_text()[logged..]);
    let has_ended = has_ended.with_context(log)?;
    server.kill()?;
    server.set_options(|options| options.shim(ShimOptions::default()));
    Ok(has_ended)
}

/// Puts a saved directory back. The power loss of the last process comes first: it would bring files of that process into the saved state.
fn restore(server: &mut Server, saved: &Path) -> Result<()> {
    server.lose_names()?;
    copy_directory(saved, server.data_dir())
}

#[test]
fn the_command_finishes_what_a_power_loss_has_interrupted() -> Result<()> {
    let root = tempfile::tempdir()?;
    let (machine, saved) = (root.path().join("machine"), root.path().join("saved"));
    let directories: Vec<PathBuf> = (0..5).map(|node| machine.join(node.to_string())).collect();
    directories.iter().try_for_each(std::fs::create_dir_all)?;
    let mut cluster = Cluster::start(5, 5, |node, options| {
        let options = with_small_segments(options.for_failover()).set("cluster.shards", "2");
        if node < 2 { options.data_dir(&directories[node]) } else { options }
    })?;
    // The first survivor misses a write to each shard.
    let keys = key_of_each_shard(cluster.node(0), "k")?;
    for (value, stops) in [("old", 0), ("new", 1)] {
        for key in &keys {
            put(cluster.node(stops), key, value)?;
            await_applied(cluster.node(stops), key, value)?;
        }
        cluster.kill(stops)?;
    }
    cluster.kill_all()?;
    copy_directory(&machine, &saved)?;
    let survivors = [directories[0].as_path(), directories[1].as_path()];
    let mut half_done = 0;
    for syncs in 1.. {
        copy_directory(&saved, &machine)?;
        let home = tempfile::tempdir_in(root.path())?;
        let has_ended = interrupt_command(&machine, home.path(), &survivors, syncs)?;
        let has_plan =
            |of: &Path| Ok(files_of(of)?["identity.json"].starts_with(b"{\n  \"format\": 5"));
        let taken = survivors.map(has_plan).into_iter().collect::<Result<Vec<_>>>()?;
        ensure!(!has_ended || taken == [true, true], "the command ended before its last sync");
        recover(&survivors, &["--yes"])?.expect(0, "Recovery 1 is recorded")?;
        ensure!(
            files_of(survivors[0])?["recovery.plan"] == files_of(survivors[1])?["recovery.plan"]
        );
        half_done += usize::from(taken[0] != taken[1]);
        if has_ended || (taken[0] != taken[1] && half_done == 1) {
            cluster.spawn(0)?;
            cluster.start_node(1)?;
            cluster.await_ready(0)?;
            for key in &keys {
                ensure!(get(cluster.node(0), key)?.as_deref() == Some("new"), "{syncs} syncs");
            }
            cluster.kill_all()?;
        }
        if has_ended {
            println!("{syncs} power losses, {half_done} between the two directories");
            break;
        }
    }
    ensure!(half_done > 0, "no power loss fell between the two directories");
    Ok(())
}

/// A stopped cluster of two. The first node has the plan of a recovery, and its shard has a store on disk and a log behind it.
fn cluster_with_plan(engine: &str) -> Result<Cluster> {
    let mut cluster = Cluster::start(2, 2, |_, options| {
        let options = with_small_segments(options.for_failover());
        options
            .set("cluster.shards", "1")
            .set("storage.engine", engine)
            .shim(ShimOptions::default())
    })?;
    put(cluster.node(0), "flushed", "1")?;
    let data_dir = cluster.node(0).data_dir();
    let has_store = |name: &String| name.starts_with("snap-00000001-") && name.ends_with(".snap");
    // The log is cut some writes after the flush.
    let mut more = 0;
    while more < 4 {
        put(cluster.node(0), "filler", &"x".repeat(200 << 10))?;
        let files = std::fs::read_dir(data_dir)?.flatten();
        let mut names = files.map(|file| file.file_name().to_string_lossy().into_owned());
        let has_tables = std::fs::read_dir(data_dir.join("tables")).is_ok_and(|of| of.count() > 0);
        more +=
            usize::from(has_tables || names.any(|name| has_store(&name)) || engine == "rocksdb");
    }
    put(cluster.node(0), "logged", "2")?;
    cluster.kill_all()?;
    cluster.node_mut(0).lose_names()?;
    recover(&[cluster.node(0).data_dir()], &["--yes"])?.expect(0, "")?;
    Ok(cluster)
}

fn interrupt_the_first_start(engine: &str) -> Result<()> {
    let mut cluster = cluster_with_plan(engine)?;
    let server = cluster.node_mut(0);
    let saved = server.home().join("saved");
    copy_directory(server.data_dir(), &saved)?;
    for syncs in 1.. {
        let has_ended = interrupt_start(server, syncs, "recovered from a lost majority")?;
        server.restart()?;
        for (key, value) in [("flushed", "1"), ("logged", "2")] {
            ensure!(get(server, key)?.as_deref() == Some(value), "{key} after {syncs} syncs");
        }
        ensure!(put(server, "logged", "3")? > 1 << 40, "after {syncs} syncs");
        ensure!(server.terminate()?.success());
        if has_ended {
            println!("{engine}: {syncs} power losses");
            ensure!(syncs > 10);
            return Ok(());
        }
        restore(server, &saved)?;
    }
    Ok(())
}

#[test]
fn a_start_with_the_memory_engine_finishes_an_interrupted_one() -> Result<()> {
    interrupt_the_first_start("memory")
}

#[test]
#[ignore = "slow: a start for each sync, with an engine on disk"]
fn slow_a_start_with_an_engine_on_disk_finishes_an_interrupted_one() -> Result<()> {
    interrupt_the_first_start(disk_engine())
}

#[test]
fn a_lost_node_sets_all_its_data_aside_in_spite_of_power_losses() -> Result<()> {
    let options = with_small_segments(ServerOptions::new()).shim(ShimOptions::default());
    let mut server = options.set("cluster.shards", "1").start()?;
    put(&server, "key", "acknowledged")?;
    ensure!(server.terminate()?.success());
    let (data_dir, saved) = (server.data_dir().to_owned(), server.home().join("saved"));
    // A node that stops right after its start may leave a name without a sync, or this incomplete file, which is no data.
    server.lose_names()?;
    let incomplete = data_dir.join("catalog.bin.tmp");
    if incomplete.exists() {
        std::fs::remove_file(incomplete)?;
    }
    let old = files_of(&data_dir)?;
    let Identity::Current(identity) = Identity::decode(&old["identity.json"])? else {
        anyhow::bail!("an identity of an earlier format");
    };
    // The node has heard of a recovery, and none of its survivors runs at present.
    let seed = std::net::TcpListener::bind("127.0.0.1:0")?;
    seed.set_nonblocking(true)?;
    let rejoin = Rejoin {
        incarnation: identity.name.incarnation,
        directory: "before-recovery-1".to_owned(),
        recovery: RecoveryId { number: 1, random: 1 },
        seeds: vec![seed.local_addr()?.to_string()],
    };
    std::fs::write(data_dir.join("recovery.rejoin"), rejoin.encode())?;
    std::fs::write(data_dir.join("node.pem"), "of the operator")?;
    copy_directory(&data_dir, &saved)?;
    for syncs in 1.. {
        let has_ended = interrupt_start(&mut server, syncs, "rejoins empty")?;
        while seed.accept().is_ok() {}
        server.spawn()?;
        // It asks at its seed.
        wait_until("the node to look for its cluster", TIMEOUT, || Ok(seed.accept().ok()))?;
        ensure!(files_of(&data_dir.join("before-recovery-1"))? == old, "after {syncs} syncs");
        let left: Vec<_> = files_of(&data_dir)?.into_keys().collect();
        ensure!(left == ["identity.json", "node.pem", "recovery.rejoin"], "{left:?}");
        server.kill()?;
        if has_ended {
            println!("{syncs} power losses");
            ensure!(syncs > 5);
            break;
        }
        restore(&mut server, &saved)?;
    }
    Ok(())
}
