//! What a service may ask of the shell. The state of a worker's thread implements these traits, and calls are dispatched statically.
//!
//! A trait such as [`HasMirror`] gives the state of one service. A trait such as [`BackupHandles`] names the set of traits that one job needs.
//! A method that waits for another worker fails if that worker hangs, or if the server is stopping.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ringfort_api::{Budget, Watching};
use ringfort_auth::Authenticator;
use ringfort_cluster::control::{ClusterMap, CommandRequest, RecoveryId};
use ringfort_node::{KeyRequest, Member, Wait, WaitResult, WorkerView};
use ringfort_request::{ChangeOutcome, Context, ReadyCheck, Refusal, RequestResult, Stages, Watch};
use ringfort_status::{ClusterReport, ConditionView};
use ringfort_types::{Monotonic, NodeNumber, ShardId};

use crate::node_info::NodeInfo;
use crate::services::accounts::AccountsCopy;
use crate::services::mirror::state::Mirror;
use crate::services::redis::clients::Clients;
use crate::services::redis::state::RedisState;

/// Reads facts about this node, without waiting.
pub(crate) trait NodeView: 'static {
    fn info(&self) -> &NodeInfo;
    /// The newest map that this node knows.
    fn map(&self) -> Arc<ClusterMap>;
    /// The latest recovery that this node has taken part in.
    fn recovery(&self) -> RecoveryId;
    fn memory_limit(&self) -> u64;
    fn has_lost_files(&self) -> bool;
    fn is_stopping(&self) -> bool;
}

/// Executes requests on the shards.
pub(crate) trait Shards: NodeView {
    /// Has the worker that owns the request's shard execute the request, on this thread or another.
    async fn send(&self, context: &Context, request: KeyRequest) -> (RequestResult, Stages);
    /// Adds the reason to a refusal for the lack of a leader. Without a shard, the request may have needed every shard.
    fn explained(&self, shard: Option<ShardId>, refusal: Refusal) -> Refusal;
}

/// Follows the changes of keys and the messages of channels.
pub(crate) trait Watches: NodeView {
    type Watch: Watching;
    fn open_watch(self: &Rc<Self>, watch: &Watch) -> Result<Self::Watch, Refusal>;
    /// For each shard, the position up to which the watch's batches so far have every change.
    fn positions(&self, watch: &Self::Watch) -> Vec<u64>;
}

/// Reads and changes the catalog, through the first worker.
pub(crate) trait Catalog: NodeView {
    /// Reads this node's part in the catalog, which may lack the latest changes.
    async fn on_member<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Member) -> T + Send + 'static,
    ) -> Result<Option<T>, Refusal>;
    /// Waits for the catalog or for other nodes. Fails if the condition does not hold at the deadline.
    async fn wait(&self, wait: Wait, deadline: Monotonic) -> WaitResult;
    /// Submits a command, and waits for the answer of the catalog's leader.
    async fn submit(
        &self,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> Result<ChangeOutcome, Refusal>;
}

/// Reads the state of this node's workers. A function on another worker's thread gets the same handles there as its caller has here.
pub(crate) trait Workers: NodeView {
    fn workers(&self) -> usize;
    /// Whether this is the first worker's thread, which does the work that a node needs only once.
    fn is_first(&self) -> bool;
    /// Reads the state of this thread's worker.
    fn with_worker<T>(&self, used: impl FnOnce(WorkerView<'_>) -> T) -> T;
    /// Runs a function on a worker's thread some time soon, and does not wait for it.
    fn send_call(&self, number: usize, call: impl FnOnce(&Self) + Send + 'static);
    /// Runs a function that only reads on any worker's thread. After a failure, the function may still run later.
    async fn ask<T: Send + 'static>(
        &self,
        number: usize,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Refusal>;

    /// Reads the state of any worker: at once if it is this one, else on its thread.
    async fn on_worker<T: Send + 'static>(
        &self,
        number: usize,
        used: impl FnOnce(WorkerView<'_>) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.ask(number, move |shell| shell.with_worker(used)).await
    }
}

/// Talks to the other members of the cluster.
pub(crate) trait Members: NodeView {
    /// The condition of each member, and of the latest nodes that have left.
    async fn conditions(&self) -> Result<Vec<ConditionView>, Refusal>;
    /// Sends a question on a connection of its own. Returns the node's answer, or the cause of the failure.
    async fn ask_member(&self, node: NodeNumber, question: &[u8]) -> Result<Bytes, String>;
    /// Sends a note about Redis subscribers, which may be lost.
    fn send_note(&self, node: NodeNumber, note: Bytes);
    /// Ends when this node has a newer map than at the time of the call. Works only on the first worker's thread.
    fn map_changed(&self) -> impl Future<Output = ()>;
}

/// Gathers the reports that operators and load balancers get too.
pub(crate) trait Health {
    /// The checks of `/readyz`.
    async fn readiness(&self) -> Vec<ReadyCheck>;
    /// The cluster as this node knows it.
    async fn report(&self) -> Result<ClusterReport, Refusal>;
}

/// Gives this node's copy of the accounts.
pub(crate) trait HasAccounts {
    fn accounts(&self) -> &AccountsCopy;
}

/// Gives the state of the mirror.
pub(crate) trait HasMirror {
    fn mirror(&self) -> &Mirror;
}

/// Gives the state of the Redis service.
pub(crate) trait HasRedis: NodeView {
    fn redis(&self) -> &RedisState;
    /// The connections of this thread's worker.
    fn clients(&self) -> &Clients;
    /// The memory for the requests and replies of this thread's worker.
    fn budget(&self) -> &Budget;
    fn authenticator(&self) -> &Authenticator;
}

/// What the changes of quotas need of the shell.
pub(crate) trait QuotaHandles: Catalog + Workers {
    /// The changes of quotas through this node take turns. Otherwise all but one of them would fail in each round.
    fn quota_turn(&self) -> &tokio::sync::Mutex<()>;
}

/// What the calls of backups need of the shell.
pub(crate) trait BackupHandles: Shards + Catalog + Workers + HasMirror {}

/// What the core of mirrors needs of the shell: it copies keys, quotas and accounts.
pub(crate) trait MirrorHandles: BackupHandles + QuotaHandles + HasAccounts {}

/// What the Redis commands that a node answers by itself need of the shell.
pub(crate) trait CommandHandles:
    HasRedis + HasMirror + Catalog + Workers + Members + Health
{
}
