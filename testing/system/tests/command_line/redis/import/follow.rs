//! `ringfort redis import --follow`.

use std::time::Duration;

use ringfort_testkit::{Process, RedisClient, Signal};

use super::{GROUPS, Valkey};
use crate::command_line::backup::support::{Shell, single, until};
use crate::command_line::redis::database::{Database, step};

fn await_line(import: &mut Process, text: &str) {
    until(text, || {
        let (exit, log) = (import.poll().unwrap(), import.log_text());
        assert!(exit.is_none() || log.contains(text), "{log}");
        log.contains(text)
    });
}

pub(super) fn follow(shell: &Shell<'_>, line: &str) -> Process {
    let mut import = shell.spawn(&format!("{line} --follow"));
    await_line(&mut import, "following: at most");
    import
}

pub(super) fn assert_exit(import: &mut Process, code: i32) {
    let status = import.wait(Duration::from_secs(90)).unwrap();
    assert_eq!(status.code(), Some(code), "{}", import.log_text());
}

/// Runs commands in the source, and waits until a round that has begun after them has ended.
pub(super) fn change(valkey: &Valkey, database: Database, commands: &str) {
    valkey.run(commands);
    for number in 1..=3 {
        valkey.run(&format!("SET round {number}"));
        until("a round", || database.call("GET round") == format!("$1 {number}"));
    }
}

#[test]
#[ignore = "needs valkey-server"]
fn every_kind_of_change_arrives_while_the_import_follows() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    valkey.run(&(String::from_iter((1..=1100).map(step)) + GROUPS + "\nMSET a 1 b 2 c 3 d 4"));
    let long = "n".repeat(5000);
    valkey.run(&format!("SET {long} 1"));
    let mut import = follow(&shell, &valkey.import(""));
    valkey.run(&format!("RENAME {long} short"));
    for commands in [
        "MOVE a 5\nRENAME b e\nEXPIRE c 5000\nPEXPIRE d 1\nLPOP list 3\nLPUSH list x y\nRPUSH list z\nHDEL hash 000007\nHSET hash 000008 x
        SPOP set\nZPOPMIN zset\nZADD zset 0.1 x\nXDEL stream 900-7\nXTRIM stream MAXLEN 1000\nXADD stream * a b\nEXPIRE set 5000",
        // None of these causes an invalidation.
        "XACK jobs workers 1-0\nXCLAIM jobs workers cy 0 2-0\nXREADGROUP GROUP workers bo STREAMS jobs >\nXGROUP DESTROY jobs late
        XGROUP DELCONSUMER jobs workers idle\nXGROUP CREATE stream new 0\nXREADGROUP GROUP new ann COUNT 30 STREAMS stream >",
        "SELECT 9\nFLUSHDB\nSELECT 0\nLSET list 500 x\nPERSIST set\nRENAME jobs stream\nRENAME hash zset\nXADD c2 5 a b\nRENAME c2 c",
    ] {
        change(&valkey, database, commands);
        // A plain import only compares, if it finds every key.
        let report = shell.ok(&valkey.import(" -o json")).json();
        assert_eq!([&report["imported"], &report["only_in_ringfort"]], [0, 0], "{commands}");
    }
    assert!(!import.log_text().contains("copies again"), "{}", import.log_text());
    valkey.run("SET last 1");
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 0);
    assert_eq!(database.call("GET last"), "$1 1");
}

#[test]
#[ignore = "needs valkey-server"]
fn fields_keep_their_deadlines_and_a_deleted_library_is_deleted() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    nodes.await_feature_level().unwrap();
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    let load = |name: &str| {
        format!(
            r##"FUNCTION LOAD "#!lua name={name}\nredis.register_function('f', function() end)""##
        )
    };
    valkey.run(&format!("{}\nHSET small a 1 b 2\nHSET large a 1 b 2", load("old")));
    (0..100).for_each(|field| valkey.run(&format!("HSET large {field} {field:020000}")));
    valkey.run("HEXPIRE small 5000 FIELDS 1 a\nHEXPIRE large 5000 FIELDS 1 a");
    let mut import = follow(&shell, &valkey.import(""));
    let briefly = |name| format!("HSETEX {name} PX 400 FIELDS 1 brief 1\n");
    change(&valkey, database, &["small", "large", "whole"].map(briefly).concat());
    until("the expiry", || database.call("HLEN large\nEXISTS whole") == ":102 :0");
    for name in ["small", "large"] {
        let ttls = || database.call(&format!("HTTL {name} FIELDS 3 a b brief"));
        assert!(ttls().starts_with("*3 :49") || ttls().starts_with("*3 :5000"), "{}", ttls());
        change(
            &valkey,
            database,
            &format!("HPERSIST {name} FIELDS 1 a\nHEXPIRE {name} 890 FIELDS 1 b"),
        );
        assert!(ttls().starts_with("*3 :-1 :8") && ttls().ends_with(":-2"), "{}", ttls());
    }
    valkey.run(&format!("FUNCTION DELETE old\n{}", load("new")));
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 0);
    let libraries = database.call("FUNCTION LIST");
    assert!(libraries.contains("new") && !libraries.contains("old"), "{libraries}");
}

#[test]
#[ignore = "needs valkey-server"]
fn a_missed_change_is_copied_again_with_tracking_with_keyspace_events_and_with_neither() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    for (number, forbidden) in [(0, "-config"), (1, "-client"), (2, "-client -config")] {
        let valkey = Valkey::start(&shell, "--notify-keyspace-events KA");
        valkey.run(&format!(
            "ACL SETUSER mover on >pw ~* &* +@all -@write {forbidden}\nSET a 1\nSELECT 9\nSET b 1"
        ));
        let database = Database::of(&shell, number);
        database.call("SET own 1");
        let line = valkey.import(&format!("/0 --into {number}")).replace("//", "//mover:pw@");
        let mut import = follow(&shell, &line);
        for (commands, name) in [
            ("RENAME a z", "z"),
            ("SWAPDB 0 9", "b"),
            ("FLUSHDB\nSET c 1", "c"),
            ("CLIENT KILL USER mover\nRENAME c d", "d"),
        ] {
            valkey.run(commands);
            until(commands, || database.call(&format!("EXISTS own {name}\nDBSIZE")) == ":2 :2");
        }
        import.signal(Signal::TERM).unwrap();
        assert_exit(&mut import, 0);
        let log = import.log_text();
        assert!(log.contains("copies again"), "{log}");
        assert_eq!(log.contains("reports no changes"), number == 2, "{log}");
    }
}

#[test]
#[ignore = "needs valkey-server"]
fn a_forgotten_import_ends_before_it_undoes_what_the_applications_write() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    for late in ["SET session late", "DEL session", "FLUSHALL"] {
        valkey.run("MSET session old untouched 1");
        let mut import = follow(&shell, &valkey.import(" --replace --delete-extra"));
        database.call("MSET session new added 1");
        valkey.run(late);
        assert_exit(&mut import, 1);
        await_line(&mut import, "another client has changed the key \"session\"");
        assert_eq!(database.call("GET session\nDBSIZE"), "$3 new :3");
    }
}

#[test]
#[ignore = "needs valkey-server"]
fn a_source_that_restarts_empty_or_keeps_changing_is_no_success() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let valkey = Valkey::start(&shell, "");
    let (port, line) = (valkey.port, valkey.import(" --replace --delete-extra"));
    let mut import = follow(&shell, &line);
    import.signal(Signal::INT).unwrap();
    until("the end", || {
        valkey.run("INCR busy");
        import.poll().unwrap().is_some()
    });
    assert_exit(&mut import, 1);
    await_line(&mut import, "a client still writes");

    let mut import = follow(&shell, &line);
    drop(valkey);
    let mut restarted = Valkey::start(&shell, &format!("--port {port}"));
    restarted.port = port;
    restarted.run("SET new 1");
    await_line(&mut import, "has restarted without 1 of 1 key");
    assert_exit(&mut import, 3);
    assert_eq!(Database::of(&shell, 0).call("EXISTS busy"), ":1");
}

#[test]
#[ignore = "needs valkey-server"]
fn a_kept_key_remains_a_difference_when_the_source_deletes_it() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    valkey.run("SET session new");
    database.call("SET session old");
    let mut import = follow(&shell, &valkey.import(""));
    valkey.run("DEL session");
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 1);
    assert_eq!(database.call("GET session"), "$3 old");
}

#[test]
#[ignore = "needs valkey-server"]
fn a_key_that_ringfort_has_lost_is_noticed_without_a_last_pass() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    let mut import = follow(&shell, &valkey.import(""));
    // After this growth, the import no longer expects a pass to be cheap.
    change(&valkey, database, r#"EVAL "for i=1,1100 do redis.call('set',i,i) end" 0"#);
    database.call("DEL 7");
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 1);
}

#[test]
#[ignore = "needs valkey-server"]
fn signals_that_interrupt_a_read_cause_no_new_copy() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let valkey = Valkey::start(&shell, "");
    let mut import = follow(&shell, &valkey.import(""));
    // The import waits for a reply during the whole pause.
    valkey.run("CLIENT PAUSE 1000");
    std::thread::scope(|scope| {
        let write = scope.spawn(|| valkey.run("SET last 1"));
        let mut signals = [Signal::STOP, Signal::CONT].into_iter().cycle();
        until("the end of the pause", || {
            import.signal(signals.next().unwrap()).unwrap();
            write.is_finished()
        });
    });
    import.signal(Signal::CONT).unwrap();
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 0);
    assert!(!import.log_text().contains("copies again"), "{}", import.log_text());
    assert_eq!(Database::of(&shell, 0).call("GET last"), "$1 1");
}

#[test]
#[ignore = "needs valkey-server"]
fn a_new_replica_causes_no_new_copy_but_a_moment_as_a_replica_does() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let [valkey, other] = [(); 2].map(|()| Valkey::start(&shell, "--repl-diskless-sync-delay 0"));
    let database = Database::of(&shell, 0);
    let mut import = follow(&shell, &valkey.import(""));
    other.run(&format!("REPLICAOF 127.0.0.1 {}", valkey.port));
    let mut client = RedisClient::connect(other.port, None).unwrap();
    until("the replica", || client.call("ROLE").unwrap().contains("connected"));
    change(&valkey, database, "SET a 1");
    assert!(!import.log_text().contains("copies again"), "{}", import.log_text());
    valkey.run(&format!("REPLICAOF 127.0.0.1 {}\nREPLICAOF NO ONE", other.port));
    await_line(&mut import, "copies again");
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 0);
}

#[test]
#[ignore = "needs valkey-server"]
fn a_small_cache_takes_every_type_and_only_an_oversized_value_is_left_out() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let valkey = Valkey::start(&shell, "");
    valkey.run(
        r#"EVAL "for i=1,100 do local v=string.rep('x',1e3) redis.call('set',i,v) redis.call('rpush','list',v) redis.call('hset','hash',i,v) end" 0
        EVAL "for i=1,500 do redis.call('xadd','jobs',i,'a',string.rep('x',200)) end" 0
        XGROUP CREATE jobs workers 0
        XREADGROUP GROUP workers ann STREAMS jobs >"#,
    );
    for number in [0, 1] {
        shell.ok(&format!("quota set pages{number} --redis {number} --limit 640KiB --evict"));
    }
    shell.ok(&valkey.import("/0")).says("103 equal");
    let mut import = follow(&shell, &valkey.import("/0 --into 1"));
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 0);
    await_line(&mut import, "103 equal");

    valkey.run("SETRANGE large 100000 x\nSET last 1");
    let report = shell.run(&valkey.import("/0 -o json")).exits(1).json();
    assert_eq!(report["imported"], 1);
    assert_eq!(super::names(&report["not_imported"]), ["large"]);
}

#[test]
#[ignore = "needs valkey-server"]
fn a_cache_may_lose_keys_during_an_import_but_not_get_other_values() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, cache) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    shell.ok("quota set pages --redis 0 --limit 1MiB --evict");
    valkey.run(r#"EVAL "for i=1,150 do redis.call('set',i,string.rep('x',1e4)) end" 0"#);
    let mut import = follow(&shell, &valkey.import(""));
    import.signal(Signal::INT).unwrap();
    assert_exit(&mut import, 0);
    await_line(&mut import, "evicted from a cache");
    let report = shell.ok(&valkey.import(" -o json")).json();
    let [equal, evicted] = ["equal", "evicted"].map(|it| report[it].as_u64().unwrap());
    assert!(equal + evicted == 150 && evicted > 0, "{report}");

    valkey.run("FLUSHALL\nSET page old");
    let mut import = follow(&shell, &valkey.import(" --delete-extra"));
    cache.call("SET page new");
    valkey.run("SET page late");
    assert_exit(&mut import, 1);
}
