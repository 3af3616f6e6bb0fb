//! The faults. Each begins, lasts while another one may come and go, and ends.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use ringfort_testkit::{Random, ShimFaults, Signal};

use crate::closures::Strike;
use crate::network::Loss;
use crate::operator::{self, await_listener, eventually, insist};
use crate::site::{BAD_DISK, ENTRIES, HOSTS, MIRROR, NAMES, NODES, Site};
use crate::{Violation, downtime, lasting, network, pressure};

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
    /// A firewall resets the connections of a host. Its followers then elect a new leader while the host still leads.
    Reset,
    SlowDisk,
    FailingDisk,
    FullDisk,
    ClockJump,
    Overload,
    /// A fault of `--lasting` that stays long enough for the cluster to work around it.
    Lasting,
    // The following ones do not begin during another fault.
    /// All nodes lose their power, and their machines boot again.
    KillAll,
    /// The mirror is down until the history of one shard has lost its position, and then copies that shard again.
    Outrun,
    FlippedBits,
    WipedDisk,
    /// The node is drained and removed, and joins again.
    Drain,
    /// A restart with the other engine.
    Conversion,
    FullMemory,
    Cordon,
    // The following ones are operations. They concern no single host, and run during the other faults.
    RollingRestart,
    /// The mirror becomes the primary, and gives the role back at the end.
    Switchover,
    /// The backup of the last round is restored under another prefix.
    Restore,
    /// After a round, all nodes get the disks that they had before the round.
    Rollback,
}

/// Ends a fault.
pub(crate) type End = Box<dyn FnOnce(&mut Site) -> Result<()>>;

pub(crate) fn pick<T: Copy>(random: &mut Random, from: &[T]) -> Option<T> {
    from.get(usize::try_from(random.below(from.len().max(1) as u64)).ok()?).copied()
}

impl Fault {
    /// The hosts that the fault can strike. An operation strikes no host.
    pub(crate) fn hosts(self) -> Vec<usize> {
        match self {
            Self::RollingRestart | Self::Switchover | Self::Restore | Self::Rollback => Vec::new(),
            Self::KillAll | Self::FullMemory => vec![0],
            Self::Outrun => vec![MIRROR],
            Self::FlippedBits | Self::WipedDisk => vec![BAD_DISK],
            Self::SlowDisk | Self::FailingDisk | Self::FullDisk => NODES.chain([MIRROR]).collect(),
            Self::PauseAndCut
            | Self::ClockJump
            | Self::Drain
            | Self::Conversion
            | Self::Lasting
            | Self::Cordon => NODES.collect(),
            Self::Overload => ENTRIES.collect(),
            _ => HOSTS.chain(NODES).collect(),
        }
    }

    pub(crate) fn restarts(self) -> bool {
        matches!(self, Self::Kill | Self::Stop | Self::FailingDisk | Self::FullDisk)
            || (Self::KillAll..=Self::Conversion).contains(&self)
    }

    /// Begins the fault. Ending the fault records its period, which can explain closed connections.
    pub(crate) fn strike(self, site: &mut Site, host: usize, random: &mut Random) -> Result<End> {
        let began = Instant::now();
        let end = self.begin(site, host, random)?;
        Ok(Box::new(move |site| {
            end(site)?;
            site.excuses.strikes.push(Strike { fault: self, host, period: began..Instant::now() });
            Ok(())
        }))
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
            Self::Partition | Self::OneWay | Self::Partial | Self::PacketLoss | Self::Reset => {
                self.cut(host, random)
            }
            Self::SlowDisk | Self::FailingDisk | Self::ClockJump => self.inject(site, host, random),
            Self::FullDisk => pressure::fill_disk(site, host),
            Self::FullMemory => pressure::fill_memory(site),
            Self::Outrun => pressure::outrun_mirror(site, random),
            Self::Overload => pressure::overload(site, host),
            Self::Lasting => {
                await_listener(site, host)?;
                lasting::begin_any(site, host, random)
            }
            Self::Cordon => {
                let name = NAMES[host];
                insist(site, &format!("cluster cordon {name} --yes"))?;
                Ok(Box::new(move |site| insist(site, &format!("cluster uncordon {name}"))))
            }
            Self::FlippedBits => flip_bits(site, host, random),
            Self::WipedDisk => {
                site.kill(host)?;
                operator::start_empty(site, host, true)?;
                Ok(Box::new(|_| Ok(())))
            }
            Self::Drain => drain(site, host),
            Self::RollingRestart | Self::Switchover | Self::Restore | Self::Rollback => {
                bail!("{self:?} strikes no host")
            }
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
        let loss = match self {
            Self::PacketLoss => Loss::Percent(2 + random.below(30)),
            Self::Reset => Loss::Reset,
            _ => Loss::Percent(100),
        };
        let name = format!("cut{host}");
        network::drop_packets(&name, &pairs, loss)?;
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
    let start = kill(site, NODES)?;
    downtime::reboot(site.kills).map(|()| start)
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
        site.effects.count("a flipped bit", is_noticed, 1)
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
