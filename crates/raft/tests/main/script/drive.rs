//! Verbs for the inputs of replicas: time, proposals, membership changes, reads, transfers and
//! quiescence.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::{Change, Learner, Priority, Role};
use ringfort_sim_raft::GroupDisk;
use ringfort_types::{Monotonic, ReplicaId};

use super::Storage;
use super::args::{Args, Failure, parse_id};
use super::world::World;

/// A cluster that is still active after this many rounds has a fault.
const ROUNDS_MAX: usize = 10_000;

impl World {
    /// `propose 1 a b`, `propose 1 size=1000 count=30`: proposes payloads without polling in
    /// between.
    pub(super) fn propose(&mut self, args: &mut Args) -> Result<(), Failure> {
        let id = args.id()?;
        let (size, count) = (args.number::<usize>("size")?, args.number::<usize>("count")?);
        let mut payloads = Vec::new();
        while let Some(word) = args.word() {
            payloads.push(Bytes::from(word));
        }
        if let Some(size) = size {
            payloads.extend((0..count.unwrap_or(1)).map(|_| Bytes::from(vec![b'x'; size])));
        }
        for payload in payloads {
            self.cluster.propose(id, payload).ok_or("it does not run")??;
        }
        self.after(id)
    }

    /// `propose-conf 1 add-learner 4 replaces 2`, `promote 4`, `remove 3`: changes that begin
    /// together. A new learner joins with an empty disk. With `try`, a refusal is output and not a
    /// failure.
    pub(super) fn propose_conf(&mut self, args: &mut Args) -> Result<(), Failure> {
        let tries = args.take_word("try");
        let id = args.id()?;
        let mut changes: Vec<Change> = Vec::new();
        while let Some(word) = args.word() {
            let whom = args.id()?;
            match (word.as_str(), changes.last_mut()) {
                ("add-learner", _) => {
                    changes.push(Change::AddLearner(Learner { id: whom, replaces: None }));
                }
                ("replaces", Some(Change::AddLearner(learner))) => learner.replaces = Some(whom),
                ("promote", _) => changes.push(Change::Promote(whom)),
                ("remove", _) => changes.push(Change::Remove(whom)),
                _ => return Err(format!("no change is called {word}").into()),
            }
        }
        if let Err(refusal) = self.cluster.change(id, &changes).ok_or("it does not run")? {
            if !tries {
                return Err(refusal.into());
            }
            self.tell(format!("{id} refuses: {refusal}"));
            return Ok(());
        }
        for change in &changes {
            if let Change::AddLearner(learner) = change
                && !self.cluster.nodes.contains_key(&learner.id)
            {
                self.join(learner.id);
            }
        }
        self.after(id)
    }

    fn join(&mut self, id: ReplicaId) {
        self.cluster.add(id, GroupDisk::default());
        self.note_start(id);
        self.tell(format!("{id} joins, blank"));
    }

    /// `priority 2 never`: sets the priority of a replica.
    pub(super) fn priority(&mut self, args: &mut Args) -> Result<(), Failure> {
        let id = args.id()?;
        let priority = match args.word().as_deref() {
            Some("never") => Priority::Never,
            Some("low") => Priority::Low,
            Some("normal") => Priority::Normal,
            _ => return Err("never, low or normal?".into()),
        };
        self.cluster.with(id, |node, _| {
            node.config.priority = priority;
            if let Some(group) = &mut node.group {
                group.set_priority(priority);
            }
        });
        self.after(id)
    }

    /// `campaign 2`: lets time pass until the replica's election timeout, and ticks only this
    /// replica. `campaign 2 early`: only its clock jumps ahead, and stays ahead.
    pub(super) fn campaign(&mut self, args: &mut Args) -> Result<(), Failure> {
        let early = args.take_word("early");
        let id = args.id()?;
        let group = self.cluster.nodes.get(&id).and_then(|node| node.group.as_ref());
        let group = group.ok_or("it does not run")?;
        if group.role() == Role::Leader {
            return Err("it leads already".into());
        }
        let due = group.deadline().ok_or("it is quiesced or silent")?;
        let wait = due.since(self.clock(id));
        if early {
            let ahead = i64::try_from(wait.as_nanos())?;
            self.cluster.with(id, |node, _| node.clock_ahead += ahead);
        } else {
            self.cluster.advance(wait);
        }
        self.cluster.tick(id);
        self.after(id)
    }

    /// `tick`, `tick 300ms 1 2`: lets this time pass (default: a heartbeat) and ticks these
    /// replicas, or all.
    pub(super) fn tick(&mut self, args: &mut Args) -> Result<(), Failure> {
        let heartbeat = self.cluster.settings().heartbeat;
        let time = args.time()?.unwrap_or(heartbeat);
        let ids = self.ids_or_all(args)?;
        self.cluster.advance(time);
        for id in ids {
            self.cluster.tick(id);
            self.after(id)?;
        }
        Ok(())
    }

    /// `pass 1s`: lets time pass without ticks.
    pub(super) fn pass(&mut self, args: &mut Args) -> Result<(), Failure> {
        let time = args.time()?.ok_or("for how long?")?;
        self.cluster.advance(time);
        Ok(())
    }

    /// `clock 2 ahead=300ms`: the replica's clock is ahead of the others from now on.
    pub(super) fn set_clock(&mut self, args: &mut Args) -> Result<(), Failure> {
        let id = args.id()?;
        let ahead = args.time_of("ahead")?.ok_or("by how much?")?;
        let ahead = i64::try_from(ahead.as_nanos())?;
        self.cluster.with(id, |node, _| node.clock_ahead = ahead);
        Ok(())
    }

    /// `run 2s`: lets this time pass in steps of a heartbeat and executes everything in between.
    pub(super) fn run(&mut self, args: &mut Args) -> Result<(), Failure> {
        let heartbeat = self.cluster.settings().heartbeat;
        let time = args.time()?.ok_or("for how long?")?;
        let ids = self.ids_or_all(args)?;
        let mut passed = Duration::ZERO;
        while passed < time {
            self.cluster.advance(heartbeat);
            passed += heartbeat;
            for id in &ids {
                self.cluster.tick(*id);
                self.after(*id)?;
            }
            self.rest(&ids)?;
        }
        Ok(())
    }

    /// `settle 2`: executes all effects of these replicas. Messages stay in the network.
    pub(super) fn settle(&mut self, args: &mut Args) -> Result<(), Failure> {
        for id in self.ids_or_all(args)? {
            self.after(id)?;
            self.host(id)?;
        }
        Ok(())
    }

    /// `stabilize`, `stabilize 1 2`: executes effects and delivers messages among these replicas,
    /// or all, until nothing is left.
    pub(super) fn stabilize(&mut self, args: &mut Args) -> Result<(), Failure> {
        let ids = self.ids_or_all(args)?;
        self.rest(&ids)
    }

    fn rest(&mut self, ids: &[ReplicaId]) -> Result<(), Failure> {
        for _ in 0..ROUNDS_MAX {
            // With lazy storage, writes complete when no message is left.
            if self.storage != Storage::Lazy || self.takes_nothing(ids) {
                for id in ids {
                    self.after(*id)?;
                    self.host(*id)?;
                }
            }
            if self.takes_nothing(ids) {
                return Ok(());
            }
            let network = std::mem::take(&mut self.cluster.network);
            let (now, later) = network
                .into_iter()
                .partition::<Vec<_>, _>(|flight| ids.contains(&flight.message.to));
            self.cluster.network = later;
            for flight in now {
                self.receive(&flight.message)?;
            }
        }
        Err("the cluster finds no rest".into())
    }

    fn takes_nothing(&self, ids: &[ReplicaId]) -> bool {
        self.cluster.network.iter().all(|flight| !ids.contains(&flight.message.to))
    }

    /// `read 1`: requests a read. `read 1 now`: outputs whether one can be served at once.
    pub(super) fn read(&mut self, args: &mut Args) -> Result<(), Failure> {
        let id = args.id()?;
        if args.take_word("now") {
            let serves = self.serves(id);
            self.say(format!("{id} {}", if serves { "serves at once" } else { "does not serve" }));
            return Ok(());
        }
        let read = self.cluster.read(id).ok_or("it does not run")??;
        self.tell(format!("{id} is asked for read {}", read.0));
        self.after(id)
    }

    /// Whether a replica can serve a read at once.
    pub(super) fn serves(&self, id: ReplicaId) -> bool {
        let group = self.cluster.nodes.get(&id).and_then(|node| node.group.as_ref());
        group.is_some_and(|group| group.can_read_now(self.clock(id)))
    }

    /// `transfer 1 2`: replica 1 transfers leadership to 2.
    pub(super) fn transfer(&mut self, args: &mut Args) -> Result<(), Failure> {
        let (id, to) = (args.id()?, args.id()?);
        let done = self.cluster.with(id, |node, now| {
            let now = node.clock(now);
            node.group.as_mut().map(|group| group.transfer(now, to))
        });
        done.flatten().ok_or("it does not run")??;
        self.after(id)
    }

    /// `unreachable 1 2`: replica 1 learns that its messages to 2 may be lost.
    pub(super) fn unreachable(&mut self, args: &mut Args) -> Result<(), Failure> {
        let (id, peer) = (args.id()?, args.id()?);
        self.cluster.with(id, |node, _| {
            if let Some(group) = &mut node.group {
                group.handle_unreachable(peer);
            }
        });
        self.after(id)
    }

    /// `disconnected 2 1`: replica 2 learns that its connection to 1 broke.
    pub(super) fn disconnected(&mut self, args: &mut Args) -> Result<(), Failure> {
        let (id, peer) = (args.id()?, args.id()?);
        let now = self.clock(id);
        self.cluster.with(id, |node, _| {
            node.group.as_mut().map(|group| group.handle_disconnected(now, peer))
        });
        self.after(id)
    }

    /// `quiesce`: lets time pass until all running replicas are quiesced.
    pub(super) fn quiesce(&mut self, args: &mut Args) -> Result<(), Failure> {
        let ids = self.ids_or_all(args)?;
        let settings = *self.cluster.settings();
        let rounds = settings.quiesce_after.as_nanos() / settings.heartbeat.as_nanos().max(1) + 5;
        for _ in 0..rounds {
            let nodes = &self.cluster.nodes;
            let awake = ids.iter().filter_map(|id| nodes.get(id)?.group.as_ref());
            if awake.filter(|group| !group.is_quiesced()).count() == 0 {
                return Ok(());
            }
            self.cluster.advance(settings.heartbeat);
            for id in &ids {
                self.cluster.tick(*id);
                self.after(*id)?;
            }
            self.rest(&ids)?;
        }
        Err("not every group quiesces".into())
    }

    /// `wake 2`, `wake 2 promised=300ms`: the host wakes the replica because a node may have
    /// failed. A granted lease ends this much later.
    pub(super) fn wake(&mut self, args: &mut Args) -> Result<(), Failure> {
        let id = args.id()?;
        let promised = args.time_of("promised")?;
        self.cluster.with(id, |node, now| {
            let now = node.clock(now);
            let until = promised.map_or(Monotonic(0), |promised| now + promised);
            if let Some(group) = &mut node.group {
                group.handle_wake(now, until);
            }
        });
        self.after(id)
    }

    /// `coalesced-heartbeat 1 2`: the node of 1 sends a coalesced heartbeat to that of 2. `term=`
    /// is the term that it contains.
    pub(super) fn coalesced_heartbeat(&mut self, args: &mut Args) -> Result<(), Failure> {
        let (from, to) = (args.id()?, args.id()?);
        let term = args.term_of("term")?;
        let lease = args.time_of("lease")?.unwrap_or(self.cluster.settings().lease);
        let leads = self.cluster.nodes.get(&from).and_then(|node| node.group.as_ref());
        let term = term.or(leads.map(|group| group.leader().term)).ok_or("of which term?")?;
        let covered = self.cluster.with(to, |node, now| {
            let now = node.clock(now);
            node.group
                .as_mut()
                .is_some_and(|group| group.handle_coalesced_heartbeat(now, from, term, lease))
        });
        let says = if covered == Some(true) { "covers" } else { "makes an exception of" };
        self.say(format!("{to}'s node {says} this group"));
        self.after(to)
    }

    /// `coalesced-ack 2 1 ago=50ms`: the node of 2 acknowledges a coalesced heartbeat that was sent
    /// this long ago, without an exception for this group.
    pub(super) fn coalesced_ack(&mut self, args: &mut Args) -> Result<(), Failure> {
        let (from, to) = (args.id()?, args.id()?);
        let ago = args.time_of("ago")?.unwrap_or_default();
        let leads = self.cluster.nodes.get(&to).and_then(|node| node.group.as_ref());
        let here = leads.map(|group| group.leader().term);
        let term = args.term_of("term")?.or(here).ok_or("of which term?")?;
        self.cluster.with(to, |node, now| {
            let now = node.clock(now);
            let sent = Monotonic(now.0.saturating_sub(u64::try_from(ago.as_nanos()).unwrap_or(0)));
            if let Some(group) = &mut node.group {
                group.handle_coalesced_ack(now, from, term, sent);
            }
        });
        self.after(to)
    }

    /// The given replicas, or all.
    pub(super) fn ids_or_all(&self, args: &mut Args) -> Result<Vec<ReplicaId>, Failure> {
        let mut ids = Vec::new();
        while let Some(word) = args.word() {
            ids.push(parse_id(&word)?);
        }
        Ok(if ids.is_empty() { self.cluster.ids() } else { ids })
    }
}
