//! What the listeners speak, and their limits.

use std::io::{Read, Write};
use std::time::Duration;

use anyhow::{Result, ensure};
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{free_ports, wait_until};

use super::support::*;

/// Less than the time limit of a handshake.
const BEFORE_THE_TIMEOUT: Duration = Duration::from_secs(8);

#[test]
fn both_versions_of_tls_carry_both_versions_of_http() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.options().with_production_sizes().start()?;
    for version in rustls::ALL_VERSIONS {
        let tls = ClientTls::with_versions(&setup.files.ca, None, &[version])?;
        let mut client = server.client().with_tls(&tls.clone().with_protocol("http/1.1"));
        let value = vec![7; 4 << 20];
        ensure!(client.put("a", &value)?.status == 200 && client.get("/v1/kv/a")?.body == value);

        let mut stream = tls.with_protocol("h2").handshake(connect(server.port())?)?;
        ensure!(stream.conn.alpn_protocol() == Some(&b"h2"[..]));
        // The preface, empty SETTINGS, and HEADERS with GET https://localhost/livez.
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")?;
        stream.write_all(b"\0\0\x15\x01\x05\0\0\0\x01\x82\x87\x04\x06/livez\x01\x09localhost")?;
        let (mut head, mut payload) = ([0; 9], Vec::new());
        while head[3] != 1 {
            stream.read_exact(&mut head)?;
            payload.resize(u16::from_be_bytes([head[1], head[2]]).into(), 0);
            stream.read_exact(&mut payload)?;
        }
        ensure!(payload[0] == 0x88, "the status is not 200: {payload:?}");
    }
    let plain = HttpClient::new(server.port()).put("a", &vec![0; 1 << 20])?;
    ensure!(plain.status == 400 && plain.json()["detail"].to_string().contains("https://"));
    Ok(())
}

#[test]
fn the_health_listener_asks_for_no_certificate_and_may_be_plain() -> Result<()> {
    let (setup, other, health) = (Setup::new()?, Authority::new()?, free_ports(1)?[0]);
    let mut server =
        setup.options().set("listen.health", &format!("127.0.0.1:{health}")).start()?;
    let stranger = ClientTls::new(&setup.files.ca, Some(&other.sign_user("eve")?))?;
    visit(health, &stranger)?;
    // The session of the health listener does not count here.
    assert_fails(visit(server.port(), &stranger), "UnknownCA");
    ensure!(HttpClient::new(health).get("/livez")?.status == 400);
    server.kill()?;
    server.restart_with(|options| options.set("security.health_tls", "false"))?;
    ensure!(HttpClient::new(health).get("/metrics")?.status == 200);
    Ok(())
}

#[test]
fn a_node_that_starts_answers_with_tls() -> Result<()> {
    let setup = Setup::new()?;
    let mut server = setup.options().prepare()?;
    // It waits for `cluster init`.
    let own = format!("127.0.0.1:{}", server.peer_port());
    server.set_options(|options| options.set("cluster.seeds", &own));
    server.spawn()?;
    wait_until("the node to listen", TIMEOUT, || Ok(connect(server.port()).ok()))?;
    visit(server.port(), &setup.tls)?;
    ensure!(server.client().put("a", b"1")?.text().contains("the node is starting"));
    ensure!(HttpClient::new(server.port()).get("/livez")?.status == 400);
    Ok(())
}

#[test]
fn a_connection_beyond_the_limit_is_answered_with_tls() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.options().set("limits.connections", "1").start()?;
    let mut held = server.client();
    wait_until("a place", TIMEOUT, || Ok((held.put("a", b"1")?.status == 200).then_some(())))?;
    ensure!(server.client().put("a", b"2")?.status == 503);
    visit(server.port(), &setup.tls).map(drop)
}

#[test]
fn stalled_handshakes_delay_neither_other_clients_nor_a_stop() -> Result<()> {
    let setup = Setup::new()?;
    let options = setup.options().set("limits.connections", "64");
    // Only at this level is every failed handshake logged.
    let mut server = options.set("logging.level", "info,ringfort_listener=debug").start()?;
    let mut open = Vec::new();
    for (sent, places) in [(&b""[..], 32), (b"\x16\x03", 16)] {
        let oldest = open.len();
        for _ in 0..=places {
            let mut stream = connect(server.port())?;
            stream.write_all(sent)?;
            open.push(stream);
            ensure!(server.client().put("a", b"1")?.status == 200);
        }
        open[oldest].set_read_timeout(Some(BEFORE_THE_TIMEOUT))?;
        ensure!(open[oldest].read(&mut [0])? == 0);
    }
    await_log(&server, "too many handshakes are unfinished")?;
    let timeouts = |log: String| log.matches("the handshake took too long").count();
    let before = timeouts(server.log_text());
    ensure!(server.terminate()?.success());
    ensure!(timeouts(server.log_text()) == before, "the stop has waited for a handshake");
    Ok(())
}

#[test]
fn a_handshake_has_a_time_limit() -> Result<()> {
    let setup = Setup::new()?;
    let server = setup.options().start()?;
    let (mut silent, mut begun) = (connect(server.port())?, connect(server.port())?);
    begun.write_all(b"\x16\x03")?;
    ensure!(silent.read(&mut [0])? == 0 && begun.read(&mut [0])? == 0);
    await_log(&server, "the handshake took too long")
}
