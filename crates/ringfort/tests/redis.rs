//! The Redis protocol. The replies have a space in place of each line break.

use anyhow::Result;
use ringfort_testkit::http::Request;
use ringfort_testkit::{RedisClient, Server, ServerOptions, free_ports};

use crate::support::{ok, run_until, start, start_with};

/// Starts a node, and opens two Redis connections to it.
fn connect() -> Result<(Server, RedisClient, RedisClient)> {
    let port = free_ports(1)?[0];
    let node = start_with(ServerOptions::new().set("listen.redis", &format!("127.0.0.1:{port}")));
    Ok((node, RedisClient::connect(port, None)?, RedisClient::connect(port, None)?))
}

#[test]
fn strings_and_collections_are_shared_between_connections() -> Result<()> {
    let (_node, mut writer, mut reader) = connect()?;
    for (write, written, read, found) in [
        ("SET greeting hello", "+OK", "GET greeting", "$5 hello"),
        ("HSET user name ada", ":1", "HGET user name", "$3 ada"),
        ("RPUSH list a b", ":2", "LRANGE list 0 -1", "*2 $1 a $1 b"),
        ("SADD set a b a", ":2", "SISMEMBER set b", ":1"),
        ("ZADD scores 2 ada 1 ben", ":2", "ZRANGE scores 0 -1", "*2 $3 ben $3 ada"),
    ] {
        assert_eq!(writer.call(write)?, written, "{write}");
        assert_eq!(reader.call(read)?, found, "{read}");
    }
    Ok(())
}

#[test]
#[cfg(feature = "lua")]
fn a_script_changes_keys_and_returns_a_result() -> Result<()> {
    let (_node, mut writer, mut reader) = connect()?;
    let script = "return(2*redis.call('INCRBY',KEYS[1],ARGV[1]))";
    assert_eq!(writer.call(&format!("EVAL {script} 1 visits 21"))?, ":42");
    assert_eq!(reader.call("GET visits")?, "$2 21");
    Ok(())
}

#[test]
fn a_subscriber_gets_a_published_message() -> Result<()> {
    let (_node, mut publisher, mut subscriber) = connect()?;
    assert_eq!(subscriber.call("SUBSCRIBE news")?, "*3 $9 subscribe $4 news :1");
    publisher.call("PUBLISH news hello")?;
    assert_eq!(subscriber.reply()?, "*3 $7 message $4 news $5 hello");
    Ok(())
}

#[test]
fn a_block_over_http_that_exceeds_a_quota_has_that_cause() -> Result<()> {
    let node = start();
    ok(&node, "quota set shop --redis 0 --limit 1KiB");
    run_until(&node, "quota list", |ran| ran.text().contains("active"));
    let headers = &[("Content-Type", "application/vnd.ringfort.resp")];
    // The second block is large, so that it runs as a long program.
    for body in [b"SETRANGE a 2000 x".to_vec(), b"SETRANGE a 900000 x\n".repeat(500)] {
        let request = Request { method: "POST", target: "/v1/redis", headers, body: &body };
        assert_eq!(node.client().send(&request)?.json()["cause"], "quota_exceeded");
    }
    Ok(())
}
