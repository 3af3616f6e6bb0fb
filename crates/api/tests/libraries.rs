//! What the standard libraries of common languages send is accepted.

use serde_json::json;

use crate::client::{House, run};

#[test]
fn a_plus_in_a_query_is_a_space() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/order%204", b"1").await;
        house.put("/v1/kv/order+4", b"1").await;
        for (encoded, key) in
            [("order+4", "order 4"), ("order%204", "order 4"), ("order%2B4", "order+4")]
        {
            for name in ["prefix", "start"] {
                let page = house.get(&format!("/v1/kv?{name}={encoded}")).await.json();
                assert_eq!(page["items"][0]["key"], key, "{name}={encoded}");
            }
            assert_eq!(
                house.get(&format!("/v1/cluster/route?key={encoded}")).await.json()["key"],
                key
            );
        }
    });
}

#[test]
fn booleans_have_any_letter_case_and_an_empty_cursor_is_absent() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a", b"1").await;
        for (word, is_true) in [("True", true), ("TRUE", true), ("False", false)] {
            let page = house.get(&format!("/v1/kv?keys_only={word}&cursor=")).await.json();
            assert_eq!(page["items"][0]["key"], "a");
            assert_eq!(page["items"][0]["value"].is_null(), is_true, "{word}");
            let target = format!("/v1/cluster/nodes/a/drain?dry_run={word}");
            assert_eq!(house.post(&target, "").await.status, if is_true { 200 } else { 202 });
        }
    });
}

#[test]
fn a_time_to_live_may_be_compound_fractional_or_milliseconds() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a?ttl=1h30m0s", b"1").await;
        let batch = json!({"ops": [
            {"op": "put", "key": "b", "value": "1", "ttl": "1.5s", "ttl_ms": null},
            {"op": "put", "key": "c", "value": "1", "ttl": null, "ttl_ms": 250},
        ]});
        assert_eq!(house.post("/v1/batch", &batch.to_string()).await.status, 200);
        for (key, ms) in [("a", "5400000"), ("b", "1500"), ("c", "250")] {
            assert_eq!(
                house.get(&format!("/v1/kv/{key}")).await.header("ringfort-ttl-ms"),
                Some(ms)
            );
        }
    });
}

#[test]
fn null_members_are_absent() {
    run(async {
        let house = House::new();
        let operation = |op: &str, value: Option<&str>| {
            json!({"op": op, "key": "a", "key_b64": null, "value": value, "value_b64": null,
                "ttl": null, "ttl_ms": null})
        };
        let ops = [operation("put", Some("1")), operation("get", None), operation("delete", None)];
        let batch = json!({"ops": ops, "atomic": null}).to_string();
        let results = house.post("/v1/batch", &batch).await.json()["results"].take();
        assert_eq!((&results[1]["value"], &results[2]["deleted"]), (&json!("1"), &json!(true)));

        let before = house.get("/v1/cluster/settings").await.json();
        let change = br#"{"moves_max":7,"replication_factor":null,"balancer":null}"#;
        let json = "Content-Type: application/json\r\n";
        let after = house.ask("PATCH", "/v1/cluster/settings", json, change).await.json();
        assert_eq!(after["moves_max"], 7);
        assert_eq!(after["replication_factor"], before["replication_factor"]);
    });
}

#[test]
fn a_condition_that_is_null_or_empty_is_refused() {
    run(async {
        let house = House::new();
        house.put("/v1/kv/a", b"1").await;
        for condition in ["if_version", "if_exists", "if_value", "if_value_b64"] {
            let delete = json!({"op": "delete", "key": "a", condition: null});
            for (route, body) in [
                ("/v1/batch", json!({"ops": [delete]})),
                ("/v1/txn", json!({"ops": [delete]})),
                ("/v1/txn", json!({"checks": [{"key": "a", condition: null}]})),
            ] {
                let refused = house.post(route, &body.to_string()).await;
                assert!(refused.detail().contains(&format!("[0].{condition} is null")), "{body}");
                assert_eq!(refused.status, 400);
            }
        }
        let increment = |bound: &str| json!({"op": "increment", "key": "a", bound: null});
        for (member, body) in [
            ("checks", json!({"checks": null, "ops": [{"op": "delete", "key": "a"}]})),
            ("min", json!({"ops": [increment("min")]})),
            ("max", json!({"ops": [increment("max")]})),
        ] {
            let refused = house.post("/v1/txn", &body.to_string()).await;
            assert!(refused.detail().contains(&format!("{member} is ")), "{body}");
            assert_eq!(refused.status, 400);
        }
        for header in
            ["If-Match:", "If-None-Match:", "If-None-Match: \"\"", "If-None-Match: \"null\""]
        {
            let refused = house.ask("DELETE", "/v1/kv/a", &format!("{header}\r\n"), b"").await;
            assert_eq!(refused.status, 400, "{header}");
        }
        assert_eq!(house.get("/v1/kv/a").await.status, 200);
    });
}
