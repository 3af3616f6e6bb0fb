//! The open Redis connections of one worker, as other tasks see them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use ringfort_redis::Protocol;
use ringfort_request::Principal;
use ringfort_types::Monotonic;
use tokio::sync::Notify;

use super::login::Login;
use crate::metrics::redis::RedisMetrics;

/// What `CLIENT LIST` says about a connection.
#[derive(Clone, Debug)]
pub(super) struct Description {
    /// Unique within the node's process.
    pub(super) id: u64,
    pub(super) address: SocketAddr,
    pub(super) local_address: SocketAddr,
    pub(super) opened: Monotonic,
    pub(super) active: Monotonic,
    pub(super) user: Principal,
    pub(super) name: String,
    pub(super) library_name: String,
    pub(super) library_version: String,
    pub(super) database: u32,
    pub(super) protocol: Protocol,
    pub(super) command: &'static str,
}

impl Description {
    pub(super) fn new(id: u64, addresses: (SocketAddr, SocketAddr), now: Monotonic) -> Self {
        Self {
            id,
            address: addresses.0,
            local_address: addresses.1,
            opened: now,
            active: now,
            user: Principal::default(),
            name: String::new(),
            library_name: String::new(),
            library_version: String::new(),
            database: 0,
            protocol: Protocol::Resp2,
            command: "NULL",
        }
    }

    /// Redis calls the anonymous user `default`.
    pub(super) fn user(&self) -> &str {
        Some(self.user.as_str()).filter(|name| !name.is_empty()).unwrap_or("default")
    }
}

/// One open connection.
pub(super) struct Client {
    pub(super) description: RefCell<Description>,
    pub(super) login: Login,
    /// Ends the connection's wait for input.
    pub(super) wake: Notify,
    /// The connection answers what it has begun, and closes.
    pub(super) must_close: Cell<bool>,
}

impl Client {
    pub(super) fn close(&self) {
        self.must_close.set(true);
        self.wake.notify_one();
    }
}

#[derive(Default)]
pub(crate) struct Clients {
    pub(super) open: RefCell<BTreeMap<u64, Rc<Client>>>,
    pub(super) counters: RefCell<RedisMetrics>,
}

impl Clients {
    pub(crate) fn metrics(&self) -> RedisMetrics {
        RedisMetrics {
            connections: self.open.borrow().len() as u64,
            ..self.counters.borrow().clone()
        }
    }

    /// Lists a connection until the result is dropped.
    pub(super) fn add(&self, description: Description, login: Login) -> Listed<'_> {
        let (id, description) = (description.id, RefCell::new(description));
        let client = Rc::new(Client {
            description,
            login,
            wake: Notify::new(),
            must_close: Cell::default(),
        });
        self.open.borrow_mut().insert(id, Rc::clone(&client));
        Listed { clients: self, id, client }
    }
}

pub(super) struct Listed<'a> {
    clients: &'a Clients,
    id: u64,
    pub(super) client: Rc<Client>,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.clients.open.borrow_mut().remove(&self.id);
    }
}
