//! Starts and stops a router.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_api::Budget;
use ringfort_client::{Client, Endpoint, Security, Tls};
use ringfort_listener::certificates::{CertificateMonitor, Certificates};
use ringfort_listener::connections::Stop;
use ringfort_listener::listeners::{ClientListeners, ListenError};
use ringfort_listener::{limits, panics};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::accounts::AccountsCopy;
use crate::admission::places_at_nodes;
use crate::node_tls::{NodeTls, NodeTlsFiles};
use crate::options::RouterOptions;
use crate::shared::{Shared, WorkerState};
use crate::worker::Worker;

/// A running router.
pub struct Router {
    stop: watch::Sender<Option<Stop>>,
    stop_delay: Duration,
    threads: Vec<JoinHandle<()>>,
    _certificate_monitor: Option<CertificateMonitor>,
}

/// Why a router could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address or a file of TLS cannot be used.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// No client can be made for `router.nodes`.
    #[error(transparent)]
    Nodes(#[from] ringfort_client::Error),
    /// The operating system refused a thread, a socket or random bytes.
    #[error("the operating system refused a resource: {0}")]
    System(#[from] std::io::Error),
}

impl Router {
    /// Starts a router, and returns once it listens. It does not wait for nodes. Not for use within an asynchronous runtime.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(options: &RouterOptions, certificates: &Certificates) -> Result<Self, StartError> {
        limits::raise_open_files();
        let listeners = ClientListeners::bind(options.listen.clone(), None, certificates)?;
        let tls = options.node_tls.clone().map(|files| follow(files, certificates)).transpose()?;
        let has_tls = tls.is_some() || options.listen.tls.is_some();
        let certificate_monitor = has_tls.then(|| certificates.monitor()).transpose()?;
        let prepared = (0..options.worker_count()).map(|_| prepare(options, tls.as_ref()));
        let (runtimes, workers): (Vec<_>, Vec<_>) = prepared.collect::<Result<_, _>>()?;
        // Connections to nodes use the descriptors that this leaves for peers.
        let acceptors = workers.len() * listeners.count();
        // A watcher has a second connection, to a node.
        let slots = limits::connection_slots(options.connections, acceptors)
            .with_watchers(options.watchers, 2);
        // An error below drops the sender, and the workers end.
        let (stop, stopping) = watch::channel(None);
        let shared = Arc::new(Shared {
            options: options.clone(),
            accounts: AccountsCopy::new(options)?,
            certificates: certificates.clone(),
            workers,
            stop: stopping,
        });
        let mut threads = Vec::new();
        for (number, runtime) in runtimes.into_iter().enumerate() {
            let worker = Worker { shared: Arc::clone(&shared), number, slots, tls: tls.clone() };
            let sockets = listeners.for_thread(slots, &mut std::iter::empty())?;
            let work = move || {
                panics::guard(|| {
                    tokio::task::LocalSet::new().block_on(&runtime, worker.run(sockets));
                });
                // Look-ups of names may still be running; their results are not needed.
                runtime.shutdown_background();
            };
            threads.push(std::thread::Builder::new().name(format!("worker-{number}")).spawn(work)?);
        }
        tracing::info!(address = %listeners.address(), "serving clients");
        Ok(Self {
            stop,
            stop_delay: options.stop_delay,
            threads,
            _certificate_monitor: certificate_monitor,
        })
    }

    /// Fails `/readyz`, ends connections behind their answers, and then stops listening. Blocks until all requests are answered.
    pub fn stop(self) {
        self.stop.send_replace(Some(Stop::Leaving));
        std::thread::sleep(self.stop_delay);
        self.stop.send_replace(Some(Stop::Closing));
        for thread in self.threads {
            // A worker that panics ends the process.
            drop(thread.join());
        }
        tracing::info!("stopped");
    }
}

fn follow(
    files: NodeTlsFiles,
    certificates: &Certificates,
) -> Result<watch::Receiver<Arc<NodeTls>>, ListenError> {
    let files = Arc::new(files.load()?);
    certificates.add(Some("peer"), Arc::clone(&files), |tls| &tls.findings);
    Ok(files.subscribe())
}

/// The runtime of a worker, and its state with a client on that runtime.
fn prepare(
    options: &RouterOptions,
    tls: Option<&watch::Receiver<Arc<NodeTls>>>,
) -> Result<(Runtime, WorkerState), StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut security = Security::default();
    security.tls = match tls {
        Some(files) => Some(files.borrow().tls.clone()),
        // If the system has no CAs, each attempt to connect says so.
        None if options.nodes.iter().any(Endpoint::is_tls) => {
            Tls::from_files(None, None).ok().map(Tls::for_router)
        }
        None => None,
    };
    let entered = runtime.enter();
    let inflight = Budget::new(options.inflight_bytes);
    inflight.connections().set_limit(options.connection_bytes);
    let arriving = inflight.clone();
    let builder = Client::builder(&options.nodes)
        .security(security)
        .node_address(options.node_address.clone());
    // Large responses that wait leave half of the places to other requests.
    let waiting_max = places_at_nodes(options.connection_bytes) / 2;
    let gateway = builder
        .build_gateway_within(waiting_max, move |bytes| arriving.reserve_within_half(bytes))?;
    drop(entered);
    Ok((runtime, WorkerState::new(gateway, inflight, options)))
}
