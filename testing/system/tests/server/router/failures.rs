//! Nodes that are gone or silent, too many requests, and the stop.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::http::{HttpClient, Response};
use ringfort_testkit::{Cluster, Router, Server, ServerOptions, Signal, free_ports, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

fn node() -> ServerOptions {
    ServerOptions::new().set("cluster.shards", "2")
}

fn with_long_timeout(server: &Server) -> HttpClient {
    server.client().with_header("Ringfort-Timeout-Ms", "60000")
}

fn await_text(port: u16, target: &str, text: &str) -> Result<Response> {
    let mut client = HttpClient::new(port);
    wait_until(text, TIMEOUT, || {
        Ok(client.get(target).ok().filter(|answer| answer.text().contains(text)))
    })
}

#[test]
fn without_a_node_it_refuses_at_once_and_serves_again() -> Result<()> {
    let mut node = node().prepare()?;
    let mut router = Router::prepare(&[node.port()], |options| options)?;
    router.spawn()?;
    for _ in 0..2 {
        ensure!(await_text(router.port(), "/readyz", "0 of 1 nodes answer")?.status == 503);
        for (method, target, outcome) in [
            ("PUT", "/v1/kv/refused", Some("not_applied")),
            ("DELETE", "/v1/auth/users/a", Some("not_applied")),
            ("GET", "/v1/kv/a", None),
            ("GET", "/v1/kv", None),
            ("GET", "/v1/cluster", None),
        ] {
            // The client would give up before the timeout of the request.
            let answer =
                with_long_timeout(&router).with_timeout(TIMEOUT / 2).call(method, target)?;
            ensure!(
                (answer.status, answer.json()["outcome"].as_str()) == (503, outcome),
                "{}",
                answer.text()
            );
        }
        ensure!(router.client().get("/livez")?.status == 200);
        node.restart()?;
        router.await_ready()?;
        ensure!(with_long_timeout(&router).put("a", b"1")?.status == 200);
        ensure!(with_long_timeout(&router).get("/v1/kv/refused")?.status == 404);
        node.kill()?;
    }
    Ok(())
}

#[test]
fn it_outlives_the_node_that_it_was_given_and_is_not_ready_without_a_quorum() -> Result<()> {
    let mut cluster = Cluster::start(3, 3, |_, options| options.for_failover())?;
    let router = Router::start(&cluster.ports()[..1], |options| options)?;
    await_text(router.port(), "/readyz", "3 of 3 nodes answer")?;
    cluster.kill(0)?;
    for key in 0..16 {
        let answer = with_long_timeout(&router).put(&key.to_string(), b"1")?;
        ensure!(answer.status == 200, "{}", answer.text());
    }
    let down = format!("ringfort_router_node_up{{address=\"127.0.0.1:{}\"}} 0", cluster.ports()[0]);
    await_text(router.port(), "/metrics", &down)?;
    await_text(router.port(), "/readyz", "\"ready\":true")?;
    await_text(router.port(), "/metrics", "\nringfort_router_ready 1\n")?;
    cluster.kill(1)?;
    let checks = await_text(router.port(), "/readyz", "unable to serve: n2 (")?;
    let text = checks.text();
    ensure!(checks.status == 503 && text.contains("1 of 3 nodes answer; no answer from"), "{text}");
    ensure!(text.contains("n0 (") && text.contains("n1 ("), "{text}");
    ensure!(!text.contains("have a leader"), "{text}");
    await_text(router.port(), "/metrics", "\nringfort_router_ready 0\n").map(drop)
}

#[test]
fn a_silent_node_costs_the_deadline_and_further_requests_are_shed() -> Result<()> {
    let (mut node, health) = (node().start()?, free_ports(1)?[0]);
    let router = Router::start(&[node.port()], |options| {
        options
            .set("server.workers", "1")
            .set("limits.inflight_requests", "2")
            .set("listen.health", &format!("127.0.0.1:{health}"))
    })?;
    ensure!(with_long_timeout(&router).put("a", b"1")?.status == 200);
    node.pause()?;
    let put = |timeout_ms: &str| {
        let mut client = router.client().with_header("Ringfort-Timeout-Ms", timeout_ms);
        std::thread::spawn(move || client.put("a", b"2"))
    };
    let waiting = [put("2000"), put("2000")];
    await_text(health, "/metrics", "ringfort_requests_pending 2\n")?;
    let shed = with_long_timeout(&router).put("shed", b"1")?;
    ensure!((shed.status, shed.header("retry-after")) == (429, Some("1")), "{}", shed.text());
    ensure!(shed.json()["outcome"] == "not_applied");
    let metrics = await_text(health, "/metrics", "ringfort_router_saturation 1.0\n")?;
    ensure!(metrics.text().contains("ringfort_router_requests_shed_total 1\n"));
    for request in waiting {
        let answer = request.join().unwrap()?;
        ensure!(
            matches!(answer.status, 503 | 504) && answer.json()["outcome"] == "unknown",
            "{}",
            answer.text()
        );
    }
    node.resume()?;
    await_text(health, "/metrics", "ringfort_router_saturation 0.")?;
    await_text(router.port(), "/v1/kv/shed", "key_not_found").map(drop)
}

#[test]
fn a_stop_fails_readiness_first_and_answers_what_has_begun() -> Result<()> {
    let node = node().start()?;
    let mut router =
        Router::start(&[node.port()], |options| options.set("router.stop_delay", "2s"))?;
    let mut slow = TcpStream::connect(("127.0.0.1", router.port()))?;
    slow.set_read_timeout(Some(TIMEOUT))?;
    slow.write_all(b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nRingfort-Timeout-Ms: 60000\r\nContent-Length: 2\r\n\r\n1")?;
    router.signal(Signal::TERM)?;
    ensure!(await_text(router.port(), "/readyz", "the router is stopping")?.status == 503);
    ensure!(with_long_timeout(&router).put("b", b"1")?.status == 200);
    wait_until("the listener to close", TIMEOUT, || Ok(router.client().get("/livez").err()))?;
    slow.write_all(b"2")?;
    let mut answer = String::new();
    slow.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.1 200") && answer.contains("connection: close"), "{answer}");
    ensure!(router.wait()?.success() && node.client().get("/v1/kv/a")?.text() == "12");
    Ok(())
}
