//! Reads and writes of keys, through the command line, HTTP, gRPC and the Rust client.

use ringfort_testkit::client::Config;
use ringfort_testkit::command_line::finish;
use serde_json::json;

use crate::support::{DEADLINE, command, ok, run, run_until, start, url, write};

#[test]
fn a_conditional_write_needs_the_current_version() {
    let node = start();
    assert_eq!(run(&node, "kv put page first --if-absent -o json").exits(0).json()["version"], 1);
    run(&node, "kv put page other --if-absent").exits(1);
    ok(&node, "kv put page second --if-version 1");
    run(&node, "kv del page --if-version 1").exits(1);
    assert_eq!(ok(&node, "kv get page"), "second");
    ok(&node, "kv del page --if-version 2");
    run(&node, "kv get page").exits(1);
}

#[test]
fn a_key_expires_after_its_time_to_live() {
    let node = start();
    ok(&node, "kv put long ada --ttl 1h");
    ok(&node, "kv put short ben --ttl 100ms");
    run_until(&node, "kv get short", |ran| ran.code == 1);
    assert_eq!(ok(&node, "kv scan"), "long\tada\n");
}

#[test]
fn a_counter_stays_within_its_bounds() {
    let node = start();
    assert_eq!(ok(&node, "kv incr seats --by 2"), "2\n");
    run(&node, "kv incr seats --by 2 --max 3").exits(1);
    assert_eq!(ok(&node, "kv incr seats --max 3"), "3\n");
}

#[test]
fn a_prefix_is_listed_in_order_and_deleted() {
    let node = start();
    for pair in ["user/3 cy", "user/1 ada", "visits 7", "user/2 ben"] {
        ok(&node, &format!("kv put {pair}"));
    }
    assert_eq!(ok(&node, "kv scan user/"), "user/1\tada\nuser/2\tben\nuser/3\tcy\n");
    ok(&node, "kv del --prefix user/ --yes");
    assert_eq!(ok(&node, "kv scan"), "visits\t7\n");
}

#[test]
fn the_operations_of_a_batch_succeed_or_fail_independently() {
    let node = start();
    let batch = json!({"ops": [
        {"op": "put", "key": "seat/1", "value": "ada"},
        {"op": "put", "key": "seat/1", "value": "ben", "if_exists": false},
        {"op": "put", "key": "seat/2", "value": "cy"},
    ]});
    let answer = node.client().send_json("POST", "/v1/batch", &batch.to_string()).unwrap().json();
    assert_eq!([0, 1, 2].map(|op| answer["results"][op]["status"].clone()), [200, 412, 200]);
    assert_eq!(ok(&node, "kv scan"), "seat/1\tada\nseat/2\tcy\n");
}

#[test]
fn a_transaction_changes_keys_in_two_shards_or_nothing() {
    let node = start();
    let shard = |key| run(&node, &format!("cluster route {key} -o json")).json()["shard"].take();
    assert_ne!(shard("ada"), shard("ben"));
    let transfer = json!({"ops": [
        {"op": "increment", "key": "ben", "by": 70},
        {"op": "increment", "key": "ada", "by": -70, "min": 0},
    ]});
    write(&node, "transfer.json", &transfer.to_string());
    ok(&node, "kv put ada 100");
    ok(&node, "kv txn transfer.json");
    run(&node, "kv txn transfer.json").exits(1);
    assert_eq!(ok(&node, "kv scan"), "ada\t30\nben\t70\n");
}

#[test]
fn a_lock_has_one_holder_and_a_rising_fencing_number() {
    let node = start();
    write(&node, "job.sh", "printf %s $RINGFORT_LOCK_FENCING_NUMBER");
    let fencing_number = || ok(&node, "lock report -- sh job.sh").parse::<u64>().unwrap();
    let first = fencing_number();
    let mut holder = command(&node, "lock report -- ");
    let rival = command(&node, "lock report --no-wait -- sh job.sh");
    holder.arg(rival.get_program()).args(rival.get_args());
    finish(holder, b"").exits(1).says("another holder has the lock");
    assert!(fencing_number() > first);
}

#[test]
fn imported_keys_can_be_exported_to_another_cluster() {
    let (source, target) = (start(), start());
    write(&source, "users.csv", "key,value\nuser/1,ada\nuser/2,ben\n");
    ok(&source, "kv import users.csv");
    write(&target, "users.jsonl", &ok(&source, "kv export"));
    ok(&target, "kv import users.jsonl");
    assert_eq!(ok(&target, "kv scan"), "user/1\tada\nuser/2\tben\n");
}

#[test]
fn keys_are_written_and_read_over_grpc() {
    let node = start();
    let bench = "bench --protocol grpc --keys 5 --connections 1 --warmup 0ms -o json";
    ok(&node, &format!("{bench} --workload load"));
    assert_eq!(ok(&node, "kv count"), "5\n");
    let report = run(&node, &format!("{bench} --workload get --requests 10")).exits(0).json();
    assert_eq!((&report["operations"], &report["errors"]), (&json!(10), &json!({})));
}

#[tokio::test]
async fn the_rust_client_reads_what_it_has_written() -> anyhow::Result<()> {
    let node = start();
    let store =
        Config::from_url(&url(&node))?.with(|client| client.timeout(DEADLINE / 2)).build()?;
    let version = store.put("greeting", "hello").await?;
    store.put("greeting", "good morning").if_version(version).await?;
    assert_eq!(store.get("greeting").await?.unwrap().text()?, "good morning");
    Ok(())
}
