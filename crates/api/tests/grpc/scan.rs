//! `Scan`: ranges, backpressure, and the ways in which a stream ends early. Pauses are in virtual time.

use std::time::Duration;

use ringfort_api::ConnectionError;
use ringfort_api::v1::ScanRequest;
use ringfort_request::Refusal;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::client::{Stub, drain, fill_pages};
use crate::client::{House, run};
use crate::fake::Mood;

#[test]
fn a_scan_returns_its_range_once_and_in_order() {
    run(async {
        let house = House::new();
        let key = |number| format!("{number:04}");
        (0..2500).for_each(|number| house.fake.insert(key(number).as_bytes(), "v"));
        let stub = Stub::connect(&house).await;
        let all = ScanRequest::default;
        for (request, numbers) in [
            (all(), 0..2500),
            (ScanRequest { limit: u64::MAX, keys_only: true, ..all() }, 0..2500),
            (ScanRequest { limit: 1001, ..all() }, 0..1001),
            (ScanRequest { prefix: "1".into(), ..all() }, 1000..2000),
            (ScanRequest { start: "0005".into(), end: "2007".into(), ..all() }, 5..2007),
            (ScanRequest { after: "2490".into(), ..all() }, 2491..2500),
            (ScanRequest { prefix: "x".into(), ..all() }, 0..0),
        ] {
            let (items, end) = drain(stub.scan(request.clone()).await).await;
            assert!(items.iter().all(|item| item.value.is_empty() == request.keys_only));
            assert!(items.into_iter().map(|item| item.key).eq(numbers.map(key)), "{request:?}");
            assert_eq!(end, Code::Ok);
        }
    });
}

async fn ten_pages() -> (House, Stub) {
    let house = House::new();
    fill_pages(&house, "a");
    let stub = Stub::connect(&house).await;
    (house, stub)
}

#[test]
fn a_slow_reader_holds_one_page_and_may_take_longer_than_a_request() {
    run(async {
        let (house, stub) = ten_pages().await;
        let mut scan = stub.scan(ScanRequest::default()).await;
        for _ in 0..10 {
            sleep(Duration::from_secs(10)).await;
            assert!(house.fake.admitted.get() > 256 << 10);
            assert_eq!(scan.message().await.unwrap().unwrap().items.len(), 1);
        }
        assert_eq!(scan.message().await.unwrap(), None);
        assert!(house.fake.admitted_most.get() < 257 << 10);
    });
}

#[test]
fn a_reader_that_cancels_or_stops_frees_its_memory() {
    run(async {
        let (house, stub) = ten_pages().await;
        drop(stub.scan(ScanRequest::default()).await);
        sleep(Duration::from_millis(1)).await;
        assert_eq!((house.fake.admitted.get(), house.fake.observed.take().len()), (0, 1));

        let scan = stub.scan(ScanRequest::default()).await;
        let ended = timeout(Duration::from_secs(46), stub.serving).await.unwrap().unwrap();
        assert!(matches!(ended, Err(ConnectionError::TooSlow)));
        assert_ne!(drain(scan).await.1, Code::Ok);
        assert_eq!(house.fake.admitted.get(), 0);
    });
}

#[test]
fn the_deadline_is_that_of_the_whole_scan() {
    run(async {
        let (house, mut stub) = ten_pages().await;
        house.fake.set_mood(Mood::Delay(Duration::from_secs(40)));
        stub.metadata.push(("grpc-timeout", "130S".into()));
        let (items, end) = drain(stub.scan(ScanRequest::default()).await).await;
        assert_eq!((items.len(), end), (3, Code::DeadlineExceeded));
    });
}

#[test]
fn a_failed_page_or_a_stop_ends_the_scan_with_an_error() {
    run(async {
        let (house, mut stub) = ten_pages().await;
        let scan = stub.scan(ScanRequest::default()).await;
        house.fake.set_mood(Mood::Refuse(Refusal::new(ringfort_request::Code::Overloaded, "busy")));
        let (items, end) = drain(scan).await;
        assert_eq!((items.len(), end), (1, Code::ResourceExhausted));

        house.fake.set_mood(Mood::Serve);
        let scan = stub.scan(ScanRequest::default()).await;
        stub.shutdown.take().unwrap().send(()).unwrap();
        let (items, end) = drain(scan).await;
        assert_eq!((items.len(), end), (1, Code::Unavailable));
    });
}
