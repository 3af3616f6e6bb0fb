//! `INFO` and `CONFIG GET`: the figures and settings of this node, under the names that Redis has for them.

use bytes::Bytes;
use ringfort_listener::clock;
use ringfort_redis::{Error, Reply, Result, glob};
use ringfort_request::redis::keys::DATABASES;

use super::arguments::{lower, unsupported};
use super::hello::REDIS_VERSION;
use crate::metrics::redis::RedisMetrics;
use crate::worker::host::Host;

/// Longer patterns, or more of them, name no setting that a client could want.
const PATTERN_BYTES_MAX: usize = 128;
const PATTERNS_MAX: usize = 128;

pub(super) async fn info(host: &Host, arguments: &[Bytes]) -> Reply {
    let mut metrics = RedisMetrics::default();
    for worker in 0..host.shared.workers.len() {
        // A server that is stopping answers with the workers that are left.
        if let Ok(of_worker) = host.on_host(worker, |host| host.redis.metrics()).await {
            metrics.add(&of_worker);
        }
    }
    let names = |name: &str| arguments.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let is_wanted = |section: &str| {
        let is_default = section != "Commandstats" && (arguments.is_empty() || names("default"));
        is_default || names(section) || names("all") || names("everything")
    };
    let sections = sections(host, &metrics).into_iter().filter(|(name, _)| is_wanted(name));
    let texts: Vec<_> = sections.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    Reply::Verbatim(texts.join("\n").replace('\n', "\r\n").into())
}

/// There is no section `Keyspace`, because a node does not know the number of keys in a database without counting them.
fn sections(host: &Host, metrics: &RedisMetrics) -> [(&'static str, String); 8] {
    let RedisMetrics { connections, accepted, refused, commands } = metrics;
    let uptime = clock::now().since(host.shared.started).as_secs();
    let (memory, policy) = (host.shared.memory.figures(), policy(host));
    let (used, limit) = (memory.used, memory.limit);
    let calls: u64 = commands.values().map(|counts| counts.calls).sum();
    let errors: u64 = commands.values().map(|counts| counts.errors).sum();
    let known = commands.iter().filter(|(name, _)| **name != "unknown");
    let by_command = known.map(|(name, counts)| {
        format!("cmdstat_{name}:calls={},failed_calls={}\n", counts.calls, counts.errors)
    });
    let server = format!(
        "redis_version:{REDIS_VERSION}\nserver_name:ringfort\nringfort_version:{}\nredis_mode:standalone\narch_bits:{}\nprocess_id:{}\n\
         uptime_in_seconds:{uptime}\nuptime_in_days:{}\n",
        crate::VERSION,
        usize::BITS,
        std::process::id(),
        uptime / 86_400,
    );
    let memory = format!(
        "used_memory:{used}\nused_memory_human:{:.2}M\nmaxmemory:{limit}\nmaxmemory_policy:{policy}\n",
        used as f64 / f64::from(1 << 20),
    );
    let stats = format!(
        "total_connections_received:{accepted}\ntotal_commands_processed:{calls}\nrejected_connections:{refused}\n\
         total_error_replies:{errors}\n"
    );
    [
        ("Server", server),
        ("Clients", format!("connected_clients:{connections}\nblocked_clients:0\n")),
        ("Memory", memory),
        ("Persistence", "loading:0\nasync_loading:0\naof_enabled:1\n".to_owned()),
        ("Stats", stats),
        ("Replication", "role:master\nconnected_slaves:0\n".to_owned()),
        ("Commandstats", by_command.collect()),
        ("Cluster", "cluster_enabled:0\n".to_owned()),
    ]
}

pub(super) fn config(host: &Host, arguments: &[Bytes]) -> Result<Reply> {
    let patterns = match (lower(&arguments[0]).as_str(), &arguments[1..]) {
        ("get", patterns) if (1..=PATTERNS_MAX).contains(&patterns.len()) => patterns,
        ("get", _) => return Err(Error::arity("config|get")),
        (name, _) => return Err(unsupported("CONFIG", name, "GET")),
    };
    let settings = [
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("cluster-enabled", "no".to_owned()),
        ("databases", DATABASES.to_string()),
        ("maxmemory", host.shared.memory.figures().limit.to_string()),
        ("maxmemory-policy", policy(host).to_owned()),
        ("notify-keyspace-events", String::new()),
        ("proto-max-bulk-len", host.shared.limits.value_bytes_max.to_string()),
        ("save", String::new()),
        ("timeout", "0".to_owned()),
    ];
    let patterns = patterns.iter().filter(|pattern| pattern.len() <= PATTERN_BYTES_MAX);
    let patterns: Vec<_> = patterns.map(|pattern| pattern.to_ascii_lowercase()).collect();
    let is_wanted = |name: &str| {
        patterns.iter().any(|it| glob::matches(it, name.as_bytes(), |_| Ok(())) == Ok(true))
    };
    let wanted = settings.into_iter().filter(|(name, _)| is_wanted(name));
    Ok(Reply::Map(wanted.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect()))
}

/// A node that evicts removes the keys that are closest to their expiry.
fn policy(host: &Host) -> &'static str {
    if host.shared.info.evicts { "volatile-ttl" } else { "noeviction" }
}
