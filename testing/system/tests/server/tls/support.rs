//! A node with TLS for clients, and connections to it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringfort_testkit::certificates::{Authority, CertificateFiles};
use ringfort_testkit::tls::ClientTls;
use ringfort_testkit::{Server, ServerOptions, wait_until};
use rustls::HandshakeKind;

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const RELOADED: &str = "files have changed: the certificates were read again";

/// An authority, a server's certificate, and a client that trusts it.
pub(super) struct Setup {
    pub(super) authority: Authority,
    pub(super) files: CertificateFiles,
    pub(super) tls: ClientTls,
}

impl Setup {
    pub(super) fn new() -> Result<Self> {
        let authority = Authority::new()?;
        let files = authority.sign_server()?;
        let tls = ClientTls::new(&files.ca, None)?;
        Ok(Self { authority, files, tls })
    }

    pub(super) fn options(&self) -> ServerOptions {
        let options = ServerOptions::new().set("cluster.shards", "1").set("server.workers", "1");
        self.files.serve_clients(options).client_tls(&self.tls)
    }
}

pub(super) fn connect(port: u16) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Asks for `/livez` on a new connection. Returns the kind of its handshake.
pub(super) fn visit(port: u16, tls: &ClientTls) -> Result<HandshakeKind> {
    let mut stream = tls.handshake(connect(port)?)?;
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    stream.conn.handshake_kind().context("no handshake")
}

#[track_caller]
pub(super) fn assert_fails<T>(result: Result<T, impl ToString>, with: &str) {
    let error = result.err().map(|error| error.to_string());
    assert!(error.as_ref().is_some_and(|error| error.contains(with)), "{with}: {error:?}");
}

pub(super) fn await_log(server: &Server, text: &str) -> Result<()> {
    let logged = wait_until(text, TIMEOUT, || Ok(server.log_text().contains(text).then_some(())));
    logged.with_context(|| server.log_text())
}

pub(super) fn warnings(server: &Server) -> Result<String> {
    Ok(server.client().get("/v1/cluster")?.json()["warnings"].to_string())
}
