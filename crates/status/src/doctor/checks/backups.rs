//! The problems in the record of the backups.

use crate::ClusterReport;
use crate::backups::BackupProblem;
use crate::doctor::finding::{Finding, Severity, Subject};

pub(super) fn findings(cluster: &ClusterReport) -> impl Iterator<Item = Finding> {
    problems(cluster).map(|BackupProblem { summary, remedy }| {
        Finding::new(Severity::Warning, "warning", summary)
            .evidence(format!("{} shows it in `ringfort backup schedule`", cluster.answered_by))
            .remedy(remedy)
            .about(Subject::Backups)
    })
}

pub(super) fn problems(cluster: &ClusterReport) -> impl Iterator<Item = BackupProblem> {
    cluster.backups.iter().filter_map(|record| Some(record.problems(record.now_unix_ms?))).flatten()
}
