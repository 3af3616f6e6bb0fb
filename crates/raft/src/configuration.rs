//! The members of a group, and how they change.
//!
//! ```text
//!   {1 2 3}  ── changes ──▶  {1 2 4} + {1 2 3}  ── committed: left automatically ──▶  {1 2 4}
//!   final                    joint: both decide                                      final
//! ```
//!
//! # Model
//!
//! Voters elect leaders and commit entries; learners only receive entries. Every change uses a
//! joint configuration, even if it affects only learners, so that there is one mechanism. A
//! configuration is an entry in the log. It is effective from the moment when it is appended until
//! it is truncated (dissertation, section 4.3).
//!
//! # Invariants
//!
//! - A replica is added as a learner, with a higher id than any earlier member of the group. Every
//!   voter therefore knows the members of its group, and a message to a removed replica is never
//!   accepted by another one.
//! - A learner that was added to replace a voter is promoted only by swapping the two, so that a
//!   repair never increases the quorum.
//! - There is at least one voter.
//!
//! There is no way to add a voter directly, because an empty voter could block the commit of the
//! entry that adds it. There is no way to make a voter a learner either: a replica is removed
//! instead.

use std::cmp::Reverse;
use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringfort_types::{Entry, ReplicaId};

use crate::guard::{Guard, Guards};

/// The first byte of an entry's payload if it contains a configuration. Payloads of the host must
/// begin with another byte.
pub const CONFIGURATION_MARK: u8 = 0xff;
const FORMAT: u8 = 1;
/// Largest number of members, including outgoing ones.
pub const MEMBERS_MAX: usize = 64;

/// A replica that receives entries but does not vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Learner {
    /// The learner's id.
    pub id: ReplicaId,
    /// The voter that the learner is going to replace.
    pub replaces: Option<ReplicaId>,
}

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Configuration {
    voters: Vec<ReplicaId>,
    outgoing: Vec<ReplicaId>,
    learners: Vec<Learner>,
    highest: ReplicaId,
}

/// Orders the configurations of a group by time: every completed change gives a higher value, on
/// every replica. The index of the configuration's entry would not do, because a replica that
/// starts or installs a snapshot after that entry does not know it.
///
/// New members have higher ids than all earlier ones, which increases `highest`. Members never
/// return, and change only from learner to voter to removed. With the same `highest`, the number of
/// remaining steps therefore only decreases, and no configuration occurs twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigurationAge {
    highest: ReplicaId,
    /// Remaining steps of all members: two for a learner, one for a voter.
    left: Reverse<usize>,
}

impl ConfigurationAge {
    /// The value for a configuration with these numbers of voters and learners in a group whose
    /// highest id so far is `highest`.
    #[must_use]
    pub fn new(highest: ReplicaId, voters: usize, learners: usize) -> Self {
        Self { highest, left: Reverse(2 * learners + voters) }
    }
}

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    AddLearner(Learner),
    /// Makes a learner a voter, in place of the voter that it replaces, if any.
    Promote(ReplicaId),
    /// Removes a voter or a learner.
    Remove(ReplicaId),
}

/// Why a membership change was refused. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Another change is in progress. Try again later.
    #[error("another membership change is in progress")]
    InProgress,
    /// The leader has not committed an entry of its term. Try again soon.
    #[error("the leader has not yet committed an entry of its term")]
    TermNotCommitted,
    /// The learner has not caught up. Try again later.
    #[error("replica {0} has not caught up yet")]
    NotCaughtUp(ReplicaId),
    /// Most of the voters after the change do not follow the leader at present. Try again later.
    #[error("most of the new voters do not follow the leader at present")]
    TooFewFollow,
    /// The list of changes is empty.
    #[error("the list of changes is empty")]
    Empty,
    /// The id is not higher than all earlier ones.
    #[error("replica id {0} cannot be used: new members need higher ids than all earlier ones")]
    IdUsed(ReplicaId),
    /// Two changes affect the same replica.
    #[error("replica {0} occurs in two changes")]
    Duplicate(ReplicaId),
    /// The replica does not have the required role.
    #[error("replica {0} does not have the required role in the group")]
    WrongRole(ReplicaId),
    /// A promotion that replaces a voter must be the only change.
    #[error("the promotion of replica {0} replaces a voter and must be the only change")]
    SwapNotAlone(ReplicaId),
    /// No voter would remain.
    #[error("no voter would remain")]
    NoVoter,
    /// There would be too many members.
    #[error("a group has at most {MEMBERS_MAX} members")]
    TooMany,
    /// The proposal was refused.
    #[error(transparent)]
    Proposal(#[from] crate::refusal::ProposeError),
}

/// The bytes are not a valid configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not a configuration of format {FORMAT}")]
pub struct DecodeError;

impl Configuration {
    /// The initial configuration of a group. Sorts the ids and removes duplicates.
    #[must_use]
    pub fn initial(voters: impl IntoIterator<Item = ReplicaId>) -> Self {
        let mut voters: Vec<_> = voters.into_iter().collect();
        voters.sort_unstable();
        voters.dedup();
        let highest = voters.last().copied().unwrap_or_default();
        Self { voters, outgoing: Vec::new(), learners: Vec::new(), highest }
    }

    /// Creates a configuration from its parts.
    ///
    /// # Errors
    /// The configuration is invalid: no voter, an id that is 0 or above `highest`, unsorted or
    /// duplicate ids, or too many members.
    pub fn new(
        voters: Vec<ReplicaId>,
        outgoing: Vec<ReplicaId>,
        learners: Vec<Learner>,
        highest: ReplicaId,
    ) -> Result<Self, DecodeError> {
        let rises = |ids: &[ReplicaId]| ids.windows(2).all(|pair| pair[0] < pair[1]);
        let learner_ids: Vec<_> = learners.iter().map(|learner| learner.id).collect();
        let known = |id: &ReplicaId| *id > ReplicaId(0) && *id <= highest;
        let replaced = learners.iter().filter_map(|learner| learner.replaces.as_ref());
        let named = voters.iter().chain(&outgoing).chain(&learner_ids).chain(replaced);
        let all_known = named.into_iter().all(known);
        let apart = learner_ids.iter().all(|id| !voters.contains(id) && !outgoing.contains(id));
        let members = voters.len() + outgoing.len() + learners.len();
        let sorted = rises(&voters) && rises(&outgoing) && rises(&learner_ids);
        if voters.is_empty() || !sorted || !all_known || !apart || members > MEMBERS_MAX {
            return Err(DecodeError);
        }
        Ok(Self { voters, outgoing, learners, highest })
    }

    /// Whether there is no member: the replica does not know its group yet.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.voters.is_empty()
    }

    /// The voters. In a joint configuration, those of the new half.
    #[must_use]
    pub fn voters(&self) -> &[ReplicaId] {
        &self.voters
    }

    /// The voters of the old half; empty if the configuration is not joint.
    #[must_use]
    pub fn outgoing(&self) -> &[ReplicaId] {
        &self.outgoing
    }

    #[must_use]
    pub fn learners(&self) -> &[Learner] {
        &self.learners
    }

    /// The highest id that the group ever had.
    #[must_use]
    pub fn highest(&self) -> ReplicaId {
        self.highest
    }

    /// Whether the configuration is joint, so that both halves decide.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the replica is a voter in either half.
    #[must_use]
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Whether the replica is a member.
    #[must_use]
    pub fn contains(&self, id: ReplicaId) -> bool {
        self.is_voter(id) || self.learners.iter().any(|learner| learner.id == id)
    }

    /// Whether this replica is the only voter.
    #[must_use]
    pub fn is_alone(&self, id: ReplicaId) -> bool {
        self.voters == [id] && (self.outgoing.is_empty() || self.outgoing == [id])
    }

    /// The ids of all members, sorted and without duplicates.
    #[must_use]
    pub fn members(&self) -> Vec<ReplicaId> {
        let mut all: Vec<_> = self.ids().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// The ids of all members. Those in both halves occur twice.
    pub(crate) fn ids(&self) -> impl Iterator<Item = ReplicaId> {
        let learners = self.learners.iter().map(|learner| learner.id);
        self.voters.iter().chain(&self.outgoing).copied().chain(learners)
    }

    /// The joint configuration that begins these changes.
    ///
    /// # Errors
    /// The changes are not possible.
    pub fn begin(&self, changes: &[Change], guards: Guards) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::InProgress);
        }
        if changes.is_empty() {
            return Err(ChangeError::Empty);
        }
        let mut next = self.clone();
        next.outgoing = self.voters.clone();
        let mut named = Vec::with_capacity(changes.len());
        for change in changes {
            let id = next.take(*change, changes.len(), guards)?;
            if named.contains(&id) {
                return Err(ChangeError::Duplicate(id));
            }
            named.push(id);
        }
        if next.voters.is_empty() {
            return Err(ChangeError::NoVoter);
        }
        if next.voters.len() + next.outgoing.len() + next.learners.len() > MEMBERS_MAX {
            return Err(ChangeError::TooMany);
        }
        Ok(next)
    }

    /// The age of this configuration within its group.
    #[must_use]
    pub fn age(&self) -> ConfigurationAge {
        ConfigurationAge::new(self.highest, self.voters.len(), self.learners.len())
    }

    /// The final configuration that follows this joint one.
    #[must_use]
    pub fn leave(&self) -> Self {
        Self { outgoing: Vec::new(), ..self.clone() }
    }

    fn take(
        &mut self,
        change: Change,
        changes: usize,
        guards: Guards,
    ) -> Result<ReplicaId, ChangeError> {
        match change {
            Change::AddLearner(learner) => {
                if learner.id <= self.highest {
                    return Err(ChangeError::IdUsed(learner.id));
                }
                if let Some(replaced) = learner.replaces.filter(|id| !self.voters.contains(id)) {
                    return Err(ChangeError::WrongRole(replaced));
                }
                self.highest = learner.id;
                self.learners.push(learner);
                Ok(learner.id)
            }
            Change::Promote(id) => {
                let learner = self.take_learner(id).ok_or(ChangeError::WrongRole(id))?;
                if let Some(replaced) =
                    learner.replaces.filter(|_| guards.has(Guard::PromotionIsSwap))
                {
                    if changes != 1 {
                        return Err(ChangeError::SwapNotAlone(id));
                    }
                    self.take_voter(replaced).ok_or(ChangeError::WrongRole(replaced))?;
                }
                self.voters.push(id);
                self.voters.sort_unstable();
                Ok(id)
            }
            Change::Remove(id) => match self.take_voter(id) {
                Some(id) => Ok(id),
                None => Ok(self.take_learner(id).ok_or(ChangeError::WrongRole(id))?.id),
            },
        }
    }

    fn take_voter(&mut self, id: ReplicaId) -> Option<ReplicaId> {
        let position = self.voters.iter().position(|voter| *voter == id)?;
        Some(self.voters.remove(position))
    }

    fn take_learner(&mut self, id: ReplicaId) -> Option<Learner> {
        let position = self.learners.iter().position(|learner| learner.id == id)?;
        Some(self.learners.remove(position))
    }

    /// Encodes the configuration: as the payload of its entry, and for the host to store with the
    /// applied state.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let ids = self.voters.len() + self.outgoing.len() + 2 * self.learners.len();
        let mut out = BytesMut::with_capacity(13 + 8 * ids);
        out.put_u8(CONFIGURATION_MARK);
        out.put_u8(FORMAT);
        out.put_u64_le(self.highest.0);
        for count in [self.voters.len(), self.outgoing.len(), self.learners.len()] {
            out.put_u8(u8::try_from(count).unwrap_or(u8::MAX));
        }
        for id in self.voters.iter().chain(&self.outgoing) {
            out.put_u64_le(id.0);
        }
        for learner in &self.learners {
            out.put_u64_le(learner.id.0);
            out.put_u64_le(learner.replaces.unwrap_or_default().0);
        }
        out.freeze()
    }

    /// Decodes a configuration.
    ///
    /// # Errors
    /// The bytes have another format or contain an invalid configuration.
    pub fn decode(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let input = &mut bytes;
        let format = (input.try_get_u8(), input.try_get_u8());
        if format != (Ok(CONFIGURATION_MARK), Ok(FORMAT)) {
            return Err(DecodeError);
        }
        let highest = get_id(input)?;
        let mut count = || input.try_get_u8().map(usize::from).map_err(|_| DecodeError);
        let (voters, outgoing, learners) = (count()?, count()?, count()?);
        let voters = (0..voters).map(|_| get_id(input)).collect::<Result<_, _>>()?;
        let outgoing = (0..outgoing).map(|_| get_id(input)).collect::<Result<_, _>>()?;
        let learners = (0..learners).map(|_| get_learner(input)).collect::<Result<_, _>>()?;
        if !input.is_empty() {
            return Err(DecodeError);
        }
        Self::new(voters, outgoing, learners, highest)
    }

    /// The configuration in an entry; `None` if the entry contains none.
    ///
    /// # Errors
    /// The entry is marked as a configuration but cannot be decoded: it is damaged, or a newer
    /// version wrote it.
    pub fn of_entry(entry: &Entry) -> Result<Option<Self>, DecodeError> {
        match entry.payload.first() {
            Some(&CONFIGURATION_MARK) => Self::decode(&entry.payload).map(Some),
            _ => Ok(None),
        }
    }
}

fn get_id(input: &mut &[u8]) -> Result<ReplicaId, DecodeError> {
    input.try_get_u64_le().map(ReplicaId).map_err(|_| DecodeError)
}

fn get_learner(input: &mut &[u8]) -> Result<Learner, DecodeError> {
    let (id, replaces) = (get_id(input)?, get_id(input)?);
    Ok(Learner { id, replaces: Some(replaces).filter(|id| *id != ReplicaId(0)) })
}

/// For example `{1 2 4}+{1 2 3} learners {5 for 2}`.
impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_ids(f, &self.voters)?;
        if self.is_joint() {
            f.write_str("+")?;
            write_ids(f, &self.outgoing)?;
        }
        if self.learners.is_empty() {
            return Ok(());
        }
        let learner = |learner: &Learner| match learner.replaces {
            Some(replaced) => format!("{} for {replaced}", learner.id),
            None => learner.id.to_string(),
        };
        let learners: Vec<_> = self.learners.iter().map(learner).collect();
        write!(f, " learners {{{}}}", learners.join(", "))
    }
}

fn write_ids(f: &mut fmt::Formatter<'_>, ids: &[ReplicaId]) -> fmt::Result {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    write!(f, "{{{}}}", ids.join(" "))
}
