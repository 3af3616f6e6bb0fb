//! The permissions of a request, for every protocol. Requests reach the data and change the cluster only through here.
//!
//! The caller is found when the head of a request has arrived, and is confirmed when the request is complete. So a client gains nothing
//! by holding back a body until after a revocation.
//!
//! A router's accounts may be a moment old. So it leaves permissions on keys to the node, and refreshes its accounts before it decides
//! anything else or refuses credentials.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use http::HeaderValue;
use ringfort_auth::audit::{self, Actor, Attempt};
use ringfort_auth::{Caller, Connection, Verb};
use ringfort_request::{
    Batch, BatchResults, Cause, Code, Consistency, Context, DeleteRange, Get, GetResult, List,
    Operation, OperationResult, Page, Principal, RangeDeleted, Refusal, Trace, Write,
};
use ringfort_types::{Key, Monotonic, Outcome};

use crate::notes::{Notes, Subject};
use crate::rules::listing::{continues_after, keys_of};
use crate::rules::range_delete::common_prefix;
use crate::rules::writes;
use crate::{Keys, OperationKind, Serving};

/// What a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// No credentials.
    Public,
    /// Any identity.
    Identity,
    /// `read` or `write` on each key that the request touches.
    Keys,
    Verb(Verb),
}

/// The credentials of one request, and the caller that they prove.
pub(crate) struct Access<'a> {
    connection: &'a Connection,
    authorization: Option<&'a [u8]>,
    admitted: RefCell<Option<(Rc<Caller>, Permission)>>,
    /// `None` for an answer that outlasts the handler of its request.
    notes: Option<&'a Notes<'a>>,
}

impl<'a> Access<'a> {
    pub(crate) fn new(
        connection: &'a Connection,
        authorization: Option<&'a [u8]>,
        notes: &'a Notes<'a>,
    ) -> Self {
        Self { connection, authorization, admitted: RefCell::default(), notes: Some(notes) }
    }

    /// The same for an answer that outlasts the handler of its request. The caller has to be [confirmed](Self::confirm).
    pub(crate) fn resume(
        connection: &'a Connection,
        authorization: Option<&'a [u8]>,
        caller: Rc<Caller>,
        permission: Permission,
    ) -> Self {
        Self {
            connection,
            authorization,
            admitted: RefCell::new(Some((caller, permission))),
            notes: None,
        }
    }

    /// Finds the caller, and checks what its route requires.
    pub(crate) async fn admit<B: Serving>(
        &self,
        backend: &B,
        permission: Permission,
        now: Monotonic,
        deadline: impl FnOnce() -> Monotonic,
    ) -> Result<(), Refusal> {
        if permission == Permission::Public {
            return Ok(());
        }
        let (connection, header) = (self.connection, self.authorization);
        let refreshes = backend.upstream().is_some() && permission != Permission::Keys;
        let caller = match backend.authenticator().known(now, connection, header) {
            Some(caller) if !refreshes => caller,
            // Rare and large: its state is not a part of every request's future.
            _ => Box::pin(self.authenticate(backend, refreshes, deadline())).await?,
        };
        self.admitted.replace(Some((Rc::clone(&caller), permission)));
        match permission {
            Permission::Verb(verb) => caller.check(verb, b""),
            _ => Ok(()),
        }
    }

    async fn authenticate<B: Serving>(
        &self,
        backend: &B,
        refreshes: bool,
        deadline: Monotonic,
    ) -> Result<Rc<Caller>, Refusal> {
        let (authenticator, clock) = (backend.authenticator(), || backend.now());
        let find =
            || authenticator.authenticate(clock, deadline, self.connection, self.authorization);
        let Some(upstream) = backend.upstream() else { return find().await };
        if refreshes || authenticator.distrust(clock()).is_some() {
            upstream.refresh_accounts(deadline).await;
            return find().await;
        }
        let used = authenticator.accounts();
        let found = find().await;
        if found.as_ref().is_err_and(|refusal| refusal.code == Code::Unauthenticated) {
            upstream.refresh_accounts(deadline).await;
            if !Arc::ptr_eq(&used, &authenticator.accounts()) {
                return find().await;
            }
        }
        found
    }

    /// Has a node execute the request of a router, and once more if the node's accounts were newer.
    pub(crate) async fn forward<B: Serving, T>(
        &self,
        backend: &B,
        context: &Context,
        mut call: impl AsyncFnMut(&Context) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut renewed = None;
        loop {
            let result = call(renewed.as_ref().unwrap_or(context)).await;
            let is_outdated = result.as_ref().is_err_and(|refusal| {
                matches!(refusal.code, Code::Unauthenticated | Code::Conflict)
                    && refusal.outcome != Some(Outcome::Unknown)
                    && !refusal.is_remembered()
                    && refusal.failed_op.is_none()
            });
            let Some(upstream) = backend.upstream().filter(|_| is_outdated && renewed.is_none())
            else {
                return result;
            };
            upstream.refresh_accounts(context.deadline).await;
            let outcome = result.err().and_then(|refusal| refusal.outcome);
            let principal = self.confirm(backend, context.deadline).await;
            let principal = principal.map_err(|refusal| Refusal { outcome, ..refusal })?;
            renewed = Some(Context { principal, ..context.clone() });
        }
    }

    /// Whether the connection is that of a trusted router.
    pub(crate) fn is_router(&self) -> bool {
        self.connection.peer.router().is_some()
    }

    /// Repeats [`Self::admit`] if anything has changed since. Returns the principal for the backend.
    pub(crate) async fn confirm<B: Serving>(
        &self,
        backend: &B,
        deadline: Monotonic,
    ) -> Result<Principal, Refusal> {
        let (caller, permission) = self.admitted()?;
        let now = backend.now();
        if let Some(notes) = self.notes {
            notes.handed_over.update(|first| first.or(Some(now)));
        }
        if !backend.authenticator().is_current(now, self.connection, &caller) {
            self.admit(backend, permission, now, || deadline).await?;
        }
        let caller = self.caller()?;
        Ok(match backend.upstream() {
            Some(_) => caller.forwarded(self.connection.peer.address),
            None => caller.principal.clone(),
        })
    }

    /// The trace context for the backend. `is_given`: the request has a `traceparent`.
    pub(crate) fn onward_trace(
        &self,
        backend: &impl Serving,
        is_given: bool,
        kind: OperationKind,
    ) -> Trace {
        let has_span = backend.upstream().is_some() && kind != OperationKind::Other;
        self.notes.map_or_default(|notes| notes.onward_trace(is_given, has_span))
    }

    pub(crate) fn note_subject(&self, subject: Subject) {
        if let Some(notes) = self.notes {
            notes.subject.set(subject);
        }
    }

    /// Checks the permission for an operation on a key, and counts it.
    fn check(&self, backend: &impl Serving, verb: Verb, key: &Key) -> Result<(), Refusal> {
        self.caller()?.check(verb, key.as_bytes())?;
        if let Some(notes) = self.notes {
            notes.count(backend, key);
        }
        Ok(())
    }

    /// A write whose result tells something about the value needs both permissions.
    fn check_operation(
        &self,
        backend: &impl Serving,
        operation: &Operation,
    ) -> Result<(), Refusal> {
        if operation.is_write() && operation.reveals_value() {
            self.caller()?.check(Verb::Read, operation.key().as_bytes())?;
        }
        let verb = if operation.is_write() { Verb::Write } else { Verb::Read };
        self.check(backend, verb, operation.key())
    }

    fn check_operations(&self, backend: &impl Serving, all: &[Operation]) -> Result<(), Refusal> {
        all.iter().enumerate().try_for_each(|(position, operation)| {
            self.check_operation(backend, operation)
                .map_err(|refusal| Refusal { failed_op: Some(position), ..refusal })
        })
    }

    fn note_operations(&self, all: &[Operation]) {
        if let Some(first) = all.first() {
            let size = u16::try_from(all.len()).unwrap_or(u16::MAX);
            self.note_subject(Subject::Batch(first.key().clone(), size));
        }
    }

    /// Notes the stages of the backend's call that has just returned this result.
    fn noted<T>(&self, backend: &impl Keys, result: T) -> T {
        if let Some(notes) = self.notes {
            notes.stages.set(backend.take_stages());
        }
        result
    }

    pub(crate) fn caller(&self) -> Result<Rc<Caller>, Refusal> {
        self.admitted().map(|(caller, _)| caller)
    }

    fn admitted(&self) -> Result<(Rc<Caller>, Permission), Refusal> {
        let missing = || Refusal::new(Code::Internal, "a public route has asked for its caller");
        self.admitted.borrow().clone().ok_or_else(missing)
    }

    pub(crate) async fn get<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        get: Get,
    ) -> Result<GetResult, Refusal> {
        self.note_subject(Subject::Key(get.key.clone()));
        if backend.upstream().is_some() {
            let call = async |context: &Context| {
                self.noted(backend, backend.get(context, get.clone()).await)
            };
            return Box::pin(self.forward(backend, context, call)).await;
        }
        match get.consistency {
            Consistency::Linearizable => self.check(backend, Verb::Read, &get.key)?,
            // It is no work for the key's leader.
            Consistency::Stale => self.caller()?.check(Verb::Read, get.key.as_bytes())?,
        }
        self.noted(backend, backend.get(context, get).await)
    }

    pub(crate) async fn write<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        mut write: Write,
    ) -> Result<OperationResult, Refusal> {
        self.note_subject(Subject::Key(write.operation.key().clone()));
        let is_implied = writes::prepare(&mut write.operation, &[])?;
        let mut result = if backend.upstream().is_some() {
            let call = async |context: &Context| {
                self.noted(backend, backend.write(context, write.clone()).await)
            };
            Box::pin(self.forward(backend, context, call)).await
        } else {
            self.check_operation(backend, &write.operation)?;
            self.noted(backend, backend.write(context, write).await)
        };
        if is_implied && let Err(refusal) = &mut result {
            writes::explain(refusal);
        }
        result
    }

    /// Executes a batch if all of its operations are allowed.
    pub(crate) async fn batch<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        mut batch: Batch,
    ) -> Result<BatchResults, Refusal> {
        self.note_operations(&batch.operations);
        let implied = writes::prepare_all(&mut batch.operations)?;
        let results = if backend.upstream().is_some() {
            let call = async |context: &Context| {
                self.noted(backend, backend.batch(context, batch.clone()).await)
            };
            Box::pin(self.forward(backend, context, call)).await
        } else {
            self.check_operations(backend, &batch.operations)?;
            self.noted(backend, backend.batch(context, batch).await)
        };
        let results = implied.explain(results)?;
        if let Some(notes) = self.notes {
            results
                .iter()
                .filter_map(|result| result.as_ref().err())
                .for_each(|of| notes.note_refusal(of));
        }
        Ok(results)
    }

    /// Executes a transaction if all of its checks and operations are allowed.
    pub(crate) async fn txn<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        mut txn: Batch,
    ) -> Result<BatchResults, Refusal> {
        self.note_operations(&txn.operations);
        let implied = writes::prepare_all(&mut txn.operations)?;
        if backend.upstream().is_some() {
            let call = async |context: &Context| {
                self.noted(backend, backend.txn(context, txn.clone()).await)
            };
            return implied.explain(Box::pin(self.forward(backend, context, call)).await);
        }
        self.check_operations(backend, &txn.operations)?;
        implied.explain(self.noted(backend, backend.txn(context, txn).await))
    }

    /// Lists the keys that the caller may read. Others are never looked at, so neither a cursor nor the size of a page reveals them.
    pub(crate) async fn list<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        list: List,
    ) -> Result<Page, Refusal> {
        self.note_subject(Subject::Prefix(list.prefix.clone()));
        if backend.upstream().is_some() {
            let call = async |context: &Context| {
                self.noted(backend, backend.list(context, list.clone()).await)
            };
            return Box::pin(self.forward(backend, context, call)).await.map_err(retryable);
        }
        let caller = self.caller()?;
        let Err(denied) = caller.check(Verb::Read, &list.prefix) else {
            return self.noted(backend, backend.list(context, list).await);
        };
        let mut readable: Vec<_> = caller.rights.readable_within(&list.prefix).collect();
        readable.first().ok_or(denied)?;
        if list.reverse {
            readable.reverse();
        }
        // The router would not notice that keys are missing from its stream.
        if caller.via.as_ref().is_some_and(|via| !via.knows_reads) {
            return Err(Refusal::new(
                Code::Conflict,
                "the user's roles have just changed: try again",
            ));
        }
        let (mut page, mut rest) = (Page::default(), list.clone());
        for prefix in readable.into_iter().filter(|prefix| may_have_keys(&list, prefix)) {
            if page.more || rest.limit == 0 || rest.bytes_max == 0 {
                page.more = true;
                break;
            }
            let part = List { prefix: prefix.clone(), ..rest.clone() };
            let part = self.noted(backend, backend.list(context, part).await)?;
            let bytes = part.items.iter().map(|item| item.key.as_bytes().len() + item.value.len());
            rest.bytes_max = rest.bytes_max.saturating_sub(bytes.sum());
            rest.limit = rest.limit.saturating_sub(part.items.len());
            (page.more, page.staleness_ms) = (part.more, page.staleness_ms.max(part.staleness_ms));
            page.items.extend(part.items);
        }
        Ok(page)
    }

    /// Deletes the first keys of a range, if the caller may write the whole range. A dry run counts them, and also needs `read`.
    pub(crate) async fn delete_range<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        delete: DeleteRange,
    ) -> Result<RangeDeleted, Refusal> {
        self.note_subject(Subject::Prefix(delete.prefix.clone()));
        if backend.upstream().is_some() {
            let call = async |context: &Context| {
                self.noted(backend, backend.delete_range(context, delete.clone()).await)
            };
            return self.forward(backend, context, call).await;
        }
        self.caller()?.check(Verb::Write, common_prefix(&delete))?;
        if !delete.dry_run {
            return self.noted(backend, backend.delete_range(context, delete).await);
        }
        // Counts for chosen prefixes would spell out the names of keys.
        self.caller()?.check(Verb::Read, common_prefix(&delete))?;
        let page = self.noted(backend, backend.list(context, keys_of(&delete)).await)?;
        let next_after = continues_after(&page)?.cloned();
        Ok(RangeDeleted { keys: page.items.len() as u64, next_after, replayed: false })
    }

    /// Runs Redis commands on a node. Only the database's leader knows which keys they touch, so the leader checks the permissions.
    pub(crate) async fn redis<B: Keys>(
        &self,
        backend: &B,
        context: &Context,
        database: u32,
        commands: &[u8],
    ) -> Result<Bytes, Refusal> {
        self.note_subject(Subject::Prefix(ringfort_request::redis::keys::key(database, b"")));
        self.noted(backend, backend.redis(context, &*self.caller()?, database, commands).await)
    }

    /// Begins a change in the audit log.
    pub(crate) fn audit(&self, action: String) -> Attempt {
        Attempt::begin(self.actor(), action)
    }

    pub(crate) fn actor(&self) -> Actor {
        let (caller, peer) = (self.caller().ok(), &self.connection.peer);
        Actor {
            address: caller
                .as_ref()
                .and_then(|caller| caller.via.as_ref()?.address)
                .or(peer.address),
            user: caller.map_or_default(|caller| caller.principal.as_str().to_owned()),
            router: peer.router(),
        }
    }

    /// Writes a refusal to the log, and to the audit log if it belongs there.
    pub(crate) fn log_refusal<B: Serving>(
        &self,
        backend: &B,
        request_id: &HeaderValue,
        refusal: &Refusal,
        action: impl FnOnce() -> String,
    ) {
        let request_id = request_id.to_str().unwrap_or_default();
        let trace_id = || self.notes.and_then(Notes::trace_id);
        if refusal.code == Code::Internal {
            tracing::error!(request_id, trace_id = trace_id(), %refusal, "internal error");
        } else {
            tracing::debug!(request_id, trace_id = trace_id(), %refusal, "refused");
        }
        if !matches!(refusal.code, Code::Unauthenticated | Code::PermissionDenied) {
            return;
        }
        let mut actor = self.actor();
        if actor.user.is_empty()
            && let Some(header) = self.authorization
        {
            actor.user = backend.authenticator().claimed_user(header).unwrap_or_default();
        }
        audit::refused(&actor, &action(), refusal);
    }
}

/// A router and a node that still disagree about a role will agree in a moment.
pub(crate) fn retryable(refusal: Refusal) -> Refusal {
    match refusal.code {
        // Unlike nodes that wait for an upgrade.
        Code::Conflict if !refusal.has_cause(&Cause::NeedsUpgrade) => {
            Refusal { code: Code::Unavailable, ..refusal }
        }
        _ => refusal,
    }
}

/// Whether keys with a prefix can be within the bounds of a listing.
pub(crate) fn may_have_keys(list: &List, prefix: &[u8]) -> bool {
    let reaches = |bound: &[u8]| bound <= prefix || bound.starts_with(prefix);
    reaches(&list.start)
        && list.after.as_ref().is_none_or(|after| match list.reverse {
            false => reaches(after.as_bytes()),
            true => prefix < after.as_bytes(),
        })
        && list.end.as_ref().is_none_or(|end| prefix < &end[..])
}
