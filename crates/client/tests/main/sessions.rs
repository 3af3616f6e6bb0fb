//! Tests of writes in the client's own sessions.

use std::sync::Arc;

use ringfort_client::Credentials;
use ringfort_client::request::{Condition, Done, Operation};
use ringfort_types::limits::SESSION_OPEN_MAX;
use ringfort_types::{Code, Key, Outcome, Version};
use tokio::task::JoinSet;

use crate::fake::Act;
use crate::nodes::{Node, WRITTEN, ok, put, soon, until};

const EXPIRED: Act = Act::Answer(409, "", r#"{"code":"session_expired","outcome":"not_applied"}"#);
const EXPIRED_PART: &str = r#"{"results":[{"status":200,"version":3},{"status":409,"code":"session_expired","outcome":"not_applied"},{"status":404}]}"#;

fn set(key: &'static str) -> Operation {
    Operation::Put {
        key: Key::new(key).unwrap(),
        value: "v".into(),
        ttl: None,
        condition: Condition::Always,
    }
}

fn get(key: &'static str) -> Operation {
    Operation::Get { key: Key::new(key).unwrap() }
}

#[tokio::test]
async fn a_lost_write_keeps_its_number_and_is_not_reported_as_a_replay() {
    let replayed = Act::Answer(200, "ringfort-replayed: true\r\n", r#"{"version":17}"#);
    let node = Node::start(&[ok(r#"{"results":[{"status":404}]}"#), Act::Close, replayed]).await;
    let client = node.builder().build().unwrap();
    client.batch(&[get("a")], false, None).await.unwrap();
    assert_eq!(node.script().opened, 0);
    assert!(!put(&client).await.unwrap().replayed);
    put(&client).await.unwrap();
    assert_eq!(node.numbers(), ["1, 1, 1", "1, 1, 1", "1, 2, 2"]);
}

/// There are more losses than the burst of the budget covers.
#[tokio::test]
async fn concurrent_writes_share_a_session_and_survive_the_loss_of_every_tenth_answer() {
    let acts: Vec<_> =
        (0..5000).map(|at| if at % 10 == 0 { Act::Close } else { WRITTEN }).collect();
    let node = Node::start(&acts).await;
    let client = Arc::new(node.builder().build().unwrap());
    for _ in 0..150 {
        let clients = std::iter::repeat_n(Arc::clone(&client), 30);
        let puts: JoinSet<_> =
            clients.map(|client| async move { put(&client).await.unwrap() }).collect();
        puts.join_all().await;
    }
    assert_eq!((node.puts(), client.health().retries), (5000, 500));
    assert_eq!(node.script().opened, 1);
}

#[tokio::test]
async fn a_slow_write_stalls_no_other_and_frees_its_number_when_dropped() {
    let node = Node::start(&[Act::Hang]).await;
    let client = node.builder().build().unwrap();
    let others = async {
        until(|| node.puts() == 1).await;
        for _ in 0..SESSION_OPEN_MAX {
            soon(put(&client)).await.unwrap();
        }
    };
    tokio::select! {
        result = put(&client) => panic!("{result:?}"),
        () = others => {}
    }
    put(&client).await.unwrap();
    assert_eq!(node.numbers()[1023..], ["1, 1024, 1", "2, 1, 1", "1, 1025, 1025"]);
}

#[tokio::test]
async fn a_write_moves_to_a_new_session_only_if_it_was_not_applied() {
    let node = Node::start(&[EXPIRED, WRITTEN, Act::Close, EXPIRED]).await;
    let client = node.builder().build().unwrap();
    put(&client).await.unwrap();
    let error = put(&client).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), (Some(Code::Unavailable), Some(Outcome::Unknown)));
    put(&client).await.unwrap();
    assert_eq!(node.numbers(), ["1, 1, 1", "2, 1, 1", "2, 2, 2", "2, 2, 2", "3, 1, 1"]);

    node.script().acts = vec![EXPIRED; 3].into();
    assert_eq!(put(&client).await.unwrap_err().outcome(), Some(Outcome::NotApplied));
}

#[tokio::test]
async fn only_the_expired_part_of_a_batch_is_repeated() {
    let rest =
        ok(r#"{"results":[{"status":200,"version":4},{"status":200,"version":4,"value":"v"}]}"#);
    let node = Node::start(&[ok(EXPIRED_PART), rest, Act::Close, ok(EXPIRED_PART)]).await;
    let client = node.builder().build().unwrap();
    let operations = [set("a"), set("b"), get("b")];
    let results = client.batch(&operations, false, None).await.unwrap();
    assert_eq!(results[..2], [3, 4].map(|version| Ok(Done::Put(Version(version)))));
    assert!(matches!(results[2], Ok(Done::Read(Some(_)))));
    let sent = br#"{"ops":[{"op":"put","key":"b","value":"v"},{"op":"get","key":"b"}]}"#;
    assert_eq!(node.requests("POST /v1/batch")[1].body, sent);

    let results = client.batch(&operations, false, None).await.unwrap_err().into_results().unwrap();
    assert_eq!(results[1].as_ref().unwrap_err().outcome, Some(Outcome::Unknown));
    assert_eq!(node.numbers(), ["1, 1, 1", "2, 1, 1", "2, 2, 2", "2, 2, 2"]);
}

/// While nodes join, leaderships move, and one transfer can outlast several attempts.
#[tokio::test]
async fn a_write_of_a_batch_is_repeated_until_its_shard_has_a_leader() {
    let refused = r#"{"status":503,"code":"unavailable","outcome":"not_applied"}"#;
    let written = |version: u64| format!(r#"{{"status":200,"version":{version}}}"#);
    let results = |results: &str| ok(&format!(r#"{{"results":[{results}]}}"#));
    let first = results(&format!("{},{refused}", written(3)));
    let node =
        Node::start(&[first, results(refused), results(refused), results(&written(4))]).await;
    let client = node.builder().build().unwrap();
    let results = client.batch(&[set("a"), set("a")], false, None).await.unwrap();
    assert_eq!(results, [3, 4].map(|version| Ok(Done::Put(Version(version)))));
    assert_eq!(node.requests("POST /v1/batch").len(), 4);
}

#[tokio::test]
async fn a_repeated_read_never_shows_a_later_write_of_its_batch() {
    let found = r#"{"status":200,"version":4,"value":"v"}"#;
    let again =
        format!(r#"{{"results":[{found},{{"status":200,"version":4,"replayed":true}},{found}]}}"#);
    for key in [None, Some("own")] {
        let node = Node::start(&[Act::Close, ok(&again)]).await;
        let client = node.builder().build().unwrap();
        let results = client.batch(&[get("a"), set("a"), get("a")], false, key).await.unwrap_err();
        let results = results.results().unwrap();
        assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, true, true]);
    }
}

#[tokio::test]
async fn writes_have_no_session_while_the_server_opens_none() {
    for refusal in [Act::Answer(404, "", "{}"), Act::Answer(409, "", r#"{"code":"conflict"}"#)] {
        let node = Node::start(&[WRITTEN, Act::Close]).await;
        node.script().session = Some(refusal);
        let client = node.builder().build().unwrap();
        put(&client).await.unwrap();
        let error = put(&client).await.unwrap_err();
        assert_eq!((error.outcome(), error.attempts), (Some(Outcome::Unknown), 1));
        node.script().session = None;
        crate::routes::age().await;
        put(&client).await.unwrap();
        assert_eq!(node.numbers(), ["2, 1, 1"]);
    }
}

#[tokio::test]
async fn other_credentials_get_another_session() {
    let node = Node::start(&[]).await;
    let client = node.builder().build().unwrap();
    put(&client).await.unwrap();
    client.set_credentials(Some(Credentials::token("t").unwrap()));
    put(&client).await.unwrap();
    assert_eq!(node.numbers(), ["1, 1, 1", "2, 1, 1"]);
    assert_eq!(node.requests("POST")[1].header("authorization"), Some("Bearer t"));
}
