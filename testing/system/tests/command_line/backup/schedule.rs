//! Backups that the nodes make.

use serde_json::Value;

use super::support::{Shell, cluster, until};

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
