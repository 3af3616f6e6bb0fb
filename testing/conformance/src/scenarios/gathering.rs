//! Concurrent calls share requests, and keep their own results.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use anyhow::Result;
use serde_json::{Value, json};

use ringfort_testkit::proxy::Fault;

use crate::scene::{Scene, increment, verdict};

pub(super) fn own_results(scene: &Scene<'_>) -> Result<()> {
    let client = scene.client()?;
    let command = |call: usize| match (call % 4, scene.key(call)) {
        (0, key) => json!({"op": "put", "key": key, "value": "", "if_exists": true}),
        // The server refuses a whole batch for this one.
        (1, key) if call % 40 == 1 => {
            json!({"op": "put", "key": key, "value": "", "ttl_ms": 20_000 * 86_400_000_u64})
        }
        (_, key) => json!({"op": "increment", "key": key, "by": call.to_string()}),
    };
    let ids = (0..200).map(|call| client.send(command(call))).collect::<Result<Vec<_>>>()?;
    for (call, id) in ids.into_iter().enumerate() {
        let expected = match call {
            _ if call % 4 == 0 => Err("precondition_failed not_applied".to_owned()),
            _ if call % 40 == 1 => Err("invalid_argument not_applied".to_owned()),
            _ => Ok(json!({"number": call.to_string()})),
        };
        assert_eq!(scene.driver.answer(id)?.map_err(|error| verdict(&error)), expected);
    }
    let items = client.all((0..200).map(|call| json!({"op": "get", "key": scene.key(call)})))?;
    for (call, item) in items.iter().enumerate() {
        assert_eq!(
            item["value"],
            json!((call % 4 != 0 && call % 40 != 1).then(|| call.to_string()))
        );
    }
    Ok(())
}

pub(super) fn few_requests(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), key) = (scene.proxied("30s")?, scene.key("n"));
    let requests = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&requests);
    proxy.set(move |request| {
        counted.fetch_add(request.is_write().into(), SeqCst);
        Fault::None
    });
    client.all(vec![increment(&key); 1000])?;
    assert_eq!(client.value(&key)?, "1000");
    assert!(requests.load(SeqCst) <= 700, "{requests:?} requests for 1,000 calls");
    Ok(())
}

/// A refusal is not reported while the batch may be sent again, and then be executed.
pub(super) fn refusals_within_a_batch(scene: &Scene<'_>) -> Result<()> {
    let (proxy, client) = scene.proxied("30s")?;
    let mut seen = std::collections::HashSet::new();
    proxy.set(move |request| {
        let number = request.header("ringfort-session").and_then(|it| Some(it.rsplit_once(',')?.0.to_owned()));
        if !number.is_some_and(|number| seen.insert(number)) {
            return Fault::None;
        }
        let refusal = |position| match position {
            0 => json!({"status": 503, "code": "unavailable", "outcome": "unknown", "detail": "by the proxy"}),
            _ => json!({"status": 507, "code": "storage_full", "outcome": "not_applied", "detail": "by the proxy"}),
        };
        let results: Value = (0..request.json()["ops"].as_array().map_or(0, Vec::len)).map(refusal).collect();
        Fault::Reply(200, "content-type: application/json\r\n".into(), json!({"results": results}).to_string())
    });
    let results = client.all((0..100).map(|call| increment(&scene.key(call))))?;
    assert!(results.iter().all(|result| result["number"] == "1"), "{results:?}");
    Ok(())
}
