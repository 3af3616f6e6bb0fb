//! Users behind a router. Changes go to the node directly, so the router's copy is out of date at the next request.

use anyhow::{Result, ensure};
use ringfort_testkit::Router;
use ringfort_testkit::http::HttpClient;
use serde_json::{Value, json};

use super::routed::Routed;
use super::routes::expect_routes;
use super::support::{
    add_user, await_log, basic, basic_with, client, manage, password, token, whoami,
};

/// A client with the role `app` for each kind of credentials.
fn identities(routed: &Routed, router: &Router) -> Result<[(&'static str, HttpClient); 5]> {
    add_user(&routed.node, "app")?;
    manage(&routed.node, "PUT", "users/jwt:ada", &json!({"roles": ["app"]}))?;
    let issuer = &routed.setup.issuer;
    Ok([
        ("password", client(router, &basic("app"))),
        ("token", client(router, &token(&routed.node, "app")?)),
        ("certificate", routed.certified(router, Some(&routed.clients.sign_user("app")?))?),
        ("jwt", client(router, &issuer.sign(&json!({}))?)),
        ("jwt", client(router, &issuer.sign(&json!({"sub": "b", "ringfort_roles": ["app"]}))?)),
    ])
}

fn grant(routed: &Routed, prefix: &str, verbs: &[&str]) -> Result<Value> {
    manage(
        &routed.node,
        "PUT",
        "roles/app",
        &json!({"grants": [{"prefix": prefix, "allow": verbs}]}),
    )
}

#[test]
fn every_route_checks_its_permission_through_a_router() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let router = routed.router()?;
    expect_routes(&mut routed.certified(&router, None)?, &[])?;
    let mut identities = identities(&routed, &router)?;
    for verbs in [["read", "cluster", "metrics"], ["write", "auth", "backup"]] {
        grant(&routed, "", &verbs)?;
        for (kind, client) in &mut identities {
            expect_routes(client, &[&["identity", kind][..], &verbs].concat())?;
            ensure!(client.get("/v1/auth/whoami")?.json()["kind"] == *kind);
        }
    }
    await_log(
        &routed.node,
        r#"user="jwt:b" address=127.0.0.1 router="r1" action="delete user spare""#,
    )
}

#[test]
fn new_credentials_and_revocations_hold_at_once() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let (node, router) = (&routed.node, routed.router()?);
    for (index, user) in ["app", "app", "app", "jwt:ada", "jwt:b"].into_iter().enumerate() {
        let (kind, client) = &mut identities(&routed, &router)?[index];
        ensure!(client.put("app", b"1")?.status == 200, "{kind}");
        grant(&routed, "other", &["write"])?;
        ensure!((client.put("app", b"1")?.status, client.put("other", b"1")?.status) == (403, 200));
        manage(node, "DELETE", &format!("users/{user}"), &Value::Null)?;
        let refused = client.put("other", b"2")?;
        ensure!(
            refused.status == 401 && refused.json()["outcome"] == "not_applied",
            "{}",
            refused.text()
        );
    }
    let status =
        |credentials: &str| anyhow::Ok(client(&router, credentials).get("/v1/kv/app")?.status);
    add_user(node, "app")?;
    let of_old_key = token(&router, "app")?;
    ensure!(status(&of_old_key)? == 200);
    for key in manage(node, "GET", "keys", &Value::Null)?["keys"].as_array().unwrap() {
        manage(
            node,
            "DELETE",
            &format!("keys/{}", key["id"].to_string().trim_matches('"')),
            &Value::Null,
        )?;
    }
    ensure!((status(&of_old_key)?, status(&basic("app"))?) == (401, 200));
    manage(node, "PUT", "users/app", &json!({"password": "another"}))?;
    ensure!((status(&basic("app"))?, status(&basic_with("app", "another"))?) == (401, 200));
    Ok(())
}

#[test]
fn listings_idempotency_keys_and_metrics_follow_the_real_user() -> Result<()> {
    let routed = Routed::start(|options| options)?;
    let router = routed.router()?;
    add_user(&router, "app")?;
    for (server, user, replayed) in
        [(&*router, "root", None), (&*router, "app", None), (&routed.node, "app", Some("true"))]
    {
        let answer =
            client(server, &basic(user)).with_header("Idempotency-Key", "once").put("app", b"1")?;
        ensure!((answer.status, answer.header("ringfort-replayed")) == (200, replayed));
    }
    ensure!(router.client().put("other", b"1")?.status == 200);
    let mut app = client(&router, &basic("app"));
    for prefix in ["other", "app"] {
        grant(&routed, prefix, &["read"])?;
        let page = app.get("/v1/kv")?.json();
        ensure!(page["items"][0]["key"] == prefix && page["items"][1].is_null(), "{page}");
    }
    for (verb, status) in [("metrics", 200), ("read", 403)] {
        grant(&routed, "", &[verb])?;
        ensure!(app.get("/metrics")?.status == status);
    }
    Ok(())
}

#[test]
fn switching_authentication_fails_no_request_with_credentials() -> Result<()> {
    let routed = Routed::start(|options| options.unset("security.root_password_file"))?;
    let router = routed.router()?;
    let mut clients =
        [(client(&router, &basic("root")), 200), (routed.certified(&router, None)?, 401)];
    for (client, status) in &mut clients {
        ensure!(client.put("a", b"1")?.status == 200);
        manage(&routed.node, "POST", "enable", &json!({"password": password("root")}))?;
        let answer = client.put("a", b"2")?;
        ensure!((answer.status, whoami(client)?) == (*status, *status), "{}", answer.text());
        manage(&routed.node, "POST", "disable", &Value::Null)?;
        ensure!(client.put("a", b"3")?.status == 200);
    }
    Ok(())
}
