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
    pub copies: Copies,
}

/// How many replicas have synced all writes of a connection, as their leaders have reported.
#[derive(Clone, Debug, Default)]
pub struct Copies {
    /// The latest report for each database, which also holds for the earlier writes of that database. 0: there is no report.
    by_database: Vec<u8>,
}

impl Copies {
    /// `None`: no leader has reported a write.
    #[must_use]
    pub fn fewest(&self) -> Option<u32> {
        self.reported().map(|(_, copies)| copies).min()
    }

    /// Each database for which a leader has reported a write, with its copies.
    pub fn reported(&self) -> impl Iterator<Item = (u32, u32)> {
        let all = self.by_database.iter().zip(0..);
        all.filter(|(copies, _)| **copies > 0)
            .map(|(copies, database)| (database, (*copies).into()))
    }

    /// Takes [`RedisAnswer::copies`](ringfort_request::redis::RedisAnswer::copies).
    #[inline]
    pub fn note(&mut self, database: u32, copies: u32) {
        if copies > 0 {
            let position = database as usize;
            self.by_database.resize(self.by_database.len().max(position + 1), 0);
            self.by_database[position] = copies.try_into().unwrap_or(u8::MAX);
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_write_vouches_only_for_the_earlier_writes_of_its_own_database() {
        let mut copies = Copies::default();
        let steps = [(0, 0), (0, 1), (0, 2), (0, 0), (1, 3), (1, 3), (2, 1), (2, 3), (0, 3)];
        let fewest = steps.map(|(database, count)| {
            copies.note(database, count);
            copies.fewest().unwrap_or(0)
        });
        assert_eq!(fewest, [0, 1, 2, 2, 2, 2, 1, 2, 3]);
    }
}
