//! The causes of refusals. Programs decide by a refusal's code and cause, and never by its text.

use std::fmt;

use crate::Code;

/// Tells apart refusals that have the same [`Code`] and need different reactions.
///
/// Its name travels between nodes and in problem documents, and is a part of the public interface.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// No leader of the shard is known or can be reached.
    NoLeader,
    /// A restore has closed the range, so an attempt on another node would be refused too.
    Restoring,
    /// The cluster is a mirror, or has been fenced.
    NotPrimary {
        /// The address of the primary, if it is known.
        address: Option<String>,
    },
    /// The operation needs a newer version on some node, or a finished upgrade.
    NeedsUpgrade,
    /// An increment found a value that is not a number.
    NotANumber,
    /// The result of an increment would not fit into 64 bits.
    Overflow,
    /// The result of an increment would be outside its bounds.
    OutOfBounds,
    /// Another runner or command changed the mirror first.
    Overtaken,
    /// The cluster that a backup or a mirror was reading has been replaced by another cluster.
    SourceReplaced,
    /// The source of a mirror has lost writes that the mirror has, as after a start from a copy of its disk.
    SourceRolledBack,
    /// Another cluster answers at the address of a primary's mirror.
    MirrorReplaced,
    /// The other cluster of a mirror does not accept this cluster's credentials.
    PeerDenied,
    /// A long Redis program holds the database.
    DatabaseBusy,
    /// The write does not fit into the quota of its prefix.
    QuotaExceeded,
    /// The request has not confirmed that it may evict keys, replace a mirror, or give up the tolerance of a zone's loss.
    NeedsConfirmation,
    /// The consumer group of a claim, or its stream, has been deleted.
    GroupDeleted,
}

impl Cause {
    /// Every cause, without an address.
    pub const ALL: [Self; 16] = [
        Self::NoLeader,
        Self::Restoring,
        Self::NotPrimary { address: None },
        Self::NeedsUpgrade,
        Self::NotANumber,
        Self::Overflow,
        Self::OutOfBounds,
        Self::Overtaken,
        Self::SourceReplaced,
        Self::SourceRolledBack,
        Self::MirrorReplaced,
        Self::PeerDenied,
        Self::DatabaseBusy,
        Self::QuotaExceeded,
        Self::NeedsConfirmation,
        Self::GroupDeleted,
    ];

    /// The cause of a cluster that is not the primary. An empty address means that none is known.
    #[must_use]
    pub fn not_primary(address: &str) -> Self {
        Self::NotPrimary { address: (!address.is_empty()).then(|| address.to_owned()) }
    }

    /// The name in messages and problem documents.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name_and_code().0
    }

    /// The code of a refusal with this cause. A write in doubt may get `unavailable` instead.
    #[must_use]
    pub fn code(&self) -> Code {
        self.name_and_code().1
    }

    /// The cause of a refusal that arrived from another process with the members `cause` and `primary`. A name that only a later version
    /// knows gives `None`.
    #[must_use]
    pub fn received(name: Option<&str>, primary: Option<&str>) -> Option<Self> {
        let name = name?;
        Self::ALL.into_iter().find(|cause| cause.name() == name).map(|cause| match cause {
            Self::NotPrimary { .. } => Self::not_primary(primary.unwrap_or_default()),
            cause => cause,
        })
    }

    fn name_and_code(&self) -> (&'static str, Code) {
        match self {
            Self::NoLeader => ("no_leader", Code::Unavailable),
            Self::Restoring => ("restoring", Code::Unavailable),
            Self::NotPrimary { .. } => ("not_primary", Code::NotPrimary),
            Self::NeedsUpgrade => ("needs_upgrade", Code::Conflict),
            Self::NotANumber => ("not_a_number", Code::Conflict),
            Self::Overflow => ("overflow", Code::Conflict),
            Self::OutOfBounds => ("out_of_bounds", Code::PreconditionFailed),
            Self::Overtaken => ("overtaken", Code::Unavailable),
            Self::SourceReplaced => ("source_replaced", Code::HistoryGone),
            Self::SourceRolledBack => ("source_rolled_back", Code::HistoryGone),
            Self::MirrorReplaced => ("mirror_replaced", Code::Conflict),
            Self::PeerDenied => ("peer_denied", Code::Conflict),
            Self::DatabaseBusy => ("database_busy", Code::Timeout),
            Self::QuotaExceeded => ("quota_exceeded", Code::StorageFull),
            Self::NeedsConfirmation => ("needs_confirmation", Code::Conflict),
            Self::GroupDeleted => ("group_deleted", Code::Conflict),
        }
    }
}

/// The sentence that explains a cause. Do not reword it: clients and routers of version 0.4.0 compare these sentences, and the record of a
/// mirror stores some of them.
impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NOT_PRIMARY: &str = "this cluster is not the primary, and serves only stale reads";
        f.write_str(match self {
        Self::NoLeader => "no leader of the shard is known or can be reached",
        Self::Restoring => {
            "the range is closed while a backup is restored into it: see `ringfort cluster status`"
        }
        Self::NotPrimary { address: None } => NOT_PRIMARY,
        Self::NotPrimary { address: Some(address) } => {
            return write!(f, "{NOT_PRIMARY}: use {address}");
        }
        Self::NeedsUpgrade => "this operation needs a finished upgrade of all nodes",
        Self::NotANumber => {
            "the value is not a 64-bit decimal number without spaces, line end, plus or leading zeros"
        }
        Self::Overflow => "the result would not fit into 64 bits",
        Self::OutOfBounds => "the result would be below min or above max",
        Self::Overtaken => "another change of the mirror came first",
        Self::SourceReplaced => "the cluster was replaced by another one",
        Self::SourceRolledBack => {
            "the source has gone back to an earlier state, as from a copy of its disk"
        }
        Self::MirrorReplaced => {
            "another cluster answers at the address of the mirror: run `ringfort mirror stop` here, and start the mirror again"
        }
        Self::DatabaseBusy => "a long command, MULTI block or script holds the Redis database",
        Self::QuotaExceeded => "the write exceeds a quota",
        Self::NeedsConfirmation => "the change needs confirmation",
        Self::GroupDeleted => {
            "the consumer group or its stream has been deleted: to go on, create the group again, and restart its consumers"
        }
        Self::PeerDenied => {
            "set mirror.user and mirror.password_file to a user that has `backup` there"
        }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_received_by_its_name() {
        for cause in Cause::ALL {
            assert_eq!(Cause::received(Some(cause.name()), None), Some(cause));
        }
        assert_eq!(Cause::received(Some("new"), None), None);
        let received = Cause::received(Some("not_primary"), Some("a:1"));
        assert_eq!(received, Some(Cause::not_primary("a:1")));
    }

    #[test]
    fn the_sentences_are_those_of_the_release() {
        let released = [
            "no leader of the shard is known or can be reached",
            "the range is closed while a backup is restored into it: see `ringfort cluster status`",
            "this cluster is not the primary, and serves only stale reads",
            "this operation needs a finished upgrade of all nodes",
            "the value is not a 64-bit decimal number without spaces, line end, plus or leading zeros",
            "the result would not fit into 64 bits",
            "the result would be below min or above max",
            "another change of the mirror came first",
            "the cluster was replaced by another one",
            "the source has gone back to an earlier state, as from a copy of its disk",
            "another cluster answers at the address of the mirror: run `ringfort mirror stop` here, and start the mirror again",
            "set mirror.user and mirror.password_file to a user that has `backup` there",
        ];
        for (cause, released) in Cause::ALL.into_iter().zip(released) {
            assert_eq!(cause.to_string(), released);
        }
        let named = "this cluster is not the primary, and serves only stale reads: use https://a:1";
        assert_eq!(Cause::not_primary("https://a:1").to_string(), named);
    }
}
