//! What is wrong with single nodes and routers.

use crate::diagnostics::{DiagnosticsReport, STREAMS_REMEDY};
use crate::{ClusterReport, NodeView, ProblemKind, ProblemView, Room, WarningKind};

use super::remedies::{RECOVER, can_give_up, has_other_holder, of_obstacle};
use crate::doctor::finding::Severity::{Critical, Notice, Warning};
use crate::doctor::finding::{Culprit, Finding, Subject};
use crate::doctor::survey::{Missing, Survey};
use crate::failed_check::FailedCheck;
use crate::health::{RESTORE_REMEDY, restore_warning, unfinished_restore};
use crate::text::{date, human_size};

const HUNG_WORKER: &str = "check the node's disk and the kernel's log, and restart the node if the worker does not continue";
const FREE_DISK: &str =
    "free space on the disk, enlarge the disk, delete keys or messages, or add a node";

/// The remedy for a node with this engine.
fn free_memory(engine: Option<&str>) -> &'static str {
    match engine {
        Some("lsm" | "rocksdb") => "lower storage.cache_bytes, or give the node more memory",
        _ => "delete keys or messages, give the node more memory, or add a node",
    }
}

/// Nodes that are down, unreachable or suspect.
pub(super) fn lost(cluster: &ClusterReport, survey: &Survey) -> Vec<Finding> {
    let finding = |node: &NodeView| {
        let condition = cluster.conditions.iter().find(|condition| condition.node == node.id);
        // The finding has a remedy of its own.
        let reason = condition.map_or("it does not answer", |of| {
            if of.evidence.is_empty() { &of.reason } else { &of.evidence }
        });
        let since =
            condition.and_then(|condition| i64::try_from(condition.since_unix_ms? / 1000).ok());
        let since = since.map_or_default(|seconds| format!(" since {}", date(seconds)));
        let id = &node.id;
        let culprit = match survey.report_of(id).is_some()
            && !fails(survey, id, "joined")
            && !fails(survey, id, "workers")
        {
            true => Culprit::Link { from: cluster.answered_by.clone(), to: Some(id.clone()) },
            false => Culprit::Node(id.clone()),
        };
        let severity = if node.state.is_lost() && node.replicas > 0 { Critical } else { Warning };
        Finding::new(
            severity,
            &format!("node_{}", node.state),
            format!("the node is {}{since}", node.state),
        )
        .seen_on(id)
        .blaming(culprit)
        .evidence(format!("{} says: {reason}", cluster.answered_by))
        .remedy(remedy_of_lost(cluster, survey, node))
    };
    cluster.nodes.iter().filter(|node| node.state.is_silent()).map(finding).collect()
}

fn remedy_of_lost(cluster: &ClusterReport, survey: &Survey, node: &NodeView) -> String {
    let NodeView { id, peer, .. } = node;
    let replace = |what| match can_give_up(cluster, id) {
        true => format!("start {what} with `--replace {id}`"),
        false if cluster.nodes.iter().any(|other| cluster.is_stuck(&other.id)) => {
            format!("repair the nodes that are stuck first, or else {RECOVER}")
        }
        false => RECOVER.to_owned(),
    };
    if let Some(remedy) = of_obstacle(cluster, id) {
        return remedy.to_owned();
    }
    if fails(survey, id, "workers") {
        return HUNG_WORKER.to_owned();
    }
    // The member's own data directory would have told the process its cluster.
    if fails(survey, id, "joined") {
        return format!(
            "node {id} runs with another data directory, so the cluster refuses it. Start the node with its original directory. If that directory is lost, {}",
            replace("the node")
        );
    }
    if survey.report_of(id).is_some() {
        return format!(
            "node {id} is running, but is not reachable. Allow connections to {peer}, or correct its listen.advertise_peer and its certificates. Its log has details"
        );
    }
    let start = format!(
        "start node {id}. If it is already running, check its log and the network to {peer}. If it is permanently lost, {}",
        replace("a new node")
    );
    match (can_give_up(cluster, id) && has_other_holder(cluster, id), node.replicas) {
        (false, _) => start,
        (true, 0) => {
            format!("node {id} holds no data: start it, or run `ringfort cluster remove {id}`")
        }
        (true, _) => format!("{start}, or run `ringfort cluster remove {id}` and then add a node"),
    }
}

/// Whether the process of a member fails the check of `/readyz` with this name.
fn fails(survey: &Survey, id: &str, name: &str) -> bool {
    let silent = survey.missing.iter().filter(|of| of.name == id).map(|of| &of.not_ready);
    let answered = survey.report_of(id).map(|report| &report.not_ready);
    silent.chain(answered).flatten().any(|check| check.name == name)
}

/// What nodes have announced about their disks, processors, links, certificates and clocks.
pub(super) fn problems(cluster: &ClusterReport, survey: &Survey) -> Vec<Finding> {
    let finding = |(node, problem): (&str, &ProblemView)| {
        let culprit = match problem.kind {
            ProblemKind::BrokenLink | ProblemKind::SlowLink | ProblemKind::PacketLoss => {
                Culprit::Link { from: node.to_owned(), to: problem.peer.clone() }
            }
            _ => Culprit::Node(node.to_owned()),
        };
        let resources = survey.report_of(node).map(|report| &report.resources);
        let sync_us = resources.and_then(|resources| resources.slowest_sync_us);
        let sync_us = sync_us.filter(|us| problem.kind == ProblemKind::SlowDisk && *us >= 100_000);
        let slowest = sync_us.map(|us| format!("; the slowest sync took {} ms", us / 1000));
        let expired = resources.filter(|_| problem.kind == ProblemKind::Certificate);
        let expired = expired.into_iter().flat_map(|resources| &resources.expired_certificates);
        let details =
            String::from_iter(slowest.into_iter().chain(expired.map(|file| format!("; {file}"))));
        let is_critical = matches!(
            problem.kind,
            ProblemKind::Stuck | ProblemKind::LostFiles | ProblemKind::Certificate
        );
        let severity = if is_critical { Critical } else { Warning };
        Finding::of_sentence(severity, problem.kind.as_str(), &problem.detail)
            .seen_on(node)
            .blaming(culprit)
            .evidence(evidence(&problem.kind).to_owned() + &details)
    };
    // A full disk is among the resources or the warnings, and cordons and missing reports have checks of their own.
    let elsewhere = [ProblemKind::FullDisk, ProblemKind::Cordoned, ProblemKind::Unreported];
    cluster
        .problems()
        .filter(|(_, problem)| !elsewhere.contains(&problem.kind))
        .map(finding)
        .collect()
}

/// Nodes whose warnings are unknown.
pub(super) fn unreported(cluster: &ClusterReport) -> Vec<Finding> {
    let finding = |node: &str| {
        Finding::new(Warning, "unreported", "its warnings are not known yet")
            .seen_on(node)
            .evidence(format!("{} has no recent and complete report of it", cluster.answered_by))
            .remedy("ask again in a few seconds, and do not stop any node until then; if this persists, check the node's log")
    };
    crate::health::unreported(cluster).into_iter().map(finding).collect()
}

/// How a node has found one of its problems.
fn evidence(kind: &ProblemKind) -> &'static str {
    match kind {
        ProblemKind::SlowDisk => "several syncs or reads in a row took over 100 ms, or one hangs",
        ProblemKind::SlowProcessor => "its worker threads repeatedly ran more than 100 ms late",
        ProblemKind::Stuck => {
            "for 10 s, its oldest unfinished work has waited longer than an election timeout"
        }
        ProblemKind::LostFiles => "the node looks for its files every few seconds",
        ProblemKind::SlowNetwork => {
            "most nodes measured round trips to this node that were over 50 ms longer than comparable ones"
        }
        ProblemKind::SlowLink => {
            "a detour through a third node was over 50 ms faster, or the round trips stayed above a quarter of the election timeout"
        }
        ProblemKind::BrokenLink => {
            "the node got no answer over this link for several seconds, while other nodes reached the other end"
        }
        ProblemKind::PacketLoss => {
            "the kernel kept retransmitting over the last 30 s, or three large probes in a row were lost while small ones arrived"
        }
        ProblemKind::Certificate => {
            "the dates of the certificates in use, or a failed handshake; `ringfort certs show FILE` has the dates"
        }
        ProblemKind::ClockOffset => {
            "the node compared its clock with the clocks of the other nodes for 5 s"
        }
        _ => "the node reported this problem",
    }
}

/// Disks, memory, certificates and the export of traces, of the processes that have answered.
pub(super) fn resources(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for DiagnosticsReport { node, resources, trace_warning, settings, .. } in &survey.reports {
        let own = "the process reports that its export of traces failed";
        let setting = |key: &str| settings.get(key)?.as_str();
        // A node that evicts is meant to be almost full.
        let matters = |room: &Room| room.full || setting("storage.when_full") != Some("evict");
        let disk = resources.disk.filter(matters).and_then(|disk| room("disk", disk, FREE_DISK));
        let memory = resources.memory.filter(matters);
        let memory = memory
            .and_then(|memory| room("memory", memory, free_memory(setting("storage.engine"))));
        findings.extend(disk.into_iter().chain(memory).map(|finding| finding.on(node)));
        if let Some(warning) = &resources.streams_warning {
            let finding = Finding::of_sentence(Warning, "large_streams", warning).on(node);
            let unknown = || "the node has added up the sizes of its streams".to_owned();
            findings.push(finding.evidence(super::queues::largest(survey).unwrap_or_else(unknown)));
        }
        // If the node has announced a problem with a certificate, its expired files are the evidence of that finding.
        let has_problem = certificate_problem(survey, node).is_some();
        let is_news =
            |warning: &&String| !has_problem || !resources.expired_certificates.contains(warning);
        for warning in resources.certificate_warnings.iter().filter(is_news) {
            let severity =
                if resources.expired_certificates.contains(warning) { Critical } else { Warning };
            let evidence = "the certificates that the process has in use; `ringfort certs show FILE` has the dates";
            findings.push(
                Finding::of_sentence(severity, "certificate", warning).on(node).evidence(evidence),
            );
        }
        findings.extend(trace_warning.iter().map(|warning| {
            Finding::of_sentence(Warning, "traces", warning).on(node).evidence(own)
        }));
    }
    findings
}

fn certificate_problem<'a>(survey: &'a Survey, node: &str) -> Option<&'a ProblemView> {
    survey.cluster.as_ref()?.certificate_problem(node)
}

/// The alert rules use the same margin.
fn room(what: &str, room: Room, remedy: &str) -> Option<Finding> {
    let finding = if room.full {
        Finding::new(
            Critical,
            &format!("full_{what}"),
            format!("its {what} is full, so puts that need this node are refused"),
        )
    } else if room.free_bytes < room.reserve_bytes.saturating_mul(2) {
        Finding::new(Warning, &format!("low_{what}"), format!("its {what} is almost full"))
    } else {
        return None;
    };
    let (free, reserve) = (human_size(room.free_bytes), human_size(room.reserve_bytes));
    let evidence = if what == "disk" && room.free_bytes >= room.reserve_bytes.saturating_mul(2) {
        format!(
            "{free} are reported as free, but puts are still refused, perhaps because of a quota; the node's log has the cause"
        )
    } else {
        format!(
            "{free} are free; a put is refused if it would leave less than the reserve of {reserve}"
        )
    };
    Some(finding.evidence(evidence).remedy(remedy))
}

/// Processes that run and cannot serve. Without a majority, that is no news.
pub(super) fn not_ready(survey: &Survey) -> Vec<Finding> {
    let is_explained = survey.cluster.as_ref().is_some_and(ClusterReport::lacks_quorum);
    let answered = survey.reports.iter().map(|report| (&report.node, &report.not_ready));
    let all =
        answered.chain(survey.missing.iter().map(|missing| (&missing.name, &missing.not_ready)));
    all.filter(|(_, checks)| !checks.is_empty() && !is_explained)
        .map(|(name, checks)| {
            let fails = |check: &str| checks.iter().any(|failed| failed.name == check);
            let (severity, remedy) = if fails("stays") {
                (Notice, "the process is stopping: wait until it has exited or restarted")
            } else if fails("joined") {
                (Critical, "the node is not a member of a cluster: follow the advice in the evidence")
            } else if fails("workers") {
                (Critical, HUNG_WORKER)
            } else if fails("files") {
                (Critical, "do not stop the node before `ringfort backup create` has saved its data; `ringfort cluster status` has the further steps")
            } else if fails("replayed") {
                (Warning, "wait until the node has replayed its log")
            } else if fails("role") {
                (Critical, "wait until the recovered cluster has asked its mirror; `ringfort mirror status` shows the state")
            } else if fails("nodes") {
                (Critical, "start the nodes, or correct router.nodes, the certificates or the network; the router's log has details")
            } else if fails("auth") && checks.len() == 1 {
                (Critical, "the process has no current users and roles: follow the advice in the evidence, or use another endpoint")
            } else {
                (Critical, "start the nodes that this node cannot reach, or repair the network or the certificates, as the evidence says")
            };
            let finding = Finding::new(severity, "not_ready", "it runs, but cannot serve").evidence(FailedCheck::describe(checks)).remedy(remedy);
            if fails("workers") { finding.on(name) } else { finding.seen_on(name) }
        })
        .collect()
}

/// Processes that were not examined, unless another finding says why.
pub(super) fn missing(survey: &Survey) -> Vec<Finding> {
    let nodes = survey.cluster.iter().flat_map(|cluster| &cluster.nodes);
    // An endpoint may be another name for a lost node.
    let may_be = |missing: &Missing, node: &NodeView| {
        node.id == missing.name
            || missing.port.is_some_and(|port| node.client.ends_with(&format!(":{port}")))
    };
    let is_news = |missing: &&Missing| {
        missing.not_ready.is_empty()
            && certificate_problem(survey, &missing.name).is_none()
            && !nodes.clone().any(|node| may_be(missing, node) && node.state.is_silent())
    };
    let (summary, remedy) = match survey.is_of_node {
        true => (
            "it has not answered the other node, so it was not examined",
            "if this persists, check its process and its log",
        ),
        false => (
            "it does not answer this command, so it was not examined",
            "if its address cannot be reached from here, as within a container, give a router as --endpoint; otherwise check its process",
        ),
    };
    let finding = |of: &Missing| {
        Finding::new(Warning, "unreachable", summary)
            .on(&of.name)
            .evidence(&of.error)
            .remedy(remedy)
    };
    survey.missing.iter().filter(is_news).map(finding).collect()
}

/// The warnings of `cluster status` that no other finding has.
pub(super) fn warnings(cluster: &ClusterReport, survey: &Survey) -> Vec<Finding> {
    let evidence = format!("{} shows it in `ringfort cluster status`", cluster.answered_by);
    let finding = |crate::Warning { kind, node, text }: &crate::Warning| {
        let resources = survey.report_of(node).map(|report| &report.resources);
        let full = |what: &str, own: Option<Room>, remedy: &str| {
            let finding = room(what, Room { full: true, ..Room::default() }, remedy)?.on(node);
            (!own.is_some_and(|own| own.full)).then_some(finding)
        };
        match kind {
            WarningKind::FullDisk => full("disk", resources.and_then(|own| own.disk), FREE_DISK),
            WarningKind::FullMemory => {
                let remedy = free_memory(cluster.engines.get(node).map(String::as_str));
                full("memory", resources.and_then(|own| own.memory), remedy)
            }
            WarningKind::Lagging => {
                let remedy = "do not stop any other node until this node has caught up; limits.snapshot_bytes_per_second limits the speed";
                let finding = Finding::new(Warning, "lagging", "its replicas are far behind");
                Some(finding.on(node).remedy(remedy))
            }
            WarningKind::ClosedShards => None,
            _ => other_warning(cluster, survey, text),
        }
    };
    cluster.warnings.iter().filter_map(finding).map(|finding| finding.evidence(&evidence)).collect()
}

/// The finding for a warning without a kind, unless the warning repeats what the survey has elsewhere.
fn other_warning(cluster: &ClusterReport, survey: &Survey, warning: &str) -> Option<Finding> {
    if cluster.mirror.as_ref().is_some_and(|mirror| mirror.problem.as_deref() == Some(warning)) {
        return None;
    }
    if let Some(prefix) = &cluster.restoring_prefix
        && warning == restore_warning(prefix)
    {
        let finding = Finding::new(Warning, "restore", unfinished_restore(prefix));
        return Some(finding.remedy(RESTORE_REMEDY).about(Subject::Backups));
    }
    let of_node = warning
        .split_once(": ")
        .filter(|(node, _)| cluster.nodes.iter().any(|known| known.id == *node));
    let Some((node, sentence)) = of_node else {
        let is_of_backups = super::backups::problems(cluster).any(|it| it.to_string() == warning);
        return (!is_of_backups).then(|| Finding::of_sentence(Warning, "warning", warning));
    };
    let is_known = |report: &DiagnosticsReport| {
        let mut own = report.resources.certificate_warnings.iter().chain(&report.trace_warning);
        // The sizes in the warning about streams change, and its remedy does not.
        let is_of_streams =
            report.resources.streams_warning.is_some() && sentence.ends_with(STREAMS_REMEDY);
        // Gossip may shorten a warning.
        is_of_streams || own.any(|own| own.starts_with(sentence.trim_end_matches('…')))
    };
    (!survey.report_of(node).is_some_and(is_known))
        .then(|| Finding::of_sentence(Warning, "warning", sentence).on(node))
}
