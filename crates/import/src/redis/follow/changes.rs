//! Finds out what has changed in the source, or that a change may have been missed.
//!
//! Notifications name most changed keys. `SWAPDB` and the commands of consumer groups cause no notification, and `FLUSHDB` causes no keyspace
//! event. The source's statistics of commands show that such a command has run.

use std::collections::BTreeSet;

use redis::{Cmd, RedisResult};

use super::listener::{Listener, SILENCE_MAX};
use crate::error::Error;
use crate::redis::key::{Stop, Word, command};
use crate::redis::server::{Connection, Remote, Scan, field};

/// The lines of `INFO` that begin with these words change if the source's keys may have changed without a notification.
///
/// `master_replid` is not among them, because it also changes when the first replica or a backup tool connects. A server that has been a
/// replica in the meantime keeps its earlier id in `master_replid2`.
const GAPS: [(&[&str], &str); 3] = [
    (
        &["run_id:", "role:", "master_replid2:", "cmdstat_replicaof:", "cmdstat_slaveof:"],
        "the source's role or history of replication has changed",
    ),
    (&["cmdstat_config|resetstat:"], "the source's statistics were reset"),
    (&["cmdstat_swapdb:"], "databases of the source were swapped"),
];
/// From version 7.4 on, Redis counts a flush only when it has freed the memory in the background. These lines change at once.
const FREEING: &[&str] = &["lazyfree_pending_objects:", "lazyfreed_objects:"];
const STREAM_COMMANDS: &[&str] = &[
    "cmdstat_xack",
    "cmdstat_xautoclaim",
    "cmdstat_xclaim",
    "cmdstat_xdel",
    "cmdstat_xgroup",
    "cmdstat_xnack",
    "cmdstat_xreadgroup",
    "cmdstat_xsetid",
];

pub(super) struct Changes {
    listener: Listener,
    /// The setting `notify-keyspace-events`, if the notifications depend on it.
    events: Option<String>,
    /// The latest reply to `INFO`.
    info: String,
}

#[derive(Default)]
pub(super) struct Changed {
    /// An invalidation names no database, so each of these keys may have changed in any database.
    pub(super) names: Vec<Word>,
    /// Whether any stream may have changed too.
    pub(super) has_streams: bool,
    /// Whether any database was flushed.
    pub(super) has_flush: bool,
}

impl Changes {
    /// `None`: the source offers no reliable way to learn of changes.
    pub(super) fn subscribe(source: &Remote, pattern: &str) -> Result<Option<Self>, Stop> {
        let info: String = source.call(command("INFO", "all"))?;
        if lines(&info, &["cmdstat_"]).is_empty() {
            return Ok(None);
        }
        let (mut connection, mut events) = (source.open(SILENCE_MAX)?, None);
        if !is_accepted(source, track(&mut connection, pattern))? {
            (connection, events) = (source.open(SILENCE_MAX)?, source.event_setting()?);
            let channels = match events.as_deref().filter(|flags| flags.contains('A')) {
                Some(flags) if flags.contains('E') => "__keyevent@*",
                Some(flags) if flags.contains('K') => "__keyspace@*",
                _ => return Ok(None),
            };
            if !is_accepted(source, subscribe(&mut connection, &command("PSUBSCRIBE", channels)))? {
                return Ok(None);
            }
        }
        let listener =
            Listener::start(connection, pattern.into()).map_err(|it| Stop::Fatal(it.into()))?;
        Ok(Some(Self { listener, events, info }))
    }

    /// Takes all changes that the source has made before this call.
    pub(super) fn take(&mut self, source: &Remote) -> Result<Changed, Stop> {
        let (names, has_flush) = self.listener.take().map_err(Stop::Missed)?;
        let old = std::mem::replace(&mut self.info, source.call(command("INFO", "all"))?);
        let differs = |prefixes: &[&str]| lines(&old, prefixes) != lines(&self.info, prefixes);
        if let Some((_, reason)) = GAPS.iter().find(|(prefixes, _)| differs(prefixes)) {
            return Err(Stop::Missed((*reason).into()));
        }
        if self.events.is_some()
            && (differs(&["cmdstat_config|set:"]) || source.event_setting()? != self.events)
        {
            return Err(Stop::Missed("the source's configuration has changed".into()));
        }
        Ok(Changed {
            names: Vec::from_iter(names),
            has_streams: differs(STREAM_COMMANDS),
            has_flush: has_flush
                || differs(&["cmdstat_flush"])
                || self.events.is_some() && differs(FREEING),
        })
    }

    /// Whether a database has a key that is older than the flush in `changed`, which proves that another database was flushed.
    pub(super) async fn has_survivor(
        &self,
        changed: &Changed,
        mut scan: Scan<'_>,
    ) -> Result<bool, Stop> {
        while let Some(mut names) = scan.next().await? {
            names.retain(|name| changed.names.binary_search(name).is_err());
            if !names.is_empty() {
                return self.listener.has_unchanged(&names).map_err(Stop::Missed);
            }
        }
        Ok(false)
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.listener.is_urgent()
    }
}

/// Refuses a replica. Returns the id of the source's process.
pub(super) fn check_source(source: &Remote) -> Result<Option<String>, Error> {
    let info: String = source.call(command("INFO", "default"))?;
    if field(&info, "role") == Some("slave") {
        return Err(source.refusal("is a replica, which cannot prove that it has all writes: give the address of the primary"));
    }
    Ok(field(&info, "run_id").map(str::to_owned))
}

/// In RESP2, invalidations need a subscriber, which can be the tracking connection itself.
fn track(connection: &mut Connection, pattern: &str) -> RedisResult<()> {
    let id: u64 = redis::from_redis_value(connection.call(&command("CLIENT", "ID"))?)?;
    let prefix = ringfort_redis::glob::literal_prefix(pattern.as_bytes());
    connection
        .call(&command("CLIENT", ("TRACKING", "ON", "REDIRECT", id, "BCAST", "PREFIX", prefix)))?;
    subscribe(connection, &command("SUBSCRIBE", "__redis__:invalidate"))
}

fn subscribe(connection: &mut Connection, command: &Cmd) -> RedisResult<()> {
    // The listener is of no use without the permission for `PING`.
    connection.call(&redis::cmd("PING"))?;
    connection.call(command).map(drop)
}

fn is_accepted(source: &Remote, result: RedisResult<()>) -> Result<bool, Stop> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) => Ok(false),
        Err(error) => Err(source.lost(error).into()),
    }
}

fn lines<'a>(info: &'a str, prefixes: &[&str]) -> BTreeSet<&'a str> {
    info.lines().filter(|line| prefixes.iter().any(|prefix| line.starts_with(prefix))).collect()
}
