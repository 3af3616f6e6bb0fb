//! Gives the [sweeper](ringfort_redis::sweeper) a bounded part of a round, for the trees that a replica has noted.

use std::time::Duration;

use ringfort_redis::{Error, Leader, Round, sweeper};
use ringfort_replica::{Orphans, RedisReader};
use ringfort_request::redis::Obstacle;

/// The sweeper begins no further step after this much work in one round.
const ROUND_WORK: Duration = Duration::from_millis(1);
/// A sweeper that is this many pages behind takes whole rounds, and programs wait.
pub(super) const OWED_PAGES_MAX: usize = 1024;
/// The most trees that one round looks at. The walk pauses while this many trees are noted.
const TREES_MAX: usize = 512;

/// Adds deletions to a round that has no effects yet. Returns the number of deleted pages.
pub(super) fn sweep(
    round: &mut Round,
    (store, leader): (&mut RedisReader<'_>, &mut Leader),
    orphans: &mut Orphans,
) -> usize {
    if orphans.count() < TREES_MAX
        && let Some(after) = orphans.walk.take()
    {
        // The walk only gives hints, so it need not wait for locks or expiry. After an obstacle, a later round repeats the step.
        let reading = store.reading;
        (store.reading.is_round, store.reading.sees_locks) = (true, false);
        let step = sweeper::walk(store, &after, |tree| orphans.suspect(tree));
        (orphans.walk, store.reading) = (step.unwrap_or(Some(after)), reading);
    }
    let is_behind = orphans.owed_pages() > OWED_PAGES_MAX;
    for tree in Vec::from_iter(orphans.trees().take(TREES_MAX)) {
        let (current, after) = std::mem::replace(&mut orphans.position, (tree, None));
        let (mut after, effects) = (after.filter(|_| current == tree), round.size().1);
        loop {
            orphans.position.1.clone_from(&after);
            let is_spent = if is_behind { round.is_full() } else { round.work() >= ROUND_WORK };
            if is_spent || store.failure.is_some() {
                return round.size().1;
            }
            let step =
                |db: &mut ringfort_redis::Db<'_>| sweeper::sweep(db, tree.id, after.as_deref());
            let before = round.size().1;
            match round.run_internal((store, leader), tree.database, step) {
                // The position stays at a page that this round deletes, which shows later whether the round was lost.
                Ok(Some(_)) if round.size().1 == before && before > effects => return before,
                Ok(Some(next)) => after = Some(next),
                // A tree whose pages this round deletes stays noted, because the round may be lost.
                Ok(None) if round.size().1 == effects => {
                    orphans.forget(tree);
                    break;
                }
                Err(Error::Obstacle(Obstacle::Fetch)) if after.is_some() => return round.size().1,
                // After an obstacle, the other trees go first.
                Ok(None) | Err(_) => break,
            }
        }
    }
    round.size().1
}
