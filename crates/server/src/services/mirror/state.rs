//! What a node keeps for its cluster's part in a mirror.

use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_listener::clock;
use ringfort_mirror::Status;
use ringfort_request::{Cause, Principal, Refusal};
use ringfort_types::{ClusterId, Monotonic, SessionId};

use super::link::Link;
use crate::options::ServerOptions;

/// What the threads of a node share.
pub(crate) struct Mirror {
    pub(super) link: Link,
    /// The last status, and when it was asked for.
    observed: Mutex<Option<(Monotonic, Status)>>,
    /// Whether readiness no longer waits for the role of a recovered cluster.
    pub(super) is_role_settled: AtomicBool,
}

impl Mirror {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        let link = Link::new(options.mirror.clone(), options.auth.is_required);
        Self { link, observed: Mutex::default(), is_role_settled: AtomicBool::new(false) }
    }

    /// The last status. Its lag grows while the first shard does not answer.
    pub(crate) fn status(&self) -> Option<Status> {
        let (asked, status) = self.observed().clone()?;
        let since = u64::try_from(clock::now().since(asked).as_millis()).unwrap_or(u64::MAX);
        Some(Status { lag_ms: status.lag_ms.map(|lag| lag.saturating_add(since)), ..status })
    }

    /// Whether this cluster was a mirror, fenced or unconfirmed when its role was last observed.
    pub(crate) fn refuses_writes(&self) -> bool {
        self.status().is_some_and(|it| it.role != "primary" || it.state == "unconfirmed")
    }

    /// Changes the random number of a session if the other cluster would accept its id, and so execute a retry again.
    pub(crate) fn unlike_other_cluster(
        &self,
        random: u64,
        own: ClusterId,
        user: &Principal,
    ) -> u64 {
        let other = self
            .status()
            .and_then(|status| u128::from_str_radix(&status.peer_cluster_id?, 16).ok());
        other.map_or(random, |other| unlike(random, [own, ClusterId(other)], user))
    }

    pub(super) fn observed(&self) -> MutexGuard<'_, Option<(Monotonic, Status)>> {
        // Changed by single assignments: valid even after a panic.
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a cluster with this status answers to requests that only a primary serves.
pub(crate) fn refusal_of(status: &Status) -> Option<Refusal> {
    let is_primary = matches!(&*status.state, "serving" | "opening");
    let address = status.peer.first().filter(|_| status.state != "unconfirmed").cloned();
    (!is_primary).then(|| Refusal::of(Cause::NotPrimary { address }))
}

fn unlike(random: u64, [own, other]: [ClusterId; 2], user: &Principal) -> u64 {
    let mut choices = (0..16).map(|step| random ^ (step << 32));
    choices
        .find(|choice| !SessionId::issue(*choice, own, user).is_issued(other, user))
        .unwrap_or(random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_session_is_one_of_both_clusters() {
        let (clusters, user) = ([ClusterId(1), ClusterId(2)], &Principal::default());
        let is_shared = |random: &u64| {
            SessionId::issue(*random, clusters[0], user).is_issued(clusters[1], user)
        };
        let shared = (1..1 << 24).map(|number| number << 16).find(is_shared).unwrap();
        assert!(!is_shared(&unlike(shared, clusters, user)));
    }
}
