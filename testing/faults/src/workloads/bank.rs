//! Transfers between accounts. Each also writes a receipt, so the receipts of any true state explain all its balances.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use ringfort_check::{Condition, Event, Operation, Outcome};
use ringfort_testkit::load;
use serde_json::json;

use super::keys::write_once;
use crate::caller::{Caller, State, entry_of, require_equal};

const ACCOUNTS: u64 = 20;

fn account(prefix: &str, number: impl std::fmt::Display) -> String {
    format!("{prefix}account/{number}")
}

/// Moves 1 between two accounts, or adds up a snapshot of all.
pub(crate) fn transfer(caller: &mut Caller, prefix: &str) -> Result<()> {
    if caller.random.percent(5) {
        return add_up(caller, prefix).map(drop);
    }
    let from = caller.random.below(ACCOUNTS);
    let to = (from + 1 + caller.random.below(ACCOUNTS - 1)) % ACCOUNTS;
    let (receipt, value) =
        (format!("{prefix}receipt/{}", caller.next_number()), format!("{from} {to}"));
    let body = json!({"ops": [
        {"op": "put", "key": receipt, "value": value},
        {"op": "increment", "key": account(prefix, from), "by": -1},
        {"op": "increment", "key": account(prefix, to)},
    ]});
    let put = Operation::Put { value, condition: Condition::Always, ttl_ms: None };
    write_once(
        caller,
        (&receipt, &put),
        |caller, identity| caller.post("/v1/txn", &body.to_string(), Some(identity)),
        |answer| load::outcome_in_batch(&put, &answer["results"][0]),
    )
}

/// Checks a snapshot of all accounts. `None`: it was not served.
pub(crate) fn add_up(caller: &mut Caller, prefix: &str) -> Result<Option<()>> {
    let gets = Vec::from_iter(
        (0..ACCOUNTS).map(|number| json!({"op": "get", "key": account(prefix, number)})),
    );
    let Ok(answer) = caller.post("/v1/txn", &json!({ "ops": gets }).to_string(), None)? else {
        return Ok(None);
    };
    let (answer, mut sum) = (answer.json(), 0);
    for result in answer["results"].as_array().context("no results")? {
        if result["status"] != 404 {
            sum += entry_of(result)?.0.parse::<i64>()?;
        }
    }
    ensure!(sum == 0, "a snapshot of the accounts adds up to {sum}: {answer}");
    Ok(Some(()))
}

/// Checks that a state is that of one moment `within_us`: each transfer is whole and once, and none is missing before a later one.
pub(crate) fn audit(
    state: &State,
    prefix: &str,
    history: &[Event],
    within_us: Range<u64>,
) -> Result<()> {
    let (accounts, receipts) = (account(prefix, ""), format!("{prefix}receipt/"));
    let (mut found, mut wanted) = (BTreeMap::new(), BTreeMap::<_, i64>::new());
    for (key, (value, _)) in state {
        if key.starts_with(&accounts) {
            found.insert(key.clone(), value.parse()?);
        } else if key.starts_with(&receipts) {
            let (from, to) = value.split_once(' ').context("a damaged receipt")?;
            *wanted.entry(account(prefix, from)).or_default() -= 1;
            *wanted.entry(account(prefix, to)).or_default() += 1;
        }
    }
    require_equal(&found, &wanted)?;
    let transfers =
        history.iter().filter(|event| event.is_write() && event.key.starts_with(&receipts));
    let (present, missing): (Vec<_>, Vec<_>) =
        transfers.partition(|event| state.contains_key(&event.key));
    // Of the attempts of a transfer, the first one stays.
    let begun =
        BTreeMap::from_iter(present.iter().rev().map(|event| (&event.key, event.invoked_us)));
    let latest_us = begun.into_values().fold(within_us.start, u64::max);
    ensure!(latest_us < within_us.end, "it has a transfer of {latest_us} µs, after {within_us:?}");
    for event in missing.iter().filter(|event| matches!(event.outcome, Outcome::Written { .. })) {
        ensure!(event.returned_us >= latest_us, "{} is missing before a later transfer", event.key);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringfort_testkit::Random;

    use super::*;

    #[test]
    fn only_the_state_of_a_moment_passes() {
        let caller = Caller::new(Vec::new(), 0, std::time::Instant::now(), Random::new(0));
        let history = [("receipt/1", 10), ("receipt/2", 20)].map(|(key, at)| {
            let put =
                Operation::Put { value: "0 1".into(), condition: Condition::Always, ttl_ms: None };
            Event {
                returned_us: at + 5,
                ..caller.event(key, put, at, Outcome::Written { version: 1 })
            }
        });
        let passes = |receipt: &str, from: &str, to: &str| {
            let items = [(receipt, "0 1"), ("account/0", from), ("account/1", to)];
            audit(
                &items.map(|(key, value)| (key.into(), (value.into(), 1))).into(),
                "",
                &history,
                0..30,
            )
            .is_ok()
        };
        assert!(passes("receipt/1", "-1", "1"));
        assert!(!passes("receipt/1", "-1", "0"), "a part");
        assert!(!passes("receipt/1", "-2", "2"), "twice");
        assert!(!passes("receipt/2", "-1", "1"), "a gap");
        assert!(audit(&State::new(), "", &history, 0..30).is_ok());
        assert!(audit(&State::new(), "", &history, 16..30).is_err(), "too early");
    }
}
