//! Requests that are too large, too many, too slow or malformed.

use std::time::Duration;

use proptest::prelude::*;
use ringfort_api::v1::{self, PutRequest};
use ringfort_api::{Hosts, HttpOptions};
use tokio::time::Instant;
use tonic::Code;

use super::client::{Stub, get_op, info, put, summary};
use super::raw::{Then, framed, prefix, raw_put};
use crate::client::{House, run};

#[test]
fn fields_out_of_range_are_refused() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        let good = || put("a", "1");
        let ttl = |seconds, nanos| PutRequest {
            ttl: Some(prost_types::Duration { seconds, nanos }),
            ..good()
        };
        for (request, code, part) in [
            (put("", "1"), "invalid_argument", "key"),
            (put(vec![0; 4097], "1"), "too_large", "4096"),
            (put("a", vec![0; (8 << 20) + 1]), "too_large", "limits.max_value_bytes"),
            (put("a", vec![0; 40 << 20]), "too_large", "limits.max_value_bytes"),
            (ttl(0, 0), "invalid_argument", "ttl"),
            (ttl(-1, 0), "invalid_argument", "ttl"),
            (ttl(1, -1), "invalid_argument", "ttl"),
            (ttl(1, i32::MAX), "invalid_argument", "ttl"),
            (ttl(i64::MAX, 999_999_999), "invalid_argument", "ttl"),
            (PutRequest { if_version: Some(1 << 53), ..good() }, "invalid_argument", "if_version"),
            (PutRequest { idempotency_key: "a b".into(), ..good() }, "invalid_argument", "1 to 64"),
            (
                PutRequest { idempotency_key: "a".into(), session: 1, ..good() },
                "invalid_argument",
                "excludes",
            ),
            (PutRequest { sequence: 1, ..good() }, "invalid_argument", "session"),
        ] {
            let status = stub.put(request).await.unwrap_err();
            assert_eq!(summary(&status), format!("InvalidArgument {code} not_applied"));
            assert!(status.message().contains(part), "{status}");
        }
        let no_kind = v1::BatchRequest { ops: vec![Default::default()], ..Default::default() };
        let long = v1::ScanRequest { end: vec![0; 4097].into(), ..Default::default() };
        let get = v1::GetRequest { key: "a".into(), consistency: 2, max_staleness: None };
        for (status, part) in [
            (stub.batch([], false).await.unwrap_err(), "no operations"),
            (stub.batch(vec![get_op("a"); 1001], false).await.unwrap_err(), "more than 1000"),
            (stub.batch([get_op("a"), get_op("")], false).await.unwrap_err(), "ops[1]"),
            (stub.batch([get_op("a"), get_op("b")], true).await.unwrap_err(), "hash tag"),
            (stub.call::<()>("KV/Batch", no_kind).await.unwrap_err(), "ops[0]"),
            (stub.call::<()>("KV/Scan", long).await.unwrap_err(), "end has 4097"),
            (stub.call::<()>("KV/Get", get).await.unwrap_err(), "consistency"),
            (stub.call::<()>("Cluster/UpdateSettings", ()).await.unwrap_err(), "settings"),
        ] {
            assert!(
                status.code() == Code::InvalidArgument && status.message().contains(part),
                "{status}"
            );
        }
        for method in ["KV/Backup", "KV/get", "Other/Get"] {
            assert_eq!(stub.call::<()>(method, ()).await.unwrap_err().code(), Code::Unimplemented);
        }
        assert!(house.fake.last_context.take().is_none());
    });
}

#[test]
fn a_request_is_one_whole_message() {
    run(async {
        let house = House::new();
        let good = framed(&put("a", "1"));
        for (bytes, then, code, part) in [
            (vec![], Then::End, "invalid_argument", "no message"),
            (good[..3].to_vec(), Then::End, "invalid_argument", "middle"),
            (good[..8].to_vec(), Then::End, "invalid_argument", "middle"),
            (good.repeat(2), Then::Silence, "invalid_argument", "more than one"),
            ([&[2], &good[1..]].concat(), Then::End, "invalid_argument", "flag"),
            ([prefix(1), vec![0xff]].concat(), Then::End, "invalid_argument", "malformed"),
            (prefix(u32::MAX as usize), Then::Silence, "too_large", "4294967295"),
        ] {
            let status = raw_put(&house, &[], vec![bytes], then).await;
            assert_eq!(summary(&status), format!("InvalidArgument {code} not_applied"));
            assert!(status.message().contains(part), "{status}");
        }
        assert_eq!((house.fake.writes_begun.get(), house.fake.admitted.get()), (0, 0));
        let bytewise = good.chunks(1).map(<[u8]>::to_vec).collect();
        assert_eq!(raw_put(&house, &[], bytewise, Then::End).await.code(), Code::Ok);
        assert_eq!(house.fake.value(b"a").unwrap(), "1");
    });
}

#[test]
fn a_compressed_message_gets_the_status_that_grpc_prescribes() {
    run(async {
        let house = House::new();
        let plain = framed(&put("a", "1"));
        let gzip = [("grpc-encoding", "gzip")];
        for (headers, expected) in [
            (&gzip[..], "Unimplemented"),
            (&[("grpc-encoding", "identity")], "Internal"),
            (&[], "Internal"),
        ] {
            let marked = [&[1], &plain[1..]].concat();
            let status = raw_put(&house, headers, vec![marked], Then::End).await;
            assert_eq!(summary(&status), format!("{expected} unsupported_media_type not_applied"));
        }
        assert_eq!(house.fake.writes_begun.get(), 0);
        assert_eq!(raw_put(&house, &gzip, vec![plain], Then::End).await.code(), Code::Ok);
    });
}

#[test]
fn metadata_that_would_be_ignored_or_misread_is_refused() {
    run(async {
        let house =
            House::with(HttpOptions { hosts: Hosts::Loopback(Vec::new()), ..Default::default() });
        for (headers, code) in [
            (&[("content-type", "application/grpc+json")][..], "unsupported_media_type"),
            (&[("host", "other.example")], "misdirected"),
            (&[("grpc-timeout", "5s")], "invalid_argument"),
            (&[("grpc-timeout", "5S"), ("grpc-timeout", "6S")], "invalid_argument"),
            (&[("grpc-timeout", "0n")], "timeout"),
            (&[("idempotency-key", "k")], "invalid_argument"),
            (&[("if-match", "*")], "invalid_argument"),
            (&[("ringfort-ttl", "5s")], "invalid_argument"),
        ] {
            let info =
                info(&raw_put(&house, headers, vec![framed(&put("a", "1"))], Then::End).await);
            assert_eq!((&*info["code"], &*info["outcome"]), (code, "not_applied"), "{headers:?}");
        }
        assert_eq!(house.fake.writes_begun.get(), 0);
    });
}

#[test]
fn a_slow_request_ends_at_its_deadline_and_takes_memory_only_for_what_arrived() {
    run(async {
        let house = House::new();
        for (headers, seconds) in
            [(&[][..], 5), (&[("grpc-timeout", "2S")], 2), (&[("grpc-timeout", "99999999H")], 60)]
        {
            for frames in [vec![], vec![prefix(8 << 20), vec![0; 10]], vec![framed(&put("a", "1"))]]
            {
                let began = Instant::now();
                let status = raw_put(&house, headers, frames, Then::Silence).await;
                assert_eq!(summary(&status), "DeadlineExceeded timeout not_applied");
                assert_eq!(began.elapsed(), Duration::from_secs(seconds));
            }
        }
        assert_eq!((house.fake.admitted_most.get(), house.fake.admitted.get()), (64 << 10, 0));
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_message_is_executed_or_invalid(noise: Vec<u8>) {
        let frames = vec![prefix(noise.len()), noise];
        let status = run(async { raw_put(&House::new(), &[], frames, Then::End).await });
        prop_assert!(matches!(status.code(), Code::Ok | Code::InvalidArgument), "{status}");
    }
}
