//! Builds a [`Store`] from a URL or from the environment.

use std::fs::File;
use std::io::Read;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use ringfort_types::text_file;

use super::Store;
use super::url::Url;
use crate::execution::tokens::{self, Fetch, Fetched, Tokens};
use crate::hook::Hook;
use crate::{
    Builder, CallReport, Client, Credentials, Endpoint, Error, Security, Tls, TraceContext,
};

const FILE_BYTES_MAX: usize = 64 << 10;

/// The settings of a [`Store`].
///
/// # Errors
/// A setting is malformed, contradicts another one, or names a file that cannot be used.
#[must_use]
pub struct Config {
    builder: Builder,
    has_user: bool,
    fetch: Option<Fetch>,
    trace: Option<Box<dyn Fn() -> Option<TraceContext> + Send + Sync>>,
    on_call: Option<Hook>,
    prefix: Vec<u8>,
}

impl Store {
    /// Creates a client; see [`Config::from_url`]. It does not connect yet.
    pub fn from_url(url: &str) -> Result<Self, Error> {
        Config::from_url(url)?.build()
    }

    /// Creates a client; see [`Config::from_env`]. It does not connect yet.
    pub fn from_env() -> Result<Self, Error> {
        Config::from_env()?.build()
    }
}

impl Config {
    /// Reads a URL such as `https://ada:secret@db1,db2:7410?ca=ca.pem&timeout=10s`. Its other parameters are `cert`, `key`, `password_file`
    /// and `token_file`.
    pub fn from_url(url: &str) -> Result<Self, Error> {
        Self::of(&Url::parse(url).map_err(malformed)?)
    }

    /// Reads `RINGFORT_URL` or `RINGFORT_ENDPOINT`. `RINGFORT_USER`, `_PASSWORD_FILE`, `_TOKEN_FILE`, `_CA`, `_CERT` and `_KEY` add what it lacks.
    pub fn from_env() -> Result<Self, Error> {
        let variable = |name: &str| {
            std::env::var_os(format!("RINGFORT_{name}")).filter(|value| !value.is_empty())
        };
        Self::of(&Url::from_variables(variable).map_err(malformed)?)
    }

    /// Takes tokens from a function. It is called before the first request, once a minute, and when a server refuses its token.
    pub fn tokens<E, F>(self, fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
        F: Future<Output = Result<String, E>> + Send + 'static,
    {
        Self { fetch: Some(tokens::boxed(fetch)), ..self }
    }

    /// As [`Client::with_tracing`].
    pub fn tracing(
        self,
        current: impl Fn() -> Option<TraceContext> + Send + Sync + 'static,
    ) -> Self {
        Self { trace: Some(Box::new(current)), ..self }
    }

    /// As [`Client::on_call`].
    pub fn on_call(self, report: impl Fn(&CallReport<'_>) + Send + Sync + 'static) -> Self {
        Self { on_call: Some(AssertUnwindSafe(Box::new(report))), ..self }
    }

    /// As [`Store::with_prefix`].
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        Self { prefix: prefix.as_ref().to_vec(), ..self }
    }

    /// Changes further settings, such as [`Builder::route`] behind a load balancer.
    pub fn with(self, change: impl FnOnce(Builder) -> Builder) -> Self {
        Self { builder: change(self.builder), ..self }
    }

    /// Creates the client. It does not connect yet.
    pub fn build(mut self) -> Result<Store, Error> {
        if self.has_user && self.fetch.is_some() {
            return Err(Error::invalid("both a user and a token are given", false));
        }
        // The builder does not know of the tokens.
        self.builder.endpoints =
            Endpoint::choose_schemes(&self.builder.endpoints, false, self.fetch.is_some());
        let mut client = self.builder.build()?;
        client.tokens = self.fetch.map(Tokens::new).map(Arc::new);
        client.on_call = self.on_call.map(Arc::new);
        let client = self.trace.into_iter().fold(client, Client::with_tracing);
        Ok(Store::from(client).with_prefix(self.prefix))
    }

    fn of(url: &Url) -> Result<Self, Error> {
        let mut builder = Client::builder(&url.endpoints().map_err(malformed)?);
        if let Some(timeout) = url.timeout().map_err(malformed)? {
            builder = builder.timeout(timeout);
        }
        let (tls, credentials) = (tls(url)?, credentials(url)?);
        let has_user = credentials.is_some();
        let config = Self {
            builder: builder.security(Security { tls, credentials }),
            has_user,
            fetch: None,
            trace: None,
            on_call: None,
            prefix: Vec::new(),
        };
        let Some(path) = url.get("token_file").map(str::to_owned) else { return Ok(config) };
        only_line("token", &path)?;
        Ok(config.tokens(move || {
            let path = path.clone();
            async move {
                let read = tokio::task::spawn_blocking(move || only_line("token", &path));
                Fetched::Ok(read.await??)
            }
        }))
    }
}

fn tls(url: &Url) -> Result<Option<Tls>, Error> {
    let [ca, cert, key] = ["ca", "cert", "key"].map(|name| url.get(name).map(Path::new));
    if cert.is_some() != key.is_some() {
        return Err(malformed("cert and key need each other"));
    }
    ca.or(cert).map(|_| Tls::from_files(ca, cert.zip(key))).transpose()
}

fn credentials(url: &Url) -> Result<Option<Credentials>, Error> {
    match ["user", "password", "password_file"].map(|name| url.get(name)) {
        [None, None, None] => Ok(None),
        [Some(user), Some(password), None] => Credentials::password(user, password).map(Some),
        [Some(user), None, Some(path)] => {
            Credentials::password(user, &only_line("password", path)?).map(Some)
        }
        _ => Err(malformed(
            "a user needs either a password or a password file, and these need a user",
        )),
    }
}

/// Errors do not name the path: it may be a secret that was given by mistake.
fn only_line(what: &str, path: &str) -> Result<String, Error> {
    let wrong = |why: &str| Error::invalid(format!("the {what} file {why}"), false);
    let mut bytes = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(&format!("cannot be read: {error}")))? > FILE_BYTES_MAX {
        return Err(wrong("is larger than 64 KiB"));
    }
    text_file::only_line(&bytes).map_err(wrong)
}

fn malformed(why: &str) -> Error {
    Error::invalid(format!("the client's URL cannot be used: {why}"), false)
}
