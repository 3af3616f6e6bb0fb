//! The permissions of a request, for every protocol. Requests reach the data and change the cluster only through here.
//!
//! The caller is found when the head of a request has arrived, and is confirmed when the request is complete. So a client gains nothing
//! by holding back a body until after a revocation.

use std::cell::RefCell;
use std::rc::Rc;

use ringfort_auth::audit::{self, Actor, Attempt};
use ringfort_auth::{Caller, Connection, Verb};
use ringfort_types::request::{
    Batch, BatchResults, Context, Get, Got, List, Operation, OperationResult, Page, Principal,
    Write,
};
use ringfort_types::{Code, Monotonic, Refusal};

use crate::Backend;

/// What a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// No credentials.
    Public,
    /// Any identity.
    Identity,
    /// `read` or `write` on each key that the request touches.
    Keys,
    /// A verb.
    Verb(Verb),
}

/// The credentials of one request, and the caller that they prove.
pub(crate) struct Access<'a> {
    connection: &'a Connection,
    authorization: Option<&'a [u8]>,
    admitted: RefCell<Option<(Rc<Caller>, Permission)>>,
}

impl<'a> Access<'a> {
    pub(crate) fn new(connection: &'a Connection, authorization: Option<&'a [u8]>) -> Self {
        Self { connection, authorization, admitted: RefCell::default() }
    }

    /// Finds the caller, and checks what its route requires.
    pub(crate) async fn admit<B: Backend>(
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
        let caller = match backend.authenticator().known(now, connection, header) {
            Some(caller) => caller,
            None => {
                let clock = || backend.now();
                // Rare and large: its state is not a part of every request's future.
                Box::pin(backend.authenticator().authenticate(
                    clock,
                    deadline(),
                    connection,
                    header,
                ))
                .await?
            }
        };
        self.admitted.replace(Some((Rc::clone(&caller), permission)));
        match permission {
            Permission::Verb(verb) => caller.check(verb, b""),
            _ => Ok(()),
        }
    }

    /// Repeats [`Self::admit`] if anything has changed since. Returns the caller's name.
    pub(crate) async fn confirm<B: Backend>(
        &self,
        backend: &B,
        deadline: Monotonic,
    ) -> Result<Principal, Refusal> {
        let (caller, permission) = self.admitted()?;
        let now = backend.now();
        if !backend.authenticator().is_current(now, self.connection, &caller) {
            self.admit(backend, permission, now, || deadline).await?;
        }
        Ok(self.caller()?.principal.clone())
    }

    pub(crate) fn caller(&self) -> Result<Rc<Caller>, Refusal> {
        self.admitted().map(|(caller, _)| caller)
    }

    fn admitted(&self) -> Result<(Rc<Caller>, Permission), Refusal> {
        let missing = || Refusal::new(Code::Internal, "a public route has asked for its caller");
        self.admitted.borrow().clone().ok_or_else(missing)
    }

    pub(crate) async fn get<B: Backend>(
        &self,
        backend: &B,
        context: &Context,
        get: Get,
    ) -> Result<Got, Refusal> {
        self.caller()?.check(Verb::Read, get.key.as_bytes())?;
        backend.get(context, get).await
    }

    pub(crate) async fn write<B: Backend>(
        &self,
        backend: &B,
        context: &Context,
        write: Write,
    ) -> Result<OperationResult, Refusal> {
        self.check(&write.operation)?;
        backend.write(context, write).await
    }

    /// Executes a batch if all of its operations are allowed.
    pub(crate) async fn batch<B: Backend>(
        &self,
        backend: &B,
        context: &Context,
        batch: Batch,
    ) -> Result<BatchResults, Refusal> {
        for (position, operation) in batch.operations.iter().enumerate() {
            self.check(operation)
                .map_err(|refusal| Refusal { failed_op: Some(position), ..refusal })?;
        }
        backend.batch(context, batch).await
    }

    fn check(&self, operation: &Operation) -> Result<(), Refusal> {
        let verb = if operation.is_write() { Verb::Write } else { Verb::Read };
        self.caller()?.check(verb, operation.key().as_bytes())
    }

    /// Lists the keys that the caller may read. Others are never looked at, so neither a cursor nor the size of a page reveals them.
    pub(crate) async fn list<B: Backend>(
        &self,
        backend: &B,
        context: &Context,
        list: List,
    ) -> Result<Page, Refusal> {
        let caller = self.caller()?;
        let Err(denied) = caller.check(Verb::Read, &list.prefix) else {
            return backend.list(context, list).await;
        };
        let mut readable = caller.rights.readable_within(&list.prefix).peekable();
        readable.peek().ok_or(denied)?;
        let (mut page, mut rest) = (Page::default(), list.clone());
        for prefix in readable.filter(|prefix| may_have_keys(&list, prefix)) {
            if page.more || rest.limit == 0 || rest.bytes_max == 0 {
                page.more = true;
                break;
            }
            let part =
                backend.list(context, List { prefix: prefix.clone(), ..rest.clone() }).await?;
            let bytes = part.items.iter().map(|item| item.key.as_bytes().len() + item.value.len());
            rest.bytes_max = rest.bytes_max.saturating_sub(bytes.sum());
            rest.limit = rest.limit.saturating_sub(part.items.len());
            (page.more, page.staleness_ms) = (part.more, page.staleness_ms.max(part.staleness_ms));
            page.items.extend(part.items);
        }
        Ok(page)
    }

    /// Begins a change in the audit log.
    pub(crate) fn audit<'c>(&self, context: &'c Context, action: String) -> Attempt<'c> {
        let (user, address) = (context.principal.as_str(), self.connection.peer.address);
        Attempt::begin(Actor { user, address }, action)
    }

    /// Writes a refusal to the audit log, if it belongs there.
    pub(crate) fn audit_refusal<B: Backend>(
        &self,
        backend: &B,
        refusal: &Refusal,
        action: impl FnOnce() -> String,
    ) {
        if !matches!(refusal.code, Code::Unauthenticated | Code::PermissionDenied) {
            return;
        }
        let proved = self.caller().ok().map(|caller| caller.principal.as_str().to_owned());
        let user = proved.or_else(|| backend.authenticator().claimed_user(self.authorization?));
        let (user, address) = (&user.unwrap_or_default(), self.connection.peer.address);
        audit::refused(Actor { user, address }, &action(), refusal);
    }
}

/// Whether keys with a prefix can be within the bounds of a listing.
fn may_have_keys(list: &List, prefix: &[u8]) -> bool {
    let reaches = |bound: &[u8]| bound <= prefix || bound.starts_with(prefix);
    reaches(&list.start)
        && list.after.as_ref().is_none_or(|after| reaches(after.as_bytes()))
        && list.end.as_ref().is_none_or(|end| prefix < &end[..])
}
