//! Functions, while libraries are replaced and leaders change.

use ringfort_request::redis::keys;
use ringfort_request::{Identity, RestoreStep, ShardStep, ShardWrite};
use ringfort_types::ShardId;

use super::scene::{SHARDS, Scene, database_in};
use crate::cluster::mix::SECOND;

/// A connection that calls the function again and again.
struct Caller {
    client: usize,
    node: usize,
    /// The newest version whose load was answered before the present call began.
    oldest: u64,
}

fn load(version: u64) -> String {
    let body = format!("redis.call('incr', 'calls') return {version}");
    format!(
        r##"FUNCTION LOAD REPLACE "#!lua name=a\nredis.register_function('f', function() {body} end)""##
    )
}

#[test]
fn no_call_runs_a_library_that_an_answered_load_has_replaced() {
    (0..3).for_each(replace_while_calling);
}

fn replace_while_calling(seed: u64) {
    let mut scene = Scene::new(seed, 3, None);
    assert_eq!(scene.call(0, &load(0)), "a");
    let mut callers = Vec::from_iter((0..SHARDS).map(|shard| {
        let node = shard as usize % 2;
        scene.database = database_in(shard);
        Caller { client: scene.begin(node, "FCALL f 0"), node, oldest: 0 }
    }));
    let (mut answered, mut calls) = (0, 0);
    let mut loader = scene.begin(0, &load(1));
    let end = scene.run.now + 300 * SECOND;
    while answered < 24 {
        assert!(scene.run.now < end, "seed {seed}: the loads do not end");
        scene.pass(SECOND / 500);
        // A closed connection has an empty reply, and an unknown outcome.
        if let Some(reply) = scene.clients[loader].reply.clone() {
            answered += u64::from(reply == "a");
            // The third node has no client, but takes its share of the leaders.
            match answered % 12 {
                4 if scene.run.machines[2].process.is_some() => scene.run.power_off(2),
                7 if scene.run.machines[2].process.is_none() => scene.run.power_on(2),
                _ => {}
            }
            (0..20).for_each(|_| calls += call_again(&mut scene, &mut callers, answered));
            let node = usize::from(scene.run.random.next_u64().is_multiple_of(2));
            loader = scene.begin(node, &load(answered + 1));
        }
        calls += call_again(&mut scene, &mut callers, answered);
    }
    assert!(calls > 200, "seed {seed}: {calls}");
}

/// Checks the replies that have arrived, begins the next calls, and lets some time pass. Returns the number of replies.
fn call_again(scene: &mut Scene, callers: &mut [Caller], answered: u64) -> u64 {
    let mut count = 0;
    for Caller { client, node, oldest } in callers {
        let Some(reply) = scene.clients[*client].reply.clone() else { continue };
        if reply.is_empty() {
            scene.database = scene.clients[*client].link.connection.client.database;
            *client = scene.begin(*node, "FCALL f 0");
        } else {
            let version = reply.parse().unwrap_or_else(|_| panic!("{reply}"));
            assert!((*oldest..=answered + 1).contains(&version), "{version} after {oldest}");
            scene.send(*client, "FCALL f 0");
            count += 1;
        }
        *oldest = answered;
    }
    scene.pass(SECOND / 200);
    count
}

#[test]
fn a_library_is_replaced_while_another_database_is_being_restored() {
    let mut scene = Scene::new(0, 3, None);
    scene.database = database_in(1);
    assert_eq!(scene.call(0, &load(1)), "a");
    let caller = scene.invite_trials(1, "FCALL f 0");
    let prefix = keys::key(database_in(0), b"");
    let claim = RestoreStep { prefix, plan: Some("p".into()), ..Default::default() };
    let step = ShardStep::Restore(claim.into());
    scene.answer(ShardWrite { shard: ShardId(0), step, identity: Identity::None }.into());
    assert_eq!(scene.call(0, &load(2)), "a");
    scene.send(caller, "FCALL f 0");
    assert_eq!(scene.reply(caller, 5 * SECOND), Some("2".into()));
}

#[test]
fn a_call_needs_the_shard_of_the_libraries_only_if_a_restore_may_have_changed_them() {
    assert_eq!([false, true].map(call_without_libraries), [Some("7".into()), None]);
}

/// The prompt reply to a call, after the leader of the libraries has failed.
fn call_without_libraries(restores: bool) -> Option<String> {
    let mut scene = Scene::new(0, 3, None);
    let libraries = keys::shard_of(keys::LIBRARIES, SHARDS);
    let other = (0..SHARDS)
        .map(ShardId)
        .find(|it| scene.run.leader_of(*it) != scene.run.leader_of(libraries));
    let other = other.expect("the leaders are balanced");
    let node = scene.run.leader_of(other).unwrap();
    scene.database = database_in(other.0);
    scene.call(node, &load(7));
    let client = scene.invite_trials(node, "FCALL f 0");
    if restores {
        let claim =
            RestoreStep { prefix: "a".into(), plan: Some("p".into()), ..Default::default() };
        let step = ShardStep::Restore(claim.into());
        scene.answer(ShardWrite { shard: other, step, identity: Identity::None }.into());
    }
    scene.run.power_off(scene.run.leader_of(libraries).unwrap());
    scene.send(client, "FCALL f 0");
    scene.reply(client, SECOND / 20)
}
