//! Seeds in DNS: their syntax, and their resolution to addresses.
//!
//! Nothing is cached. Each resolution reads the system's configuration and asks the name servers again, because it takes place when
//! the known addresses may be wrong. No step blocks the calling thread.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::config::{
    LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::{TokioResolver, system_conf};
use ringfort_node::control::formation::{RESOLVED_MAX, Resolution};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// Time for the resolution of one seed, with all search domains, attempts and targets.
const TIMEOUT: Duration = Duration::from_secs(15);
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
    let built = tokio::task::spawn_blocking(move || Resolver::new(&name_servers)).await;
    match built.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(resolver) => resolver.resolve(seed, Instant::now() + TIMEOUT).await,
        Err(cause) => failed(&format!("cannot be resolved: {cause}")),
    }
}

fn failed(problem: &str) -> Resolution {
    Resolution { problem: Some(problem.to_owned()), ..Resolution::default() }
}

fn resolved(addresses: BTreeSet<SocketAddr>) -> Resolution {
    let addresses: BTreeSet<_> = some_of(addresses).into_iter().collect();
    let addresses = addresses.iter().map(SocketAddr::to_string).collect();
    Resolution { addresses: Some(addresses), ..Resolution::default() }
}

#[derive(Clone)]
struct Resolver {
    client: TokioResolver,
    /// The addresses of the name servers, for messages.
    servers: String,
}

impl Resolver {
    fn new(name_servers: &[SocketAddr]) -> Result<Self, String> {
        if name_servers.is_empty() {
            let (config, options) = system_conf::read_system_conf().map_err(|error| {
                format!("/etc/resolv.conf cannot be used ({error}); correct it, or set cluster.name_servers")
            })?;
            return Self::with(config, options);
        }
        let mut options = ResolverOpts::default();
        (options.use_hosts_file, options.timeout) = (ResolveHosts::Never, Duration::from_secs(2));
        options.attempts = 1;
        let servers = name_servers.iter().map(name_server).collect();
        Self::with(ResolverConfig::from_name_servers(servers), options)
    }

    fn with(config: ResolverConfig, mut options: ResolverOpts) -> Result<Self, String> {
        let address = |server: &NameServerConfig| {
            Some(SocketAddr::new(server.ip, server.connections.first()?.port).to_string())
        };
        let servers: Vec<_> = config.name_servers().iter().filter_map(address).collect();
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let client = builder.with_options(options).build().map_err(|error| error.to_string())?;
        Ok(Self { client, servers: servers.join(", ") })
    }

    async fn resolve(&self, DnsSeed { name, port }: DnsSeed, deadline: Instant) -> Resolution {
        let (found, records) = match port {
            Some(port) => (self.addresses(name, port, deadline).await.map(resolved), "A or AAAA"),
            None => (self.services(name, deadline).await, "SRV"),
        };
        found.unwrap_or_else(|error| Resolution {
            addresses: error.is_no_records_found().then(Vec::new),
            ..failed(&format!("cannot be resolved: {}", self.explain(&error, records)))
        })
    }

    async fn addresses(
        &self,
        name: Name,
        port: u16,
        deadline: Instant,
    ) -> Result<BTreeSet<SocketAddr>, NetError> {
        let found = timeout_at(deadline, self.client.lookup_ip(name)).await;
        let found = found.unwrap_or(Err(NetError::Timeout))?;
        Ok(found.iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    /// The addresses of all targets, and why some are missing. Priorities and weights do not matter: all nodes are contacted.
    async fn services(&self, name: Name, deadline: Instant) -> Result<Resolution, NetError> {
        let found = timeout_at(deadline, self.client.srv_lookup(name)).await;
        let found = found.unwrap_or(Err(NetError::Timeout))?;
        let targets = found.answers().iter().filter_map(|record| match &record.data {
            // The root as the target says that there is no such service.
            RData::SRV(srv) if !srv.target.is_root() => Some((srv.target.clone(), srv.port)),
            _ => None,
        });
        let mut targets = some_of(targets.collect()).into_iter();
        let (mut addresses, mut failures) = (BTreeSet::new(), BTreeSet::new());
        let (mut lookups, mut is_partial) = (JoinSet::new(), false);
        loop {
            for (target, port) in targets.by_ref().take(TARGETS_AT_ONCE - lookups.len()) {
                let this = self.clone();
                lookups.spawn(async move {
                    let found = this.addresses(target.clone(), port, deadline).await;
                    found.map_err(|error| (target, error))
                });
            }
            let Some(ended) = lookups.join_next().await else { break };
            match ended.map_err(|error| NetError::Msg(error.to_string()))? {
                Ok(found) => addresses.extend(found),
                Err((target, error)) => {
                    is_partial |= !error.is_no_records_found();
                    let cause = self.explain(&error, "A or AAAA");
                    failures.insert(format!("{target} cannot be resolved: {cause}"));
                }
            }
        }
        let problem = match failures.first() {
            Some(first) => {
                Some(format!("lacks the addresses of {} of its targets: {first}", failures.len()))
            }
            None => addresses.is_empty().then(|| "has no SRV record with a target".to_owned()),
        };
        Ok(Resolution { is_partial, problem, ..resolved(addresses) })
    }

    /// The cause of a failed query for these kinds of records.
    fn explain(&self, error: &NetError, records: &str) -> String {
        let cause = match error {
            NetError::Dns(DnsError::NoRecordsFound(none)) => match none.response_code {
                ResponseCode::NXDomain => "the name does not exist".to_owned(),
                _ => format!("the name has no {records} record"),
            },
            NetError::Dns(DnsError::ResponseCode(code)) => format!("the answer is \"{code}\""),
            NetError::Timeout => "there was no answer in time".to_owned(),
            NetError::NoConnections => "no name server can be reached".to_owned(),
            other => other.to_string(),
        };
        format!("{cause} (asked {})", self.servers)
    }
}

fn name_server(address: &SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    server.connections.iter_mut().for_each(|connection| connection.port = address.port());
    server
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
