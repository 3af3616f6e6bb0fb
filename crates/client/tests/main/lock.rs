//! Locks whose answers get lost. The tests of `ringfort lock` have real nodes.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ringfort_client::{Lock, LockError, LockOptions};
use ringfort_types::{Key, Version};

use crate::fake::{Act, Fake, Seen};

const TTL: Duration = Duration::from_secs(6);
const NODES: Act =
    Act::Answer(200, "", r#"{"nodes":[{"id":"a","state":"active","evicts":false}]}"#);
const ABSENT: Act = Act::Answer(404, "ringfort-code: key_not_found\r\n", "");
const FOREIGN: Act = Act::Answer(200, "etag: \"9\"\r\n", "another id");
const DELETED: Act = Act::Answer(200, "", r#"{"deleted":true,"version":9}"#);
const CONFLICT: Act = Act::Answer(
    412,
    "ringfort-code: precondition_failed\r\n",
    r#"{"status":412,"code":"precondition_failed","detail":"","outcome":"not_applied","current_version":2}"#,
);
/// In the body of an answer, this stands for the value of the latest put.
const OWN_ID: &str = "own id";

fn answer(version: u64, body: String) -> Act {
    Act::Answer(200, format!("etag: \"{version}\"\r\n").leak(), body.leak())
}

fn written(version: u64) -> Act {
    answer(version, format!(r#"{{"version":{version}}}"#))
}

fn own(version: u64) -> Act {
    answer(version, OWN_ID.into())
}

/// A server that reports a node without eviction, and answers requests for the key with these acts.
async fn serve(acts: impl IntoIterator<Item = Act>) -> Fake {
    let (acts, fake) = (Mutex::new(VecDeque::from_iter(acts)), Arc::new(OnceLock::<Fake>::new()));
    let known = Arc::clone(&fake);
    let respond = move |request: &Seen| {
        if request.line().contains("/v1/cluster/nodes") {
            return Some(NODES);
        }
        match acts.lock().unwrap().pop_front()? {
            Act::Answer(status, headers, OWN_ID) => {
                let put = known.get()?.seen().into_iter().rfind(|seen| !seen.body.is_empty())?;
                Some(Act::Answer(status, headers, String::from_utf8(put.body).unwrap().leak()))
            }
            act => Some(act),
        }
    };
    let started = Fake::responding(Arc::new(respond), None).await;
    fake.get_or_init(|| started).clone()
}

async fn acquire(fake: &Fake) -> Result<Lock, LockError> {
    let options = LockOptions::default().ttl(TTL).wait(Some(Duration::ZERO));
    Arc::new(fake.client()).lock(&Key::new("k").unwrap(), options).await
}

/// The method and the condition of each write. The client's second attempts are left out.
fn writes(fake: &Fake) -> Vec<String> {
    let mut seen = fake.seen();
    seen.retain(|seen| !seen.line().starts_with("GET"));
    seen.dedup_by_key(|seen| seen.header("idempotency-key").map(str::to_owned));
    let describe = |seen: &Seen| {
        let condition = seen.header("if-match").or(seen.header("if-none-match")).unwrap();
        format!("{} {}", seen.line().split(' ').next().unwrap(), condition.trim_matches('"'))
    };
    seen.iter().map(describe).collect()
}

#[tokio::test]
async fn an_unanswered_put_is_settled_by_the_id() {
    let fake = serve([ABSENT, Act::Close, Act::Close, own(5), written(6), DELETED]).await;
    let lock = acquire(&fake).await.unwrap();
    assert_eq!(lock.fencing_number(), Version(5));
    lock.release().await.unwrap();
    assert_eq!(writes(&fake), ["PUT *", "PUT 5", "DELETE 6"]);

    let fake = serve([ABSENT, Act::Close, Act::Close, FOREIGN]).await;
    assert!(matches!(acquire(&fake).await, Err(LockError::Held)));
    assert_eq!(writes(&fake), ["PUT *"]);
}

#[tokio::test]
async fn an_unanswered_renewal_does_not_lose_the_lock() {
    let acts = [ABSENT, written(1), Act::Close, Act::Close, CONFLICT, own(2), written(3)];
    let fake = serve(acts.into_iter().chain([CONFLICT, FOREIGN])).await;
    let lock = acquire(&fake).await.unwrap();
    let cause = lock.lost().await;
    assert!(matches!(cause, LockError::Removed), "{cause}");
    assert_eq!((lock.remaining(), lock.fencing_number()), (Duration::ZERO, Version(1)));
    assert!(matches!(lock.release().await, Err(LockError::Removed)));
    assert_eq!(writes(&fake), ["PUT *", "PUT 1", "PUT 1", "PUT 2", "PUT 3"]);
}

#[tokio::test]
async fn a_renewal_that_is_only_seen_in_a_read_does_not_move_the_deadline() {
    let acts = [ABSENT, written(1), Act::Close, Act::Close, CONFLICT, own(2)];
    let fake = serve(acts.into_iter().chain(vec![Act::Hang; 10])).await;
    let lock = acquire(&fake).await.unwrap();
    let cause = tokio::time::timeout(TTL, lock.lost()).await.unwrap();
    assert!(matches!(cause, LockError::NotRenewed(Some(_))), "{cause}");
    assert!(writes(&fake).contains(&"PUT 2".to_owned()));
}

#[tokio::test]
async fn a_release_deletes_only_the_own_key() {
    for (acts, expected, deletes) in [
        (vec![CONFLICT, own(2), DELETED], "Ok(())", &["DELETE 1", "DELETE 2"][..]),
        (vec![Act::Close, Act::Close, own(1), DELETED], "Ok(())", &["DELETE 1", "DELETE 1"]),
        (vec![Act::Close, Act::Close, FOREIGN], "Ok(())", &["DELETE 1"]),
        (vec![CONFLICT, FOREIGN], "Err(Removed)", &["DELETE 1"]),
    ] {
        let fake = serve([ABSENT, written(1)].into_iter().chain(acts)).await;
        let released = acquire(&fake).await.unwrap().release().await;
        assert_eq!(format!("{released:?}"), expected);
        assert_eq!(writes(&fake)[1..], *deletes);
    }
}

#[tokio::test]
async fn a_release_that_was_cancelled_can_be_repeated() {
    let fake = serve([ABSENT, written(1), Act::Hang, CONFLICT, ABSENT]).await;
    let lock = acquire(&fake).await.unwrap();
    tokio::select! {
        released = lock.unlock() => panic!("{released:?}"),
        () = async { while writes(&fake).len() < 2 { tokio::task::yield_now().await } } => {}
    }
    assert!(matches!(lock.lost().await, LockError::Released));
    lock.unlock().await.unwrap();
    assert_eq!(writes(&fake), ["PUT *", "DELETE 1", "DELETE 1"]);
}
