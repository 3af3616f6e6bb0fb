//! Watches and waiting reads against scripted servers.

use std::time::Duration;

use ringfort_client::{Event, WatchOptions};
use ringfort_types::Key;

use crate::fake::{Act, Fake};

fn lines(body: &'static str) -> Act {
    Act::Answer(200, "content-type: application/x-ndjson\r\n", body)
}

#[tokio::test]
async fn repeats_are_dropped_until_the_state_begins_again() {
    const TWO: &str =
        "{\"type\":\"put\",\"key\":\"a\",\"value\":\"\",\"version\":2,\"token\":\"t1\"}\n";
    let both = "{\"type\":\"put\",\"key\":\"a\",\"value\":\"\",\"version\":2,\"token\":\"t1\"}\n{\"type\":\"new\",\"token\":\"t1\"}\n\
                {\"type\":\"delete\",\"key\":\"a\",\"version\":3,\"token\":\"t2\"}\n{\"type\":\"put\",\"key\":\"cut";
    let gone = Act::Answer(410, "ringfort-code: history_gone\r\n", "{}");
    let fake = Fake::start(vec![lines(TWO), lines(both), gone, lines(TWO)]).await;
    let client = fake.client();
    let (mut watch, mut seen) =
        (client.watch(WatchOptions::prefix("").after("t0")).await.unwrap(), Vec::new());
    let read = async {
        while seen.len() < 4 {
            match watch.next().await.unwrap() {
                Event::Put(change) | Event::Delete(change) => seen.push(change.version.0),
                event => seen.push(u64::from(event != Event::Reset)),
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), read).await.unwrap();
    assert_eq!(seen, [2, 3, 0, 2]);
    let from = Vec::from_iter(
        fake.seen().iter().map(|seen| seen.line().split(['=', ' ']).nth(3).unwrap().to_owned()),
    );
    assert_eq!(from, ["t0", "t1", "t2", "state"]);
}

#[tokio::test]
async fn a_wait_is_not_counted_in_the_timeout_that_a_server_gets() {
    let fake = Fake::start(vec![Act::Answer(200, "", r#"{"items":[]}"#)]).await;
    fake.client()
        .stream(&Key::new("s").unwrap())
        .read(0, 1, Duration::from_secs(50))
        .await
        .unwrap();
    let seen = fake.seen().remove(0);
    let wait: u64 =
        seen.line().split_once("&wait=").unwrap().1.split_once("ms").unwrap().0.parse().unwrap();
    assert!(
        wait > 40_000
            && seen.header("ringfort-timeout-ms").unwrap().parse::<u64>().unwrap() < 40_000,
        "{seen:?}"
    );
}
