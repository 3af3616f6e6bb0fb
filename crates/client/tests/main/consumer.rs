//! The requests of a consumer, against scripted servers. The tests of `ringfort stream consume` have real nodes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use ringfort_client::{Delivery, Error};
use ringfort_types::Key;
use serde_json::{Value, json};

use crate::fake::{Act, Fake, Seen};
use crate::nodes::until;

const TWO_JOBS: &str = r#"{"backoff_ms":0,"missed":4,"items":[{"id":1,"value":"","receipt":"a","deliveries":3},
    {"id":2,"value":"","receipt":"b","deliveries":3}]}"#;
const OK: Act = Act::Answer(200, "", r#"{"results":[{"status":200}]}"#);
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
    let body: Value = serde_json::from_slice(&last.body).unwrap();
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
    let release = &bodies(&fake, "/release")[0];
    assert_eq!((&release["receipts"], &release["delay"]), (&json!(["a"]), &json!("2m")));
    assert_eq!(bodies(&fake, "/ack"), [json!({"receipts": ["b"]})]);
}

fn bodies(fake: &Fake, route: &str) -> Vec<Value> {
    let seen = fake.seen().into_iter().filter(|request| request.line().contains(route));
    seen.map(|request| serde_json::from_slice(&request.body).unwrap()).collect()
}

async fn server_with_two_jobs() -> Fake {
    Fake::start(vec![Act::Answer(200, "", TWO_JOBS), OK, OK]).await
}

#[tokio::test]
async fn process_stores_errors_and_outlasts_the_panics_of_handlers_and_callbacks() {
    let fake = server_with_two_jobs().await;
    let client = fake.client();
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2).limit(2);
    let handler = |job: Delivery| {
        assert!(job.message.id > 1, "before the future");
        std::future::ready(Err("€".repeat(400)))
    };
    consumer.on_warning(|warning| panic!("{warning}")).process(handler).await.unwrap();
    let mut releases = bodies(&fake, "/release");
    releases.sort_by_key(|body| body["receipts"].to_string());
    assert_eq!(releases[0]["error"], "panic: before the future");
    assert_eq!(releases[1]["error"], "€".repeat(341));
}

#[tokio::test]
async fn run_continues_a_panic_after_all_jobs_are_settled() {
    let fake = server_with_two_jobs().await;
    let client = fake.client();
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2);
    let run = consumer.run(async |job| {
        assert!(job.message.id > 1, "broken");
        tokio::task::yield_now().await;
        Ok::<_, Error>(true)
    });
    let panic = std::panic::AssertUnwindSafe(run).catch_unwind().await.unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"broken"));
    assert_eq!(bodies(&fake, "/release")[0]["error"], "panic: broken");
    assert_eq!(bodies(&fake, "/ack").len(), 1);
}

#[tokio::test]
async fn a_consumer_that_is_dropped_with_its_client_gives_its_jobs_back_unstarted() {
    let fake = Fake::start(vec![Act::Answer(200, "", TWO_JOBS), ACCEPTED]).await;
    let (client, begun) = (fake.client(), tokio::sync::Notify::new());
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2);
    let handler = |_| {
        begun.notify_one();
        std::future::pending::<Result<(), Error>>()
    };
    tokio::select! {
        result = consumer.process(handler) => panic!("{result:?}"),
        () = begun.notified() => {}
    }
    drop(client);
    until(|| fake.seen().len() == 2).await;
    let release = &bodies(&fake, "/release")[0];
    assert!(release["unstarted"] == true && release["receipts"][1].is_string(), "{release}");
}

#[tokio::test]
async fn a_claim_that_fails_after_the_stop_is_not_repeated() {
    let (claimed, mut stop) = tokio::sync::mpsc::channel(1);
    let respond = move |_: &Seen| claimed.try_send(()).ok().map(|()| Act::Close);
    let fake = Fake::responding(Arc::new(respond), None).await;
    let client = fake.client();
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g");
    consumer.process_until(stop.recv().map(drop), async |_| Err("no job")).await.unwrap();
    assert_eq!(fake.seen().len(), 1);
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
    let body: Value = serde_json::from_slice(&fake.seen()[1].body).unwrap();
    assert_eq!(body, json!({"receipts": ["a", "b"], "delay": "0ms", "unstarted": true}));
}

#[tokio::test]
async fn run_continues_the_panic_of_its_function_for_warnings() {
    let fake = Fake::start(vec![Act::Answer(200, "", TWO_JOBS), ACCEPTED]).await;
    let client = fake.client();
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2).limit(2);
    let run = consumer.on_warning(|_| panic!("missed")).run(async |_| Ok::<_, Error>(true));
    assert!(std::panic::AssertUnwindSafe(run).catch_unwind().await.is_err());
    assert_eq!(bodies(&fake, "/release")[0]["unstarted"], true);
}

#[tokio::test]
async fn a_job_that_has_not_begun_at_its_timeout_uses_up_no_delivery() {
    let fake = Fake::start(vec![Act::Answer(200, "", TWO_JOBS), ACCEPTED]).await;
    let client = fake.client();
    let consumer = client.stream(&Key::new("s").unwrap()).consumer("g").concurrency(2).limit(2);
    let wait = |_, note: ringfort_client::JobNote| {
        note.set_waiting();
        std::future::pending::<ringfort_client::JobEnd<Error>>()
    };
    let consumer = consumer.timeout(Duration::from_millis(10));
    consumer.drive(std::future::pending(), wait, |end| end).await.unwrap();
    assert_eq!(bodies(&fake, "/release")[0]["unstarted"], true);
}
