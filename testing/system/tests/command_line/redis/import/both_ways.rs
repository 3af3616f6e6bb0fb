//! Exports, patterns, and the keys that the source lacks.

use ringfort_testkit::{RedisClient, free_ports};

use super::{GROUPS, Valkey};
use crate::command_line::backup::support::{Shell, cluster, single};
use crate::command_line::redis::database::{Database, step};

#[test]
#[ignore = "needs valkey-server"]
fn groups_and_counters_survive_the_way_there_and_back() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (old, new) = (Valkey::start(&shell, ""), Valkey::start(&shell, ""));
    old.run(&format!("{GROUPS}\nPFADD visitors a b\nXGROUP CREATE empty g $ MKSTREAM"));
    old.run(&format!("SELECT 3\n{}EXPIRE set 5000", String::from_iter((1..=1100).map(step))));
    shell.ok(&old.import("")).says("8 equal");
    let export = |flags: &str| shell.run(&new.import(flags).replace("import", "export"));
    export("").exits(0).says("exported 8 keys\ncompared 8 keys: 8 equal");
    for question in [
        "XINFO GROUPS jobs",
        "XINFO GROUPS empty",
        "XPENDING jobs workers",
        "XRANGE jobs - +",
        "PFCOUNT visitors",
    ] {
        let [old, new] = [&old, &new]
            .map(|it| RedisClient::connect(it.port, None).unwrap().call(question).unwrap());
        assert_eq!(old, new, "{question}");
    }
    let overdue = Database::of(&shell, 0).call("XPENDING jobs workers IDLE 3600000 - + 9");
    assert!(overdue.starts_with("*1 *4 $3 4-0 $2 bo :3") && overdue.ends_with(" :7"), "{overdue}");

    new.run("XCLAIM jobs workers ann 0 2-0\nSET finished 1");
    export("/0").exits(1).says("it has other pending entries in the target").says("2 equal");
    export("/0 --replace").exits(1).says("give --delete-extra");
    export("/0 --replace --delete-extra").exits(0).says("deleted 1");
    export("/16 --from 0").exits(2).says("has no database 16");
    new.run("CONFIG SET maxmemory 1");
    export("/1 --from 0").exits(3).says("OOM");
    new.run("CONFIG SET maxmemory 6mb maxmemory-policy allkeys-random");
    Database::of(&shell, 4)
        .call(&Vec::from_iter((0..80).map(|it| format!("SETRANGE {it} 100000 x"))).join("\n"));
    export("/4").exits(1).says("Raise its maxmemory");
}

#[test]
#[ignore = "needs valkey-server"]
fn a_second_import_fails_while_stale_keys_remain_and_deletes_no_key_of_another_source() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    valkey.run("MSET job:1 a job:2 b session c\nSELECT 1\nMSET cart:1 a left-out b");
    shell.ok(&valkey.import(""));
    shell.ok(&valkey.import("/1 --into 0 --match cart:* --replace")).says("imported 1 key");
    valkey.run("DEL job:1 session\nSELECT 1\nFLUSHDB");
    for flags in [" -o json", " --replace -o json"] {
        assert_eq!(shell.run(&valkey.import(flags)).exits(1).json()["stale"], 5);
    }
    shell.ok(&valkey.import(" --delete-extra --match job:*"));
    assert_eq!(database.call("EXISTS job:1\nDBSIZE"), ":0 :3");
    shell.run(&valkey.import(" --delete-extra")).exits(1).says("deleted 3").says("--only-source");
    assert_eq!(database.call("KEYS *"), "*2 $6 cart:1 $5 job:2");
    shell.ok(&valkey.import(" --delete-extra --only-source"));
    assert_eq!(database.call("KEYS *"), "*1 $5 job:2");
}

#[test]
fn one_collection_is_copied_to_another_database_of_ringfort_but_not_onto_itself() {
    let (home, address) =
        (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_ports(1).unwrap()[0]));
    let nodes = cluster(1, |_, options| options.set("listen.redis", &address));
    let shell = Shell::new(home.path(), nodes.ports());
    Database::of(&shell, 7).call("RPUSH list a b\nXADD stream 1 a b\nSET other 1");
    shell.ok(&format!("redis export redis://{address}/0 --from 7 --match list"));
    shell.ok(&format!("redis import redis://{address}/7 --into 0 --match stream"));
    assert_eq!(Database::of(&shell, 0).call("LLEN list\nXLEN stream\nDBSIZE"), ":2 :1 :2");
    shell
        .run(&format!("redis export redis://{address}/7 --replace"))
        .exits(2)
        .says("the same database");
}

#[test]
#[ignore = "needs valkey-server"]
fn an_export_empties_an_imported_database_but_spares_keys_that_were_never_imported() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (old, promoted) = (Valkey::start(&shell, ""), Valkey::start(&shell, ""));
    old.run("SET job:1 a");
    promoted.run("MSET job:1 a other b\nSELECT 2\nSET job:2 a");
    shell.ok(&old.import(" --match job:*"));
    Database::of(&shell, 0).call("DEL job:1");
    let export = promoted.import(" --replace --delete-extra").replace("import", "export");
    shell.run(&export).exits(1).says("deleted 1").says("database 2 is left alone").says("--match");
    shell.ok(&format!("{export} --match *")).says("deleted 1");
}

#[test]
#[ignore = "needs valkey-server"]
fn pending_entries_that_contradict_the_counters_of_their_stream_are_copied_or_named() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let valkey = Valkey::start(&shell, "");
    valkey.run(&format!("{GROUPS}\nXSETID jobs 5 MAXDELETEDID 1"));
    shell.ok(&valkey.import(""));
    valkey.run("XTRIM jobs MAXLEN 0\nXSETID jobs 2");
    let advice = "its pending entry 4-0 lies above its last id: raise the last id with XSETID";
    shell.run(&valkey.import(" --replace")).exits(1).says("left out 1").says(advice);
    valkey.run("XSETID jobs 4");
    shell.ok(&valkey.import(" --replace"));
}
