//! The options of a restore: which point is restored, into which cluster and range, and how fast.

use std::time::Duration;

use bytes::Bytes;

use crate::{Choice, EncryptionKey, Host, Observer, Target};

/// What is restored, and where.
#[derive(Clone)]
pub struct Restore<'a> {
    /// The cluster that is written.
    pub host: &'a dyn Host,
    /// Where the backup is.
    pub source: &'a Target,
    /// A directory for the local copy of the point. Without a copy the source is read twice, and a backup that retention may delete
    /// cannot replace keys.
    pub spool: Option<&'a Target>,
    /// Which point.
    pub choice: Choice,
    /// The keys with which the backup may be encrypted. Empty: it is not encrypted.
    pub keys: &'a [EncryptionKey],
    /// Only keys and streams with this prefix. Empty: all.
    pub prefix: Bytes,
    /// It takes the place of the prefix.
    pub into: Option<Bytes>,
    /// What the range has is deleted.
    pub replaces: bool,
    /// Users, roles, settings and quotas are restored too.
    pub with_users: bool,
    /// Keys, messages and delays get the time that they had left at the point, however old the point is.
    pub with_expired: bool,
    /// It continues an interrupted restore, whose point and options count.
    pub resumes: bool,
    /// The most bytes of keys and values that it writes in a second.
    pub rate: Option<u64>,
    /// How long a call is repeated.
    pub retry_timeout: Duration,
    /// Takes the events.
    pub observer: Observer<'a>,
}
