//! The state of one group in the running log.

use ringfort_types::{HardState, ReplicaId, Term};

use crate::chain::Chain;
use crate::format::{Rewrite, SegmentId, StateRecord};
use crate::live::LiveEntries;
use crate::{Base, Damage, DamageKind};

#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) replica: ReplicaId,
    /// The sequence number of the record that created the group.
    pub(crate) created: u64,
    pub(crate) hard_state: HardState,
    pub(crate) base: Base,
    /// Sequence number of its last record.
    pub(crate) sequence: u64,
    pub(crate) live: LiveEntries,
    pub(crate) damage: Option<Damage>,
    /// The group's term when the damage was found.
    pub(crate) damaged_in: Term,
    /// The last batch whose directory names the group, and its position in that directory.
    pub(crate) listed: Option<(u64, usize)>,
}

impl Group {
    /// Whether this entry is live and stored in this segment. The sequence number distinguishes it
    /// from entries of an earlier incarnation of the group.
    pub(crate) fn is_in_segment(&self, entry: &Rewrite, segment: SegmentId) -> bool {
        let Rewrite { sequence, index, term, .. } = *entry;
        sequence >= self.created && self.live.is_in_segment(index, term, segment)
    }

    /// Moves the start of the group's log to `base`.
    pub(crate) fn compact(&mut self, chain: &mut Chain, base: &Base) {
        self.live.compact(chain, &self.base, base);
        self.base = *base;
        self.damage.take_if(|damage| damage.is_repaired_by(self.damaged_in, base));
    }

    /// Whether the group may still compact its log. A replica that lost its hard state never does.
    /// One that lost only entries receives them from other replicas, unless it is closed and
    /// ignores requests.
    pub(crate) fn may_be_compacted(&self) -> bool {
        let damage = self.damage.as_ref();
        damage.is_none_or(|damage| damage.kind != DamageKind::HardStateLost)
    }

    /// The group's state without the payloads of its entries.
    pub(crate) fn state(&self) -> StateRecord {
        StateRecord {
            replica: self.replica,
            created: self.created,
            hard_state: self.hard_state,
            base: self.base,
            last: self.live.last(),
            damage: self.damage.clone(),
            terms: self.live.terms().collect(),
        }
    }
}
