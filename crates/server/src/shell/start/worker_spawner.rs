//! Starts the threads of the workers.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;

use ringfort_cluster::control::ControlPlane;
use ringfort_listener::accept::Handoffs;
use ringfort_listener::limits;
use ringfort_node::WorkerPart;
use tokio::sync::watch;

use crate::options::ServerOptions;
use crate::phase::Phase;
use crate::shell::peers::PeerOptions;
use crate::shell::start::bootstrap::Membership;
use crate::shell::start::listeners::Listeners;
use crate::shell::start::reopen::WorkerOpener;
use crate::shell::start::start_error::{StartError, system};
use crate::shell::storage::background::Job;
use crate::shell::storage::disk::FileDisk;
use crate::shell::storage::engine_jobs::EngineJobs;
use crate::shell::worker::host::Shared;
use crate::shell::worker::worker_thread::{OpenedPart, WorkerStart};

/// What all workers' threads start with.
pub(crate) struct WorkerSpawner<'a> {
    pub(crate) options: &'a ServerOptions,
    pub(crate) listeners: &'a Listeners,
    pub(crate) membership: &'a Membership,
    pub(crate) opener: &'a WorkerOpener,
    pub(crate) disk: &'a FileDisk,
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) background: &'a Sender<Job>,
    pub(crate) engine_jobs: &'a EngineJobs,
    pub(crate) phases: &'a watch::Receiver<Phase>,
    pub(crate) opened: &'a Sender<OpenedPart>,
    pub(crate) done: &'a Sender<()>,
}

impl WorkerSpawner<'_> {
    /// Starts a thread for each part. The first worker takes the node's part in the catalog, and the connections that were
    /// accepted during the start.
    pub(crate) fn spawn(
        &self,
        parts: Vec<WorkerPart>,
        control: ControlPlane,
        handoffs: Vec<Handoffs>,
    ) -> Result<Vec<JoinHandle<()>>, StartError> {
        let Self { options, listeners, membership, .. } = *self;
        let mut member = Some((control, membership.clone()));
        let mut handoffs = handoffs.into_iter();
        // Each worker accepts from each listener.
        let sockets = listeners.clients.count() + usize::from(listeners.redis.is_some());
        let acceptors = parts.len() * sockets;
        let slots = limits::connection_slots(options.limits.connections, acceptors)
            .with_watchers(options.limits.watchers, 1);
        // Clones share what was logged about other nodes: no line comes once for each worker.
        let peer_options = PeerOptions {
            connections_max: limits::peer_connections(),
            allows_tunnels: options.cluster.tunnels,
            ledger: self.shared.refusals.ledger.clone(),
            ..PeerOptions::default()
        };
        let mut workers = Vec::with_capacity(parts.len());
        for (number, part) in parts.into_iter().enumerate() {
            let start = WorkerStart {
                number,
                part,
                opener: self.opener.clone(),
                disk: self.disk.clone(),
                opened: self.opened.clone(),
                done: self.done.clone(),
                shared: Arc::clone(self.shared),
                background: self.background.clone(),
                engine_jobs: self.engine_jobs.clone(),
                listeners: listeners
                    .clients
                    .for_thread(slots, &mut handoffs)
                    .map_err(system("a socket"))?,
                redis: listeners.redis(slots).map_err(system("a socket"))?,
                slots,
                member: member.take(),
                peer_socket: listeners.peer_socket().map_err(system("a socket"))?,
                own: membership.own(),
                tls: membership.tls.clone(),
                peer_options: peer_options.clone(),
                stop_timeout: options.server.stop_timeout,
                backup: options.backup.clone(),
                when_full: options.storage.when_full,
                phases: self.phases.clone(),
            };
            workers.push(start.spawn().map_err(system("a thread"))?);
        }
        Ok(workers)
    }
}
