//! The health service, and calls while a node starts, stops or has too many connections or streams.

use std::time::Duration;

use ringfort_api::{HttpOptions, Surface};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};
use tonic_health::pb::health_check_response::ServingStatus::{
    self, NotServing, ServiceUnknown, Serving,
};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::client::{Stub, put, summary};
use crate::client::{House, run};
use crate::fake::Mood;

async fn check(stub: &Stub, service: &str) -> Result<ServingStatus, Code> {
    let request = HealthCheckRequest { service: service.into() };
    let response = HealthClient::new(stub.channel.clone()).check(request).await;
    response.map(|response| response.get_ref().status()).map_err(|status| status.code())
}

async fn watch(stub: &Stub, service: &str) -> Result<Streaming<HealthCheckResponse>, Status> {
    let request = HealthCheckRequest { service: service.into() };
    Ok(HealthClient::new(stub.channel.clone()).watch(request).await?.into_inner())
}

async fn next(watch: &mut Streaming<HealthCheckResponse>) -> Result<ServingStatus, Code> {
    let message = timeout(Duration::from_secs(2), watch.message()).await.unwrap();
    message.map(|message| message.unwrap().status()).map_err(|status| status.code())
}

#[test]
fn health_follows_readiness_and_a_quiet_watch_stays_open() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        assert_eq!(check(&stub, "other").await, Err(Code::NotFound));
        assert_eq!(next(&mut watch(&stub, "other").await.unwrap()).await, Ok(ServiceUnknown));
        let mut watching = watch(&stub, "").await.unwrap();
        for (ready, status) in [(true, Serving), (false, NotServing), (true, Serving)] {
            house.fake.ready.set(ready);
            assert_eq!(check(&stub, "ringfort.v1.KV").await, Ok(status));
            assert_eq!(next(&mut watching).await, Ok(status));
            assert!(timeout(Duration::from_secs(700), watching.message()).await.is_err());
        }
    });
}

#[test]
fn a_stop_answers_calls_under_way_and_ends_watches() {
    run(async {
        let house = House::new();
        let mut stub = Stub::connect(&house).await;
        let mut watching = watch(&stub, "").await.unwrap();
        let shutdown = stub.shutdown.take().unwrap();
        house.fake.set_mood(Mood::Delay(Duration::from_secs(4)));
        let stop = async {
            sleep(Duration::from_millis(1)).await;
            shutdown.send(()).unwrap();
            for expected in [Ok(Serving), Ok(NotServing), Err(Code::Unavailable)] {
                assert_eq!(next(&mut watching).await, expected);
            }
        };
        let (written, ()) = tokio::join!(stub.put(put("a", "1")), stop);
        assert_eq!(written.unwrap().version, 17);
        timeout(Duration::from_secs(3), stub.serving).await.unwrap().unwrap().unwrap();
    });
}

#[test]
fn a_node_that_starts_or_is_full_answers_once_and_closes() {
    run(async {
        let starting = HttpOptions { starting: true, ..Default::default() };
        let full = HttpOptions { full: Some(3), ..Default::default() };
        for (options, reason) in [(starting, "starting"), (full, "limits.connections")] {
            let house = House::with(options);
            house.fake.bytes_max.set(0);
            let stub = Stub::connect(&house).await;
            let status = stub.put(put("a", "1")).await.unwrap_err();
            assert_eq!(summary(&status), "Unavailable unavailable not_applied");
            assert!(status.message().contains(reason), "{status}");
            // The client may hang up before the second GOAWAY is written, which the API reports as a broken connection.
            assert!(timeout(Duration::from_secs(3), stub.serving).await.unwrap().is_ok());

            let stub = Stub::connect(&house).await;
            let mut watching = watch(&stub, "").await.unwrap();
            assert_eq!(next(&mut watching).await, Ok(NotServing));
            assert_eq!(next(&mut watching).await, Err(Code::Unavailable));
            house.fake.ready.set(false);
            assert_eq!(check(&Stub::connect(&house).await, "ringfort.v1.KV").await, Ok(NotServing));
        }
    });
}

#[test]
fn a_health_listener_serves_health_only() {
    run(async {
        let house = House::with(HttpOptions { surface: Surface::Health, ..Default::default() });
        let stub = Stub::connect(&house).await;
        assert_eq!(check(&stub, "").await, Ok(Serving));
        assert_eq!(stub.get("a").await.unwrap_err().code(), Code::Unimplemented);
    });
}

#[test]
fn streams_are_limited_and_leave_room_for_unary_calls() {
    run(async {
        let house = House::new();
        let stub = Stub::connect(&house).await;
        let mut open = Vec::new();
        for _ in 0..128 {
            open.push(watch(&stub, "").await.unwrap());
        }
        assert_eq!(summary(&watch(&stub, "").await.unwrap_err()), "ResourceExhausted overloaded -");
        stub.put(put("a", "1")).await.unwrap();
        open.pop();
        sleep(Duration::from_millis(1)).await;
        assert_eq!(next(&mut watch(&stub, "").await.unwrap()).await, Ok(Serving));
    });
}
