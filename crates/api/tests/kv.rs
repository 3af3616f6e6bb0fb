//! The routes of one key, as the contract has them.

use std::time::Duration;

use ringfort_api::OperationKind;
use ringfort_request::{Code, Refusal};
use ringfort_types::Outcome;

use crate::client::{House, run};
use crate::fake::Mood;

#[test]
fn put_get_head_delete() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        let put = client.ask("PUT", "/v1/kv/a", "", b"hello").await;
        assert_eq!((put.status, put.text()), (200, r#"{"version":17}"#));
        assert_eq!(put.header("etag"), Some("\"17\""));
        assert_eq!(put.header("content-type"), Some("application/json"));

        let get = client.ask("GET", "/v1/kv/a", "", b"").await;
        assert_eq!((get.status, get.text()), (200, "hello"));
        assert_eq!(get.header("etag"), Some("\"17\""));
        assert_eq!(get.header("content-type"), Some("application/octet-stream"));
        assert_eq!(get.header("ringfort-ttl-ms"), None);

        let head = client.ask("HEAD", "/v1/kv/a", "", b"").await;
        assert_eq!(head.status, 200);
        assert_eq!(head.header("etag"), Some("\"17\""));
        assert_eq!(head.header("content-length"), Some("5"));

        let delete = client.ask("DELETE", "/v1/kv/a", "", b"").await;
        assert_eq!((delete.status, delete.text()), (200, r#"{"deleted":true,"version":18}"#));
        let again = client.ask("DELETE", "/v1/kv/a", "", b"").await;
        assert_eq!((again.status, again.text()), (200, r#"{"deleted":false}"#));

        let gone = client.ask("GET", "/v1/kv/a", "", b"").await;
        assert_eq!((gone.status, gone.code()), (404, "key_not_found"));
        assert_eq!(gone.outcome(), "-");
        let gone = client.ask("HEAD", "/v1/kv/a", "", b"").await;
        assert_eq!((gone.status, gone.code()), (404, "key_not_found"));
    });
}

/// Clients of the first version compare the answer to a PUT byte by byte, and send no `Accept` header.
#[test]
fn a_puts_answer_ends_its_line_for_clients_that_send_accept() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        for (headers, body) in [("", "{\"version\":17}"), ("Accept: */*\r\n", "{\"version\":18}\n")]
        {
            let put = client.ask("PUT", "/v1/kv/a", headers, b"hello").await;
            assert_eq!(put.body, body.as_bytes(), "{headers}");
        }
    });
}

#[test]
fn the_path_is_the_key_decoded_once() {
    run(async {
        let house = House::new();
        for (path, key) in [
            ("a/b//c/", &b"a/b//c/"[..]),
            ("a%2Fb", b"a/b"),
            ("a+b", b"a+b"),
            ("%2541", b"%41"),
            ("a/../b/./c", b"a/../b/./c"),
            ("%00%ff", b"\x00\xff"),
            ("{user42}:cart", b"{user42}:cart"),
            ("..", b".."),
            ("a;b=c,d@e!$&'()*~", b"a;b=c,d@e!$&'()*~"),
        ] {
            let put = house.put(&format!("/v1/kv/{path}"), path.as_bytes()).await;
            assert_eq!(put.status, 200, "{path}: {put:?}");
            assert_eq!(house.fake.value(key).as_deref(), Some(path.as_bytes()), "{path}");
            assert_eq!(house.get(&format!("/v1/kv/{path}")).await.text(), path);
        }
    });
}

#[test]
fn values_of_any_bytes_and_sizes() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        for size in [0, 1, 100, 8192, 70_000, 1 << 20, 8 << 20] {
            let value: Vec<u8> = (0..=250).cycle().take(size).collect();
            // Through a pipe smaller than the value, so both ends work at the same time.
            let put = client.ask("PUT", "/v1/kv/a", "", &value).await;
            assert_eq!(put.status, 200, "{size}");
            let get = client.ask("GET", "/v1/kv/a", "", b"").await;
            assert!(get.body == value, "{size}");
            assert_eq!(get.header("content-length"), Some(size.to_string().as_str()));
        }
        assert_eq!(house.fake.admitted.get(), 0, "all room is given back");
    });
}

#[test]
fn conditions_hold_or_say_what_stands() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a", b"1").await;
        for (method, key, header, status, current) in [
            ("PUT", "a", "If-Match: \"17\"", 200, 0),
            ("PUT", "a", "If-Match: \"17\"", 412, 18),
            ("PUT", "a", "If-Match: \"1\", \"18\"", 200, 0),
            ("PUT", "a", "If-Match: \"1\"\r\nIf-Match: \"19\"", 200, 0),
            ("PUT", "a", "If-Match: W/\"20\"", 412, 20),
            ("PUT", "a", "If-Match: *", 200, 0),
            ("PUT", "b", "If-Match: *", 412, 0),
            ("PUT", "b", "If-Match: \"0\"", 412, 0),
            ("PUT", "a", "If-None-Match: *", 412, 21),
            ("PUT", "b", "If-None-Match: *", 200, 0),
            ("PUT", "a", "If-None-Match: \"21\"", 412, 21),
            ("PUT", "a", "If-None-Match: W/\"21\"", 412, 21),
            ("PUT", "a", "If-None-Match: \"1\", W/\"2\"", 200, 0),
            // Both headers: both must hold.
            ("PUT", "a", "If-Match: \"1\", \"23\"\r\nIf-None-Match: \"1\"", 200, 0),
            ("PUT", "a", "If-Match: \"24\"\r\nIf-None-Match: \"24\"", 412, 24),
            ("PUT", "a", "If-Match: \"1\"\r\nIf-None-Match: \"2\"", 412, 24),
            ("PUT", "a", "If-Match: *\r\nIf-None-Match: W/\"24\"", 412, 24),
            ("PUT", "a", "If-Match: *\r\nIf-None-Match: \"1\"", 200, 0),
            ("PUT", "c", "If-Match: *\r\nIf-None-Match: \"1\"", 412, 0),
            ("PUT", "a", "If-Match: *\r\nIf-None-Match: *", 412, 25),
            ("PUT", "c", "If-Match: *\r\nIf-None-Match: *", 412, 0),
            ("DELETE", "a", "If-Match: \"1\"", 412, 25),
            ("DELETE", "a", "If-Match: \"25\"", 200, 0),
            ("DELETE", "a", "If-Match: *", 412, 0),
        ] {
            let headers = format!("{header}\r\n");
            let answer = house.ask(method, &format!("/v1/kv/{key}"), &headers, b"").await;
            assert_eq!(answer.status, status, "{method} {key} {header}: {answer:?}");
            if status == 412 {
                let problem = answer.json();
                assert_eq!(problem["code"], "precondition_failed");
                assert_eq!(problem["current_version"], current, "{header}");
                assert_eq!(problem["outcome"], "not_applied");
            }
        }
    });
}

/// Compressing proxies turn `"17"` into `W/"17"`. A client that sends that back learns why its condition cannot hold.
#[test]
fn a_weak_tag_in_if_match_is_explained() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a", b"1").await;
        for method in ["GET", "PUT", "DELETE"] {
            let weak = house.ask(method, "/v1/kv/a", "If-Match: W/\"17\"\r\n", b"").await;
            assert_eq!((weak.status, &weak.json()["current_version"]), (412, &17.into()));
            assert!(weak.detail().contains("send it without the W/"), "{weak:?}");
            let other = house.ask(method, "/v1/kv/a", "If-Match: \"1\"\r\n", b"").await;
            assert!(other.status == 412 && !other.detail().contains("W/"), "{other:?}");
        }
    });
}

#[test]
fn conditions_on_reads() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a", b"value").await;
        for (header, status) in [
            ("If-None-Match: \"17\"", 304),
            ("If-None-Match: \"1\", \"17\"", 304),
            ("If-None-Match: *", 304),
            ("If-None-Match: \"18\"", 200),
            ("If-None-Match: W/\"17\"", 304),
            ("If-None-Match: W/\"18\"", 200),
            ("If-Match: \"17\"", 200),
            ("If-Match: *", 200),
            ("If-Match: \"18\"", 412),
            ("If-Match: W/\"17\"", 412),
            // If-Match comes first.
            ("If-Match: \"18\"\r\nIf-None-Match: \"17\"", 412),
            ("If-Match: \"17\"\r\nIf-None-Match: \"17\"", 304),
            ("If-Match: \"17\"\r\nIf-None-Match: \"18\"", 200),
        ] {
            for method in ["GET", "HEAD"] {
                let answer = house.ask(method, "/v1/kv/a", &format!("{header}\r\n"), b"").await;
                assert_eq!(answer.status, status, "{method} {header}");
                if status != 412 {
                    assert_eq!(answer.header("etag"), Some("\"17\""));
                }
            }
        }
        let absent = house.ask("GET", "/v1/kv/b", "If-None-Match: *\r\n", b"").await;
        assert_eq!(absent.status, 404);
    });
}

#[test]
fn a_long_count_returns_a_part_before_it_exceeds_max_staleness() {
    run(async {
        let house = House::new();
        (0..45_000).for_each(|number| house.fake.insert(number.to_string().as_bytes(), ""));
        house.fake.set_mood(Mood::Delay(Duration::from_millis(30)));
        let part = house.get("/v1/count?max_staleness=100ms").await.json();
        assert!(part["count"] == 20_000 && part["next_cursor"].is_string(), "{part}");
    });
}

#[test]
fn an_answer_beyond_max_staleness_is_unavailable() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a", b"1").await;
        house.fake.set_mood(Mood::Delay(Duration::from_millis(250)));
        for (path, age) in [
            ("/v1/kv/a?", 257),
            ("/v1/kv?", 258),
            ("/v1/kv?delimiter=x&", 258),
            ("/v1/count?", 258),
        ] {
            let within = house.get(&format!("{path}max_staleness={age}ms")).await;
            assert_eq!(within.header("ringfort-staleness-ms"), Some(&*age.to_string()), "{path}");
            let beyond = format!("{path}consistency=stale&max_staleness={}ms", age - 1);
            assert_eq!((within.status, house.get(&beyond).await.status), (200, 503), "{path}");
            for wrong in ["0s", "2", "2s&consistency=linearizable"] {
                assert_eq!(house.get(&format!("{path}max_staleness={wrong}")).await.status, 400);
            }
        }
    });
}

#[test]
fn time_to_live_and_staleness() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a?ttl=30s", b"1").await;
        assert_eq!(house.get("/v1/kv/a").await.header("ringfort-ttl-ms"), Some("30000"));
        house.put("/v1/kv/a", b"1").await;
        assert_eq!(house.get("/v1/kv/a").await.header("ringfort-ttl-ms"), None);
        let stale = house.get("/v1/kv/a?consistency=stale").await;
        assert_eq!(stale.header("ringfort-staleness-ms"), Some("7"));
        // Absence and conditions are answers like any other.
        for (path, headers, status) in [
            ("/v1/kv/absent", "", 404),
            ("/v1/kv/a", "If-None-Match: *\r\n", 304),
            ("/v1/kv/a", "If-Match: \"1\"\r\n", 412),
        ] {
            for method in ["GET", "HEAD"] {
                let path = format!("{path}?consistency=stale");
                let stale = house.ask(method, &path, headers, b"").await;
                let bound = stale.header("ringfort-staleness-ms");
                assert_eq!((stale.status, bound), (status, Some("7")), "{method} {path}");
            }
        }
        let fresh = house.get("/v1/kv/a?consistency=linearizable").await;
        assert_eq!(fresh.header("ringfort-staleness-ms"), None);
        // It is an upper bound when it is sent, not when the value was read.
        house.fake.set_mood(Mood::Delay(Duration::from_millis(250)));
        for (path, bound) in [("/v1/kv/a", "257"), ("/v1/kv", "258")] {
            let late = house.get(&format!("{path}?consistency=stale")).await;
            assert_eq!(late.header("ringfort-staleness-ms"), Some(bound), "{path}");
        }
    });
}

#[test]
fn a_repetition_gets_the_first_answer() {
    run(async {
        let house = House::new();
        let id = "Idempotency-Key: order-1\r\n";
        let first = house.ask("PUT", "/v1/kv/a", id, b"1").await;
        assert_eq!(first.header("ringfort-replayed"), None);
        let again = house.ask("PUT", "/v1/kv/a", id, b"1").await;
        assert_eq!(again.header("ringfort-replayed"), Some("true"));
        assert_eq!(again.body, first.body);
        let failed = format!("{id}If-Match: \"1\"\r\n");
        let first = house.ask("PUT", "/v1/kv/b", &failed, b"1").await;
        let again = house.ask("PUT", "/v1/kv/b", &failed, b"1").await;
        assert_eq!((first.status, again.status), (412, 412));
        assert_eq!(again.header("ringfort-replayed"), Some("true"));
    });
}

#[test]
fn the_deadline_is_the_clients() {
    run(async {
        let house = House::new();
        for (header, bound) in [("", 5000), ("Ringfort-Timeout-Ms: 60000\r\n", 60_000)] {
            house.ask("GET", "/v1/kv/a", header, b"").await;
            let context = house.fake.last_context.borrow().clone().unwrap();
            assert_eq!(context.deadline.since(context.arrived), Duration::from_millis(bound));
            assert_eq!(context.principal.as_str(), "");
        }
    });
}

/// A `traceparent` that is malformed is no error: there is no trace then.
#[test]
fn the_trace_is_the_clients() {
    run(async {
        let house = House::new();
        let one = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let without_trace_id = "00-00000000000000000000000000000000-00f067aa0ba902b7-01";
        let upper = one.to_uppercase();
        let twice = format!("{one}\r\ntraceparent: {one}");
        // Later versions of the specification may have more fields.
        let fields = &one[2..];
        let (next, last) = (format!("01{fields}"), format!("fe{fields}-0a-later"));
        let too_long = format!("cc{fields}-{}", "x".repeat(300));
        for (header, trace) in [
            ("Accept: */*".to_owned(), ""),
            (format!("traceparent: {one}"), one),
            (format!("TraceParent: {one}"), one),
            (format!("traceparent: {upper}"), ""),
            (format!("traceparent: {without_trace_id}"), ""),
            (format!("traceparent: {one}-more"), ""),
            (format!("traceparent: {}", &one[..54]), ""),
            (format!("traceparent: {next}"), &next),
            (format!("traceparent: {last}"), &last),
            (format!("traceparent: {too_long}"), one),
            (format!("traceparent: {next}x"), ""),
            (format!("traceparent: ff{fields}"), ""),
            (format!("traceparent: 0G{fields}"), ""),
            (format!("traceparent: {twice}"), ""),
        ] {
            house.ask("GET", "/v1/kv/a", &format!("{header}\r\n"), b"").await;
            let context = house.fake.last_context.borrow().clone().unwrap();
            assert_eq!(context.trace.parent, trace.as_bytes(), "{header}");
        }
    });
}

#[test]
fn what_the_backend_refuses_is_told_as_it_is() {
    run(async {
        let house = House::new();
        for code in Code::ALL {
            house.fake.set_mood(Mood::Refuse(Refusal::unknown(code, "told \"so\"\n")));
            let put = house.put("/v1/kv/a", b"1").await;
            // All others promise that nothing has happened.
            let in_doubt = [Code::Internal, Code::Unavailable, Code::Timeout, Code::Conflict];
            let told = if in_doubt.contains(&code) { code } else { Code::Unavailable };
            assert_eq!((put.status, put.code()), (told.status(), told.as_str()));
            assert_eq!(
                (put.detail().as_str(), put.outcome().as_str()),
                ("told \"so\"\n", "unknown")
            );
            house.fake.set_mood(Mood::Refuse(Refusal::new(code, "unsaid")));
            let get = house.get("/v1/kv/a").await;
            assert_eq!((get.status, get.outcome().as_str()), (code.status(), "-"));
            // An outcome that the backend left open is never claimed to be harmless where it may not be.
            let expected =
                if in_doubt.contains(&code) { Outcome::Unknown } else { Outcome::NotApplied };
            let delete = house.ask("DELETE", "/v1/kv/a", "", b"").await;
            assert_eq!(delete.outcome(), expected.as_str(), "{code}");
        }
    });
}

#[test]
fn a_panic_is_an_answer_and_the_connection_goes_on() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        house.fake.set_mood(Mood::Panic);
        let put = client.ask("PUT", "/v1/kv/a", "", b"1").await;
        assert_eq!((put.status, put.code(), put.outcome().as_str()), (500, "internal", "unknown"));
        let get = client.ask("GET", "/v1/kv/a", "", b"").await;
        assert_eq!((get.status, get.outcome().as_str()), (500, "-"));
        house.fake.set_mood(Mood::Serve);
        let put = client.ask("PUT", "/v1/kv/a", "", b"1").await;
        assert_eq!(put.status, 200);
    });
}

#[test]
fn every_answer_is_observed_once() {
    run(async {
        let house = House::new();
        house.fake.set_mood(Mood::Delay(Duration::from_millis(250)));
        house.put("/v1/kv/a", b"1").await;
        house.fake.set_mood(Mood::Serve);
        house.get("/v1/kv/a").await;
        house.ask("DELETE", "/v1/kv/b", "", b"").await;
        house.get("/v1/kv").await;
        house.post("/v1/batch", "{}").await;
        house.get("/livez").await;
        house.get("/nowhere").await;
        let observed = house.fake.observed.borrow();
        let seen: Vec<_> = observed.iter().map(|one| (one.kind, one.status)).collect();
        assert_eq!(
            seen,
            [
                (OperationKind::Put, 200),
                (OperationKind::Get, 200),
                (OperationKind::Delete, 200),
                (OperationKind::List, 200),
                (OperationKind::Batch, 400),
                (OperationKind::Other, 200),
                (OperationKind::Other, 404),
            ]
        );
        assert_eq!(observed[0].elapsed, Duration::from_millis(250));
    });
}

#[test]
fn an_identity_coding_is_none() {
    run(async {
        let house = House::new();
        for coding in ["identity", "Identity, identity", " , identity", ""] {
            let headers = format!("Content-Encoding: {coding}\r\n");
            let put = house.ask("PUT", "/v1/kv/a", &headers, b"1").await;
            assert_eq!(put.status, 200, "{coding:?}: {put:?}");
        }
        // What has no body has no coding either.
        let get = house.ask("GET", "/v1/kv/a", "Content-Encoding: gzip\r\n", b"").await;
        assert_eq!((get.status, get.header("content-encoding")), (200, None));
    });
}
