//! Certificates that `ringfort certs` creates.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use ringfort_testkit::command_line::{Ran, run, run_in};
use serde_json::json;

/// Checks a configuration in which a node uses the files of another one.
fn check(dir: &Path, node: &str, files_of: &str) -> Ran {
    let file = dir.join("node.toml");
    let path = |name: String| dir.join(name).display().to_string();
    let text = format!(
        "[node]\nid = {node:?}\ndata_dir = {:?}\n[security]\npeer_ca = {:?}\npeer_cert = {:?}\npeer_key = {:?}\n",
        path("data".into()),
        path("ca.pem".into()),
        path(format!("{files_of}.pem")),
        path(format!("{files_of}.key")),
    );
    std::fs::write(&file, text).unwrap();
    run(&["check-config", file.to_str().unwrap()])
}

#[test]
fn nodes_accept_the_certificates_and_a_second_run_keeps_them() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("certs");
    let dir_text = dir.to_str().unwrap();
    let init = ["certs", "init", "a", "node-2", "--dir", dir_text];
    let created = run(&init).exits(0);
    assert_eq!(created.text().lines().count(), 3, "{created:?}");
    for node in ["a", "node-2"] {
        check(&dir, node, node).exits(0);
        let mode = std::fs::metadata(dir.join(format!("{node}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    let refused = check(&dir, "a", "node-2").exits(2);
    assert!(refused.stderr.contains("node-2"), "{refused:?}");

    let read = |name: &str| std::fs::read(dir.join(name)).unwrap();
    let (ca, a) = (read("ca.pem"), read("a.pem"));
    let again = run(&["certs", "init", "a", "node-2", "c", "--dir", dir_text]).exits(0);
    assert_eq!(again.text(), format!("{dir_text}/c.pem\n"));
    check(&dir, "c", "c").exits(0);
    run(&["certs", "issue", "a", "--dir", dir_text]).exits(0);
    assert_ne!(read("a.pem"), a);
    assert_eq!(read("ca.pem"), ca);
    check(&dir, "a", "a").exits(0);
}

/// The key of the authority can stay where no node reads it.
#[test]
fn the_key_of_the_authority_may_be_elsewhere_and_is_needed_for_new_certificates() {
    let home = tempfile::tempdir().unwrap();
    let (dir, key) = (home.path().join("certs"), home.path().join("ca.key"));
    let arguments = ["--dir", dir.to_str().unwrap(), "--ca-key", key.to_str().unwrap()];
    let certs = |first: &[&str]| run(&[&["certs"], first, &arguments].concat());
    assert!(certs(&["issue", "a"]).exits(2).stderr.contains("run certs init first"));
    certs(&["init", "a"]).exits(0);
    assert!(key.exists() && !dir.join("ca.key").exists());
    std::fs::remove_file(&key).unwrap();
    certs(&["init", "a"]).exits(0);
    assert!(certs(&["init", "b"]).exits(3).stderr.contains("ca.key"));
    assert!(certs(&["init", "b/c"]).exits(2).stderr.contains("b/c"));
}

fn shown(home: &Path, file: &str) -> serde_json::Value {
    run_in(home, &format!("certs show certs/{file}.pem -o json")).exits(0).json()["certificates"][0]
        .take()
}

#[test]
fn a_renewal_keeps_the_hosts_and_a_user_is_no_node() {
    let home = tempfile::tempdir().unwrap();
    let (home, dir) = (home.path(), home.path().join("certs"));
    run_in(home, "certs init a 7 --host db.example.org,192.0.2.1 --user a --user ../ä").exits(0);
    run_in(home, "certs issue a --days 30").exits(0).says("--serial");
    let node = shown(home, "a");
    assert_eq!(
        node["names"],
        json!(["a", "db.example.org", "192.0.2.1", "localhost", "127.0.0.1", "::1"])
    );
    assert!(matches!(node["days_left"].as_i64(), Some(29 | 30)), "{node}");
    assert_eq!(shown(home, "users/..%2F%C3%A4")["names"], json!(["user:..%2F%C3%A4"]));
    check(&dir, "7", "7").exits(0);
    check(&dir, "a", "users/a").exits(2);
    assert_eq!(dir.join("users/a.key").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(run_in(home, "certs show").exits(0).text().matches("days left").count(), 5);
    for wrong in [
        "issue",
        "issue ca",
        "issue a --host a:1",
        "issue a --ca-key certs/a.key",
        "show certs/a.key",
    ] {
        run_in(home, &format!("certs {wrong}")).exits(2);
    }
}

#[test]
fn revocations_add_up_and_leave_those_of_another_authority() {
    let home = tempfile::tempdir().unwrap();
    let (home, list) = (home.path(), home.path().join("certs/ca.crl"));
    let certs = |line: &str| run_in(home, &format!("certs {line}"));
    certs("init a b c").exits(0);
    certs("init a --dir certs/old").exits(0);
    certs("revoke certs/old/a.pem --dir certs/old").exits(0);
    let both = [&list, &home.join("certs/old/ca.crl")].map(|path| std::fs::read(path).unwrap());
    std::fs::write(&list, both.concat()).unwrap();
    certs("revoke certs/a.pem").exits(0);
    certs(&format!("revoke --serial {}", shown(home, "b")["serial"].as_str().unwrap())).exits(0);
    certs("init a").exits(0);
    certs("revoke certs/a.pem").exits(0).says("revoked certificates: 2");
    for wrong in ["certs/old/a.pem", "certs/ca.pem", "--serial xyz"] {
        certs(&format!("revoke certs/c.pem {wrong}")).exits(2);
    }
    let states = ["a", "b", "old/a", "c"].map(|file| shown(home, file)["state"].take());
    assert_eq!(states, ["revoked", "revoked", "revoked", "valid"]);
    std::fs::write(&list, "damaged").unwrap();
    certs("revoke certs/c.pem").exits(2).says("ca.crl");
}
