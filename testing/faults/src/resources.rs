//! Checks that memory and descriptors stay flat from round to round, and that nodes keep to their memory limit.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::operator::eventually;
use crate::site::{HOSTS, MIRROR, NAMES, NODES, ROUTERS, Site};

/// The time that sets the level. Histories, caches and remembered answers fill meanwhile.
const WARM_UP: Duration = Duration::from_secs(11 * 60);
/// Rounds are long on a slow machine, and the use after a single round depends on which processes that round has restarted.
const WARM_UP_ROUNDS: u32 = 6;

#[derive(Clone, Copy, Debug, Default)]
struct Use {
    mebibytes: usize,
    descriptors: usize,
}

/// The most that each kind of process has used between two rounds of the warm-up.
#[derive(Default)]
pub(crate) struct Levels {
    router: Use,
    mirror: Use,
    lsm: Use,
    memory: Use,
    first_check: Option<Instant>,
    rounds: u32,
}

impl Levels {
    /// After the warm-up, each process has to return to one and a half times its level, plus its history, 32 MiB and 32 descriptors.
    pub(crate) fn check(&mut self, site: &Site) -> Result<()> {
        self.rounds += 1;
        let warms_up = self.first_check.get_or_insert_with(Instant::now).elapsed() < WARM_UP
            || self.rounds <= WARM_UP_ROUNDS;
        let mut line = Vec::new();
        for host in HOSTS {
            let level = match host {
                MIRROR => &mut self.mirror,
                _ if ROUTERS.contains(&host) => &mut self.router,
                _ if site.has_tables(host) => &mut self.lsm,
                _ => &mut self.memory,
            };
            let used = eventually("resources to be released", || {
                let used = measure(site.hosts[host].id()?)?;
                let history = history_mebibytes(site, host)?;
                let is_flat = used.mebibytes <= level.mebibytes * 3 / 2 + 32 + history
                    && used.descriptors <= level.descriptors * 3 / 2 + 32;
                ensure!(
                    is_flat || warms_up,
                    "{} has grown from {level:?} to {used:?}",
                    NAMES[host]
                );
                Ok(used)
            })?;
            if warms_up {
                level.mebibytes = level.mebibytes.max(used.mebibytes);
                level.descriptors = level.descriptors.max(used.descriptors);
            }
            line.push(format!("{} {}/{}", NAMES[host], used.mebibytes, used.descriptors));
        }
        println!("  MiB/descriptors: {}", line.join(", "));
        check_peaks(site)
    }
}

/// Checks that no running node has exceeded its memory limit since its start. The pages of the executable do not count.
pub(crate) fn check_peaks(site: &Site) -> Result<()> {
    for node in NODES.chain([MIRROR]) {
        // A node that a fault has just ended has no figures.
        let Ok(process) = site.hosts[node].id() else { continue };
        let [Ok(peak), Ok(files)] =
            ["VmHWM:", "RssFile:"].map(|field| mebibytes_of(process, field))
        else {
            continue;
        };
        let peak = peak.saturating_sub(files);
        ensure!(peak as u64 <= site.memory_mib, "{} has used {peak} MiB", NAMES[node]);
    }
    Ok(())
}

/// The history that a node has in memory, up to the history's limit. A restore fills the history of some nodes, which is no leak.
fn history_mebibytes(site: &Site, host: usize) -> Result<usize> {
    if site.has_tables(host) {
        return Ok(0);
    }
    let mebibytes = site.metric(host, &["ringfort_history_bytes"]) >> 20;
    Ok(mebibytes.min(site.memory_mib / 8).try_into()?)
}

fn measure(process: u32) -> Result<Use> {
    Ok(Use {
        mebibytes: mebibytes_of(process, "RssAnon:")?,
        descriptors: fs::read_dir(format!("/proc/{process}/fd"))?.count(),
    })
}

fn mebibytes_of(process: u32, field: &str) -> Result<usize> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let size = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
    Ok(size.context("the process has ended")?.parse::<usize>()? / 1024)
}
