//! Hosts the core of mirrors: on the node that leads the first shard it runs, and on any node it answers commands.

mod calls;
mod link;
pub(crate) mod state;

use std::rc::Rc;
use std::time::Duration;

use ringfort_auth::Change;
use ringfort_listener::clock;
use ringfort_mirror::{Command, Runner, Status};
use ringfort_request::{Context, Refusal, not_primary};
use ringfort_types::Outcome;
use tokio::time::{Interval, MissedTickBehavior, interval};

use self::calls::Calls;
use crate::worker::host::Host;

/// How soon a runner begins on a new leader, and notices a command.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const OBSERVE_EVERY: Duration = Duration::from_millis(250);

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Answers `/v1/mirror`.
pub(crate) async fn answer(
    host: &Host,
    context: &Context,
    command: Option<(Command, bool)>,
) -> Result<Status, Refusal> {
    let calls = Calls { host, deadline: Some(context.deadline) };
    let Some((command, dry_run)) = command else { return ringfort_mirror::status(&calls).await };
    let command = Command { peer: host.shared.mirror.link.check(&command.peer)?, ..command };
    let result = ringfort_mirror::command(&calls, &command, dry_run).await;
    result.map_err(|refusal| Refusal {
        outcome: refusal.outcome.or(Some(Outcome::NotApplied)),
        ..refusal
    })
}

/// Users and roles are changed on the primary.
pub(crate) async fn check_accounts_change(
    host: &Host,
    context: &Context,
    change: &Change,
    outcome: Outcome,
) -> Result<(), Refusal> {
    let is_mirrored = matches!(
        change,
        Change::PutUser { .. }
            | Change::DeleteUser(_)
            | Change::PutRole(..)
            | Change::DeleteRole(_)
            | Change::Restore { .. }
    );
    if !is_mirrored || !knows_mirror(host).await {
        return Ok(());
    }
    // A revocation must not fail with the first shard, so that gets half of the time.
    let now = clock::now();
    let calls = Calls { host, deadline: Some(now + context.deadline.since(now) / 2) };
    let status = ringfort_mirror::status(&calls).await.ok().or_else(|| host.shared.mirror.status());
    match status.as_ref().and_then(refusal_of) {
        None => Ok(()),
        Some(refusal) => Err(Refusal { outcome: Some(outcome), ..refusal }),
    }
}

/// What a cluster with this status answers to requests that only a primary serves.
pub(crate) fn refusal_of(status: &Status) -> Option<Refusal> {
    let is_primary = matches!(&*status.state, "serving" | "opening");
    (!is_primary).then(|| not_primary(status.peer.first().map_or("", String::as_str)))
}

async fn knows_mirror(host: &Host) -> bool {
    for number in 0..host.shared.workers.len() {
        if host.on_worker(number, |worker| worker.knows_mirror()).await == Ok(true) {
            return true;
        }
    }
    false
}

/// Keeps the status that reports and metrics show, so that they never wait for a shard. Runs on the first worker's thread.
pub(crate) async fn observe(host: Rc<Host>) {
    let mut ticks = every(OBSERVE_EVERY);
    while !knows_mirror(&host).await {
        ticks.tick().await;
    }
    loop {
        let asked = clock::now();
        match ringfort_mirror::status(&Calls { host: &host, deadline: None }).await {
            Ok(status) => {
                let before = host.shared.mirror.observed().replace((asked, status.clone()));
                if before.is_none_or(|(_, before)| before.state != status.state) {
                    tracing::info!("mirror: this cluster is a {}", status.summary());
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
pub(crate) async fn run(host: Rc<Host>) {
    let (calls, mut looks) = (Calls { host: &host, deadline: None }, every(LOOK_EVERY));
    let leads = || host.with_worker(|worker| worker.runs_mirror());
    let commands =
        async || if leads() { ringfort_mirror::commands_given(&calls).await.ok() } else { None };
    loop {
        looks.tick().await;
        let Some(known) = commands().await else { continue };
        let changed = async {
            while commands().await == Some(known) {
                looks.tick().await;
            }
        };
        tokio::select! {
            () = changed => {}
            () = work(&calls) => {}
        }
    }
}

async fn work(calls: &Calls<'_>) {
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
