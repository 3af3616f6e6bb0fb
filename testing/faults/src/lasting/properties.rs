//! The four properties of a cluster with lasting faults, as pure checks of what a round has recorded.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::plan::{Fault, Kind, Plan};
use super::probes::Probe;
use super::views::{COUNTERS, Finding, View};
use crate::site::NAMES;

/// The time that a cluster has to notice a fault, and to work around it.
pub(crate) const GRACE: Duration = Duration::from_secs(30);
/// How long the faults are observed.
pub(super) const OBSERVED: Duration = Duration::from_secs(80);
/// A fault near a limit may be noticed late. A single handover of one node's leaders then raises a counter by at most this much.
const ONE_REACTION: u64 = 8;

const LINK_CHECKS: [&str; 2] = ["broken_link", "slow_link"];
const NODE_CHECKS: [&str; 7] = [
    "stuck",
    "slow_disk",
    "slow_processor",
    "slow_network",
    "clock_offset",
    "node_down",
    "node_suspect",
];

pub(super) struct Record<'a> {
    pub(super) plan: &'a Plan,
    /// When the faults began.
    pub(super) began: Instant,
    pub(super) probes: Vec<Probe>,
    /// The views of each node are in the order of time.
    pub(super) views: Vec<View>,
    /// What the command `doctor` has found at the end.
    pub(super) doctor: Vec<Finding>,
}

impl Record<'_> {
    /// Describes each property that is violated.
    pub(super) fn violations(&self) -> Vec<String> {
        let all = [
            ("honest", self.honest()),
            ("healing", self.healing()),
            ("named", self.named()),
            ("calm", self.calm()),
        ];
        all.into_iter()
            .filter_map(|(name, result)| Some(format!("not {name}: {}", result.err()?)))
            .collect()
    }

    /// A node that has said nothing but `healthy` for the [`GRACE`] before this moment.
    pub(super) fn claims_health(&self, moment: Instant) -> Option<usize> {
        self.plan.nodes.clone().find(|node| {
            let is_recent = |view: &&View| (view.asked..view.asked + GRACE).contains(&moment);
            let mut views =
                self.views.iter().filter(|view| view.node == *node).filter(is_recent).peekable();
            views.peek().is_some() && views.all(View::is_healthy)
        })
    }

    /// How much a counter has grown on all nodes, in the first and in the second half of the time.
    pub(super) fn growth(&self, counter: usize) -> [u64; 2] {
        let total = |after: Duration| -> u64 {
            let latest = |node| {
                self.views
                    .iter()
                    .rfind(|view| view.node == node && view.asked <= self.began + after)
            };
            self.plan.nodes.clone().filter_map(latest).map(|view| view.counters[counter]).sum()
        };
        let growth = |time: Range<Duration>| total(time.end).saturating_sub(total(time.start));
        [Duration::ZERO..OBSERVED / 2, OBSERVED / 2..OBSERVED].map(growth)
    }

    /// While a node keeps saying `healthy`, no request fails through any node. No node says so under a severe fault.
    fn honest(&self) -> Result<()> {
        self.require_success("the status is healthy, but", |probe| {
            self.claims_health(probe.sent).is_some()
        })?;
        let severe = self.plan.faults.iter().find(|fault| fault.degrades());
        if let Some((fault, view)) = severe.zip(self.late_views().find(|view| view.is_healthy())) {
            bail!(
                "{} says healthy after {:.0?} of {fault}",
                NAMES[view.node],
                view.asked - self.began
            );
        }
        Ok(())
    }

    /// No request fails through a sound node.
    fn healing(&self) -> Result<()> {
        self.require_success("through sound nodes,", |probe| self.plan.is_sound(probe.node))?;
        for view in self.late_views().filter(|view| self.plan.is_sound(view.node)) {
            ensure!(view.state.is_ok(), "{} shows no status: {:?}", NAMES[view.node], view.state);
        }
        Ok(())
    }

    /// A fault that is severe or fails a request has a finding, and no sound node blames a sound node or link.
    fn named(&self) -> Result<()> {
        let faults = &self.plan.faults;
        for fault in faults.iter().filter(|fault| fault.degrades()) {
            let is_named = self.doctor.iter().any(|finding| names(finding, fault));
            ensure!(is_named, "the doctor misses {fault}, and finds {:?}", self.doctor);
        }
        if let Some(failed) =
            self.probes.iter().filter(|probe| probe.error.is_some()).max_by_key(|probe| probe.sent)
        {
            let views = self.views.iter().filter(|view| view.asked + GRACE >= failed.sent);
            let mut findings = views.flat_map(|view| &view.findings);
            let is_named = findings.any(|finding| faults.iter().any(|fault| names(finding, fault)));
            ensure!(is_named, "no finding explains {}", self.describe(failed));
        }
        let views = self.late_views().filter(|view| self.plan.is_sound(view.node));
        for finding in views.flat_map(|view| &view.findings).chain(&self.doctor) {
            let (check, summary) = (finding.check.as_str(), &finding.summary);
            let Some(node) = finding.node else { continue };
            let is_wrong = match LINK_CHECKS.contains(&check) {
                true => !faults.iter().any(|fault| is_about_link_of(finding, fault)),
                false => NODE_CHECKS.contains(&check) && self.plan.is_sound(node),
            };
            ensure!(!is_wrong, "{} is blamed with {check}: {summary}", NAMES[node]);
        }
        Ok(())
    }

    /// Transfers, elections and reconnections become rarer by at least a quarter.
    fn calm(&self) -> Result<()> {
        for (counter, name) in COUNTERS.iter().enumerate() {
            let [early, late] = self.growth(counter);
            ensure!(
                late <= ONE_REACTION.max(early * 3 / 4),
                "{name} grows by {early}, and then by {late}"
            );
        }
        Ok(())
    }

    fn late_views(&self) -> impl Iterator<Item = &View> {
        self.views.iter().filter(|view| view.asked >= self.began + GRACE)
    }

    /// Requires that the chosen requests have succeeded, unless they were sent within the [`GRACE`].
    fn require_success(&self, context: &str, is_chosen: impl Fn(&Probe) -> bool) -> Result<()> {
        let failed = self
            .probes
            .iter()
            .filter(|probe| probe.error.is_some() && probe.sent >= self.began + GRACE);
        let (mut counts, mut example) = (BTreeMap::<_, u64>::new(), None);
        for probe in failed.filter(|probe| is_chosen(probe)) {
            *counts.entry(probe.kind).or_default() += 1;
            example = Some(probe);
        }
        example.map_or(Ok(()), |probe| {
            bail!("{context} {counts:?} fail, such as {}", self.describe(probe))
        })
    }

    pub(super) fn describe(&self, Probe { node, kind, sent, error }: &Probe) -> String {
        let result = error.as_deref().unwrap_or("served");
        format!("a {kind} through {} after {:.1?}: {result}", NAMES[*node], *sent - self.began)
    }
}

/// Whether a finding leads the operator to this fault.
fn names(finding: &Finding, fault: &Fault) -> bool {
    let checks: &[&str] = match fault.kind {
        Kind::ResetLink | Kind::SilentLink | Kind::OneWayLink => &["broken_link"],
        Kind::SlowLink => &LINK_CHECKS,
        Kind::SlowNetwork => &["slow_network"],
        Kind::HungReads | Kind::HungSyncs => &["stuck"],
        Kind::SlowReads | Kind::SlowSyncs => &["slow_disk", "stuck"],
        Kind::SlowProcessor => &["slow_processor", "stuck"],
        Kind::ClockOffset => &["clock_offset"],
        Kind::ClockStep => &[],
    };
    let has_place = if fault.peer.is_some() {
        is_about_link_of(finding, fault)
    } else {
        finding.node == Some(fault.node)
    };
    has_place && checks.contains(&finding.check.as_str())
}

/// Whether a finding names both ends of a bad link, or the faulty node as one end.
fn is_about_link_of(finding: &Finding, fault: &Fault) -> bool {
    let mentions = |node: usize| {
        finding.node == Some(node) || finding.summary.contains(&format!("node {} ", NAMES[node]))
    };
    fault.kind != Kind::ClockStep && mentions(fault.node) && fault.peer.is_none_or(mentions)
}

#[cfg(test)]
mod tests {
    use ringfort_testkit::Random;

    use super::*;

    /// The violated properties after a change to a good record, in which all nodes show that node c is stuck.
    fn violated(kind: Kind, change: impl FnOnce(&mut Record<'_>)) -> Vec<String> {
        let fault = Fault { kind, node: 2, peer: None, severity: Duration::ZERO, is_behind: false };
        let plan =
            Plan { nodes: 0..3, faults: vec![fault], ..Plan::choose(kind, &mut Random::new(0)) };
        let (began, doctor) = (
            Instant::now(),
            vec![Finding { check: "stuck".into(), node: Some(2), summary: String::new() }],
        );
        let view = |second: usize| View {
            node: second % 3,
            asked: began + Duration::from_secs(second as u64),
            state: Ok("degraded".into()),
            findings: doctor.clone(),
            counters: [second.min(20) as u64; 3],
        };
        let failure =
            |(node, sent)| Probe { node, kind: "get", sent, error: Some("timeout".into()) };
        let (probes, views) =
            ([(0, began), (2, began + GRACE)].map(failure).into(), (0..80).map(view).collect());
        let mut record = Record { plan: &plan, began, probes, views, doctor };
        change(&mut record);
        record.violations().iter().map(|text| text.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn requests_may_fail_only_at_first_or_through_the_faulty_node() {
        assert!(violated(Kind::HungReads, |_| ()).is_empty());
        assert_eq!(violated(Kind::HungReads, |record| record.probes[1].node = 1), ["not healing"]);
    }

    #[test]
    fn healthy_is_wrong_beside_failures_or_a_severe_fault() {
        let once = |record: &mut Record<'_>| record.views[60].state = Ok("healthy".into());
        let always = |record: &mut Record<'_>| {
            record.views.iter_mut().step_by(3).for_each(|view| view.state = Ok("healthy".into()));
        };
        assert!(violated(Kind::SlowReads, once).is_empty());
        assert_eq!(violated(Kind::HungReads, once), ["not honest"]);
        assert_eq!(violated(Kind::SlowReads, always), ["not honest"]);
    }

    #[test]
    fn findings_have_to_name_the_fault_and_no_sound_node() {
        assert_eq!(violated(Kind::HungReads, |record| record.doctor.clear()), ["not named"]);
        assert_eq!(violated(Kind::ClockOffset, |_| ()), ["not named"]);
        assert_eq!(
            violated(Kind::HungReads, |record| record.views[60].findings[0].node = Some(1)),
            ["not named"]
        );
    }

    #[test]
    fn a_steady_rate_of_transfers_is_not_calm() {
        let steady = |record: &mut Record<'_>| {
            record.views.iter_mut().zip(0..).for_each(|(view, count)| view.counters[0] = count);
        };
        assert_eq!(violated(Kind::HungReads, steady), ["not calm"]);
    }
}
