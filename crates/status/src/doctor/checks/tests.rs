use crate::diagnostics::{DiagnosticsReport, KeyName, KeyTraffic};
use crate::{
    CatalogView, ClusterReport, ConditionView, NodeState, NodeView, ProblemView, ReplicaView, Room,
    ShardView, Warning,
};
use serde_json::json;

use super::*;
use crate::doctor::Subject;
use crate::doctor::{Culprit, Missing};

const NODES: [&str; 3] = ["a", "b", "c"];

/// Three nodes with 30 shards under an even load.
fn healthy() -> Survey {
    let node = |id: &str| NodeView {
        id: id.into(),
        state: "active".into(),
        zone: "default".into(),
        capacity: 1.0,
        version: "0.5.0".into(),
        ..NodeView::default()
    };
    let replica = |id: &str| ReplicaView {
        node: id.into(),
        role: "follower".into(),
        ..ReplicaView::default()
    };
    let shard = |shard: u32| ShardView {
        shard,
        state: "serving".into(),
        leader: Some(NODES[shard as usize % 3].into()),
        replicas: NODES.map(replica).into(),
        ..ShardView::default()
    };
    let report = |id: &str| {
        let mut report = DiagnosticsReport {
            node: id.into(),
            role: "node".into(),
            ..DiagnosticsReport::default()
        };
        report.resources.disk = Some(Room { free_bytes: 200, reserve_bytes: 100, full: false });
        report
            .settings
            .extend([("node.id".into(), json!(id)), ("security.peer_cert".into(), json!(id))]);
        report.settings.insert("limits.max_value_bytes".into(), json!("8MiB"));
        report.traffic.shards.extend((0..30).map(|shard| (shard, 10)));
        report
    };
    let (nodes, shards) = (NODES.map(node).into(), (0..30).map(shard).collect());
    let cluster = ClusterReport {
        replication_factor: 3,
        quorum: Some(true),
        nodes,
        shards,
        catalog: CatalogView { leader: Some("a".into()), voters: NODES.map(String::from).into() },
        ..ClusterReport::default()
    };
    Survey { cluster: Some(cluster), reports: NODES.map(report).into(), ..Survey::default() }
}

/// The checks that fire after a change, each with its node.
fn found(change: impl FnOnce(&mut ClusterReport, &mut Survey)) -> Vec<String> {
    let mut survey = healthy();
    let mut cluster = survey.cluster.take().unwrap();
    change(&mut cluster, &mut survey);
    survey.cluster = Some(cluster.with_counts());
    let findings = all(&survey);
    assert!(
        findings.iter().all(|of| !of.evidence.is_empty() && !of.remedy.is_empty()),
        "{findings:#?}"
    );
    findings
        .iter()
        .map(|of| format!("{} {}", of.check, of.node.as_deref().unwrap_or("-")))
        .collect()
}

fn silence(survey: &mut Survey) {
    let name = survey.reports.remove(1).node;
    survey.missing.push(Missing { name, error: "no answer".into(), ..Missing::default() });
}

#[test]
fn a_healthy_cluster_has_no_finding() {
    assert_eq!(found(|_, _| {}), [""; 0]);
}

#[test]
fn a_finding_is_about_backups_by_its_origin_and_not_by_its_words() {
    let record = crate::backups::BackupsView {
        retention_problem: Some("the target is read-only".into()),
        now_unix_ms: Some(1),
        ..crate::backups::BackupsView::default()
    };
    let mut survey = healthy();
    let cluster = survey.cluster.as_mut().unwrap();
    cluster.warnings.extend(record.warnings(1).into_iter().map(Warning::other));
    cluster.warnings.push(Warning::other("the zone backup is far away".into()));
    cluster.backups = Some(record);
    let detail = "the quota \"backup\" is full: delete keys".into();
    cluster.quota_warnings.push(crate::QuotaWarning::new("quota_full", detail));
    let subjects = Vec::from_iter(all(&survey).iter().map(|of| of.subject));
    assert_eq!(subjects, [Subject::Cluster, Subject::Backups, Subject::Quotas]);
}

#[test]
fn a_dead_node_comes_before_its_effects() {
    let dead = |cluster: &mut ClusterReport, survey: &mut Survey| {
        cluster.nodes[1].state = "down".into();
        silence(survey);
    };
    assert_eq!(found(dead), ["node_down b", "under_replicated -"]);
    assert_eq!(found(|_, survey| silence(survey)), ["unreachable b"]);
    let minority = |cluster: &mut ClusterReport, survey: &mut Survey| {
        dead(cluster, survey);
        (cluster.quorum, cluster.shards[0].state) = (Some(false), "no_leader".into());
        survey.reports[0].not_ready.push(String::from("routes: none").into());
    };
    assert_eq!(
        found(minority),
        ["majority -", "node_down b", "shards_without_leader -", "under_replicated -"]
    );
}

#[test]
fn no_remedy_needs_a_lost_majority_or_contradicts_that_of_a_closed_shard() {
    let mut survey = healthy();
    silence(&mut survey);
    let cluster = survey.cluster.as_mut().unwrap();
    (cluster.quorum, cluster.nodes[1].state) = (Some(false), "down".into());
    let down = all(&survey).into_iter().find(|of| of.check == "node_down").unwrap();
    assert!(down.remedy.contains("recover") && !down.remedy.contains("remove"), "{down:?}");
    let closed = |cluster: &mut ClusterReport, _: &mut Survey| {
        cluster.shards[0].state = "closed".into();
        cluster.shards[0].replicas.truncate(1);
    };
    assert_eq!(found(closed), ["shards_closed a"]);
}

#[test]
fn no_remedy_gives_up_a_node_while_one_of_its_shards_has_no_majority() {
    let remedies = |down: &[usize]| {
        let mut cluster = healthy().cluster.unwrap();
        cluster
            .nodes
            .extend(["d", "e"].map(|id| NodeView { id: id.into(), ..cluster.nodes[0].clone() }));
        down.iter().for_each(|node| cluster.nodes[*node].state = NodeState::Down);
        cluster.shards[0].state = "no_leader".into();
        let survey = Survey { cluster: Some(cluster.with_counts()), ..Survey::default() };
        let text = String::from_iter(all(&survey).into_iter().map(|finding| finding.remedy));
        ["remove b", "replace", "recover"].map(|advice| text.contains(advice))
    };
    assert_eq!(remedies(&[1, 2]), [false, false, true]);
    assert_eq!(remedies(&[1, 3]), [true, true, false]);
}

#[test]
fn a_remedy_names_what_has_to_happen_before_its_command_works() {
    let mut survey = healthy();
    let cluster = survey.cluster.as_mut().unwrap();
    let (held_by, waits_for) = (vec!["a".into()], vec!["b".into()]);
    cluster.upgrade = crate::UpgradeView { held_by, waits_for, ..Default::default() };
    cluster.quorum = Some(false);
    let remedy = all(&survey).pop().unwrap().remedy;
    assert!(
        remedy.starts_with("start the new version on b;") && remedy.contains("majority first"),
        "{remedy}"
    );
}

#[test]
fn a_node_whose_worker_hangs_is_not_taken_for_a_network_problem() {
    let mut survey = healthy();
    survey.cluster.as_mut().unwrap().nodes[1].state = NodeState::Down;
    survey.reports[1].not_ready.push(String::from("workers: no answer").into());
    let names_disk =
        |of: &Finding| of.culprits == [Culprit::Node("b".into())] && of.remedy.contains("disk");
    assert_eq!(Vec::from_iter(all(&survey).iter().map(names_disk)), [true; 2]);
}

#[test]
fn the_remedy_for_the_effects_of_stuck_nodes_is_their_repair() {
    let mut cluster = healthy().cluster.unwrap();
    let problems = vec![ProblemView { kind: "stuck".into(), ..ProblemView::default() }];
    let stuck = |id: &str| ConditionView {
        node: id.into(),
        problems: problems.clone(),
        ..Default::default()
    };
    cluster.conditions.extend(["b", "c"].map(stuck));
    (cluster.quorum, cluster.shards[0].state) = (Some(false), "no_leader".into());
    let cluster = cluster.with_counts();
    let effects =
        availability::majority(&cluster).into_iter().chain(availability::shards(&cluster));
    let fits = |of: Finding| {
        of.remedy.starts_with("repair the nodes that are stuck") && !of.remedy.contains("recover")
    };
    assert_eq!(Vec::from_iter(effects.map(fits)), [true; 3]);
}

#[test]
fn a_node_with_another_data_directory_is_not_taken_for_a_network_problem() {
    let remedy = |survey: &Survey| {
        all(survey).into_iter().find(|of| of.check == "node_down").unwrap().remedy
    };
    let mut survey = healthy();
    survey.cluster.as_mut().unwrap().nodes[1].state = "down".into();
    assert!(remedy(&survey).contains("Allow connections"));
    assert!(matches!(all(&survey)[0].culprits[..], [Culprit::Link { .. }]));
    survey.reports[1].not_ready.push(String::from("joined: refused").into());
    let culprits = all(&survey).into_iter().flat_map(|finding| finding.culprits);
    assert_eq!(Vec::from_iter(culprits), [Culprit::Node("b".into())]);
    assert!(remedy(&survey).ends_with("`--replace b`"));
    survey.cluster.as_mut().unwrap().quorum = Some(false);
    assert!(remedy(&survey).ends_with("`ringfort cluster recover --help`"));
}

#[test]
fn the_evidence_for_a_lost_node_leaves_the_remedy_to_the_finding() {
    let mut survey = healthy();
    let cluster = survey.cluster.as_mut().unwrap();
    (cluster.answered_by, cluster.nodes[1].state) = ("a".into(), "down".into());
    let condition = ConditionView::new("b", NodeState::Down, "it is silent".into());
    cluster.conditions.push(condition.with_remedy("wake it".into()));
    assert_eq!(cluster.conditions[0].reason, "it is silent: wake it");
    assert_eq!(all(&survey)[0].evidence, "a says: it is silent");
}

#[test]
fn an_unfinished_restore_is_one_finding() {
    let restoring = |cluster: &mut ClusterReport, _: &mut Survey| {
        cluster.warnings.push(crate::health::restore_warning("r/").into());
        cluster.restoring_prefix = Some("r/".into());
    };
    assert_eq!(found(restoring), ["restore -"]);
}

#[test]
fn only_an_expired_certificate_is_critical() {
    for (is_expired, severity) in
        [(true, crate::doctor::Severity::Critical), (false, crate::doctor::Severity::Warning)]
    {
        let mut survey = healthy();
        let resources = &mut survey.reports[0].resources;
        resources.certificate_warnings.push("the file `has expired.pem` is doubtful".into());
        if is_expired {
            resources.expired_certificates.clone_from(&resources.certificate_warnings);
        }
        let found =
            crate::doctor::findings(&survey).into_iter().find(|it| it.check == "certificate");
        assert_eq!(found.unwrap().severity, severity);
    }
}

#[test]
fn the_expired_files_of_a_node_with_an_invalid_certificate_are_one_finding() {
    let mut survey = healthy();
    let files = ["security.peer_cert has expired", "mirror.cert has expired"].map(String::from);
    let resources = &mut survey.reports[0].resources;
    (resources.certificate_warnings, resources.expired_certificates) =
        (files.to_vec(), files.to_vec());
    let problems = json!([{"kind": "certificate", "detail": "it cannot restart: renew it"}]);
    let condition = json!({"node": "a", "state": "active", "problems": problems});
    survey.cluster.as_mut().unwrap().conditions = vec![serde_json::from_value(condition).unwrap()];
    let found = crate::doctor::findings(&survey);
    let [finding] = &found[..] else { panic!("{found:?}") };
    assert!(files.iter().all(|file| format!("{finding:?}").contains(file)), "{finding:?}");
}

#[test]
fn what_a_node_says_itself_and_through_gossip_is_one_finding() {
    let both = |cluster: &mut ClusterReport, survey: &mut Survey| {
        let expiry = "security.peer_cert expires within 3 days: renew the file";
        survey.reports[0].resources.certificate_warnings.push(expiry.into());
        survey.reports[1].resources.disk = Some(Room { full: true, ..Room::default() });
        survey.reports[2].resources.memory =
            Some(Room { free_bytes: 199, reserve_bytes: 100, full: false });
        cluster.warnings = vec![
            format!("a: {expiry}").into(),
            Warning::full_disk("b"),
            Warning::other("c: other; do this".into()),
        ];
        let problem = |kind: &str| ProblemView {
            kind: kind.into(),
            detail: "it is so: do that".into(),
            ..ProblemView::default()
        };
        let problems = ["full_disk", "clock_offset"].map(problem).into();
        cluster.conditions.push(ConditionView {
            node: "b".into(),
            problems,
            ..ConditionView::default()
        });
    };
    assert_eq!(
        found(both),
        ["full_disk b", "clock_offset b", "certificate a", "low_memory c", "warning c"]
    );
}

#[test]
fn only_the_most_specific_cause_of_an_uneven_load_is_found() {
    let hot_shard = |survey: &mut Survey| survey.reports[0].traffic.shards.insert(4, 2_000);
    let hot_key = |_: &mut ClusterReport, survey: &mut Survey| {
        hot_shard(survey);
        // The clients of each node alone would not make it hot.
        let key = KeyTraffic {
            name: KeyName::of(b"k"),
            shard: 4,
            per_second: 249,
            ..KeyTraffic::default()
        };
        survey.reports.iter_mut().for_each(|report| report.traffic.keys.push(key.clone()));
    };
    assert_eq!(found(hot_key), ["hot_key b"]);
    assert_eq!(found(|_, survey| assert!(hot_shard(survey).is_some())), ["hot_shard b"]);
    let one_leader = |cluster: &mut ClusterReport, _: &mut Survey| {
        cluster.shards[..20].iter_mut().for_each(|shard| shard.leader = Some("c".into()));
    };
    assert_eq!(found(one_leader), ["uneven_load c"]);
}

#[test]
fn two_zones_are_not_enough() {
    let zones = |names: [&str; 3]| {
        found(|cluster, _| {
            cluster.nodes.iter_mut().zip(names).for_each(|(node, zone)| node.zone = zone.into());
        })
    };
    assert_eq!(
        (zones(["x", "y", "z"]), zones(["x", "x", "y"])),
        (vec![], vec!["zone -".to_owned()])
    );
    let of_catalog = found(|cluster, _| {
        cluster.nodes.iter_mut().for_each(|node| node.zone.clone_from(&node.id));
        cluster.zones = vec![crate::ZoneView {
            zone: "a".into(),
            loss_stops_catalog: true,
            ..Default::default()
        }];
    });
    assert_eq!(of_catalog, ["zone -"]);
}

#[test]
fn versions_and_shared_settings_have_to_agree() {
    let differ = |cluster: &mut ClusterReport, survey: &mut Survey| {
        cluster.nodes[0].version = "0.4.0".into();
        survey.reports[2].settings.insert("limits.max_value_bytes".into(), json!("1MiB"));
        survey.reports[2].settings.insert("security.peer_cert".into(), json!(null));
    };
    assert_eq!(found(differ), ["mixed_versions -", "settings_differ -", "settings_differ -"]);
}

#[test]
fn a_cluster_that_was_not_seen_or_is_one_of_two_is_a_finding() {
    let unseen = Survey { cluster: None, cluster_error: Some("429".into()), ..healthy() };
    assert_eq!(all(&unseen)[0].check, "cluster_unknown");
    assert_eq!(
        found(|_, survey| survey.foreign.push((Default::default(), "1f".into()))),
        ["other_cluster -"]
    );
}

#[test]
fn a_node_that_evicts_may_be_almost_full() {
    let evicting = |_: &mut ClusterReport, survey: &mut Survey| {
        for report in &mut survey.reports {
            report.resources.memory =
                Some(Room { free_bytes: 150, reserve_bytes: 100, full: false });
            report.settings.insert("storage.when_full".into(), json!("evict"));
        }
    };
    assert_eq!(found(evicting), [""; 0]);
}

#[test]
fn a_group_is_reported_after_a_long_wait_or_with_dead_messages() {
    let with = |oldest_waiting_ms, dead| {
        let group = crate::diagnostics::GroupView { oldest_waiting_ms, dead, ..Default::default() };
        found(|_, survey| survey.reports[1].queues.groups.push(group))
    };
    assert_eq!(with(899_999, 0), [""; 0]);
    assert_eq!(with(900_000, 0), ["jobs_wait -"]);
    assert_eq!(with(1, 1), ["dead_messages -"]);
}

#[test]
fn a_shard_that_a_redis_database_makes_large_is_found() {
    let shard = ringfort_request::redis::keys::shard_of(0, 30).0 as usize;
    let with = |listener: &str, gibibytes: u64| {
        found(|cluster, survey| {
            cluster.shards.iter_mut().for_each(|shard| shard.bytes = Some(5 << 30));
            cluster.shards[shard].bytes = Some(gibibytes << 30);
            survey.reports[0].settings.insert("listen.redis".into(), json!(listener));
        })
    };
    assert_eq!(with("127.0.0.1:6379", 10), ["large_redis_database -"]);
    assert_eq!(with("127.0.0.1:6379", 9), [""; 0]);
    assert_eq!(with("off", 10), [""; 0]);
}

#[test]
fn lost_files_failed_measurements_and_missing_reports_are_not_healthy() {
    let judge = |change: &dyn Fn(&mut ClusterReport)| {
        let mut survey = healthy();
        let mut cluster = survey.cluster.take().unwrap();
        change(&mut cluster);
        let cluster = cluster.with_counts();
        let health = crate::health::Health::of(&cluster, None);
        survey.cluster = Some(cluster);
        let checks = Vec::from_iter(all(&survey).into_iter().map(|finding| finding.check));
        format!("{health} ({})", checks.join(", "))
    };
    let with = |kind: &str| {
        judge(&|cluster| {
            let mut condition = ConditionView::new("b", NodeState::Active, String::new());
            let problem = ProblemView { kind: kind.into(), grave: true, ..ProblemView::default() };
            condition.problems.push(problem);
            cluster.conditions.push(condition);
        })
    };
    assert_eq!(
        with("lost_files"),
        "degraded: node b has lost files; 30 of 30 shards are under-replicated (lost_files, under_replicated)"
    );
    assert_eq!(
        with("failed_measurement"),
        "degraded: node b has a failed measurement (failed_measurement)"
    );
    let unknown = "degraded: node b has not reported yet, so the health is unknown (unreported)";
    assert_eq!(with("unreported"), unknown);
    assert_eq!(judge(&|cluster| cluster.nodes[1].version.clear()), unknown, "as 0.4.0 shows it");
}
