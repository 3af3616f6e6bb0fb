//! A server that stops: no client loses a request for it, and none holds it up for long.

use std::time::Duration;

use ringfort_api::HttpOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

use crate::client::{Client, House, request, run};
use crate::fake::Mood;
use crate::frames::{DATA, END_STREAM, Frames};

/// How long a request may be on its way to a connection that was busy.
const ON_ITS_WAY: Duration = Duration::from_millis(500);

fn stop(client: &mut Client) {
    client.shutdown.take().unwrap().send(()).unwrap();
}

async fn is_told_to_close(client: &mut Client) {
    let answer = client.answer().await;
    assert_eq!((answer.status, answer.header("connection")), (200, Some("close")));
    assert!(client.is_closed().await);
}

/// A client that sends without a pause learns with an answer that the connection ends, and not while its next request is on the way.
#[test]
fn a_busy_connection_ends_with_its_next_answer() {
    run(async {
        let house = House::new();
        for pause in [0, 1, 100, 400] {
            let mut client = house.connect();
            let answer = client.ask("PUT", "/v1/kv/a", "", b"1").await;
            assert_eq!((answer.status, answer.header("connection")), (200, None));
            stop(&mut client);
            sleep(Duration::from_millis(pause)).await;
            client.send(&request("PUT", "/v1/kv/a", "", b"2")).await;
            is_told_to_close(&mut client).await;
            drop(client.stream);
            assert!(client.serving.await.unwrap().is_ok());
        }
        assert_eq!(house.fake.writes_begun.get(), 8);
    });
}

#[test]
fn a_connection_that_comes_while_the_server_stops_gets_one_answer() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        stop(&mut client);
        sleep(Duration::from_millis(100)).await;
        client.send(&request("PUT", "/v1/kv/a", "", b"1")).await;
        is_told_to_close(&mut client).await;
    });
}

#[test]
fn everything_that_has_arrived_is_answered() {
    run(async {
        let house = House::new();
        let mut client = house.connect();
        let put = request("PUT", "/v1/kv/a", "", b"1");
        client.send(&[&put[..], &put, &put].concat()).await;
        stop(&mut client);
        for _ in 0..2 {
            let answer = client.answer().await;
            assert_eq!((answer.status, answer.header("connection")), (200, None));
        }
        is_told_to_close(&mut client).await;
    });
}

#[test]
fn a_client_that_never_pauses_is_told_in_the_end() {
    run(async {
        let house = House::new();
        house.fake.set_mood(Mood::Delay(Duration::from_millis(100)));
        let mut client = house.connect();
        let put = request("PUT", "/v1/kv/a", "", b"1");
        client.send(&put).await;
        stop(&mut client);
        let begun = Instant::now();
        // One more request is always there before the answer to the one before it.
        while client.stream.write_all(&put).await.is_ok() {
            if client.answer().await.header("connection") == Some("close") {
                break;
            }
        }
        assert!(begun.elapsed() <= ON_ITS_WAY * 5, "{:?}", begun.elapsed());
        assert!(client.is_closed().await);
    });
}

#[test]
fn an_idle_connection_closes_at_once_and_one_that_was_busy_soon() {
    run(async {
        let house = House::new();
        let (mut new, mut kept) = (house.connect(), house.connect());
        assert_eq!(kept.ask("GET", "/livez", "", b"").await.status, 200);
        for (pause, longest) in [(ON_ITS_WAY, Duration::ZERO), (Duration::ZERO, ON_ITS_WAY)] {
            sleep(pause).await;
            let begun = Instant::now();
            for client in [&mut new, &mut kept] {
                stop(client);
                assert!(client.is_closed().await);
            }
            assert_eq!(begun.elapsed(), longest);
            for client in [new, kept] {
                assert!(client.serving.await.unwrap().is_ok());
            }
            (new, kept) = (house.connect(), house.connect());
            assert_eq!(kept.ask("GET", "/livez", "", b"").await.status, 200);
        }
    });
}

#[test]
fn a_request_under_way_is_answered() {
    run(async {
        let house = House::new();
        house.fake.set_mood(Mood::Delay(Duration::from_secs(30)));
        let mut client = house.connect();
        client.send(&request("PUT", "/v1/kv/a", "Ringfort-Timeout-Ms: 60000\r\n", b"1")).await;
        while house.fake.writes_begun.get() == 0 {
            tokio::task::yield_now().await;
        }
        stop(&mut client);
        is_told_to_close(&mut client).await;
        assert!(client.serving.await.unwrap().is_ok());
    });
}

/// Its head had left before the server stopped, without a word about the connection.
#[test]
fn behind_an_answer_that_was_under_way_there_is_time_for_another_request() {
    run(async {
        let house = House::new();
        house.fake.insert(b"a", vec![b'x'; 1 << 20]);
        let mut client = house.connect_through(1000);
        client.send(&request("GET", "/v1/kv/a", "", b"")).await;
        while house.fake.observed.borrow().is_empty() {
            tokio::task::yield_now().await;
        }
        sleep(Duration::from_secs(1)).await;
        stop(&mut client);
        sleep(Duration::from_millis(700)).await;
        let answer = client.answer().await;
        assert_eq!((answer.body.len(), answer.header("connection")), (1 << 20, None));
        client.send(&request("GET", "/livez", "", b"")).await;
        is_told_to_close(&mut client).await;
    });
}

/// hyper closes an idle connection without reading. A request that has just arrived must be answered all the same.
#[test]
fn a_request_that_has_just_come_to_an_idle_connection_is_answered() {
    run(async {
        let house = House::new();
        for before in [0, 1] {
            let mut client = house.connect();
            for _ in 0..before {
                assert_eq!(client.ask("GET", "/livez", "", b"").await.status, 200);
            }
            sleep(Duration::from_secs(10)).await;
            client.send(&request("PUT", "/v1/kv/a", "", b"1")).await;
            stop(&mut client);
            is_told_to_close(&mut client).await;
        }
    });
}

/// Of what has arrived at a socket the runtime hears a little later.
#[test]
fn what_the_system_has_of_a_request_is_answered() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let house = House::new();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let (shutdown, signal) = oneshot::channel::<()>();
        let signal = async { signal.await.unwrap() };
        tokio::task::spawn_local(house.api.clone().serve_connection(
            stream,
            ringfort_auth::Peer::default(),
            signal,
        ));
        let put = request("PUT", "/v1/kv/a", "", b"1");
        client.write_all(&put).await.unwrap();
        assert_ne!(client.read(&mut [0; 1000]).await.unwrap(), 0);
        client.write_all(&put).await.unwrap();
        shutdown.send(()).unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer:?}");
    });
}

/// Asks for `/livez` over HTTP/2, and reads whatever comes until that is answered.
async fn ask_frames(frames: &mut Frames, stream: u32) {
    frames.ask(stream, END_STREAM, "GET", "/livez", &[]).await;
    loop {
        let frame = frames.next().await;
        if frame.stream == stream && frame.kind == DATA && frame.flags & END_STREAM > 0 {
            return;
        }
    }
}

#[test]
fn a_request_over_http_2_that_was_on_its_way_is_answered() {
    run(async {
        let house = House::new();
        let mut frames = Frames::begin(&house, b"").await;
        ask_frames(&mut frames, 1).await;
        stop(&mut frames.client);
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        // The client has not read yet that the server goes away.
        ask_frames(&mut frames, 3).await;
        let begun = Instant::now();
        while frames.next_or_end().await.is_some() {}
        assert_eq!(begun.elapsed(), Duration::ZERO);
        // A client that connects now gets one answer, and its connection ends.
        let mut frames = Frames::begin(&house, b"").await;
        stop(&mut frames.client);
        sleep(Duration::from_millis(100)).await;
        ask_frames(&mut frames, 1).await;
        while frames.next_or_end().await.is_some() {}
        assert_eq!(begun.elapsed(), Duration::from_millis(100));
    });
}

/// A stop does not wait for the answer to a ping.
#[test]
fn a_silent_client_of_http_2_holds_nothing_up() {
    run(async {
        let house = House::with(HttpOptions::default());
        let mut frames = Frames::begin(&house, b"").await;
        ask_frames(&mut frames, 1).await;
        let begun = Instant::now();
        stop(&mut frames.client);
        assert!(frames.client.serving.await.unwrap().is_ok());
        assert!(begun.elapsed() <= ON_ITS_WAY * 3, "{:?}", begun.elapsed());
    });
}
