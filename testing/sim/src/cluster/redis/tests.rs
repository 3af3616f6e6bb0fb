use std::sync::Arc;
use std::time::Duration;

use ringfort_node::NodeGuard;
use ringfort_raft::Reads;
use ringfort_request::redis::RedisRequest;
use ringfort_request::{
    Code, Identity, MirrorAction, MirrorStep, NewRole, ShardRole, ShardStep, ShardWrite,
};
use ringfort_types::ShardId;

use super::scene::{SHARDS, Scene, database_in};
use super::scripts;
use crate::cluster::mix::{MILLI, SECOND};
use crate::cluster::node::ClusterNode;
use crate::cluster::observed_engine::FAILING_READ;
use crate::cluster::report::Count;
use crate::cluster::script::TIMEOUT;
use crate::cluster::sizes::Size;
use crate::cluster::{Mutant, Outcome, RunOptions, Totals, mutants, run, try_mutant};

fn run_seed(seed: u64, without: Option<NodeGuard>) -> Outcome {
    run(RunOptions {
        seed,
        seconds: 6,
        mutant: without.map(Mutant::WithoutNode),
        on_disk: seed == 1,
        redis: true,
        clocks: seed == 2,
        ..RunOptions::default()
    })
}

#[test]
fn redis_commands_keep_their_promises_under_faults() {
    let counts = [
        Count::RedisRetries,
        Count::RedisEdits,
        Count::RedisPages,
        Count::RedisWaits,
        Count::RedisHangUps,
        Count::RedisDeliveries,
        Count::RedisEvents,
        Count::RedisInvalidations,
        Count::RedisScripts,
        Count::RedisFunctions,
        Count::Alarms,
        Count::RedisPatches,
        Count::RedisWriteBacks,
        Count::RedisSeries,
        Count::LongFailures,
        Count::LongPieces,
        Count::LongInterrupted,
        Count::ReplyPieces,
    ];
    let mut totals = Totals::default();
    let has_seen_all = (0..20).any(|seed| {
        let outcome = run_seed(seed, None);
        assert_eq!(outcome.violation, None, "seed {seed}");
        totals.merge(&outcome.totals);
        seed > 0 && counts.iter().all(|count| totals.of(*count) > 0)
    });
    assert!(has_seen_all, "{}", totals.text());
}

#[test]
fn random_runs_notice_overtaken_writes_and_leaked_pages() {
    for guard in [NodeGuard::RoundsWaitForWrites, NodeGuard::PagesAreSwept] {
        let caught = (0..100).find_map(|seed| run_seed(seed, Some(guard)).violation);
        assert!(
            caught.as_ref().is_some_and(|it| it.name.starts_with("redis_")),
            "{guard:?}: {caught:?}"
        );
    }
}

#[test]
fn caches_go_stale_only_without_their_guards() {
    use ringfort_redis::TrackingGuard as G;
    assert_eq!(super::caches::cut_off_a_node(0, None), Ok(()));
    for guard in [G::ReadsNoticeChanges, G::WritesAwaitTheFeed, G::GapsInvalidate] {
        let caught = try_mutant(Mutant::WithoutTracking(guard), 0, 100, 6).caught;
        let is_stale = caught.as_ref().is_some_and(|(_, it)| it.name.starts_with("redis_caches"));
        assert!(is_stale, "{guard:?}: {caught:?}");
    }
}

fn play_scripts(seed: u64) {
    let mut wrong = Vec::new();
    for (number, (guard, play)) in scripts::all().enumerate() {
        let mutant = Mutant::WithoutNode(guard);
        assert!(mutants().iter().any(|(_, listed)| *listed == mutant), "{guard:?} is not listed");
        let results = [None, Some(mutant)].map(|mutant| play(seed, mutant));
        if !matches!(results, [Ok(()), Err(_)]) {
            wrong.push((number, guard, results));
        }
    }
    assert!(wrong.is_empty(), "seed {seed}: {wrong:?}");
}

#[test]
fn each_script_passes_with_its_guard_and_fails_without() {
    play_scripts(0);
}

#[test]
fn the_pushes_of_several_clients_share_a_series_and_happen_once_if_its_leader_dies() {
    // The leader dies before the series has reached a follower, and at later moments until the clients have their replies.
    for lifetime in (350..=600).step_by(50) {
        let mut scene = Scene::new(0, 3, None);
        scene.call(scene.leader, "RPUSH jobs first");
        scene.slow(100 * MILLI);
        // The pushes wait for this round, and then run together.
        scene.begin(scene.follower, "SET other 1");
        scene.pass(MILLI);
        let clients = [(); 5].map(|()| scene.begin(scene.follower, "RPUSH jobs next"));
        scene.pass(lifetime * MILLI);
        let mut totals = Totals::default();
        totals.count_programs(scene.run.machines[scene.leader].process.as_ref().unwrap());
        assert_eq!(totals.of(Count::RedisSeries), 5);
        scene.run.power_off(scene.leader);
        scene.slow(0);
        let mut replies = clients.map(|client| scene.reply(client, 20 * SECOND).unwrap());
        replies.sort();
        assert_eq!(replies, ["2", "3", "4", "5", "6"]);
        assert_eq!(scene.call(scene.follower, "LLEN jobs"), "6");
    }
}

#[test]
fn a_replica_stops_if_its_engine_fails_in_a_series_although_the_next_read_would_succeed() {
    let mut scene = Scene::new(0, 3, None);
    scene.call(scene.leader, "RPUSH jobs first");
    scene.slow(100 * MILLI);
    // The pushes wait for this round, and then run together.
    scene.begin(scene.follower, "SET other 1");
    scene.pass(MILLI);
    let clients = [(); 5].map(|()| scene.begin(scene.follower, "RPUSH jobs next"));
    FAILING_READ.set(Some(b"/jobs"));
    let machine = &mut scene.run.machines[scene.leader];
    (machine.damaged, machine.found_all) = (true, false);
    scene.until(|scene| {
        let process = scene.run.machines[scene.leader].process.as_ref().unwrap();
        process.shards().iter().any(|shard| shard.closed.is_some())
    });
    scene.slow(0);
    let mut replies = clients.map(|client| scene.reply(client, 20 * SECOND).unwrap());
    replies.sort();
    assert_eq!(replies, ["2", "3", "4", "5", "6"]);
}

fn block(scene: &mut Scene, command: &str) -> usize {
    let client = scene.begin(scene.follower, command);
    scene.until(|scene| scene.clients[client].link.is_waiting);
    scene.pass(100 * MILLI);
    client
}

#[test]
fn the_oldest_client_that_is_still_connected_gets_the_element() {
    let mut scene = Scene::new(0, 3, None);
    let [first, gone, last] = [(); 3].map(|()| block(&mut scene, "BLPOP jobs 0"));
    scene.clients[gone].link.connection.handle_end_of_input();
    for (client, element) in [(first, "jobs 1"), (last, "jobs 2")] {
        scene.call(scene.leader, &format!("RPUSH {element}"));
        assert_eq!(scene.reply(client, SECOND).unwrap(), element);
    }
    assert_eq!(scene.reply(gone, SECOND).unwrap(), "");
}

#[test]
fn an_entry_wakes_one_consumer_of_each_group_and_a_lost_group_wakes_all() {
    let mut scene = Scene::new(0, 3, None);
    scene.call(scene.leader, "XGROUP CREATE x a 0 MKSTREAM;XGROUP CREATE x b 0");
    let read = |reader| format!("XREADGROUP GROUP {reader} BLOCK 0 STREAMS x >");
    let [first, second, third, other, last] =
        ["a 1", "a 2", "a 3", "b 1", "b 2"].map(|it| block(&mut scene, &read(it)));
    scene.pass(SECOND);
    scene.call(scene.leader, "XADD x 1 f v");
    for client in [first, other] {
        assert_eq!(scene.reply(client, 50 * MILLI).unwrap(), "x 1-0 f v");
    }
    // A consumer that was woken in vain would have been seen again.
    scene.pass(300 * MILLI);
    let consumers = scene.call(scene.leader, "XINFO CONSUMERS x a");
    let idle = consumers
        .split("idle ")
        .skip(2)
        .map(|rest| rest.split(' ').next().unwrap().parse::<u64>().unwrap());
    assert!(idle.min() > Some(1000), "{consumers}");
    for (command, client, expected) in [
        ("XGROUP SETID x a 0", second, "x 1-0"),
        ("XGROUP DESTROY x a", third, "-NOGROUP"),
        ("DEL x", last, "-NOGROUP"),
    ] {
        scene.call(scene.leader, command);
        assert!(scene.reply(client, 50 * MILLI).unwrap().starts_with(expected), "{command}");
    }
}

#[test]
fn pushes_that_follow_each_delivery_at_once_serve_the_clients_in_order() {
    let mut scene = Scene::new(0, 3, None);
    let clients = [(); 20].map(|()| block(&mut scene, "BLPOP jobs 0"));
    for (number, client) in clients.into_iter().enumerate() {
        scene.call(scene.leader, &format!("RPUSH jobs {number}"));
        assert_eq!(scene.reply(client, SECOND), Some(format!("jobs {number}")));
    }
}

#[test]
fn a_client_cannot_create_garbage_faster_than_it_is_swept() {
    let mut scene = Scene::new(0, 1, None);
    (0..20).for_each(|_| {
        drop(scene.call(0, &format!("RPUSH a{}", format!(" {:0600}", 0).repeat(100))));
    });
    let count = |scene: &Scene| -> u64 {
        scene.run.machines[0].process.as_ref().unwrap().shards().iter().map(|it| it.size.keys).sum()
    };
    let live = count(&scene);
    scene.call(0, &["COPY a b REPLACE"; 12].join(";"));
    let keys = count(&scene);
    assert!(live > 2000 && keys < 5 * live, "{keys} keys for twice {live}");
}

#[test]
fn a_delete_does_not_exempt_large_writes_from_a_full_disk() {
    let mut scene = Scene::new(0, 1, None);
    scene.call(0, "SETRANGE key 999999 x");
    scene.run.sizes.set(0, Size::Disk(0));
    scene.pass(3 * SECOND);
    let is_refused = |_| {
        let client = scene.begin(0, "MULTI;DEL key;SETRANGE key 999999 y;EXEC");
        scene.reply(client, TIMEOUT).unwrap().contains("-OOM")
    };
    assert!((0..12).any(is_refused));
}

#[test]
fn blocked_clients_wait_through_an_election() {
    let mut scene = Scene::new(0, 3, None);
    let commands = ["BLMOVE l taken LEFT LEFT 0", "BZPOPMIN z 0", "XREAD BLOCK 0 STREAMS x $"];
    let clients = commands.map(|command| block(&mut scene, command));
    scene.run.power_off(scene.leader);
    scene.call(scene.follower, "RPUSH l a;ZADD z 1 b;XADD x 1-1 c d");
    assert_eq!(clients.map(|it| scene.reply(it, SECOND).unwrap()), ["a", "z b 1", "x 1-1 c d"]);
}

#[test]
fn eviction_removes_whole_collections_and_no_more_than_it_needs() {
    let mut scene = Scene::new(0, 3, None);
    let elements = format!(" {:0400}", 0).repeat(40);
    for key in 0..20 {
        scene.call(scene.leader, &format!("RPUSH {key}{elements};EXPIRE {key} {}", 1000 + key));
    }
    // Eviction keeps a quarter of the limit, which is about half of the lists.
    scene.run.sizes.set(scene.follower, Size::Small { limit: 1 << 20, base: 0 });
    scene.run.machines[scene.follower].process.as_mut().unwrap().start_eviction();
    scene.pass(10 * SECOND);
    scene.run.swept_database().unwrap();
    let exist = Vec::from_iter((0..20).map(|key| scene.call(0, &format!("EXISTS {key}")) == "1"));
    assert!(exist.is_sorted() && !exist[2] && exist[15], "{exist:?}");
}

#[test]
fn long_reads_do_not_starve_a_write() {
    let mut scene = Scene::new(0, 1, None);
    scene.call(0, &format!("MSET{}", String::from_iter((0..1000).map(|key| format!(" {key} 1")))));
    let long = format!("MULTI;{}EXEC", "DBSIZE;".repeat(100));
    let readers = [(); 12].map(|()| scene.begin(0, &long));
    assert_eq!(scene.call(0, "INCR count"), "1");
    let served = readers.iter().filter(|reader| scene.clients[**reader].reply.is_some()).count();
    assert!(served <= 4, "{served} reads came first");
}

#[test]
fn a_session_continues_while_the_memory_for_answers_is_full() {
    let mut scene = Scene::new(0, 1, None);
    scene.call(0, "SETRANGE large 999999 x");
    let fill = |_| {
        let client = scene.begin(0, "MULTI;DEL nothing;GET large;EXEC");
        scene.reply(client, SECOND).map(|_| client)
    };
    let answered = Vec::from_iter((0..50).map_while(fill));
    assert!((30..40).contains(&answered.len()), "32 MiB hold {} answers", answered.len());
    let newcomer = scene.begin(0, "INCR small");
    assert_eq!(scene.reply(newcomer, SECOND).as_deref(), Some("1"));
    // The client that has got no answer takes the place of the first answer that is released.
    answered[..2].iter().for_each(|client| scene.send(*client, "INCR count"));
    assert!(answered[..2].iter().all(|client| scene.reply(*client, SECOND).is_some()));
    assert_eq!(scene.call(0, "GET count"), "2");
}

#[test]
fn the_answers_for_connections_that_are_gone_make_room_after_an_election_too() {
    let mut scene = Scene::new(0, 3, None);
    let (node, large) = (scene.follower, "MULTI;INCR count;GETRANGE large 0 -2;EXEC");
    scene.call(node, "SETRANGE large 999999 x");
    // These connections never release their answers.
    let fill = |_| {
        let client = scene.begin(node, large);
        scene.reply(client, SECOND)
    };
    let answered = (0..50).map_while(fill).count();
    scene.run.power_off(scene.leader);
    let newcomer = scene.begin(node, large);
    assert!(scene.reply(newcomer, 15 * SECOND).is_some_and(|reply| reply.len() > 999_999));
    assert_eq!(scene.call(node, "GET count"), (answered + 2).to_string());
}

#[test]
fn many_workers_on_many_queues_all_wait_at_the_leader() {
    let mut scene = Scene::new(0, 1, None);
    let queues = String::from_iter((0..300).map(|queue| format!(" queue{queue}")));
    let workers =
        Vec::from_iter((0..500).map(|own| scene.begin(0, &format!("BRPOP{queues} own{own} 0"))));
    scene.pass(SECOND);
    for (own, worker) in workers.into_iter().enumerate().rev().step_by(50) {
        scene.call(0, &format!("RPUSH own{own} job"));
        assert_eq!(scene.reply(worker, 20 * MILLI), Some(format!("own{own} job")));
    }
}

#[test]
fn an_overwrite_needs_disk_space_but_no_memory_and_a_queue_can_always_be_emptied() {
    for (size, overwrite) in [(Size::Memory(0), "OK"), (Size::Disk(0), "-OOM")] {
        let mut scene = Scene::new(0, 1, None);
        scene.call(0, "SET key 1;RPUSH jobs a b");
        scene.run.sizes.set(0, size);
        scene.pass(3 * SECOND);
        let cases =
            [("SET new 1", "-OOM"), ("SET key 2", overwrite), ("RPOPLPUSH jobs taken", "b")];
        for (client, expected) in cases.map(|(command, reply)| (scene.begin(0, command), reply)) {
            let reply = scene.reply(client, TIMEOUT).unwrap();
            assert!(reply.starts_with(expected), "{size:?}: {reply} instead of {expected}");
        }
    }
}

#[test]
fn a_consumer_without_a_count_empties_a_backlog_that_exceeds_the_reserve_of_a_full_node() {
    // Each pending entry stores the name of its consumer, so few entries exceed the reserve.
    let read = format!("XREADGROUP GROUP g {} STREAMS jobs >", "c".repeat(20_000));
    for (size, first_attempt_ms) in [(Size::Memory(0), 20), (Size::Disk(0), 20), (Size::Disk(0), 1)]
    {
        let mut scene = Scene::with(0, 1, |run| {
            run.mix.limits.redis_programs.first_attempt = Duration::from_millis(first_attempt_ms);
        });
        let adds = String::from_iter((1..=500).map(|id| format!(";XADD jobs {id} f v")));
        scene.call(0, &format!("XGROUP CREATE jobs g 0 MKSTREAM{adds}"));
        scene.run.sizes.set(0, size);
        scene.pass(3 * SECOND);
        let mut finished = 0;
        while finished < 500 {
            let reply = scene.call(0, &read);
            assert!(reply.starts_with("jobs "), "{size:?}, after {finished} jobs: {reply}");
            let ids = Vec::from_iter(reply.split(' ').filter(|word| word.ends_with("-0")));
            let acknowledged = scene.call(0, &format!("XACK jobs g {}", ids.join(" ")));
            assert_eq!(acknowledged, ids.len().to_string());
            finished += ids.len();
        }
    }
}

#[test]
fn a_consumer_reads_its_pending_entries_again_on_a_full_disk() {
    let read = format!("XREADGROUP GROUP g {} STREAMS jobs", "c".repeat(20_000));
    let mut scene = Scene::new(0, 1, None);
    let adds = String::from_iter((1..=500).map(|id| format!(";XADD jobs {id} f v")));
    scene.call(0, &format!("XGROUP CREATE jobs g 0 MKSTREAM{adds}"));
    assert!((0..500).any(|_| scene.call(0, &format!("{read} >")).contains("500-0")));
    scene.run.sizes.set(0, Size::Disk(0));
    scene.pass(3 * SECOND);
    let mut seen = 0;
    while seen < 500 {
        let reply = scene.call(0, &format!("{read} {seen}"));
        assert!(reply.starts_with(&format!("jobs {}-0", seen + 1)), "after {seen} jobs: {reply}");
        seen += reply.split(' ').filter(|word| word.ends_with("-0")).count();
    }
}

#[test]
fn large_replies_enter_the_log_of_a_full_disk_slowly_and_none_is_refused() {
    let script = "EVAL \"return redis.call('XRANGE', 'jobs', '-', '+')\" 0";
    for (read, first_attempt_us) in
        [("XREADGROUP GROUP g a STREAMS jobs 0", 20_000), (script, 20_000), (script, 100)]
    {
        let mut scene = Scene::with(0, 1, |run| {
            run.mix.limits.redis_programs.first_attempt = Duration::from_micros(first_attempt_us);
        });
        scene.call(0, "XGROUP CREATE jobs g 0 MKSTREAM");
        scene.call(0, "EVAL \"redis.call('XADD', 'jobs', 2, 'f', string.rep('v', 900000))\" 0");
        scene.call(0, "XREADGROUP GROUP g a STREAMS jobs >");
        scene.run.sizes.set(0, Size::Disk(0));
        scene.pass(3 * SECOND);
        let began = scene.run.now;
        for _ in 0..20 {
            let client = scene.begin(0, read);
            let reply = scene.reply(client, TIMEOUT).unwrap();
            assert!(reply.len() > 900_000, "{read}: {reply:.200}");
        }
        assert!(scene.run.now - began > 2 * SECOND, "{read}");
    }
}

#[test]
fn a_long_program_with_a_small_reply_does_not_wait_behind_large_replies() {
    let mut scene = Scene::with(0, 1, |run| {
        run.mix.limits.redis_programs.first_attempt = Duration::from_micros(100);
    });
    scene.call(0, "SETRANGE large 899999 x;SETRANGE small 9999 x");
    scene.run.sizes.set(0, Size::Disk(0));
    scene.pass(3 * SECOND);
    let gets = ["redis.call('GET', 'large')"; 12].join(", ");
    assert!(scene.call(0, &format!("EVAL \"return {{{gets}}}\" 0")).len() > 10_000_000);
    let script = "EVAL \"redis.call('DEL', 'large') for i = 1, 200 do redis.call('GET', 'small') end \
        return redis.call('GETDEL', 'small')\" 0";
    let client = scene.begin(0, script);
    assert_eq!(scene.reply(client, SECOND).map(|reply| reply.len()), Some(10_000));
}

#[test]
fn a_shard_that_has_had_room_again_returns_its_share_of_the_reserve() {
    let mut scene = Scene::new(0, 1, None);
    let rewrite = |scene: &mut Scene| {
        let client = scene.begin(0, "MULTI;DEL key;SETRANGE key 999999 y;EXEC");
        !scene.reply(client, TIMEOUT).unwrap().contains("-OOM")
    };
    for shard in 0..2 {
        scene.database = database_in(shard);
        scene.call(0, "SETRANGE key 999999 x");
    }
    let rewrites = [0, 1].map(|shard| {
        for size in [Size::Ample, Size::Disk(0)] {
            scene.run.sizes.set(0, size);
            scene.pass(3 * SECOND);
        }
        scene.database = database_in(shard);
        (0..12).take_while(|_| rewrite(&mut scene)).count()
    });
    assert!((1..12).contains(&rewrites[0]) && rewrites[1] == rewrites[0], "{rewrites:?}");
}

#[test]
fn busy_shards_do_not_starve_a_later_shard() {
    let mut scene = Scene::new(0, 1, None);
    let fill = format!("MSET{}", String::from_iter((0..1000).map(|key| format!(" {key} 1"))));
    for shard in 0..SHARDS {
        scene.database = database_in(shard);
        scene.call(0, &fill);
    }
    // Simulated programs take no time, so each turn is made as late as if a long program had run.
    scene.run.mix.late_turns = 1024;
    let long = format!("MULTI;{}EXEC", "DBSIZE;".repeat(100));
    let readers = Vec::from_iter((0..20 * SHARDS).map(|number| {
        scene.database = database_in(number % SHARDS);
        (number % SHARDS, scene.begin(0, &long))
    }));
    let served = |scene: &Scene, shard: u32| {
        let of_shard = readers.iter().filter(|(of, _)| *of == shard);
        of_shard.filter(|(_, reader)| scene.clients[*reader].reply.is_some()).count()
    };
    scene.until(|scene| served(scene, 0) >= 12);
    let last = served(&scene, SHARDS - 1);
    assert!(last >= 10, "the last shard has served {last} reads, and the first shard 12");
}

#[test]
fn an_idle_shard_that_is_no_primary_says_so_at_the_first_attempt_of_a_write() {
    let mut scene = Scene::new(0, 3, None);
    let role = NewRole { role: ShardRole::Fenced.into(), ..NewRole::default() };
    let step = MirrorStep { serial: 0, epoch: 1, action: Some(MirrorAction::Role(role)) };
    let step = ShardStep::Mirror(step.into());
    scene.native(ShardWrite { shard: ShardId(0), step, identity: Identity::None }.into());
    scene.pass(10 * SECOND);
    // A connection would hide a refusal for lack of a leader by its retries, so the request is sent directly.
    let request = RedisRequest { database: scene.database, sequence: 2, ..RedisRequest::default() };
    let request = scene.native((ShardId(0), Arc::new(request)).into());
    scene.until(|scene| scene.replies.contains_key(&request));
    let refusal = scene.replies.remove(&request).unwrap().into_other().unwrap_err();
    assert_eq!(refusal.code, Code::NotPrimary, "{refusal}");
}

#[test]
fn a_pop_from_an_empty_list_needs_no_round_unless_reads_rely_on_leases() {
    for (reads, expected_rounds) in [(Reads::Index, 0), (Reads::Lease, 1)] {
        let mut scene = Scene::with(0, 3, |run| run.mix.set_reads(reads));
        let rounds = |scene: &Scene| -> u64 {
            let processes = scene.run.machines.iter().flat_map(|it| &it.process);
            processes.flat_map(ClusterNode::worker_stats).map(|it| it.rounds.rounds).sum()
        };
        let client = scene.invite_trials(scene.follower, "RPOP list");
        let before = rounds(&scene);
        scene.send(client, "RPOP list");
        assert_eq!(scene.reply(client, TIMEOUT).unwrap(), "nil");
        assert_eq!(rounds(&scene) - before, expected_rounds, "{reads:?}");
        scene.call(scene.leader, "RPUSH list 1");
        scene.send(client, "RPOP list");
        assert_eq!(scene.reply(client, TIMEOUT).unwrap(), "1");
        assert_eq!(scene.call(scene.leader, "LLEN list"), "0");
    }
}

#[test]
fn the_answer_to_a_write_counts_the_copies_in_a_majority() {
    for (nodes, expected) in [(1, 1), (3, 2)] {
        let mut scene = Scene::new(0, nodes, None);
        let client = scene.begin(scene.follower, "SET a 1;GET a");
        assert_eq!(scene.reply(client, SECOND).as_deref(), Some("1"));
        assert_eq!(scene.clients[client].link.connection.client.copies.fewest(), Some(expected));
    }
}
