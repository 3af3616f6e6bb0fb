//! A client's certificate, on a connection that may outlive the trust in it.
//!
//! The chain is verified for the first request, because a resumed handshake verifies nothing. It is verified again after each reload,
//! and when one of its certificates ends. Any other request only reads the clock and one atomic number.

use std::cell::RefCell;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use tokio::sync::watch;

use crate::expiry::{Period, seconds};
use crate::ids::CertificateId;
use crate::listener::ListenerTls;
use crate::names;
use crate::routers::RouterTrust;
use crate::trust::Trust;

/// The certificate that a client has proved to own.
#[derive(Debug)]
pub struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    tls: RefCell<watch::Receiver<Arc<ListenerTls>>>,
    /// The router that it names, verified or not.
    router: Option<Arc<str>>,
    routers: Option<RefCell<RouterTrust>>,
    verdict: RefCell<Option<Verdict>>,
}

#[derive(Debug)]
struct Verdict {
    name: Result<Arc<str>, String>,
    /// The certificates that it depends on.
    path: Vec<CertificateId>,
    /// The last second in which it holds.
    until: i64,
}

impl ClientCertificate {
    /// A chain from a completed handshake, to be judged by these files from now on.
    #[must_use]
    pub fn new(chain: &[CertificateDer<'static>], tls: watch::Receiver<Arc<ListenerTls>>) -> Self {
        let router = chain.first().and_then(names::router_name);
        let routers = router.as_ref().and_then(|_| tls.borrow().routers.clone()).map(RefCell::new);
        Self {
            chain: chain.to_vec(),
            tls: RefCell::new(tls),
            router,
            routers,
            verdict: RefCell::default(),
        }
    }

    /// The user that the certificate names.
    ///
    /// # Errors
    /// The certificate does not name exactly one user, or is not trusted at this time: a sentence for the client.
    pub fn user(&self, now: UnixTime) -> Result<Arc<str>, String> {
        if self.router.is_some() {
            return Err("the client certificate names a router, which is not a user".to_owned());
        }
        self.name(&mut self.tls.borrow_mut(), |tls| tls.users.as_deref(), now)
    }

    /// The router that the certificate names, if the peer CA vouches for it at this time.
    pub fn router(&self, now: impl FnOnce() -> UnixTime) -> Option<Arc<str>> {
        let mut routers = self.routers.as_ref()?.borrow_mut();
        // Its next handshake is refused, and logged with the cause.
        self.name(&mut routers, |trust| Some(trust), now()).ok()
    }

    /// The certificates from this one up to its CA, as of the latest verification.
    #[must_use]
    pub fn path(&self) -> Vec<CertificateId> {
        self.verdict.borrow().as_ref().map_or_default(|verdict| verdict.path.clone())
    }

    /// Whether the present lists for users revoke a certificate. A router names those of its own clients.
    #[must_use]
    pub fn is_user_revoked(&self, id: CertificateId) -> bool {
        self.tls.borrow().borrow().users.as_ref().is_some_and(|users| users.revokes(id))
    }

    fn name<T>(
        &self,
        files: &mut watch::Receiver<Arc<T>>,
        verifier: fn(&T) -> Option<&Trust>,
        now: UnixTime,
    ) -> Result<Arc<str>, String> {
        let mut verdict = self.verdict.borrow_mut();
        // Without a sender it is unknown whether the last reload was seen.
        let is_reloaded = files.has_changed().unwrap_or(true);
        verdict.take_if(|verdict| is_reloaded || verdict.until < seconds(now));
        let judge = || {
            let current = Arc::clone(&files.borrow_and_update());
            self.judge(verifier(&current), now)
        };
        verdict.get_or_insert_with(judge).name.clone()
    }

    fn judge(&self, verifier: Option<&Trust>, now: UnixTime) -> Verdict {
        let (name, path) = match self.verify(verifier, now) {
            Ok((name, path)) => (Ok(name), path),
            Err(why) => (Err(why), Vec::new()),
        };
        let second = seconds(now);
        // A certificate that has ended already is not a part of the verified path.
        let ends = self.chain.iter().map(|one| Period::of(one).map_or(second, |one| one.until));
        let next_end = ends.filter(|end| *end >= second).min();
        // A refusal is not kept for long: its cause may be a wrong clock.
        Verdict { until: next_end.filter(|_| name.is_ok()).unwrap_or(second), name, path }
    }

    fn verify(
        &self,
        verifier: Option<&Trust>,
        now: UnixTime,
    ) -> Result<(Arc<str>, Vec<CertificateId>), String> {
        let (Some(verifier), Some((own, intermediates))) = (verifier, self.chain.split_first())
        else {
            return Err("client certificates are not accepted here".to_owned());
        };
        let path = verifier.verify(own, intermediates, now).map_err(|error| {
            format!("the client certificate {}: connect again with a new one", explain(&error))
        })?;
        Ok((self.router.clone().map_or_else(|| names::user(own), Ok)?, path))
    }
}

/// The rest of a sentence about a certificate that is refused.
pub(crate) fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "is not signed by a CA in security.client_ca, or for a router in peer_ca".to_owned(),
        Error::InvalidCertificate(CertificateError::UnknownRevocationStatus) => {
            "is from a CA that has no list in security.client_crl".to_owned()
        }
        Error::InvalidCertificate(why) => crate::explain::certificate(why),
        other => format!("cannot be verified ({})", crate::explain::error(other)),
    }
}
