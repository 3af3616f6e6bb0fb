//! Records what the programs of an answer have done: hits and misses, slow programs, emptied databases, and changed libraries.

use ringfort_auth::audit::{Actor, Attempt};
use ringfort_backup::format_time;
use ringfort_request::redis::{RedisAnswer, RedisRequest, keys};

use crate::services::handles::HasRedis;

/// `client` returns who has sent the request, and the address and the name of that connection.
pub(super) fn record(
    shell: &impl HasRedis,
    request: &RedisRequest,
    answer: &RedisAnswer,
    client: impl Fn() -> (Actor, [String; 2]),
) {
    let has_changed = request.is_write() && !answer.changed_nothing && answer.ending.is_none();
    if request.database == keys::LIBRARIES && has_changed {
        let actions = request.programs.iter().calls().filter_map(|call| call.arguments.get(1));
        let actions = Vec::from_iter(
            actions
                .take(8)
                .map(|it| format!("{:.8}", it.escape_ascii().to_string().to_uppercase())),
        );
        // The result is the `Ok` that is passed in.
        drop(
            Attempt::begin(client().0, format!("Redis FUNCTION {}", actions.join(", ")))
                .end(Ok(())),
        );
    }
    let Some(activity) = answer.activity else { return };
    let mut counters = shell.clients().counters.borrow_mut();
    counters.hits = counters.hits.saturating_add(activity.hits);
    counters.misses = counters.misses.saturating_add(activity.misses);
    let ran = answer.lengths.len() + usize::from(answer.ending.is_some());
    if let Some(micros) = activity.slow_us
        && let Some(program) = request.programs.iter().take(ran).last()
    {
        shell.redis().slow_log.add(program, micros, client().1);
    }
    if let Some(time) = activity.flushed_unix_ms.map(format_time) {
        let action = format!(
            "Redis FLUSHDB or FLUSHALL of database {}, whose keys existed until {time}",
            request.database
        );
        // The result is the `Ok` that is passed in.
        drop(Attempt::begin(client().0, action).end(Ok(())));
    }
}
