//! Tests of retries and the reported outcomes.

use std::time::Duration;

use bytes::Bytes;
use ringfort_client::{Client, Failure, Options, PutOptions, random_idempotency_key};
use ringfort_types::request::Consistency;
use ringfort_types::{Code, Key, Outcome, Version};

use crate::fake::{Act, Fake, client, unreachable_endpoint};

const WRITTEN: Act = Act::Answer(200, "", r#"{"version":17}"#);
const OVERLOADED: Act = Act::Answer(
    429,
    "retry-after: 0\r\n",
    r#"{"code":"overloaded","detail":"busy","outcome":"not_applied"}"#,
);
const IN_DOUBT: Act =
    Act::Answer(503, "retry-after: 0\r\n", r#"{"code":"unavailable","outcome":"unknown"}"#);
const CONDITION: Act = Act::Answer(
    412,
    "",
    r#"{"code":"precondition_failed","outcome":"not_applied","current_version":3}"#,
);

fn key() -> Key {
    Key::new("k").unwrap()
}

fn once() -> PutOptions {
    PutOptions::default()
}

fn identified() -> PutOptions {
    PutOptions { idempotency_key: random_idempotency_key(), ..PutOptions::default() }
}

/// Sends a put to a server with a script. Returns the version, or the outcome, code and number of attempts.
async fn put(
    acts: &[Act],
    options: PutOptions,
) -> Result<Version, (Option<Outcome>, Option<Code>, u32)> {
    let fake = Fake::start(acts.to_vec()).await;
    let written = fake.client().put(&key(), Bytes::from_static(b"v"), &options).await;
    written
        .map(|written| written.version)
        .map_err(|error| (error.outcome(), error.code(), error.attempts))
}

#[tokio::test]
async fn a_write_without_identity_is_never_sent_twice() {
    let unknown = Some(Outcome::Unknown);
    assert_eq!(put(&[Act::Close, WRITTEN], once()).await, Err((unknown, None, 1)));
    let refused = put(&[IN_DOUBT, WRITTEN], once()).await;
    assert_eq!(refused, Err((unknown, Some(Code::Unavailable), 1)));
    assert_eq!(put(&[OVERLOADED, WRITTEN], once()).await, Ok(Version(17)));
}

#[tokio::test]
async fn a_write_with_identity_is_repeated_under_the_same_one() {
    let fake = Fake::start(vec![Act::Close, WRITTEN]).await;
    let written = fake.client().put(&key(), Bytes::from_static(b"v"), &identified()).await;
    assert_eq!(written.unwrap().version, Version(17));
    let seen = fake.seen();
    let keys: Vec<_> = seen.iter().map(|seen| seen.header("idempotency-key")).collect();
    assert!(keys[0].is_some_and(|key| key.len() == 32), "{keys:?}");
    assert_eq!(keys[0], keys[1]);
    assert_eq!(seen[1].body, b"v");
    assert_eq!(put(&[IN_DOUBT, WRITTEN], identified()).await, Ok(Version(17)));
}

#[tokio::test]
async fn one_attempt_in_doubt_leaves_the_call_in_doubt() {
    let refused = put(&[Act::Close, OVERLOADED], identified()).await;
    assert_eq!(refused, Err((Some(Outcome::Unknown), Some(Code::Overloaded), 2)));
    let refused = put(&[OVERLOADED, OVERLOADED], identified()).await;
    assert_eq!(refused, Err((Some(Outcome::NotApplied), Some(Code::Overloaded), 2)));
    let refused = put(&[Act::Close, CONDITION], identified()).await;
    assert_eq!(refused, Err((Some(Outcome::NotApplied), Some(Code::PreconditionFailed), 2)));
}

#[tokio::test]
async fn a_write_to_unreachable_endpoints_is_not_applied() {
    let endpoints = [unreachable_endpoint().await, unreachable_endpoint().await];
    let error = client(&endpoints).put(&key(), Bytes::new(), &once()).await.unwrap_err();
    assert!(matches!(error.failure, Failure::NotSent(_)), "{error}");
    assert_eq!(error.outcome(), Some(Outcome::NotApplied));
    assert_eq!(error.attempts, 4);
    assert_eq!(error.to_string(), format!("no server is listening at {}", endpoints[1]));
    let connect = error.connect_error().unwrap();
    assert_eq!((connect.endpoint(), connect.is_refused()), (&endpoints[1], true));
}

#[tokio::test]
async fn the_refusal_of_a_node_says_more_than_an_endpoint_that_is_down() {
    let fake = Fake::start(vec![OVERLOADED, OVERLOADED]).await;
    let client = client(&[fake.endpoint.clone(), unreachable_endpoint().await]);
    let error = client.put(&key(), Bytes::new(), &once()).await.unwrap_err();
    assert_eq!((error.code(), error.attempts), (Some(Code::Overloaded), 4));
}

#[tokio::test]
async fn a_server_may_name_the_date_of_the_next_attempt() {
    // The expiry follows the clock of the server, not that of the client.
    let later = Act::Answer(
        503,
        "date: Sun, 06 Nov 1994 08:49:37 GMT\r\nretry-after: Sun, 06 Nov 1994 08:49:38 GMT\r\n",
        r#"{"code":"unavailable","outcome":"not_applied"}"#,
    );
    let begun = tokio::time::Instant::now();
    assert_eq!(put(&[later, WRITTEN], once()).await, Ok(Version(17)));
    assert!(begun.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn another_endpoint_takes_over_where_that_is_safe() {
    let first = Fake::start(vec![Act::Close]).await;
    let second = Fake::start(vec![Act::Answer(200, "etag: \"5\"\r\n", "value")]).await;
    let client =
        client(&[unreachable_endpoint().await, first.endpoint.clone(), second.endpoint.clone()]);
    let found = client.get(&key(), Consistency::Linearizable).await.unwrap().found.unwrap();
    assert_eq!((found.version, &found.value[..]), (Version(5), &b"value"[..]));
    assert_eq!((first.seen().len(), second.seen().len()), (1, 1));

    let first = Fake::start(vec![Act::Close]).await;
    let second = Fake::start(vec![WRITTEN]).await;
    let client = crate::fake::client(&[first.endpoint.clone(), second.endpoint.clone()]);
    let error = client.put(&key(), Bytes::new(), &once()).await.unwrap_err();
    assert_eq!(error.outcome(), Some(Outcome::Unknown));
    assert_eq!(error.endpoint, Some(first.endpoint));
    assert!(second.seen().is_empty());
}

#[tokio::test]
async fn an_endpoint_that_hangs_leaves_the_others_their_time() {
    let hung = Fake::start(vec![Act::Hang, Act::Hang]).await;
    let found = Act::Answer(200, "etag: \"5\"\r\n", "value");
    let good = Fake::start(vec![found.clone(), found, WRITTEN]).await;
    let endpoints = [hung.endpoint.clone(), good.endpoint.clone()];
    let client = crate::fake::client(&endpoints);
    for _ in 0..2 {
        client.get(&key(), Consistency::Linearizable).await.unwrap();
    }
    assert_eq!((hung.seen().len(), good.seen().len()), (1, 2), "the one that answers is asked");
    let client = crate::fake::client(&endpoints);
    client.put(&key(), Bytes::new(), &identified()).await.unwrap();

    let hung = Fake::start(vec![Act::Hang]).await;
    let client = crate::fake::client(&[hung.endpoint.clone(), good.endpoint.clone()]);
    let error = client.put(&key(), Bytes::new(), &once()).await.unwrap_err();
    assert_eq!((error.outcome(), error.attempts), (Some(Outcome::Unknown), 1));
}

/// Each further endpoint would take a cut of its own, and lengthen the wait of all other cuts.
#[tokio::test]
async fn a_slow_call_of_a_backup_stays_with_its_endpoint_and_the_next_call_moves_on() {
    let hung = Fake::start(vec![Act::Hang]).await;
    let good = Fake::start(vec![Act::Answer(200, "", "cut")]).await;
    let client = crate::fake::client(&[hung.endpoint.clone(), good.endpoint.clone()]);
    let call = |seconds| client.backup_call_with(Bytes::new(), Duration::from_secs(seconds), true);
    assert_eq!(call(1).await.unwrap_err().attempts, 1);
    assert_eq!(call(30).await.unwrap(), "cut");
}

#[tokio::test]
async fn a_call_ends_at_its_bound_and_the_server_before() {
    let fake = Fake::start(vec![Act::Hang]).await;
    // Only timers advance the clock, and none does while this task yields.
    tokio::time::pause();
    let (begin, client) = (tokio::time::Instant::now(), fake.client());
    let put = tokio::spawn(async move { client.put(&key(), Bytes::new(), &identified()).await });
    while fake.seen().is_empty() {
        tokio::task::yield_now().await;
    }
    let error = put.await.unwrap().unwrap_err();
    assert!(matches!(error.failure, Failure::TimedOut { sent: true, .. }), "{error}");
    assert_eq!(error.outcome(), Some(Outcome::Unknown));
    let taken = begin.elapsed().as_millis();
    assert!((1500..1600).contains(&taken), "{taken}");
    let told: u64 = fake.seen()[0].header("ringfort-timeout-ms").unwrap().parse().unwrap();
    assert!((1..=1400).contains(&told), "{told}");
}

#[tokio::test]
async fn pauses_and_bounds_may_be_of_any_length() {
    let never = "retry-after: 18446744073709551615\r\n";
    let busy = Act::Answer(429, never, r#"{"code":"overloaded","outcome":"not_applied"}"#);
    let refused = put(&[busy, WRITTEN], once()).await;
    assert_eq!(refused, Err((Some(Outcome::NotApplied), Some(Code::Overloaded), 1)));

    let fake = Fake::start(vec![WRITTEN]).await;
    let options = Options { connect_timeout: Duration::MAX, ..Options::default() };
    let client = Client::new(std::slice::from_ref(&fake.endpoint), options).unwrap();
    let written = client.put(&key(), Bytes::new(), &once()).await.unwrap();
    assert_eq!(written.version, Version(17));
}

#[tokio::test]
async fn connections_are_kept_and_replaced() {
    let closing = Act::Answer(200, "connection: close\r\n", r#"{"version":18}"#);
    let fake = Fake::start(vec![WRITTEN, closing, WRITTEN]).await;
    let client = fake.client();
    for _ in 0..3 {
        client.put(&key(), Bytes::new(), &once()).await.unwrap();
    }
    let connections: Vec<_> = fake.seen().iter().map(|seen| seen.connection).collect();
    assert_eq!(connections, [0, 0, 1]);
}

#[tokio::test]
async fn an_answer_that_does_not_wait_for_the_body_arrives() {
    let refusal = r#"{"code":"too_large","detail":"at most 8 MiB","outcome":"not_applied"}"#;
    let fake = Fake::start(vec![Act::AnswerEarly(413, refusal)]).await;
    let value = Bytes::from(vec![0; 12 << 20]);
    let error = fake.client().put(&key(), value, &once()).await.unwrap_err();
    assert_eq!(error.code(), Some(Code::TooLarge), "{error}");
    assert_eq!(error.outcome(), Some(Outcome::NotApplied));
}

#[tokio::test]
async fn another_program_is_not_understood() {
    for answer in [Act::Answer(200, "", "<html>"), Act::Answer(204, "", "")] {
        let fake = Fake::start(vec![answer]).await;
        let error = fake.client().put(&key(), Bytes::new(), &identified()).await.unwrap_err();
        assert!(matches!(error.failure, Failure::Malformed(_)), "{error}");
        assert_eq!(error.outcome(), Some(Outcome::Unknown));
        assert_eq!(error.endpoint, Some(fake.endpoint));
    }
    let fake = Fake::start(vec![Act::Answer(404, "", "not found")]).await;
    let error = fake.client().get(&key(), Consistency::Linearizable).await.unwrap_err();
    assert!(error.to_string().contains("is this a Ringfort server?"), "{error}");
}
