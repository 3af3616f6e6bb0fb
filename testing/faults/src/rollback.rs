//! The rollback of the primary: after a round, all its nodes get the disks that they had before the round.
//!
//! The mirror, a watcher and a continuous backup have seen the lost writes, and each has to notice that the history is another one.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::Random;
use tempfile::TempDir;

use crate::Violation;
use crate::backup::Backup;
use crate::contents::{Contents, database_of};
use crate::operator::{self, await_health, await_mirror, await_state, eventually};
use crate::redis_caller::RedisCaller;
use crate::site::{ENTRIES, MIRROR_NODES, NAMES, NODES, Site};
use crate::workloads::redis;
use crate::workloads::watcher::Watcher;

/// The key that the primary accepts after its rollback.
const LATER: &str = "after-the-rollback";

/// Images of the disks of all nodes, of one moment.
pub(crate) struct Images {
    directory: TempDir,
    generation: u64,
}

impl Images {
    pub(crate) fn take(site: &mut Site) -> Result<Self> {
        let (directory, generation) = (TempDir::new()?, generation_of(site)?);
        while_off(site, |disk, name| copy(disk, &directory.path().join(name)))?;
        Ok(Self { directory, generation })
    }

    /// Loses the round with this prefix and these contents, and follows one of the manual's two remedies.
    pub(crate) fn put_back(
        self,
        site: &mut Site,
        prefix: &str,
        lost: &Contents,
        random: &mut Random,
    ) -> Result<()> {
        let (mut watcher, mut caller) = (Watcher::default(), site.caller(ENTRIES));
        watcher.await_state(&mut caller, prefix)?;
        let backup = Backup::start(site)?;
        let has_switched = generation_of(site)? > self.generation;
        while_off(site, |disk, name| {
            fs::remove_dir_all(disk)?;
            copy(&self.directory.path().join(name), disk)
        })?;
        if has_switched {
            println!("    the images are older than a switchover");
            await_state(site, &NODES, "fenced").context(Violation)?;
            await_state(site, &MIRROR_NODES, "broken").context(Violation)?;
            site.run(NODES, "mirror promote --accept-loss --yes")?;
        }
        caller
            .insist(|caller| caller.put(&format!("/v1/kv/{prefix}{LATER}"), "1"))
            .context(Violation)?;
        redis::edit_once(&mut RedisCaller::new(database_of(prefix), 0)?, 1)?;
        let contents = Contents::read(site, prefix)?;
        ensure!(contents.values.keys().eq([LATER]), "the rollback has left keys of the round");

        watcher.await_state(&mut caller, prefix).context(Violation)?;
        watcher.gone.context("a watcher has not noticed the rollback").context(Violation)?;
        await_state(site, &MIRROR_NODES, "broken").context(Violation)?;
        for line in ["mirror switchover --yes", "mirror resync --yes"] {
            let refusal = site.run(MIRROR_NODES, line).err();
            refusal
                .with_context(|| format!("{line} drops the only copy of writes"))
                .context(Violation)?;
        }
        backup.finish(site, prefix, contents.clone())?;

        if random.percent(50) {
            println!("    the mirror copies the primary again");
            site.run(MIRROR_NODES, "mirror resync --accept-loss --yes")?;
            await_mirror(site, MIRROR_NODES)?;
            contents.require_at(site, prefix)
        } else {
            println!("    the mirror is promoted");
            promote(site)?;
            lost.require_at(site, prefix)
        }
    }
}

fn generation_of(site: &Site) -> Result<u64> {
    let status = eventually("the primary's status", || operator::mirror_status(site, &NODES))?;
    status["generation"].as_u64().context("no generation")
}

/// Keeps the data of the mirror, and returns the role of primary to the five nodes.
fn promote(site: &Site) -> Result<()> {
    site.run(MIRROR_NODES, "mirror promote --accept-loss --yes")?;
    await_state(site, &NODES, "fenced").context(Violation)?;
    let directory = TempDir::new()?;
    let file = directory.path().join("lost.jsonl");
    site.run(NODES, &format!("mirror rejoin --save-lost {} --yes", file.display()))?;
    let saved = fs::read_to_string(file)?.find(LATER);
    saved.context("the rejoin has not saved a lost write").context(Violation)?;
    eventually("the failback", || operator::fail_back(site)).map(drop)
}

/// Cuts the power of all nodes, calls `change` with the data directory and the name of each, and starts the nodes again.
fn while_off(site: &mut Site, change: impl Fn(&Path, &str) -> Result<()>) -> Result<()> {
    NODES.into_iter().try_for_each(|node| site.kill(node))?;
    for node in NODES {
        site.hosts[node].lose_names()?;
        change(site.hosts[node].data_dir(), NAMES[node])?;
    }
    NODES.into_iter().try_for_each(|node| site.hosts[node].spawn())?;
    await_health(site)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("--archive").args([from, to]).status()?;
    ensure!(status.success(), "cp has ended with {status}");
    Ok(())
}
