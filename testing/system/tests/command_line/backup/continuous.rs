//! Continuous backups, and restores to a time.

use std::time::Duration;

use ringfort_testkit::Signal;
use ringfort_testkit::command_line::executable;
use serde_json::json;

use super::support::{Bank, Shell, cluster, single, until};

const CONTINUOUS: &str = "backup create b --continuous --point-every 200ms";

#[test]
#[ignore = "slow: a campaign that restores twenty points"]
fn slow_twenty_points_are_true_states_while_a_node_dies_and_shards_move() {
    let (home, mut source) =
        (tempfile::tempdir().unwrap(), cluster(3, |_, options| options.for_failover()));
    let target = cluster(1, |_, options| options.set("cluster.shards", "5"));
    let (from, to) =
        (Shell::new(home.path(), source.ports()), Shell::new(home.path(), target.ports()));
    let (steady, bank) =
        (Shell::new(home.path(), vec![source.ports()[2]]), Bank::open(source.ports()[2]));
    let mut backup = from.spawn(&format!("{CONTINUOUS} --full-every 4s"));
    let mut points = Vec::new();
    for number in 0..20 {
        if number == 5 {
            source.kill(0).unwrap();
        } else if number == 9 {
            source.start_node(0).unwrap();
            let joined = source.add(|options| options.binary(executable())).unwrap();
            source.start_node(joined).unwrap();
        }
        bank.await_more(5);
        let least = bank.transfers();
        points.push((least, steady.next_point("b")));
    }
    drop(bank);
    backup.signal(Signal::TERM).unwrap();
    assert!(backup.wait(Duration::from_secs(30)).unwrap().success(), "{}", backup.log_text());
    assert!(!backup.log_text().contains("no longer keeps"), "{}", backup.log_text());
    assert!(from.backups("b").len() > 1);
    from.ok("backup verify b");
    let mut earlier = 0;
    for (number, (least, time)) in points.into_iter().enumerate() {
        to.ok(&format!("backup restore b --at {time} --prefix bank/ --into p{number}/"))
            .says(&format!("as of {time}"));
        let transfers = to.audit(&format!("p{number}/"));
        assert!(transfers >= least.max(earlier), "{transfers} at {time}");
        earlier = transfers;
    }
    to.run("backup restore b --at 1d --into early/")
        .exits(1)
        .says("has no restore point at or before");
}

#[test]
fn deletes_expiries_and_restores_are_in_later_points() {
    let (home, source, target) = (tempfile::tempdir().unwrap(), single(), single());
    let (from, to) =
        (Shell::new(home.path(), source.ports()), Shell::new(home.path(), target.ports()));
    from.fill("a/", 300, 64);
    for line in [
        "stream add a/jobs 1",
        "stream add a/jobs 2",
        "stream add a/anew old",
        "backup create first.rfb",
    ] {
        from.ok(line);
    }
    let _backup = from.spawn(CONTINUOUS);
    let before = from.next_point("b");
    from.ok("backup restore first.rfb --prefix a/ --into copy/");
    from.post("/v1/streams/a%2Fjobs/groups/left/claim", &json!({}));
    for line in [
        "kv del --prefix a/0001 --yes",
        "kv expire a/000000 1ms",
        "stream delete a/anew",
        "stream add a/anew new",
        "stream consume a/jobs --group default --no-wait -- true",
    ] {
        from.ok(line);
    }
    from.http().call("DELETE", "/v1/streams/a%2Fjobs/groups/left").unwrap();
    from.run("kv get a/000000").exits(1);
    from.next_point("b");

    to.ok(&format!("backup restore b --at {before}"));
    assert_eq!([to.items("a/").len(), to.items("copy/").len()], [300, 0]);
    to.ok("backup restore b --replace --yes");
    assert_eq!([to.items("a/").len(), to.items("copy/").len()], [199, 300]);
    assert!(to.values("a/") == from.values("a/"));
    for target in ["a%2Fjobs/info", "a%2Fanew", "copy%2Fjobs"] {
        let [source, restored] = [&from, &to].map(|shell| {
            let mut stream = shell.http().get(&format!("/v1/streams/{target}")).unwrap().json();
            stream.as_object_mut().unwrap().remove("generation");
            stream
        });
        assert_eq!(source, restored);
    }
}

#[test]
fn a_gap_begins_a_full_backup_and_is_shown() {
    let (home, source, target) = (
        tempfile::tempdir().unwrap(),
        cluster(1, |_, options| options.set("history.max_bytes", "64KiB")),
        single(),
    );
    let (from, to) =
        (Shell::new(home.path(), source.ports()), Shell::new(home.path(), target.ports()));
    let mut backup = from.spawn(CONTINUOUS);
    from.next_point("b");
    backup.signal(Signal::STOP).unwrap();
    from.fill("missed/", 2000, 256);
    let history = || {
        from.http()
            .get("/metrics")
            .unwrap()
            .text()
            .lines()
            .find_map(|line| line.strip_prefix("ringfort_history_bytes ")?.parse::<u64>().ok())
    };
    until("the trim", || history().unwrap() < 100_000);
    backup.signal(Signal::CONT).unwrap();
    until("a second backup", || from.backups("b").len() == 2);
    assert!(backup.log_text().contains("A new full backup begins"), "{}", backup.log_text());
    assert!(from.ok("cluster status").text().contains("has had a gap"));
    to.ok("backup restore b");
    assert_eq!(to.items("missed/").len(), 2000);
}

#[test]
fn a_shard_whose_history_is_gone_is_copied_again() {
    let options = |_, options: ringfort_testkit::ServerOptions| {
        options.set("history.max_bytes", "64KiB").set("cluster.shards", "1")
    };
    let (home, source, target) = (tempfile::tempdir().unwrap(), cluster(1, options), single());
    let (from, to) =
        (Shell::new(home.path(), source.ports()), Shell::new(home.path(), target.ports()));
    from.fill("k/", 3000, 256);
    let mut backup = from.spawn("backup create again.rfb --rate 200KiB");
    let history = || {
        from.http()
            .get("/metrics")
            .unwrap()
            .text()
            .lines()
            .find_map(|line| line.strip_prefix("ringfort_history_bytes ")?.parse::<u64>().ok())
    };
    until("the recording", || history().unwrap() > 0);
    until("a lost position", || {
        backup.signal(Signal::STOP).unwrap();
        from.ok("kv del --prefix k/0000 --yes");
        from.fill("new/", 1000, 256);
        until("the trim", || history().unwrap() < 100_000);
        backup.signal(Signal::CONT).unwrap();
        let has_noticed = || Ok(backup.log_text().contains("is copied again").then_some(()));
        ringfort_testkit::wait_until("its warning", Duration::from_secs(10), has_noticed).is_ok()
    });
    assert!(backup.wait(Duration::from_secs(60)).unwrap().success(), "{}", backup.log_text());
    to.ok("backup restore again.rfb");
    assert!(to.values("") == from.values(""));
}

#[test]
fn a_stop_stores_a_last_point() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let mut backup = shell.spawn("backup create b --continuous --point-every 5m");
    until("the full backup", || backup.log_text().contains("backed up"));
    shell.ok("kv put a/last 1");
    backup.signal(Signal::TERM).unwrap();
    assert!(backup.wait(Duration::from_secs(30)).unwrap().success(), "{}", backup.log_text());
    assert!(backup.log_text().contains("the last restore point is"), "{}", backup.log_text());
    shell.ok("backup restore b --prefix a/ --into b/").says("restored 1 key");
    shell.run("backup restore b --at 2999-01-01T00:00:00Z").exits(2).says("in the future");
    shell.run("backup create s3:/bucket/path").exits(2).says("write s3://");
}
