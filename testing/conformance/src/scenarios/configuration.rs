//! URLs, variables, TLS, credentials and trace contexts.

use std::fs;
use std::sync::mpsc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::http::{HttpClient, Request};
use ringfort_testkit::proxy::Fault;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Server, ServerOptions, free_ports, wait_until};
use serde_json::{Value, json};

use super::watches::next;
use crate::driver::Driver;
use crate::scene::{ATTEMPT_TIME_MIN, Client, Scene, TIMEOUT, increment, verdict};

const PASSWORD: &str = " p@ss:w/rd,ä+";
const PASSWORD_IN_URL: &str = "%20p%40ss%3Aw%2Frd%2C%C3%A4+";

pub(super) fn urls(scene: &Scene<'_>) -> Result<()> {
    let (port, closed) = (scene.ports[0], free_ports(1)?[0]);
    for url in [
        format!("127.0.0.1:{port}"),
        format!("http://localhost:{port}/?timeout=7.5s"),
        format!("http://127.0.0.1:{closed},http://127.0.0.1:{port}"),
    ] {
        Client::connect(scene.driver, &json!({"url": url}))?.put(&scene.key("a"), &url)?;
    }
    for url in [
        "ftp://127.0.0.1",
        "http://",
        "http://127.0.0.1:0",
        "http://127.0.0.1:70000",
        "http://127.0.0.1,https://127.0.0.1",
        "http://ada:secret@127.0.0.1?tmeout=1s",
        "http://127.0.0.1?timeout=1s&timeout=2s",
        "http://127.0.0.1?timeout=5",
        "http://127.0.0.1?timeout=61s",
        "http://127.0.0.1?timeout=0s",
        "http://127.0.0.1?ca=ca.pem",
        "http://ada:secret@127.0.0.1?token_file=token",
        "http://ada:secret@127.0.0.1:x",
        "http://ada:secret/1@127.0.0.1:x",
    ] {
        let error = Client::try_connect(scene.driver, &json!({"url": url}))?.err().context(url)?;
        assert_eq!(error["code"], "invalid_argument", "{url}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
    Ok(())
}

pub(super) fn variables(scene: &Scene<'_>) -> Result<()> {
    let [open, closed] =
        [scene.ports[0], free_ports(1)?[0]].map(|port| format!("http://127.0.0.1:{port}"));
    for (url, endpoints) in [(open.as_str(), closed.clone()), ("", format!("{closed}, {open}"))] {
        let mut driver = Driver::start(
            scene.language,
            &[("RINGFORT_URL", url), ("RINGFORT_ENDPOINT", &endpoints)],
        )?;
        Client::connect(&driver, &json!({}))?.ok(increment(&scene.key("n")))?;
        driver.finish()?;
    }
    assert_eq!(scene.client()?.value(&scene.key("n"))?, "2");
    Ok(())
}

/// The contents are UTF-16 without a mark in both byte orders, Latin-1, half a code unit, and an unpaired surrogate.
pub(super) fn files_that_are_not_text(scene: &Scene<'_>) -> Result<()> {
    let home = tempfile::tempdir()?;
    let file = home.path().join("file");
    for content in [&b"a\0b\0"[..], b"\0a\0b", b"p\xe4ss", b"\xff\xfea", b"\xff\xfe\0\xd8a\0"] {
        fs::write(&file, content)?;
        for (user, name) in [("ada@", "password_file"), ("", "token_file"), ("", "ca")] {
            let url = format!("{user}127.0.0.1:{}?{name}={}", scene.ports[0], file.display());
            // A client may read its token only for the first request.
            let error = match Client::try_connect(scene.driver, &json!({"url": url}))? {
                Ok(client) => scene.driver.answer(client.send(json!({"do": "ping"}))?)?.err(),
                Err(error) => Some(error),
            };
            let error = error.unwrap_or_default().to_string();
            ensure!(error.contains("save it as UTF-8"), "{name} with {content:?}: {error}");
        }
    }
    Ok(())
}

pub(super) fn trace_context(scene: &Scene<'_>) -> Result<()> {
    let ((proxy, client), key) = (scene.proxied("30s")?, scene.key("n"));
    let (sender, parents) = mpsc::channel();
    proxy.set(move |request| {
        if request.is_write() {
            // After the end of the scenario, the context is of no interest.
            drop(sender.send(request.header("traceparent").map(str::to_owned)));
        }
        Fault::None
    });
    let parent = |call: u32| Some(format!("00-{call:032x}-00f067aa0ba902b7-01"));
    client
        .all((1..=20).map(
            |call| json!({"do": "call", "op": increment(&key), "traceparent": parent(call)}),
        ))?;
    client.ok(increment(&key))?;
    let mut parents: Vec<_> = parents.try_iter().collect();
    parents.sort();
    parents.dedup();
    assert_eq!(parents, [None].into_iter().chain((1..=20).map(parent)).collect::<Vec<_>>());
    Ok(())
}

pub(super) fn tls_and_credentials(scene: &Scene<'_>) -> Result<()> {
    let secured = Secured::start(scene)?;
    let (key, ca, home) = (scene.key("n"), &secured.ca, secured.home.path().display());
    let connect = |user: &str, query: &str| {
        let url = format!("https://{user}127.0.0.1:{}?timeout=20s{query}", secured.server.port());
        Client::connect(scene.driver, &json!({"url": url}))
    };
    let (ada, trust) = (format!("ada:{PASSWORD_IN_URL}@"), format!("&ca={ca}"));
    let client = connect(&ada, &trust)?;
    // The first check of a password may outlast an attempt, which would leave a write in doubt.
    client.put(&key, "0")?;
    check_forbidden_calls(scene, &client, &key)?;
    assert_eq!(connect("", &trust)?.fails(increment(&key))?, "unauthenticated not_applied");
    assert_eq!(connect(&ada, "")?.fails(increment(&key))?, "tls not_applied");
    let own = secured.authority.sign_user("ada")?;
    let certificate = format!("{trust}&cert={}&key={}", own.cert.display(), own.key.display());
    assert_eq!(connect("", &certificate)?.value(&key)?, "35");

    let utf16 = format!("\u{feff}{PASSWORD}\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect::<Vec<_>>();
    let (password_file, endpoint) =
        (format!("{home}/password"), format!("127.0.0.1:{}", secured.server.port()));
    fs::write(&password_file, utf16)?;
    let variables = [
        ("RINGFORT_ENDPOINT", endpoint.as_str()),
        ("RINGFORT_CA", ca),
        ("RINGFORT_USER", "ada"),
        ("RINGFORT_PASSWORD_FILE", &password_file),
    ];
    let driver = Driver::start(scene.language, &variables)?;
    assert_eq!(Client::connect(&driver, &json!({}))?.value(&key)?, "35");

    let token_file = format!("{home}/token");
    fs::write(&token_file, secured.token("ada")? + "\n")?;
    let client = connect("", &format!("{trust}&token_file={token_file}"))?;
    let (watch, _) = client.open(json!({"do": "watch", "key": key}))?;
    client.put(&key, "before")?;
    assert_eq!(next(scene, &watch)?, "put n before");
    // The next token is ready before the first one ends with its user.
    secured.add_user("bob")?;
    fs::write(&token_file, secured.token("bob")?)?;
    secured.call("root:root", "DELETE", "/v1/auth/users/ada", &Value::Null)?;
    client.put(&key, "after")?;
    assert_eq!(next(scene, &watch)?, "put n after");
    client.stop(&watch)
}

/// A forbidden call is certainly not applied, and does not affect those beside it. Increments `key` 35 times.
fn check_forbidden_calls(scene: &Scene<'_>, client: &Client<'_>, key: &str) -> Result<()> {
    let (began, is_forbidden) = (Instant::now(), |call: usize| call % 8 == 3);
    let ids: Result<Vec<_>> = (0..40)
        .map(|call| client.send(increment(if is_forbidden(call) { "forbidden" } else { key })))
        .collect();
    for (call, id) in ids?.into_iter().enumerate() {
        let refusal = scene.driver.answer(id)?.err().map(|error| verdict(&error));
        // On a busy machine an attempt can time out, and the outcome is then rightly unknown.
        let may_be_unknown = is_forbidden(call) && began.elapsed() >= ATTEMPT_TIME_MIN;
        if !may_be_unknown || refusal.as_deref() != Some("permission_denied unknown") {
            let expected = is_forbidden(call).then_some("permission_denied not_applied");
            assert_eq!(refusal.as_deref(), expected, "call {call}");
        }
    }
    Ok(())
}

/// A node with TLS and authentication. The user `ada` may read and write the keys of a scene.
struct Secured {
    server: Server,
    authority: Authority,
    ca: String,
    home: tempfile::TempDir,
}

impl Secured {
    fn start(scene: &Scene<'_>) -> Result<Self> {
        let (authority, home) = (Authority::new()?, tempfile::tempdir()?);
        let (files, password) = (authority.sign_server()?, home.path().join("root"));
        fs::write(&password, "root")?;
        let options =
            files.serve_clients(ServerOptions::new()).client_tls(&ClientTls::new(&files.ca, None)?);
        let options = options.set("security.root_password_file", &password.display().to_string());
        let server = options.set("cluster.shards", "4").start()?;
        let secured = Self { server, authority, ca: files.ca.display().to_string(), home };
        let grants = json!({"grants": [{"prefix": scene.prefix, "allow": ["read", "write"]}]});
        wait_until("authentication", TIMEOUT, || {
            Ok(secured.call("root:root", "PUT", "/v1/auth/roles/app", &grants).ok())
        })?;
        secured.add_user("ada")?;
        Ok(secured)
    }

    fn add_user(&self, name: &str) -> Result<()> {
        let user = json!({"password": PASSWORD, "roles": ["app"]});
        self.call("root:root", "PUT", &format!("/v1/auth/users/{name}"), &user).map(drop)
    }

    fn token(&self, name: &str) -> Result<String> {
        let answer =
            self.call(&format!("{name}:{PASSWORD}"), "POST", "/v1/auth/token", &Value::Null)?;
        Ok(answer["token"].as_str().context("no token")?.to_owned())
    }

    fn call(&self, login: &str, method: &str, target: &str, body: &Value) -> Result<Value> {
        let authorization = format!("Basic {}", STANDARD.encode(login));
        let headers =
            &[("Authorization", authorization.as_str()), ("Content-Type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut client: HttpClient = self.server.client();
        let answer = client.send(&Request { method, target, headers, body: body.as_bytes() })?;
        ensure!(answer.status == 200, "{method} {target}: {}", answer.text());
        Ok(answer.json())
    }
}
