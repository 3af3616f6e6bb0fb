//! Changes of quotas, through any node. [`QuotaChange`] has their rules.
//!
//! ```text
//!   confirm the copy ─▶ change it ─▶ check the risk ─▶ compare and set in the catalog ─▶ wait for the nodes and the shards
//!          ▲                                                     │ another change came first
//!          └─────────────────────────────────────────────────────┘
//! ```

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringfort_auth::audit::{Actor, Attempt};
use ringfort_cluster::control::{Command, CommandRequest};
use ringfort_listener::clock;
use ringfort_node::Wait;
use ringfort_request::quota::{Quotas, QuotasStatus, QuotasVersion};
use ringfort_request::{Code, QuotaChange, Refusal};
use ringfort_types::Monotonic;

use super::view::status;
use crate::services::cluster::changes::not_shown;
use crate::services::handles::{Catalog, QuotaHandles, Workers};
use crate::ticks::every;

/// How often a waiting request looks at the reports of the shards.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often a node looks for removals that no request has finished, and how long one attempt may take.
const FINISH_EVERY: Duration = Duration::from_secs(2);

/// Executes a change for the runner of a mirror, and waits until all shards have applied it.
///
/// There is only one attempt. Otherwise the late copy of a replaced runner could undo the pause of a promotion.
pub(crate) async fn change_for_mirror(
    shell: &(impl Catalog + Workers),
    deadline: Monotonic,
    change: &QuotaChange,
) -> Result<(), Refusal> {
    let confirmed = shell.wait(Wait::Confirmed, deadline).await;
    let present = local(shell).await?;
    let next = present.changed(change)?;
    // The promotion of a cluster that has never had a quota must not depend on its catalog.
    if next == Quotas::default() {
        return Ok(());
    }
    confirmed?;
    if next != *present {
        let attempt = Attempt::begin(Actor::default(), change.to_string());
        attempt.end(replace(shell, deadline, next).await)?;
    }
    await_applied(shell, deadline, local(shell).await?.version).await
}

/// Finishes the removals whose requests have ended early. Runs on the first worker's thread.
pub(crate) async fn finish_removals(shell: Rc<impl QuotaHandles>) {
    let mut ticks = every(FINISH_EVERY);
    loop {
        ticks.tick().await;
        let quotas = Arc::clone(shell.map().quotas());
        if quotas.list.iter().any(|quota| quota.is_removing)
            && shell.with_worker(|worker| worker.quotas().applied) >= quotas.version
            && let Err(refusal) =
                drop_removed(&*shell, clock::now() + FINISH_EVERY, quotas.version).await
        {
            tracing::debug!("deleted quotas stay in the catalog for now: {}", refusal.detail);
        }
    }
}

/// The definitions in this node's copy of the catalog.
pub(crate) async fn local(shell: &impl Catalog) -> Result<Arc<Quotas>, Refusal> {
    Ok(shell.on_member(|member| member.catalog().quotas()).await?.unwrap_or_default())
}

/// Changes the newest definitions if they pass `check`. Returns whether anything has changed.
pub(super) async fn store(
    shell: &impl QuotaHandles,
    deadline: Monotonic,
    change: &QuotaChange,
    check: impl AsyncFn(&Quotas) -> Result<(), Refusal>,
) -> Result<bool, Refusal> {
    let turn = tokio::time::timeout(deadline.since(clock::now()), shell.quota_turn().lock());
    let detail = "earlier changes of quotas have not ended: try again later";
    let _turn = turn.await.map_err(|_| Refusal::not_applied(Code::Unavailable, detail))?;
    let mut conflict = None;
    loop {
        shell.wait(Wait::Confirmed, deadline).await?;
        let present = local(shell).await?;
        if let Some((_, refusal)) = conflict.take().filter(|(of, _)| *of == present.version) {
            return Err(refusal);
        }
        let next = present.changed(change)?;
        if next == *present {
            return Ok(false);
        }
        check(&present).await?;
        match replace(shell, deadline, next).await {
            Err(refusal) if refusal.code == Code::Conflict => {
                conflict = Some((present.version, refusal));
            }
            result => return result.map(|()| true),
        }
    }
}

/// Stores definitions in the catalog, and waits until this node's copy has them.
async fn replace(shell: &impl Catalog, deadline: Monotonic, next: Quotas) -> Result<(), Refusal> {
    let request = CommandRequest::from(Command::Quotas(next));
    shell.submit(request, deadline).await?;
    shell.wait(Wait::Confirmed, deadline).await.map(drop).map_err(|why| not_shown(&why))
}

/// Waits until all shards have applied the removal of a quota. Returns whether the catalog still had the quota.
///
/// If another change comes in between, the quota stays listed until [`finish_removals`] drops it.
pub(super) async fn finish_removal(
    shell: &impl QuotaHandles,
    deadline: Monotonic,
    name: &str,
) -> Result<bool, Refusal> {
    let quotas = local(shell).await?;
    if quotas.named(name).is_none_or(|quota| !quota.is_removing) {
        return Ok(false);
    }
    await_applied(shell, deadline, quotas.version).await?;
    if local(shell).await?.version == quotas.version {
        drop_removed(shell, deadline, quotas.version).await.map_err(|why| not_shown(&why))?;
    }
    Ok(true)
}

async fn drop_removed(
    shell: &impl QuotaHandles,
    deadline: Monotonic,
    applied: QuotasVersion,
) -> Result<bool, Refusal> {
    store(shell, deadline, &QuotaChange::DropRemoved(applied), async |_| Ok(())).await
}

pub(super) async fn await_applied(
    shell: &impl Workers,
    deadline: Monotonic,
    version: QuotasVersion,
) -> Result<(), Refusal> {
    let is_applied = await_status(shell, deadline, |status| status.applied >= version).await?;
    let detail = "the change of the quotas is recorded, but not every shard has confirmed it yet. It completes by itself when all shards have a leader: see `ringfort cluster status` and `ringfort quota list`";
    is_applied.then_some(()).ok_or_else(|| Refusal::unknown(Code::Unavailable, detail))
}

/// Returns whether the condition has held before the deadline.
pub(super) async fn await_status(
    shell: &impl Workers,
    deadline: Monotonic,
    holds: impl Fn(&QuotasStatus) -> bool,
) -> Result<bool, Refusal> {
    let mut looks = every(LOOK_EVERY);
    while !holds(&status(shell).await?) {
        if clock::now() >= deadline {
            return Ok(false);
        }
        looks.tick().await;
    }
    Ok(true)
}
