//! Answers the calls of backups and restores.

use bytes::Bytes;
use prost::Message;
use ringfort_api::GoodBackup;
use ringfort_backup::now_ms;
use ringfort_node::KeyRequest;
use ringfort_request::{
    BackupCall, BackupReport, BackupStep, Code, Context, Controls, Description, Done, Follow,
    Followed, Identity, NodeCapacity, Operation, OperationResult, Origin, Refusal, RestoreStep,
    Write,
};
use ringfort_types::{Key, ShardId};

use super::record;
use crate::cluster::{account_changes, view};

use crate::worker::host::Host;
use crate::worker::unavailable::{explained, explained_listing};

pub(crate) async fn answer(
    host: &Host,
    context: &Context,
    call: BackupCall,
) -> Result<Bytes, Refusal> {
    let BackupCall { origin: expected, shard, step } = call;
    let origin = origin(host);
    if let Some(expected) = expected.filter(|expected| *expected != origin) {
        let why = match expected.cluster_id == origin.cluster_id {
            true => "the cluster was recovered from a lost majority",
            false => ringfort_mirror::SOURCE_REPLACED,
        };
        return Err(Refusal::not_applied(Code::HistoryGone, why));
    }
    let Some(step) = step.filter(|_| shard < host.shared.shards) else {
        return Err(Refusal::not_applied(
            Code::InvalidArgument,
            "the call has no known step, or names no shard",
        ));
    };
    let follow = |what| KeyRequest::Follow(Box::new(Follow { shard, wait_ms: 0, what }));
    let is_of_shard = !matches!(step, BackupStep::Cut(()));
    let request = match step {
        BackupStep::Describe(intent) => {
            if let Some(status) = intent.restores.and_then(|_| host.shared.mirror.status()) {
                crate::mirror::state::refusal_of(&status).map_or(Ok(()), Err)?;
            }
            // An empty read waits for the feature level.
            execute(host, context, follow(None)).await?;
            return Ok(describe(host, origin).await?.encode_to_vec().into());
        }
        BackupStep::GetControls(()) => {
            return Ok(controls(host, context).await?.encode_to_vec().into());
        }
        BackupStep::PutControls(_) => return Ok(Bytes::new()),
        BackupStep::Report(report) => {
            return note(host, context, &report).await.map(|()| Bytes::new());
        }
        BackupStep::Cut(()) => KeyRequest::Cut,
        BackupStep::Read(read) if read.encoded_len() > 16 << 10 => {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "the cursor or the prefix is too long",
            ));
        }
        BackupStep::Read(read) => follow(Some(Followed::Backup(read))),
        BackupStep::Inspect(()) => follow(Some(Followed::Restore(()))),
        BackupStep::Mirror(read) => follow(Some(Followed::Mirror(read))),
        BackupStep::Restore(step) => {
            let malformed = || Refusal::not_applied(Code::InvalidArgument, "the step is malformed");
            let step = RestoreStep::decode_bounded(step).ok_or_else(malformed)?.into();
            let operation = Operation::Restore { key: key_in(host, ShardId(shard)), step };
            KeyRequest::Write(Write { operation, identity: Identity::None })
        }
    };
    let answer = execute(host, context, request).await;
    match answer.map(|result| result.done) {
        Ok(Done::Encoded(answer)) => Ok(answer),
        Ok(_) => Err(Refusal::new(Code::Internal, "a shard has sent an answer of another kind")),
        Err(refusal) if is_of_shard => Err(explained(host, ShardId(shard), refusal)),
        Err(refusal) => Err(explained_listing(host, refusal)),
    }
}

pub(crate) async fn execute(
    host: &Host,
    context: &Context,
    request: KeyRequest,
) -> Result<OperationResult, Refusal> {
    let (worker, context) = (host.shared.layout().worker_for(&request), context.clone());
    let executing =
        host.on_host(worker.unwrap_or(host.number), move |host| host.execute(&context, request));
    executing.await?.result().await.0?.into_operation()
}

fn origin(host: &Host) -> Origin {
    let recovery = host.peers.recovery();
    Origin {
        cluster_id: host.shared.info.cluster_id.to_string(),
        recovery: recovery.random ^ u64::from(recovery.number),
    }
}

/// Some key that belongs to a shard. It takes as many tries as there are shards, on average.
pub(crate) fn key_in(host: &Host, shard: ShardId) -> Key {
    let mut keys = (0_u64..).filter_map(|number| Key::new(number.to_string()).ok());
    keys.find(|key| host.shard_of(key) == shard).expect("every shard has keys")
}

async fn describe(host: &Host, origin: Origin) -> Result<Description, Refusal> {
    let (map, limits) = (host.shared.map(), host.shared.limits);
    let rooms = host.on_worker(0, |worker| worker.rooms()).await?;
    let capacity = |member: &ringfort_cluster::control::MapMember| {
        let held = map.shards().iter().filter(|shard| {
            shard.replicas().iter().any(|replica| replica.id.node() == member.number)
        });
        Some(NodeCapacity {
            id: member.info.name.id.to_string(),
            replicas: u32::try_from(held.count()).ok()?,
            room_bytes: rooms.get(&member.number)?.for_restore(),
        })
    };
    Ok(Description {
        origin,
        shards: host.shared.shards,
        value_bytes_max: limits.value_bytes_max as u64,
        request_bytes_max: limits.request_bytes_max as u64,
        nodes: map.members().filter_map(capacity).collect(),
    })
}

async fn controls(host: &Host, context: &Context) -> Result<Controls, Refusal> {
    let (_, mut accounts) = account_changes::confirmed_accounts(host, context.deadline).await?;
    // The tokens of one cluster must not open another.
    accounts.keys.clear();
    let settings = serde_json::json!(view::settings(&host.shared.map())).to_string().into();
    Ok(Controls { accounts: accounts.to_bytes(), settings })
}

async fn note(host: &Host, context: &Context, report: &BackupReport) -> Result<(), Refusal> {
    let noted = record::change(host, context.deadline, |record| {
        match report.is_gap {
            true => record.gap_unix_ms = Some(now_ms()),
            false => {
                record.last_good =
                    Some(GoodBackup { name: record::text(&report.name), unix_ms: now_ms() });
            }
        }
        if let Some(problem) = &report.retention_problem {
            record.retention_problem =
                Some(record::text(problem)).filter(|problem| !problem.is_empty());
        }
    });
    noted.await.map(drop)
}
