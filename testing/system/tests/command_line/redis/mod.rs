//! The listener of the Redis protocol, on real nodes.

mod blocking;
mod copies;
mod counts;
mod database;
mod events;
mod failover;
mod features;
mod fields;
mod fixtures;
mod flushes;
mod functions;
mod http;
mod import;
mod key_api;
mod long;
mod memory;
mod order;
mod pubsub;
mod restores;
mod scripts;
mod security;
mod sentinel;
mod situations;
mod stops;
mod support;
mod tools;
mod tracking;

use anyhow::Result;
use ringfort_testkit::{RedisClient, wait_until};

use self::support::{TIMEOUT, assert_begins, start};

#[test]
fn a_node_answers_the_commands_about_connections_and_settings() -> Result<()> {
    let (server, port) =
        start(|options| options.with_production_sizes().set("server.workers", "2"))?;
    let (mut one, mut other) =
        (RedisClient::connect(port, None)?, RedisClient::connect(port, None)?);
    await_version(&mut other)?;
    for (command, beginning) in [
        ("AUTH secret", "-ERR AUTH <password> called without any password"),
        ("AUTH ada secret", "-WRONGPASS "),
        ("AUTH default secret", "+OK"),
        ("HELLO 4", "-NOPROTO "),
        ("HELLO 3 SETNAME first", "%7 $6 server $5 redis $7 version $5 7.4.0 $5 proto :3 "),
        ("CLIENT GETNAME", "$5 first"),
        ("CLIENT SETINFO lib-name test", "+OK"),
        ("CLIENT PAUSE 1", "-ERR unknown subcommand 'pause'"),
        ("CONFIG GET DATA*", "%1 $9 databases $3 256"),
        ("CONFIG SET save 1", "-ERR Unknown option or number of arguments for CONFIG SET - 'save'"),
        ("COMMAND INFO get nothing", "*2 *10 $3 get :2 ~1 +readonly :1 :1 :1 ~0 ~0 ~0 ~0 _"),
        ("COMMAND INFO ttl", "*1 *10 $3 ttl :2 ~1 +readonly :1 :1 :1 ~0 ~1 $23 nondeterministic_"),
        ("COMMAND INFO eval_ro", "*1 *10 $7 eval_ro :-3 ~4 +readonly +noscript +script_runner "),
        ("COMMAND GETKEYS mset a 1 b 2", "*2 $1 a $1 b"),
        ("ACL WHOAMI", "$7 default"),
        ("WAIT 1 0", ":0"),
        ("WAITAOF 1 1 0", "*2 :1 :0"),
        ("WAITAOF 2 0 0", "-ERR value is out of range, value must between 0 and 1"),
        ("MULTI", "+OK"),
        ("CLIENT GETNAME", "+QUEUED"),
        ("SET key value", "+QUEUED"),
        ("EXEC", "*2 $5 first +OK"),
        ("INCR key", "-ERR value is not an integer"),
        ("RESET", "+RESET"),
        ("CLIENT GETNAME", "$-1"),
    ] {
        assert_begins(&one.call(command)?, beginning);
    }
    let id = other.call("CLIENT ID")?;
    assert_eq!(one.call("CLIENT LIST")?.lines().count(), 2);
    let info = one.call("INFO")?;
    for line in ["redis_version:7.4.0", "loading:0", "connected_clients:2", "role:master"] {
        assert!(info.lines().any(|found| found == line), "{line} is not in {info}");
    }
    assert_eq!(one.call(&format!("CLIENT KILL ID {}", &id[1..]))?, ":1");
    other.await_close()?;

    let metrics = server.client().get("/metrics")?.text();
    for line in [
        r#"ringfort_redis_commands_total{command="incr"} 1"#,
        r#"ringfort_redis_command_errors_total{command="incr"} 1"#,
        "ringfort_redis_connections 1",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is not in {metrics}");
    }
    let diagnostics = server.client().get("/v1/diagnostics")?.json().to_string();
    assert!(diagnostics.contains(r#""protocol":"redis""#), "{diagnostics}");
    assert_eq!(server.client().get("/v1/kv/%7Bredis0%7D/key")?.text(), "value");
    Ok(())
}

#[test]
fn the_version_promises_expiring_fields_only_after_the_upgrade() -> Result<()> {
    let (mut server, port) = start(ringfort_testkit::ServerOptions::holding_upgrade)?;
    let mut client = RedisClient::connect(port, None)?;
    assert!(client.call("HELLO")?.contains("version $5 7.2.0"));
    assert!(client.call("INFO server")?.contains("redis_version:7.2.0"));
    assert!(client.call("HSETEX hash EX 60 FIELDS 1 a 1")?.contains("feature level 8"));
    server.kill()?;
    server.restart_with(|options| options.unset("cluster.hold_upgrade"))?;
    let mut client = RedisClient::connect(port, None)?;
    await_version(&mut client)?;
    assert_eq!(client.call("HSETEX hash EX 60 FIELDS 1 a 1")?, ":1");
    Ok(())
}

fn await_version(client: &mut RedisClient) -> Result<()> {
    wait_until("version 7.4", TIMEOUT, || Ok(client.call("HELLO")?.contains("7.4.0").then_some(())))
}

#[test]
fn input_that_is_too_large_or_comes_from_a_browser_ends_the_connection() -> Result<()> {
    let (_server, port) = start(ringfort_testkit::ServerOptions::with_production_sizes)?;
    let mut client = RedisClient::connect(port, None)?;
    client.send("*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$100000000\r\n")?;
    assert_begins(&client.reply()?, "-ERR Protocol error: the command is larger than ");
    client.await_close()?;

    let mut client = RedisClient::connect(port, None)?;
    client.send("POST / HTTP/1.1\r\nHost: localhost\r\n\r\nSET key value\r\n")?;
    client.await_close()?;
    assert_eq!(RedisClient::connect(port, None)?.call("GET key")?, "$-1");
    Ok(())
}

/// Both the commands and their replies are much larger than the buffers of the sockets.
#[test]
fn a_client_can_send_a_whole_pipeline_before_it_reads() -> Result<()> {
    let (_server, port) = start(|options| options)?;
    let (mut client, value) = (RedisClient::connect(port, None)?, "v".repeat(1 << 20));
    client.send(&RedisClient::encode(&format!("ECHO {value}")).repeat(100))?;
    for _ in 0..100 {
        assert!(client.reply()?.ends_with(&value));
    }
    assert_eq!(client.call(&format!("SET key {value}"))?, "+OK");
    assert!(client.call("GET key")?.ends_with(&value));
    Ok(())
}

#[test]
fn connections_beyond_the_limit_are_refused_and_idle_ones_do_not_delay_a_stop() -> Result<()> {
    let (mut server, port) =
        start(|options| options.set("server.workers", "1").set("limits.connections", "16"))?;
    let mut served = Vec::new();
    for _ in 0..16 {
        let mut client = RedisClient::connect(port, None)?;
        assert_eq!(client.call("PING")?, "+PONG");
        served.push(client);
    }
    assert_eq!(RedisClient::connect(port, None)?.reply()?, "-ERR max number of clients reached");
    assert!(server.terminate()?.success());
    assert!(!server.log_text().contains("stop_timeout has passed"), "{}", server.log_text());
    served.iter_mut().try_for_each(RedisClient::await_close)
}
