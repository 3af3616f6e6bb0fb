//! Answers clients while the node starts: the node is alive and not ready, and every other request is refused.
//!
//! A replay takes time in proportion to the log, and keeps the workers' threads busy. Until it is done, connections are
//! accepted here, on a thread of its own, over a backend that refuses. Then the thread ends: no request of a node that serves
//! passes through this file.
//!
//! ```text
//!   accepted ─┬─ sends a request ───────────► API over `StartingBackend` ─► one answer, then the connection ends
//!             └─ silent until the node serves ────────────────────────────► handed off to a worker, as if accepted there
//! ```
//!
//! The first byte of a TLS handshake counts as the beginning of a request.
//!
//! A request that is refused here was not executed: `not_applied` is always true. Requests are not counted: the node that
//! serves would not have them in its counters.

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ringfort_api::{
    Administration, ClusterReport, HttpApi, HttpOptions, Keys, MetricsFormat, Observation, Serving,
};
use ringfort_auth::{Authenticator, Caller, Change, Receipt, Token};
use ringfort_listener::accept::{self, Handoffs, REFUSED_TIMEOUT, Slot, no_handoffs};
use ringfort_listener::handshake::{handshake, peer_of};
use ringfort_listener::limits::ConnectionSlots;
use ringfort_listener::listeners::ClientListener;
use ringfort_listener::{clock, limits};
use ringfort_request::{
    Batch, BatchResults, ChangeOutcome, ClusterChange, Code, Context, DeleteRange, Get, GetResult,
    Limits, List, OperationResult, Page, RangeDeleted, ReadyCheck, Refusal, SettingsUpdate, Write,
};
use ringfort_tls::Acceptor;
use ringfort_types::{ClusterId, Key, Monotonic, NamespaceId, SessionId, ShardId, shard_of_token};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::either::Either;

use crate::accounts::AccountsCopy;
use crate::cluster::formation::Init;
use crate::cluster::formation_status::FormationStatus;
use crate::fatal;
use crate::metrics::{self, StartingMetrics};
use crate::options::ServerOptions;
use crate::phase::{Phase, reached};
use crate::start::listeners::Listeners;

/// The largest body of `POST /v1/cluster/init`: an empty object.
const INIT_BYTES_MAX: usize = 1024;

/// Starts the thread. It ends when the node serves and all earlier requests are answered, or when the start is given up.
/// Returns the connections that it hands off, one receiver for each listener.
///
/// # Errors
/// The operating system refused a thread, a runtime or a socket.
pub(crate) fn start(
    listeners: &Listeners,
    options: &ServerOptions,
    accounts: &Arc<AccountsCopy>,
    phases: watch::Receiver<Phase>,
    (formation, status): (mpsc::Sender<Init>, watch::Receiver<FormationStatus>),
) -> std::io::Result<(JoinHandle<()>, Vec<Handoffs>)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let slots = limits::slots_while_starting(listeners.clients.count());
    let listeners = listeners.clients.for_thread(slots, &mut std::iter::empty())?;
    // A channel has room for every connection that can be open.
    let channels = listeners.iter().map(|_| mpsc::channel(slots.served + slots.refused));
    let (handoffs, receivers): (Vec<_>, Vec<_>) = channels.unzip();
    let limits = Limits {
        value_bytes_max: options.limits.max_value_bytes,
        request_bytes_max: options.limits.max_request_bytes,
    };
    let shards = options.cluster.shards;
    let backend = StartingBackend {
        limits,
        shards,
        phases: phases.clone(),
        formation,
        status,
        accounts: Arc::clone(accounts),
        founder: accounts.before_formation(),
    };
    let responder = StartupResponder { listeners, handoffs, backend, slots, phases };
    let respond = move || {
        fatal::guard(|| tokio::task::LocalSet::new().block_on(&runtime, responder.run()));
    };
    let thread = std::thread::Builder::new().name("startup".into()).spawn(respond)?;
    Ok((thread, receivers))
}

type HandoffSender = mpsc::Sender<std::net::TcpStream>;

struct StartupResponder {
    listeners: Vec<ClientListener>,
    /// One for each listener.
    handoffs: Vec<HandoffSender>,
    backend: StartingBackend,
    slots: ConnectionSlots,
    phases: watch::Receiver<Phase>,
}

impl StartupResponder {
    async fn run(self) {
        let backend = Rc::new(self.backend);
        let mut responding = JoinSet::new();
        for (listener, handoffs) in self.listeners.into_iter().zip(self.handoffs) {
            let http = HttpOptions { starting: true, ..listener.http };
            let head_timeout = http.head_timeout;
            let api = Rc::new(HttpApi::new(Rc::clone(&backend), http));
            let tls = listener.tls.map(Rc::new);
            let phases = self.phases.clone();
            let until = reached(phases.clone(), Phase::Serving);
            let serve_one = move |stream, slot| {
                let timeout = match slot {
                    Slot::Served => head_timeout,
                    Slot::Refused => REFUSED_TIMEOUT,
                };
                let (api, tls) = (Rc::clone(&api), tls.clone());
                serve_one(stream, api, tls, handoffs.clone(), timeout, phases.clone())
            };
            let accept =
                accept::accept(listener.socket, no_handoffs(), self.slots, || 0, until, serve_one);
            responding.spawn_local(accept);
        }
        let finished = async { while responding.join_next().await.is_some() {} };
        // Requests that are not answered when the node stops get no answer: none of them was executed.
        tokio::select! {
            () = finished => {}
            () = reached(self.phases, Phase::Stopping) => {}
        }
    }
}

/// Answers a connection that sends a request while the node starts, and hands it off if it does not. A connection that is
/// silent for longer than `timeout` is closed, to make room for others.
async fn serve_one(
    stream: TcpStream,
    api: Rc<HttpApi<StartingBackend>>,
    tls: Option<Rc<Acceptor>>,
    handoffs: HandoffSender,
    timeout: Duration,
    phases: watch::Receiver<Phase>,
) {
    // Nothing is taken out of the stream: the worker that it is handed off to reads it from the start.
    let mut first_byte = [0];
    let has_request = tokio::select! {
        biased;
        () = reached(phases, Phase::Serving) => false,
        peeked = tokio::time::timeout(timeout, stream.peek(&mut first_byte)) => match peeked {
            Ok(Ok(_)) => true,
            // Silent, or broken.
            Ok(Err(_)) | Err(_) => return,
        },
    };
    if has_request {
        return answer(stream, api, tls.as_deref()).await;
    }
    let sent = stream.into_std().map(|stream| handoffs.try_send(stream).is_ok());
    if !sent.is_ok_and(|sent| sent) {
        tracing::debug!("a connection was not handed off: the server is stopping");
    }
}

/// Answers one request. The API closes the connection after it.
async fn answer(stream: TcpStream, api: Rc<HttpApi<StartingBackend>>, tls: Option<&Acceptor>) {
    let (peer, stream) = match tls {
        None => (peer_of(&stream), Either::Left(stream)),
        Some(acceptor) => {
            let Some((stream, peer)) = handshake(acceptor, stream).await else { return };
            (peer, Either::Right(stream))
        }
    };
    if let Err(error) = api.serve_connection(stream, peer, pending()).await {
        tracing::debug!("a connection ended early: {error}");
    }
}

/// How far the conversion for another engine is.
fn converting(done: usize, all: usize) -> String {
    format!("its data is being converted for storage.engine, {done} of {all} shards are done")
}

/// The backend of a node that starts: refuses everything but the formation of a cluster.
struct StartingBackend {
    limits: Limits,
    shards: u32,
    phases: watch::Receiver<Phase>,
    /// Where `POST /v1/cluster/init` goes until the cluster is formed.
    formation: mpsc::Sender<Init>,
    status: watch::Receiver<FormationStatus>,
    accounts: Arc<AccountsCopy>,
    /// Knows the user that may form the cluster.
    founder: Option<Authenticator>,
}

impl StartingBackend {
    fn is_forming(&self) -> bool {
        *self.phases.borrow() == Phase::Forming
    }

    /// The refusal of a read.
    fn not_yet(&self) -> Refusal {
        let detail = match *self.phases.borrow() {
            Phase::Forming => "it has joined no cluster yet".into(),
            Phase::Converting { done, all } => converting(done, all),
            _ => "its log is being replayed".to_owned(),
        };
        Refusal::new(Code::Unavailable, format!("the node is starting: {detail}"))
    }

    /// The refusal of a change.
    fn not_applied(&self) -> Refusal {
        Refusal::not_applied(Code::Unavailable, self.not_yet().detail)
    }
}

impl Keys for StartingBackend {
    async fn get(&self, _: &Context, _: Get) -> Result<GetResult, Refusal> {
        Err(self.not_yet())
    }

    async fn write(&self, _: &Context, _: Write) -> Result<OperationResult, Refusal> {
        Err(self.not_applied())
    }

    async fn batch(&self, _: &Context, _: Batch) -> Result<BatchResults, Refusal> {
        Err(self.not_applied())
    }

    async fn txn(&self, _: &Context, _: Batch) -> Result<BatchResults, Refusal> {
        Err(self.not_applied())
    }

    async fn open_session(&self, _: &Context) -> Result<SessionId, Refusal> {
        Err(self.not_applied())
    }

    async fn delete_range(&self, _: &Context, _: DeleteRange) -> Result<RangeDeleted, Refusal> {
        Err(self.not_applied())
    }

    async fn list(&self, _: &Context, _: List) -> Result<Page, Refusal> {
        Err(self.not_yet())
    }
}

impl Administration for StartingBackend {
    async fn cluster(&self, _: &Context) -> Result<ClusterReport, Refusal> {
        Err(self.not_yet())
    }

    async fn change_cluster(
        &self,
        _: &Context,
        _: ClusterChange,
        _: bool,
    ) -> Result<ChangeOutcome, Refusal> {
        Err(self.not_applied())
    }

    async fn change_settings(
        &self,
        _: &Context,
        _: SettingsUpdate,
        _: bool,
    ) -> Result<ChangeOutcome, Refusal> {
        Err(self.not_applied())
    }

    async fn update_cluster(
        &self,
        _: &Context,
        _: ringfort_api::ClusterUpdate,
        _: bool,
    ) -> Result<ChangeOutcome, Refusal> {
        Err(self.not_applied())
    }

    async fn init_cluster(&self, context: &Context) -> Result<ClusterId, Refusal> {
        let (init, formed) = oneshot::channel();
        if self.formation.try_send(init).is_err() {
            return Err(self.not_applied());
        }
        let left = context.deadline.since(clock::now());
        match tokio::time::timeout(left, formed).await {
            Ok(Ok(Ok(cluster))) => Ok(cluster),
            Ok(Ok(Err(refused))) => {
                Err(Refusal::not_applied(Code::Unavailable, refused.to_string()))
            }
            Ok(Err(_)) => Err(self.not_applied()),
            // The formation goes on, and ends when every seed has answered.
            Err(_) => Err(Refusal::unknown(
                Code::Timeout,
                format!("the cluster is not formed yet. {}", self.status.borrow().waiting_for),
            )),
        }
    }

    async fn change_accounts(
        &self,
        _: &Context,
        _: &Caller,
        _: Change,
    ) -> Result<Receipt, Refusal> {
        Err(self.not_applied())
    }

    async fn issue_token(&self, _: &Context, _: &Caller) -> Result<Token, Refusal> {
        Err(self.not_applied())
    }
}

impl Serving for StartingBackend {
    type Admission = ();

    fn now(&self) -> Monotonic {
        clock::now()
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn authenticator(&self) -> &Authenticator {
        self.founder.as_ref().filter(|_| self.is_forming()).unwrap_or(&self.accounts.authenticator)
    }

    async fn readiness(&self) -> Vec<ReadyCheck> {
        let waits = "waits for the replay";
        let progress;
        let (replayed, joined) = match *self.phases.borrow() {
            Phase::Forming => {
                let mut sentences = vec!["the cluster is not formed yet".to_owned()];
                let status = self.status.borrow();
                sentences.extend(status.seed_problems.first().cloned());
                sentences.extend(Some(status.waiting_for.clone()).filter(|text| !text.is_empty()));
                progress = sentences.join(". ");
                ("waits for the cluster", progress.as_str())
            }
            Phase::Opening => ("the log and the stores are being read", waits),
            Phase::Converting { done, all } => {
                progress = converting(done, all);
                (progress.as_str(), waits)
            }
            _ => ("the log is being replayed", waits),
        };
        let checks = [("replayed", replayed), ("joined", joined), ("routes", waits)];
        let check =
            |(name, detail): (_, &str)| ReadyCheck { name, ok: false, detail: detail.into() };
        checks.map(check).into()
    }

    /// Figures that are not known yet are left out: zero keys would look like a loss.
    async fn metrics(&self, format: MetricsFormat) -> String {
        metrics::write(StartingMetrics, format)
    }

    /// Admits nothing but the body of `POST /v1/cluster/init` while there is no cluster.
    fn admit(&self, bytes: usize) -> Result<(), Refusal> {
        match self.is_forming() && bytes <= INIT_BYTES_MAX {
            true => Ok(()),
            false => Err(self.not_applied()),
        }
    }

    fn observe(&self, _: Observation) {}

    fn shard_of(&self, key: &Key) -> ShardId {
        shard_of_token(key.token(NamespaceId::default()), self.shards)
    }
}
