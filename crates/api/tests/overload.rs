//! Memory: a body is admitted before it is buffered, and a long answer is written while it is sent.

use ringfort_request::{Code, ConsumeStep, Limits, Operation, Refusal};

use crate::client::{House, run};

#[test]
fn what_is_not_admitted_is_not_buffered() {
    run(async {
        let house = House::new();
        house.fake.bytes_max.set(1000);
        let mut client = house.connect();
        assert_eq!(client.ask("PUT", "/v1/kv/a", "", &[b'x'; 1000]).await.status, 200);
        let refused = client.ask("PUT", "/v1/kv/b", "", &[b'x'; 1001]).await;
        assert_eq!((refused.status, refused.code()), (429, "overloaded"));
        assert_eq!(refused.outcome(), "not_applied");
        assert_eq!(refused.header("retry-after"), Some("1"));
        assert_eq!(client.ask("GET", "/v1/kv/b", "", b"").await.status, 404);
        // Others wait for their room as long as it is held, whatever they send of their bodies.
        let mut slow = house.connect();
        slow.send(b"PUT /v1/kv/c HTTP/1.1\r\nHost: a\r\nContent-Length: 800\r\n\r\nxx").await;
        while house.fake.admitted.get() < 800 {
            tokio::task::yield_now().await;
        }
        assert_eq!(client.ask("PUT", "/v1/kv/b", "", &[b'x'; 300]).await.status, 429);
        drop(slow);
        while house.fake.admitted.get() > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(client.ask("PUT", "/v1/kv/b", "", &[b'x'; 300]).await.status, 200);
    });
}

/// A body takes memory when it arrives, not when its length is announced.
#[test]
fn what_is_only_announced_takes_no_room_from_others() {
    run(async {
        let house = House::new();
        house.fake.bytes_max.set(9 << 20);
        let mut silent = Vec::new();
        for beginning in ["", "x"].repeat(10) {
            let mut client = house.connect();
            let head = "PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 8388608\r\n\r\n";
            client.send(format!("{head}{beginning}").as_bytes()).await;
            silent.push(client);
        }
        while house.fake.admitted.get() < 10 * 65_536 {
            tokio::task::yield_now().await;
        }
        let large = vec![b'x'; 8 << 20];
        assert_eq!(house.put("/v1/kv/b", &large).await.status, 200);
        assert_eq!(house.fake.value(b"b").as_deref(), Some(&large[..]));
    });
}

#[test]
fn one_request_always_fits_in_however_many_pieces_it_comes() {
    run(async {
        let house = House::new();
        house.fake.bytes_max.set(1000);
        house.fake.one_fits.set(true);
        let large = vec![b'x'; 1 << 20];
        assert_eq!(
            house.connect_through(1000).ask("PUT", "/v1/kv/a", "", &large).await.status,
            200
        );
        assert_eq!(house.fake.admitted_most.get(), 1 << 20);
        assert_eq!(house.fake.admitted.get(), 0);
    });
}

#[test]
fn what_was_read_takes_room_until_its_client_has_taken_it() {
    run(async {
        let house = House::new();
        house.fake.bytes_max.set(250_000);
        house.fake.insert(b"large", vec![b'x'; 100_000]);
        house.fake.insert(b"small", vec![b'x'; 10_000]);
        let ops = r#"{"ops":[{"op":"get","key":"large"},{"op":"put","key":"a","value":"1"}]}"#;
        let mut unread = Vec::new();
        // The second reader shares the value of the first one.
        for (byte, taken) in [(b'a', 100_000), (b'a', 100_000), (b'b', 200_000)] {
            house.fake.insert(b"large", vec![byte; 100_000]);
            let mut client = house.connect_through(1000);
            client.send(b"GET /v1/kv/large HTTP/1.1\r\nHost: a\r\n\r\n").await;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            assert_eq!(house.fake.admitted.get(), taken);
            unread.push(client);
        }
        house.fake.insert(b"large", vec![b'x'; 100_000]);
        let refused = house.get("/v1/kv/large").await;
        assert_eq!((refused.status, refused.code()), (429, "overloaded"));
        assert_eq!(house.get("/v1/kv?prefix=l").await.status, 429);
        assert_eq!(house.get("/v1/kv/small").await.status, 200, "small ones are not counted");
        let batch = house.post("/v1/batch", ops).await;
        assert_eq!(
            (batch.status, batch.json()["results"][0]["code"].as_str()),
            (200, Some("overloaded"))
        );
        assert_eq!(batch.json()["results"][1]["status"], 200, "what is written is written");
        for mut client in unread {
            assert_eq!(client.answer().await.body.len(), 100_000);
        }
        assert_eq!(house.fake.admitted.get(), 0);
        assert_eq!(house.get("/v1/kv/large").await.status, 200);
        assert_eq!(house.post("/v1/batch", ops).await.json()["results"][0]["status"], 200);
    });
}

#[test]
fn a_body_of_unknown_length_is_admitted_step_by_step_and_counted() {
    run(async {
        let house = House::new();
        house.fake.limits.set(Limits { value_bytes_max: 300_000, request_bytes_max: 300_000 });
        let chunk = [b"2710\r\n", &[b'x'; 10_000][..], b"\r\n"].concat();
        for (chunks, status, admitted) in [(1, 200, 65_536), (30, 200, 300_000), (31, 413, 300_000)]
        {
            house.fake.admitted_most.set(0);
            let mut client = house.connect();
            let head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
            client.send(head).await;
            for _ in 0..chunks {
                client.send(&chunk).await;
            }
            client.send(b"0\r\nTrailer: dropped\r\n\r\n").await;
            let answer = client.answer().await;
            assert_eq!(answer.status, status, "{chunks}");
            assert_eq!(house.fake.admitted_most.get(), admitted, "{chunks}");
        }
        house.fake.bytes_max.set(200_000);
        let mut client = house.connect();
        client
            .send(b"PUT /v1/kv/b HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
            .await;
        for _ in 0..30 {
            client.send(&chunk).await;
        }
        let refused = client.answer().await;
        assert_eq!((refused.status, refused.outcome().as_str()), (429, "not_applied"));
        while house.fake.admitted.get() > 0 {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn an_empty_body_of_unknown_length_is_no_body() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        for method in ["GET", "DELETE", "PUT"] {
            let head = format!(
                "{method} /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
            );
            client.send(head.as_bytes()).await;
            client.send(b"0\r\n\r\n").await;
            assert_ne!(client.answer().await.status, 400, "{method}");
        }
        client
            .send(b"DELETE /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
            .await;
        client.send(b"1\r\nx\r\n0\r\n\r\n").await;
        assert_eq!(client.answer().await.status, 400);
        assert_eq!(house.fake.value(b"a").as_deref(), Some(&b""[..]));
    });
}

#[test]
fn a_long_answer_is_sent_in_pieces() {
    run(async {
        let house = House::new();
        let value = "\"\u{1}ä".repeat(200_000);
        let binary: Vec<u8> = (0..=255).rev().cycle().take(1_000_000).collect();
        house.fake.insert(b"binary", binary.clone());
        house.fake.insert(b"text", value.clone());
        let ops: Vec<_> = ["binary", "text", "absent", "text"]
            .iter()
            .map(|key| format!(r#"{{"op":"get","key":"{key}"}}"#))
            .collect();
        let answer = house.post("/v1/batch", &format!(r#"{{"ops":[{}]}}"#, ops.join(","))).await;
        assert_eq!(answer.header("transfer-encoding"), Some("chunked"));
        let answer = answer.json();
        let results = answer["results"].as_array().unwrap();
        assert_eq!(results[0]["value_b64"].as_str().unwrap().len(), 1_333_336);
        assert_eq!(results[1]["value"], value);
        assert_eq!(results[2]["status"], 404);
        assert_eq!(results[3]["value"], value);

        let page = house.get("/v1/kv").await;
        assert_eq!(page.header("transfer-encoding"), Some("chunked"));
        assert_eq!(page.json()["items"][1]["value"], value);
        let head = house.ask("HEAD", "/v1/kv", "", b"").await;
        assert_eq!((head.status, head.header("content-length")), (200, None));
    });
}

#[test]
fn a_write_in_doubt_gets_no_code_that_denies_its_effect() {
    use ringfort_request::{Code, Refusal};
    run(async {
        let house = House::new();
        let ops = r#"{"ops":[{"op":"put","key":"a","value":"1"}]}"#;
        let second = |code| Refusal::unknown(code, "at the second attempt");
        let locked = Refusal { failed_op: Some(0), ..second(Code::Conflict) };
        let codes = [Code::Overloaded, Code::StorageFull, Code::NotPrimary, Code::SessionExpired];
        for refusal in codes.map(second).into_iter().chain([locked]) {
            house.fake.set_mood(crate::fake::Mood::Refuse(refusal));
            for answer in [
                house.put("/v1/kv/a", b"1").await,
                house.post("/v1/batch", ops).await,
                house.post("/v1/txn", ops).await,
            ] {
                assert_eq!((answer.status, &answer.json()["outcome"]), (503, &"unknown".into()));
            }
        }
    });
}

#[test]
fn a_release_whose_long_error_finds_no_room_is_repeated_once_with_a_short_error() {
    let busy = || Refusal::not_applied(Code::Overloaded, "busy");
    for (refusals, status, writes, error_bytes) in [
        (vec![], 200, 1, 1023),
        (vec![busy()], 200, 2, 63),
        (vec![Refusal::not_applied(Code::StorageFull, "full")], 200, 2, 63),
        (vec![busy(), busy()], 429, 2, 63),
        (vec![Refusal::unknown(Code::Overloaded, "busy")], 503, 1, 1023),
    ] {
        run(async {
            let house = House::new();
            *house.fake.refusals.borrow_mut() = refusals;
            // Each of these characters has three bytes.
            let body = format!(r#"{{"receipts":["1-1"],"error":"{}"}}"#, "€".repeat(400));
            let (target, json) =
                ("/v1/streams/a/groups/g/release", "Content-Type: application/json\r\n");
            let answer = house.ask("POST", target, json, body.as_bytes()).await;
            assert_eq!(
                (answer.status, house.fake.writes_begun.get()),
                (status, writes),
                "{answer:?}"
            );
            let last = house.fake.last_write.take();
            let Some(Operation::Consume { consume, .. }) = &last else { panic!("{last:?}") };
            let Some(ConsumeStep::Release(release)) = &consume.step else { panic!("{last:?}") };
            assert_eq!(release.error.len(), error_bytes);
        });
    }
}
