//! An episode: up to two faults on different hosts at the same time, and perhaps an operation that meets them.

use std::time::Duration;

use anyhow::{Context, Result};
use ringfort_testkit::Random;

use crate::backup::Archive;
use crate::downtime::Witness;
use crate::faults::{Fault, pick};
use crate::lasting::GRACE;
use crate::operator::{await_health, await_mirror};
use crate::site::{ENTRIES, MIRROR_NODES, NAMES, ROUTERS, Site};
use crate::{Violation, operations};

/// Two nodes and a router that some rounds do not restart, so that a leak in them can grow.
pub(crate) const SPARED: [usize; 3] = [0, 1, ROUTERS.start];

#[derive(Debug)]
pub(crate) struct Episode {
    faults: Vec<(Fault, usize)>,
    operation: Option<Fault>,
    /// The hosts that must not be restarted.
    spared: &'static [usize],
    time: Duration,
    random: Random,
}

impl Episode {
    pub(crate) fn choose(random: &mut Random, allowed: &[Fault], spared: &'static [usize]) -> Self {
        let mut faults: Vec<(Fault, usize)> = Vec::new();
        for _ in 0..1 + random.below(2) {
            let first = faults.first().copied();
            let hosts = |fault: Fault| {
                let is_free = |host: &usize| first.is_none_or(|(_, taken)| taken != *host);
                let is_spared = |host: &usize| fault.restarts() && spared.contains(host);
                Vec::from_iter(
                    fault.hosts().into_iter().filter(|host| is_free(host) && !is_spared(host)),
                )
            };
            let fits = |fault: &Fault| {
                first.is_none_or(|(first, _)| first != Fault::KillAll && *fault < Fault::KillAll)
                    && !hosts(*fault).is_empty()
            };
            let weighted = |fault| {
                let weight = match fault {
                    Fault::Kill => 7,
                    Fault::FullMemory | Fault::Lasting => 4,
                    _ => 1,
                };
                std::iter::repeat_n(fault, weight)
            };
            let fitting = Vec::from_iter(allowed.iter().copied().filter(fits).flat_map(weighted));
            faults.extend(
                pick(random, &fitting)
                    .and_then(|fault| Some((fault, pick(random, &hosts(fault))?))),
            );
        }
        let lacks = |wanted| faults.iter().all(|(fault, _)| *fault != wanted);
        let operations =
            Vec::from_iter(allowed.iter().copied().filter(|operation| match operation {
                Fault::RollingRestart => lacks(Fault::KillAll),
                // A mirror measures its lag with the wall clocks of its nodes, and only a mirror can be outrun.
                Fault::Switchover => lacks(Fault::ClockJump) && lacks(Fault::Outrun),
                other => *other == Fault::Restore,
            }));
        let operation =
            pick(random, &operations).filter(|_| faults.is_empty() || random.percent(30));
        let most_ms = if random.percent(10) { 15_000 } else { 4_000 };
        let least = if lacks(Fault::Lasting) { Duration::from_millis(200) } else { GRACE };
        let time = least + Duration::from_millis(random.below(most_ms));
        Self { faults, operation, spared, time, random: Random::new(random.next()) }
    }

    /// Its faults and its operation.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = Fault> {
        self.faults.iter().map(|(fault, _)| *fault).chain(self.operation)
    }

    /// `archive` is the backup of the last round.
    pub(crate) fn run(mut self, site: &mut Site, archive: Option<&Archive>) -> Result<()> {
        // A power loss has the most to lose while writes are served. Some meet nodes that are still starting.
        let is_patient = self.random.percent(80);
        // Without the struck node, a shard has a majority only if the repairs after earlier faults have ended.
        let judges_mirror = is_patient && self.kinds().eq([Fault::Lasting]);
        if judges_mirror
            || self.kinds().any(|it| it > Fault::KillAll || it == Fault::KillAll && is_patient)
        {
            await_health(site)?;
        }
        let judges_downtime = is_patient && self.kinds().eq([Fault::KillAll]);
        let witness = judges_downtime.then(Witness::set).transpose()?;
        self.operation.inspect(|operation| println!("  {operation:?} meets:"));
        let command = match (self.operation, archive) {
            (Some(Fault::Switchover), _) => Some(operations::switch_over(site)?),
            (Some(Fault::Restore), Some(archive)) => {
                Some(operations::restore(site, archive, &mut self.random)?)
            }
            _ => None,
        };
        if command.is_some() {
            // The faults strike at any step of the command.
            std::thread::sleep(Duration::from_millis(self.random.below(1_500)));
        }
        let mut ends = Vec::new();
        for &(fault, host) in &self.faults {
            println!("  {fault:?} of {} for {:?}", NAMES[host], self.time);
            ends.push(fault.strike(site, host, &mut self.random)?);
        }
        if self.operation == Some(Fault::RollingRestart) {
            let is_struck = |host: &usize| self.faults.iter().any(|(_, struck)| struck == host);
            operations::roll(
                site,
                ENTRIES.filter(|host| !is_struck(host) && !self.spared.contains(host)),
            )?;
        } else {
            std::thread::sleep(self.time);
        }
        if judges_mirror {
            // The mirror needs a cut of all shards.
            await_mirror(site, MIRROR_NODES)
                .context("during a lasting fault")
                .context(Violation)?;
        }
        ends.into_iter().rev().try_for_each(|end| end(site))?;
        witness.map_or(Ok(()), Witness::check)?;
        command.map_or(Ok(()), |finish| finish(site))?;
        // Often the next fault meets a node that is still starting.
        std::thread::sleep(Duration::from_millis(self.random.below(2_000)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum;

    use super::*;

    #[test]
    fn episodes_have_every_fault_and_leave_spared_hosts_running() {
        let (mut random, mut seen) = (Random::new(1), BTreeSet::from([Fault::Rollback]));
        for spared in [&[][..], &SPARED].repeat(500) {
            let episode = Episode::choose(&mut random, Fault::value_variants(), spared);
            let faults = &episode.faults;
            if let [(_, one), (second, other)] = faults[..] {
                assert!(one != other && second < Fault::KillAll, "{faults:?}");
            }
            assert!(!faults.iter().any(|(fault, host)| fault.restarts() && spared.contains(host)));
            assert!(!faults.is_empty(), "an operation always meets a fault");
            seen.extend(episode.kinds());
        }
        assert_eq!(Vec::from_iter(seen), Fault::value_variants());
    }
}
