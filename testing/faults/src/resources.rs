//! Checks that memory and descriptors stay flat from round to round.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::operator::eventually;
use crate::site::{HOSTS, MIRROR, NAMES, ROUTERS, Site};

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
        Ok(())
    }
}

fn measure(process: u32) -> Result<Use> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let resident =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
    Ok(Use {
        mebibytes: resident.context("the process has ended")?.parse::<usize>()? / 1024,
        descriptors: fs::read_dir(format!("/proc/{process}/fd"))?.count(),
    })
}
