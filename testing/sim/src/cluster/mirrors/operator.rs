//! Gives commands at random, and follows the remedies until one cluster serves and the other follows it.

use ringfort_mirror::{Action, Command, Lost, Status, lost_writes};
use ringfort_request::Refusal;

use super::audit::Disaster;
use super::host::Site;
use super::world::World;
use crate::cluster::mix::{MILLI, SECOND};

fn host(world: &World, site: usize) -> Site<'_> {
    Site { world, site, stalls_until: 0 }
}

async fn command(
    world: &World,
    site: usize,
    action: Action,
    dry_run: bool,
) -> Result<Status, Refusal> {
    let command = Command { action, peer: vec![(1 - site).to_string()], accept_loss: true };
    ringfort_mirror::command(&host(world, site), &command, dry_run).await
}

pub(super) async fn run(world: &World, until: u64) {
    world.pause(world.below(8 * SECOND)).await;
    let mut primary = settle(world).await;
    while world.now() < until {
        world.pause(world.below(4 * SECOND)).await;
        // Each may be refused, and the next one may find the clusters in the middle of it.
        for _ in 0..=world.below(3) {
            let (any, kind) = (world.index(2), world.below(10));
            match kind {
                0..5 => drop(command(world, primary, Action::Switchover, false).await),
                5 => drop(command(world, any, Action::Stop, false).await),
                6 => resync(world, 1 - primary).await,
                _ => {
                    promote(world, if kind == 7 { any } else { 1 - primary }).await;
                    break;
                }
            }

            world.pause(world.below(1 + world.below(2 * SECOND))).await;
        }
        primary = settle(world).await;
    }
}

async fn resync(world: &World, site: usize) {
    let is_done = command(world, site, Action::Resync, false).await.is_ok();
    world.journal.borrow_mut().counts.resyncs += u64::from(is_done);
}

async fn promote(world: &World, site: usize) {
    let asked = world.now();
    let Ok(Status { lag_ms: Some(lag_ms), .. }) = command(world, site, Action::Promote, true).await
    else {
        return;
    };
    let disaster = Disaster {
        old: 1 - site,
        kept_until: asked.saturating_sub(lag_ms * MILLI),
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
    world.journal.borrow_mut().counts.promotions += 1;
    world.pause(world.below(3 * SECOND)).await;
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
    lost_writes(&host(world, site), save).await?;
    if let Some(disaster) = world.journal.borrow_mut().disasters.last_mut() {
        disaster.saved.extend(saved);
    }
    command(world, site, Action::Rejoin, false).await?;
    world.journal.borrow_mut().counts.rejoins += 1;
    Ok(())
}

/// Returns the primary.
pub(super) async fn settle(world: &World) -> usize {
    loop {
        world.pause(200 * MILLI).await;
        let status = async |site| ringfort_mirror::status(&host(world, site)).await;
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
                    journal.counts.generations = own.generation - 1;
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
                ("stopped", _) => drop(command(world, site, Action::Start, false).await),
                ("broken", _) => resync(world, site).await,
                ("fenced", _) => drop(rejoin(world, site).await),
                _ => {}
            }
        }
    }
}
