//! Long Redis programs that meet a limit while they stage or apply their effects.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::CreatedGroups;
use ringfort_log::Headroom;
use ringfort_node::{Memory, MemoryShare, RoundStats};
use ringfort_request::redis::{Programs, RedisRequest, keys};
use ringfort_request::{
    Condition, HistoryRead, Identity, Operation, Request, Response, Selector, ShardAnswer,
    ShardRequest, Write,
};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, numbered};
use ringfort_types::{Key, Monotonic};

use crate::support::{Requests, SHARDS, context, options};

fn step_until(node: &mut SimNode, holds: impl Fn(RoundStats) -> bool) {
    for _ in 0..100 {
        if holds(node.look().stats().rounds) {
            return;
        }
        node.step().unwrap();
    }
    panic!("the program does not get that far: {:?}", node.look().stats().rounds);
}

/// Starts a node, and a long program that has staged its first piece.
fn staging_program() -> (SimNode, Request) {
    let mut options = options(CreatedGroups::None);
    options.limits.redis_programs.piece_bytes = 100;
    let mut node = SimNode::start(SimDisk::new(113), options, Monotonic(1)).unwrap();
    node.settle().unwrap();
    let pairs = (0..50).flat_map(|key| [Bytes::from(format!("key-{key}")), vec![7; 200].into()]);
    let arguments = Vec::from_iter([Bytes::from("MSET")].into_iter().chain(pairs));
    let request = RedisRequest {
        session: 1,
        sequence: 2,
        programs: Programs::of_commands([arguments]),
        value_bytes_max: 1 << 20,
        program_bytes_max: 1000,
        may_be_long: true,
        ..RedisRequest::default()
    };
    let (now, request) = (node.now, Request::Redis(keys::shard_of(0, SHARDS), request.into()));
    assert_eq!(node.worker().request(now, &context(now), request.clone(), numbered(1)), None);
    step_until(&mut node, |stats| stats.pieces > 0);
    (node, request)
}

/// Repeats the request of a program that has failed, as its connection does, and returns the remembered reply.
fn reply_to(node: &mut SimNode, request: Request) -> String {
    node.settle().unwrap();
    let now = node.now;
    assert_eq!(node.worker().request(now, &context(now), request, numbered(2)), None);
    node.settle().unwrap();
    let Some((2, Ok(Response::Shard(answer)))) = node.answers.pop() else { panic!("no answer") };
    let ShardAnswer::Redis(answer) = *answer else { panic!("another answer") };
    assert!(node.look().shards().iter().all(|shard| shard.size.keys == 0));
    String::from_utf8_lossy(&answer.replies).into_owned()
}

#[test]
fn a_long_program_names_the_node_whose_log_is_full() {
    let (mut node, request) = staging_program();
    node.worker().budgets().handle_headroom(Headroom::Exhausted);
    step_until(&mut node, |stats| stats.long_failures == 1);
    node.worker().budgets().handle_headroom(Headroom::Ample);
    let reply = reply_to(&mut node, request);
    assert!(reply.starts_with("-OOM command not allowed: the log of node 0 is full"), "{reply}");
}

#[test]
fn a_long_program_on_a_node_with_lost_files_gets_loading() {
    let (mut node, request) = staging_program();
    node.worker().budgets().handle_lost_files();
    step_until(&mut node, |stats| stats.long_failures == 1);
    node.settle().unwrap();

    // A node with lost files refuses the repeated request too. The simulated files still exist, so a restart shows the remembered reply.
    let (now, mut disk) = (node.now, node.into_disk());
    disk.process_crash();
    let mut node = SimNode::start(disk, options(CreatedGroups::All), now).unwrap();
    let reply = reply_to(&mut node, request);
    assert!(reply.starts_with("-LOADING "), "{reply}");
    assert!(reply.contains("were deleted or moved"), "{reply}");
}

#[test]
fn small_changes_of_many_pages_are_staged_as_patches() {
    let mut node =
        SimNode::start(SimDisk::new(113), options(CreatedGroups::None), Monotonic(1)).unwrap();
    node.settle().unwrap();
    let mut run = |sequence, line: String| {
        let sent = node.now;
        let reply = call(&mut node, sequence, &line);
        assert_eq!(node.now, sent, "the command has waited");
        let stats = node.look().stats().rounds;
        (reply, stats.long_runs, stats.patches)
    };
    let set = |step, value: &str| {
        let pairs = (0..2000).step_by(step).map(|field| format!(" f{field} {value:x>50}"));
        format!("HSET h{}", String::from_iter(pairs))
    };
    assert_eq!(run(1, set(1, "old")), (":2000\r\n".into(), 1, 0));
    let (reply, long_runs, patches) = run(2, set(50, "new"));
    assert!(reply == ":0\r\n" && long_runs == 2 && patches >= 10, "{long_runs} {patches}");
    let expected = format!("*2\r\n$50\r\n{:x>50}\r\n$50\r\n{:x>50}\r\n", "new", "old");
    assert_eq!(run(3, "HMGET h f50 f51".into()).0, expected);
}

/// Runs a command that may become long, and returns its reply.
fn call(node: &mut SimNode, sequence: u64, line: &str) -> String {
    let arguments = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
    let request = RedisRequest {
        session: 1,
        sequence,
        programs: Programs::of_commands([arguments]),
        value_bytes_max: 1 << 20,
        program_bytes_max: 1000,
        may_be_long: true,
        ..RedisRequest::default()
    };
    let (now, request) = (node.now, Request::Redis(keys::shard_of(0, SHARDS), request.into()));
    assert_eq!(node.worker().request(now, &context(now), request, numbered(sequence)), None);
    for _ in 0..100 {
        node.settle().unwrap();
        if !node.answers.is_empty() {
            break;
        }
        node.pass(Duration::from_millis(100)).unwrap();
    }
    let Some((_, Ok(Response::Shard(answer)))) = node.answers.pop() else { panic!("no answer") };
    let ShardAnswer::Redis(answer) = *answer else { panic!("another answer") };
    String::from_utf8_lossy(&answer.replies).into_owned()
}

#[test]
fn a_removal_that_is_too_large_for_a_full_node_is_told_to_use_a_smaller_count() {
    let mut options = options(CreatedGroups::None);
    (options.log.segment_bytes, options.log.log_bytes_target) = (4 << 20, 64 << 20);
    let mut node = SimNode::start(SimDisk::new(113), options, Monotonic(1)).unwrap();
    node.settle().unwrap();
    // Every page has an `x`, and all pages together exceed half of the reserve of 32 MiB.
    let push = format!("RPUSH l{}", format!(" x {}", "y".repeat(400)).repeat(1000));
    for sequence in 1..=48 {
        assert_eq!(call(&mut node, sequence, &push), format!(":{}\r\n", 2000 * sequence));
    }
    // The data may not grow, but the command has enough memory to run.
    let memory =
        Memory { limit: 256 << 20, used: 0, workers: 1, holds_data: true, is_shared: false };
    node.worker().budgets().set_memory(MemoryShare { growth_max: 0, ..memory.share() });

    let reply = call(&mut node, 49, "LREM l 0 x");
    assert!(reply.starts_with("-OOM ") && reply.contains("a smaller count"), "{reply}");
    assert_eq!(call(&mut node, 50, "LREM l 1000 x"), ":1000\r\n");
    let reply = call(&mut node, 51, &push);
    assert!(reply.starts_with("-OOM ") && !reply.contains("a smaller count"), "{reply}");
}

/// Starts a node whose database 0 has 100 keys, and a history of 10 MB.
fn recorded_database() -> SimNode {
    let mut options = options(CreatedGroups::None);
    options.limits.redis_programs.piece_bytes = 1000;
    (options.log.segment_bytes, options.log.log_bytes_target) = (4 << 20, 64 << 20);
    let mut node = SimNode::start(SimDisk::new(113), options, Monotonic(1)).unwrap();
    node.settle().unwrap();
    let selectors = vec![Selector { prefix: keys::key(0, b""), ..Selector::default() }];
    let read = HistoryRead { selectors, ..HistoryRead::default() };
    let (now, (follow, _)) = (node.now, read.to_shard(keys::shard_of(0, SHARDS)));
    let request = Request::Follow(Box::new(follow));
    assert_eq!(node.worker().request(now, &context(now), request, numbered(0)), None);
    node.settle().unwrap();
    for number in 1..=100 {
        let operation = Operation::Put {
            key: Key::new(format!("{{redis0}}/key-{number}")).unwrap(),
            value: vec![7; 100_000].into(),
            ttl: None,
            condition: Condition::Always,
        };
        let write = Write { operation, identity: Identity::None };
        node.worker().write(now, &context(now), &write, number).unwrap();
        node.settle().unwrap();
    }
    assert!(node.look().history_bytes() >= 10_000_000);
    node
}

#[test]
fn a_flush_waits_for_a_trim_only_while_the_history_exceeds_the_free_memory() {
    let stored = |node: &SimNode| node.look().shards().iter().map(|it| it.size.keys).sum::<u64>();
    // Besides the reserve, 124 MiB are free in the first case, and 1 MiB in the second.
    for (used, keys_before_trim) in [(100 << 20, 0), (223 << 20, 100)] {
        let mut node = recorded_database();
        let memory =
            Memory { limit: 256 << 20, used, workers: 1, holds_data: true, is_shared: false };
        node.worker().budgets().set_memory(memory.share());
        let request = RedisRequest {
            session: 1,
            sequence: 1,
            programs: Programs::of_commands([vec![Bytes::from("FLUSHDB")]]),
            value_bytes_max: 1 << 20,
            program_bytes_max: 1000,
            may_be_long: true,
            ..RedisRequest::default()
        };
        let (now, request) = (node.now, Request::Redis(keys::shard_of(0, SHARDS), request.into()));
        assert_eq!(node.worker().request(now, &context(now), request, numbered(101)), None);

        // Only a tick trims the history.
        node.settle().unwrap();
        assert!(node.look().stats().rounds.pieces > 0, "the flush has not been staged");
        assert_eq!(stored(&node), keys_before_trim);
        for _ in 0..50 {
            node.pass(Duration::from_millis(100)).unwrap();
            node.settle().unwrap();
        }
        assert_eq!(stored(&node), 0);
        assert_eq!(node.look().history_bytes() <= 8 << 20, keys_before_trim > 0);
    }
}
