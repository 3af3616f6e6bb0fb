//! Decides the role of a cluster that is recovered from a lost majority.
//!
//! The surviving replicas may be from different times, and the first shard with the record may be lost. Every shard therefore keeps a copy
//! of the record, and the epoch of its last step. Epochs order all that knowledge, so the highest epoch is the newest.
//!
//! | newest knowledge | the cluster starts as |
//! | --- | --- |
//! | mirror | a broken mirror |
//! | former primary | a fenced former primary |
//! | primary, and an intact shard proves that no later change of roles has ended | a primary |
//! | primary without that proof, or fenced for an unknown reason | unconfirmed: it refuses writes until it has asked the other cluster |
//! | none, and no data or intact shard | unconfirmed: the survivors may have missed `mirror start`, which only an operator can know |

use prost::Message;
use ringfort_request::{
    Code, CompleteCut, MirrorAnswer, MirrorShard, NewRole, Origin, Refusal, ShardRole,
    StoredRecord, version_at,
};

use crate::record::{Halt, Met, Peer, Record, State, UNKNOWN_TIME};
use crate::status::UNKNOWN_ROLE;

/// Far more epochs than the lost nodes can have used without the survivors.
const EPOCH_JUMP: u64 = 1 << 32;

/// What the survivors of a cluster know about its part in a mirror.
#[derive(Clone, Debug, Default)]
pub struct Survivors<'a> {
    /// The state of every surviving replica, however old it is.
    pub replicas: Vec<&'a MirrorAnswer>,
    /// Whether a quorum of the first shard has survived. The record then stays as it is.
    pub is_first_intact: bool,
    /// Whether a quorum of any shard has survived.
    pub is_any_intact: bool,
    /// Whether the lost nodes could have started a mirror in the state that the survivors know, which requires that it has no data.
    pub could_start_mirror: bool,
}

/// The role of a recovered cluster, as the plan of the recovery stores it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RecoveredRole {
    /// The record with which the cluster continues.
    #[prost(message, required, tag = 1)]
    record: StoredRecord,
    /// Whether the record is new. Otherwise the first shard has it already.
    #[prost(bool, tag = 2)]
    is_new: bool,
    /// The role of each rebuilt or emptied shard that would otherwise accept writes. `None` if the cluster is the primary.
    #[prost(message, optional, tag = 3)]
    pub closed_as: Option<NewRole>,
}

impl RecoveredRole {
    /// Decides the role. `None` if nothing suggests a part in a mirror.
    ///
    /// # Errors
    /// The newest record cannot be read.
    pub fn decide(survivors: &Survivors<'_>, unix_ms: u64) -> Result<Option<Self>, Refusal> {
        let replicas = || survivors.replicas.iter();
        let stored = replicas().map(|replica| &replica.record).max_by_key(|record| record.epoch);
        let shard = replicas().map(|replica| &replica.shard).max_by_key(|shard| recency(shard));
        let (Some(stored), Some(shard)) = (stored, shard) else {
            return Ok(Self::without_knowledge(survivors));
        };
        if stored.epoch == 0 && shard.epoch == 0 && shard.role() == ShardRole::Primary {
            return Ok(Self::without_knowledge(survivors));
        }
        let mut record = Record::of(stored)?;
        if survivors.is_first_intact {
            let closed_as = closed_as(&record);
            return Ok(Some(Self { record: stored.clone(), is_new: false, closed_as }));
        }
        if shard.epoch > stored.epoch || stored.epoch == 0 {
            record = advanced_to(&record, shard, unix_ms);
        }
        let record = continued(&record, survivors.is_any_intact);
        let epoch = stored.epoch.max(shard.epoch).saturating_add(EPOCH_JUMP);
        let stored = StoredRecord { epoch, content: record.encode_to_vec().into() };
        Ok(Some(Self { record: stored, is_new: true, closed_as: closed_as(&record) }))
    }

    /// The start of a mirror passes through every shard, so an intact shard would know of it.
    fn without_knowledge(survivors: &Survivors<'_>) -> Option<Self> {
        let record = Record::default().unconfirmed();
        (survivors.could_start_mirror && !survivors.is_any_intact).then(|| Self {
            record: StoredRecord { epoch: EPOCH_JUMP, content: record.encode_to_vec().into() },
            is_new: true,
            closed_as: closed_as(&record),
        })
    }

    /// Whether the survivors cannot tell if their cluster was a mirror.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        Record::of(&self.record).is_ok_and(|record| record.has_unknown_role())
    }

    /// The record that each rebuilt or emptied shard stores.
    #[must_use]
    pub fn new_record(&self) -> Option<&StoredRecord> {
        self.is_new.then_some(&self.record)
    }

    /// The role as `GET /v1/mirror` names it, and what the operator has to do after the recovery.
    ///
    /// # Errors
    /// The record cannot be read.
    pub fn advice(&self) -> Result<(&'static str, String), Refusal> {
        let record = Record::of(&self.record)?;
        let other = record.peer_url();
        let advice = match record.state() {
            _ if record.has_unknown_role() => format!("After the start, {UNKNOWN_ROLE}."),
            _ if record.is_unconfirmed() => format!(
                "This cluster was a primary as far as the survivors know, but its mirror {other} may have taken over since. It refuses writes until it has asked that cluster. If that cluster is lost, run `ringfort mirror promote --accept-loss` here. Otherwise see `ringfort mirror status` on both clusters."
            ),
            State::Superseded if record.missed_generations > 0 => format!(
                "This cluster is a former primary whose data is older than the last changes of roles, and it keeps refusing writes. If {other} is not the primary, promote that cluster. After the start, run `ringfort mirror rejoin --save-lost FILE` here."
            ),
            State::Superseded => format!(
                "This cluster is a former primary whose mirror {other} was promoted, and it keeps refusing writes. After the start, run `ringfort mirror rejoin --save-lost FILE` here."
            ),
            State::Serving | State::Opening | State::HandingOver if record.peer.is_none() => {
                "This cluster is a primary, and knows no mirror. If it has a mirror, run `ringfort mirror status` there after the start.".to_owned()
            }
            State::Serving | State::Opening | State::HandingOver => format!(
                "This cluster is a primary. Its mirror {other} stops following, and may have writes that this cluster has lost. After the start, run `ringfort mirror status` there."
            ),
            State::Following | State::HandedOver => format!(
                "This cluster is a mirror of {other}. It keeps refusing writes, and stops following. After the start, run `ringfort mirror resync` here to copy the primary again. If the primary is lost, run `ringfort mirror promote --accept-loss` instead."
            ),
            State::Starting | State::Clearing | State::Copying => format!(
                "This cluster is a mirror of {other} without a complete copy, and it keeps refusing writes. After the start, run `ringfort mirror resync` here to copy the primary again."
            ),
        };
        Ok((record.role_name(), advice))
    }
}

/// Orders the states of shards by age. Within one epoch, a shard applies its first cut after it was copied, and its last cut before it opens.
fn recency(shard: &MirrorShard) -> (u64, u8) {
    let step = match shard.role() {
        ShardRole::Copying => 0,
        ShardRole::Mirror => 1,
        ShardRole::Primary => 2,
        ShardRole::Fenced => 3,
    };
    // A shard that an earlier recovery has emptied and closed has no epoch, but knows more than a shard that has never had a role.
    (shard.epoch, if shard.epoch == 0 && shard.role() != ShardRole::Primary { 4 } else { step })
}

/// Brings a record up to the later role of a shard. The generation is the lowest one that the cluster can have reached.
fn advanced_to(old: &Record, shard: &MirrorShard, unix_ms: u64) -> Record {
    let was_primary = old.role_name() != "mirror";
    let is_known = old.peer.as_ref().is_some_and(|peer| peer.urls.contains(&shard.primary));
    // The generations of an earlier pair say nothing about a new one, and one that is too high would fence the real primary.
    let is_new_pair = was_primary && !is_known && !shard.primary.is_empty();
    let named = Peer { urls: vec![shard.primary.clone()], ..Peer::default() };
    let old = &match is_new_pair {
        true => Record { peer: Some(named), generation: 1, ..Record::default() },
        false => old.clone(),
    };
    let as_primary = match old.state() {
        State::Serving | State::Opening | State::HandingOver | State::Starting => old.generation,
        _ if old.is_unconfirmed() => old.generation,
        _ => old.promoted_generation(),
    };
    let as_mirror = |state: State| Record {
        state: state.into(),
        halt: if was_primary { Halt::None.into() } else { old.halt },
        generation: old.generation
            + old.missed_generations
            + u64::from(was_primary && !is_new_pair),
        missed_generations: 0,
        complete: CompleteCut { as_of_unix_ms: shard.as_of_unix_ms, ..CompleteCut::default() },
        ..old.clone()
    };
    match (shard.role(), old.state()) {
        (ShardRole::Mirror, _) => as_mirror(State::Following),
        (ShardRole::Copying, _) => as_mirror(State::Copying),
        (ShardRole::Fenced, State::Starting | State::Superseded) => old.clone(),
        (ShardRole::Fenced, _) => Record { generation: as_primary, ..old.unconfirmed() },
        // The start of a mirror was abandoned.
        (ShardRole::Primary, State::Starting) => {
            Record { peer: None, ..old.entering(State::Serving) }
        }
        (ShardRole::Primary, _) => Record {
            generation: as_primary,
            floor: version_at(unix_ms),
            complete: CompleteCut::default(),
            ..old.entering(State::Serving)
        },
    }
}

/// The record with which a cluster continues, if the first shard may have lost later records.
fn continued(last: &Record, is_any_intact: bool) -> Record {
    match last.state() {
        State::Serving | State::Opening if is_any_intact || last.peer.is_none() => last.clone(),
        // The end of a switchover changes only the record, so no other shard shows it.
        State::Serving | State::Opening | State::HandingOver => last.unconfirmed(),
        State::Superseded => last.fencing_again(),
        // An outdated record must not delete data.
        State::Starting | State::Clearing => last.entering(State::Copying).broken_by_recovery(),
        State::Copying | State::Following | State::HandedOver => last.broken_by_recovery(),
    }
}

/// Only a cluster that serves leaves its shards open. The last record of an intact first shard may still be lost, and all others can follow
/// the record of a mirror.
fn closed_as(record: &Record) -> Option<NewRole> {
    let role = match record.state() {
        State::Serving => return None,
        // Empty shards must not pass for the data of a primary, in a backup or in a stale read.
        _ if record.has_unknown_role() => ShardRole::Copying,
        State::Clearing | State::Copying | State::Following | State::HandedOver => {
            ShardRole::Copying
        }
        _ => ShardRole::Fenced,
    };
    let names_primary = record.role_name() != "primary";
    Some(NewRole {
        role: role.into(),
        primary: if names_primary { record.peer_url() } else { String::new() },
        as_of_unix_ms: match role {
            ShardRole::Fenced => UNKNOWN_TIME,
            _ => record.complete.as_of_unix_ms,
        },
        ..NewRole::default()
    })
}

/// Decides the role of an unconfirmed cluster by what the other cluster says.
///
/// # Errors
/// The answer does not decide it.
pub(crate) fn confirmed(
    record: &Record,
    met: &Met,
    own: &Origin,
    unix_ms: u64,
) -> Result<Record, Refusal> {
    let undecided = |why: &'static str| Err(Refusal::new(Code::Conflict, why));
    let (informed, theirs) = (record.informed_by(met, own), &met.record);
    let is_later = theirs.generation > record.generation;
    let superseded = || Ok(informed.superseded_by(theirs));
    match theirs.state() {
        _ if !informed.knows(&met.peer.origin.cluster_id) => {
            undecided("an unknown cluster answers at the address of its mirror")
        }
        State::Serving | State::Opening | State::HandingOver
            if theirs.generation >= record.generation =>
        {
            superseded()
        }
        _ if is_later && !theirs.knows(&own.cluster_id) => superseded(),
        _ if theirs.is_unconfirmed()
            || theirs.role_name() == "mirror" && theirs.recovery != met.peer.origin.recovery =>
        {
            undecided("the other cluster was recovered too")
        }
        // It may have read the end of the switchover, and be about to open. It no longer can once it is broken.
        State::Following if theirs.final_of > 0 && theirs.halt() == Halt::None => {
            undecided("the other cluster may be taking over in a switchover")
        }
        State::HandedOver if is_later => {
            undecided("the other cluster was the primary more recently, and has more of the data")
        }
        _ => Ok(Record { final_of: 0, ..informed.opening(informed.generation, 0, unix_ms) }),
    }
}

#[cfg(test)]
mod tests;
