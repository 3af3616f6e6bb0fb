//! Waits until copies of the catalog have a change, so that what was confirmed to a client reads back.

use std::time::Duration;

use ringfort_node::Member;
use ringfort_request::{Code, Refusal};
use ringfort_serving::clock;
use ringfort_types::{Epoch, Monotonic};

use crate::host::Host;

/// How often a change looks whether what it waits for has happened.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// How often other nodes are asked whether they have a change.
const ASK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest wait for other nodes. One that takes longer has probably just failed.
const OTHERS_MAX: Duration = Duration::from_secs(1);

/// Waits until this node and the others that run show every change that was made before this call. A router may pass the next
/// request to any of them.
///
/// # Errors
/// This node's own copy is not known to have the changes.
pub(crate) async fn await_visible(host: &Host, deadline: Monotonic) -> Result<(), Refusal> {
    let epoch = confirm_catalog(host, deadline).await?;
    let ask = move |host: &Host| {
        let lags = host.with_driver(|driver| {
            driver.member_mut().is_some_and(|member| member.ask_lagging_nodes(clock::now(), epoch))
        });
        host.inbox().wake();
        lags
    };
    let until = deadline.min(clock::now() + OTHERS_MAX);
    let mut rounds = tokio::time::interval(ASK_INTERVAL);
    loop {
        rounds.tick().await;
        if !host.on_host(0, ask).await? || clock::now() >= until {
            return Ok(());
        }
    }
}

/// Waits until this node's copy has every change that was made before this call. Returns its epoch.
///
/// # Errors
/// The catalog's leader did not answer.
pub(crate) async fn confirm_catalog(host: &Host, deadline: Monotonic) -> Result<Epoch, Refusal> {
    let since = clock::now();
    let confirm = move |host: &Host| {
        host.with_driver(|driver| {
            driver.member_mut().map(|member| member.confirm(clock::now(), deadline))
        });
        host.inbox().wake();
    };
    host.on_host(0, confirm).await?;
    let look = move |member: &Member| match member.confirmed() >= Some(since) {
        true => Ok(member.catalog().epoch()),
        false => Err(no_leader()),
    };
    watch(host, deadline, look).await?
}

/// Looks at the node's member until the result is `Ok`, or until the deadline. Returns the last result.
pub(crate) async fn watch<T: Send + 'static, E: Send + 'static>(
    host: &Host,
    deadline: Monotonic,
    look: impl Fn(&Member) -> Result<T, E> + Copy + Send + 'static,
) -> Result<Result<T, E>, Refusal> {
    let once = move |host: &Host| {
        host.with_driver(|driver| {
            let member = driver.member_mut()?;
            // A frame may have changed the catalog since the last turn. What is seen here has to be enforced.
            host.shared.accounts.follow(clock::now(), member);
            Some(look(member))
        })
    };
    let mut looks = tokio::time::interval(LOOK_INTERVAL);
    loop {
        let seen = host.on_host(0, once).await?.ok_or_else(no_leader)?;
        if seen.is_ok() || clock::now() >= deadline {
            return Ok(seen);
        }
        looks.tick().await;
    }
}

pub(crate) fn no_leader() -> Refusal {
    let detail = "the leader of the catalog did not answer in time: a majority of the nodes that hold the catalog must run";
    Refusal::not_applied(Code::Unavailable, detail)
}
