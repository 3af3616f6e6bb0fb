//! What all connections of a client share: TLS settings, credentials, and the rule for when a connection is replaced.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use tokio::time::Instant;

use super::arrivals::Arrivals;
use super::protocol::Protocol;
use crate::security::{Credentials, Security};
use crate::tls::Tls;

/// The maximum idle time of a connection. Servers and proxies close idle connections after a minute or more, and a request that is sent at
/// that moment is lost.
const IDLE_TIME_MAX: Duration = Duration::from_secs(50);
/// The default of the maximum age of a connection.
pub(crate) const AGE_DEFAULT: Duration = Duration::from_secs(60);

/// What all pools of a client share. Values are replaced as a whole, so a poisoned lock is usable.
pub(crate) struct Shared {
    tls: RwLock<Option<Tls>>,
    /// How often the TLS settings were replaced.
    generation: AtomicU64,
    credentials: RwLock<Option<Credentials>>,
    age_max: Duration,
    pub(crate) protocol: Protocol,
    /// Only a gateway may have this.
    pub(crate) arrivals: Option<Arrivals>,
}

impl Shared {
    pub(crate) fn new(security: Security, age_max: Duration) -> Self {
        let (tls, credentials) = (RwLock::new(security.tls), RwLock::new(security.credentials));
        let (generation, protocol) = (AtomicU64::new(0), Protocol::Http1);
        Self { tls, generation, credentials, age_max, protocol, arrivals: None }
    }

    /// The lifetime of a new connection. This must be called before its TLS settings are read.
    pub(crate) fn lifetime(&self) -> Lifetime {
        // Connections that were made together do not end together. Without random bits, only this jitter is missing.
        let fraction = f64::from(getrandom::u32().unwrap_or_default()) / f64::from(u32::MAX);
        let expires = Instant::now() + self.age_max.mul_f64(1.0 - fraction / 2.0);
        Lifetime { expires, generation: self.generation.load(Ordering::Acquire) }
    }

    /// Whether a connection that was last used at `used` may take another request.
    pub(crate) fn is_usable(&self, lifetime: Lifetime, used: Instant, now: Instant) -> bool {
        now < lifetime.expires.min(used + IDLE_TIME_MAX)
            && lifetime.generation == self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn tls(&self) -> Option<Tls> {
        self.tls.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_tls(&self, tls: Tls) {
        *self.tls.write().unwrap_or_else(PoisonError::into_inner) = Some(tls);
        self.generation.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.credentials.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_credentials(&self, credentials: Option<Credentials>) {
        *self.credentials.write().unwrap_or_else(PoisonError::into_inner) = credentials;
    }
}

/// When a connection is replaced.
#[derive(Clone, Copy)]
pub(crate) struct Lifetime {
    /// It takes no request after this time.
    expires: Instant,
    /// The generation of the TLS settings that it was made with.
    generation: u64,
}
