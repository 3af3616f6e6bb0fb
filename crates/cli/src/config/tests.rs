//! Tables of configurations: what is wrong with each is said with its place and key; what is right has its value.

use std::ffi::OsString;
use std::path::Path;

use ringfort_testkit::certificates::Authority;

use super::origin::Origin;
use super::{Effective, Sources};

/// Loads a file with this text (without text, no file), these variables and these flags; problems come as text with the file's path shortened.
fn load(file: &str, variables: &[(&str, &str)], flags: &[&str]) -> Result<Effective, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.toml");
    std::fs::write(&path, file).unwrap();
    let sources = Sources {
        role: super::Role::Node,
        file: (!file.is_empty()).then_some(path),
        environment: variables.iter().map(|(k, v)| (k.into(), v.into())).collect(),
        flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
    };
    let shorten = |text: String| text.replace(&format!("{}/", dir.path().display()), "");
    Effective::load(&sources).map_err(|problems| shorten(problems.to_string()))
}

fn shown(effective: &Effective, key: &str) -> (serde_json::Value, Origin) {
    let row = effective.rows().find(|(known, ..)| *known == key);
    row.map(|(_, value, origin)| (value, origin)).unwrap()
}

/// The file that users begin with.
const EXAMPLE: &str = include_str!("../../../ringfort/ringfort.example.toml");

#[test]
fn the_example_names_every_setting_with_its_default() {
    let example = load(EXAMPLE, &[], &[]).unwrap();
    let default = load("", &[], &[]).unwrap();
    let mut section = "";
    let mut named = Vec::new();
    for line in EXAMPLE.lines() {
        if let Some(rest) = line.strip_prefix('[') {
            section = rest.split_once(']').unwrap().0;
        } else if let Some((name, _)) = line.trim_start_matches("# ").split_once(" = ") {
            named.push(format!("{section}.{name}"));
        }
    }
    for ((key, given, _), (_, default, _)) in example.rows().zip(default.rows()) {
        assert_eq!(given, default, "{key}");
        assert!(named.iter().any(|name| name == key), "{key} is missing");
    }
}

#[test]
fn the_example_of_a_router_has_the_defaults() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.toml");
    std::fs::write(&path, include_str!("../../../ringfort/ringfort-router.example.toml")).unwrap();
    let values = |file| {
        let sources =
            Sources { role: super::Role::Router, file, environment: Vec::new(), flags: Vec::new() };
        let effective = Effective::load(&sources).unwrap();
        effective.rows().map(|(key, value, _)| (key, value)).collect::<Vec<_>>()
    };
    assert_eq!(values(Some(path)), values(None));
}

#[test]
fn a_full_file_is_read() {
    let file = r#"
        [node]
        id = "a"
        zone = "rack-1"
        capacity = 2
        [listen]
        client = "127.0.0.1:7410"
        health = "127.0.0.1:7402"
        advertise_client = "db1.example.org:7400"
        advertise_peer = "[2001:db8::1]:7401"
        [raft]
        reads = "read_index"
        [limits]
        max_value_bytes = 1048576
        [logging]
        format = "json"
        output = "journald"
    "#;
    let effective = load(file, &[], &[]).unwrap();
    for (key, value) in [
        ("node.id", "a"),
        ("node.zone", "rack-1"),
        ("listen.client", "127.0.0.1:7410"),
        ("listen.health", "127.0.0.1:7402"),
        ("listen.advertise_peer", "[2001:db8::1]:7401"),
        ("raft.reads", "read_index"),
        ("limits.max_value_bytes", "1MiB"),
        ("logging.format", "json"),
        ("logging.output", "journald"),
    ] {
        assert_eq!(shown(&effective, key).0, value, "{key}");
    }
}

#[test]
fn the_later_layer_wins_value_by_value() {
    let file = "[node]\nzone = \"file\"\ncapacity = 2\n[logging]\nlevel = \"warn\"\n";
    let variables = [("RINGFORT_NODE__ZONE", "environment"), ("RINGFORT_LOGGING__LEVEL", "debug")];
    let effective =
        load(file, &variables, &["logging.level=trace", "node.id=x", "node.id=y"]).unwrap();
    let (zone, origin) = shown(&effective, "node.zone");
    assert_eq!(zone, "environment");
    assert_eq!(origin, Origin::Environment { variable: "RINGFORT_NODE__ZONE".into() });
    assert_eq!(shown(&effective, "logging.level"), ("trace".into(), Origin::Flag));
    assert_eq!(shown(&effective, "node.id").0, "y");
    let (capacity, origin) = shown(&effective, "node.capacity");
    assert_eq!(capacity, 2.0);
    assert!(matches!(origin, Origin::File { line: 3, .. }), "{origin}");
    assert_eq!(shown(&effective, "node.data_dir").1, Origin::Default);
}

#[test]
fn what_is_no_setting_is_left_alone() {
    let variables = [("RINGFORT_ENDPOINT", "http://x"), ("OTHER__X", "1"), ("RINGFORT", "1")];
    assert!(load("", &variables, &[]).is_ok());
}

#[test]
fn a_file_that_is_wrong_is_told_line_and_key() {
    for (file, expected) in [
        (
            "[listen]\n\nclient = \"x\"\n",
            "r.toml:3: listen.client: must be an IP address and a port",
        ),
        ("[node]\nid = 5\n", "r.toml:2: node.id: must be a string; got 5"),
        ("[node]\nid = \"a b\"\n", "r.toml:2: node.id: a node id must have 1 to 64"),
        ("[node]\nname = \"a\"\n", "r.toml:2: node.name: unknown setting"),
        ("[node]\ndatadir = \"a\"\n", "did you mean node.data_dir?"),
        ("[cluster]\nclient = \"127.0.0.1:1\"\n", "did you mean listen.client?"),
        (
            "[nodes]\nid = \"a\"\n",
            "r.toml:1: nodes: unknown section; the sections are node, listen",
        ),
        ("id = \"a\"\n", "r.toml:1: id: must be in a section, such as [node]"),
        ("node = \"a\"\n", "r.toml:1: node: is a section: write [node]"),
        ("[node.x]\ny = 1\n", "r.toml:1: node.x: unknown setting"),
        ("[node]\nid = \"a\"\nid = \"b\"\n", "r.toml:3: duplicate key id"),
        ("[node]\n\nid = \n", "r.toml:3: "),
        ("[node]\ncapacity = 0\n", "node.capacity: must be a number from 0.01 to 1000; got 0"),
        ("[node]\ncapacity = nan\n", "node.capacity: must be a number"),
        (
            "[cluster]\nshards = 5000\n",
            "cluster.shards: must be a whole number from 1 to 4096; got 5000",
        ),
        ("[cluster]\nshards = \"64\"\n", "got \"64\": write it without quotes"),
        ("[cluster]\nshards = 99999999999999999999\n", "cluster.shards: must be a whole number"),
        ("[cluster]\nseeds = \"a:1\"\n", "cluster.seeds: must be a list of strings"),
        ("[cluster]\nseeds = [1]\n", "cluster.seeds: must be a list of strings; got 1"),
        ("[cluster]\nseeds = [\"a\"]\n", "cluster.seeds: a seed is host:port"),
        ("[limits]\nmax_value_bytes = \"8 MiBs\"\n", "must be a size from 1B to 28MiB"),
        ("[limits]\nmax_value_bytes = \"1GiB\"\n", "got \"1GiB\""),
        ("[raft]\nheartbeat = \"1\"\n", "raft.heartbeat: must be a duration from 10ms to 10s"),
        (
            "[raft]\nreads = \"fast\"\n",
            "raft.reads: must be one of \"lease\", \"read_index\"; got \"fast\"",
        ),
        (
            "[security]\ninsecure = \"yes\"\n",
            "security.insecure: must be true or false; got \"yes\"",
        ),
        ("[logging]\nlevel = \"inof\"\n", "logging.level: must be one of off, error"),
        (
            "[logging]\noutput = \"stdout\"\n",
            "logging.output: must be \"stderr\", \"journald\" or a path",
        ),
        ("[node]\nzone = 1979-05-27\n", "got a date"),
    ] {
        let problems = load(file, &[], &[]).unwrap_err();
        assert!(problems.contains(expected), "{file:?}: {problems}");
    }
}

#[test]
fn a_variable_or_flag_that_is_wrong_is_named() {
    for (variables, flags, expected) in [
        (
            &[("RINGFORT_NODE__IDD", "a")][..],
            &[][..],
            "RINGFORT_NODE__IDD: node.idd: unknown setting; did you mean node.id?",
        ),
        (
            &[("RINGFORT_CLUSTER__SHARDS", "x")],
            &[],
            "RINGFORT_CLUSTER__SHARDS: cluster.shards: must be a whole number",
        ),
        (
            &[],
            &["server.workers=-1"],
            "--set: server.workers: must be a whole number from 0 to 256; got \"-1\"",
        ),
        (
            &[("RINGFORT_NODE_DATA_DIR", "/x")],
            &[],
            "RINGFORT_NODE_DATA_DIR: node.data_dir: this variable has no effect: write RINGFORT_NODE__DATA_DIR,",
        ),
        (
            &[("RINGFORT_LIMITS_MAX_VALUE_BYTES", "1MiB")],
            &[],
            "write RINGFORT_LIMITS__MAX_VALUE_BYTES, with two underscores after the section",
        ),
        (
            &[("RINGFORT_CLUSTER__SEEDS", "")],
            &[],
            "RINGFORT_CLUSTER__SEEDS: cluster.seeds: the variable is empty: give it a value, or unset it",
        ),
        (
            &[],
            &["limits.memory_bytes=63MiB"],
            "--set: limits.memory_bytes: must be 0 or at least 64MiB; got \"63MiB\"",
        ),
        (&[], &["workers"], "--set: workers: has no value: write --set section.key=value"),
        (&[], &["node.data_dir="], "--set: node.data_dir: must not be empty"),
        (&[], &["cluster.seeds=a:1,b"], "--set: cluster.seeds: a seed is host:port; got \"b\""),
        (&[], &["cluster.seeds=a:0"], "--set: cluster.seeds: a seed is host:port; got \"a:0\""),
        (&[], &["cluster.seeds=a:1,b:1,a:1"], "--set: cluster.seeds: contains \"a:1\" twice"),
        (
            &[("RINGFORT_CLUSTER__SEEDS", "a:1,dns+a://b")],
            &[],
            "RINGFORT_CLUSTER__SEEDS: cluster.seeds: a seed with A or AAAA records is dns+a://name:port; got \"dns+a://b\"",
        ),
        (
            &[],
            &["cluster.name_servers=ns.test"],
            "a name server is an IP address, with or without a port",
        ),
        (&[], &["cluster.bootstrap_expect=65"], "must be a whole number from 0 to 64; got \"65\""),
    ] {
        let problems = load("", variables, flags).unwrap_err();
        assert_eq!(problems.lines().count(), 1, "{problems}");
        assert!(problems.contains(expected), "{problems}");
    }
}

#[test]
fn settings_must_agree() {
    for (flags, expected) in [
        (
            &["listen.client=192.0.2.1:7400"][..],
            "listen.client: 192.0.2.1:7400 can be reached from outside",
        ),
        (&["listen.peer=192.0.2.1:7401"], "security.insecure = true allows it"),
        (
            &["listen.client=0.0.0.0:7400", "security.insecure=true"],
            "listen.client: 0.0.0.0:7400 is a wildcard address, which other machines cannot dial: set listen.advertise_client too",
        ),
        (&["listen.peer=[::]:7401", "security.insecure=true"], "set listen.advertise_peer too"),
        (&["listen.client=127.0.0.1:7401"], "listen.peer: is the same address as listen.client"),
        (
            &["cluster.bootstrap_expect=3"],
            "cluster.bootstrap_expect: 3 nodes need cluster.seeds to find",
        ),
        (
            &["cluster.seeds=a:1,b:1,c:1", "cluster.bootstrap_expect=2"],
            "cluster.bootstrap_expect: all 3 nodes of cluster.seeds form the cluster: set at least 3",
        ),
        (&["listen.peer=192.0.2.1:7401"], "set security.peer_ca, peer_cert and peer_key;"),
        (&["cluster.bootstrap_expect=0"], "cluster.bootstrap_expect: 0 means to join a cluster"),
        (
            &["cluster.replace=b"],
            "cluster.replace: the node joins a running cluster: set cluster.seeds",
        ),
        #[cfg(not(feature = "rocksdb"))]
        (&["storage.engine=rocksdb"], "storage.engine: this build has no RocksDB: build one with"),
        (&["raft.election_timeout=499ms"], "raft.election_timeout: must be at least five times"),
        (
            &["limits.max_value_bytes=17MiB"],
            "limits.max_value_bytes: must not be above limits.max_request_bytes",
        ),
        (
            &["storage.segment_bytes=16MiB"],
            "storage.segment_bytes: must be at least 64MiB, four times limits.max_request_bytes (16MiB),",
        ),
        (
            &["limits.max_request_bytes=17MiB"],
            "limits.max_request_bytes: must not be above a quarter of storage.segment_bytes (16MiB)",
        ),
        (
            &["storage.segment_bytes=32MiB", "limits.max_request_bytes=9MiB"],
            "limits.max_request_bytes: must not be above a quarter of storage.segment_bytes (8MiB)",
        ),
        // A value that is accepted must fit into a message between nodes: otherwise its shard would stop for ever.
        (
            &[
                "storage.segment_bytes=256MiB",
                "storage.log_bytes=512MiB",
                "limits.max_request_bytes=64MiB",
            ],
            "limits.max_request_bytes: must be a size from 1KiB to 28MiB",
        ),
        (&["storage.segment_bytes=67108865"], "storage.segment_bytes: must be a multiple of 4096"),
        (&["storage.log_bytes=127MiB"], "storage.log_bytes: must be at least twice"),
        (
            &["logging.output=/nonexistent/x.log"],
            "logging.output: /nonexistent/x.log: No such file",
        ),
    ] {
        let problems = load("", &[], flags).unwrap_err();
        assert!(problems.starts_with("--set: "), "{problems}");
        assert!(problems.contains(expected), "{problems}");
        assert_eq!(problems.lines().count(), 1, "{problems}");
    }
    for flags in [
        &["listen.client=[::1]:7400"][..],
        &["listen.health=[2001:db8::1]:7402"],
        &["listen.client=127.0.0.1:0", "listen.peer=127.0.0.1:0"],
        &["listen.client=192.0.2.1:7400", "security.insecure=true"],
        &["listen.client=0.0.0.0:7400", "listen.advertise_client=a:7400", "security.insecure=true"],
        &["limits.max_value_bytes=1000", "limits.max_request_bytes=1 KiB"],
        &["listen.health=off", "cluster.seeds="],
        &["cluster.seeds=a:1,b:1,c:1"],
        &["cluster.seeds=a:1,b:1,c:1", "cluster.bootstrap_expect=3"],
        &["cluster.seeds=a:1", "cluster.bootstrap_expect=64"],
        &["cluster.seeds=a:1", "cluster.replace=b"],
        &["cluster.seeds=a:1,dns+a://b:1,dns+srv://c", "cluster.bootstrap_expect=1"],
        &["cluster.seeds=dns+srv://c", "cluster.name_servers=::1,127.0.0.1,[::1]:8600"],
        &["cluster.seeds=[::1]:7401,db1.example.org:7401", "cluster.bootstrap_expect=0"],
        &["raft.heartbeat=10ms", "raft.election_timeout=50ms"],
        &["logging.output=x.log"],
    ] {
        load("", &[], flags).unwrap();
    }
}

#[test]
fn malformed_seeds_in_dns_are_refused_with_file_line_and_key() {
    for seed in ["dns+a://ringfort.example.org", "dns+srv://_peer._tcp.example.org:7401"] {
        let file = format!("[cluster]\n\nseeds = [\"a:1\", \"{seed}\"]\n");
        let problems = load(&file, &[], &[]).unwrap_err();
        let expected = "r.toml:3: cluster.seeds: a seed with ";
        assert!(problems.starts_with(expected), "{problems}");
        assert_eq!(problems.lines().count(), 1, "{problems}");
    }
    let seeds: Vec<_> = (1..=65).map(|port| format!("a:{port}")).collect();
    let problems = load("", &[], &[&format!("cluster.seeds={}", seeds.join(","))]).unwrap_err();
    assert_eq!(problems, "--set: cluster.seeds: must be at most 64 seeds; got 65");
}

#[test]
fn tls_between_nodes_takes_three_files_that_fit() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (whole, empty) = (path("whole.pem"), path("empty.pem"));
    std::fs::write(&whole, "-----BEGIN").unwrap();
    std::fs::write(&empty, "").unwrap();
    let authority = Authority::new().unwrap();
    let [of_a, of_b] = ["a", "b"].map(|node| authority.sign_node(node).unwrap());
    let text = |path: &Path| path.display().to_string();
    let (ca, cert, key) = (text(&of_a.ca), text(&of_a.cert), text(&of_a.key));
    let given = |ca: &str, cert: &str, key: &str| {
        let lines = [("peer_ca", ca), ("peer_cert", cert), ("peer_key", key)];
        let lines = lines.iter().filter(|(_, path)| !path.is_empty());
        let lines: String = lines.map(|(name, path)| format!("{name} = {path:?}\n")).collect();
        let node = "node.id=a";
        load(&format!("[listen]\npeer = \"192.0.2.1:7401\"\n[security]\n{lines}"), &[], &[node])
    };
    given(&ca, &cert, &key).unwrap();
    let other = Authority::new().unwrap();
    let foreign = other.sign_node("a").unwrap();
    for (files, expected) in [
        (
            [&whole, &whole, &*path("none.pem")],
            format!("r.toml:6: security.peer_key: {}", path("none.pem")),
        ),
        (
            [&empty, &whole, &whole],
            format!("r.toml:4: security.peer_ca: {empty} cannot be read: it is empty"),
        ),
        ([&whole, dir.path().to_str().unwrap(), &whole], "r.toml:5: security.peer_cert: ".into()),
        ([&whole, &cert, &key], format!("r.toml:4: security.peer_ca: {whole} cannot be used: ")),
        (
            [&ca, &text(&of_b.cert), &text(&of_b.key)],
            format!(
                "r.toml:5: security.peer_cert: the certificate {} does not name this node",
                text(&of_b.cert)
            ),
        ),
        ([&ca, &cert, &text(&of_b.key)], "r.toml:5: security.peer_cert: the certificate ".into()),
        ([&ca, &text(&foreign.cert), &text(&foreign.key)], format!("no CA in {ca} signed it")),
    ] {
        let problems = given(files[0], files[1], files[2]).unwrap_err();
        assert_eq!(problems.lines().count(), 1, "{problems}");
        assert!(problems.contains(&expected), "{expected}: {problems}");
    }
    let problems = given(&whole, "", "").unwrap_err();
    assert_eq!(problems.lines().count(), 3, "{problems}");
    assert!(
        problems.contains("r.toml:2: listen.peer: 192.0.2.1:7401 can be reached"),
        "{problems}"
    );
    for key in ["peer_cert", "peer_key"] {
        assert!(problems.contains(&format!("r.toml:4: security.{key}: is missing")), "{problems}");
    }
}

#[test]
fn all_problems_come_at_once_and_each_once() {
    let file = "[node]\nidd = \"a\"\n[listen]\nclient = \"x\"\npeer = 7\n";
    let problems = load(file, &[("RINGFORT_X__Y", "1")], &["cluster.shards=0"]).unwrap_err();
    let places: Vec<_> = problems.lines().map(|line| line.split(": ").next().unwrap()).collect();
    assert_eq!(places, ["r.toml:2", "r.toml:4", "r.toml:5", "RINGFORT_X__Y", "--set"]);
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let missing = Sources { file: Some("/nonexistent/r.toml".into()), ..Sources::default() };
    let problems = Effective::load(&missing).unwrap_err().to_string();
    assert!(
        problems.starts_with("/nonexistent/r.toml: cannot be read: No such file"),
        "{problems}"
    );
    let endless = Sources { file: Some("/dev/zero".into()), ..Sources::default() };
    assert!(Effective::load(&endless).unwrap_err().to_string().contains("larger than 1 MiB"));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("bytes.toml");
    std::fs::write(&path, b"[node]\nid = \"\xff\"\n").unwrap();
    let binary = Sources { file: Some(path), ..Sources::default() };
    let problems = Effective::load(&binary).unwrap_err().to_string();
    assert!(
        problems.ends_with(
            "bytes.toml:2: is neither UTF-8 nor UTF-16 with a byte-order mark: save it as UTF-8"
        ),
        "{problems}"
    );
}

/// A file that was truncated by a full disk must not start a new store in `/var/lib/ringfort`.
#[test]
fn a_file_that_sets_nothing_is_refused() {
    for file in ["\n", "# [node]\n# id = \"a\"\n", "[node]\n\n[listen]\n", "\u{feff}"] {
        let problems = load(file, &[], &["node.zone=z"]).unwrap_err();
        assert!(
            problems.starts_with("r.toml: contains no settings, and a node would start"),
            "{problems}"
        );
        // As in containers, whose settings are variables.
        load(file, &[("RINGFORT_NODE__DATA_DIR", "/d")], &[]).unwrap();
        load(file, &[], &["node.data_dir=/d"]).unwrap();
    }
}

#[test]
fn a_character_that_cannot_be_seen_is_named_with_its_place() {
    for (file, expected) in [
        (
            "[node]\nid\u{a0}= \"a\"\n",
            "r.toml:2: column 3 has a non-breaking space (U+00A0): write a plain space",
        ),
        (
            "[node]\nid = \u{201c}a\u{201d}\n",
            "r.toml:2: column 6 has a typographic quotation mark (U+201C): write a plain one",
        ),
        ("[node]\nid = \"a\u{a0}\"\n", "r.toml:2: node.id: "),
    ] {
        let problems = load(file, &[], &[]).unwrap_err();
        assert!(problems.contains(expected), "{file:?}: {problems}");
        assert!(problems.contains("U+"), "{problems}");
        assert_eq!(problems.lines().count(), 1, "{problems}");
    }
    let problems = load("", &[], &["listen.client=127.0.0.1:7400\u{200b}"]).unwrap_err();
    assert!(problems.contains("it has an invisible character (U+200B)"), "{problems}");
}

#[test]
fn words_count_in_any_letter_case() {
    let file = "[logging]\nlevel = \"INFO\"\nformat = \"JSON\"\noutput = \"STDERR\"\n[limits]\nmax_value_bytes = \"4mib\"\n";
    let flags = ["storage.engine=Memory", "raft.reads=Lease", "listen.health=Off"];
    let effective = load(file, &[("RINGFORT_SECURITY__INSECURE", "True")], &flags).unwrap();
    for (key, value) in [
        ("logging.level", "info"),
        ("logging.format", "json"),
        ("logging.output", "stderr"),
        ("limits.max_value_bytes", "4MiB"),
        ("storage.engine", "memory"),
        ("raft.reads", "lease"),
        ("listen.health", "off"),
    ] {
        assert_eq!(shown(&effective, key).0, value, "{key}");
    }
    assert_eq!(shown(&effective, "security.insecure").0, true);
}

/// `data_dir = "~/data"` must not create a directory whose name is `~`.
#[test]
fn a_tilde_is_the_home_directory_in_every_layer() {
    let home = std::env::home_dir().unwrap();
    let expected = home.join("data").display().to_string();
    for (file, variables, flags) in [
        ("[node]\ndata_dir = \"~/data\"\n", &[][..], &[][..]),
        ("", &[("RINGFORT_NODE__DATA_DIR", "~/data")], &[]),
        ("", &[], &["node.data_dir=~/data"]),
    ] {
        let effective = load(file, variables, flags).unwrap();
        assert_eq!(shown(&effective, "node.data_dir").0, expected.as_str());
    }
    let log = load("", &[], &["logging.output=~/x.log"]).unwrap();
    assert_eq!(shown(&log, "logging.output").0, home.join("x.log").display().to_string());
    let problems = load("", &[], &["node.data_dir=~nobody/x"]).unwrap_err();
    assert!(problems.starts_with("--set: node.data_dir: ~nobody/x: only ~ alone"), "{problems}");
}

/// Containers get secrets and certificates as files.
#[test]
fn a_variable_with_the_suffix_names_a_file_with_the_value() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &[u8]| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    };
    let zone = file("zone", b"\xef\xbb\xbfrack-1\r\n");
    let effective = load("", &[("RINGFORT_NODE__ZONE_FILE", &zone)], &[]).unwrap();
    let origin = Origin::Environment { variable: "RINGFORT_NODE__ZONE_FILE".into() };
    assert_eq!(shown(&effective, "node.zone"), ("rack-1".into(), origin));
    let (empty, absent) = (file("empty", b" \n"), format!("{}/absent", dir.path().display()));
    for (variables, expected) in [
        (&[("RINGFORT_NODE__ZONE_FILE", &*empty)][..], "node.zone: {} is empty"),
        (&[("RINGFORT_NODE__ZONE_FILE", &*absent)], "node.zone: {} cannot be read: "),
        (
            &[("RINGFORT_NODE__ZONE_FILE", &*zone), ("RINGFORT_NODE__ZONE", "b")],
            "is set by RINGFORT_NODE__ZONE_FILE as well",
        ),
        (&[("RINGFORT_NODE__ZONES_FILE", &*zone)], "node.zones_file: unknown setting"),
    ] {
        let problems = load("", variables, &[]).unwrap_err();
        let expected = expected.replace("{}", variables[0].1);
        assert!(problems.contains(&expected), "{problems}");
    }
}

#[test]
fn a_variable_that_is_no_text_is_named() {
    use std::os::unix::ffi::OsStringExt;
    let sources = Sources {
        role: super::Role::Node,
        environment: vec![("RINGFORT_NODE__ID".into(), OsString::from_vec(vec![0xff]))],
        ..Sources::default()
    };
    let problems = Effective::load(&sources).unwrap_err().to_string();
    assert_eq!(problems, "RINGFORT_NODE__ID: node.id: is not valid UTF-8");
}

/// A node that chose its own id keeps it in its data directory.
#[test]
fn certificates_are_to_name_the_node_that_the_data_directory_belongs_to() {
    let home = tempfile::tempdir().unwrap();
    let identity = r#"{"format": 1, "node_id": "a", "cluster_id": "45953bb1efb9b48622325cb59c97918a", "shards": 64,
        "replication_factor": 1, "log_salt": "84cc8625a7f3a274", "formed": true}"#;
    let authority = Authority::new().unwrap();
    let given = |node: &str| {
        let files = authority.sign_node(node).unwrap();
        let flags = [
            format!("node.data_dir={}", home.path().display()),
            format!("security.peer_ca={}", files.ca.display()),
            format!("security.peer_cert={}", files.cert.display()),
            format!("security.peer_key={}", files.key.display()),
        ];
        load("", &[], &flags.each_ref().map(String::as_str))
    };
    given("b").unwrap();
    std::fs::write(home.path().join("identity.json"), identity).unwrap();
    given("a").unwrap();
    let problems = given("b").unwrap_err();
    assert!(
        problems.contains("does not name this node: it needs") && problems.contains("DNS:a"),
        "{problems}"
    );
}

#[test]
fn the_redis_listener_has_the_rules_of_the_client_listener() {
    let problems = |flags: &[&str]| load("", &[], flags).err();
    assert!(problems(&["listen.redis=192.0.2.1:6379"]).unwrap().contains("lacks TLS"));
    assert!(problems(&["listen.redis=127.0.0.1:7400"]).unwrap().contains("the same address"));
    assert_eq!(problems(&["listen.redis=192.0.2.1:6379", "security.insecure=true"]), None);
}
