//! A node whose memory or disk is full refuses new data, and serves every feature otherwise.

use ringfort_testkit::{ServerOptions, Tmpfs};
use serde_json::{Value, json};

use super::copies::{Mirror, check_backups, start_backups, with_target};
use super::probes::{Handle, Probes, attempt, check_login, read};
use super::tenants;
use crate::command_line::backup::support::{Shell, cluster, single, until};
use crate::command_line::mirror::support::Pair;

const DISK_BYTES: u64 = 48 << 20;
const VALUE_BYTES: usize = 200_000;

#[test]
fn features_continue_with_full_memory() {
    let home = tempfile::tempdir().unwrap();
    let nodes = cluster(1, |_, options| {
        with_target(home.path(), options).set("limits.memory_bytes", "80MiB")
    });
    let shell = Shell::new(home.path(), nodes.ports());
    let probes = Probes::set_up(&shell);
    tenants::set_up(&shell);
    check_full_node(&shell, &probes);
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn features_continue_with_a_full_disk() {
    let (home, mount) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let disk = Tmpfs::mount(mount.path(), DISK_BYTES).unwrap();
    let nodes = cluster(1, |_, options| on_disk(&disk, with_target(home.path(), options)));
    let shell = Shell::new(home.path(), nodes.ports());
    let probes = Probes::set_up(&shell);
    tenants::set_up(&shell);
    shell.ok("backup create b.rfb");
    add_ballast(&disk);
    fill(&shell);
    shell.run("backup restore b.rfb --prefix p.key --replace --yes").exits(3).says("is full");
    check_full_node(&shell, &probes);
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_mirror_with_a_full_disk_says_so_and_follows_again_when_it_has_space() {
    let (home, mount) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let disk = Tmpfs::mount(mount.path(), DISK_BYTES).unwrap();
    let east = cluster(1, |_, options| with_small_requests(options));
    let west = cluster(1, |_, options| on_disk(&disk, options));
    let pair = Pair::start(home.path(), &east, &west);
    pair.east.ok("kv put first v");
    pair.west.catches_up();
    add_ballast(&disk);
    until("the mirror's problem", || {
        pair.east.fill("later.", 10, 1024);
        read(&pair.west, "mirror")["problem"].to_string().contains("disk")
    });
    assert_eq!(pair.west.ok("kv get first --stale").text(), "v");
    let expected = pair.east.items("");
    std::fs::remove_file(disk.path().join("ballast")).unwrap();
    pair.west.catches_up();
    pair.east.ok("mirror switchover --yes");
    assert_eq!(pair.west.items(""), expected);
}

#[test]
fn a_full_node_takes_only_a_restore_that_frees_space() {
    let (home, mut nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    for line in ["kv put key old", "backup create b.rfb", "kv put key new"] {
        shell.ok(line);
    }
    for number in 0..48 {
        assert_eq!(shell.http().put(&number.to_string(), &vec![1; 1 << 20]).unwrap().status, 200);
    }
    // The data exceeds this limit so far that the node stays full.
    nodes.kill(0).unwrap();
    nodes.node_mut(0).set_options(|options| options.set("limits.memory_bytes", "72MiB"));
    nodes.start_node(0).unwrap();
    fill(&shell);
    shell.run("backup restore b.rfb --prefix key --replace --yes").exits(3).says("is full");
    assert_eq!(shell.ok("kv get key").text(), "new");
    shell.ok("backup restore b.rfb --replace --yes");
    assert_eq!(shell.ok("kv get key").text(), "old");
}

fn with_small_requests(options: ServerOptions) -> ServerOptions {
    options.set("limits.max_request_bytes", "256KiB").set("limits.max_value_bytes", "256KiB")
}

fn on_disk(disk: &Tmpfs, options: ServerOptions) -> ServerOptions {
    with_small_requests(options)
        .data_dir(&disk.path().join("data"))
        .set("storage.segment_bytes", "1MiB")
        .set("storage.log_bytes", "4MiB")
}

/// Another program leaves less space than the node's reserve.
fn add_ballast(disk: &Tmpfs) {
    let space = rustix::fs::statvfs(disk.path()).unwrap();
    let ballast = usize::try_from(space.f_bavail * space.f_frsize).unwrap() - (2 << 20);
    std::fs::write(disk.path().join("ballast"), vec![1; ballast]).unwrap();
}

fn check_full_node(shell: &Shell<'_>, probes: &Probes) {
    check_refusals(shell);
    start_backups(shell);
    let mirror = Mirror::start(shell);
    fill(shell);
    // The writes that fill the node can also fill its history, which ends the tokens.
    let valid = probes.check(shell);
    assert!(valid.ends_with(&[Handle::Generation, Handle::Receipt, Handle::Session]), "{valid:?}");
    tenants::check(shell, "active");
    mirror.check(shell);
    check_backups(shell);
    fill(shell);
    check_login(shell);
}

/// Writes until the node refuses even a small new key.
fn fill(shell: &Shell<'_>) {
    let mut number = ringfort_backup::now_ms() << 16;
    let mut client = shell.http();
    // Each size uses up the space that the larger values have left.
    for bytes in [VALUE_BYTES, 10_000, 500, 1] {
        let mut statuses = std::iter::repeat_with(|| {
            number += 1;
            client.put(&format!("fill.{number}"), &vec![b'x'; bytes]).unwrap().status
        });
        until("a full node", || statuses.by_ref().take(100).find(|it| *it != 200) == Some(507));
    }
}

/// Each kind of write is repeated until the node refuses it, because a full node can free some memory at any time.
fn check_refusals(shell: &Shell<'_>) {
    fill(shell);
    let value = "x".repeat(VALUE_BYTES);
    // Returns the number of writes that the node has accepted before the refusal.
    let refuse = |target: &str, body: &dyn Fn(usize) -> Value| {
        let answers = (0..1000).map(|number| (number, attempt(shell, target, &body(number))));
        let (accepted, refusal) = { answers }.find(|(_, answer)| answer.status != 200).unwrap();
        let refusal = refusal.json();
        assert_eq!([&refusal["code"], &refusal["outcome"]], ["storage_full", "not_applied"]);
        accepted
    };
    let message = |number| json!([number, value]);
    refuse("channels/large", &message);
    let appended = refuse("streams/large", &message);
    assert_eq!(read(shell, "streams/large?limit=1")["last_id"], appended);
    let committed = refuse("txn", &|number| {
        let put = |side| json!({"op": "put", "key": format!("txn.{number}.{side}"), "value": value[..VALUE_BYTES / 2]});
        json!({"ops": [put("a"), put("b")]})
    });
    assert_eq!(read(shell, "count?prefix=txn.")["count"], 2 * committed);

    std::fs::write(shell.home.join("row.json"), json!({"name": value}).to_string()).unwrap();
    let imports =
        (0..1000).map(|number| shell.run(&format!("kv import row.json --prefix row.{number}")));
    let (imported, refused) = imports.enumerate().find(|(_, ran)| ran.code != 0).unwrap();
    refused.exits(3).says("storage_full");
    assert_eq!(read(shell, "count?prefix=row.")["count"], imported);
}
