//! Reads and sets the schedule of backups.

use bytes::Bytes;
use ringfort_api::diagnostics::Inquiry;
use ringfort_backup::{excluded_prefixes, now_ms};
use ringfort_listener::clock;
use ringfort_node::Wait;
use ringfort_request::{Code, Context, Refusal};
use ringfort_status::backups::{BackupsView, ScheduleUpdate};
use ringfort_types::{FeatureLevel, Monotonic};

use super::record;
use crate::services::cluster::changes::before;
use crate::services::cluster::inquiries;
use crate::services::handles::{Catalog, Members};
use crate::services::quotas;

/// Changes the schedule if an update is given, and returns the record of the backups. A schedule that no node can follow yet is stored, and the
/// record says so.
pub(crate) async fn answer(
    shell: &(impl Catalog + Members),
    context: &Context,
    new: Option<ScheduleUpdate>,
) -> Result<BackupsView, Refusal> {
    if let Some(words) = new.as_ref().and_then(|it| it.exclude.as_ref()).filter(|it| !it.is_empty())
    {
        check_exclusions(shell, context, words).await?;
    }
    let lacks_target = new.is_some() && !may_have_target(shell, context.deadline).await?;
    let set = |record: &mut BackupsView, now_ms| {
        if let Some(update) = &new {
            record.set_schedule(update.applied_to(record.schedule.as_ref()), now_ms);
            record.lacks_target = lacks_target && record.active().is_some();
        }
    };
    let mut record = record::change(shell, context.deadline, set).await?;
    // Below feature level 8, only this answer has the member.
    record.lacks_target |= lacks_target && record.active().is_some();
    Ok(record::clock(shell).await?.view(clock::now(), now_ms(), record))
}

/// Refuses a word that is neither a prefix nor the name of a cache.
async fn check_exclusions(
    shell: &impl Catalog,
    context: &Context,
    words: &[String],
) -> Result<(), Refusal> {
    shell.wait(Wait::Confirmed, before(context.deadline)).await?;
    let (level, needed) = (shell.map().settings().feature_level, FeatureLevel::BACKUP_EXCLUSIONS);
    if level < needed {
        let detail = format!(
            "scheduled backups can exclude prefixes from feature level {needed} on, and the cluster has level {level}: finish the upgrade first"
        );
        return Err(Refusal::not_applied(Code::Conflict, detail));
    }
    excluded_prefixes(words, &quotas::changes::local(shell).await?.list)
        .map(drop)
        .map_err(|why| Refusal::not_applied(Code::InvalidArgument, why))
}

/// Whether a node has a target. A node that does not answer may have a target.
pub(super) async fn may_have_target(
    shell: &impl Members,
    deadline: Monotonic,
) -> Result<bool, Refusal> {
    if shell.info().has_backup_target {
        return Ok(true);
    }
    let lacks_target = |figures: &Bytes| {
        serde_json::from_slice::<serde_json::Value>(figures)
            .is_ok_and(|figures| figures["settings"]["backup.target"].is_null())
    };
    let answers = inquiries::ask_others(shell, deadline, Inquiry::Figures).await?;
    Ok(!answers.iter().all(|(_, answer)| answer.as_ref().is_ok_and(lacks_target)))
}
