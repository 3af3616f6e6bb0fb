//! The record of the backups in the catalog.

use bytes::Bytes;
use ringfort_backup::now_ms;
use ringfort_cluster::control::{Command, CommandRequest};
use ringfort_node::Wait;
use ringfort_request::{Code, Refusal};
use ringfort_status::backups::{BackupClock, BackupsView};
use ringfort_types::{Monotonic, Version};

use crate::services::cluster::changes::{before, not_shown};
use crate::services::handles::Catalog;

/// This node's copy of the record, with its version.
pub(crate) async fn read(shell: &impl Catalog) -> Result<(Version, BackupsView), Refusal> {
    let record = shell.on_member(|member| ringfort_node::report::backups(member.catalog()));
    Ok(record.await?.transpose()?.unwrap_or_default())
}

/// Whether the cluster is known to make no scheduled backups.
pub(crate) async fn lacks_schedule(shell: &impl Catalog) -> bool {
    let record = read(shell).await;
    record.is_ok_and(|(_, record)| record.active().is_none())
}

/// What this node knows about the clocks.
pub(super) async fn clock(shell: &impl Catalog) -> Result<BackupClock, Refusal> {
    Ok(shell.on_member(|member| member.backup_clock().clone()).await?.unwrap_or_default())
}

/// Changes the newest record, and returns the result. This node's copy then has it. `change` also gets the present time.
pub(crate) async fn change(
    shell: &impl Catalog,
    deadline: Monotonic,
    change: impl Fn(&mut BackupsView, u64),
) -> Result<BackupsView, Refusal> {
    let (deadline, mut conflict) = (before(deadline), None);
    loop {
        shell.wait(Wait::Confirmed, deadline).await?;
        let (replaces, present) = read(shell).await?;
        if let Some((_, refusal)) = conflict.take().filter(|(version, _)| *version == replaces) {
            return Err(refusal);
        }
        let mut next = present.clone();
        change(&mut next, clock(shell).await?.agreed_ms(now_ms()));
        let next = next.stored_at(shell.map().settings().feature_level);
        if next == present {
            return Ok(next);
        }
        let content = Bytes::from(serde_json::json!(next).to_string());
        let request = CommandRequest::from(Command::Backups { replaces, content });
        match shell.submit(request, deadline).await {
            Ok(_) => {
                let confirmed = shell.wait(Wait::Confirmed, deadline).await;
                return confirmed.map(|_| next).map_err(|why| not_shown(&why));
            }
            Err(refusal) if refusal.code == Code::Conflict => conflict = Some((replaces, refusal)),
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Makes the next scheduled backup due at once. The backups from before a cluster became a mirror have none of the primary's data, or
/// have writes that the primary lacks.
pub(crate) async fn forget_backups(
    shell: &impl Catalog,
    deadline: Monotonic,
) -> Result<(), Refusal> {
    change(shell, deadline, BackupsView::forget_backups).await.map(drop)
}
