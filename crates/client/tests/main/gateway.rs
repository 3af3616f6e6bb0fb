//! Tests of the calls for routers.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use ringfort_client::request::{
    Batch, Condition, Consistency, Done, Identity, List, Operation, Trace, Write,
};
use ringfort_client::{Client, Envelope};
use ringfort_types::{Code, Key, Outcome, SessionId, Version};

use crate::fake::{Act, unreachable_endpoint};
use crate::nodes::{Node, TIMEOUT, UNAVAILABLE, map, ok, soon, until};

fn write(identity: Identity) -> Write {
    let (key, condition) = (Key::new("k").unwrap(), Condition::Always);
    Write { operation: Operation::Put { key, value: "v".into(), ttl: None, condition }, identity }
}

fn small_pages() -> List {
    List {
        prefix: Bytes::new(),
        start: Bytes::new(),
        end: None,
        after: None,
        limit: 100,
        bytes_max: 5,
        keys_only: false,
        reverse: false,
        of_streams: false,
        max_staleness: None,
        consistency: Consistency::Linearizable,
    }
}

#[tokio::test]
async fn each_scope_has_a_session_that_is_opened_with_its_headers() {
    const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let node = Node::start(&[]).await;
    let (gateway, trace) = (
        node.builder().build_gateway().unwrap(),
        Trace { parent: TRACE.into(), state: Some("a=1".into()) },
    );
    for user in ["ada", "bob", "ada"] {
        let headers = [(http::header::AUTHORIZATION, HeaderValue::from_static(user))];
        let envelope = Envelope::new(Duration::MAX).with_headers(&headers).with_trace(&trace);
        gateway.write(envelope.with_scope(user), &write(Identity::None)).await.unwrap();
    }
    assert_eq!(node.numbers(), ["1, 1, 1", "2, 1, 1", "1, 2, 2"]);
    let seen = node.requests("P");
    let users: Vec<_> = seen.iter().filter_map(|seen| seen.header("authorization")).collect();
    assert_eq!(users, ["ada", "ada", "bob", "bob", "ada"]);
    assert_eq!(seen[1].header("traceparent"), Some(TRACE));
    assert_eq!(seen[1].header("tracestate"), Some("a=1"));
}

#[tokio::test]
async fn the_callers_session_and_its_expiry_are_passed_on() {
    let expired = Act::Answer(409, "", r#"{"code":"session_expired","detail":"gone"}"#);
    let node = Node::start(&[Act::Close, expired]).await;
    let gateway = node.builder().build_gateway().unwrap();
    let write = write(Identity::Session { session: SessionId(9), sequence: 8, lowest_open: 7 });
    let refusal = gateway.write(Envelope::new(TIMEOUT), &write).await.unwrap_err();
    assert_eq!(refusal, ringfort_types::Refusal::unknown(Code::SessionExpired, "gone"));
    let late = gateway.write(Envelope::new(Duration::ZERO), &write).await.unwrap_err();
    assert_eq!((late.code, late.outcome), (Code::Timeout, Some(Outcome::NotApplied)));
    assert_eq!(node.numbers(), ["9, 8, 7"; 2]);
}

#[tokio::test]
async fn without_a_reachable_node_calls_fail_at_once_until_one_returns() {
    let (envelope, write) = (Envelope::new(TIMEOUT), write(Identity::None));
    let unchecked = Client::builder(&[unreachable_endpoint().await]).build_gateway().unwrap();
    let node = Node::start(&[]).await;
    node.script().map = map("x", 1, &[&node.endpoint]);
    let gateway = node.builder().build_gateway().unwrap();
    let first = soon(unchecked.write(envelope, &write)).await;
    until(|| gateway.health().is_ready()).await;
    node.script().always = Some(Act::Hang);
    until(|| !gateway.health().is_ready()).await;
    for result in [first, soon(gateway.write(envelope, &write)).await] {
        let refusal = result.unwrap_err();
        assert_eq!((refusal.code, refusal.outcome), (Code::Unavailable, Some(Outcome::NotApplied)));
    }
    node.script().always = None;
    until(|| gateway.health().is_ready()).await;
    gateway.write(envelope, &write).await.unwrap();
    assert_eq!(node.puts(), 1);
}

#[tokio::test]
async fn a_raw_request_is_repeated_only_if_that_is_safe() {
    let teapot = Act::Answer(418, "x-kept: 1\r\nkeep-alive: 1\r\n", "tea");
    let node = Node::start(&[Act::Close, teapot, UNAVAILABLE, Act::Close]).await;
    let gateway = node.builder().build_gateway().unwrap();
    let send = |method| {
        let mut request = http::Request::builder().method(method).uri("/a%2Fb?c");
        for (name, value) in
            [("connection", "x-hop"), ("x-hop", "1"), ("content-length", "9"), ("x-kept", "1")]
        {
            request = request.header(name, value);
        }
        gateway.send(Envelope::new(TIMEOUT), request.body(Bytes::from_static(b"{}")).unwrap())
    };
    let (head, body) = send("GET").await.unwrap().into_parts();
    assert_eq!((head.status.as_u16(), &body[..]), (418, &b"tea"[..]));
    assert_eq!(["x-kept", "keep-alive"].map(|name| head.headers.contains_key(name)), [true, false]);
    assert_eq!(send("POST").await.unwrap().status(), 503);
    assert_eq!(send("POST").await.unwrap_err().outcome, Some(Outcome::Unknown));
    let seen = node.requests("POST /a%2Fb?c ");
    let headers = ["x-hop", "x-kept", "content-length"].map(|name| seen[0].header(name));
    assert_eq!((seen.len(), headers), (2, [None, Some("1"), Some("2")]));
}

#[tokio::test]
async fn after_a_page_that_was_too_large_the_node_is_asked_for_less() {
    let items =
        ["a", "b", "c"].map(|key| format!(r#"{{"key":"{key}","value":"123","version":1}}"#));
    let page = ok(&format!(r#"{{"items":[{}]}}"#, items.join(",")));
    let node = Node::start(&[page, ok(r#"{"items":[]}"#)]).await;
    let gateway = node.builder().build_gateway().unwrap();
    let mut list = small_pages();
    let page = gateway.list(Envelope::new(TIMEOUT), &list).await.unwrap();
    assert_eq!((page.items.len(), page.more), (2, true));
    list.after = Some(page.items[1].key.clone());
    assert!(!gateway.list(Envelope::new(TIMEOUT), &list).await.unwrap().more);
    assert_eq!(node.requests("GET /v1/kv")[1].line(), "GET /v1/kv?start=b%00&limit=2 HTTP/1.1");
}

const PROTOBUF: &str = "application/vnd.ringfort.gateway.v1+protobuf";
const IN_PROTOBUF: &str = "content-type: application/vnd.ringfort.gateway.v1+protobuf\r\n";

#[tokio::test]
async fn a_batch_is_sent_in_protobuf_unless_the_schema_lacks_a_part_of_it() {
    let written = ok(r#"{"results":[{"status":200,"version":3}]}"#);
    let node = Node::start(&[written.clone(), written]).await;
    let gateway = node.builder().route(false).sessions(false).build_gateway().unwrap();
    for condition in [Condition::Always, Condition::Exists] {
        let key = Key::new("k").unwrap();
        let operations = vec![Operation::Put { key, value: "v".into(), ttl: None, condition }];
        let batch = Batch { operations, atomic: false, identity: Identity::None };
        let result = gateway.batch(Envelope::new(TIMEOUT), &batch).await.unwrap().remove(0);
        assert_eq!(result.unwrap().done, Done::Put(Version(3)));
    }
    let seen = node.requests("POST");
    let formats: Vec<_> = seen.iter().filter_map(|seen| seen.header("content-type")).collect();
    assert_eq!(formats, [PROTOBUF, "application/json"]);
    assert_eq!(seen[0].body, b"\x0a\x08\x0a\x01k\x1a\x03\x0a\x01v");
}

#[tokio::test]
async fn a_listing_of_streams_is_refused() {
    let gateway = Client::builder(&[unreachable_endpoint().await]).build_gateway().unwrap();
    let list = List { of_streams: true, ..small_pages() };
    let refusal = gateway.list(Envelope::new(TIMEOUT), &list).await.unwrap_err();
    assert_eq!(refusal.code, Code::InvalidArgument);
}

#[tokio::test]
async fn a_page_in_protobuf_is_accepted_only_with_its_end() {
    let (whole, cut_off) = ("\x0a\x05\x0a\x01k\x18\x01\x12\x00", "\x0a\x05\x0a\x01k\x18\x01");
    let node = Node::start(&[whole, cut_off].map(|body| Act::Answer(200, IN_PROTOBUF, body))).await;
    let gateway = node.builder().build_gateway().unwrap();
    let page = gateway.list(Envelope::new(TIMEOUT), &small_pages()).await.unwrap();
    assert_eq!((page.items[0].key.as_bytes(), page.more), (&b"k"[..], false));
    let refusal = gateway.list(Envelope::new(TIMEOUT), &small_pages()).await.unwrap_err();
    assert!(refusal.detail.contains("the page has no end"), "{refusal}");
}
