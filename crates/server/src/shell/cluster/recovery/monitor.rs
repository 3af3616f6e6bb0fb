//! Finds out whether this node has missed a recovery, and tells nodes that have. Runs on the first worker's thread.
//!
//! Nodes with different recoveries accept no frames from each other, so they ask on the formation channel:
//!
//! - A node asks all nodes that it knows before it serves, and from then on those that it cannot reach.
//! - A node of a recovered cluster also asks at the addresses of the lost nodes, which makes them ask in turn.
//!
//! **A node acts only on an answer to its own question**, from an address that it has from its cluster or its configuration, and from a
//! node of its cluster. Anyone can connect, so a question is only a reason to ask. With TLS, the certificate of the asking node proves that
//! it belongs here, and its address is asked as well.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::{Rc, Weak};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use ringfort_cluster::control::{CatalogCopy, NodeName, TEXT_BYTES_MAX};
use ringfort_node::recovery::{Fate, fate_of};
use ringfort_proto::cluster::{self as wire, RecoveryMessage};
use ringfort_proto::decode_message;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use super::rejoin;
use crate::fatal;
use crate::shell::peers::{Answered, Hello};
use crate::shell::worker::host::Host;

/// The time between two rounds of questions.
const INTERVAL: Duration = Duration::from_millis(500);
/// A node that starts waits this long for answers before it serves.
const START_WAIT: Duration = Duration::from_secs(1);
/// A round asks at most this many addresses.
const ROUND_MAX: usize = 8;
/// At most this many questions are open. The round of a start asks as many.
const OPEN_MAX: usize = 256;
/// Lost nodes are told in every round during this time after a start, and later once in this time.
const TELL_PERIOD: Duration = Duration::from_secs(30);
/// An answer names at most this many addresses.
const SEEDS_MAX: usize = 16;

/// Asks and answers questions about recoveries.
pub(crate) struct RecoveryMonitor {
    host: Weak<Host>,
    seeds: Vec<String>,
    has_tls: bool,
    /// The addresses to ask next, each once.
    due: RefCell<VecDeque<String>>,
    open: RefCell<BTreeSet<String>>,
    /// A node with a higher recovery number has connected.
    is_suspicious: Cell<bool>,
    has_warned: Cell<bool>,
    woken: Notify,
}

impl RecoveryMonitor {
    /// `seeds` are configured addresses, as `host:port`.
    pub(crate) fn new(host: &Rc<Host>, seeds: Vec<String>, has_tls: bool) -> Rc<Self> {
        Rc::new(Self {
            host: Rc::downgrade(host),
            seeds,
            has_tls,
            due: RefCell::default(),
            open: RefCell::default(),
            is_suspicious: Cell::new(false),
            has_warned: Cell::new(false),
            woken: Notify::new(),
        })
    }

    /// Asks for ever. Signals `done` when the node may serve.
    pub(crate) async fn run(self: Rc<Self>, done: Sender<()>) {
        self.add_known(true);
        let first = self.ask_due(OPEN_MAX);
        let all_ended = async {
            for question in first {
                // A panic in it ends the process.
                drop(question.await);
            }
        };
        drop(timeout(START_WAIT, all_ended).await);
        // The start may have been given up.
        let _ = done.send(());
        drop(done);
        let (started, mut told) = (Instant::now(), Instant::now());
        loop {
            drop(timeout(INTERVAL, self.woken.notified()).await);
            self.add_known(self.is_suspicious.take());
            if started.elapsed() < TELL_PERIOD || told.elapsed() >= TELL_PERIOD {
                told = Instant::now();
                self.add_lost();
            }
            self.ask_due(ROUND_MAX);
        }
    }

    /// Handles a node that has answered the formation. Without TLS, an address that is no seed may come from anyone.
    pub(crate) fn handle_contact(&self, address: &str, is_seed: bool, from: &Hello) {
        if (is_seed || self.has_tls) && self.is_ahead(from) {
            self.add([address.to_owned()]);
            self.woken.notify_one();
        }
    }

    /// Answers a question on the formation channel. `None`: it is about something else.
    pub(crate) fn answer(&self, from: &Hello, message: Bytes) -> Option<Bytes> {
        let question = decode_message::<RecoveryMessage>(message).ok()?.question?;
        let host = self.host.upgrade()?;
        let own = host.peers.directory().own.clone();
        if self.is_ahead(from) {
            self.handle_rumour(from, question.peer_address);
        }
        let mut answer = wire::RecoveryAnswer::default();
        if from.cluster == own.cluster && from.recovery.number < own.recovery.number {
            let name = NodeName { id: from.node_id.clone(), incarnation: from.incarnation };
            let asking = (&name, from.recovery);
            match with_catalog(&host, |catalog| fate_of(catalog, own.recovery, asking)).flatten() {
                None => {}
                Some(Fate::Survivor) => answer.set_fate(wire::Fate::Survivor),
                Some(Fate::Lost) => answer.set_fate(wire::Fate::Lost),
            }
            let map = host.shared.map();
            answer.seeds = map.members().take(SEEDS_MAX).map(|of| of.info.peer.clone()).collect();
        }
        Some(RecoveryMessage { question: None, answer: Some(answer) }.encode_to_vec().into())
    }

    /// Handles a node that has connected with a higher recovery number.
    fn handle_rumour(&self, from: &Hello, address: String) {
        if self.has_tls && address.len() <= TEXT_BYTES_MAX {
            self.add([address]);
        }
        if !self.has_warned.replace(true) {
            tracing::warn!(
                "node {} says that the cluster was recovered (recovery {}); this node asks the nodes that it knows. If it keeps running, stop it, or add a node of the recovered cluster to cluster.seeds",
                from.node_id,
                from.recovery.number
            );
            self.woken.notify_one();
        }
        self.is_suspicious.set(true);
    }

    /// Whether a node of this cluster has a higher recovery number.
    fn is_ahead(&self, other: &Hello) -> bool {
        self.host.upgrade().is_some_and(|host| {
            let own = &host.peers.directory().own;
            other.cluster == own.cluster && other.recovery.number > own.recovery.number
        })
    }

    /// Adds all other nodes and the seeds, or the nodes that cannot be reached. While there are any, the formation contacts the seeds.
    fn add_known(&self, all: bool) {
        let Some(host) = self.host.upgrade() else { return };
        let directory = host.peers.directory();
        let peers = directory.peers.iter();
        let peers = peers.filter(|(number, _)| all || host.peers.is_up(**number) == Some(false));
        let seeds = self.seeds.iter().filter(|_| all);
        self.add(peers.map(|(_, peer)| &peer.address).chain(seeds).cloned());
    }

    /// Adds the last addresses of lost nodes, unless members have them now.
    fn add_lost(&self) {
        let Some(host) = self.host.upgrade() else { return };
        let map = host.shared.map();
        let lost = with_catalog(&host, |catalog| {
            let lost = catalog.recoveries().flat_map(|recovery| &recovery.lost);
            let lost = lost.filter_map(|number| catalog.node(*number));
            lost.map(|(_, node)| node.info.peer.clone()).collect::<Vec<_>>()
        });
        let is_free = |address: &String| map.members().all(|member| member.info.peer != *address);
        self.add(lost.into_iter().flatten().filter(is_free));
    }

    fn add(&self, addresses: impl IntoIterator<Item = String>) {
        let (mut due, open) = (self.due.borrow_mut(), self.open.borrow());
        for address in addresses {
            if due.len() < OPEN_MAX && !open.contains(&address) && !due.contains(&address) {
                due.push_back(address);
            }
        }
    }

    fn ask_due(self: &Rc<Self>, most: usize) -> Vec<JoinHandle<()>> {
        let mut due = self.due.borrow_mut();
        let count = due.len().min(most).min(OPEN_MAX.saturating_sub(self.open.borrow().len()));
        let ask = |address: String| {
            self.open.borrow_mut().insert(address.clone());
            let this = Rc::clone(self);
            spawn_local(async move {
                let answered = this.ask(&address).await;
                this.open.borrow_mut().remove(&address);
                if let Some(answered) = answered {
                    fatal::guard(|| this.handle_answer(address, answered));
                }
            })
        };
        due.drain(..count).map(ask).collect()
    }

    async fn ask(&self, address: &str) -> Option<Answered> {
        let host = self.host.upgrade()?;
        let peer_address = host.shared.map().member(host.shared.info.number)?.info.peer.clone();
        let question = Some(wire::RecoveryQuestion { peer_address });
        let question = RecoveryMessage { question, answer: None }.encode_to_vec();
        // The links report nodes that cannot be reached.
        host.peers.links()?.ask(address, &question).await.ok()
    }

    fn handle_answer(&self, address: String, Answered { from, message }: Answered) {
        let answer = decode_message::<RecoveryMessage>(message).ok().and_then(|of| of.answer);
        let (Some(answer), Some(host)) = (answer, self.host.upgrade()) else { return };
        if !self.is_ahead(&from) {
            return;
        }
        match answer.fate() {
            wire::Fate::Unspecified => {}
            wire::Fate::Survivor => fatal::needs_plan(&from.node_id, from.recovery.number),
            wire::Fate::Lost => {
                let named = answer.seeds.into_iter().take(SEEDS_MAX);
                let named = named.filter(|seed| (1..=TEXT_BYTES_MAX).contains(&seed.len()));
                let seeds: BTreeSet<_> = named.chain([address]).collect();
                let incarnation = host.peers.directory().own.incarnation;
                let (data_dir, seeds) = (&host.shared.info.data_dir, seeds.into_iter().collect());
                let decided = rejoin::decide(data_dir, incarnation, from.recovery, seeds);
                fatal::lost(&from.node_id, from.recovery.number, decided);
            }
        }
    }
}

fn with_catalog<T>(host: &Host, read: impl FnOnce(&CatalogCopy) -> T) -> Option<T> {
    host.with_driver(|driver| driver.member().map(|member| read(member.catalog())))
}
