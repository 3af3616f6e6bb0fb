//! Which certificates are revoked. This check follows that of webpki, which skips some entries without an error:
//!
//! | webpki | here |
//! | --- | --- |
//! | never looks up a CA of the CA file | a revoked CA is no trust anchor, and neither are the CAs below it |
//! | compares names byte by byte | compares them as OpenSSL does |
//! | skips a list whose distribution point is not a URI of the certificate | every entry counts: a CA uses a serial number once |
//! | takes the first list of an issuer | takes all |
//! | ignores a list of an unknown CA | reports it |
//!
//! webpki refuses delta lists, indirect lists and lists for some reasons when the file is read.

use std::collections::HashSet;

use rustls::CertificateError;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::certificate::X509Certificate;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::ids::{CertificateId, NameId, is_root};
use crate::lists::is_signed_by;

/// The entries of the lists, and the CAs that they leave.
#[derive(Debug)]
pub(crate) struct Revocation {
    revoked: HashSet<CertificateId>,
    /// The CAs that have a list.
    issuers: HashSet<NameId>,
    anchors: Vec<TrustAnchor<'static>>,
    /// In the order of `anchors`.
    anchor_links: Vec<Link>,
    algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
    /// The names of the CAs in the CA file that are revoked.
    pub(crate) revoked_authorities: Vec<String>,
    /// The names of the roots whose serial number is in their own list. They remain trusted.
    pub(crate) listed_roots: Vec<String>,
    /// The issuers of the lists that belong to no CA of the CA file.
    pub(crate) strangers: Vec<String>,
    /// There are lists, and all of them are such.
    pub(crate) matches_nothing: bool,
}

/// One certificate of a path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub(crate) id: CertificateId,
    issuer: NameId,
}

impl Revocation {
    /// `anchors` has one element for each of the `authorities`.
    pub(crate) fn new(
        authorities: &[X509Certificate<'_>],
        anchors: &[TrustAnchor<'static>],
        lists: &[CertificateRevocationList<'_>],
    ) -> Self {
        let (mut revoked, mut issuers, mut strangers) = (HashSet::new(), HashSet::new(), vec![]);
        for list in lists {
            let issuer = NameId::of(list.issuer());
            let named: Vec<_> =
                authorities.iter().filter(|ca| NameId::of(ca.subject()) == issuer).collect();
            let is_own = named.iter().any(|ca| is_signed_by(list, ca));
            // The file is the operator's, so a list counts also if its CA is not at hand to verify it.
            let counts = is_own || named.is_empty();
            if !is_own {
                strangers.push(list.issuer().to_string());
            }
            if counts {
                issuers.insert(issuer);
                let entries = list.iter_revoked_certificates();
                revoked.extend(entries.map(|entry| CertificateId::new(issuer, entry.serial())));
            }
        }
        revoke_descendants(authorities, &mut revoked);
        let (lost, kept): (Vec<_>, Vec<_>) = std::iter::zip(authorities, anchors)
            .partition(|(ca, _)| revoked.contains(&CertificateId::of(ca)));
        let is_listed = |ca: &&X509Certificate<'_>| {
            is_root(ca)
                && revoked.contains(&CertificateId::new(NameId::of(ca.issuer()), &ca.serial))
        };
        let listed_roots = authorities.iter().filter(is_listed);
        Self {
            listed_roots: listed_roots.map(|ca| ca.subject().to_string()).collect(),
            revoked,
            issuers,
            anchors: kept.iter().map(|(_, anchor)| (*anchor).clone()).collect(),
            anchor_links: kept.iter().map(|(ca, _)| Link::of(ca)).collect(),
            algorithms: default_provider().signature_verification_algorithms.all,
            revoked_authorities: lost.iter().map(|(ca, _)| ca.subject().to_string()).collect(),
            matches_nothing: !lists.is_empty() && strangers.len() == lists.len(),
            strangers,
        }
    }

    /// Whether any certificate is revoked.
    pub(crate) fn has_entries(&self) -> bool {
        !self.revoked.is_empty()
    }

    pub(crate) fn contains(&self, id: CertificateId) -> bool {
        self.revoked.contains(&id)
    }

    /// Whether a list is about a certificate of this path.
    pub(crate) fn covers(&self, path: &[Link]) -> bool {
        path.iter().any(|link| self.issuers.contains(&link.issuer))
    }

    /// Finds a path without a revoked certificate, for a chain that webpki has accepted. It ends with its CA.
    pub(crate) fn path(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<Vec<Link>, CertificateError> {
        let own = EndEntityCert::try_from(own).map_err(|_| CertificateError::BadEncoding)?;
        let check = |path: &VerifiedPath<'_>| match self.links(path) {
            Some(links) if !links.iter().any(|link| self.contains(link.id)) => Ok(()),
            _ => Err(webpki::Error::CertRevoked),
        };
        let (algorithms, anchors) = (self.algorithms, &self.anchors);
        let path = own.verify_for_usage(
            algorithms,
            anchors,
            intermediates,
            now,
            usage,
            None,
            Some(&check),
        );
        // The chain has a path, so every error means that revocation has removed it.
        path.ok().and_then(|path| self.links(&path)).ok_or(CertificateError::Revoked)
    }

    fn links(&self, path: &VerifiedPath<'_>) -> Option<Vec<Link>> {
        let between = path.intermediate_certificates().map(webpki::Cert::der);
        let sent = std::iter::once(path.end_entity().der()).chain(between);
        let sent =
            sent.map(|der| Some(Link::of(&x509_parser::parse_x509_certificate(&der).ok()?.1)));
        let anchor = self.anchors.iter().position(|anchor| anchor == path.anchor());
        sent.chain([anchor.map(|index| self.anchor_links[index])]).collect()
    }
}

impl Link {
    fn of(certificate: &X509Certificate<'_>) -> Self {
        Self { id: CertificateId::of(certificate), issuer: NameId::of(certificate.issuer()) }
    }
}

/// Adds each CA whose issuers in the file are all revoked. A CA that was certified again has several certificates.
fn revoke_descendants(authorities: &[X509Certificate<'_>], revoked: &mut HashSet<CertificateId>) {
    let all: Vec<_> =
        authorities.iter().map(|ca| (NameId::of(ca.subject()), Link::of(ca))).collect();
    let is_orphan = |link: &Link, revoked: &HashSet<_>| {
        let mut issuers = all.iter().filter(|(name, _)| *name == link.issuer).peekable();
        !revoked.contains(&link.id)
            && issuers.peek().is_some()
            && issuers.all(|(_, issuer)| revoked.contains(&issuer.id))
    };
    while let Some((_, orphan)) = all.iter().find(|(_, link)| is_orphan(link, revoked)) {
        revoked.insert(orphan.id);
    }
}
