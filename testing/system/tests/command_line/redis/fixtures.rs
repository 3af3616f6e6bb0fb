//! Data directories and backups that have Redis databases and job queues.
//!
//! Version 0.3.0 wrote the directories at feature level 6. It made the same kinds of writes twice: the `flushed` writes are in the engine's
//! files, and the `logged` writes are only in the log. Then the node was killed. Each archive lacks the files of the clocks, so no time has
//! passed for its shards. The archive's `answers.json` has the digests of the scripts and the receipts that the client got.

use anyhow::Result;
use serde_json::{Value, json};

use super::database::Database;
use super::support::{connect, expect, start};
use crate::command_line::backup::support::Shell;

const MEMORY: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level6-memory.tar.gz");
const LSM: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level6-lsm.tar.gz");
const BACKUP: &[u8] = include_bytes!("../../../../../crates/backup/fixtures/level7-v1.rfb");
const PARTS: [&str; 2] = ["flushed", "logged"];

#[test]
fn a_directory_of_level_6_in_memory_keeps_everything_through_the_upgrade() -> Result<()> {
    upgrade(MEMORY, "memory")
}

#[test]
fn a_directory_of_level_6_in_tables_keeps_everything_through_the_upgrade() -> Result<()> {
    upgrade(LSM, "lsm")
}

fn upgrade(archive: &'static [u8], engine: &str) -> Result<()> {
    let (mut server, port) = start(|it| it.on_archive(archive).set("storage.engine", engine))?;
    let old: Value =
        serde_json::from_slice(&std::fs::read(server.data_dir().join("answers.json"))?)?;
    let home = server.home().to_owned();
    let shell = Shell::new(&home, vec![server.port()]);
    let database = Database::of(&shell, 3);
    check(&shell, port, &old, 120)?;
    assert_eq!(database.call("XGROUP CREATE stream g 0"), "+OK");
    // The log gets these changes as patches of the earlier pages.
    database.grow(1);
    server.kill()?;
    server.spawn()?;
    server.await_ready()?;
    check(&shell, port, &old, 121)?;
    for part in PARTS {
        let step = |name: &str, body| {
            shell.post(&format!("/v1/streams/{part}/groups/g/{name}"), &body).json()
        };
        let done = json!([{"status": 200}]);
        assert_eq!(step("ack", json!({"receipts": [old[part]["receipt"]]}))["results"], done);
        assert_eq!(step("discard", json!({"ids": [6]}))["results"], done);
        assert_eq!(step("retry", json!({"all": true}))["count"], 1);
        let mut values = members(&step("claim?limit=9", json!({}))["items"], "value");
        values.sort_by_key(Value::to_string);
        assert_eq!(values, ["dead", "new"]);
    }
    Ok(())
}

/// Checks the collections, the strings, the scripts and the queues. Nothing is changed.
fn check(shell: &Shell<'_>, port: u16, old: &Value, steps: usize) -> Result<()> {
    assert_eq!(Database::of(shell, 3).audit(), steps);
    let [mut client] = connect([port])?;
    expect(&mut client, &[("SELECT 3", "+OK"), ("DBSIZE", ":9")])?;
    for part in PARTS {
        let script = format!("EVALSHA {} 0", old[part]["script"].as_str().unwrap());
        assert!(client.call(&script)?.ends_with(part));
        assert_eq!(client.call(&format!("HGET {part} field"))?, "$5 value");
        assert_eq!(client.call(&format!("GET {part}.text"))?, "$4 kept");
        assert!(client.call(&format!("TTL {part}.text"))?[1..].parse::<i64>()? > 6 * 86_400);
        let info = shell.http().get(&format!("/v1/streams/{part}/info"))?.json();
        let counts = ["backlog", "pending", "waiting", "dead", "missed", "max_deliveries"]
            .map(|count| &info["groups"][0][count]);
        assert_eq!(
            json!([counts, info["messages"], info["delayed"], info["retain"]]),
            json!([[2, 1, 1, 1, 1, 2], 5, 1, "unacknowledged"])
        );
    }
    Ok(())
}

/// Database 3 has a small stream with a consumer group, and database 4 a stream with pages and a group. Database 5 has a stream with
/// pages but without a group, and a script of the user `root`.
#[test]
fn the_first_backup_of_level_7_is_restored() -> Result<()> {
    let (server, port) = start(|options| options)?;
    std::fs::write(server.home().join("b.rfb"), BACKUP)?;
    let shell = Shell::new(server.home(), vec![server.port()]);
    shell.ok("backup restore b.rfb --with-users --with-expired");
    let listed = |route: &str, member| -> Result<_> {
        Ok(members(&shell.http().get(&format!("/v1/streams/{route}"))?.json()["items"], member))
    };
    assert_eq!(
        listed("failed/groups/g/dead", "error")?,
        ["the image is damaged", &"e".repeat(1024)]
    );
    assert_eq!(listed("cancelled/groups/g/delayed", "id")?, [2]);
    assert_eq!(shell.http().get("/v1/streams/failed/info")?.json()["groups"][0]["jitter"], true);
    for number in [3, 4] {
        let pending = Database::of(&shell, number).call("XPENDING stream g");
        assert_eq!(pending, "*4 :1 $3 1-7 $3 1-7 *1 *2 $3 ada $1 1");
    }
    let quotas = &shell.ok("quota list -o json").json()["quotas"];
    assert_eq!(
        json!(["prefix", "limit_bytes", "when_full"].map(|name| members(quotas, name))),
        json!([["shop/", "{redis6}/"], [1 << 20, 2 << 20], ["refuse", "evict"]])
    );
    let [mut client] = connect([port])?;
    let script = "EVALSHA 59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9 0";
    expect(&mut client, &[("SELECT 5", "+OK"), ("XLEN stream", ":60"), (script, ":7")])
}

/// The full backup has journals, a field with a deadline, a consumer group with a clock, and a function. The changes after it are patches.
#[test]
fn the_first_backup_of_level_8_is_restored() -> Result<()> {
    let (server, port) = start(|options| options)?;
    let fixtures = ringfort_testkit::binary::workspace_dir()?.join("crates/backup/fixtures");
    Shell::new(&fixtures, vec![server.port()]).ok("backup restore level8-v1 --with-expired");
    let [mut client] = connect([port])?;
    expect(
        &mut client,
        &[
            ("FCALL flushed 0", "$7 flushed"),
            ("SELECT 3", "+OK"),
            ("BITCOUNT flushed.bits", ":9"),
            ("PERSIST flushed.bits", ":1"),
            ("HMGET flushed.hash 7 12", "*2 $7 patched $1 2"),
            ("HLEN flushed.hash", ":400"),
            ("LINDEX flushed.list 354", "$2 59"),
            ("ZCARD flushed.zset", ":60"),
            ("HPERSIST flushed FIELDS 2 field kept", "*2 :1 :-1"),
            ("XPENDING stream flushed", "*4 :2 $3 1-7 $3 3-7"),
        ],
    )
}

/// One member of each object in an array.
fn members(objects: &Value, name: &str) -> Vec<Value> {
    objects.as_array().into_iter().flatten().map(|object| object[name].clone()).collect()
}
