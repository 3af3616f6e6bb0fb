//! What a caller may do: verbs, some of them on prefixes of keys.

use bytes::Bytes;

/// A kind of operation. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Get and list keys.
    Read = 1,
    /// Put and delete keys.
    Write = 2,
    /// See and change nodes and settings.
    Cluster = 4,
    /// See and change users, roles and signing keys.
    Auth = 8,
    /// Create and restore backups.
    Backup = 16,
    /// Read metrics.
    Metrics = 32,
}

impl Verb {
    /// Every verb.
    pub const ALL: [Self; 6] =
        [Self::Read, Self::Write, Self::Cluster, Self::Auth, Self::Backup, Self::Metrics];

    /// The name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Cluster => "cluster",
            Self::Auth => "auth",
            Self::Backup => "backup",
            Self::Metrics => "metrics",
        }
    }

    /// Whether it is granted on a prefix.
    #[must_use]
    pub fn is_on_keys(self) -> bool {
        matches!(self, Self::Read | Self::Write)
    }
}

/// Verbs that a role allows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Grant {
    /// The keys that `read` and `write` apply to. `None`: the grant has neither.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub prefix: Option<Bytes>,
    #[prost(uint32, tag = "2")]
    verbs: u32,
}

impl Grant {
    /// A grant of verbs.
    pub fn new(prefix: Option<Bytes>, verbs: impl IntoIterator<Item = Verb>) -> Self {
        Self { prefix, verbs: verbs.into_iter().fold(0, |all, verb| all | verb as u32) }
    }

    pub fn verbs(&self) -> impl Iterator<Item = Verb> {
        Verb::ALL.into_iter().filter(|verb| self.has(*verb))
    }

    fn has(&self, verb: Verb) -> bool {
        self.verbs & verb as u32 != 0
    }
}

/// The union of grants.
#[derive(Debug)]
pub struct Rights {
    grants: Vec<Grant>,
    read: Prefixes,
    write: Prefixes,
}

impl Rights {
    /// The union of these grants.
    #[must_use]
    pub fn new(grants: Vec<Grant>) -> Self {
        let (read, write) = (Prefixes::of(&grants, Verb::Read), Prefixes::of(&grants, Verb::Write));
        Self { grants, read, write }
    }

    #[must_use]
    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    /// Whether a verb is allowed on every key that begins with `key`. Other verbs than `read` and `write` ignore the key.
    #[must_use]
    pub fn allows(&self, verb: Verb, key: &[u8]) -> bool {
        match verb {
            Verb::Read => self.read.covers(key),
            Verb::Write => self.write.covers(key),
            _ => self.grants.iter().any(|grant| grant.has(verb)),
        }
    }

    /// The readable prefixes that begin with a prefix, in order. They do not overlap.
    pub fn readable_within<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Bytes> {
        self.read.0.iter().filter(move |granted| granted.starts_with(prefix))
    }
}

/// Sorted, and none begins with another. So only the last one that is not above a key can be its prefix.
#[derive(Debug)]
struct Prefixes(Vec<Bytes>);

impl Prefixes {
    fn of(grants: &[Grant], verb: Verb) -> Self {
        let granted = grants.iter().filter(|grant| grant.has(verb));
        let mut prefixes: Vec<_> = granted.filter_map(|grant| grant.prefix.clone()).collect();
        prefixes.sort();
        prefixes.dedup_by(|longer, kept| longer.starts_with(kept));
        Self(prefixes)
    }

    fn covers(&self, key: &[u8]) -> bool {
        let not_above = self.0.partition_point(|prefix| &prefix[..] <= key);
        self.0[..not_above].last().is_some_and(|prefix| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_set_of_prefixes_allows_exactly_its_keys() {
        let all: [&[u8]; 9] = [b"b", b"", b"ab", b"a", b"aa", b"aba", b"a\xff", b"\xff", b"a\0"];
        for chosen in 0..1_u32 << all.len() {
            let granted = (0..all.len()).filter(|bit| chosen >> bit & 1 == 1).map(|bit| all[bit]);
            let grant = |prefix| Grant::new(Some(Bytes::from_static(prefix)), [Verb::Read]);
            let rights = Rights::new(granted.clone().map(grant).collect());
            for key in all {
                let expected = granted.clone().any(|prefix| key.starts_with(prefix));
                assert_eq!(rights.allows(Verb::Read, key), expected, "{rights:?} {key:?}");
                assert!(!rights.allows(Verb::Write, key) && !rights.allows(Verb::Auth, key));
            }
        }
    }
}
