//! Takes a connection out of the node's tracking and subscribers, and returns its session, however the connection's task ends.

use std::cell::RefCell;

use ringfort_listener::clock;
use ringfort_redis::connection::{Connection, Sessions};

use super::clients::Client;
use super::pubsub::Broker;
use super::tracking::shared::Tracking;

/// The connection leaves when this guard is dropped.
pub(super) struct Memberships<'a> {
    pub(super) tracking: &'a Tracking,
    pub(super) broker: &'a Broker,
    pub(super) client: &'a Client,
    pub(super) connection: &'a mut Connection,
    pub(super) sessions: &'a RefCell<Sessions>,
}

impl Drop for Memberships<'_> {
    fn drop(&mut self) {
        self.connection.close(clock::now(), &mut self.sessions.borrow_mut());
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
    use ringfort_redis::connection::{self, Action, Limits};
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
        let state = connection::Client { is_authenticated: true, ..connection::Client::default() };
        let limits = Limits { value_bytes_max: 1 << 20, request_bytes_max: 1 << 20 };
        let (connection, sessions) =
            (&mut Connection::new(state, limits), &RefCell::new(Sessions::new(1)));
        connection.input().extend_from_slice(b"SET k v\r\n");
        let sent =
            (0..9).find_map(|_| match connection.poll(now, &mut sessions.borrow_mut(), &|_| 0) {
                Action::Send { request, .. } => Some(request.session),
                _ => None,
            });
        let task = AssertUnwindSafe(move || {
            let _memberships = Memberships { tracking, broker, client, connection, sessions };
            panic!("a broken invariant");
        });
        assert!(catch_unwind(task).is_err());
        assert_eq!(is_member(), (false, false));
        assert_eq!(Some(sessions.borrow_mut().borrow(0).id), sent);
    }
}
