//! `backup restore --redis`, and `--redis` in other commands.

use ringfort_testkit::Signal;

use super::database::{Database, STEPS};
use crate::command_line::backup::support::{Shell, cluster, single, until};

#[test]
fn matching_keys_return_whole_and_nothing_is_deleted_or_overwritten_unasked() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let database = Database::of(&shell, 3);
    database.grow(STEPS);
    database.call(
        "SET s:timed 1 EX 5000\nSET s:kept old\nSET other old\nHSET s:fields a 1 b 2\nHEXPIRE s:fields 5000 FIELDS 1 b
        XGROUP CREATE stream workers 0\nXREADGROUP GROUP workers ann COUNT 2 STREAMS stream >\nSETRANGE s:bits 50000 x",
    );
    let mut backup = shell.spawn("backup create b --continuous --point-every 200ms");
    shell.next_point("b");
    database.grow(50);
    database.call("SETRANGE s:bits 7 patched\nDEL set\nSET s:gone 1");
    database.call("DEL s:gone\nSADD set element0000000000000000000000000000000000000001");
    let time = shell.next_point("b");
    database.call(
        "DEL list hash set zset stream s:timed s:fields s:bits other\nMSET s:kept new s:later 1",
    );
    shell.next_point("b");
    backup.signal(Signal::TERM).unwrap();

    let restore = |rest: &str| format!("backup restore b --at {time} --redis 3 {rest}");
    shell.run(&restore("")).exits(3).says("--match '*'");
    shell.run(&restore("--match none*")).exits(1).says("no key of Redis database 3 matches");
    let planned = shell.ok(&restore("--match s:* --dry-run"));
    planned.says("restored: \"s:bits\", \"s:fields\", \"s:timed\"").says("--replace: \"s:kept\"");
    assert_eq!(database.call("DBSIZE"), ":2");

    let report = shell.ok(&restore("--match [^o]* -o json")).json();
    assert_eq!([&report["keys"], &report["kept"]], [8, 1]);
    assert_eq!(
        database.call("MGET s:kept other s:gone\nGETRANGE s:bits 7 13"),
        "*3 $3 new $-1 $-1 $7 patched"
    );
    assert_eq!(database.call("SCARD set\nHTTL s:fields FIELDS 1 a"), ":1 *1 :-1");
    assert!(database.call("XPENDING stream workers").starts_with("*4 :2 "));
    for command in ["TTL s:timed", "HTTL s:fields FIELDS 1 b"] {
        let reply = database.call(command);
        let left: u64 = reply.rsplit(':').next().unwrap().parse().expect(&reply);
        assert!((4800..=5000).contains(&left), "{command}: {reply}");
    }
    let members = String::from_iter((2..=STEPS + 50).map(|it| format!(" element{it:040}")));
    database.call(&format!("SADD set{members}"));
    assert_eq!(database.audit(), STEPS + 50);

    shell.run(&restore("--match s:* --replace")).exits(2).says("--yes");
    shell.ok(&restore("--match s:* --replace --yes"));
    assert_eq!(database.call("MGET s:kept s:later other"), "*3 $3 old $1 1 $-1");
    shell.ok(&restore("--match other --into 8"));
    shell.ok(&restore("--into 9"));
    assert_eq!([8, 9].map(|number| Database::of(&shell, number).call("DBSIZE")), [":1", ":10"]);
    let mut files = std::fs::read_dir(home.path()).unwrap().map(|it| it.unwrap().path());
    assert!(!files.any(|path| path.extension().is_some_and(|it| it == "spool")));
}

#[test]
fn matching_keys_that_exceed_a_quota_are_refused_before_any_is_written() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let database = Database::of(&shell, 0);
    database.call(&String::from_iter((0..20).map(|n| format!("SETRANGE o:{n:02} 100000 x\n"))));
    shell.ok("backup create b.rfb");
    shell.ok("quota set shop --redis 1 --limit 1536KiB");
    let restore = |rest| shell.run(&format!("backup restore b.rfb --redis 0 --into 1 {rest}"));
    for rest in ["--match o:*", "--match o:* --dry-run"] {
        restore(rest).exits(3).says("the restore does not fit");
    }
    assert_eq!(Database::of(&shell, 1).call("DBSIZE"), ":0");
    restore("--match o:0*").exits(0).says("restored 10 keys");
    restore("--match o:0* --replace --yes").exits(0).says("restored 10 keys");

    shell.ok("quota set pages --redis 2 --limit 1MiB --evict");
    let into_cache = shell.ok("backup restore b.rfb --redis 0 --into 2 --match o:*");
    into_cache.says("may evict the restored keys").says("restored 20 keys");
}

#[test]
fn a_restore_without_a_source_uses_the_schedule_and_names_the_key_file() {
    let home = tempfile::tempdir().unwrap();
    let [directory, key] =
        ["b", "key"].map(|name| home.path().join(name).to_str().unwrap().to_owned());
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let nodes = cluster(1, |_, options| {
        options.set("backup.target", &directory).set("backup.key_file", &key)
    });
    let shell = Shell::new(home.path(), nodes.ports());
    let database = Database::of(&shell, 0);
    until("the first backup", || !shell.backups("b").is_empty());
    database.call("SET order:1 paid\nSET order:2 open PX 1500");
    shell.ok("backup create b --key-file key");
    database.call("DEL order:1");
    until("the expiry", || database.call("DBSIZE") == ":0");
    let restore = "backup restore --redis 0 --match order:*";
    shell.run(restore).exits(2).says(&format!("with the file {key}"));
    shell.run("backup restore --replace --yes --key-file key").exits(2).says("needs --at");
    let restore = format!("{restore} --key-file key");
    shell.ok(&restore).says("give an earlier time with --at");
    assert_eq!(database.call("MGET order:1 order:2"), "*2 $4 paid $-1");
    shell.run(&restore).exits(1).says("no key is restored").says("--at");
}

#[test]
fn a_restore_with_users_keeps_the_keyspace_events() {
    let (home, old, new) = (tempfile::tempdir().unwrap(), single(), single());
    let [old, new] = [&old, &new].map(|nodes| Shell::new(home.path(), nodes.ports()));
    Database::of(&old, 0).call("CONFIG SET notify-keyspace-events Ex");
    assert_eq!(Database::of(&old, 0).send("CONFIG GET save").status, 400);
    old.ok("backup create b.rfb");
    new.run("backup restore").exits(2).says("has no backup.target");
    new.ok("backup restore b.rfb --with-users");
    assert!(Database::of(&new, 0).call("CONFIG GET notify-keyspace-events").ends_with(" xE"));
}

#[test]
fn a_number_names_a_database_in_place_of_a_prefix() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    Database::of(&shell, 10).call("SET other 1");
    std::fs::write(home.path().join("rows.csv"), "key,value\na,1\n").unwrap();
    shell.ok("kv import rows.csv --redis 1");
    for command in ["scan", "export", "watch --from state --count 1"] {
        let ran = shell.ok(&format!("kv {command} --redis 1"));
        assert!(ran.text().contains("{redis1}/a") && !ran.text().contains("other"), "{command}");
    }
    assert_eq!(
        shell.ok("backup create b.rfb --exclude-redis 1 -o json").json()["excluded"][0],
        "{redis1}/"
    );
    shell.run("backup restore b.rfb --redis 1 --match *").exits(1).says("lacks keys of Redis");
    shell.ok("kv del --redis 1 --yes").says("deleted 1 key");
    assert_eq!(shell.ok("kv count --redis 10").text().trim(), "1");
    shell.ok("auth role add app --redis 1 --read-redis 2");
    let role = shell.ok("auth role show app");
    assert!(
        role.text().contains("write on \"{redis1}/\"")
            && role.text().contains("read on \"{redis2}/\"")
    );
    shell.run("kv count --redis 256").exits(2);
}
