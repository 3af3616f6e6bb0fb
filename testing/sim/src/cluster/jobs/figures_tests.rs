//! A queue with thousands of delayed jobs, whose counts the leaders keep between reads.

use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_request::{
    Batch, Claim, Condition, Consume, ConsumeStep, GroupSettings, Identity, MessageIds, Operation,
    ShardRequest, StreamInfo, StreamRead, Trim, Write,
};
use ringfort_sim_random::Random;
use ringfort_types::{Key, ShardId};

use super::{GROUPS, answer_of};
use crate::cluster::calls::shard_of;
use crate::cluster::disk_engines::DiskEngines;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::redis::scene::Scene;

const QUEUE: &str = "{q}jobs";

fn key(name: &'static str) -> Key {
    Key::new(name).unwrap()
}

fn appends(random: &mut Random, count: usize) -> Vec<Operation> {
    let append = |_| {
        let delay_ms = [0, random.between(1, 20_000), 3_600_000][random.index(3)];
        let ttl_ms = delay_ms + random.between(1, 5000);
        let ttl_ms = (random.index(4) == 0).then_some(ttl_ms);
        Operation::Append {
            key: key(QUEUE),
            value: "job".into(),
            ttl: ttl_ms.map(Duration::from_millis),
            delay: Some(Duration::from_millis(delay_ms)).filter(|delay| !delay.is_zero()),
        }
    };
    (0..count).map(append).collect()
}

fn batch(operations: Vec<Operation>) -> KeyRequest {
    KeyRequest::Batch(Batch { operations, atomic: true, identity: Identity::None })
}

fn consume(scene: &mut Scene, group: &'static str, step: Option<ConsumeStep>) {
    let consume = Consume { unix_ms: 1 << 40, group: group.into(), step }.into();
    let operation = Operation::Consume { key: key(QUEUE), consume };
    let reply = scene.answer(KeyRequest::Write(Write { operation, identity: Identity::None }));
    answer_of(reply, None).unwrap();
}

fn info(scene: &mut Scene, shard: ShardId) -> StreamInfo {
    let read = StreamRead { name: QUEUE.into(), ..StreamRead::default() };
    answer_of(scene.answer(read.to_shard(shard).0.into()), None).unwrap().into()
}

/// Changes the queue in one of the ways that affect its figures.
fn act(scene: &mut Scene, random: &mut Random, last_id: u64) {
    let (group, id) = (GROUPS[random.index(3)], random.between(1, last_id));
    let step = match random.index(9) {
        0 => return drop(scene.answer(batch(appends(random, 100))).results.unwrap()),
        1 => {
            let mut operations = appends(random, 20);
            let (key, condition) = (key("{q}absent"), Condition::Always);
            operations.push(Operation::Expire { key, ttl: None, condition });
            return drop(scene.answer(batch(operations)).results.unwrap_err());
        }
        2 => return consume(scene, group, None),
        3 => {
            let trim = Trim { before: id / 4, keep: 0 };
            return consume(scene, "", Some(ConsumeStep::Trim(trim)));
        }
        4 => return consume(scene, "", Some(ConsumeStep::RemoveFinished(id % 2 == 0))),
        5 => ConsumeStep::Claim(Claim { limit: 50, lease_ms: 500 }),
        6 => ConsumeStep::Discard(MessageIds { ids: (id..id + 300).collect() }),
        _ => ConsumeStep::Configure(GroupSettings {
            start: [0, id, GroupSettings::END][random.index(3)],
            max_deliveries: 2,
            backoff_ms: 300,
            has_jitter: false,
        }),
    };
    consume(scene, group, Some(step));
}

#[test]
fn the_figures_of_a_large_queue_equal_a_recount_after_every_change_and_failover() {
    for seed in 13_600_000..13_600_002 {
        let mut scene = Scene::with(seed, 3, |run| {
            if seed % 2 == 1 {
                run.disk_engines = DiskEngines::everywhere(256 << 10);
            }
        });
        let (random, shard) = (&mut Random::new(seed), shard_of(QUEUE, scene.run.mix.shards));
        for _ in 0..6 {
            scene.answer(batch(appends(random, 500))).results.unwrap();
        }
        for round in 1..=100 {
            let answered = info(&mut scene, shard);
            assert!(answered.stream.delayed > 200, "{answered:?}");
            act(&mut scene, random, answered.stream.last_id);
            scene.pass(random.between(1, 300) * MILLI);
            for node in 0..3 {
                for (shown, found) in scene.run.recounted_streams(node, shard) {
                    assert_eq!(shown, found, "seed {seed}, round {round}, node {node}");
                }
            }
            if round % 25 == 0 {
                let leader = scene.run.leader_of(shard).unwrap();
                assert_eq!(scene.run.recounted_streams(leader, shard).len(), 1);
                scene.run.power_off(leader);
                scene.until(|scene| scene.run.leader_of(shard).is_some());
                scene.run.power_on(leader);
                scene.pass(3 * SECOND);
            }
        }
    }
}
