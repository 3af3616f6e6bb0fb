//! Answers the calls of backups and restores.

use bytes::Bytes;
use prost::Message;
use ringfort_auth::Accounts;
use ringfort_backup::now_ms;
use ringfort_backup::schedule::Reporter;
use ringfort_listener::clock;
use ringfort_node::KeyRequest;
use ringfort_request::redis::Events;
use ringfort_request::{
    BackupCall, BackupReport, BackupStep, Cause, ClockReadings, Code, Context, Controls,
    Description, NodeCapacity, Origin, QuotaUsage, Refusal, Response, RestoreStep, ShardRequest,
};
use ringfort_status::backups::BackupsView;
use ringfort_types::{Outcome, ShardId};

use super::record;
use crate::services::accounts::changes::{confirmed_accounts, local_accounts};
use crate::services::handles::{BackupHandles, Catalog, HasMirror, NodeView, Shards};
use crate::services::mirror::state::refusal_of;
use crate::services::quotas;
use crate::services::redis::events;

pub(crate) async fn answer(
    shell: &impl BackupHandles,
    context: &Context,
    call: BackupCall,
) -> Result<Bytes, Refusal> {
    answer_for(None, shell, context, call).await
}

/// `runner` is this node's id if the call comes from its schedule.
pub(super) async fn answer_for(
    runner: Option<&str>,
    shell: &impl BackupHandles,
    context: &Context,
    call: BackupCall,
) -> Result<Bytes, Refusal> {
    let BackupCall { origin: expected, shard, step } = call;
    let origin = origin(shell);
    if let Some(expected) = expected.filter(|expected| *expected != origin) {
        let refusal = match expected.cluster_id == origin.cluster_id {
            true => {
                Refusal::new(Code::HistoryGone, "the cluster was recovered from a lost majority")
            }
            false => Refusal::of(Cause::SourceReplaced),
        };
        return Err(refusal.with_outcome(Outcome::NotApplied));
    }
    let Some(step) = step.filter(|_| shard < shell.info().shards) else {
        return Err(Refusal::not_applied(
            Code::InvalidArgument,
            "the call has no known step, or names no shard",
        ));
    };
    let shard = ShardId(shard);
    let answer = match step {
        BackupStep::Describe(intent) => {
            describe(shell, context, origin, intent.restores).await?.encode_to_vec()
        }
        BackupStep::GetControls(_) => {
            let (_, accounts) = confirmed_accounts(shell, context.deadline).await?;
            controls(shell, accounts).await?.encode_to_vec()
        }
        BackupStep::GetLocalControls(_) => {
            controls(shell, local_accounts(shell).await?.1).await?.encode_to_vec()
        }
        // The caller restores the other controls.
        BackupStep::PutControls(controls) => {
            events::restore(shell, context, &controls.settings).await.map(|()| Vec::new())?
        }
        // The caller executes these steps after the checks above.
        BackupStep::Promotion(_) | BackupStep::MirrorProgress(_) => Vec::new(),
        // The change of the catalog may only time out, and would delay the backup that saves the data.
        BackupStep::Report(_) if shell.has_lost_files() => {
            return Err(Refusal::not_applied(Code::Unavailable, "the node has lost files"));
        }
        BackupStep::Report(report) => note(shell, context, &report, runner).await?.encode_to_vec(),
        BackupStep::Cut(_) => cut(shell, context, KeyRequest::Cut).await?,
        BackupStep::PartialCut(_) => cut(shell, context, KeyRequest::PartialCut).await?,
        BackupStep::Read(read) if read.encoded_len() > 16 << 10 => {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "the cursor or the prefix is too long",
            ));
        }
        BackupStep::Read(read) => ask(shell, context, shard, read).await?.encode_to_vec(),
        BackupStep::Inspect(read) => ask(shell, context, shard, read).await?.encode_to_vec(),
        BackupStep::Mirror(read) => ask(shell, context, shard, read).await?.encode_to_vec(),
        BackupStep::Restore(step) => {
            let malformed = || Refusal::not_applied(Code::InvalidArgument, "the step is malformed");
            let step = RestoreStep::decode_bounded(step).ok_or_else(malformed)?;
            ask(shell, context, shard, step).await?.encode_to_vec()
        }
    };
    Ok(answer.into())
}

/// Sends a request to the leader of a shard, and waits for its answer.
pub(crate) async fn ask<R: ShardRequest<Addressed: Into<KeyRequest>>>(
    shell: &impl Shards,
    context: &Context,
    shard: ShardId,
    request: R,
) -> Result<R::Answer, Refusal> {
    let (request, expected) = request.to_shard(shard);
    let (result, _) = Box::pin(shell.send(context, request.into())).await;
    expected.answer(result).map_err(|refusal| shell.explained(Some(shard), refusal))
}

/// Takes a cut, and encodes it.
async fn cut(
    shell: &impl BackupHandles,
    context: &Context,
    request: KeyRequest,
) -> Result<Vec<u8>, Refusal> {
    let cut = Box::pin(shell.send(context, request)).await.0.and_then(Response::into_cut);
    let mut cut = cut.map_err(|refusal| shell.explained(None, refusal))?;
    cut.clocks = clocks(shell).await?;
    Ok(cut.encode_to_vec())
}

async fn clocks(shell: &(impl Catalog + HasMirror)) -> Result<Option<ClockReadings>, Refusal> {
    let mirror = shell.mirror().status();
    let is_mirror = mirror.as_ref().is_some_and(|status| refusal_of(status).is_some());
    // The date of a mirror's data may be the only trace of a clock that was set back before the start.
    let as_of_ms = mirror.and_then(|status| status.as_of_unix_ms).unwrap_or(0);
    let readings =
        shell.on_member(move |member| member.clock_readings(clock::now(), now_ms(), is_mirror));
    Ok(readings.await?.map(|it| ClockReadings { latest_ms: it.latest_ms.max(as_of_ms), ..it }))
}

fn origin(shell: &impl NodeView) -> Origin {
    let recovery = shell.recovery();
    Origin {
        cluster_id: shell.info().cluster_id.to_string(),
        recovery: recovery.random ^ u64::from(recovery.number),
    }
}

async fn describe(
    shell: &impl BackupHandles,
    context: &Context,
    origin: Origin,
    restored: Option<Bytes>,
) -> Result<Description, Refusal> {
    let (map, limits) = (shell.map(), shell.info().limits);
    // A caller gives up on a level that is too low. This level is about to rise, or is only the first entry that a new node has replayed.
    if let Some(reason) = map.below_floor() {
        return Err(Refusal::not_applied(Code::Unavailable, reason));
    }
    let rooms = shell.on_worker(0, |worker| worker.rooms()).await?;
    let capacity = |member: &ringfort_cluster::control::MapMember| {
        let held = (0..).zip(map.shards()).filter(|(_, shard)| {
            shard.replicas().iter().any(|replica| replica.id.node() == member.number)
        });
        let room = rooms.get(&member.number)?;
        let is_full = held.clone().any(|(_, shard)| {
            let nodes = shard.replicas().iter().map(|replica| replica.id.node());
            room.stops_shard(&Vec::from_iter(nodes.map(|node| rooms.get(&node).copied())))
        });
        let shards: Vec<u32> = held.map(|(number, _)| number).collect();
        Some(NodeCapacity {
            id: member.info.name.id.to_string(),
            replicas: u32::try_from(shards.len()).ok()?,
            room_bytes: room.for_restore(),
            is_full,
            shards,
        })
    };
    let mut quotas = quotas::view::status(shell).await?.quotas;
    quotas.retain(|it| restored.as_ref().is_some_and(|range| it.quota.overlaps(range)));
    let quotas = quotas.into_iter().map(|it| QuotaUsage {
        is_estimate: !it.is_exact(),
        quota: it.quota,
        used_bytes: it.used_bytes,
    });
    // A damaged record must not prevent the backup or the restore that may be the way out.
    let (_, backups) = record::read(shell).await.unwrap_or_default();
    let encrypts_backups = shell.info().has_backup_key || backups.is_encrypting();
    // A backup whose check has failed may still exist, and a restore must not discard its writes unasked.
    let known = backups.last_good.into_iter().chain(backups.last_scheduled.map(|it| it.backup));
    let last = known.max_by_key(|backup| backup.unix_ms).unwrap_or_default();
    Ok(Description {
        origin,
        shards: shell.info().shards,
        clocks: clocks(shell).await?,
        value_bytes_max: limits.value_bytes_max as u64,
        request_bytes_max: limits.request_bytes_max as u64,
        nodes: map.members().filter_map(capacity).collect(),
        feature_level: map.settings().feature_level.0.into(),
        quotas: quotas.collect(),
        addresses: map.members().map(|member| member.info.client.clone()).collect(),
        lacks_backup_schedule: record::lacks_schedule(shell).await,
        encrypts_backups,
        last_backup: last.name,
        last_backup_unix_ms: last.unix_ms,
        caller: context.principal.as_str().into(),
    })
}

async fn controls(shell: &impl Catalog, mut accounts: Accounts) -> Result<Controls, Refusal> {
    // The tokens of one cluster must not open another.
    accounts.keys.clear();
    let mut settings = serde_json::json!(ringfort_node::report::settings(&shell.map()));
    let letters = Events(shell.map().settings().keyspace_events).to_string();
    if !letters.is_empty() {
        settings[events::MEMBER] = letters.into();
    }
    let settings = settings.to_string().into();
    let mut quotas = quotas::changes::local(shell).await?.list.clone();
    quotas.retain(|quota| !quota.is_removing);
    Ok(Controls { accounts: accounts.to_bytes(), settings, quotas })
}

async fn note(
    shell: &(impl Catalog + HasMirror),
    context: &Context,
    report: &BackupReport,
    node: Option<&str>,
) -> Result<(), Refusal> {
    let level = shell.map().settings().feature_level;
    let mirror = shell.mirror().status();
    let note = |record: &mut BackupsView, now_ms| {
        Reporter { node, level, mirror: mirror.as_ref() }.note(record, report, now_ms);
    };
    record::change(shell, context.deadline, note).await.map(drop)
}
