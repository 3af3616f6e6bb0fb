//! `ringfort redis check`, and the same check at the start of an import.

use ringfort_testkit::RedisClient;

use super::Valkey;
use crate::command_line::backup::support::{Shell, single};
use crate::command_line::redis::database::Database;

#[test]
#[ignore = "needs valkey-server"]
fn a_check_needs_no_cluster_changes_nothing_and_names_each_problem() {
    let home = tempfile::tempdir().unwrap();
    let shell = Shell::new(home.path(), Vec::new());
    let valkey = Valkey::start(&shell, "--databases 300");
    let check = valkey.import("").replace("import", "check");
    valkey.run("SET a 1\nRPUSH b 1\nXADD c 1 a b\nLATENCY LATEST\nCONFIG SET maxmemory 1gb");
    // The second check finds the commands of the first.
    for _ in 0..2 {
        let text = shell.ok(&check).text().to_owned();
        for words in ["checked 3 keys", "lacks: LATENCY LATEST\n", "maxmemory is 1073741824"] {
            assert!(text.contains(words), "{text}");
        }
    }
    valkey.run("ACL SETUSER blind on >pw ~* +@all -lrange");
    let unread = shell.run(&check.replace("//", "//blind:pw@")).exits(1);
    assert!(unread.text().contains("\"b\" of database 0 cannot be copied: NOPERM"), "{unread:?}");
    let library = r##""#!lua name=shop\nredis.register_function('f', function() return 1 end)""##;
    let long = library.replace("shop", "long").replace("'f'", "'g'");
    valkey.run(&format!(
        r#"DUMP a
        MEMORY PURGE
        FUNCTION LOAD {library}
        CONFIG SET notify-keyspace-events Exm
        SETRANGE value 9000000 x
        SET {} 1
        EVAL "for i=1,900 do redis.call('rpush','list',i==400 and string.rep('x',9e6) or i) end" 0
        SELECT 299
        SET a 1"#,
        "n".repeat(5000)
    ));
    let mut client = RedisClient::connect(valkey.port, None).unwrap();
    let text = long.trim_matches('"').replace("\\n", "\n") + " --" + &"x".repeat(3 << 20);
    client
        .send(&format!("*3\r\n$8\r\nFUNCTION\r\n$4\r\nLOAD\r\n${}\r\n{text}\r\n", text.len()))
        .unwrap();
    assert_eq!(client.reply().unwrap(), "$4 long");
    let mut changes = || {
        let info = client.call("INFO persistence").unwrap();
        info.split_whitespace().find(|it| it.starts_with("rdb_changes")).unwrap().to_owned()
    };
    let before = changes();
    let report = shell.run(&format!("{check} -o json")).exits(1).json();
    assert_eq!(changes(), before);
    let findings = report["findings"].as_array().unwrap().iter();
    let problems = Vec::from_iter(findings.filter(|it| it["severity"] == "problem"));
    let expected = [
        "DUMP (1 call)",
        "MEMORY PURGE",
        "'m'",
        "'long'",
        "\"value\"",
        "\"nnn",
        "\"list\"",
        "database 299",
    ];
    for words in expected {
        assert!(
            problems.iter().any(|it| it["message"].as_str().unwrap().contains(words)),
            "{words}: {report}"
        );
    }
    assert_eq!(problems.len(), expected.len(), "{report}");
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_checks_first_and_turns_on_keyspace_events_or_names_them() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let valkey = Valkey::start(&shell, "--notify-keyspace-events Ex");
    let database = Database::of(&shell, 0);
    valkey.run("SET a 1\nACL SETUSER mover on >pw ~* +@all -config");
    let restricted = valkey.import("").replace("//", "//mover:pw@");
    let checked = shell.run(&restricted.replace("import", "check")).exits(1);
    assert!(checked.text().starts_with("unknown: the server forbids CONFIG GET"));
    shell.ok(&restricted).says("notify-keyspace-events is not copied");

    valkey.run("DUMP a");
    database.call("CONFIG SET notify-keyspace-events Kg");
    shell.ok(&valkey.import("")).says("lacks the command DUMP");
    assert!(database.call("CONFIG GET notify-keyspace-events").ends_with(" gxKE"));

    database.call("CONFIG SET notify-keyspace-events Kg");
    std::fs::write(home.path().join("password"), "the-password").unwrap();
    shell.ok("auth role add app --redis 0");
    shell.ok("auth user add ada --role app --new-password-file password");
    shell.ok("auth enable --password-file password");
    let import = shell.ok(&valkey.import(" --user ada --password-file password"));
    import.says("lacks the permission cluster").says("`CONFIG SET notify-keyspace-events xE`");
}
