//! Tests of the function that renews tokens.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ringfort_client::{Config, Store};
use ringfort_types::{Code, Outcome};
use tokio::sync::Semaphore;

use crate::fake::{Act, Fake, Seen};

/// A store whose function returns `t0`, `t1` and so on, each when it gets a permit. The server accepts every token.
async fn start() -> (Fake, Store, Arc<Semaphore>, Arc<AtomicUsize>) {
    let answer = |_: &Seen| Some(Act::Answer(200, "", "text"));
    let fake = Fake::responding(Arc::new(answer), None).await;
    let (permits, calls) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
    let (gate, counter) = (permits.clone(), calls.clone());
    let config = Config::from_url(&format!("{}?timeout=60s", fake.endpoint)).unwrap();
    let config = config.tokens(move || {
        let (gate, number) = (gate.clone(), counter.fetch_add(1, Ordering::Relaxed));
        async move {
            gate.acquire().await?.forget();
            Ok::<_, tokio::sync::AcquireError>(format!("t{number}\n"))
        }
    });
    (fake, config.build().unwrap(), permits, calls)
}

/// Makes a call, and returns its credentials.
async fn sent(fake: &Fake, store: &Store) -> String {
    store.client().metrics().await.unwrap();
    let last = fake.seen().into_iter().rfind(|seen| seen.line().contains("/metrics")).unwrap();
    last.header("authorization").unwrap().to_owned()
}

#[tokio::test]
async fn a_slow_function_outlasts_its_caller_and_delays_no_call_that_has_a_token() {
    let (fake, store, permits, calls) = start().await;
    for _ in 0..3 {
        assert!(tokio::time::timeout(Duration::ZERO, store.client().metrics()).await.is_err());
    }
    permits.add_permits(1);
    assert_eq!(sent(&fake, &store).await, "Bearer t0");
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(61)).await;
    tokio::time::resume();
    for _ in 0..3 {
        assert_eq!(sent(&fake, &store).await, "Bearer t0");
    }
    assert_eq!(calls.load(Ordering::Relaxed), 2);
    permits.add_permits(1);
    sent(&fake, &store).await;
    assert_eq!(sent(&fake, &store).await, "Bearer t1");
}

#[tokio::test]
async fn a_function_that_fails_is_no_outage() {
    let (_fake, store, permits, _) = start().await;
    permits.close();
    let error = store.put("key", "value").await.unwrap_err();
    assert_eq!(
        (error.code(), error.outcome(), error.is_transient()),
        (Some(Code::Unauthenticated), Some(Outcome::NotApplied), false)
    );
}
