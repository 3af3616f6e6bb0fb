//! Changes of the cluster that operators and joining nodes ask for. The first worker's thread submits them, and waits for the
//! answer of the catalog's leader.

use std::time::Duration;

use bytes::Bytes;
use ringfort_api::ClusterUpdate;
use ringfort_cluster::control::{
    Command, CommandRefusal, CommandRefusalKind, CommandRequest, CommandResult, NodeChange,
    NodeInfo, SettingsChange, formation::JoinRequest,
};
use ringfort_listener::clock;
use ringfort_node::Wait;
use ringfort_node::host::{ReplicationFactor, Zone};
use ringfort_request::{
    Cause, ChangeOptions, ChangeOutcome, ClusterChange, Code, Context, Refusal, SettingsUpdate,
};
use ringfort_types::{Monotonic, NodeNumber};
use tokio::sync::oneshot;

use crate::shell::cluster::catalog_waits::wait;
use crate::shell::worker::host::Host;

/// How long the admission of a node may take: less than the node waits for an answer.
const ADMISSION_MAX: Duration = Duration::from_secs(4);
/// The answer must leave before the client's deadline. A command expires at a tick of the control plane, up to 100 ms late.
const MARGIN: Duration = Duration::from_millis(400);

/// Submits a command. Runs on the first worker's thread.
fn submit(
    host: &Host,
    request: CommandRequest,
    deadline: Monotonic,
) -> oneshot::Receiver<CommandResult> {
    let (sender, receiver) = oneshot::channel();
    let id = host.with_driver(|driver| driver.submit(clock::now(), request, deadline));
    if let Some(id) = id {
        host.changes.commands.add(id, sender);
    }
    host.inbox().wake();
    receiver
}

/// Changes the cluster, or says what that would do.
///
/// # Errors
/// The change is not possible, or the catalog's leader did not answer.
pub(crate) async fn change(
    host: &Host,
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
    execute_visibly(host, context, request(command, options)).await
}

/// Changes settings, or says what that would do.
///
/// # Errors
/// As for [`change`].
pub(crate) async fn change_settings(
    host: &Host,
    context: &Context,
    update: &SettingsUpdate,
    options: ChangeOptions,
) -> Result<ChangeOutcome, Refusal> {
    let command = Command::Set(settings(update)?);
    if let Some(ms) = update.election_timeout_ms {
        super::election_timeout::check(host, Duration::from_millis(ms)).await?;
    }
    execute_visibly(host, context, request(command, options)).await
}

/// Changes a node or finishes an upgrade, or says what that would do.
///
/// # Errors
/// As for [`change`].
pub(crate) async fn update(
    host: &Host,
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
    execute_visibly(host, context, request(command, options)).await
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
    host: &Host,
    context: &Context,
    request: CommandRequest,
) -> Result<ChangeOutcome, Refusal> {
    let (deadline, dry_run) = (before(context.deadline), request.dry_run);
    let outcome = execute(host, request, deadline).await?;
    if !dry_run {
        wait(host, Wait::Visible, deadline).await.map_err(|why| not_shown(&why))?;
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

/// Submits a command from any worker's thread, and waits for its answer.
pub(crate) async fn execute(
    host: &Host,
    request: CommandRequest,
    deadline: Monotonic,
) -> Result<ChangeOutcome, Refusal> {
    match host.await_first(deadline, move |host| submit(host, request, deadline)).await? {
        Ok(done) => {
            Ok(ChangeOutcome { detail: done.detail, under_replicated: done.under_replicated })
        }
        Err(CommandRefusal { kind, reason }) => Err(match kind {
            CommandRefusalKind::Invalid => Refusal::not_applied(Code::InvalidArgument, reason),
            CommandRefusalKind::Conflict => Refusal::not_applied(Code::Conflict, reason),
            CommandRefusalKind::ZoneRisk => {
                let cause = Cause::NeedsConfirmation;
                let detail = format!("{cause}: {reason}");
                Refusal::not_applied(Code::Conflict, detail).with_cause(cause)
            }
            CommandRefusalKind::Unavailable => Refusal::unknown(Code::Unavailable, reason),
        }),
    }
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

/// Asks the cluster to admit a node. Returns its number, and a copy of the catalog that names it.
///
/// # Errors
/// Why the node is not admitted, for its operator.
pub(crate) async fn admit(
    host: &Host,
    node: NodeInfo,
    request: JoinRequest,
) -> Result<(NodeNumber, Bytes), String> {
    let JoinRequest { replaces, level } = request;
    let name = node.name.clone();
    let deadline = clock::now() + ADMISSION_MAX;
    let command = Command::Join { node, replaces, level };
    let answer = submit(host, CommandRequest::from(command), deadline);
    let answer = answer.await.map_err(|_| "the node is stopping".to_owned())?;
    let number = answer.map_err(|refusal| refusal.reason)?.number;
    let number = number.ok_or("the cluster gave the node no number")?;
    let names = || {
        host.with_driver(|driver| {
            let catalog = driver.member()?.catalog();
            let is_there = catalog.node(number).is_some_and(|(_, known)| known.info.name == name);
            is_there.then(|| catalog.encode())
        })
    };
    loop {
        // Registered before the look, so that no change is missed.
        let changed = host.changes.map_changed();
        if let Some(catalog) = names() {
            return Ok((number, catalog));
        }
        let left = deadline.since(clock::now());
        if left.is_zero() || tokio::time::timeout(left, changed).await.is_err() {
            return Err(
                "the cluster has admitted the node, but this member does not know it yet".into()
            );
        }
    }
}
