//! What settings must agree on, and what is valid but not available yet.
//!
//! A rule speaks only where every setting it looks at was read well: a wrong address is reported once, as wrong, and not
//! again as an address without TLS. It applies to a node or a router only if that uses all of those settings.

use std::fs::File;
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use ringfort_server::DnsSeed;
use ringfort_types::limits;

use super::origin::{Origin, Origins, Problems};
use super::role::Role;
use super::rule::Rule;
use super::security;
use super::settings::Settings;
use super::value::format_size;
use crate::host;
use crate::logging::Output;

/// With less memory, engines on disk would write tiny tables.
const CACHE_BYTES_MIN: usize = 16 << 20;

/// Adds what the rules find.
pub(crate) fn check(settings: &Settings, origins: &Origins, problems: &mut Problems) {
    apply(RULES.iter().chain(security::RULES), settings, origins, problems);
}

fn apply(
    rules: impl Iterator<Item = &'static Rule>,
    settings: &Settings,
    origins: &Origins,
    problems: &mut Problems,
) {
    let mut found = Vec::new();
    let is_used = |key: &&str| settings.role.uses(key);
    for rule in rules.filter(|rule| is_used(&rule.key) && rule.with.iter().all(is_used)) {
        let unread =
            problems.concern(rule.key) || rule.with.iter().any(|key| problems.concern(key));
        if !unread && let Some(what) = (rule.what)(settings) {
            found.push((rule, what));
        }
    }
    for (rule, what) in found {
        // The one who is blamed may stand at its default: then who said the other did it.
        let said = std::iter::once(&rule.key).chain(rule.with);
        let origin = said.map(|key| origins.of(key)).max();
        let own = origins.of(rule.key);
        let origin = if own == Origin::Default { origin.unwrap_or(own) } else { own };
        problems.add(origin, rule.key, what);
    }
}

/// Adds why the node could not use its certificates and other files, where nothing is known to be wrong with their settings.
pub(crate) fn check_files(settings: &Settings, origins: &Origins, problems: &mut Problems) {
    apply(security::FILE_RULES.iter(), settings, origins, problems);
    if let Some((key, what)) = host::unfit_client_certificates(settings) {
        problems.add(origins.of(key), key, what);
    }
    let export = super::tracing::export_options(settings, &origins.of("tracing.endpoint"));
    if let Some(Err(error)) = export.map(|options| options.check())
        && !super::otel::is_origin(&origins.of(error.setting))
    {
        problems.add(origins.of(error.setting), error.setting, error.to_string());
    }
    // Only where they can be read: a pipe would be waited for.
    let unread = ["node.id", "security.peer_ca", "security.peer_cert", "security.peer_key"];
    if !unread.iter().any(|key| problems.concern(key))
        && let Some((key, what)) = host::unfit_peer_certificates(settings)
    {
        problems.add(origins.of(key), key, what);
    }
}

static RULES: &[Rule] = &[
    Rule {
        key: "listen.peer",
        with: &["security.insecure", "security.peer_ca", "security.peer_cert", "security.peer_key"],
        what: |s| exposed_to_nodes(s, s.listen.peer),
    },
    Rule {
        key: "listen.client",
        with: &["listen.advertise_client"],
        what: |s| {
            unnamed(s.listen.client, s.listen.advertise_client.as_deref(), "client")
                .filter(|_| s.role == Role::Node)
        },
    },
    Rule { key: "router.nodes", with: &["listen.client"], what: own_address },
    Rule {
        key: "listen.peer",
        with: &["listen.advertise_peer"],
        what: |s| unnamed(s.listen.peer, s.listen.advertise_peer.as_deref(), "peer"),
    },
    Rule {
        key: "listen.peer",
        with: &["listen.client"],
        what: |s| taken(s.listen.peer, s.listen.client, "listen.client"),
    },
    Rule {
        key: "listen.health",
        with: &["listen.client"],
        what: |s| taken(s.listen.health?, s.listen.client, "listen.client"),
    },
    Rule {
        key: "listen.health",
        with: &["listen.peer"],
        what: |s| taken(s.listen.health?, s.listen.peer, "listen.peer"),
    },
    Rule {
        key: "listen.redis",
        with: &["listen.client"],
        what: |s| taken(s.listen.redis?, s.listen.client, "listen.client"),
    },
    Rule {
        key: "listen.redis",
        with: &["listen.peer"],
        what: |s| taken(s.listen.redis?, s.listen.peer, "listen.peer"),
    },
    Rule {
        key: "listen.redis",
        with: &["listen.health"],
        what: |s| taken(s.listen.redis?, s.listen.health?, "listen.health"),
    },
    Rule {
        key: "cluster.bootstrap_expect",
        with: &["cluster.seeds"],
        what: |s| unfit_expectation(s.cluster.expected(), &s.cluster.seeds),
    },
    Rule {
        key: "cluster.replace",
        with: &["cluster.seeds"],
        what: |s| {
            let alone = s.cluster.replace.is_some() && s.cluster.seeds.is_empty();
            alone.then(|| {
                "the node joins a running cluster: set cluster.seeds to the peer addresses of some of its nodes".into()
            })
        },
    },
    Rule { key: "storage.engine", with: &[], what: |s| s.storage.engine.unavailable() },
    Rule {
        key: "storage.cache_bytes",
        with: &[],
        what: |s| {
            let is_small = (1..CACHE_BYTES_MIN).contains(&s.storage.cache_bytes);
            is_small.then(|| "must be at least 16MiB, or 0B for a part of the memory".into())
        },
    },
    Rule {
        key: "security.peer_ca",
        with: &["security.peer_cert", "security.peer_key"],
        what: |s| unfit_file(s, s.security.peer_ca.as_deref()),
    },
    Rule {
        key: "security.peer_cert",
        with: &["security.peer_ca", "security.peer_key"],
        what: |s| unfit_file(s, s.security.peer_cert.as_deref()),
    },
    Rule {
        key: "security.peer_key",
        with: &["security.peer_ca", "security.peer_cert"],
        what: |s| unfit_file(s, s.security.peer_key.as_deref()),
    },
    Rule {
        key: "mirror.password_file",
        with: &["mirror.user"],
        what: |s| {
            (s.mirror.user.is_some() != s.mirror.password_file.is_some())
                .then(|| "and mirror.user need each other".into())
        },
    },
    Rule {
        key: "mirror.key",
        with: &["mirror.cert"],
        what: |s| {
            (s.mirror.cert.is_some() != s.mirror.key.is_some())
                .then(|| "and mirror.cert need each other".into())
        },
    },
    Rule { key: "logging.output", with: &[], what: |s| unfit_output(&s.logging.output) },
    Rule {
        key: "raft.election_timeout",
        with: &["raft.heartbeat"],
        what: |s| {
            let short = s.raft.election_timeout < s.raft.heartbeat * 5;
            short.then(|| {
                "must be at least five times raft.heartbeat, or a short delay costs the leader its office".into()
            })
        },
    },
    Rule {
        key: "limits.max_value_bytes",
        with: &["limits.max_request_bytes"],
        what: |s| {
            let over = s.limits.max_value_bytes > s.limits.max_request_bytes;
            over.then(|| "must not be above limits.max_request_bytes".into())
        },
    },
    Rule {
        key: "limits.max_request_bytes",
        with: &["limits.inflight_bytes"],
        what: |s| {
            let over = s.limits.max_request_bytes > s.limits.inflight_bytes;
            over.then(|| {
                "must not be above limits.inflight_bytes, or a request of that size could never be admitted"
                    .into()
            })
        },
    },
    Rule {
        key: "limits.max_request_bytes",
        with: &["storage.segment_bytes"],
        what: |s| {
            let chosen = s.limits.max_request_bytes != limits::REQUEST_BYTES_MAX_DEFAULT;
            (chosen && spans_segments(s)).then(|| {
                let quarter = format_size(s.storage.segment_bytes / 4);
                format!("must not be above a quarter of storage.segment_bytes ({quarter}): no record of the log spans segments")
            })
        },
    },
    Rule {
        key: "storage.segment_bytes",
        with: &["limits.max_request_bytes"],
        what: |s| {
            let chosen = s.limits.max_request_bytes != limits::REQUEST_BYTES_MAX_DEFAULT;
            (!chosen && spans_segments(s)).then(|| {
                let request = s.limits.max_request_bytes as u64;
                let (least, request) = (format_size(request * 4), format_size(request));
                format!(
                    "must be at least {least}, four times limits.max_request_bytes ({request}), or that one lower: \
                     no record of the log spans segments"
                )
            })
        },
    },
    Rule {
        key: "storage.segment_bytes",
        with: &[],
        what: |s| {
            let odd = !s.storage.segment_bytes.is_multiple_of(4096);
            odd.then(|| "must be a multiple of 4096 bytes, the size of a page".into())
        },
    },
    Rule {
        key: "storage.log_bytes",
        with: &["storage.segment_bytes"],
        what: |s| {
            let short = s.storage.log_bytes < 2 * s.storage.segment_bytes;
            short.then(|| "must be at least twice storage.segment_bytes".into())
        },
    },
];

/// A router that would send requests to itself.
fn own_address(settings: &Settings) -> Option<String> {
    let own = settings.listen.client;
    let mut same_port = settings.router.nodes.iter().filter(|node| node.port() == own.port());
    let node = same_port.find(|node| {
        let address = node.host().replace("localhost", "127.0.0.1").parse::<IpAddr>();
        address.is_ok_and(|ip| ip == own.ip() || ip.is_loopback() && own.ip().is_unspecified())
    })?;
    Some(format!("{node} is this router itself: list the client addresses of nodes"))
}

fn spans_segments(settings: &Settings) -> bool {
    settings.limits.max_request_bytes as u64 > settings.storage.segment_bytes / 4
}

fn exposed_to_nodes(settings: &Settings, address: SocketAddr) -> Option<String> {
    let open = !settings.security.insecure && !settings.security.has_peer_tls();
    (open && !address.ip().is_loopback()).then(|| {
        format!(
            "{address} can be reached from outside this machine, and nodes do not authenticate each other: set \
             security.peer_ca, peer_cert and peer_key; security.insecure = true allows it without them"
        )
    })
}

/// A number of founders that never come together.
fn unfit_expectation(expected: u32, all: &[String]) -> Option<String> {
    let seeds = all.iter().filter(|seed| seed.parse::<DnsSeed>().is_err()).count();
    let expected = usize::try_from(expected).unwrap_or(usize::MAX);
    match (expected, all.len()) {
        (0, 0) => Some("0 means to join a cluster, but cluster.seeds is empty".into()),
        (2.., 0) => Some(format!(
            "{expected} nodes need cluster.seeds to find each other: list the peer addresses of all of them, this \
             node's included"
        )),
        (1.., _) if expected < seeds => Some(format!(
            "all {seeds} nodes of cluster.seeds form the cluster: set at least {seeds}, or 0 to join a cluster"
        )),
        _ => None,
    }
}

/// A file of the TLS between nodes that is missing where others are given, or cannot be read.
fn unfit_file(settings: &Settings, file: Option<&Path>) -> Option<String> {
    let security = &settings.security;
    let given = [&security.peer_ca, &security.peer_cert, &security.peer_key];
    match file {
        None if given.iter().all(|file| file.is_none()) => None,
        None => Some(
            "is missing: TLS between nodes needs security.peer_ca, peer_cert and peer_key together"
                .into(),
        ),
        Some(path) => {
            unreadable(path).map(|why| format!("{} cannot be read: {why}", path.display()))
        }
    }
}

fn unreadable(path: &Path) -> Option<String> {
    let read = || -> std::io::Result<bool> {
        // Asked first: opening a pipe would wait for its writer.
        Ok(path.metadata()?.is_file() && File::open(path)?.read(&mut [0])? > 0)
    };
    match read() {
        Ok(true) => None,
        Ok(false) => Some("it is empty or not a file".into()),
        Err(error) => Some(error.to_string()),
    }
}

/// A log in a directory that is not there.
fn unfit_output(output: &Output) -> Option<String> {
    let Output::File(path) = output else { return None };
    // The dot takes a directory, and makes the present one of an empty name.
    let error = path.parent()?.join(".").metadata().err()?;
    Some(format!("{}: {error}", path.display()))
}

fn unnamed(address: SocketAddr, advertised: Option<&str>, which: &str) -> Option<String> {
    let missing = address.ip().is_unspecified() && advertised.is_none();
    missing.then(|| {
        format!("{address} is a wildcard address, which other machines cannot dial: set listen.advertise_{which} too")
    })
}

fn taken(address: SocketAddr, other: SocketAddr, name: &str) -> Option<String> {
    // Port 0 is another port each time.
    (address == other && address.port() != 0).then(|| format!("is the same address as {name}"))
}
