//! Three nodes without free memory or disk space, whose leader dies.

use std::fs::File;
use std::io::{ErrorKind, repeat};

use anyhow::Result;
use ringfort_testkit::{Cluster, RedisClient, Tmpfs};

use super::probes::{MISCOUNTED_KEYS, Probes};
use super::{roles, start};
use crate::command_line::backup::support::until;
use crate::command_line::redis::database::STEPS;
use crate::command_line::redis::support::{EventSubscriber, expect};

#[test]
fn full_memory_refuses_growth_and_a_new_leader_lets_workers_go_on() -> Result<()> {
    let (nodes, probes) = start(|_, options| options.set("limits.memory_bytes", "80MiB"))?;
    // The use of memory varies a little, so the refused writes are much larger than those that fill the nodes.
    run(nodes, probes, 7 << 20, |client| {
        let mut replies = (0..200).map(|key| client.call(&format!("SETRANGE fill{key} 999999 x")));
        let refusal = replies.find(|reply| !reply.as_ref().is_ok_and(|it| it == ":1000000"));
        assert!(refusal.transpose()?.is_some_and(|reply| reply.starts_with("-OOM ")));
        Ok(())
    })
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn full_disks_refuse_growth_and_a_new_leader_lets_workers_go_on() -> Result<()> {
    let homes = [tempfile::tempdir()?, tempfile::tempdir()?, tempfile::tempdir()?];
    let disks = homes.iter().map(|home| Tmpfs::mount(home.path(), 48 << 20));
    let disks = disks.collect::<Result<Vec<_>>>()?;
    let (nodes, probes) = start(|node, options| {
        options
            .data_dir(&disks[node].path().join("data"))
            .set("storage.segment_bytes", "4MiB")
            .set("limits.max_request_bytes", "1MiB")
            .set("limits.max_value_bytes", "1MiB")
    })?;
    run(nodes, probes, 200_000, |client| {
        for disk in &disks {
            let copied =
                std::io::copy(&mut repeat(1), &mut File::create(disk.path().join("fill"))?);
            assert_eq!(copied.unwrap_err().kind(), ErrorKind::StorageFull);
        }
        until("a refusal", || client.call("INCR fill").unwrap().starts_with("-OOM "));
        Ok(())
    })
}

/// After `fill`, the nodes have no space for `bytes` more.
fn run(
    mut nodes: Cluster,
    probes: [Probes; 3],
    bytes: usize,
    fill: impl FnOnce(&mut RedisClient) -> Result<()>,
) -> Result<()> {
    let [leader, follower, _] = roles(&nodes)?;
    let (probes, large) = (probes[follower], "x".repeat(bytes));
    let mut client = probes.client()?;
    probes.store()?;
    expect(&mut client, &[("RPUSH delayed job", ":1")])?;
    let waiting = probes.wait()?;
    let mut removed = EventSubscriber::turn_on(probes.redis_port, "count")?;
    let mut refused = EventSubscriber::new(probes.redis_port, "list")?;
    fill(&mut client)?;
    expect(
        &mut client,
        &[
            (&format!("RPUSH list {large}"), "-OOM "),
            (&format!("PUBLISH news {large}"), "-OOM "),
            (&format!("EVAL redis.call('setrange','large',{bytes},'x') 0"), "-OOM "),
            (&format!("SPUBLISH news {large}"), "-OOM "),
            (&format!("XADD work 3 f {large}"), "-OOM "),
            ("MULTI", "+OK"),
            (&format!("SETRANGE large {bytes} x"), "+QUEUED"),
            ("LPOP list", "+QUEUED"),
            ("EXEC", "-OOM "),
        ],
    )?;

    nodes.kill(leader)?;
    let promote = concat!(
        "redis.call('rpoplpush','delayed','jobs');redis.call('xadd','tasks',1,'f','v');",
        "redis.call('publish','news','sent');redis.call('spublish','news','sent')"
    );
    expect(
        &mut client,
        &[
            ("EXISTS large", ":0"),
            ("LLEN list", &format!(":{STEPS}")),
            ("GETDEL count", "$1 7"),
            ("BZPOPMIN zset 0", "*3 $4 zset "),
            ("HDEL hash 000001", ":1"),
            ("XTRIM stream MAXLEN 0", &format!(":{STEPS}")),
            ("DEL set", ":1"),
            ("XREADGROUP GROUP g a STREAMS work >", "*1 *2 $4 work *1 *2 $3 2-0"),
            ("XACK work g 1-0 2-0", ":2"),
            ("PFCOUNT visitors", ":3"),
            ("SORT shared ALPHA LIMIT 0 1", "*1 $41 00"),
            ("GETRANGE text 9999 10003", "$5 patch"),
            (MISCOUNTED_KEYS, ":0"),
            (&format!("EVAL {promote} 0"), "$-1"),
        ],
    )?;
    probes.check_level_8("HDEL fields 8")?;
    removed.expect(&["del"])?;
    refused.expect(&[])?;
    waiting.receive()
}
