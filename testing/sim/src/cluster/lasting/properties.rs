//! The four properties that hold while faults last.

use super::faults::Lasting;
use super::requests::Failure;
use super::scene::Scene;
use crate::cluster::mix::SECOND;
use crate::cluster::{Count, Violation, number};

/// The time in which a cluster has to notice a fault, and to heal.
pub(super) const GRACE: u64 = 30 * SECOND;
/// The time that the other nodes get to replace the leaders of a node that dies.
const FAILOVER: u64 = 8 * SECOND;
/// The status is not `healthy` if a clock is wrong by a minute. The rest allows for the delay of messages.
const CLOCK_WRONG_MS: u64 = 65_000;

impl Scene<'_> {
    /// Tries every request, and checks the properties of this moment. The failures are added to the earlier ones.
    pub(super) fn judge(&mut self, failures: &mut Vec<Failure>) -> Result<(), Violation> {
        self.named(&[])?;
        let new = self.try_everything()?;
        self.honest(&new)?;
        self.healing(&new)?;
        failures.extend(new);
        self.named(failures)
    }

    /// Whether the cluster was able to heal for the whole time of grace before the latest requests.
    fn has_had_time(&self) -> bool {
        self.can_heal() && self.incurable.is_none_or(|at| self.tried >= at + GRACE)
    }

    /// A node that has said `healthy` for the whole time of grace.
    fn optimist(&self) -> Option<usize> {
        let mut all = self.statuses.healthy_since.iter();
        all.find(|(_, since)| self.run.now >= **since + GRACE).map(|(node, _)| *node)
    }

    /// While a node keeps saying `healthy`, no request fails, no disk hangs, no link is broken, and no clock is far off.
    fn honest(&self, failures: &[Failure]) -> Result<(), Violation> {
        let is_grave = |fault: &&Lasting| match fault {
            Lasting::Broken(..)
            | Lasting::Silent(..)
            | Lasting::OneWay(..)
            | Lasting::HungWorker(_) => true,
            Lasting::Clock(node, _) => {
                self.run.machines[*node].impairments.clock_ms.unsigned_abs() > CLOCK_WRONG_MS
            }
            _ => fault.hung_disk().is_some(),
        };
        let grave = self.faults.iter().find(is_grave).map(|fault| format!("{fault:?} lasts"));
        match self.optimist().zip(failures.first().map(|failure| failure.what.clone()).or(grave)) {
            Some((node, what)) => {
                Err(self.violation("honest", &format!("node {node} says healthy, but {what}")))
            }
            None => Ok(()),
        }
    }

    /// A cluster that is called healthy survives the death of any node. So does a cluster that can still heal without that node, which
    /// may have been a relay.
    pub(super) fn survives(&mut self, node: usize) -> Result<(), Violation> {
        let was_healthy = self.optimist().is_some();
        self.run.power_off(node);
        if was_healthy || self.can_heal() {
            self.run.totals.add(Count::NodesLost, 1);
            self.pass(FAILOVER)?;
            match self.try_everything()?.first() {
                Some(Failure { what, .. }) if was_healthy => {
                    let what = format!("a healthy cluster has lost node {node}, and {what}");
                    return Err(self.violation("honest", &what));
                }
                Some(_) => {
                    self.pass(GRACE - FAILOVER)?;
                    let failures = self.try_everything()?;
                    self.healing(&failures)?;
                }
                None => {}
            }
        }
        self.run.power_on(node);
        Ok(())
    }

    /// If the cluster can heal, every request succeeds through the sound nodes. A node with a hung disk forwards its requests.
    fn healing(&self, failures: &[Failure]) -> Result<(), Violation> {
        let forwards = |node: usize| {
            matches!(self.faults[..], [only] if only.hung_disk() == Some(node))
                && self.run.machines[node].impairments.hung_workers == 0
        };
        match failures.iter().find(|failure| self.is_sound(failure.node) || forwards(failure.node))
        {
            Some(failure) if self.has_had_time() => Err(self.violation("healing", &failure.what)),
            _ => Ok(()),
        }
    }

    /// If the cluster has a spare node, the replicas leave a hung disk. They stay if half of the disks hang.
    pub(super) fn repairs(&mut self) -> Result<(), Violation> {
        let hung = Vec::from_iter(self.faults.iter().filter_map(|fault| fault.hung_disk()));
        let Some(map) = self.run.newest.map() else { return Ok(()) };
        let Some(after_ms) = map.settings().balancer.repair_after_ms else { return Ok(()) };
        let deadline = self.began + 2 * GRACE + after_ms * (SECOND / 1_000);
        if self.faults.len() == 1 && hung.len() == 1 && self.run.mix.nodes > 3 {
            while let Err(what) = self.run.holds_no_shard(hung[0]) {
                if self.run.now > deadline {
                    return Err(self.violation("healing", &what));
                }
                self.pass(SECOND)?;
            }
            self.run.totals.add(Count::NodesRebuilt, 1);
        } else if 2 * hung.len() >= self.run.mix.nodes {
            self.pass(deadline.saturating_sub(self.run.now))?;
            let vacated = self.run.newest.map().map_or_default(|map| map.vacated());
            let runs = |node: usize| self.run.machines[node].impairments.hung_workers == 0;
            if let Some(node) =
                hung.iter().find(|node| runs(**node) && vacated.contains(&number(**node)))
            {
                return Err(self.violation("calm", &format!("the replicas leave node {node}")));
            }
        }
        Ok(())
    }

    /// If a request has failed, the doctor has named a fault. A doctor that asks a sound node of a cluster that can heal blames nothing else.
    fn named(&self, failures: &[Failure]) -> Result<(), Violation> {
        let is_true = |culprit| self.faults.iter().any(|fault| fault.is(culprit));
        if let Some(failure) =
            failures.first().filter(|_| !self.statuses.blamed.iter().any(is_true))
        {
            return Err(
                self.violation("named", &format!("no finding explains why {}", failure.what))
            );
        }
        // Nodes can only compare their clocks, so wrong clocks can outvote a right one.
        let clocks = self.faults.iter().filter(|fault| matches!(fault, Lasting::Clock(..))).count();
        // The other nodes cannot read the clock of a node that hangs.
        let hung = self.faults.iter().filter(|it| matches!(it, Lasting::HungWorker(_))).count();
        let can_tell = self.has_had_time() && 2 * clocks + hung < self.run.mix.nodes;
        let asked =
            self.statuses.findings.iter().filter(|(node, _)| can_tell && self.is_sound(**node));
        match asked
            .flat_map(|(_, findings)| findings)
            .find(|finding| !finding.culprits.iter().all(is_true))
        {
            Some(finding) => {
                Err(self.violation("named", &format!("the doctor wrongly finds {finding:?}")))
            }
            None => Ok(()),
        }
    }

    /// The changes of leaders and of connections end, or their rate falls to a half. `before` is their number after 20 s of the faults.
    pub(super) fn calm(&mut self, mut before: u64) -> Result<(), Violation> {
        let mut counts = Vec::new();
        self.pass_until(3 * GRACE / 2)?;
        for windows in [0, 1, 4, 8, 16] {
            self.pass(windows * GRACE)?;
            let count =
                self.changes().saturating_sub(std::mem::replace(&mut before, self.changes()));
            // The first windows may contain the end of the healing, so they are no basis for the comparison.
            if count == 0 || counts.get(2).is_some_and(|basis| 8 * count <= basis * windows) {
                return Ok(());
            }
            counts.push(count);
        }
        Err(self.violation(
            "calm",
            &format!("windows of 0.4, 0.5, 2, 4 and 8 minutes have {counts:?} changes"),
        ))
    }
}
