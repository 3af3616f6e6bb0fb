//! Every command that the help lists, with every kind of identity.

use std::collections::BTreeSet;
use std::path::Path;

use self::Needs::{Identity, Nothing, Password, Permission};
use super::{APP, Secured};
use ringfort_testkit::command_line::{Ran, run_in};

#[derive(Clone, Copy, PartialEq)]
enum Needs {
    Nothing,
    Identity,
    Password,
    Permission,
}

/// The commands that take no credentials.
const OFFLINE: &[&str] = &[
    "init",
    "server",
    "router",
    "dev",
    "check-config",
    "redis check",
    "backup list",
    "backup verify",
    "completions",
    "auth reset-root",
    "certs init",
    "certs issue",
    "certs show",
    "certs revoke",
];

/// It has the flags of all changes of a cluster, and works on a directory.
const LIFT_REFUSAL: &str = "cluster lift-refusal";

const TXN: &str = r#"{"ops":[{"op":"get","key":"k"}]}"#;

/// It always acts as root, with the new password.
const ENABLE: &str = "auth enable";

/// Each command with arguments, what it needs, and its exit code on a single node if it is admitted. They run in this order.
const CONNECTING: &[(&str, &str, Needs, i32)] = &[
    ("health", "", Nothing, 0),
    ("kv put", "k v", Permission, 0),
    ("kv get", "k", Permission, 0),
    ("kv scan", "k", Permission, 0),
    ("kv count", "k", Permission, 0),
    ("kv incr", "kn", Permission, 0),
    ("kv expire", "kn 1h", Permission, 0),
    ("kv txn", "txn.json", Permission, 0),
    ("kv watch", "k --from state --count 1", Permission, 0),
    ("publish", "c v", Permission, 0),
    ("subscribe", "c --from wrong", Permission, 3),
    ("stream add", "s v", Permission, 0),
    ("stream read", "s", Permission, 0),
    ("stream consume", "s --no-wait -- true", Permission, 0),
    ("stream group", "s --max-deliveries 3", Permission, 0),
    ("stream pending", "s", Permission, 0),
    ("stream backlog", "s", Permission, 0),
    ("stream delayed", "s", Permission, 0),
    ("stream waiting", "s", Permission, 0),
    ("stream dead", "s", Permission, 0),
    ("stream show", "s 1", Permission, 0),
    ("stream retry", "s --all", Permission, 0),
    ("stream discard", "s 99", Permission, 1),
    ("stream retain", "s all", Permission, 0),
    ("stream trim", "s --keep 1", Permission, 0),
    ("stream list", "--prefix s", Permission, 0),
    ("stream info", "s", Permission, 0),
    ("stream delete", "s", Permission, 0),
    ("kv export", "keys.csv", Permission, 0),
    ("kv import", "keys.csv", Permission, 0),
    // The missing file ends the command before it connects to a source.
    ("redis import", "redis://source.invalid --source-password-file missing", Permission, 2),
    ("redis export", "redis://target.invalid --target-password-file missing", Permission, 2),
    ("backup create", "backups/", Permission, 0),
    ("backup restore", "backups/ --replace --yes", Permission, 0),
    ("backup schedule", "--off", Permission, 0),
    ("quota set", "q --prefix q/", Permission, 0),
    ("quota list", "", Identity, 0),
    ("quota delete", "q", Permission, 0),
    ("mirror status", "", Permission, 0),
    ("mirror start", "", Permission, 3),
    ("mirror switchover", "--yes", Permission, 3),
    ("mirror promote", "--accept-loss", Permission, 0),
    ("mirror rejoin", "--save-lost lost.jsonl", Permission, 3),
    ("mirror resync", "--yes", Permission, 3),
    ("mirror stop", "", Permission, 0),
    ("kv del", "k", Permission, 0),
    ("lock", "k -- true", Permission, 0),
    ("bench", "--requests 2 --connections 1 --warmup 0ms", Permission, 0),
    ("doctor", "", Permission, 0),
    ("requests", "--slow", Permission, 0),
    ("cluster status", "", Permission, 0),
    ("cluster nodes", "", Identity, 0),
    ("cluster shards", "", Identity, 0),
    ("cluster locks", "", Permission, 0),
    ("cluster route", "k", Identity, 0),
    ("cluster init", "--yes", Permission, 3),
    ("cluster set", "moves_max=3", Permission, 0),
    ("cluster set-node", "a --capacity 1", Permission, 0),
    ("cluster upgrade finish", "--yes", Permission, 0),
    ("cluster cordon", "a", Permission, 3),
    ("cluster uncordon", "a", Permission, 0),
    ("cluster retire", "a --yes", Permission, 3),
    ("cluster drain", "a", Permission, 3),
    ("cluster remove", "a --yes", Permission, 3),
    ("cluster recover", "--yes", Permission, 3),
    ("auth whoami", "", Identity, 0),
    ("auth token", "", Password, 0),
    ("auth role add", "r --read a/", Permission, 0),
    ("auth role set", "r --replace --write a/ --allow metrics", Permission, 0),
    ("auth role show", "r", Permission, 0),
    ("auth role list", "", Permission, 0),
    ("auth user add", "u --no-password", Permission, 0),
    ("auth user set", "u --role r", Permission, 0),
    ("auth user show", "u", Permission, 0),
    ("auth user list", "", Permission, 0),
    ("auth user remove", "u --yes", Permission, 0),
    ("auth role remove", "r --yes", Permission, 0),
    ("auth key list", "", Permission, 0),
    ("auth key rotate", "", Permission, 0),
    ("auth key remove", "999999 --yes", Permission, 1),
    ("auth disable", "--yes", Permission, 0),
];

/// The commands at and below this one that have no subcommands, and whether each takes credentials.
fn leaves(command: &str) -> BTreeSet<(String, bool)> {
    let help = run_in(Path::new("."), &format!("{command} --help")).exits(0);
    let Some((_, list)) = help.text().split_once("\nCommands:\n") else {
        return [(command.trim().to_owned(), help.text().contains("--token-file"))].into();
    };
    let names = list.lines().map_while(|line| line.strip_prefix("  ")?.split(' ').next());
    names
        .filter(|name| !matches!(*name, "" | "help"))
        .flat_map(|name| leaves(&format!("{command} {name}")))
        .collect()
}

/// The exit code, and the status of the refusal that the hint shows.
fn outcome(ran: &Ran) -> (i32, Option<u16>) {
    let mut hints = [("Give valid credentials", 401), ("shows your rights", 403)].into_iter();
    (ran.code, hints.find(|(hint, _)| ran.stderr.contains(hint)).map(|(_, status)| status))
}

#[test]
fn every_command_is_classified() {
    let connecting = CONNECTING
        .iter()
        .map(|row| row.0)
        .chain([ENABLE, LIFT_REFUSAL])
        .map(|name| (name.to_owned(), true));
    let known = connecting.chain(OFFLINE.iter().map(|name| ((*name).to_owned(), false))).collect();
    assert_eq!(&leaves("") ^ &known, BTreeSet::new());
}

#[test]
fn commands_are_refused_without_credentials_or_rights() {
    let secured = Secured::with_authentication();
    secured.add_user("app", "");
    std::fs::write(secured.home.path().join("keys.csv"), "key,value\nk,v\n").unwrap();
    std::fs::write(secured.home.path().join("txn.json"), TXN).unwrap();
    for &(command, arguments, needs, code) in CONNECTING {
        for (login, is_refused, status) in
            [("", needs != Nothing, 401), (APP, needs == Permission, 403)]
        {
            let ran = secured.run(login, &format!("{command} {arguments}"));
            let expected = if is_refused { (3, Some(status)) } else { (code, None) };
            assert_eq!(outcome(&ran), expected, "{command} {login}: {ran:?}");
        }
    }
    std::fs::write(secured.home.path().join("other"), "another password").unwrap();
    secured.run("--password-file other", ENABLE).exits(3).says("on already");
    secured.run("--password-file password", ENABLE).exits(3);
}

#[test]
fn commands_work_with_password_token_and_certificate() {
    for kind in 0..3 {
        let secured = Secured::with_authentication();
        let login = &secured.add_user("admin", "--role root")[kind];
        std::fs::write(secured.home.path().join("txn.json"), TXN).unwrap();
        for &(command, arguments, needs, code) in CONNECTING {
            let ran = match command {
                // On a busy machine, the doctor rightly finds a slow disk or processor for a while.
                "doctor" => secured.await_exit(&format!("doctor {login}"), code),
                _ => secured.run(login, &format!("{command} {arguments}")),
            };
            if needs == Password && !login.contains("--password-file") {
                assert!(ran.exits(3).stdout.is_empty());
            } else {
                assert_eq!(outcome(&ran), (code, None), "{command} {login}: {ran:?}");
            }
        }
        secured.run("", "kv put k v").exits(0);
    }
}
