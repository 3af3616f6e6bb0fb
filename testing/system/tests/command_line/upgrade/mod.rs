//! An upgrade that is held and finished, and a zone that is changed, by the commands that the status names.

mod answers;
mod clusters;
mod directories;
mod released;

use std::time::Duration;

use ringfort_testkit::command_line::Target;
use ringfort_testkit::{ServerOptions, wait_until};

/// Waits until the text of the status meets a condition, and returns it.
fn await_status(target: &Target, holds: impl Fn(&str) -> bool) -> String {
    wait_until("the status", Duration::from_secs(60), || {
        let text = target.run(&["cluster", "status"]).text().to_owned();
        Ok(holds(&text).then_some(text))
    })
    .unwrap()
}

#[test]
fn a_held_upgrade_survives_a_restart_and_ends_by_the_command() {
    let mut target = Target::with(ServerOptions::holding_upgrade);
    await_status(&target, |text| text.contains("feature level 7 of 8"));
    assert!(target.server.terminate().unwrap().success());
    target.server.spawn().unwrap();
    target.server.await_ready().unwrap();
    target.run(&["cluster", "upgrade", "finish"]).exits(2).says("confirm with --yes");
    let plan = target.run(&["cluster", "upgrade", "finish", "--dry-run"]).exits(0);
    assert!(plan.text().contains("from 7 to 8"), "{plan:?}");
    let status = target.run(&["cluster", "status"]).exits(0);
    assert!(
        status.text().contains("held by a until `ringfort cluster upgrade finish`"),
        "{status:?}"
    );

    target.run(&["cluster", "upgrade", "finish", "--yes"]).exits(0);
    let status = target.run(&["cluster", "status", "-o", "json"]).exits(0).json();
    assert_eq!(status["upgrade"]["feature_level"], 8, "{status}");
    assert_eq!(status["nodes"][0]["version"], ringfort_server::VERSION);
    wait_until("the log to say that the way back has closed", Duration::from_secs(60), || {
        Ok(target
            .server
            .log_text()
            .contains("rose from 7 to 8: there is no way back")
            .then_some(()))
    })
    .unwrap();
}

#[test]
fn the_warnings_about_zone_and_capacity_name_commands_that_end_them() {
    let mut target = Target::start();
    target.server.kill().unwrap();
    target
        .server
        .set_options(|options| options.set("node.zone", "rack-2").set("node.capacity", "2.5"));
    target.server.spawn().unwrap();
    target.server.await_ready().unwrap();
    let status = || target.run(&["cluster", "status", "-o", "json"]).exits(0).json();
    let remedies = || {
        let warnings = status()["warnings"].to_string();
        let quoted =
            warnings.split('`').filter(|part| part.starts_with("ringfort cluster set-node"));
        quoted.map(str::to_owned).collect::<Vec<_>>()
    };
    let named = remedies();
    assert_eq!(named.len(), 2, "{}", status());
    for remedy in named {
        target.run(&remedy.split(' ').skip(1).collect::<Vec<_>>()).exits(0);
    }
    let node = &status()["nodes"][0];
    assert!(node["zone"] == "rack-2" && node["capacity"] == 2.5, "{node}");
    assert_eq!(remedies(), Vec::<String>::new());
    target.run(&["cluster", "set-node", "a"]).exits(2);
    target.run(&["cluster", "set-node", "a", "--capacity", "NaN"]).exits(2);
}
