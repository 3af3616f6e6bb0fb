//! What the operator decides about an API.

use std::time::Duration;

use crate::Watchers;
use crate::diagnostics::Diagnostics;

/// Which routes a listener serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Surface {
    /// Every route.
    #[default]
    Client,
    /// `/livez`, `/readyz`, `/metrics` and gRPC's health service only: for a listener without credentials.
    Health,
}

/// Which host names a request may be addressed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hosts {
    /// For listeners that are not on loopback. Programs may use any name. While authentication is off, a browser has to use an IP
    /// address, `localhost`, one of these names, or the host of an allowed origin.
    Network(Vec<String>),
    /// `localhost`, 127.0.0.0/8 and `[::1]` with any port, and these names (without port, compared without case). For a
    /// listener on loopback: a web page that has its own name resolve to 127.0.0.1 is refused with 421.
    Loopback(Vec<String>),
}

/// What `/version` says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BuildInfo {
    /// Version of the executable.
    pub version: String,
    /// The source revision it was built from; `unknown` where that is not known.
    pub revision: String,
    /// The target it was built for, such as `x86_64-unknown-linux-gnu`.
    pub target: String,
}

/// Settings of an [`HttpApi`](crate::HttpApi). [`Default`] suits a client listener on a private network.
#[derive(Clone, Debug)]
pub struct HttpOptions {
    /// Which routes are served.
    pub surface: Surface,
    /// Which host names are answered.
    pub hosts: Hosts,
    /// The origins whose web pages may send requests, as browsers write them. Default none.
    pub allowed_origins: Vec<String>,
    /// Whether `/ui/` is served. Default true.
    pub has_dashboard: bool,
    /// What `/version` says.
    pub build: BuildInfo,
    /// Where requests are remembered and traced.
    pub diagnostics: Diagnostics,
    /// The node is only just starting, and another API will soon take this one's place: every 503 says when to try again
    /// (`Retry-After`), and a connection ends with its first answer (over HTTP/2: with those to the requests that are under
    /// way by then), so that the next request reaches the other API. Default false.
    pub starting: bool,
    /// The node has so many connections, as many as it may: health is answered, and everything else refused with 503. Each 503
    /// says when to try again, and a connection ends with its first answer. Default `None`.
    pub full: Option<usize>,
    /// The watches of its worker, and their limit. Default: none.
    pub watchers: Watchers,
    /// Where this API's request ids begin: 64 random bits, different for every API and start, so that ids of different
    /// workers and starts hardly ever meet.
    pub request_id_seed: u64,
    /// How long a client may take over the head of a request, from its first byte on (checked in steps of this length,
    /// so up to twice as long may pass); also how long an answer may wait without the client taking one byte of it.
    /// Default 15 s.
    pub head_timeout: Duration,
    /// How long a connection may stay open without a request; it closes up to two times `head_timeout` later. Default 620 s:
    /// longer than clients and load balancers keep unused connections (some 600 s), so that it is not the server that closes
    /// one just when a request is on its way.
    pub idle_timeout: Duration,
}

impl HttpOptions {
    /// Whether a connection ends with its first answer.
    pub(crate) fn is_for_one_answer(&self) -> bool {
        self.starting || self.full.is_some()
    }
}

impl Default for HttpOptions {
    fn default() -> Self {
        Self {
            surface: Surface::Client,
            hosts: Hosts::Network(Vec::new()),
            allowed_origins: Vec::new(),
            has_dashboard: true,
            build: BuildInfo::default(),
            diagnostics: Diagnostics::default(),
            starting: false,
            full: None,
            watchers: Watchers::default(),
            request_id_seed: 0,
            head_timeout: Duration::from_secs(15),
            idle_timeout: Duration::from_secs(620),
        }
    }
}
