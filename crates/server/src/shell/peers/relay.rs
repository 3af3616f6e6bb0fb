//! This node as the relay of a tunnel between two other members.
//!
//! ```text
//!   dialer ── Channel::Relay(target) ──▶ relay ── Channel::Tunnel ──▶ target
//!          ═══════════ TLS, hello and frames, end to end ═══════════▶
//! ```
//!
//! Invariants:
//! - The relay copies no byte before it has checked the hellos of both members. So a tunnel cannot lead to another program.
//! - The relay dials the target directly, whatever its own path to the target is. So tunnels form no chains or loops.
//! - Each direction has one buffer, so a slow reader slows the sender.
//! - Both halves end together. So the dialer notices the target's death as early as on a direct connection.

use std::io;

use ringfort_proto::peer::Refused;
use ringfort_types::NodeNumber;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::accepted_starts::StartConnection;
use super::connection::{Connection, revoked};
use super::dial::Dial;
use super::directory::Peer;
use super::duplicates::dial_start;
use super::hello::{Channel, RefusalCode};
use super::paths::Path;
use super::shared::Shared;

/// The size of the buffer for one direction of a tunnel.
const BUFFER_BYTES: usize = 32 << 10;
/// At most one in this many accepted connections is a tunnel, so that the relay stays reachable for its own work.
const CONNECTIONS_PER_TUNNEL: usize = 4;

/// A tunnel whose target has accepted this relay.
pub(super) struct Tunnel<'a> {
    slot: Slot<'a>,
    number: NodeNumber,
    target: Peer,
    connection: Connection,
    start: StartConnection,
}

impl<'a> Tunnel<'a> {
    /// Connects to the target.
    ///
    /// # Errors
    /// The answer to the dialer. Its code is always `no_tunnel`, because a refusal by the target concerns only this relay.
    pub(super) async fn open(
        shared: &'a Shared,
        from: NodeNumber,
        number: NodeNumber,
    ) -> Result<Self, Refused> {
        let refuse = |why: &str| RefusalCode::NoTunnel.because(why);
        if shared.options.duplicate_status.is_suspected() {
            return Err(refuse("another node refuses the relay as a duplicate"));
        }
        let target = shared.directory().peers.get(&number).cloned();
        let target =
            target.ok_or_else(|| refuse(&format!("the relay knows no other node {number}")))?;
        let Some(slot) = Slot::take(shared) else {
            shared.call(|host| host.handle_relay_full(from, number));
            return Err(refuse("the relay has too many tunnels"));
        };
        let hello = shared.hello(Channel::Tunnel, number);
        // The dialer should still be waiting when this dial times out.
        let (address, timeout) = (&target.address, shared.options.dial_timeout / 2);
        let dial = Dial { address, tls: shared.tls.as_deref(), hello: &hello, timeout };
        let (connection, start) =
            dial_start(shared, &Path::Direct, dial).await.map_err(|error| {
                refuse(&format!("the relay cannot reach {} at {address}: {error}", target.node_id))
            })?;
        Ok(Self { slot, number, target, connection, start })
    }

    /// Copies bytes in both directions, until either half ends or the target may no longer be used.
    pub(super) async fn serve(self, dialer: Connection) {
        let Self { slot, number, target, connection, start } = self;
        let shared = slot.0;
        let revoked = revoked(shared.tls.as_deref(), &connection);
        let mut directories = shared.directory.subscribe();
        let gone = directories.wait_for(|directory| {
            !directory.peers.get(&number).is_some_and(|peer| peer.is_dialled_as(&target))
        });
        let (from_dialer, to_dialer) = tokio::io::split(dialer);
        let (from_target, to_target) = tokio::io::split(connection);
        let end = tokio::select! {
            biased;
            () = start.replaced() => io::Error::other("another start of the target is connected"),
            () = shared.options.duplicate_status.suspected() => io::Error::other("another node refuses this process as a duplicate"),
            () = revoked => io::Error::other("the target's certificate is revoked"),
            _ = gone => io::Error::other("the target has moved or left the cluster"),
            // This direction comes first, so that the target's refusal is passed on before a write to the target fails.
            Err(end) = copy(shared, from_target, to_dialer) => end,
            Err(end) = copy(shared, from_dialer, to_target) => end,
        };
        tracing::debug!(node = %target.node_id, "a tunnel to another node ended: {end}");
    }
}

/// Copies one direction until it ends. Unlike [`tokio::io::copy`], it counts while it runs, and has flushed all bytes when a read fails.
async fn copy(
    shared: &Shared,
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<std::convert::Infallible> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut buffer).await? > 0 {
        to.write_all(&buffer).await?;
        to.flush().await?;
        shared.count_accepted(|stats| stats.relayed_bytes += buffer.len() as u64);
        buffer.clear();
    }
    Err(io::Error::other("one side closed it"))
}

/// Counts a tunnel towards the limit for as long as it exists.
struct Slot<'a>(&'a Shared);

impl<'a> Slot<'a> {
    fn take(shared: &'a Shared) -> Option<Self> {
        let tunnels_max = shared.options.connections_max / CONNECTIONS_PER_TUNNEL;
        (shared.accept_stats().tunnels < tunnels_max).then(|| {
            shared.count_accepted(|stats| stats.tunnels += 1);
            Self(shared)
        })
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.count_accepted(|stats| stats.tunnels -= 1);
    }
}
