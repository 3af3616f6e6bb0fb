//! Versions and settings that should be the same everywhere.

use std::collections::{BTreeMap, BTreeSet};

use crate::ClusterReport;
use serde_json::Value;

use crate::doctor::finding::Severity::{Notice, Warning};
use crate::doctor::finding::{Finding, Subject};
use crate::doctor::survey::Survey;

/// Settings with these beginnings describe one machine, or count only at formation, which has its own warnings.
const OWN: [&str; 9] = [
    "node.",
    "listen.",
    "cluster.",
    "raft.",
    "logging.output",
    "server.workers",
    "limits.memory_bytes",
    "storage.cache_bytes",
    "security.root_password_file",
];
/// Of settings with these ends, only counts whether they are set: files and local collectors have other names on each machine.
const NAMES: [&str; 9] =
    ["_ca", "_cert", "_key", "_crl", "_file", ".ca", ".cert", ".key", "tracing.endpoint"];
/// A difference in these makes a request's success depend on where it arrives, also at a router.
const OF_REQUESTS: [&str; 2] = ["limits.max_value_bytes", "limits.max_request_bytes"];

pub(super) fn versions(cluster: &ClusterReport, survey: &Survey) -> Vec<Finding> {
    let nodes = cluster.nodes.iter().filter(|node| !node.version.is_empty());
    let routers = survey.reports.iter().filter(|report| report.role == "router");
    let all = nodes
        .map(|node| (node.version.clone(), &*node.id))
        .chain(routers.map(|of| (of.version.clone(), &*of.node)));
    let mixed = differences(all).map(|evidence| {
        Finding::new(Warning, "mixed_versions", "the processes run different versions")
            .evidence(evidence)
            .remedy("finish the upgrade, one process at a time")
    });
    let held =
        Some(&cluster.upgrade).filter(|upgrade| !upgrade.held_by.is_empty()).map(|upgrade| {
            let first = match upgrade.waits_for.join(", ") {
                nodes if nodes.is_empty() => nodes,
                nodes => format!("start the new version on {nodes}; then, "),
            };
            Finding::new(Notice, "upgrade_held", "the upgrade is held, so new features are off")
                .evidence(format!(
                    "the feature level is {}, held by {}",
                    upgrade.feature_level,
                    upgrade.held_by.join(", ")
                ))
                .remedy(format!("{first}when you are sure that you will not roll back, run `ringfort cluster upgrade finish`"))
        });
    mixed.into_iter().chain(held).collect()
}

pub(super) fn settings(survey: &Survey) -> Vec<Finding> {
    let keys: BTreeSet<_> =
        survey.reports.iter().flat_map(|report| report.settings.keys()).collect();
    let compared = keys.into_iter().filter(|key| !OWN.iter().any(|own| key.starts_with(own)));
    compared
        .filter_map(|key| {
            let concerns_requests = OF_REQUESTS.contains(&key.as_str());
            let reports =
                survey.reports.iter().filter(|report| report.role == "node" || concerns_requests);
            let values = reports
                .filter_map(|report| Some((shown(key, report.settings.get(key)?), &*report.node)));
            let severity =
                if concerns_requests || key.starts_with("security.") { Warning } else { Notice };
            let finding = Finding::new(
                severity,
                "settings_differ",
                format!("the setting {key} differs"),
            )
            .evidence(differences(values)?)
            .remedy(
                "use the same value everywhere, and restart the affected processes one at a time",
            );
            Some(if key.starts_with("backup.") { finding.about(Subject::Backups) } else { finding })
        })
        .collect()
}

fn shown(key: &str, value: &Value) -> String {
    match value {
        Value::Null => "unset".to_owned(),
        Value::String(text) if text != "off" && NAMES.iter().any(|end| key.ends_with(end)) => {
            "set".to_owned()
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Each value with the processes that have it, if there are several values.
fn differences<'a>(values: impl Iterator<Item = (String, &'a str)>) -> Option<String> {
    let mut by_value: BTreeMap<_, Vec<_>> = BTreeMap::new();
    values.for_each(|(value, name)| by_value.entry(value).or_default().push(name));
    let each: Vec<_> =
        by_value.iter().map(|(value, names)| format!("{value} on {}", names.join(", "))).collect();
    (each.len() > 1).then(|| each.join("; "))
}
