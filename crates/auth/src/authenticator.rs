//! Finds the caller of a request. All threads of a node share one authenticator.
//!
//! A connection remembers its latest caller. A request with the same credentials then costs a comparison, and takes no lock.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest;
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;
use tokio::sync::Notify;

use crate::accounts::{Accounts, ROOT};
use crate::caller::{Caller, CredentialKind};
use crate::change::is_name;
use crate::clock::unix_seconds;
use crate::credentials::{Credentials, unauthenticated};
use crate::forwarded::FORWARDED_ANONYMOUS;
use crate::old_password::Uses;
use crate::password::{Password, PasswordHash, Passwords, Sent};
use crate::peer::Peer;
use crate::provider::{Provider, ProviderStatus};
use crate::snapshot::{Snapshot, has_expired};
use crate::throttle;
use crate::token;

/// The most verified tokens that are remembered.
const TOKENS_MAX: usize = 1024;
/// How long a request waits for accounts that were never confirmed, as after a start.
const TRUST_WAIT: Duration = Duration::from_millis(500);

/// How long the accounts may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trust {
    /// Until this time.
    pub until: Monotonic,
    /// Why requests are refused afterwards.
    pub otherwise: &'static str,
}

impl Trust {
    /// Without a limit.
    pub const ALWAYS: Self = Self { until: Monotonic(u64::MAX), otherwise: "" };

    /// Not now, for a reason. Unlike with [`Self::never`], requests do not wait for a change.
    #[must_use]
    pub const fn ended(otherwise: &'static str) -> Self {
        Self { until: Monotonic(1), otherwise }
    }

    /// Not at all, for a reason.
    #[must_use]
    pub const fn never(otherwise: &'static str) -> Self {
        Self { until: Monotonic(0), otherwise }
    }
}

/// What the authenticator knows about one connection.
#[derive(Default)]
pub struct Connection {
    /// The client.
    pub peer: Peer,
    latest: RefCell<Option<Latest>>,
}

struct Latest {
    header: Option<Box<[u8]>>,
    caller: Rc<Caller>,
}

impl Connection {
    /// A connection without a request so far.
    #[must_use]
    pub fn new(peer: Peer) -> Self {
        Self { peer, latest: RefCell::default() }
    }

    /// The latest caller, if it sent the same header. It may be outdated.
    fn caller_with(&self, header: Option<&[u8]>) -> Option<Rc<Caller>> {
        let latest = self.latest.borrow();
        let latest = latest.as_ref()?;
        let is_same = match (latest.header.as_deref(), header) {
            (Some(known), Some(sent)) => verify_slices_are_equal(known, sent).is_ok(),
            (known, sent) => known.is_none() && sent.is_none(),
        };
        is_same.then(|| Rc::clone(&latest.caller))
    }

    fn certified_user(&self) -> Result<Arc<str>, Refusal> {
        let certificate = self.peer.certificate.as_ref().ok_or_else(|| {
            unauthenticated(
                "the request has no credentials: send a password, a token or a client certificate",
            )
        })?;
        certificate.user().map_err(unauthenticated)
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Finds the callers of requests.
pub struct Authenticator {
    state: Mutex<State>,
    /// Counts the changes of the accounts.
    generation: AtomicU64,
    trusted_until: AtomicU64,
    trust_changed: Notify,
    passwords: Passwords,
    old_uses: Uses,
    provider: Option<Provider>,
}

#[derive(Default)]
struct State {
    accounts: Arc<Accounts>,
    distrust: &'static str,
    /// Callers by the digest of their token.
    tokens: HashMap<Box<[u8]>, Caller>,
}

impl Authenticator {
    /// An authenticator with empty accounts: authentication is off.
    #[must_use]
    pub fn new(trust: Trust, provider: Option<Provider>) -> Self {
        Self {
            state: Mutex::new(State { distrust: trust.otherwise, ..State::default() }),
            generation: AtomicU64::new(0),
            trusted_until: AtomicU64::new(trust.until.0),
            trust_changed: Notify::new(),
            passwords: Passwords::default(),
            old_uses: Uses::default(),
            provider,
        }
    }

    /// The present accounts.
    pub fn accounts(&self) -> Arc<Accounts> {
        Arc::clone(&self.state().accounts)
    }

    /// Replaces the accounts. Every later decision on any thread uses them.
    pub fn set_accounts(&self, accounts: Accounts) {
        self.old_uses.retain(&accounts);
        let mut state = self.state();
        state.accounts = Arc::new(accounts);
        self.generation.fetch_add(1, Ordering::SeqCst);
    }

    /// Sets how long the accounts may be used.
    pub fn set_trust(&self, trust: Trust) {
        self.state().distrust = trust.otherwise;
        self.trusted_until.store(trust.until.0, Ordering::SeqCst);
        self.trust_changed.notify_waiters();
    }

    /// Why the accounts may not be used now, if so.
    pub fn distrust(&self, now: Monotonic) -> Option<&'static str> {
        (now.0 >= self.trusted_until.load(Ordering::SeqCst)).then(|| self.state().distrust)
    }

    /// The state of the identity provider. Without one it is empty.
    pub fn provider_status(&self) -> ProviderStatus {
        self.provider.as_ref().map_or_default(Provider::status)
    }

    /// Computes the hash of a new password on another thread.
    ///
    /// # Errors
    /// See [`Password::hash`].
    pub async fn hash(&self, password: Password) -> Result<PasswordHash, Refusal> {
        self.passwords.hash(password).await
    }

    /// The same for [`Change::KeepOld`](crate::Change::KeepOld), with the salt of the user's present password.
    ///
    /// # Errors
    /// See [`Password::hash`].
    pub async fn hash_for(&self, user: &str, password: Password) -> Result<PasswordHash, Refusal> {
        match self.accounts().users.get(user).and_then(|user| user.password.clone()) {
            Some(present) => self.passwords.hash_like(password, present).await,
            None => self.hash(password).await,
        }
    }

    /// For each old password that this process has accepted, its serial number and the seconds since its last use. A check of an open
    /// connection counts as a use, because that connection ends with the password.
    pub fn old_passwords_idle(&self) -> BTreeMap<u64, u64> {
        self.old_uses.idle_seconds()
    }

    /// The caller of a request, if the connection's previous one had the same credentials and nothing has changed since.
    pub fn known(
        &self,
        now: Monotonic,
        connection: &Connection,
        header: Option<&[u8]>,
    ) -> Option<Rc<Caller>> {
        connection.caller_with(header).filter(|caller| self.is_current(now, connection, caller))
    }

    /// Whether a caller that was found earlier still has the same rights.
    pub fn is_current(&self, now: Monotonic, connection: &Connection, caller: &Caller) -> bool {
        if let Some(last_use) = &caller.old_use {
            last_use.note();
        }
        self.distrust(now).is_none()
            && self.is_unchanged(caller)
            && match caller.via {
                Some(_) => {
                    connection.peer.router().is_some()
                        && !connection.peer.forwards_revoked(&caller.certificates)
                }
                None => {
                    caller.kind != CredentialKind::Certificate
                        || connection.certified_user().is_ok()
                }
            }
    }

    /// Finds the caller of a request. `header` is its `Authorization`, which takes precedence over a certificate.
    ///
    /// # Errors
    /// `unauthenticated`: the credentials are missing or wrong. `unavailable` or `overloaded`: this node cannot decide in time.
    pub async fn authenticate(
        &self,
        clock: impl Fn() -> Monotonic,
        deadline: Monotonic,
        connection: &Connection,
        header: Option<&[u8]>,
    ) -> Result<Rc<Caller>, Refusal> {
        self.await_first_trust(TRUST_WAIT.min(deadline.since(clock()))).await;
        loop {
            if let Some(why) = self.distrust(clock()) {
                return Err(Refusal::new(Code::Unavailable, why));
            }
            // In this order: a caller may have newer accounts than its generation says, but never older ones.
            let snapshot = Snapshot { generation: self.generation(), accounts: self.accounts() };
            let find = self.find(&snapshot, connection, header);
            let found = tokio::time::timeout(deadline.since(clock()), find).await;
            let caller = Rc::new(self.limit_old(&snapshot, found.map_err(|_| too_late(header))??));
            let is_kept = caller.kind != CredentialKind::None
                || header == Some(FORWARDED_ANONYMOUS.as_bytes());
            let kept = header.filter(|_| is_kept).map(Box::from);
            connection.latest.replace(Some(Latest { header: kept, caller: Rc::clone(&caller) }));
            // The accounts may have changed while a password was checked.
            if self.distrust(clock()).is_none() && caller.generation == self.generation() {
                return Ok(caller);
            }
        }
    }

    /// The user that a header names, for the audit log. Only an existing one: another name may be a password in the wrong place.
    pub fn claimed_user(&self, header: &[u8]) -> Option<String> {
        let Ok(Credentials::Basic { user, .. }) = Credentials::parse(header) else { return None };
        self.accounts().users.contains_key(&user).then_some(user)
    }

    async fn await_first_trust(&self, longest: Duration) {
        let changed = pin!(self.trust_changed.notified());
        if self.trusted_until.load(Ordering::SeqCst) == 0 {
            // The caller looks at the trust in both cases.
            let _ = tokio::time::timeout(longest, changed).await;
        }
    }

    /// Makes a caller with an old password, or with a token of that password, expire with the password, and records the use.
    fn limit_old(&self, snapshot: &Snapshot, caller: Caller) -> Caller {
        let user = snapshot.accounts.users.get(caller.principal.as_str());
        let has_password = matches!(caller.kind, CredentialKind::Password | CredentialKind::Token);
        let old = user.and_then(|user| user.old.as_ref());
        let Some(old) = old.filter(|old| has_password && old.serial == caller.serial) else {
            return caller;
        };
        let last_use = self.old_uses.of(old.serial);
        last_use.note();
        let expires = Some(caller.expires.map_or(old.expires, |own| own.min(old.expires)));
        Caller { expires, old_use: Some(last_use), ..caller }
    }

    async fn find(
        &self,
        snapshot: &Snapshot,
        connection: &Connection,
        header: Option<&[u8]>,
    ) -> Result<Caller, Refusal> {
        if !snapshot.accounts.is_enabled {
            return Ok(snapshot.caller("", CredentialKind::None, Some(vec![ROOT.to_owned()])));
        }
        if let Some(router) = connection.peer.router() {
            let caller = snapshot.of_router(&router, header)?;
            if connection.peer.forwards_revoked(&caller.certificates) {
                return Err(unauthenticated(
                    "the client certificate is revoked: connect again with a new one",
                ));
            }
            let is_user = header.is_some() && caller.kind == CredentialKind::Certificate;
            if is_user && caller.certificates.is_empty() {
                // The node could not look the certificate up in its revocation lists.
                return Err(unauthenticated(format!(
                    "the router {router} does not forward the client's certificate: upgrade it to version 0.4.0 or later"
                )));
            }
            return Ok(caller);
        }
        match header.map(Credentials::parse).transpose()? {
            None => {
                let caller = snapshot.certified(&connection.certified_user()?)?;
                let certificates = connection.peer.certificate.as_ref().map(|own| own.path());
                Ok(Caller { certificates: certificates.unwrap_or_default(), ..caller })
            }
            Some(Credentials::Bearer(token)) => self.find_bearer(snapshot, token).await,
            Some(Credentials::Basic { user: name, password }) => {
                let wrong = || unauthenticated("the user or the password is wrong");
                let user = snapshot.accounts.users.get(&name);
                let earlier = connection.caller_with(header).map(|caller| caller.serial);
                let serial = match earlier.filter(|it| user.is_some_and(|user| user.accepts(*it))) {
                    Some(proved) => Some(proved),
                    None if is_name(&name) => {
                        let hash = user.and_then(|user| user.password.as_ref());
                        let old = user.and_then(|user| user.old_password(unix_seconds()));
                        let (address, old_hash) = (connection.peer.address, old.map(|it| &it.hash));
                        match self
                            .passwords
                            .verify(address, &name, hash, old_hash, password)
                            .await?
                        {
                            Sent::Wrong => None,
                            Sent::Present => user.map(|user| user.serial),
                            Sent::Old => old.map(|old| old.serial),
                        }
                    }
                    None => None,
                };
                let serial = serial.ok_or_else(wrong)?;
                Ok(Caller { serial, ..snapshot.caller(&name, CredentialKind::Password, None) })
            }
        }
    }

    async fn find_bearer(&self, snapshot: &Snapshot, token: &str) -> Result<Caller, Refusal> {
        let digest = digest::digest(&digest::SHA256, token.as_bytes());
        let known = self.state().tokens.get(digest.as_ref()).cloned();
        if let Some(caller) = known.filter(|caller| self.is_unchanged(caller)) {
            return Ok(caller);
        }
        let header = jsonwebtoken::decode_header(token).map_err(|error| token::refused(&error))?;
        let caller = if header.typ.as_deref() == Some(token::TYPE) {
            let claims = token::verify(&snapshot.accounts, &header, token)?;
            let caller = snapshot.caller(&claims.sub, CredentialKind::Token, None);
            let key = header.kid.and_then(|id| id.parse().ok());
            // A remembered token must end with its password too.
            let caller = Caller { expires: Some(claims.exp), serial: claims.serial, key, ..caller };
            self.limit_old(snapshot, caller)
        } else {
            let provider = self.provider.as_ref().ok_or_else(|| {
                unauthenticated(
                    "the token is not one of this cluster, and neither security.jwks_file nor jwks_url is set",
                )
            })?;
            snapshot.external(provider.verify(&header, token).await?)?
        };
        if has_expired(&caller) {
            return Err(unauthenticated("the token has expired"));
        }
        let mut state = self.state();
        if state.tokens.len() >= TOKENS_MAX {
            state.tokens.clear();
        }
        state.tokens.insert(digest.as_ref().into(), caller.clone());
        Ok(caller)
    }

    fn is_unchanged(&self, caller: &Caller) -> bool {
        caller.generation == self.generation() && !has_expired(caller)
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
            + self.provider.as_ref().map_or(0, Provider::generation)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The refusal of credentials that were not checked before the deadline.
fn too_late(header: Option<&[u8]>) -> Refusal {
    match header.map(Credentials::parse) {
        Some(Ok(Credentials::Bearer(_))) => Refusal::new(
            Code::Unavailable,
            "the keys of the identity provider were not read in time",
        ),
        _ => throttle::too_many(),
    }
}
