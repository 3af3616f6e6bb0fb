//! The record of a cluster's part in a mirror, and what a cluster learns about the other one.

use prost::Message;
use ringfort_request::{Cause, Code, CompleteCut, Description, Origin, Refusal, StoredRecord};

use crate::problem;

/// The time of data whose age is unknown. A staleness that counts from 1970 is never too low.
pub(crate) const UNKNOWN_TIME: u64 = 0;

/// How many promotions of the other cluster a record remembers.
const PROMOTIONS_MAX: usize = 16;

/// What the cluster is, or is becoming.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum State {
    /// The cluster is a primary.
    Serving = 0,
    /// The cluster is fenced while the runner verifies that the cluster is empty.
    Starting = 1,
    Clearing = 2,
    Copying = 3,
    Following = 4,
    /// The cluster is becoming a primary, or is returning to that role after a fence.
    Opening = 5,
    /// The cluster is fenced during a switchover, until its mirror has the final cut.
    HandingOver = 6,
    /// The cluster has become a mirror in a switchover, and waits until the other cluster serves.
    HandedOver = 7,
    /// The cluster is fenced because the other cluster was promoted. This cluster may have writes that the promoted cluster lacks.
    /// Together with [`Halt::Stopped`], a recovered cluster does not know yet whether that has happened.
    Superseded = 8,
}

/// Why a mirror does not go on. Only a command ends that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Halt {
    None = 0,
    Stopped = 1,
    Broken = 2,
}

/// The other cluster of a mirrored pair.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Peer {
    #[prost(string, repeated, tag = 1)]
    pub(crate) urls: Vec<String>,
    #[prost(message, required, tag = 2)]
    pub(crate) origin: Origin,
    /// The addresses that the cluster's nodes advertise, for the case that none of `urls` answers.
    #[prost(string, repeated, tag = 3)]
    pub(crate) node_urls: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[expect(clippy::struct_excessive_bools, reason = "the flags of a stored format are independent")]
pub(crate) struct Record {
    #[prost(enumeration = "State", tag = 1)]
    pub(crate) state: i32,
    #[prost(enumeration = "Halt", tag = 2)]
    pub(crate) halt: i32,
    /// Counts the primaries so far.
    #[prost(uint64, tag = 3)]
    pub(crate) generation: u64,
    #[prost(message, optional, tag = 4)]
    pub(crate) peer: Option<Peer>,
    /// The newest cut that all shards have staged. After a fence, it only has the time of that.
    #[prost(message, required, tag = 5)]
    pub(crate) complete: CompleteCut,
    /// All shards are fenced, and have ended their transactions.
    #[prost(bool, tag = 6)]
    pub(crate) is_fenced: bool,
    /// Names the switchover that this cluster has begun last. No number is used twice.
    #[prost(uint64, tag = 7)]
    pub(crate) handover: u64,
    /// The switchover of the source whose final cut is the complete cut. 0 means that the complete cut is not a final cut.
    #[prost(uint64, tag = 8)]
    pub(crate) final_of: u64,
    /// In [`State::Opening`], the version above which all later writes get their versions.
    #[prost(uint64, tag = 9)]
    pub(crate) floor: u64,
    /// The Unix time in milliseconds at which the cluster last entered [`State::Opening`].
    #[prost(uint64, tag = 10)]
    pub(crate) opened_unix_ms: u64,
    /// A restore had closed a range in the complete cut.
    #[prost(bool, tag = 11)]
    pub(crate) is_restoring: bool,
    #[prost(uint32, tag = 12)]
    pub(crate) copied_shards: u32,
    /// Why the runner does not get on, in the form of [`problem::encode`]. Empty: it does.
    #[prost(string, tag = 13)]
    pub(crate) problem: String,
    /// Why the last command was given up. Empty: it was not.
    #[prost(string, tag = 14)]
    pub(crate) failure: String,
    /// Counts the commands.
    #[prost(uint64, tag = 15)]
    pub(crate) commands: u64,
    /// The latest recovery of this cluster after which its shards were brought into the state of the record.
    #[prost(uint64, tag = 16)]
    pub(crate) recovery: u64,
    /// In [`State::Superseded`], the number of generations between this cluster's own generation and the generation that has superseded it.
    #[prost(uint64, tag = 17)]
    pub(crate) missed_generations: u64,
    /// The stamp of the source's latest change of users and roles that this mirror has read. 0 means that the mirror has read no stamp.
    #[prost(uint64, tag = 18)]
    pub(crate) accounts_stamp: u64,
    /// This mirror is for a drill, so it never becomes the partner of its source.
    #[prost(bool, tag = 19)]
    pub(crate) is_drill: bool,
    /// The source of this mirror does not name it, and would not fence itself after a promotion.
    #[prost(bool, tag = 20)]
    pub(crate) is_unpaired: bool,
    /// A mirror of this primary that has lost its pairing to another mirror, and may still follow.
    #[prost(message, optional, tag = 21)]
    pub(crate) displaced: Option<Peer>,
    /// Identifies the promotion of this cluster until the other cluster has yielded to it. Otherwise 0.
    #[prost(uint64, tag = 22)]
    pub(crate) promotion: u64,
    /// The latest promotions of the other cluster that this cluster has yielded to or overruled, newest first.
    #[prost(uint64, repeated, tag = 23)]
    pub(crate) known_promotions: Vec<u64>,
    /// The shards that this mirror copies again, because they have outlasted the source's history.
    #[prost(uint32, tag = 24)]
    pub(crate) recopying_shards: u32,
    /// The source has delayed writes for this mirror in the last round.
    #[prost(bool, tag = 25)]
    pub(crate) slows_source: bool,
    /// The user as whom the mirror reads the primary. The primary copies the name from the record of its paired mirror.
    #[prost(string, tag = 26)]
    pub(crate) reader: String,
    /// The last command was a promotion that has opened a shard with a wrong value.
    #[prost(bool, tag = 27)]
    pub(crate) has_diverged: bool,
}

/// The cluster that answers at some addresses.
pub(crate) struct Met {
    pub(crate) peer: Peer,
    pub(crate) description: Description,
    pub(crate) record: Record,
    /// How long ago its first shard got its last cut.
    pub(crate) age_ms: u64,
}

impl Record {
    /// Decodes the stored record. A cluster without a stored record is the first primary.
    pub(crate) fn of(stored: &StoredRecord) -> Result<Self, Refusal> {
        let known = |record: &Self| State::is_valid(record.state) && Halt::is_valid(record.halt);
        let record = Self::decode(&stored.content[..]).ok().filter(known);
        let record = record.ok_or_else(|| {
            Refusal::new(
                Code::Internal,
                "the record of the mirror is malformed, or is from a newer version",
            )
        })?;
        Ok(Self { generation: record.generation.max(1), ..record })
    }

    /// Returns a copy of this record in `state`, with the halt, the problem and the fence reset.
    pub(crate) fn entering(&self, state: State) -> Self {
        let (halt, problem) = (Halt::None.into(), String::new());
        Self {
            state: state.into(),
            halt,
            problem,
            is_fenced: false,
            is_unpaired: false,
            missed_generations: 0,
            recopying_shards: 0,
            slows_source: false,
            ..self.clone()
        }
    }

    /// The record of a cluster that begins to serve.
    pub(crate) fn opening(&self, generation: u64, floor: u64, now: u64) -> Self {
        Self {
            generation,
            floor,
            opened_unix_ms: now,
            is_restoring: false,
            ..self.entering(State::Opening)
        }
    }

    /// The record of a cluster that serves again after its own fence.
    pub(crate) fn reopening(&self, failure: String) -> Self {
        Self { floor: 0, final_of: 0, failure, is_drill: false, ..self.entering(State::Opening) }
    }

    /// The record of a cluster whose own writes end. Its state is complete as of that time.
    pub(crate) fn fenced(&self, state: State, as_of_unix_ms: u64) -> Self {
        let complete = CompleteCut { as_of_unix_ms, ..CompleteCut::default() };
        Self { complete, accounts_stamp: 0, promotion: 0, ..self.entering(state) }
    }

    /// The record of a primary that has found a later generation in the other cluster.
    pub(crate) fn superseded_by(&self, other: &Self) -> Self {
        let missed_generations = other.generation.saturating_sub(self.generation + 1);
        Self { missed_generations, ..self.fenced(State::Superseded, UNKNOWN_TIME) }.aware_of(other)
    }

    /// Notes the promotion of the other cluster, so that it does not pass for a new one if that cluster is put back to this moment.
    pub(crate) fn aware_of(mut self, other: &Self) -> Self {
        if other.has_promotion_unknown_to(&self) {
            self.known_promotions.insert(0, other.promotion);
            self.known_promotions.truncate(PROMOTIONS_MAX);
        }
        self
    }

    pub(crate) fn has_promotion_unknown_to(&self, other: &Self) -> bool {
        self.promotion != 0 && !other.known_promotions.contains(&self.promotion)
    }

    /// Whether this cluster was recovered from survivors that may have missed the start of a mirror.
    pub(crate) fn has_unknown_role(&self) -> bool {
        self.is_unconfirmed() && self.peer.is_none()
    }

    /// Whether this former primary has no proof that it had all data of the other cluster when that cluster took over.
    pub(crate) fn has_unknown_age(&self) -> bool {
        self.state() == State::Superseded && self.complete.as_of_unix_ms == UNKNOWN_TIME
    }

    /// The record of a former primary after a recovery, which may have set back any of its shards.
    pub(crate) fn fencing_again(&self) -> Self {
        let complete = CompleteCut { as_of_unix_ms: UNKNOWN_TIME, ..CompleteCut::default() };
        Self { complete, is_fenced: false, ..self.clone() }
    }

    /// The record of a recovered cluster that may have lost its role as the primary without knowing it.
    pub(crate) fn unconfirmed(&self) -> Self {
        Self { halt: Halt::Stopped.into(), ..self.fenced(State::Superseded, UNKNOWN_TIME) }
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        (self.state(), self.halt()) == (State::Superseded, Halt::Stopped)
    }

    /// The record of a recovered mirror. An earlier reason stays, because it may forbid a resync.
    pub(crate) fn broken_by_recovery(&self) -> Self {
        if self.halt() == Halt::Broken {
            return self.clone();
        }
        let problem = "it was recovered from a lost majority, and its shards may be incomplete";
        Self { halt: Halt::Broken.into(), problem: problem.into(), ..self.clone() }
    }

    /// Whether this mirror has found that its source has lost writes.
    pub(crate) fn has_rolled_back_source(&self) -> bool {
        self.cause() == Some(Cause::SourceRolledBack)
    }

    /// The cause of the problem, if the source was rolled back or replaced.
    pub(crate) fn cause(&self) -> Option<Cause> {
        problem::decode(&self.problem)
    }

    /// Adds what a cluster that names this one as its partner knows better: its own identity and user, and a generation that a recovery of this
    /// cluster has lost.
    pub(crate) fn informed_by(&self, met: &Met, own: &Origin) -> Self {
        let (mut record, theirs) = (self.clone(), &met.record);
        if !theirs.knows(&own.cluster_id) || theirs.is_drill {
            return record;
        }
        record.reader.clone_from(&theirs.reader);
        if !self.knows(&met.peer.origin.cluster_id) {
            record.peer = Some(met.peer.clone());
        }
        if theirs.peer.as_ref().is_some_and(|known| known.origin != *own) {
            let reached = match theirs.state() {
                State::Serving | State::Opening | State::HandingOver => 0,
                _ if theirs.is_unconfirmed() => 0,
                State::Superseded => theirs.generation + 1 + theirs.missed_generations,
                _ => theirs.generation,
            };
            record.generation = record.generation.max(reached);
        }
        record
    }

    /// Whether this cluster became the primary after the other one. Equal generations occur only after a recovery or a rollback.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let is_later = self.state() == State::Serving && self.opened_unix_ms > other.opened_unix_ms;
        self.generation > other.generation || self.generation == other.generation && is_later
    }

    /// Whether this cluster has followed the cluster with the record `former` until it took over. Only then do the positions of its shards
    /// refer to that cluster's history.
    pub(crate) fn succeeds(&self, former: &Self, origin: &Origin) -> bool {
        self.generation == former.generation + 1
            && self.peer.as_ref().is_some_and(|followed| followed.origin == *origin)
    }

    /// The generation after a promotion. A former primary has to pass the generation that has superseded it.
    pub(crate) fn promoted_generation(&self) -> u64 {
        self.generation + 1 + self.missed_generations + u64::from(self.state() == State::Superseded)
    }

    /// The role, as the status names it.
    pub(crate) fn role_name(&self) -> &'static str {
        match self.state() {
            State::Serving | State::Opening | State::HandingOver => "primary",
            State::Superseded if self.is_unconfirmed() => "primary",
            State::Superseded => "former_primary",
            _ => "mirror",
        }
    }

    /// Whether two records agree in all that a recovery needs to know.
    pub(crate) fn has_role_of(&self, other: &Self) -> bool {
        (self.state, self.halt, self.generation, &self.peer, self.is_drill)
            == (other.state, other.halt, other.generation, &other.peer, other.is_drill)
    }

    pub(crate) fn peer(&self) -> Result<&Peer, Refusal> {
        let none = || {
            Refusal::not_applied(
                Code::Conflict,
                "this cluster knows no other one: give its address with `ringfort mirror start --from URL` on the mirror",
            )
        };
        self.peer.as_ref().ok_or_else(none)
    }

    /// The address that refusals name. Empty: there is none.
    pub(crate) fn peer_url(&self) -> String {
        self.peer.iter().flat_map(|peer| &peer.urls).next().cloned().unwrap_or_default()
    }

    /// If `named` has only known addresses, appends the other known addresses, so that this cluster does not depend on a single node.
    pub(crate) fn with_other_addresses(&self, named: &Peer) -> Peer {
        let mut peer = named.clone();
        if let Some(known) = self.peer.as_ref().filter(|_| self.knows(&named.origin.cluster_id))
            && named.urls.iter().all(|url| known.urls.contains(url))
        {
            peer.urls.clone_from(&known.urls);
            peer.urls.sort_by_key(|url| !named.urls.contains(url));
        }
        peer
    }

    pub(crate) fn knows(&self, cluster_id: &str) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.origin.cluster_id == cluster_id)
    }

    /// The address of the mirror with which this primary is paired, unless that mirror is the cluster `candidate`.
    pub(crate) fn mirror_other_than(&self, candidate: &Origin) -> Option<String> {
        // A recovery may leave an address without the id of a cluster.
        let is_paired = self.role_name() == "primary" && self.peer.is_some() && !self.knows("");
        (is_paired && !self.knows(&candidate.cluster_id)).then(|| self.peer_url())
    }

    /// Whether the cluster is not the primary and has a complete state, so that it can be promoted.
    pub(crate) fn is_promotable(&self) -> bool {
        matches!(self.state(), State::Following | State::HandedOver | State::Superseded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_the_bytes_of_its_format() {
        let origin = Origin { cluster_id: "c".into(), recovery: 1 };
        let record = Record {
            state: State::Following.into(),
            halt: Halt::Broken.into(),
            generation: 3,
            peer: Some(Peer { urls: vec!["u".into()], origin, node_urls: Vec::new() }),
            complete: CompleteCut { label: 4, as_of_unix_ms: 5, pause_ms: 0 },
            is_fenced: true,
            handover: 7,
            final_of: 8,
            floor: 9,
            opened_unix_ms: 10,
            is_restoring: true,
            copied_shards: 12,
            problem: "p".into(),
            failure: "f".into(),
            commands: 15,
            recovery: 16,
            ..Record::default()
        };
        let content = b"\x08\x04\x10\x02\x18\x03\x22\x0a\x0a\x01u\x12\x05\x0a\x01c\x10\x01\x2a\x04\x08\x04\x10\x05\x30\x01\x38\x07\x40\x08\x48\x09\x50\x0a\x58\x01\x60\x0c\x6a\x01p\x72\x01f\x78\x0f\x80\x01\x10";
        let stored = |content: &'static [u8]| {
            Record::of(&StoredRecord { epoch: 1, content: content.into() })
        };
        assert_eq!(record.encode_to_vec(), content);
        assert_eq!(stored(content), Ok(record));
        assert_eq!(stored(b"\x88\x01\x11").unwrap().missed_generations, 17);
        assert_eq!(stored(b"\x90\x01\x12").unwrap().accounts_stamp, 18);
        let behind = stored(b"\xc0\x01\x18\xc8\x01\x01").unwrap();
        assert_eq!((behind.recopying_shards, behind.slows_source), (24, true));
        assert_eq!(stored(b"\xd2\x01\x01r").unwrap().reader, "r");
        assert!(stored(b"\xd8\x01\x01").unwrap().has_diverged);
        let pairing = Record {
            generation: 1,
            is_drill: true,
            is_unpaired: true,
            displaced: Some(Peer { node_urls: vec!["n".into()], ..Peer::default() }),
            promotion: 22,
            known_promotions: vec![23],
            ..Record::default()
        };
        let content = b"\x98\x01\x01\xa0\x01\x01\xaa\x01\x03\x1a\x01n\xb0\x01\x16\xba\x01\x01\x17";
        assert_eq!(stored(content), Ok(pairing));
        assert!(
            stored(b"\x08\x63").is_err(),
            "an unknown state must not pass for that of a primary"
        );
    }
}
