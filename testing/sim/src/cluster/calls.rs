//! Chooses the clients' calls, converts them to requests, and interprets the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringfort_check::{Condition, Operation, Outcome};
use ringfort_node::KeyRequest;
use ringfort_request::{
    self as request, Batch, Code, Consistency, Done, Get, Identity, List, OperationResult, Refusal,
    Write,
};
use ringfort_sim_random::Random;
use ringfort_types::{Key, Version};

use super::counters;
use super::listings::Listing;
use super::mix::Mix;
use super::node::Reply;
use super::probes::TTL_MIN_MS;
use super::report::Violation;

/// A client's call: one operation, a batch or a listing. It may take several requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    /// The operations, each with its key.
    pub(super) operations: Vec<(String, Operation)>,
    /// Sent as a batch, which may be atomic.
    pub(super) batch: Option<bool>,
    pub(super) stale: bool,
    pub(super) keyed: bool,
    /// Set for a listing, which is read page by page. There are no operations then.
    pub(super) list: Option<Listing>,
    /// The only node that may receive the call.
    pub(super) node: Option<usize>,
    /// Repeated until it is answered.
    pub(super) until_answered: bool,
}

/// The longest time to live, in milliseconds.
pub(super) const TTL_MAX_MS: u64 = 4_000;

/// Chooses a client's next call.
pub(super) fn choose(
    random: &mut Random,
    known: &mut BTreeMap<String, u64>,
    mix: &Mix,
    now: u64,
    number: u64,
) -> Call {
    let era = now / mix.keys_for;
    if known.len() as u64 > 2 * (mix.keys + 2 * mix.pairs) {
        known.clear();
    }
    let (operations, batch) = match random.below(100) {
        0 => return list(Listing::choose(random, era, (number % 2 == 1).then_some(now)), false),
        1..82 => (vec![choose_one(random, known, mix, era, number, 0)], None),
        82..91 => {
            let count = 1 + random.below(5);
            let one = |position| choose_one(random, known, mix, era, number, position);
            ((0..count).map(one).collect(), Some(false))
        }
        _ => (choose_pair(random, known, mix, era, number), Some(true)),
    };
    let is =
        |wanted: fn(&Operation) -> bool| operations.iter().all(|(_, operation)| wanted(operation));
    let reads = is(|operation| matches!(operation, Operation::Get));
    let writes = is(|operation| !matches!(operation, Operation::Get));
    // The parts of an atomic batch share one answer, so with conditions two attempts could differ.
    let agrees = batch != Some(true) || is(|operation| condition(operation) == Condition::Always);
    // Answers are remembered for ten minutes. Many of them make stores large and runs slow.
    let keyed = writes && agrees && random.one_in(8);
    let stale = reads && batch.is_none() && random.one_in(5);
    Call { operations, batch, stale, keyed, list: None, node: None, until_answered: false }
}

/// Chooses a call. `all_kinds`: also a transaction, a reverse listing or an operation on a counter.
pub(super) fn choose_any(
    random: &mut Random,
    known: &mut BTreeMap<String, u64>,
    mix: &Mix,
    now: u64,
    number: u64,
    all_kinds: bool,
) -> Call {
    let era = now / mix.keys_for;
    match all_kinds {
        true if random.one_in(3) => counters::choose(random, era),
        true if random.one_in(3) => super::transactions::choose(random, known, mix, era, number),
        true if random.one_in(100) => {
            list(Listing { reverse: true, ..Listing::choose(random, era, None) }, false)
        }
        _ => choose(random, known, mix, now, number),
    }
}

/// The shard of a key.
pub(super) fn shard_of(key: &str, shards: u32) -> ringfort_types::ShardId {
    let key = ringfort_types::token_of(ringfort_types::NamespaceId::default(), key.as_bytes());
    ringfort_types::shard_of_token(key, shards)
}

/// Whether a call is sent as a transaction. The keys of atomic batches have hash tags.
fn is_txn(call: &Call) -> bool {
    call.batch == Some(true) && call.operations.iter().any(|(key, _)| !key.starts_with('{'))
}

/// A listing as a call.
pub(super) fn list(listing: Listing, until_answered: bool) -> Call {
    Call {
        operations: Vec::new(),
        batch: None,
        stale: false,
        keyed: false,
        list: Some(listing),
        node: None,
        until_answered,
    }
}

pub(super) fn choose_one(
    random: &mut Random,
    known: &BTreeMap<String, u64>,
    mix: &Mix,
    era: u64,
    number: u64,
    position: u64,
) -> (String, Operation) {
    if era > 0 && random.one_in(12) {
        return choose_old(random, mix, era - 1);
    }
    // Some keys are used much more often than others.
    let most = 1 + random.below(mix.keys);
    let key = format!("s{era}.{}", random.below(most));
    let condition = choose_condition(random, known.get(&key));
    let operation = match random.below(100) {
        0..50 => {
            let value = value_name(random, mix, number, position);
            let ttl_max_ms = if random.one_in(3) { 100 } else { TTL_MAX_MS };
            let ttl_ms = random.one_in(6).then(|| random.between(TTL_MIN_MS, ttl_max_ms));
            Operation::Put { value, condition, ttl_ms }
        }
        50..62 => Operation::Delete { condition },
        _ => Operation::Get,
    };
    (key, operation)
}

fn choose_condition(random: &mut Random, known: Option<&u64>) -> Condition {
    match (random.below(100), known) {
        (0..15, Some(version)) => Condition::Version(*version),
        (15..20, _) => Condition::Absent,
        (20..23, _) => Condition::Exists,
        _ => Condition::Always,
    }
}

pub(super) fn condition(operation: &Operation) -> Condition {
    match operation {
        Operation::Put { condition, .. } | Operation::Delete { condition } => *condition,
        _ => Condition::Always,
    }
}

/// Reads or deletes a key of the previous era, so that stores do not grow without bound.
fn choose_old(random: &mut Random, mix: &Mix, era: u64) -> (String, Operation) {
    let operation = match random.one_in(4) {
        true => Operation::Get,
        false => Operation::Delete { condition: Condition::Always },
    };
    (format!("s{era}.{}", random.below(mix.keys)), operation)
}

/// Writes or reads both keys of a pair. Only atomic batches write these keys.
fn choose_pair(
    random: &mut Random,
    known: &BTreeMap<String, u64>,
    mix: &Mix,
    era: u64,
    number: u64,
) -> Vec<(String, Operation)> {
    let pair = random.below(mix.pairs);
    let reads = random.one_in(3);
    let mut one = |side: &str, position| {
        let key = format!("{{p{era}.{pair}}}{side}");
        if reads {
            return (key, Operation::Get);
        }
        let condition = choose_condition(random, known.get(&key));
        let operation = match random.one_in(6) {
            true => Operation::Delete { condition },
            false => {
                let value = value_name(random, mix, number, position);
                Operation::Put { value, condition, ttl_ms: None }
            }
        };
        (key, operation)
    };
    vec![one("l", 0), one("r", 1)]
}

/// The call with new values of the same lengths, so that it counts as a different one.
pub(super) fn renamed(mut call: Call, number: u64) -> Call {
    for ((_, operation), position) in call.operations.iter_mut().zip(0..) {
        if let Operation::Put { value, .. } = operation {
            let length = value.rsplit_once('.').map_or("20", |(_, length)| length);
            *value = format!("{number}.{position}.{length}");
        }
    }
    call
}

/// A value's name: the call that writes it, and its length.
fn value_name(random: &mut Random, mix: &Mix, number: u64, position: u64) -> String {
    let most = if random.one_in(100) { 20_000 } else { mix.value_bytes };
    format!("{number}.{position}.{}", random.below(most + 1))
}

/// The bytes of a value: its name, a bar, and content that follows from the name.
fn value_bytes(name: &str) -> Vec<u8> {
    let mut bytes = format!("{name}|").into_bytes();
    let length = name.rsplit('.').next().and_then(|length| length.parse().ok()).unwrap_or(0);
    let mut salt = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    while bytes.len() < length {
        salt = salt.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        bytes.extend_from_slice(&salt.to_le_bytes());
    }
    bytes.truncate(length.max(name.len() + 1));
    bytes
}

/// The name of a value, or the number of a counter. If any byte is wrong, the result is a name that no call uses.
pub(super) fn name_of(bytes: &[u8]) -> String {
    if !bytes.is_empty() && bytes.iter().all(u8::is_ascii_digit) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let bar = bytes.iter().position(|byte| *byte == b'|').unwrap_or(0);
    let name = String::from_utf8_lossy(&bytes[..bar]).into_owned();
    if value_bytes(&name) == bytes { name } else { format!("damaged: {name}") }
}

/// The request for a call.
pub(super) fn request_body(call: &Call, identity: Identity) -> KeyRequest {
    if let Some(listing) = &call.list {
        return KeyRequest::List(list_of(listing));
    }
    let mut operations: Vec<_> =
        call.operations.iter().map(|(key, operation)| operation_of(key, operation)).collect();
    match call.batch {
        Some(atomic) if is_txn(call) => KeyRequest::Txn(Batch { operations, atomic, identity }),
        Some(atomic) => KeyRequest::Batch(Batch { operations, atomic, identity }),
        None => match operations.pop() {
            Some(request::Operation::Get { key }) => {
                let consistency = match call.stale {
                    true => Consistency::Stale,
                    false => Consistency::Linearizable,
                };
                KeyRequest::Get(Get { key, consistency, max_staleness: None })
            }
            Some(operation) => KeyRequest::Write(Write { operation, identity }),
            None => unreachable!("a call has an operation"),
        },
    }
}

fn list_of(listing: &Listing) -> List {
    let after = listing.after.as_ref();
    List {
        prefix: Bytes::from(listing.prefix()),
        start: Bytes::new(),
        end: None,
        after: after.map(|key| Key::new(key.as_bytes().to_vec()).expect("keys are short")),
        limit: listing.limit,
        bytes_max: listing.bytes_max,
        keys_only: false,
        reverse: listing.reverse,
        of_streams: false,
        max_staleness: None,
        consistency: Consistency::Linearizable,
    }
}

fn operation_of(key: &str, operation: &Operation) -> request::Operation {
    let key = Key::new(key.as_bytes().to_vec()).expect("keys of calls are short");
    match operation {
        Operation::Get => request::Operation::Get { key },
        Operation::Check { condition } => {
            request::Operation::Check { key, condition: condition_of(*condition) }
        }
        Operation::Increment { .. } | Operation::Expire { .. } | Operation::Rewrite { .. } => {
            counters::request_of(key, operation)
        }
        Operation::Delete { condition } => {
            request::Operation::Delete { key, condition: condition_of(*condition) }
        }
        Operation::Put { value, condition, ttl_ms } => request::Operation::Put {
            key,
            value: Bytes::from(value_bytes(value)),
            ttl: ttl_ms.map(Duration::from_millis),
            condition: condition_of(*condition),
        },
    }
}

fn condition_of(condition: Condition) -> request::Condition {
    match condition {
        Condition::Always => request::Condition::Always,
        Condition::Absent => request::Condition::Absent,
        Condition::Exists => request::Condition::Exists,
        Condition::Version(version) => request::Condition::version(Version(version)),
    }
}

/// The outcome of each operation.
///
/// # Errors
/// The contract does not allow this answer to this call.
pub(super) fn outcomes(call: &Call, reply: &Reply) -> Result<Vec<Outcome>, Violation> {
    let operations = || call.operations.iter().map(|(_, operation)| operation);
    match &reply.results {
        Ok(results) if results.len() == call.operations.len() => {
            operations().zip(results).map(|(operation, result)| one(operation, result)).collect()
        }
        Ok(_) => Err(no_answer(format!("{call:?} got {reply:?}"))),
        // A key stayed locked.
        Err(refusal) if is_txn(call) && refusal.code == Code::Conflict => {
            let refusal = Err(Refusal { code: Code::Timeout, ..refusal.clone() });
            operations().map(|operation| one(operation, &refusal)).collect()
        }
        Err(refusal) => {
            let of = |(position, operation): (usize, &Operation)| match refusal.failed_op {
                Some(failed) if failed != position => Ok(Outcome::NotApplied),
                _ => one(operation, &Err(refusal.clone())),
            };
            operations().enumerate().map(of).collect()
        }
    }
}

/// Whether an answer is a remembered one. Refusals that say nothing about the write also pass.
pub(super) fn is_remembered(reply: &Reply) -> bool {
    let refused = |refusal: &Refusal| refusal.replayed || refusal.current_version.is_none();
    match &reply.results {
        Ok(results) => results.iter().all(|result| match result {
            Ok(answered) => answered.replayed,
            Err(refusal) => refused(refusal),
        }),
        Err(refusal) => refused(refusal),
    }
}

fn one(
    operation: &Operation,
    result: &Result<OperationResult, Refusal>,
) -> Result<Outcome, Violation> {
    let read = matches!(operation, Operation::Get | Operation::Check { .. });
    Ok(match result {
        Ok(OperationResult { done, .. }) => match done {
            Done::Put(_) if matches!(operation, Operation::Check { .. }) => Outcome::Held,
            Done::Put(version) if !read => Outcome::Written { version: version.0 },
            Done::Deleted(Some(version)) if !read => Outcome::Written { version: version.0 },
            Done::Incremented { value, version } if !read => {
                Outcome::Found { value: value.to_string(), version: version.0 }
            }
            Done::Deleted(None) if !read => Outcome::Absent,
            Done::Read(Some(found)) if read => {
                Outcome::Found { value: name_of(&found.value), version: found.version.0 }
            }
            Done::Read(None) if read => Outcome::Absent,
            _ => return Err(no_answer(format!("{operation:?} was answered with {done:?}"))),
        },
        Err(refusal) => match (refusal.code, refusal.current_version, refusal.outcome) {
            (Code::PreconditionFailed, Some(version), _) => {
                Outcome::Refused { current_version: version.0 }
            }
            (Code::KeyNotFound, Some(_), _) if operation.is_of_counter() => Outcome::Absent,
            (
                Code::Unavailable | Code::Timeout | Code::Overloaded | Code::StorageFull,
                None,
                outcome,
            ) => match outcome {
                Some(ringfort_types::Outcome::Unknown) if !read => Outcome::Unknown,
                Some(ringfort_types::Outcome::NotApplied) => Outcome::NotApplied,
                // An atomic batch of reads goes through the log like a write.
                _ if read => Outcome::NotApplied,
                _ => return Err(no_answer(format!("{operation:?} was refused with {refusal:?}"))),
            },
            _ => return Err(no_answer(format!("{operation:?} was refused with {refusal:?}"))),
        },
    })
}

fn no_answer(what: String) -> Violation {
    Violation { name: "answers_fit", what }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_known_by_all_its_bytes() {
        for name in ["1.0.0", "17.2.9", "3.1.700"] {
            let bytes = value_bytes(name);
            assert_eq!(name_of(&bytes), name);
            for place in [0, bytes.len() - 1] {
                let mut wrong = bytes.clone();
                wrong[place] ^= 1;
                assert_ne!(name_of(&wrong), name);
            }
        }
        assert_ne!(name_of(b""), "");
    }
}
