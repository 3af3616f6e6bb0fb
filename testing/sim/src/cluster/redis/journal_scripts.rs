//! For each guard of open trees and journals, a script that fails without the guard.

use std::sync::Arc;

use bytes::Bytes;
use ringfort_node::NodeGuard;
use ringfort_request::redis::keys;
use ringfort_request::{Condition, Operation};
use ringfort_types::{FeatureLevel, Key};

use super::require;
use super::scene::Scene;
use super::scripts::Script;
use super::task::write;
use crate::cluster::Run;
use crate::cluster::mix::MILLI;
use crate::cluster::report::Violation;
use crate::cluster::script::TIMEOUT;

pub(super) const SCRIPTS: [(NodeGuard, usize, Script); 7] = [
    (NodeGuard::OpenTreesFollowTheirKeys, 3, read_during_a_round),
    (NodeGuard::OpenTreesFollowTheirKeys, 3, write_after_a_long_program),
    (NodeGuard::JournalsAreChecked, 3, lose_the_leader_after_a_foreign_write),
    (NodeGuard::StoredPagesVoidTheirEdits, 3, lose_the_leader_after_a_split),
    (NodeGuard::JournalsAreSwept, 3, lose_the_leader_after_a_hash_has_shrunk),
    (NodeGuard::JournalsAreBounded, 3, change_a_hash_without_a_pause),
    (NodeGuard::JournalsNeedTheirLevel, 3, change_a_hash_during_an_upgrade),
];

const GENERATION_BYTES: usize = 2048;
const FIELDS: usize = 200;

/// Lets every tree begin a journal. In the script about upgrades, one node never starts, so the feature level stays that of the last release.
pub(super) fn prepare(run: &mut Run, guard: NodeGuard) {
    let limits = &mut run.mix.limits.redis_programs;
    (limits.journal_changes_min, limits.generation_bytes) = (0, GENERATION_BYTES);
    limits.first_attempt = std::time::Duration::from_millis(1);
    if guard == NodeGuard::JournalsNeedTheirLevel {
        let formed = Arc::get_mut(&mut run.mix.formed).expect("no node has started");
        formed.record.settings.feature_level = FeatureLevel::FLOOR;
        run.machines[2].is_gone = true;
    }
}

/// Creates the hash `h`, and changes one of its fields through the journal.
fn fill(scene: &mut Scene) {
    let fields = String::from_iter((0..FIELDS).map(|field| format!(" {field:03} old")));
    scene.call(scene.leader, &format!("HSET h{fields}"));
    scene.call(scene.leader, "HSET h 100 new");
}

/// The descriptors and the segments of all journals.
fn journals(scene: &mut Scene) -> Result<Vec<(Bytes, Bytes)>, Violation> {
    let all = scene.run.list_all(keys::PREFIX)?;
    Ok(all.into_iter().filter(|(key, _)| keys::needs_journals(key)).collect())
}

/// Sends commands to the next leader, and returns its last reply.
fn call_after_a_failover(scene: &mut Scene, commands: &str) -> String {
    scene.run.power_off(scene.leader);
    scene.call(scene.follower, commands)
}

fn read_during_a_round(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    scene.slow(100 * MILLI);
    scene.begin(scene.leader, "HSET h 100 pending");
    scene.pass(20 * MILLI);
    let client = scene.begin(scene.leader, "HGET h 100");
    scene.expect(client, 50 * MILLI, "new", "redis_reads_only_applied_writes")
}

/// The long program has open trees of its own, so the leader's tree is out of date afterwards.
fn write_after_a_long_program(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    scene.call(scene.leader, &format!("MULTI;{}EXEC", "HINCRBY h count 1;".repeat(2000)));
    let client = scene.begin(scene.leader, "HINCRBY h count 1");
    scene.expect(client, TIMEOUT, "2001", "redis_is_linearizable")
}

fn lose_the_leader_after_a_foreign_write(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    let (key, value) = journals(scene)?.pop().expect("the journal has a segment");
    let at = value.windows(3).position(|it| it == b"new").expect("the segment has the value");
    let value = [&value[..at], b"bad", &value[at + 3..]].concat().into();
    let key = Key::new(key.to_vec()).expect("the key is short");
    scene.answer(write(Operation::Put { key, value, ttl: None, condition: Condition::Always }));
    let reply = call_after_a_failover(scene, "HGET h 100");
    require(reply.contains("damaged"), "redis_collections_are_whole", &reply)
}

fn lose_the_leader_after_a_split(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    scene.call(scene.leader, "HDEL h 101");
    scene.call(scene.leader, &format!("HSET h 102 {}", "x".repeat(100)));
    let reply = call_after_a_failover(scene, "HMGET h 099 100 103");
    require(reply == "old new old", "redis_collections_are_whole", &reply)
}

fn lose_the_leader_after_a_hash_has_shrunk(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    let fields = String::from_iter((0..FIELDS).map(|field| format!(" {field:03}")));
    scene.call(scene.leader, &format!("HDEL h{}", &fields[..fields.len() - 80]));
    scene.call(scene.leader, &format!("HDEL h{}", &fields[fields.len() - 80..fields.len() - 4]));
    assert_eq!(call_after_a_failover(scene, "HLEN h"), "1");
    scene.run.swept_database().map(drop)
}

fn change_a_hash_without_a_pause(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    let changes =
        (0..2000).map(|number| format!("HSET h {:03} {:03}", number * 7 % FIELDS, number % 999));
    scene.call(scene.leader, &Vec::from_iter(changes).join(";"));
    let bytes = journals(scene)?.iter().map(|(_, value)| value.len()).sum::<usize>();
    require(bytes <= 4 * GENERATION_BYTES, "redis_journals_are_bounded", &format!("{bytes} bytes"))
}

fn change_a_hash_during_an_upgrade(scene: &mut Scene) -> Result<(), Violation> {
    fill(scene);
    let found = journals(scene)?;
    require(found.is_empty(), "redis_keeps_the_feature_level", &format!("{found:?}"))
}
