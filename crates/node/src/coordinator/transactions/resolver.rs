//! Ends locks: after a decision, and from the records of the shards if their coordinator is lost.
//!
//! - A home sends its commit to each lock until all have ended. Then it forgets the commit.
//! - An abort is sent once. A shard with an old lock asks the home, and drops the lock if that neither runs nor has committed it.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_replica::Replica;
use ringfort_request::{Context, Identity, Principal, Trace, TxnId, TxnRequest, TxnStep};
use ringfort_types::{Monotonic, ShardId};

use super::sent::{Errand, Requests, Sent};
use crate::guard::{NodeGuard, NodeGuards};

/// A shard asks about a lock of this age.
const INQUIRY_AGE: Duration = Duration::from_millis(500);
/// The pause before an errand is repeated.
const PAUSE: Duration = Duration::from_millis(250);
/// How often resolved commits are forgotten. That costs an entry in every shard that has such a commit.
const FORGET_EVERY: Duration = Duration::from_millis(150);
// A resolved commit is forgotten before a survey would send it again.
const _: () = assert!(FORGET_EVERY.as_millis() < PAUSE.as_millis());
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most commits and inquiries under way that a survey adds to.
const ERRANDS_MAX: usize = 1024;
/// The name under which errands are sent. No user can have it.
const PRINCIPAL: &str = "(transactions)";

/// The requests for one record that have no result yet.
#[derive(Debug)]
struct Open {
    requests: usize,
    has_failed: bool,
}

/// A record is named by its attempt and its shard.
#[derive(Debug)]
pub(super) struct Resolver {
    guards: NodeGuards,
    principal: Principal,
    open: BTreeMap<(TxnId, ShardId), Open>,
    /// Records that surveys skip, each until the given time.
    resting: BTreeMap<(TxnId, ShardId), Monotonic>,
    /// The resolved commits, grouped by home shard. A survey soon tells each home shard to forget its commits.
    resolved: BTreeMap<ShardId, Vec<TxnId>>,
    next_forget: Monotonic,
    pub(super) orphans: u64,
}

impl Resolver {
    pub(super) fn new(guards: NodeGuards) -> Self {
        let (open, resting, resolved) = Default::default();
        Self {
            guards,
            principal: Principal(Some(PRINCIPAL.into())),
            open,
            resting,
            resolved,
            next_forget: Monotonic::default(),
            orphans: 0,
        }
    }

    fn send(
        &self,
        now: Monotonic,
        errand: Errand,
        shard: ShardId,
        step: TxnStep,
        requests: &mut Requests,
    ) {
        let (principal, trace) = (self.principal.clone(), Trace::default());
        let context = Context { arrived: now, deadline: now + TIMEOUT, principal, trace };
        let request = TxnRequest {
            shard,
            step,
            identity: Identity::None,
            operations: Vec::new(),
            share_bytes: None,
        };
        requests.push((Sent::Errand(errand), context, request));
    }

    /// Drops the locks of an attempt that will never commit.
    pub(super) fn abort(
        &self,
        now: Monotonic,
        id: TxnId,
        shards: Vec<ShardId>,
        requests: &mut Requests,
    ) {
        for shard in shards {
            self.send(now, Errand::Other, shard, TxnStep::Resolve { id, commit: None }, requests);
        }
    }

    /// Applies the locks of an attempt that has committed, unless that is under way.
    pub(super) fn commit(
        &mut self,
        now: Monotonic,
        id: TxnId,
        locks: &[(ShardId, u64)],
        requests: &mut Requests,
    ) {
        if locks.is_empty() || !self.begin((id, id.home), locks.len()) {
            return;
        }
        for (shard, number) in locks {
            self.send(
                now,
                Errand::Commit(id),
                *shard,
                TxnStep::Resolve { id, commit: Some(*number) },
                requests,
            );
        }
    }

    /// Begins the requests for a record, if it has none and does not rest.
    fn begin(&mut self, record: (TxnId, ShardId), requests: usize) -> bool {
        let is_free = !self.open.contains_key(&record) && !self.resting.contains_key(&record);
        if is_free {
            self.open.insert(record, Open { requests, has_failed: false });
        }
        is_free
    }

    pub(super) fn handle_result(
        &mut self,
        now: Monotonic,
        errand: Errand,
        is_done: bool,
        requests: &mut Requests,
    ) {
        let (id, shard) = match errand {
            Errand::Commit(id) => (id, id.home),
            Errand::Inquiry(id, shard) => (id, shard),
            Errand::Other => return,
        };
        let Some(open) = self.open.get_mut(&(id, shard)) else { return };
        (open.requests, open.has_failed) = (open.requests - 1, open.has_failed || !is_done);
        if open.requests > 0 {
            return;
        }
        let has_failed = open.has_failed;
        self.open.remove(&(id, shard));
        self.resting.insert((id, shard), now + PAUSE);
        match errand {
            Errand::Commit(_)
                if !has_failed || !self.guards.has(NodeGuard::CommitsOutlastLocks) =>
            {
                self.resolved.entry(shard).or_default().push(id);
            }
            Errand::Inquiry(..)
                if !has_failed || !self.guards.has(NodeGuard::LocksAskTheirHome) =>
            {
                self.orphans += 1;
                self.abort(now, id, vec![shard], requests);
            }
            _ => {}
        }
    }

    /// Looks at the records of the shards that this worker leads.
    pub(super) fn survey<'a>(
        &mut self,
        now: Monotonic,
        replicas: impl Iterator<Item = (ShardId, &'a Replica)>,
        requests: &mut Requests,
    ) {
        if now >= self.next_forget {
            self.next_forget = now + FORGET_EVERY;
            for (home, ids) in std::mem::take(&mut self.resolved) {
                // Otherwise a survey would resolve them again while the entry is on its way to a distant site.
                self.resting.extend(ids.iter().map(|id| ((*id, home), now + PAUSE)));
                self.send(now, Errand::Other, home, TxnStep::Forget(ids), requests);
            }
        }
        self.resting.retain(|_, until| *until > now);
        for (shard, replica) in replicas {
            for (id, locks) in replica.state().commits() {
                if self.open.len() < ERRANDS_MAX {
                    self.commit(now, id, locks, requests);
                }
            }
            for id in replica.state().locks(now, INQUIRY_AGE).map(|lock| lock.id) {
                if self.open.len() < ERRANDS_MAX && self.begin((id, shard), 1) {
                    self.send(
                        now,
                        Errand::Inquiry(id, shard),
                        id.home,
                        TxnStep::Inquire(id),
                        requests,
                    );
                }
            }
        }
    }
}
