//! JWTs of an identity provider.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey};
use ringfort_auth::unix_seconds;
use ringfort_testkit::ServerOptions;
use serde_json::{Value, json};

use super::support::{Issuer, Setup, await_log, await_whoami, client, whoami};

#[test]
fn claims_are_checked_with_their_types() -> Result<()> {
    let setup = Setup::new()?;
    let server =
        setup.apply(ServerOptions::new()).set("security.jwt_roles_claim", "realm.roles").start()?;
    let now = unix_seconds();
    for (claims, status) in [
        (json!({"realm": {"roles": ["unknown", "root"]}}), 200),
        (
            json!({"realm.roles": "root", "aud": ["other", "ringfort"], "exp": 4e9 + 0.5, "nbf": now + 5}),
            200,
        ),
        (json!({"sub": "root"}), 403),
        (json!({"realm": {"roles": [1]}}), 401),
        (json!({"exp": "never"}), 401),
        (json!({"exp": null}), 401),
        (json!({"exp": -1}), 401),
        (json!({"exp": 1e300}), 401),
        (json!({"exp": now - 2}), 401),
        (json!({"nbf": "0"}), 401),
        (json!({"nbf": now + 600}), 401),
        (json!({"iss": "other"}), 401),
        (json!({"iss": ["issuer", "other"]}), 401),
        (json!({"iss": null}), 401),
        (json!({"aud": []}), 401),
        (json!({"aud": null}), 401),
        (json!({"sub": ""}), 401),
        (json!({"sub": 7}), 401),
        (json!({"sub": "a\nb"}), 401),
    ] {
        let response = client(&server, &setup.issuer.sign(&claims)?).get("/v1/cluster")?;
        ensure!(response.status == status, "{claims}: {}", response.text());
    }
    let mut open = client(&server, &setup.issuer.sign(&json!({"exp": unix_seconds() + 4}))?);
    ensure!(whoami(&mut open)? == 200);
    await_whoami(&mut open, 401)
}

#[test]
fn only_the_keys_and_algorithms_of_the_settings_count() -> Result<()> {
    let setup = Setup::new()?;
    let mut server = setup.apply(ServerOptions::new()).start()?;
    let valid = setup.issuer.sign(&json!({}))?;
    let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none","kid":"first"}"#);
    let unsigned = format!("Bearer {none}.{}.", valid.split('.').nth(1).unwrap());
    let mut other = Issuer::new("first")?;
    let of_other_key = other.sign(&json!({}))?;
    other.header.alg = Algorithm::HS256;
    other.key = EncodingKey::from_secret(setup.issuer.jwk.to_string().as_bytes())?;
    for token in [unsigned, of_other_key, other.sign(&json!({}))?] {
        ensure!(whoami(&mut client(&server, &token))? == 401, "{token}");
    }
    ensure!(whoami(&mut client(&server, &valid))? == 200);
    server.kill()?;
    server.restart_with(|options| options.set("security.jwt_algorithms", "RS256"))?;
    ensure!(whoami(&mut client(&server, &valid))? == 401);
    Ok(())
}

/// Serves a document until it is dropped.
struct KeyServer {
    port: u16,
    document: Arc<Mutex<Option<String>>>,
}

impl KeyServer {
    fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (port, document) =
            (listener.local_addr()?.port(), Arc::new(Mutex::new(Some(String::new()))));
        let served = Arc::clone(&document);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let Some(body) = served.lock().unwrap().clone() else { return };
                // The node may have ended.
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        Ok(Self { port, document })
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        *self.document.lock().unwrap() = None;
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

#[test]
fn keys_are_read_again_from_a_file_and_from_a_url() -> Result<()> {
    for is_url in [false, true] {
        let (setup, keys, second) = (Setup::new()?, KeyServer::start()?, Issuer::new("second")?);
        let publish = |set: Value| {
            *keys.document.lock().unwrap() = Some(set.to_string());
            std::fs::write(setup.file("jwks"), format!("\u{feff}{set}"))
        };
        publish(json!({"keys": [{"kty": "future"}, setup.issuer.jwk]}))?;
        let mut options = setup.apply(ServerOptions::new());
        if is_url {
            let url = format!("http://127.0.0.1:{}/keys", keys.port);
            options = options.unset("security.jwks_file").set("security.jwks_url", &url);
            options = options.set("security.jwks_refresh", "2s");
        }
        let server = options.start()?;
        let mut old = client(&server, &setup.issuer.sign(&json!({}))?);
        let mut new = client(&server, &second.sign(&json!({}))?);
        ensure!((whoami(&mut old)?, whoami(&mut new)?) == (200, 401));
        publish(json!("broken"))?;
        await_log(&server, "is not a JWKS")?;
        ensure!((whoami(&mut old)?, whoami(&mut new)?) == (200, 503));
        publish(json!({"keys": [setup.issuer.jwk, second.jwk]}))?;
        ensure!(whoami(&mut new)? == 200, "the refusal was remembered");
        publish(json!({"keys": [second.jwk]}))?;
        await_whoami(&mut old, 401)?;
    }
    Ok(())
}
