//! Imports into clusters that refuse them at first, or that are far away.

use std::time::Duration;

use ringfort_testkit::command_line::executable;
use ringfort_testkit::{Router, ServerOptions, ShimOptions, Signal, StretchedCluster};

use super::Valkey;
use super::follow::{assert_exit, change, follow};
use crate::command_line::backup::support::{Shell, cluster, single, until};
use crate::command_line::mirror::support::Pair;
use crate::command_line::redis::database::{Database, STEPS, step};

/// A source with a large collection of each type.
fn source(shell: &Shell<'_>) -> Valkey {
    let valkey = Valkey::start(shell, "");
    valkey.run(String::from_iter((1..=STEPS).map(step)).trim_end());
    valkey
}

/// Exports the collections of [`source`] into a new server.
fn export(shell: &Shell<'_>) {
    let target = Valkey::start(shell, "");
    shell.ok(&target.import("").replace("import", "export")).says("5 equal");
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_through_a_router_reaches_the_mirror_and_a_mirror_refuses_an_import() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let router = Router::start(&east.ports(), |options| options.binary(executable())).unwrap();
    let valkey = source(&pair.east);
    pair.west.run(&valkey.import("")).exits(3).says("not_primary");
    let routed = Shell::new(home.path(), vec![router.port()]);
    routed.ok(&valkey.import("")).says("imported 5 keys");
    export(&routed);
    let mut import = follow(&routed, &valkey.import(" --replace"));
    pair.east.ok("mirror switchover --yes");
    valkey.run("SET later 1");
    assert_exit(&mut import, 3);
    valkey.run("DEL later");
    export(&pair.west);
    pair.west.ok(&valkey.import("")).says("5 equal");
    assert_eq!(Database::of(&pair.west, 0).audit(), STEPS);
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_needs_a_grant_that_is_not_revoked() {
    let server = ServerOptions::new().start().unwrap();
    let shell = Shell::new(server.home(), vec![server.port()]);
    let valkey = source(&shell);
    std::fs::write(server.home().join("password"), "the-password").unwrap();
    shell.ok("auth role add all --read-write {redis0}/");
    shell.ok("auth user add ada --role all --new-password-file password");
    shell.ok("auth enable --password-file password");
    let import = valkey.import(" --user ada --password-file password");
    shell.ok(&import).says("imported 5 keys");
    let mut following = follow(&shell, &format!("{import} --replace"));
    shell.ok("auth user remove ada --yes --user root --password-file password");
    valkey.run("SET later 1");
    assert_exit(&mut following, 3);
    shell.run(&import.replace("import", "export")).exits(3).says("unauthenticated");
    shell.run(&import).exits(3).says("unauthenticated");
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_that_fills_a_node_leaves_no_part_of_a_key_under_its_name() {
    let home = tempfile::tempdir().unwrap();
    let memory = cluster(1, |_, options| options.set("limits.memory_bytes", "80MiB"));
    let disk = cluster(1, |_, options| {
        options
            .shim(ShimOptions::default())
            .set("storage.segment_bytes", "4MiB")
            .set("limits.max_request_bytes", "1MiB")
            .set("limits.max_value_bytes", "1MiB")
    });
    disk.node(0).set_quota_reached(true).unwrap();
    let shells = [&memory, &disk].map(|nodes| Shell::new(home.path(), nodes.ports()));
    let valkey = Valkey::start(&shells[0], "");
    valkey.run(r#"EVAL "for i=1,600 do redis.call('rpush','huge',string.rep('x',1e5)) end" 0"#);
    for shell in shells {
        shell.run(&valkey.import("")).exits(3).says("storage_full");
        assert_eq!(Database::of(&shell, 0).call("EXISTS huge"), ":0");
    }
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_from_a_distant_site_outlasts_an_election() {
    let mut sites = StretchedCluster::start(Duration::from_millis(40), |options| options).unwrap();
    let home = tempfile::tempdir().unwrap();
    let shell = Shell::new(home.path(), vec![sites.cluster.node(2).port()]);
    let valkey = source(&shell);
    let mut following = follow(&shell, &valkey.import("/0 --into 1"));
    sites.cluster.kill(0).unwrap();
    valkey.run(step(STEPS + 1).trim_end());
    shell.ok(&valkey.import("")).says("5 equal");
    following.signal(Signal::INT).unwrap();
    assert_exit(&mut following, 0);
    assert_eq!([0, 1].map(|number| Database::of(&shell, number).audit()), [STEPS + 1; 2]);
}

#[test]
#[ignore = "needs valkey-server"]
fn an_import_that_follows_fails_after_a_restore_has_undone_a_change() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let shell = Shell::new(home.path(), nodes.ports());
    let (valkey, database) = (source(&shell), Database::of(&shell, 0));
    let mut import = follow(&shell, &valkey.import(""));
    // After this growth, the import no longer expects a pass over all keys to be cheap.
    change(&valkey, database, r#"EVAL "for i=1,1100 do redis.call('set',i,i) end" 0"#);
    shell.ok("backup create b.rfb");
    valkey.run("SET 7 undone");
    until("the change", || database.call("GET 7") == "$6 undone");
    shell.ok("backup restore b.rfb --replace --yes");
    assert_exit(&mut import, 1);
}
