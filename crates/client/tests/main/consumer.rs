//! The requests of a consumer, against scripted servers. The tests of `ringfort stream consume` have real nodes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfort_client::{Delivery, Error};
use ringfort_types::Key;

use crate::fake::{Act, Fake, Seen};

const TWO_JOBS: &str = r#"{"backoff_ms":0,"missed":4,"items":[{"id":1,"value":"","receipt":"a","deliveries":3},
    {"id":2,"value":"","receipt":"b","deliveries":3}]}"#;
const ACCEPTED: Act = Act::Answer(200, "", r#"{"results":[{"status":200},{"status":200}]}"#);
const ONE_REFUSED: Act = Act::Answer(200, "", r#"{"results":[{"status":200},{"status":412}]}"#);

/// Handles the two jobs of a claim. Returns the last request with its body, and the warnings.
async fn consume(claim: &'static str, acts: &[Act], is_done: bool) -> (String, Vec<String>) {
    let fake = Fake::start([&[Act::Answer(200, "", claim)], acts].concat()).await;
    let (client, warnings) = (fake.client(), Mutex::new(Vec::new()));
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g");
    consumer
        .lease(Duration::from_secs(60))
        .concurrency(5)
        .limit(2)
        .on_warning(|warning| warnings.lock().unwrap().push(format!("{warning:?}")))
        .run(|_: Delivery| std::future::ready(Ok::<_, Error>(is_done)))
        .await
        .unwrap();
    let seen = fake.seen();
    assert!(seen[0].line().contains("/claim?limit=2&lease=1m "), "{seen:?}");
    assert_eq!(seen.len(), 1 + acts.len(), "{seen:?}");
    let last = seen.last().unwrap();
    let route = last.line().split(' ').nth(1).unwrap().rsplit('/').next().unwrap();
    let body: serde_json::Value = serde_json::from_slice(&last.body).unwrap();
    (format!("{route} {} {}", body["receipts"], body["delay"]), warnings.into_inner().unwrap())
}

#[tokio::test]
async fn a_refused_acknowledgement_is_reported_unless_an_earlier_attempt_may_have_succeeded() {
    let (request, warnings) = consume(TWO_JOBS, &[ONE_REFUSED], true).await;
    assert_eq!(request, r#"ack ["a","b"] null"#);
    assert_eq!(warnings, ["Missed(4)", "AckRefused(2)"]);
    assert_eq!(consume(TWO_JOBS, &[Act::Close, ONE_REFUSED], true).await.1, ["Missed(4)"]);
}

#[tokio::test]
async fn a_failed_job_waits_for_the_backoff_of_its_group_or_else_for_doubling_leases() {
    assert_eq!(consume(TWO_JOBS, &[ACCEPTED], false).await.0, r#"release ["a","b"] "4m""#);
    let with_backoff = TWO_JOBS.replace(r#""backoff_ms":0"#, r#""backoff_ms":5"#).leak();
    assert_eq!(consume(with_backoff, &[ACCEPTED], false).await.0, r#"release ["a","b"] null"#);
}

#[tokio::test]
async fn the_error_of_a_handler_ends_the_consumer_after_the_other_handlers() {
    const OK: Act = Act::Answer(200, "", r#"{"results":[{"status":200}]}"#);
    let fake = Fake::start(vec![Act::Answer(200, "", TWO_JOBS), OK, OK]).await;
    let client = fake.client();
    let handler = async |job: Delivery| -> Result<bool, Box<dyn std::error::Error>> {
        if job.message.id == 1 {
            return Err("broken".into());
        }
        tokio::task::yield_now().await;
        Ok(true)
    };
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2);
    assert_eq!(consumer.run(handler).await.unwrap_err().to_string(), "broken");
    let seen = fake.seen();
    assert!(seen[1].line().contains("/release") && seen[2].line().contains("/ack"), "{seen:?}");
}

/// The stop comes when the server has the claim.
#[tokio::test]
async fn jobs_that_arrive_after_the_stop_are_given_back_unstarted() {
    let (claimed, mut stop) = tokio::sync::mpsc::channel(1);
    let respond = move |request: &Seen| match request.line().contains("/claim") {
        true => claimed.try_send(()).ok().map(|()| Act::Answer(200, "", TWO_JOBS)),
        false => Some(ACCEPTED),
    };
    let fake = Fake::responding(Arc::new(respond), None).await;
    let client = fake.client();
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2);
    let handler = |job: Delivery| -> std::future::Ready<Result<bool, Error>> { panic!("{job:?}") };
    consumer.run_until(async { stop.recv().await.unwrap() }, handler).await.unwrap();
    let body: serde_json::Value = serde_json::from_slice(&fake.seen()[1].body).unwrap();
    assert_eq!(
        body,
        serde_json::json!({"receipts": ["a", "b"], "delay": "0ms", "unstarted": true})
    );
}
