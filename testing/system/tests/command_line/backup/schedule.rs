//! Backups that the nodes make.

use serde_json::Value;

use super::support::{Shell, cluster, single, until};

fn record(shell: &Shell<'_>) -> Value {
    let ran = shell.run("backup schedule -o json");
    if ran.code == 0 { ran.json() } else { Value::Null }
}

fn metric(shell: &Shell<'_>, name: &str) -> u64 {
    let text = shell.http().get("/metrics").unwrap().text();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

#[test]
fn a_target_turns_backups_on_and_another_node_takes_over() {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("b");
    let mut nodes = cluster(3, |_, options| {
        options
            .for_failover()
            .set("backup.target", directory.to_str().unwrap())
            .set("backup.point_every", "200ms")
    });
    let shell = Shell::new(home.path(), nodes.ports());
    until("the first backup", || record(&shell)["run"]["ended_unix_ms"].is_u64());
    assert_eq!(shell.backups("b").len(), 1);
    until("the status", || {
        shell
            .ok("cluster status")
            .text()
            .contains("backups: every 1d from 02:00 UTC, keeping 7; the last good backup is")
    });
    assert!(metric(&shell, "ringfort_backup_last_good_timestamp_seconds") > 0);

    let name = |backup: &Value| backup["name"].as_str().unwrap().to_owned();
    let (first, by_hand) =
        (name(&shell.backups("b")[0]), name(&shell.ok("backup create b -o json").json()));
    shell.ok("backup schedule --every 1s --keep 2");
    until("the retention", || {
        let names = Vec::from_iter(shell.backups("b").iter().map(name));
        names.len() == 3 && !names.contains(&first) && names.contains(&by_hand)
    });

    shell.ok("backup schedule --continuous --every 1h");
    until("a continuous backup", || {
        shell.http().put("k", b"1").is_ok()
            && shell.backups("b").iter().any(|backup| backup["points"] != 1)
    });
    let runner = record(&shell)["run"]["node"].as_str().unwrap()[1..].parse().unwrap();
    nodes.kill(runner).unwrap();
    let shell =
        Shell::new(home.path(), nodes.live().iter().map(|node| nodes.ports()[*node]).collect());
    until("a write", || shell.run("kv put k after").code == 0);
    shell.next_point("b");
    shell.ok("backup schedule --off");
    until("its end", || record(&shell)["run"]["ended_unix_ms"].is_u64());
    shell.ok("backup restore b --prefix k --into restored");
    assert_eq!(shell.ok("kv get restored").text(), "after");
}

#[test]
fn a_failure_is_in_status_metrics_and_doctor_until_it_is_remedied() {
    let home = tempfile::tempdir().unwrap();
    let [directory, key] =
        ["b", "key"].map(|name| home.path().join(name).to_str().unwrap().to_owned());
    let nodes = cluster(1, |_, options| {
        options.set("backup.target", &directory).set("backup.key_file", &key)
    });
    let shell = Shell::new(home.path(), nodes.ports());
    until("the failure", || metric(&shell, "ringfort_backup_failures") > 0);
    for text in [shell.ok("cluster status").text(), shell.run("doctor").exits(1).text()] {
        assert!(
            text.contains("the scheduled backup failed") && text.contains("the key file"),
            "{text}"
        );
    }
    std::fs::write(key, "k".repeat(32)).unwrap();
    until("the next attempt", || metric(&shell, "ringfort_backup_failures") == 0);
    shell.ok("backup verify b --key-file key");
    shell.run("backup schedule --keep 0").exits(2).says("1 to 10,000");
}

#[test]
fn a_backup_that_cannot_be_checked_still_guards_against_an_older_one() {
    let home = tempfile::tempdir().unwrap();
    let [directory, key] =
        ["b", "key"].map(|name| home.path().join(name).to_str().unwrap().to_owned());
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let mut nodes = single();
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("kv put k/1 old");
    shell.ok("backup create old/");
    shell.ok("kv put k/1 new");
    nodes.kill(0).unwrap();
    let scheduled = |options: ringfort_testkit::ServerOptions| {
        options.set("backup.target", &directory).set("backup.key_file", &key)
    };
    nodes.node_mut(0).restart_with(scheduled).unwrap();
    until("a scheduled backup", || {
        shell.run("backup schedule --every 1h").code == 0
            && record(&shell)["last_scheduled"].is_object()
    });
    nodes.kill(0).unwrap();
    std::fs::remove_file(&key).unwrap();
    nodes.start_node(0).unwrap();
    until("a failed check", || record(&shell)["last_good"].is_null());
    shell.run("backup restore old/ --prefix k/ --replace --yes").exits(2).says("--point");
}

#[test]
fn a_rebuilt_cluster_replaces_its_empty_backup_and_a_backup_that_is_gone() {
    let (home, old) = (tempfile::tempdir().unwrap(), single());
    let (from, directory) = (Shell::new(home.path(), old.ports()), home.path().join("b"));
    from.fill("k", 20, 16);
    from.ok("backup create saved.rfb");
    let mut nodes =
        cluster(1, |_, options| options.set("backup.target", directory.to_str().unwrap()));
    let shell = Shell::new(home.path(), nodes.ports());
    until("the empty backup", || shell.ok("backup schedule").text().contains("old, and is empty"));
    shell.ok("backup restore saved.rfb");
    assert_ne!(record(&shell)["last_good"]["empty"], true);
    let has_good_backup = || {
        let (record, all) = (record(&shell), shell.backups("b"));
        record["run"]["ended_unix_ms"].is_u64()
            && all.iter().any(|it| it["name"] == record["last_good"]["name"] && it["keys"] == 20)
    };
    until("a backup of the restored keys", has_good_backup);
    // A node checks its last backup when it starts, and then every minute.
    nodes.kill(0).unwrap();
    std::fs::remove_dir_all(&directory).unwrap();
    nodes.start_node(0).unwrap();
    until("a new backup", has_good_backup);
}

#[test]
fn a_backup_by_hand_is_shown_and_each_of_its_points_can_be_restored() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let _backup = shell.spawn("backup create b --continuous --point-every 100ms");
    let shown = "started by hand: a continuous backup to b,";
    until("the status", || shell.ok("cluster status").text().contains(shown));
    assert!(shell.run("doctor").text().contains(shown));
    shell.fill("orders/", 5, 16);
    shell.next_point("b");
    shell.ok("kv del --prefix orders/ --yes");
    shell.next_point("b");
    let points = shell.ok("backup list b --points -o json").json();
    let fullest =
        points["points"].as_array().unwrap().iter().max_by_key(|point| point["keys"].as_u64());
    let id = fullest.unwrap()["point"].as_str().unwrap();
    shell.ok(&format!("backup restore b --point {id} --prefix orders/")).says("restored 5 keys");
    shell
        .run(&format!("backup restore b --point {id}9999 --into x/"))
        .exits(1)
        .says("has no restore point");

    // The backup fails if its unfinished file disappears.
    until("the warning", || {
        drop((std::fs::remove_dir_all(home.path().join("b")), shell.http().put("k", b"")));
        shell.run("doctor").text().contains("to b that was started by hand has stopped")
    });
    assert!(!shell.ok("backup schedule --off").text().contains("started by hand"));
}
