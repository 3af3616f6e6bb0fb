//! Whether the certificate that a process shows is valid at a given time.
//!
//! Only the certificates on the way to its CA count. During a change of the CA, the files also contain certificates that it does not need.

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;

use crate::expiry::seconds;
use crate::files::fields;

/// Why a certificate is not valid. The gravest reason comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lapse {
    /// The certificate for nodes, or an intermediate CA that is sent with it, has expired.
    Expired,
    /// One of them is not valid yet.
    NotYetValid,
    /// The certificate for clients, or its intermediate CA, has expired or is not valid yet.
    InvalidForClients,
    /// The CA of the certificate for nodes has expired. A handshake does not check the dates of a trusted CA.
    AuthorityExpired,
}

/// The dates on which a certificate depends, in seconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct Validity {
    /// The certificate has each lapse before that time.
    before: Vec<(i64, Lapse)>,
    /// The certificate has each lapse after that time.
    after: Vec<(i64, Lapse)>,
}

impl Validity {
    /// The dates of a node's chain, and of the one among the `authorities` that the chain leads to.
    #[must_use]
    pub fn for_nodes(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Self {
        let (chain, authorities) = (fields(chain), fields(authorities));
        let (mut validity, mut next) = (Self::default(), chain.first());
        // The limit ends a circle of issuers.
        for _ in 0..chain.len() {
            let Some(own) = next else { break };
            validity.add(own, Lapse::NotYetValid, Lapse::Expired);
            if let Some(authority) = issuer(own, &authorities) {
                validity.after.push((end(authority), Lapse::AuthorityExpired));
                break;
            }
            next = issuer(own, &chain);
        }
        validity
    }

    /// The dates of a server's certificate and of its issuer. Clients may know another way to a root than the rest of the chain.
    pub(crate) fn for_clients(chain: &[CertificateDer<'_>]) -> Self {
        let mut validity = Self::default();
        for own in fields(chain).iter().take(2) {
            validity.add(own, Lapse::InvalidForClients, Lapse::InvalidForClients);
        }
        validity
    }

    /// The gravest lapse at this time.
    #[must_use]
    pub fn lapse(&self, now: UnixTime) -> Option<Lapse> {
        let early = self.before.iter().filter(|(from, _)| seconds(now) < *from);
        let late = self.after.iter().filter(|(until, _)| *until < seconds(now));
        early.chain(late).map(|(_, lapse)| *lapse).min()
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.before.extend(other.before);
        self.after.extend(other.after);
    }

    fn add(&mut self, certificate: &X509Certificate<'_>, early: Lapse, late: Lapse) {
        self.before.push((certificate.validity().not_before.timestamp(), early));
        self.after.push((end(certificate), late));
    }
}

/// The issuer of a certificate. Of a CA that was renewed under the same name, the certificate that lasts longest counts.
fn issuer<'a, 'der>(
    of: &X509Certificate<'_>,
    among: &'a [X509Certificate<'der>],
) -> Option<&'a X509Certificate<'der>> {
    let named = among.iter().filter(|other| other.subject().as_raw() == of.issuer().as_raw());
    named.max_by_key(|other| end(other))
}

fn end(certificate: &X509Certificate<'_>) -> i64 {
    certificate.validity().not_after.timestamp()
}
