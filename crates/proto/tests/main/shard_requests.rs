//! Requests that name a shard, their answers, and the causes of refusals, in the encoding that feature level 5 understands.

use bytes::Bytes;
use prost::Message;
use ringfort_proto::peer::{self, operation_result::Done as WireDone, request, response};
use ringfort_proto::{ForwardResult, ForwardedRequest, ForwardedResponse, RequestId, ShardKeys};
use ringfort_request::{
    BackupPage, BackupRead, Cause, Code, Condition, Consume, CutRead, Done, Follow, HistoryPage,
    HistoryRead, Identity, ListedKeys, MirrorAnswer, MirrorRead, MirrorStep, Operation, Prepare,
    Prepared, Refusal, Request, Response, RestoreRead, RestoreState, RestoreStep, ShardRequest,
    ShardState, SnapshotRead, SnapshotResults, StreamAnswer, StreamRead, TxnId, Write,
};
use ringfort_types::{Epoch, Key, NamespaceId, ShardId, Term, Version, shard_of_token};

const SHARDS: u32 = 8;
const SHARD: ShardId = ShardId(5);

fn sent(request: Request) -> peer::Request {
    let (principal, trace, timeout) = Default::default();
    let (id, shard, replica, epoch) = (RequestId(1), SHARD, None, Epoch(1));
    ForwardedRequest { id, shard, replica, epoch, principal, trace, timeout, request }
        .into_wire(&ShardKeys::new(SHARDS))
}

fn answered(response: Response) -> peer::Response {
    ForwardedResponse { id: RequestId(1), result: response.into() }.into()
}

fn received(wire: peer::Response, request: &Request) -> Option<ForwardResult> {
    ForwardedResponse::try_from(wire).unwrap().result.for_request(request)
}

fn follow(read: impl ShardRequest<Addressed = Follow>) -> Request {
    Request::Follow(Box::new(read.to_shard(SHARD).0))
}

fn check() -> Vec<Operation> {
    vec![Operation::Check { key: Key::new("k").unwrap(), condition: Condition::Always }]
}

#[test]
fn a_write_to_a_shard_has_the_key_that_level_5_chose_and_arrives_unchanged() {
    let first_key = |prefix: &[u8]| {
        let mut keys = (0..).map(|number: u32| [prefix, number.to_string().as_bytes()].concat());
        let token = |key: &Vec<u8>| Key::new(key.clone()).unwrap().token(NamespaceId::default());
        keys.find(|key| shard_of_token(token(key), SHARDS) == SHARD).unwrap()
    };
    let listed = ListedKeys { range: 7, keys: vec![Key::new("k").unwrap()], more: true };
    let frozen = ShardKeys::new(SHARDS).operation(&listed.clone().to_shard(ShardId(7)).0);
    assert_eq!(frozen.key().as_bytes(), b"\xffshard 13");
    for (write, key) in [
        (listed.to_shard(SHARD).0, first_key(b"\xffshard ")),
        (RestoreStep { serial: 1, ..Default::default() }.to_shard(SHARD).0, first_key(b"")),
        (MirrorStep { serial: 2, ..Default::default() }.to_shard(SHARD).0, first_key(b"")),
    ] {
        let wire = sent(Request::ShardWrite(write.clone()));
        let Some(request::What::Write(sent)) = &wire.what else { panic!("{wire:?}") };
        assert_eq!(sent.operation.as_ref().unwrap().key, key);
        let Request::ShardWrite(got) = ForwardedRequest::try_from(wire).unwrap().request else {
            panic!("another request")
        };
        assert_eq!((got.shard, got.step), (SHARD, write.step));
    }
}

#[test]
fn an_answer_travels_as_its_protobuf_message() {
    fn case<A: Message + Into<Response>>(
        request: Request,
        answer: A,
    ) -> (Request, Bytes, Response) {
        (request, answer.encode_to_vec().into(), answer.into())
    }
    let messages =
        StreamAnswer::from(ringfort_request::StreamState { last_id: 4, ..Default::default() });
    let state = RestoreState { serial: 3, ..Default::default() };
    let mirror = MirrorAnswer { age_ms: 9, ..Default::default() };
    let consume =
        Operation::Consume { key: Key::new("s").unwrap(), consume: Consume::default().into() };
    for (request, bytes, response) in [
        case(follow(HistoryRead::default()), HistoryPage { end: 1, ..Default::default() }),
        case(follow(StreamRead::default()), messages.clone()),
        case(follow(CutRead::default()), ShardState { index: 2, ..Default::default() }),
        case(follow(BackupRead::default()), BackupPage { end: 5, ..Default::default() }),
        case(follow(RestoreRead {}), state.clone()),
        case(follow(MirrorRead::default()), mirror.clone()),
        case(Request::ShardWrite(RestoreStep::default().to_shard(SHARD).0), state),
        case(Request::ShardWrite(MirrorStep::default().to_shard(SHARD).0), mirror),
        (
            Request::Write(Write { operation: consume, identity: Identity::None }),
            messages.encode_to_vec().into(),
            Response::done(Done::Consumed(Box::new(messages))),
        ),
    ] {
        let wire = answered(response.clone());
        let expected =
            peer::OperationResult { done: Some(WireDone::Encoded(bytes)), replayed: false };
        assert_eq!(wire.what, Some(response::What::Operation(expected)));
        assert_eq!(received(wire, &request), Some(response.into()));
    }
}

#[test]
fn the_numbers_of_a_transaction_travel_as_further_results() {
    let puts = |numbers: &[u64]| {
        let put = |number: &u64| Response::done(Done::Put(Version(*number))).into_operation();
        answered(Response::Batch(numbers.iter().map(put).collect()))
    };
    let results = || vec![Done::Put(Version(1))];
    let (id, share_bytes) = (TxnId { home: SHARD, term: Term(1), number: 1 }, None);
    let prepare = Prepare { id, waits: false, operations: check(), share_bytes }.to_shard(SHARD).0;
    let read = SnapshotRead { operations: check(), share_bytes }.to_shard(SHARD).0;
    let snapshot =
        SnapshotResults { results: results(), revision: Version(8), last_removal: Version(6) };
    for (txn, response, numbers) in [
        (prepare, Response::from(Prepared { results: results(), lock: 9 }), &[1, 9][..]),
        (read, snapshot.into(), &[1, 8, 6]),
    ] {
        let request = Request::Txn(Box::new(txn));
        assert_eq!(answered(response.clone()), puts(numbers));
        assert_eq!(received(puts(numbers), &request), Some(response.into()));
        assert_eq!(received(puts(&numbers[1..]), &request), None);
        assert_eq!(received(puts(&[numbers, &[2]].concat()), &request), None);
    }
}

#[test]
fn an_answer_that_does_not_fit_its_request_is_malformed() {
    let page = answered(HistoryPage::default().into());
    let listed = ListedKeys { range: 0, keys: Vec::new(), more: false };
    assert_eq!(received(page, &Request::ShardWrite(listed.to_shard(SHARD).0)), None);
    let result = ForwardResult::Encoded { bytes: Bytes::from_static(b"\xff"), replayed: false };
    assert_eq!(result.for_request(&follow(CutRead::default())), None);
}

#[test]
fn a_cause_arrives_by_its_name_and_never_by_its_sentence() {
    for cause in Cause::ALL.into_iter().chain([Cause::not_primary("https://a:1")]) {
        let wire = peer::Refusal::from(Refusal::of(cause.clone()));
        let reworded = peer::Refusal { detail: "other words".into(), ..wire.clone() };
        assert!(Refusal::try_from(reworded).unwrap().has_cause(&cause), "{cause:?}");
        let unnamed = peer::Refusal { cause: None, ..wire };
        assert_eq!(Refusal::try_from(unnamed).unwrap().cause, None);
    }
}

#[test]
fn the_encoding_of_a_cause_never_changes() {
    let refusal = Refusal::new(Code::NotPrimary, "").with_cause(Cause::not_primary("a:1"));
    let wire = peer::Refusal { detail: String::new(), ..refusal.into() };
    assert_eq!(wire.encode_to_vec(), b"\x0a\x0bnot_primary\x3a\x0bnot_primary\x42\x03a:1");
}
