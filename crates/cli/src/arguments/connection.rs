//! The arguments of every command that calls a server.

use std::cell::{Cell, OnceCell};
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ringfort_client::{Client, Endpoint, Error, Options, TraceContext};
use ringfort_types::limits::TIMEOUT_MS_MAX;

use crate::access::{Access, AccessArguments};
use crate::exit::Failure;
use crate::output::{self, Format};
use crate::starting;

/// Which server, how long, and how to print.
#[derive(Clone, Debug, Args)]
pub(crate) struct Connection {
    /// Address of the server; repeat it for others that are tried in order [env: RINGFORT_URL, RINGFORT_ENDPOINT]
    /// [default: http://127.0.0.1:7400; https with --ca or --cert]
    #[arg(long = "endpoint", value_name = "URL")]
    // Text, because clap would repeat a URL with a password in its error.
    endpoints: Vec<String>,
    /// How the result is printed
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
    /// Time limit of a request, at most 60s [default: 5s]. If the command waits for the cluster, it limits
    /// the whole wait instead, and may be longer
    #[arg(long, value_name = "TIME", value_parser = ringfort_types::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    access: AccessArguments,
    #[arg(skip)]
    resolved: OnceCell<Access>,
    /// Whether the next client names its cluster.
    #[arg(skip)]
    names_cluster: Cell<bool>,
}

impl Connection {
    /// A client with the endpoints and credentials of the flags, the environment and the profile.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        self.client_at(self.access()?)
    }

    /// As [`Connection::client`], for a command whose time limit is for many requests and may be longer than that of one.
    pub(crate) fn waiting_client(&self) -> Result<Client, Failure> {
        self.waiting_client_at(self.access()?)
    }

    /// The same with this access instead of that of the flags.
    pub(crate) fn waiting_client_at(&self, access: &Access) -> Result<Client, Failure> {
        self.client_of(access, self.timeout_of(access).min(Duration::from_millis(TIMEOUT_MS_MAX)))
    }

    /// A client for the user `root` with a new password, and that password.
    pub(crate) fn client_of_new_root(&self) -> Result<(Client, String), Failure> {
        let (access, password) = self.access.resolve_new_root(&self.endpoints)?;
        Ok((self.client_at(&access)?, password))
    }

    /// A client with this access instead of that of the flags.
    pub(crate) fn client_at(&self, access: &Access) -> Result<Client, Failure> {
        self.client_of(access, self.timeout_of(access))
    }

    /// The profile that the flag or the variable names.
    pub(crate) fn profile_path(&self) -> Result<Option<PathBuf>, Failure> {
        self.access.profile_path()
    }

    /// The time limit, if the user gave one.
    pub(crate) fn given_timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// The time limit of a request. That of the URL counts once a client exists.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.timeout_of(self.resolved.get().unwrap_or(&Access::default()))
    }

    fn timeout_of(&self, access: &Access) -> Duration {
        self.timeout.or(access.timeout).unwrap_or(Options::default().timeout)
    }

    /// Lets the command name its cluster on standard error before its first request. A program that reads JSON there gets no such line.
    pub(crate) fn name_cluster(&self) {
        self.names_cluster.set(self.output == Format::Table || io::stderr().is_terminal());
    }

    /// The endpoints and credentials of the flags, the environment and the profile.
    pub(crate) fn access(&self) -> Result<&Access, Failure> {
        if let Some(access) = self.resolved.get() {
            return Ok(access);
        }
        let access = self.access.resolve(&self.endpoints)?;
        Ok(self.resolved.get_or_init(|| access))
    }

    /// The access to another cluster, with those credentials that may go there.
    pub(crate) fn access_at(&self, urls: &[String]) -> Result<Access, Failure> {
        let endpoints = urls.iter().map(|url| url.parse::<Endpoint>()).collect::<Result<_, _>>();
        let endpoints = endpoints
            .map_err(|_| Failure::usage("an address looks like https://db1.example.org:7400"))?;
        match self.access()? {
            // Without any address, the sources would lead to the command's own cluster.
            own if own.is_bound && !urls.is_empty() => self.access.resolve(urls),
            own => Ok(Access { endpoints, ..own.clone() }),
        }
    }

    fn client_of(&self, access: &Access, timeout: Duration) -> Result<Client, Failure> {
        if self.names_cluster.take() {
            output::say(&format!("cluster: {}", access.describe()));
        }
        let options = Options { timeout, ..Options::default() };
        let client = Client::with_security(&access.endpoints, options, access.security.clone())
            .map_err(|error| Failure::of_call(&error, self.output))?
            .with_tracing(trace_of_environment);
        Ok(match access.token_file.clone() {
            Some(file) => file.supply(client),
            None => client,
        })
    }

    /// As [`Connection::call`], with a new client.
    pub(crate) async fn ask<T>(
        &self,
        call: impl AsyncFn(&Client) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let client = self.client()?;
        self.call(&client, async || call(&client).await).await
    }

    /// Makes a call and turns what fails into an exit. A local server that is still starting is waited for.
    pub(crate) async fn call<T>(
        &self,
        client: &Client,
        call: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Failure> {
        self.call_raw(client, call).await.map_err(|error| Failure::of_call(&error, self.output))
    }

    /// As [`Connection::call`], with the error as it came.
    pub(crate) async fn call_raw<T>(
        &self,
        client: &Client,
        call: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        starting::call(client, self.request_timeout(), call).await
    }
}

/// The trace context that a script or a build system has set, as OpenTelemetry defines it for processes.
fn trace_of_environment() -> Option<TraceContext> {
    let context = TraceContext::new(std::env::var("TRACEPARENT").ok()?.trim())?;
    Some(context.with_state(&std::env::var("TRACESTATE").unwrap_or_default()))
}
