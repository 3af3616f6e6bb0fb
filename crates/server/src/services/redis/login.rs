//! The credentials of a connection. They are checked again whenever the accounts change, so a revocation reaches open connections.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringfort_auth::audit::{self, Actor};
use ringfort_auth::{Authenticator, Caller, Peer, Verb};
use ringfort_listener::clock;
use ringfort_redis::connection::PATIENCE;
use ringfort_request::redis::Grants;
use ringfort_request::redis::keys::PREFIX;
use ringfort_request::{Code, Principal, Refusal};
use ringfort_types::Monotonic;

/// The pause before the next check, if the node could not decide.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Login {
    connection: ringfort_auth::Connection,
    /// The accepted credentials, in the form of an `Authorization` header.
    header: RefCell<Option<Vec<u8>>>,
    caller: RefCell<Option<Rc<Caller>>>,
}

impl Login {
    pub(super) fn new(peer: Peer) -> Self {
        let connection = ringfort_auth::Connection::new(peer);
        Self { connection, header: RefCell::default(), caller: RefCell::default() }
    }

    pub(super) fn is_authenticated(&self) -> bool {
        self.caller.borrow().is_some()
    }

    /// Whether the connection has a caller whose permissions are unchanged.
    pub(super) fn is_current(&self, authenticator: &Authenticator, now: Monotonic) -> bool {
        let caller = self.caller.borrow();
        caller.as_ref().is_some_and(|it| authenticator.is_current(now, &self.connection, it))
    }

    /// Whether the connection may have been revoked, and the node can decide that now.
    pub(super) fn is_outdated(&self, authenticator: &Authenticator, now: Monotonic) -> bool {
        self.is_authenticated()
            && !self.is_current(authenticator, now)
            && authenticator.distrust(now).is_none()
    }

    pub(super) fn principal(&self) -> Principal {
        self.caller.borrow().as_ref().map_or_default(|caller| caller.principal.clone())
    }

    pub(super) fn may(&self, verb: Verb) -> bool {
        self.caller.borrow().as_ref().is_some_and(|caller| caller.rights.allows(verb, b""))
    }

    /// The prefixes that the caller may read and write. `None`: every Redis key.
    pub(super) fn grants(&self) -> Option<Grants> {
        self.caller.borrow().as_deref().map_or_else(|| Some(Grants::default()), grants_of)
    }

    /// Finds the caller with the present accounts.
    ///
    /// # Errors
    /// The credentials were accepted before and are not any more, or the node cannot decide.
    pub(super) async fn refresh(&self, authenticator: &Authenticator) -> Result<(), Refusal> {
        let header = self.header.borrow().clone();
        match self.authenticate(authenticator, header).await {
            Err(refusal) if refusal.code == Code::Unauthenticated && !self.is_authenticated() => {
                Ok(())
            }
            result => result.inspect_err(|refusal| self.audit("Redis connection", refusal)),
        }
    }

    /// Checks the arguments of `AUTH`. After a refusal, the connection keeps its previous caller.
    ///
    /// # Errors
    /// The credentials are wrong, or the node cannot decide.
    pub(super) async fn log_in(
        &self,
        authenticator: &Authenticator,
        user: &[u8],
        secret: &[u8],
    ) -> Result<(), Refusal> {
        let header = header_of(user, secret);
        self.authenticate(authenticator, Some(header.clone())).await.inspect_err(|refusal| {
            let user = authenticator.claimed_user(&header).unwrap_or_default();
            audit::refused(&Actor { user, ..self.actor() }, "Redis AUTH", refusal);
        })
    }

    pub(super) fn log_out(&self) {
        self.header.take();
        self.caller.take();
    }

    pub(super) fn audit(&self, action: &str, refusal: &Refusal) {
        audit::refused(&self.actor(), action, refusal);
    }

    pub(super) fn actor(&self) -> Actor {
        let user = self.principal().as_str().to_owned();
        Actor { user, address: self.connection.peer.address, router: None }
    }

    /// Waits while the node's copy of the accounts is not trusted, or other logins have their turn. An election of the catalog is thus only a
    /// pause.
    async fn authenticate(
        &self,
        authenticator: &Authenticator,
        header: Option<Vec<u8>>,
    ) -> Result<(), Refusal> {
        let (deadline, sent) = (clock::now() + PATIENCE, header.as_deref());
        loop {
            match authenticator.authenticate(clock::now, deadline, &self.connection, sent).await {
                Ok(caller) => {
                    self.caller.replace(Some(caller));
                    self.header.replace(header);
                    return Ok(());
                }
                Err(refusal)
                    if refusal.code.is_transient() && clock::now() + RETRY_PAUSE < deadline =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(refusal) => return Err(refusal),
            }
        }
    }
}

/// The prefixes that a caller may read and write. `None`: every Redis key.
pub(super) fn grants_of(caller: &Caller) -> Option<Grants> {
    let prefixes = |verb: Verb| {
        let grants = caller.rights.grants().iter();
        let granted = grants.filter(|grant| grant.verbs().any(|known| known == verb));
        granted.filter_map(|grant| grant.prefix.clone()).collect()
    };
    let has_all = [Verb::Read, Verb::Write].iter().all(|it| caller.rights.allows(*it, PREFIX));
    (!has_all).then(|| Grants { read: prefixes(Verb::Read), write: prefixes(Verb::Write) })
}

/// Clients send a token as the password of the user `default`. Every token is a JWT: three parts, the first of which encodes `{"`.
fn header_of(user: &[u8], secret: &[u8]) -> Vec<u8> {
    let is_token = secret.starts_with(b"eyJ") && secret.split(|byte| *byte == b'.').count() == 3;
    if user == b"default" && is_token {
        return [b"Bearer ", secret].concat();
    }
    // No user has a colon in its name, and a colon would move the start of the password.
    let user = if user.contains(&b':') { &[] } else { user };
    format!("Basic {}", STANDARD.encode([user, b":", secret].concat())).into_bytes()
}
