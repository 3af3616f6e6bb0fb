//! Redis databases that have outgrown their shard, or that a long program holds.

use ringfort_request::redis::keys::{DATABASES, shard_of};

use crate::ClusterReport;
use crate::doctor::finding::Finding;
use crate::doctor::finding::Severity::Warning;
use crate::doctor::survey::Survey;
use crate::text::span;

/// A larger shard takes long to move and to repair.
const DATABASE_BYTES_MAX: u64 = 4 << 30;
/// After this time, the clients of a locked database begin to run into their timeouts.
const HELD_MS_MAX: u64 = 1_000;

pub(super) fn long_programs(survey: &Survey) -> impl Iterator<Item = Finding> + use<> {
    let old = survey.locks().redis_programs.into_iter().filter(|it| it.age_ms >= HELD_MS_MAX);
    old.map(|program| {
        let (database, age) = (program.database, span(program.age_ms));
        let title = format!("a long program has held Redis database {database} for {age}, and its other clients wait");
        let script = program.script.map_or_default(|sha| format!(" {sha}"));
let key = program.name.bytes().map(|key| format!(", and its first key is {}", key.escape_ascii()));
let key = key.unwrap_or_default();
        let remedy = match program.committed {
            true => "wait: the program has finished, and its writes are being applied".into(),
            false => format!("wait, or stop the program with `valkey-cli -n {database} script kill`; the program then changes nothing"),
        };
        let evidence = format!("the command is {}{script}{key}", program.command);
        Finding::new(Warning, "long_redis_program", title).evidence(evidence).remedy(remedy)
    })
}

/// Only the sizes of shards are known. Other keys spread evenly, so what a shard has beyond the smallest one counts as its database.
pub(super) fn large_databases(cluster: &ClusterReport, survey: &Survey) -> Vec<Finding> {
    let nodes = survey.reports.iter().filter(|report| report.role == "node");
    let mut listeners = nodes.filter_map(|report| report.settings.get("listen.redis"));
    if !listeners.any(|address| address != "off") {
        return Vec::new();
    }
    let shards = u32::try_from(cluster.shards.len()).unwrap_or(u32::MAX);
    let sizes = cluster.shards.iter().filter_map(|shard| shard.bytes);
    let others = sizes.min().filter(|_| shards > 1).unwrap_or_default();
    let large = cluster.shards.iter().filter_map(|shard| {
        let bytes = shard.bytes?.checked_sub(others).filter(|bytes| *bytes > DATABASE_BYTES_MAX)?;
        let database = (0..DATABASES).find(|it| shard_of(*it, shards).0 == shard.shard)?;
        let (shard, gibibytes) = (shard.shard, bytes as f64 / f64::from(1 << 30));
        let title = format!("a Redis database in shard {shard} seems to be larger than 4 GiB");
        let finding = Finding::new(Warning, "large_redis_database", title)
            .evidence(format!("the shard has {gibibytes:.1} GiB beyond its share of the other keys, and its first database is number {database}"))
            .remedy("a database lives in one shard, and a large shard takes long to move and to repair: spread the keys over several databases, or let keys expire");
        Some(finding)
    });
    large.collect()
}
