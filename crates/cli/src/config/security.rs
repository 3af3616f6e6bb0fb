//! What the settings for TLS and for the authentication of clients must agree on.

use std::net::SocketAddr;
use std::path::Path;

use ringfort_auth::JwksSource;
use ringfort_backup::EncryptionKey;
use ringfort_client::Endpoint;
use ringfort_server::{AUTH_MARKER, is_password_file_spent};
use ringfort_types::text_file;

use super::role::Role;
use super::rule::Rule;
use super::settings::Settings;
use crate::host;

/// A larger file is neither a password nor a key set.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) static RULES: &[Rule] = &[
    Rule {
        key: "listen.client",
        with: &[
            "security.insecure",
            "security.client_cert",
            "security.client_key",
            "security.root_password_file",
            "node.data_dir",
        ],
        what: |s| exposed(s, s.listen.client),
    },
    Rule {
        key: "listen.redis",
        with: &[
            "security.insecure",
            "security.client_cert",
            "security.client_key",
            "security.root_password_file",
            "node.data_dir",
        ],
        what: |s| exposed(s, s.listen.redis?),
    },
    Rule {
        key: "listen.client",
        with: &["security.insecure", "security.client_cert", "security.peer_cert", "router.nodes"],
        what: exposed_router,
    },
    Rule {
        key: "security.client_cert",
        with: &["security.client_key"],
        what: |s| needs(&s.security.client_cert, &s.security.client_key, "client_key"),
    },
    Rule {
        key: "security.client_key",
        with: &["security.client_cert"],
        what: |s| needs(&s.security.client_key, &s.security.client_cert, "client_cert"),
    },
    Rule {
        key: "security.client_ca",
        with: &["security.client_cert"],
        what: |s| needs(&s.security.client_ca, &s.security.client_cert, "client_cert"),
    },
    Rule {
        key: "security.client_crl",
        with: &["security.client_ca"],
        what: |s| needs(&s.security.client_crl, &s.security.client_ca, "client_ca"),
    },
    Rule {
        key: "security.peer_crl",
        with: &["security.peer_ca"],
        what: |s| needs(&s.security.peer_crl, &s.security.peer_ca, "peer_ca"),
    },
    Rule {
        key: "security.jwks_url",
        with: &["security.jwks_file"],
        what: |s| {
            let both = s.auth.jwks_url.is_some() && s.auth.jwks_file.is_some();
            both.then(|| "cannot be used together with security.jwks_file: set one of them".into())
        },
    },
    Rule {
        key: "security.jwt_issuer",
        with: &["security.jwks_file", "security.jwks_url"],
        what: |s| unfit_claim(s, s.auth.jwt_issuer.is_some(), "iss"),
    },
    Rule {
        key: "security.jwt_audience",
        with: &["security.jwks_file", "security.jwks_url"],
        what: |s| unfit_claim(s, s.auth.jwt_audience.is_some(), "aud"),
    },
];

/// Rules about the content of files. They apply to a start, and not to SIGHUP.
pub(super) static FILE_RULES: &[Rule] = &[
    Rule { key: "security.root_password_file", with: &[], what: unfit_password_file },
    Rule {
        key: "security.jwks_file",
        with: &[],
        what: |s| {
            let path = s.auth.jwks_file.clone()?;
            unfit_file(&path, |_| Ok(()))
                .or_else(|| JwksSource::File(path).check(&s.auth.jwt_algorithms).err())
        },
    },
];

/// What is valid, and weaker than it seems. A process logs the warnings about the content of its files by itself.
pub(crate) fn warnings(settings: &Settings) -> Vec<String> {
    let security = &settings.security;
    let mut warnings = Vec::new();
    if settings.role == Role::Router {
        if security.client_ca.is_some() && security.client_crl.is_none() {
            warnings.push(
                "security.client_crl is not set, so this router accepts revoked client certificates, and leaves their refusal to \
                 the nodes: give it the list that the nodes have"
                    .to_owned(),
            );
        }
        if security.peer_ca.is_some() && security.peer_crl.is_none() {
            warnings.push(
                "security.peer_crl is not set, so this router trusts nodes with revoked certificates: give it the list that the \
                 nodes have"
                    .to_owned(),
            );
        }
    }
    warnings
}

/// The warnings that a process would have about its certificates, secrets and the keys of its identity provider. A URL is not read.
pub(crate) fn file_warnings(settings: &Settings) -> Vec<String> {
    let keys = settings.auth.jwks_file.clone().map(JwksSource::File);
    // Errors are reported as problems.
    let of_keys = keys.and_then(|keys| keys.check(&settings.auth.jwt_algorithms).ok());
    [host::certificate_warnings(settings), of_keys.unwrap_or_default(), secret_warnings(settings)]
        .concat()
}

/// A node starts without these files, and reads them when it needs them.
fn secret_warnings(settings: &Settings) -> Vec<String> {
    let key = settings.backup.key_file.as_deref().filter(|path| path.is_file());
    let of_key = key.and_then(|path| EncryptionKey::read(path).err());
    let password = settings.mirror.password_file.as_deref().filter(|path| path.is_file());
    let of_password =
        password.and_then(|path| unfit_file(path, |bytes| text_file::only_line(bytes).map(drop)));
    let of_key = of_key.map(|why| format!("scheduled backups will fail, because {why}"));
    let of_password =
        of_password.map(|why| format!("the mirror cannot log in: mirror.password_file {why}"));
    of_key.into_iter().chain(of_password).collect()
}

fn unfit_password_file(settings: &Settings) -> Option<String> {
    let path = settings.auth.root_password_file.as_ref()?;
    if is_password_file_spent(path, &settings.node.data_dir, &settings.cluster) {
        return None;
    }
    let why = unfit_file(path, |bytes| text_file::only_line(bytes).map(drop))?;
    let advice = "; a node that may form a cluster needs it until authentication is on in its data directory";
    Some(if path.exists() { why } else { why + advice })
}

fn exposed(settings: &Settings, address: SocketAddr) -> Option<String> {
    const AUTH: &str = "authentication (set security.root_password_file, or first run `ringfort auth enable` on loopback)";
    let has_auth = settings.auth.root_password_file.is_some()
        || settings.node.data_dir.join(AUTH_MARKER).exists();
    unprotected(settings, address, has_auth, AUTH)
}

/// Whether the cluster has authentication on is checked while the router runs.
fn exposed_router(settings: &Settings) -> Option<String> {
    const AUTH: &str = "authentication (set security.peer_ca, peer_cert and peer_key, and use https:// in router.nodes)";
    let has_auth =
        settings.security.peer_cert.is_some() && settings.router.nodes.iter().all(Endpoint::is_tls);
    unprotected(settings, settings.listen.client, has_auth, AUTH)
}

fn unprotected(
    settings: &Settings,
    address: SocketAddr,
    has_auth: bool,
    auth: &str,
) -> Option<String> {
    const TLS: &str = "TLS (set security.client_cert and client_key)";
    if !settings.must_protect(address) {
        return None;
    }
    let missing = match (settings.security.client_cert.is_some(), has_auth) {
        (true, true) => return None,
        (false, true) => TLS.to_owned(),
        (true, false) => auth.to_owned(),
        (false, false) => format!("{TLS} and {auth}"),
    };
    Some(format!(
        "{address} can be reached from outside this machine, and lacks {missing}; security.insecure = true allows it"
    ))
}

fn needs<T>(given: &Option<T>, other: &Option<T>, name: &str) -> Option<String> {
    (given.is_some() && other.is_none()).then(|| format!("needs security.{name} too"))
}

fn unfit_claim(settings: &Settings, is_given: bool, claim: &str) -> Option<String> {
    match (settings.auth.jwks_file.is_some() || settings.auth.jwks_url.is_some(), is_given) {
        (true, false) => Some(format!(
            "is missing: set the claim \"{claim}\" that JWTs must have, or tokens for other services would be accepted"
        )),
        (false, true) => Some("has no effect without security.jwks_file or jwks_url".into()),
        _ => None,
    }
}

fn unfit_file(path: &Path, check: fn(&[u8]) -> Result<(), &'static str>) -> Option<String> {
    // The kind of the file comes first: opening a pipe would wait for its writer.
    let checked = path.metadata().and_then(|metadata| match metadata.is_file() {
        false => Ok(Err("is not a regular file")),
        true if metadata.len() > FILE_BYTES_MAX => Ok(Err("is larger than 1 MiB")),
        true => Ok(check(&std::fs::read(path)?)),
    });
    match checked {
        Ok(checked) => checked.err().map(|why| format!("{} {why}", path.display())),
        Err(error) => Some(format!("{} cannot be read: {error}", path.display())),
    }
}
