//! Calls to a local server that is still starting.
//!
//! `ringfort dev &` returns at once, and the server listens a little later: the next command would fail. So a call that a server on
//! this machine has certainly not executed is made again for a short time. A server elsewhere is not waited for: where it is not
//! there, that is news.

use std::time::Duration;

use ringfort_client::{Client, ConnectError, Endpoint, Error, Readiness};
use ringfort_status::FailedCheck;
use ringfort_types::{Code, Outcome};
use tokio::time::Instant;

/// How long a local server may take until it listens.
const UNTIL_LISTENING: Duration = Duration::from_secs(2);
/// How long one that listens may take until it serves. Where it waits for other nodes, that takes as long as it takes.
const UNTIL_SERVING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(25);

/// Makes a call. While the local server that it goes to starts, it is made again, for as long as `timeout` at most.
pub(crate) async fn call<T>(
    client: &Client,
    timeout: Duration,
    call: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let begun = Instant::now();
    loop {
        match call().await {
            Err(error) if waits(client, timeout, begun, &error).await => {}
            result => return result,
        }
    }
}

/// Pauses and returns true if a call that began at `begun` should be made again after this error.
pub(crate) async fn waits(
    client: &Client,
    timeout: Duration,
    begun: Instant,
    error: &Error,
) -> bool {
    let retry_timeout = retry_timeout(client, error).await.min(timeout);
    let has_time = begun.elapsed() + PAUSE <= retry_timeout;
    if has_time {
        tokio::time::sleep(PAUSE).await;
    }
    has_time
}

/// How long calls may go on to fail in this way before the failure counts.
async fn retry_timeout(client: &Client, error: &Error) -> Duration {
    let is_safe = matches!(error.outcome(), None | Some(Outcome::NotApplied));
    if !is_safe || !client.endpoints().all(Endpoint::is_loopback) {
        return Duration::ZERO;
    }
    if is_refused_connection(error) {
        return UNTIL_LISTENING;
    }
    match &error.endpoint {
        Some(endpoint)
            if error.code() == Some(Code::Unavailable) && replays(client, endpoint).await =>
        {
            UNTIL_SERVING
        }
        _ => Duration::ZERO,
    }
}

/// Whether a node has not read its log yet, by its own word.
async fn replays(client: &Client, endpoint: &Endpoint) -> bool {
    let readiness = client.ready_at(endpoint).await;
    let is_replay = |name: &str| name == "replayed";
    readiness.is_ok_and(|readiness| readiness.checks.iter().any(|c| is_replay(&c.name) && !c.ok))
}

/// The checks that a node fails, without those that only wait for another step of its start.
pub(crate) fn failed_checks(readiness: &Readiness) -> Vec<FailedCheck> {
    let failed = readiness.checks.iter().filter(|check| !check.ok);
    ringfort_status::health::causes(failed.map(|check| (&*check.name, &*check.detail)))
}

/// Whether no program listens at the endpoint.
pub(crate) fn is_refused_connection(error: &Error) -> bool {
    error.connect_error().is_some_and(ConnectError::is_refused)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::io::{BufRead, BufReader, Write};
    use std::net::{Ipv4Addr, SocketAddr, TcpListener};

    use ringfort_client::{Failure, Options};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// An address of this machine where no program listens.
    fn free_address() -> SocketAddr {
        (Ipv4Addr::LOCALHOST, ringfort_testkit::free_ports(1).unwrap()[0]).into()
    }

    fn client(endpoint: Endpoint) -> Client {
        Client::new(&[endpoint], Options::default()).unwrap()
    }

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(future)
    }

    /// Makes a call that would succeed at the third attempt, and fails until then as one to a closed port does, changed in this way.
    /// Returns how many attempts there were.
    fn attempts(client: &Client, change: fn(Error) -> Error) -> u32 {
        let closed = super::tests::client(free_address().into());
        let made = Cell::new(0);
        let attempt = async || {
            made.set(made.get() + 1);
            if made.get() == 3 {
                return Ok(());
            }
            Err(change(closed.cluster().await.unwrap_err()))
        };
        block_on(call(client, MINUTE, attempt)).unwrap_or_default();
        made.get()
    }

    #[test]
    fn only_what_a_local_server_has_not_done_is_tried_again() {
        let local = client(Endpoint::default());
        assert_eq!(attempts(&local, |error| error), 3);
        assert_eq!(
            attempts(&local, |error| Error { outcome: Some(Outcome::NotApplied), ..error }),
            3
        );
        assert_eq!(attempts(&local, |error| Error { outcome: Some(Outcome::Unknown), ..error }), 1);
        assert_eq!(
            attempts(&local, |error| Error { failure: Failure::Lost("x".into()), ..error }),
            1
        );
        let elsewhere = client(Endpoint::new("db1.example.org", 7400));
        assert_eq!(attempts(&elsewhere, |error| error), 1);
    }

    /// `ringfort dev &` followed at once by `ringfort kv put`, as in the help, must work.
    #[test]
    fn a_server_that_listens_a_little_later_is_found() {
        let address = free_address();
        let client = client(address.into());
        let made = Cell::new(0);
        let attempt = async || {
            made.set(made.get() + 1);
            if made.get() == 3 {
                let late = TcpListener::bind(address).unwrap();
                std::thread::spawn(move || {
                    let (stream, _) = late.accept().unwrap();
                    let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
                    assert!(lines.any(|line| line.is_empty()), "the head ends");
                    let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
                    (&stream).write_all(answer).unwrap();
                });
            }
            client.json("/v1/cluster").await
        };
        block_on(call(&client, MINUTE, attempt)).unwrap();
        assert_eq!(made.get(), 3);
    }
}
