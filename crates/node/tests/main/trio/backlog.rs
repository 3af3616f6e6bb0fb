//! A node that has many committed entries to apply, as after a restart.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringfort_cluster::control::CreatedGroups;
use ringfort_engine::suite::ModelTables;
use ringfort_engine::{MemoryEngine, MemoryOptions, StorageEngine};
use ringfort_node::host::Settings;
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::SimNode;

use super::{SHARDS, Trio, node_options};
use crate::compactions::engine_on;

const FOLLOWER: u16 = 2;

/// Each step of an election would otherwise wait until all other groups have applied a part of their entries.
#[test]
fn every_group_answers_in_one_turn_however_many_entries_wait() {
    answers_with_a_backlog(Box::new(MemoryEngine::new(MemoryOptions { hash_seed: 1 })));
    answers_with_a_backlog(engine_on(&ModelTables::default()));
}

fn answers_with_a_backlog(engine: Box<dyn StorageEngine>) {
    let mut trio = Trio::of(80, Settings::default());
    let mut options = node_options(FOLLOWER, CreatedGroups::None);
    options.raft = Settings { apply_bytes_max: 1, ..Settings::default() };
    options.limits.apply_bytes_per_turn = 1;
    let mut node = SimNode::start_with(SimDisk::new(80), options, trio.now, engine).unwrap();
    node.settle().unwrap();
    trio.nodes[usize::from(FOLLOWER)] = Some(node);
    // The other nodes become the leaders.
    trio.cut_off.insert(FOLLOWER);
    trio.run(Duration::from_secs(3));
    trio.cut_off.clear();
    trio.run(Duration::from_secs(1));

    let held = Rc::new(RefCell::new(Vec::new()));
    let holding = Rc::clone(&held);
    trio.tamper = Some(Box::new(move |from, to, frame| {
        if to.0 == FOLLOWER {
            holding.borrow_mut().push((from, frame.clone()));
        }
        to.0 != FOLLOWER
    }));
    SHARDS.repeat(20).into_iter().for_each(|shard| trio.write(shard, 10));
    let appends = held.take();
    trio.run(Duration::from_millis(300));
    let (now, mut answering) = (trio.now, BTreeSet::new());
    let worker = trio.node(FOLLOWER).worker();
    for (frames, turns) in [(appends, 8), (held.take(), 1)] {
        frames.into_iter().for_each(|(from, frame)| worker.handle_frame(now, from, frame));
        for _ in 0..turns {
            while let Some(job) = worker.poll_job() {
                worker.handle_job(job.run()).unwrap();
            }
            worker.poll(now);
        }
        let answers = std::iter::from_fn(|| worker.poll_frame()).flat_map(|sent| sent.2.consensus);
        answering = answers.map(|message| message.group).collect();
    }
    assert_eq!(answering.len(), SHARDS.len());
    for shard in SHARDS {
        let status = trio.summary(FOLLOWER, shard).unwrap().status.unwrap().raft;
        assert!(status.applied < status.commit, "{status:?}");
    }
    trio.tamper = None;
    SHARDS.into_iter().for_each(|shard| trio.check_equal(shard, &[0, 1, 2]));
}
