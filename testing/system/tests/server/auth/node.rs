//! Authentication on one node: starts, secrets, the audit log, failed logins.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Server, ServerOptions, ShimOptions, wait_until};
use serde_json::{Value, json};

use super::support::{
    Setup, TIMEOUT, add_user, await_log, await_whoami, basic, basic_with, client, manage, password,
    send, token, whoami,
};

/// Starts a node, which must not serve an anonymous request at any time.
fn start_closed(server: &mut Server) -> Result<()> {
    server.spawn()?;
    wait_until("401", TIMEOUT, || {
        let status =
            HttpClient::new(server.port()).get("/metrics").map_or(503, |answer| answer.status);
        ensure!([401, 503].contains(&status), "{status}");
        Ok((status == 401 && server.client().get("/readyz")?.status == 200).then_some(()))
    })
}

#[test]
fn accounts_and_tokens_survive_a_power_loss_and_the_loss_of_the_cache() -> Result<()> {
    let mut server = ServerOptions::new().shim(ShimOptions::default()).start()?;
    add_user(&server, "app")?;
    manage(&server, "POST", "enable", &json!({"password": password("root")}))?;
    let bearer = token(&server, "app")?;
    server.kill()?;
    start_closed(&mut server)?;
    ensure!(server.terminate()?.success());
    std::fs::write(server.data_dir().join("catalog.bin"), "")?;
    start_closed(&mut server)?;
    ensure!(client(&server, &bearer).put("app", b"1")?.status == 200);
    manage(&server, "POST", "disable", &Value::Null)?;
    server.kill()?;
    server.restart()?;
    ensure!(server.client().get("/v1/kv/app")?.status == 200);
    Ok(())
}

#[test]
fn the_password_file_counts_before_the_first_request_and_only_once() -> Result<()> {
    let setup = Setup::new()?;
    let mut server = setup.apply(ServerOptions::new()).prepare()?;
    start_closed(&mut server)?;
    manage(&server, "PUT", "users/root", &json!({"password": "new"}))?;
    server.kill()?;
    start_closed(&mut server)?;
    ensure!(whoami(&mut server.client())? == 401);
    ensure!(whoami(&mut client(&server, &basic_with("root", "new")))? == 200);
    Ok(())
}

#[test]
fn the_password_file_may_be_deleted_once_it_has_counted() -> Result<()> {
    let setup = Setup::new()?;
    let mut server = setup.apply(ServerOptions::new()).start()?;
    server.kill()?;
    std::fs::remove_file(setup.file("password"))?;
    start_closed(&mut server)?;
    manage(&server, "POST", "disable", &Value::Null)?;
    ensure!(server.terminate()?.success());
    server.restart()?;
    ensure!(HttpClient::new(server.port()).put("a", b"1")?.status == 200);
    // A node that never had authentication must not start without it.
    let mut open = ServerOptions::new().set("cluster.shards", "8").start()?;
    ensure!(open.terminate()?.success());
    open.set_options(|options| setup.apply(options));
    open.spawn()?;
    ensure!(open.wait()?.code() == Some(2) && open.log_text().contains("password cannot be read"));
    Ok(())
}

#[test]
fn a_token_expires_on_an_open_connection() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.apply(ServerOptions::new()).set("security.token_ttl", "2s").start()?;
    let began = Instant::now();
    await_whoami(&mut client(&server, &token(&server, "root")?), 401)?;
    ensure!(began.elapsed() >= Duration::from_secs(2));
    Ok(())
}

#[test]
fn failed_logins_are_slow_and_lock_no_user_out() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.apply(ServerOptions::new()).start()?;
    let began = Instant::now();
    for guess in 0..15 {
        ensure!(whoami(&mut client(&server, &basic_with("root", &guess.to_string())))? == 401);
    }
    ensure!(began.elapsed() > Duration::from_secs(2));
    ensure!(whoami(&mut server.client())? == 200);
    Ok(())
}

#[test]
fn the_audit_log_has_changes_and_refusals_and_nothing_has_a_secret() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.apply(ServerOptions::new()).set("logging.level", "trace").start()?;
    add_user(&server, "app")?;
    let (bearer, jwt) = (token(&server, "app")?, setup.issuer.sign(&json!({}))?);
    for credentials in
        [&bearer, &jwt, &basic_with("app", "secret of a typo"), &basic_with("secret of app", "")]
    {
        ensure!(client(&server, credentials).put("other%0Aline", b"1")?.status != 200);
    }
    manage(&server, "DELETE", "users/app", &Value::Null)?;
    for line in [
        r#"action="enable authentication (security.root_password_file)" result="done""#,
        r#"user="root" address=127.0.0.1 action="put user app, new password, roles [app]" result="done""#,
        r#"user="jwt:ada" address=127.0.0.1 action="PUT /v1/kv/other%0Aline" result="permission_denied""#,
        r#"user="app" address=127.0.0.1 action="PUT /v1/kv/other%0Aline" result="unauthenticated""#,
        r#"action="delete user app" result="done""#,
    ] {
        await_log(&server, line)?;
    }
    let metrics = server.client().get("/metrics")?.text();
    ensure!(
        metrics.contains("ringfort_auth_refusals_total{code=\"permission_denied\"} 2\n"),
        "{metrics}"
    );
    let shown = metrics + &server.log_text();
    ensure!(!shown.contains("$argon2") && !shown.contains("\nline"));
    let stored = |text: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqF", "-e", text]).arg(server.data_dir()).status().unwrap().success()
    };
    ensure!(stored("$argon2id$"));
    for secret in ["secret of", &bearer[7..], &jwt[7..], &basic("app")[6..]] {
        ensure!(!shown.contains(secret) && !stored(secret), "{secret}");
    }
    Ok(())
}

#[test]
fn names_and_passwords_are_accepted_up_to_their_limits() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut http = server.client().with_timeout(TIMEOUT);
    for (excess, status) in [(0_usize, 200), (1, 400)] {
        let name = "u".repeat(259 + excess);
        // Bytes count, not characters.
        let secret = format!("{}{}", "ü".repeat(512), "p".repeat(excess));
        for (rest, body, limit) in [
            (format!("users/{name}"), json!({"password": "p"}), "1 to 259 bytes"),
            (format!("roles/{name}"), json!({"grants": []}), "1 to 259 bytes"),
            ("users/a".to_owned(), json!({"password": secret}), "1 to 1024 bytes"),
        ] {
            let answer = send(&mut http, "PUT", &format!("/v1/auth/{rest}"), &body)?;
            let text = answer.text();
            assert_eq!(
                (answer.status, text.contains(limit)),
                (status, excess > 0),
                "{rest}: {text}"
            );
        }
    }
    Ok(())
}

#[test]
fn accounts_are_accepted_up_to_200_kib() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut http = server.client().with_timeout(TIMEOUT);
    let mut put_role = |name: &str, count: usize, bytes: usize| {
        let grant = |at: usize| json!({"prefix": format!("{at:0bytes$}"), "allow": ["read"]});
        let grants: Vec<_> = (0..count).map(grant).collect();
        send(&mut http, "PUT", &format!("/v1/auth/roles/{name}"), &json!({"grants": grants}))
    };
    // The prefixes alone take 199 KiB.
    for name in ["r0", "r1", "r2", "r3", "r4"] {
        assert_eq!(put_role(name, 10, 4076)?.status, 200, "{name}");
    }
    let refused = put_role("more", 1, 1024)?;
    ensure!(refused.status == 413 && refused.text().contains("200 KiB"), "{}", refused.text());
    Ok(())
}
