//! The directories that the versions 0.4.0 and 0.5.0 wrote at the feature levels 7 and 8, and `cluster.hold_upgrade` on the directories of each level.

use anyhow::{Result, ensure};
use ringfort_testkit::{RedisClient, Server, ServerOptions, free_ports};
use serde_json::json;

use super::answers::{
    self, TIMEOUT, await_level, await_newest_level, check_new_data, compare, finish_jobs,
    write_new_data,
};

const LEVEL_4: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level4.tar.gz");
const LEVEL_5: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level5-memory.tar.gz");
const LEVEL_6: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level6-memory.tar.gz");
const MEMORY: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level7-memory.tar.gz");
const LSM: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level7-lsm.tar.gz");
const MEMORY_8: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level8-memory.tar.gz");
const LSM_8: &[u8] = include_bytes!("../../../../testkit/fixtures/data-level8-lsm.tar.gz");
/// `root:fixture-password`
const ROOT: &str = "Basic cm9vdDpmaXh0dXJlLXBhc3N3b3Jk";

#[test]
fn a_directory_of_level_7_in_memory_keeps_everything_through_the_upgrade() -> Result<()> {
    upgrade(MEMORY, "memory")
}

#[test]
fn a_directory_of_level_7_in_tables_keeps_everything_through_the_upgrade() -> Result<()> {
    upgrade(LSM, "lsm")
}

fn upgrade(archive: &'static [u8], engine: &str) -> Result<()> {
    let redis_port = free_ports(1)?[0];
    let mut server = on_archive(archive)
        .set("storage.engine", engine)
        .set("listen.redis", &format!("127.0.0.1:{redis_port}"))
        .holding_upgrade()
        .start()?;
    let old = answers::read(server.data_dir())?;
    let mut client = server.client().with_timeout(TIMEOUT);
    compare(server.port(), &old["checks"])?;
    write_new_data(&mut client)?;
    await_level(&mut client, |_| json!(7))?;

    server.kill()?;
    server.restart_with(|options| options.unset("cluster.hold_upgrade"))?;
    let mut client = server.client().with_timeout(TIMEOUT);
    await_newest_level(&mut client)?;
    compare(server.port(), &old["checks"])?;
    check_new_data(&mut client)?;
    let mut redis = RedisClient::connect(redis_port, None)?;
    assert_eq!(redis.call("AUTH root fixture-password")?, "+OK");
    for part in ["flushed", "logged"] {
        let script = old[part]["script"].as_str().unwrap();
        // The scripts are in database 0, and the keys in database 3.
        assert_eq!(redis.call("SELECT 0")?, "+OK");
        assert!(redis.call(&format!("EVALSHA {script} 0"))?.ends_with(part));
        assert_eq!(redis.call("SELECT 3")?, "+OK");
        assert!(redis.call(&format!("TTL {part}.text"))?[1..].parse::<i64>()? > 6 * 86_400);
        assert_eq!(redis.call(&format!("XACK stream {part} 1-7 2-7 3-7"))?, ":2");
        // Only the newest level has a claim that creates no group.
        let claim = format!("/v1/streams/{part}/groups/g/claim?limit=9&create=false");
        let items = &client.call("POST", &claim)?.json()["items"];
        assert_eq!([&items[0]["value"], &items[1]], [&json!("new"), &json!(null)]);
    }
    finish_jobs(&mut client, &old)
}

#[test]
fn the_directories_of_level_8_keep_everything() -> Result<()> {
    for (archive, engine) in [(MEMORY_8, "memory"), (LSM_8, "lsm")] {
        let redis_port = free_ports(1)?[0];
        let server = on_archive(archive)
            .set("storage.engine", engine)
            .set("listen.redis", &format!("127.0.0.1:{redis_port}"))
            .start()?;
        let old = answers::read(server.data_dir())?;
        compare(server.port(), &old["checks"])?;
        let mut redis = RedisClient::connect(redis_port, None)?;
        assert_eq!(redis.call("AUTH root fixture-password")?, "+OK");
        assert_eq!(redis.call("SELECT 3")?, "+OK");
        for part in ["flushed", "logged"] {
            assert!(redis.call(&format!("FCALL {part} 0"))?.ends_with(part));
            assert_eq!(redis.call(&format!("HPERSIST {part} FIELDS 2 field kept"))?, "*2 :1 :-1");
        }
        finish_jobs(&mut server.client().with_timeout(TIMEOUT), &old)?;
    }
    Ok(())
}

#[test]
fn a_directory_below_level_7_refuses_a_held_upgrade_and_then_opens_without_it() -> Result<()> {
    for (archive, target, content) in [
        (LEVEL_4, "/v1/kv/from-0.2.0", "kept"),
        (LEVEL_5, "/v1/streams/app.jobs", "unclaimed"),
        (LEVEL_6, "/v1/streams/logged", "dead"),
    ] {
        let mut server = on_archive(archive).prepare()?;
        check_refused_hold(&mut server)?;
        server.restart()?;
        let mut client = server.client().with_timeout(TIMEOUT);
        let answer = client.get(target)?;
        ensure!(answer.status == 200 && answer.text().contains(content), "{}", answer.text());
        write_new_data(&mut client)?;
        await_newest_level(&mut client)?;
    }
    Ok(())
}

/// Checks that a stopped node does not start with `cluster.hold_upgrade`, and removes that setting again.
pub(super) fn check_refused_hold(server: &mut Server) -> Result<()> {
    server.set_options(ServerOptions::holding_upgrade);
    server.spawn()?;
    let (status, log) = (server.wait()?, server.log_text());
    let has_failed = status.code().is_some_and(|code| code != 0);
    ensure!(has_failed && log.contains("hold_upgrade"), "the node has ended with {status}:\n{log}");
    server.set_options(|options| options.unset("cluster.hold_upgrade"));
    Ok(())
}

/// A directory without authentication ignores the credentials.
fn on_archive(archive: &'static [u8]) -> ServerOptions {
    ServerOptions::new().on_archive(archive).client_authorization(ROOT)
}
