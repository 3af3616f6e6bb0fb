//! Changes of the cluster that operators ask for.

use std::time::Duration;

use ringfort_api::ClusterUpdate;
use ringfort_cluster::control::{Command, CommandRequest, NodeChange, SettingsChange};
use ringfort_listener::clock;
use ringfort_node::Wait;
use ringfort_node::host::{ReplicationFactor, Zone};
use ringfort_request::{
    ChangeOptions, ChangeOutcome, ClusterChange, Code, Context, Refusal, SettingsUpdate,
};
use ringfort_types::Monotonic;

use crate::services::handles::Catalog;

/// The answer must leave before the client's deadline. A command expires at a tick of the control plane, up to 100 ms late.
const MARGIN: Duration = Duration::from_millis(400);

/// Changes the cluster, or says what that would do.
///
/// # Errors
/// The change is not possible, or the catalog's leader did not answer.
pub(crate) async fn change(
    shell: &impl Catalog,
    context: &Context,
    change: ClusterChange,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    let command = match change {
        ClusterChange::Drain { node } => Command::Drain(node),
        ClusterChange::CancelDrain { node } => Command::CancelDrain(node),
        ClusterChange::Remove { node } => Command::Remove(node),
        ClusterChange::Set(change) => Command::Set(settings(&change.into())?),
    };
    execute_visibly(shell, context, request(command, options)).await
}

/// Changes settings, or says what that would do.
///
/// # Errors
/// As for [`change`].
pub(crate) async fn change_settings(
    shell: &impl Catalog,
    context: &Context,
    update: &SettingsUpdate,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    let command = Command::Set(settings(update)?);
    if let Some(ms) = update.election_timeout_ms {
        super::election_timeout::check(shell, Duration::from_millis(ms)).await?;
    }
    execute_visibly(shell, context, request(command, options)).await
}

/// Changes a node or finishes an upgrade, or says what that would do.
///
/// # Errors
/// As for [`change`].
pub(crate) async fn update(
    shell: &impl Catalog,
    context: &Context,
    update: ClusterUpdate,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    let command = match update {
        ClusterUpdate::Node { node, zone, capacity } => {
            let capacity = capacity.map(crate::shell::settings::capacity).transpose();
            let capacity = capacity
                .map_err(|error| Refusal::not_applied(Code::InvalidArgument, error.to_string()))?;
            Command::SetNode(NodeChange {
                node,
                zone: zone.map(|zone| Zone(zone.into())),
                capacity,
            })
        }
        ClusterUpdate::Cordon { node, is_cordoned } => Command::Cordon { node, is_cordoned },
        ClusterUpdate::FinishUpgrade => Command::FinishUpgrade,
    };
    execute_visibly(shell, context, request(command, options)).await
}

fn request(command: Command, options: ChangeOptions) -> CommandRequest {
    CommandRequest {
        command,
        dry_run: options.dry_run,
        accepts_zone_risk: options.accept_zone_risk,
    }
}

/// Executes a command of an operator, and waits until the nodes show its change.
pub(crate) async fn execute_visibly(
    shell: &impl Catalog,
    context: &Context,
    request: CommandRequest,
) -> Result<ChangeOutcome, Refusal> {
    let (deadline, dry_run) = (before(context.deadline), request.dry_run);
    let outcome = shell.submit(request, deadline).await?;
    if !dry_run {
        shell.wait(Wait::Visible, deadline).await.map_err(|why| not_shown(&why))?;
    }
    Ok(outcome)
}

/// The refusal for a wait that has failed after its change was committed.
pub(crate) fn not_shown(why: &Refusal) -> Refusal {
    let detail =
        format!("the change is recorded, but this node may not show it yet: {}", why.detail);
    Refusal::unknown(Code::Unavailable, detail)
}

/// The deadline for the work of a request with this deadline.
pub(crate) fn before(deadline: Monotonic) -> Monotonic {
    let now = clock::now();
    let left = deadline.since(now);
    now + left.saturating_sub(MARGIN).max(left / 2)
}

fn settings(update: &SettingsUpdate) -> Result<SettingsChange, Refusal> {
    let change = &update.placement;
    let factor = |factor: u32| {
        let detail =
            format!("a replication factor must be 1 to {}; got {factor}", ReplicationFactor::MAX);
        let valid =
            u8::try_from(factor).ok().and_then(|factor| ReplicationFactor::new(factor).ok());
        valid.ok_or(Refusal::not_applied(Code::InvalidArgument, detail))
    };
    let zones = |names: &[String]| names.iter().map(|name| Zone(name.as_str().into())).collect();
    Ok(SettingsChange {
        replication_factor: change.replication_factor.map(factor).transpose()?,
        is_balancer_paused: change.balancer_paused,
        bytes_per_second: change.move_bytes_per_second,
        moves_max: change.moves_max,
        repair_after_ms: update.repair_after_ms,
        leader_zones: update.leader_zones.as_deref().map(zones),
        heartbeat_ms: update.heartbeat_ms,
        election_timeout_ms: update.election_timeout_ms,
        keyspace_events: None,
        reads: update.reads,
    })
}
