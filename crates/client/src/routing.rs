//! Routes requests for keys to the leader of their shard, by a copy of the cluster's shard map and the rules of `ringfort_route`.
//!
//! The copy is refreshed periodically (docs/rfd/0005) with the ETag of the current one, so that the response is 304 while nothing has
//! changed. After a failure the known routes may differ from the map, so the ETag is dropped and the whole map is fetched from the next
//! node. Once a minute another node is asked in any case: a node that is cut off from the cluster, but not from clients, would return
//! its outdated map forever.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::header::{ETAG, IF_NONE_MATCH};
use http::{HeaderValue, Method, StatusCode};
use ringfort_route::{Eligible, RetrySafety, Routes, Target as RouteTarget};
use ringfort_types::{
    Code, Epoch, Key, Monotonic, NamespaceId, NodeNumber, ReplicaId, ShardId, Term, shard_of_token,
};
use tokio::time::Instant;

use crate::call::{self, Bounds, Call};
use crate::cluster::{Cluster, ReplicaStatus};
use crate::endpoint::Endpoint;
use crate::error::Failure;
use crate::pool::Pool;
use crate::wire;

/// The map is refreshed at this interval, because clients are not notified when leaders change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum interval between two refreshes after failures.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The maximum number of consecutive refreshes from the same node.
const SAME_SOURCE_MAX: u32 = 12;
/// The timeout of a refresh. The request that triggered it waits for it.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The shard map that all calls of a client share.
pub(crate) struct Routing {
    origin: Instant,
    state: Mutex<State>,
}

struct State {
    routes: Routes,
    /// The number of shards. 0 if no map was received yet.
    shards: u32,
    nodes: BTreeMap<NodeNumber, Arc<Pool>>,
    /// When the next refresh is due. While one call refreshes the map, the others use the current one.
    due: Instant,
    fetched: Instant,
    /// The ETag of the map, if the routes still agree with it.
    tag: Option<HeaderValue>,
    /// The node that provided the map. Other nodes may know other details, so their maps have other ETags.
    source: Option<Arc<Pool>>,
    /// The number of refreshes from this node.
    refreshes: u32,
    /// Selects the next node if the source does not respond.
    next_source: usize,
}

/// The result of a refresh.
enum Fetched {
    /// A map, with its ETag.
    Map(Cluster, Option<HeaderValue>),
    /// The current map is up to date.
    Unchanged,
    Failed,
}

/// The routing of one call, by the shard of its key.
pub(crate) struct KeyRoute<'a> {
    routing: &'a Routing,
    key: &'a Key,
}

/// The target of a call: a node, and the replica that is expected to lead.
pub(crate) struct Target {
    pub(crate) pool: Arc<Pool>,
    shard: ShardId,
    replica: ReplicaId,
}

impl Routing {
    pub(crate) fn new() -> Self {
        // The seed only determines the jitter, so any number is sufficient if the system has no random bits.
        let routes = Routes::new(None, getrandom::u64().unwrap_or_default());
        let now = Instant::now();
        let state = State {
            routes,
            shards: 0,
            nodes: BTreeMap::new(),
            due: now,
            fetched: now,
            tag: None,
            source: None,
            refreshes: 0,
            next_source: 0,
        };
        Self { origin: now, state: Mutex::new(state) }
    }

    pub(crate) fn route<'a>(&'a self, key: &'a Key) -> KeyRoute<'a> {
        KeyRoute { routing: self, key }
    }

    fn now(&self) -> Monotonic {
        Monotonic(0) + self.origin.elapsed()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic cannot leave the routes inconsistent, so a poisoned lock is usable.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides whether this call refreshes the map. Returns the node to ask, and the ETag of the current map.
    fn begin_fetch(&self, pools: &[Arc<Pool>]) -> Option<(Arc<Pool>, Option<HeaderValue>)> {
        let (now, mut state) = (Instant::now(), self.lock());
        if now < state.due {
            return None;
        }
        // Meanwhile no other call does it.
        state.due = now + FETCH_TIMEOUT;
        let tag = state.tag.clone();
        // `end_fetch` sets the source again. If the call is cancelled, another node is asked next time.
        if let Some(source) = state.source.take()
            && state.refreshes < SAME_SOURCE_MAX
        {
            state.refreshes += 1;
            return Some((source, tag));
        }
        state.refreshes = 1;
        state.next_source = state.next_source.wrapping_add(1);
        let known: Vec<_> = state.nodes.values().chain(pools).collect();
        Some((Arc::clone(known[state.next_source % known.len()]), tag))
    }

    fn end_fetch(&self, fetched: Fetched, source: Arc<Pool>, pools: &[Arc<Pool>]) {
        let (now, mut state) = (Instant::now(), self.lock());
        state.fetched = now;
        let source = match fetched {
            Fetched::Map(cluster, tag) => {
                state.take(&cluster, pools);
                state.tag = tag;
                Some(source)
            }
            // A request has failed meanwhile, so the routes may differ from the map.
            Fetched::Unchanged if state.tag.is_none() => None,
            Fetched::Unchanged => Some(source),
            Fetched::Failed => None,
        };
        state.due = now + if source.is_some() { REFRESH_INTERVAL } else { REFRESH_INTERVAL_MIN };
        state.source = source;
    }
}

impl State {
    fn take(&mut self, cluster: &Cluster, pools: &[Arc<Pool>]) {
        let sound = |replica: &ReplicaStatus| {
            let votes = !matches!(replica.role.as_str(), "learner" | "quarantined" | "closed");
            (ReplicaId(replica.id), votes)
        };
        let placed = cluster.shards.iter().map(|shard| &shard.replicas[..]);
        self.routes.handle_replicas(Epoch(cluster.epoch), placed, sound);
        self.shards = u32::try_from(cluster.shards.len()).unwrap_or(0);
        let mut numbers = BTreeMap::new();
        for shard in &cluster.shards {
            for replica in &shard.replicas {
                numbers.insert(replica.node.as_str(), ReplicaId(replica.id).node());
            }
            let leads = |replica: &&ReplicaStatus| shard.leader.as_ref() == Some(&replica.node);
            if let Some(leader) = shard.replicas.iter().find(leads) {
                // Without a term, the leader is used only if none is known.
                let (shard_id, term) = (ShardId(shard.shard), Term(shard.term.unwrap_or(0)));
                self.routes.handle_leader(shard_id, ReplicaId(leader.id), term);
            }
        }
        let mut nodes = BTreeMap::new();
        for node in &cluster.nodes {
            let (Some(number), Ok(endpoint)) = (numbers.get(&*node.id), node.client.parse()) else {
                continue;
            };
            // The scheme is that of the given endpoints, whatever the map says.
            let endpoint = Endpoint::with_tls(endpoint, pools[0].endpoint().is_tls());
            // Existing connections are kept and shared with those to the endpoints.
            let known = self.nodes.get(number).into_iter().chain(pools);
            let pool = known.into_iter().find(|pool| *pool.endpoint() == endpoint).cloned();
            if let Some(pool) = pool.or_else(|| pools[0].sibling(endpoint).map(Arc::new)) {
                nodes.insert(*number, pool);
            }
        }
        self.nodes = nodes;
    }
}

async fn fetch(pool: &Pool, bounds: Bounds, tag: Option<HeaderValue>, until: Instant) -> Fetched {
    let mut call = Call::new(Method::GET, "/v1/cluster/map".into(), RetrySafety::Read);
    let is_tagged = tag.is_some();
    if let Some(tag) = tag {
        call = call.header(IF_NONE_MATCH, tag);
    }
    match call::attempt(pool, bounds, &call, until, until).await {
        Ok(answer) if answer.status.is_success() => match wire::json(&answer.body) {
            Ok(cluster) => Fetched::Map(cluster, answer.headers.get(ETAG).cloned()),
            Err(_) => Fetched::Failed,
        },
        Ok(answer) if answer.status == StatusCode::NOT_MODIFIED && is_tagged => Fetched::Unchanged,
        Ok(_) | Err(_) => Fetched::Failed,
    }
}

impl KeyRoute<'_> {
    /// Refreshes the map if this is due and no other call does it. If the refresh fails, the call uses the current map.
    pub(crate) async fn refresh(&self, pools: &[Arc<Pool>], bounds: Bounds, deadline: Instant) {
        let Some((pool, tag)) = self.routing.begin_fetch(pools) else { return };
        let until = deadline.min(Instant::now() + FETCH_TIMEOUT);
        let fetch = fetch(&pool, bounds, tag, until);
        let fetched = tokio::time::timeout_at(until, fetch).await.unwrap_or(Fetched::Failed);
        self.routing.end_fetch(fetched, pool, pools);
    }

    /// Returns the target of the next attempt. `None`: use any endpoint.
    pub(crate) fn target(&self) -> Option<Target> {
        let (now, mut state) = (self.routing.now(), self.routing.lock());
        if state.shards == 0 {
            return None;
        }
        let shard = shard_of_token(self.key.token(NamespaceId::default()), state.shards);
        // Nodes forward requests, so any replica can be tried without a pause if no leader is known.
        match state.routes.target(now, shard, Eligible::AnyReplica) {
            RouteTarget::Replica(replica) => {
                let pool = state.nodes.get(&replica.node()).cloned()?;
                Some(Target { pool, shard, replica })
            }
            RouteTarget::Wait(_) => None,
        }
    }

    /// Handles a response of the target.
    pub(crate) fn handle_answer(&self, target: &Target) {
        self.routing.lock().routes.handle_reachable(target.replica.node());
    }

    /// Handles a failed attempt.
    pub(crate) fn handle_failure(&self, target: &Target, failure: &Failure) {
        let (now, mut state) = (self.routing.now(), self.routing.lock());
        let node = target.replica.node();
        match failure {
            Failure::NotSent(_) | Failure::Lost(_) | Failure::TimedOut { sent: false, .. } => {
                state.routes.handle_unreachable(now, node);
            }
            Failure::TimedOut { sent: true, .. } => state.routes.handle_timeout(now, node),
            Failure::Refused(rejection) => {
                state.routes.handle_reachable(node);
                // Other refusals concern the request, not the leader.
                if rejection.refusal.code != Code::Unavailable {
                    return;
                }
            }
            Failure::Malformed(_) | Failure::Invalid(_) => return,
        }
        state.routes.handle_not_leader(target.shard, target.replica, None);
        (state.tag, state.source) = (None, None);
        state.due = state.due.min(state.fetched + REFRESH_INTERVAL_MIN);
    }
}
