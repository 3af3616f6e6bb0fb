//! `ringfort dev`: a local cluster for as long as it runs.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringfort_testkit::command_line::{Ran, command, finish, run};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Process, Signal, free_port_range, wait_until};
use rustix::process::{Pid, kill_process};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A running `ringfort dev`, with temporary files in a directory of its own.
pub(crate) struct Dev {
    pub(crate) process: Process,
    pub(crate) port: u16,
    home: tempfile::TempDir,
}

impl Dev {
    fn start(arguments: &[&str]) -> Self {
        Self::start_nodes(1, arguments)
    }

    pub(crate) fn start_nodes(nodes: u16, arguments: &[&str]) -> Self {
        Self::start_at(base_port(), nodes, arguments)
    }

    fn start_at(port: u16, nodes: u16, arguments: &[&str]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let count = nodes.to_string();
        let arguments = &[&["--nodes", &count], arguments].concat();
        let process = spawn(home.path(), port, arguments);
        let mut dev = Self { process, port, home };
        dev.await_line("ready");
        dev
    }

    fn await_line(&mut self, line: &str) {
        wait_until(&format!("a line {line:?} of ringfort dev"), TIMEOUT, || {
            Ok(self.process.log_text().lines().any(|said| said == line).then_some(()))
        })
        .unwrap();
    }

    fn kv(&self, arguments: &[&str]) -> Ran {
        let mut command = command(&[&["kv"], arguments].concat());
        command.env("RINGFORT_ENDPOINT", format!("http://127.0.0.1:{}", self.port));
        finish(command, b"")
    }

    pub(crate) fn leftovers(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.home.path().join("tmp")).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    /// Kills the process of a node.
    pub(crate) fn kill_node(&self, node: u16) {
        let lock = self.leftovers()[0].join(format!("n{node}/LOCK"));
        let pid = std::fs::read_to_string(lock).unwrap().trim().parse().unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }
}

fn spawn(home: &Path, port: u16, arguments: &[&str]) -> Process {
    let port = port.to_string();
    let mut command = command(&[&["dev", "--base-port", &port], arguments].concat());
    let temporary = home.join("tmp");
    std::fs::create_dir_all(&temporary).unwrap();
    command.env("TMPDIR", temporary);
    Process::start(command, &home.join("dev.log")).unwrap()
}

/// A port that is free together with those of all nodes and the router, and that no other test gets.
fn base_port() -> u16 {
    free_port_range(101).unwrap()
}

#[test]
fn it_serves_until_it_is_told_to_stop_and_leaves_nothing() {
    let mut dev = Dev::start(&[]);
    dev.kv(&["put", "k", "v"]).exits(0);
    assert_eq!(dev.kv(&["get", "k"]).exits(0).text(), "v");
    assert_eq!(dev.leftovers().len(), 1);
    let notices = dev.process.log_text().matches("not built for speed").count();
    assert_eq!(notices, usize::from(cfg!(debug_assertions)));
    dev.process.signal(Signal::TERM).unwrap();
    let status = dev.process.wait(TIMEOUT).unwrap();
    assert_eq!(status.code(), Some(0), "{}", dev.process.log_text());
    assert_eq!(dev.leftovers(), Vec::<PathBuf>::new());
    for port in [dev.port, dev.port + 100] {
        assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
    }
}

#[test]
fn a_data_directory_of_the_users_stays_and_any_engine_reads_it() {
    let data = tempfile::tempdir().unwrap();
    let data_dir = data.path().join("d");
    let data_dir = data_dir.to_str().unwrap();
    let with = |engine| ["--data-dir", data_dir, "--engine", engine, "--set", "cluster.shards=2"];
    let mut dev = Dev::start(&with("lsm"));
    dev.kv(&["put", "k", "v"]).exits(0);
    let metadata = std::fs::metadata(data_dir).unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&metadata) & 0o777, 0o700);
    dev.process.signal(Signal::INT).unwrap();
    assert_eq!(dev.process.wait(TIMEOUT).unwrap().code(), Some(0));
    let arguments = with("memory");
    let dev = Dev::start(&arguments);
    assert_eq!(dev.kv(&["get", "k"]).exits(0).text(), "v");
    // Three nodes would wait without end for the cluster that one of them has.
    let port = base_port().to_string();
    let ran = run(&[&["dev", "--nodes", "3", "--base-port", &port], &arguments[..2]].concat());
    let said = "holds a cluster of 1 node: use --nodes 1,";
    assert!(ran.stderr.contains(said), "{ran:?}");
    ran.exits(2);
}

#[test]
fn a_node_that_dies_is_reported_and_not_restarted() {
    let mut dev = Dev::start(&[]);
    dev.kill_node(0);
    assert_eq!(dev.process.wait(TIMEOUT).unwrap().code(), Some(3));
    let said = dev.process.log_text();
    assert!(said.contains("Node n0 was killed."), "{said}");
    assert_eq!(dev.leftovers(), Vec::<PathBuf>::new());
}

#[test]
fn nodes_do_not_outlive_it() {
    let mut dev = Dev::start(&[]);
    dev.process.kill().unwrap();
    let port = dev.port;
    wait_until("the node to stop", TIMEOUT, || {
        Ok(TcpStream::connect(("127.0.0.1", port)).is_err().then_some(()))
    })
    .unwrap();
}

#[test]
fn what_cannot_work_is_said_at_once() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    if let Ok(1..=65_000) = port.parse() {
        let ran = run(&["dev", "--base-port", &port]).exits(3);
        assert!(ran.stderr.contains("choose another --base-port"), "{ran:?}");
    }
    let port = base_port().to_string();
    let ran = run(&["dev", "--base-port", &port, "--engine", "none"]).exits(2);
    assert!(ran.stderr.contains("storage.engine: must be"), "{ran:?}");
    let ran = run(&["dev", "--base-port", &port, "--data-dir", "/dev/null/x"]).exits(3);
    assert!(ran.stderr.contains("the data directory cannot be created"), "{ran:?}");
    for (setting, instead) in [
        ("node.data_dir=./data", "--set: node.data_dir: each node has its own, use --data-dir"),
        ("node.id=x", "n0 and so on"),
        ("listen.client=127.0.0.1:1", "use --base-port"),
        ("listen.peer=127.0.0.1:1", "use --base-port"),
        ("cluster.seeds=127.0.0.1:1", "use --nodes"),
        ("cluster.bootstrap_expect=0", "use --nodes"),
    ] {
        let ran = run(&["dev", "--base-port", &port, "--set", setting]).exits(2);
        assert!(ran.stderr.contains(instead), "{ran:?}");
    }
    let mut command = command(&["dev", "--base-port", &port]);
    command.env("RINGFORT_NODE__DATA_DIR", "./data");
    let ran = finish(command, b"").exits(2);
    assert!(ran.stderr.contains("RINGFORT_NODE__DATA_DIR: node.data_dir: each"), "{ran:?}");
}

#[test]
fn the_router_gives_way_to_the_nodes_of_another_cluster() {
    let base = free_port_range(301).unwrap();
    let status =
        |offset| HttpClient::new(base + offset).get("/v1/kv/k").ok().map(|answer| answer.status);
    let mut first = Dev::start_at(base + 100, 1, &["--set", "cluster.shards=2"]);
    first.kv(&["put", "k", "v"]).exits(0);
    assert_eq!(status(200), Some(200));
    let below = Dev::start_at(base, 1, &[]);
    assert!(below.process.log_text().contains("no router: "));
    let _above = Dev::start_at(base + 200, 1, &["--no-router"]);
    first.await_line(&format!(
        "The router stops: another `ringfort dev` needs port {} for a node.",
        base + 200
    ));
    assert_eq!([0, 100, 200, 300].map(status), [Some(404), Some(200), Some(404), None]);
}

#[test]
fn with_authentication_it_does_not_wait_for_the_router() {
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret of root").unwrap();
    let dev = Dev::start(&[
        "--set",
        &format!("security.root_password_file={}", password.path().display()),
    ]);
    assert!(dev.process.log_text().contains("it has no certificate; use the nodes"));
}
