//! The open Redis connections of one worker, as other tasks see them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringfort_redis::Protocol;
use ringfort_redis::connection::Status;
use ringfort_request::Principal;
use ringfort_types::{Monotonic, NodeNumber};

use super::login::Login;
use super::pubsub::Signals;
use crate::metrics::redis::RedisMetrics;

/// Gives ids to connections. The low 16 bits of an id are the node's number, so an id is unique in the cluster. The other bits count from a
/// random number, so that an id from before a restart names no new connection. JavaScript can represent the first 2^36 ids.
pub(super) struct Ids {
    node: NodeNumber,
    count: AtomicU64,
}

impl Ids {
    pub(super) fn new(node: NodeNumber, random: u64) -> Self {
        Self { node, count: AtomicU64::new((random >> 28) + 1) }
    }

    pub(super) fn next(&self) -> u64 {
        self.count.fetch_add(1, Ordering::Relaxed) << 16 | u64::from(self.node.0)
    }

    /// The node that has given an id.
    pub(super) fn node_of(id: u64) -> NodeNumber {
        let [low, high, ..] = id.to_le_bytes();
        NodeNumber(u16::from_le_bytes([low, high]))
    }
}

/// The two ends of a connection.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) client: SocketAddr,
    pub(super) local: SocketAddr,
}

/// What `CLIENT LIST` says about a connection.
#[derive(Clone, Debug)]
pub(super) struct Description {
    /// See [`Ids`].
    pub(super) id: u64,
    pub(super) address: SocketAddr,
    pub(super) local_address: SocketAddr,
    pub(super) opened: Monotonic,
    pub(super) active: Monotonic,
    pub(super) user: Principal,
    pub(super) name: String,
    pub(super) library_name: String,
    pub(super) library_version: String,
    /// The name for which the client has last asked `SENTINEL`.
    pub(super) master_name: Option<String>,
    pub(super) database: u32,
    pub(super) protocol: Protocol,
    /// The command that runs, or else the last command.
    pub(super) command: &'static str,
    pub(super) status: Status,
    /// The reply to `CLIENT GETREDIR`, and whether tracking is in the mode `BCAST`.
    pub(super) redirection: i64,
    pub(super) broadcasts: bool,
}

impl Description {
    pub(super) fn new(id: u64, addresses: Addresses, now: Monotonic) -> Self {
        Self {
            id,
            address: addresses.client,
            local_address: addresses.local,
            opened: now,
            active: now,
            user: Principal::default(),
            name: String::new(),
            library_name: String::new(),
            library_version: String::new(),
            master_name: None,
            database: 0,
            protocol: Protocol::Resp2,
            command: "NULL",
            status: Status::default(),
            redirection: -1,
            broadcasts: false,
        }
    }

    /// Redis calls the anonymous user `default`.
    pub(super) fn user(&self) -> &str {
        Some(self.user.as_str()).filter(|name| !name.is_empty()).unwrap_or("default")
    }
}

/// One open connection.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) description: RefCell<Description>,
    pub(super) login: Login,
    pub(super) signals: Arc<Signals>,
    /// Whether the connection's replies pass through a subscriber's mailbox.
    pub(super) has_mailbox: Cell<bool>,
    /// Whether the connection can get invalidations.
    pub(super) is_enrolled: Cell<bool>,
    /// Whether the connection has invalidations that its sender has not looked at.
    pub(super) has_due_mail: Cell<bool>,
    /// Whether a reply is on its way to the socket, so that invalidations have to wait.
    pub(super) has_open_reply: Cell<bool>,
    /// The connection answers what it has begun, and closes.
    pub(super) must_close: Cell<bool>,
    /// Whether the cluster was the primary when the listener last looked at this connection.
    pub(super) is_on_primary: Cell<bool>,
}

impl Client {
    pub(super) fn close(&self) {
        self.must_close.set(true);
        self.signals.wake.raise();
    }

    /// Waits for [`Self::close`]. Only the connection's own task may call this.
    pub(super) async fn until_closed(&self) {
        while !self.must_close.get() {
            self.signals.wake.wait().await;
        }
    }
}

#[derive(Default)]
pub(crate) struct Clients {
    pub(super) open: RefCell<BTreeMap<u64, Rc<Client>>>,
    pub(super) counters: RefCell<RedisMetrics>,
    /// The node stops. Each connection closes as soon as it has answered all commands that have arrived.
    pub(super) is_closing: Cell<bool>,
}

impl Clients {
    pub(crate) fn metrics(&self) -> RedisMetrics {
        let open = self.open.borrow();
        let blocked = open.values().filter(|client| client.description.borrow().status.is_blocked);
        RedisMetrics {
            connections: open.len() as u64,
            blocked: blocked.count() as u64,
            ..self.counters.borrow().clone()
        }
    }

    /// Lists a connection until the result is dropped.
    pub(super) fn add(&self, description: Description, login: Login) -> Listed<'_> {
        let (id, description) = (description.id, RefCell::new(description));
        let client = Rc::new(Client {
            description,
            login,
            id,
            signals: Arc::default(),
            has_mailbox: Cell::default(),
            is_enrolled: Cell::default(),
            has_due_mail: Cell::default(),
            has_open_reply: Cell::default(),
            must_close: Cell::default(),
            is_on_primary: Cell::default(),
        });
        self.open.borrow_mut().insert(id, Rc::clone(&client));
        Listed { clients: self, client }
    }
}

pub(super) struct Listed<'a> {
    clients: &'a Clients,
    pub(super) client: Rc<Client>,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.clients.open.borrow_mut().remove(&self.client.id);
    }
}
