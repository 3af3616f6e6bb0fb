//! The private authority, which signs certificates and revocation lists.

use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, DnValue, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};
use ringfort_tls::files::read_key;
use time::{Duration, OffsetDateTime};

use super::certificate::Certificate;
use super::files::{AUTHORITY, REVOCATION_LIST, damaged, not_created, unusable, write};
use crate::arguments::AuthorityArguments;
use crate::exit::Failure;

/// How the name of every authority of this command begins.
const NAME: &str = "Ringfort";
/// How long authorities and revocation lists are valid.
const VALID: Duration = Duration::days(3650);
/// A clock of another machine may be behind by this much.
const CLOCK_SKEW: Duration = Duration::days(1);

pub(super) struct Authority {
    /// The name, in the form of [`Certificate::issuer`].
    pub(super) subject: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Writes the key, an empty revocation list and the certificate of a new authority.
    pub(super) fn create(arguments: &AuthorityArguments) -> Result<(), Failure> {
        let (path, key_path) = paths(arguments);
        if key_path.exists() {
            let (ca, key) = (path.display(), key_path.display());
            return Err(Failure::usage(format_args!(
                "{key} exists, but {ca} does not: put it back, or remove the key to begin again"
            )));
        }
        let key = KeyPair::generate().map_err(|error| not_created(&error))?;
        // A revocation list is found by its issuer's name, so the old and the new authority of a rotation need different names.
        let id = key.public_key_raw().iter().fold(0_u32, |id, byte| id << 8 | u32::from(*byte));
        let name = format!("{NAME} CA {id:08x}");
        let certificate =
            own_params(&name).self_signed(&key).map_err(|error| not_created(&error))?;
        write(&key_path, &key.serialize_pem(), 0o600)?;
        let list = Self::new(&name, key).sign_list(1.into(), Vec::new())?;
        write(&arguments.dir.join(REVOCATION_LIST), &list, 0o644)?;
        write(&path, &certificate.pem(), 0o644)
    }

    /// Reads an authority. During a rotation its file has several certificates, and the key selects one.
    pub(super) fn open(arguments: &AuthorityArguments) -> Result<Self, Failure> {
        let (path, key_path) = paths(arguments);
        let ca = path.display();
        if !path.exists() {
            return Err(Failure::usage(format_args!("{ca} does not exist: run certs init first")));
        }
        let key = KeyPair::try_from(&read_key(&key_path).map_err(unusable)?);
        let key = key.map_err(|error| damaged(&key_path, error))?;
        let certificates = Certificate::read_all(&path)?;
        let own = certificates.iter().find(|own| own.public_key == key.public_key_raw());
        let own =
            own.ok_or_else(|| damaged(&key_path, format_args!("it is not the key of {ca}")))?;
        match own.subject.strip_prefix("CN=") {
            Some(name) if name.starts_with(NAME) && !name.contains('=') => {
                Self::existing(own, name, key)
            }
            _ => Err(damaged(
                &path,
                "certs init did not create this authority: use the tool that did",
            )),
        }
    }

    /// Signs a certificate for a new key. Returns both as PEM.
    pub(super) fn sign(&self, mut params: CertificateParams) -> Result<(String, String), Failure> {
        // Strict clients, such as that of Python, require it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(|error| not_created(&error))?;
        let signed = params.signed_by(&key, &self.issuer).map_err(|error| not_created(&error))?;
        Ok((signed.pem(), key.serialize_pem()))
    }

    /// Signs a revocation list. Returns it as PEM.
    pub(super) fn sign_list(
        &self,
        number: SerialNumber,
        revoked: Vec<RevokedCertParams>,
    ) -> Result<String, Failure> {
        let now = OffsetDateTime::now_utc();
        let params = CertificateRevocationListParams {
            this_update: now - CLOCK_SKEW,
            next_update: now + VALID,
            crl_number: number,
            issuing_distribution_point: None,
            revoked_certs: revoked,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(|error| {
            Failure::not_done(format_args!("the revocation list cannot be created: {error}"))
        })
    }

    /// Signs with the name and the key identifier exactly as the certificate has them: the Helm chart encodes both in another way.
    fn existing(own: &Certificate, name: &str, key: KeyPair) -> Result<Self, Failure> {
        let mut params = own_params(name);
        if own.has_printable_name {
            let name = name.try_into().map_err(|error| not_created(&error))?;
            params.distinguished_name.push(DnType::CommonName, DnValue::PrintableString(name));
        }
        if let Some(id) = &own.key_id {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        }
        Ok(Self { subject: own.subject.clone(), issuer: Issuer::new(params, key) })
    }

    fn new(name: &str, key: KeyPair) -> Self {
        Self { subject: format!("CN={name}"), issuer: Issuer::new(own_params(name), key) }
    }
}

/// The parameters of a certificate with this common name that is valid from now on.
pub(super) fn params(name: &str, valid: Duration) -> CertificateParams {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    // RFC 5280 limits a common name to 64 characters.
    params.distinguished_name.push(DnType::CommonName, name.chars().take(64).collect::<String>());
    (params.not_before, params.not_after) = (now - CLOCK_SKEW, now + valid);
    params
}

fn own_params(name: &str) -> CertificateParams {
    let mut params = params(name, VALID);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// The files of the certificate and the key.
fn paths(AuthorityArguments { dir, ca_key }: &AuthorityArguments) -> (PathBuf, PathBuf) {
    (dir.join(AUTHORITY), ca_key.clone().unwrap_or_else(|| dir.join("ca.key")))
}
