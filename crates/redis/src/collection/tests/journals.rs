use std::time::Duration;

use ringfort_request::redis::{Effect, keys};
use ringfort_types::ShardTime;

use super::*;
use crate::testing::Audit;
use crate::{Leader, Moment, Round, TreeGuard};

const MOMENT: Moment = Moment { time: ShardTime(0), unix_ms: 0 };

fn leader(seed: u64, without: Option<TreeGuard>) -> Leader {
    let (mut leader, mut random) = (Leader::new(seed), Random::new(seed));
    (leader.allows_journals, leader.without, leader.page_bytes) = (true, without, 96);
    leader.limits.journal_changes_min = 2;
    leader.limits.open_bytes = [12 << 10, 400 << 10, 64 << 20][below(&mut random, 3)];
    leader.limits.generation_bytes = 256 << below(&mut random, 8);
    leader.limits.patched_bytes_min = 1;
    leader
}

/// A server with the hash `c`, whose fields have changed so often that the hash has a journal.
fn with_journal(fields: u32) -> Server {
    let mut server = Server::new(1);
    (server.leader.allows_journals, server.leader.limits.journal_changes_min) = (true, 0);
    server.leader.limits.generation_bytes = 256 << 10;
    let all = String::from_iter((0..fields).map(|field| format!(" {field:05} old")));
    server.run(&format!("HSET c{all}"));
    for field in (0..fields).step_by(50) {
        server.run(&format!("HSET c {field:05} new"));
    }
    assert!(journal_keys(&server).len() > 1);
    server
}

fn journal_keys(server: &Server) -> Vec<Bytes> {
    server.store.keys.keys().filter(|key| keys::needs_journals(key)).cloned().collect()
}

/// Lets time pass until no journal has segments.
fn drain(server: &mut Server) {
    (0..30).for_each(|_| server.leader.handle_tick(|_| true));
    assert!((0..100_000).any(|_| !server.write_back()));
}

fn read_all(server: &mut Server, kind: Kind) -> Result<Vec<Element>> {
    loop {
        match server.with_db(|db| Collection::open(db, &NAME, kind)?.range(db, 0..u64::MAX)) {
            Err(Error::Obstacle(Obstacle::Replay)) => {}
            read => return read.map(Large::into_inner),
        }
    }
}

/// Runs a round of commands and steps of the write-back, some of which are undone. Returns the effects.
fn run_round(
    server: &mut Server,
    kind: Kind,
    model: &mut Vec<Element>,
    (random, grows): (&mut Random, bool),
) -> Option<Vec<Effect>> {
    let mut round = Round::new(MOMENT);
    for _ in 0..below(random, 8) {
        let (mut changed, due, ending) =
            (model.clone(), server.leader.trees.due(|_| true), below(random, 10));
        let result = round.run_internal((&mut server.store, &mut server.leader), 0, |db| {
            if let Some((tree, _)) = due.first().filter(|_| below(random, 2) == 0) {
                write_back(db, tree.id, 1 + below(random, 5))?;
            } else {
                let mut tree = Collection::open(db, &NAME, kind)?;
                if !tree.range(db, 0..3)?.iter().eq(changed.iter().take(3))
                    || tree.len() != changed.len() as u64
                {
                    return Err(Error::DAMAGED);
                }
                (0..=below(random, 3))
                    .try_for_each(|_| change_both(db, (&mut tree, &mut changed), random, grows))?;
                if ending > 0 {
                    tree.save(db, "test")?;
                }
            }
            if ending > 1 { Ok(()) } else { Err(Obstacle::Room.into()) }
        });
        match result {
            Ok(()) => *model = changed,
            Err(Error::Obstacle(_)) => {}
            Err(_) => return None,
        }
    }
    Some(round.finish().to_vec())
}

/// Returns the most keys that the journal has had. `None`: the collection differed from its model, or was not whole.
fn compare_with_model(seed: u64, without: Option<TreeGuard>) -> Option<usize> {
    let (mut server, mut random) = (Server::new(seed), Random::new(seed));
    let (kind, mut model, mut most) =
        ([Kind::Hash, Kind::List][usize::from(seed % 2 == 1)], Vec::new(), 0);
    server.leader = leader(seed, without);
    for number in 0..300 {
        let mut changed = model.clone();
        let effects = run_round(&mut server, kind, &mut changed, (&mut random, number % 150 < 70))?;
        // A read sees the applied state while the round is in the log.
        if below(&mut random, 3) == 0 {
            (read_all(&mut server, kind).ok()? == model).then_some(())?;
        }
        if below(&mut random, 10) > 0 {
            server.store.apply(effects);
            model = changed;
        }
        match below(&mut random, 30) {
            0 => server.leader = leader(random.next(), without),
            1 => (0..30).for_each(|_| server.leader.handle_tick(|_| true)),
            _ => {}
        }
        most = most.max(journal_keys(&server).len());
        server.audit().damaged.is_empty().then_some(())?;
    }
    (read_all(&mut server, kind).ok()? == model).then_some(())?;
    drain(&mut server);
    server.sweep();
    (journal_keys(&server).len() <= 1 && server.audit() == Audit::default()).then_some(most)
}

#[test]
fn a_collection_is_whole_after_every_round_and_survives_undoing_and_new_leaders() {
    let most =
        (0..16).map(|seed| compare_with_model(seed, None).unwrap_or_else(|| panic!("seed {seed}")));
    assert!(most.filter(|keys| *keys > 3).count() >= 12);
}

#[test]
fn the_model_notices_a_missing_guard() {
    for guard in [TreeGuard::OpenTreesFollowTheirKeys, TreeGuard::StoredPagesVoidTheirEdits] {
        let fails = |seed| {
            std::panic::catch_unwind(|| compare_with_model(seed, Some(guard)))
                .ok()
                .flatten()
                .is_none()
        };
        assert!((0..4).any(fails), "{guard:?}");
    }
}

#[test]
fn a_change_of_one_element_writes_no_page() {
    let mut server = with_journal(5000);
    let before = server.store.keys.clone();
    assert_eq!(server.run("HDEL c 01234"), ":1\r\n");
    let written = server.store.keys.iter().filter(|(key, it)| before.get(*key) != Some(it));
    let lengths = Vec::from_iter(written.map(|(_, stored)| stored.value.len()));
    assert!(lengths.len() == 3 && lengths.iter().sum::<usize>() < 128, "{lengths:?}");
}

#[test]
fn a_gap_or_a_foreign_write_in_the_journal_is_damage() {
    let mut server = with_journal(500);
    let whole = server.store.keys.clone();
    for (key, removes) in journal_keys(&server).iter().flat_map(|key| [(key, false), (key, true)]) {
        (server.store.keys, server.leader.trees) = (whole.clone(), OpenTrees::default());
        let stored = server.store.keys.remove(key).unwrap();
        if !removes {
            let mut value = stored.value.to_vec();
            *value.last_mut().unwrap() ^= 1;
            server.store.apply(vec![Effect::Put {
                key: key.clone(),
                value: value.into(),
                due: None,
            }]);
        }
        assert_eq!(read_all(&mut server, Kind::Hash), Err(Error::DAMAGED), "{key:?}");
        assert_eq!(server.run("DEL c"), ":1\r\n");
        server.sweep();
        assert_eq!(server.store.keys.len(), 0);
    }
}

#[test]
fn a_write_back_leaves_the_key_as_it_is_so_that_a_watch_does_not_notice() {
    let mut server = with_journal(5000);
    server.run("WATCH c");
    drain(&mut server);
    assert_eq!(journal_keys(&server).len(), 1, "only the descriptor is left");
    assert_eq!(server.run("MULTI\nHGET c 00050\nEXEC"), "+OK\r\n+QUEUED\r\n*1\r\n$3\r\nnew\r\n");
    // A change that does not go to the journal removes the descriptor.
    server.leader.limits.journal_changes_min = 32;
    server.run("HDEL c 00050");
    assert_eq!((journal_keys(&server), server.audit()), Default::default());
}

#[test]
fn a_journal_that_is_not_written_back_stops_growing() {
    let mut server = with_journal(5000);
    server.leader.limits.generation_bytes = 4096;
    for field in 0..2000_u32 {
        change(&mut server, Kind::Hash, |db, it| {
            it.put(db, format!("{:05}", field * 7 % 5000).as_bytes(), b"now")
        })
        .unwrap();
    }
    // Beyond the bound, each page that is behind adds one more record.
    assert!(server.leader.trees.load().journal_bytes < 2 * 4096);
    assert_eq!(server.audit(), Audit::default());
}

#[test]
fn no_journal_begins_without_the_feature_level_or_on_a_full_node() {
    for (allows_journals, spare_bytes) in [(false, usize::MAX), (true, 8 << 20)] {
        let mut server = Server::new(1);
        (server.leader.allows_journals, server.leader.spare_bytes) = (allows_journals, spare_bytes);
        (0..300).for_each(|member| drop(server.run(&format!("SADD c member{member}"))));
        assert_eq!(journal_keys(&server).len(), 0);
    }
}

#[test]
fn a_new_leader_reads_a_journal_in_slices_and_only_the_pages_that_it_needs() {
    let mut server = with_journal(5000);
    server.leader = Leader::new(2);
    server.leader.limits.slice = Duration::from_micros(10);
    let get = |db: &mut Db<'_>| Collection::open(db, &NAME, Kind::Hash)?.get(db, b"04950");
    let slices =
        (0..100).take_while(|_| server.with_db(get) == Err(Obstacle::Replay.into())).count();
    assert!((3..40).contains(&slices), "{slices}");
    assert_eq!(server.with_db(get), Ok(Some("new".into())));
    let TreeLoad { memory_bytes, behind_pages, .. } = server.leader.trees.load();
    assert!(behind_pages > 50 && memory_bytes < 600 * behind_pages, "{memory_bytes}");
}

#[test]
fn a_long_program_counts_each_copy_of_a_journal() {
    let mut server = with_journal(5000);
    (server.allows_long, server.leader.limits.bytes) = (true, 1 << 20);
    let members = String::from_iter((0..5000).map(|member| format!(" {member:05}")));
    server.run(&format!("SADD s{members}"));
    (0..5000).step_by(50).for_each(|member| drop(server.run(&format!("SREM s {member:05}"))));
    server.leader.limits.first_attempt = Duration::ZERO;
    let reply = server.run(&format!("SINTERCARD 100{} LIMIT 1", " s".repeat(100)));
    assert!(reply.contains("memory limit"), "{reply}");
}

#[test]
fn pages_that_one_command_has_used_twice_are_evicted_too() {
    let mut server = Server::new(1);
    (server.leader.page_bytes, server.leader.limits.open_bytes) = (32, 100 << 10);
    let all = String::from_iter((0..6000).map(|member| format!(" {member:08}")));
    let mut words = Vec::from_iter(["SADD", "s"].into_iter().chain(all.split_whitespace()));
    server.call(&words);
    words[0] = "SMISMEMBER";
    server.call(&words);
    assert!(server.leader.trees.load().memory_bytes <= 125 << 10);
}

#[test]
fn open_trees_stay_within_their_memory_and_are_closed_when_unused() {
    let mut server = Server::new(1);
    server.leader.limits.open_bytes = 100 << 10;
    let all = String::from_iter((0..300).map(|member| format!(" {member:0100}")));
    for set in 0..20 {
        server.run(&format!("SADD s{set}{all}\nSMISMEMBER s{set}{all}"));
        assert!((1..=100 << 10).contains(&server.leader.trees.load().memory_bytes));
    }
    (0..1000).for_each(|_| server.leader.handle_tick(|_| true));
    assert_eq!(server.leader.trees.load(), TreeLoad::default());
}

#[test]
fn members_that_differ_only_at_their_ends_fit_up_to_the_limit() {
    let mut server = Server::new(1);
    server.leader.allows_journals = true;
    let limits = crate::connection::Limits { value_bytes_max: 5000, request_bytes_max: 1 << 20 };
    let client = crate::connection::Client { is_authenticated: true, ..Default::default() };
    server.connection = crate::connection::Connection::new(client, limits);
    let (name, member) =
        ("n".repeat(4000), |number: u32| format!("{}{:02}", "x".repeat(4968), number * 7 % 40));
    for command in ["SADD", "SISMEMBER", "SREM"] {
        for number in 0..40 {
            assert_eq!(
                server.call(&[command, &name, &member(number)]),
                b":1\r\n",
                "{command} {number}"
            );
            assert!(server.store.keys.values().all(|stored| stored.value.len() <= 5000));
            assert_eq!(server.audit(), Audit::default());
            server.leader.trees = OpenTrees::default();
        }
    }
    assert_eq!(server.store.keys.len(), 0);
}
