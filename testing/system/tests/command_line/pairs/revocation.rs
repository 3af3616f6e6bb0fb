//! A revocation ends what its user has begun.

use std::path::Path;
use std::time::Duration;

use ringfort_testkit::Cluster;
use ringfort_testkit::http::{HttpClient, Request};

use super::waiting::Waiting;
use crate::command_line::backup::support::{Shell, cluster, until};

/// A node with authentication. The user `app` may use all keys, and is also the user of a mirror.
fn secured(home: &Path) -> Cluster {
    let password = home.join("password");
    std::fs::write(&password, "the password of all users").unwrap();
    let nodes = cluster(1, |_, options| {
        options.set("mirror.user", "app").set("mirror.password_file", password.to_str().unwrap())
    });
    Shell::new(home, nodes.ports()).ok("auth enable --password-file password");
    let root = shell(home, &nodes, "root");
    root.run("auth role add app --read-write=").exits(2).says("--all-keys");
    root.ok("auth role add app --all-keys --read-write= --allow backup --allow metrics");
    root.ok("auth user add app --role app --new-password-file password");
    nodes
}

fn shell<'a>(home: &'a Path, nodes: &Cluster, user: &str) -> Shell<'a> {
    let environment =
        vec![("RINGFORT_USER", user.into()), ("RINGFORT_PASSWORD_FILE", "password".into())];
    Shell { environment, ..Shell::new(home, nodes.ports()) }
}

/// Returns a function that creates clients with a token of the shell's user.
fn clients(shell: &Shell<'_>) -> impl Fn() -> HttpClient + use<> {
    let (port, token) =
        (shell.ports[0], format!("Bearer {}", shell.ok("auth token").text().trim()));
    move || HttpClient::new(port).with_header("Authorization", &token)
}

#[test]
fn a_narrowed_role_ends_waiting_requests_and_hides_remembered_answers() {
    let home = tempfile::tempdir().unwrap();
    let nodes = secured(home.path());
    let [root, app] = ["root", "app"].map(|user| shell(home.path(), &nodes, user));
    let client = clients(&app);
    let session = client().call("POST", "/v1/sessions").unwrap().json()["session"].take();
    let session = format!("{}, 1, 1", session.as_str().unwrap());
    let increments = || {
        [("Idempotency-Key", "once"), ("Ringfort-Session", &session)].map(|identity| {
            let (target, headers) = ("/v1/increment/n", &[identity]);
            client().send(&Request { method: "POST", target, headers, body: b"" }).unwrap().status
        })
    };
    assert_eq!(increments(), [200; 2]);
    let waiting = Waiting::start(&client);

    root.ok("auth role set app --replace --all-keys --write=");
    for line in ["kv put idle secret", "publish idle secret", "stream add idle secret"] {
        root.ok(line);
    }
    waiting.end_with("permission_denied");
    assert_eq!(increments(), [403; 2]);
    // The refused claim has taken no message.
    let claimed = clients(&root)().call("POST", "/v1/streams/idle/groups/g/claim").unwrap().json();
    assert_eq!(claimed["items"][0]["deliveries"], 1, "{claimed}");
}

#[test]
fn a_narrowed_role_stops_locks_backups_imports_and_mirrors() {
    let home = tempfile::tempdir().unwrap();
    let (east, west) = (secured(home.path()), secured(home.path()));
    let [root, app] = ["root", "app"].map(|user| shell(home.path(), &east, user));
    let mirror = shell(home.path(), &west, "root");
    root.ok("kv put key earlier");
    mirror.ok(&format!("mirror start --yes --from http://127.0.0.1:{}", root.ports[0]));
    until("the copy", || mirror.run("kv get key --stale").code == 0);
    let backup = app.spawn("backup create b --continuous --point-every 200ms");
    until("the full backup", || backup.log_text().contains("backed up"));
    let holder = app.spawn("lock name --ttl 6s -- sleep 600");
    until("the lock", || root.run("kv get name").code == 0);
    let contender = app.spawn("lock name -- true");
    until("the contender", || contender.log_text().contains("waiting"));
    app.ok("kv export keys.jsonl --prefix key");

    // The mirror follows as `app`, so it can no longer read this change.
    root.run("auth role set app --replace --read other").exits(4).says("has not confirmed");
    root.ok("kv put key later");
    app.run("kv import keys.jsonl").exits(3).says("permission_denied");
    for mut process in [backup, holder, contender] {
        let (status, log) = (process.wait(Duration::from_secs(60)).unwrap(), process.log_text());
        assert!(status.code() == Some(3) && log.contains("permission_denied"), "{status}: {log}");
    }
    until("the mirror's warning", || {
        mirror.ok("mirror status").text().contains("permission_denied")
    });
    assert_eq!(mirror.ok("kv get key --stale").text(), "earlier");
    root.ok("backup restore b --prefix key --into restored");
    assert_eq!(root.ok("kv get restored").text(), "earlier");

    // The mirror confirms this change in time only if it retries soon.
    assert!(matches!(root.run("auth role set app --replace --allow backup").code, 0 | 4));
    until("the mirror to follow again", || mirror.ok("kv get key --stale").text() == "later");
}

#[test]
fn an_export_fails_if_its_role_is_narrowed_meanwhile() {
    use std::io::BufRead;

    let home = tempfile::tempdir().unwrap();
    let nodes = secured(home.path());
    let [root, app] = ["root", "app"].map(|user| shell(home.path(), &nodes, user));
    // A page ends at 4 MiB, and an export whose reader stalls fetches at most three pages.
    let mut client = clients(&root)();
    for key in (0..20).map(|number| format!("kept/{number}")).chain(["revoked".into()]) {
        assert_eq!(client.put(&key, &vec![b'x'; 1 << 20]).unwrap().status, 200);
    }
    let mut command = app.command("kv export");
    let mut export = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut rows = std::io::BufReader::new(export.stdout.take().unwrap()).lines();
    rows.next().unwrap().unwrap();
    root.ok("auth role set app --replace --read kept/");
    assert!(rows.count() < 20);
    assert_eq!(export.wait().unwrap().code(), Some(3));
}
