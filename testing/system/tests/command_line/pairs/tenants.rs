//! Probes for a quota, a cache, and a queue with failed and cancelled jobs.
//!
//! All names begin with `t.`. As with the [other probes](super::probes), a full node has to serve [`check`], and only [`grow`] needs space.

use serde_json::{Value, json};

use super::probes::{column, read, send, write};
use crate::command_line::backup::support::{Shell, until};

const QUOTA: &str = "quota set shop --prefix t.shop/ --limit 4KiB --timeout 60s";
const CACHE: &str = "quota set pages --prefix t.pages/ --limit 16KiB --evict --timeout 60s";
const GROUP: &str = "streams/t.jobs/groups/g";
/// What a key with a name of 10 bytes and a value of 1,500 bytes counts in a quota.
const KEY_BYTES: u64 = 1638;

/// The jobs 1 and 2 die, job 3 is cancelled, and job 4 stays delayed.
pub(super) fn set_up(shell: &Shell<'_>) {
    shell.ok(QUOTA);
    shell.ok(CACHE);
    assert_eq!([put(shell, "t.shop/001", 1500), put(shell, "t.pages/00", 1500)], [200; 2]);
    assert_eq!(send(shell, "PUT", GROUP, &[], &json!({"max_deliveries": 1})).status, 200);
    for (id, query) in (1..).zip(["", "", "?delay=1h", "?delay=1h"]) {
        write(shell, &format!("streams/t.jobs{query}"), &json!(id));
    }
    let receipts = column(&claim(shell), "receipt");
    write(shell, &format!("{GROUP}/release"), &json!({"receipts": receipts, "error": "broken"}));
    write(shell, &format!("{GROUP}/discard"), &json!({"ids": [3]}));
}

/// Checks the usage and the jobs, and retries the dead jobs. `cache_state` is `active` or `paused`.
pub(super) fn check(shell: &Shell<'_>, cache_state: &str) {
    shell.await_quotas("state", &json!([cache_state, "active"]));
    shell.await_quotas("used_bytes", &json!([KEY_BYTES, KEY_BYTES]));
    let jobs =
        |state: &str, member| column(&read(shell, &format!("{GROUP}/{state}"))["items"], member);
    assert_eq!(jobs("dead", "error"), ["broken"; 2]);
    assert_eq!(jobs("delayed", "id"), [4]);
    assert_eq!(write(shell, &format!("{GROUP}/retry"), &json!({"all": true})).json()["count"], 2);
    assert_eq!(column(&claim(shell), "value"), ["1", "2"]);
}

/// The quota refuses a large key, and the cache evicts. Setting the cache again ends a pause.
pub(super) fn grow(shell: &Shell<'_>) {
    assert_eq!(put(shell, "t.shop/002", 5000), 507);
    shell.ok(CACHE);
    for number in 1..14 {
        assert_eq!(put(shell, &format!("t.pages/{number:02}"), 1500), 200);
    }
    until("a cache that is within its limit, and counts exactly its keys", || {
        let keys = read(shell, "count?prefix=t.pages/")["count"].as_u64().unwrap();
        (1..=10).contains(&keys)
            && shell.of_quotas("used_bytes") == json!([keys * KEY_BYTES, KEY_BYTES])
    });
}

fn put(shell: &Shell<'_>, key: &str, value_bytes: usize) -> u16 {
    // The quotes belong to the value.
    send(shell, "PUT", &format!("kv/{key}"), &[], &json!("v".repeat(value_bytes - 2))).status
}

fn claim(shell: &Shell<'_>) -> Value {
    let target = format!("{GROUP}/claim?limit=9&lease=1h");
    send(shell, "POST", &target, &[], &Value::Null).json()["items"].take()
}
