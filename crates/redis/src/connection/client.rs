//! Who the client of a connection is, and what the client has chosen and may do.

use bytes::Bytes;
use ringfort_request::redis::keys;
use ringfort_request::redis::keys::DATABASES;

use crate::reply::Protocol;
use crate::tracking::options::Options;

/// The state of a connection that commands of the host read and change.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub database: u32,
    pub protocol: Protocol,
    /// Until this is true, only public commands are accepted, and they must be short.
    pub is_authenticated: bool,
    /// `None`: the user may read and write every key.
    pub grants: Option<ringfort_request::redis::Grants>,
    /// The name of the user. Empty: the anonymous user.
    pub user: Bytes,
    /// The number of channels and patterns to which the client has subscribed.
    pub subscriptions: usize,
    /// Whether the cluster's feature level is too low for functions.
    pub lacks_functions: bool,
    /// `None`: tracking is off.
    pub tracking: Option<Box<Options>>,
}

impl Client {
    /// Whether the user may read a Ringfort key or channel.
    #[must_use]
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.grants.as_ref().is_none_or(|it| it.read.iter().any(|prefix| key.starts_with(prefix)))
    }

    /// Whether the user may read any key of a database.
    pub(crate) fn has_grant_in(&self, database: u32) -> bool {
        self.grants.as_ref().is_none_or(|grants| {
            let all = keys::key(database, b"");
            grants.read.iter().any(|prefix| prefix.starts_with(&all) || all.starts_with(prefix))
        })
    }

    /// Whether the user may read and write every key of every database.
    pub(super) fn may_flush_all(&self) -> bool {
        let covers_all = |prefixes: &[Bytes]| {
            let mut databases = (0..DATABASES).map(|database| keys::key(database, b""));
            databases.all(|all| prefixes.iter().any(|prefix| all.starts_with(prefix)))
        };
        self.grants.as_ref().is_none_or(|it| covers_all(&it.read) && covers_all(&it.write))
    }
}
