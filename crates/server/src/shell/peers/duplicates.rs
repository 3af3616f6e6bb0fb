//! Detects other nodes that run twice: accepts one start of each. The rules are in [`accepted_starts`](super::accepted_starts).

use std::rc::Rc;

use ringfort_proto::peer::Refused;
use ringfort_types::{BootId, NodeNumber};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::accepted_starts::StartConnection;
use super::connection::Connection;
use super::dial::{Dial, DialError};
use super::hello::{Channel, Hello, RefusalCode};
use super::paths::Path;
use super::shared::Shared;

/// Accepts the start that sent a hello, once it is clear that no other start is the node.
///
/// # Errors
/// Another start is the node, or this one runs on an outdated copy.
pub(super) async fn accept_start(
    shared: &Shared,
    hello: &Hello,
) -> Result<StartConnection, Refused> {
    shared.options.ledger.admit(hello)?;
    let (node, boot) = (hello.number, hello.boot_id);
    if let Some(connection) = shared.starts.accept_if_first(node, boot) {
        return Ok(connection);
    }
    let directory = shared.directory();
    let at_record = match directory.peers.get(&node) {
        Some(peer) => start_at(shared, node, &peer.recorded).await,
        None => None,
    };
    shared.starts.decide(node, boot, at_record, shared.options.silence_max).map_err(|other| {
        RefusalCode::DuplicateNode.because(format_args!(
            "{id} is connected already, by its start {other}, and this is start {boot}: two processes run on copies of one \
             data directory; stop one of them, and never start it on that directory again",
            id = hello.node_id
        ))
    })
}

/// Dials the member that the hello names, and accepts the start that answers.
///
/// # Errors
/// The dial fails, or another node, a duplicate or an outdated copy answers.
pub(super) async fn dial_start(
    shared: &Shared,
    path: &Path,
    dial: Dial<'_>,
) -> Result<(Connection, StartConnection), DialError> {
    let (node, address) = (dial.hello.to, dial.address);
    let (connection, answer) = path.dial(shared, dial).await?;
    let directory = shared.directory();
    directory.recognize(&answer, node).map_err(DialError::Unexpected)?;
    // A tunnel proves no address: the relay may have dialled the address that a duplicate has announced.
    let is_at_record = path.relay().is_none()
        && directory.peers.get(&node).is_some_and(|peer| peer.recorded == address);
    let start = if is_at_record {
        shared.options.ledger.admit(&answer).map_err(DialError::Unexpected)?;
        shared.starts.accept(node, answer.boot_id)
    } else {
        accept_start(shared, &answer).await.map_err(DialError::Unexpected)?
    };
    Ok((connection, start))
}

/// Tells all other nodes that this process was refused and ends. It sends no frames from now on.
pub(super) fn announce_refusal(shared: &Rc<Shared>) -> impl Future<Output = ()> + use<> {
    let silence = shared.options.duplicate_status.for_link();
    silence.refused(Instant::now());
    let mut dials = JoinSet::new();
    for (node, peer) in &shared.directory().peers {
        let hello = Hello { is_refused: true, ..shared.hello(Channel::Formation, *node) };
        let (shared, address) = (Rc::clone(shared), peer.address.clone());
        dials.spawn_local(async move {
            let (tls, timeout) = (shared.tls.as_deref(), shared.options.start_timeout);
            let dial = Dial { address: &address, tls, hello: &hello, timeout };
            // One node is enough: all nodes show its warnings.
            drop(Path::to(&shared, hello.to).dial(&shared, dial).await);
        });
    }
    async move {
        dials.join_all().await;
        drop(silence);
    }
}

/// Returns the start of a node that answers at an address; `None` if none does in time. An outdated copy does not count.
pub(super) async fn start_at(shared: &Shared, node: NodeNumber, address: &str) -> Option<BootId> {
    // On this channel every node gets an answer, and the connection has no effect.
    let hello = shared.hello(Channel::Formation, node);
    let timeout = shared.options.start_timeout;
    let dial = Dial { address, tls: shared.tls.as_deref(), hello: &hello, timeout };
    match dial.run().await {
        Ok((_, answer)) => {
            let is_current = shared.options.ledger.admit(&answer).is_ok();
            (is_current && shared.directory().is_start_of(node, &answer)).then_some(answer.boot_id)
        }
        Err(error) => {
            tracing::debug!(%node, address, "no start of this node answers: {error}");
            None
        }
    }
}
