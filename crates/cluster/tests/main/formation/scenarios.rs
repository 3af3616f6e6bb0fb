//! Scenarios with simulated clusters, and with a single node whose messages the test writes.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::formation::{
    Admission, Formation, FormationConfig, FormationEffect, FormationRequest, FormationResponse,
    FormationState, Grant, IncomingId, InitError, Introduction, JoinRequest, Refusal, RefusalCode,
    RequestId, RequestKind, ResponseKind,
};
use ringfort_cluster::control::{FormationRecord, NodeInfo, NodeName};
use ringfort_placement::{Capacity, Zone};
use ringfort_types::{BootId, ClusterId, FeatureLevel, Incarnation, Monotonic, NodeId, NodeNumber};

use super::world::{Plan, World, address, settings};

fn quiet(seeds: &[usize], expect: &[u32]) -> World {
    let mut world = World::new(Plan::quiet(vec![seeds.to_vec(); expect.len()], expect.to_vec()));
    for node in 0..expect.len() {
        world.start(node);
    }
    world
}

fn record(world: &World, node: usize) -> Option<&FormationRecord> {
    world.nodes[node].durable.formed.as_ref()
}

fn said(world: &World, node: usize, words: &str) -> bool {
    world.nodes[node].findings.iter().any(|finding| finding.contains(words))
}

#[test]
fn one_node_without_seeds_forms_a_cluster_at_once() {
    let mut world = quiet(&[], &[1]);
    world.run_until(100);
    let record = record(&world, 0).expect("formed");
    let groups = record.initial_groups(NodeNumber(0));
    assert_eq!(groups.len(), 9, "the catalog and every shard");
    assert!(groups.values().all(|group| group.configuration.is_alone(group.replica)));
}

#[test]
fn three_seeds_form_a_cluster_within_a_second_with_numbers_by_id() {
    let mut world = quiet(&[0, 1, 2], &[3, 3, 3]);
    world.run_until(1000);
    let first = record(&world, 0).expect("formed").clone();
    assert!((1..3).all(|node| record(&world, node) == Some(&first)));
    for (number, node) in (0..).zip(&world.nodes[..3]) {
        assert_eq!(first.number_of(&node.name), Some(NodeNumber(number)));
    }
    assert_eq!(first.catalog_voters().len(), 3);
}

#[test]
fn with_bootstrap_expect_0_only_init_forms_a_cluster() {
    let mut world = quiet(&[0, 1], &[0, 0, 0]);
    world.run_until(20_000);
    assert!((0..3).all(|node| world.nodes[node].durable == FormationState::default()));
    assert!(said(&world, 0, "ringfort cluster init"));
    assert!(!said(&world, 0, "has not answered"), "{:?}", world.nodes[0].findings);
    // `init` is sent to a node that is not a seed. The cluster includes the nodes that it knows through the seeds.
    world.with(2, |formation, now| formation.handle_init(now).unwrap());
    world.run_until(22_000);
    assert!((0..3).all(|node| record(&world, node).is_some_and(|r| r.founders.len() == 3)));
    world.with(1, |formation, now| assert!(formation.handle_init(now).is_err()));
}

#[test]
fn a_wiped_founder_is_refused_with_an_explanation_at_both_ends() {
    let mut world = quiet(&[0, 1, 2], &[3, 3, 3]);
    world.run_until(1000);
    world.crash(1);
    world.wipe(1);
    world.start(1);
    world.run_until(20_000);
    assert_eq!(world.nodes[1].durable, FormationState::default());
    assert!(said(&world, 1, "its disk was wiped"), "{:?}", world.nodes[1].findings);
    assert!(said(&world, 0, "its disk was wiped"), "{:?}", world.nodes[0].findings);
}

#[test]
fn a_node_of_another_cluster_is_refused_with_an_explanation_at_both_ends() {
    let mut world = World::new(Plan::quiet(vec![vec![0], vec![1]], vec![1, 1]));
    world.start(0);
    world.start(1);
    world.run_until(500);
    assert_ne!(record(&world, 0), record(&world, 1));
    // From now on, it is configured with the other cluster's seed.
    world.set_seeds(1, vec![0]);
    world.crash(1);
    world.start(1);
    world.run_until(2000);
    assert!(said(&world, 0, "belongs to cluster"), "{:?}", world.nodes[0].findings);
    assert!(said(&world, 1, "belongs to cluster"), "{:?}", world.nodes[1].findings);
}

#[test]
fn a_node_outside_the_formed_cluster_asks_to_join_and_says_so() {
    let mut world = World::new(Plan::quiet(vec![vec![0]; 2], vec![1, 3]));
    world.start(0);
    world.run_until(500);
    world.start(1);
    world.run_until(5000);
    assert!(record(&world, 0).is_some_and(|record| record.founders.len() == 1));
    assert_eq!(world.nodes[1].durable, FormationState::default());
    assert!(
        said(&world, 1, "was formed without this node, which asks to join it"),
        "{:?}",
        world.nodes[1].findings
    );
}

#[test]
fn a_duplicate_node_id_prevents_the_formation_with_an_explanation() {
    let mut world = World::new(Plan::quiet(vec![vec![0, 1, 2]; 3], vec![3; 3]));
    world.nodes[2].name.id = world.nodes[1].name.id.clone();
    (0..3).for_each(|node| world.start(node));
    world.run_until(20_000);
    assert!((0..3).all(|node| record(&world, node).is_none()));
    assert!(said(&world, 0, "The node id n1 is used at"), "{:?}", world.nodes[0].findings);
    for node in 1..3 {
        assert!(
            said(&world, node, "The node id n1 is used at"),
            "{:?}",
            world.nodes[node].findings
        );
    }
}

#[test]
fn an_unreachable_seed_is_reported_once() {
    let mut world = World::new(Plan::quiet(vec![vec![0, 1]; 2], vec![2; 2]));
    world.start(0);
    world.run_until(60_000);
    let about = |finding: &&String| finding.starts_with("n1:7401 has not answered");
    assert_eq!(world.nodes[0].findings.iter().filter(about).count(), 1);
}

// The following tests run only node n1. They write the messages of all other nodes.

pub(super) fn info(number: usize) -> NodeInfo {
    NodeInfo {
        name: NodeName {
            id: NodeId::parse(&format!("n{number}")).unwrap(),
            incarnation: Incarnation(number as u128 + 100),
        },
        peer: address(number),
        client: String::new(),
        zone: Zone::default(),
        capacity: Capacity::ONE,
    }
}

fn introduction(number: usize, grant: Option<Grant>) -> Introduction {
    let boot = BootId(number as u128);
    Introduction { node: info(number), boot, grant, cluster_id: None, known: Vec::new() }
}

fn grant(cluster: u128, proposer: usize) -> Grant {
    let NodeInfo { name, peer, .. } = info(proposer);
    Grant { cluster_id: ClusterId(cluster), proposer: name, peer }
}

fn proposal(cluster: u128, founders: &[usize]) -> RequestKind {
    let founders = founders.iter().map(|number| info(*number)).collect();
    RequestKind::Propose(FormationRecord::new(ClusterId(cluster), settings(), founders).unwrap())
}

/// The node with its requests, its responses and its unsaved state.
struct Stage {
    formation: Formation,
    now: Monotonic,
    asked: Vec<(RequestId, String, RequestKind)>,
    answered: Vec<ResponseKind>,
    persist: Option<FormationState>,
    said: Vec<String>,
    requests: u64,
    admit: Vec<(IncomingId, NodeInfo, JoinRequest)>,
    catalog: Option<Bytes>,
}

impl Stage {
    fn new(seeds: &[usize]) -> Self {
        let config = FormationConfig {
            me: info(1),
            boot: BootId(1),
            seeds: seeds.iter().map(|seed| address(*seed)).collect(),
            bootstrap_expect: 1,
            replaces: None,
            settings: settings(),
            seed: 9,
        };
        let mut stage = Self {
            formation: Formation::new(config, FormationState::default()),
            now: Monotonic(1),
            asked: Vec::new(),
            answered: Vec::new(),
            persist: None,
            said: Vec::new(),
            requests: 0,
            admit: Vec::new(),
            catalog: None,
        };
        stage.tick();
        stage
    }

    fn collect(&mut self) {
        while let Some(effect) = self.formation.poll_effect() {
            match effect {
                FormationEffect::SendRequest { id, address, request } => {
                    self.asked.push((id, address, request.kind));
                }
                FormationEffect::SendResponse { response, .. } => self.answered.push(response.kind),
                FormationEffect::Persist(state) => self.persist = Some(state),
                FormationEffect::Warning(finding) | FormationEffect::Notice(finding) => {
                    self.said.push(finding);
                }
                FormationEffect::Admit { to, node, request } => {
                    self.admit.push((to, node, request));
                }
                FormationEffect::SaveCatalog(bytes) => self.catalog = Some(bytes),
                FormationEffect::Resolve { .. } => panic!("no seed is in DNS"),
                FormationEffect::Decided(_) | FormationEffect::Discovered { .. } => {}
            }
        }
    }

    /// Advances the time by a second, and collects the requests.
    fn tick(&mut self) {
        self.now = self.now + Duration::from_secs(1);
        self.formation.handle_tick(self.now);
        self.collect();
    }

    fn durable(&mut self) -> FormationState {
        let state = self.persist.take().expect("something is to be made durable");
        self.formation.handle_durable(self.now);
        self.collect();
        state
    }

    fn ask(&mut self, from: Introduction, ask: RequestKind) {
        self.requests += 1;
        let name = from.node.name.clone();
        self.ask_as(&name, from, ask);
    }

    /// Sends a request over a connection of the named node.
    fn ask_as(&mut self, name: &NodeName, from: Introduction, ask: RequestKind) {
        let request = FormationRequest { from, kind: ask };
        self.formation.handle_request(self.now, IncomingId(self.requests), name, request);
        self.collect();
    }

    /// Removes and returns the open request to a node.
    fn take(&mut self, number: usize) -> (RequestId, RequestKind) {
        let place = self.asked.iter().position(|(_, to, _)| *to == address(number));
        let (id, _, ask) = self.asked.remove(place.expect("it was asked"));
        (id, ask)
    }

    fn response(&mut self, id: RequestId, from: Introduction, reply: ResponseKind) {
        let name = from.node.name.clone();
        self.response_as(name, id, from, reply);
    }

    /// Sends a response over a connection to the named node.
    fn response_as(
        &mut self,
        name: NodeName,
        id: RequestId,
        from: Introduction,
        reply: ResponseKind,
    ) {
        let response = FormationResponse { from, kind: reply };
        self.formation.handle_response(self.now, id, Some((name, response)));
        self.collect();
    }

    fn hello(&mut self, number: usize, grant: Option<Grant>) {
        let (id, _) = self.take(number);
        self.response(id, introduction(number, grant), ResponseKind::Hello);
    }

    /// Lets n1 meet the other seeds and propose a formation.
    fn proposing(others: &[usize]) -> (Self, Grant) {
        let seeds: Vec<_> = [1].into_iter().chain(others.iter().copied()).collect();
        let mut stage = Self::new(&seeds);
        stage.hello(1, None);
        others.iter().for_each(|other| stage.hello(*other, None));
        let grant = stage.durable().grant.expect("its own");
        (stage, grant)
    }

    /// n0 receives n1's grant, and then abandons its formation.
    fn gives_way_and_is_released(&mut self) {
        self.ask(introduction(0, Some(grant(70, 0))), proposal(70, &[0, 1]));
        assert_eq!(self.durable().grant, Some(grant(70, 0)));
        assert_eq!(self.answered.pop(), Some(ResponseKind::Granted(ClusterId(70))));
        self.tick();
        self.hello(0, None);
        assert_eq!(self.durable(), FormationState::default());
    }
}

/// The sender in a message must match the node that was authenticated for the connection. Otherwise any node could obtain a grant
/// in the name of another, for a formation that does not exist.
#[test]
fn a_request_in_the_name_of_another_node_is_refused() {
    let mut stage = Stage::new(&[1, 2]);
    let (from, ask) = (introduction(0, Some(grant(70, 0))), proposal(70, &[0, 1]));
    let other_directory = NodeName { incarnation: Incarnation(7), ..info(0).name };
    for name in [info(3).name, other_directory] {
        stage.ask_as(&name, from.clone(), ask.clone());
        assert_eq!(stage.persist, None);
        let Some(ResponseKind::Refused(refused)) = stage.answered.pop() else {
            panic!("no refusal")
        };
        assert_eq!(refused.code, RefusalCode::Malformed);
        let finding = stage.said.pop().expect("a person reads of it");
        assert!(finding.contains(&format!("Node {} sent a message", name.id)), "{finding}");
    }
    stage.ask(from, ask);
    assert_eq!(stage.durable().grant, Some(grant(70, 0)));
}

#[test]
fn a_response_in_the_name_of_another_node_is_ignored() {
    let (mut stage, own) = Stage::proposing(&[2]);
    stage.tick();
    let (from, granted) =
        (introduction(2, Some(own.clone())), ResponseKind::Granted(own.cluster_id));
    let (id, _) = stage.take(2);
    stage.response_as(info(3).name, id, from.clone(), granted.clone());
    assert_eq!(stage.persist, None);
    assert!(stage.said.pop().is_some_and(|finding| finding.contains("Node n3 sent a message")));
    while stage.asked.is_empty() {
        stage.tick();
    }
    let (id, _) = stage.take(2);
    stage.response(id, from, granted);
    assert!(stage.durable().formed.is_some());
}

#[test]
fn nothing_is_proposed_before_it_is_durable() {
    let mut stage = Stage::new(&[1, 2]);
    stage.hello(1, None);
    stage.hello(2, None);
    assert!(stage.persist.is_some());
    stage.tick();
    assert!(stage.asked.iter().all(|(_, _, ask)| *ask == RequestKind::Hello), "{:?}", stage.asked);
    let (id, _) = stage.take(2);
    stage.durable();
    stage.response(id, introduction(2, None), ResponseKind::Hello);
    stage.tick();
    assert!(matches!(stage.take(2).1, RequestKind::Propose(_)));
}

#[test]
fn a_proposer_gives_way_to_a_lower_id_only() {
    let (mut stage, _) = Stage::proposing(&[2]);
    stage.ask(introduction(2, Some(grant(80, 2))), proposal(80, &[1, 2]));
    assert!(stage.persist.is_none());
    let Some(ResponseKind::Refused(refused)) = stage.answered.pop() else { panic!("no refusal") };
    assert_eq!(refused.code, RefusalCode::Granted);
    stage.ask(introduction(0, Some(grant(70, 0))), proposal(70, &[0, 1]));
    assert!(stage.answered.is_empty(), "the response waits until the grant is durable");
    assert_eq!(stage.durable().grant, Some(grant(70, 0)));
    assert_eq!(stage.answered.pop(), Some(ResponseKind::Granted(ClusterId(70))));
}

/// A node that granted an earlier formation may have been released since, so it must grant the next one again.
#[test]
fn grants_for_an_abandoned_formation_do_not_count_for_the_next() {
    let (mut stage, first) = Stage::proposing(&[2, 3]);
    stage.tick();
    let (id, _) = stage.take(2);
    stage.response(
        id,
        introduction(2, Some(first.clone())),
        ResponseKind::Granted(first.cluster_id),
    );
    stage.gives_way_and_is_released();
    assert_eq!(stage.persist, None, "n2 still holds its grant");
    stage.hello(2, None);
    let again = stage.durable().grant.expect("it proposes again");
    assert_ne!(again.cluster_id, first.cluster_id, "each formation has a new cluster id");
    stage.tick();
    let (id, _) = stage.take(0);
    stage.response(
        id,
        introduction(0, Some(again.clone())),
        ResponseKind::Granted(again.cluster_id),
    );
    let (id, _) = stage.take(3);
    stage.response(
        id,
        introduction(3, Some(again.clone())),
        ResponseKind::Granted(again.cluster_id),
    );
    assert_eq!(stage.persist, None, "n2 has not granted the new formation");
}

#[test]
fn a_late_grant_for_an_abandoned_formation_is_ignored() {
    let (mut stage, first) = Stage::proposing(&[2]);
    stage.tick();
    let (late, _) = stage.take(2);
    stage.gives_way_and_is_released();
    let again = stage.durable().grant.expect("it proposes again");
    stage.tick();
    let (id, _) = stage.take(0);
    stage.response(
        id,
        introduction(0, Some(again.clone())),
        ResponseKind::Granted(again.cluster_id),
    );
    stage.response(
        late,
        introduction(2, Some(first.clone())),
        ResponseKind::Granted(first.cluster_id),
    );
    assert_eq!(stage.persist, None, "the grant was for another formation");
    stage.tick();
    let (id, _) = stage.take(2);
    stage.response(
        id,
        introduction(2, Some(again.clone())),
        ResponseKind::Granted(again.cluster_id),
    );
    let decided = stage.durable().formed.expect("all have granted it");
    assert_eq!(decided.cluster_id, again.cluster_id);
}

/// The proposer sent the response before it started its formation, so the response does not release the grant.
#[test]
fn a_response_from_before_the_grant_does_not_release_it() {
    let mut stage = Stage::new(&[0, 1]);
    let (early, _) = stage.take(0);
    stage.ask(introduction(0, Some(grant(70, 0))), proposal(70, &[0, 1]));
    stage.durable();
    stage.response(early, introduction(0, None), ResponseKind::Hello);
    assert_eq!(stage.persist, None);
    stage.tick();
    stage.hello(0, None);
    assert_eq!(
        stage.durable(),
        FormationState::default(),
        "the current response of n0 releases the grant"
    );
}

/// Copies of a data directory without a cluster must not mistake each other for themselves. Otherwise `init` on each of them would form a
/// separate cluster.
#[test]
fn a_node_that_meets_its_own_copy_forms_no_cluster() {
    let mut stage = Stage::new(&[1, 2]);
    stage.hello(1, None);
    let copy = Introduction { boot: BootId(7), ..introduction(1, None) };
    let (id, _) = stage.take(2);
    stage.response(id, copy.clone(), ResponseKind::Hello);
    stage.formation.handle_init(stage.now).unwrap();
    stage.collect();
    assert_eq!(stage.persist, None);
    let finding = stage.said.pop().expect("a person reads of it");
    assert!(finding.contains("copies of one data directory"), "{finding}");
    stage.ask(copy, RequestKind::Hello);
    let Some(ResponseKind::Refused(refused)) = stage.answered.pop() else { panic!("no refusal") };
    assert_eq!(refused.code, RefusalCode::DuplicateNode);
}

/// A node may have lost its grant because an old copy of its data directory was restored. It must not accept the decision, because it would
/// create its replicas again without their votes and entries.
#[test]
fn a_node_without_a_grant_does_not_receive_the_decision() {
    let mut stage = Stage::new(&[1, 2]);
    let RequestKind::Propose(record) = proposal(80, &[1, 2]) else { panic!("a proposal") };
    let member =
        Introduction { cluster_id: Some(record.cluster_id), ..introduction(2, Some(grant(80, 2))) };
    stage.ask(member.clone(), RequestKind::Decided(record.clone()));
    assert_eq!(stage.persist, None);
    let finding = stage.said.pop().expect("a person reads of it");
    assert!(finding.contains("has agreed to form no cluster"), "{finding}");
    let init = stage.formation.handle_init(stage.now);
    assert!(matches!(init, Err(InitError::OtherCluster(_))), "{init:?}");
    // With its grant, it receives the decision.
    let mut stage = Stage::new(&[1, 2]);
    stage.ask(introduction(2, Some(grant(80, 2))), RequestKind::Propose(record.clone()));
    stage.durable();
    stage.ask(member, RequestKind::Decided(record.clone()));
    assert_eq!(stage.durable().formed, Some(record));
}

/// A proposer must not remember or pass on that another node has met a cluster, because this cluster may no longer exist.
/// Otherwise the nodes could only form a cluster after they had all been restarted.
#[test]
fn a_cluster_that_only_another_node_has_met_is_not_remembered() {
    let (mut stage, own) = Stage::proposing(&[2]);
    stage.tick();
    let (id, _) = stage.take(2);
    let refused = Refusal { code: RefusalCode::Formed, reason: "it has met a cluster".into() };
    stage.response(id, introduction(2, None), ResponseKind::Refused(refused));
    assert_eq!(stage.persist, None, "its own formation continues");
    while stage.asked.is_empty() {
        stage.tick();
    }
    let (id, ask) = stage.take(2);
    assert!(matches!(ask, RequestKind::Propose(_)));
    stage.response(id, introduction(2, Some(own.clone())), ResponseKind::Granted(own.cluster_id));
    assert!(stage.durable().formed.is_some());
}

/// A member of cluster 70, which n0 formed alone.
fn member() -> (FormationRecord, Introduction) {
    let record = FormationRecord::new(ClusterId(70), settings(), vec![info(0)]).unwrap();
    let cluster_id = Some(record.cluster_id);
    (record, Introduction { cluster_id, ..introduction(0, None) })
}

/// Lets n1 find the cluster of n0, and returns its request to join.
fn asks_to_join() -> (Stage, RequestId, FormationRecord) {
    let mut stage = Stage::new(&[0]);
    let (record, from) = member();
    let (id, ask) = stage.take(0);
    assert_eq!(ask, RequestKind::Hello);
    stage.response(id, from, ResponseKind::Formed(record.clone()));
    stage.tick();
    let (id, ask) = stage.take(0);
    assert!(matches!(ask, RequestKind::Join(_)), "{ask:?}");
    (stage, id, record)
}

#[test]
fn a_node_joins_the_cluster_of_its_seeds() {
    let (mut stage, id, formation) = asks_to_join();
    let (number, catalog) = (NodeNumber(4), Bytes::from_static(b"the catalog"));
    let admission = Admission { number, formation: formation.clone(), catalog: catalog.clone() };
    stage.response(id, member().1, ResponseKind::Joined(admission));
    assert_eq!(stage.catalog, Some(catalog), "before the identity that depends on it");
    let state = stage.durable();
    assert_eq!(state.number(&info(1).name), Some(number));
    assert_eq!(state.formed, Some(formation));
}

#[test]
fn a_node_that_is_not_admitted_says_why_and_asks_again() {
    let (mut stage, id, _) = asks_to_join();
    let (code, reason) = (RefusalCode::NotAdmitted, "the id n1 is used".to_owned());
    stage.response(id, member().1, ResponseKind::Refused(Refusal { code, reason }));
    assert!(stage.said.iter().any(|said| said.contains("the id n1 is used")), "{:?}", stage.said);
    assert_eq!(stage.persist, None);
    stage.tick();
    assert!(matches!(stage.take(0).1, RequestKind::Join(_)));
}

/// It may still become a founder of the other cluster.
#[test]
fn a_node_with_a_grant_joins_no_cluster() {
    let mut stage = Stage::new(&[0, 2]);
    stage.ask(introduction(2, Some(grant(80, 2))), proposal(80, &[1, 2]));
    stage.durable();
    let (record, from) = member();
    let (id, _) = stage.take(0);
    stage.response(id, from, ResponseKind::Formed(record));
    stage.tick();
    assert_eq!(stage.take(0).1, RequestKind::Hello);
}

#[test]
fn a_member_asks_its_cluster_to_admit_a_node() {
    let mut stage = Stage::new(&[]);
    stage.durable();
    stage.durable();
    let level = FeatureLevel::NEWEST;
    let request = JoinRequest { replaces: None, level };
    stage.ask(introduction(3, None), RequestKind::Join(request.clone()));
    assert!(stage.answered.is_empty(), "the cluster decides");
    let (to, node, asked) = stage.admit.pop().expect("the cluster is asked");
    assert_eq!((node, asked), (info(3), request));
    let catalog = Bytes::from_static(b"the catalog");
    stage.formation.handle_admission(stage.now, to, Ok((NodeNumber(1), catalog.clone())));
    stage.collect();
    let Some(ResponseKind::Joined(admission)) = stage.answered.pop() else { panic!("no answer") };
    assert_eq!((admission.number, admission.catalog), (NodeNumber(1), catalog));
}
