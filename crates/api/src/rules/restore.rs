//! The limits of a restore's steps, and what it does with users, settings and quotas.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_auth::{Accounts, Change as AccountsChange};
use ringfort_request::quota::{QUOTAS_MAX, Quota};
use ringfort_request::{
    Cause, Change, ChangeKind, ChangeOptions, ClusterSettingsChange, Code, Context, Controls,
    ERROR_BYTES_MAX, FLOOR_LIMIT, GROUP_BYTES_MAX, GroupState, MARKS_STREAM, ParkedState,
    QuotaChange, Refusal, Remarks, RestoreStep, SettingsUpdate,
};
use ringfort_status::ClusterSettingsView;
use ringfort_types::limits::{KEY_BYTES_MAX, TTL_MS_MAX, VERSION_MAX};
use ringfort_types::{Key, format_duration};

use super::cluster::change_settings;
use super::operation::{check_value, refuse_key};
use super::outcome::invalid;
use crate::access::Access;
use crate::{Administration, Serving};

const PLAN_BYTES_MAX: usize = 16 << 10;
/// A group has at most 1,000 pending messages.
const GROUP_STATE_BYTES_MAX: usize = 24 << 10;
const ACCOUNTS_BYTES_MAX: usize = 256 << 10;

/// Checks a step for a shard, and returns it.
pub(crate) fn check_step(
    backend: &impl Serving,
    shard: u32,
    step: &Bytes,
) -> Result<RestoreStep, Refusal> {
    let step = RestoreStep::decode_bounded(step.clone())
        .ok_or_else(|| invalid("the step is malformed, or has more than 4,096 changes"))?;
    if step.floor >= FLOOR_LIMIT {
        return Err(invalid("the floor of the versions is 2^53 - 2^44 or more"));
    }
    if step.prefix.len() > KEY_BYTES_MAX
        || step.plan.as_ref().is_some_and(|plan| plan.len() > PLAN_BYTES_MAX)
    {
        return Err(invalid("the prefix or the plan is too long"));
    }
    for change in step.changes() {
        let key = Key::new(change.key.clone()).map_err(|error| refuse_key(&error))?;
        if !change.key.starts_with(&step.prefix) || backend.shard_of(&key).0 != shard {
            return Err(invalid("a change is outside the range or the shard"));
        }
        check_change(change, backend.limits().value_bytes_max)?;
    }
    Ok(step)
}

fn check_change(change: &Change, value_bytes_max: usize) -> Result<(), Refusal> {
    let is_group = || {
        let state = (change.value.len() <= GROUP_STATE_BYTES_MAX)
            .then(|| GroupState::decode(change.value.clone()));
        matches!(state, Some(Ok(state)) if (1..=GROUP_BYTES_MAX).contains(&state.name.len()))
    };
    let is_valid = match ChangeKind::try_from(change.kind) {
        Ok(kind) if kind.is_of_stream() && change.key == MARKS_STREAM => false,
        Ok(ChangeKind::Put | ChangeKind::Appended) => {
            check_value(&change.value, value_bytes_max).map(|()| true)?
        }
        Ok(ChangeKind::Patch) => change.patch().is_some_and(|it| it.patch.len <= value_bytes_max),
        Ok(ChangeKind::Group | ChangeKind::QueueGroup | ChangeKind::GroupDeleted) => is_group(),
        Ok(ChangeKind::Parked | ChangeKind::Unparked) => {
            change.value.len() <= 2 * GROUP_BYTES_MAX + ERROR_BYTES_MAX
                && ParkedState::decode(change.value.clone())
                    .is_ok_and(|state| state.group.len() <= GROUP_BYTES_MAX)
        }
        Ok(
            ChangeKind::Delete
            | ChangeKind::MessageDeleted
            | ChangeKind::Stream
            | ChangeKind::Retention
            | ChangeKind::StreamDeleted,
        ) => change.value.is_empty(),
        _ => false,
    };
    let is_bounded = change.version <= VERSION_MAX
        && change.txn.is_empty()
        && change.ttl_ms.is_none_or(|ttl| (1..=TTL_MS_MAX).contains(&ttl));
    if is_valid && is_bounded {
        Ok(())
    } else {
        Err(invalid("a change is malformed, or has the name of a reserved stream"))
    }
}

/// Restores settings, quotas, users and roles. It weakens nothing: authentication stays as it is, and the replication factor only rises.
pub(crate) async fn put_controls<B: Administration>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    controls: &Controls,
) -> Result<Remarks, Refusal> {
    let accounts = Some(&controls.accounts)
        .filter(|bytes| bytes.len() <= ACCOUNTS_BYTES_MAX)
        .and_then(|bytes| Accounts::from_bytes(bytes));
    let settings = serde_json::from_slice::<ClusterSettingsView>(&controls.settings).ok();
    let (accounts, settings) =
        accounts.zip(settings).ok_or_else(|| invalid("the users or the settings are malformed"))?;
    let mut lines = put_settings(backend, access, context, &settings).await?;
    lines.extend(put_quotas(backend, access, context, &controls.quotas).await?);
    if accounts.is_enabled && !backend.authenticator().accounts().is_enabled {
        lines.push("authentication was on in the backup, and is off here: turn it on with `ringfort auth enable`".into());
    }
    let caller = access.caller()?;
    let change = AccountsChange::Restore {
        accounts: accounts.into(),
        kept: caller.principal.as_str().into(),
    };
    let receipt = access
        .audit(change.to_string())
        .end(backend.change_accounts(context, &caller, change).await)?;
    let is_mirror_lacking = !receipt.mirror_lacking.is_empty();
    if is_mirror_lacking {
        lines.push(format!(
            "the mirror at {} has not confirmed the restored users and roles, and may still allow what they revoke: see `ringfort mirror status` there",
            receipt.mirror_lacking.join(", ")
        ));
    }
    Ok(Remarks { lines, is_mirror_lacking })
}

/// Returns a sentence for each quota that does not work as it did at the time of the backup.
async fn put_quotas<B: Administration>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    quotas: &[Quota],
) -> Result<Vec<String>, Refusal> {
    match quotas.len() {
        0 => return Ok(Vec::new()),
        1..=QUOTAS_MAX => {}
        _ => return Err(invalid("the backup has too many quotas")),
    }
    let change = QuotaChange::Restore(quotas.to_vec());
    match access.audit(change.to_string()).end(backend.change_quotas(context, change, false).await)
    {
        Err(refusal) if refusal.code == Code::Conflict => {
            return Ok(vec![format!("the quotas are not restored: {}", refusal.detail)]);
        }
        result => result?,
    };
    let present = backend.quotas(context).await?.quotas;
    let remark = |wanted: &Quota| {
        let mut present = present.iter().map(|it| &it.quota);
        match present.find(|it| Quota { is_paused: it.is_paused, ..wanted.clone() } == **it) {
            Some(quota) => quota.is_paused.then(|| format!(
                "the {quota} is paused: if all its keys may still be evicted, run `ringfort quota set` with its name and --evict"
            )),
            None => Some(format!(
                "the {wanted} is not restored, because a restore changes no existing quota: see `ringfort quota list`"
            )),
        }
    };
    Ok(quotas.iter().filter_map(remark).collect())
}

/// Returns a sentence for each setting that stays as it is, with the reason.
async fn put_settings<B: Administration>(
    backend: &B,
    access: &Access<'_>,
    context: &Context,
    settings: &ClusterSettingsView,
) -> Result<Vec<String>, Refusal> {
    // The pattern names every field, so that a new setting cannot be forgotten here.
    let &ClusterSettingsView {
        replication_factor: factor,
        ref balancer,
        move_bytes_per_second,
        moves_max,
        repair_after_ms,
        ref leader_zones,
        heartbeat_ms,
        election_timeout_ms,
        ref reads,
    } = settings;
    let (cluster, mut lines) = (backend.cluster(context).await?, Vec::new());
    let present = &cluster.settings;
    if let Some(reads) = reads.as_ref().filter(|_| *reads != present.reads) {
        lines.push(format!(
            "reads={:.20} is not restored: whether leases are safe depends on this cluster's machines; `ringfort cluster set` changes it",
            reads.escape_debug().to_string()
        ));
    }
    let rises = factor > present.replication_factor && factor as usize <= cluster.nodes.len();
    if factor != present.replication_factor && !rises {
        let why = match factor > present.replication_factor {
            true => "this cluster has too few nodes",
            false => "a restore never lowers the number of copies",
        };
        lines.push(format!("replication_factor={factor} is not restored: {why}"));
    }
    let placement = ClusterSettingsChange {
        replication_factor: rises.then_some(factor),
        balancer_paused: Some(balancer == "paused"),
        move_bytes_per_second: Some(move_bytes_per_second),
        moves_max: Some(moves_max),
    };
    let mut update = SettingsUpdate::from(placement);
    update.repair_after_ms = repair_after_ms;
    let options = ChangeOptions::default();
    if let Err(refusal) = change_settings(backend, access, context, update.clone(), options).await {
        if !refusal.has_cause(&Cause::NeedsConfirmation) {
            return Err(refusal);
        }
        let why = "this cluster would no longer survive the loss of a zone";
        lines.push(format!("replication_factor={factor} is not restored: {why}"));
        update.placement.replication_factor = None;
        change_settings(backend, access, context, update, options).await?;
    }

    // These settings depend on the zones and on the network, so this cluster may refuse them.
    let zones = (*leader_zones != present.leader_zones).then(|| {
        let mut update = SettingsUpdate::default();
        update.leader_zones = Some(leader_zones.clone());
        let names = leader_zones.join(",").escape_debug().to_string();
        (format!("leader_zones={names:.200} is"), update)
    });
    let timing = heartbeat_ms.zip(election_timeout_ms);
    let timing = timing.filter(|_| timing != present.heartbeat_ms.zip(present.election_timeout_ms));
    let timing = timing.map(|timing| {
        let [heartbeat, timeout] =
            [timing.0, timing.1].map(|ms| format_duration(Duration::from_millis(ms)));
        let mut update = SettingsUpdate::default();
        (update.heartbeat_ms, update.election_timeout_ms) = (heartbeat_ms, election_timeout_ms);
        (format!("heartbeat={heartbeat} and election_timeout={timeout} are"), update)
    });
    for (subject, update) in zones.into_iter().chain(timing) {
        match change_settings(backend, access, context, update, options).await {
            Ok(_) => {}
            Err(refusal) if matches!(refusal.code, Code::InvalidArgument | Code::Conflict) => {
                lines.push(format!("{subject} not restored: {}", refusal.detail));
            }
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(lines)
}
