//! Asks the leaders of the databases for their numbers of keys, when `INFO` wants them.
//!
//! A leader answers from a counter, or else lists the database. Each database is asked by itself, so a locked one delays no other.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ringfort_api::Serving;
use ringfort_request::Refusal;
use ringfort_request::redis::keys::DATABASES;
use ringfort_request::redis::{
    Ending, Grants, ProgramOptions, Programs, RedisAnswer, RedisRequest,
};
use tokio::time::Instant;

use super::keyspace::{Census, Count};
use super::leader::Leaders;
use crate::services::handles::{HasRedis, Shards};

/// After a slow listing, a database is not asked for this many times the leader's work, up to a maximum.
const REST_FACTOR: u32 = 100;
const REST_MAX: Duration = Duration::from_secs(60);

/// Runs on the first worker, until the future is dropped.
pub(super) async fn run(shell: Rc<impl HasRedis>, leaders: Rc<Leaders<impl Shards, impl Serving>>) {
    let census = &shell.redis().census;
    join_all((0..DATABASES).map(|database| follow(census, &leaders, database))).await;
}

async fn follow(census: &Census, leaders: &Leaders<impl Shards, impl Serving>, database: u32) {
    let (mut wanted, mut rests_until) = (census.wanted.subscribe(), Instant::now());
    while wanted.changed().await.is_ok() {
        let (began, mut count) = (Instant::now(), None);
        if began >= rests_until {
            match ask(leaders, database).await {
                Ok(answer) => {
                    let work = Duration::from_micros(
                        answer.activity.and_then(|it| it.slow_us).unwrap_or(0),
                    );
                    rests_until = Instant::now() + work.saturating_mul(REST_FACTOR).min(REST_MAX);
                    count = parse(&answer);
                }
                Err(refusal) => {
                    tracing::debug!(database, %refusal, "INFO lacks the size of a database");
                }
            }
        }
        census.latest.send_modify(|all| {
            let known = &mut all[database as usize];
            (known.tried, known.counted) =
                (Some(began), count.map(|it| (began, it)).or(known.counted));
        });
    }
}

async fn ask(
    leaders: &Leaders<impl Shards, impl Serving>,
    database: u32,
) -> Result<RedisAnswer, Refusal> {
    let options = ProgramOptions { counts_deadlines: true, ..ProgramOptions::default() };
    let request = Arc::new(RedisRequest {
        database,
        session: leaders.name_read(),
        programs: Programs::of_program([["dbsize".into()]], options),
        // A leader of version 0.4.0 would lock the database to list it for a caller who may write.
        grants: Some(Grants { read: vec![Bytes::new()], write: Vec::new() }),
        program_bytes_max: u64::MAX,
        may_be_long: true,
        ..RedisRequest::default()
    });
    loop {
        let answer = leaders.execute_own(Arc::clone(&request)).await?;
        if answer.ending != Some(Ending::Running(())) {
            return Ok(answer);
        }
    }
}

/// `None`: the reply is an error, or only the first step of a listing.
fn parse(answer: &RedisAnswer) -> Option<Count> {
    let lines = str::from_utf8(&answer.replies).ok()?.lines();
    let numbers = Vec::from_iter(lines.filter_map(|line| line.strip_prefix(':')?.parse().ok()));
    match numbers[..] {
        [keys] => Some(Count { keys, expiring: None }),
        [keys, expires, ttl_ms] => Some(Count { keys, expiring: Some((expires, ttl_ms)) }),
        _ => None,
    }
}
