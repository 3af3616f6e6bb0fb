//! Answers the requests of `/v1/quotas`.

use std::time::Duration;

use bytes::Bytes;
use ringfort_api::{Keys, QuotasReport};
use ringfort_listener::clock;
use ringfort_node::Wait;
use ringfort_request::quota::{Quota, Quotas, QuotasStatus};
use ringfort_request::{Cause, Consistency, Context, EvictionRisk, List, QuotaChange, Refusal};
use ringfort_status::quotas::Outside;
use ringfort_status::text::human_size;
use ringfort_types::Outcome;

use super::changes::{await_applied, await_status, finish_removal, local, store};
use super::view::status;
use crate::services::cluster::changes::{before, not_shown};
use crate::services::handles::{Health, MirrorHandles, Workers};
use crate::services::mirror;

/// How long a request waits for the shards to count a quota. After that, its answer has the state `counting`.
const COUNT_TIME: Duration = Duration::from_millis(2500);

/// Answers `GET /v1/quotas`.
pub(crate) async fn report(shell: &(impl Workers + Health)) -> Result<QuotasReport, Refusal> {
    let quotas = status(shell).await?.quotas;
    if quotas.is_empty() {
        return Ok(QuotasReport::default());
    }
    let cluster = shell.report().await?;
    let outside = Some(Outside::of(&quotas, &cluster));
    Ok(QuotasReport { quotas, warnings: cluster.quota_warnings, outside })
}

/// Executes the request of an operator. Returns whether there was anything to do.
pub(crate) async fn change(
    shell: &impl MirrorHandles,
    keys: &impl Keys,
    context: &Context,
    change: &QuotaChange,
    is_confirmed: bool,
) -> Result<bool, Refusal> {
    let deadline = before(context.deadline);
    let check = async |present: &Quotas| {
        let next = present.changed(change)?;
        match change.defined_name().and_then(|name| next.named(name)) {
            Some(new) if !is_confirmed => {
                let checked = check_risk(shell, keys, context, present, new).await;
                checked.map_err(|refusal| refusal.with_outcome(Outcome::NotApplied))
            }
            _ => Ok(()),
        }
    };
    let storing = store(shell, deadline, change, check);
    let mut is_changed = mirror::accounts::on_primary(shell, context, storing).await?;
    if let QuotaChange::Remove(name) = change {
        is_changed |= finish_removal(shell, deadline, name).await?;
    }
    shell.wait(Wait::Visible, deadline).await.map_err(|why| not_shown(&why))?;
    if let Some(name) = change.defined_name() {
        let version = local(shell).await?.version;
        // The operator may store permanent data next, so no shard may still evict.
        if matches!(change, QuotaChange::Update(update) if update.evicts == Some(false)) {
            await_applied(shell, deadline, version).await?;
        }
        let is_in_force = |status: &QuotasStatus| {
            status.applied >= version
                && status.quotas.iter().all(|it| it.is_counted || it.quota.name != name)
        };
        await_status(shell, deadline.min(clock::now() + COUNT_TIME), is_in_force).await?;
    }
    Ok(is_changed)
}

/// Refuses a definition that could evict existing keys.
async fn check_risk(
    shell: &impl Workers,
    keys: &impl Keys,
    context: &Context,
    present: &Quotas,
    new: &Quota,
) -> Result<(), Refusal> {
    let known = status(shell).await?.quotas;
    let counted = known.iter().find(|it| it.quota.prefix == new.prefix && it.is_exact());
    let risk = match present.risk_of(new, counted.map(|it| it.used_bytes)) {
        None => return Ok(()),
        Some(EvictionRisk::NewCache) => {
            let page = keys.list(context, first_key(&new.prefix)).await?;
            if page.items.is_empty() && !page.more {
                return Ok(());
            }
            "covers existing keys, and may evict any of them".into()
        }
        Some(EvictionRisk::Shrinks(used)) => {
            format!(
                "uses {}, and will evict keys at once to keep a sixteenth of this limit free",
                human_size(used)
            )
        }
        Some(EvictionRisk::UnknownUsage) => {
            "has not been counted yet, and may evict keys at once to reach this limit".into()
        }
    };
    let sentence = Cause::NeedsConfirmation;
    Err(Refusal::of(Cause::NeedsConfirmation).with_detail(format!(
        "the {new} {risk}, so {sentence} (--yes, or \"confirm\":true in the API)"
    )))
}

fn first_key(prefix: &Bytes) -> List {
    List {
        prefix: prefix.clone(),
        start: Bytes::new(),
        end: None,
        after: None,
        limit: 1,
        bytes_max: 1,
        keys_only: true,
        reverse: false,
        of_streams: false,
        consistency: Consistency::Linearizable,
        max_staleness: None,
    }
}
