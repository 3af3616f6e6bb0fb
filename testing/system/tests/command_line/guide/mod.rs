//! The configuration files of `docs/operate` are what `check-config` takes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use ringfort_testkit::command_line::{Ran, command, finish, run_in};
use ringfort_testkit::manual;
use serde_json::{Value, json};

const CERTIFICATES: &str = "operate/certificates.md";
const DEPLOY: &str = "operate/deploy.md";
const SECURE: &str = "operate/secure.md";

/// The blocks fenced as TOML that have a name in their first line.
pub(crate) fn files() -> BTreeMap<String, String> {
    let guide = [DEPLOY, SECURE, CERTIFICATES].map(|page| manual::read(page).unwrap()).concat();
    let named = guide.split("\n```toml\n").skip(1).filter_map(|block| {
        let (text, _) = block.split_once("\n```\n").unwrap();
        let name = text.lines().next()?.strip_prefix("# ")?;
        Some((name.to_owned(), text.to_owned()))
    });
    named.collect()
}

fn check(directory: &Path, name: &str) -> Ran {
    let mut command = command(&["check-config", name, "-o", "json"]);
    command.current_dir(directory);
    finish(command, b"")
}

#[test]
fn three_nodes_by_hand_have_files_that_fit_together() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files() {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let [a, b, c] = ["a", "b", "c"].map(|id| {
        let settings = check(directory.path(), &format!("{id}.toml")).exits(0).json();
        assert_eq!(settings["settings"]["node.id"]["value"], id);
        settings["settings"].clone()
    });
    let value = |node: &Value, key: &str| node[key]["value"].clone();
    let addresses = [&a, &b, &c].map(|node| value(node, "listen.peer"));
    for node in [&a, &b, &c] {
        assert_eq!(value(node, "cluster.seeds"), json!(addresses));
        assert_eq!(value(node, "cluster.bootstrap_expect"), 3);
        assert_eq!(value(node, "cluster.replication_factor"), 3);
    }
    for key in ["node.data_dir", "node.zone", "listen.client", "listen.peer"] {
        let of = [&a, &b, &c].map(|node| value(node, key));
        assert!(of[0] != of[1] && of[1] != of[2] && of[0] != of[2], "{key}: {of:?}");
    }
}

/// The commands that make the certificates make the files that the configuration names.
#[test]
#[ignore = "needs openssl"]
fn tls_between_nodes_takes_what_the_guide_makes() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("a-tls.toml"), &files()["a-tls.toml"]).unwrap();
    let without = check(directory.path(), "a-tls.toml").exits(2).json();
    let keys: Vec<_> = without["problems"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["key"].as_str().unwrap())
        .collect();
    assert_eq!(keys, ["security.peer_ca", "security.peer_cert", "security.peer_key"]);

    let guide = manual::read(CERTIFICATES).unwrap();
    let commands =
        guide.split("\n```sh\n").skip(1).map(|block| block.split_once("\n```").unwrap().0);
    let commands = Vec::from_iter(commands.filter(|block| block.contains("openssl"))).join("\n");
    let made = Command::new("bash").args(["-ec", &commands]).current_dir(directory.path()).output();
    let made = made.unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    check(directory.path(), "a-tls.toml").exits(0);
    let mut shown = Command::new("openssl");
    shown.args(["x509", "-noout", "-ext", "subjectAltName", "-in", "b.pem"]);
    let shown = shown.current_dir(directory.path()).output().unwrap();
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(shown.contains("DNS:b"), "{shown}");
}

#[test]
fn a_secured_node_takes_what_the_guide_makes() {
    let directory = tempfile::tempdir().unwrap();
    let guide = manual::read(SECURE).unwrap();
    let line = guide.lines().find_map(|line| line.trim().strip_prefix("ringfort init ")).unwrap();
    run_in(directory.path(), &format!("init {line} --config-dir .")).exits(0);
    let settings =
        check(&directory.path().join("cluster/nodes/a"), "ringfort.toml").exits(0).json();
    assert_eq!(settings["settings"]["listen.advertise_peer"]["value"], "a.example.org:7401");
}
