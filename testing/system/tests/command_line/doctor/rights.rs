//! What the doctor shows to which user, and what its bundle leaves out.

use std::io::Read;
use std::time::Duration;

use ringfort_testkit::command_line::{executable, run_in};
use ringfort_testkit::{Cluster, wait_until};

use super::TIMEOUT;

const PASSWORD: &str = "a secret password";

#[test]
fn keys_need_the_right_to_read_them_and_a_bundle_has_none() {
    let home = tempfile::tempdir().unwrap();
    let password = home.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    let mut cluster = Cluster::start(3, 3, |_, options| {
        let options = options
            .for_failover()
            .binary(executable())
            .set("security.root_password_file", password.to_str().unwrap());
        let options = options
            .set("security.auth_staleness", "3s")
            .set("logging.level", "debug")
            .set("tracing.keys", "true");
        options.environment("OTEL_EXPORTER_OTLP_HEADERS", "authorization=secret-header")
    })
    .unwrap();
    let port = cluster.node(0).port();
    let run = |user: &str, line: &str| {
        run_in(
            home.path(),
            &format!("{line} --user {user} --password-file password --endpoint 127.0.0.1:{port}"),
        )
    };
    for line in [
        "auth role add watch --allow cluster --read open/",
        "auth user add watch --role watch --new-password-file password",
        "kv put open/key secret-value",
        "kv put secret-key secret-value",
    ] {
        wait_until(line, TIMEOUT, || Ok((run("root", line).code == 0).then_some(()))).unwrap();
    }
    run("watch", "kv get secret-audited").exits(3);
    let shown = |user| run(user, "requests --limit 100").exits(0).text().to_owned();
    assert!(shown("root").contains("secret-key"));
    assert!(
        shown("watch").contains("open/key") && !shown("watch").contains("secret"),
        "{}",
        shown("watch")
    );

    run("root", "doctor --bundle missing/report.tar.gz").exits(2).says("cannot be written");
    run("root", "doctor --bundle report.tar.gz").says("wrote report.tar.gz");
    let file = std::fs::File::open(home.path().join("report.tar.gz")).unwrap();
    let (mut archive, mut names) =
        (tar::Archive::new(flate2::read::GzDecoder::new(file)), Vec::new());
    for entry in archive.entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        names.push(entry.path().unwrap().display().to_string());
        assert!(
            !text.is_empty() && !text.contains("secret") && !text.contains("open/key"),
            "{names:?}: {text}"
        );
    }
    assert!(
        names.len() == 11 && names.contains(&"ringfort-bundle/processes/n2/log.txt".into()),
        "{names:?}"
    );

    // Without a majority a node soon trusts no credentials. Its readiness still names the missing nodes.
    cluster.kill(1).unwrap();
    cluster.kill(2).unwrap();
    let is_blind = || {
        Ok(Some(run("root", "doctor"))
            .filter(|ran| ran.text().contains("it runs, but cannot serve")))
    };
    let ran = wait_until("outdated users", Duration::from_secs(60), is_blind).unwrap().exits(1);
    assert!(ran.text().contains("n1") && ran.text().contains("n2"), "{}", ran.text());
}
