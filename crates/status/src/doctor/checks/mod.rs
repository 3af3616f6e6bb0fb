//! What the doctor looks for. Each check is a pure function of the survey.

mod availability;
mod backups;
mod cordons;
mod load;
mod locks;
mod mirror;
mod nodes;
mod queues;
mod quotas;
mod redis;
mod remedies;
#[cfg(test)]
mod tests;
mod uniformity;

use super::finding::Finding;
use super::survey::Survey;

/// All findings, the heaviest first. Of equal weight, causes come before their effects.
#[must_use]
pub fn all(survey: &Survey) -> Vec<Finding> {
    let mut findings = availability::views(survey);
    if let Some(cluster) = &survey.cluster {
        findings.extend(availability::majority(cluster));
        findings.extend(nodes::lost(cluster, survey));
        findings.extend(nodes::problems(cluster, survey));
    }
    findings.extend(nodes::resources(survey));
    findings.extend(nodes::not_ready(survey));
    findings.extend(nodes::missing(survey));
    if let Some(cluster) = &survey.cluster {
        findings.extend(availability::shards(cluster));
        findings.extend(nodes::warnings(cluster, survey));
        findings.extend(backups::findings(cluster));
        findings.extend(nodes::unreported(cluster));
        findings.extend(mirror::finding(cluster));
        findings.extend(availability::tasks(cluster));
        findings.extend(availability::zones(cluster));
        findings.extend(cordons::findings(cluster));
        findings.extend(load::findings(cluster, survey));
        findings.extend(quotas::findings(cluster));
        findings.extend(redis::large_databases(cluster, survey));
        findings.extend(uniformity::versions(cluster, survey));
        remedies::postpone_changes(cluster, &mut findings);
    }
    findings.extend(locks::old(survey));
    findings.extend(redis::long_programs(survey));
    findings.extend(queues::findings(survey));
    findings.extend(uniformity::settings(survey));
    findings.sort_by_key(|finding| finding.severity);
    findings
}
