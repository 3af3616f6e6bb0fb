//! Quotas with restores, imports, mirrors and recoveries.

use serde_json::json;

use super::CACHE;
use crate::command_line::backup::support::{Shell, cluster, single, until};
use crate::command_line::mirror::support::Pair;

#[test]
fn restores_and_imports_respect_limits_and_warn_of_caches() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    shell.fill("shop/", 10, 1000);
    shell.ok("quota set shop --prefix shop/ --limit 16KiB");
    shell.ok(CACHE);
    shell.await_quotas("state", &json!(["active", "active"]));
    shell.ok("backup create backups/");

    let restore = |rest| shell.run(&format!("backup restore backups/ --yes --prefix shop/ {rest}"));
    restore("--into shop/copy/").exits(3).says("does not fit");
    assert_eq!(shell.items("shop/").len(), 10);
    restore("--into pages/").exits(0).says("may evict the restored keys");

    std::fs::write(home.path().join("ttl.csv"), "key,value,ttl_ms\npages/a,1,\npages/b,1,60000\n")
        .unwrap();
    shell.run("kv import ttl.csv --if-absent").exits(2).says("line 3").says("acquires a lock");
    shell.run("kv get pages/a").exits(1);
    let rows = format!("key,value\npages/a,1\nshop/large,{}\n", "v".repeat(20_000));
    std::fs::write(home.path().join("keys.csv"), rows).unwrap();
    shell
        .run("kv import keys.csv")
        .exits(3)
        .says("may be evicted")
        .says("line 3 failed")
        .says("exceeds a quota");

    shell.ok("quota delete pages");
    restore("--replace --with-users").exits(0).says("is paused");
    assert_eq!(shell.of_quotas("state"), json!(["paused", "active"]));
}

#[test]
fn a_switchover_keeps_a_cache_and_a_promotion_pauses_it() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    Shell::new(home.path(), west.ports()).ok("quota set own --prefix pages/");
    let pair = Pair::start(home.path(), &east, &west);
    pair.west.run(CACHE).exits(3).says("primary");
    pair.east.ok(CACHE);
    pair.east.ok("kv put pages/a 1");
    pair.west.ok("mirror switchover --yes");
    assert_eq!(pair.west.of_quotas("name"), json!(["pages"]));
    pair.west.await_quotas("state", &json!(["active"]));
    pair.west.await_quotas("used_bytes", &json!([136]));

    pair.east.becomes("following");
    pair.cut();
    pair.west.ok("quota delete pages");
    pair.east.ok("mirror promote --accept-loss");
    assert_eq!(pair.east.of_quotas("state"), json!(["paused"]));
}

#[test]
fn a_recovery_pauses_a_cache_until_it_is_set_again() {
    let (home, mut nodes) = (tempfile::tempdir().unwrap(), cluster(3, |_, options| options));
    let shell = Shell::new(home.path(), vec![nodes.ports()[0]]);
    shell.ok(CACHE);
    // A survivor without data would not know its cluster's role.
    shell.ok("kv put k v");
    until("the key on the survivor", || {
        shell.http().get("/v1/kv/k?consistency=stale").unwrap().status == 200
    });
    nodes.kill_all().unwrap();
    shell.ok(&format!("cluster recover --yes --data-dir {}", nodes.node(0).data_dir().display()));
    nodes.spawn(0).unwrap();
    nodes.await_ready(0).unwrap();
    shell.ok("quota set pages --limit 2MiB");
    assert_eq!(shell.of_quotas("state"), json!(["paused"]));
    assert!(shell.run("doctor -o json").text().contains("cache_paused"));
    until("the usage to be known", || shell.run(CACHE).code == 0);
    shell.await_quotas("state", &json!(["active"]));
}
