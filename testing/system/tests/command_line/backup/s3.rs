//! Backups in MinIO, a real server of S3.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Process, free_ports};

use super::support::{Bank, Shell, single, until};

fn start(home: &Path, ports: &[u16]) -> Process {
    std::fs::create_dir_all(home.join("s3/bucket")).unwrap();
    let mut command = Command::new("minio");
    let [api, console] = [0, 1].map(|at| format!("127.0.0.1:{}", ports[at]));
    command
        .args(["server", "s3", "--quiet", "--address", &api, "--console-address", &console])
        .current_dir(home);
    command
        .envs([
            ("MINIO_ROOT_USER", "tester"),
            ("MINIO_ROOT_PASSWORD", "not a secret"),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
        ])
        .env("HOME", home);
    let server = Process::start(command, &home.join("minio.log")).expect("minio is installed");
    until("MinIO", || {
        HttpClient::new(ports[0])
            .get("/minio/health/cluster")
            .is_ok_and(|answer| answer.status == 200)
    });
    server
}

fn environment(port: u16) -> Vec<(&'static str, String)> {
    vec![
        ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "not a secret".into()),
        ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{port}")),
    ]
}

/// Sends a signed request that Ringfort has no command for.
fn put(port: u16, path: &str, arguments: &[&str]) {
    let output = Command::new("curl")
        .args(["--silent", "--fail-with-body", "--max-time", "30", "--request", "PUT"])
        .args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "tester:not a secret"])
        .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
        .args(arguments)
        .arg(format!("http://127.0.0.1:{port}/{path}"))
        .output()
        .expect("curl is installed");
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs minio and curl"]
fn a_bucket_with_object_lock_and_a_foreign_object_takes_backups() {
    let (home, ports, nodes) = (tempfile::tempdir().unwrap(), free_ports(2).unwrap(), single());
    let _server = start(home.path(), &ports);
    put(ports[0], "locked", &["--header", "x-amz-bucket-object-lock-enabled: true"]);
    put(ports[0], "locked/b/two%0Alines.rfb", &["--data", "foreign"]);
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    put(ports[0], "locked?object-lock=", &["--data", lock]);
    let shell =
        Shell { environment: environment(ports[0]), ..Shell::new(home.path(), nodes.ports()) };
    shell.ok("backup create s3://locked/b --keep 1");
    // The next upload has several parts.
    shell.fill("large/", 20, 1 << 20);
    shell.ok("backup create s3://locked/b --keep 1");
    assert_eq!(shell.backups("s3://locked/b").len(), 1);
    shell.ok("backup verify s3://locked/b");
    shell.run("backup list s3://locked/b?region=x").exits(2).says("no query");
}

#[test]
#[ignore = "needs minio"]
fn after_a_failed_upload_the_newest_point_is_whole() {
    let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(2).unwrap());
    let mut server = start(home.path(), &ports);
    let (source, target) = (single(), single());
    let [from, to] = [&source, &target].map(|nodes| Shell {
        environment: environment(ports[0]),
        ..Shell::new(home.path(), nodes.ports())
    });
    from.run("backup create s3://absent/b").exits(3).says("NoSuchBucket");
    let mut wrong = from.clone();
    wrong.environment.push(("AWS_SECRET_ACCESS_KEY", "wrong".into()));
    wrong.run("backup list s3://bucket/b").exits(3).says("SignatureDoesNotMatch");
    from.ok("backup create s3://bucket/one.rfb");
    from.run("backup create s3://bucket/one.rfb").exits(2).says("replaces no file");
    for _ in 0..2 {
        from.ok("backup create s3://bucket/b/c --keep 1");
    }
    assert_eq!(from.backups("s3://bucket/b/c").len(), 1);

    // Its upload has several parts.
    from.fill("large/", 40, 1 << 20);
    let bank = Bank::open(source.ports()[0]);
    let mut backup = from
        .spawn("backup create s3://bucket/b/c/ --continuous --point-every 200ms --retry-for 5s");
    bank.await_more(5);
    let least = bank.transfers();
    from.next_point("s3://bucket/b/c");

    server.kill().unwrap();
    assert_eq!(
        backup.wait(Duration::from_secs(90)).unwrap().code(),
        Some(3),
        "{}",
        backup.log_text()
    );
    assert!(backup.log_text().contains("cannot be written"), "{}", backup.log_text());
    drop(bank);

    let _server = start(home.path(), &ports);
    to.ok("backup restore s3://bucket/b/c");
    assert!(to.audit("bank/") >= least);
    assert!(to.values("large/") == from.values("large/"));
}
