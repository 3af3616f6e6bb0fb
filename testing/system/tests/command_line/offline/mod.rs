//! What needs no server of ours: usage, configuration, and servers that are not there or go away.

mod security;

use std::io::Read;
use std::net::TcpListener;

use ringfort_testkit::Tmpfs;
use ringfort_testkit::command_line::{command, finish, run, scripted};

/// An endpoint without a server.
fn unused_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    format!("http://{}", listener.local_addr().unwrap())
}

/// An endpoint that takes requests and closes without an answer.
fn silent() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let read = stream.unwrap().read(&mut [0; 4096]);
            assert!(read.is_ok_and(|read| read > 0));
        }
    });
    endpoint
}

fn problem(detail: &str) -> String {
    serde_json::json!({
        "status": 503, "code": "unavailable", "outcome": "not_applied", "detail": detail,
    })
    .to_string()
}

#[test]
fn a_cluster_is_formed_of_one_node_that_has_none_and_by_somebody_who_means_it() {
    let waiting = scripted(|line| match line {
        "GET /v1/cluster HTTP/1.1" => ("503 Service Unavailable", problem("it has no cluster")),
        "POST /v1/cluster/init HTTP/1.1" => ("200 OK", r#"{"cluster_id":"0abc"}"#.into()),
        other => panic!("{other}"),
    });
    let init = |more: &[&str]| run(&[&["cluster", "init", "--endpoint", &waiting], more].concat());
    let asked = init(&[]).exits(2);
    let what = format!("form a new cluster of the node at {waiting} and those that wait for it");
    assert!(asked.stderr.contains(&what) && asked.stderr.contains("--yes"), "{asked:?}");
    let dry = init(&["--dry-run"]).exits(0);
    assert_eq!(dry.stderr, format!("would {what}; nothing was changed\n"));
    assert_eq!(init(&["--yes"]).exits(0).stderr, "cluster 0abc is formed\n");
    let document = init(&["--yes", "-o", "json"]).exits(0).json();
    assert_eq!(document, serde_json::json!({"cluster_id": "0abc"}));
    let two = init(&["--yes", "--endpoint", "http://127.0.0.1:1"]).exits(2);
    assert!(two.stderr.contains("name one --endpoint"), "{two:?}");

    let few = scripted(|line| match line {
        "GET /v1/cluster HTTP/1.1" => ("503 Service Unavailable", problem("it has no cluster")),
        _ => ("503 Service Unavailable", problem("b has not answered")),
    });
    let refused = run(&["cluster", "init", "--yes", "--endpoint", &few]).exits(3);
    assert!(refused.stderr.contains("b has not answered"), "{refused:?}");
}

#[test]
fn the_node_that_shows_the_cluster_says_whether_it_is_ready() {
    let starting = scripted(|_| ("503 Service Unavailable", problem("it starts")));
    let serving = scripted(|line| match line {
        "GET /v1/cluster HTTP/1.1" => {
            ("200 OK", r#"{"answered_by":"b","catalog":{"voters":["b"]}}"#.into())
        }
        "GET /readyz HTTP/1.1" => ("200 OK", "{}".into()),
        other => panic!("{other}"),
    });
    let ran = run(&["cluster", "status", "--endpoint", &starting, "--endpoint", &serving]).exits(0);
    assert!(ran.text().starts_with("healthy: "), "{ran:?}");
}

#[test]
fn a_cluster_of_an_unsupported_version_is_not_judged() {
    let old = scripted(|_| ("200 OK", r#"{"answered_by":"b"}"#.into()));
    for command in [&["cluster", "status"][..], &["doctor"]] {
        let ran = run(&[command, &["--endpoint", &old]].concat()).exits(3);
        assert!(
            ran.stderr.contains("older than version 0.4.0") && ran.stdout.is_empty(),
            "{ran:?}"
        );
    }
}

#[test]
fn wrong_usage_exits_2() {
    for arguments in [
        &[][..],
        &["frobnicate"],
        &["kv", "put", "k"],
        &["kv", "put", "", "v"],
        &["kv", "put", "k", "v", "--ttl", "5"],
        &["kv", "put", "k", "v", "--ttl", "0s"],
        &["kv", "put", "k", "v", "--tll=30s"],
        &["kv", "put", "k", "v", "--if-absent", "--if-version", "3"],
        &["kv", "get", "k", "--endpoint", "ftp://127.0.0.1:1"],
        &["kv", "get", "k", "--timeout", "61s"],
        &["kv", "get", "k", "-o", "yaml"],
        &["kv", "scan", "--limit", "0"],
        &["kv", "scan", "a", "--prefix", "a"],
        &["dev", "--nodes", "0"],
        &["dev", "--nodes", "11"],
        &["dev", "--base-port", "65001"],
        &["completions", "powershell"],
        &["cluster", "set", "replication_factor"],
        &["cluster", "route", ""],
        &["check-config"],
    ] {
        let ran = run(arguments).exits(2);
        assert!(!ran.stderr.is_empty(), "{arguments:?}");
        assert!(ran.stdout.is_empty(), "{arguments:?}");
    }
}

#[test]
fn help_version_and_completions_go_to_standard_output() {
    let version = run(&["--version"]).exits(0);
    assert_eq!(version.text(), format!("ringfort {}\n", ringfort_server::VERSION));
    for command in [
        "server",
        "dev",
        "kv",
        "cluster",
        "health",
        "certs",
        "check-config",
        "bench",
        "completions",
    ] {
        let help = run(&[command, "--help"]).exits(0);
        assert!(help.text().contains("Usage: ringfort"), "{command}");
    }
    let help = run(&["cluster", "--help"]).exits(0);
    let line = help.text().lines().find(|line| line.trim_start().starts_with("recover"));
    assert!(line.is_some_and(|line| line.contains("works offline")), "{line:?}");
    for shell in ["bash", "zsh", "fish"] {
        assert!(run(&["completions", shell]).exits(0).text().contains("check-config"), "{shell}");
    }
}

#[test]
fn nobody_there_is_not_done() {
    let endpoint = unused_endpoint();
    for arguments in [
        &["kv", "get", "k"][..],
        &["kv", "put", "k", "v"],
        &["kv", "del", "k"],
        &["kv", "scan"],
        &["cluster", "status"],
        &["cluster", "init"],
        &["cluster", "drain", "a", "--yes"],
    ] {
        let mut command = command(&[arguments, &["--timeout", "50ms"]].concat());
        command.env("RINGFORT_ENDPOINT", &endpoint);
        let ran = finish(command, b"").exits(3);
        let expected = format!(
            "ringfort: No server is listening at {endpoint}. Start that node, or name another node with --endpoint.\n"
        );
        let named = format!("cluster: {endpoint} (RINGFORT_ENDPOINT)\n");
        assert_eq!(ran.stderr.trim_start_matches(&named), expected, "{arguments:?}");
    }
    let ran = run(&["kv", "put", "k", "v", "--endpoint", &endpoint, "-o", "json"]).exits(3);
    let error: serde_json::Value = serde_json::from_str(&ran.stderr).unwrap();
    assert_eq!(error["outcome"], "not_applied");
}

#[test]
fn a_range_delete_that_times_out_names_the_flag() {
    let late = r#"{"status":504,"code":"timeout","outcome":"unknown","detail":"it is late"}"#;
    let endpoint = scripted(move |_| ("504 Gateway Timeout", late.into()));
    let ran = run(&["kv", "del", "--all", "--yes", "--endpoint", &endpoint]).exits(4);
    assert!(ran.stderr.contains("a longer --timeout"), "{ran:?}");
}

#[test]
fn a_write_that_was_sent_and_not_answered_is_unknown() {
    let endpoint = silent();
    let ran = run(&["kv", "put", "k", "v", "--endpoint", &endpoint]).exits(4);
    assert!(ran.stderr.contains("may have happened"), "{ran:?}");
    let ran = run(&["kv", "del", "k", "-o", "json", "--endpoint", &endpoint]).exits(4);
    let error: serde_json::Value = serde_json::from_str(&ran.stderr).unwrap();
    assert_eq!((error["outcome"].as_str(), error["attempts"].as_u64()), (Some("unknown"), Some(2)));
    run(&["kv", "get", "k", "--endpoint", &endpoint]).exits(3);
}

#[test]
fn a_404_of_another_program_is_no_answer_about_a_key() {
    let endpoint = scripted(|_| ("404 Not Found", "<html>".into()));
    for arguments in [
        &["kv", "get", "k"][..],
        &["kv", "put", "k", "v"],
        &["kv", "put", "k", "v", "--if-absent"],
        &["kv", "del", "k"],
        &["kv", "scan"],
        &["cluster", "status"],
    ] {
        let ran = run(&[arguments, &["--endpoint", &endpoint]].concat()).exits(3);
        assert!(ran.stdout.is_empty() && ran.stderr.contains("404"), "{ran:?}");
    }
}

#[test]
fn a_flag_wins_over_the_environment() {
    let (flag, variable) = (unused_endpoint(), unused_endpoint());
    let mut command = command(&["kv", "get", "k", "--endpoint", &flag]);
    command.env("RINGFORT_ENDPOINT", &variable);
    let ran = finish(command, b"").exits(3);
    assert!(ran.stderr.contains(&flag) && !ran.stderr.contains(&variable), "{ran:?}");
    let mut command = ringfort_testkit::command_line::command(&["kv", "get", "k"]);
    command.env("RINGFORT_ENDPOINT", "nonsense:x");
    assert!(finish(command, b"").exits(2).stderr.contains("RINGFORT_ENDPOINT"));
}

/// A variable that a script left empty by mistake must not send its writes to the default server.
#[test]
fn an_empty_endpoint_is_no_default() {
    for arguments in [&["kv", "put", "k", "v"][..], &["cluster", "status"], &["bench"]] {
        for empty in ["", " "] {
            let mut command = command(arguments);
            command.env("RINGFORT_ENDPOINT", empty);
            let ran = finish(command, b"").exits(2);
            assert!(ran.stderr.contains("RINGFORT_ENDPOINT: it is set, but empty"), "{ran:?}");
        }
        let mut command = command(arguments);
        command.env("RINGFORT_ENDPOINTS", "http://127.0.0.1:1");
        assert!(finish(command, b"").exits(2).stderr.contains("leave out the last S"));
    }
}

#[test]
fn check_config_names_line_and_key_or_explains() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ringfort.toml");
    let file = path.to_str().unwrap();
    std::fs::write(&path, "[node]\nid = \"a\"\n[listen]\nclient = \"0.0.0.0:7400\"\nfoo = 1\n")
        .unwrap();
    let ran = run(&["check-config", file]).exits(2);
    assert!(ran.stdout.is_empty());
    let lines: Vec<_> = ran.stderr.lines().collect();
    assert!(lines[0].starts_with(&format!("{file}:4: listen.client: 0.0.0.0:7400 ")), "{ran:?}");
    assert!(lines[0].contains("security.insecure = true"), "{ran:?}");
    assert!(lines[2].starts_with(&format!("{file}:5: listen.foo: unknown setting")), "{ran:?}");
    let document = run(&["check-config", file, "-o", "json"]).exits(2).json();
    assert_eq!(document["problems"][2]["origin"]["line"], 5);

    std::fs::write(&path, "[node]\nid = \"a\"\n").unwrap();
    let mut command = command(&["check-config", file, "--set", "cluster.shards=8"]);
    command.env("RINGFORT_NODE__ZONE", "z");
    let ran = finish(command, b"").exits(0);
    for expected in [
        format!("id = \"a\" # {file}:2"),
        "zone = \"z\" # RINGFORT_NODE__ZONE".into(),
        "shards = 8 # --set".into(),
        "engine = \"memory\" # default".into(),
    ] {
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            ran.text().lines().any(|line| words(line) == expected),
            "{expected}: {}",
            ran.text()
        );
    }
    // What is printed is itself a configuration.
    let printed = dir.path().join("printed.toml");
    std::fs::write(&printed, ran.text()).unwrap();
    run(&["check-config", printed.to_str().unwrap()]).exits(0);
    let document = run(&["check-config", file, "-o", "json"]).exits(0).json();
    assert_eq!(document["settings"]["node.id"]["origin"]["from"], "file");
}

/// What is valid may still be unwise on this machine: that is said, and is no error.
#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn check_config_warns_of_a_disk_that_the_log_would_fill() {
    let dir = tempfile::tempdir().unwrap();
    let small = Tmpfs::mount(dir.path(), 64 << 20).unwrap();
    let path = small.path().join("ringfort.toml");
    std::fs::write(&path, "[node]\nid = \"a\"\n").unwrap();
    let file = path.to_str().unwrap();
    let data_dir = format!("node.data_dir={}/to/be/made", small.path().display());
    let check = |more: &[&str]| run(&[&["check-config", file, "--set", &data_dir], more].concat());
    let ran = check(&[]).exits(0);
    let warned =
        ran.stderr.starts_with("warning: the disk of ") && ran.stderr.contains("has 64 MiB");
    assert!(warned, "{ran:?}");
    let document = check(&["-o", "json"]).exits(0).json();
    assert_eq!(document["warnings"].as_array().unwrap().len(), 1);
    let fits = ["--set", "storage.segment_bytes=1MiB", "--set", "limits.max_request_bytes=256KiB"];
    let ran = check(&[&fits[..], &["--set", "limits.max_value_bytes=256KiB"]].concat()).exits(0);
    assert_eq!(ran.stderr, "");
}

#[test]
fn a_reader_that_went_away_makes_no_file_valid() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = command(&["check-config", "/nonexistent.toml", "-o", "json"]);
    assert_eq!(command.stdout(writer).status().unwrap().code(), Some(2));
}

#[test]
fn a_server_refuses_a_wrong_configuration_with_all_its_problems() {
    let ran = run(&[
        "server",
        "--config",
        "/nonexistent.toml",
        "--set",
        "a.b=1",
        "--set",
        "storage.engine=disk",
    ]);
    let ran = ran.exits(2);
    assert_eq!(ran.stderr.lines().count(), 3, "{ran:?}");
    assert!(ran.stderr.contains("/nonexistent.toml: cannot be read"), "{ran:?}");
    assert!(ran.stderr.contains("storage.engine: must be"), "{ran:?}");
    let ran = run(&["server", "--set", "logging.output=/nonexistent/x.log"]).exits(2);
    assert!(
        ran.stderr.starts_with("--set: logging.output: /nonexistent/x.log: No such file"),
        "{ran:?}"
    );
    let mut command = command(&["server"]);
    command.env("RINGFORT_NODE_DATA_DIR", "/nonexistent/x");
    let ran = finish(command, b"").exits(2);
    assert!(ran.stderr.contains("write RINGFORT_NODE__DATA_DIR,"), "{ran:?}");
}

#[test]
fn health_names_only_the_step_that_a_starting_node_waits_for() {
    for (details, expected) in [
        (["later", "waits for n2", "later"], "not ready: joined: waits for n2\n"),
        (["half done", "later", "later"], "not ready: replayed: half done\n"),
    ] {
        let endpoint = scripted(move |_| {
            let checks = ["replayed", "joined", "routes"].into_iter().zip(details);
            let checks: Vec<_> = checks
                .map(|(name, detail)| serde_json::json!({"name": name, "ok": false, "detail": detail}))
                .collect();
            ("503 Service Unavailable", serde_json::json!({ "checks": checks }).to_string())
        });
        assert_eq!(run(&["health", "--endpoint", &endpoint]).exits(3).text(), expected);
    }
}

#[test]
fn health_says_why_a_node_is_not_ready() {
    let endpoint = scripted(|_| {
        let body = r#"{"checks":[{"name":"replayed","ok":true,"detail":""},{"name":"joined","ok":false,"detail":"waits for n2"}]}"#;
        ("503 Service Unavailable", body.to_owned())
    });
    let ran = run(&["health", "--endpoint", &endpoint]).exits(3);
    assert_eq!(ran.text(), "not ready: joined: waits for n2\n");
    run(&["health", "--endpoint", &unused_endpoint()]).exits(3);
}
