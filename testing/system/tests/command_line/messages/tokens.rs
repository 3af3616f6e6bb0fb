//! The tokens that `kv watch` and `subscribe` print.

use std::time::Duration;

use ringfort_testkit::command_line::{Target, executable, finish};
use ringfort_testkit::{Process, Router, wait_until};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The complete lines of this type.
fn lines_of(text: &str, kind: &str) -> Vec<Value> {
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["type"] == kind).collect()
}

/// Waits until a command has printed this many lines of progress, and returns the last token.
fn await_progress(process: &Process, count: usize) -> String {
    let line = wait_until("progress", TIMEOUT, || {
        Ok(lines_of(&process.log_text(), "progress").into_iter().nth(count - 1))
    });
    line.unwrap()["token"].as_str().unwrap().to_owned()
}

#[test]
fn the_token_of_a_quiet_channel_advances_in_json_only() {
    let target = Target::start();
    let start = |arguments: &[&str], log: &str| {
        Process::start(target.command(arguments), &target.server.home().join(log)).unwrap()
    };
    let plain = start(&["subscribe", "{a}quiet"], "plain.log");
    let mut quiet = start(&["subscribe", "{a}quiet", "--count", "1", "-o", "json"], "quiet.log");
    let busy = start(&["subscribe", "{a}busy", "-o", "json"], "busy.log");
    await_progress(&busy, 1);
    await_progress(&quiet, 1);
    let printed = lines_of(&quiet.log_text(), "progress").len();
    target.run(&["publish", "{a}busy", "other"]).exits(0);
    let token = await_progress(&quiet, printed + 1);
    assert_eq!(plain.log_text(), "");

    target.run(&["publish", "{a}quiet", "news"]).exits(0);
    assert!(quiet.wait(TIMEOUT).unwrap().success());
    assert_eq!(lines_of(&quiet.log_text(), "message").len(), 1);
    let resumed = target.run(&["subscribe", "{a}quiet", "--from", &token, "--count", "1"]).exits(0);
    assert!(resumed.text().ends_with("\tnews\n"), "{resumed:?}");
}

#[test]
fn the_token_of_each_line_leads_to_the_next_change() {
    let target = Target::start();
    let router =
        Router::start(&[target.server.port()], |options| options.binary(executable())).unwrap();
    for (watch, write, names) in [
        ("subscribe news", "publish", ["news"; 4]),
        ("kv watch --prefix k", "kv put", ["k1", "k2", "k1", "k3"]),
    ] {
        let command = |line: &str| target.command(&Vec::from_iter(line.split(' ')));
        let log = target.server.home().join(format!("{}.log", names[0]));
        let first =
            await_progress(&Process::start(command(&format!("{watch} -o json")), &log).unwrap(), 1);
        for (value, name) in names.iter().enumerate() {
            finish(command(&format!("{write} {name} {value}")), b"").exits(0);
        }
        for port in [target.server.port(), router.port()] {
            let mut token = first.clone();
            let mut values = names.map(|_| {
                let line =
                    format!("{watch} --from {token} --count 1 -o json --endpoint 127.0.0.1:{port}");
                let ran = finish(command(&line), b"").exits(0);
                let line: Value = serde_json::from_str(ran.text().lines().last().unwrap()).unwrap();
                token = line["token"].as_str().unwrap().to_owned();
                line["value"].as_str().unwrap().to_owned()
            });
            values.sort();
            assert_eq!(values, ["0", "1", "2", "3"], "{watch}");
        }
    }
}
