//! Credentials and permissions of requests, the routes under `/v1/auth`, and CORS.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringfort_api::HttpOptions;
use ringfort_auth::{Change, Trust};
use serde_json::json;

use crate::client::{Answer, House, request, run};
use crate::documents::{document, note};

const JSON: &str = "Content-Type: application/json\r\n";

fn basic(credentials: impl AsRef<[u8]>) -> String {
    format!("Authorization: Basic {}\r\n{JSON}", STANDARD.encode(credentials))
}

/// A request of `root` to a route under `/v1/auth`. `openapi.json` has to describe its answer.
pub(crate) async fn manage(house: &House, method: &str, rest: &str, body: &str) -> Answer {
    let answer =
        house.ask(method, &format!("/v1/auth/{rest}"), &basic("root:r"), body.as_bytes()).await;
    let route = match rest.split_once('/') {
        None => format!("/v1/auth/{rest}"),
        Some(("keys", _)) => "/v1/auth/keys/{id}".to_owned(),
        Some((all, _)) => format!("/v1/auth/{all}/{{name}}"),
    };
    note(&mut Default::default(), &route, method, &answer, &document());
    answer
}

/// An API with the user `app`, who reads `b/` and `d`, and writes `b/` and `w`.
async fn secured(options: HttpOptions) -> House {
    let house = House::with(options);
    for key in ["a", "b", "b/1", "b/2", "b/3", "b0", "c", "d", "d1", "w"] {
        house.put(&format!("/v1/kv/{key}"), b"1").await;
    }
    let grants = r#"{"grants":[{"prefix":"d","allow":["read"]},{"prefix_b64":"dw==","allow":["write"]},
        {"prefix":"b/","allow":["read","write"]},{"prefix":"b/2","allow":["read"]},{"prefix":"bb","allow":["read"]}]}"#;
    for (method, rest, body) in [
        ("PUT", "roles/app", grants),
        ("POST", "enable", r#"{"password":"r"}"#),
        ("PUT", "users/app", r#"{"password":"ä:b","roles":["app"]}"#),
    ] {
        assert_eq!(manage(&house, method, rest, body).await.status, 200);
    }
    house
}

async fn as_app(house: &House, method: &str, target: &str, body: &str) -> Answer {
    house.ask(method, target, &basic("app:ä:b"), body.as_bytes()).await
}

#[test]
fn permissions_are_those_of_the_decoded_keys() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        for (key, get, put) in [
            ("b/1", 200, 200),
            ("%62%2F1", 200, 200),
            ("b/../a", 404, 200),
            ("b%252F1", 403, 403),
            ("b", 403, 403),
            ("absent", 403, 403),
            ("d1", 200, 403),
            ("w", 403, 200),
        ] {
            for (method, verb, status) in [
                ("GET", "read", get),
                ("PUT", "write", put),
                ("DELETE", "write", put),
                ("PUT", "write", put),
            ] {
                let answer = as_app(&house, method, &format!("/v1/kv/{key}"), "").await;
                assert_eq!(answer.status, status, "{method} {key}");
                assert!(status != 403 || answer.detail().contains(verb));
            }
        }
        assert_eq!(house.fake.last_context.take().unwrap().principal.as_str(), "app");
        for second in [r#""op":"get","key":"w""#, r#""op":"delete","key_b64":"ZA==""#] {
            let batch =
                format!(r#"{{"ops":[{{"op":"put","key":"b/new","value":""}},{{{second}}}]}}"#);
            let answer = as_app(&house, "POST", "/v1/batch", &batch).await;
            assert_eq!((answer.status, &*answer.outcome()), (403, "not_applied"));
            assert_eq!(answer.json()["failed_op"], 1);
        }
        assert!(house.fake.last_context.take().is_none());
    });
}

#[test]
fn a_listing_has_the_readable_keys_whatever_its_pages() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        for (bounds, expected) in [
            ("", "b/1 b/2 b/3 d d1"),
            ("&prefix=b", "b/1 b/2 b/3"),
            ("&prefix=b/2", "b/2"),
            ("&start=b/2&end=d1", "b/2 b/3 d"),
            ("&start=b0&end=d", ""),
        ] {
            for limit in 1..=6 {
                let (mut keys, mut cursor) = (Vec::new(), Some(String::new()));
                while let Some(after) = cursor {
                    let target = format!("/v1/kv?limit={limit}{bounds}{after}");
                    let page = as_app(&house, "GET", &target, "").await.json();
                    let items = page["items"].as_array().unwrap();
                    assert!(items.len() <= limit && keys.len() < 10);
                    keys.extend(items.iter().map(|item| item["key"].as_str().unwrap().to_owned()));
                    cursor = page["next_cursor"].as_str().map(|next| format!("&cursor={next}"));
                }
                assert_eq!(keys.join(" "), expected, "{bounds}, limit {limit}");
            }
        }
        assert_eq!(as_app(&house, "GET", "/v1/kv?prefix=w", "").await.status, 403);
    });
}

#[test]
fn a_body_that_is_held_back_does_not_outlast_a_revocation() {
    run(async {
        for (change, status) in
            [(Change::DeleteRole("app".into()), 403), (Change::DeleteUser("app".into()), 401)]
        {
            let house = secured(HttpOptions::default()).await;
            let mut client = house.connect();
            let put = request("PUT", "/v1/kv/w", &basic("app:ä:b"), b"12");
            client.send(&put[..put.len() - 1]).await;
            // Virtual time passes when the API has nothing left to do.
            tokio::time::sleep(Duration::from_millis(100)).await;
            house.fake.apply(&change).unwrap();
            client.send(b"2").await;
            let answer = client.answer_to("PUT").await;
            assert_eq!((answer.status, &*answer.outcome()), (status, "not_applied"));
        }
    });
}

#[test]
fn each_request_of_a_connection_has_its_own_credentials() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        let mut client = house.connect();
        let header = |value: &str| format!("Authorization: {value}\r\n");
        for (headers, status) in [
            (String::new(), 401),
            (basic("app:ä:b"), 403),
            (basic(b"app:\xe4:b").replace("Basic", "bASIC "), 403),
            (basic("app:r"), 401),
            (basic("root:"), 401),
            (basic("root"), 401),
            (basic(":"), 401),
            (basic("unknown:r"), 401),
            (header("Basic !"), 401),
            (header("Bearer a.b.c"), 401),
            (header("Digest x"), 401),
            (header(&format!("Bearer {}", "a".repeat(20_000))), 401),
            (basic("root:r") + &header("Bearer x"), 400),
        ] {
            assert_eq!(client.ask("GET", "/v1/kv/a", &basic("root:r"), b"").await.status, 200);
            let answer = client.ask("GET", "/v1/kv/a", &headers, b"").await;
            assert_eq!(answer.status, status, "{headers:.80}");
            assert_eq!(answer.header("www-authenticate").is_some(), status == 401);
        }
        house.fake.authenticator.set_trust(Trust::never("too old"));
        let answer = client.ask("PUT", "/v1/kv/a", &basic("root:r"), b"").await;
        assert_eq!((answer.status, &*answer.outcome()), (503, "not_applied"));
    });
}

#[test]
fn a_token_ends_with_its_password_its_user_and_its_key() {
    run(async {
        const SAME: &str = r#"{"password":"ä:b","roles":["app"]}"#;
        for (changes, status) in [
            (&[("PUT", "users/app", r#"{"roles":["app","root"]}"#), ("POST", "keys", "")][..], 200),
            (&[("PUT", "users/app", r#"{"roles":[]}"#)], 403),
            (&[("PUT", "users/app", r#"{"password":"new"}"#)], 401),
            (&[("PUT", "users/app", r#"{"password":null}"#)], 401),
            (&[("DELETE", "users/app", ""), ("PUT", "users/app", SAME)], 401),
            (&[("DELETE", "keys/3", "")], 401),
        ] {
            let house = secured(HttpOptions::default()).await;
            let answer = as_app(&house, "POST", "/v1/auth/token", "").await;
            assert_eq!(answer.header("cache-control"), Some("no-store"));
            let bearer =
                format!("Authorization: Bearer {}\r\n", answer.json()["token"].as_str().unwrap());
            let mut client = house.connect();
            assert_eq!(client.ask("GET", "/v1/kv/d", &bearer, b"").await.status, 200);
            for (method, rest, body) in changes {
                assert_eq!(manage(&house, method, rest, body).await.json()["changed"], true);
            }
            assert_eq!(
                client.ask("GET", "/v1/kv/d", &bearer, b"").await.status,
                status,
                "{changes:?}"
            );
        }
    });
}

#[test]
fn invalid_changes_are_refused_without_quoting_a_password() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        let before = house.fake.authenticator.accounts();
        for (method, rest, body, status) in [
            ("POST", "enable", r#"{"password":"4711"}"#, 409),
            ("POST", "enable", r#""4711""#, 400),
            ("PUT", "users/x", r#"{"password":4711}"#, 400),
            ("PUT", "users/x", r#"{"password":"4711\n"}"#, 400),
            ("PUT", "users/x", r#"{"password":""}"#, 400),
            ("PUT", "users/x", r#"{"pasword":"4711"}"#, 400),
            ("PUT", "users/x", r#"{"roles":["unknown"]}"#, 400),
            ("PUT", "users/x", &" ".repeat(70_000), 413),
            ("PUT", "users/x%0Ay", "{}", 400),
            ("PUT", "users/%ff", "{}", 400),
            ("PUT", "users/a:b", "{}", 400),
            ("PUT", "users/jwt:b", r#"{"password":"4711"}"#, 400),
            ("PUT", "users/root", r#"{"roles":[]}"#, 409),
            ("DELETE", "users/root", "", 409),
            ("GET", "users/x", "", 404),
            ("GET", "roles/x", "", 404),
            ("PUT", "roles/root", r#"{"grants":[]}"#, 409),
            ("PUT", "roles/x", r#"{"grants":[{"allow":["read"]}]}"#, 400),
            ("PUT", "roles/x", r#"{"grants":[{"allow":["all"]}]}"#, 400),
            ("PUT", "roles/x", r#"{"grants":[{"prefix":"a","allow":["auth"]}]}"#, 400),
            ("DELETE", "keys/x", "", 400),
        ] {
            let answer = manage(&house, method, rest, body).await;
            assert_eq!(answer.status, status, "{method} {rest} {body:.80}");
            assert!(!answer.text().contains("4711"), "{}", answer.text());
        }
        assert_eq!(house.fake.authenticator.accounts(), before);
        let app = json!({"name": "app", "roles": ["app"], "has_password": true});
        assert_eq!(manage(&house, "GET", "users", "").await.json()["users"][0], app);
    });
}

#[test]
fn full_accounts_still_allow_logins_and_revocations() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        let role =
            json!({"grants": vec![json!({"prefix": "p".repeat(4000), "allow": ["read"]}); 10]});
        for (number, status) in [200, 200, 200, 200, 200, 413].into_iter().enumerate() {
            assert_eq!(
                manage(&house, "PUT", &format!("roles/{number}"), &role.to_string()).await.status,
                status
            );
        }
        for number in 0..30 {
            assert_eq!(
                manage(&house, "DELETE", &format!("users/jwt:{number:0250}"), "").await.status,
                200
            );
        }
        assert_eq!(manage(&house, "POST", "token", "").await.status, 200);
        assert_eq!(manage(&house, "PUT", &format!("users/jwt:{:0250}", 0), "{}").await.status, 200);
        assert_eq!(house.fake.authenticator.accounts().revoked.len(), 29);
        assert_eq!(manage(&house, "PUT", "users/app", r#"{"roles":[]}"#).await.status, 200);
    });
}

#[test]
fn only_allowed_origins_get_answers_that_their_pages_can_read() {
    run(async {
        const ALLOWED: &str = "https://app.example";
        let house = secured(HttpOptions {
            allowed_origins: vec![ALLOWED.into()],
            ..HttpOptions::default()
        })
        .await;
        for (origin, preflight) in [(ALLOWED, 204), ("https://app.example.org", 405), ("null", 405)]
        {
            let headers = format!("Origin: {origin}\r\nAccess-Control-Request-Method: PUT\r\n");
            for (method, status) in [("OPTIONS", preflight), ("PUT", 401)] {
                let answer = house.ask(method, "/v1/kv/a", &headers, b"").await;
                assert_eq!((answer.status, answer.header("vary")), (status, Some("origin")));
                assert_eq!(
                    answer.header("access-control-allow-origin"),
                    (origin == ALLOWED).then_some(ALLOWED)
                );
            }
        }
        // A form of another site, with a password that the browser has stored.
        let stored = basic("root:r").replace(JSON, "");
        for (headers, status) in [(format!("{stored}Origin: null\r\n"), 415), (stored, 200)] {
            assert_eq!(house.ask("POST", "/v1/auth/disable", &headers, b"").await.status, status);
        }
        assert_eq!(house.get("/v1/auth/whoami").await.json()["kind"], "none");
    });
}

#[test]
fn a_refused_preflight_names_the_origin_and_the_setting() {
    run(async {
        for allowed_origins in [vec![], vec!["https://other.example".to_owned()]] {
            let house = secured(HttpOptions { allowed_origins, ..HttpOptions::default() }).await;
            let headers = "Origin: https://app.example\r\nAccess-Control-Request-Method: PUT\r\n";
            let detail = house.ask("OPTIONS", "/v1/kv/a", headers, b"").await.detail();
            assert!(detail.contains("https://app.example"), "{detail}");
            assert!(detail.contains("security.allowed_origins"), "{detail}");
            let detail = house.ask("OPTIONS", "/v1/kv/a", "", b"").await.detail();
            assert!(detail.contains("does not support OPTIONS"), "{detail}");
        }
    });
}

#[test]
fn a_script_gets_no_challenge_that_makes_the_browser_ask_for_a_password() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        for (headers, asks) in [("", true), ("X-Requested-With: fetch\r\n", false)] {
            let answer = house.ask("GET", "/v1/auth/whoami", headers, b"").await;
            assert_eq!(answer.header("www-authenticate").unwrap().contains("Basic"), asks);
        }
    });
}

#[test]
fn the_root_path_points_to_the_api_without_credentials() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        let index = house.get("/").await.json();
        assert_eq!(index["openapi"], "/openapi.json");
        for (name, path) in index.as_object().unwrap().iter().filter(|(name, _)| *name != "name") {
            let answer = house.ask("GET", path.as_str().unwrap(), &basic("root:r"), b"").await;
            assert_eq!(answer.status, 200, "{name}");
        }
    });
}

#[test]
fn roles_that_are_null_stay() {
    run(async {
        let house = secured(HttpOptions::default()).await;
        assert_eq!(manage(&house, "PUT", "users/app", r#"{"roles":null}"#).await.status, 200);
        assert_eq!(as_app(&house, "GET", "/v1/kv/d", "").await.status, 200);
    });
}
