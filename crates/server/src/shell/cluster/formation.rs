//! Hosts the formation core: sends its questions, answers those of other nodes, and persists its state.
//!
//! Until the cluster exists, a node does nothing else, on a thread of its own. From then on the first worker goes on
//! answering nodes that come late, and searching for members that have moved.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_cluster::control::formation::{
    Formation, FormationConfig, FormationEffect, FormationResponse, IncomingId, InitError,
    Introduction, JoinRequest, RequestId, is_dns_seed,
};
use ringfort_cluster::control::{
    Addresses, CATALOG_FILE, CatalogCopy, FormationMessage, FormationRecord, IdentityContent,
    NodeInfo, NodeName,
};
use ringfort_listener::clock;
use ringfort_listener::limits;
use ringfort_proto::cluster as wire;
use ringfort_proto::decode_message;
use ringfort_proto::peer::Refused;
use ringfort_types::{BootId, ClusterId, NodeNumber};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::fatal;
use crate::phase::{Phase, reached};
use crate::shell::cluster::catalog;
use crate::shell::cluster::dns;
use crate::shell::cluster::formation_status::FormationStatus;
use crate::shell::cluster::recovery::monitor::RecoveryMonitor;
use crate::shell::directory::atomic_file;
use crate::shell::directory::identity::{self, IdentityError};
use crate::shell::peers::{
    Answered, Channel, Directory, Hello, Loss, PeerHost, PeerLinks, PeerOptions, PeerTls, Received,
};
use crate::shell::storage::disk::FileDisk;
use crate::shell::worker::host::Host;

/// The name of the new copy of the catalog until it is complete.
const CATALOG_FILE_NEW: &str = "catalog.bin.tmp";
/// Longest time between two ticks of the core.
const TICK_MAX: Duration = Duration::from_millis(250);

/// A request to form a cluster (`ringfort cluster init`): where its answer goes.
pub(crate) type Init = oneshot::Sender<Result<ClusterId, InitError>>;

/// What the host of the formation needs besides the core's configuration.
#[derive(Clone)]
pub(crate) struct FormationShell {
    /// Empty: those of the system.
    pub(crate) name_servers: Arc<[SocketAddr]>,
    pub(crate) status: watch::Sender<FormationStatus>,
}

/// The formation core and its host, on one thread.
pub(crate) struct FormationHost {
    core: RefCell<Formation>,
    seeds: Vec<String>,
    shell: FormationShell,
    waiting: RefCell<BTreeMap<IncomingId, oneshot::Sender<FormationResponse>>>,
    last_request: Cell<u64>,
    disk: RefCell<FileDisk>,
    identity: RefCell<IdentityContent>,
    changed: Notify,
    failed: RefCell<Option<IdentityError>>,
    inits: RefCell<Vec<Init>>,
    /// The first worker, once the node serves its cluster.
    cluster: RefCell<Weak<Host>>,
    /// Exists from then on too.
    recovery_monitor: RefCell<Option<Rc<RecoveryMonitor>>>,
    /// Addresses and boot ids that nodes of this cluster have sent, by name.
    met: RefCell<BTreeMap<NodeName, (Addresses, BootId)>>,
}

impl FormationHost {
    pub(crate) fn new(
        config: FormationConfig,
        shell: FormationShell,
        identity: IdentityContent,
        disk: FileDisk,
    ) -> Self {
        Self {
            seeds: config.seeds.clone(),
            core: RefCell::new(Formation::new(config, identity.formation.clone())),
            shell,
            waiting: RefCell::default(),
            last_request: Cell::new(0),
            disk: RefCell::new(disk),
            identity: RefCell::new(identity),
            changed: Notify::new(),
            failed: RefCell::default(),
            inits: RefCell::default(),
            cluster: RefCell::default(),
            recovery_monitor: RefCell::default(),
            met: RefCell::default(),
        }
    }

    /// Takes the addresses and boot ids that nodes of this cluster have sent since the last call.
    pub(crate) fn take_met(&self) -> BTreeMap<NodeName, (Addresses, BootId)> {
        self.met.take()
    }

    /// Asks and answers until the cluster is formed, or for ever.
    async fn run(self: &Rc<Self>, links: &Rc<PeerLinks>, until_formed: bool) {
        loop {
            self.report_members();
            self.core.borrow_mut().handle_tick(clock::now());
            self.settle(links);
            self.publish_status();
            let formed = self.core.borrow().formed().is_some();
            if (formed && until_formed) || self.failed.borrow().is_some() {
                return;
            }
            let due = self.core.borrow().next_tick();
            let wait = due.map_or(TICK_MAX, |due| due.since(clock::now()).min(TICK_MAX));
            // Until an event arrives or the next tick is due.
            let wait = wait.max(Duration::from_millis(1));
            drop(tokio::time::timeout(wait, self.changed.notified()).await);
        }
    }

    /// Tells the core which members of the cluster are connected.
    fn report_members(&self) {
        let Some(host) = self.cluster.borrow().upgrade() else { return };
        let directory = host.peers.directory();
        let connected =
            directory.peers.iter().filter(|(node, _)| host.peers.is_up(**node) == Some(true));
        let connected: BTreeMap<_, _> = connected
            .map(|(_, peer)| {
                let name = NodeName { id: peer.node_id.clone(), incarnation: peer.incarnation };
                (name, peer.address.clone())
            })
            .collect();
        let misses_members = connected.len() < directory.peers.len();
        self.core.borrow_mut().handle_members(clock::now(), connected, misses_members);
    }

    fn publish_status(&self) {
        let core = self.core.borrow();
        let (waiting_for, seed_problems) = (core.waiting_for(), core.seed_problems());
        self.shell.status.send_replace(FormationStatus { waiting_for, seed_problems });
    }

    fn resolve(self: &Rc<Self>, seed: String) {
        let this = Rc::clone(self);
        tokio::task::spawn_local(async move {
            let resolution = dns::resolve(&seed, Arc::clone(&this.shell.name_servers)).await;
            tracing::debug!(seed, ?resolution, "a seed was resolved");
            fatal::guard(|| {
                this.core.borrow_mut().handle_resolved(clock::now(), &seed, resolution);
            });
            this.changed.notify_one();
        });
    }

    /// Executes the effects of the core.
    fn settle(self: &Rc<Self>, links: &Rc<PeerLinks>) {
        loop {
            let effect = self.core.borrow_mut().poll_effect();
            match effect {
                None => return,
                Some(FormationEffect::SendRequest { id, address, request }) => {
                    self.ask(
                        links,
                        id,
                        address,
                        wire::FormationMessage::from(&request).encode_to_vec(),
                    );
                }
                Some(FormationEffect::Resolve { seed }) => self.resolve(seed),
                Some(FormationEffect::SendResponse { to, response }) => {
                    if let Some(waiting) = self.waiting.borrow_mut().remove(&to) {
                        // The connection that asked may be closed.
                        drop(waiting.send(response));
                    }
                }
                Some(FormationEffect::Admit { to, node, request }) => self.admit(to, node, request),
                Some(FormationEffect::SaveCatalog(bytes)) => {
                    // It becomes durable together with the membership. A catalog that cannot be read is reported when the node opens.
                    let catalog = CatalogCopy::decode(&bytes).ok();
                    if let Some(recovery) = catalog.as_ref().and_then(|of| of.recoveries().last()) {
                        self.identity.borrow_mut().recovery = recovery.id;
                    }
                    let disk = &mut *self.disk.borrow_mut();
                    let saved = atomic_file::replace(disk, CATALOG_FILE, CATALOG_FILE_NEW, bytes);
                    if let Err(error) = saved {
                        *self.failed.borrow_mut() = Some(error.into());
                        return;
                    }
                }
                Some(FormationEffect::Persist(state)) => {
                    let mut identity = self.identity.borrow_mut();
                    identity.formation = state;
                    if let Err(error) = identity::write(&mut *self.disk.borrow_mut(), &identity) {
                        *self.failed.borrow_mut() = Some(error);
                        return;
                    }
                    self.core.borrow_mut().handle_durable(clock::now());
                }
                Some(FormationEffect::Decided(record)) => self.decided(&record),
                Some(FormationEffect::Discovered {
                    node: NodeInfo { name, peer, client, .. },
                    boot,
                }) => {
                    if let Some(addresses) = Addresses::parse(peer, client) {
                        self.met.borrow_mut().insert(name, (addresses, boot));
                    }
                }
                Some(FormationEffect::Warning(finding)) => tracing::warn!("{finding}"),
                Some(FormationEffect::Notice(step)) => tracing::info!("{step}"),
            }
        }
    }

    /// Asks the cluster to admit a node.
    fn admit(self: &Rc<Self>, to: IncomingId, node: NodeInfo, request: JoinRequest) {
        let (this, host) = (Rc::clone(self), self.cluster.borrow().upgrade());
        tokio::task::spawn_local(async move {
            let admitted = match host {
                Some(host) => catalog::admit(&host, node, request).await,
                None => Err("this member of the cluster is just starting; try again".to_owned()),
            };
            fatal::guard(|| {
                this.core.borrow_mut().handle_admission(clock::now(), to, admitted);
            });
            this.changed.notify_one();
        });
    }

    /// Sets the worker through which the cluster can be changed.
    pub(crate) fn set_cluster(&self, host: &Rc<Host>, monitor: &Rc<RecoveryMonitor>) {
        *self.cluster.borrow_mut() = Rc::downgrade(host);
        *self.recovery_monitor.borrow_mut() = Some(Rc::clone(monitor));
    }

    /// The configured seeds that are addresses.
    pub(crate) fn static_seeds(&self) -> Vec<String> {
        self.seeds.iter().filter(|seed| !is_dns_seed(seed)).cloned().collect()
    }

    pub(crate) fn recovery_monitor(&self) -> Option<Rc<RecoveryMonitor>> {
        self.recovery_monitor.borrow().clone()
    }

    /// Whether a node has missed a recovery that this one knows of. This one must not join it.
    fn is_behind(&self, other: &Hello) -> bool {
        other.cluster.is_some() && other.recovery.number < self.identity.borrow().recovery.number
    }

    /// Whether a node claims this cluster, but another recovery. It is no member, so the addresses that it names are not taken.
    fn is_of_other_recovery(&self, hello: &Hello, from: &Introduction) -> bool {
        let own = self.core.borrow().formed().map(|record| record.cluster_id);
        own.is_some() && from.cluster_id == own && hello.recovery != self.identity.borrow().recovery
    }

    fn decided(&self, record: &FormationRecord) {
        for init in self.inits.borrow_mut().drain(..) {
            drop(init.send(Ok(record.cluster_id)));
        }
    }

    fn ask(
        self: &Rc<Self>,
        links: &Rc<PeerLinks>,
        id: RequestId,
        address: String,
        question: Vec<u8>,
    ) {
        let (host, links) = (Rc::clone(self), Rc::clone(links));
        tokio::task::spawn_local(async move {
            let answered = links.ask(&address, &question).await;
            let answer = match answered {
                Ok(Answered { from, .. }) if host.is_behind(&from) => None,
                Ok(Answered { from, message }) => {
                    if let Some(monitor) = host.recovery_monitor() {
                        let is_seed = host.core.borrow().is_seed(&address);
                        monitor.handle_contact(&address, is_seed, &from);
                    }
                    let answer = match decode(message) {
                        Some(FormationMessage::Response(answer))
                            if !host.is_of_other_recovery(&from, &answer.from) =>
                        {
                            Some((name_of(&from), answer))
                        }
                        _ => None,
                    };
                    let (node, understood) = (from.node_id, answer.is_some());
                    tracing::trace!(address, %node, understood, "an answer");
                    answer
                }
                Err(error) => {
                    tracing::debug!(address, "no answer: {error}");
                    None
                }
            };
            fatal::guard(|| host.core.borrow_mut().handle_response(clock::now(), id, answer));
            host.changed.notify_one();
        });
    }

    /// Answers a question of the node that sent the hello.
    pub(crate) async fn answer(&self, from: &Hello, question: Bytes) -> Option<Bytes> {
        let Some(FormationMessage::Request(question)) = decode(question) else {
            return None;
        };
        let id = IncomingId(self.last_request.get() + 1);
        self.last_request.set(id.0);
        let (sender, receiver) = oneshot::channel();
        self.waiting.borrow_mut().insert(id, sender);
        if self.is_of_other_recovery(from, &question.from) {
            // The answer shows a lost node where it can ask about the recovery.
            self.core.borrow_mut().handle_ignored_request(clock::now(), id);
        } else {
            self.core.borrow_mut().handle_request(clock::now(), id, &name_of(from), question);
        }
        self.changed.notify_one();
        let answer = receiver.await.ok()?;
        Some(wire::FormationMessage::from(&answer).encode_to_vec().into())
    }

    fn init(&self, init: Init) {
        let begun = self.core.borrow_mut().handle_init(clock::now());
        match begun {
            Ok(()) => {
                let mut inits = self.inits.borrow_mut();
                // Drops requests whose client no longer waits.
                inits.retain(|init| !init.is_closed());
                inits.push(init);
            }
            Err(error) => drop(init.send(Err(error))),
        }
        self.changed.notify_one();
    }

    /// Answers for ever, as a worker's task.
    pub(crate) async fn serve(self: Rc<Self>, links: Rc<PeerLinks>) {
        self.run(&links, false).await;
        if let Some(error) = self.failed.take() {
            tracing::error!("the identity cannot be written: {error}");
        }
    }
}

fn decode(message: Bytes) -> Option<FormationMessage> {
    decode_message::<wire::FormationMessage>(message).ok()?.try_into().ok()
}

/// The node that sent a hello. With TLS, its certificate names it.
fn name_of(hello: &Hello) -> NodeName {
    NodeName { id: hello.node_id.clone(), incarnation: hello.incarnation }
}

/// The host of a node without a cluster: answers questions, and ignores everything else.
struct Unformed(Rc<FormationHost>);

impl PeerHost for Unformed {
    fn admit(&self, _: &Hello) -> Result<(), Refused> {
        Ok(())
    }

    fn handle_frame(&self, _: Received) {}

    fn handle_accepted(&self, _: NodeNumber) {}

    fn handle_up(&self, _: NodeNumber, _: Channel) {}

    fn handle_down(&self, _: NodeNumber, _: Channel, _: Loss) {}

    fn handle_duplicate(&self, _: &Refused) {}

    fn answer(
        &self,
        from: &Hello,
        question: Bytes,
    ) -> Pin<Box<dyn Future<Output = Option<Bytes>>>> {
        let (host, from) = (Rc::clone(&self.0), from.clone());
        Box::pin(async move { host.answer(&from, question).await })
    }
}

/// Everything that the formation needs.
pub(crate) struct Forming {
    pub(crate) config: FormationConfig,
    pub(crate) shell: FormationShell,
    pub(crate) identity: IdentityContent,
    pub(crate) disk: FileDisk,
    pub(crate) directory: Directory,
    pub(crate) tls: Option<Arc<PeerTls>>,
    pub(crate) socket: std::net::TcpListener,
    pub(crate) inits: mpsc::Receiver<Init>,
    pub(crate) phases: watch::Receiver<Phase>,
}

impl Forming {
    /// Forms the cluster, or finds it formed. Blocks until then; `None` if the start was given up.
    ///
    /// # Errors
    /// The identity cannot be written, or the operating system refused something.
    pub(crate) fn run(self) -> Result<Option<IdentityContent>, FormingError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let formed = tokio::task::LocalSet::new().block_on(&runtime, self.form());
        // Look-ups of names may still be running; their results are not needed.
        runtime.shutdown_background();
        formed
    }

    async fn form(self) -> Result<Option<IdentityContent>, FormingError> {
        let Self { config, shell, identity, disk, directory, tls, socket, mut inits, phases } =
            self;
        let host = Rc::new(FormationHost::new(config, shell, identity, disk));
        let peer_host = Rc::new(Unformed(Rc::clone(&host)));
        let connections_max = limits::peer_connections();
        let options = PeerOptions { connections_max, ..PeerOptions::default() };
        let links = Rc::new(PeerLinks::new(Arc::new(directory), tls, peer_host, options));
        let (stop, stopped) = oneshot::channel::<()>();
        let until = async move { drop(stopped.await) };
        let serving = tokio::task::spawn_local(links.serve(socket, until));
        let for_init = Rc::clone(&host);
        let init = tokio::task::spawn_local(async move {
            while let Some(init) = inits.recv().await {
                for_init.init(init);
            }
        });
        tokio::select! {
            () = host.run(&links, true) => {}
            () = reached(phases, Phase::Stopping) => {}
        }
        init.abort();
        drop(stop);
        // Questions in flight are answered: the answers carry the decision.
        drop(tokio::time::timeout(Duration::from_secs(1), serving).await);
        if let Some(error) = host.failed.take() {
            return Err(error.into());
        }
        let formed = host.core.borrow().formed().is_some();
        Ok(formed.then(|| host.identity.borrow().clone()))
    }
}

/// Why no cluster was formed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormingError {
    /// A grant or a decision cannot be persisted.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The operating system.
    #[error(transparent)]
    System(#[from] std::io::Error),
}
