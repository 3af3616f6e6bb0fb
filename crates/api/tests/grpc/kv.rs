//! Unary calls: results, statuses, deadlines, memory and metrics.

use std::time::Duration;

use ringfort_api::OperationKind;
use ringfort_api::v1::operation_result::Response;
use ringfort_api::v1::{self, PutRequest};
use ringfort_request::{ClusterChange, ClusterSettingsChange, Code, Refusal};
use ringfort_types::{NodeId, Outcome};

use super::client::{Stub, get_op, info, put, put_op, summary};
use crate::client::{House, run};
use crate::fake::Mood;

#[test]
fn an_answer_beyond_max_staleness_is_unavailable() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        for (millis, code) in [
            (8, None),
            (6, Some(tonic::Code::Unavailable)),
            (-1, Some(tonic::Code::InvalidArgument)),
        ] {
            let max_staleness =
                Some(prost_types::Duration { seconds: 0, nanos: millis * 1_000_000 });
            let get = v1::GetRequest { key: "a".into(), consistency: 0, max_staleness };
            let scan = v1::ScanRequest { max_staleness, ..Default::default() };
            let list = v1::ListRequest { max_staleness, ..Default::default() };
            let count = v1::CountRequest { max_staleness, ..Default::default() };
            let refusals = [
                stub.call("KV/Get", get).await.map(|_: v1::GetResponse| ()),
                stub.call("KV/Scan", scan).await.map(|_: v1::ScanResponse| ()),
                stub.call("KV/List", list).await.map(|_: v1::ListResponse| ()),
                stub.call("KV/Count", count).await.map(|_: v1::CountResponse| ()),
            ];
            assert_eq!(refusals.map(|of| of.err().map(|status| status.code())), [code; 4]);
        }
    });
}

#[test]
fn keys_conditions_and_idempotency_keys_are_those_of_http() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        assert_eq!(stub.get("a").await.unwrap(), v1::GetResponse::default());
        let ttl = Some(prost_types::Duration { seconds: 1, nanos: 1 });
        let create = PutRequest { if_version: Some(0), ttl, ..put("a", "1") };
        assert_eq!(stub.put(create.clone()).await.unwrap().version, 17);
        assert_eq!(info(&stub.put(create).await.unwrap_err())["current_version"], "17");
        let stale = v1::GetRequest {
            key: "a".into(),
            consistency: v1::Consistency::Stale.into(),
            max_staleness: None,
        };
        let got: v1::GetResponse = stub.call("KV/Get", stale).await.unwrap();
        assert_eq!((&*got.value, got.version), (&b"1"[..], 17));
        assert_eq!(
            [got.ttl, got.staleness].map(|time| time.unwrap().to_string()),
            ["1.001s", "0.007s"]
        );

        house.ask("PUT", "/v1/kv/a", "Idempotency-Key: k\r\n", b"2").await;
        let again = stub.put(PutRequest { idempotency_key: "k".into(), ..put("a", "2") }).await;
        assert_eq!(again.unwrap(), v1::PutResponse { version: 18, replayed: true });

        let delete = |if_version| {
            stub.call::<v1::DeleteResponse>(
                "KV/Delete",
                v1::DeleteRequest { key: "a".into(), if_version, ..Default::default() },
            )
        };
        assert_eq!(
            summary(&delete(Some(17)).await.unwrap_err()),
            "Aborted precondition_failed not_applied"
        );
        assert_eq!(
            delete(Some(18)).await.unwrap(),
            v1::DeleteResponse { deleted: true, version: 19, replayed: false }
        );
        assert!(!delete(None).await.unwrap().deleted);
    });
}

#[test]
fn a_batch_has_a_status_for_each_operation_or_fails_as_a_whole() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        let ops = [get_op("a"), put_op("a", None), put_op("a", Some(1))];
        assert_eq!(info(&stub.batch(ops.clone(), true).await.unwrap_err())["failed_op"], "2");
        let results = stub.batch(ops, false).await.unwrap();
        assert_eq!(codes(&results), [tonic::Code::Ok, tonic::Code::Ok, tonic::Code::Aborted]);
        assert_eq!(results[0].response, Some(Response::Get(v1::GetResponse::default())));
        assert_eq!(
            results[1].response,
            Some(Response::Put(v1::PutResponse { version: 18, replayed: false }))
        );
        assert_eq!(stub.batch(vec![get_op("a"); 1000], false).await.unwrap().len(), 1000);
    });
}

fn codes(results: &[v1::OperationResult]) -> Vec<tonic::Code> {
    results.iter().map(|result| result.status.as_ref().unwrap().code.into()).collect()
}

#[test]
fn large_values_pass_within_the_limits_of_memory() {
    run(async {
        use tonic::Code::{InvalidArgument, Ok, ResourceExhausted};
        let house = House::new();
        let stub = Stub::connect(&house).await;
        let value = b"01234567".repeat(1 << 20);
        stub.put(put(vec![0xff; 4096], value.clone())).await.unwrap();
        stub.put(put("a", value.clone())).await.unwrap();
        assert!(stub.get("a").await.unwrap().value == value);
        let ops = [get_op("a"), get_op("a"), get_op("a"), put_op("b", None)];
        assert_eq!(codes(&stub.batch(ops, false).await.unwrap()), [Ok, Ok, InvalidArgument, Ok]);

        house.fake.bytes_max.set(1 << 20);
        let stub = Stub::connect(&house).await;
        assert_eq!(
            summary(&stub.put(put("a", value)).await.unwrap_err()),
            "ResourceExhausted overloaded not_applied"
        );
        // An answer that is alone always fits.
        let other = house.fake.admitted.0.reserve_anyway(1);
        assert_eq!(summary(&stub.get("a").await.err().unwrap()), "ResourceExhausted overloaded -");
        let results = stub.batch([get_op("a"), put_op("b", None)], false).await.unwrap();
        assert_eq!(codes(&results), [ResourceExhausted, Ok]);
        drop(other);
        assert_eq!(house.fake.admitted.get(), 0);
    });
}

#[test]
fn each_code_has_its_status_and_outcome() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        for code in Code::ALL.into_iter().filter(|code| *code != Code::KeyNotFound) {
            let (expected, outcome) = match code.status() {
                400 | 413 | 415 | 421 | 422 => ("InvalidArgument", "not_applied"),
                401 => ("Unauthenticated", "not_applied"),
                403 => ("PermissionDenied", "not_applied"),
                404 | 405 => ("Unimplemented", "not_applied"),
                409 if code == Code::Conflict => ("Aborted", "unknown"),
                409 => ("FailedPrecondition", "not_applied"),
                410 => ("OutOfRange", "not_applied"),
                412 => ("Aborted", "not_applied"),
                429 | 507 => ("ResourceExhausted", "not_applied"),
                503 => ("Unavailable", "unknown"),
                504 => ("DeadlineExceeded", "unknown"),
                _ => ("Internal", "unknown"),
            };
            house
                .fake
                .set_mood(Mood::Refuse(Refusal::new(code, format!("%41\n{}", "€".repeat(9000)))));
            let status = stub.put(put("a", "1")).await.unwrap_err();
            assert_eq!(summary(&status), format!("{expected} {code} {outcome}"));
            assert!(status.message().starts_with("%41\n€"));
            assert_eq!(summary(&stub.get("a").await.unwrap_err()), format!("{expected} {code} -"));
        }
        house.fake.set_mood(Mood::Panic);
        assert_eq!(
            summary(&stub.put(put("a", "1")).await.unwrap_err()),
            "Internal internal unknown"
        );
    });
}

#[test]
fn the_deadline_and_the_trace_reach_the_backend_and_every_call_is_counted() {
    run(async {
        const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let house = House::new();
        let mut stub = Stub::connect(&house).await;
        stub.metadata = vec![("grpc-timeout", "250m".into()), ("traceparent", TRACE.into())];
        stub.get("a").await.unwrap();
        let context = house.fake.last_context.take().unwrap();
        assert_eq!(context.deadline.since(context.arrived), Duration::from_millis(250));
        assert_eq!(context.trace.parent, TRACE);
        house.fake.set_mood(Mood::Delay(Duration::from_secs(1)));
        stub.put(put("a", "1")).await.unwrap_err();
        tokio::time::sleep(Duration::from_millis(1)).await;
        stub.batch([], false).await.unwrap_err();
        let observed: Vec<_> = house
            .fake
            .observed
            .take()
            .iter()
            .map(|one| (one.kind, one.status, one.outcome))
            .collect();
        let expected = [
            (OperationKind::Get, 200, None),
            (OperationKind::Put, 499, Some(Outcome::Unknown)),
            (OperationKind::Batch, 400, Some(Outcome::NotApplied)),
        ];
        assert_eq!(observed, expected);
    });
}

#[test]
fn changes_of_the_cluster_reach_the_backend() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        let node = || NodeId::parse("b").unwrap();
        for (method, change, dry_run) in [
            ("Cluster/DrainNode", ClusterChange::Drain { node: node() }, true),
            ("Cluster/CancelDrain", ClusterChange::CancelDrain { node: node() }, false),
            ("Cluster/RemoveNode", ClusterChange::Remove { node: node() }, false),
        ] {
            let answer: v1::ChangeResponse = stub
                .call(
                    method,
                    v1::NodeChangeRequest { node: "b".into(), dry_run, accept_zone_risk: false },
                )
                .await
                .unwrap();
            assert_eq!(answer.under_replicated, [1, 3]);
            assert_eq!(house.fake.changes.take(), [(change, dry_run)]);
        }
        let settings = Some(v1::Settings { balancer_paused: Some(false), ..Default::default() });
        stub.call::<()>(
            "Cluster/UpdateSettings",
            v1::UpdateSettingsRequest { settings, dry_run: true, accept_zone_risk: false },
        )
        .await
        .unwrap();
        let change = ClusterSettingsChange { balancer_paused: Some(false), ..Default::default() };
        assert_eq!(house.fake.changes.take(), [(ClusterChange::Set(change), true)]);
        let unknown =
            stub.call::<()>("Cluster/ListShards", v1::ListShardsRequest { node: "b".into() }).await;
        assert_eq!(summary(&unknown.unwrap_err()), "InvalidArgument invalid_argument -");
    });
}

#[test]
fn an_empty_bound_does_not_widen_a_range_delete() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        stub.put(put("a", "1")).await.unwrap();
        let delete = async |bounds: [Option<&'static str>; 3]| {
            let [prefix, start, end] = bounds.map(|bound| bound.map(bytes::Bytes::from));
            let request = v1::DeleteRangeRequest { prefix, start, end, ..Default::default() };
            stub.call::<v1::DeleteRangeResponse>("KV/DeleteRange", request).await
        };
        for bounds in [
            [Some(""), Some("a"), Some("b")],
            [Some("a"), Some(""), None],
            [None, Some(""), Some("b")],
            [None, Some("a"), Some("")],
            [None, None, None],
        ] {
            let status = delete(bounds).await.unwrap_err();
            assert_eq!(status.code(), tonic::Code::InvalidArgument, "{bounds:?}");
        }
        assert_eq!(delete([None, None, Some("b")]).await.unwrap().deleted, 1);
    });
}
