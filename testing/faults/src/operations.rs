//! What an operator does while the faults of an episode go on: a rolling restart, a switchover or a restore.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringfort_testkit::{Process, Random, retry};

use crate::Violation;
use crate::backup::Archive;
use crate::closures::Strike;
use crate::contents::RESTORED;
use crate::faults::Fault;
use crate::operator::{self, TIMEOUT, await_health, eventually};
use crate::site::{ENTRIES, MIRROR_NODES, NAMES, NODES, Site};

/// How long a rolling restart waits for a host. A fault elsewhere can keep the host from becoming ready.
const PATIENCE: Duration = Duration::from_secs(4);

/// Completes an operation after the faults have ended, and checks its result.
pub(crate) type Finish<'a> = Box<dyn FnOnce(&mut Site) -> Result<()> + 'a>;

/// Stops a host in order. The stop can explain closed connections.
pub(crate) fn stop_for_restart(site: &mut Site, host: usize) -> Result<()> {
    let began = Instant::now();
    operator::stop(site, host).context(Violation)?;
    site.excuses.strikes.push(Strike { fault: Fault::Stop, host, period: began..Instant::now() });
    Ok(())
}

/// Restarts hosts one after the other.
pub(crate) fn roll(site: &mut Site, hosts: impl Iterator<Item = usize>) -> Result<()> {
    for host in hosts {
        stop_for_restart(site, host)?;
        site.hosts[host].spawn()?;
        if retry("readiness", PATIENCE, || site.document(host, "/readyz")).is_err() {
            println!("    {} is not ready yet", NAMES[host]);
        }
    }
    Ok(())
}

/// Begins a switchover to the mirror. The faults may cancel it. In the end, the five nodes are the primary again.
pub(crate) fn switch_over(site: &Site) -> Result<Finish<'static>> {
    operator::await_mirror(site, MIRROR_NODES)?;
    let line = format!("mirror switchover --yes --to {}", site.urls(MIRROR_NODES)[0]);
    let began = Instant::now();
    let mut command = Process::start(site.command(NODES, &line), Path::new("/run/switchover.log"))?;
    Ok(Box::new(move |site| {
        let status = command.wait(TIMEOUT)?;
        await_health(site)?;
        let has_switched = operator::fail_back(site).context(Violation)?;
        if status.success() && !has_switched {
            return Err(anyhow::anyhow!("a switchover was reported, and has not happened")
                .context(Violation));
        }
        site.excuses.switchovers.push(began..Instant::now());
        site.effects.count("a switchover", has_switched, 25)
    }))
}

/// Begins to restore one range of a backup, slowly. In the end, the command is often killed, and is then resumed as the manual says.
pub(crate) fn restore<'a>(
    site: &Site,
    archive: &'a Archive,
    random: &mut Random,
) -> Result<Finish<'a>> {
    // The backup of the present round is newer, so `--replace` needs a chosen point: the archive's last one.
    let mut ranges = Vec::from_iter(archive.ranges().into_iter().map(|it| it + " --at 1ms"));
    if random.percent(50) {
        ranges.reverse();
    }
    let first = ranges.remove(0);
    // A restore that is killed must still be running then. Any other restore has to replay a whole round in time.
    let is_killed = random.percent(50);
    let rate = if is_killed { "100KiB" } else { "4MiB" };
    let slowly = site.command(ENTRIES, &archive.command(&format!("{first} --rate {rate}")));
    let mut command = Process::start(slowly, Path::new("/run/restore.log"))?;
    eventually("the restore to close its range", || {
        let has_begun = is_restoring(site)? || command.poll()?.is_some();
        ensure!(has_begun, "{}", command.log_tail());
        Ok(())
    })?;
    Ok(Box::new(move |site| {
        let status = if is_killed { command.kill() } else { command.wait(5 * TIMEOUT) }?;
        await_health(site)?;
        if is_killed {
            let is_closed = is_restoring(site)?;
            site.effects.count("an interrupted restore", is_closed, 25)?;
        }
        if !status.success() {
            println!("    the restore has ended with {status}");
            eventually("the restore to end", || {
                let options = if is_restoring(site)? { "--resume" } else { &first };
                site.run(ENTRIES, &archive.command(options))
            })?;
        }
        for range in ranges {
            eventually("a restore", || site.run(ENTRIES, &archive.command(&range)))?;
        }
        archive.contents.require_at(site, RESTORED).context("a restore under faults")
    }))
}

/// Each node reports only the closed ranges of its own replicas.
fn is_restoring(site: &Site) -> Result<bool> {
    for node in NODES {
        if site.document(node, "/v1/cluster")?["restoring_prefix"].is_string() {
            return Ok(true);
        }
    }
    Ok(false)
}
