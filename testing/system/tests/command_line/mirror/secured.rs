//! A mirror over TLS, with users.

use prost::Message;
use ringfort_request::{
    BACKUP_MEDIA_TYPE, BackupCall, BackupPage, BackupRead, BackupStep, MirrorReader, Promotion,
};
use ringfort_testkit::command_line::{executable, run_in};
use ringfort_testkit::http::Request;
use ringfort_testkit::{Cluster, ServerOptions};

use crate::command_line::backup::support::{Shell, cluster, until};

#[test]
fn a_mirror_takes_the_users_of_its_source_over_tls() {
    let home = tempfile::tempdir().unwrap();
    let file = |name: &str| home.path().join(name).to_str().unwrap().to_owned();
    run_in(home.path(), "certs init east west --dir .").exits(0);
    for name in ["root", "mirror", "app"] {
        std::fs::write(file(name), format!("the password of {name}\r\n")).unwrap();
    }
    let nodes = ["east", "west"].map(|name| {
        let options = ServerOptions::new()
            .binary(executable())
            .set("node.id", name)
            .set("mirror.user", "mirror");
        let files = [
            ("security.client_cert", format!("{name}.pem")),
            ("security.client_key", format!("{name}.key")),
            ("mirror.ca", "ca.pem".into()),
            ("mirror.password_file", "mirror".into()),
        ];
        let mut node = files
            .iter()
            .fold(options, |options, (key, name)| options.set(key, &file(name)))
            .prepare()
            .unwrap();
        node.spawn().unwrap();
        node
    });
    let urls = [0, 1].map(|site| format!("https://127.0.0.1:{}", nodes[site].port()));
    let run = |site: usize, user: &str, line: &str| {
        run_in(
            home.path(),
            &format!(
                "{line} --user {user} --password-file {user} --ca ca.pem --endpoint {}",
                urls[site]
            ),
        )
    };
    until("the nodes", || (0..2).all(|site| run(site, "root", "health").code == 0));
    run_in(
        home.path(),
        &format!("auth enable --password-file root --ca ca.pem --endpoint {}", urls[0]),
    )
    .exits(0);
    let start = format!("mirror start --from {}", urls[0]);
    run(1, "root", &start).exits(3).says("mirror.user");
    for line in [
        "auth role add mirror --allow backup",
        "auth role add app --read-write app/ --allow cluster",
        "auth user add mirror --role mirror --new-password-file mirror",
        "auth user add app --role app --new-password-file app",
        "auth user add leaver --role app --new-password-file app",
        "kv put app/k v",
    ] {
        run(0, "root", line).exits(0);
    }
    assert!(!run(1, "root", &start).exits(0).stderr.contains("warning"));
    until("the copy", || run(1, "app", "kv get app/k --stale").code == 0);
    run_in(home.path(), &format!("kv get app/k --stale --ca ca.pem --endpoint {}", urls[1]))
        .exits(3)
        .says("credentials");
    run(1, "app", "mirror resync --yes").exits(3).says("backup");
    run(1, "mirror", "mirror promote --accept-loss").exits(3).says("cluster");
    run(1, "root", "auth user remove leaver --yes").exits(3).says("not_primary");
    run(0, "root", "auth user remove leaver --yes").exits(0);
    run(1, "app", "mirror switchover --yes").exits(0);
    run(1, "root", "auth user show leaver").exits(1);
    run(1, "app", "kv put app/k w").exits(0);
    until("the way back", || run(0, "app", "kv get app/k --stale").text() == "w");
}

/// Both forward calls of their own to other nodes, which refuse those without a user.
#[test]
fn a_mirror_and_scheduled_backups_work_on_three_nodes_with_authentication() {
    let home = tempfile::tempdir().unwrap();
    let file = |name: &str| home.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(file("root"), "the password of root").unwrap();
    let sites = ["east/", "west/"].map(|target| {
        Cluster::start(3, 3, |_, options| {
            options
                .binary(executable())
                .set("security.root_password_file", &file("root"))
                .set("mirror.user", "mirror")
                .set("mirror.password_file", &file("root"))
                .set("backup.target", &file(target))
        })
        .unwrap()
    });
    let [east, west] = sites.each_ref().map(|nodes| Shell {
        environment: vec![
            ("RINGFORT_USER", "root".into()),
            ("RINGFORT_PASSWORD_FILE", file("root")),
        ],
        ..Shell::new(home.path(), nodes.ports())
    });
    for target in ["east/", "west/"] {
        until("a scheduled backup", || east.run(&format!("backup verify {target}")).code == 0);
    }
    east.ok("auth role add mirror --allow backup");
    east.ok("auth user add mirror --role mirror --new-password-file root");
    east.ok("kv put k v");
    // The user `mirror` only reads backups, so it may not fence the primary.
    let headers = &[
        ("Content-Type", BACKUP_MEDIA_TYPE),
        ("Authorization", "Basic bWlycm9yOnRoZSBwYXNzd29yZCBvZiByb290"),
    ];
    let step = Some(BackupStep::Promotion(Promotion::default()));
    let body = &BackupCall { step, ..BackupCall::default() }.encode_to_vec();
    let request = Request { method: "POST", target: "/v1/backup", headers, body };
    until("the refusal", || east.http().send(&request).unwrap().status == 403);
    // The command waits only 15 s for the copy of the users, and then fails and has to be repeated.
    let start = format!("mirror start --from {}", super::support::url(east.ports[0]));
    until("the pairing", || west.run(&start).code == 0);
    until("the copy", || west.run("kv count --stale").text().trim() == "1");
    west.run("backup restore east/ --replace --yes").exits(3).says("primary");
    west.run("auth disable --yes").exits(3).says("primary");
    east.ok("mirror switchover --yes");
    assert_eq!(west.ok("kv get k").text(), "v");
}

#[test]
fn writers_wait_only_for_the_user_of_the_paired_mirror() {
    const ROOT: &str = "Basic cm9vdDp0aGUgcGFzc3dvcmQgb2Ygcm9vdA==";
    const MIRROR: &str = "Basic bWlycm9yOnRoZSBwYXNzd29yZCBvZiByb290";
    let home = tempfile::tempdir().unwrap();
    let password = home.path().join("root").to_str().unwrap().to_owned();
    std::fs::write(&password, "the password of root").unwrap();
    let sites = [(); 2].map(|()| {
        cluster(1, |_, options| {
            options
                .set("cluster.shards", "1")
                .set("history.max_bytes", "64KiB")
                .set("mirror.user", "mirror")
                .set("mirror.password_file", &password)
        })
    });
    let [east, west] = sites.each_ref().map(|nodes| Shell::new(home.path(), nodes.ports()));
    east.ok("auth role add mirror --allow backup");
    east.ok("auth user add mirror --role mirror --new-password-file root");
    east.ok("auth enable --password-file root");
    let as_root =
        |site: &Shell<'_>, line| site.run(&format!("{line} --user root --password-file root"));
    let start = format!("mirror start --from {}", super::support::url(east.ports[0]));
    until("the pairing", || as_root(&west, start.clone()).code == 0);
    as_root(&west, "mirror stop".into()).exits(0);

    let delays_writes = |user| {
        let read = |after| {
            let mirror = Some(MirrorReader { is_awaited: true, ..MirrorReader::default() });
            let (keep_ms, mirror_level) = (60_000, ringfort_types::FeatureLevel::NEWEST.0.into());
            let read = BackupRead {
                after,
                mirror,
                keep_ms,
                mirror_level,
                ..BackupRead::of_this_version()
            };
            let call = BackupCall { step: Some(BackupStep::Read(read)), ..BackupCall::default() };
            let headers = &[("Content-Type", BACKUP_MEDIA_TYPE), ("Authorization", user)];
            let request = Request {
                method: "POST",
                target: "/v1/backup",
                headers,
                body: &call.encode_to_vec(),
            };
            let answer = east.http().send(&request).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
            BackupPage::decode(&answer.body[..]).unwrap()
        };
        read(Some(read(None).through));
        let mut writer = east.http().with_header("Authorization", ROOT);
        // The first write leaves more than half of the history unread.
        for value in [&vec![0; 40 << 10][..], b"v"] {
            assert_eq!(writer.put("k", value).unwrap().status, 200);
        }
        read(None).has_delayed_writes
    };
    until("a delay for the paired mirror", || delays_writes(MIRROR));
    assert!(!delays_writes(ROOT));
}
