//! The record of the backups in the catalog.

use bytes::Bytes;
use ringfort_backup::now_ms;
use ringfort_cluster::control::{Command, CommandRequest};
use ringfort_node::Wait;
use ringfort_request::{Code, Refusal};
use ringfort_status::backups::{BackupClock, BackupsView};
use ringfort_types::{Monotonic, Version};

use crate::services::cluster::changes as cluster_changes;
use crate::shell::cluster::catalog_waits::wait;
use crate::shell::worker::host::Host;

/// This node's copy of the record, with its version.
pub(crate) async fn read(host: &Host) -> Result<(Version, BackupsView), Refusal> {
    let read = |host: &Host| {
        host.with_driver(|driver| Some(ringfort_node::report::backups(driver.member()?.catalog())))
    };
    Ok(host.ask(0, read).await?.transpose()?.unwrap_or_default())
}

/// Whether the cluster is known to make no scheduled backups.
pub(crate) async fn lacks_schedule(host: &Host) -> bool {
    let record = read(host).await;
    record.is_ok_and(|(_, record)| !record.schedule.is_some_and(|schedule| schedule.enabled))
}

/// What this node knows about the clocks.
pub(super) async fn clock(host: &Host) -> Result<BackupClock, Refusal> {
    let read =
        |host: &Host| host.with_driver(|driver| Some(driver.member()?.backup_clock().clone()));
    Ok(host.ask(0, read).await?.unwrap_or_default())
}

/// Changes the newest record, and returns the result. This node's copy then has it. `change` also gets the present time.
pub(crate) async fn change(
    host: &Host,
    deadline: Monotonic,
    change: impl Fn(&mut BackupsView, u64),
) -> Result<BackupsView, Refusal> {
    let (deadline, mut conflict) = (cluster_changes::before(deadline), None);
    loop {
        wait(host, Wait::Confirmed, deadline).await?;
        let (replaces, present) = read(host).await?;
        if let Some((_, refusal)) = conflict.take().filter(|(version, _)| *version == replaces) {
            return Err(refusal);
        }
        let mut next = present.clone();
        change(&mut next, clock(host).await?.agreed_ms(now_ms()));
        if next == present {
            return Ok(next);
        }
        let content = Bytes::from(serde_json::json!(next).to_string());
        let request = CommandRequest::from(Command::Backups { replaces, content });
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
    change(host, deadline, BackupsView::forget_backups).await.map(drop)
}
