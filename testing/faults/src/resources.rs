//! Checks that memory and descriptors stay flat from round to round, and that nodes keep to their memory limit.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::operator::eventually;
use crate::site::{HOSTS, MIRROR, NAMES, NODES, ROUTERS, Site};

/// The time that sets the level. Histories, caches and remembered answers fill meanwhile.
const WARM_UP: Duration = Duration::from_secs(11 * 60);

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
}

impl Levels {
    /// After the warm-up, each process has to return to one and a half times its level, plus 32 MiB and 32 descriptors.
    pub(crate) fn check(&mut self, site: &Site) -> Result<()> {
        let warms_up = self.first_check.get_or_insert_with(Instant::now).elapsed() < WARM_UP;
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
                let is_flat = used.mebibytes <= level.mebibytes * 3 / 2 + 32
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
