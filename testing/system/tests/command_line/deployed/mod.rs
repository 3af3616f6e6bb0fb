//! What images, Compose, systemd and the Helm chart need from the executable. `cargo xtask slow-tests` runs those themselves.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ringfort_testkit::command_line::{Target, command_in, executable, finish, run, run_in};
use ringfort_testkit::{Process, free_ports, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// What the files of Compose set must be settings: a process that ignored one would start differently than meant.
#[test]
fn the_variables_of_compose_are_settings() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |name| std::fs::read_to_string(root.join(name)).unwrap();
    let compose = ["compose.yaml", "compose.tls.yaml", "compose.redis.yaml"].map(read).concat();
    let names =
        compose.lines().filter_map(|line| line.trim_start_matches([' ', '#']).split_once(':'));
    let names: Vec<_> = names.map(|(name, _)| name).filter(|name| name.contains("__")).collect();
    assert!(names.len() > 10, "{names:?}");
    let known = |flag| run(&["check-config", "/dev/null", "-o", "json", flag]).exits(0).json();
    let known = ["--set=node.data_dir=/x", "--router"].map(known);
    for name in names {
        let key = name.trim_start_matches("RINGFORT_").to_ascii_lowercase().replace("__", ".");
        assert!(known.iter().any(|known| known["settings"].get(&key).is_some()), "{name}");
    }
}

#[test]
fn systemd_is_told_when_the_node_serves_and_stops() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let next = || {
        let mut message = [0; 256];
        let length = socket.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let mut target =
        Target::with(|options| options.environment("NOTIFY_SOCKET", path.to_str().unwrap()));
    assert!(next().starts_with("STATUS=starting"));
    assert!(next().starts_with("READY=1\n"));
    assert!(target.server.terminate().unwrap().success());
    assert!(next().starts_with("STOPPING=1\n"));
}

#[test]
fn a_container_on_the_default_address_says_what_to_set() {
    let home = tempfile::tempdir().unwrap();
    // The warning comes before the start, which fails here: the test must not take the default port.
    std::fs::write(home.path().join("file"), "").unwrap();
    let log = |flags: &str, variable: &str| {
        let mut server =
            command_in(home.path(), &format!("server --set node.data_dir=file {flags}"));
        server.env(variable, "1");
        finish(server, b"").exits(2).stderr
    };
    let advice = "Set RINGFORT_LISTEN__CLIENT=0.0.0.0:7400";
    assert!(log("", "RINGFORT_CONTAINER").contains(advice));
    assert!(!log("--set listen.client=127.0.0.1:7400", "RINGFORT_CONTAINER").contains(advice));
    assert!(!log("", "OTHER").contains(advice));
}

#[test]
fn an_empty_zone_is_ignored() {
    for (flag, zone) in [("--zone=", "default"), ("--zone=eu-1a", "eu-1a")] {
        let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(2).unwrap());
        let (client, peer) = (ports[0], ports[1]);
        let line = format!(
            "server {flag} --set node.data_dir=. --set listen.client=127.0.0.1:{client} --set listen.peer=127.0.0.1:{peer}"
        );
        let _node =
            Process::start(command_in(home.path(), &line), &home.path().join("log")).unwrap();
        let nodes = wait_until("the node", TIMEOUT, || {
            let ran = run_in(
                home.path(),
                &format!("cluster nodes -o json --endpoint 127.0.0.1:{client}"),
            );
            Ok((ran.code == 0).then(|| ran.json()))
        });
        assert_eq!(nodes.unwrap()["nodes"][0]["zone"], zone);
    }
}

/// The script has process ids of its own, as in a container.
#[test]
#[ignore = "needs unshare, and the right to create namespaces"]
fn the_local_health_check_finds_the_process_and_takes_any_certificate() {
    const SCRIPT: &str = r#"
ready() { for _ in $(seq 600); do (cd / && "$0" health --local --caught-up) && return; sleep 0.1; done; false; }
"$0" health --local || echo "none: $?"
"$0" certs init a
printf '[security]\nclient_cert = "certs/a.pem"\nclient_key = "certs/a.key"\n' > a.toml
# The certificate does not name this address.
RINGFORT_LISTEN__CLIENT=127.0.0.2:$1 "$0" server --config a.toml --set node.data_dir=data --set listen.peer=127.0.0.1:$2 &
node=$!
ready
"$0" router --set listen.client=127.0.0.1:$3 --set router.nodes=http://127.0.0.1:$1 &
while "$0" health --local; do :; done
"$0" health --local || echo "two: $?"
kill $node
wait $node
until "$0" health --local | grep 'not ready: nodes'; do :; done
"#;
    let home = tempfile::tempdir().unwrap();
    let mut script = Command::new("unshare");
    script.args(["--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    script.args(["timeout", "120", "bash", "-ec", SCRIPT]).arg(executable());
    script.args(free_ports(3).unwrap().iter().map(u16::to_string)).current_dir(home.path());
    let ran =
        finish(script, b"").exits(0).says("no node or router runs here").says("several nodes");
    for line in ["none: 3\n", "\nready\n", "two: 2\n"] {
        assert!(ran.text().contains(line), "{line:?} in {ran:?}");
    }
}

/// Helm encodes the name and the key identifier of an authority in another way than `certs init`.
#[test]
fn certificates_are_issued_under_an_authority_of_the_chart() {
    let home = tempfile::tempdir().unwrap();
    let (key, mut params) =
        (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
    let name = rcgen::DnValue::PrintableString("Ringfort CA db".try_into().unwrap());
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(b"the id of the key".to_vec());
    std::fs::write(home.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(home.path().join("ca.key"), key.serialize_pem()).unwrap();
    run_in(home.path(), "certs issue a --dir .").exits(0);
    let files = "--set security.peer_ca=ca.pem --set security.peer_cert=a.pem --set security.peer_key=a.key";
    run_in(home.path(), &format!("check-config /dev/null --set node.data_dir=data {files}"))
        .exits(0);
    let issued = ringfort_tls::files::read_certificates(&home.path().join("a.pem")).unwrap();
    assert!(issued[0].windows(17).any(|bytes| bytes == b"the id of the key"));
}
