//! Users, roles and TLS on the Redis listener.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{RedisClient, Server, wait_until};

use super::support::{assert_begins, start};

/// `root:secret-of-root` in Base64.
const ROOT: &str = "Basic cm9vdDpzZWNyZXQtb2Ytcm9vdA==";

fn manage(server: &Server, method: &str, rest: &str, body: &str) -> Result<serde_json::Value> {
    let mut client = server.client().with_header("Ringfort-Timeout-Ms", "30000");
    let response = client.send_json(method, &format!("/v1/auth/{rest}"), body)?;
    ensure!(response.status == 200, "{method} {rest}: {}", response.text());
    Ok(response.json())
}

fn grant(server: &Server, verbs: &str) -> Result<()> {
    let role = format!(r#"{{"grants": [{{"prefix": "{{redis0}}/ada", "allow": [{verbs}]}}]}}"#);
    manage(server, "PUT", "roles/ada", &role).map(drop)
}

#[test]
fn roles_apply_to_open_connections_and_a_revocation_closes_them() -> Result<()> {
    let home = tempfile::tempdir()?;
    let file = home.path().join("password");
    std::fs::write(&file, "secret-of-root")?;
    let (authority, password) = (Authority::new()?, file.to_string_lossy());
    let files = authority.sign_server()?;
    let tls = ClientTls::new(&files.ca, None)?;
    let (server, port) = start(|options| {
        let options = files.serve_clients(options).client_tls(&tls).client_authorization(ROOT);
        options.set("security.root_password_file", &password)
    })?;
    grant(&server, r#""read", "write""#)?;
    manage(&server, "PUT", "users/ada", r#"{"password": "secret-of-ada", "roles": ["ada"]}"#)?;

    let mut root = RedisClient::connect(port, Some(&tls))?;
    let token = manage(&server, "POST", "token", "")?["token"].as_str().unwrap().to_owned();
    assert_eq!(root.call(&format!("AUTH {token}"))?, "+OK");
    assert_eq!(root.call("SET other 1")?, "+OK");
    let mut ada = RedisClient::connect(port, Some(&tls))?;
    for (command, beginning) in [
        ("GET ada", "-NOAUTH "),
        ("HELLO 3", "-NOAUTH "),
        ("AUTH ada wrong-password", "-WRONGPASS "),
        ("AUTH ada secret-of-ada", "+OK"),
        ("RESET", "+RESET"),
        ("GET ada", "-NOAUTH "),
        ("HELLO 2 AUTH ada secret-of-ada", "*14 "),
        ("SET ada 1", "+OK"),
        ("GET other", "-NOPERM "),
        ("KEYS *", "*1 $3 ada"),
        ("CLIENT KILL USER root", ":0"),
    ] {
        assert_begins(&ada.call(command)?, beginning);
    }
    assert_eq!(ada.call("CLIENT LIST")?.lines().count(), 1);
    assert_eq!(root.call("CLIENT LIST")?.lines().count(), 2);
    let certified = ClientTls::new(&files.ca, Some(&authority.sign_user("ada")?))?;
    assert_eq!(RedisClient::connect(port, Some(&certified))?.call("ACL WHOAMI")?, "$3 ada");
    assert!(RedisClient::connect(port, None)?.call("PING").ok().as_deref() != Some("+PONG"));

    grant(&server, r#""read""#)?;
    assert_begins(&ada.call("SET ada 2")?, "-NOPERM ");
    assert_eq!(ada.call("GET ada")?, "$1 1");
    manage(&server, "DELETE", "users/ada", "")?;
    ada.await_close()?;
    wait_until("the audit log", Duration::from_secs(60), || {
        let (log, actions) = (server.log_text(), ["Redis AUTH", "Redis SET", "Redis connection"]);
        Ok(actions.iter().all(|action| log.contains(action)).then_some(()))
    })
}
