//! The routes of job queues, through a node and a router.

use anyhow::Result;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{Router, ServerOptions, wait_until};
use serde_json::{Value, json};

use crate::server::auth::support::{TIMEOUT, send};
use crate::server::mixed_cluster;
use crate::server::watch::post;

/// The stream `jobs`, and its group `g`.
struct Jobs(HttpClient);

impl Jobs {
    fn send(&mut self, method: &str, route: &str, body: Value) -> Result<Value> {
        Ok(send(&mut self.0, method, &format!("/v1/streams/jobs/{route}"), &{ body })?.json())
    }

    fn get(&mut self, route: &str) -> Result<Value> {
        Ok(self.0.get(&format!("/v1/streams/jobs{route}"))?.json())
    }

    fn append(&mut self, count: usize, mut op: Value) -> Result<()> {
        (op["op"], op["key"], op["value"]) = ("append".into(), "jobs".into(), "job".into());
        let answer =
            send(&mut self.0, "POST", "/v1/batch", &json!({"ops": vec![op; count]}))?.json();
        assert_eq!(answer["results"][count - 1]["status"], 200, "{answer}");
        Ok(())
    }

    fn claim(&mut self, query: &str) -> Result<Value> {
        post(&mut self.0, &format!("/v1/streams/jobs/groups/g/claim?{query}"), b"")
    }

    /// Sends the receipt of the first claimed message to a route, and returns the status of its result.
    fn with_receipt(&mut self, route: &str, claimed: &Value, mut body: Value) -> Result<Value> {
        body["receipts"] = json!([claimed["items"][0]["receipt"]]);
        Ok(self.send("POST", &format!("groups/g/{route}"), body)?["results"][0]["status"].clone())
    }

    /// Backlog, pending, waiting, dead and missed.
    fn counts(&mut self) -> Result<Value> {
        let group = self.get("/info")?["groups"][0].clone();
        Ok(json!(["backlog", "pending", "waiting", "dead", "missed"].map(|name| &group[name])))
    }
}

#[test]
fn a_failing_job_is_extended_given_back_dead_retried_and_removed() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    for server in [cluster.node(1), &*router] {
        let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
        assert_eq!(
            jobs.send("PUT", "settings", json!({"retain": "unacknowledged"}))?,
            json!({"retain": "unacknowledged"})
        );
        assert_eq!(
            jobs.send("PUT", "groups/g", json!({"max_deliveries": 2, "backoff": "50ms"}))?,
            json!({"created": true})
        );
        post(&mut jobs.0, "/v1/streams/jobs?delay=1h&ttl=2h", b"later")?;
        let ops = json!([{"op": "append", "key": "jobs", "value": "", "delay": "1h"}, {"op": "put", "key": "a", "value": ""}, {"op": "put", "key": "z", "value": ""}]);
        assert_eq!(send(&mut jobs.0, "POST", "/v1/txn", &json!({ "ops": ops }))?.status, 200);
        jobs.append(1, json!({"delay": "50ms"}))?;
        let first = jobs.claim("lease=1ms&wait=20s&limit=9")?;
        assert_eq!(
            (&first["items"][0]["id"], &first["items"][1], &first["backoff_ms"]),
            (&json!(3), &Value::Null, &json!(50))
        );
        assert_eq!(jobs.with_receipt("extend", &first, json!({"lease": "1h"}))?, 200);
        assert_eq!(jobs.claim("wait=200ms")?, json!({"items": [], "group_exists": true}));
        assert!(jobs.get("/groups/g/pending")?["items"][0]["lease_ms"].as_u64() > Some(3_000_000));
        assert_eq!(
            [
                jobs.with_receipt("release", &first, json!({}))?,
                jobs.with_receipt("ack", &first, json!({}))?
            ],
            [200, 412]
        );
        assert_eq!(jobs.counts()?, json!([2, 0, 1, 0, 0]));
        assert_eq!(jobs.claim("lease=1ms&wait=20s")?["items"][0]["deliveries"], 2);
        wait_until("the dead message", TIMEOUT, || {
            Ok((jobs.get("/groups/g/dead")?["items"][0]["deliveries"] == 2).then_some(()))
        })?;
        let retried = jobs.send("POST", "groups/g/retry", json!({"ids": [3, 1]}))?;
        assert_eq!([0, 1].map(|at| retried["results"][at]["status"].clone()), [200, 404]);
        let last = jobs.claim("")?;
        let mut keyed =
            Jobs(server.client().with_header("Idempotency-Key", &server.port().to_string()));
        assert_eq!(
            [
                keyed.with_receipt("ack", &last, json!({}))?,
                keyed.with_receipt("ack", &last, json!({}))?
            ],
            [200, 200]
        );
        assert_eq!(
            (jobs.get("/info")?["messages"].clone(), jobs.counts()?),
            (json!(2), json!([2, 0, 0, 0, 0]))
        );
        assert_eq!(
            jobs.send("POST", "trim", json!({"keep": 1}))?,
            json!({"trimmed": 1, "first_id": 2})
        );
        assert_eq!(jobs.claim("")?, json!({"items": [], "group_exists": true, "missed": 1}));
        let generation = jobs.get("")?["generation"].clone();
        jobs.0.call("DELETE", "/v1/streams/jobs")?;
        assert_eq!(
            jobs.get(&format!("?generation={generation}&wait=50s"))?["code"],
            "history_gone"
        );
    }
    Ok(())
}

#[test]
fn expired_jobs_are_counted_and_skipped_and_long_streams_are_swept_and_trimmed() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    jobs.append(1, json!({}))?;
    jobs.claim("lease=1h")?;
    (0..3).try_for_each(|_| jobs.append(1000, json!({"ttl": "1ms"})))?;
    jobs.append(1, json!({}))?;
    wait_until("the expiry", TIMEOUT, || {
        Ok((jobs.counts()? == json!([1, 1, 0, 0, 3000])).then_some(()))
    })?;
    assert_eq!(jobs.get("?after=1")?["items"][0]["id"], 3002);
    let claimed = jobs.claim("lease=1h")?;
    assert_eq!((&claimed["items"][0]["id"], &claimed["missed"]), (&json!(3002), &json!(3000)));
    (0..4).try_for_each(|_| jobs.append(1000, json!({})))?;
    assert_eq!(jobs.send("POST", "trim", json!({"before": 4503}))?["trimmed"], 1502);
    jobs.send("PUT", "groups/late", json!({"start": 7000}))?;
    jobs.send("PUT", "settings", json!({"retain": "unacknowledged"}))?;
    assert_eq!(jobs.get("/info")?["messages"], 2500);
    jobs.0.call("DELETE", "/v1/streams/jobs/groups/g")?;
    assert_eq!(
        (jobs.get("/info")?["messages"].clone(), jobs.counts()?),
        (json!(3), json!([3, 0, 0, 0, 0]))
    );
    Ok(())
}

#[test]
fn a_repeated_trim_spares_later_jobs_and_an_idle_consumer_holds_its_jobs_back_from_retention()
-> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    jobs.send("PUT", "settings", json!({"retain": "unacknowledged"}))?;
    assert_eq!(
        (jobs.claim("")?, jobs.counts()?),
        (json!({"items": [], "group_exists": true}), json!([0, 0, 0, 0, 0]))
    );
    for keep in [0, 3] {
        let mut keyed = Jobs(
            server
                .client()
                .with_timeout(TIMEOUT)
                .with_header("Idempotency-Key", &format!("keep{keep}")),
        );
        (0..3).try_for_each(|_| jobs.append(700, json!({})))?;
        let first = keyed.send("POST", "trim", json!({ "keep": keep }))?;
        assert_eq!(first["trimmed"], 2100 - keep);
        jobs.append(5, json!({}))?;
        assert_eq!(keyed.send("POST", "trim", json!({ "keep": keep }))?, first);
        assert_eq!(jobs.get("/info")?["messages"], keep + 5);
        jobs.0.call("DELETE", "/v1/streams/jobs")?;
        assert_eq!(keyed.send("POST", "trim", json!({ "keep": keep }))?["code"], "conflict");
    }
    Ok(())
}

#[test]
fn one_entry_creates_two_streams_with_large_indexes_on_disk() -> Result<()> {
    let server =
        ServerOptions::new().set("cluster.shards", "1").set("storage.engine", "lsm").start()?;
    let append =
        |key: &str, delay: &str| json!({"op": "append", "key": key, "value": "", "delay": delay});
    let mut ops =
        Vec::from_iter((0..50).flat_map(|_| [append("jobs", "1h"), append("jobs", "0s")]));
    ops.extend(vec![append("other", "1h"); 100]);
    ops.push(append("jobs", "1h"));
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    send(&mut jobs.0, "POST", "/v1/batch", &json!({ "ops": ops }))?;
    assert_eq!(jobs.get("/info")?["delayed"], 51);
    Ok(())
}

#[test]
fn a_restart_does_not_begin_a_lease_again() -> Result<()> {
    let mut server = ServerOptions::new().start()?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    jobs.append(1, json!({"delay": "1ms"}))?;
    jobs.claim("lease=1h&wait=20s")?;
    let left =
        |jobs: &mut Jobs| Ok(jobs.get("/groups/g/pending")?["items"][0]["lease_ms"].as_u64());
    let before = wait_until("three seconds of the lease", TIMEOUT, || {
        Ok(left(&mut jobs)?.filter(|ms| *ms < 3_597_000))
    })?;
    server.kill()?;
    server.restart()?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    let after = wait_until("the lease", TIMEOUT, || left(&mut jobs))?;
    assert!(after <= before + 1000, "{before} ms were left, and then {after} ms");
    Ok(())
}

#[test]
fn malformed_requests_are_refused_with_their_cause() -> Result<()> {
    let server = ServerOptions::new().start()?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    for (method, route, body, cause) in [
        ("PUT", "groups/g", json!({"start": "middle"}), "beginning"),
        ("PUT", "groups/g", json!({"start": 0}), "from 1"),
        ("PUT", "groups/g", json!({"max_deliveries": 0}), "at least 1"),
        ("PATCH", "groups/g", json!({"max_deliveries": 0}), "none"),
        ("PATCH", "groups/g", json!({"max_deliveries": "5"}), "none"),
        ("POST", "groups/g/claim?create=", json!({}), "true or false"),
        ("PUT", "groups/g", json!({"backoff": 5}), "backoff is a string"),
        ("PUT", "groups/g", json!({"retain": "all"}), "retain has no meaning"),
        ("PUT", "settings", json!({"retain": "none"}), "unacknowledged"),
        ("POST", "trim", json!({"before": 1, "keep": 1}), "either"),
        ("POST", "trim", json!({"keep": 1}), "does not exist"),
        ("POST", "groups/g/retry", json!({"ids": []}), "1 to 1000 ids"),
        (
            "POST",
            "groups/g/extend",
            json!({"receipts": ["1-1"], "lease": "0s"}),
            "lease is from 1ms",
        ),
        ("POST", "groups/g/release", json!({"receipts": ["1-1"], "delay": "99999d"}), "at most"),
    ] {
        let answer = jobs.send(method, route, body)?;
        assert!(answer["detail"].as_str().is_some_and(|detail| detail.contains(cause)), "{answer}");
    }
    assert_eq!(jobs.0.call("POST", "/v1/streams/jobs?delay=1h&ttl=1h")?.status, 400);
    assert_eq!(jobs.get("/info")?["code"], "key_not_found");
    Ok(())
}

#[test]
fn dead_jobs_keep_their_errors_and_are_retried_and_discarded_at_once() -> Result<()> {
    let cluster = mixed_cluster()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let mut jobs =
        Jobs(router.client().with_timeout(TIMEOUT).with_header("Ringfort-Timeout-Ms", "30000"));
    assert_eq!(jobs.send("POST", "groups/g/retry", json!({"all": true}))?["status"], 404);
    jobs.send("PUT", "groups/g", json!({"max_deliveries": 1, "jitter": true}))?;
    (0..2).try_for_each(|_| jobs.append(600, json!({})))?;
    let fail_all = |jobs: &mut Jobs| {
        for full in [json!(true), Value::Null] {
            let claimed = jobs.claim("limit=1000&lease=1h")?;
            assert_eq!(jobs.claim("")?["full"], full);
            let receipts = Vec::from_iter(
                claimed["items"].as_array().unwrap().iter().map(|item| &item["receipt"]),
            );
            jobs.send(
                "POST",
                "groups/g/release",
                json!({"receipts": receipts, "error": "€".repeat(400)}),
            )?;
        }
        anyhow::Ok(())
    };
    fail_all(&mut jobs)?;
    let dead = jobs.get("/groups/g/dead?limit=1&cursor=5")?;
    assert_eq!(
        (&dead["items"][0]["error"], &dead["next_cursor"]),
        (&json!("€".repeat(341)), &json!("6"))
    );
    assert!(dead["items"][0]["failed_at"].as_str() > Some("2025"), "{dead}");

    let mut keyed = Jobs(
        router
            .client()
            .with_timeout(TIMEOUT)
            .with_header("Ringfort-Timeout-Ms", "30000")
            .with_header("Idempotency-Key", "all"),
    );
    assert_eq!(keyed.send("POST", "groups/g/retry", json!({"all": true}))?, json!({"count": 1200}));
    // The quota has no room for long errors.
    let quota = json!({"prefix": "jobs", "limit_bytes": 1000, "when_full": "refuse"});
    assert_eq!(send(&mut jobs.0, "PUT", "/v1/quotas/jobs", &quota)?.status, 200);
    wait_until("the quota", TIMEOUT, || {
        Ok((send(&mut jobs.0, "POST", "/v1/streams/jobs?delay=1h", &json!(1))?.status == 507)
            .then_some(()))
    })?;
    fail_all(&mut jobs)?;
    assert_eq!(jobs.get("/groups/g/dead")?["items"][0]["error"], "€".repeat(21));
    assert_eq!(keyed.send("POST", "groups/g/retry", json!({"all": true}))?, json!({"count": 1200}));
    assert_eq!(
        jobs.send("POST", "groups/g/discard", json!({"all": true, "ids": [1]}))?["status"],
        400
    );
    assert_eq!(
        jobs.send("POST", "groups/g/discard", json!({"all": true}))?,
        json!({"count": 1200})
    );
    assert_eq!(jobs.get("/info")?["groups"][0]["dead"], 0);
    Ok(())
}

#[test]
fn a_condition_is_checked_or_refused_and_never_ignored() -> Result<()> {
    let mut server = ServerOptions::new().holding_upgrade().start()?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    jobs.send("PUT", "groups/g", json!({}))?;
    jobs.append(1, json!({"delay": "1h"}))?;
    let generation = jobs.get("/groups/g/delayed")?["generation"].clone();
    let discard = |jobs: &mut Jobs, mut body: Value| {
        body["ids"] = json!([1]);
        jobs.send("POST", "groups/g/discard", body)
    };
    for condition in [json!({"if_state": "dead"}), json!({"if_generation": generation})] {
        assert_eq!(discard(&mut jobs, condition)?["cause"], "needs_upgrade");
    }
    assert_eq!(jobs.get("/messages/1")?["cause"], "needs_upgrade");

    server.kill()?;
    server.restart_with(|options| options.unset("cluster.hold_upgrade"))?;
    let mut jobs = Jobs(server.client().with_timeout(TIMEOUT));
    let state =
        |jobs: &mut Jobs| anyhow::Ok(jobs.get("/messages/1")?["groups"][0]["state"].clone());
    wait_until("the upgrade", TIMEOUT, || Ok((state(&mut jobs)? == "delayed").then_some(())))?;
    for (condition, status) in [
        (json!({"if_state": null}), 400),
        (json!({"if_state": "finished"}), 400),
        (json!({"if_generation": null}), 400),
        (json!({"if_generation": 0}), 400),
        (json!({"if_generation": 1_u64 << 60}), 412),
    ] {
        assert_eq!(discard(&mut jobs, condition)?["status"], status);
    }
    let refused = &discard(&mut jobs, json!({"if_state": "dead"}))?["results"][0];
    assert_eq!((&refused["status"], &refused["state"]), (&json!(412), &json!("delayed")));
    let seen = json!({"if_state": "delayed", "if_generation": generation});
    assert_eq!(discard(&mut jobs, seen)?, json!({"results": [{"status": 200}]}));
    assert_eq!(state(&mut jobs)?, "finished");
    Ok(())
}
