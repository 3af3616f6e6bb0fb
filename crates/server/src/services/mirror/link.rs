//! The connections to the other cluster, with this node's credentials.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ringfort_backup::CallTime;
use ringfort_client::{Client, Credentials, Endpoint, Error, Failure, Options, Security, Tls};
use ringfort_request::{Cause, Code, Refusal, floor};
use ringfort_types::text_file;

use crate::options::MirrorOptions;

const URLS_MAX: usize = 16;
const FILE_BYTES_MAX: u64 = 64 << 10;

type Connected = Option<(Vec<String>, Arc<Client>)>;

pub(super) struct Link {
    options: MirrorOptions,
    /// This node protects its own clients, so it sends and takes nothing in plain text.
    needs_tls: bool,
    connected: Mutex<Connected>,
    call_time: CallTime,
}

fn invalid(detail: String) -> Refusal {
    Refusal::not_applied(Code::InvalidArgument, detail)
}

impl Link {
    pub(super) fn new(options: MirrorOptions, needs_tls: bool) -> Self {
        Self { options, needs_tls, connected: Mutex::default(), call_time: CallTime::default() }
    }

    /// Returns the addresses as they are stored.
    pub(super) fn check(&self, urls: &[String]) -> Result<Vec<String>, Refusal> {
        Ok(self.endpoints(urls)?.iter().map(ToString::to_string).collect())
    }

    fn endpoints(&self, urls: &[String]) -> Result<Vec<Endpoint>, Refusal> {
        if urls.len() > URLS_MAX {
            return Err(invalid(format!("the other cluster has at most {URLS_MAX} addresses")));
        }
        let given = urls.iter().map(|url| url.parse()).collect::<Result<Vec<Endpoint>, _>>();
        // The text may have a password.
        let given = given.map_err(|_| {
            invalid(
                "an address looks like https://db1.example.org:7400, and has no user and no path"
                    .into(),
            )
        })?;
        let MirrorOptions { user, ca, cert, .. } = &self.options;
        let has_tls = self.needs_tls || ca.is_some() || cert.is_some();
        let endpoints = Endpoint::choose_schemes(&given, has_tls, user.is_some());
        match endpoints.iter().find(|endpoint| self.needs_tls && !endpoint.is_tls()) {
            Some(endpoint) => Err(invalid(format!("{endpoint} has no TLS: use https://"))),
            None => Ok(endpoints),
        }
    }

    pub(super) async fn call(
        &self,
        urls: &[String],
        body: Bytes,
        time: Duration,
    ) -> Result<Bytes, Refusal> {
        let client = self.client(urls).await?;
        let send = |body, time, is_cut| client.backup_call_with(body, time, is_cut);
        self.call_time.limit(body, time, send).await.map_err(|error| {
            if !error.is_transient() {
                *self.connected() = None;
            }
            refusal_of(&error)
        })
    }

    async fn client(&self, urls: &[String]) -> Result<Arc<Client>, Refusal> {
        let known = self.connected().clone().filter(|(known, _)| known == urls);
        if let Some((_, client)) = known {
            return Ok(client);
        }
        let (endpoints, options) = (self.endpoints(urls)?, self.options.clone());
        let built = tokio::task::spawn_blocking(move || connect(&endpoints, &options)).await;
        let built = built.map_err(|error| error.to_string()).flatten();
        let client = Arc::new(built.map_err(|why| Refusal::not_applied(Code::Conflict, why))?);
        *self.connected() = Some((urls.to_vec(), Arc::clone(&client)));
        Ok(client)
    }

    fn connected(&self) -> MutexGuard<'_, Connected> {
        // Changed by single assignments: valid even after a panic.
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn connect(endpoints: &[Endpoint], options: &MirrorOptions) -> Result<Client, String> {
    let [ca, cert, key] = [&options.ca, &options.cert, &options.key].map(Option::as_deref);
    let mut security = Security::default();
    let tls = ca.or(cert).map(|_| Tls::from_files(ca, cert.zip(key))).transpose();
    security.tls = tls.map_err(|error| format!("[mirror]: {error}"))?;
    if let Some((user, path)) = options.user.as_ref().zip(options.password_file.as_ref()) {
        let password = password(path).map_err(|why| format!("mirror.password_file {why}"))?;
        let credentials = Credentials::password(user, &password);
        security.credentials = Some(credentials.map_err(|error| format!("mirror.user: {error}"))?);
    }
    Client::with_security(endpoints, Options::default(), security)
        .map_err(|error| error.to_string())
}

fn password(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot be read: {error}"))?;
    text_file::only_line(&bytes).map_err(str::to_owned)
}

/// A status of the other cluster must not pass for one of this cluster, such as 401.
fn refusal_of(error: &Error) -> Refusal {
    let status =
        if let Failure::Refused(rejection) = &error.failure { rejection.status } else { 0 };
    let refusal = |code, remedy: &str| Refusal::not_applied(code, format!("{error}{remedy}"));
    match status {
        410 => {
            Refusal { cause: error.refusal_cause().map(Box::new), ..refusal(Code::HistoryGone, "") }
        }
        401 | 403 => {
            let remedy = format!("; {}", Cause::PeerDenied);
            refusal(Code::Conflict, &remedy).with_cause(Cause::PeerDenied)
        }
        404 => {
            let remedy = format!("; it needs {} or later on all nodes and routers", floor::RELEASE);
            refusal(Code::Conflict, &remedy)
        }
        _ if error.is_transient() => refusal(Code::Unavailable, ""),
        _ => refusal(Code::Conflict, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_a_mirror_needs_tls_unless_http_is_written() {
        let options = MirrorOptions { user: Some("mirror".into()), ..MirrorOptions::default() };
        let link = Link::new(options, false);
        for (given, stored) in [
            ("east1", "https://east1:7400"),
            ("localhost", "http://localhost:7400"),
            ("http://east1", "http://east1:7400"),
        ] {
            assert_eq!(link.check(&[given.into()]).unwrap(), [stored]);
        }
    }
}
