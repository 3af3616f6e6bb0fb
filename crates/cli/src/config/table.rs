//! The table of settings: the one place that knows every key, how its value is read, and how it is shown.

use std::path::PathBuf;
use std::time::Duration;

use ringfort_types::request::ReadsBy;
use ringfort_types::{NodeId, format_duration, limits};
use serde_json::json;

use super::readers::{
    FOUNDERS_MAX, backup_target, choice, jwt_algorithms, name_servers, node_id, seeds, zone,
};
use super::settings::{ENGINES, PROTOCOLS, Settings, WHEN_FULL};
use super::urls;
use super::value::{Value, Wrong, format_size};
use crate::logging::{Filter, Format, Output};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// What a message between nodes holds.
const REQUEST_MAX: u64 = limits::REQUEST_BYTES_MAX as u64;

pub(crate) struct Setting {
    /// `section.name`.
    pub(crate) key: &'static str,
    /// Reads a value into the settings.
    pub(crate) set: fn(&mut Settings, &Value) -> Result<(), Wrong>,
    /// The value that stands; null where there is none.
    pub(crate) show: fn(&Settings) -> serde_json::Value,
}

/// The setting of a key.
pub(crate) fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

/// The sections, in order, each once.
pub(crate) fn sections() -> Vec<&'static str> {
    let mut sections: Vec<_> = SETTINGS.iter().map(|setting| section_of(setting.key)).collect();
    sections.dedup();
    sections
}

pub(crate) fn section_of(key: &str) -> &str {
    key.split_once('.').map_or(key, |(section, _)| section)
}

/// Assigns and ends well: `set!(field.path, expression)`.
macro_rules! set {
    ($field:ident . $name:ident, |$value:ident| $read:expr) => {
        |settings, $value| {
            settings.$field.$name = $read;
            Ok(())
        }
    };
}

/// Every setting, by section.
pub(crate) static SETTINGS: &[Setting] = &[
    Setting {
        key: "node.id",
        set: set!(node.id, |value| Some(node_id(value)?)),
        show: |s| json!(s.node.id.as_ref().map(NodeId::as_str)),
    },
    Setting {
        key: "node.data_dir",
        set: set!(node.data_dir, |value| value.path()?),
        show: |s| json!(s.node.data_dir.to_string_lossy()),
    },
    Setting {
        key: "node.zone",
        set: set!(node.zone, |value| zone(value)?),
        show: |s| json!(s.node.zone),
    },
    Setting {
        key: "node.capacity",
        set: set!(node.capacity, |value| value.float(0.01..=1000.0)?),
        show: |s| json!(s.node.capacity),
    },
    Setting {
        key: "listen.client",
        set: set!(listen.client, |value| value.address()?),
        show: |s| json!(s.listen.client.to_string()),
    },
    Setting {
        key: "listen.peer",
        set: set!(listen.peer, |value| value.address()?),
        show: |s| json!(s.listen.peer.to_string()),
    },
    Setting {
        key: "listen.health",
        set: set!(listen.health, |value| match value.string() {
            Ok(word) if word.eq_ignore_ascii_case("off") => None,
            _ => Some(value.address()?),
        }),
        show: |s| json!(s.listen.health.map_or("off".into(), |address| address.to_string())),
    },
    Setting {
        key: "listen.redis",
        set: set!(listen.redis, |value| match value.string() {
            Ok(word) if word.eq_ignore_ascii_case("off") => None,
            _ => Some(value.address()?),
        }),
        show: |s| json!(s.listen.redis.map_or("off".into(), |address| address.to_string())),
    },
    Setting {
        key: "listen.advertise_client",
        set: set!(listen.advertise_client, |value| Some(value.dialled()?)),
        show: |s| json!(s.listen.advertise_client),
    },
    Setting {
        key: "listen.advertise_redis",
        set: set!(listen.advertise_redis, |value| Some(value.dialled()?)),
        show: |s| json!(s.listen.advertise_redis),
    },
    Setting {
        key: "listen.advertise_peer",
        set: set!(listen.advertise_peer, |value| Some(value.dialled()?)),
        show: |s| json!(s.listen.advertise_peer),
    },
    Setting {
        key: "cluster.seeds",
        set: set!(cluster.seeds, |value| seeds(value)?),
        show: |s| json!(s.cluster.seeds),
    },
    Setting {
        key: "cluster.name_servers",
        set: set!(cluster.name_servers, |value| name_servers(value)?),
        show: |s| json!(s.cluster.name_servers),
    },
    Setting {
        key: "cluster.bootstrap_expect",
        set: set!(cluster.bootstrap_expect, |value| Some(value.whole(0..=FOUNDERS_MAX)?)),
        show: |s| json!(s.cluster.expected()),
    },
    Setting {
        key: "cluster.replace",
        set: set!(cluster.replace, |value| Some(node_id(value)?)),
        show: |s| json!(s.cluster.replace.as_ref().map(NodeId::as_str)),
    },
    Setting {
        key: "cluster.hold_upgrade",
        set: set!(cluster.hold_upgrade, |value| value.boolean()?),
        show: |s| json!(s.cluster.hold_upgrade),
    },
    Setting {
        key: "cluster.tunnels",
        set: set!(cluster.tunnels, |value| value.boolean()?),
        show: |s| json!(s.cluster.tunnels),
    },
    Setting {
        key: "cluster.replication_factor",
        set: set!(cluster.replication_factor, |value| value.whole(1..=9)?),
        show: |s| json!(s.cluster.replication_factor),
    },
    Setting {
        key: "cluster.shards",
        set: set!(cluster.shards, |value| value.whole(1..=i128::from(limits::SHARDS_MAX))?),
        show: |s| json!(s.cluster.shards),
    },
    Setting {
        key: "storage.engine",
        set: set!(storage.engine, |value| choice(value, &ENGINES)?),
        show: |s| json!(name_of(s.storage.engine, &ENGINES)),
    },
    Setting {
        key: "storage.when_full",
        set: set!(storage.when_full, |value| choice(value, &WHEN_FULL)?),
        show: |s| json!(name_of(s.storage.when_full, &WHEN_FULL)),
    },
    Setting {
        key: "storage.segment_bytes",
        set: set!(storage.segment_bytes, |value| value.size(256 * KIB..=GIB)?),
        show: |s| json!(format_size(s.storage.segment_bytes)),
    },
    Setting {
        key: "storage.log_bytes",
        set: set!(storage.log_bytes, |value| value.size(4 * MIB..=1024 * GIB)?),
        show: |s| json!(format_size(s.storage.log_bytes)),
    },
    Setting {
        key: "storage.cache_bytes",
        set: set!(storage.cache_bytes, |value| value.size(0..=1024 * GIB)?),
        show: |s| json!(format_size(s.storage.cache_bytes as u64)),
    },
    Setting {
        key: "storage.sync_delay_max_us",
        set: set!(storage.sync_delay_max, |value| {
            Duration::from_micros(value.whole(0..=100_000)?)
        }),
        show: |s| json!(u64::try_from(s.storage.sync_delay_max.as_micros()).unwrap_or(u64::MAX)),
    },
    Setting {
        key: "server.workers",
        set: set!(server.workers, |value| value.whole(0..=256)?),
        show: |s| json!(s.server.workers),
    },
    Setting {
        key: "server.stop_timeout",
        set: set!(server.stop_timeout, |value| {
            value.duration(Duration::from_millis(100)..=Duration::from_secs(600))?
        }),
        show: |s| json!(format_duration(s.server.stop_timeout)),
    },
    Setting {
        key: "server.dashboard",
        set: set!(server.dashboard, |value| value.boolean()?),
        show: |s| json!(s.server.dashboard),
    },
    Setting {
        key: "server.stream_names_in_metrics",
        set: set!(server.stream_names_in_metrics, |value| value.boolean()?),
        show: |s| json!(s.server.stream_names_in_metrics),
    },
    Setting {
        key: "server.sentinel_names",
        set: set!(server.sentinel_names, |value| value.strings()?),
        show: |s| json!(s.server.sentinel_names),
    },
    Setting {
        key: "limits.max_value_bytes",
        set: set!(limits.max_value_bytes, |value| value.size(1..=REQUEST_MAX)?),
        show: |s| json!(format_size(s.limits.max_value_bytes as u64)),
    },
    Setting {
        key: "limits.max_request_bytes",
        set: set!(limits.max_request_bytes, |value| value.size(KIB..=REQUEST_MAX)?),
        show: |s| json!(format_size(s.limits.max_request_bytes as u64)),
    },
    Setting {
        key: "limits.idempotency_bytes",
        set: set!(limits.idempotency_bytes, |value| value.size(KIB..=16 * GIB)?),
        show: |s| json!(format_size(s.limits.idempotency_bytes as u64)),
    },
    Setting {
        key: "limits.redis_program_time",
        set: set!(limits.redis_program_time, |value| value
            .duration(Duration::from_millis(100)..=Duration::from_secs(60 * 60))?),
        show: |s| json!(format_duration(s.limits.redis_program_time)),
    },
    Setting {
        key: "limits.redis_program_bytes",
        set: set!(limits.redis_program_bytes, |value| value.size(64 * MIB..=64 * GIB)?),
        show: |s| json!(format_size(s.limits.redis_program_bytes as u64)),
    },
    Setting {
        key: "limits.memory_bytes",
        set: set!(limits.memory_bytes, |value| value.size_or_zero(64 * MIB..=1024 * 1024 * GIB)?),
        show: |s| json!(format_size(s.limits.memory_bytes)),
    },
    Setting {
        key: "limits.inflight_bytes",
        set: set!(limits.inflight_bytes, |value| value.size(MIB..=1024 * GIB)?),
        show: |s| json!(format_size(s.limits.inflight_bytes as u64)),
    },
    Setting {
        key: "limits.inflight_requests",
        set: set!(limits.inflight_requests, |value| value.whole(1..=10_000_000)?),
        show: |s| json!(s.limits.inflight_requests),
    },
    Setting {
        key: "limits.connections",
        set: set!(limits.connections, |value| value.whole(1..=1_000_000)?),
        show: |s| json!(s.limits.connections),
    },
    Setting {
        key: "limits.watchers",
        set: set!(limits.watchers, |value| value.whole(0..=1_000_000)?),
        show: |s| json!(s.limits.watchers),
    },
    Setting {
        key: "limits.idle_timeout",
        set: set!(limits.idle_timeout, |value| {
            value.duration(Duration::from_secs(15)..=Duration::from_secs(7 * 24 * 60 * 60))?
        }),
        show: |s| json!(format_duration(s.limits.idle_timeout)),
    },
    Setting {
        key: "limits.snapshot_bytes_per_second",
        set: set!(limits.snapshot_bytes_per_second, |value| value.size(0..=1024 * GIB)?),
        show: |s| json!(format_size(s.limits.snapshot_bytes_per_second)),
    },
    Setting {
        key: "history.max_age",
        set: set!(history.age_max, |value| value
            .duration(Duration::from_secs(1)..=Duration::from_secs(30 * 24 * 60 * 60))?),
        show: |s| json!(format_duration(s.history.age_max)),
    },
    Setting {
        key: "history.max_bytes",
        set: set!(history.bytes_max, |value| value.size(64 * KIB..=1024 * GIB)?),
        show: |s| json!(format_size(s.history.bytes_max)),
    },
    Setting {
        key: "backup.target",
        set: set!(backup.target, |value| backup_target(&value.path()?)?),
        show: |s| json!(s.backup.target.as_ref().map(ToString::to_string)),
    },
    Setting {
        key: "backup.key_file",
        set: set!(backup.key_file, |value| Some(value.path()?)),
        show: |s| json!(s.backup.key_file),
    },
    Setting {
        key: "backup.allow_unencrypted",
        set: set!(backup.allow_unencrypted, |value| value.boolean()?),
        show: |s| json!(s.backup.allow_unencrypted),
    },
    Setting {
        key: "backup.rate",
        set: set!(backup.rate, |value| value.size_or_zero(KIB..=1024 * GIB)?),
        show: |s| json!(format_size(s.backup.rate)),
    },
    Setting {
        key: "backup.point_every",
        set: set!(backup.point_every, |value| value
            .duration(Duration::from_millis(100)..=Duration::from_secs(300))?),
        show: |s| json!(format_duration(s.backup.point_every)),
    },
    Setting {
        key: "backup.instance_role",
        set: set!(backup.instance_role, |value| value.boolean()?),
        show: |s| json!(s.backup.instance_role),
    },
    Setting {
        key: "mirror.user",
        set: set!(mirror.user, |value| Some(value.string()?.to_owned())),
        show: |s| json!(s.mirror.user),
    },
    Setting {
        key: "mirror.password_file",
        set: set!(mirror.password_file, |value| Some(value.path()?)),
        show: |s| path(s.mirror.password_file.as_ref()),
    },
    Setting {
        key: "mirror.ca",
        set: set!(mirror.ca, |value| Some(value.path()?)),
        show: |s| path(s.mirror.ca.as_ref()),
    },
    Setting {
        key: "mirror.cert",
        set: set!(mirror.cert, |value| Some(value.path()?)),
        show: |s| path(s.mirror.cert.as_ref()),
    },
    Setting {
        key: "mirror.key",
        set: set!(mirror.key, |value| Some(value.path()?)),
        show: |s| path(s.mirror.key.as_ref()),
    },
    Setting {
        key: "raft.heartbeat",
        set: set!(raft.heartbeat, |value| {
            value.duration(Duration::from_millis(10)..=Duration::from_secs(10))?
        }),
        show: |s| json!(format_duration(s.raft.heartbeat)),
    },
    Setting {
        key: "raft.election_timeout",
        set: set!(raft.election_timeout, |value| {
            value.duration(Duration::from_millis(50)..=Duration::from_secs(60))?
        }),
        show: |s| json!(format_duration(s.raft.election_timeout)),
    },
    Setting {
        key: "raft.reads",
        set: set!(raft.reads, |value| choice(value, &ReadsBy::NAMES)?),
        show: |s| json!(s.raft.reads.as_str()),
    },
    Setting {
        key: "security.insecure",
        set: set!(security.insecure, |value| value.boolean()?),
        show: |s| json!(s.security.insecure),
    },
    Setting {
        key: "security.peer_ca",
        set: set!(security.peer_ca, |value| Some(value.path()?)),
        show: |s| path(s.security.peer_ca.as_ref()),
    },
    Setting {
        key: "security.peer_cert",
        set: set!(security.peer_cert, |value| Some(value.path()?)),
        show: |s| path(s.security.peer_cert.as_ref()),
    },
    Setting {
        key: "security.peer_key",
        set: set!(security.peer_key, |value| Some(value.path()?)),
        show: |s| path(s.security.peer_key.as_ref()),
    },
    Setting {
        key: "security.peer_crl",
        set: set!(security.peer_crl, |value| Some(value.path()?)),
        show: |s| path(s.security.peer_crl.as_ref()),
    },
    Setting {
        key: "security.client_cert",
        set: set!(security.client_cert, |value| Some(value.path()?)),
        show: |s| path(s.security.client_cert.as_ref()),
    },
    Setting {
        key: "security.client_key",
        set: set!(security.client_key, |value| Some(value.path()?)),
        show: |s| path(s.security.client_key.as_ref()),
    },
    Setting {
        key: "security.client_ca",
        set: set!(security.client_ca, |value| Some(value.path()?)),
        show: |s| path(s.security.client_ca.as_ref()),
    },
    Setting {
        key: "security.client_crl",
        set: set!(security.client_crl, |value| Some(value.path()?)),
        show: |s| path(s.security.client_crl.as_ref()),
    },
    Setting {
        key: "security.health_tls",
        set: set!(security.is_health_plain, |value| !value.boolean()?),
        show: |s| json!(!s.security.is_health_plain),
    },
    Setting {
        key: "security.root_password_file",
        set: set!(auth.root_password_file, |value| Some(value.path()?)),
        show: |s| path(s.auth.root_password_file.as_ref()),
    },
    Setting {
        key: "security.token_ttl",
        set: set!(auth.token_ttl, |value| {
            value.duration(Duration::from_secs(1)..=Duration::from_hours(24))?
        }),
        show: |s| json!(format_duration(s.auth.token_ttl)),
    },
    Setting {
        key: "security.auth_staleness",
        set: set!(auth.auth_staleness, |value| {
            value.duration(Duration::from_secs(3)..=Duration::from_hours(1))?
        }),
        show: |s| json!(format_duration(s.auth.auth_staleness)),
    },
    Setting {
        key: "security.jwks_file",
        set: set!(auth.jwks_file, |value| Some(value.path()?)),
        show: |s| path(s.auth.jwks_file.as_ref()),
    },
    Setting {
        key: "security.jwks_url",
        set: set!(auth.jwks_url, |value| Some(value.read(urls::jwks_url)?)),
        show: |s| json!(s.auth.jwks_url),
    },
    Setting {
        key: "security.jwks_refresh",
        set: set!(auth.jwks_refresh, |value| {
            value.duration(Duration::from_secs(1)..=Duration::from_hours(24))?
        }),
        show: |s| json!(format_duration(s.auth.jwks_refresh)),
    },
    Setting {
        key: "security.jwt_issuer",
        set: set!(auth.jwt_issuer, |value| Some(value.text()?)),
        show: |s| json!(s.auth.jwt_issuer),
    },
    Setting {
        key: "security.jwt_audience",
        set: set!(auth.jwt_audience, |value| Some(value.text()?)),
        show: |s| json!(s.auth.jwt_audience),
    },
    Setting {
        key: "security.jwt_roles_claim",
        set: set!(auth.jwt_roles_claim, |value| value.text()?),
        show: |s| json!(s.auth.jwt_roles_claim),
    },
    Setting {
        key: "security.jwt_algorithms",
        set: set!(auth.jwt_algorithms, |value| jwt_algorithms(value)?),
        show: |s| json!(s.auth.jwt_algorithms),
    },
    Setting {
        key: "security.jwt_types",
        set: set!(auth.jwt_types, |value| value.strings()?),
        show: |s| json!(s.auth.jwt_types),
    },
    Setting {
        key: "security.allowed_origins",
        set: set!(auth.allowed_origins, |value| urls::origins(value)?),
        show: |s| json!(s.auth.allowed_origins),
    },
    Setting {
        key: "logging.level",
        set: set!(logging.level, |value| value.read(Filter::parse)?),
        show: |s| json!(s.logging.level.as_str()),
    },
    Setting {
        key: "logging.format",
        set: set!(logging.format, |value| choice(value, &Format::ALL)?),
        show: |s| json!(name_of(s.logging.format, &Format::ALL)),
    },
    Setting {
        key: "logging.output",
        set: set!(logging.output, |value| value.read(Output::parse)?),
        show: |s| json!(s.logging.output.to_string()),
    },
    Setting {
        key: "tracing.endpoint",
        set: set!(tracing.endpoint, |value| value.read(urls::collector)?),
        show: |s| json!(s.tracing.endpoint.as_deref().unwrap_or("off")),
    },
    Setting {
        key: "tracing.protocol",
        set: set!(tracing.protocol, |value| choice(value, &PROTOCOLS)?),
        show: |s| json!(name_of(s.tracing.protocol, &PROTOCOLS)),
    },
    Setting {
        key: "tracing.sample",
        set: set!(tracing.sample, |value| value.float(0.0..=1.0)?),
        show: |s| json!(s.tracing.sample),
    },
    Setting {
        key: "tracing.slow",
        set: set!(tracing.slow, |value| {
            value.duration(Duration::from_millis(1)..=Duration::from_secs(60))?
        }),
        show: |s| json!(format_duration(s.tracing.slow)),
    },
    Setting {
        key: "tracing.keys",
        set: set!(tracing.keys, |value| value.boolean()?),
        show: |s| json!(s.tracing.keys),
    },
    Setting {
        key: "tracing.service_name",
        set: set!(tracing.service_name, |value| Some(value.text()?)),
        show: |s| json!(s.tracing.service_name),
    },
    Setting {
        key: "tracing.timeout",
        set: set!(tracing.timeout, |value| {
            value.duration(Duration::from_millis(100)..=Duration::from_secs(60))?
        }),
        show: |s| json!(format_duration(s.tracing.timeout)),
    },
    Setting {
        key: "tracing.ca",
        set: set!(tracing.ca, |value| Some(value.path()?)),
        show: |s| path(s.tracing.ca.as_ref()),
    },
    Setting {
        key: "tracing.cert",
        set: set!(tracing.cert, |value| Some(value.path()?)),
        show: |s| path(s.tracing.cert.as_ref()),
    },
    Setting {
        key: "tracing.key",
        set: set!(tracing.key, |value| Some(value.path()?)),
        show: |s| path(s.tracing.key.as_ref()),
    },
    Setting {
        key: "router.nodes",
        set: set!(router.nodes, |value| urls::nodes(value)?),
        show: |s| s.router.nodes.iter().map(ToString::to_string).collect(),
    },
    Setting {
        key: "router.node_address",
        set: set!(router.node_address, |value| Some(urls::node_address(value)?)),
        show: |s| json!(s.router.node_address.as_ref().map(ToString::to_string)),
    },
    Setting {
        key: "router.nodes_ca",
        set: set!(router.nodes_ca, |value| Some(value.path()?)),
        show: |s| path(s.router.nodes_ca.as_ref()),
    },
    Setting {
        key: "router.stop_delay",
        set: set!(router.stop_delay, |value| {
            value.duration(Duration::ZERO..=Duration::from_secs(600))?
        }),
        show: |s| json!(format_duration(s.router.stop_delay)),
    },
];

fn path(path: Option<&PathBuf>) -> serde_json::Value {
    json!(path.map(|path| path.to_string_lossy()))
}

fn name_of<T: Copy + PartialEq>(value: T, known: &[(&'static str, T)]) -> &'static str {
    known.iter().find(|(_, known)| *known == value).map_or("", |(name, _)| name)
}
