//! What `list`, `verify` and `restore` do with backups that are deleted, damaged, or made with different keys.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use ringfort_backup::{
    CallError, Choice, Cluster, Host, Place, Reply, Restore, SystemHost, Target,
};
use ringfort_request::{BACKUP_MEDIA_TYPE, BackupCall, BackupStep, Description, NodeCapacity};
use ringfort_testkit::Signal;
use ringfort_testkit::command_line::finish;
use ringfort_testkit::http::{HttpClient, Request};
use serde_json::json;

use super::support::{Shell, cluster, single, until};

/// The node at a port.
struct Node(u16);

impl Cluster for Node {
    fn call(&self, body: Bytes) -> Reply<'_> {
        let headers = &[("Content-Type", BACKUP_MEDIA_TYPE)];
        let request = Request { method: "POST", target: "/v1/backup", headers, body: &body };
        let answer = HttpClient::new(self.0).send(&request).unwrap();
        Box::pin(std::future::ready(match answer.status {
            200 => Ok(Bytes::from(answer.body)),
            status => Err(CallError { status: Some(status), message: answer.text() }),
        }))
    }
}

/// A node that has no free space while a local copy is in this directory.
struct Crowded(Node, PathBuf);

impl Cluster for Crowded {
    fn call(&self, body: Bytes) -> Reply<'_> {
        let step = BackupCall::decode(body.clone()).unwrap().step;
        if !matches!(step, Some(BackupStep::Describe(_))) || leftovers(&self.1).is_empty() {
            return self.0.call(body);
        }
        Box::pin(async move {
            let nodes =
                vec![NodeCapacity { id: "a".into(), replicas: 1, ..NodeCapacity::default() }];
            let described = Description::decode(self.0.call(body).await?).unwrap();
            Ok(Description { nodes, ..described }.encode_to_vec().into())
        })
    }
}

/// The files that restores have left in a temporary directory.
fn leftovers(home: &Path) -> Vec<PathBuf> {
    let paths = home.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|end| end == "spool" || end == "partial"))
        .collect()
}

/// Makes a backup, and returns its file.
fn create(shell: &Shell<'_>, arguments: &str) -> String {
    let made = shell.ok(&format!("backup create {arguments} -o json")).json();
    made["location"].as_str().unwrap().to_owned()
}

/// The directory of the backups, and the directory for the local copy.
fn targets(home: &Path) -> [Target; 2] {
    [home.join("b"), home.into()]
        .map(|path| Target::open(&Place::Local(path), true, false).unwrap())
}

/// A restore of the newest backup in place of all keys.
fn replacing<'a>(host: &'a dyn Host, [source, spool]: &'a [Target; 2]) -> Restore<'a> {
    Restore {
        host,
        source,
        spool: Some(spool),
        choice: Choice::default(),
        keys: &[],
        prefix: Bytes::new(),
        into: None,
        replaces: true,
        with_users: false,
        with_expired: false,
        resumes: false,
        rate: None,
        retry_timeout: Duration::from_secs(30),
        observer: &|_| {},
    }
}

#[tokio::test]
async fn the_local_copy_gives_way_to_the_data_unless_keys_are_replaced() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.fill("a/", 500, 64);
    create(&shell, "b --keep 1");
    shell.post("/v1/delete", &json!({ "prefix": "a/" }));
    shell.ok("kv put present v");
    let host = SystemHost::new(Crowded(Node(nodes.ports()[0]), home.path().into()));
    let targets = targets(home.path());
    let error = ringfort_backup::prepare(replacing(&host, &targets)).await.err().unwrap();
    assert!(error.to_string().contains("set TMPDIR to another disk"), "{error}");
    shell.ok("kv del present");
    let prepared = ringfort_backup::prepare(replacing(&host, &targets)).await.unwrap();
    assert_eq!(prepared.run().await.unwrap().keys, Some(500));
}

#[tokio::test]
async fn retention_may_delete_the_backup_while_the_operator_is_asked() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("kv put k old");
    let file = create(&shell, "b --keep 1");
    shell.ok("kv put k new");
    let (host, targets) = (SystemHost::new(Node(nodes.ports()[0])), targets(home.path()));
    let restore = replacing(&host, &targets);
    let prepared = ringfort_backup::prepare(restore).await.unwrap();
    create(&shell, "b --keep 1");
    assert!(!home.path().join(file).exists());
    assert_eq!(prepared.run().await.unwrap().keys, Some(1));
    assert_eq!(shell.ok("kv get k").text(), "old");
    assert!(leftovers(home.path()).is_empty());
}

#[test]
fn an_interrupted_restore_resumes_from_its_copy_or_from_its_source() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let mut elsewhere = shell.clone();
    elsewhere.environment.push(("TMPDIR", home.path().join("other").display().to_string()));
    std::fs::write(home.path().join("key"), "k".repeat(32)).unwrap();
    shell.fill("a/", 2000, 512);
    shell.fill("other/", 500, 2048);
    let file = home.path().join(create(&shell, "b --keep 1 --key-file key"));
    let interrupt = |into: &str| {
        let flags = "--key-file key --prefix a/ --replace --yes --rate 50KiB";
        let count = || shell.ok("cluster status -o json").json()["keys"].as_u64().unwrap();
        let (before, mut restore) =
            (count(), shell.spawn(&format!("backup restore b {flags} --into {into}")));
        until("a part of the restore", || {
            count() > before && shell.http().get(&format!("/v1/kv/{into}x")).unwrap().status == 503
        });
        restore.kill().unwrap();
    };

    // The first machine has numbered the entries of its copy, and the second one numbers those of the source.
    interrupt("r/");
    let [copy] = &leftovers(home.path())[..] else { panic!("there is not one copy") };
    assert!(copy.metadata().unwrap().len() < file.metadata().unwrap().len() * 2 / 3);
    shell.run(&format!("backup verify {}", copy.display())).exits(2).says("is encrypted");
    shell.run(&format!("backup verify {} --key-file key", copy.display())).exits(1);
    let began = Instant::now();
    let read = shell.http().get("/v1/streams/r%2Fjobs").unwrap();
    assert_eq!((read.status, &read.json()["cause"]), (503, &json!("restoring")));
    assert!(began.elapsed() < Duration::from_secs(4), "the read has waited for its timeout");
    elsewhere.ok("backup restore b --key-file key --resume").says("restored 2,000 keys");
    std::fs::remove_file(copy).unwrap();

    interrupt("s/");
    shell.ok("backup restore --abandon --yes");
    assert!(leftovers(home.path()).is_empty());

    interrupt("t/");
    std::fs::remove_file(file).unwrap();
    elsewhere.run("backup restore b --key-file key --resume").exits(2).says("a copy in TMPDIR");
    shell
        .ok("backup restore b --key-file key --resume")
        .says("restored 2,000 keys from a/ into t/");
    assert!(["r/", "t/"].iter().all(|prefix| shell.values(prefix) == shell.values("a/")));
    assert!(leftovers(home.path()).is_empty());
}

#[test]
fn without_a_local_copy_only_a_backup_that_retention_spares_replaces_keys() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let mut shell = Shell::new(home.path(), nodes.ports());
    shell.ok("kv put k old");
    let file = create(&shell, "b --keep 1");
    shell.ok("kv put k new");
    // A file cannot be a temporary directory.
    shell.environment.push(("TMPDIR", home.path().join(&file).display().to_string()));
    shell.run("backup restore b --replace --yes").exits(3).says("Set TMPDIR");
    assert_eq!(shell.ok("kv get k").text(), "new");
    shell.ok("backup restore b --into undo/").says("cannot keep a local copy");
    std::fs::copy(home.path().join(&file), home.path().join(file.replace("-auto", ""))).unwrap();
    shell.ok(&format!("backup restore {} --replace --yes", file.replace("-auto", "")));
    assert_eq!(shell.ok("kv get k").text(), "old");
}

#[test]
fn the_remedy_for_a_damaged_backup_restores_the_newest_intact_one() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    for value in ["oldest", "intact", "damaged", "damaged"] {
        shell.ok(&format!("kv put k {value}"));
        let file = home.path().join(create(&shell, "b/"));
        let mut content = std::fs::read(&file).unwrap();
        content[100] ^= u8::from(value == "damaged");
        std::fs::write(file, content).unwrap();
    }
    std::fs::write(home.path().join("b/notes.rfb"), "not a backup").unwrap();
    assert!(shell.ok("backup list b").text().contains("foreign"));
    let refused = shell.run("backup restore b --replace --yes").exits(1).says("is damaged");
    let remedy = refused.stderr.rsplit_once("that point, ").unwrap().1;
    shell.ok(&format!("backup {remedy} --replace --yes"));
    assert_eq!(shell.ok("kv get k").text(), "intact");

    let piped = shell.ok("backup create -").stdout;
    finish(shell.command("backup restore - --at 1h --into early/"), &piped)
        .exits(1)
        .says("no restore point at or before");
}

#[test]
fn each_backup_shows_its_key_and_is_read_with_the_one_that_fits() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    for key in ["old", "new"] {
        std::fs::write(home.path().join(key), key.repeat(11)).unwrap();
        shell.ok(&format!("kv put k {key}"));
        create(&shell, &format!("b/ --key-file {key}"));
    }
    let listed = shell.ok("backup list b --key-file new -o json").json();
    let [old, new] = [0, 1].map(|at| &listed["backups"][at]);
    assert_eq!([&old["key_file"], &new["key_file"]], [&json!(null), &json!("new")]);
    assert_ne!(old["key_id"], new["key_id"]);
    let wanted = format!("give the key {}", old["key_id"].as_str().unwrap());
    shell.run("backup verify b --key-file new").exits(2).says(&wanted);
    shell.ok("backup verify b --key-file new --key-file old");
    shell.ok("backup restore b --key-file old --key-file new --into r/");
    assert_eq!(shell.ok("kv get r/k").text(), "new");
    create(&shell, "b/ --allow-unencrypted");
    let table = shell.ok("backup list b");
    assert_eq!(table.text().matches("not encrypted").count(), 1);
    assert_eq!(table.text().lines().count(), 1 + shell.backups("b").len(), "{table:?}");

    let fixtures =
        ringfort_testkit::binary::workspace_dir().unwrap().join("crates/backup/fixtures");
    std::os::unix::fs::symlink(fixtures, home.path().join("f")).unwrap();
    assert!(shell.ok("backup list f/encrypted-v1").text().contains("unknown key"));
    let listed = shell.ok("backup list f/encrypted-v1 --key-file old --key-file f/key.txt");
    assert!(listed.text().contains("(f/key.txt)"), "{listed:?}");
}

#[test]
fn a_continuous_backup_shows_the_keys_before_a_mass_delete() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.fill("a/", 2000, 16);
    let mut backup = shell.spawn("backup create b --continuous --point-every 100ms");
    until("the full backup", || backup.log_text().contains("backed up"));
    assert_eq!(shell.post("/v1/delete", &json!({ "prefix": "a/" })).json()["deleted"], 2000);
    backup.signal(Signal::TERM).unwrap();
    assert!(backup.wait(Duration::from_secs(60)).unwrap().success(), "{}", backup.log_text());
    assert!(shell.ok("backup list b").text().contains("2,000 → 0"));
    let listed = &shell.backups("b")[0];
    assert_eq!([&listed["first_keys"], &listed["keys"]], [2000, 0]);
    shell.ok("backup verify b").says("from 2,000 keys as of").says("to 0 keys as of");
}

#[test]
fn every_setting_is_restored_or_named() {
    let home = tempfile::tempdir().unwrap();
    let nodes =
        ["east", "east", "west"].map(|zone| cluster(1, |_, node| node.set("node.zone", zone)));
    let [old, same, other] = [0, 1, 2].map(|at| Shell::new(home.path(), nodes[at].ports()));
    old.ok(
        "cluster set leader_zones=east election_timeout=3s heartbeat=150ms move_rate=5MiB --yes",
    );
    old.ok("backup create b.rfb");
    let settings = |shell: &Shell<'_>| shell.ok("cluster status -o json").json()["settings"].take();
    assert!(!same.ok("backup restore b.rfb --with-users").stderr.contains("note"));
    assert_eq!(settings(&same), settings(&old));
    other
        .ok("backup restore b.rfb --with-users")
        .says("leader_zones=east is not restored: no node is in the zone east");
    assert_eq!(settings(&other)["election_timeout_ms"], 3000);
}

#[test]
fn a_partial_backup_is_restored_only_by_name_and_never_replaces_keys() {
    let (home, target) = (tempfile::tempdir().unwrap(), single());
    let mut nodes = cluster(3, |_, options| {
        options.for_failover().set("cluster.replication_factor", "1").set("cluster.shards", "3")
    });
    let from = Shell::new(home.path(), vec![nodes.ports()[0]]);
    from.fill("k/", 60, 16);
    create(&from, "b/");
    nodes.kill(2).unwrap();
    let file = create(&from, "b/ --partial --retry-for 1s --timeout 3s");

    let to = Shell::new(home.path(), target.ports());
    let flags = to.backups("b").into_iter().map(|row| json!([row["partial"], row["complete"]]));
    assert_eq!(Vec::from_iter(flags), [json!([false, true]), json!([true, false])]);
    let lacks = "lacks the keys and streams of 1 of 3 shards";
    to.ok("backup verify b").says(lacks);
    to.ok("backup restore b").says("only if you name its file").says("restored 60 keys");
    to.run(&format!("backup restore {file} --replace --yes")).exits(2).says("with --replace");
    let piped = std::fs::read(home.path().join(&file)).unwrap();
    finish(to.command("backup restore - --replace --yes"), &piped).exits(2).says("with --replace");
    assert_eq!(to.items("k/").len(), 60);
    to.run(&format!("backup restore {file} --into saved/")).exits(1).says("--partial");
    to.ok(&format!("backup restore {file} --into saved/ --partial")).says(lacks);
    assert!((1..60).contains(&to.items("saved/").len()));
}
