//! What has expired since a backup or an export stays expired.

use ringfort_testkit::Router;
use ringfort_testkit::command_line::executable;
use ringfort_testkit::http::Request;
use serde_json::{Value, json};

use super::support::{Shell, single, until};

fn counts_of_jobs(shell: &Shell<'_>, stream: &str) -> Value {
    let info = shell.http().get(&format!("/v1/streams/{stream}/info")).unwrap().json();
    json!([info["messages"], info["groups"][0]["dead"]])
}

#[test]
fn expired_keys_and_jobs_return_only_on_request() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let router = Router::start(&nodes.ports(), |options| options.binary(executable())).unwrap();
    let shell = Shell::new(home.path(), vec![router.port()]);
    shell.ok("kv put a.lease held --ttl 1h");
    let (headers, body) = (&[("Content-Type", "application/json")], br#"{"max_deliveries":1}"#);
    let group = Request { method: "PUT", target: "/v1/streams/a.jobs/groups/g", headers, body };
    assert_eq!(shell.http().send(&group).unwrap().status, 200);
    shell.post("/v1/streams/a.jobs?ttl=10s", &json!("dies"));
    let claimed = shell.post("/v1/streams/a.jobs/groups/g/claim", &json!({})).json();
    let receipts = json!({ "receipts": [claimed["items"][0]["receipt"]] });
    shell.post("/v1/streams/a.jobs/groups/g/release", &receipts);
    shell.ok("kv put a.token secret --ttl 10s");
    shell.ok("backup create b.rfb");
    shell.ok("kv export --partial keys.jsonl");
    assert_eq!(counts_of_jobs(&shell, "a.jobs"), json!([1, 1]));
    until("the expiry", || {
        shell.ok("kv import keys.jsonl --dry-run -o json").json()["expired"] == 1
    });

    let restore = |options: &str| shell.run(&format!("backup restore b.rfb --prefix a. {options}"));
    restore("--replace").exits(2).says("except 1 key and 1 message that have expired");
    let plan = restore("--replace --dry-run -o json").exits(0).json();
    assert_eq!([&plan["expired"], &plan["expired_messages"]], [1, 1]);
    restore("--into b.").exits(0).says("restored 1 key").says("left out 1 key and 1 message");
    let items = shell.items("b.");
    assert!(items.keys().eq(["lease"]) && items["lease"]["ttl_ms"].as_u64() < Some(3_591_000));
    assert_eq!(counts_of_jobs(&shell, "b.jobs"), json!([0, 0]));
    restore("--into c. --with-expired").exits(0).says("restored 2 keys").says("revived 1 key");
    assert_eq!(counts_of_jobs(&shell, "c.jobs"), json!([1, 1]));

    shell.ok("kv import keys.jsonl --prefix d.").says("imported 1 key").says("left out: 1 key");
    assert!(shell.items("d.")["a.lease"]["ttl_ms"].as_u64() < Some(3_591_000));
    shell.ok("kv import keys.jsonl --prefix e. --ignore-column exported_unix_ms").says("2 keys");
}
