//! Seeds in DNS: their syntax, and their resolution to addresses.
//!
//! Nothing is cached. Each resolution reads the system's configuration and asks the name servers again, because it takes place when
//! the known addresses may be wrong. No step blocks the calling thread.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use hickory_resolver::proto::rr::{Name, RData};
use ringfort_cluster::control::formation::{RESOLVED_MAX, Resolution};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::name_servers::{Found, Kind, NameServers, NotFound, TIMEOUT};

mod name_servers;

/// Targets of SRV records that are resolved at the same time.
const TARGETS_AT_ONCE: usize = 8;

/// A seed that is a name in DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsSeed {
    name: Name,
    /// `None`: the ports are in SRV records.
    port: Option<u16>,
}

impl FromStr for DnsSeed {
    type Err = &'static str;

    /// Parses `dns+a://name:port` or `dns+srv://name`. The error says what is expected.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, port) = match text.split_once("://") {
            Some(("dns+a", rest)) => {
                let parts = rest.rsplit_once(':');
                let parts = parts.and_then(|(name, port)| Some((name, port.parse().ok()?)));
                let (name, port) = parts
                    .filter(|(_, port)| *port > 0)
                    .ok_or("a seed with A or AAAA records is dns+a://name:port")?;
                (name, Some(port))
            }
            Some(("dns+srv", rest)) if rest.contains(':') => {
                return Err(
                    "a seed with SRV records is dns+srv://name; the records have the ports",
                );
            }
            Some(("dns+srv", rest)) => (rest, None),
            _ => return Err("a seed is host:port, dns+a://name:port or dns+srv://name"),
        };
        if name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return Err("a seed in DNS needs a name; write an IP address as host:port");
        }
        let is_known = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let parsed = Name::from_ascii(name).ok();
        let name = parsed.filter(|parsed| parsed.num_labels() > 0 && name.bytes().all(is_known));
        let expected = "a name in DNS has labels of 1 to 63 letters, digits, '-' or '_', and at most 253 characters";
        Ok(Self { name: name.ok_or(expected)?, port })
    }
}

/// Resolves a seed through these name servers, or through those of the system if there are none.
pub(crate) async fn resolve(seed: &str, name_servers: Arc<[SocketAddr]>) -> Resolution {
    let seed = match seed.parse() {
        Ok(seed) => seed,
        Err(expected) => return failed(&format!("is malformed: {expected}")),
    };
    // The system's configuration is in files.
    let built = tokio::task::spawn_blocking(move || NameServers::new(&name_servers)).await;
    match built.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(servers) => resolve_at(&Arc::new(servers), seed, Instant::now() + TIMEOUT).await,
        Err(cause) => failed(&format!("cannot be resolved: {cause}")),
    }
}

fn failed(problem: &str) -> Resolution {
    Resolution { problem: Some(problem.to_owned()), ..Resolution::default() }
}

async fn resolve_at(servers: &Arc<NameServers>, seed: DnsSeed, deadline: Instant) -> Resolution {
    let kind = if seed.port.is_some() { Kind::Addresses } else { Kind::Services };
    let found = match servers.search(&seed.name, kind, deadline).await {
        Ok(found) => found,
        Err(NotFound { is_absent, cause }) => {
            let addresses = is_absent.then(Vec::new);
            return Resolution { addresses, ..failed(&format!("cannot be resolved: {cause}")) };
        }
    };
    let mut gathered = Gathered::default();
    if let Some(port) = seed.port {
        gathered.add(&found, port);
    } else {
        gathered.note_failures(&found);
        gathered.add_targets(servers, &found, deadline).await;
    }
    gathered.into_resolution()
}

/// What the searches for one seed have found.
#[derive(Default)]
struct Gathered {
    addresses: BTreeSet<SocketAddr>,
    is_partial: bool,
    /// Why targets of SRV records have no address.
    missing: BTreeSet<String>,
    /// The failures in searches that found records nevertheless.
    failures: BTreeSet<String>,
}

impl Gathered {
    fn add(&mut self, found: &Found, port: u16) {
        let ips = found.records.iter().filter_map(RData::ip_addr);
        self.addresses.extend(ips.map(|ip| SocketAddr::new(ip, port)));
        self.note_failures(found);
    }

    fn note_failures(&mut self, found: &Found) {
        self.is_partial |= found.is_partial;
        self.failures.extend(found.failures.clone());
    }

    /// Adds the addresses of all targets. Priorities and weights do not matter: all nodes are contacted.
    async fn add_targets(
        &mut self,
        servers: &Arc<NameServers>,
        services: &Found,
        deadline: Instant,
    ) {
        let targets = services.records.iter().filter_map(|record| match record {
            // The root as the target says that there is no such service.
            RData::SRV(srv) if !srv.target.is_root() => Some((srv.target.clone(), srv.port)),
            _ => None,
        });
        let mut targets = some_of(targets.collect()).into_iter();
        let mut searches = JoinSet::new();
        loop {
            for (target, port) in targets.by_ref().take(TARGETS_AT_ONCE - searches.len()) {
                let servers = Arc::clone(servers);
                searches.spawn(async move {
                    (servers.search(&target, Kind::Addresses, deadline).await, target, port)
                });
            }
            match searches.join_next().await {
                None => return,
                Some(Ok((Ok(found), _, port))) => self.add(&found, port),
                Some(Ok((Err(NotFound { is_absent, cause }), target, _))) => {
                    self.is_partial |= !is_absent;
                    self.missing.insert(format!("{target} cannot be resolved: {cause}"));
                }
                Some(Err(error)) => {
                    self.is_partial = true;
                    self.missing.insert(error.to_string());
                }
            }
        }
    }

    fn into_resolution(self) -> Resolution {
        let problem = if let Some(first) = self.missing.first() {
            Some(format!("lacks the addresses of {} of its targets: {first}", self.missing.len()))
        } else if self.addresses.is_empty() {
            Some("has no SRV record with a target".to_owned())
        } else {
            self.failures.first().map(|first| format!("was resolved, but a query failed: {first}"))
        };
        let addresses: BTreeSet<_> = some_of(self.addresses).into_iter().collect();
        let addresses = Some(addresses.iter().map(SocketAddr::to_string).collect());
        Resolution { addresses, is_partial: self.is_partial, problem }
    }
}

/// At most [`RESOLVED_MAX`] items. Each call begins at another one, so that none is left out or last for ever.
fn some_of<T>(all: BTreeSet<T>) -> Vec<T> {
    let mut all = Vec::from_iter(all);
    // Without random bytes the choice is always the same, which is still useful.
    let first = getrandom::u32().unwrap_or(0) as usize % all.len().max(1);
    all.rotate_left(first);
    all.truncate(RESOLVED_MAX);
    all
}

#[cfg(test)]
#[path = "dns_tests.rs"]
mod tests;
