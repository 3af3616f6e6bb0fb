//! What goes wrong: each has its message and exit code, and harms nothing.

use std::time::Duration;

use prost::Message;
use ringfort_request::{BACKUP_MEDIA_TYPE, BackupCall, BackupRead, BackupReport, BackupStep};
use ringfort_testkit::http::Request;
use ringfort_testkit::{Process, Shim, ShimOptions, Tmpfs};

use super::support::{Shell, cluster, single};

#[test]
fn a_damaged_backup_or_a_wrong_key_writes_nothing() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let (shell, path) =
        (Shell::new(home.path(), nodes.ports()), |name: &str| home.path().join(name));
    shell.fill("a/", 3000, 1024);
    for (name, key) in [("key", "k".repeat(32)), ("other", "o".repeat(32)), ("short", "k".into())] {
        std::fs::write(path(name), key).unwrap();
    }
    shell.ok("backup create plain");
    shell.ok("backup create secret --key-file key");
    let whole = std::fs::read(path("plain")).unwrap();
    let mut flipped = whole.clone();
    flipped[whole.len() - 2000] ^= 1;
    for (name, bytes) in [
        ("flipped", &flipped[..]),
        ("cut", &whole[..whole.len() - 1]),
        ("text", b"key,value\n"),
        ("empty", b""),
    ] {
        std::fs::write(path(name), bytes).unwrap();
    }
    for (arguments, code, message) in [
        ("flipped", 1, "is damaged after byte"),
        ("cut", 1, "is truncated"),
        ("text", 1, "is not a backup"),
        ("empty", 1, "is empty"),
        ("absent", 2, "does not exist"),
        ("secret", 2, "is encrypted"),
        ("secret --key-file other", 2, "with another key"),
        ("secret --key-file short", 2, "32 to 4,096"),
        ("plain --key-file key", 2, "is not encrypted"),
        ("s3://bucket/path", 2, "no credentials"),
        ("https://example.invalid/b", 2, "s3://bucket/path"),
    ] {
        shell.run(&format!("backup verify {arguments}")).exits(code).says(message);
        shell.run(&format!("backup restore {arguments} --replace --yes")).exits(code).says(message);
    }
    shell.run("backup restore plain --prefix a/000001 --into=").exits(2).says("would have 0 bytes");
    shell
        .run(&format!("backup restore plain --into {}", "p".repeat(4090)))
        .exits(2)
        .says("keys have 1 to 4096");
    shell.run("backup create plain").exits(2).says("replaces no file");
    shell.run("backup create plain --continuous").exits(2).says("must be a directory");
    shell.run("backup create nowhere/file").exits(3).says("cannot be written");
    assert_eq!(
        (shell.items("").len(), std::fs::read(path("plain")).unwrap() == whole),
        (3000, true)
    );
}

#[test]
fn a_cluster_that_is_too_small_is_refused_before_it_is_changed() {
    let (home, source) = (tempfile::tempdir().unwrap(), single());
    let from = Shell::new(home.path(), source.ports());
    for number in 0..150 {
        assert_eq!(from.http().put(&format!("k{number}"), &vec![1; 1 << 20]).unwrap().status, 200);
    }
    from.ok("backup create b/");
    for (setting, value, message) in [
        ("limits.memory_bytes", "192MiB", "the cluster is too small"),
        ("limits.max_value_bytes", "64KiB", "raise limits.max_value_bytes"),
    ] {
        let target = cluster(1, |_, options| options.set(setting, value));
        let to = Shell::new(home.path(), target.ports());
        to.ok("kv put present 1");
        to.run("backup restore b --replace --yes").exits(3).says(message);
        assert_eq!(to.ok("kv get present").text(), "1");
        // The backups of a cluster that is being rebuilt neither hide nor displace those of the lost one.
        to.ok("backup create b --keep 1");
        to.run("backup restore b").exits(2).says("choose one with --cluster");
        let own = to.backups("b").pop().unwrap();
        to.ok(&format!(
            "backup restore b --cluster {} --into own/",
            own["cluster"].as_str().unwrap()
        ))
        .says("restored 1 key");
        std::fs::remove_file(home.path().join(format!("b/{}.rfb", own["name"].as_str().unwrap())))
            .unwrap();
    }
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_full_target_keeps_the_older_backups() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    std::fs::create_dir(home.path().join("b")).unwrap();
    let small = Tmpfs::mount(&home.path().join("b"), 1 << 20).unwrap();
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("backup create b --keep 1");
    shell.fill("a/", 4000, 1024);
    shell.run("backup create b --keep 1").exits(3).says("its disk is full");
    assert_eq!(small.path().read_dir().unwrap().count(), 1);
    shell.ok("backup verify b");
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn the_local_copy_leaves_half_of_the_free_space() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let mut shell = Shell::new(home.path(), nodes.ports());
    shell.fill("a/", 4000, 1024);
    shell.ok("backup create b.rfb");
    let bytes = home.path().join("b.rfb").metadata().unwrap().len();
    let directory = home.path().join("small");
    std::fs::create_dir(&directory).unwrap();
    shell.environment.push(("TMPDIR", directory.display().to_string()));
    for (into, disk_bytes, has_copy) in [("x/", bytes * 3 / 2, false), ("y/", bytes * 3, true)] {
        let _disk = Tmpfs::mount(&directory, disk_bytes).unwrap();
        let restored = shell.ok(&format!("backup restore b.rfb --into {into}"));
        assert_eq!(!restored.stderr.contains("cannot keep a local copy"), has_copy, "{restored:?}");
    }
}

#[test]
fn users_return_on_request_and_each_step_needs_its_permission() {
    let (home, source, target) = (tempfile::tempdir().unwrap(), single(), single());
    let (from, to) =
        (Shell::new(home.path(), source.ports()), Shell::new(home.path(), target.ports()));
    let login = |user: &str| {
        std::fs::write(home.path().join(user), format!("the password of {user}")).unwrap();
        format!("--user {user} --password-file {user}")
    };
    let (app, saver, _) = (login("app"), login("saver"), (login("root"), login("old-root")));
    for line in [
        "kv put a/k v",
        "auth role add app --read a/",
        "auth user add app --role app --new-password-file app",
        "cluster set moves_max=5",
        "auth enable --password-file old-root",
    ] {
        from.ok(line);
    }
    from.run(&format!("backup create b.rfb {app}")).exits(3).says("backup");
    from.ok("backup create b.rfb --user root --password-file old-root");
    for line in [
        "auth role add saver --allow backup --write t/",
        "auth user add saver --role saver --new-password-file saver",
        "auth enable --password-file root",
    ] {
        to.ok(line);
    }
    to.run(&format!("backup restore b.rfb {saver}")).exits(3).says("write");
    to.run(&format!("backup restore b.rfb --into t/ --with-users {saver}")).exits(3).says("auth");
    to.run(&format!("backup schedule --on {saver}")).exits(3).says("cluster");
    to.ok(&format!("backup restore b.rfb --into t/ {saver}"));
    // The report of a restore of all keys would end the good backups. The credentials are those of saver.
    let report = BackupReport { restored: Some("".into()), ..BackupReport::default() };
    let body = &BackupCall { step: Some(BackupStep::Report(report)), ..BackupCall::default() }
        .encode_to_vec();
    let headers = &[
        ("Content-Type", BACKUP_MEDIA_TYPE),
        ("Authorization", "Basic c2F2ZXI6dGhlIHBhc3N3b3JkIG9mIHNhdmVy"),
    ];
    let request = Request { method: "POST", target: "/v1/backup", headers, body };
    assert_eq!(to.http().send(&request).unwrap().status, 403);
    to.run(&format!("kv get a/k {app}")).exits(3);
    let root = login("root");
    to.ok(&format!("backup restore b.rfb --prefix a/ --with-users {root}"));
    assert_eq!(to.ok(&format!("kv get a/k {app}")).text(), "v");
    assert_eq!(to.ok(&format!("cluster status -o json {root}")).json()["settings"]["moves_max"], 5);
    to.ok(&format!("auth whoami {saver}"));
}

#[test]
fn a_restore_needs_a_confirmation_if_the_cluster_evicts() {
    for when_full in ["evict", "refuse"] {
        let home = tempfile::tempdir().unwrap();
        let nodes = cluster(1, |_, options| options.set("storage.when_full", when_full));
        let shell = Shell::new(home.path(), nodes.ports());
        shell.ok("kv put r/1 1");
        shell.ok("backup create b.rfb");
        let said = shell.ok("backup restore b.rfb --into undo/ --dry-run").stderr;
        assert_eq!(said.contains("evict"), when_full == "evict", "{said}");
        shell.run("backup restore b.rfb --into undo/").exits(if when_full == "evict" {
            2
        } else {
            0
        });
    }
}

#[test]
#[ignore = "slow: the command waits for five minutes"]
fn slow_a_backup_whose_directory_hangs_exits_and_leaves_the_earlier_backup() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("backup create b/");
    let shim = Shim::new(&home.path().join("b"), home.path()).unwrap();
    let mut command = shell.command("backup create b/");
    shim.apply(&mut command, &ShimOptions { hold_syncs: true, ..ShimOptions::default() }).unwrap();
    let mut backup = Process::start(command, &home.path().join("backup.log")).unwrap();
    let exit = backup.wait(Duration::from_secs(900)).unwrap();
    assert!(
        exit.code() == Some(3) && backup.log_text().contains("gives up"),
        "{}",
        backup.log_text()
    );
    assert_eq!(shell.backups("b").len(), 1);
    shell.ok("backup verify b");
}

#[test]
fn an_empty_flag_overwrites_nothing() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("kv put orders/1 old");
    shell.ok("backup create b/");
    shell.ok("kv export keys.jsonl");
    shell.ok("kv put orders/1 new");
    for flags in [
        "--prefix=",
        "--prefix= --into undo/",
        "--prefix orders/ --into=",
        "--at=",
        "--point=",
        "--cluster=",
        "--key-file=",
    ] {
        shell.run(&format!("backup restore b/ --replace --yes {flags}")).exits(2);
    }
    shell.run("backup create b/ --key-file=").exits(2);
    shell.run("kv import keys.jsonl --prefix=").exits(2).says("leave out --prefix");
    let url = format!("redis://127.0.0.1:{}", nodes.ports()[0]);
    for command in ["redis import", "redis export"] {
        shell.run(&format!("{command} {url}/ --delete-extra")).exits(2).says("remove the slash");
        shell.run(&format!("{command} {url}/0 --match=")).exits(2).says("--match");
    }
    assert_eq!(shell.ok("kv get orders/1").text(), "new");
}

#[test]
fn an_older_backup_replaces_keys_only_if_it_is_chosen() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let [old, new] = ["old", "new"].map(|name| {
        shell.ok(&format!("kv put k/1 {name}"));
        let made = shell.ok(&format!("backup create {name}/ -o json")).json();
        made["name"].as_str().unwrap().to_owned()
    });
    let restore =
        |source: &str| shell.run(&format!("backup restore {source} --prefix k/ --replace --yes"));
    restore("old/").exits(2).says(&new).says(&format!("--point {old}"));
    assert_eq!(shell.ok("kv get k/1").text(), "new");
    shell.ok("backup restore old/ --into copy/");
    restore("new/").exits(0);
    for chosen in [format!("old/ --point {old}"), format!("old/{old}.rfb"), "old/ --at 0s".into()] {
        restore(&chosen).exits(0);
    }
    let other = single();
    let shell = Shell::new(home.path(), other.ports());
    shell.ok("kv put k/1 own");
    shell.ok("backup create own/");
    shell.run("backup restore new/ --replace --yes").exits(2).says(&format!("--point {new}"));
    shell.ok(&format!("backup restore new/ --replace --yes --point {new}"));
}

#[test]
fn a_newer_backup_of_another_cluster_replaces_keys_only_if_it_is_chosen() {
    let (home, own, other) = (tempfile::tempdir().unwrap(), single(), single());
    let [own, other] = [(&own, "own"), (&other, "other")].map(|(nodes, name)| {
        let shell = Shell::new(home.path(), nodes.ports());
        shell.ok(&format!("kv put k {name}"));
        shell.ok(&format!("backup create {name}/"));
        shell
    });
    let plan = other.ok("backup restore other/ --replace --dry-run -o json").json();
    let choice = format!("--cluster {}", plan["cluster_id"].as_str().unwrap());
    own.run("backup restore other/ --replace --yes").exits(2).says(&choice);
    own.run("backup restore other/ --replace --yes --at 0s").exits(2).says(&choice);
    assert_eq!(own.ok("kv get k").text(), "own");
    own.ok(&format!("backup restore other/ --replace --yes {choice}"));
    assert_eq!(own.ok("kv get k").text(), "other");
}

#[test]
fn a_read_of_an_older_command_or_mirror_is_refused_with_the_upgrade_step() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), cluster(1, |_, options| options));
    let shell = Shell::new(home.path(), nodes.ports());
    let read = BackupRead { knows_queues: true, ..BackupRead::default() };
    let body =
        &BackupCall { step: Some(BackupStep::Read(read)), ..BackupCall::default() }.encode_to_vec();
    let headers = &[("Content-Type", BACKUP_MEDIA_TYPE)];
    let request = Request { method: "POST", target: "/v1/backup", headers, body };
    let answer = shell.http().send(&request).unwrap();
    assert_eq!(answer.status, 409);
    assert!(answer.text().contains("upgrade it to Ringfort 0.4.0"), "{}", answer.text());
}
