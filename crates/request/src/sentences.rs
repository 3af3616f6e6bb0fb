//! The sentences that released programs compare. This is the only module that reads the text of a refusal.
//!
//! Version 0.2.0 has no [`Cause`], and decides by these sentences. So a refusal with a cause still has its sentence, and a refusal that
//! arrives without a cause gets the one that its sentence stands for. Two released formats have room only for a text: the client
//! library's `Refusal`, and the stored problem of a mirror. [`carry`] puts a cause into those.
//!
//! Do not reword anything here.

use std::borrow::Cow;

use crate::{Cause, Code};

const NOT_PRIMARY: &str = "this cluster is not the primary, and serves only stale reads";
const PRIMARY_IS: &str = ": use ";
const KEY_UNAVAILABLE: &str = "This key is unavailable: ";
const KEYS_UNAVAILABLE: &str = "Some of these keys are unavailable: ";
const KEY_ELECTS: &str = "This key has no leader at the moment: its replicas elect one. Try again.";
const KEYS_ELECT: &str =
    "Some of these keys have no leader at the moment: their replicas elect one. Try again.";

/// Begins a refusal with [`Cause::NeedsUpgrade`]. Released routers look for the word "upgrade".
pub const NEEDS_UPGRADE: &str = "this operation needs a finished upgrade of all nodes";
/// The text of a refusal with [`Cause::NeedsUpgrade`] for a watch.
pub const WATCH_NEEDS_UPGRADE: &str = "a watch needs feature level 5: finish the upgrade";
/// The text of a refusal with [`Cause::NeedsUpgrade`] for users and roles.
pub const ACCOUNTS_NEED_UPGRADE: &str = "all nodes must run a version with authentication";
/// What the client library says of a server that is too old for an operation.
pub const SERVER_NEEDS_UPGRADE: &str = "does not know this operation: upgrade it";

/// The sentence that stands for a cause.
#[must_use]
pub fn of(cause: &Cause) -> Cow<'static, str> {
    Cow::Borrowed(match cause {
        Cause::NoLeader => "no leader of the shard is known or can be reached",
        Cause::Restoring => {
            "the range is closed while a backup is restored into it: see `ringfort cluster status`"
        }
        Cause::NotPrimary { address: None } => NOT_PRIMARY,
        Cause::NotPrimary { address: Some(address) } => {
            return format!("{NOT_PRIMARY}{PRIMARY_IS}{address}").into();
        }
        Cause::NeedsUpgrade => NEEDS_UPGRADE,
        Cause::NotANumber => {
            "the value is not a 64-bit decimal number without spaces, line end, plus or leading zeros"
        }
        Cause::Overflow => "the result would not fit into 64 bits",
        Cause::OutOfBounds => "the result would be below min or above max",
        Cause::Overtaken => "another change of the mirror came first",
        Cause::SourceReplaced => "the cluster was replaced by another one",
        Cause::SourceRolledBack => {
            "the source has gone back to an earlier state, as from a copy of its disk"
        }
        Cause::MirrorReplaced => {
            "another cluster answers at the address of the mirror: run `ringfort mirror stop` here, and start the mirror again"
        }
        Cause::DatabaseBusy => "a long command, MULTI block or script holds the Redis database",
        Cause::QuotaExceeded => "the write exceeds a quota",
        Cause::NeedsConfirmation => "the change needs confirmation",
        Cause::GroupDeleted => {
            "the consumer group or its stream has been deleted: to go on, create the group again, and restart its consumers"
        }
        Cause::PeerDenied => {
            "set mirror.user and mirror.password_file to a user that has `backup` there"
        }
    })
}

/// What a client is told for [`Cause::NoLeader`]. `missing` describes the replicas that an election lacks.
#[must_use]
pub fn no_leader(is_one_key: bool, missing: Option<&str>) -> Cow<'static, str> {
    match (is_one_key, missing) {
        (true, Some(missing)) => format!("{KEY_UNAVAILABLE}{missing}").into(),
        (false, Some(missing)) => format!("{KEYS_UNAVAILABLE}{missing}").into(),
        (true, None) => KEY_ELECTS.into(),
        (false, None) => KEYS_ELECT.into(),
    }
}

/// Whether a text has the sentence of a cause.
#[must_use]
pub fn names(text: &str, cause: &Cause) -> bool {
    let (sentence, begins) =
        (&*of(cause), |all: &[&str]| all.iter().any(|it| text.starts_with(it)));
    match cause {
        Cause::NoLeader => {
            begins(&[sentence, KEY_UNAVAILABLE, KEYS_UNAVAILABLE, KEY_ELECTS, KEYS_ELECT])
        }
        Cause::NeedsUpgrade => {
            begins(&[sentence, WATCH_NEEDS_UPGRADE, ACCOUNTS_NEED_UPGRADE])
                || text.contains(SERVER_NEEDS_UPGRADE)
        }
        Cause::Restoring
        | Cause::Overtaken
        | Cause::SourceRolledBack
        | Cause::NotPrimary { .. } => begins(&[sentence]),
        Cause::NotANumber
        | Cause::Overflow
        | Cause::OutOfBounds
        | Cause::SourceReplaced
        | Cause::MirrorReplaced
        | Cause::DatabaseBusy
        | Cause::QuotaExceeded
        | Cause::NeedsConfirmation
        | Cause::GroupDeleted
        | Cause::PeerDenied => text.contains(sentence),
    }
}

/// The cause of a refusal that has only a code and a text.
#[must_use]
pub fn cause_of(code: Code, text: &str) -> Option<Cause> {
    // The released codes lack `not_primary`, so the client library has it as a conflict.
    if matches!(code, Code::NotPrimary | Code::Conflict)
        && let Some(rest) = text.strip_prefix(NOT_PRIMARY)
    {
        return Some(Cause::not_primary(rest.strip_prefix(PRIMARY_IS).unwrap_or_default()));
    }
    Cause::ALL.into_iter().find(|cause| cause.code() == code && names(text, cause))
}

/// The text for a format that has no field for the cause: the given text if that names the cause, and otherwise the cause's sentence.
#[must_use]
pub fn carry(cause: Option<&Cause>, text: Cow<'static, str>) -> Cow<'static, str> {
    cause.filter(|cause| !names(&text, cause)).map_or(text, of)
}

/// Whether an `invalid_argument` is what version 0.1.0 says about a parameter, a member or an operation that came later.
#[must_use]
pub fn is_unknown_to_release(text: &str) -> bool {
    const WORDS: [&str; 5] = [
        "\"delimiter\"",
        "\"reverse\"",
        "\"keep\"",
        "unknown field",
        r#"one of ["get", "put", "delete"]"#,
    ];
    WORDS.iter().any(|words| text.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(of(&cause), released);
            assert_eq!(cause_of(cause.code(), released), Some(cause));
        }
        let named = "this cluster is not the primary, and serves only stale reads: use https://a:1";
        assert_eq!(of(&Cause::not_primary("https://a:1")), named);
    }

    #[test]
    fn a_text_carries_every_cause() {
        for cause in Cause::ALL.into_iter().chain([Cause::not_primary("https://a:1")]) {
            let text = carry(Some(&cause), "some other words".into());
            assert_eq!(cause_of(cause.code(), &text), Some(cause));
        }
    }

    #[test]
    fn an_explanation_is_kept() {
        for is_one_key in [true, false] {
            for text in [no_leader(is_one_key, None), no_leader(is_one_key, Some("Start b."))] {
                assert_eq!(carry(Some(&Cause::NoLeader), text.clone()), text);
            }
        }
    }

    #[test]
    fn a_sentence_that_a_refusal_only_quotes_is_no_cause() {
        let quoted = format!("the parameter {:?} is unknown", of(&Cause::Overflow));
        assert_eq!(cause_of(Code::InvalidArgument, &quoted), None);
        let foreign = format!("the other cluster: {}", of(&Cause::NoLeader));
        assert_eq!(cause_of(Code::Unavailable, &foreign), None);
    }
}
