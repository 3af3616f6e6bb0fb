//! `ringfort-router`: its configuration, its certificate and its signals.

use std::process::Command;
use std::time::Duration;

use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::command_line::{Target, command_in, finish, run_in};
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Process, Signal, free_ports, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn nodes_without_a_scheme_have_tls_if_the_router_has_a_certificate() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new().unwrap());
    let own = authority.sign_router("r").unwrap();
    let certificate = format!(
        "[security]\npeer_ca = {:?}\npeer_cert = {:?}\npeer_key = {:?}",
        own.ca, own.cert, own.key
    );
    for (node, security, expected) in [
        ("a:1", "", "http://a:1"),
        ("a:1", &*certificate, "https://a:1"),
        ("localhost:1", &*certificate, "http://localhost:1"),
    ] {
        let text = format!("[router]\nnodes = [{node:?}]\n{security}");
        std::fs::write(dir.path().join("r.toml"), text).unwrap();
        let shown = run_in(dir.path(), "check-config r.toml -o json").exits(0).json();
        assert_eq!(shown["settings"]["router.nodes"]["value"][0], expected);
    }
}

#[test]
fn check_config_knows_the_settings_and_rules_of_a_router() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("r.toml"), "[router]\nnodes = [\"http://a:1\"]\n").unwrap();
    let mut in_image = command_in(dir.path(), "check-config r.toml --set security.token_ttl=1m");
    in_image.env("RINGFORT_NODE__DATA_DIR", "/data");
    let ran =
        finish(in_image, b"").exits(0).says("security.token_ttl (--set) has no effect on a router");
    assert!(
        ran.text().contains("127.0.0.1:7500") && !ran.text().contains("[node]"),
        "{}",
        ran.text()
    );
    let check = |flags: &str| run_in(dir.path(), &format!("check-config r.toml --set {flags}"));
    for (flag, problem) in [
        ("router.nodes=", "at least one node"),
        ("router.nodes=http://a:1,https://b:1", "must not mix"),
        ("router.nodes=http://user:secret@a:1", "must not contain a user"),
        ("router.nodes=http://localhost:7500", "is this router itself"),
        ("router.node=a", "did you mean router.nodes?"),
        ("router.node_address=db:7400", "with {id} for the node's id"),
        ("router.nodes_ca=absent.pem", "router.nodes_ca: "),
        ("storage.engine=lsm", "is a setting of a node"),
        ("listen.client=0.0.0.0:7500", "security.insecure = true allows it"),
    ] {
        check(flag).exits(2).says(problem);
    }
    check("listen.client=0.0.0.0:7401 --set security.insecure=true").exits(0);
    run_in(dir.path(), "server --config r.toml")
        .exits(2)
        .says("r.toml:2: router.nodes: is a setting of a router");
}

#[test]
fn it_runs_under_its_own_name_with_an_issued_certificate() {
    let home = tempfile::tempdir().unwrap();
    let (dir, port) = (home.path(), free_ports(1).unwrap()[0]);
    run_in(dir, "certs init a --user root").exits(0);
    run_in(dir, "certs issue --router r1 --host db.example.org").exits(0);
    assert!(run_in(dir, "certs show").exits(0).text().contains("router:r1, r1, db.example.org"));
    std::fs::write(dir.join("password"), "secret of root").unwrap();
    let [ca, cert, key] = ["ca.pem", "a.pem", "a.key"].map(|name| dir.join("certs").join(name));
    let (tls, files) = (ClientTls::new(&ca, None).unwrap(), CertificateFiles { ca, cert, key });
    let node = Target::with(|options| {
        files
            .serve_clients(files.apply(options))
            .client_tls(&tls)
            .set("security.root_password_file", &dir.join("password").to_string_lossy())
    });
    let mut config = format!(
        "[listen]\nclient = '127.0.0.1:{port}'\n[router]\nnodes = ['https://127.0.0.1:{}']\n[security]\n",
        node.server.port()
    );
    for set in ["peer", "client"] {
        config += &format!(
            "{set}_ca = 'certs/ca.pem'\n{set}_cert = 'certs/routers/r1.pem'\n{set}_key = 'certs/routers/r1.key'\n"
        );
    }
    std::fs::write(dir.join("r.toml"), config).unwrap();
    let mut command = Command::new(
        ringfort_testkit::command_line::executable().with_file_name("ringfort-router"),
    );
    command.args(["--config", "r.toml"]).current_dir(dir).env_clear();
    let mut router = Process::start(command, &dir.join("log")).unwrap();
    let await_log = |router: &Process, text| {
        wait_until(text, TIMEOUT, || Ok(router.log_text().find(text))).unwrap()
    };
    await_log(&router, "the router is ready");
    router.signal(Signal::HUP).unwrap();
    await_log(&router, "SIGHUP: the certificates were read again set=\"peer\"");
    let access = format!(
        "--endpoint https://127.0.0.1:{port} --ca certs/ca.pem --cert certs/users/root.pem --key certs/users/root.key"
    );
    for line in ["kv put k v", "kv get k", "cluster status", "auth whoami", "health"] {
        run_in(dir, &format!("{line} {access}")).exits(0);
    }
    run_in(dir, "router --config r.toml").exits(3).says("cannot be bound");
    router.signal(Signal::TERM).unwrap();
    assert_eq!(router.wait(TIMEOUT).unwrap().code(), Some(0));
}
