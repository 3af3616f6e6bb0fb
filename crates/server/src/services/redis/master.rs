//! The names and the address under which this node appears as a master to the clients of `SENTINEL`.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringfort_types::Monotonic;

use crate::options::ServerOptions;

/// How long a client may take to connect to the master that its Sentinel has named. Some clients load their certificates in that time.
const CONNECT_TIME: Duration = Duration::from_secs(2);

pub(super) struct Master {
    /// The names that `SENTINEL MASTERS` lists.
    pub(super) names: Vec<String>,
    /// `listen.advertise_redis`.
    advertised: Option<(String, u16)>,
    /// The host of `listen.advertise_client`, if that host also leads to `listen.redis`.
    client_host: Option<String>,
    has_listener: bool,
    /// The address of the listener's socket, once the node serves Redis clients.
    pub(super) listening: OnceLock<SocketAddr>,
    /// The [`Monotonic`] time until which clients that were sent to this node may still connect.
    expects_until: AtomicU64,
}

impl Master {
    pub(super) fn new(options: &ServerOptions) -> Self {
        let listen = &options.listen;
        let split = |address: &Option<String>| {
            let (host, port) = address.as_deref()?.rsplit_once(':')?;
            Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
        };
        let is_beside = listen
            .redis
            .is_some_and(|it| it.ip().is_unspecified() || it.ip() == listen.client.ip());
        Self {
            names: options.server.sentinel_names.clone(),
            advertised: split(&listen.advertise_redis),
            client_host: split(&listen.advertise_client)
                .filter(|_| is_beside)
                .map(|(host, _)| host),
            has_listener: listen.redis.is_some(),
            listening: OnceLock::new(),
            expects_until: AtomicU64::new(0),
        }
    }

    /// The answer to another node that asks for this node's address. Empty: the node has no listener. `None`: the listener is starting.
    pub(super) fn answer(&self) -> Option<String> {
        if !self.has_listener {
            return Some(String::new());
        }
        let (host, port) = self.address(*self.listening.get()?);
        Some(format!("{host}:{port}"))
    }

    /// The address to which a client is sent. The node then expects that client to connect.
    pub(super) fn invite(&self, now: Monotonic, local: SocketAddr) -> (String, u16) {
        self.expects_until.fetch_max((now + CONNECT_TIME).0, Ordering::Relaxed);
        self.address(local)
    }

    /// How much longer clients that were sent to this node may take to connect.
    pub(super) fn expects_clients_for(&self, now: Monotonic) -> Duration {
        Duration::from_nanos(self.expects_until.load(Ordering::Relaxed).saturating_sub(now.0))
    }

    /// The host and the port for a client whose connection has arrived at the address `local`.
    fn address(&self, local: SocketAddr) -> (String, u16) {
        let ip = local.ip().to_canonical();
        // A loopback address is useless to a client that has come from elsewhere.
        let is_loopback = |host: &str| {
            host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
        };
        let named = self.client_host.clone().filter(|host| ip.is_loopback() || !is_loopback(host));
        self.advertised
            .clone()
            .unwrap_or_else(|| (named.unwrap_or_else(|| ip.to_string()), local.port()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_gets_an_address_that_leads_to_the_redis_port() {
        for (redis, advertised, client, local, expected) in [
            ("0.0.0.0:6379", None, None, "10.0.0.7:6379", ("10.0.0.7", 6379)),
            (
                "0.0.0.0:6379",
                None,
                Some("a.example.org:7400"),
                "10.0.0.7:6379",
                ("a.example.org", 6379),
            ),
            ("0.0.0.0:6379", None, Some("127.0.0.1:7410"), "10.0.0.7:6379", ("10.0.0.7", 6379)),
            (
                "10.1.0.7:6379",
                None,
                Some("a.example.org:7400"),
                "10.1.0.7:6379",
                ("10.1.0.7", 6379),
            ),
            ("[::]:6379", None, None, "[::ffff:10.0.0.7]:6379", ("10.0.0.7", 6379)),
            (
                "[::]:6379",
                Some("[fd00::7]:16379"),
                Some("a:7400"),
                "[::1]:6379",
                ("fd00::7", 16379),
            ),
        ] {
            let mut options = ServerOptions::default();
            options.listen.redis = redis.parse().ok();
            options.listen.advertise_redis = advertised.map(String::from);
            options.listen.advertise_client = client.map(String::from);
            let (host, port) = Master::new(&options).address(local.parse().unwrap());
            assert_eq!((host.as_str(), port), expected);
        }
    }
}
