//! What a new backup says about itself: its time, its key, and what it lacks.

use std::path::Path;

use ringfort_backup::{format_time, now_ms};
use ringfort_testkit::{Cluster, Signal};
use serde_json::{Value, json};

use super::support::{Shell, cluster, single, until};

fn last_good(shell: &Shell<'_>) -> Value {
    shell.ok("backup schedule -o json").json()["last_good"].clone()
}

/// Makes `west` a mirror of `east`, and returns shells for both.
fn mirrored<'a>(home: &'a Path, east: &Cluster, west: &Cluster) -> [Shell<'a>; 2] {
    let shells = [east, west].map(|nodes| Shell::new(home, nodes.ports()));
    shells[1].ok(&format!("mirror start --from http://127.0.0.1:{}", east.ports()[0]));
    until("the mirror", || shells[1].ok("mirror status -o json").json()["state"] == "following");
    shells
}

#[test]
fn a_new_mirror_replaces_the_backup_of_its_empty_state() {
    let (home, east) = (tempfile::tempdir().unwrap(), single());
    let target = home.path().join("b");
    let west = cluster(1, |_, options| options.set("backup.target", target.to_str().unwrap()));
    Shell::new(home.path(), east.ports()).ok("kv put k v");
    until("a backup", || last_good(&Shell::new(home.path(), west.ports())).is_object());
    let [primary, mirror] = mirrored(home.path(), &east, &west);
    until("a backup of the copy", || last_good(&mirror).is_object());
    primary.ok("backup restore b --replace --yes");
    primary.ok("kv get k");
}

#[test]
fn only_a_resync_that_may_lose_writes_forgets_the_last_good_backup() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let [_, mirror] = mirrored(home.path(), &east, &west);
    mirror.ok("backup create b/");
    for (flags, is_good) in
        [("--accept-loss --dry-run", true), ("--yes", true), ("--accept-loss --yes", false)]
    {
        mirror.ok(&format!("mirror resync {flags}"));
        until("the copy", || mirror.ok("mirror status -o json").json()["state"] == "following");
        assert_eq!(last_good(&mirror).is_object(), is_good, "{flags}");
    }
}

#[test]
fn a_backup_of_a_stopped_mirror_has_the_time_of_the_mirrors_data() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let began = format_time(now_ms());
    let [_, mirror] = mirrored(home.path(), &east, &west);
    mirror.ok("mirror stop");
    let stopped = format_time(now_ms());
    let made = mirror.ok("backup create b/ -o json").json();
    let [time, taken] =
        ["time", "taken_from_mirror_at"].map(|field| made[field].as_str().unwrap().to_owned());
    assert!(began < time && time <= stopped && stopped < taken, "{made}");
    assert_eq!(mirror.backups("b")[0]["last_time"], time);
    assert_eq!(format_time(last_good(&mirror)["unix_ms"].as_u64().unwrap()), time);
}

#[test]
fn a_backup_of_a_mirror_lacks_the_range_that_a_restore_has_closed_on_the_primary() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let [primary, mirror] = mirrored(home.path(), &east, &west);
    primary.fill("r/", 500, 1024);
    primary.ok("kv put other 1");
    primary.ok("backup create good.rfb");
    let restore = primary.spawn("backup restore good.rfb --prefix r/ --replace --yes --rate 1KiB");
    until("a backup without the range", || {
        mirror.ok("backup create probes/ --partial -o json").json()["lacks_prefix"] == "r/"
    });
    drop(restore);
    let before = last_good(&mirror);
    mirror
        .run("backup create b/ --keep 1")
        .exits(3)
        .says("lacks the prefix \"r/\"")
        .says("on the primary")
        .says("backed up at most");
    assert_eq!(last_good(&mirror), before);
    primary.ok("backup restore good.rfb --resume --yes");
    let status = mirror.run("cluster status -o json").json();
    let id = status["cluster_id"].as_str().unwrap();
    primary.ok(&format!("backup restore b --replace --partial --yes --cluster {id}"));
    assert_eq!(primary.items("r/").len(), 500);
}

#[test]
fn a_promotion_keeps_a_half_restored_range_closed() {
    for repeats in [true, false] {
        let (home, mut east, west) = (tempfile::tempdir().unwrap(), single(), single());
        let [primary, mirror] = mirrored(home.path(), &east, &west);
        primary.fill("r/", 500, 1024);
        primary.ok("backup create good.rfb");
        let restore =
            primary.spawn("backup restore good.rfb --prefix r/ --replace --yes --rate 1KiB");
        until("the mirror to lack keys because of the restore", || {
            mirror.ok("mirror status").text().contains("a restore has closed")
                && mirror
                    .run("kv count r/ --stale")
                    .text()
                    .trim()
                    .parse()
                    .is_ok_and(|n: u32| n < 500)
        });
        drop(restore);
        east.kill(0).unwrap();
        mirror.ok("mirror promote --accept-loss --yes");
        mirror.ok("kv put other 1");
        mirror.run("kv count r/").says("the range is closed");
        assert!(mirror.ok("cluster status").text().contains("an unfinished restore"));
        for refused in ["--resume", "--replace", "--prefix r/"] {
            mirror
                .run(&format!("backup restore good.rfb --yes {refused}"))
                .says("was promoted during");
        }
        match repeats {
            true => mirror.ok("backup restore good.rfb --prefix r/ --replace --yes"),
            false => mirror.ok("backup restore --abandon --yes").says("half restored"),
        };
        assert_eq!(mirror.items("r/").len() == 500, repeats);
    }
}

#[test]
fn a_schedule_needs_a_target_on_some_node() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes = cluster(2, |_, options| options.for_failover());
    let shell = Shell::new(home.path(), vec![nodes.ports()[0]]);
    let warning = "warning: no node has the setting backup.target";
    assert!(shell.ok("backup schedule --continuous").text().contains(warning));
    assert!(!shell.ok("backup schedule --off").text().contains(warning));
    shell.run("backup schedule --keep 3").exits(2).says("Add --on");
    let schedule = shell.ok("backup schedule --keep 3 --off -o json").json()["schedule"].take();
    assert_eq!([&schedule["enabled"], &schedule["continuous"]], [false, true]);
    assert!(shell.ok("backup schedule").text().contains("keeping 3"));
    let directory = home.path().join("b");
    nodes.node_mut(1).kill().unwrap();
    let with_target = |options: ringfort_testkit::ServerOptions| {
        options.set("backup.target", directory.to_str().unwrap())
    };
    nodes.node_mut(1).restart_with(with_target).unwrap();
    until("the schedule", || {
        let set = shell.run("backup schedule --on");
        set.code == 0 && !set.text().contains(warning)
    });
    until("a backup", || shell.ok("cluster status").text().contains("backup is at most"));
}

#[test]
fn a_schedule_takes_up_a_new_key_and_a_backup_without_a_key_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let [directory, key] =
        ["b", "key"].map(|name| home.path().join(name).to_str().unwrap().to_owned());
    std::fs::write(&key, "o".repeat(32)).unwrap();
    let nodes = cluster(1, |_, options| {
        options.set("backup.target", &directory).set("backup.key_file", &key)
    });
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("backup schedule --every 1s --keep 100 --continuous");
    until("a continuous backup", || last_good(&shell)["continuous"] == true);
    std::fs::write(home.path().join("new"), "n".repeat(32)).unwrap();
    std::fs::rename(home.path().join("new"), &key).unwrap();
    until("the new key", || {
        let name = last_good(&shell)["name"].as_str().unwrap().to_owned();
        shell.run(&format!("backup verify b/{name}.rfb --key-file key")).code == 0
    });
    shell.ok("backup schedule --off");
    until("the end of the run", || {
        shell.ok("backup schedule -o json").json()["run"]["ended_unix_ms"].is_u64()
    });

    for target in ["b", "b/by-hand.rfb", "elsewhere/", "-", "elsewhere/ --continuous"] {
        shell.run(&format!("backup create {target}")).exits(2).says("--allow-unencrypted");
    }
    assert!(!home.path().join("elsewhere").exists());
    shell.ok("backup create b --key-file key").says("encrypted with the key");
    shell.ok("backup create b --allow-unencrypted");
}

#[test]
fn a_schedule_without_the_key_of_its_target_needs_a_setting() {
    let (home, mut nodes) = (tempfile::tempdir().unwrap(), single());
    let (shell, directory) = (Shell::new(home.path(), nodes.ports()), home.path().join("b"));
    std::fs::write(home.path().join("key"), "k".repeat(32)).unwrap();
    shell.ok("backup create b/ --key-file key");
    shell.run("backup create b/").exits(2).says("in the same place are encrypted");
    let target = directory.to_str().unwrap();
    nodes.kill(0).unwrap();
    nodes.node_mut(0).restart_with(|options| options.set("backup.target", target)).unwrap();
    until("the refusal", || {
        shell.run("backup schedule --every 1s").text().contains("set backup.key_file")
    });
    assert_eq!(shell.backups("b").len(), 1);
    let allowing =
        |options: ringfort_testkit::ServerOptions| options.set("backup.allow_unencrypted", "true");
    nodes.kill(0).unwrap();
    nodes.node_mut(0).restart_with(allowing).unwrap();
    until("a backup", || shell.backups("b").len() > 1);
}

#[test]
fn the_shards_with_a_leader_are_saved_only_on_request() {
    let (home, target) = (tempfile::tempdir().unwrap(), single());
    let mut nodes = cluster(3, |_, options| {
        options.for_failover().set("cluster.replication_factor", "1").set("cluster.shards", "3")
    });
    let shell = Shell::new(home.path(), vec![nodes.ports()[0]]);
    shell.fill("k/", 60, 16);
    let all = shell.values("k/");
    assert_eq!(shell.ok("backup create b --keep 1 --partial -o json").json()["partial"], false);
    let good = last_good(&shell);
    nodes.kill(2).unwrap();

    let create = "backup create b --keep 1 --retry-for 1s --timeout 3s";
    shell.run(create).exits(3).says("has no leader").says("--partial");
    shell.run(&format!("{create} --partial --continuous")).exits(2);
    let made = shell.ok(&format!("{create} --partial -o json")).says("lacks 1 of 3 shards").json();
    assert_eq!(
        (&made["partial"], made["lacks"]["shards"].as_array().unwrap().len()),
        (&json!(true), 1)
    );
    nodes.start_node(2).unwrap();
    assert_eq!(last_good(&shell), good);
    assert!(home.path().join(format!("b/{}.rfb", good["name"].as_str().unwrap())).exists());

    let to = Shell::new(home.path(), target.ports());
    to.ok(&format!("backup restore {} --partial", made["location"].as_str().unwrap()));
    let saved = to.values("k/");
    assert!(made["keys"] == saved.len() && (1..60).contains(&saved.len()), "{made}");
    assert!(saved.iter().all(|(key, value)| all[key] == *value));
}

#[test]
fn a_rollback_of_the_disk_is_a_gap_even_if_the_positions_are_reached_again() {
    let (home, mut nodes, target) = (tempfile::tempdir().unwrap(), single(), single());
    let (from, to) =
        (Shell::new(home.path(), nodes.ports()), Shell::new(home.path(), target.ports()));
    let mut backup = from.spawn("backup create b --continuous --point-every 200ms");
    from.next_point("b");
    let older = home.path().join("older");
    nodes.kill(0).unwrap();
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-a").arg(nodes.node(0).data_dir()).arg(&older).status().unwrap().success());
    nodes.start_node(0).unwrap();
    from.fill("lost/", 40, 16);
    from.next_point("b");
    backup.signal(Signal::STOP).unwrap();
    nodes.kill(0).unwrap();
    nodes.node_mut(0).set_options(|options| options.set("node.data_dir", older.to_str().unwrap()));
    nodes.start_node(0).unwrap();
    from.fill("new/", 800, 16);
    backup.signal(Signal::CONT).unwrap();
    until("the warning", || from.ok("cluster status").text().contains("was rolled back"));
    from.next_point("b");
    to.ok("backup restore b");
    assert_eq!([to.items("lost/").len(), to.items("new/").len()], [0, 800]);
}

#[test]
fn the_fixtures_of_a_partial_backup_and_of_a_mirrors_backup_are_read() {
    let fixtures =
        ringfort_testkit::binary::workspace_dir().unwrap().join("crates/backup/fixtures");
    let shell = Shell::new(&fixtures, Vec::new());
    let first =
        |line: &str| shell.ok(&format!("backup {line} -o json")).json()["backups"][0].clone();
    assert_eq!(first("list partial-v2.rfb")["key_id"], "e7bcb2fd");
    let partial = first("verify partial-v2.rfb --key-file key.txt");
    assert_eq!(
        [&partial["lacks"]["shards"], &partial["lacks"]["shard_count"]],
        [&json!([1]), &json!(3)]
    );
    let mirrored = first("verify mirror-v1.rfb");
    assert!(
        mirrored["time"].as_str().unwrap() < mirrored["taken_from_mirror_at"].as_str().unwrap()
    );
}

/// The fixtures that other tests restore are left out.
#[test]
fn each_fixture_is_restored_with_all_its_keys() {
    let home = tempfile::tempdir().unwrap();
    let nodes = cluster(1, |_, options| options.with_production_sizes());
    let fixtures =
        ringfort_testkit::binary::workspace_dir().unwrap().join("crates/backup/fixtures");
    std::os::unix::fs::symlink(fixtures, home.path().join("f")).unwrap();
    let shell = Shell::new(home.path(), nodes.ports());
    for (name, options, keys) in [
        ("partial-v2", "--partial --key-file f/key.txt", 5),
        ("mirror-v1", "", 6),
        ("clocks-v1", "", 1),
        ("large-v1", "", 7),
        ("dated-v1", "", 2),
        ("excluded-v3", "--partial", 1),
        ("partial-excluded-v4", "--partial", 4),
    ] {
        shell.ok(&format!("backup restore f/{name}.rfb --into {name}/ --with-expired {options}"));
        assert_eq!(shell.items(&format!("{name}/")).len(), keys, "{name}");
    }
}

#[test]
fn a_backup_to_the_null_device_is_not_the_last_good_one() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("kv put k v");
    let discarded = shell.command("backup create -").stdout(std::process::Stdio::null()).status();
    assert!(discarded.unwrap().success());
    assert_ne!(shell.run("backup create /dev/null").code, 0);
    assert!(last_good(&shell).is_null());
    shell.ok("backup create -");
    assert!(last_good(&shell).is_object());
}
