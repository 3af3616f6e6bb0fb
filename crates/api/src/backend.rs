//! The traits that the API calls, and that a node or a router implements. A handler requires only the one that it uses.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use ringfort_auth::{Authenticator, Caller, Change, Receipt, Token};
use ringfort_request::{
    BackupCall, Batch, BatchResults, ChangeOptions, ChangeOutcome, ClusterChange, Code, Context,
    DeleteRange, Get, GetResult, Limits, List, OperationResult, Page, QuotaChange, RangeDeleted,
    ReadyCheck, Refusal, Scan, SettingsUpdate, Stages, StreamAnswer, StreamRead, Watch, WatchBatch,
    Write,
};
use ringfort_status::backups::{BackupsView, ScheduleUpdate};
use ringfort_status::diagnostics::{LocksView, QueuesView};
use ringfort_status::{ClusterReport, Resources};
use ringfort_types::{ClusterId, Key, Monotonic, NodeId, NodeNumber, Outcome, SessionId, ShardId};

use crate::budget::{Budget, Reservation};
use crate::quotas::QuotasReport;
use crate::upstream::{LocalFuture, Upstream};

/// A change of the cluster that [`ClusterChange`] lacks. Repeating it has no further effect.
#[derive(Clone, Debug, PartialEq)]
pub enum ClusterUpdate {
    /// Changes the values of a node by which replicas are placed. `None`: the value stays as it is.
    Node {
        node: NodeId,
        /// Its failure domain, with the characters of a node id.
        zone: Option<String>,
        /// Its weight, 0.01 to 1,000.
        capacity: Option<f64>,
    },
    /// Moves the leaders off a node, or lets the node lead again.
    Cordon { node: NodeId, is_cordoned: bool },
    /// Raises the feature level, also if nodes hold the upgrade.
    FinishUpgrade,
}

/// What one node asks another. The answer is JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inquiry {
    /// Its diagnostics, with only its oldest lock, and no request.
    Figures,
    /// The same with requests.
    Requests,
    Samples,
}

/// The answer of each member, with its id.
pub type InquiryAnswers = Vec<(String, Result<Bytes, Refusal>)>;

/// The kinds of requests, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OperationKind {
    /// GET or HEAD of a key.
    Get,
    /// PUT of a key.
    Put,
    /// DELETE of a key.
    Delete,
    Increment,
    /// A change of the time to live.
    Expire,
    /// A listing.
    List,
    Count,
    DeleteRange,
    Batch,
    /// A transaction.
    Txn,
    /// A watch or a subscription, until its first line.
    Watch,
    /// A message to a channel.
    Publish,
    /// A message to a stream.
    Append,
    /// Any other request for a stream, unless it waits.
    Stream,
    /// The pipelined commands of a Redis connection, on their way to the leader.
    Redis,
    /// A read or a claim that may wait for a message.
    Wait,
    /// Cluster routes, health, metrics, documents, and whatever has no route.
    Other,
}

impl OperationKind {
    /// Every kind, in the order of their numbers.
    pub const ALL: [Self; 17] = [
        Self::Get,
        Self::Put,
        Self::Delete,
        Self::Increment,
        Self::Expire,
        Self::List,
        Self::Count,
        Self::DeleteRange,
        Self::Batch,
        Self::Txn,
        Self::Watch,
        Self::Publish,
        Self::Append,
        Self::Stream,
        Self::Redis,
        Self::Wait,
        Self::Other,
    ];

    /// The kind as a label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Increment => "increment",
            Self::Expire => "expire",
            Self::List => "list",
            Self::Count => "count",
            Self::DeleteRange => "delete_range",
            Self::Batch => "batch",
            Self::Txn => "txn",
            Self::Watch => "watch",
            Self::Publish => "publish",
            Self::Append => "append",
            Self::Stream => "stream",
            Self::Redis => "redis",
            Self::Wait => "wait",
            Self::Other => "other",
        }
    }
}

/// How metrics are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsFormat {
    /// The text format of Prometheus, version 0.0.4: the default.
    Prometheus,
    /// The text format of OpenMetrics, version 1.0.0.
    OpenMetrics,
}

/// One answered request, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// What it was.
    pub kind: OperationKind,
    /// The HTTP status of its answer.
    pub status: u16,
    /// What a refused write's answer says of it. The operations of a batch that was answered say it one by one.
    pub outcome: Option<Outcome>,
    /// From the last byte of its head read to its answer handed over.
    pub elapsed: Duration,
}

/// What stands behind an API. Lives on one worker's thread: neither the backend nor its futures are `Send`.
///
/// Every call answers by its context's deadline, with a refusal whose outcome is true; a future
/// that is dropped (the client went away) changes nothing about a write that is under way.
pub trait Backend: Keys + Administration {}

impl<B: Keys + Administration> Backend for B {}

/// The requests of applications: reading and writing keys.
pub trait Keys: Serving {
    /// Reads one key.
    fn get(&self, context: &Context, get: Get) -> impl Future<Output = Result<GetResult, Refusal>>;

    /// Writes one key.
    fn write(
        &self,
        context: &Context,
        write: Write,
    ) -> impl Future<Output = Result<OperationResult, Refusal>>;

    /// Executes many operations. An atomic batch that is not executed is one refusal; else every operation has its own.
    fn batch(
        &self,
        context: &Context,
        batch: Batch,
    ) -> impl Future<Output = Result<BatchResults, Refusal>>;

    /// Executes a transaction, whose checks come first. They have no results, but count in the position of a refusal.
    fn txn(
        &self,
        context: &Context,
        txn: Batch,
    ) -> impl Future<Output = Result<BatchResults, Refusal>>;

    /// Opens a session for the context's user. It is valid on every node and for all keys.
    ///
    /// # Errors
    /// `conflict`: not all nodes are known to support sessions.
    fn open_session(&self, context: &Context) -> impl Future<Output = Result<SessionId, Refusal>>;

    /// Lists keys in order.
    fn list(&self, context: &Context, list: List) -> impl Future<Output = Result<Page, Refusal>>;

    /// Deletes the first keys of a range. Only a router gets a dry run.
    fn delete_range(
        &self,
        context: &Context,
        delete: DeleteRange,
    ) -> impl Future<Output = Result<RangeDeleted, Refusal>>;

    /// Opens a watch.
    fn watch(
        &self,
        _context: &Context,
        _watch: &Watch,
    ) -> impl Future<Output = Result<Box<dyn Watching>, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Reads a stream, and waits up to this time for something new. A router relays such requests instead.
    fn read_stream(
        &self,
        _context: &Context,
        _name: &Key,
        _read: StreamRead,
        _wait: Duration,
    ) -> impl Future<Output = Result<StreamAnswer, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Runs encoded Redis commands as one block, with the caller's permissions, and returns the encoded reply. A router relays such
    /// requests instead.
    fn redis(
        &self,
        _context: &Context,
        _caller: &Caller,
        _database: u32,
        _commands: &[u8],
    ) -> impl Future<Output = Result<Bytes, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// The stages of the call that has just returned. The caller must not wait in between, or another request of the thread replaces them.
    fn take_stages(&self) -> Stages {
        Stages::default()
    }

    /// Prepares a stream of keys. By default, each item is a page of [`Keys::list`].
    fn scan(&self, scan: Scan) -> Box<dyn Stream + '_> {
        scan_by_pages(self, scan)
    }
}

/// A stream whose items are pages of [`Keys::list`].
pub fn scan_by_pages<B: Keys + ?Sized>(backend: &B, scan: Scan) -> Box<dyn Stream + '_> {
    Box::new(Pages { backend, scan })
}

fn no_shards() -> Refusal {
    Refusal::new(
        Code::Unavailable,
        "this node serves no shard yet: try again later, or use another node",
    )
}

/// A watch at a backend. It is closed when it is dropped.
pub trait Watching {
    /// Returns the next lines, within a few seconds. It must not be called after an end.
    fn next(&mut self) -> LocalFuture<'_, WatchBatch>;

    /// Notes that the last batch counts towards the budget now, so that the watch can give up its own bound on that batch.
    fn release(&mut self) {}
}

/// A stream at a backend. It opens with the first call of `next`, and is cancelled when it is dropped.
pub trait Stream {
    /// Gives credit for the previous item, and returns the next one. After an error, the next call opens the stream again behind the last
    /// item. It must not be called after an item without `more`.
    fn next<'a>(&'a mut self, context: &'a Context) -> LocalFuture<'a, Result<Page, Refusal>>;
}

/// A stream that reads nothing ahead.
struct Pages<'a, B: ?Sized> {
    backend: &'a B,
    scan: Scan,
}

impl<B: Keys + ?Sized> Stream for Pages<'_, B> {
    fn next<'a>(&'a mut self, context: &'a Context) -> LocalFuture<'a, Result<Page, Refusal>> {
        Box::pin(async move {
            let mut page = self.backend.list(context, self.scan.next_page()).await?;
            self.scan.advance(&mut page);
            Ok(page)
        })
    }
}

/// The requests of operators: the state of the cluster, its changes, and users and roles.
pub trait Administration: Serving {
    /// The cluster as this node knows it.
    fn cluster(&self, context: &Context) -> impl Future<Output = Result<ClusterReport, Refusal>>;

    /// Asks all members at once, this node included, and waits at most a second. A router relays such requests instead.
    fn inquire(
        &self,
        _context: &Context,
        _inquiry: Inquiry,
    ) -> impl Future<Output = Result<InquiryAnswers, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Changes the cluster: drains or removes a node, or changes settings. The answer comes when the nodes show the change; its progress
    /// is in [`Administration::cluster`]. A dry run changes nothing and answers the same.
    ///
    /// # Errors
    /// `conflict`: the state of the cluster forbids the change. `invalid_argument`: an unknown node or a value out of range.
    /// `unavailable`: the leader of the catalog did not answer in time.
    fn change_cluster(
        &self,
        context: &Context,
        change: ClusterChange,
        options: ChangeOptions,
    ) -> impl Future<Output = Result<ChangeOutcome, Refusal>>;

    /// Changes settings.
    ///
    /// # Errors
    /// As for [`Administration::change_cluster`].
    fn change_settings(
        &self,
        context: &Context,
        update: SettingsUpdate,
        options: ChangeOptions,
    ) -> impl Future<Output = Result<ChangeOutcome, Refusal>>;

    /// Changes a node, or finishes an upgrade.
    ///
    /// # Errors
    /// As for [`Administration::change_cluster`].
    fn update_cluster(
        &self,
        context: &Context,
        update: ClusterUpdate,
        options: ChangeOptions,
    ) -> impl Future<Output = Result<ChangeOutcome, Refusal>>;

    /// Forms a cluster of this node and those that it has met and that wait for one, and answers once it is formed.
    ///
    /// # Errors
    /// The node has a cluster already, or too few nodes agreed by the deadline (they may yet).
    fn init_cluster(&self, context: &Context) -> impl Future<Output = Result<ClusterId, Refusal>>;

    /// Changes users, roles or signing keys. The answer comes when every reachable node enforces the change. The accounts that are changed
    /// have to [confirm](ringfort_auth::Accounts::confirm) the caller.
    fn change_accounts(
        &self,
        context: &Context,
        caller: &Caller,
        change: Change,
    ) -> impl Future<Output = Result<Receipt, Refusal>>;

    /// Answers a call of a backup or a restore, whose permissions and limits are checked. For controls it only checks the origin. A router
    /// relays such requests instead.
    fn backup(
        &self,
        _context: &Context,
        _call: BackupCall,
    ) -> impl Future<Output = Result<Bytes, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Whether this node finds itself slow, so that backups and mirrors should call another node.
    fn is_slow(&self) -> bool {
        false
    }

    /// Returns the record of the backups, after it has applied the update of the schedule, if any. A router relays such requests instead.
    fn schedule(
        &self,
        _context: &Context,
        _new: Option<ScheduleUpdate>,
    ) -> impl Future<Output = Result<BackupsView, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Returns the cluster's part in a mirror, after a command if there is one. With true it is a dry run. A router relays such requests instead.
    fn mirror(
        &self,
        _context: &Context,
        _command: Option<(ringfort_mirror::Command, bool)>,
    ) -> impl Future<Output = Result<ringfort_mirror::Status, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Returns all quotas with their usage. A router relays such requests instead.
    fn quotas(&self, _context: &Context) -> impl Future<Output = Result<QuotasReport, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Changes the quotas, and returns whether there was anything to do. A router relays such requests instead.
    ///
    /// # Errors
    /// `conflict`: another quota prevents the change, or the change could evict keys and is not confirmed.
    fn change_quotas(
        &self,
        _context: &Context,
        _change: QuotaChange,
        _is_confirmed: bool,
    ) -> impl Future<Output = Result<bool, Refusal>> {
        std::future::ready(Err(no_shards()))
    }

    /// Signs a token for a caller.
    fn issue_token(
        &self,
        context: &Context,
        caller: &Caller,
    ) -> impl Future<Output = Result<Token, Refusal>>;
}

/// What the API needs to serve any request: clock, limits, callers, admission, health and metrics.
pub trait Serving: 'static {
    /// The monotonic clock that contexts are made of.
    fn now(&self) -> Monotonic;

    /// Limits that the API enforces before it buffers.
    fn limits(&self) -> Limits;

    /// The nodes behind this backend, if it is a router.
    fn upstream(&self) -> Option<&dyn Upstream> {
        None
    }

    /// Finds the callers of requests. The API checks their permissions before it calls any other method with a context.
    fn authenticator(&self) -> &Authenticator;

    /// Whether the node can serve, check by check.
    fn readiness(&self) -> impl Future<Output = Vec<ReadyCheck>>;

    /// Whether the node's replicas are up to date. `None`: it has none open, like a router.
    fn caught_up(&self) -> impl Future<Output = Option<ReadyCheck>> {
        std::future::ready(None)
    }

    /// All metrics in one of the formats.
    fn metrics(&self, format: MetricsFormat) -> impl Future<Output = String>;

    /// The memory of this worker for requests and answers.
    fn budget(&self) -> Budget;

    /// Reserves memory for a request's body before it is buffered. The memory is taken in steps as the body arrives, and given back when
    /// the request is answered or its client is gone.
    ///
    /// # Errors
    /// The limit is reached: `overloaded`.
    fn admit(&self, bytes: usize) -> Result<Reservation, Refusal>;

    /// Notes an answered request.
    fn observe(&self, observation: Observation);

    /// Notes a message of a pipe with so many requests.
    fn observe_piped(&self, _requests: usize) {}

    /// The id of this node, or `router`. Empty: it is not known yet.
    fn own_name(&self) -> String {
        String::new()
    }

    /// The id of a node that [`Stages`] name.
    fn node_name(&self, _node: NodeNumber) -> Option<String> {
        None
    }

    /// The state of the disk, the memory and the certificates.
    fn resources(&self) -> Resources {
        Resources::default()
    }

    /// The locks of transactions in the shards that this node leads.
    fn locks(&self) -> impl Future<Output = LocksView> {
        std::future::ready(LocksView::default())
    }

    /// The streams and consumer groups that matter most in the shards that this node leads.
    fn queues(&self) -> impl Future<Output = QueuesView> {
        std::future::ready(QueuesView::default())
    }

    /// The shard of a key, for routes that explain.
    fn shard_of(&self, key: &Key) -> ShardId;
}
