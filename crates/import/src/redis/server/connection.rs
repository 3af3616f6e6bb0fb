//! A blocking connection to a Redis server, which outlasts signals.
//!
//! Linux ends a read with a timeout at each signal, and also when a stopped process continues. The connection of the library `redis` discards
//! the next reply after any failed read, so that connection cannot repeat the read.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, ConnectionAddr, ConnectionInfo, Parser, RedisResult, Value};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::redis::key::command;

const CONNECT_TIME: Duration = Duration::from_secs(10);

type Unusable = Box<dyn std::error::Error>;

/// The secrets for the server that the URL names. Certificates and keys are PEM.
pub struct Credentials {
    pub password: Option<String>,
    /// `None`: the authorities of the system.
    pub ca: Option<Vec<u8>>,
    /// A certificate and its private key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// Opens connections to one server.
pub(super) struct Dialer {
    host: String,
    port: u16,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    login: Option<Cmd>,
}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    parser: Parser,
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// Repeats a call that a signal has interrupted.
struct Socket(TcpStream);

impl Dialer {
    pub(super) fn new(info: &ConnectionInfo, credentials: Credentials) -> Result<Self, Unusable> {
        let has_files = credentials.ca.is_some() || credentials.identity.is_some();
        let (host, port, tls) = match info.addr() {
            ConnectionAddr::Tcp(host, port) if !has_files => (host, *port, None),
            ConnectionAddr::TcpTls { host, port, .. } => {
                let name = ServerName::try_from(host.clone())?;
                (host, *port, Some((Arc::new(tls_config(&credentials)?), name)))
            }
            _ => return Err("certificates need a URL that begins with rediss://".into()),
        };
        let settings = info.redis_settings();
        let password = credentials.password.or_else(|| settings.password().map(str::to_owned));
        let login = password.map(|password| command("AUTH", (settings.username(), password)));
        Ok(Self { host: host.clone(), port, tls, login })
    }

    /// Resolves the name, connects and logs in. A read or a write fails after `silence` without progress.
    pub(super) fn open(&self, silence: Duration) -> RedisResult<Connection> {
        let mut socket = Err(io::Error::new(ErrorKind::NotFound, "the host has no address"));
        for address in (&*self.host, self.port).to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIME));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(silence))?;
        socket.set_write_timeout(Some(silence))?;
        let stream: Box<dyn Stream> = match self.tls.clone() {
            None => Box::new(Socket(socket)),
            Some((config, name)) => {
                let tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
                Box::new(StreamOwned::new(tls, Socket(socket)))
            }
        };
        let mut connection = Connection { stream, parser: Parser::new() };
        self.login.iter().try_for_each(|login| connection.call(login).map(drop))?;
        Ok(connection)
    }
}

impl Connection {
    pub(crate) fn send(&mut self, encoded: &[u8]) -> RedisResult<()> {
        Ok(self.stream.write_all(encoded).and_then(|()| self.stream.flush())?)
    }

    /// The next reply or message. An error reply is a value.
    pub(crate) fn receive(&mut self) -> RedisResult<Value> {
        self.parser.parse_value(&mut self.stream)
    }

    /// Runs a command, and fails if its reply is an error.
    pub(crate) fn call(&mut self, command: &Cmd) -> RedisResult<Value> {
        self.send(&command.get_packed_command())?;
        self.receive()?.extract_error()
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        uninterrupted(|| self.0.read(buffer))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        uninterrupted(|| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn uninterrupted(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

fn tls_config(Credentials { ca, identity, .. }: &Credentials) -> Result<ClientConfig, Unusable> {
    let certificates = |pem| CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let mut roots = RootCertStore::empty();
    // Systems often have a few unusable certificates, which matters only if no certificate is left.
    roots.add_parsable_certificates(match ca {
        Some(pem) => certificates(pem)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    if roots.is_empty() {
        return Err("there is no usable CA certificate".into());
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(match identity {
        Some((chain, key)) => builder
            .with_client_auth_cert(certificates(chain)?, PrivateKeyDer::from_pem_slice(key)?)?,
        None => builder.with_no_client_auth(),
    })
}
