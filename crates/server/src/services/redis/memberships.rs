//! Takes a connection out of the node's tracking and subscribers, however the connection's task ends.

use super::clients::Client;
use super::pubsub::Broker;
use super::tracking::shared::Tracking;

/// The connection leaves when this guard is dropped.
pub(super) struct Memberships<'a> {
    pub(super) tracking: &'a Tracking,
    pub(super) broker: &'a Broker,
    pub(super) client: &'a Client,
}

impl Drop for Memberships<'_> {
    fn drop(&mut self) {
        if self.client.is_enrolled.get() {
            self.tracking.leave(self.client.id);
        }
        if self.client.has_mailbox.get() {
            self.broker.subscribers().leave(self.client.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use ringfort_auth::Peer;
    use ringfort_redis::pubsub::Peers;
    use ringfort_types::{Monotonic, NodeNumber};

    use super::*;
    use crate::services::redis::clients::{Addresses, Clients, Description};
    use crate::services::redis::login::Login;

    #[test]
    fn a_connection_that_panics_leaves() {
        let (address, now) = (SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), Monotonic::default());
        let description = Description::new(1, Addresses { client: address, local: address }, now);
        let (clients, tracking) = (Clients::default(), &Tracking::default());
        let listed = clients.add(description, Login::new(Peer::default()));
        let (client, broker) = (&*listed.client, &Broker::new(Peers::new(NodeNumber(1), 0, now)));
        let is_member =
            || (tracking.with(|it| it.stats().bytes > 0), broker.subscribers().contains(client.id));
        tracking.enrol(client);
        broker.subscribers().join(client.id, &client.signals);
        client.has_mailbox.set(true);
        assert_eq!(is_member(), (true, true));
        let task = AssertUnwindSafe(|| {
            let _memberships = Memberships { tracking, broker, client };
            panic!("a broken invariant");
        });
        assert!(catch_unwind(task).is_err());
        assert_eq!(is_member(), (false, false));
    }
}
