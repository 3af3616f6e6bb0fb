//! Scripted cuts: between distant sites, beside a slow node, with shards that have no leader, and of a mirror.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_node::KeyRequest;
use ringfort_raft::Settings;
use ringfort_request::{
    BackupPage, BackupRead, Cause, CompleteCut, Cut, MirrorAction, MirrorPage, MirrorRead,
    MirrorStep, NewRole, Refusal, RequestResult, Response, ShardCut, ShardRequest, ShardRole,
};
use ringfort_types::ShardId;

use crate::cluster::Run;
use crate::cluster::clients::{Call, Wake, shard_of};
use crate::cluster::formed::Formed;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::node::ClientRequest;
use crate::cluster::queue::Event;
use crate::cluster::script::usual_cluster;
use crate::cluster::script_calls::put;

/// The number of the readers among the clients.
const READER: usize = (1 << 16) + 99;
const SHARDS: u32 = 12;
/// Half of a round trip of 100 ms between each two sites.
const DISTANT: [u64; 3] = [50 * MILLI; 3];

/// A cluster, and readers that send it requests. Each cut that they get is compared with the true moments.
struct Scene {
    run: Run,
    timeout: Duration,
    sent: u64,
}

impl Scene {
    /// Lets the cluster reach its feature level and measure its round trips.
    fn new(mut run: Run) -> Self {
        run.pass(25 * SECOND);
        run.clients.cuts.committed = vec![0; run.mix.shards as usize];
        run.clients.cuts.sent = Some(run.now);
        (0..run.machines.len()).for_each(|node| run.note_commits(node));
        Self { run, timeout: Duration::from_secs(5), sent: 0 }
    }

    /// A cluster in which each shard has one replica, so that a node takes its shards with it. The first three nodes have the catalog.
    fn unreplicated(seed: u64) -> Self {
        Self::new(usual_cluster(seed, 4, SHARDS, |_| {
            Formed::new(4, 1, SHARDS, &Settings::default())
        }))
    }

    fn send(&mut self, node: usize, body: KeyRequest) -> u64 {
        self.sent += 1;
        let (request, timeout) = (self.sent, self.timeout);
        let inbound = ClientRequest { client: READER, request, timeout, body, stream: None };
        self.run.queue.push(self.run.now + 1, Event::Request { node, inbound });
        request
    }

    fn next_answer(&mut self) -> (u64, RequestResult) {
        let end = self.run.now + 30 * SECOND;
        while !matches!(self.run.queue.peek(), Some((_, Event::Reply { client: READER, .. }))) {
            assert!(self.run.now < end, "no answer comes:\n{}", self.run.describe());
            self.run.must_step();
        }
        let Some((_, Event::Reply { request, reply, .. })) = self.run.queue.pop() else {
            unreachable!("it was just seen");
        };
        let result = reply.into_other();
        if let Ok(Response::Cut(cut)) = &result {
            assert!(self.run.clients.cuts.is_moment(cut), "{cut:?}");
        }
        (request, result)
    }

    fn cut(&mut self, node: usize, request: KeyRequest) -> Result<Cut, Refusal> {
        self.send(node, request);
        self.next_answer().1.and_then(Response::into_cut)
    }

    fn ask<R: ShardRequest<Addressed: Into<KeyRequest>>>(
        &mut self,
        node: usize,
        shard: u32,
        request: R,
    ) -> Result<R::Answer, Refusal> {
        let (request, expected) = request.to_shard(ShardId(shard));
        self.send(node, request.into());
        expected.answer(self.next_answer().1)
    }

    /// Reads as a backup does: with `after` the changes, and otherwise the first items.
    fn read(&mut self, node: usize, shard: u32, after: Option<u64>) -> Result<BackupPage, Refusal> {
        let cursor = after.is_none().then(Default::default);
        let (bytes_max, keep_ms) = (1 << 20, 120_000);
        self.ask(
            node,
            shard,
            BackupRead { after, cursor, bytes_max, keep_ms, ..BackupRead::of_this_version() },
        )
    }

    /// Takes one cut after the other through each of these nodes, for a time. Returns how many cuts each reader got.
    fn keep_cutting(&mut self, nodes: &[usize], time: u64) -> Vec<u64> {
        let (end, mut taken) = (self.run.now + time, vec![0; nodes.len()]);
        let mut readers = BTreeMap::new();
        for (reader, node) in nodes.iter().enumerate() {
            readers.insert(self.send(*node, KeyRequest::Cut), reader);
        }
        while !readers.is_empty() {
            let (request, result) = self.next_answer();
            let reader = readers.remove(&request).unwrap();
            taken[reader] += u64::from(result.is_ok());
            if self.run.now < end {
                readers.insert(self.send(nodes[reader], KeyRequest::Cut), reader);
            }
        }
        taken
    }

    /// The longest time for which any shard has been held so far.
    fn held(&self) -> u64 {
        let mut held = BTreeMap::<_, u64>::new();
        let processes = self.run.machines.iter().filter_map(|machine| machine.process.as_ref());
        for summary in processes.flat_map(crate::cluster::node::ClusterNode::shards) {
            *held.entry(summary.shard).or_default() +=
                summary.status.map_or(0, |status| status.raft.counters.held_ns);
        }
        held.into_values().max().unwrap()
    }

    fn shards_led_by(&self, node: usize) -> Vec<u32> {
        let leads = |shard: &u32| self.run.leader_of(ShardId(*shard)) == Some(node);
        (0..self.run.mix.shards).filter(leads).collect()
    }

    /// Adds a delay to both directions of each link of a node.
    fn slow_down(&mut self, node: usize, by: u64) {
        for other in (0..self.run.machines.len()).filter(|other| *other != node) {
            self.run.network.slow(node, other, by);
            self.run.network.slow(other, node, by);
        }
    }

    /// Ends the clients' random calls, and chooses a shard on each of three nodes. The last shard is the home of their transactions.
    fn three_shards(&mut self) -> [(usize, u32); 3] {
        self.run.clients.script_only = true;
        self.run.await_calls();
        let mut places = [1, 2, 3].map(|node| (node, self.shards_led_by(node)[0]));
        places.sort_by_key(|(_, shard)| *shard);
        places
    }

    /// Begins a transaction that writes a key of each shard, and returns when all shards but the home have locked their keys.
    fn prepare(&mut self, places: &[(usize, u32)]) {
        self.run.clients.script.push_back(Call {
            operations: places.iter().map(|(_, shard)| (key_in(*shard), put(20, None))).collect(),
            batch: Some(true),
            stale: false,
            keyed: false,
            list: None,
            node: places.last().map(|(node, _)| *node),
            until_answered: false,
        });
        for client in 0..self.run.mix.clients {
            self.run.queue.push(self.run.now + 1, Event::Client { client, wake: Wake::Think });
        }
        let end = self.run.now + SECOND;
        while self.locks() + 1 < places.len() {
            assert!(self.run.now < end, "the keys are not locked:\n{}", self.run.describe());
            self.run.must_step();
        }
    }

    fn locks(&self) -> usize {
        let machines = self.run.machines.iter();
        machines.filter_map(|it| Some(it.process.as_ref()?.locks(it.clock.at(self.run.now)))).sum()
    }
}

fn key_in(shard: u32) -> String {
    (0..).map(|n| format!("t{n}")).find(|key| shard_of(key, SHARDS).0 == shard).unwrap()
}

#[test]
fn readers_of_distant_sites_all_get_cuts_and_hold_writes_for_a_tenth_of_the_time() {
    let forms: [fn(Formed) -> Formed; 2] = [Formed::in_sites, |formed| formed];
    for form in forms {
        let mut run = usual_cluster(1, 3, 6, form);
        (run.mix.site_delays, run.mix.workers, run.options.counters) = (DISTANT, 2, true);
        let mut scene = Scene::new(run);
        assert!((0..3).all(|node| !scene.shards_led_by(node).is_empty()));
        let began = scene.run.now;
        let taken = scene.keep_cutting(&[0, 0, 1, 2], 40 * SECOND);
        let (held, passed) = (scene.held(), scene.run.now - began);
        assert!(taken.iter().all(|cuts| *cuts >= 6), "{taken:?}");
        // The last hold of each reader is paid for after the end.
        assert!((passed / 20..passed / 10 + 450 * MILLI).contains(&held), "{held} of {passed} ns");
        scene.run.check();
    }
}

#[test]
fn cuts_succeed_while_all_nodes_wait_for_their_processors() {
    let mut scene = Scene::new(usual_cluster(2, 3, SHARDS, |formed| formed));
    for (machine, pause) in scene.run.machines.iter_mut().zip([150, 190, 230]) {
        machine.impairments.throttle = pause * MILLI;
    }
    scene.run.pass(5 * SECOND);
    scene.timeout = Duration::from_secs(15);
    assert!(scene.keep_cutting(&[0], 30 * SECOND)[0] >= 3);
    assert!(scene.held() < 6 * SECOND, "{}", scene.held());
}

#[test]
fn a_slow_node_holds_up_no_write() {
    // With two nodes in each site, the slow one never determines the distance.
    for (nodes, delays, hold_max) in [(3, [0; 3], 20 * MILLI), (6, DISTANT, 130 * MILLI)] {
        let form: fn(Formed) -> Formed =
            if nodes == 6 { Formed::in_sites } else { |formed| formed };
        let mut run = usual_cluster(2, nodes, SHARDS, form);
        run.mix.site_delays = delays;
        let mut scene = Scene::new(run);
        assert!(!scene.shards_led_by(2).is_empty());
        scene.slow_down(2, 120 * MILLI);
        assert!(scene.cut(0, KeyRequest::Cut).is_err());
        assert_eq!(scene.held(), 0);
        // Cuts resume if the node gives its leaderships away.
        let taken = scene.keep_cutting(&[0], 25 * SECOND)[0];
        assert!(scene.held() <= taken * hold_max, "{} ns for {taken} cuts", scene.held());
        scene.slow_down(2, 0);
        scene.cut(0, KeyRequest::Cut).unwrap();
    }
}

#[test]
fn a_partial_cut_and_a_backups_reads_need_neither_the_first_shard_nor_the_catalog() {
    let (mut scene, victims) = (Scene::unreplicated(3), [1, 2]);
    assert!(scene.cut(0, KeyRequest::PartialCut).unwrap().missing.is_empty());
    let mut missing = victims.map(|node| scene.shards_led_by(node)).concat();
    missing.sort_unstable();
    assert!(missing.contains(&0));
    for node in victims {
        assert!(scene.run.machines[node].process.as_ref().unwrap().catalog().is_some());
        scene.run.power_off(node);
    }
    // The first node has the last replica of the catalog, and the last node has none.
    for node in [0, 3] {
        // The complete cut stays open on the same worker.
        let (began, complete) = (scene.run.now, scene.send(node, KeyRequest::Cut));
        assert_eq!(scene.cut(node, KeyRequest::PartialCut).unwrap().missing, missing);
        assert!(scene.run.now - began < 4 * SECOND);
        let (request, refused) = scene.next_answer();
        assert!(request == complete && refused.unwrap_err().has_cause(&Cause::NoLeader));
        for shard in 0..SHARDS {
            let has_no_leader =
                scene.read(node, shard, None).err().map(|why| why.has_cause(&Cause::NoLeader));
            assert_eq!(has_no_leader, missing.contains(&shard).then_some(true), "shard {shard}");
        }
    }
}

#[test]
fn a_partial_cut_omits_a_transaction_whose_home_is_missing() {
    let mut scene = Scene::unreplicated(4);
    let places @ [(_, first), (_, second), (home, _)] = scene.three_shards();
    scene.prepare(&places);
    scene.run.power_off(home);
    // Recording begins although the locks cannot end.
    for shard in [first, second] {
        let page = scene.read(0, shard, None).unwrap();
        assert!(page.changes.iter().all(|change| change.key != key_in(shard)));
    }
    let mut cut = scene.cut(0, KeyRequest::PartialCut).unwrap();
    assert!(cut.undecided.len() == 1 && cut.shards.iter().all(|shard| shard.late.is_empty()));
    let mut keys = [key_in(first), key_in(second)];
    keys.sort();
    cut.undecided_keys.sort();
    assert_eq!(cut.undecided_keys, keys);
}

#[test]
fn a_partial_cut_waits_for_the_late_part_of_a_commit_that_has_a_part_in_a_missing_shard() {
    let mut scene = Scene::unreplicated(5);
    let places @ [(lost, _), (late, shard), (home, _)] = scene.three_shards();
    let recorded = scene.read(0, shard, None).unwrap().through;
    scene.prepare(&places);
    for node in [lost, late] {
        scene.run.network.slow(home, node, 3 * SECOND);
    }
    scene.run.await_calls();
    scene.run.power_off(lost);
    scene.timeout = Duration::from_secs(20);
    let cut = scene.cut(0, KeyRequest::PartialCut).unwrap();
    let part = &cut.shards[shard as usize];
    assert!(part.late.len() == 1 && cut.undecided.is_empty(), "{cut:?}");
    let changes = scene.read(0, shard, Some(recorded)).unwrap().changes;
    let change = changes.iter().find(|change| change.key == key_in(shard)).unwrap();
    assert!(change.position > part.position && part.has(change.position, &change.txn));
}

#[test]
fn the_only_page_of_a_shard_asks_its_reader_to_hold_back_while_clients_write() {
    let mut scene = Scene::unreplicated(6);
    let [(node, shard), ..] = scene.three_shards();
    scene.run.pass(2 * SECOND);
    assert_eq!(scene.read(0, shard, None).unwrap().restraint, 0);
    scene.prepare(&[(node, shard)]);
    scene.run.pass(SECOND / 2);
    let page = scene.read(0, shard, None).unwrap();
    assert!(page.cursor.is_none() && page.restraint > 0, "{page:?}");
}

#[test]
fn a_cut_of_a_mirror_has_the_time_and_the_closed_range_of_its_source() {
    let mut run = usual_cluster(6, 3, 1, |formed| formed);
    run.clients.script_only = true;
    let mut scene = Scene::new(run);
    let mut cut_after = |actions: Vec<MirrorAction>| {
        for action in actions {
            let serial = scene.ask(0, 0, MirrorRead::default()).unwrap().shard.serial;
            let step = MirrorStep { serial, epoch: 1, action: Some(action) };
            assert!(scene.ask(0, 0, step).unwrap().is_applied);
        }
        let cut = scene.cut(0, KeyRequest::Cut).unwrap();
        (cut.as_of_unix_ms(), cut.shards[0].figures.restoring.clone())
    };
    let role = |role: ShardRole| {
        MirrorAction::Role(NewRole { role: role.into(), as_of_unix_ms: 5, ..NewRole::default() })
    };
    let mut source = ShardCut::default();
    source.figures.restoring = Some("orders/".into());
    let stage = MirrorAction::Stage(MirrorPage { position: Some(source), ..MirrorPage::default() });
    let apply = MirrorAction::Apply(CompleteCut { label: 1, as_of_unix_ms: 7, pause_ms: 0 });
    assert_eq!(cut_after(vec![role(ShardRole::Mirror), stage]), (Some(5), None));
    let closed = || Some("orders/".into());
    assert_eq!(cut_after(vec![apply]), (Some(7), closed()));
    // The range is half restored, so it stays closed after a promotion.
    assert_eq!(cut_after(vec![role(ShardRole::Primary)]), (None, closed()));
    assert_eq!(cut_after(vec![role(ShardRole::Fenced)]), (Some(5), closed()));
    let superseded = NewRole {
        role: ShardRole::Fenced.into(),
        as_of_unix_ms: 5,
        is_superseded: true,
        ..NewRole::default()
    };
    assert_eq!(cut_after(vec![MirrorAction::Role(superseded)]), (None, closed()));
}

/// A restore runs ahead of the mirror by a part of this figure, so the figure must hold when a node gets short of room.
#[test]
fn a_shard_tells_a_restore_how_much_history_a_lack_of_room_would_leave() {
    let mut run = usual_cluster(6, 3, SHARDS, |formed| formed);
    run.clients.script_only = true;
    run.clients.watchers.history.bytes_max = 4_800_000;
    let mut scene = Scene::new(run);
    let mut safe_after = |shard: u32, kilobytes: usize| {
        scene.read(0, shard, None).unwrap();
        for _ in 0..kilobytes / 20 {
            scene.run.send_until_answered(0, key_in(shard), put(20_000, None));
            scene.run.await_calls();
        }
        scene.run.pass(SECOND);
        scene.ask(0, 0, MirrorRead::default()).unwrap().history_safe_bytes / 1_000
    };
    // The history fits into half of the budget, so a lack of room would leave a quarter.
    assert_eq!(safe_after(0, 2_000), 1_200);
    // Both histories together exceed half of the budget. That half has to hold the smaller history too.
    let beside_another = safe_after(1, 800);
    assert!((1_580..=1_600).contains(&beside_another), "{beside_another}");
}
