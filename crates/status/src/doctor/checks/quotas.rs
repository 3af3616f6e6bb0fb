//! The problems with quotas that a node reports.

use crate::doctor::finding::Severity::{Notice, Warning};
use crate::doctor::finding::{Finding, Subject};
use crate::{ClusterReport, QuotaWarning};

pub(super) fn findings(cluster: &ClusterReport) -> impl Iterator<Item = Finding> {
    cluster.quota_warnings.iter().map(|QuotaWarning { check, detail, .. }| {
        let severity = if check == QuotaWarning::COVERAGE { Notice } else { Warning };
        let evidence =
            format!("node {} reports it; see `ringfort quota list`", cluster.answered_by);
        Finding::of_sentence(severity, check, detail).evidence(evidence).about(Subject::Quotas)
    })
}
