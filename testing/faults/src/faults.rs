//! The faults. Each begins, lasts while another one may come and go, and ends.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use ringfort_testkit::{Process, Random, ShimFaults, Signal, wait_until};

use crate::operator::{self, await_health, eventually, insist};
use crate::site::{BAD_DISK, ENTRIES, HOSTS, MIRROR, NAMES, NODES, ROUTERS, Site};
use crate::{Violation, network};

/// What a full disk has left. The log of the process is there too.
const LEFT_BYTES: u64 = 6 << 20;
/// The exit code of a node whose disk has failed.
const DISK_FAILED: i32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Fault {
    Kill,
    /// An orderly stop, as in a rolling restart that does not wait for health.
    Stop,
    Pause,
    /// A pause, from which the node wakes up without its network.
    PauseAndCut,
    Partition,
    OneWay,
    /// A host loses some of its links.
    Partial,
    PacketLoss,
    SlowDisk,
    FailingDisk,
    FullDisk,
    ClockJump,
    Overload,
    // The following ones do not begin during another fault.
    KillAll,
    FlippedBits,
    WipedDisk,
    /// The node is drained and removed, and joins again.
    Drain,
    RollingRestart,
    /// A restart with the other engine.
    Conversion,
}

/// Ends a fault.
type End = Box<dyn FnOnce(&mut Site) -> Result<()>>;

/// One fault, or two at the same time on different hosts.
#[derive(Debug)]
pub(crate) struct Episode {
    pub(crate) faults: Vec<(Fault, usize)>,
    time: Duration,
    random: Random,
}

pub(crate) fn pick<T: Copy>(random: &mut Random, from: &[T]) -> Option<T> {
    from.get(usize::try_from(random.below(from.len().max(1) as u64)).ok()?).copied()
}

impl Episode {
    /// `spares`: two nodes and a router are not restarted, so that a leak in them can grow.
    pub(crate) fn choose(random: &mut Random, allowed: &[Fault], spares: bool) -> Self {
        let mut faults: Vec<(Fault, usize)> = Vec::new();
        for _ in 0..1 + random.below(2) {
            let first = faults.first().copied();
            let hosts = |fault: Fault| {
                let is_free = |host: &usize| first.is_none_or(|(_, taken)| taken != *host);
                let is_spared = |host: &usize| {
                    spares && fault.restarts() && [0, 1, ROUTERS.start].contains(host)
                };
                Vec::from_iter(
                    fault.hosts().into_iter().filter(|host| is_free(host) && !is_spared(host)),
                )
            };
            let fits = |fault: &Fault| {
                first.is_none_or(|(first, _)| first != Fault::KillAll && *fault < Fault::KillAll)
                    && !hosts(*fault).is_empty()
            };
            let weighted =
                |fault| std::iter::repeat_n(fault, if fault == Fault::Kill { 7 } else { 1 });
            let fitting = Vec::from_iter(allowed.iter().copied().filter(fits).flat_map(weighted));
            faults.extend(
                pick(random, &fitting)
                    .and_then(|fault| Some((fault, pick(random, &hosts(fault))?))),
            );
        }
        let most_ms = if random.percent(10) { 15_000 } else { 4_000 };
        let time = Duration::from_millis(200 + random.below(most_ms));
        Self { faults, time, random: Random::new(random.next()) }
    }

    pub(crate) fn run(mut self, site: &mut Site) -> Result<()> {
        let mut ends = Vec::new();
        for (fault, host) in self.faults {
            // A power loss has the most to lose while writes are served. Some meet nodes that are still starting.
            if fault > Fault::KillAll || fault == Fault::KillAll && self.random.percent(80) {
                await_health(site)?;
            }
            println!("  {fault:?} of {} for {:?}", NAMES[host], self.time);
            ends.push(fault.begin(site, host, &mut self.random)?);
        }
        std::thread::sleep(self.time);
        ends.into_iter().rev().try_for_each(|end| end(site))?;
        // Often the next fault meets a node that is still starting.
        std::thread::sleep(Duration::from_millis(self.random.below(2_000)));
        Ok(())
    }
}

impl Fault {
    fn hosts(self) -> Vec<usize> {
        match self {
            Self::KillAll | Self::RollingRestart => vec![0],
            Self::FlippedBits | Self::WipedDisk => vec![BAD_DISK],
            Self::SlowDisk | Self::FailingDisk | Self::FullDisk => NODES.chain([MIRROR]).collect(),
            Self::PauseAndCut | Self::ClockJump | Self::Drain | Self::Conversion => NODES.collect(),
            Self::Overload => ENTRIES.collect(),
            _ => HOSTS.chain(NODES).collect(),
        }
    }

    fn restarts(self) -> bool {
        matches!(self, Self::Kill | Self::Stop | Self::FailingDisk | Self::FullDisk)
            || self >= Self::KillAll
    }

    fn begin(self, site: &mut Site, host: usize, random: &mut Random) -> Result<End> {
        match self {
            Self::Kill => kill(site, host..host + 1),
            Self::Stop => {
                await_listener(site, host)?;
                operator::stop(site, host).context(Violation)?;
                Ok(Box::new(move |site| site.hosts[host].spawn()))
            }
            Self::KillAll => cut_power(site),
            Self::Pause => {
                site.hosts[host].pause()?;
                Ok(Box::new(move |site| site.hosts[host].resume()))
            }
            Self::PauseAndCut => {
                let resume = Self::Pause.begin(site, host, random)?;
                let mend = self.cut(host, random)?;
                Ok(Box::new(move |site| {
                    resume(site)?;
                    std::thread::sleep(Duration::from_secs(1));
                    mend(site)
                }))
            }
            Self::Partition | Self::OneWay | Self::Partial | Self::PacketLoss => {
                self.cut(host, random)
            }
            Self::SlowDisk | Self::FailingDisk | Self::ClockJump => self.inject(site, host, random),
            Self::FullDisk => fill_disk(site, host),
            Self::Overload => overload(site, host),
            Self::FlippedBits => flip_bits(site, host, random),
            Self::WipedDisk => {
                site.kill(host)?;
                operator::start_empty(site, host, true)?;
                Ok(Box::new(|_| Ok(())))
            }
            Self::Drain => drain(site, host),
            Self::RollingRestart => Ok(Box::new(|site| {
                await_health(site)?;
                operator::roll(site, |_, options| options)
            })),
            Self::Conversion => {
                let engine = if site.has_tables(host) { "memory" } else { "lsm" };
                site.hosts[host].set_options(|options| options.set("storage.engine", engine));
                site.kill(host)?;
                site.hosts[host].spawn()?;
                Ok(Box::new(|_| Ok(())))
            }
        }
    }

    fn cut(self, host: usize, random: &mut Random) -> Result<End> {
        let joins = |other: &usize| *other == host || self == Self::Partition && random.percent(25);
        let (inside, mut outside): (Vec<_>, Vec<_>) = HOSTS.partition(joins);
        outside.retain(|_| self != Self::Partial || random.percent(50));
        let links = inside.iter().flat_map(|one| outside.iter().map(|other| (*one, *other)));
        let both = links.flat_map(|(one, other)| [(one, other), (other, one)]);
        let pairs = match self {
            Self::OneWay => Vec::from_iter(both.skip(random.percent(50).into()).step_by(2)),
            _ => both.collect(),
        };
        let percent = if self == Self::PacketLoss { 2 + random.below(30) } else { 100 };
        let name = format!("cut{host}");
        network::drop_packets(&name, &pairs, percent)?;
        Ok(Box::new(move |_| network::mend(&name)))
    }

    fn inject(self, site: &Site, host: usize, random: &mut Random) -> Result<End> {
        let mut faults = ShimFaults::default();
        match self {
            Self::SlowDisk => faults.sync_delay_us = 20_000 + random.below(600_000),
            Self::FailingDisk => faults.fails_syncs = true,
            _ => {
                faults.wall_clock_ahead_s =
                    pick(random, &[-86_400, -600, -5, 5, 600, 86_400]).unwrap_or(0);
            }
        }
        if self == Self::ClockJump {
            // A node does not start with a certificate from its future.
            await_listener(site, host)?;
        }
        site.hosts[host].shim()?.inject(faults)?;
        Ok(Box::new(move |site| {
            site.hosts[host].shim()?.inject(ShimFaults::default())?;
            if faults.fails_syncs { restart_after_failure(site, host) } else { Ok(()) }
        }))
    }
}

fn await_listener(site: &Site, host: usize) -> Result<()> {
    eventually("the process to listen", || site.document(host, "/livez").map(drop))
}

fn kill(site: &mut Site, hosts: std::ops::Range<usize>) -> Result<End> {
    hosts.clone().try_for_each(|host| site.kill(host))?;
    Ok(Box::new(|site| hosts.into_iter().try_for_each(|host| site.hosts[host].spawn())))
}

/// Ends all nodes at one moment, in the middle of slow syncs.
fn cut_power(site: &mut Site) -> Result<End> {
    let slow = ShimFaults { sync_delay_us: 30_000, ..ShimFaults::default() };
    site.hosts[NODES].iter().try_for_each(|node| node.shim()?.inject(slow))?;
    std::thread::sleep(Duration::from_millis(200));
    site.hosts[NODES].iter_mut().try_for_each(|node| node.signal(Signal::STOP))?;
    kill(site, NODES)
}

/// Whether these metrics of a host soon exceed a value.
fn exceeds(site: &Site, host: usize, metrics: &[&str], value: u64) -> bool {
    let has_risen = || Ok((site.metric(host, metrics) > value).then_some(()));
    wait_until("an effect", Duration::from_secs(8), has_risen).is_ok()
}

/// Whether a node has ended by itself. It may do so only with the code for a failed disk.
fn has_failed(site: &mut Site, host: usize) -> Result<bool> {
    let Err(ended) = site.hosts[host].require_running() else { return Ok(false) };
    match site.hosts[host].wait()?.code() {
        Some(DISK_FAILED) => Ok(true),
        _ => Err(ended.context(NAMES[host]).context(Violation)),
    }
}

fn restart_after_failure(site: &mut Site, host: usize) -> Result<()> {
    if !has_failed(site, host)? {
        // It may be about to end.
        site.hosts[host].signal(Signal::KILL)?;
        site.hosts[host].wait()?;
    }
    site.hosts[host].spawn()
}

fn fill_disk(site: &mut Site, host: usize) -> Result<End> {
    // A start may need room.
    exceeds(site, host, &["ringfort_log_syncs_total"], 0);
    let ballast = site.hosts[host].home().join("ballast");
    let file = File::create(&ballast)?;
    // In steps, because the node takes space too.
    loop {
        let disk = rustix::fs::fstatvfs(&file)?;
        let Some(spare @ 4096..) = (disk.f_bavail * disk.f_frsize).checked_sub(LEFT_BYTES) else {
            break;
        };
        let (flags, end) = (rustix::fs::FallocateFlags::empty(), file.metadata()?.len());
        match rustix::fs::fallocate(&file, flags, end, spare.min(4 << 20)) {
            Err(rustix::io::Errno::NOSPC) => break,
            result => result?,
        }
    }
    let is_noticed = exceeds(site, host, &["ringfort_disk_full"], 0);
    site.effects.count("a full disk", is_noticed)?;
    Ok(Box::new(move |site| {
        fs::remove_file(ballast)?;
        site.hosts[host].require_running().context(NAMES[host]).context(Violation)
    }))
}

fn overload(site: &mut Site, host: usize) -> Result<End> {
    let line = "bench --workload mixed --allow-absent --connections 600 --keys 500 --value-bytes 64 --warmup 0s --duration 1m";
    let log = Path::new("/run/bench.log");
    let refusals = [
        "ringfort_requests_refused_total",
        "ringfort_forward_requests_refused_total",
        "ringfort_router_requests_shed_total",
    ];
    let before = site.metric(host, &refusals);
    let mut bench = Process::start(site.command(host..host + 1, line), log)?;
    let is_noticed = exceeds(site, host, &refusals, before);
    site.effects.count("overload", is_noticed)?;
    Ok(Box::new(move |_| bench.kill().map(drop)))
}

fn drain(site: &Site, node: usize) -> Result<End> {
    let name = NAMES[node];
    insist(site, &format!("cluster drain {name} --yes"))?;
    Ok(Box::new(move |site| {
        insist(site, &format!("cluster drain {name} --yes --wait --timeout 60s"))?;
        operator::stop(site, node)?;
        eventually("the removal", || {
            let removed = site.run(NODES, &format!("cluster remove {name} --yes"));
            let left = site.document((node + 1) % NODES.end, "/v1/cluster/nodes")?;
            ensure!(left["nodes"][NODES.end - 1].is_null(), "{removed:?}");
            Ok(())
        })?;
        operator::start_empty(site, node, false)
    }))
}

/// Damages a running node, which reads most of it only at its next start. A node that cannot start is replaced.
fn flip_bits(site: &Site, node: usize, random: &mut Random) -> Result<End> {
    let reports = move |site: &Site| site.hosts[node].log_text().matches("damaged").count();
    let (mut files, before) = (Vec::new(), reports(site));
    open_files(site.hosts[node].data_dir(), &mut files)?;
    for _ in 0..1 + random.below(4) {
        let (path, file) = pick(random, &Vec::from_iter(&files)).context("no files")?;
        let (offset, mut byte) = (random.below(file.metadata()?.len().max(1)), [0]);
        if file.read_at(&mut byte, offset)? == 1 {
            file.write_all_at(&[byte[0] ^ (1 << random.below(8))], offset)?;
            println!("    at {offset} of {}", path.display());
        }
    }
    Ok(Box::new(move |site| {
        restart_after_failure(site, node)?;
        eventually("the damaged node", || match has_failed(site, node)? {
            true => operator::start_empty(site, node, true),
            false => site.document(node, "/readyz").map(drop),
        })?;
        let is_noticed = reports(site) > before;
        site.effects.count("a flipped bit", is_noticed)
    }))
}

/// Leaves out what the node deletes meanwhile.
fn open_files(path: &Path, files: &mut Vec<(PathBuf, File)>) -> std::io::Result<()> {
    let opened = match path.is_dir() {
        true => fs::read_dir(path)
            .and_then(|mut all| all.try_for_each(|entry| open_files(&entry?.path(), files))),
        false => File::options()
            .read(true)
            .write(true)
            .open(path)
            .map(|file| files.push((path.to_owned(), file))),
    };
    opened.or_else(
        |error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) },
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn episodes_have_every_fault_and_leave_spared_hosts_running() {
        let (mut random, mut seen) = (Random::new(1), BTreeSet::new());
        for spares in [false, true].repeat(500) {
            let faults = Episode::choose(&mut random, Fault::value_variants(), spares).faults;
            if let [(_, one), (second, other)] = faults[..] {
                assert!(one != other && second < Fault::KillAll, "{faults:?}");
            }
            assert!(!faults.iter().any(|(fault, host)| spares && fault.restarts() && *host < 2));
            seen.extend(faults.iter().map(|(fault, _)| *fault));
        }
        assert_eq!(Vec::from_iter(seen), Fault::value_variants());
    }
}
