//! The path by which a member is dialled: directly, or through the [`relay`](super::relay) that the host has chosen.

use std::time::Duration;

use ringfort_cluster::{DialOutcome, Obstacle};
use ringfort_types::NodeNumber;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::connection::{Connection, reset_on_drop, write_message};
use super::dial::{Dial, DialError, connect};
use super::directory::Peer;
use super::hello::{Channel, Hello};
use super::shared::Shared;

/// Time for the hello of a probe, including the set-up of TCP and TLS. Its large message gets the same time again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// More than fits into a jumbo frame, so that TCP sends a packet of the full size that the host allows.
static JUMBO_PADDING: [u8; 10_000] = [0; 10_000];

/// How a member is reached.
#[derive(Clone, Debug)]
pub(super) enum Path {
    Direct,
    Through { number: NodeNumber, relay: Peer },
}

impl Path {
    /// The current path to a member. A relay that has left the directory is not used.
    pub(super) fn to(shared: &Shared, node: NodeNumber) -> Self {
        let chosen = shared.relays.borrow().get(&node).copied();
        let through = chosen.filter(|_| shared.options.allows_tunnels).and_then(|number| {
            let relay = shared.directory().peers.get(&number)?.clone();
            Some(Self::Through { number, relay })
        });
        through.unwrap_or(Self::Direct)
    }

    pub(super) fn relay(&self) -> Option<&Peer> {
        match self {
            Self::Direct => None,
            Self::Through { relay, .. } => Some(relay),
        }
    }

    /// Waits until the member has another path than this one.
    pub(super) async fn outdated(&self, shared: &Shared, node: NodeNumber) {
        let (mut relays, mut directories) =
            (shared.relays.subscribe(), shared.directory.subscribe());
        let is_current = || match (self.relay(), Self::to(shared, node).relay()) {
            (Some(used), Some(chosen)) => used.is_dialled_as(chosen),
            (used, chosen) => used == chosen,
        };
        while is_current() {
            // The senders live as long as `shared`.
            tokio::select! {
                _ = relays.changed() => {}
                _ = directories.changed() => {}
            }
        }
    }

    /// Dials the member that the hello names. The caller checks who has answered.
    ///
    /// # Errors
    /// See [`DialError`]. Whatever the relay does wrong or refuses is a [`DialError::Relay`].
    pub(super) async fn dial(
        &self,
        shared: &Shared,
        dial: Dial<'_>,
    ) -> Result<(Connection, Hello), DialError> {
        let Self::Through { number, relay } = self else {
            return dial.run().await;
        };
        let hello = shared.hello(Channel::Relay(dial.hello.to), *number);
        let tunnel = async {
            let (tunnel, answer) =
                Dial { address: &relay.address, hello: &hello, ..dial }.run().await?;
            shared.directory().recognize(&answer, *number).map_err(DialError::Unexpected)?;
            shared.options.ledger.admit(&answer).map_err(DialError::Unexpected)?;
            Ok(tunnel)
        };
        let failed = |error| DialError::Relay(relay.node_id.clone(), Box::new(error));
        let opening = Box::pin(async { tunnel.await.map_err(failed) });
        let (connection, answer, _) = dial.run_over(opening).await?;
        Ok((connection, answer))
    }
}

/// Returns the round trip of a hello on the direct path to a member; `None` if the member does not answer there in time, or large packets
/// do not reach it. The host learns the reason.
pub(super) async fn probe(shared: &Shared, node: NodeNumber) -> Option<Duration> {
    let result = probe_both_sizes(shared, node).await;
    let outcome = result.err().unwrap_or(DialOutcome::CarriedLargePackets);
    shared.call(|host| host.handle_dialled(node, outcome));
    result.ok()
}

async fn probe_both_sizes(shared: &Shared, node: NodeNumber) -> Result<Duration, DialOutcome> {
    let directory = shared.directory();
    let address = &directory.peers.get(&node).ok_or(DialOutcome::Failed)?.address;
    // On this channel, a hello has no effect on the receiver.
    let hello = shared.hello(Channel::Formation, node);
    let dial = Dial { address, tls: shared.tls.as_deref(), hello: &hello, timeout: PROBE_TIMEOUT };
    let (mut connection, answer, round_trip) =
        dial.run_over(connect(address)).await.map_err(|error| {
            tracing::trace!(%node, "a probe failed: {error}");
            error.outcome()
        })?;
    if !directory.is_start_of(node, &answer) || shared.starts.has_rival(node, answer.boot_id) {
        return Err(DialOutcome::Failed);
    }
    // The padding is no valid question, so the receiver closes the connection when it has read all of it.
    let exchange = async {
        write_message(&mut connection, &JUMBO_PADDING).await?;
        connection.read(&mut [0]).await
    };
    match timeout(PROBE_TIMEOUT, exchange).await {
        Ok(Ok(_)) => Ok(round_trip),
        Ok(Err(_)) => Err(DialOutcome::Failed),
        Err(_) => {
            reset_on_drop(&connection);
            Err(DialOutcome::Blocked(Obstacle::LargePackets))
        }
    }
}
