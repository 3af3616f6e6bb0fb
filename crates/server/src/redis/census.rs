//! Counts the keys of the databases for `INFO`, and estimates how many of them expire.
//!
//! A census lists the first keys of each database, and asks for the times to live of some. The size of a larger database comes from its
//! counter, or is derived from the size of its shard while there is no counter. A census runs only on demand, and at most for a small
//! share of the time, because many clients send `INFO` on every new connection.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use ringfort_redis::parser::Parser;
use ringfort_request::Refusal;
use ringfort_request::redis::keys::{DATABASES, shard_of};
use ringfort_request::redis::{Call, Ending, Program, RedisRequest};
use tokio::time::Instant;

use super::keyspace::{Count, Counts};
use super::leader::Leaders;
use crate::cluster::view;
use crate::worker::host::Host;

/// A step lists about 1,000 keys, and samples some of them. If one step lists a whole database, all keys are samples.
const STEPS_MAX: usize = 16;
const SAMPLES_MAX: usize = 32;
const CONCURRENT_DATABASES: usize = 8;
/// A census is valid for this many times its duration, within these bounds.
const REST_FACTOR: u32 = 100;
const REST_MIN: Duration = Duration::from_secs(1);
const REST_MAX: Duration = Duration::from_secs(60);
const REST_MAX_AFTER_FAILURE: Duration = Duration::from_secs(5);

/// Runs on the first worker, until the future is dropped.
pub(super) async fn run(host: Rc<Host>, leaders: Rc<Leaders>) {
    let census = &host.shared.redis.census;
    loop {
        census.wanted.notified().await;
        if census.is_outdated() {
            let began = Instant::now();
            let (counts, is_whole) = count_all(&host, &leaders).await;
            let rest_max = if is_whole { REST_MAX } else { REST_MAX_AFTER_FAILURE };
            let rest = (began.elapsed() * REST_FACTOR).clamp(REST_MIN, rest_max);
            census.latest.send_replace((counts, Some(Instant::now() + rest)));
        }
    }
}

/// Also returns whether every database could be read. The other databases, such as a locked one, keep their earlier counts.
async fn count_all(host: &Host, leaders: &Leaders) -> (Counts, bool) {
    let counting = stream::iter(0..DATABASES).map(|database| count(leaders, database));
    let results: Vec<_> = counting.buffer_unordered(CONCURRENT_DATABASES).collect().await;
    let mut earlier = host.shared.redis.census.latest.borrow().0.clone();
    earlier.retain(|database, _| results.iter().flatten().all(|(read, _)| read != database));
    let is_whole = results.iter().all(Result::is_ok);
    let mut counts: Counts = results.into_iter().flatten().filter(|(_, it)| it.keys > 0).collect();
    // Only a server that stops has no view of the cluster.
    if counts.values().any(|count| !count.is_complete)
        && let Ok(cluster) = view::cluster(host).await
    {
        extrapolate(
            &mut counts,
            cluster.shards.iter().map(|it| it.keys.unwrap_or_default()).collect(),
        );
    }
    counts.append(&mut earlier);
    (counts, is_whole)
}

/// Divides the uncounted keys of each shard among its large databases. Keys of other APIs spread evenly, so the other shards show their share.
fn extrapolate(counts: &mut Counts, mut uncounted: Vec<u64>) {
    let shards = u32::try_from(uncounted.len()).unwrap_or(u32::MAX);
    let mut large = vec![0; uncounted.len()];
    for (database, count) in &*counts {
        let shard = shard_of(*database, shards).0 as usize;
        uncounted[shard] = uncounted[shard].saturating_sub(count.keys);
        large[shard] += u64::from(!count.is_complete);
    }
    let others = uncounted.iter().zip(&large).filter(|(_, large)| **large == 0);
    let share = others.map(|(keys, _)| *keys).min().unwrap_or_default();
    for (database, count) in counts.iter_mut().filter(|(_, count)| !count.is_complete) {
        let shard = shard_of(*database, shards).0 as usize;
        count.keys += uncounted[shard].saturating_sub(share) / large[shard];
    }
}

async fn count(leaders: &Leaders, database: u32) -> Result<(u32, Count), Refusal> {
    let read = |programs| {
        let request = RedisRequest {
            database,
            programs,
            program_bytes_max: u64::MAX,
            ..RedisRequest::default()
        };
        leaders.execute_own(Arc::new(request))
    };
    let (mut count, mut resume_after) = (Count::default(), None);
    for number in 0..STEPS_MAX {
        let step = Program { resume_after: resume_after.take(), ..program("keys", ["*".into()]) };
        let answer = read(vec![step]).await?;
        let mut array = BytesMut::from(answer.replies);
        if let Some(Ending::Part(part)) = answer.ending {
            array.extend_from_slice(format!("*{}\r\n", part.count).as_bytes());
            array.extend_from_slice(&part.elements);
            resume_after = part.resume_after;
        }
        // An array of names is encoded like a command.
        if array.starts_with(b"*")
            && let Ok(Some(names)) = Parser::default().next(&mut array, usize::MAX)
        {
            count.keys += names.len() as u64;
            let is_small = number == 0 && resume_after.is_none();
            let stride = if is_small { 1 } else { names.len().div_ceil(SAMPLES_MAX) };
            let samples = names.iter().step_by(stride).map(|name| program("pttl", [name.clone()]));
            let answer = read(samples.collect()).await?;
            for reply in String::from_utf8_lossy(&answer.replies).lines() {
                let ttl_ms = reply.trim_start_matches(':').parse::<u64>().ok();
                count.samples += 1;
                count.expiring += u64::from(ttl_ms.is_some());
                count.ttl_ms += ttl_ms.unwrap_or_default();
            }
        }
        count.is_complete = resume_after.is_none();
        match (count.is_complete, number) {
            (true, 0) => return Ok((database, count)),
            (true, _) => break,
            (false, _) => {}
        }
    }
    // Keys can move between two steps, so the counter is preferred. Without a counter, `DBSIZE` answers with its first step instead of a
    // reply, because this request may not become long.
    let answer = read(vec![program("dbsize", [])]).await?;
    let reply = String::from_utf8_lossy(&answer.replies);
    if let (None, Ok(keys)) = (&answer.ending, reply.trim_start_matches(':').trim_end().parse()) {
        (count.keys, count.is_complete) = (keys, true);
    }
    Ok((database, count))
}

fn program<const N: usize>(command: &'static str, arguments: [Bytes; N]) -> Program {
    let arguments = std::iter::once(command.into()).chain(arguments).collect();
    let call = Call { arguments, ..Call::default() };
    Program { calls: vec![call], ..Program::default() }
}
