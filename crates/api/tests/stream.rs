//! Listings as streams, for gateways.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::time::sleep;

use crate::auth::manage;
use crate::client::{House, request, run};

const MEDIA_TYPE: &str = "application/vnd.ringfort.gateway.v1+stream";

fn accept(keys: &str) -> String {
    format!("Accept: application/json, {MEDIA_TYPE};keys={keys}, */*\r\n")
}

/// Ten keys, each of which fills an item.
fn ten_items() -> House {
    let house = House::new();
    (0..10).for_each(|key| house.fake.insert(&[b'0' + key], "v".repeat(256 << 10)));
    house
}

fn messages(mut body: &[u8]) -> Vec<&[u8]> {
    let next = || {
        let length = prost::decode_length_delimiter(&mut body).ok()?;
        body.split_off(..length)
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn the_bytes_of_version_1_stay() {
    run(async {
        let house = House::new();
        house.fake.insert(b"a", "1");
        house.fake.insert(b"b", "2");
        let answer = house.ask("GET", "/v1/kv", &accept("1"), b"").await;
        assert_eq!(answer.body, b"\x0c\x0a\x0a\x0a\x08\x0a\x01a\x12\x011\x18\x11");
        let headers = ["content-type", "x-accel-buffering"].map(|name| answer.header(name));
        assert_eq!(headers, [Some(MEDIA_TYPE), Some("no")]);
    });
}

#[test]
fn a_request_that_cannot_be_a_stream_gets_a_page() {
    run(async {
        let house = House::new();
        for (target, keys) in [("/v1/kv?consistency=stale", "1"), ("/v1/kv", "0"), ("/v1/kv", "x")]
        {
            let answer = house.ask("GET", target, &accept(keys), b"").await;
            assert_eq!(answer.header("content-type"), Some("application/json"));
        }
    });
}

#[test]
fn a_slow_reader_holds_one_item_and_its_connection_serves_further_requests() {
    run(async {
        let house = ten_items();
        let mut client = house.connect_through(4096);
        client.send(&request("GET", "/v1/kv", &accept("100"), b"")).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(messages(&client.answer().await.body).len(), 10);
        assert!(house.fake.admitted_most.get() < 257 << 10);
        assert_eq!(client.ask("GET", "/livez", "", b"").await.status, 200);
    });
}

#[test]
fn a_reader_that_leaves_or_stops_frees_its_memory() {
    run(async {
        let house = ten_items();
        for leaves in [true, false] {
            let mut client = Some(house.connect_through(4096));
            client.as_mut().unwrap().send(&request("GET", "/v1/kv", &accept("100"), b"")).await;
            sleep(Duration::from_secs(1)).await;
            assert!(house.fake.admitted.get() > 0);
            drop(client.take_if(|_| leaves));
            sleep(Duration::from_secs(if leaves { 1 } else { 46 })).await;
            assert_eq!(house.fake.admitted.get(), 0, "{leaves}");
        }
    });
}

#[test]
fn a_stream_ends_with_its_position_when_the_permission_does() {
    run(async {
        let house = ten_items();
        for (method, path, body) in [
            ("PUT", "roles/app", r#"{"grants":[{"prefix":"","allow":["read"]}]}"#),
            ("POST", "enable", r#"{"password":"r"}"#),
            ("PUT", "users/app", r#"{"password":"p","roles":["app"]}"#),
        ] {
            assert_eq!(manage(&house, method, path, body).await.status, 200);
        }
        let headers =
            format!("{}Authorization: Basic {}\r\n", accept("100"), STANDARD.encode("app:p"));
        let mut client = house.connect_through(4096);
        assert_eq!(client.ask("HEAD", "/v1/kv/0", &headers, b"").await.status, 200);
        client.send(&request("GET", "/v1/kv", &headers, b"")).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(manage(&house, "PUT", "roles/app", r#"{"grants":[]}"#).await.status, 200);
        let body = client.answer().await.body;
        let [_, end] = messages(&body)[..] else { panic!("{} bytes", body.len()) };
        assert_eq!((end[0], &end[2..24]), (0x12, &b"\x0a\x010\x12\x11permission_denied"[..]));
    });
}
