//! The guarantees of watches, streams and Redis functions, by name.

/// A guarantee, as in the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Within a connection, the changes of a key come once, and in the order of their versions.
    Ordered,
    /// No change is skipped, and the state has every key.
    Complete,
    /// No change is skipped between two connections.
    Resumable,
    /// What was acknowledged before the time of a progress has come before it.
    Progress,
    /// A change has the value that was written with its version.
    Genuine,
    /// A consumer finishes each message.
    AtLeastOnce,
    /// A message is delivered again only after its lease, and not after its acknowledgement.
    Leased,
    /// No message is delivered during its delay or its backoff, or to a group that starts after it.
    NotEarly,
    /// A message is dead after exactly as many failed deliveries as its group allows.
    DeliveryLimit,
    /// A message that is removed before a group has finished it counts once as missed by that group.
    MissedAreCounted,
    /// Retention removes the messages that every group has finished, and no others.
    Retained,
    /// A function runs no library that was replaced before the call, and none whose load was refused.
    NewestLibrary,
}

impl Guarantee {
    /// Its name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ordered => "ordered",
            Self::Complete => "complete",
            Self::Resumable => "resumable",
            Self::Progress => "progress",
            Self::Genuine => "genuine",
            Self::AtLeastOnce => "at_least_once",
            Self::Leased => "leased",
            Self::NotEarly => "not_early",
            Self::DeliveryLimit => "delivery_limit",
            Self::MissedAreCounted => "missed_are_counted",
            Self::Retained => "retained",
            Self::NewestLibrary => "newest_library",
        }
    }

    pub(crate) fn broken(self, what: String) -> Result<(), Breach> {
        Err(Breach { guarantee: self, what })
    }
}

/// A guarantee was not kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Breach {
    /// Which one.
    pub guarantee: Guarantee,
    /// What was observed.
    pub what: String,
}
