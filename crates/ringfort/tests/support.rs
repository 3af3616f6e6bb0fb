//! Starts a node, and runs commands against a node or router.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use ringfort_testkit::command_line::{Ran, command_in, finish};
use ringfort_testkit::{Process, Server, ServerOptions, retry, wait_until};

/// The limit of every wait. The executable is not optimized, and the machine may be busy.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

/// Starts a cluster of one node.
pub(crate) fn start() -> Server {
    start_with(ServerOptions::new())
}

/// Starts a node, and waits for the newest feature level. A new cluster is ready shortly before it has that level.
pub(crate) fn start_with(options: ServerOptions) -> Server {
    let node = options.start().unwrap();
    await_newest_feature_level(&node);
    node
}

fn await_newest_feature_level(node: &Server) {
    let mut client = node.client();
    retry("the newest feature level", DEADLINE, || {
        let upgrade = &client.get("/v1/cluster")?.json()["upgrade"];
        let level = &upgrade["feature_level"];
        ensure!(level.is_u64() && *level == upgrade["newest_feature_level"], "{upgrade}");
        Ok(())
    })
    .unwrap();
}

pub(crate) fn url(server: &Server) -> String {
    format!("http://127.0.0.1:{}", server.port())
}

/// The command `ringfort LINE` with the longest timeout, in the server's temporary directory.
pub(crate) fn command(server: &Server, line: &str) -> Command {
    // The words after `--` belong to the program that the command runs.
    let (own, program) = line.split_at(line.find(" -- ").unwrap_or(line.len()));
    let mut command = command_in(server.home(), &format!("{own} --timeout 60s{program}"));
    command.env("RINGFORT_ENDPOINT", url(server));
    command
}

/// Runs a command to its end.
pub(crate) fn run(server: &Server, line: &str) -> Ran {
    finish(command(server, line), b"")
}

/// Runs a command that has to succeed, and returns its standard output.
#[track_caller]
pub(crate) fn ok(server: &Server, line: &str) -> String {
    run(server, line).exits(0).text().to_owned()
}

/// Repeats a command until its result meets the condition.
#[track_caller]
pub(crate) fn run_until(server: &Server, line: &str, holds: impl Fn(&Ran) -> bool) {
    retry(line, DEADLINE, || {
        let ran = run(server, line);
        ensure!(holds(&ran), "exit code {}: {}{}", ran.code, ran.text(), ran.stderr);
        Ok(())
    })
    .unwrap();
}

/// Starts a command in the background.
pub(crate) fn spawn(server: &Server, line: &str) -> Process {
    Process::start(command(server, line), &server.home().join("command.log")).unwrap()
}

/// Waits until a process has printed a text.
#[track_caller]
pub(crate) fn await_output(process: &Process, text: &str) {
    let found = wait_until(text, DEADLINE, || Ok(process.log_text().contains(text).then_some(())));
    assert!(found.is_ok(), "{text:?} is not in the output:\n{}", process.log_tail());
}

/// Writes a file into the directory in which the commands run.
pub(crate) fn write(server: &Server, name: &str, content: &str) {
    std::fs::write(server.home().join(name), content).unwrap();
}
