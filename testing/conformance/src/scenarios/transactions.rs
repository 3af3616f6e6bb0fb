//! Batches, transactions, and the loops that repeat a function.

use std::time::Instant;

use anyhow::Result;
use serde_json::{Value, json};

use crate::scene::{ATTEMPT_TIME_MIN, Scene, column, increment, verdict};

pub(super) fn batches(scene: &Scene<'_>) -> Result<()> {
    let (client, a, b) = (scene.client()?, scene.key("{t}a"), scene.key("{t}b"));
    let absent = json!({"op": "put", "key": a, "value": "9", "if_exists": false});
    let ops = json!([
        {"op": "get", "key": a}, {"op": "put", "key": a, "value": "1"}, absent, increment(&a), {"op": "get", "key": a},
        {"op": "delete", "key": b}, {"op": "append", "key": b, "value": "x"},
    ]);
    let results = client.ok(json!({"do": "batch", "ops": ops, "atomic": false}))?;
    assert_eq!(results[0], Value::Null);
    assert_eq!(verdict(&results[2]["error"]), "precondition_failed not_applied");
    assert_eq!(results[2]["error"]["current_version"], results[1]["version"]);
    assert_eq!([&results[3]["number"], &results[4]["value"]], ["2", "2"]);
    assert_eq!([&results[5], &results[6]], [&json!({"deleted": false}), &json!({"id": 1})]);
    let error =
        client.error(json!({"do": "batch", "ops": [increment(&b), absent], "atomic": true}))?;
    assert_eq!(
        (verdict(&error).as_str(), &error["failed_op"]),
        ("precondition_failed not_applied", &json!(1))
    );
    assert_eq!(client.value(&b)?, Value::Null);
    let apart = json!([increment(&a), increment(&scene.key("{u}"))]);
    let began = Instant::now();
    let refusal = client.fails(json!({"do": "batch", "ops": apart, "atomic": true}))?;
    // On a busy machine an attempt can time out, and the outcome is then rightly unknown.
    if refusal != "cross_shard unknown" || began.elapsed() < ATTEMPT_TIME_MIN {
        assert_eq!(refusal, "cross_shard not_applied");
    }
    Ok(())
}

pub(super) fn checks(scene: &Scene<'_>) -> Result<()> {
    let (client, [a, b, c]) = (scene.client()?, ["a", "b", "c"].map(|name| scene.key(name)));
    let version = client.put(&a, "\u{ff}")?;
    let checks = json!([{"key": a, "if_version": version}, {"key": c, "if_exists": false}]);
    let ops =
        json!([increment(&b), {"op": "put", "key": c, "value": "1"}, {"op": "get", "key": a}]);
    let txn = json!({"do": "txn", "checks": checks, "ops": ops});
    let effects = client.ok(txn.clone())?;
    assert_eq!([&effects[0]["number"], &effects[2]["value"]], ["1", "\u{ff}"]);
    let error = client.error(txn)?;
    assert_eq!(
        (verdict(&error).as_str(), &error["failed_check"]),
        ("precondition_failed not_applied", &json!(1))
    );
    let ops = json!([increment(&b), {"op": "increment", "key": c, "by": "-2", "min": "0"}]);
    let error = client
        .error(json!({"do": "txn", "checks": [{"key": a, "if_value": "\u{ff}"}], "ops": ops}))?;
    assert_eq!([&error["failed_op"], &error["failed_check"]], [&json!(1), &Value::Null]);
    let gets = [b, c, scene.key("absent")].map(|key| json!({"op": "get", "key": key}));
    let snapshot = client.ok(json!({"do": "txn", "checks": [], "ops": gets}))?;
    assert_eq!(column(&snapshot, "value"), json!(["1", "1", null]));
    Ok(())
}

pub(super) fn retry_loops(scene: &Scene<'_>) -> Result<()> {
    let (client, [text, from, to]) =
        (scene.client()?, ["text", "from", "to"].map(|name| scene.key(name)));
    let values = client.all(vec![json!({"do": "update", "key": text, "suffix": "x"}); 12])?;
    let mut lengths: Vec<_> = values.iter().filter_map(Value::as_str).map(str::len).collect();
    lengths.sort_unstable();
    assert_eq!(lengths, (1..=12).collect::<Vec<_>>());
    for _ in 0..2 {
        assert_eq!(client.ok(json!({"do": "update", "key": text}))?, Value::Null);
        assert_eq!(client.value(&text)?, Value::Null);
    }
    client.put(&from, "100")?;
    client.put(&to, "0")?;
    let done =
        client.all(vec![json!({"do": "transfer", "from": from, "to": to, "amount": 30}); 8])?;
    assert_eq!(done.iter().filter(|done| **done == true).count(), 3);
    assert_eq!([client.value(&from)?, client.value(&to)?], ["10", "90"]);
    Ok(())
}
