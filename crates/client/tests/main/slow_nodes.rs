//! The calls of backups and mirrors leave a node that finds itself slow, or that uses up their time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use ringfort_client::{Client, Options};
use ringfort_request::{BackupCall, BackupStep, Origin, TakeCut};

use crate::fake::{Act, Fake, client};
use crate::nodes::until;

const SLOW: Act = Act::Answer(200, "ringfort-slow-node: true\r\n", "slow");
const FAST: Act = Act::Answer(200, "", "fast");
const OTHER_CLUSTER: Act = Act::Answer(410, "", r#"{"code":"history_gone"}"#);

async fn always(act: Act) -> Fake {
    Fake::responding(Arc::new(move |_| Some(act.clone())), None).await
}

fn origin() -> Origin {
    Origin { cluster_id: "east".into(), recovery: 0 }
}

async fn call(client: &Client, origin: Option<Origin>) -> Bytes {
    let call = BackupCall { origin, shard: 0, step: Some(BackupStep::Cut(TakeCut {})) };
    client.backup_call(call.encode_to_vec().into()).await.unwrap()
}

async fn reaches_the_fast_node(client: &Client) {
    let end = Instant::now() + Duration::from_secs(60);
    while call(client, Some(origin())).await != "fast" {
        assert!(Instant::now() < end, "the calls stay with the slow node");
    }
}

#[tokio::test]
async fn calls_move_only_to_a_fast_node_of_the_same_cluster() {
    let mut fakes = Vec::new();
    for act in [SLOW, OTHER_CLUSTER, SLOW, Act::Close, FAST] {
        fakes.push(always(act).await);
    }
    let client = client(&Vec::from_iter(fakes.iter().map(|fake| fake.endpoint.clone())));
    reaches_the_fast_node(&client).await;
    for seen in fakes[1..4].iter().flat_map(Fake::seen) {
        let probe = BackupCall::decode(&seen.body[..]).unwrap();
        assert!(matches!(probe.step, Some(BackupStep::GetControls(_))), "{probe:?}");
        assert_eq!(probe.origin, Some(origin()));
    }
}

#[tokio::test]
async fn calls_continue_at_a_slow_node_while_the_other_endpoint_hangs() {
    let (slow, hung) = (always(SLOW).await, always(Act::Hang).await);
    let client = client(&[slow.endpoint.clone(), hung.endpoint.clone()]);
    // Without an origin, no probe could tell the clusters apart.
    for origin in [None, Some(origin())] {
        assert_eq!(call(&client, origin).await, "slow");
    }
    until(|| !hung.seen().is_empty()).await;
    assert_eq!(call(&client, Some(origin())).await, "slow");
    for seen in hung.seen() {
        let probe = BackupCall::decode(&seen.body[..]).unwrap();
        assert!(matches!(probe.step, Some(BackupStep::GetControls(_))) && probe.origin.is_some());
    }
}

#[tokio::test]
async fn calls_leave_a_slow_node_again_after_the_fast_node_has_failed_once() {
    let slow = always(SLOW).await;
    // The requests are a probe, a call, the call that fails, and then a probe and a call again.
    let fast = Fake::start(vec![FAST, FAST, Act::Answer(503, "", "{}"), FAST, FAST]).await;
    let client = client(&[slow.endpoint.clone(), fast.endpoint.clone()]);
    reaches_the_fast_node(&client).await;
    assert_eq!(call(&client, Some(origin())).await, "slow");
    reaches_the_fast_node(&client).await;
}

#[tokio::test]
async fn the_next_cut_begins_after_the_node_that_has_used_up_the_time() {
    const TIME: Duration = Duration::from_secs(2);
    let down = always(Act::Close).await;
    // A node without a majority refuses a cut shortly before the deadline.
    let cut_off = always(Act::AnswerLate(TIME * 3 / 4, 503, r#"{"code":"no_leader"}"#)).await;
    // The rest of the first call's time is too short for this node.
    let distant = always(Act::Hang).await;
    let client = client(&[&down, &cut_off, &distant].map(|fake| fake.endpoint.clone()));
    for _ in 0..2 {
        client.backup_call_with(Bytes::new(), TIME, true).await.unwrap_err();
    }
    assert_eq!([&down, &cut_off].map(|fake| fake.seen().len()), [1, 1]);
    assert!(!distant.seen().is_empty());
}

#[tokio::test]
async fn the_next_cut_begins_after_an_endpoint_that_completes_no_connection() {
    // One connection fills the queue of this listener, so the kernel answers no further one.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(0).unwrap();
    let silent = listener.local_addr().unwrap();
    let _queued = tokio::net::TcpStream::connect(silent).await.unwrap();
    let refusing = always(OTHER_CLUSTER).await;
    let options = Options { connect_timeout: Duration::from_secs(1), ..Options::default() };
    let client = Client::new(&[silent.into(), refusing.endpoint.clone()], options).unwrap();
    for attempts in [2, 1] {
        let cut = client.backup_call_with(Bytes::new(), Duration::from_secs(60), true).await;
        assert_eq!(cut.unwrap_err().attempts, attempts);
    }
}
