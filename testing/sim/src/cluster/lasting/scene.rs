//! A cluster under lasting faults: lets time pass, sends requests, and knows which nodes are sound.

use std::time::Duration;

use ringfort_node::MemberInput;
use ringfort_raft::Role;

use super::faults::Lasting;
use super::requests::{Failure, Requests};
use super::status::Statuses;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::node::ClusterNode;
use crate::cluster::script::TIMEOUT;
use crate::cluster::{Run, Violation};

/// With authentication on, a node refuses requests if its copy of the users may be older than this.
const USERS_AGE_MAX: Duration = Duration::from_secs(10);

pub(super) struct Scene<'a> {
    pub(super) run: &'a mut Run,
    pub(super) faults: Vec<Lasting>,
    pub(super) statuses: Statuses,
    requests: Requests,
    /// When the faults began, and for how many seconds they have acted.
    pub(super) began: u64,
    seconds: u64,
    /// When the cluster was last unable to heal. A repair can change that.
    pub(super) incurable: Option<u64>,
    /// When the latest requests were sent.
    pub(super) tried: u64,
    /// The connections of impaired nodes that the faults themselves have reset. No relay vouches for a node whose echoes are missing or
    /// irregular, so these resets can continue whatever the cluster does.
    unavoidable_resets: u64,
}

impl<'a> Scene<'a> {
    /// Waits until a new cluster serves every kind of request, and then begins the faults.
    pub(super) fn begin(run: &'a mut Run, faults: Vec<Lasting>) -> Result<Self, Violation> {
        run.run_until(TIMEOUT, Run::is_upgraded)?;
        for node in 0..run.machines.len() {
            run.tell_member(
                node,
                MemberInput::Freshness { stays_fresh: true, confirm_until: None },
            );
        }
        let (statuses, requests, began) = (Statuses::default(), Requests::default(), run.now);
        let mut scene = Self {
            run,
            faults: Vec::new(),
            statuses,
            requests,
            began,
            incurable: None,
            tried: began,
            seconds: 0,
            unavoidable_resets: 0,
        };
        scene.pass(2 * SECOND)?;
        // The first requests can fail if the first election of a shard has a split vote.
        if !scene.try_everything()?.is_empty()
            && let Some(failure) = scene.try_everything()?.pop()
        {
            return Err(scene.violation("liveness", &failure.what));
        }
        // The leaders spread meanwhile, and an idle cluster quiesces.
        let rest = scene.run.random.between(7 * SECOND, 10 * SECOND);
        scene.pass(rest)?;
        // Equally slow nodes must move no leader, so the ordinary balancing, which has a round every 5 s, has to end before.
        let mut terms = 0;
        while faults.len() == scene.run.mix.nodes
            && std::mem::replace(&mut terms, scene.terms()) != terms
        {
            if scene.seconds > 60 {
                return Err(scene.violation("calm", "the leaders move without a fault"));
            }
            scene.pass(7 * SECOND)?;
        }
        scene.begin_faults(faults);
        Ok(scene)
    }

    pub(super) fn begin_faults(&mut self, faults: Vec<Lasting>) {
        self.run.trace(|| format!("lasting faults begin: {faults:?}"));
        (self.faults, self.statuses) = (faults, Statuses::default());
        (self.began, self.seconds) = (self.run.now, 0);
    }

    pub(super) fn pass(&mut self, time: u64) -> Result<(), Violation> {
        let until = self.run.now + time;
        while self.run.now < until {
            if self.run.now >= self.began + self.seconds * SECOND {
                for fault in &self.faults {
                    let before = self.run.network.counts.cuts;
                    fault.act(self.run, self.seconds);
                    if fault.link().is_some_and(|ends| ends.iter().any(|end| !self.is_sound(*end)))
                    {
                        self.unavoidable_resets += self.run.network.counts.cuts - before;
                    }
                }
                self.statuses.look(self.run);
                self.incurable = (!self.faults.is_empty() && !self.can_heal())
                    .then_some(self.run.now)
                    .or(self.incurable);
                self.seconds += 1;
            }
            self.run.step()?;
        }
        Ok(())
    }

    /// Lets time pass until the faults have lasted this long.
    pub(super) fn pass_until(&mut self, lasted: u64) -> Result<(), Violation> {
        self.pass((self.began + lasted).saturating_sub(self.run.now))
    }

    /// Sends every kind of request through every running node, and returns the failures.
    pub(super) fn try_everything(&mut self) -> Result<Vec<Failure>, Violation> {
        self.tried = self.run.now;
        let nodes = Vec::from_iter(self.run.running());
        nodes.iter().for_each(|node| self.requests.send_all(self.run, *node));
        self.await_answers()?;
        // Cuts wait for each other, so one node takes a cut.
        let node = nodes[self.run.random.index(nodes.len())];
        self.requests.send_cut(self.run, node);
        self.await_answers()?;
        let mut failures = std::mem::take(&mut self.requests.failures);
        for node in nodes {
            let machine = &self.run.machines[node];
            let confirmed =
                machine.process.as_ref().and_then(|process| process.member().confirmed());
            if confirmed.is_none_or(|at| machine.clock.at(self.run.now).since(at) > USERS_AGE_MAX) {
                failures
                    .push(Failure { node, what: format!("node {node} cannot confirm its users") });
            }
        }
        Ok(failures)
    }

    fn await_answers(&mut self) -> Result<(), Violation> {
        while !self.requests.are_answered() {
            self.pass(20 * MILLI)?;
            self.requests.poll(self.run);
        }
        Ok(())
    }

    pub(super) fn is_sound(&self, node: usize) -> bool {
        self.run.machines[node].process.is_some()
            && self.faults.iter().all(|fault| fault.impaired() != Some(node))
    }

    /// Whether each group has a sound majority, and the sound nodes reach each other through at most one sound relay.
    pub(super) fn can_heal(&self) -> bool {
        let sound = || self.run.running().filter(|node| self.is_sound(*node));
        let is_good = |one, other| {
            self.faults
                .iter()
                .filter_map(|fault| fault.link())
                .all(|ends| ends != [one, other] && ends != [other, one])
        };
        let connect =
            |one, other| sound().any(|relay| is_good(one, relay) && is_good(relay, other));
        let has_majorities = self.run.newest.map().is_some_and(|map| {
            map.groups().all(|(_, group)| {
                let sound = group.voters().filter(|voter| self.is_sound(voter.id.node().0.into()));
                2 * sound.count() > group.voters().count()
            })
        });
        has_majorities && sound().all(|one| sound().all(|other| connect(one, other)))
    }

    /// The sum of the terms of all groups, which each election and each transfer raises.
    pub(super) fn terms(&self) -> u64 {
        let mut highest = vec![0; self.run.mix.shards as usize + 1];
        let processes = self.run.machines.iter().filter_map(|machine| machine.process.as_ref());
        for (group, _, status) in processes.flat_map(ClusterNode::members) {
            let term = &mut highest[group.0 as usize];
            *term = status.term.0.max(*term);
        }
        highest.into_iter().sum()
    }

    /// The sum of the squares of the nodes' numbers of led shards. Each transfer that evens out these numbers lowers the sum by at least 2.
    pub(super) fn imbalance(&self) -> u64 {
        let led = |process: &ClusterNode| {
            let shards = process.members().filter(|(group, ..)| group.shard().is_some());
            shards.filter(|(.., status)| status.role == Role::Leader).count() as u64
        };
        let processes = self.run.machines.iter().filter_map(|machine| machine.process.as_ref());
        processes.map(|process| led(process).pow(2)).sum()
    }

    /// The number of new leaders and broken connections so far.
    pub(super) fn changes(&self) -> u64 {
        self.terms() + self.run.network.counts.cuts - self.unavoidable_resets
    }

    pub(super) fn violation(&self, name: &'static str, what: &str) -> Violation {
        let (seconds, faults, mix) = (self.seconds, &self.faults, &self.run.mix);
        let (nodes, delays) = (mix.nodes, mix.site_delays.map(|delay| delay / MILLI));
        let what = format!(
            "after {seconds} s of {faults:?} among {nodes} nodes ({delays:?} ms between sites), {what}"
        );
        Violation { name, what }
    }
}
