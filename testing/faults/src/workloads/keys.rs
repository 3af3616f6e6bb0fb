//! Transactions, counters, expiring keys, listings and stale reads. The checker of histories judges them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_check::{Condition, Event, Member, Operation, Outcome};
use ringfort_testkit::{load, wait_until};
use serde_json::{Value, json};

use crate::caller::{Attempt, Caller, entry_of};
use crate::operator::TIMEOUT;

/// Of each kind.
const KEYS: u64 = 12;
const TTL_MS_MAX: u64 = 600;
/// Keys whose times to live outlast elections and restarts.
const LASTING: &str = "ttl/lasting";
const ATTEMPTS_MAX: usize = 20;

fn key(prefix: &str, kind: &str, number: u64) -> String {
    format!("{prefix}{kind}/{}", number % KEYS)
}

pub(crate) fn new_put(caller: &mut Caller, bytes: u64, ttl_ms: Option<u64>) -> Operation {
    let value = format!("{}.{bytes}", caller.next_number());
    Operation::Put { value, condition: Condition::Always, ttl_ms }
}

/// Reads and writes up to four keys in one transaction. Some depend on a further key that an earlier one has read.
pub(crate) fn transact(caller: &mut Caller, prefix: &str) -> Result<()> {
    let first = caller.random.below(KEYS);
    let mut operations = Vec::from_iter((0..2 + caller.random.below(3)).map(|step| {
        let writes = caller.random.percent(50);
        (
            key(prefix, "txn", first + step),
            if writes { new_put(caller, 40, None) } else { Operation::Get },
        )
    }));
    if let Some(Event { key, outcome: Outcome::Found { version, .. }, .. }) = caller.events.last() {
        let check = Operation::Check { condition: Condition::Version(*version) };
        operations.insert(0, (key.clone(), check));
    }
    execute(caller, &operations).map(drop)
}

/// Reads or writes a key that expires. A few values have 1 MiB.
pub(crate) fn expire(caller: &mut Caller, prefix: &str) -> Result<()> {
    let (number, ttl_ms) = (caller.random.next(), Some(1 + caller.random.below(TTL_MS_MAX)));
    let (kind, operation) = match caller.random.below(1000) {
        0 => ("ttl", new_put(caller, 1 << 20, ttl_ms)),
        1..150 => ("ttl", new_put(caller, 40, ttl_ms)),
        150..160 => (LASTING, new_put(caller, 40, ttl_ms.map(|ms| 50 * ms))),
        160..400 => (LASTING, Operation::Get),
        _ => ("ttl", Operation::Get),
    };
    execute(caller, &[(key(prefix, kind, number), operation)]).map(drop)
}

/// Without faults, a key is gone within a second of its deadline.
pub(crate) fn expires_in_time(caller: &mut Caller, prefix: &str) -> Result<()> {
    for number in 0..KEYS {
        let delete =
            [(key(prefix, LASTING, number), Operation::Delete { condition: Condition::Always })];
        wait_until("a delete", TIMEOUT, || execute(caller, &delete))?;
    }
    let put = json!({"ops": [{"op": "put", "key": format!("{prefix}ttl/last"), "value": "", "ttl_ms": TTL_MS_MAX}]});
    caller.insist(|caller| caller.post("/v1/txn", &put.to_string(), None))?;
    let written_us = caller.now_us();
    wait_until("all keys to expire", TIMEOUT, || {
        let age = Duration::from_micros(caller.now_us() - written_us);
        let left = caller.list(&format!("prefix={prefix}ttl/"))?;
        ensure!(
            left.is_empty() || age <= Duration::from_millis(TTL_MS_MAX + 1000),
            "after {age:?}: {left:?}"
        );
        Ok(left.is_empty().then_some(()))
    })
}

/// Sends a transaction, whose checks come first. `None`: it has not succeeded.
pub(crate) fn execute(
    caller: &mut Caller,
    operations: &[(String, Operation)],
) -> Result<Option<()>> {
    let (mut checks, mut ops) = (Vec::new(), Vec::new());
    for (key, operation) in operations {
        match operation {
            Operation::Check { condition: Condition::Version(version) } => {
                checks.push(json!({"key": key, "if_version": version}));
            }
            _ => ops.push(load::batch_json(key, operation)),
        }
    }
    let (invoked_us, batch) = (caller.now_us(), caller.next_number());
    let attempt =
        caller.post("/v1/txn", &json!({"checks": checks, "ops": ops}).to_string(), None)?;
    let (returned_us, answer) = (caller.now_us(), attempt.map(|answer| answer.json()));
    for (position, (key, operation)) in (0..).zip(operations) {
        let outcome = match (&answer, (position as usize).checked_sub(checks.len())) {
            (Ok(_), None) => Outcome::Held,
            (Ok(answer), Some(at)) => load::outcome_in_batch(operation, &answer["results"][at])?,
            (Err(outcome), _) => outcome.clone(),
        };
        let batch = (operations.len() > 1).then_some(Member { batch, position, atomic: true });
        let event = caller.event(key, operation.clone(), invoked_us, outcome);
        caller.events.push(Event { batch, returned_us, ..event });
    }
    Ok(answer.ok().map(drop))
}

/// Increments a counter.
pub(crate) fn count(caller: &mut Caller, prefix: &str) -> Result<()> {
    let key = key(prefix, "counter", caller.random.below(3));
    let target = format!("/v1/increment/{key}");
    write_once(
        caller,
        (&key, &Operation::Increment { max: None, ttl_ms: None }),
        |caller, identity| caller.post(&target, "", Some(identity)),
        |answer| entry_of(answer).map(|(value, version)| Outcome::Found { value, version }),
    )
}

/// Sends a write with an idempotency key, and repeats it while it is in doubt. Each attempt is an event.
pub(super) fn write_once(
    caller: &mut Caller,
    (key, operation): (&str, &Operation),
    send: impl Fn(&mut Caller, &str) -> Result<Attempt>,
    outcome_of: impl Fn(&Value) -> Result<Outcome>,
) -> Result<()> {
    let (write, mut in_doubt) = (caller.next_number(), false);
    for _ in 0..ATTEMPTS_MAX {
        let invoked_us = caller.now_us();
        let attempt = send(caller, &format!("{key}.{write}"))?;
        in_doubt = attempt.as_ref().is_err_and(|outcome| in_doubt || *outcome == Outcome::Unknown);
        let outcome = attempt.map_or_else(Ok, |answer| outcome_of(&answer.json()))?;
        let event = caller.event(key, operation.clone(), invoked_us, outcome);
        caller.events.push(Event { write: Some(write), ..event });
        if !in_doubt {
            break;
        }
    }
    Ok(())
}

/// Lists the keys of transactions, or those that expire, in short pages.
pub(crate) fn list(caller: &mut Caller, prefix: &str) -> Result<()> {
    let (kind, invoked_us) =
        (if caller.random.percent(50) { "txn" } else { "ttl" }, caller.now_us());
    let state = caller.list(&format!("prefix={prefix}{kind}/&limit=5"))?;
    caller.note_listed(
        &Vec::from_iter((0..KEYS).map(|number| key(prefix, kind, number))),
        &state,
        invoked_us,
    );
    Ok(())
}

/// Reads a key of the transactions with a limit on its age.
pub(crate) fn read_stale(caller: &mut Caller, prefix: &str) -> Result<()> {
    let (key, limit_ms) =
        (key(prefix, "txn", caller.random.next()), 100 + caller.random.below(5000));
    let invoked_us = caller.now_us();
    let Ok(answer) = caller.get(&format!("/v1/kv/{key}?max_staleness={limit_ms}ms"))? else {
        return Ok(());
    };
    let age_us = load::staleness_us(&answer).context("a stale read")?;
    ensure!(
        age_us <= limit_ms * 1000,
        "an answer is {age_us} µs old, with a limit of {limit_ms} ms"
    );
    let event = caller.event(&key, Operation::Get, invoked_us, load::outcome_of_get(&answer)?);
    caller.events.push(Event { staleness_us: Some(age_us), ..event });
    Ok(())
}

/// Now and then writes a key through any host, and then reads the key through one node.
///
/// A deposed leader that answered without a confirmation would return the earlier value. It would do so for less than an election timeout, so
/// the `reader` must not wait long for the shards that other nodes lead.
pub(crate) fn read_own_write(reader: &mut Caller, writer: &mut Caller, prefix: &str) -> Result<()> {
    if !reader.random.percent(20) {
        return Ok(());
    }
    let (key, put) = (key(prefix, "register", reader.random.next()), new_put(writer, 40, None));
    execute(writer, &[(key.clone(), put)])?;
    reader.events.append(&mut writer.events);
    let invoked_us = reader.now_us();
    if let Ok(answer) = reader.get(&format!("/v1/kv/{key}"))? {
        reader.events.push(reader.event(
            &key,
            Operation::Get,
            invoked_us,
            load::outcome_of_get(&answer)?,
        ));
    }
    Ok(())
}
