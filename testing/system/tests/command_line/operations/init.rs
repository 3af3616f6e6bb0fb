//! `ringfort init`, and a cluster that runs from its files alone.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Instant;

use ringfort_testkit::command_line::{command_in, finish, run_in};
use ringfort_testkit::{Process, free_port_range};

use crate::command_line::backup::support::until;

fn names(dir: &Path) -> Vec<String> {
    let entries = dir.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    let mut names = Vec::from_iter(entries.map(|name| name.into_string().unwrap()));
    names.sort();
    names
}

fn start(home: &Path, id: &str) -> Process {
    let dir = home.join("cluster/nodes").join(id);
    let line = "server --config ringfort.toml --set server.workers=1 --set storage.segment_bytes=8MiB \
        --set limits.max_request_bytes=2MiB --set limits.max_value_bytes=2MiB";
    Process::start(command_in(&dir, line), &home.join(format!("{id}.log"))).unwrap()
}

#[test]
fn three_secured_nodes_start_from_the_files_and_one_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    let (home, port) = (home.path(), free_port_range(4).unwrap());
    let line = format!(
        "init a=127.0.0.1 b=127.0.0.2 c=127.0.0.3 --zones x,y,z --port {port} --redis {} --shards 2 --config-dir . --data-dir data",
        port + 3
    );
    assert!(run_in(home, &line).exits(0).text().contains("cluster/nodes/b  to  127.0.0.2"));
    let mut nodes = ["a", "b", "c"].map(|id| start(home, id));
    let run = |line: &str| run_in(home, &format!("{line} --profile cluster/profile.toml"));
    assert_eq!(
        run("health --wait --timeout 90s").exits(0).text(),
        "ready: you can stop the next node\n"
    );
    run("kv put k v").exits(0);
    let anonymous = format!("--ca cluster/certs/ca.pem --endpoint 127.0.0.1:{port}");
    run_in(home, &format!("health --wait {anonymous}")).exits(3).says("credentials");

    run("cluster retire b --yes --timeout 5s").exits(3).says("add a node first");
    run_in(home, "init --add d=127.0.0.4 --zones y").exits(0);
    std::fs::remove_file(home.join("cluster/nodes/d/root.password")).unwrap();
    let _new = start(home, "d");
    let began = Instant::now();
    let early = run("cluster retire b --dry-run");
    // On a busy machine, the node may need longer to join than the command waits.
    assert!(early.code == 0 || began.elapsed().as_secs() >= 10, "{early:?}");
    until("the new node", || run("cluster nodes").text().contains("127.0.0.4"));
    run("cluster retire c --yes --timeout 5s").exits(3).says("--accept-zone-risk");
    nodes[1].kill().unwrap();
    until("the death", || run("cluster retire b --dry-run").stderr.contains("which is down"));
    let retired = run("cluster retire b --yes --timeout 90s").exits(0);
    let seeds = format!("127.0.0.2:{} from cluster.seeds of a, c, d,", port + 1);
    assert!(retired.text().contains(&seeds), "{retired:?}");
    assert!(retired.text().contains("and its Redis address from load balancers"), "{retired:?}");
    run_in(home, "init --add e=127.0.0.5 --zones y").exits(0);
    let config = std::fs::read_to_string(home.join("cluster/nodes/e/ringfort.toml")).unwrap();
    assert!(config.contains("127.0.0.4") && !config.contains("127.0.0.2"), "{config}");
    run("health --wait --timeout 90s").exits(0);
    assert_eq!(run("kv get k").exits(0).text(), "v");
}

#[test]
fn a_node_gets_only_its_own_secrets_and_an_added_node_gets_the_common_settings() {
    let home = tempfile::tempdir().unwrap();
    let (home, dir) = (home.path(), home.path().join("cluster"));
    run_in(home, "init a b=2001:db8::2 --redis --host lb.example --shards 8 --config-dir .")
        .exits(0);
    run_in(home, "init --add d=192.0.2.4").exits(0);
    let own = dir.join("nodes/d");
    assert_eq!(
        names(&own),
        ["ca.crl", "ca.pem", "d.key", "d.pem", "ringfort.toml", "root.password"]
    );
    for file in
        ["root.password", "app.password", "certs", "certs/ca.key", "nodes/d/d.key", "nodes/d"]
    {
        assert_eq!(dir.join(file).metadata().unwrap().permissions().mode() & 0o077, 0, "{file}");
    }
    let [root, app] = ["root", "app"]
        .map(|user| std::fs::read_to_string(dir.join(format!("{user}.password"))).unwrap());
    assert!(root != app && app.len() == 33 && app.trim().chars().all(|it| it.is_ascii_hexdigit()));

    let shown = run_in(&own, "certs show d.pem").exits(0);
    assert!(shown.text().contains(" d, 192.0.2.4, lb.example, localhost,"), "{shown:?}");
    let checked = run_in(&own, "check-config ringfort.toml -o json").exits(0).json();
    let keys = ["cluster.seeds", "cluster.bootstrap_expect", "cluster.shards", "listen.redis"];
    assert_eq!(
        serde_json::json!(keys.map(|key| &checked["settings"][key]["value"])),
        serde_json::json!([["a:7401", "[2001:db8::2]:7401"], 0, 8, "0.0.0.0:6379"])
    );
    run_in(&dir.join("nodes/b"), "check-config ringfort.toml").exits(0);
}

#[test]
fn wrong_arguments_write_nothing_and_no_file_is_overwritten() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    for wrong in [
        "a A",
        "a=h b=h",
        "a=b b=h",
        "a b --host b",
        "a b --zones x",
        "a ca",
        "a=h:1",
        "a=",
        "a=*.h",
        "a=0.0.0.0",
        "a --redis 7401",
        "--add d",
    ] {
        run_in(home, &format!("init {wrong}")).exits(2);
        assert!(names(home).is_empty(), "{wrong}");
    }
    run_in(home, "init a a").exits(2).says("node a is given twice");
    run_in(home, "init a --zones x").exits(0).says("fewer than three zones");
    run_in(home, "init --add b --zones y").exits(2).says("the zone y is new");
    let key = || std::fs::read(home.join("cluster/certs/a.key")).unwrap();
    let before = key();
    for wrong in ["a", "b", "--add a --zones x", "--add b", "--add b=a --zones x"] {
        run_in(home, &format!("init {wrong}")).exits(2);
    }
    assert_eq!((key(), names(&home.join("cluster/nodes"))), (before, vec!["a".to_owned()]));
    run_in(home, "init --add b --zones y --new-zone").exits(0);
}

#[test]
fn only_a_node_that_may_form_the_cluster_needs_the_root_password() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    run_in(home, "init a=127.0.0.1 b=127.0.0.2 c=127.0.0.3 --config-dir . --data-dir data")
        .exits(0);
    let own = home.join("cluster/nodes/c");
    std::fs::remove_file(own.join("root.password")).unwrap();
    let refused = run_in(&own, "check-config ringfort.toml").exits(2);
    assert!(refused.stderr.contains("root.password cannot be read"), "{refused:?}");
    let mut replacing = command_in(&own, "check-config ringfort.toml");
    replacing.env("RINGFORT_CLUSTER__REPLACE", "c");
    finish(replacing, b"").exits(0);
}
