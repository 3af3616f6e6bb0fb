//! Consumer groups. The [differential test](crate::differential) covers their options and errors.

use ringfort_redis::testing::{Audit, Server};
use ringfort_redis::{Admission, Db, Moment, Reply, Round, command};
use ringfort_request::quota::{Quota, Quotas};

use crate::long::request;
use crate::types::{check, words};

/// The stream `x`, all of whose entries are pending for the consumer `a` of the group `g`.
fn delivered(len: u64) -> Server {
    let mut server = Server::new(1);
    server.run(&String::from_iter((1..=len).map(|n| format!("XADD x {n} f v\n"))));
    server.run("XGROUP CREATE x g 0\nXREADGROUP GROUP g a STREAMS x >");
    server
}

#[test]
fn pending_entries_outlast_trims_renames_and_copies() {
    let mut server = delivered(100);
    server.store.time.0 += 50;
    let script = "XTRIM x MAXLEN 98 -> 2
        RENAME x y -> OK
        COPY y x -> 1
        XACK y g 1 3 3 -> 2
        XAUTOCLAIM x g b 50 - COUNT 3 -> 4-0 3-0 f v 1-0 2-0
        XPENDING x g -> 98 3-0 100-0 a 97 b 1
        XPENDING x g IDLE 50 - + 1 -> 4-0 a 50 1
        XCLAIM x g b 0 90 80 IDLE 99 JUSTID -> 90-0 80-0
        XPENDING x g IDLE 51 - + 1 -> 80-0 b 99 1
        XGROUP DELCONSUMER x g a -> 95
        XPENDING x g IDLE 1 - + 9 -> 80-0 b 99 1 90-0 b 99 1
        XGROUP DESTROY x g -> 1
        XLEN x -> 98";
    check(&mut server, script);
    assert_eq!(server.audit(), Audit::default());
}

#[test]
fn the_work_of_a_command_hardly_grows_with_the_pending_entries() {
    let mut servers = [200, 4000].map(delivered);
    for line in [
        "XADD x * f v",
        "XREADGROUP GROUP g b STREAMS x >",
        "XREADGROUP GROUP g b STREAMS x 0",
        "XCLAIM x g b 0 150 IDLE 9",
        "XPENDING x g",
        "XPENDING x g - + 10 b",
        "XPENDING x g IDLE 5 - + 10",
        "XPENDING x g IDLE 5 - + 10 a",
        "XAUTOCLAIM x g b 5 - COUNT 10",
        "XACK x g 100",
        "XINFO GROUPS x",
        "XINFO CONSUMERS x g",
        "XINFO STREAM x FULL",
        "XGROUP DELCONSUMER x g b",
    ] {
        let call = words(line);
        let [few, many] = servers.each_mut().map(|server| {
            server
                .with_db(|db| db.call(command::resolve(&call)?, &call).map(|_| db.work()))
                .unwrap()
        });
        assert!(many < 3 * few, "{line}: {few} and {many}");
    }
}

#[test]
fn deleting_a_consumer_takes_far_less_work_than_acknowledging_its_entries() {
    // The consumer `b` has every second entry, and the delivery times do not follow the ids.
    let mut server = delivered(3000);
    let ids =
        |step, first| String::from_iter((first..=3000).step_by(step).map(|n| format!(" {n}")));
    for first in [4, 2, 6] {
        server.store.time.0 += 1;
        server.run(&format!("XCLAIM x g b 0{} JUSTID", ids(6, first)));
    }
    server.run("COPY x y\nCOPY x z");
    let lines = ["XGROUP DELCONSUMER y g b".to_owned(), format!("XACK z g{}", ids(2, 2))];
    let [deleting, acknowledging] = lines.map(|line| {
        let call = words(&line);
        let run = |db: &mut Db<'_>| Ok((db.call(command::resolve(&call)?, &call)?, db.work()));
        let (reply, work) = server.with_db(run).unwrap();
        assert_eq!(reply, Reply::Integer(1500));
        work
    });
    assert!(4 * deleting < acknowledging, "{deleting} and {acknowledging}");
    for read in ["XPENDING # g", "XPENDING # g - + 9999", "XPENDING # g IDLE 1 - + 9999"] {
        assert_eq!(server.run(&read.replace('#', "y")), server.run(&read.replace('#', "z")));
    }
    assert_eq!(server.audit(), Audit::default());
}

#[test]
fn only_changes_of_the_entries_abort_a_transaction_that_watches_a_stream() {
    for (commands, aborts) in [
        ("XREADGROUP GROUP g b STREAMS x >\nXACK x g 1\nXGROUP SETID x g 0", false),
        ("XADD x MAXLEN 1 * f v", true),
        ("XDEL x 1", true),
        ("EXPIRE x 9", true),
        ("COPY x y\nRENAME y x", true),
        ("SET x 1", true),
        ("DEL x\nXADD x 1 f w\nXGROUP CREATE x g 0", true),
    ] {
        let replies = delivered(1).run(&format!("WATCH x\n{commands}\nMULTI\nEXEC"));
        assert_eq!(replies.ends_with("*-1\r\n"), aborts, "{commands}");
    }
}

#[test]
fn a_group_with_the_name_streams_is_no_key() {
    let call = words("XREADGROUP GROUP streams streams STREAMS a b > >");
    assert_eq!(Vec::from_iter(command::resolve(&call).unwrap().keys_in(&call)), ["a", "b"]);
}

#[test]
fn a_backlog_that_exceeds_the_memory_of_a_program_is_delivered_in_parts() {
    let mut server = Server::new(1);
    server.run("XGROUP CREATE x g 0 MKSTREAM");
    (0..40).for_each(|_| drop(server.call(&["XADD", "x", "*", "field", &"v".repeat(100_000)])));
    crate::long::force(&mut server);
    server.leader.limits.bytes = 4 << 20;
    let mut read =
        |id| server.run(&format!("XREADGROUP GROUP g a STREAMS x {id}")).matches("field").count();
    assert_eq!((0..10).map(|_| read(">")).sum::<usize>(), 40);
    assert!(read("0") > 0);
}

#[test]
fn consumers_may_use_the_reserve_of_a_full_node_but_a_new_group_may_not() {
    let mut server = delivered(1);
    for (line, expected) in [
        ("XGROUP CREATE y g 0 MKSTREAM", false),
        ("XREADGROUP GROUP g b STREAMS x >", true),
        ("XGROUP DESTROY x g", true),
    ] {
        let (mut round, mut removes) =
            (Round::new(Moment { time: server.store.time, unix_ms: 0 }), None);
        let answer = round.run(
            (&mut server.store, &mut server.leader),
            &request(words(line)),
            &mut |growth| {
                removes = Some(growth.removes_first);
                Admission::Admit
            },
        );
        assert!(answer.is_ok() && removes == Some(expected), "{line}");
    }
}

#[test]
fn a_delivery_fits_into_what_a_full_quota_or_a_cache_admits() {
    for (is_cache, name_len, admitted) in [(false, 10_000, 4 << 20), (true, 1, 50_000)] {
        let mut server = delivered(600);
        server.run("XGROUP CREATE x late 0");
        let (prefix, limit_bytes) = ("{redis0}/".into(), Some(400_000));
        let list = vec![Quota { prefix, limit_bytes, is_cache, ..Quota::default() }];
        server.leader.quotas = Quotas { list, ..Quotas::default() }.into();
        let line = format!("XREADGROUP GROUP late {} STREAMS x >", "c".repeat(name_len));
        let (mut round, mut grown) =
            (Round::new(Moment { time: server.store.time, unix_ms: 0 }), 0);
        let admit = &mut |growth: ringfort_redis::Growth| {
            grown = growth.quotas[0].new_bytes - growth.quotas[0].old_bytes;
            Admission::Admit
        };
        round.run((&mut server.store, &mut server.leader), &request(words(&line)), admit).unwrap();
        assert!((admitted / 8..=admitted).contains(&grown), "{grown} of {admitted}");
    }
}

#[test]
fn a_read_that_adds_no_pending_entries_is_complete_on_a_full_node() {
    let mut server = delivered(20);
    server.run("XGROUP CREATE x late 0");
    server.leader.spare_bytes = 0;
    for line in ["XREADGROUP GROUP g a STREAMS x 0", "XREADGROUP GROUP late a NOACK STREAMS x >"] {
        assert!(server.run(line).contains("20-0"), "{line}");
    }
}

#[test]
fn a_repeated_delivery_or_a_claim_rewrites_no_more_than_a_full_disk_admits() {
    let ids = String::from_iter((1..=4000).map(|id| format!(" {id}")));
    for (line, spare_bytes, admitted) in [
        ("XREADGROUP GROUP g a STREAMS x 0", 0, 64 << 10),
        ("XREADGROUP GROUP g a STREAMS x 0", 500_000, 200_000),
        ("XREADGROUP GROUP g a STREAMS x 0", 200_000, 64 << 10),
        ("XAUTOCLAIM x g b 0 0 COUNT 4000", 0, 64 << 10),
        (&format!("XCLAIM x g b 0{ids}"), 0, 64 << 10),
    ] {
        let mut server = delivered(4000);
        server.store.time.0 += 50;
        server.leader.spare_bytes = spare_bytes;
        let (mut round, mut rewritten) =
            (Round::new(Moment { time: server.store.time, unix_ms: 1 << 41 }), 0);
        let admit = &mut |growth: ringfort_redis::Growth| {
            rewritten = growth.value_bytes;
            Admission::Admit
        };
        let read = request(words(line));
        round.run((&mut server.store, &mut server.leader), &read, admit).unwrap();
        assert!((admitted / 8..=admitted).contains(&rewritten), "{rewritten} of {admitted}");
    }
}

#[test]
fn claims_in_parts_pass_every_entry_once_and_a_forced_claim_is_complete() {
    let mut server = delivered(1000);
    server.leader.spare_bytes = 0;
    let (mut cursor, mut parts) = ("0-0".to_owned(), 0);
    while parts == 0 || cursor != "0-0" {
        let reply = server.run(&format!("XAUTOCLAIM x g b 0 {cursor} COUNT 1000"));
        (cursor, parts) = (reply.lines().nth(2).unwrap().to_owned(), parts + 1);
        assert!(parts < 100);
    }
    let pending = server.run("XPENDING x g - + 1000 b");
    assert!(parts > 1 && pending.matches(":2\r\n").count() == 1000, "{parts}: {pending}");
    let ids = String::from_iter((1..=1000).map(|id| format!(" {id}")));
    assert!(server.run(&format!("XCLAIM x g c 0{ids} FORCE JUSTID")).starts_with("*1000\r\n"));
}

#[test]
fn a_reply_with_large_entries_fits_into_the_reserve_of_a_full_node() {
    let mut server = Server::new(1);
    server.allows_long = true;
    for id in 1..=40 {
        let add = ["XADD", "x", &id.to_string(), "f", &"v".repeat(500_000)].join(" ");
        server.execute(&request(words(&add)));
    }
    server.run("XGROUP CREATE x g 0\nXGROUP CREATE x late 0\nXREADGROUP GROUP g a STREAMS x >");
    server.leader.spare_bytes = 0;
    for line in [
        "XREADGROUP GROUP g a STREAMS x 0",
        "XREADGROUP GROUP late a NOACK STREAMS x >",
        "XAUTOCLAIM x g b 0 0",
    ] {
        let len = server.run(line).len();
        assert!((4 << 20..16 << 20).contains(&len), "{line}: {len}");
    }
}

#[test]
fn a_wrong_subcommand_is_refused_at_once_and_aborts_its_block() {
    for (line, error) in [
        ("XGROUP nope x", "unknown subcommand 'nope'. Try XGROUP HELP."),
        ("XINFO GROUPS", "wrong number of arguments for 'xinfo|groups' command"),
        ("XINFO HELP x", "wrong number of arguments for 'xinfo|help' command"),
    ] {
        let replies = Server::new(1).run(&format!("MULTI\nXINFO HELP\n{line}\nEXEC"));
        let expected = format!("+OK\r\n+QUEUED\r\n-ERR {error}\r\n-EXECABORT");
        assert!(replies.starts_with(&expected), "{replies}");
    }
}
