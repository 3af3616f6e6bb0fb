//! Every route of the server's own table, for every kind of identity and every verb.

use anyhow::{Result, bail, ensure};
use ringfort_api::ROUTES;
use ringfort_auth::Verb;
use ringfort_testkit::ServerOptions;
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::tls::ClientTls;
use serde_json::{Value, json};

use super::support::{Setup, basic, basic_with, client, manage, password, send, token};

/// What a request needs, written down independently of the table.
fn needed(path: &str, method: &str) -> Result<&'static str> {
    Ok(match path.strip_prefix("/v1/").unwrap_or(path) {
        "/" | "/ui/" | "/livez" | "/readyz" | "/version" => "nothing",
        // The tests of the Redis protocol check the permissions of its commands.
        "/openapi.json" | "auth/whoami" | "cluster/map" | "cluster/nodes" | "cluster/route"
        | "cluster/shards" | "sessions" | "quotas" | "redis" => "identity",
        "auth/token" => "password",
        "/metrics" | "cluster/samples" => "metrics",
        "backup" => "backup",
        // Its sample is refused before a name is known. The tests of gRPC check the calls that it carries.
        "streams" if method == "POST" => "identity",
        "streams/{name}/groups/{group}" if matches!(method, "PUT" | "PATCH") => "read+write",
        "kv" | "kv/{key}" | "count" | "streams" if matches!(method, "GET" | "HEAD") => "read",
        "watch" | "channels" | "channels/{name}" | "streams/{name}" | "streams/{name}/info"
            if matches!(method, "GET" | "HEAD") =>
        {
            "read"
        }
        "kv/{key}"
        | "expire/{key}"
        | "batch"
        | "txn"
        | "delete"
        | "channels/{name}"
        | "streams/{name}"
        | "streams/{name}/groups/{group}" => "write",
        "increment/{key}"
        | "streams/{name}/groups/{group}/claim"
        | "streams/{name}/settings"
        | "streams/{name}/trim"
        | "streams/{name}/messages/{id}"
        | "streams/{name}/groups/{group}/ack"
        | "streams/{name}/groups/{group}/extend"
        | "streams/{name}/groups/{group}/release"
        | "streams/{name}/groups/{group}/retry"
        | "streams/{name}/groups/{group}/discard"
        | "streams/{name}/groups/{group}/pending"
        | "streams/{name}/groups/{group}/backlog"
        | "streams/{name}/groups/{group}/delayed"
        | "streams/{name}/groups/{group}/waiting"
        | "streams/{name}/groups/{group}/dead" => "read+write",
        "cluster"
        | "cluster/overview"
        | "diagnostics"
        | "backup/schedule"
        | "mirror"
        | "quotas/{name}"
        | "cluster/settings"
        | "cluster/init"
        | "cluster/upgrade/finish"
        | "cluster/nodes/{id}"
        | "cluster/nodes/{id}/cordon"
        | "cluster/nodes/{id}/drain" => "cluster",
        "auth/enable" | "auth/disable" | "auth/users" | "auth/users/{name}" | "auth/roles"
        | "auth/roles/{name}" | "auth/keys" | "auth/keys/{id}" => "auth",
        _ => bail!(
            "{method} {path} is new: declare its permission here and in docs/reference/access.md"
        ),
    })
}

/// A request that takes nothing from later ones, and its status if it is allowed.
pub(crate) fn sample(path: &str, method: &str) -> (String, Value, u16) {
    let target = path
        .replace("{key}", "a")
        .replace("{name}", "spare")
        .replace("{id}", "999")
        .replace("{group}", "g");
    let (body, status) = match (path, method) {
        ("/v1/cluster/route", _) => return (target + "?key=a", Value::Null, 200),
        ("/v1/increment/{key}", _) => return (target + "?by=-1&min=0", Value::Null, 412),
        ("/v1/expire/{key}", _) => return (target + "?ttl=1s", Value::Null, 404),
        ("/v1/watch" | "/v1/channels" | "/v1/channels/{name}", "GET") => {
            return (target + "?from=wrong", Value::Null, 400);
        }
        (
            "/v1/streams/{name}/info"
            | "/v1/streams/{name}/messages/{id}"
            | "/v1/streams/{name}/groups/{group}/pending"
            | "/v1/streams/{name}/groups/{group}/backlog"
            | "/v1/streams/{name}/groups/{group}/delayed"
            | "/v1/streams/{name}/groups/{group}/waiting"
            | "/v1/streams/{name}/groups/{group}/dead",
            _,
        ) => {
            return (target.replace("spare", "absent"), Value::Null, 404);
        }
        ("/v1/streams/{name}/groups/{group}/claim", _) => {
            return (target.replace("spare", "absent"), Value::Null, 200);
        }
        (
            "/v1/streams/{name}/groups/{group}/ack"
            | "/v1/streams/{name}/groups/{group}/extend"
            | "/v1/streams/{name}/groups/{group}/release",
            _,
        ) => (json!({"receipts": ["1-1"]}), 200),
        (
            "/v1/streams/{name}/groups/{group}/retry" | "/v1/streams/{name}/groups/{group}/discard",
            _,
        ) => (json!({"ids": [1]}), 200),
        ("/v1/streams/{name}/groups/{group}", "PUT" | "PATCH")
        | ("/v1/streams/{name}/settings" | "/v1/auth/users/{name}", "PUT") => (json!({}), 200),
        ("/v1/streams/{name}/trim", _) => {
            return (target.replace("spare", "absent"), json!({"keep": 1}), 404);
        }

        ("/v1/streams/{name}", "GET") => (Value::Null, 200),
        ("/v1/delete", _) => (json!({"prefix": "a"}), 200),
        ("/v1/batch" | "/v1/txn", _) => (json!({"ops": [{"op": "delete", "key": "a"}]}), 200),
        ("/v1/cluster/settings", "PATCH") => (json!({"moves_max": 2}), 200),
        ("/v1/cluster/nodes/{id}", "PATCH") => (json!({"zone": "a"}), 400),
        ("/v1/cluster/init", _) => (Value::Null, 409),
        ("/v1/backup" | "/v1/redis", _) | ("/v1/streams", "POST") => (json!({}), 415),
        ("/v1/backup/schedule", "PUT" | "PATCH") => (json!({"enabled": false}), 200),
        ("/v1/quotas/{name}", "PUT" | "PATCH") => (json!({"prefix": ""}), 400),
        ("/v1/mirror", "POST") => (json!({"action": "stop"}), 200),
        ("/v1/auth/enable", _) => (json!({"password": "again"}), 409),
        ("/v1/auth/disable", _) => (json!({"malformed": true}), 400),
        ("/v1/auth/roles/{name}", "PUT") => (json!({"grants": []}), 200),
        _ if path.starts_with("/v1/cluster/nodes/") => (Value::Null, 400),
        (_, "GET" | "HEAD") if path.ends_with('}') => (Value::Null, 404),
        _ => (Value::Null, 200),
    };
    (target, body, status)
}

pub(super) fn expect_routes(client: &mut HttpClient, has: &[&str]) -> Result<()> {
    for route in ROUTES {
        for (method, _) in route.methods {
            let (target, body, allowed) = sample(route.path, method);
            let needed = needed(route.path, method)?;
            let expected =
                match needed == "nothing" || needed.split('+').all(|verb| has.contains(&verb)) {
                    true => allowed,
                    false if has.is_empty() => 401,
                    false => 403,
                };
            let response = send(client, method, &target, &body)?;
            let (status, text) = (response.status, response.text());
            ensure!(status == expected, "{method} {target} with {has:?}: {status} {text}");
            let names_verb = needed.split('+').any(|verb| text.contains(verb))
                || *method == "HEAD"
                || needed == "password";
            ensure!(status != 403 || names_verb, "{text}");
        }
    }
    Ok(())
}

#[test]
fn every_route_checks_its_permission_for_every_kind_of_identity() -> Result<()> {
    let (setup, authority) = (Setup::new()?, Authority::new()?);
    let files = authority.sign_server()?;
    let tls = ClientTls::new(&files.ca, None)?;
    let options = files.serve_clients(setup.apply(ServerOptions::new())).client_tls(&tls);
    let server = options.set("server.workers", "2").start()?;
    let certified = |user: &str| -> Result<HttpClient> {
        let tls = ClientTls::new(&files.ca, Some(&authority.sign_user(user)?))?;
        Ok(HttpClient::new(server.port()).with_tls(&tls))
    };
    for mut stranger in [
        HttpClient::new(server.port()).with_tls(&tls),
        client(&server, &basic_with("", "")),
        client(&server, &setup.issuer.sign(&json!({"aud": "other"}))?),
        certified("unknown")?,
        certified("root")?.with_header("Authorization", "Bearer wrong"),
    ] {
        expect_routes(&mut stranger, &[])?;
    }
    manage(&server, "PUT", "roles/app", &json!({"grants": []}))?;
    manage(&server, "PUT", "users/app", &json!({"password": password("app"), "roles": ["app"]}))?;
    manage(&server, "PUT", "users/jwt:ada", &json!({"roles": ["app"]}))?;
    // These connections stay open while the role changes.
    let mut identities = [
        ("password", client(&server, &basic("app"))),
        ("token", client(&server, &token(&server, "app")?)),
        ("certificate", certified("app")?),
        ("jwt", client(&server, &setup.issuer.sign(&json!({}))?)),
        (
            "jwt",
            client(&server, &setup.issuer.sign(&json!({"sub": "b", "ringfort_roles": ["app"]}))?),
        ),
    ];
    for verb in Verb::ALL.map(|verb| Some(verb.as_str())).into_iter().chain([None]) {
        let grants: Vec<_> =
            verb.iter().map(|verb| json!({"prefix": "", "allow": [verb]})).collect();
        manage(&server, "PUT", "roles/app", &json!({"grants": grants}))?;
        for (kind, client) in &mut identities {
            ensure!(client.get("/v1/auth/whoami")?.json()["kind"] == *kind);
            expect_routes(client, &["identity", kind, verb.unwrap_or_default()])?;
        }
    }
    Ok(())
}
