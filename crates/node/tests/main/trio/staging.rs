//! The parts of a snapshot that an engine with tables has staged.

use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::CreatedGroups;
use ringfort_engine::suite::ModelTables;
use ringfort_node::host::{TableEngine, TableOptions, TableStore};
use ringfort_placement::Role;
use ringfort_proto::peer::consensus::Body;
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::SimNode;

use super::placement::send_map;
use super::quarantine::DAMAGED;
use super::{SHARDS, Trio, node_options, replica};

#[test]
fn a_replica_that_is_closed_during_a_transfer_drops_its_staged_tables() {
    let (mut trio, tables) = (Trio::new(70), ModelTables::default());
    let engine = Box::new(TableEngine::new(TableOptions {
        tables: Arc::new(tables.clone()),
        existing: tables.list().unwrap().into(),
        hash_seed: 1,
        buffer_bytes: 16 << 20,
        // Each chunk is written to the staged tables at once.
        part_bytes: 1024,
        cache_bytes: 16 << 20,
        known_damaged: [].into(),
    }));
    let options = node_options(DAMAGED, CreatedGroups::None);
    let mut node = SimNode::start_with(SimDisk::new(70), options, trio.now, engine).unwrap();
    node.settle().unwrap();
    trio.nodes[usize::from(DAMAGED)] = Some(node);
    trio.leave_behind(DAMAGED);
    let before = tables.list().unwrap();

    // The last chunk never arrives.
    trio.tamper = Some(Box::new(|_, _, frame| {
        let mut bodies = frame.consensus.iter().map(|message| &message.body);
        !bodies.any(|body| matches!(body, Some(Body::Snapshot(chunk)) if chunk.last))
    }));
    trio.cut_off.clear();
    trio.until("tables are staged", |_| tables.list().unwrap().len() > before.len());

    // A map with a later voter on the node closes the replica.
    send_map(&mut trio, 1, &[(replica(2, DAMAGED), Role::Voter)]);
    trio.run(Duration::from_millis(100));
    assert!(trio.summary(DAMAGED, SHARDS[0]).unwrap().closed.is_some());
    assert_eq!(tables.list().unwrap(), before);
}
