//! The calls on counters, and their requests.

use std::time::Duration;

use ringfort_check::Operation;
use ringfort_request::{self as request, Condition, Step};
use ringfort_sim_random::Random;
use ringfort_types::Key;

use super::calls::TTL_MAX_MS;
use super::clients::Call;
use super::probes::TTL_MIN_MS;

/// Chooses a call on a counter of this era. One lasts, one has a bound, and one expires.
pub(super) fn choose(random: &mut Random, era: u64) -> Call {
    let which = random.below(3);
    let ttl_max_ms = if random.one_in(2) { 100 } else { TTL_MAX_MS };
    let operation = match random.one_in(4) {
        true => Operation::Get,
        false => write(random, (which == 1).then_some(20), (which == 2).then_some(ttl_max_ms)),
    };
    let is_read = operation == Operation::Get;
    let (stale, keyed) = (is_read && random.one_in(3), !is_read && random.one_in(4));
    let batch = (!stale && random.one_in(8)).then_some(false);
    let operations = vec![(format!("counter{era}.{which}"), operation)];
    Call { operations, batch, stale, keyed, list: None, node: None, until_answered: false }
}

/// Chooses a write of a counter with this bound and this longest time to live.
pub(super) fn write(random: &mut Random, max: Option<u64>, ttl_max_ms: Option<u64>) -> Operation {
    let ttl_ms = ttl_max_ms.map(|most| random.between(TTL_MIN_MS, most));
    match random.below(10) {
        0 => Operation::Expire { ttl_ms },
        1 => Operation::Rewrite { value: max.unwrap_or_else(|| 1 + random.below(3)) },
        _ => Operation::Increment { max, ttl_ms },
    }
}

/// The request for a write of a counter.
pub(super) fn request_of(key: Key, operation: &Operation) -> request::Operation {
    let condition = Condition::Always;
    match *operation {
        Operation::Increment { max, ttl_ms } => {
            let step = Step { max: max.map_or(i64::MAX, u64::cast_signed), ..Step::by(1) };
            request::Operation::Increment {
                key,
                step,
                ttl: ttl_ms.map(Duration::from_millis),
                condition,
            }
        }
        Operation::Expire { ttl_ms } => {
            request::Operation::Expire { key, ttl: ttl_ms.map(Duration::from_millis), condition }
        }
        Operation::Rewrite { value } => {
            let value = value.to_string().into_bytes();
            let condition = Condition::ValueIs(value[..].into());
            request::Operation::PutKeepingTtl { key, value: value.into(), condition }
        }
        _ => unreachable!("the operation is one of a counter"),
    }
}
