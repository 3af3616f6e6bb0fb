//! The router's copy of users, roles and signing keys, and how long it is trusted.
//!
//! The copy only proves who a caller is. The node checks that proof against its own accounts, so an old copy gives no access to the
//! cluster, only to what a stream has already received. It could refuse new credentials, which is why the API asks for a refresh first.
//! Refreshes are coalesced: one runs at a time, and it serves all that were asked for before it began.

use std::time::Duration;

use http::header::{AUTHORIZATION, ETAG, IF_NONE_MATCH};
use http::{HeaderValue, Method, StatusCode};
use ringfort_api::{ACCOUNTS_FOR_ROUTERS, refusal_of};
use ringfort_auth::{Accounts, Authenticator, FORWARDED_ANONYMOUS, Trust};
use ringfort_client::{Envelope, Gateway};
use ringfort_listener::clock;
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;
use tokio::sync::Mutex;

use crate::options::RouterOptions;
use crate::view::request;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Wrong credentials cause at most one refresh in this time.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(10);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

const UNKNOWN: &str = "the router has not reached a node yet: check router.nodes";
const OUTDATED: &str =
    "the router has not got users and roles from a node within security.auth_staleness";
const EXPOSED: &str = "authentication is off, and other machines can reach this router: run `ringfort auth enable` on a node, or set security.insecure = true";
const NO_CERTIFICATE: &str = "authentication is on, so the router needs a certificate of the peer CA with the URI router:NAME: set \
    security.peer_ca, peer_cert and peer_key, and use https:// in router.nodes";
const NOT_ACCEPTED: &str = "the nodes do not accept the router's certificate: it must be signed by their security.peer_ca, and be \
    neither expired nor revoked";

/// The copy. All workers share it.
pub(crate) struct AccountsCopy {
    pub(crate) authenticator: Authenticator,
    has_certificate: bool,
    is_required: bool,
    staleness: Duration,
    latest: Mutex<Refresh>,
}

#[derive(Default)]
struct Refresh {
    began: Monotonic,
    /// The entity tag of the copy.
    tag: Option<HeaderValue>,
    /// Why it failed.
    error: Option<Code>,
}

impl AccountsCopy {
    pub(crate) fn new(options: &RouterOptions) -> std::io::Result<Self> {
        // Any other router leaves the decision to the nodes, and has metrics before it reaches one.
        let is_guarded = options.has_certificate() || options.auth.is_required;
        let trust = if is_guarded { Trust::ended(UNKNOWN) } else { Trust::ALWAYS };
        Ok(Self {
            authenticator: Authenticator::new(trust, options.auth.provider()?),
            has_certificate: options.has_certificate(),
            is_required: options.auth.is_required,
            staleness: options.auth.auth_staleness,
            latest: Mutex::default(),
        })
    }

    /// Refreshes the copy regularly, unless another worker has just done so.
    pub(crate) async fn follow(&self, gateway: &Gateway) {
        let mut since = clock::now();
        loop {
            self.refresh(gateway, since).await;
            since = clock::now();
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Returns when a refresh has ended that began at `since` or later. If it failed, the copy and its trust stay as they were.
    pub(crate) async fn refresh(&self, gateway: &Gateway, since: Monotonic) {
        let mut latest = self.latest.lock().await;
        if latest.began >= since {
            return;
        }
        tokio::time::sleep((latest.began + REFRESH_INTERVAL_MIN).since(clock::now())).await;
        let began = clock::now();
        let fetched = self.fetch(gateway, began, &mut latest.tag).await;
        match &fetched {
            Ok(trust) => self.authenticator.set_trust(*trust),
            Err(refusal) if latest.error == Some(refusal.code) => {}
            Err(refusal) => tracing::info!("users and roles cannot be read: {refusal}"),
        }
        (latest.began, latest.error) = (began, fetched.err().map(|refusal| refusal.code));
    }

    /// Updates the accounts, and returns how long they may be used.
    async fn fetch(
        &self,
        gateway: &Gateway,
        began: Monotonic,
        tag: &mut Option<HeaderValue>,
    ) -> Result<Trust, Refusal> {
        if !(self.has_certificate && self.fetch_as_router(gateway, tag).await?) {
            if needs_credentials(gateway).await? {
                return Ok(Trust::ended(if self.has_certificate {
                    NOT_ACCEPTED
                } else {
                    NO_CERTIFICATE
                }));
            }
            if tag.take().is_some() {
                self.replace(Accounts::default());
            }
        }
        Ok(match self.authenticator.accounts().is_enabled {
            true => Trust { until: began + self.staleness, otherwise: OUTDATED },
            false if self.is_required => Trust::ended(EXPOSED),
            // If it is turned on meanwhile, the nodes refuse anonymous requests.
            false => Trust::ALWAYS,
        })
    }

    /// Returns false if the node does not take this process for a router.
    async fn fetch_as_router(
        &self,
        gateway: &Gateway,
        tag: &mut Option<HeaderValue>,
    ) -> Result<bool, Refusal> {
        let known = tag.clone().map(|tag| (IF_NONE_MATCH, tag));
        let envelope = Envelope::new(REFRESH_TIMEOUT).with_headers(known.as_slice());
        let response = gateway.send(envelope, request(Method::GET, ACCOUNTS_FOR_ROUTERS)).await?;
        match response.status() {
            StatusCode::OK => {
                let malformed =
                    || Refusal::new(Code::Internal, "a node has sent malformed users and roles");
                self.replace(Accounts::from_bytes(response.body()).ok_or_else(malformed)?);
                *tag = response.headers().get(ETAG).cloned();
                Ok(true)
            }
            StatusCode::NOT_MODIFIED => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(refusal_of(&response)),
        }
    }

    fn replace(&self, accounts: Accounts) {
        // Before other threads see accounts that allow everything.
        if !accounts.is_enabled && self.is_required {
            self.authenticator.set_trust(Trust::ended(EXPOSED));
        }
        self.authenticator.set_accounts(accounts);
    }
}

/// Whether a node refuses anonymous requests. Every version has this route, and answers it even before its cluster is formed.
async fn needs_credentials(gateway: &Gateway) -> Result<bool, Refusal> {
    let anonymous = [(AUTHORIZATION, HeaderValue::from_static(FORWARDED_ANONYMOUS))];
    let request = request(Method::HEAD, "/openapi.json");
    let response =
        gateway.send(Envelope::new(REFRESH_TIMEOUT).with_headers(&anonymous), request).await?;
    match response.status() {
        StatusCode::OK => Ok(false),
        StatusCode::UNAUTHORIZED => Ok(true),
        _ => Err(refusal_of(&response)),
    }
}
