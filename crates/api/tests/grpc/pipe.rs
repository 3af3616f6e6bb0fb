//! `Pipe`: independent requests, flow control, and the ways in which a pipe ends. Pauses are in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringfort_api::v1::operation::{self, Op};
use ringfort_api::v1::operation_result::Response;
use ringfort_api::v1::{self, PipeRequest, PipeRequests, PipeResponse, PipeResponses};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tonic::client::Grpc;
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::access::{grant, reading, secured};
use super::client::{Stub, get_op, put_op, summary};
use crate::client::{House, run};
use crate::fake::Mood;

const MOMENT: Duration = Duration::from_millis(1);

struct Pipe {
    requests: mpsc::UnboundedSender<PipeRequests>,
    responses: Streaming<PipeResponses>,
}

impl Pipe {
    async fn open(stub: &Stub) -> Result<Self, Status> {
        let (requests, queue) = mpsc::unbounded_channel();
        let mut request = Request::new(UnboundedReceiverStream::new(queue));
        for (name, value) in &stub.metadata {
            request.metadata_mut().append(*name, value.parse().unwrap());
        }
        let mut grpc = Grpc::new(stub.channel.clone());
        grpc.ready().await.unwrap();
        let response =
            grpc.streaming(request, "/ringfort.v1.KV/Pipe".parse().unwrap(), ProstCodec::default());
        Ok(Self { requests, responses: response.await?.into_inner() })
    }

    fn send(&self, requests: impl IntoIterator<Item = PipeRequest>) {
        self.requests.send(PipeRequests { requests: requests.into_iter().collect() }).unwrap();
    }

    /// So many answers, by their ids.
    async fn take(&mut self, count: usize) -> BTreeMap<u64, PipeResponse> {
        let mut all = BTreeMap::new();
        while all.len() < count {
            for response in self.responses.message().await.unwrap().unwrap().responses {
                assert!(all.insert(response.id, response).is_none());
            }
        }
        all
    }

    async fn codes(&mut self, count: usize) -> Vec<Code> {
        self.take(count)
            .await
            .into_values()
            .map(|it| it.result.unwrap().status.unwrap().code.into())
            .collect()
    }
}

pub(super) fn request(id: u64, op: Op) -> PipeRequest {
    PipeRequest { id, op: Some(v1::Operation { op: Some(op) }), ..Default::default() }
}

fn put_of(bytes: usize) -> Op {
    Op::Put(operation::Put {
        key: "large".into(),
        value: vec![7; bytes].into(),
        ..Default::default()
    })
}

async fn start() -> (House, Stub, Pipe) {
    let house = House::new();
    let stub = Stub::connect(&house).await;
    let pipe = Pipe::open(&stub).await.unwrap();
    (house, stub, pipe)
}

#[test]
fn requests_that_share_a_pipe_count_as_multiplexed() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        for (ids, is_multiplexed) in [(1..2, false), (2..5, true)] {
            let requests = Vec::from_iter(ids.map(|id| request(id, get_op("a"))));
            let count = requests.len();
            pipe.send(requests);
            assert_eq!(pipe.codes(count).await, vec![Code::Ok; count]);
            assert_eq!(house.fake.was_multiplexed.get(), is_multiplexed);
        }
    });
}

#[test]
fn each_request_has_its_own_result() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        house.fake.insert(b"huge", vec![0; (64 << 10) + 1]);
        let keyed =
            |id| PipeRequest { idempotency_key: "once".into(), ..request(id, put_op("b", None)) };
        let cases = [
            (request(1, put_op("a", Some(0))), Code::Ok),
            (request(2, put_op("c", Some(5))), Code::Aborted),
            (request(3, get_op("absent")), Code::Ok),
            (request(4, get_op("")), Code::InvalidArgument),
            (PipeRequest { id: 5, ..Default::default() }, Code::InvalidArgument),
            (PipeRequest { timeout_ms: 60_001, ..request(6, get_op("a")) }, Code::InvalidArgument),
            (PipeRequest { session: 1, ..request(7, get_op("a")) }, Code::InvalidArgument),
            (
                PipeRequest { consistency: 1, ..request(8, put_op("a", None)) },
                Code::InvalidArgument,
            ),
            (request(9, put_of(64 << 10)), Code::Ok),
            (request(10, put_of((64 << 10) + 1)), Code::InvalidArgument),
            (request(11, get_op("huge")), Code::InvalidArgument),
            (keyed(12), Code::Ok),
        ];
        let (requests, codes): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
        pipe.send(requests);
        assert_eq!(pipe.codes(codes.len()).await, codes);
        assert_eq!((house.fake.writes_begun.get(), house.fake.observed.take().len()), (4, 11));

        pipe.send([PipeRequest { timeout_ms: 70, ..keyed(u64::MAX) }]);
        let response = pipe.take(1).await.remove(&u64::MAX).unwrap().result.unwrap().response;
        assert!(matches!(response, Some(Response::Put(v1::PutResponse { replayed: true, .. }))));
        let context = house.fake.last_context.take().unwrap();
        assert_eq!(context.deadline.since(context.arrived), Duration::from_millis(70));
    });
}

#[test]
fn a_slow_request_delays_no_other_and_a_panic_ends_only_its_own() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        for (id, mood) in
            [(1, Mood::Delay(Duration::from_secs(3))), (2, Mood::Panic), (3, Mood::Serve)]
        {
            house.fake.set_mood(mood);
            pipe.send([request(id, put_op("a", None))]);
            sleep(MOMENT).await;
        }
        assert_eq!(pipe.codes(2).await, [Code::Internal, Code::Ok]);
        let Pipe { requests, mut responses } = pipe;
        drop(requests);
        assert_eq!(responses.message().await.unwrap().unwrap().responses[0].id, 1);
        assert_eq!(responses.message().await.unwrap(), None);
    });
}

#[test]
fn requests_wait_in_the_client_while_many_are_open() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        house.fake.set_mood(Mood::Delay(Duration::from_secs(1)));
        for message in 0..20 {
            pipe.send((0..1000).map(|id| request(1000 * message + id, put_op("a", None))));
        }
        sleep(Duration::from_millis(500)).await;
        assert_eq!(house.fake.writes_begun.get(), 4096);
        assert!((8 << 20..12 << 20).contains(&house.fake.admitted.get()), "open requests count");
        assert!(pipe.codes(20_000).await.iter().all(|code| *code == Code::Ok));
    });
}

#[test]
fn small_messages_beyond_the_open_requests_are_refused() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        house.fake.set_mood(Mood::Delay(Duration::from_secs(1)));
        for id in 0..8000 {
            pipe.send([request(id, put_op("a", None))]);
            tokio::task::yield_now().await;
            // The test's own `h2` allows no more unread messages than the server's.
            if id >= 4096 {
                assert_eq!(pipe.codes(1).await, [Code::ResourceExhausted]);
            }
        }
        assert!(pipe.codes(4096).await.iter().all(|code| *code == Code::Ok));
    });
}

#[test]
fn answers_that_are_not_read_take_little_memory_and_stop_the_requests() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        house.fake.insert(b"a", vec![0; 10_000]);
        house.fake.insert(b"small", "v");
        pipe.send(
            (0..999).map(|id| request(id, get_op("a"))).chain([request(999, get_op("small"))]),
        );
        sleep(MOMENT).await;
        // The first of them may have been asked for already.
        (1000..1010).for_each(|id| pipe.send([request(id, put_op("b", None))]));
        sleep(Duration::from_secs(1)).await;
        assert!(house.fake.writes_begun.get() <= 1 && house.fake.admitted.get() > 1 << 20);
        let first = pipe.take(300).await;
        assert!(first.contains_key(&999), "the small value does not wait for all large ones");
        assert!(pipe.codes(1010 - first.len()).await.iter().all(|code| *code == Code::Ok));
        sleep(MOMENT).await;
        assert_eq!(house.fake.admitted.get(), 0);
        // The values take 2 MiB, and the open requests 2.5 MiB.
        assert!(house.fake.admitted_most.get() < 5 << 20);
    });
}

#[test]
fn small_messages_are_kept_while_their_sender_reads_slowly() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        house.fake.insert(b"a", vec![0; 4000]);
        for id in 0..6000 {
            pipe.send([PipeRequest { timeout_ms: 60_000, ..request(id, get_op("a")) }]);
            tokio::task::yield_now().await;
        }
        let codes = pipe.codes(6000).await;
        assert!(codes.iter().all(|code| [Code::Ok, Code::ResourceExhausted].contains(code)));
    });
}

#[test]
fn a_large_trace_needs_admission() {
    run(async {
        let (house, _stub, mut pipe) = start().await;
        house.fake.bytes_max.set(10_000);
        pipe.send([PipeRequest {
            tracestate: vec![b'x'; 100_000].into(),
            ..request(1, get_op("a"))
        }]);
        assert_eq!(pipe.codes(1).await, [Code::ResourceExhausted]);
    });
}

#[test]
fn a_pipe_that_the_server_ends_has_answered_all_that_it_began() {
    run(async {
        for stops in [true, false] {
            let (house, mut stub, mut pipe) = start().await;
            house.fake.set_mood(Mood::Delay(Duration::from_secs(1)));
            pipe.send([request(1, put_op("a", None))]);
            sleep(MOMENT).await;
            match stops {
                true => stub.shutdown.take().unwrap().send(()).unwrap(),
                false => pipe.send((0..1001).map(|id| request(id, put_op("b", None)))),
            }
            sleep(MOMENT).await;
            pipe.send([request(2, put_op("b", None))]);
            assert_eq!(pipe.codes(1).await, [Code::Ok]);
            let end = if stops {
                "Unavailable unavailable not_applied"
            } else {
                "InvalidArgument too_large not_applied"
            };
            assert_eq!(summary(&pipe.responses.message().await.unwrap_err()), end);
            assert_eq!((house.fake.value(b"a").is_some(), house.fake.value(b"b")), (true, None));
        }
    });
}

#[test]
fn a_connection_has_few_pipes_and_an_empty_message_is_answered() {
    run(async {
        let (_house, stub, mut first) = start().await;
        let mut others = Vec::new();
        for _ in 1..8 {
            others.push(Pipe::open(&stub).await.unwrap());
        }
        assert_eq!(
            summary(&Pipe::open(&stub).await.err().unwrap()),
            "ResourceExhausted overloaded not_applied"
        );
        first.send([]);
        assert_eq!(first.responses.message().await.unwrap(), Some(PipeResponses::default()));
    });
}

#[test]
fn each_request_is_checked_with_the_present_rights_of_its_own_caller() {
    run(async {
        let (house, app) = secured().await;
        grant(&house, reading(&["a"])).await;
        let mut pipe = Pipe::open(&app).await.unwrap();
        let of = |user: &str, id| PipeRequest {
            authorization: format!("Basic {}", STANDARD.encode(user)).into(),
            ..request(id, put_op("a", None))
        };
        for (request, code) in [
            (request(1, get_op("a")), Code::Ok),
            (of("root:r", 2), Code::Ok),
            (request(3, put_op("a", None)), Code::PermissionDenied),
            (of("root:wrong", 4), Code::Unauthenticated),
        ] {
            pipe.send([request]);
            assert_eq!(pipe.codes(1).await, [code]);
        }
        grant(&house, json!([])).await;
        pipe.send([request(5, get_op("a"))]);
        assert_eq!(pipe.codes(1).await, [Code::PermissionDenied]);
    });
}
