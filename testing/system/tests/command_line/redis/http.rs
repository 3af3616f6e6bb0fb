//! `POST /v1/redis`, on nodes without `listen.redis`.

use std::time::Duration;

use ringfort_testkit::command_line::executable;
use ringfort_testkit::{Router, ServerOptions, wait_until};
use serde_json::json;

use super::database::{Database, post};
use super::support::metric;
use crate::command_line::backup::support::{Shell, cluster, single};

#[test]
fn a_router_passes_on_a_block_and_a_refused_block_changes_nothing() {
    let nodes = cluster(1, |_, options| {
        options.set("limits.max_value_bytes", "1MiB").set("limits.max_request_bytes", "1MiB")
    });
    let router = Router::start(&nodes.ports(), |options| options.binary(executable())).unwrap();
    let database = Database { port: router.port(), number: 255 };
    assert_eq!(
        database.call("SET a 1\n*2\r\n$4\r\nINCR\r\n$1\r\na\r\nSETRANGE b 600000 x"),
        "+OK :2 :600001"
    );
    assert_eq!(database.call("BLPOP nothing 0"), "*-1");
    assert!(database.call("GET a\nLLEN a").starts_with("$1 2 -WRONGTYPE"));
    for (command, status) in [
        ("NONSENSE", 400),
        ("GET", 400),
        ("SELECT 1", 400),
        ("WATCH a", 400),
        ("EVAL return 0", 400),
        ("*2\r\n$3\r\nGET\r\n$5\r\na", 400),
        ("*1\r\n$2000000\r\n", 413),
        ("MGET b b", 413),
    ] {
        let answer = database.send(&format!("INCR a\n{command}"));
        assert_eq!(
            (answer.status, &answer.json()["outcome"]),
            (status, &json!("not_applied")),
            "{command}"
        );
    }
    assert_eq!(Database { number: 256, ..database }.send("GET a").status, 400);
    assert_eq!(database.call("GET a"), "$1 2");
}

#[test]
fn each_key_needs_its_grant() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    Database::of(&shell, 0).call("MSET open:a 1 secret 2");
    std::fs::write(home.path().join("password"), "a password").unwrap();
    shell.ok("auth role add reader --read {redis0}/open:");
    shell.ok("auth user add ada --role reader --new-password-file password");
    shell.ok("auth enable --password-file password");
    assert_eq!(post(&mut shell.http(), 0, "GET open:a").status, 401);
    let token = shell.ok("auth token --user ada --password-file password");
    let ada =
        &mut shell.http().with_header("Authorization", &format!("Bearer {}", token.text().trim()));
    assert_eq!(post(ada, 0, "KEYS *").text(), "*1\r\n*1\r\n$6\r\nopen:a\r\n");
    for (database, command) in [(0, "GET secret"), (0, "SET open:a 2"), (1, "GET open:a")] {
        assert_eq!(post(ada, database, command).status, 403, "{command}");
    }
}

#[test]
fn the_shard_forgets_a_large_answer_at_once() -> anyhow::Result<()> {
    let server = ServerOptions::new().start()?;
    let database = Database { port: server.port(), number: 0 };
    assert_eq!(database.send("SETRANGE a 99999 x\nGETDEL a").status, 200);
    // Without a release, the shard keeps the answer for a minute.
    wait_until("the release of the answer", Duration::from_secs(30), || {
        Ok((metric(&server, "ringfort_retry_bytes")? < 100_000).then_some(()))
    })
}
