//! The certificates and passwords of a site, made as the manual says.

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringfort_testkit::ServerOptions;
use ringfort_testkit::certificates::CertificateFiles;
use ringfort_testkit::tls::ClientTls;

/// In the campaign's own `/run`.
pub(crate) const DIRECTORY: &str = "/run/certs";
pub(crate) const CA: &str = "/run/certs/ca.pem";
/// Has the password of all users.
pub(crate) const PASSWORD_FILE: &str = "/run/password";
pub(crate) const PASSWORD: &str = "only-for-this-campaign";
/// The user of the workloads.
pub(crate) const USER: &str = "app";

/// The header `Authorization` of a user.
pub(crate) fn basic(user: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{PASSWORD}")))
}

/// Gives a process the certificate with this name. Its client is `root`.
pub(crate) fn secure(options: ServerOptions, name: &str) -> Result<ServerOptions> {
    let [cert, key] = ["pem", "key"].map(|kind| format!("{DIRECTORY}/{name}.{kind}").into());
    let files = CertificateFiles { ca: CA.into(), cert, key };
    let options = files.serve_clients(files.apply(options));
    Ok(options.client_tls(&ClientTls::new(&files.ca, None)?).client_authorization(&basic("root")))
}

/// The URL of a client that logs in with a certificate. A token would be refused after a jump of a clock.
pub(crate) fn client_url(endpoints: &[String]) -> String {
    let user = format!("{DIRECTORY}/users/{USER}");
    format!("{}?ca={CA}&cert={user}.pem&key={user}.key&timeout=3s", endpoints.join(","))
}
