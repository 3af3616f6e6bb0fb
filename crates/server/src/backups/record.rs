//! The record of the backups in the catalog.

use bytes::Bytes;
use ringfort_api::{BackupsView, ClusterReport};
use ringfort_backup::now_ms;
use ringfort_cluster::control::{Command, CommandRequest};
use ringfort_node::Wait;
use ringfort_request::{Code, Refusal};
use ringfort_types::{Monotonic, Version};

use crate::cluster::catalog_waits::wait;
use crate::cluster::cluster_changes;
use crate::worker::host::Host;

/// This node's copy of the record, with its version.
pub(crate) async fn read(host: &Host) -> Result<(Version, BackupsView), Refusal> {
    let read = |host: &Host| {
        host.with_driver(|driver| {
            driver
                .member()?
                .catalog()
                .backups()
                .map(|(version, content)| (version, content.clone()))
        })
    };
    let Some((version, content)) = host.on_host(0, read).await? else {
        return Ok(Default::default());
    };
    let malformed = |error| {
        Refusal::not_applied(
            Code::Internal,
            format!("the record of the backups is malformed: {error}"),
        )
    };
    Ok((version, serde_json::from_slice(&content).map_err(malformed)?))
}

/// Changes the newest record, and returns the result. This node's copy then has it.
pub(crate) async fn change(
    host: &Host,
    deadline: Monotonic,
    change: impl Fn(&mut BackupsView),
) -> Result<BackupsView, Refusal> {
    let (deadline, mut conflict) = (cluster_changes::before(deadline), None);
    loop {
        wait(host, Wait::Confirmed, deadline).await?;
        let (replaces, present) = read(host).await?;
        if let Some((_, refusal)) = conflict.take().filter(|(version, _)| *version == replaces) {
            return Err(refusal);
        }
        let mut next = present.clone();
        change(&mut next);
        if next == present {
            return Ok(next);
        }
        let content = Bytes::from(serde_json::json!(next).to_string());
        let request =
            CommandRequest { command: Command::Backups { replaces, content }, dry_run: false };
        match cluster_changes::execute(host, request, deadline).await {
            Ok(_) => {
                let confirmed = wait(host, Wait::Confirmed, deadline).await;
                return confirmed.map(|_| next).map_err(|why| cluster_changes::not_shown(&why));
            }
            Err(refusal) if refusal.code == Code::Conflict => conflict = Some((replaces, refusal)),
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Makes the next scheduled backup due at once. The backups from before a cluster became a mirror have none of the primary's data.
pub(crate) async fn forget_backups(host: &Host, deadline: Monotonic) -> Result<(), Refusal> {
    let forget = |record: &mut BackupsView| {
        (record.last_good, record.run) = (None, None);
        if record.schedule.is_some() {
            record.scheduled_unix_ms = now_ms();
        }
    };
    change(host, deadline, forget).await.map(drop)
}

/// Adds the record, its warnings, and a restore that is under way.
pub(crate) async fn add_to(host: &Host, report: &mut ClusterReport) -> Result<(), Refusal> {
    let (version, record) = read(host).await?;
    report.warnings.extend(record.warnings(now_ms()));
    report.backups = (version != Version::ABSENT).then_some(record);
    if let Some(prefix) = restoring(host).await? {
        let prefix = prefix.escape_ascii().to_string();
        report.warnings.push(ringfort_api::health::restore_warning(&prefix));
        report.restoring_prefix = Some(prefix);
    }
    Ok(())
}

/// The range that a restore has closed in a replica of this node.
pub(crate) async fn restoring(host: &Host) -> Result<Option<Bytes>, Refusal> {
    for number in 0..host.shared.workers.len() {
        if let Some(prefix) = host.on_worker(number, |worker| worker.restoring()).await? {
            return Ok(Some(prefix));
        }
    }
    Ok(None)
}

/// A text as the record keeps it: short, and safe for a terminal.
pub(super) fn text(given: &str) -> String {
    given.chars().filter(|char| !char.is_control()).take(500).collect()
}
