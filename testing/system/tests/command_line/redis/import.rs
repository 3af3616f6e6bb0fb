//! `ringfort redis import`, from a real Valkey.

mod both_ways;
mod check;
mod follow;
mod servers;
mod situations;

use std::process::Command;

use ringfort_testkit::certificates::Authority;
use ringfort_testkit::{Process, RedisClient, free_ports};
use serde_json::{Value, json};

use super::database::{Database, step};
use crate::command_line::backup::support::{Shell, cluster, single, until};

/// A stream whose pending entries include a trimmed entry, a deleted entry, and an entry that was delivered often and long ago.
const GROUPS: &str = "XADD jobs 1 a b\nXADD jobs 2 a b\nXADD jobs 3 a b\nXADD jobs 4 a b\nXADD jobs 5 a b
    XGROUP CREATE jobs workers 0\nXGROUP CREATE jobs late $\nXGROUP CREATECONSUMER jobs workers idle
    XREADGROUP GROUP workers ann COUNT 4 STREAMS jobs >\nXCLAIM jobs workers bo 0 4 IDLE 3700000 RETRYCOUNT 7
    XTRIM jobs MAXLEN 4\nXDEL jobs 3";

pub(super) struct Valkey {
    _process: Process,
    pub(super) port: u16,
}

impl Valkey {
    fn start(shell: &Shell<'_>, options: &str) -> Self {
        Self::start_in(shell.home, options)
    }

    pub(super) fn start_in(home: &std::path::Path, options: &str) -> Self {
        Self::start_program("valkey-server", home, options)
    }

    fn start_program(program: &str, home: &std::path::Path, options: &str) -> Self {
        let (port, mut command) = (free_ports(1).unwrap()[0], Command::new(program));
        command.args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()]);
        command.args(options.split_whitespace()).current_dir(home);
        let process = Process::start(command, &home.join(format!("{port}.log"))).unwrap();
        until("Valkey", || process.log_text().contains("Ready to accept"));
        Self { _process: process, port }
    }

    /// Runs inline commands.
    fn run(&self, commands: &str) {
        let mut client = RedisClient::connect(self.port, None).unwrap();
        client.send(&format!("{commands}\n")).unwrap();
        for command in commands.lines() {
            let reply = client.reply().unwrap();
            assert!(!reply.starts_with('-'), "{command}: {reply}");
        }
    }

    fn import(&self, rest: &str) -> String {
        format!("redis import redis://127.0.0.1:{}{rest}", self.port)
    }
}

fn names(problems: &Value) -> Vec<String> {
    problems
        .as_array()
        .unwrap()
        .iter()
        .map(|it| format!("{:.9}", it["key"].as_str().unwrap()))
        .collect()
}

#[test]
#[ignore = "needs valkey-server"]
fn every_type_is_copied_and_compared_and_nothing_is_overwritten_unasked() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let valkey = Valkey::start(&shell, "");
    valkey.run(&(String::from_iter((1..=2500).map(step)) + "EXPIRE list 5000"));
    valkey.run(&format!("SELECT 1\n{}{}EXPIRE set 5000", step(1), step(2)));
    valkey.run(
        r#"SELECT 2
        SET "\xff\x00" "\xf5RF\x00" EX 5000
        SET "" ""
        ZADD scores -inf a 1e300 b
        XADD emptied MAXLEN 0 9-9 a b"#,
    );
    shell.ok(&valkey.import("")).says("imported 14 keys\ncompared 14 keys: 14 equal\n");
    let [large, small, odd] = [0, 1, 2].map(|number| Database::of(&shell, number));
    assert_eq!([large, small].map(Database::audit), [2500, 2]);
    for (database, name) in [(large, "list"), (small, "set"), (odd, r#""\xff\x00""#)] {
        let ttl = database.call(&format!("TTL {name}"));
        assert!((4800..=5000).contains(&ttl[1..].parse::<i64>().unwrap()), "{name}: {ttl}");
    }
    assert_eq!(large.call("DBSIZE\nTTL hash\nXDEL stream 2500-7"), ":5 :-1 :1");
    assert_eq!(odd.call("ZSCORE scores a\nXADD emptied 9-* a b"), "$4 -inf $4 9-10");

    large.call("LSET list 2000 other\nHSET hash 002000 other\nEXPIRE set 500\nSET more 1");
    large.call(&format!("ZINCRBY zset 0.5 element{:040}", 2000));
    let report = shell.run(&valkey.import("/0 -o json")).exits(1).json();
    assert_eq!([&report["imported"], &report["kept"], &report["only_in_ringfort"]], [0, 5, 1]);
    assert_eq!(names(&report["different"]), ["hash", "list", "set", "stream", "zset"]);
    assert_eq!(large.call("LINDEX list 2000"), "$5 other");
    shell.ok(&valkey.import("/0 --into 1 --replace"));
    assert_eq!(small.audit(), 2500);
}

#[test]
#[ignore = "needs valkey-server"]
fn libraries_are_copied_both_ways_and_overwritten_only_when_asked() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    nodes.await_feature_level().unwrap();
    let valkey = Valkey::start(&shell, "");
    let load = |number: u32| {
        let code = format!("redis.register_function('f', function() return {number} end)");
        valkey.run(&format!(r##"FUNCTION LOAD REPLACE "#!lua name=a\n{code}""##));
    };
    valkey.run("ACL SETUSER mover on >pw ~* +@read +@write +@transaction +select +info");
    let restricted = valkey.import("").replace("//", "//mover:pw@");
    shell.ok(&restricted);
    load(1);
    shell.run(&restricted).exits(3).says("NOPERM").says("--no-functions");
    shell.ok(&valkey.import(""));
    load(2);
    shell.run(&valkey.import("")).exits(3).says("another library 'a'").says("--no-functions");
    shell.run(&restricted.replace("import", "export")).exits(3).says("NOPERM");
    shell.ok(&valkey.import(" --no-functions"));
    shell.ok(&valkey.import(" --replace"));
    valkey.run("FUNCTION FLUSH");
    shell.ok(&valkey.import("").replace("import", "export"));
    assert_eq!(RedisClient::connect(valkey.port, None).unwrap().call("FCALL f 0").unwrap(), ":2");

    // The function `g` moves into a library that is loaded before its earlier one.
    let define = |library: &str, function: &str| {
        let code =
            format!("redis.register_function('{function}', function() return '{library}' end)");
        valkey.run(&format!(r##"FUNCTION LOAD REPLACE "#!lua name={library}\n{code}""##));
    };
    define("z", "g");
    shell.ok(&valkey.import(""));
    define("z", "h");
    define("a", "g");
    shell.ok(&valkey.import(" --replace"));
    valkey.run("FUNCTION FLUSH");
    shell.ok(&valkey.import("").replace("import", "export"));
    let mut client = RedisClient::connect(valkey.port, None).unwrap();
    assert_eq!(["FCALL g 0", "FCALL h 0"].map(|it| client.call(it).unwrap()), ["$1 a", "$1 z"]);
}

#[test]
#[ignore = "needs valkey-server"]
fn each_key_that_cannot_be_taken_is_named_and_leaves_nothing() {
    let home = tempfile::tempdir().unwrap();
    let nodes = cluster(1, |_, options| {
        options.set("limits.max_value_bytes", "32KiB").set("limits.max_request_bytes", "128KiB")
    });
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, wide) = (Valkey::start(&shell, ""), "w".repeat(40_000));
    valkey.run(&format!(
        "SETRANGE value 40000 x\nSETRANGE request 9000000 x\nSET {wide:.5000} 1
        RPUSH short a {wide}\nRPUSH long {}{wide}",
        "a ".repeat(3000)
    ));
    // This list fits only into several requests.
    (0..7).for_each(|number| valkey.run(&format!("RPUSH fine {number}{wide:.30000}")));
    let report = shell.run(&valkey.import(" -o json")).exits(1).json();
    let expected = ["long", "request", "short", "value", "wwwwwwwww"];
    assert_eq!(names(&report["not_imported"]), expected);
    assert_eq!((&report["equal"], &report["different"]), (&json!(1), &json!([])));
    assert_eq!(Database::of(&shell, 0).call("KEYS *"), "*1 $4 fine");
    // The way back must not delete the only copies of those keys.
    let export = valkey.import(" --replace --delete-extra -o json").replace("import", "export");
    assert_eq!(shell.ok(&export).json()["deleted"], 0);
}

#[test]
#[ignore = "needs valkey-server"]
fn the_deadlines_of_fields_are_copied_both_ways_while_fields_expire() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (Valkey::start(&shell, ""), Database::of(&shell, 0));
    for name in ["small", "large"] {
        valkey.run(&format!("HSET {name} a 1 b 2\nHEXPIRE {name} 5500 FIELDS 1 b"));
    }
    let expiring = (1..1500).map(|it| format!("HSETEX large PX {} FIELDS 1 {it} 1", 10 * it));
    valkey.run(&Vec::from_iter(expiring).join("\n"));
    assert_eq!(shell.ok(&valkey.import(" -o json")).json()["equal"], 2);
    valkey.run("FLUSHALL");
    shell.ok(&valkey.import("/0").replace("import", "export"));
    let mut client = RedisClient::connect(valkey.port, None).unwrap();
    for name in ["small", "large"] {
        let read = format!("HTTL {name} FIELDS 2 a b");
        for reply in [database.call(&read), client.call(&read).unwrap()] {
            let left: u64 = reply.strip_prefix("*2 :-1 :").expect(&reply).parse().unwrap();
            assert!((5000..=5500).contains(&left), "{reply}");
        }
    }
    database.call("HPERSIST small FIELDS 1 b\nHEXPIRE large 5500 FIELDS 1 a\nHSET near a 1");
    valkey.run("HSETEX near EX 59 FIELDS 1 a 1");
    let report = shell.run(&valkey.import(" -o json")).exits(1).json();
    assert_eq!(names(&report["different"]), ["large", "near", "small"]);
}

#[test]
#[ignore = "needs valkey-server"]
fn tls_and_passwords_work_and_wrong_sources_are_refused() {
    let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(3).unwrap());
    let nodes =
        cluster(1, |_, options| options.set("listen.redis", &format!("127.0.0.1:{}", ports[0])));
    let shell = Shell::new(home.path(), nodes.ports());
    let authority = Authority::new().unwrap();
    let (server, user) = (authority.sign_server().unwrap(), authority.sign_user("ada").unwrap());
    let [ca, cert, key, own_cert, own_key] =
        [&server.ca, &server.cert, &server.key, &user.cert, &user.key].map(|it| it.display());
    let tls = format!(
        "--tls-port {} --tls-ca-cert-file {ca} --tls-cert-file {cert} --tls-key-file {key}",
        ports[1]
    );
    let valkey = Valkey::start(&shell, &format!("{tls} --requirepass s3cret"));
    valkey.run("AUTH s3cret\nSET a 1");
    std::fs::write(home.path().join("password"), "s3cret\n").unwrap();
    let files = format!(
        "--source-ca {ca} --source-cert {own_cert} --source-key {own_key} --source-password-file password"
    );
    let clustered =
        Valkey::start(&shell, &format!("--cluster-enabled yes --cluster-port {}", ports[2]));
    for (scheme, port, rest, code, text) in [
        ("rediss://", ports[1], &*format!(" {files}"), 0, "imported 1 key"),
        ("redis://:s3cret@", valkey.port, "", 0, "kept 1"),
        ("rediss://:s3cret@", ports[1], "", 3, "certificate"),
        ("redis://", valkey.port, "", 3, "a password is needed"),
        ("redis://:s3cret2@", valkey.port, "", 3, "WRONGPASS"),
        ("redis://:s3cret@", valkey.port, "/x", 2, "must have the form"),
        ("redis://:s3cret@", valkey.port, "/256", 2, "no database 256"),
        ("redis://", clustered.port, "", 2, "cluster mode"),
        ("redis://", ports[0], "", 2, "is a node of Ringfort"),
    ] {
        let ran = shell.run(&format!("redis import {scheme}127.0.0.1:{port}{rest}"));
        assert!(!ran.exits(code).says(text).stderr.contains("s3cret"));
    }
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_warns_of_a_cache_and_stops_at_a_full_quota() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let source = Valkey::start(&shell, "");
    source.run("SETRANGE a 2000 x\nSETRANGE b 2000 x");
    shell.ok("quota set pages --redis 1 --limit 1MiB --evict");
    shell.ok("quota set shop --redis 2 --limit 1KiB");
    until("the count", || !shell.ok("quota list").text().contains("counting"));
    shell.ok(&source.import("/0 --into 1")).says("may be evicted");
    shell.run(&source.import("/0 --into 2 -o json")).exits(3).says("quota_exceeded");
}
