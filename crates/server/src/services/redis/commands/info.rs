//! `INFO`: the figures of this node, under the names that Redis has for them.

use std::time::Duration;

use bytes::Bytes;
use ringfort_auth::Verb;
use ringfort_listener::clock;
use ringfort_redis::{Reply, connection};
use ringfort_request::quota::QuotaStatus;
use ringfort_request::redis::keys;

use super::config::{memory_settings, quota_of};
use super::hello::redis_version;
use crate::metrics::redis::{CommandCounts, PubSubMetrics, RedisMetrics};
use crate::services::handles::{HasMirror, HasRedis, NodeView, Workers};
use crate::services::quotas;
use crate::services::redis::clients::Client;
use crate::services::redis::keyspace::Terms;
use crate::shell::directory::lineage_files::unix_ms;

/// How old the numbers of keys may be, and how long `INFO` waits for new numbers. Clients send `INFO` without arguments when they connect,
/// and get the quick terms.
const CENSUS_TERMS: Terms = Terms { age_max: Duration::ZERO, patience: Duration::from_secs(2) };
const QUICK_CENSUS_TERMS: Terms =
    Terms { age_max: Duration::from_secs(1), patience: Duration::from_millis(50) };

pub(super) async fn info<S: HasRedis + HasMirror + Workers>(
    shell: &S,
    (client, state): (&Client, &connection::Client),
    arguments: &[Bytes],
) -> Reply {
    let (mut metrics, mut evicted, mut expired) = (RedisMetrics::default(), 0, 0);
    let read = |shell: &S| {
        (
            shell.clients().metrics(),
            shell.with_worker(|it| (it.keys_evicted(), it.stats().rounds.expired)),
        )
    };
    let mut answered = 0;
    for worker in 0..shell.workers() {
        if let Ok((of_worker, keys)) = shell.ask(worker, read).await {
            answered += 1;
            metrics.add(&of_worker);
            (evicted, expired) = (evicted + keys.0, expired + keys.1);
        }
    }
    // The figures of a quota are shown only in its database, and only to users who may read its keys there.
    let (mut quotas, database) =
        (quotas::view::with_node_counters(shell).await, keys::key(state.database, b""));
    quotas.retain(|QuotaStatus { quota, .. }| {
        let may_read = state.may_read(&database) || state.may_read(&quota.prefix);
        quota.overlaps(&database) && (may_read || client.login.may(Verb::Cluster))
    });
    evicted += quotas.iter().map(|it| it.evicted_keys).sum::<u64>();
    metrics.pubsub = shell.redis().broker.subscribers().metrics();
    metrics.tracking = shell.redis().tracking.with(|tracker| tracker.stats());
    let names = |name: &str| arguments.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let is_wanted = |section: &str| {
        let is_default = section != "Commandstats" && (arguments.is_empty() || names("default"));
        is_default || names(section) || names("all") || names("everything")
    };
    let role = if shell.mirror().refuses_writes() { "slave" } else { "master" };
    let mut sections = vec![
        ("Server", server(shell, client)),
        ("Clients", clients(&metrics)),
        ("Memory", memory(shell, state.database, &quotas)),
        ("Persistence", persistence()),
        ("Stats", stats(&metrics, evicted, expired)),
        ("Replication", format!("role:{role}\nconnected_slaves:0\n")),
        ("Commandstats", by_command(&metrics)),
        ("Cluster", "cluster_enabled:0\n".to_owned()),
    ];
    // A server that is stopping may lack a worker's share of the sums.
    let is_known = |section: &str| {
        answered == shell.workers() || !["Clients", "Stats", "Commandstats"].contains(&section)
    };
    sections.retain(|(name, _)| is_wanted(name) && is_known(name));
    if is_wanted("Keyspace") {
        let terms = if arguments.is_empty() { QUICK_CENSUS_TERMS } else { CENSUS_TERMS };
        // Without the permission `cluster`, a user sees only the databases that the user may read completely.
        let is_operator = client.login.may(Verb::Cluster);
        let shown = |database| is_operator || state.may_read(&keys::key(database, b""));
        sections.push(("Keyspace", shell.redis().census.lines(terms, shown).await));
    }
    let texts: Vec<_> = sections.iter().map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    Reply::Verbatim(texts.join("\n").replace('\n', "\r\n").into())
}

fn server(shell: &impl HasRedis, client: &Client) -> String {
    let uptime = clock::now().since(shell.redis().started).as_secs();
    format!(
        "redis_version:{}\nserver_name:ringfort\nringfort_version:{}\nredis_mode:standalone\nos:{}\narch_bits:{}\n\
         process_id:{}\ntcp_port:{}\nuptime_in_seconds:{uptime}\nuptime_in_days:{}\n",
        redis_version(shell),
        crate::VERSION,
        std::env::consts::OS,
        usize::BITS,
        std::process::id(),
        client.description.borrow().local_address.port(),
        uptime / 86_400,
    )
}

fn clients(metrics: &RedisMetrics) -> String {
    let RedisMetrics { connections, connections_max, blocked, pubsub, .. } = metrics;
    format!(
        "connected_clients:{connections}\nmaxclients:{connections_max}\nblocked_clients:{blocked}\npubsub_clients:{}\n\
         tracking_clients:{}\n",
        pubsub.subscribers, metrics.tracking.connections
    )
}

/// The memory of this process, without that of other programs on the machine. A size that is not known is left out.
///
/// A quota that covers the database takes the place of the process in `used_memory` and `maxmemory`.
fn memory(shell: &impl NodeView, database: u32, visible: &[QuotaStatus]) -> String {
    let quota = quota_of(shell, database);
    let (limit, policy) = memory_settings(shell, quota.as_ref());
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let of_process = |field: &str| {
        let kibibytes = status.split_once(field)?.1.split_whitespace().next()?;
        Some(kibibytes.parse::<u64>().ok()? << 10)
    };
    let used = match quota {
        Some(quota) => {
            let status = visible.iter().find(|it| it.quota.prefix == quota.prefix && it.is_counted);
            status.map(|it| it.used_bytes)
        }
        None => of_process("RssAnon:"),
    };
    let sizes = [
        ("used_memory", used),
        ("used_memory_rss", of_process("VmRSS:")),
        ("used_memory_peak", of_process("VmHWM:")),
        ("maxmemory", Some(limit)),
    ];
    let lines = sizes.into_iter().filter_map(|(name, bytes)| {
        Some(format!(
            "{name}:{}\n{name}_human:{:.2}M\n",
            bytes?,
            bytes? as f64 / f64::from(1 << 20)
        ))
    });
    lines.chain([format!("maxmemory_policy:{policy}\n")]).collect()
}

/// Every answered write is on disk, so the last save is always now.
fn persistence() -> String {
    let now = unix_ms() / 1000;
    format!(
        "loading:0\nasync_loading:0\nrdb_changes_since_last_save:0\nrdb_last_save_time:{now}\naof_enabled:1\n"
    )
}

fn stats(metrics: &RedisMetrics, evicted: u64, expired: u64) -> String {
    let RedisMetrics {
        accepted, refused, commands, hits, misses, input_bytes, output_bytes, ..
    } = metrics;
    let PubSubMetrics { channels, patterns, shard_channels, .. } = metrics.pubsub;
    let calls: u64 = commands.values().map(|counts| counts.calls).sum();
    let errors: u64 = commands.values().map(|counts| counts.errors).sum();
    format!(
        "total_connections_received:{accepted}\ntotal_commands_processed:{calls}\nrejected_connections:{refused}\n\
         total_net_input_bytes:{input_bytes}\ntotal_net_output_bytes:{output_bytes}\nexpired_keys:{expired}\nevicted_keys:{evicted}\n\
         keyspace_hits:{hits}\nkeyspace_misses:{misses}\npubsub_channels:{channels}\npubsub_patterns:{patterns}\n\
         pubsubshard_channels:{shard_channels}\ntracking_total_items:{}\ntracking_total_prefixes:{}\ntotal_error_replies:{errors}\n",
        metrics.tracking.keys, metrics.tracking.prefixes
    )
}

/// Monitoring tools find the fields by their positions. Every error counts as a failed call, and none as a rejected call.
fn by_command(metrics: &RedisMetrics) -> String {
    let known = metrics.commands.iter().filter(|(name, _)| **name != "unknown");
    let lines = known.map(|(name, CommandCounts { calls, errors, time })| {
        let (micros, each) = (time.as_micros(), time.as_secs_f64() * 1e6 / *calls as f64);
        format!("cmdstat_{name}:calls={calls},usec={micros},usec_per_call={each:.2},rejected_calls=0,failed_calls={errors}\n")
    });
    lines.collect()
}
