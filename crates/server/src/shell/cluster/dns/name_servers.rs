//! The search for the records of one name: in `/etc/hosts`, then in each search domain, at each name server in the listed order.
//!
//! `hickory` only asks one server for one complete name here. Its own fallbacks ask two servers at once in a random order, end at
//! REFUSED, and report only the last error of a search, so a failure would pass for a name without records.
//!
//! # Invariants
//!
//! - A server is asked only if those before it have failed.
//! - A name counts as absent only if no query has failed. A fallback often does not know internal names.
//! - Every failure is reported, also if a fallback has the records.
//!
//! Sources: resolv.conf(5); RFC 2308, section 2.2 (negative answers and referrals).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{Hosts, TokioResolver, system_conf};
use tokio::time::{Instant, timeout_at};

/// Time for the resolution of one seed, with all search domains, attempts and targets.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

/// The records that are searched for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Addresses,
    Services,
}

/// The result of a search that found records.
pub(super) struct Found {
    pub(super) records: Vec<RData>,
    /// A query failed that might have had further records.
    pub(super) is_partial: bool,
    /// The causes of failed queries.
    pub(super) failures: Option<String>,
}

/// The result of a search that found no records.
pub(super) struct NotFound {
    /// DNS says that there are none.
    pub(super) is_absent: bool,
    pub(super) cause: String,
}

/// The name servers of one resolution.
pub(super) struct NameServers {
    servers: Vec<Server>,
    hosts: Hosts,
    domains: Vec<Name>,
    /// A name with fewer dots is searched in the domains first.
    ndots: usize,
    /// How often each server is tried for one name.
    attempts: usize,
}

impl NameServers {
    /// Uses these name servers, or the system's configuration if there are none. Blocks while it reads files.
    pub(super) fn new(addresses: &[SocketAddr]) -> Result<Self, String> {
        if addresses.is_empty() {
            let (config, options) = system_conf::read_system_conf().map_err(|error| {
                format!("/etc/resolv.conf cannot be used ({error}); correct it, or set cluster.name_servers")
            })?;
            // The file is optional.
            return Self::with(&config, options, Hosts::from_system().unwrap_or_default());
        }
        let mut options = ResolverOpts::default();
        (options.timeout, options.attempts) = (Duration::from_secs(2), 2);
        let config = ResolverConfig::from_name_servers(addresses.iter().map(config_of).collect());
        Self::with(&config, options, Hosts::default())
    }

    pub(super) fn with(
        config: &ResolverConfig,
        mut options: ResolverOpts,
        hosts: Hosts,
    ) -> Result<Self, String> {
        let attempts = std::mem::take(&mut options.attempts).max(1);
        // The last server is reached in time even if all others are silent.
        let shares = u32::try_from(config.name_servers().len() + 1).unwrap_or(u32::MAX);
        options.timeout = options.timeout.max(Duration::from_secs(1)).min(TIMEOUT / shares);
        options.use_hosts_file = ResolveHosts::Never;
        let servers = config.name_servers().iter().map(|server| Server::new(server, &options));
        Ok(Self {
            servers: servers.collect::<Result<_, _>>()?,
            hosts,
            domains: config.search().iter().chain(config.domain()).cloned().collect(),
            ndots: options.ndots,
            attempts,
        })
    }

    /// Searches for the records of a name until the deadline.
    pub(super) async fn search(
        &self,
        name: &Name,
        kind: Kind,
        deadline: Instant,
    ) -> Result<Found, NotFound> {
        let names = self.complete_names(name);
        if kind == Kind::Addresses
            && let Some(records) = names.iter().find_map(|name| self.in_hosts(name))
        {
            return Ok(Found { records, is_partial: false, failures: None });
        }
        let (mut failures, mut has_gap, mut exists) = (Vec::new(), false, false);
        // A server that is silent for one domain may know another one, so a second pass does not skip it.
        for (step, name) in names.iter().chain(&names[1..]).enumerate() {
            let skips_silent = step < names.len();
            let was_skipped = self.servers.len() > 1 && self.servers.iter().any(Server::is_silent);
            if step == names.len() && !was_skipped || !skips_silent && Instant::now() >= deadline {
                break;
            }
            match self.ask_in_order(name, kind, skips_silent, deadline, &mut failures).await {
                None => has_gap = true,
                Some(answer) if answer.records.is_empty() => {
                    exists |= answer.exists;
                    has_gap |= !failures.is_empty();
                }
                Some(Answer { records, failure, .. }) => {
                    let is_partial = has_gap || failure.is_some();
                    let failures = (!failures.is_empty()).then(|| failures.join("; "));
                    return Ok(Found { records, is_partial, failures });
                }
            }
        }
        if !failures.is_empty() {
            return Err(NotFound { is_absent: false, cause: failures.join("; ") });
        }
        let cause = match (exists, kind) {
            (false, _) => "the name does not exist",
            (true, Kind::Addresses) => "the name has no A or AAAA record",
            (true, Kind::Services) => "the name has no SRV record",
        };
        let first = self.servers.first().map_or("", |server| &server.address);
        Err(NotFound { is_absent: true, cause: format!("{cause} (asked {first})") })
    }

    /// The names that a name may stand for, in the order in which they are tried.
    fn complete_names(&self, name: &Name) -> Vec<Name> {
        let mut names = Vec::new();
        for domain in self.domains.iter().filter(|_| !name.is_fqdn()) {
            // A name that would be too long cannot exist.
            let complete = name.clone().append_domain(domain).ok();
            names.extend(complete.filter(|complete| !names.contains(complete)));
        }
        let is_first = usize::from(name.num_labels()) > self.ndots || name.is_localhost();
        let mut as_given = name.clone();
        as_given.set_fqdn(true);
        names.insert(if is_first { 0 } else { names.len() }, as_given);
        names
    }

    fn in_hosts(&self, name: &Name) -> Option<Vec<RData>> {
        let found = [RecordType::A, RecordType::AAAA]
            .map(|family| self.hosts.lookup_static_host(&Query::query(name.clone(), family)));
        let records = found.iter().flatten().flat_map(|lookup| lookup.answers().iter());
        let records: Vec<_> = records.map(|record| record.data.clone()).collect();
        (!records.is_empty()).then_some(records)
    }

    /// Returns the first answer that has records or says that there are none. Adds new causes to `failures`.
    async fn ask_in_order(
        &self,
        name: &Name,
        kind: Kind,
        skips_silent: bool,
        deadline: Instant,
        failures: &mut Vec<String>,
    ) -> Option<Answer> {
        for server in (0..self.attempts).flat_map(|_| &self.servers) {
            // Otherwise a silent server would take its time again for each search domain and each target.
            let is_skipped =
                skips_silent && server.is_silent() && !self.servers.iter().all(Server::is_silent);
            let answer = match is_skipped {
                true => Answer::failed(&NetError::Timeout),
                false => server.ask(name, kind, deadline).await,
            };
            let failure =
                answer.failure.as_ref().map(|cause| format!("{cause} (asked {})", server.address));
            failures.extend(failure.filter(|failure| !failures.contains(failure)));
            if answer.failure.is_none() || !answer.records.is_empty() {
                return Some(answer);
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        None
    }
}

pub(super) fn config_of(address: &SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    server.connections.iter_mut().for_each(|connection| connection.port = address.port());
    server
}

struct Server {
    client: TokioResolver,
    /// For messages.
    address: String,
    /// It answered none of the queries for the latest name.
    is_silent: AtomicBool,
}

impl Server {
    fn new(server: &NameServerConfig, options: &ResolverOpts) -> Result<Self, String> {
        let port = server.connections.first().map_or(0, |connection| connection.port);
        let config = ResolverConfig::from_name_servers(vec![server.clone()]);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let client = builder.with_options(options.clone()).build();
        Ok(Self {
            client: client.map_err(|error| error.to_string())?,
            address: SocketAddr::new(server.ip, port).to_string(),
            is_silent: AtomicBool::new(false),
        })
    }

    fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    async fn ask(&self, name: &Name, kind: Kind, deadline: Instant) -> Answer {
        let query = |record_type| self.query(name, record_type, deadline);
        let answer = match kind {
            Kind::Services => query(RecordType::SRV).await,
            Kind::Addresses => {
                let (four, six) = tokio::join!(query(RecordType::A), query(RecordType::AAAA));
                Answer {
                    records: [four.records, six.records].concat(),
                    exists: four.exists || six.exists,
                    failure: four.failure.or(six.failure),
                    is_late: four.is_late && six.is_late,
                }
            }
        };
        self.is_silent.store(answer.is_late, Ordering::Relaxed);
        answer
    }

    async fn query(&self, name: &Name, record_type: RecordType, deadline: Instant) -> Answer {
        let result = timeout_at(deadline, self.client.lookup(name.clone(), record_type)).await;
        match result.unwrap_or(Err(NetError::Timeout)) {
            Ok(lookup) => {
                let data = lookup.answers().iter().map(|record| &record.data);
                let records = data.filter(|data| data.record_type() == record_type);
                Answer { records: records.cloned().collect(), exists: true, ..Answer::default() }
            }
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) => match none.response_code {
                ResponseCode::NXDomain => Answer::default(),
                ResponseCode::NoError if none.soa.is_none() && none.ns.is_some() => {
                    Answer::failed(&"the answer only refers to other name servers".into())
                }
                ResponseCode::NoError => Answer { exists: true, ..Answer::default() },
                code => Answer::failed(&NetError::Dns(DnsError::ResponseCode(code))),
            },
            Err(error) => Answer::failed(&error),
        }
    }
}

/// What one server says about one complete name. With two queries there may be both records and a failure.
#[derive(Default)]
struct Answer {
    records: Vec<RData>,
    /// The name exists, perhaps with other records only.
    exists: bool,
    failure: Option<String>,
    /// No query was answered in time.
    is_late: bool,
}

impl Answer {
    fn failed(error: &NetError) -> Self {
        let cause = match error {
            NetError::Dns(DnsError::ResponseCode(code)) => format!("the answer is \"{code}\""),
            NetError::Timeout => "there was no answer in time".to_owned(),
            NetError::NoConnections => "the name server cannot be reached".to_owned(),
            other => other.to_string(),
        };
        Self {
            failure: Some(cause),
            is_late: matches!(error, NetError::Timeout),
            ..Self::default()
        }
    }
}
