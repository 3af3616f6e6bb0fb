//! Large collections in backups, exports, mirrors and moves.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use ringfort_backup::{Choice, Error, Place, Reply, Restore, SystemHost, Target};
use ringfort_client::{Client, Options};
use ringfort_testkit::command_line::executable;
use ringfort_testkit::{Cluster, RedisClient, free_ports, node_id};
use serde_json::Value;

use super::database::{Database, STEPS};
use super::support::{connect, expect, start};
use crate::command_line::backup::support::{Shell, cluster, until};
use crate::command_line::mirror::support::Pair;

/// A node with few shards, because each backup and restore calls every shard.
fn single() -> Cluster {
    cluster(1, |_, options| options.set("cluster.shards", "2"))
}

#[test]
fn a_backup_under_writes_restores_whole_collections_also_into_another_database() {
    let (home, source) = (tempfile::tempdir().unwrap(), single());
    let target =
        cluster(1, |_, options| options.set("cluster.shards", "5").set("storage.engine", "lsm"));
    let [from, to] = [&source, &target].map(|nodes| Shell::new(home.path(), nodes.ports()));
    Database::of(&from, 3).grow(STEPS);
    Database::of(&from, 3).growing(|| from.ok("backup create b.rfb"));
    to.ok("backup restore b.rfb");
    let steps = Database::of(&to, 3).audit();
    assert!(steps >= STEPS);

    // The keys of this database are longer.
    let other = Database::of(&to, 100);
    other.grow(2 * STEPS);
    to.ok("backup restore b.rfb --prefix {redis3} --into {redis100} --replace --yes");
    other.grow(1);
    assert_eq!(other.audit(), steps + 1);
    assert_eq!(other.call("LTRIM list 0 0\nLLEN list\nFLUSHDB"), "+OK :1 +OK");
    until("the sweeper", || to.ok("kv count --prefix {redis100}").text().trim() == "0");
    assert_eq!(Database::of(&to, 3).audit(), steps);
}

#[test]
fn the_first_backup_with_a_redis_database_is_restored() -> anyhow::Result<()> {
    let (server, port) = start(|options| options)?;
    let backup = include_bytes!("../../../../../crates/backup/fixtures/redis-v1.rfb");
    std::fs::write(server.home().join("b.rfb"), backup)?;
    let shell = Shell::new(server.home(), vec![server.port()]);
    let database = Database::of(&shell, 3);
    assert_eq!(database.steps(), 0);
    shell.ok("backup restore b.rfb --with-expired");
    database.grow(1);
    assert_eq!(database.audit(), 301);
    assert_eq!(database.call("GET text\nHGET small field"), "$4 kept $5 value");
    let [mut client] = connect([port])?;
    let script = "EVALSHA bc70ae583496ef68242126e5f723b4224435af02 0";
    expect(&mut client, &[("SELECT 3", "+OK"), (script, ":7")])
}

#[test]
fn the_pages_of_a_collection_that_has_expired_since_the_backup_are_swept() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let database = Database::of(&shell, 3);
    database.call(&format!("RPUSH list{}\nEXPIRE list 5", " an-element".repeat(2000)));
    shell.ok("backup create b.rfb");
    let restore = "backup restore b.rfb --prefix {redis3} --into {redis9}";
    until("the expiry", || {
        shell.ok(&format!("{restore} --dry-run -o json")).json()["expired"] == 1
    });
    shell.ok(restore).says("left out 1 key that has expired");
    assert_eq!(Database::of(&shell, 9).call("EXISTS list\nDBSIZE"), ":0 :0");
    until("the sweeper", || shell.ok("kv count --prefix {redis9}").text().trim() == "0");
}

#[test]
fn each_point_in_time_has_whole_collections() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let database = Database::of(&shell, 3);
    database.grow(STEPS);
    let points = database.growing(|| {
        let _backup = shell.spawn("backup create b --continuous --point-every 200ms");
        [(); 3].map(|()| (database.steps(), shell.next_point("b"), database.steps()))
    });
    database.call("FLUSHDB");
    for (least, time, most) in points {
        shell.ok(&format!("backup restore b --at {time} --prefix {{redis3}} --replace --yes"));
        assert!((least..=most).contains(&database.audit()), "at {time}");
    }
}

#[test]
fn a_part_of_a_database_is_restored_only_without_pages() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let [paged, later, small] = [3, 4, 5].map(|number| Database::of(&shell, number));
    paged.grow(STEPS);
    later.grow(1);
    small.grow(1);
    shell.ok("backup create first.rfb");
    shell.ok("backup restore first.rfb --prefix {redis3} --into undo");
    shell.ok("backup create b.rfb");
    later.grow(STEPS);
    for (range, place) in [
        ("{redis3}/", "backup"),
        ("{redis3}~", "backup"),
        ("{redis3}/list --into {redis9}/list", "backup"),
        ("{redis3}/ --into plain/", "backup"),
        ("{redis3} --into {redis9}/", "backup"),
        ("undo/ --into {redis9}/", "backup"),
        ("{redis4}/list", "cluster"),
        ("{redis5}/ --into {redis4}/new:", "cluster"),
        ("{redis5}/ --into {redis4}~", "cluster"),
    ] {
        for mode in ["", "--replace --yes", "--replace --dry-run"] {
            let ran = shell.run(&format!("backup restore b.rfb --prefix {range} {mode}")).exits(2);
            ran.says(&format!("the {place} has large collections"));
        }
    }
    shell.ok("backup restore b.rfb --prefix {redis5}/list --replace --yes");
    shell.ok("backup restore b.rfb --prefix undo --into {redis9}");
    let steps = [paged, later, small, Database::of(&shell, 9)].map(Database::audit);
    assert_eq!(steps, [STEPS, STEPS + 1, 1, STEPS]);
}

struct Remote(Client);

impl ringfort_backup::Cluster for Remote {
    fn call(&self, body: Bytes) -> Reply<'_> {
        Box::pin(async move { Ok(self.0.backup_call(body).await.unwrap()) })
    }
}

#[tokio::test]
async fn pages_that_appear_after_the_first_check_still_stop_the_restore() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let database = Database::of(&shell, 3);
    database.grow(1);
    shell.ok("backup create b.rfb");
    let endpoint = format!("http://127.0.0.1:{}", database.port).parse().unwrap();
    let host = SystemHost::new(Remote(Client::new(&[endpoint], Options::default()).unwrap()));
    let source = Target::open(&Place::Local(home.path().join("b.rfb")), false, false).unwrap();
    let restore = Restore {
        host: &host,
        source: &source,
        spool: None,
        choice: Choice::default(),
        keys: &[],
        prefix: "{redis3}/".into(),
        into: Some("{redis3}~".into()),
        replaces: true,
        with_users: false,
        with_expired: false,
        resumes: false,
        rate: None,
        retry_timeout: Duration::ZERO,
        observer: &|_| {},
    };
    let prepared = ringfort_backup::prepare(restore).await.unwrap();
    database.grow(STEPS);
    assert!(matches!(prepared.run().await, Err(Error::Usage(_))));
    assert_eq!(database.audit(), STEPS + 1);
}

#[test]
fn an_export_has_small_collections_and_names_large_ones() {
    let (home, source, target) = (tempfile::tempdir().unwrap(), single(), single());
    let [from, to] = [&source, &target].map(|nodes| Shell::new(home.path(), nodes.ports()));
    Database::of(&from, 3).grow(STEPS);
    Database::of(&from, 4).grow(2);
    from.run("kv export --prefix {redis3}/l").exits(3).says("{redis3}/list").says("--partial");
    from.run("kv export --prefix {redis3}~").exits(3).says("pages");
    from.run("kv export keys.jsonl").exits(3);
    assert!(!home.path().join("keys.jsonl").exists());
    from.ok("kv export --prefix {redis4}");
    let summary = from.ok("kv export keys.jsonl --partial -o json").json();
    assert_eq!([&summary["exported"], &summary["omitted"]["redis_collections"]], [5, 5]);
    to.ok("kv import keys.jsonl");
    assert_eq!([3, 4].map(|number| Database::of(&to, number).audit()), [0, 2]);
}

#[test]
fn a_mirror_has_whole_collections_after_a_switchover_and_after_a_promotion() {
    let (home, sites) = (tempfile::tempdir().unwrap(), [single(), single()]);
    let [east, west] = sites.each_ref().map(|site| Database { port: site.ports()[0], number: 3 });
    east.grow(STEPS);
    let pair = east.growing(|| Pair::start(home.path(), &sites[0], &sites[1]));
    east.grow(STEPS);
    let steps = east.audit();
    assert_eq!(west.send("LLEN list").json()["code"], "not_primary");
    pair.east.ok("mirror switchover --yes");
    assert_eq!(west.audit(), steps);

    pair.east.becomes("following");
    west.growing(|| {
        pair.east.catches_up();
        pair.cut();
    });
    west.grow(1);
    let written = west.audit();
    pair.east.ok("mirror promote --accept-loss");
    assert!((steps..written).contains(&east.audit()));
    pair.mend();
    pair.west.becomes("fenced");
    let rejoin = "mirror rejoin --save-lost lost.jsonl";
    pair.west
        .run(&format!("{rejoin} --backup missing/old.rfb"))
        .exits(3)
        .says("nothing was deleted");
    pair.west.run("mirror rejoin --save-lost one --backup ./one").exits(2).says("two different");
    pair.west.ok("backup verify one");
    assert_eq!(pair.west.http().get("/v1/mirror").unwrap().json()["state"], "fenced");
    pair.west.ok(rejoin).says("backup restore lost.jsonl.rfb");
    pair.east.ok("backup restore lost.jsonl.rfb --prefix {redis3} --into {redis9}");
    assert_eq!(Database { number: 9, ..east }.audit(), written);
    for name in ["lost.jsonl", "lost.jsonl.rfb"] {
        let metadata = home.path().join(name).metadata().unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&metadata) & 0o777, 0o600, "{name}");
    }
    let lost = std::fs::read_to_string(home.path().join("lost.jsonl")).unwrap();
    let ops = Vec::from_iter(lost.lines().map(|it| it.parse::<Value>().unwrap()["op"].take()));
    assert!(ops.iter().all(|op| op == "redis_collection" || op == "redis_page"), "{ops:?}");
}

#[test]
fn collections_move_whole_to_a_new_node_with_lsm() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes =
        cluster(1, |_, options| options.set("cluster.shards", "1").set("storage.engine", "lsm"));
    let shell = Shell::new(home.path(), nodes.ports());
    Database::of(&shell, 3).grow(STEPS);
    let new =
        nodes.add(|options| options.binary(executable()).set("storage.engine", "lsm")).unwrap();
    nodes.start_node(new).unwrap();
    let database = Database { port: nodes.ports()[new], number: 3 };
    database.growing(|| shell.ok(&format!("cluster drain {} --wait", node_id(0))));
    let steps = database.steps();
    nodes.kill_all().unwrap();
    nodes.start_node(new).unwrap();
    assert!(database.audit() == steps && steps > STEPS);
}

#[test]
fn a_bundle_has_nothing_that_a_script_logs_or_a_refusal_quotes() {
    let (home, port) = (tempfile::tempdir().unwrap(), free_ports(1).unwrap()[0]);
    let nodes = cluster(1, |_, options| options.set("listen.redis", &format!("127.0.0.1:{port}")));
    let shell = Shell::new(home.path(), nodes.ports());
    let script = "EVAL redis.log(redis.LOG_WARNING,ARGV[1]) 0 c0ffee-token";
    RedisClient::connect(port, None).unwrap().call(script).unwrap();
    shell.http().get("/v1/kv/a?c0ffee-token=1").unwrap();
    let mut text = String::new();
    let bundle = shell.run("doctor --bundle -");
    flate2::read::GzDecoder::new(&bundle.stdout[..]).read_to_string(&mut text).unwrap();
    assert!(text.contains("redis::scripts: (text left out)") && text.contains("serving clients"));
    assert!(text.contains("commands::server: started"), "{text}");
    assert!(!text.contains("c0ffee-token") && !text.contains("\"failure\""), "{text}");
}
