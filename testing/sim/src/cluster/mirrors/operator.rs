//! Gives commands at random, and follows the remedies until one cluster serves and the other follows it.

use ringfort_mirror::{Action, Command, Lost, Status, lost_writes};
use ringfort_request::Refusal;

use super::audit;
use super::host::Site;
use super::journal::Disaster;
use super::world::World;
use crate::cluster::mix::{MILLI, SECOND};

pub(super) async fn command(
    world: &World,
    site: usize,
    action: Action,
    dry_run: bool,
) -> Result<Status, Refusal> {
    let command =
        Command { accept_loss: true, ..Command::new(action, vec![(1 - site).to_string()]) };
    ringfort_mirror::command(&Site::new(world, site), &command, dry_run).await
}

/// Gives a few commands. Each may be refused, and the next one may find the clusters in the middle of it.
pub(super) async fn give_commands(world: &World, primary: usize) {
    for _ in 0..=world.below(3) {
        let (any, kind) = (world.index(2), world.below(10));
        match kind {
            0..4 => switch_over(world, primary).await,
            4 => drop(command(world, any, Action::Stop, false).await),
            5 => resync(world, 1 - primary).await,
            _ => return promote(world, if kind == 6 { any } else { 1 - primary }).await,
        }
        world.pause(world.below(1 + world.below(2 * SECOND))).await;
    }
}

pub(super) async fn switch_over(world: &World, primary: usize) {
    if command(world, primary, Action::Switchover, false).await.is_ok() {
        world.note(primary, "switchovers begun");
    }
}

async fn resync(world: &World, site: usize) {
    if command(world, site, Action::Resync, false).await.is_ok() {
        world.note(site, "resyncs");
    }
}

pub(super) async fn promote(world: &World, site: usize) {
    let asked = world.now();
    let Ok(Status { lag_ms: Some(lag_ms), lag_is_lower_bound, .. }) =
        command(world, site, Action::Promote, true).await
    else {
        return;
    };
    // A lower bound is the true lag if the wall clocks are right.
    let is_unknown = lag_is_lower_bound && world.has_wrong_clocks.get();
    let disaster = Disaster {
        old: 1 - site,
        kept_until: if is_unknown { 0 } else { asked.saturating_sub(lag_ms * MILLI) },
        began: asked,
        ..Disaster::default()
    };
    world.journal.borrow_mut().disasters.push(disaster);
    // An attempt with an unknown outcome must not take effect after the clusters have settled.
    while command(world, site, Action::Promote, false)
        .await
        .is_err_and(|refusal| refusal.code != ringfort_request::Code::Conflict)
    {
        world.pause(100 * MILLI).await;
    }
    world.note(site, "promotions");
    world.pause(world.below(SECOND)).await;
}

async fn rejoin(world: &World, site: usize) -> Result<(), Refusal> {
    let mut saved = Vec::new();
    let save = |lost| {
        match lost {
            Lost::Change(change) => saved.push((change.key, true)),
            Lost::Item(item) => saved.push((item.key, false)),
            Lost::History(_) => {}
        }
        Ok(())
    };
    lost_writes(&Site::new(world, site), save).await?;
    if let Some(disaster) = world.journal.borrow_mut().disasters.last_mut() {
        disaster.saved.extend(saved);
    }
    // The rejoin deletes a history that restore points may belong to.
    let state = audit::items_of(world, site).await?.state;
    world.journal.borrow_mut().add_fenced_branch(&state, site, world.now());
    command(world, site, Action::Rejoin, false).await?;
    world.note(site, "rejoins");
    Ok(())
}

/// Returns the primary.
pub(super) async fn settle(world: &World) -> usize {
    loop {
        world.pause(200 * MILLI).await;
        let status = async |site| ringfort_mirror::status(&Site::new(world, site)).await;
        let both = (status(0).await, status(1).await);
        *world.stage.borrow_mut() = format!("the operator waits with {both:#?}");
        let (Ok(first), Ok(second)) = both else { continue };
        let both = [first, second];
        for (site, own, other) in [(1, &both[1], &both[0]), (0, &both[0], &both[1])] {
            // What is refused is tried again after the next look.
            match (&*own.state, &*other.state) {
                ("serving", "following") if own.generation == other.generation => {
                    if own.peer.is_empty() && world.below(4) > 0 {
                        drop(command(world, site, Action::Pair, false).await);
                    }
                    let mut journal = world.journal.borrow_mut();
                    journal.is_mirrored_since.get_or_insert(world.now());
                    journal
                        .disasters
                        .iter_mut()
                        .for_each(|disaster| _ = disaster.ended.get_or_insert(world.now()));
                    return site;
                }
                ("serving", "serving") if own.generation < other.generation => {
                    drop(command(world, site, Action::Fence, false).await);
                }
                ("serving", "serving") if site == 1 && own.generation == 1 => {
                    drop(command(world, site, Action::Start, false).await);
                }
                // A mirror that was recovered without any data has to be told its role.
                ("unconfirmed", "serving") => {
                    world.count("mirrors told their role");
                    drop(command(world, site, Action::Start, false).await);
                }
                ("stopped", _) => drop(command(world, site, Action::Start, false).await),
                ("broken", _) => resync(world, site).await,
                ("fenced", _) => drop(rejoin(world, site).await),
                _ => {}
            }
        }
    }
}
