//! For each guard of Redis commands, a script that fails without the guard. Random faults produce some of these situations too rarely.

use ringfort_node::NodeGuard;
use ringfort_raft::Reads;
use ringfort_redis::TrackingGuard;
use ringfort_request::{Condition, Operation};

use super::scene::{SHARDS, Scene, database_in};
use super::task::{count, delete_range, key, put, txn, write};
use super::{caches, edits, journal_scripts, long, require};
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::report::Violation;
use crate::cluster::script::TIMEOUT;
use crate::cluster::{Mutant, Run};

pub(super) type Script = fn(&mut Scene) -> Result<(), Violation>;

/// Each script with its guard and its number of nodes.
const SCRIPTS: [(NodeGuard, usize, Script); 12] = [
    (NodeGuard::RoundsWaitForWrites, 3, increment_after_a_pending_write),
    (NodeGuard::RoundsWaitForWrites, 3, push_during_a_range_delete),
    (NodeGuard::RoundsGetTheirTurn, 3, write_among_endless_writes),
    (NodeGuard::RoundsGetTheirTurn, 3, count_keys_among_endless_transactions),
    (NodeGuard::RoundsWaitForLocks, 3, read_after_a_transaction),
    (NodeGuard::RoundsRememberAnswers, 3, lose_the_leader_between_commit_and_reply),
    (NodeGuard::RedisReadsAreConfirmed, 3, read_at_a_new_leader),
    (NodeGuard::RedisExpiryIsLogged, 1, lose_power_after_an_expiry),
    (NodeGuard::RedisExpiryIsLogged, 1, lose_power_after_a_trial_of_an_expired_key),
    (NodeGuard::WatchSeesRemovals, 3, watch_a_key_that_comes_and_goes),
    (NodeGuard::PagesAreSwept, 3, lose_the_leader_after_deleting_collections),
    (NodeGuard::WaitsLookAtTheirKeys, 3, push_between_a_pop_and_its_wait),
];

/// The scripts that need trials on several nodes, and therefore `read_index`. Programs become long as in the scripts of long programs.
const TRIAL_SCRIPTS: [(NodeGuard, usize, Script); 2] = [
    (NodeGuard::RedisReadsAreConfirmed, 3, try_a_pop_at_a_new_leader),
    (NodeGuard::TrialsAvoidLongPrograms, 3, long::scripts::kill_after_fruitless_kills),
];

/// A delay of frames that is far longer than a turn or a sync, and well within a lease.
const SLOW: u64 = 100 * MILLI;

/// Plays the first script that needs the guard which a mutant lacks. `None`: there is no such script.
pub(in crate::cluster) fn play(mutant: Mutant, seed: u64) -> Option<Result<(), Violation>> {
    if mutant == Mutant::WithoutTracking(TrackingGuard::GapsInvalidate) {
        return Some(caches::cut_off_a_node(seed, Some(mutant)));
    }
    let (_, play) = all().find(|(guard, _)| mutant == Mutant::WithoutNode(*guard))?;
    Some(play(seed, Some(mutant)))
}

/// The guard of each script, and a function that plays the script with a seed and a mutant.
pub(super) fn all()
-> impl Iterator<Item = (NodeGuard, impl Fn(u64, Option<Mutant>) -> Result<(), Violation>)> {
    let long = long::scripts::SCRIPTS.map(|it| (it, true, Reads::Lease));
    let trials = TRIAL_SCRIPTS.map(|it| (it, true, Reads::Index));
    let plain =
        SCRIPTS.into_iter().chain(journal_scripts::SCRIPTS).map(|it| (it, false, Reads::Lease));
    plain.chain(long).chain(trials).map(|((guard, nodes, script), is_long, reads)| {
        let play = move |seed, mutant| {
            let prepare = |run: &mut Run| {
                run.options.mutant = mutant;
                if journal_scripts::SCRIPTS.iter().any(|it| it.0 == guard) {
                    journal_scripts::prepare(run, guard);
                }
                if reads != run.mix.settings.reads {
                    run.mix.set_reads(reads);
                }
            };
            script(&mut match is_long {
                true => Scene::long(seed, nodes, prepare),
                false => Scene::with(seed, nodes, prepare),
            })
        };
        (guard, play)
    })
}

fn increment_after_a_pending_write(scene: &mut Scene) -> Result<(), Violation> {
    scene.slow(SLOW);
    scene.native(write(count(key(scene.database, "count"))));
    scene.pass(SLOW / 2);
    let client = scene.begin(scene.leader, "INCR count");
    scene.expect(client, TIMEOUT, "2", "redis_is_linearizable")
}

fn push_during_a_range_delete(scene: &mut Scene) -> Result<(), Violation> {
    scene.call(scene.leader, &format!("RPUSH list{}", " element".repeat(100)));
    scene.slow(SLOW);
    scene.native(delete_range(scene.database, "l"));
    scene.pass(SLOW / 2);
    let client = scene.begin(scene.leader, "RPUSH list new");
    scene.expect(client, TIMEOUT, "1", "redis_is_linearizable")
}

/// The log always has a native write of a Redis key that is not applied yet.
fn write_among_endless_writes(scene: &mut Scene) -> Result<(), Violation> {
    under_load(scene, "INCR count", |scene, name| {
        scene.native(write(put(key(scene.database, name))))
    })
}

/// Some key of the database is always locked.
fn count_keys_among_endless_transactions(scene: &mut Scene) -> Result<(), Violation> {
    under_load(scene, "MULTI;DBSIZE;EXEC", put_in_transaction)
}

fn under_load(
    scene: &mut Scene,
    commands: &str,
    load: fn(&mut Scene, &str) -> u64,
) -> Result<(), Violation> {
    scene.slow(SLOW / 2);
    let mut client = None;
    for number in 0..200 {
        load(scene, &number.to_string());
        scene.pass(10 * MILLI);
        if number == 40 {
            client = Some(scene.begin(scene.leader, commands));
        }
    }
    let reply = client.and_then(|client| scene.reply(client, 0));
    let is_served = reply.as_ref().is_some_and(|reply| reply.parse::<u64>().is_ok());
    require(is_served, "redis_does_not_starve", &format!("{commands} got {reply:?}"))
}

/// The key stays locked for a while after the transaction is acknowledged.
fn put_in_transaction(scene: &mut Scene, name: &str) -> u64 {
    let databases = [scene.database, database_in(SHARDS - 1)];
    scene.native(txn(databases.map(|database| put(key(database, name))).into()))
}

fn read_after_a_transaction(scene: &mut Scene) -> Result<(), Violation> {
    scene.slow(SLOW);
    let request = put_in_transaction(scene, "key");
    scene.until(|scene| scene.replies.get(&request).is_some_and(|reply| reply.results.is_ok()));
    let clients = ["MULTI;DBSIZE;EXEC", "GET key"].map(|read| scene.begin(scene.leader, read));
    clients
        .into_iter()
        .try_for_each(|client| scene.expect(client, TIMEOUT, "1", "redis_is_linearizable"))
}

/// Jepsen found repeated writes in RedisRaft.
fn lose_the_leader_between_commit_and_reply(scene: &mut Scene) -> Result<(), Violation> {
    scene.run.network.slow(scene.leader, scene.follower, 5 * SLOW);
    let client = scene.begin(scene.follower, "INCR count");
    scene.pass(2 * SLOW);
    assert_eq!((&*scene.call(scene.leader, "GET count"), scene.reply(client, 0)), ("1", None));
    scene.run.power_off(scene.leader);
    scene.expect(client, TIMEOUT, "1", "redis_applies_once")
}

/// Jepsen found empty reads in RedisRaft. After the restart, no node knows that the write is committed.
fn read_at_a_new_leader(scene: &mut Scene) -> Result<(), Violation> {
    scene.slow(SLOW);
    scene.call(scene.leader, "SET key 1");
    (0..3).for_each(|node| scene.run.power_off(node));
    (0..3).for_each(|node| scene.run.power_on(node));
    let clients = [0, 1, 2].map(|node| scene.begin(node, "GET key"));
    clients
        .into_iter()
        .try_for_each(|client| scene.expect(client, TIMEOUT, "1", "redis_is_linearizable"))
}

/// Like [`read_at_a_new_leader`], with pops that begin as trials.
fn try_a_pop_at_a_new_leader(scene: &mut Scene) -> Result<(), Violation> {
    let clients = [0, 1, 2].map(|node| scene.invite_trials(node, "RPOP list"));
    scene.slow(SLOW);
    scene.call(scene.leader, "RPUSH list 1 1 1");
    (0..3).for_each(|node| scene.run.power_off(node));
    (0..3).for_each(|node| scene.run.power_on(node));
    clients.iter().for_each(|client| scene.send(*client, "RPOP list"));
    clients
        .into_iter()
        .try_for_each(|client| scene.expect(client, TIMEOUT, "1", "redis_is_linearizable"))
}

fn lose_power_after_an_expiry(scene: &mut Scene) -> Result<(), Violation> {
    lose_power_after(scene, "EXISTS key")
}

fn lose_power_after_a_trial_of_an_expired_key(scene: &mut Scene) -> Result<(), Violation> {
    lose_power_after(scene, "EVAL \"return redis.call('EXISTS', 'key')\" 0")
}

/// The disk takes no time stamp after the write, so the power loss sets the shard's time back to before the deadline.
fn lose_power_after(scene: &mut Scene, exists: &str) -> Result<(), Violation> {
    let client = scene.invite_trials(0, exists);
    scene.call(0, "SET key 1 PX 400");
    scene.run.machines[0].stalled_until = [scene.run.now + SECOND; 2];
    scene.pass(450 * MILLI);
    scene.send(client, exists);
    let has_expired = scene.reply(client, SLOW).is_some_and(|reply| reply == "0");
    scene.run.power_off(0);
    scene.run.machines[0].stalled_until = [0; 2];
    scene.run.power_on(0);
    let has_returned = has_expired && scene.call(0, "EXISTS key") == "1";
    require(!has_returned, "redis_expiry_is_final", "an expired key has returned")
}

/// Native writes create and remove the key, and then the leader changes.
fn watch_a_key_that_comes_and_goes(scene: &mut Scene) -> Result<(), Violation> {
    let (client, key) = (scene.begin(scene.follower, "WATCH key"), key(scene.database, "key"));
    scene.expect(client, TIMEOUT, "OK", "redis_replies_fit")?;
    for operation in [put(key.clone()), Operation::Delete { key, condition: Condition::Always }] {
        let request = scene.native(write(operation));
        scene.until(|scene| scene.replies.contains_key(&request));
    }
    scene.run.power_off(scene.leader);
    scene.send(client, "MULTI;INCR count;EXEC");
    scene.expect(client, TIMEOUT, "nil", "redis_watch_aborts")
}

/// All nodes restart, so none remembers which collections were deleted.
fn lose_the_leader_after_deleting_collections(scene: &mut Scene) -> Result<(), Violation> {
    scene.call(scene.leader, &Vec::from_iter((0..60).map(edits::edit)).join(";"));
    scene.slow(SLOW);
    assert_eq!(scene.call(scene.leader, "FLUSHDB"), "OK");
    (0..3).for_each(|node| scene.run.power_off(node));
    (0..3).filter(|node| *node != scene.leader).for_each(|node| scene.run.power_on(node));
    scene.run.swept_database().map(drop)
}

/// Kvrocks lost this wake-up.
fn push_between_a_pop_and_its_wait(scene: &mut Scene) -> Result<(), Violation> {
    scene.run.network.slow(scene.follower, scene.leader, 2 * SLOW);
    let client = scene.begin(scene.follower, "BLPOP jobs 0");
    scene.until(|scene| scene.clients[client].link.is_waiting);
    scene.call(scene.leader, "RPUSH jobs 1");
    scene.expect(client, 2 * SECOND, "jobs 1", "redis_wakes_clients")
}
