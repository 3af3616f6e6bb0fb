//! Job queues in backups and mirrors.

use ringfort_testkit::ServerOptions;
use ringfort_testkit::http::Request;
use serde_json::{Value, json};

use super::support::Pair;
use crate::command_line::backup::support::{Shell, single, until};

/// Leaves a stream with one dead, one waiting, one pending, one delayed and one new message. One message is missed, and one is finished.
fn fill(shell: &Shell<'_>, name: &str) {
    let post =
        |route: &str, body: Value| shell.post(&format!("/v1/streams/{name}{route}"), &body).json();
    let put = |route: &str, body: Value| {
        let (target, body) = (format!("/v1/streams/{name}{route}"), body.to_string());
        let headers = &[("Content-Type", "application/json")];
        let request = Request { method: "PUT", target: &target, headers, body: body.as_bytes() };
        assert_eq!(shell.http().send(&request).unwrap().status, 200);
    };
    put("/settings", json!({"retain": "unacknowledged"}));
    put("/groups/g", json!({"max_deliveries": 2}));
    for query in ["", "", "?delay=1ms", "", "", "?delay=1h"] {
        post(query, json!("job"));
    }
    post("/trim", json!({"before": 2}));
    let step = |route: &str, mut body: Value| {
        let claimed = post("/groups/g/claim?wait=20s&lease=1h", json!({}));
        body["receipts"] = json!([claimed["items"][0]["receipt"]]);
        assert_eq!(post(&format!("/groups/g/{route}"), body)["results"][0]["status"], 200);
    };
    step("release", json!({}));
    step("release", json!({}));
    step("release", json!({"delay": "1h"}));
    step("ack", json!({}));
    step("extend", json!({}));
    post("", json!("job"));
}

fn check(shell: &Shell<'_>, name: &str) {
    let info = shell.http().get(&format!("/v1/streams/{name}/info")).unwrap().json();
    let counts = ["backlog", "pending", "waiting", "dead", "missed", "max_deliveries"]
        .map(|count| &info["groups"][0][count]);
    assert_eq!(
        json!([counts, info["messages"], info["delayed"], info["retain"]]),
        json!([[2, 1, 1, 1, 1, 2], 5, 1, "unacknowledged"])
    );
    // The lease of the pending message has ended, and the delays have not.
    let claimed =
        shell.post(&format!("/v1/streams/{name}/groups/g/claim?limit=9"), &json!({})).json();
    assert_eq!(
        Vec::from_iter(claimed["items"].as_array().unwrap().iter().map(|item| &item["deliveries"])),
        [2, 1]
    );
}

#[test]
fn the_first_backup_with_a_queue_is_restored() {
    let (home, nodes) = (tempfile::tempdir().unwrap(), single());
    let fixtures =
        ringfort_testkit::binary::workspace_dir().unwrap().join("crates/backup/fixtures");
    std::os::unix::fs::symlink(fixtures, home.path().join("f")).unwrap();
    let shell = Shell::new(home.path(), nodes.ports());
    shell.ok("backup restore f/queue-v1.rfb --with-expired");
    check(&shell, "jobs");
}

#[test]
fn a_switchover_and_a_restore_keep_the_state_of_every_message() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    fill(&Shell::new(home.path(), east.ports()), "copied");
    let pair = Pair::start(home.path(), &east, &west);
    fill(&pair.east, "followed");
    pair.west.ok("mirror switchover --yes");
    pair.west.ok("backup create b/");
    check(&pair.west, "copied");
    check(&pair.west, "followed");
    pair.west.ok("backup restore b/ --replace --yes");
    check(&pair.west, "copied");
    check(&pair.west, "followed");
}

#[test]
fn a_switchover_and_a_restore_keep_errors_and_cancellations() {
    let (home, east, west) = (tempfile::tempdir().unwrap(), single(), single());
    let pair = Pair::start(home.path(), &east, &west);
    let post =
        |route: &str, body| pair.east.post(&format!("/v1/streams/jobs{route}"), &body).json();
    for query in ["", "?delay=1h", "?delay=1h"] {
        post(query, json!("job"));
    }
    let receipt = &post("/groups/g/claim", json!({}))["items"][0]["receipt"];
    post("/groups/g/release", json!({"receipts": [receipt], "error": "e".repeat(2000)}));
    assert_eq!(post("/groups/g/discard", json!({"ids": [2]}))["results"][0]["status"], 200);
    let first = |shell: &Shell<'_>, state: &str| {
        shell.http().get(&format!("/v1/streams/jobs/groups/g/{state}")).unwrap().json()["items"][0]
            .clone()
    };
    let failed = first(&pair.east, "waiting");
    assert_eq!(failed["error"], "e".repeat(1024));
    for command in
        ["mirror switchover --yes", "backup create b/", "backup restore b/ --replace --yes"]
    {
        pair.west.ok(command);
        assert_eq!(first(&pair.west, "waiting"), failed, "{command}");
        assert_eq!(first(&pair.west, "delayed")["id"], 3, "{command}");
        let found = pair.west.http().get("/v1/streams/jobs/messages/3").unwrap().json();
        assert_eq!(found["groups"][0]["state"], "delayed", "{command}");
    }
}

#[test]
fn a_mirror_with_a_lower_feature_level_gets_no_data_until_its_upgrade() {
    let (home, east) = (tempfile::tempdir().unwrap(), single());
    let primary = Shell::new(home.path(), east.ports());
    let mut held = ServerOptions::new().holding_upgrade().start().unwrap();
    let mirror = Shell::new(home.path(), vec![held.port()]);
    fill(&primary, "jobs");
    mirror.ok(&format!("mirror start --from http://127.0.0.1:{}", east.ports()[0]));
    for shell in [&mirror, &primary] {
        let status = || String::from_utf8(shell.run("mirror status -o json").stdout).unwrap();
        until("the remedy", || status().contains("upgrade the mirror"));
    }
    mirror.becomes("copying");
    held.kill().unwrap();
    held.restart_with(|options| options.unset("cluster.hold_upgrade")).unwrap();
    mirror.becomes("following");
    mirror.catches_up();
    until("a switchover to be possible", || primary.run("mirror switchover --dry-run").code == 0);
}

#[test]
fn a_switchover_waits_until_the_primary_has_the_level_of_its_mirror() {
    let (home, west) = (tempfile::tempdir().unwrap(), single());
    let mirror = Shell::new(home.path(), west.ports());
    let held = ServerOptions::new().holding_upgrade().start().unwrap();
    let primary = Shell::new(home.path(), vec![held.port()]);
    mirror.ok(&format!("mirror start --from http://127.0.0.1:{}", held.port()));
    mirror.becomes("following");
    until("the refusal", || {
        let output = primary.run("mirror switchover --dry-run");
        assert_ne!(output.code, 0);
        output.stderr.contains("finish this cluster's upgrade first")
    });
}
