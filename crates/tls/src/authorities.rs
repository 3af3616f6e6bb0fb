//! The CAs and revocation lists of some files, and what the operator should know about them.
//!
//! A CA without a list has revoked nothing. A list that is past its next update still counts, and causes a warning: refusing every
//! certificate would turn a late renewal into an outage.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use crate::expiry::{Expiry, Period};
use crate::explain;
use crate::files::{fields, read_certificates, read_revocation_lists};
use crate::findings::Findings;
use crate::lists;
use crate::revocation::Revocation;
use crate::setting::{FileSetting, SettingError};

/// The most warnings of one kind. A node announces only a few warnings in all.
const WARNINGS_MAX: usize = 3;

/// One reading of files with CAs, and of a file with their lists.
#[derive(Debug)]
pub struct Authorities {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// All of them, revoked or not.
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) lists: Vec<CertificateRevocationListDer<'static>>,
    pub(crate) revocation: Revocation,
    /// The expiry of each file, revoked CAs, and lists that match no CA.
    pub findings: Findings,
}

impl Authorities {
    /// Reads the files.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn read(cas: &[&FileSetting], crl: Option<&FileSetting>) -> Result<Self, SettingError> {
        let (mut certificates, mut roots) = (Vec::new(), RootCertStore::empty());
        let mut findings = Findings::default();
        for ca in cas {
            let found = ca.read(read_certificates)?;
            for one in &found {
                roots.add(one.clone()).map_err(|error| ca.unusable(explain::error(&error)))?;
            }
            findings.expiries.extend(Expiry::of(ca.setting, &found));
            certificates.extend(found);
        }
        let lists = crl.map(|crl| crl.read(read_revocation_lists)).transpose()?.unwrap_or_default();
        let parsed = crl.map(|crl| lists::parse(&lists).map_err(|why| crl.unusable(why)));
        let parsed = parsed.transpose()?.unwrap_or_default();
        let revocation = Revocation::new(&fields(&certificates), &roots.roots, &parsed);
        if let Some(crl) = crl {
            let periods = parsed.iter().filter_map(|list| {
                let (from, until) = (list.last_update(), list.next_update()?);
                Some(Period { from: from.timestamp(), until: until.timestamp() })
            });
            findings.expiries.extend(Expiry::first(crl.setting, periods));
            let cas: Vec<_> = cas.iter().map(|ca| ca.setting).collect();
            findings.warnings = warnings(&revocation, &cas.join(" or "), crl.setting);
        }
        Ok(Self { certificates, roots: Arc::new(roots), lists, revocation, findings })
    }

    /// Fails if a list is ambiguous, or does not fit the CA with its name.
    pub(crate) fn check_lists(&self) -> Result<(), String> {
        lists::check(&lists::parse(&self.lists)?, &fields(&self.certificates))
    }
}

fn warnings(revocation: &Revocation, ca: &str, crl: &str) -> Vec<String> {
    let revoked = revocation.revoked_authorities.iter().map(|name| {
        format!("{crl} revokes the CA {name:?}, so its certificates are refused: replace them, and remove it from {ca}")
    });
    let strangers = revocation.strangers.iter().map(|name| {
        format!(
            "{crl} has a list of {name:?}, which matches no CA in {ca}, and may revoke nothing: use the list of a CA in that file. \
             If the list is that of an intermediate CA, add its certificate to that file"
        )
    });
    let roots = revocation.listed_roots.iter().map(|name| {
        format!("{crl} has the serial number of the root {name:?}, which no list can revoke: to distrust it, remove it from {ca}")
    });
    revoked.chain(roots).take(WARNINGS_MAX).chain(strangers.take(WARNINGS_MAX)).collect()
}
