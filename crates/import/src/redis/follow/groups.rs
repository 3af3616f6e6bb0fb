//! Finds the streams whose consumer groups have changed, which no notification tells.

use std::collections::BTreeMap;

use redis::{Cmd, Value};

use super::shadow::hash;
use crate::redis::key::{Stop, Word, command};
use crate::redis::server::Database;

/// A fingerprint covers a group with at most so many pending entries. The reply also has this many entries of the stream.
const PENDING_MAX: i64 = 16;
const PIPELINE_STREAMS: usize = 64;

/// The fingerprint that each stream of the source had while it was copied. `None` equals no fingerprint.
pub(super) type Fingerprints = BTreeMap<Word, Option<u64>>;

pub(super) async fn fingerprint(source: Database<'_>, name: &[u8]) -> Result<Option<u64>, Stop> {
    Ok(source.read(&[describe(name)]).await?.first().and_then(digest))
}

/// The streams that may have changed.
pub(super) async fn changed(
    source: Database<'_>,
    streams: &Fingerprints,
) -> Result<Vec<Word>, Stop> {
    let mut changed = Vec::new();
    for streams in Vec::from_iter(streams).chunks(PIPELINE_STREAMS) {
        let replies = source.read(&Vec::from_iter(streams.iter().map(|it| describe(it.0)))).await?;
        for (&(name, old), reply) in streams.iter().zip(&replies) {
            if old.is_none() || *old != digest(reply) {
                changed.push(name.clone());
            }
        }
    }
    Ok(changed)
}

fn describe(name: &[u8]) -> Cmd {
    command("XINFO", ("STREAM", name, "FULL", "COUNT", PENDING_MAX))
}

fn digest(reply: &Value) -> Option<u64> {
    match reply {
        Value::Nil => Some(0),
        Value::Int(number) => Some(hash(number)),
        Value::BulkString(word) => Some(hash(word)),
        Value::Array(items) => items.chunks(2).try_fold(1, |sum, pair| match pair {
            [Value::BulkString(name), Value::Int(count)]
                if name == b"pel-count" && *count > PENDING_MAX =>
            {
                None
            }
            // This time changes whenever an idle consumer polls, and is not copied.
            [Value::BulkString(name), Value::Int(_)] if name == b"seen-time" => Some(sum),
            _ => pair.iter().try_fold(sum, |sum, item| Some(hash(&(sum, digest(item)?)))),
        }),
        _ => None,
    }
}
