//! Commands that run for longer than their first token is valid.

use std::fs::{rename, write};
use std::time::Duration;

use ringfort_testkit::command_line::{Target, finish};
use ringfort_testkit::{Process, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn long_commands_continue_with_a_renewed_token_file() {
    let target = Target::with(|options| options.set("security.token_ttl", "6s"));
    let home = target.server.home();
    let command = |line: &str| {
        let mut command = target.command(&Vec::from_iter(line.split(' ')));
        command.current_dir(home);
        command
    };
    let run = |line: &str| finish(command(line), b"");
    let root = |line: &str| {
        run(&format!("{line} --user root --password-file password --timeout 30s")).exits(0)
    };
    let renew = || {
        write(home.join("next"), root("auth token").stdout).unwrap();
        rename(home.join("next"), home.join("token")).unwrap();
    };
    write(home.join("password"), "a long password").unwrap();
    run("auth enable --password-file password").exits(0);
    root("stream add jobs first");
    renew();

    let lines = [
        "kv watch app --token-file token",
        "subscribe news --token-file token",
        "stream read jobs --follow --token-file token",
        "stream consume jobs --token-file token -- cat",
    ];
    let mut processes = Vec::from_iter(lines.iter().zip(0..).map(|(line, number)| {
        Process::start(command(line), &home.join(format!("command-{number}.log"))).unwrap()
    }));
    let mut await_all = |word: &str| {
        wait_until(word, TIMEOUT, || {
            renew();
            for write in ["kv put app", "publish news", "stream add jobs"] {
                root(&format!("{write} {word}"));
            }
            for process in &mut processes {
                assert!(process.poll()?.is_none(), "{}", process.log_text());
            }
            Ok(processes.iter().all(|process| process.log_text().contains(word)).then_some(()))
        })
        .unwrap();
    };
    await_all("early");
    // No command has a later token than this one.
    std::fs::copy(home.join("token"), home.join("old")).unwrap();
    wait_until("the token expires", TIMEOUT, || {
        renew();
        Ok((run("auth whoami --token-file old").code == 3).then_some(()))
    })
    .unwrap();
    await_all("later");
}
