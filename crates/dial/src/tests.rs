//! Attempts whose ends a test decides, in virtual time, and real sockets on loopback.

use std::cell::RefCell;
use std::net::Ipv4Addr;

use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{Instant, sleep};

use super::*;

/// How an attempt ends, and after how many milliseconds.
#[derive(Clone, Copy)]
enum End {
    Connects(u64),
    Refused(u64),
    Unreachable(u64),
    Never,
}

use End::{Connects, Never, Refused, Unreachable};

fn address(number: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, u8::try_from(number).unwrap()], 7400))
}

/// The number of the attempt that wins or the error, when that is, and when each attempt started, in milliseconds.
fn raced(ends: &[End]) -> (Result<usize, io::ErrorKind>, u128, Vec<u128>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let (begun, started) = (Instant::now(), RefCell::new(Vec::new()));
        let connect = |to: SocketAddr| {
            started.borrow_mut().push(begun.elapsed().as_millis());
            let number = (0..ends.len()).find(|number| address(*number) == to).unwrap();
            let end = ends[number];
            async move {
                let (after, result) = match end {
                    Connects(after) => (after, Ok(number)),
                    Refused(after) => (after, Err(io::ErrorKind::ConnectionRefused.into())),
                    Unreachable(after) => (after, Err(io::ErrorKind::HostUnreachable.into())),
                    Never => std::future::pending().await,
                };
                sleep(Duration::from_millis(after)).await;
                result
            }
        };
        let result = race((0..ends.len()).map(address).collect(), connect).await;
        (result.map_err(|error| error.kind()), begun.elapsed().as_millis(), started.into_inner())
    })
}

#[test]
fn the_next_attempt_starts_after_a_delay_or_a_failure() {
    for (ends, result, after, started) in [
        (&[Connects(10), Connects(0)][..], 0, 10, &[0][..]),
        (&[Never, Connects(10), Connects(0)], 1, 260, &[0, 250]),
        (&[Never, Never, Never, Connects(5)], 3, 755, &[0, 250, 500, 750]),
        (&[Refused(3), Unreachable(4), Connects(5)], 2, 12, &[0, 3, 7]),
        // One that fails makes place for the next at once, whatever else is under way.
        (&[Never, Refused(10), Connects(10)], 2, 270, &[0, 250, 260]),
        // An early attempt that is slow still wins, if it connects first.
        (&[Connects(260), Connects(100)], 0, 260, &[0, 250]),
    ] {
        assert_eq!(raced(ends), (Ok(result), after, started.to_vec()));
    }
}

#[test]
fn a_refusal_says_more_than_other_errors() {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NotFound};
    for (ends, error) in [
        (&[Unreachable(1), Refused(1), Unreachable(1)][..], ConnectionRefused),
        (&[Refused(1), Unreachable(1)], ConnectionRefused),
        (&[Unreachable(1), Unreachable(1)], HostUnreachable),
        (&[], NotFound),
    ] {
        assert_eq!(raced(ends).0, Err(error));
    }
}

#[test]
fn families_take_turns() {
    let of = |text: &str| -> Vec<SocketAddr> {
        text.split_whitespace().map(|address| address.parse().unwrap()).collect()
    };
    for (given, tried) in [
        (
            "[::1]:1 [::2]:1 [::3]:1 1.1.1.1:1 2.2.2.2:1",
            "[::1]:1 1.1.1.1:1 [::2]:1 2.2.2.2:1 [::3]:1",
        ),
        ("1.1.1.1:1 [::1]:1 2.2.2.2:1", "1.1.1.1:1 [::1]:1 2.2.2.2:1"),
        ("1.1.1.1:1 2.2.2.2:1", "1.1.1.1:1 2.2.2.2:1"),
        ("", ""),
    ] {
        assert_eq!(alternate(&of(given)), of(tried));
    }
}

/// A listener that takes no further connection: the system drops what comes. And what fills it.
async fn full_listener() -> (TcpListener, Vec<TcpStream>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let mut waiting = Vec::new();
    while let Ok(connected) =
        tokio::time::timeout(Duration::from_millis(100), TcpStream::connect(address)).await
    {
        waiting.push(connected.unwrap());
        assert!(waiting.len() < 100, "the listener is never full");
    }
    (listener, waiting)
}

/// A host whose first address does not answer must still be reached.
#[tokio::test]
async fn an_address_that_hangs_is_passed_over_after_the_delay() {
    let (full, _waiting) = full_listener().await;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let addresses = [full.local_addr().unwrap(), listener.local_addr().unwrap()];
    let begun = Instant::now();
    // The system gives up on the first address only after two minutes.
    let connecting = tokio::time::timeout(Duration::from_secs(60), connect(&addresses[..]));
    let connected = connecting.await.unwrap().unwrap();
    assert_eq!(connected.peer_addr().unwrap(), addresses[1]);
    assert!(begun.elapsed() >= ATTEMPT_DELAY);
}

#[tokio::test]
async fn where_nothing_listens_the_connection_is_refused() {
    let unused = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap().local_addr().unwrap();
    for addresses in [&[unused][..], &[unused, unused]] {
        let error = connect(addresses).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
