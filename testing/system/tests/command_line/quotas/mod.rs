//! `ringfort quota` against real clusters.

mod copies;

use ringfort_testkit::Router;
use ringfort_testkit::command_line::executable;
use serde_json::{Value, json};

use crate::command_line::backup::support::{Shell, cluster, until};

const CACHE: &str = "quota set pages --prefix pages/ --limit 1MiB --evict";

impl Shell<'_> {
    /// One member of each quota.
    pub(super) fn of_quotas(&self, member: &str) -> Value {
        let list = self.ok("quota list -o json").json();
        list["quotas"].as_array().unwrap().iter().map(|quota| quota[member].clone()).collect()
    }

    #[track_caller]
    pub(super) fn await_quotas(&self, member: &str, expected: &Value) {
        until(&format!("{member} {expected}"), || self.of_quotas(member) == *expected);
    }
}

#[test]
fn a_cache_that_is_full_of_streams_is_named_until_the_remedy_is_followed() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), cluster(1, |_, options| options));
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("quota set pages --prefix pages/ --limit 8KiB --evict");
    let value = "v".repeat(500);
    let append = || shell.http().send_json("POST", "/v1/streams/pages%2Flog", &value).unwrap();
    until("a refusal", || append().status == 507);
    let has_metric = |value: u8| {
        let line = format!("ringfort_quota_blocked{{quota=\"pages\"}} {value}\n");
        shell.http().get("/metrics").unwrap().text().contains(&line)
    };
    shell.await_quotas("blocked_by", &json!(["streams"]));
    assert!(has_metric(1) && shell.ok("quota list").text().contains("full of streams"));
    let doctor = || shell.run("doctor -o json").text().contains("cache_blocked");
    until("the doctor's finding", doctor);

    assert!(shell.ok("stream list").text().contains("pages/log"));
    shell.ok("stream trim pages/log --keep 1");
    shell.await_quotas("blocked_by", &json!([null]));
    shell.ok(&format!("kv put pages/a {value}"));
    until("the end of the finding", || has_metric(0) && !doctor());
}

#[test]
fn quotas_are_set_shown_and_deleted_through_a_router() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), cluster(3, |_, options| options));
    let router = Router::start(&nodes.ports(), |options| options.binary(executable())).unwrap();
    let [shell, node] =
        [router.port(), nodes.ports()[2]].map(|port| Shell::new(home.path(), vec![port]));
    shell.ok("kv put shop/a 1");
    shell.ok("kv put pages/a 1");
    shell.ok("quota set shop --prefix shop/ --limit 140");
    shell.run("quota set carts --prefix shop/carts/").exits(3).says("overlaps");
    shell.run(CACHE).exits(2).says("covers existing keys");
    assert_eq!(node.of_quotas("name"), json!(["shop"]));
    shell.ok(&format!("{} --yes", CACHE.replace("1MiB", "1000000GiB"))).says("exceed the capacity");
    node.await_quotas("state", &json!(["active", "active"]));
    node.run(&CACHE.replace("1MiB", "100")).exits(2).says("uses 136 B");
    node.ok(CACHE);

    assert_eq!(node.of_quotas("used_bytes"), json!([136, 135]));
    node.ok("quota list").says("uses 135 B of 140 B");
    until("the doctor's finding", || shell.run("doctor -o json").text().contains("quota_full"));
    let metrics = node.http().get("/metrics").unwrap().text();
    for line in [
        r#"used_bytes{quota="shop"} 135"#,
        r#"limit_bytes{quota="shop"} 140"#,
        r#"evicts{quota="pages"} 1"#,
        r#"refused_total{quota="shop"} 0"#,
    ] {
        assert!(metrics.contains(&format!("ringfort_quota_{line}\n")), "{line}");
    }

    let settings = |flags: &str| {
        let quota = shell.ok(&format!("quota set pages {flags} -o json")).json();
        json!([quota["limit_bytes"], quota["when_full"]])
    };
    assert_eq!(settings("--limit 2MiB"), json!([2 << 20, "evict"]));
    shell.run("quota set pages --limit none").says("--no-evict");
    assert_eq!(settings("--prefix pages/ --no-evict"), json!([2 << 20, "refuse"]));
    assert_eq!(settings("--limit none"), json!([null, "refuse"]));

    shell.ok("quota delete shop");
    assert_eq!(node.of_quotas("name"), json!(["pages"]));
    shell.run("quota delete shop").exits(1);
    shell.ok("kv put shop/b 1");
    assert_eq!(shell.items("shop/").len(), 2);

    let at_once = |line: &str| {
        std::thread::scope(|scope| {
            for number in 0..6 {
                let (shell, line) = (&shell, line.replace('N', &number.to_string()));
                scope.spawn(move || shell.ok(&line));
            }
        });
    };
    at_once("quota set N --prefix N/");
    assert_eq!(node.of_quotas("name"), json!(["0", "1", "2", "3", "4", "5", "pages"]));
    at_once("quota delete N");
    node.await_quotas("name", &json!(["pages"]));
}

#[test]
fn a_removal_is_not_confirmed_while_a_shard_is_down_and_finishes_without_its_caller() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes =
        cluster(3, |_, options| options.for_failover().set("cluster.replication_factor", "1"));
    let shell = Shell::new(home.path(), vec![nodes.ports()[0]]);
    shell.ok(CACHE);
    nodes.kill(2).unwrap();
    until("the removal to be recorded", || {
        assert!(shell.run("quota delete pages --timeout 1s").code > 2);
        shell.of_quotas("state") == json!(["removing"])
    });
    nodes.spawn(2).unwrap();
    shell.await_quotas("name", &json!([]));
}
