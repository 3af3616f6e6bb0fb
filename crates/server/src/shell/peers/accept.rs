//! The connections that other nodes make: the handshake, then frames, one question of formation, or a tunnel.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use prost::Message;
use ringfort_proto::MESSAGE_BYTES_MAX;
use ringfort_proto::peer::{self as wire, HelloAnswer, Refused, hello_answer::Answer};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};

use super::accepted_starts::StartConnection;
use super::connection::{
    Connection, HELLO_BYTES_MAX, TLS_FIRST_BYTE, close, prepare, read_message, revoked,
    write_message,
};
use super::dial::{check_certificate, explain};
use super::duplicates;
use super::floor::check_version;
use super::hello::{Channel, Hello, RefusalCode};
use super::receive::serve_frames;
use super::relay::Tunnel;
use super::shared::{ANSWER_TIMEOUT, Shared};
use super::tls::PeerTls;

/// Why a connection ended before its first frame.
#[derive(Debug, thiserror::Error)]
enum Rejected {
    /// The connection was closed before its first byte.
    #[error("it closed the connection without sending anything")]
    Silent,
    #[error("the handshake broke: {0}")]
    Broken(#[from] io::Error),
    #[error("TLS failed: {0}")]
    Tls(String),
    #[error("{who} was refused: {}: {}", refused.code, refused.reason)]
    Refused { who: String, refused: Refused },
}

/// A connection after its handshake.
struct Greeted<'a> {
    connection: Connection,
    hello: Hello,
    /// The start that has connected, unless it only asks a question.
    start: Option<StartConnection>,
    /// The tunnel that it has asked for.
    tunnel: Option<Tunnel<'a>>,
}

/// Serves one connection until it ends, or this node stops.
pub(super) async fn serve_one(
    shared: Rc<Shared>,
    stream: TcpStream,
    mut closing: watch::Receiver<bool>,
) {
    let remote = stream.peer_addr().map_or_else(|_| "unknown".to_owned(), |addr| addr.to_string());
    let serve = async {
        let greeting = async { greet(&shared, secure(&shared, stream).await?, false).await };
        let Some(greeted) = handshake(&shared, &remote, Box::pin(greeting)).await else { return };
        match greeted {
            Greeted { connection, hello, start: Some(start), .. }
                if hello.channel == Channel::Tunnel =>
            {
                let revoked = revoked(shared.tls.as_deref(), &connection);
                let inside = Box::pin(serve_inside(&shared, &remote, connection));
                while_admitted(&shared, &hello, &start, revoked, inside).await;
            }
            _ => serve_greeted(&shared, greeted).await,
        }
    };
    tokio::select! {
        () = serve => {}
        // A sender that is gone has nothing left to accept for.
        _ = closing.wait_for(|closing| *closing) => {}
    }
}

/// Serves the connection that another member makes inside a tunnel.
async fn serve_inside(shared: &Shared, remote: &str, tunnel: Connection) {
    let greeting = async {
        let connection = match &shared.tls {
            Some(tls) => accept_tls(tls, tunnel).await?,
            None => tunnel,
        };
        greet(shared, connection, true).await
    };
    if let Some(greeted) = handshake(shared, remote, Box::pin(greeting)).await {
        serve_greeted(shared, greeted).await;
    }
}

async fn serve_greeted(shared: &Shared, greeted: Greeted<'_>) {
    let Greeted { connection, hello, start, tunnel } = greeted;
    let Some(start) = start else {
        return answer(shared, connection, &hello).await;
    };
    let revoked = revoked(shared.tls.as_deref(), &connection);
    let serve = async {
        match tunnel {
            Some(tunnel) => Box::pin(tunnel.serve(connection)).await,
            None => serve_frames(shared, connection, &hello, &start).await,
        }
    };
    while_admitted(shared, &hello, &start, revoked, serve).await;
}

/// Bounds the time of a handshake, and reports its failure.
async fn handshake<'a>(
    shared: &Shared,
    remote: &str,
    greeting: impl Future<Output = Result<Greeted<'a>, Rejected>>,
) -> Option<Greeted<'a>> {
    // The dialer itself warns if it gets no tunnel for long.
    let is_ordinary = |who: &str, code: &str| {
        code == RefusalCode::NoTunnel.as_str()
            || code == RefusalCode::UnknownNode.as_str()
                && shared.options.notes.may_be_new(Instant::now(), who)
    };
    match timeout(shared.options.handshake_timeout, greeting).await {
        Ok(Ok(greeted)) => return Some(greeted),
        Ok(Err(Rejected::Silent)) => {}
        Ok(Err(Rejected::Refused { who, refused })) if is_ordinary(&who, &refused.code) => {
            shared.count_accepted(|stats| stats.handshakes_failed += 1);
            tracing::debug!(remote, "{who} was refused: {}", refused.reason);
        }
        Ok(Err(rejected)) => reject(shared, remote, &rejected.to_string()),
        Err(_) => reject(shared, remote, "the handshake took too long"),
    }
    None
}

/// Closes a connection beyond the limit. The node that made it notices at once, and tries again.
pub(super) fn refuse_one(shared: &Shared, stream: &TcpStream) {
    let remote = stream.peer_addr().map_or_else(|_| "unknown".to_owned(), |addr| addr.to_string());
    let connections = shared.options.connections_max;
    reject(
        shared,
        &remote,
        &format!("{connections} connections are open, the most that this node accepts"),
    );
}

fn reject(shared: &Shared, remote: &str, why: &str) {
    shared.count_accepted(|stats| stats.handshakes_failed += 1);
    if let Some(suppressed) = shared.options.notes.strangers(Instant::now()) {
        tracing::warn!(remote, suppressed, "a connection to listen.peer was closed: {why}");
    }
}

/// Reads a hello and answers it.
async fn greet(
    shared: &Shared,
    mut connection: Connection,
    is_in_tunnel: bool,
) -> Result<Greeted<'_>, Rejected> {
    let message = read_message(&mut connection, HELLO_BYTES_MAX).await?;
    let hello = match understand(shared, &connection, message) {
        Ok(hello) => hello,
        Err((who, refused)) => return Err(refuse(connection, who, refused).await),
    };
    let (start, tunnel) = match open_channel(shared, &hello, is_in_tunnel).await {
        Ok(opened) => opened,
        Err(refused) => return Err(refuse(connection, hello.node_id.to_string(), refused).await),
    };
    let own = shared.hello(hello.channel, hello.number).to_wire();
    let accepted = HelloAnswer { answer: Some(Answer::Accepted(own)) };
    write_message(&mut connection, &accepted.encode_to_vec()).await?;
    Ok(Greeted { connection, hello, start, tunnel })
}

/// Accepts the start of an admitted node, and opens its tunnel, if the channel needs them.
async fn open_channel<'a>(
    shared: &'a Shared,
    hello: &Hello,
    is_in_tunnel: bool,
) -> Result<(Option<StartConnection>, Option<Tunnel<'a>>), Refused> {
    match hello.channel {
        // A question of formation is answered for any start: the answer has no effect on this node's connections.
        Channel::Formation => Ok((None, None)),
        Channel::Relay(_) | Channel::Tunnel if is_in_tunnel => {
            Err(RefusalCode::NoTunnel.because("a tunnel has only one relay"))
        }
        Channel::Relay(_) | Channel::Tunnel if !shared.options.allows_tunnels => {
            Err(RefusalCode::NoTunnel.because("it has cluster.tunnels = false, or no cluster yet"))
        }
        Channel::Relay(target) => {
            let start = duplicates::accept_start(shared, hello).await?;
            Ok((Some(start), Some(Box::pin(Tunnel::open(shared, hello.number, target)).await?)))
        }
        _ => Ok((Some(duplicates::accept_start(shared, hello).await?), None)),
    }
}

/// Who says hello, if that is acceptable; else who that seems to be, and why not.
fn understand(
    shared: &Shared,
    connection: &Connection,
    message: bytes::Bytes,
) -> Result<Hello, (String, Refused)> {
    let malformed = |_| {
        let refused = RefusalCode::Malformed.because("this is not the hello of a Ringfort node");
        ("a stranger".to_owned(), refused)
    };
    let hello = wire::Hello::decode(message).map_err(malformed)?;
    let hello = Hello::from_wire(&hello).map_err(|refused| ("a stranger".to_owned(), refused))?;
    check_certificate(connection, &hello.node_id)
        .and_then(|()| check_version(&hello))
        .and_then(|()| shared.call(|host| host.admit(&hello)))
        .map_err(|refused| (hello.node_id.to_string(), refused))?;
    Ok(hello)
}

/// Sends the reason of a refusal, and closes the connection.
async fn refuse(mut connection: Connection, who: String, refused: Refused) -> Rejected {
    let answer = HelloAnswer { answer: Some(Answer::Refused(refused.clone())) };
    // The other side may have closed the connection already.
    if write_message(&mut connection, &answer.encode_to_vec()).await.is_ok() {
        close(connection).await;
    }
    Rejected::Refused { who, refused }
}

/// Performs the TLS handshake, if this node has TLS. A connection that does not match gets an answer that it understands.
async fn secure(shared: &Shared, mut stream: TcpStream) -> Result<Connection, Rejected> {
    prepare(&stream)?;
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(Rejected::Silent);
    }
    match (&shared.tls, first[0] == TLS_FIRST_BYTE) {
        (None, false) => Ok(Connection::Tcp(stream)),
        (Some(tls), true) => accept_tls(tls, Connection::Tcp(stream)).await,
        (Some(_), false) => {
            let hello = read_message(&mut stream, HELLO_BYTES_MAX).await?;
            let who =
                wire::Hello::decode(hello).ok().and_then(|hello| Hello::from_wire(&hello).ok());
            let who =
                who.map_or_else(|| "a stranger".to_owned(), |hello| hello.node_id.to_string());
            let refused = RefusalCode::TlsRequired.because(
                "this node accepts only TLS: set security.peer_ca, peer_cert and peer_key on the other node too",
            );
            Err(refuse(Connection::Tcp(stream), who, refused).await)
        }
        (None, true) => {
            // An answer that is no TLS: the other side's TLS says so to its log.
            let refused = RefusalCode::Malformed.because("this node does not speak TLS");
            Err(refuse(Connection::Tcp(stream), "a client that uses TLS".to_owned(), refused).await)
        }
    }
}

async fn accept_tls(tls: &PeerTls, stream: Connection) -> Result<Connection, Rejected> {
    let acceptor = TlsAcceptor::from(Arc::clone(&tls.configs().server));
    match acceptor.accept(stream).into_fallible().await {
        Ok(stream) => Ok(Connection::Tls(Box::new(TlsStream::from(stream)))),
        Err((error, stream)) => {
            close(stream).await;
            Err(Rejected::Tls(explain(&error)))
        }
    }
}

/// One question, one answer.
async fn answer(shared: &Shared, mut connection: Connection, hello: &Hello) {
    let exchange = async {
        let question = read_message(&mut connection, MESSAGE_BYTES_MAX).await?;
        if let Some(answer) = shared.call(|host| host.answer(hello, question)).await {
            write_message(&mut connection, &answer).await?;
        }
        close(connection).await;
        io::Result::Ok(())
    };
    match timeout(ANSWER_TIMEOUT, exchange).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(node = %hello.node_id, "a question broke off: {error}"),
        Err(_) => tracing::debug!(node = %hello.node_id, "a question took too long"),
    }
}

/// Serves a member's connection for as long as that start of the member is admitted.
async fn while_admitted(
    shared: &Shared,
    hello: &Hello,
    start: &StartConnection,
    revoked: impl Future<Output = ()>,
    serve: impl Future<Output = ()>,
) {
    let mut directories = shared.directory.subscribe();
    // It may have changed since the handshake asked.
    directories.mark_changed();
    let admitted = async {
        while directories.changed().await.is_ok() {
            if let Err(refused) = shared.call(|host| host.admit(hello)) {
                return refused;
            }
        }
        std::future::pending().await
    };
    let channel = hello.channel.as_str();
    tokio::select! {
        // A tunnel with a revoked relay then ends with the name of the relay, not that of the dialer.
        biased;
        () = start.replaced() => {
            tracing::warn!(node = %hello.node_id, channel, boot = %hello.boot_id, "a connection was closed: another start of this node is connected");
        }
        () = revoked => {
            tracing::warn!(node = %hello.node_id, channel, "a connection was closed: the node's certificate is revoked");
        }
        refused = admitted => {
            tracing::warn!(node = %hello.node_id, channel, "a connection was closed: {}: {}", refused.code, refused.reason);
        }
        () = serve => {}
    }
}
