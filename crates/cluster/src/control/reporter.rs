//! Which groups of this node the catalog's leader must hear about: those whose record is out of date, and
//! those that are changing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_types::{GroupId, Monotonic};

use super::catalog::{CatalogCopy, GroupRecord, Record, RecordKey};
use super::report::GroupReport;

/// A report is repeated after this time while the group's record does not reflect it.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the groups on this node's own workers.
#[derive(Clone, Debug, Default)]
pub(super) struct Reporter {
    groups: BTreeMap<GroupId, LocalGroup>,
    /// Groups whose state may differ from their record.
    unchecked: BTreeSet<GroupId>,
}

#[derive(Clone, Debug)]
struct LocalGroup {
    report: GroupReport,
    sent_at: Option<Monotonic>,
}

impl Reporter {
    /// Sets the state of a group. Returns false if it has not changed.
    pub(super) fn update(&mut self, group: GroupId, report: Option<GroupReport>) -> bool {
        match (self.groups.get_mut(&group), &report) {
            (None, None) => return false,
            (Some(local), Some(report)) if !local.report.is_news(report) => {
                local.report = report.clone();
                return false;
            }
            _ => {}
        }
        match report {
            Some(report) => self.groups.insert(group, LocalGroup { report, sent_at: None }),
            None => self.groups.remove(&group),
        };
        self.unchecked.insert(group);
        true
    }

    /// The catalog has changed: all groups must be compared with their records again.
    pub(super) fn check_all(&mut self) {
        self.unchecked.extend(self.groups.keys());
    }

    /// Marks the local groups whose records are among the changed `records`, so that only these groups are checked again.
    pub(super) fn check(&mut self, records: &[Record]) {
        self.unchecked.extend(records.iter().filter_map(|record| match record.key {
            RecordKey::Group(group) if self.groups.contains_key(&group) => Some(group),
            _ => None,
        }));
    }

    /// Returns the reports to send now.
    pub(super) fn due_reports(
        &mut self,
        now: Monotonic,
        catalog: &CatalogCopy,
    ) -> Vec<GroupReport> {
        let mut due = Vec::new();
        self.unchecked.retain(|group| {
            let record = catalog.group(*group).map(|(_, record)| record);
            let (Some(local), Some(record)) = (self.groups.get_mut(group), record) else {
                return false;
            };
            if local.sent_at.is_some_and(|at| now.since(at) < REPORT_INTERVAL) {
                return true;
            }
            let is_needed = is_needed(record, &local.report);
            if is_needed {
                local.sent_at = Some(now);
                due.push(local.report.clone());
            }
            is_needed
        });
        due
    }
}

/// Whether the catalog's leader needs this report: the record differs from it, or the group is being
/// changed or repaired.
fn is_needed(record: &GroupRecord, report: &GroupReport) -> bool {
    let node = report.held.replica.node();
    let mut on_node = record.replicas.iter().filter(|replica| replica.id.node() == node);
    let health_changed = on_node.any(|replica| {
        let quarantined = report.held.is_quarantined(replica.id);
        quarantined.is_some_and(|quarantined| quarantined != replica.quarantined)
    });
    let members_changed = report.leading.as_ref().is_some_and(|leading| {
        leading.configuration.age() > record.age()
            || record.replicas_in(&leading.configuration) != record.replicas
    });
    let is_changing = report.leading.is_some()
        && (record.new_replica_node().is_some()
            || record.has_to_move()
            || record.replicas.iter().any(|replica| replica.quarantined));
    health_changed || members_changed || is_changing
}
