//! One node with a seed in DNS. The test plays the name server and the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_cluster::control::FormationRecord;
use ringfort_cluster::control::formation::{
    Formation, FormationConfig, FormationEffect, FormationResponse, FormationState, Introduction,
    Resolution, ResponseKind,
};
use ringfort_types::{BootId, ClusterId, Monotonic};

use super::scenarios::info;
use super::world::{address, settings};

const SEED: &str = "dns+a://db.test:7401";
const CLUSTER: ClusterId = ClusterId(7);

/// Node 0 and its surroundings.
struct Stage {
    formation: Formation,
    now: Monotonic,
    /// The nodes that DNS names. `None`: it fails.
    in_dns: Option<Vec<usize>>,
    /// It fails for some targets.
    is_partial: bool,
    /// The nodes that answer, with the nodes whose addresses they pass on.
    running: BTreeMap<usize, Vec<usize>>,
    /// Since the last call of [`Stage::run`].
    asked: BTreeSet<usize>,
    resolutions: u32,
    has_proposed: bool,
}

impl Stage {
    fn new(formed: Option<FormationRecord>) -> Self {
        let config = FormationConfig {
            me: info(0),
            boot: BootId(0),
            seeds: vec![SEED.into()],
            bootstrap_expect: 1,
            replaces: None,
            settings: settings(),
            seed: 9,
        };
        Self {
            formation: Formation::new(config, FormationState { formed, ..Default::default() }),
            now: Monotonic(1),
            in_dns: None,
            is_partial: false,
            running: BTreeMap::from([(0, Vec::new())]),
            asked: BTreeSet::new(),
            resolutions: 0,
            has_proposed: false,
        }
    }

    fn connect(&mut self, nodes: &[usize], misses_members: bool) {
        let connected = nodes.iter().map(|node| (info(*node).name, address(*node))).collect();
        self.formation.handle_members(self.now, connected, misses_members);
    }

    /// Returns the nodes that were asked within this time.
    fn run(&mut self, seconds: u32) -> Vec<usize> {
        self.resolutions = 0;
        for _ in 0..seconds * 10 {
            self.now = self.now + Duration::from_millis(100);
            self.formation.handle_tick(self.now);
            while let Some(effect) = self.formation.poll_effect() {
                self.execute(effect);
            }
        }
        std::mem::take(&mut self.asked).into_iter().collect()
    }

    fn execute(&mut self, effect: FormationEffect) {
        let addresses = |nodes: &Vec<usize>| nodes.iter().copied().map(address).collect();
        match effect {
            FormationEffect::Resolve { seed } => {
                self.resolutions += 1;
                let problem = self.in_dns.is_none().then(|| "cannot be resolved".to_owned());
                let (addresses, is_partial) =
                    (self.in_dns.as_ref().map(addresses), self.is_partial);
                let resolution = Resolution { addresses, is_partial, problem };
                self.formation.handle_resolved(self.now, &seed, resolution);
            }
            FormationEffect::SendRequest { id, address: to, .. } => {
                let node = (0..10).find(|node| address(*node) == to).expect("a known address");
                self.asked.insert(node);
                let response = self.running.get(&node).map(|known| {
                    let from = Introduction {
                        node: info(node),
                        boot: BootId(node as u128),
                        grant: None,
                        cluster_id: self.formation.formed().map(|record| record.cluster_id),
                        known: addresses(known),
                    };
                    (info(node).name, FormationResponse { from, kind: ResponseKind::Hello })
                });
                self.formation.handle_response(self.now, id, response);
            }
            FormationEffect::Persist(_) => self.has_proposed = true,
            _ => {}
        }
    }
}

/// A node that founded its cluster alone.
fn member() -> Stage {
    Stage::new(Some(FormationRecord::new(CLUSTER, settings(), vec![info(0)]).unwrap()))
}

#[test]
fn seeds_in_dns_form_no_cluster_without_init() {
    let mut stage = Stage::new(None);
    stage.in_dns = Some(vec![0, 1, 2]);
    stage.running.insert(1, Vec::new());
    assert_eq!(stage.run(60), [0, 1, 2]);
    assert!(!stage.has_proposed);
    stage.formation.handle_init(stage.now).unwrap();
    stage.run(1);
    assert!(stage.has_proposed, "the silent address does not matter");
}

#[test]
fn init_waits_until_some_address_from_dns_answers() {
    let mut stage = Stage::new(None);
    stage.formation.handle_init(stage.now).unwrap();
    for (in_dns, waits_for) in [(None, "cannot be resolved"), (Some(vec![3]), address(3).as_str())]
    {
        stage.in_dns = in_dns;
        stage.run(20);
        assert!(!stage.has_proposed && stage.formation.waiting_for().contains(waits_for));
    }
    stage.in_dns = Some(vec![0, 3]);
    stage.run(5);
    assert!(stage.has_proposed);
}

#[test]
fn addresses_outlast_a_failure_of_dns_and_not_their_removal() {
    let mut stage = member();
    stage.connect(&[], true);
    stage.in_dns = Some(vec![1, 2]);
    assert_eq!(stage.run(5), [1, 2]);
    stage.in_dns = None;
    stage.run(5);
    assert_eq!((stage.run(5), stage.formation.seed_problems().len()), (vec![1, 2], 1));
    (stage.in_dns, stage.is_partial) = (Some(vec![3]), true);
    stage.run(5);
    assert_eq!(stage.run(5), [1, 2, 3]);
    stage.is_partial = false;
    stage.run(5);
    assert_eq!((stage.run(5), stage.formation.seed_problems().len()), (vec![3], 0));
}

#[test]
fn a_connected_member_tells_where_a_missing_one_is() {
    let mut stage = member();
    stage.running.insert(1, vec![0, 2]);
    stage.connect(&[1], true);
    assert_eq!(stage.run(2), [1, 2]);
}

#[test]
fn the_search_rests_while_all_members_are_connected() {
    let mut stage = member();
    stage.in_dns = Some(vec![0, 1, 2]);
    stage.connect(&[1, 2], false);
    assert!(stage.run(60).is_empty());
    assert!((1..=3).contains(&stage.resolutions), "{}", stage.resolutions);
    stage.connect(&[1], true);
    assert!(stage.run(1).contains(&2) && stage.resolutions > 0);
}
