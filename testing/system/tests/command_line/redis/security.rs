//! Users, roles and TLS on the Redis listener.

use anyhow::{Result, ensure};
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{RedisClient, Server, wait_until};

use super::support::{TIMEOUT, assert_begins, expect, start};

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

/// Lets a new connection block, and waits until the node shows that.
fn block(root: &mut RedisClient, port: u16, tls: &ClientTls) -> Result<RedisClient> {
    let mut blocked = RedisClient::connect(port, Some(tls))?;
    blocked.send("BLPOP ada:jobs 0\r\n")?;
    wait_until("the blocked client", TIMEOUT, || {
        Ok(root.call("INFO clients")?.contains("blocked_clients:1").then_some(()))
    })?;
    Ok(blocked)
}

/// Returns a subscriber of all channels, who has got only the messages that its grants allowed at the time.
fn subscribe(
    server: &Server,
    root: &mut RedisClient,
    port: u16,
    tls: &ClientTls,
) -> Result<RedisClient> {
    let mut ada = RedisClient::connect(port, Some(tls))?;
    expect(
        &mut ada,
        &[
            ("HELLO 3", "%7"),
            ("PUBLISH other 1", "-NOPERM "),
            ("PSUBSCRIBE *", ">3"),
            ("SUBSCRIBE other", ">3"),
            ("PUBSUB CHANNELS", "*0"),
        ],
    )?;
    assert!(!ada.call("INFO keyspace")?.contains("db0"));
    expect(root, &[("PUBSUB CHANNELS", "*1"), ("PUBLISH other 1", ":0"), ("PUBLISH ada 2", ":1")])?;
    assert_eq!(ada.reply()?, ">4 $8 pmessage $1 * $3 ada $1 2");

    let events = "CONFIG SET notify-keyspace-events";
    expect(
        root,
        &[(&format!("{events} E$"), "+OK"), ("SET other 1", "+OK"), ("SET ada 1", "+OK")],
    )?;
    assert_eq!(ada.reply()?, ">4 $8 pmessage $1 * $18 __keyevent@0__:set $3 ada");
    assert_eq!(ada.call(&format!("{events} $E"))?, "+OK");
    assert_eq!(root.call(&format!("{events} "))?, "+OK");

    let mut blocked = block(root, port, tls)?;
    manage(
        server,
        "PUT",
        "roles/ada",
        r#"{"grants": [{"prefix": "{redis0}/new", "allow": ["read"]}]}"#,
    )?;
    expect(root, &[("PUBLISH ada 3", ":"), ("PUBLISH new 4", ":")])?;
    assert_eq!(ada.reply()?, ">4 $8 pmessage $1 * $3 new $1 4");
    assert_begins(&blocked.reply()?, "-NOPERM ");
    Ok(ada)
}

/// A connection with tracking cannot reach another user, hears only of its own keys, and drops its cache when its grants change.
fn track(server: &Server, root: &mut RedisClient, port: u16, tls: &ClientTls) -> Result<()> {
    let mut ada = RedisClient::connect(port, Some(tls))?;
    let redirect = format!("CLIENT TRACKING ON REDIRECT {}", &root.call("CLIENT ID")?[1..]);
    expect(
        &mut ada,
        &[
            ("HELLO 3", "%7"),
            (&redirect, "-ERR The client ID"),
            ("CLIENT TRACKING ON BCAST", "+OK"),
        ],
    )?;
    expect(root, &[("MSET other 1 ada 1", "+OK")])?;
    assert_eq!(ada.reply()?, ">2 $10 invalidate *1 $3 ada");
    grant(server, r#""write""#)?;
    assert_eq!(ada.reply()?, ">2 $10 invalidate _");
    expect(root, &[("SET ada 1", "+OK")])?;
    expect(&mut ada, &[("PING", "+PONG")])?;
    grant(server, r#""read", "write""#)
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
        ("SENTINEL MASTERS", "-NOAUTH "),
        ("AUTH ada wrong-password", "-WRONGPASS "),
        ("AUTH ada secret-of-ada", "+OK"),
        ("RESET", "+RESET"),
        ("GET ada", "-NOAUTH "),
        ("HELLO 2 AUTH ada secret-of-ada", "*14 "),
        ("SET ada 1", "+OK"),
        ("GET other", "-NOPERM "),
        ("KEYS *", "*1 $3 ada"),
        ("CLIENT KILL USER root", ":0"),
        ("SLOWLOG GET", "-NOPERM "),
        ("FUNCTION FLUSH", "-NOPERM "),
        ("FCALL absent 0", "-ERR Function not found"),
        ("CONFIG SET notify-keyspace-events K$", "-NOPERM "),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME any", "*2 "),
    ] {
        assert_begins(&ada.call(command)?, beginning);
    }
    assert_eq!(ada.call("CLIENT LIST")?.lines().count(), 1);
    assert_eq!(root.call("CLIENT LIST")?.lines().count(), 2);
    let certified = ClientTls::new(&files.ca, Some(&authority.sign_user("ada")?))?;
    assert_eq!(RedisClient::connect(port, Some(&certified))?.call("ACL WHOAMI")?, "$3 ada");
    assert_begins(&RedisClient::connect(port, None)?.call("PING")?, "-ERR this port uses TLS");

    track(&server, &mut root, port, &certified)?;
    let mut subscriber = subscribe(&server, &mut root, port, &certified)?;
    grant(&server, r#""read""#)?;
    assert_begins(&ada.call("SET ada 2")?, "-NOPERM ");
    assert_eq!(ada.call("GET ada")?, "$1 1");
    grant(&server, r#""read", "write""#)?;
    let mut blocked = block(&mut root, port, &certified)?;
    manage(&server, "DELETE", "users/ada", "")?;
    expect(&mut root, &[("RPUSH ada:jobs job", ":1"), ("PUBLISH ada 5", ":")])?;
    [&mut ada, &mut blocked, &mut subscriber].into_iter().try_for_each(RedisClient::await_close)?;
    assert_eq!(root.call("LLEN ada:jobs")?, ":1");
    wait_until("the audit log", TIMEOUT, || {
        let (log, actions) = (server.log_text(), ["Redis AUTH", "Redis SET", "Redis connection"]);
        Ok(actions.iter().all(|action| log.contains(action)).then_some(()))
    })
}

#[test]
fn many_logins_at_once_wait_for_their_turn() -> Result<()> {
    let home = tempfile::tempdir()?;
    let file = home.path().join("password");
    std::fs::write(&file, "secret-of-root")?;
    let (mut server, port) = start(|options| {
        options
            .client_authorization(ROOT)
            .set("security.root_password_file", &file.to_string_lossy())
    })?;
    // This password has not been checked before, so the first login computes its hash.
    manage(&server, "PUT", "users/ada", r#"{"password": "secret-of-ada", "roles": []}"#)?;
    let mut clients =
        Vec::from_iter((0..1500).map_while(|_| RedisClient::connect(port, None).ok()));
    server.pause()?;
    clients.iter_mut().try_for_each(|client| client.send("AUTH ada secret-of-ada\r\n"))?;
    server.resume()?;
    let replies = clients.iter_mut().map(RedisClient::reply).collect::<Result<Vec<_>>>()?;
    assert_eq!(replies.iter().find(|reply| *reply != "+OK"), None);
    assert!(
        replies.len() > 900,
        "the limit of open files allows only {} connections",
        replies.len()
    );
    Ok(())
}
