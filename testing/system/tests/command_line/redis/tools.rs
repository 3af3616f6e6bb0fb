//! What monitoring tools and operators see.

use anyhow::Result;
use ringfort_testkit::wait_until;

use super::support::{TIMEOUT, await_info, connect, expect, metric, start};

#[test]
fn a_node_counts_hits_and_traffic_and_logs_slow_programs_and_flushes() -> Result<()> {
    let (server, port) = start(|options| options)?;
    let [mut client] = connect([port])?;
    expect(
        &mut client,
        &[
            ("SET short 1 PX 1", "+OK"),
            ("SET key 1", "+OK"),
            ("MGET key other", "*2 $1 1 $-1"),
            ("GET other", "$-1"),
            ("INCR key", ":2"),
            ("SLOWLOG GET", "*0"),
            ("CLUSTER INFO", "-ERR This instance has cluster support disabled"),
            ("OBJECT ENCODING key", "$3 int"),
            ("MEMORY USAGE other", "$-1"),
            ("LASTSAVE", ":1"),
        ],
    )?;
    await_info(port, "expired_keys:1")?;
    let figure = |name: &str| metric(&server, &format!("ringfort_redis_{name}_total"));
    assert!(figure("received_bytes")? > 100 && figure("sent_bytes")? > 100);
    let [hits, misses] = [figure("keyspace_hits")?, figure("keyspace_misses")?];
    expect(&mut client, &[("MGET key other other", "*3"), ("SET other 1", "+OK")])?;
    await_info(port, &format!("keyspace_hits:{}", hits + 1))?;
    await_info(port, &format!("keyspace_misses:{}", misses + 2))?;
    let integers = String::from_iter((0..512).map(|member| format!(" {}", i64::MIN + member)));
    for (command, reply, counted) in [
        ("SET new 1 GET", "$-1", [0, 1]),
        ("SET new 2 GET EXAT 1", "$1 1", [1, 0]),
        ("SET key 2 NX", "$-1", [0, 0]),
        ("MEMORY USAGE key", ":", [0, 0]),
        (&format!("SADD set{integers}"), ":512", [0, 0]),
        ("OBJECT ENCODING set", "$6 intset", [1, 0]),
        ("SADD set 0", ":1", [0, 0]),
        ("OBJECT ENCODING set", "$9 hashtable", [1, 0]),
        ("SADD texts 1 01", ":2", [0, 0]),
        ("OBJECT ENCODING texts", "$8 listpack", [1, 0]),
    ] {
        let [hits, misses] = [figure("keyspace_hits")?, figure("keyspace_misses")?];
        expect(&mut client, &[(command, reply)])?;
        let added = [figure("keyspace_hits")? - hits, figure("keyspace_misses")? - misses];
        assert_eq!(added, counted, "{command:.40}");
    }

    let pairs = String::from_iter((0..8000).map(|key| format!(" key{key} secret")));
    expect(&mut client, &[(&format!("MSET{pairs}"), "+OK"), ("SLOWLOG LEN", ":1")])?;
    let entry = client.call("SLOWLOG GET -1")?;
    assert!(
        entry.contains(" *33 $4 MSET $4 key0 $4 key1 ") && !entry.contains("secret"),
        "{entry}"
    );
    assert!(entry.contains(" ... (15969 more arguments) "), "{entry}");
    assert!(entry.contains(" 127.0.0.1:"), "clients expect a port in {entry}");
    expect(&mut client, &[("SLOWLOG RESET", "+OK"), ("SLOWLOG LEN", ":0"), ("FLUSHALL", "+OK")])?;
    wait_until("the line of the log", TIMEOUT, || {
        Ok(server
            .log_text()
            .contains("FLUSHALL of database 0, whose keys existed until 2")
            .then_some(()))
    })?;
    assert_eq!(server.log_text().matches("FLUSHALL of database").count(), 1);
    Ok(())
}
