//! Hosts the core of mirrors: on the node that leads the first shard it runs, and on any node it answers commands.

pub(crate) mod accounts;
mod calls;
mod link;
pub(crate) mod state;

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_listener::clock;
use ringfort_mirror::{Action, Command, Runner, Status};
use ringfort_request::{BackupCall, BackupStep, Context, ReadyCheck, Refusal};
use ringfort_types::Outcome;

use self::calls::Calls;
use crate::services::accounts::files;
use crate::services::backups;
use crate::services::handles::{MirrorHandles, NodeView};
use crate::shell::directory::data_dir::MIRROR_MARKER;
use crate::ticks::every;

/// How soon a runner begins on a new leader, and notices a command.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const OBSERVE_EVERY: Duration = Duration::from_millis(240);
/// How long a check of readiness waits for the first shard.
const ROLE_TIME: Duration = Duration::from_millis(500);

/// Answers `/v1/mirror`.
pub(crate) async fn answer(
    shell: &impl MirrorHandles,
    context: &Context,
    command: Option<(Command, bool)>,
) -> Result<Status, Refusal> {
    let calls = Calls { shell, deadline: Some(context.deadline) };
    let Some((command, dry_run)) = command else {
        let status = ringfort_mirror::status(&calls).await?;
        let has_taken_over = status.role == "primary" && status.generation > 1;
        let lacks_backup_schedule = has_taken_over && backups::record::lacks_schedule(shell).await;
        return Ok(Status { lacks_backup_schedule, ..status });
    };
    let command = Command { peer: shell.mirror().link.check(&command.peer)?, ..command };
    let result = ringfort_mirror::command(&calls, &command, dry_run).await;
    let status = result.map_err(|refusal| Refusal {
        outcome: refusal.outcome.or(Some(Outcome::NotApplied)),
        ..refusal
    })?;
    // A rejoin always has `accept_loss`. After a resync without it, the backups are still earlier states of the primary.
    let discards_writes =
        matches!(command.action, Action::Rejoin | Action::Resync) && command.accept_loss;
    if !dry_run
        && (status.state == "starting" || discards_writes)
        && let Err(refusal) = backups::record::forget_backups(shell, context.deadline).await
    {
        tracing::warn!("the last good backup may be older than the mirror: {}", refusal.detail);
    }
    Ok(status)
}

/// Answers `POST /v1/backup`. Only a primary lets a restore begin. The calls that need the core of mirrors first pass the checks of all
/// other calls.
pub(crate) async fn answer_call(
    shell: &impl MirrorHandles,
    context: &Context,
    mut call: BackupCall,
) -> Result<Bytes, Refusal> {
    if let Some(BackupStep::Read(read)) = &mut call.step {
        let status = shell.mirror().status().unwrap_or_default();
        read.mirror = read.mirror.map(|claim| status.checked_claim(&context.principal, claim));
    }
    if matches!(&call.step, Some(BackupStep::Describe(intent)) if intent.restores.is_some()) {
        Box::pin(check_primary(shell, context)).await?;
    }
    let answer = backups::calls::answer(shell, context, call.clone()).await?;
    let calls = Calls { shell, deadline: Some(context.deadline) };
    match call.step {
        Some(BackupStep::Promotion(promotion)) => {
            Box::pin(ringfort_mirror::handle_promotion(&calls, promotion)).await.map(|()| answer)
        }
        Some(BackupStep::MirrorProgress(_)) => {
            Ok(Box::pin(ringfort_mirror::progress(&calls, call.shard))
                .await?
                .encode_to_vec()
                .into())
        }
        _ => Ok(answer),
    }
}

/// Refuses a request that only a primary serves. The observed status would miss a change of roles that has just ended.
async fn check_primary(shell: &impl MirrorHandles, context: &Context) -> Result<(), Refusal> {
    if shell.mirror().status().is_none() {
        return Ok(());
    }
    let status =
        ringfort_mirror::status(&Calls { shell, deadline: Some(context.deadline) }).await?;
    state::refusal_of(&status).map_or(Ok(()), Err)
}

/// Whether the cluster is known to be a mirror without a complete copy.
pub(crate) async fn lacks_copy(shell: &impl MirrorHandles) -> bool {
    let status = ringfort_mirror::status(&Calls { shell, deadline: None }).await;
    status.is_ok_and(|status| status.role == "mirror" && !status.promotable)
}

/// Keeps a node of a recovered primary from being ready until its cluster has made the first attempt to confirm its role.
pub(crate) async fn awaits_role(shell: &impl MirrorHandles) -> Option<ReadyCheck> {
    let is_settled = &shell.mirror().is_role_settled;
    if shell.recovery().number == 0 || is_settled.load(Ordering::Relaxed) {
        return None;
    }
    let calls = Calls { shell, deadline: Some(clock::now() + ROLE_TIME) };
    // If the first shard does not answer, the other checks decide.
    let waits = ringfort_mirror::status(&calls).await.ok()?.is_about_to_serve();
    is_settled.store(!waits, Ordering::Relaxed);
    let detail = "the recovered cluster asks its mirror whether it is still the primary".to_owned();
    waits.then_some(ReadyCheck { name: "role", ok: false, detail })
}

/// Whether the cluster has ever had a part in a mirror. A node without replicas has to ask.
async fn knows_mirror(shell: &impl MirrorHandles) -> bool {
    let mut known = None;
    for number in 0..shell.workers() {
        known = known.max(
            shell.on_worker(number, |worker| worker.knows_mirror()).await.unwrap_or(Some(false)),
        );
    }
    match known {
        Some(knows) => knows,
        None => ringfort_mirror::status(&Calls { shell, deadline: None })
            .await
            .is_ok_and(|status| !status.peer.is_empty()),
    }
}

/// Notes in the data directory whether the cluster is the primary. A node without a replica has no other record of that.
async fn mark_role(shell: &impl NodeView, status: &Status) {
    let (data_dir, is_primary) = (shell.info().data_dir.clone(), status.role == "primary");
    let mark = move || match (is_primary, data_dir.join(MIRROR_MARKER).try_exists()?) {
        (true, true) => files::remove(&data_dir, MIRROR_MARKER),
        (false, false) => files::write(&data_dir, MIRROR_MARKER, ""),
        _ => Ok(()),
    };
    if let Err(error) =
        tokio::task::spawn_blocking(mark).await.unwrap_or_else(|error| Err(error.into()))
    {
        tracing::error!("{MIRROR_MARKER} in the data directory cannot be changed: {error}");
    }
}

/// Keeps the status that reports and metrics show, so that they never wait for a shard. Runs on the first worker's thread.
pub(crate) async fn observe(shell: Rc<impl MirrorHandles>) {
    let mut ticks = every(OBSERVE_EVERY);
    while !knows_mirror(&*shell).await {
        ticks.tick().await;
    }
    loop {
        let asked = clock::now();
        match ringfort_mirror::status(&Calls { shell: &*shell, deadline: None }).await {
            Ok(status) => {
                let before = shell.mirror().observed().replace((asked, status.clone()));
                if before.is_none_or(|(_, before)| before.state != status.state) {
                    mark_role(&*shell, &status).await;
                    tracing::info!("the status of the mirror has changed: {}", status.summary());
                }
            }
            Err(refusal) => {
                tracing::debug!("the status of the mirror is not known: {}", refusal.detail);
            }
        }
        ticks.tick().await;
    }
}

/// Has a runner while this node leads the first shard. Runs on the first worker's thread.
pub(crate) async fn run(shell: Rc<impl MirrorHandles>) {
    let (calls, mut looks) = (Calls { shell: &*shell, deadline: None }, every(LOOK_EVERY));
    let leads = || shell.with_worker(|worker| worker.runs_mirror());
    let commands =
        async || if leads() { ringfort_mirror::commands_given(&calls).await.ok() } else { None };
    loop {
        looks.tick().await;
        let Some(known) = commands().await else { continue };
        let changed = async {
            // A failed read does not end the runner, because a new runner would have to begin another cut.
            while commands().await.map_or_else(leads, |given| given == known) {
                looks.tick().await;
            }
        };
        tokio::select! {
            () = changed => {}
            () = work(&calls) => {}
        }
    }
}

async fn work(calls: &Calls<'_, impl MirrorHandles>) {
    let (mut runner, mut reported) = (Runner::new(calls), None);
    loop {
        let (pause, refusal) = runner.work().await;
        if let Some(refusal) = refusal.as_ref().filter(|_| refusal != reported) {
            tracing::warn!("mirror: {}", refusal.detail);
        }
        reported = refusal;
        tokio::time::sleep(pause).await;
    }
}
