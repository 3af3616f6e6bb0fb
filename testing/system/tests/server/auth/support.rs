//! Servers with authentication, their users, an identity provider, and a load that must not fail.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ringfort_auth::unix_seconds;
use ringfort_testkit::http::{HttpClient, Request, Response};
use ringfort_testkit::{Server, ServerOptions, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn password(user: &str) -> String {
    format!("secret of {user}")
}

pub(crate) fn basic(user: &str) -> String {
    basic_with(user, &password(user))
}

pub(super) fn basic_with(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// A client with credentials.
pub(crate) fn client(server: &Server, authorization: &str) -> HttpClient {
    let client = server.client().with_timeout(TIMEOUT).with_header("Ringfort-Timeout-Ms", "30000");
    client.with_header("Authorization", authorization)
}

/// Sends JSON, or no body for `null`.
pub(crate) fn send(
    client: &mut HttpClient,
    method: &str,
    target: &str,
    body: &Value,
) -> Result<Response> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let headers = &[("Content-Type", "application/json")];
    Ok(client.send(&Request { method, target, headers, body: body.as_bytes() })?)
}

/// A request of `root` to a route under `/v1/auth`, which has to succeed.
pub(crate) fn manage(server: &Server, method: &str, rest: &str, body: &Value) -> Result<Value> {
    let response =
        send(&mut client(server, &basic("root")), method, &format!("/v1/auth/{rest}"), body)?;
    ensure!(response.status == 200, "{method} {rest}: {}", response.text());
    Ok(response.json())
}

/// Adds a user with a role of the same name, who reads and writes keys that begin with the name.
pub(crate) fn add_user(server: &Server, name: &str) -> Result<Value> {
    add_user_with(server, name, &json!([{"prefix": name, "allow": ["read", "write"]}]))
}

/// Adds a user with a role of the same name, which has these grants.
pub(crate) fn add_user_with(server: &Server, name: &str, grants: &Value) -> Result<Value> {
    manage(server, "PUT", &format!("roles/{name}"), &json!({"grants": grants}))?;
    manage(
        server,
        "PUT",
        &format!("users/{name}"),
        &json!({"password": password(name), "roles": [name]}),
    )
}

/// A new token, as the value of `Authorization`.
pub(crate) fn token(server: &Server, user: &str) -> Result<String> {
    let response = client(server, &basic(user)).call("POST", "/v1/auth/token")?;
    Ok(format!("Bearer {}", response.json()["token"].as_str().with_context(|| response.text())?))
}

pub(super) fn whoami(client: &mut HttpClient) -> Result<u16> {
    Ok(client.get("/v1/auth/whoami")?.status)
}

pub(super) fn await_whoami(client: &mut HttpClient, status: u16) -> Result<()> {
    wait_until(&format!("the status {status}"), TIMEOUT, || {
        Ok((whoami(client)? == status).then_some(()))
    })
}

pub(crate) fn await_log(server: &Server, text: &str) -> Result<()> {
    let found = wait_until(text, TIMEOUT, || Ok(server.log_text().contains(text).then_some(())));
    found.with_context(|| server.log_text())
}

/// The files of a secured server.
pub(crate) struct Setup {
    home: TempDir,
    pub(super) issuer: Issuer,
}

impl Setup {
    pub(crate) fn new() -> Result<Self> {
        let setup = Self { home: tempfile::tempdir()?, issuer: Issuer::new("first")? };
        std::fs::write(setup.file("password"), password("root") + "\r\n")?;
        std::fs::write(setup.file("jwks"), json!({"keys": [setup.issuer.jwk]}).to_string())?;
        Ok(setup)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(crate) fn apply(&self, options: ServerOptions) -> ServerOptions {
        options
            .set("cluster.shards", "8")
            .set("security.root_password_file", &self.file("password").to_string_lossy())
            .set("security.jwks_file", &self.file("jwks").to_string_lossy())
            .set("security.jwt_issuer", "issuer")
            .set("security.jwt_audience", "ringfort")
            .client_authorization(&basic("root"))
    }
}

/// One key of an identity provider.
pub(super) struct Issuer {
    pub(super) header: Header,
    pub(super) key: EncodingKey,
    pub(super) jwk: Value,
}

impl Issuer {
    pub(super) fn new(id: &str) -> Result<Self> {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let [x, y] = [1, 33].map(|at| URL_SAFE_NO_PAD.encode(&pair.public_key_raw()[at..at + 32]));
        let jwk = json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": id, "x": x, "y": y});
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(id.to_owned());
        Ok(Self { header, key: EncodingKey::from_ec_der(pair.serialized_der()), jwk })
    }

    /// A valid JWT of `ada` with some other claims; `null` removes one.
    pub(super) fn sign(&self, changes: &Value) -> Result<String> {
        let mut claims =
            json!({"iss": "issuer", "aud": "ringfort", "sub": "ada", "exp": unix_seconds() + 3600});
        let claims = claims.as_object_mut().unwrap();
        claims.extend(changes.as_object().unwrap().clone());
        claims.retain(|_, value| !value.is_null());
        Ok(format!("Bearer {}", jsonwebtoken::encode(&self.header, claims, &self.key)?))
    }
}

pub(super) type Step<'a> = Box<dyn FnMut() -> Result<Response> + Send + 'a>;

/// Repeats each step on a thread of its own during some work. Every answer has to be 200. The work gets a function that waits until each
/// step has run again. Returns the number of answers.
pub(super) fn under_load(
    steps: Vec<Step<'_>>,
    work: impl FnOnce(&dyn Fn() -> Result<()>) -> Result<()>,
) -> Result<u64> {
    let ends = &AtomicBool::new(false);
    let counts: Vec<_> = steps.iter().map(|_| AtomicU64::new(0)).collect();
    let counted = || counts.iter().map(|count| count.load(Ordering::SeqCst));
    let progress = || {
        let before: Vec<_> = counted().collect();
        let is_further = || counted().zip(&before).all(|(now, before)| now > before + 1);
        wait_until("requests to succeed", TIMEOUT, || Ok(is_further().then_some(())))
    };
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (mut step, count) in steps.into_iter().zip(&counts) {
            threads.push(scope.spawn(move || {
                while !ends.load(Ordering::SeqCst) {
                    let response = step()?;
                    ensure!(response.status == 200, "a request failed: {}", response.text());
                    count.fetch_add(1, Ordering::SeqCst);
                }
                Ok(())
            }));
        }
        let worked = progress().and_then(|()| work(&progress)).and_then(|()| progress());
        ends.store(true, Ordering::SeqCst);
        threads.into_iter().try_for_each(|thread| thread.join().unwrap()).and(worked)
    })?;
    Ok(counted().sum())
}
