//! How a connection is closed such that no request is lost, when its server stops or gives up its place.
//!
//! A server cannot see a request that is on its way, and a client that sends one into a closed connection cannot know what
//! became of it. Only an answer ends a connection safely: over HTTP/1.1 one with `Connection: close`, after which the client
//! sends nothing more there (RFC 9112, section 9.6); over HTTP/2 a GOAWAY, which hyper sends in two steps with a ping between
//! them (RFC 9113, section 6.8). So a connection that was busy a moment ago is left open for its next request:
//!
//! ```text
//!                  ┌─ idle for long ──────────────────────────────────────────────► hyper closes it
//!   stop begins ───┼─ busy ─► next request ─► answer with `Connection: close`, which ends the connection
//!                  │            └─ does not come within `ON_ITS_WAY` ─────────────► hyper closes it
//!                  ├─ a gateway's stream ─────────────────────────────────────────► dropped
//!                  └─ HTTP/2 ─► GOAWAY ─► streams end, or the client says nothing ► dropped
//! ```
//!
//! Everything here is bounded: a connection without a request under way is over after `ON_ITS_WAY` times `ROUNDS_MAX`.

use std::time::Duration;

use ringfort_types::Monotonic;

use super::link::Link;

/// How long a request may be on its way to a connection that was busy: a client that works without a pause sends the next one
/// within a round trip.
pub(crate) const ON_ITS_WAY: Duration = Duration::from_millis(500);
/// So often a connection on which something still moves is waited for, until it closes with whatever is under way.
const ROUNDS_MAX: u32 = 4;

/// Closes a connection: signals hyper ([`Link::ends`]) once that costs no request, and returns when the connection
/// is over although hyper still waits for the client.
pub(crate) async fn leave(link: &Link, now: Monotonic) {
    // From here on answers say that they are the last.
    link.begin_closing();
    if link.carries_stream.get() {
        return;
    }
    // Until then the runtime may not have heard of what has arrived.
    tokio::task::yield_now().await;
    let was_busy = now.since(link.active_at.get()) < ON_ITS_WAY;
    if was_busy || is_at_work(link) {
        for _ in 0..ROUNDS_MAX {
            if is_still(link).await {
                break;
            }
        }
    }
    link.ends.set(true);
    // Over HTTP/1 a connection without a request ends by itself.
    // A watch that is still open has a client that takes nothing.
    while !(is_still(link).await
        && (link.watches.get() > 0 || link.is_http2.get() && !link.has_unread()))
    {}
}

/// Waits. Returns whether no request is open and no byte has moved meanwhile.
async fn is_still(link: &Link) -> bool {
    let moved = || (link.requests.get(), link.written.get());
    let before = moved();
    tokio::time::sleep(ON_ITS_WAY).await;
    before == moved() && !is_at_work(link)
}

fn is_at_work(link: &Link) -> bool {
    // Over HTTP/2 what comes may be a ping.
    let head_begun = link.head_begun.get() && !link.is_http2.get();
    link.open_requests.get() > link.watches.get()
        || head_begun
        || link.write_blocked.get() && link.watches.get() == 0
}
