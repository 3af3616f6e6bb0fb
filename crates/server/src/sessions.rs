//! Opens sessions, and checks those of writes before they go to their shards. Neither needs another node.
//!
//! No write of a session passes before this node has seen the feature level for sessions. Leaders rely on that.

use std::time::Duration;

use ringfort_node::Member;
use ringfort_request::{Code, Context, Identity, Refusal};
use ringfort_serving::{clock, random};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::{FeatureLevel, SessionId};

use crate::account_changes::is_recent;
use crate::catalog_waits::watch;
use crate::host::Host;

/// How long a request waits for the feature level, which a new cluster raises in its first seconds.
const LEVEL_WAIT_MAX: Duration = Duration::from_secs(3);
const NO_LEVEL: &str =
    "not all nodes are known to support sessions: start or upgrade them, or use an idempotency key";

/// Opens a session. Nothing is stored until its first write.
///
/// # Errors
/// `conflict`: the feature level does not allow sessions.
pub(crate) async fn open(host: &Host, context: &Context) -> Result<SessionId, Refusal> {
    require_level(host, context, Code::Conflict).await?;
    let random = random::u64().map_err(|error| {
        Refusal::not_applied(Code::Internal, format!("no random number for a session: {error}"))
    })?;
    Ok(SessionId::issue(random, host.shared.info.cluster_id, &context.principal))
}

/// Checks the session of a write, if it has one.
///
/// # Errors
/// The write must not be executed.
pub(crate) async fn check(
    host: &Host,
    context: &Context,
    identity: &Identity,
) -> Result<(), Refusal> {
    let &Identity::Session { session, sequence, lowest_open } = identity else { return Ok(()) };
    if !(1..=VERSION_MAX).contains(&sequence) {
        let detail = "the sequence number of a write is from 1 to 2^53 - 1";
        return Err(Refusal::not_applied(Code::InvalidArgument, detail));
    }
    if !session.is_issued(host.shared.info.cluster_id, &context.principal) {
        let detail = "this user has not opened this session in this cluster: open a new one";
        return Err(Refusal::not_applied(Code::SessionExpired, detail));
    }
    if sequence < lowest_open {
        let detail = "the sequence number is below the lowest open one; the write was not executed";
        return Err(Refusal::not_applied(Code::SessionExpired, detail));
    }
    // The node that opened the session has seen the level, so the client can go there.
    require_level(host, context, Code::Unavailable).await
}

async fn require_level(host: &Host, context: &Context, code: Code) -> Result<(), Refusal> {
    // Waiting is rare: its state is not a part of every write's future.
    if !host.has_sessions.get() && !Box::pin(await_level(host, context)).await? {
        return Err(Refusal::not_applied(code, NO_LEVEL));
    }
    host.has_sessions.set(true);
    Ok(())
}

/// Whether the feature level allows sessions. Waits only if no node prevents it, and leaves half of the time for a write.
async fn await_level(host: &Host, context: &Context) -> Result<bool, Refusal> {
    let (me, started) = (host.shared.info.number, host.shared.started);
    let look = move |member: &Member| {
        let may_support = |number| match member.peer_status(number) {
            _ if number == me => true,
            Some(status) => {
                member.heard(number).is_some_and(is_recent)
                    && status.level >= FeatureLevel::SESSIONS
            }
            None => is_recent(started),
        };
        match member.map().settings().feature_level >= FeatureLevel::SESSIONS {
            false if member.map().members().all(|node| may_support(node.number)) => Err(()),
            has_level => Ok(has_level),
        }
    };
    let now = clock::now();
    let until = now + LEVEL_WAIT_MAX.min(context.deadline.since(now) / 2);
    let seen = watch(host, until, look).await;
    Ok(seen.map_err(|refusal| Refusal::not_applied(refusal.code, refusal.detail))? == Ok(true))
}
