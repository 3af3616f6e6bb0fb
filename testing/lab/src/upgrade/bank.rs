//! Transfers between accounts in different shards.
//!
//! A transfer is a transaction that moves 1 from one account to another and writes a receipt. All accounts begin at 0, so every snapshot
//! adds up to 0. Each transfer is repeated with its idempotency key until it is acknowledged, so in the end the receipts explain every
//! balance exactly. A transfer that is lost, applied in part or applied twice breaks one of these rules.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ringfort_testkit::Random;
use serde_json::{Value, json};

use super::nodes::{Change, Nodes};

const ACCOUNTS: u64 = 20;
/// The prefix of accounts and receipts.
pub(super) const PREFIX: &str = "bank/";
const RECEIPTS: &str = "bank/receipt/";

/// The balance of each account that is not 0.
type Balances = BTreeMap<String, i64>;

/// Makes a transfer, and returns its three changes.
pub(super) fn transfer(nodes: &Nodes, client: usize, number: usize) -> anyhow::Result<Vec<Change>> {
    let mut random = Random::new(((client as u64) << 32) | number as u64);
    let from = random.below(ACCOUNTS);
    let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
    let (from, to) = (account(from), account(to));
    let (receipt, text) = (format!("{RECEIPTS}{client}-{number}"), format!("{from} {to}"));
    let operations = [
        json!({"op": "put", "key": receipt, "value": text}),
        json!({"op": "increment", "key": from, "by": -1}),
        json!({"op": "increment", "key": to, "by": 1}),
    ];
    let results = nodes.post("/v1/txn", &operations, Some(&receipt))?;
    let change = |(operation, result): (&Value, &Value)| {
        Some(Change {
            key: operation["key"].as_str()?.to_owned(),
            version: result["version"].as_u64()?,
            value: operation["value"].as_str().or(result["value"].as_str())?.to_owned(),
        })
    };
    let changes = operations.iter().zip(&results).map(change).collect::<Option<_>>();
    changes.with_context(|| format!("the transfer {receipt} has got {results:?}"))
}

/// Reads all accounts in one transaction, and checks that they add up to 0.
pub(super) fn snapshot(nodes: &Nodes) -> anyhow::Result<Balances> {
    let keys: Vec<_> = (0..ACCOUNTS).map(account).collect();
    let gets: Vec<_> = keys.iter().map(|key| json!({"op": "get", "key": key})).collect();
    let mut balances = Balances::new();
    for (key, result) in keys.into_iter().zip(nodes.post("/v1/txn", &gets, None)?) {
        if result["status"] != 404 {
            let balance = result["value"].as_str().and_then(|text| text.parse().ok());
            balances.insert(key, balance.with_context(|| format!("no balance in {result}"))?);
        }
    }
    let sum: i64 = balances.values().sum();
    ensure!(sum == 0, "a snapshot of the accounts adds up to {sum}: {balances:?}");
    balances.retain(|_, balance| *balance != 0);
    Ok(balances)
}

/// Checks that the acknowledged transfers explain the balances.
pub(super) fn audit(balances: &Balances, changes: &[Change]) -> anyhow::Result<()> {
    let mut expected = Balances::new();
    for receipt in changes.iter().filter(|change| change.key.starts_with(RECEIPTS)) {
        for (account, amount) in receipt.value.split(' ').zip([-1, 1]) {
            *expected.entry(account.to_owned()).or_default() += amount;
        }
    }
    expected.retain(|_, balance| *balance != 0);
    ensure!(*balances == expected, "the transfers lead to {expected:?}, but there is {balances:?}");
    Ok(())
}

fn account(number: u64) -> String {
    format!("{PREFIX}account/{number}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringfort_types::limits::SHARDS_DEFAULT;
    use ringfort_types::{NamespaceId, shard_of_token, token_of};

    use super::*;

    #[test]
    fn the_accounts_are_spread_over_many_shards() {
        let token = |number| token_of(NamespaceId(0), account(number).as_bytes());
        let shards: BTreeSet<_> =
            (0..ACCOUNTS).map(|number| shard_of_token(token(number), SHARDS_DEFAULT).0).collect();
        assert!(shards.len() >= 10, "{shards:?}");
    }

    #[test]
    fn a_transfer_has_to_be_applied_exactly_once() {
        let changes = [Change { key: format!("{RECEIPTS}1"), version: 1, value: "a b".to_owned() }];
        let moved = |amount: i64| Balances::from([("a".into(), -amount), ("b".into(), amount)]);
        assert!(audit(&moved(1), &changes).is_ok());
        assert!(audit(&moved(2), &changes).is_err());
        assert!(audit(&Balances::new(), &changes).is_err());
    }
}
