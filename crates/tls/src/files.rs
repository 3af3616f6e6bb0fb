//! Reads certificates, private keys and revocation lists from files, as people save them.
//!
//! A file is PEM or DER. PEM may be UTF-8 or UTF-16 with a byte-order mark, have any line ends, be indented, and contain other text
//! and other kinds of sections, so a key and its chain can share a file. An error names the file, and never contains any of its
//! content.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ringfort_types::text_file;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;

/// The largest file. It has room for a revocation list with about 100,000 entries.
const FILE_BYTES_MAX: usize = 8 << 20;

/// The tag with which every DER file begins.
const SEQUENCE: u8 = 0x30;

const ENCRYPTED: &str = "the key is encrypted: decrypt it with `openssl pkey -in FILE -out NEW`";
const PKCS12: &str =
    "it is a PKCS#12 archive: convert it with `openssl pkcs12 -in FILE -out NEW -nodes`";
const CUT_OFF: &str = "a PEM section has no end: the file is incomplete";

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system refused it.
    #[error("{} cannot be used: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// It does not contain what is needed.
    #[error("{} cannot be used: {why}", path.display())]
    Content {
        path: PathBuf,
        /// The cause, and what to do.
        why: String,
    },
}

/// Reads the certificates of a file, in their order. Returns at least one.
///
/// # Errors
/// The file cannot be read, is larger than 8 MiB, is damaged, or contains no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    parse_certificates(path, &read(path)?)
}

/// Reads the private key of a file: PKCS#8, PKCS#1 or SEC1.
///
/// # Errors
/// The file cannot be read, is larger than 8 MiB, is damaged or encrypted, or contains no key.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    parse_key(path, &read(path)?)
}

/// Reads the revocation lists of a file. Returns at least one.
///
/// # Errors
/// The file cannot be read, is larger than 8 MiB, is damaged, or contains no list.
pub fn read_revocation_lists(
    path: &Path,
) -> Result<Vec<CertificateRevocationListDer<'static>>, FileError> {
    let bytes = read(path)?;
    let lists = match der_content(&bytes) {
        Some(_) => vec![CertificateRevocationListDer::from(bytes.clone())],
        None => sections(path, &pem_text(path, &bytes)?)?,
    };
    if lists.is_empty() {
        return Err(unusable(path, "it contains no revocation list"));
    }
    Ok(lists)
}

/// The fields of certificates. The certificates were parsed when they were read, so none is left out.
pub(crate) fn fields<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509Certificate<'a>> {
    let parsed =
        certificates.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    parsed.map(|(_, certificate)| certificate).collect()
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|source| FileError::Unreadable { path: path.to_owned(), source })?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(unusable(path, "it is larger than 8 MiB"));
    }
    Ok(bytes)
}

pub(crate) fn unusable(path: &Path, why: impl Into<String>) -> FileError {
    FileError::Content { path: path.to_owned(), why: why.into() }
}

fn parse_certificates(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let is_certificate = |der: &[u8]| x509_parser::parse_x509_certificate(der).is_ok();
    let found: Vec<CertificateDer<'static>> = match der_content(bytes) {
        Some(content) if is_pkcs12(content) => return Err(unusable(path, PKCS12)),
        Some(_) if is_certificate(bytes) => vec![CertificateDer::from(bytes.to_vec())],
        Some(_) => Vec::new(),
        None => sections(path, &pem_text(path, bytes)?)?,
    };
    if found.is_empty() {
        return Err(unusable(path, "it contains no certificate"));
    }
    match found.iter().position(|der| !is_certificate(der.as_ref())) {
        Some(index) => Err(unusable(path, format!("its certificate {} is damaged", index + 1))),
        None => Ok(found),
    }
}

fn parse_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, FileError> {
    let key = match der_content(bytes) {
        Some(content) if is_pkcs12(content) => return Err(unusable(path, PKCS12)),
        // RFC 5958, section 3: an encrypted key begins with the identifier of its algorithm.
        Some(content) if matches!(der_content(content), Some([0x06, ..])) => {
            return Err(unusable(path, ENCRYPTED));
        }
        Some(_) => PrivateKeyDer::try_from(bytes.to_vec()).ok(),
        None => {
            let text = pem_text(path, bytes)?;
            if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED") {
                return Err(unusable(path, ENCRYPTED));
            }
            sections::<PrivateKeyDer<'static>>(path, &text)?.into_iter().next()
        }
    };
    key.ok_or_else(|| unusable(path, "it contains no private key"))
}

/// What follows the tag and the length of a DER sequence. `None` for text, also if it begins with `0`, which is the same byte.
fn der_content(bytes: &[u8]) -> Option<&[u8]> {
    let [SEQUENCE, length, rest @ ..] = bytes else { return None };
    let content = rest.get(usize::from(length.saturating_sub(0x80))..)?;
    (*length >= 0x80 || matches!(content, [0x02 | 0x06, ..])).then_some(content)
}

/// RFC 7292, section 4: an archive begins with version 3.
fn is_pkcs12(content: &[u8]) -> bool {
    content.starts_with(&[0x02, 0x01, 0x03])
}

/// The text with plain line ends and without indentation.
fn pem_text(path: &Path, bytes: &[u8]) -> Result<String, FileError> {
    let text = text_file::decode(bytes)
        .map_err(|error| unusable(path, format!("its line {} {}", error.line, error.cause)))?;
    // Files that were joined leave their byte-order marks inside, and may lack the line end between them.
    let text = text.replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    Ok(lines.flat_map(|line| [line, "\n"]).collect())
}

/// The sections of one kind. The parser's errors quote the file, so they are not passed on.
fn sections<T: PemObject>(path: &Path, text: &str) -> Result<Vec<T>, FileError> {
    let found: Result<Vec<T>, pem::Error> = T::pem_slice_iter(text.as_bytes()).collect();
    found.map_err(|error| match error {
        pem::Error::MissingSectionEnd { .. } => unusable(path, CUT_OFF),
        _ => unusable(path, "a PEM section is damaged"),
    })
}
