//! Everything that the clients of a round have stored: the keys and the job queue below a prefix, and a Redis database.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use crate::Violation;
use crate::caller::require_equal;
use crate::operator::{eventually, insist};
use crate::redis_caller::RedisCaller;
use crate::site::{ENTRIES, NODES, Site};
use crate::workloads::groups::Group;
use crate::workloads::jobs::{self, Queue};
use crate::workloads::redis::Database;
use crate::workloads::tenants::usage;

/// The prefix into which backups are restored.
pub(crate) const RESTORED: &str = "round/restored/";
/// The database of that prefix. The rounds take turns with the lower numbers.
const RESTORED_DATABASE: u64 = 200;

pub(crate) fn prefix_of(round: u64) -> String {
    format!("round/{round}/")
}

/// The Redis database that belongs to a prefix.
pub(crate) fn database_of(prefix: &str) -> u64 {
    let round = prefix.split('/').nth(1).and_then(|round| round.parse::<u64>().ok());
    round.map_or(RESTORED_DATABASE, |round| round % RESTORED_DATABASE)
}

/// The beginning of the Ringfort keys of that database.
pub(crate) fn redis_prefix_of(prefix: &str) -> String {
    format!("{{redis{}}}", database_of(prefix))
}

pub(crate) fn listing(prefix: &str) -> String {
    format!("prefix={prefix}&limit=1000")
}

#[derive(Clone, Default)]
pub(crate) struct Contents {
    /// The keys without their prefix, and their values. A restore changes the versions.
    pub(crate) values: BTreeMap<String, String>,
    pub(crate) queue: Queue,
    pub(crate) redis: Database,
    pub(crate) group: Group,
}

impl Contents {
    /// No client may write meanwhile.
    pub(crate) fn read(site: &Site, prefix: &str) -> Result<Self> {
        let caller = &mut site.caller(ENTRIES);
        let keys = caller.list(&listing(prefix))?.into_iter();
        let redis = &mut RedisCaller::new(database_of(prefix), 0)?;
        Ok(Self {
            values: keys.map(|(key, (value, _))| (key[prefix.len()..].to_owned(), value)).collect(),
            queue: Queue::read(caller, prefix)?,
            redis: Database::read(redis).context(Violation)?,
            group: Group::read(redis).context(Violation)?,
        })
    }

    /// Fails unless a prefix has exactly these contents.
    pub(crate) fn require_at(&self, site: &Site, prefix: &str) -> Result<()> {
        let found = Self::read(site, prefix)?;
        let compare = || {
            require_equal(&found.values, &self.values)?;
            ensure!(
                found.queue == self.queue,
                "the queue is {:?} instead of {:?}",
                found.queue,
                self.queue
            );
            let lengths = [&found, self].map(|contents| contents.redis.journal.len());
            ensure!(
                found.redis == self.redis,
                "the Redis databases differ, with {lengths:?} edits"
            );
            ensure!(found.group == self.group, "the Redis consumer groups differ");
            Ok(())
        };
        compare().with_context(|| format!("the contents of {prefix}")).context(Violation)
    }
}

/// Has a quota count the Redis database of a prefix, unless that quota exists. Returns the name of the quota.
pub(crate) fn count_usage(site: &Site, prefix: &str) -> Result<String> {
    let database = database_of(prefix);
    insist(site, &format!("quota set redis{database} --redis {database}"))?;
    Ok(format!("redis{database}"))
}

/// Deletes the contents of a prefix, and checks that nothing remains, not even a page of a Redis collection or a byte in a quota.
pub(crate) fn delete(site: &Site, prefix: &str) -> Result<()> {
    let quota = count_usage(site, prefix)?;
    insist(site, &format!("kv del --yes --prefix {prefix}"))?;
    let caller = &mut site.caller(ENTRIES);
    eventually("the stream to be deleted", || {
        let answer = caller.move_on().call("DELETE", &jobs::stream(prefix))?;
        ensure!(answer.status == 200, "{}", answer.text());
        Ok(())
    })?;
    let mut redis = RedisCaller::new(database_of(prefix), 0)?;
    redis.insist(|redis| redis.call("FLUSHDB"))?;
    Contents::default().require_at(site, prefix)?;
    eventually("the pages to be swept", || {
        let pages = site.run(NODES, &format!("kv count --prefix {}~p", redis_prefix_of(prefix)))?;
        ensure!(pages.trim() == "0", "{pages} are left");
        let usage = usage(site, &quota)?;
        ensure!(usage["state"] == "active" && usage["used_bytes"] == 0, "{usage}");
        Ok(())
    })
    .context(Violation)?;
    insist(site, &format!("quota delete {quota}"))?;
    redis.insist(|redis| redis.call("SCRIPT FLUSH")).map(drop)
}
