//! Credentials and permissions of calls.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringfort_api::{METHODS, Permission, v1};
use ringfort_auth::Verb;
use serde_json::{Value, json};
use tonic::Code;

use super::client::{Stub, drain, fill_pages, info, put, put_op, summary};
use crate::auth::manage;
use crate::client::{House, run};
use crate::fake::Mood;

/// An API with the user `app`, and a client with its password.
pub(super) async fn secured() -> (House, Stub) {
    let house = House::new();
    grant(&house, json!([])).await;
    assert_eq!(manage(&house, "POST", "enable", r#"{"password":"r"}"#).await.status, 200);
    assert_eq!(
        manage(&house, "PUT", "users/app", r#"{"password":"p","roles":["app"]}"#).await.status,
        200
    );
    let mut stub = Stub::connect(&house).await;
    stub.metadata.push(("authorization", format!("Basic {}", STANDARD.encode("app:p"))));
    (house, stub)
}

pub(super) async fn grant(house: &House, grants: Value) {
    let role = json!({ "grants": grants }).to_string();
    assert_eq!(manage(house, "PUT", "roles/app", &role).await.status, 200);
}

pub(super) fn reading(prefixes: &[&str]) -> Value {
    prefixes.iter().map(|prefix| json!({"prefix": prefix, "allow": ["read"]})).collect()
}

/// Calls a method with a valid request. Returns the status after its first answer.
async fn try_method(stub: &Stub, path: &str) -> Code {
    let stream = match path.rsplit('/').next().unwrap() {
        "Check" | "Watch" if path.contains("health") => stub.stream::<()>(path, ()).await,
        "Txn" => {
            let ops = vec![v1::Operation { op: Some(put_op("a", None)) }];
            stub.stream(path, v1::TxnRequest { ops, ..Default::default() }).await
        }
        "Batch" => {
            let ops = vec![v1::Operation { op: Some(put_op("a", None)) }];
            stub.stream(path, v1::BatchRequest { ops, ..Default::default() }).await
        }
        "List" => {
            stub.stream(path, v1::ListRequest { delimiter: "/".into(), ..Default::default() }).await
        }
        "UpdateSettings" => {
            let settings = Some(v1::Settings { moves_max: Some(1), ..Default::default() });
            stub.stream(path, v1::UpdateSettingsRequest { settings, ..Default::default() }).await
        }
        "Pipe" => {
            let requests = vec![super::pipe::request(1, put_op("a", None))];
            return match stub
                .call::<v1::PipeResponses>("KV/Pipe", v1::PipeRequests { requests })
                .await
            {
                Ok(answer) => {
                    answer.responses[0].result.clone().unwrap().status.unwrap().code.into()
                }
                Err(status) => status.code(),
            };
        }
        "Trim" => {
            let bound = Some(v1::trim_request::Bound::Keep(1));
            stub.stream(path, v1::TrimRequest { stream: "a".into(), bound, ..Default::default() })
                .await
        }
        "Ack" | "Extend" | "Release" => {
            let (stream, group, receipts) = ("a".into(), "g".into(), vec!["1-1".into()]);
            stub.stream(path, v1::AckRequest { stream, group, receipts, ..Default::default() })
                .await
        }
        "FindMessage" => {
            stub.stream(path, v1::FindMessageRequest { stream: "a".into(), id: 1 }).await
        }
        "Retry" | "Discard" | "RetryIf" | "DiscardIf" => {
            let (stream, group) = ("a".into(), "g".into());
            stub.stream(path, v1::IdsRequest { stream, group, ids: vec![1], ..Default::default() })
                .await
        }
        "ConfigureGroup" | "UpdateGroup" | "DeleteGroup" | "Claim" | "ListPending" | "ListDead"
        | "ListWaiting" | "ListDelayed" | "ListBacklog" | "RetryAll" | "DiscardAll" => {
            stub.stream(path, v1::GroupRequest { stream: "a".into(), group: "g".into() }).await
        }
        "ServerReflectionInfo" => stub.stream(path, super::reflection::list_services()).await,
        // The first field is a key, a prefix or a node.
        _ => stub.stream(path, "a".to_owned()).await,
    };
    let first = async { stream?.message().await }.await;
    first.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[test]
fn every_method_requires_what_the_table_declares() {
    run(async {
        let (house, app) = secured().await;
        let anonymous = Stub::connect(&house).await;
        for method in METHODS {
            let is_public = method.path.starts_with("/grpc.health.");
            assert_eq!(method.permission == Permission::Public, is_public);
            let expected = if is_public { Code::Ok } else { Code::Unauthenticated };
            assert_eq!(try_method(&anonymous, method.path).await, expected, "{method:?}");
        }
        for (grants, granted, methods) in [
            (json!([]), Permission::Identity, 8),
            (json!([{"prefix": "a", "allow": ["read", "write"]}]), Permission::Keys, 48),
            (json!([{"allow": ["cluster"]}]), Permission::Verb(Verb::Cluster), 13),
        ] {
            grant(&house, grants).await;
            let mut allowed = 0;
            for method in METHODS {
                house.fake.last_context.take();
                let code = try_method(&app, method.path).await;
                if [Permission::Public, Permission::Identity, granted].contains(&method.permission)
                {
                    assert_eq!(code, Code::Ok, "{method:?}");
                    allowed += 1;
                } else {
                    assert_eq!(code, Code::PermissionDenied, "{method:?}");
                    assert!(house.fake.last_context.take().is_none());
                }
            }
            assert_eq!(allowed, methods);
        }
    });
}

#[test]
fn each_key_is_checked_for_one_caller() {
    run(async {
        let (house, mut app) = secured().await;
        grant(&house, json!([{"prefix": "a", "allow": ["write"]}])).await;
        app.put(put("a", "1")).await.unwrap();
        assert_eq!(house.fake.last_context.take().unwrap().principal.as_str(), "app");
        assert_eq!(
            summary(&app.get("a").await.unwrap_err()),
            "PermissionDenied permission_denied -"
        );
        let denied =
            info(&app.batch([put_op("a", None), put_op("b", None)], false).await.unwrap_err());
        assert_eq!((&*denied["failed_op"], &*denied["outcome"]), ("1", "not_applied"));
        app.metadata.push(("authorization", "Bearer other".into()));
        assert_eq!(app.put(put("a", "1")).await.unwrap_err().code(), Code::InvalidArgument);
    });
}

#[test]
fn a_scan_ends_when_it_loses_the_right_to_keys_that_are_still_to_come() {
    run(async {
        let (house, app) = secured().await;
        house.fake.insert(b"a", "passed with the first page");
        fill_pages(&house, "b");
        house.fake.insert(b"c", "last");
        for (before, after, expected) in [
            (&[""][..], &[][..], (2, Code::PermissionDenied)),
            (&[""], &["b"], (2, Code::PermissionDenied)),
            (&["b", "c"], &["b"], (1, Code::PermissionDenied)),
            (&["a", "b"], &["b"], (11, Code::Ok)),
            (&["b"], &[""], (11, Code::Ok)),
        ] {
            grant(&house, reading(before)).await;
            let scan = app.scan(Default::default()).await;
            grant(&house, reading(after)).await;
            let (items, end) = drain(scan).await;
            assert_eq!((items.len(), end), expected, "{before:?} to {after:?}");
        }
        let scan = app.scan(Default::default()).await;
        assert_eq!(manage(&house, "DELETE", "users/app", "").await.status, 200);
        let (items, end) = drain(scan).await;
        assert_eq!((items.len(), end), (2, Code::Unauthenticated));
    });
}

#[test]
fn a_page_is_not_sent_if_the_right_is_lost_while_it_is_read() {
    run(async {
        let (house, app) = secured().await;
        grant(&house, reading(&[""])).await;
        app.get("a").await.unwrap();
        house.fake.set_mood(Mood::Delay(Duration::from_secs(2)));
        let tighten = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            house.fake.set_mood(Mood::Serve);
            grant(&house, reading(&[])).await;
        };
        let (code, ()) = tokio::join!(try_method(&app, "/ringfort.v1.KV/Scan"), tighten);
        assert_eq!(code, Code::PermissionDenied);
    });
}
