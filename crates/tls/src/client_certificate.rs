//! A client's certificate, on a connection that may outlive the trust in it.
//!
//! The chain is verified for the first request, because a resumed handshake verifies nothing. It is verified again after each reload,
//! and when one of its certificates ends. Any other request only reads the clock and one atomic number.

use std::cell::RefCell;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};
use tokio::sync::watch;

use crate::expiry::{Period, seconds};
use crate::listener::ListenerTls;
use crate::names;
use crate::routers::RouterTrust;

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
        self.name(&mut self.tls.borrow_mut(), |tls| tls.verifier.as_deref(), now)
    }

    /// The router that the certificate names, if the peer CA vouches for it at this time.
    pub fn router(&self, now: impl FnOnce() -> UnixTime) -> Option<Arc<str>> {
        let mut routers = self.routers.as_ref()?.borrow_mut();
        // Its next handshake is refused, and logged with the cause.
        self.name(&mut routers, |trust| Some(&*trust.verifier), now()).ok()
    }

    fn name<T>(
        &self,
        files: &mut watch::Receiver<Arc<T>>,
        verifier: fn(&T) -> Option<&dyn ClientCertVerifier>,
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

    fn judge(&self, verifier: Option<&dyn ClientCertVerifier>, now: UnixTime) -> Verdict {
        let (name, second) = (self.verify(verifier, now), seconds(now));
        // A certificate that has ended already is not a part of the verified path.
        let ends = self.chain.iter().map(|one| Period::of(one).map_or(second, |one| one.until));
        let next_end = ends.filter(|end| *end >= second).min();
        // A refusal is not kept for long: its cause may be a wrong clock.
        Verdict { until: next_end.filter(|_| name.is_ok()).unwrap_or(second), name }
    }

    fn verify(
        &self,
        verifier: Option<&dyn ClientCertVerifier>,
        now: UnixTime,
    ) -> Result<Arc<str>, String> {
        let (Some(verifier), Some((own, intermediates))) = (verifier, self.chain.split_first())
        else {
            return Err("client certificates are not accepted here".to_owned());
        };
        verifier.verify_client_cert(own, intermediates, now).map_err(|error| {
            format!("the client certificate {}: connect again with a new one", explain(&error))
        })?;
        self.router.clone().map_or_else(|| names::user(own), Ok)
    }
}

/// The rest of a sentence about a certificate that is refused.
pub(crate) fn explain(error: &Error) -> String {
    use CertificateError::{BadSignature, Expired, ExpiredContext, Revoked, UnknownIssuer};
    match error {
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => "has expired".to_owned(),
        Error::InvalidCertificate(Revoked) => "is revoked".to_owned(),
        Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "is not signed by a CA in security.client_ca, or for a router in peer_ca".to_owned()
        }
        other => format!("is not accepted ({other})"),
    }
}
