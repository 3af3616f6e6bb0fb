//! A worker's thread: a single-threaded runtime for the turns of its driver, client connections and links to other nodes.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_cluster::control::ControlPlane;
use ringfort_listener::connections::{self, Stop};
use ringfort_listener::limits::ConnectionSlots;
use ringfort_listener::listeners::ClientListener;
use ringfort_node::host::GroupWrite;
use ringfort_node::{Driver, Input, Member, OpenError, WorkerPart};
use ringfort_redis::ScriptHost;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::fatal;
use crate::options::{BackupOptions, WhenFull};
use crate::phase::{Phase, reached};
use crate::services::backups::scheduler;
use crate::services::redis::listener::RedisListener;
use crate::services::{accounts, mirror, quotas, redis};
use crate::shell::cluster::formation::FormationHost;
use crate::shell::cluster::recovery::monitor::RecoveryMonitor;
use crate::shell::directory::lineage_files;
use crate::shell::peers::{Own, PeerLinks, PeerOptions, PeerTls};
use crate::shell::start::bootstrap::Membership;
use crate::shell::start::reopen::WorkerOpener;
use crate::shell::storage::background::Job;
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::engine_jobs::EngineJobs;
use crate::shell::worker::alarm::Alarm;
use crate::shell::worker::backend::NodeBackend;
use crate::shell::worker::host::{Host, Shared, WorkerInput};
use crate::shell::worker::inflight::Waiter;
use crate::shell::worker::peer_connections::PeerConnections;
use crate::shell::worker::peer_events::PeerEvents;
use crate::shell::worker::turns::Turns;
use crate::shell::worker::{majority, samples};

/// What a worker opened: new groups whose creation has to be written, and findings for the log.
pub(crate) type OpenedPart = Result<(Vec<GroupWrite>, Vec<String>), OpenError>;

/// Everything that a worker's thread starts with.
pub(crate) struct WorkerStart {
    pub(crate) number: usize,
    pub(crate) part: WorkerPart,
    pub(crate) opener: WorkerOpener,
    pub(crate) disk: FileDisk,
    pub(crate) opened: Sender<OpenedPart>,
    /// Signalled when every open shard can be read and written, when leadership is handed over, and when this worker's
    /// connections have ended. The first worker also signals when no node has told it of a recovery that it has missed.
    pub(crate) done: Sender<()>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) background: Sender<Job>,
    pub(crate) engine_jobs: EngineJobs,
    pub(crate) listeners: Vec<ClientListener>,
    pub(crate) redis: Option<RedisListener>,
    pub(crate) slots: ConnectionSlots,
    /// The node's part in the catalog; the first worker has it.
    pub(crate) member: Option<(ControlPlane, Membership)>,
    pub(crate) peer_socket: std::net::TcpListener,
    pub(crate) own: Own,
    pub(crate) tls: Option<Arc<PeerTls>>,
    pub(crate) peer_options: PeerOptions,
    pub(crate) stop_timeout: Duration,
    pub(crate) when_full: WhenFull,
    pub(crate) backup: BackupOptions,
    pub(crate) phases: watch::Receiver<Phase>,
}

impl WorkerStart {
    /// Starts the thread.
    pub(crate) fn spawn(self) -> std::io::Result<JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let alarm = Alarm::new(&runtime)?;
        let name = format!("worker-{}", self.number);
        let work = move || {
            fatal::guard(|| self.work(&runtime, alarm));
            // Look-ups of names may still be running; their results are not needed.
            runtime.shutdown_background();
        };
        std::thread::Builder::new().name(name).stack_size(ScriptHost::STACK_BYTES).spawn(work)
    }

    /// Opens the worker, reports that, and serves until the server stops.
    fn work(mut self, runtime: &tokio::runtime::Runtime, alarm: Alarm) {
        let part = std::mem::take(&mut self.part);
        let (worker, report) = match self.opener.open(&mut self.disk, part) {
            Ok(opened) => (Some(opened.worker), Ok((opened.created, opened.findings))),
            Err(error) => (None, Err(error)),
        };
        // Nothing receives the report if the start was given up.
        let reported = self.opened.send(report);
        if let (Some(mut worker), Ok(())) = (worker, reported) {
            worker.set_script_host(redis::scripts::host(&self.shared.redis));
            let (member, formation) = self.member();
            let (cluster, started) = (self.shared.info.cluster_id, self.shared.started);
            let driver = Driver::new(worker, member, cluster, started, Waiter::of_driver);
            let peers = PeerConnections::new(self.own.clone(), &self.shared.map());
            let host = Rc::new(Host::new(self.number, &self.shared, driver, peers));
            tokio::task::LocalSet::new().block_on(runtime, self.run(host, formation, alarm));
        }
    }

    /// The node's part in the catalog, and the formation core that answers nodes which come late; of the first worker.
    fn member(&mut self) -> (Option<Member>, Option<Rc<FormationHost>>) {
        let Some((control, membership)) = self.member.take() else { return (None, None) };
        let Membership { identity, formation, shell, number, boot, .. } = membership;
        let formation = FormationHost::new(formation, shell, identity, self.disk.clone());
        let mut member = Member::new(number, control, boot, crate::VERSION);
        member.set_warnings(&self.shared.warnings());
        member.set_engine(self.shared.info.engine.name());
        member.set_tunnels(self.peer_options.allows_tunnels);
        (Some(member), Some(Rc::new(formation)))
    }

    async fn run(self, host: Rc<Host>, formation: Option<Rc<FormationHost>>, alarm: Alarm) {
        let mut phases = self.phases;
        // A sender that is gone means that the start was given up: there is nothing to serve.
        if phases.wait_for(|phase| *phase >= Phase::Electing).await.is_err() {
            return;
        }
        let events = Rc::new(PeerEvents::new(&host, formation.clone()));
        let has_tls = self.tls.is_some();
        let links = PeerLinks::new(host.peers.directory(), self.tls, events, self.peer_options);
        let links = Rc::new(links);
        host.peers.set_links(&links);
        if host.number == 0 {
            let until = reached(phases.clone(), Phase::Stopped);
            tokio::task::spawn_local(links.serve(self.peer_socket, until));
            let (shared, ledger) = (Arc::clone(&host.shared), host.shared.refusals.ledger.clone());
            let has_peers = move || shared.map().members().nth(1).is_some();
            tokio::task::spawn_local(watch_files(Arc::clone(&host.shared), self.disk.clone()));
            tokio::task::spawn_local(lineage_files::keep_stored(self.disk, ledger, has_peers));
        }
        if let Some(formation) = &formation {
            let monitor = RecoveryMonitor::new(&host, formation.static_seeds(), has_tls);
            formation.set_cluster(&host, &monitor);
            tokio::task::spawn_local(monitor.run(self.done.clone()));
            tokio::task::spawn_local(Rc::clone(formation).serve(links));
        }
        let turns = Rc::new(Turns::new(
            &host,
            (self.background, self.engine_jobs),
            formation,
            self.done.clone(),
        ));
        tokio::task::spawn_local(Rc::clone(&turns).run(alarm));
        tokio::task::spawn_local(Rc::clone(&turns).run_ticks());
        if host.number == 0 {
            tokio::task::spawn_local(redis::pubsub::notes::run(Rc::clone(&host)));
        }
        // In the first turn every group elects its leader.
        host.inbox().wake();
        if phases.wait_for(|phase| *phase >= Phase::Serving).await.is_err() {
            return;
        }
        if host.number == 0 {
            tokio::task::spawn_local(accounts::changes::store_root_passwords(Rc::clone(&host)));
            tokio::task::spawn_local(majority::watch(Rc::clone(&host)));
            tokio::task::spawn_local(samples::take(Rc::clone(&host)));
            tokio::task::spawn_local(mirror::run(Rc::clone(&host)));
            tokio::task::spawn_local(mirror::observe(Rc::clone(&host)));
            tokio::task::spawn_local(quotas::changes::finish_removals(Rc::clone(&host)));
        }
        if host.number == 0 && self.when_full == WhenFull::Evict {
            host.handle(Input::StartEviction);
        }
        let mut serving = serve_clients(&host, self.listeners, self.slots, &phases);
        if let Some(listener) = self.redis {
            let backend = NodeBackend::new(Rc::clone(&host));
            let (host, phases) = (Rc::clone(&host), phases.clone());
            serving.spawn_local(redis::listener::serve(
                host,
                backend,
                listener,
                self.slots,
                phases,
                self.stop_timeout,
            ));
        }
        if host.number == 0 {
            serving.spawn_local(scheduler::run(Rc::clone(&host), self.backup, phases.clone()));
        }
        drop(phases.wait_for(|phase| *phase >= Phase::HandingOver).await);
        turns.hand_over().await;
        // Connections of other workers may still bring requests for shards of this one.
        let _ = self.done.send(());
        drop(phases.wait_for(|phase| *phase >= Phase::Stopping).await);
        let finished = async { while serving.join_next().await.is_some() {} };
        if tokio::time::timeout(self.stop_timeout, finished).await.is_err() {
            tracing::warn!("server.stop_timeout has passed: requests in flight are abandoned");
        }
        // Connections of other workers may still wait for shards of this one.
        let _ = self.done.send(());
        drop(phases.wait_for(|phase| *phase >= Phase::Stopped).await);
    }
}

/// Tells all workers when a file of the node is lost.
async fn watch_files(shared: Arc<Shared>, disk: FileDisk) {
    shared.files.await_loss(disk, shared.tables.clone()).await;
    for inbox in &shared.workers {
        inbox.push(WorkerInput::Driver(Input::FilesLost));
    }
}

/// Accepts client connections until the server stops. The tasks end when the last of them is closed.
fn serve_clients(
    host: &Rc<Host>,
    listeners: Vec<ClientListener>,
    slots: ConnectionSlots,
    phases: &watch::Receiver<Phase>,
) -> JoinSet<()> {
    let backend = Rc::new(NodeBackend::new(Rc::clone(host)));
    let phases = phases.clone();
    connections::serve(&backend, listeners, slots, &host.connections, move |step| match step {
        Stop::Leaving => reached(phases.clone(), Phase::HandingOver),
        Stop::Closing => reached(phases.clone(), Phase::Stopping),
    })
}
