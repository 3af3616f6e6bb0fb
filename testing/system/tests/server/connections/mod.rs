//! Connections of real clients: a stop loses none of their requests, and a limit that is reached is said, not felt.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ringfort_testkit::http::{HttpClient, Response};
use ringfort_testkit::{Server, ServerOptions, free_ports, wait_until};

const TIMEOUT: Duration = Duration::from_secs(30);
const CLIENTS: usize = 20;
const LIMIT: usize = 10;

/// Puts without a pause until the server says that the connection is over; gives the number of puts.
fn put_until_told(port: u16, number: usize, answered: &AtomicUsize) -> Result<()> {
    let (mut client, key) = (HttpClient::new(port), format!("key-{number}"));
    loop {
        let response = client.put(&key, b"value").context("a request without an answer")?;
        ensure!(response.status == 200, "{response:?}");
        answered.fetch_add(1, Ordering::Relaxed);
        if response.header("connection") == Some("close") {
            return Ok(());
        }
    }
}

/// A client that sends without a pause gets an answer to every request that it has sent before the connection ends.
#[test]
fn a_stop_leaves_no_busy_client_without_an_answer() -> Result<()> {
    let mut server = ServerOptions::new().set("server.workers", "2").start()?;
    for _ in 0..5 {
        let (port, answered) = (server.port(), Arc::new(AtomicUsize::new(0)));
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let answered = Arc::clone(&answered);
                std::thread::spawn(move || put_until_told(port, number, &answered))
            })
            .collect();
        wait_until("the clients to be busy", TIMEOUT, || {
            Ok((answered.load(Ordering::Relaxed) >= 20 * CLIENTS).then_some(()))
        })?;
        // Idle for long or not, these hold nothing up.
        let mut idle: Vec<_> = (0..CLIENTS).map(|_| server.client()).collect();
        idle.iter_mut().try_for_each(|client| client.get("/livez").map(drop))?;
        let status = server.terminate()?;
        ensure!(status.success(), "{status}\n{}", server.log_text());
        ensure!(!server.log_text().contains("stop_timeout has passed"), "{}", server.log_text());
        for client in clients {
            client.join().map_err(|_| anyhow!("a client panicked"))??;
        }
        server.restart()?;
    }
    Ok(())
}

/// Clients that keep their connections to this port, each after one answer.
fn hold(port: u16, count: usize) -> Result<Vec<HttpClient>> {
    let mut held: Vec<_> = (0..count).map(|_| HttpClient::new(port)).collect();
    for client in &mut held {
        let response = client.get("/livez")?;
        ensure!(response.header("connection").is_none(), "{response:?}");
    }
    Ok(held)
}

/// Asks over a connection of its own, which has to end with the answer.
fn ask_once(port: u16, method: &str, target: &str) -> Result<Response> {
    let mut client = HttpClient::new(port).with_timeout(TIMEOUT);
    let response = client.call(method, target)?;
    ensure!(response.header("connection") == Some("close"), "{response:?}");
    Ok(response)
}

fn with_limit() -> ServerOptions {
    ServerOptions::new().set("limits.connections", &LIMIT.to_string()).set("server.workers", "1")
}

/// Clients that leak connections can use up the limit. The others get an answer at once, health checks still work, and the log says so.
#[test]
fn beyond_the_limit_clients_are_refused_and_health_is_answered() -> Result<()> {
    let server = with_limit().start()?;
    let port = server.port();
    // What the test kit asked while the node started may still be open.
    let held = wait_until("a place for each connection", TIMEOUT, || Ok(hold(port, LIMIT).ok()))?;
    for _ in 0..3 {
        for target in ["/livez", "/readyz", "/metrics"] {
            let response = ask_once(port, "GET", target)?;
            ensure!(response.status == 200, "{target}: {response:?}");
        }
        for (method, outcome) in [("GET", None), ("PUT", Some("not_applied"))] {
            let response = ask_once(port, method, "/v1/kv/a")?;
            let problem = response.json();
            ensure!((response.status, response.header("retry-after")) == (503, Some("1")));
            ensure!(response.header("content-type") == Some("application/problem+json"));
            ensure!(problem["outcome"].as_str() == outcome, "{problem}");
            let detail = problem["detail"].as_str().unwrap_or_default();
            ensure!(detail.contains("limits.connections"), "{problem}");
        }
    }
    // A silent connection takes no place from the others.
    let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, port));
    let silent = (0..200).map(|_| connect()).collect::<std::io::Result<Vec<_>>>()?;
    ensure!(ask_once(port, "GET", "/livez")?.status == 200);
    drop(silent);
    let log = server.log_text();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("limits.connections")).collect();
    ensure!(lines.len() == 1 && lines[0].contains(&format!("{LIMIT} client connections")), "{log}");
    drop(held);
    wait_until("a place", TIMEOUT, || {
        Ok((HttpClient::new(port).put("a", b"1")?.status == 200).then_some(()))
    })
}

#[test]
fn the_health_listener_has_places_of_its_own() -> Result<()> {
    let health = free_ports(1)?[0];
    let listen = format!("127.0.0.1:{health}");
    let server: Server = with_limit().set("listen.health", &listen).start()?;
    let _clients = hold(server.port(), LIMIT - 2)?;
    let _held = hold(health, LIMIT)?;
    ensure!(ask_once(health, "GET", "/livez")?.status == 200);
    ensure!(server.client().put("a", b"1")?.status == 200);
    Ok(())
}
