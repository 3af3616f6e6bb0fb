//! A node's copy of the catalog, and the deltas that update it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfort_placement::MemberState;
use ringfort_request::quota::Quotas;
use ringfort_types::{ClusterId, Epoch, GroupId, NodeId, NodeNumber, ShardId, Version};

use super::super::cluster_map::{ClusterMap, MapError, MapMember};
use super::super::formation_record::FormationRecord;
use super::super::settings::{ClusterSettings, SettingsError};
use super::super::sites::SiteSettings;
use super::record::{
    AccountsRecord, GroupRecord, NodeRecord, NodeState, Record, RecordKey, RecordValue,
    initial_records,
};
use super::recovery_record::RecoveryRecord;

/// The epoch of a copy that contains only what follows from the formation record.
pub const FORMATION_EPOCH: Epoch = Epoch(1);

/// The changes between two epochs: all records with a version above `since`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogDelta {
    /// The epoch after which the delta begins.
    pub since: Epoch,
    /// The epoch of a copy that has applied the delta.
    pub epoch: Epoch,
    /// The records, sorted by key.
    pub records: Vec<Record>,
}

/// Why a delta was refused. The copy has not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// Records between the copy and the delta are missing. A delta since `held` contains them.
    #[error("the delta begins after epoch {since}, but the copy is at epoch {held}")]
    Gap {
        /// The epoch after which the delta begins.
        since: Epoch,
        /// The epoch of the copy.
        held: Epoch,
    },
    /// The value has another type than the key requires.
    #[error("record {0} has a value of the wrong type")]
    Kind(RecordKey),
    /// The settings are out of range.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A record is missing, or names an unknown node.
    #[error("record {0} is missing, or names an unknown node")]
    Missing(RecordKey),
    /// The records contradict each other.
    #[error(transparent)]
    Map(#[from] MapError),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogCopy {
    cluster_id: ClusterId,
    epoch: Epoch,
    records: BTreeMap<RecordKey, (Version, RecordValue)>,
}

impl CatalogCopy {
    /// The copy of a new founder. It follows from the formation record.
    #[must_use]
    pub fn initial(formation: &FormationRecord) -> Self {
        let version = Version(FORMATION_EPOCH.0);
        let records = initial_records(formation).into_iter();
        let records = records.map(|(key, value)| (key, (version, value))).collect();
        Self { cluster_id: formation.cluster_id, epoch: FORMATION_EPOCH, records }
    }

    /// Creates a copy from stored records.
    ///
    /// # Errors
    /// The records do not form a valid map.
    pub fn from_records(
        cluster_id: ClusterId,
        epoch: Epoch,
        records: Vec<Record>,
    ) -> Result<Self, DeltaError> {
        let records =
            records.into_iter().map(|record| (record.key, (record.version, record.value)));
        let copy = Self { cluster_id, epoch, records: records.collect() };
        copy.map()?;
        Ok(copy)
    }

    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// The epoch of the copy.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The version and the value of a record.
    #[must_use]
    pub fn get(&self, key: RecordKey) -> Option<(Version, &RecordValue)> {
        self.records.get(&key).map(|(version, value)| (*version, value))
    }

    /// The record of a group, with its version.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<(Version, &GroupRecord)> {
        match self.get(RecordKey::Group(group))? {
            (version, RecordValue::Group(record)) => Some((version, record)),
            _ => None,
        }
    }

    /// The record of a node, with its version.
    #[must_use]
    pub fn node(&self, node: NodeNumber) -> Option<(Version, &NodeRecord)> {
        match self.get(RecordKey::Node(node))? {
            (version, RecordValue::Node(record)) => Some((version, record)),
            _ => None,
        }
    }

    /// The counter of the next replica id, with its version.
    #[must_use]
    pub fn counter(&self) -> Option<(Version, u64)> {
        match self.get(RecordKey::Counter)? {
            (version, RecordValue::Counter(next)) => Some((version, *next)),
            _ => None,
        }
    }

    /// The record of the accounts, with its version.
    #[must_use]
    pub fn accounts(&self) -> Option<(Version, &AccountsRecord)> {
        match self.get(RecordKey::Accounts)? {
            (version, RecordValue::Accounts(record)) => Some((version, record)),
            _ => None,
        }
    }

    /// The record of the backups, with its version.
    #[must_use]
    pub fn backups(&self) -> Option<(Version, &bytes::Bytes)> {
        match self.get(RecordKey::Backups)? {
            (version, RecordValue::Backups(content)) => Some((version, content)),
            _ => None,
        }
    }

    /// The quotas in force.
    ///
    /// A recovery may have lost the removal of a cache, so the caches of a record from before the latest recovery are paused. The version
    /// rises even without a record, because shards may have logged definitions that the catalog has lost.
    #[must_use]
    pub fn quotas(&self) -> Arc<Quotas> {
        let mut quotas = match self.get(RecordKey::Quotas) {
            Some((_, RecordValue::Quotas(quotas))) => Arc::clone(quotas),
            _ => Arc::default(),
        };
        let recovery = self.recoveries().last().map_or(0, |record| record.id.number.into());
        if quotas.version.recovery < recovery {
            let recovered = Arc::make_mut(&mut quotas);
            recovered.version.recovery = recovery;
            recovered.pause();
        }
        quotas
    }

    /// The recoveries from a lost majority, the oldest first.
    pub fn recoveries(&self) -> impl Iterator<Item = &RecoveryRecord> {
        self.records.range(RecordKey::Recovery(0)..).filter_map(|(_, (_, value))| match value {
            RecordValue::Recovery(record) => Some(record),
            _ => None,
        })
    }

    /// All records, sorted by key.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        self.records.iter().map(record_of)
    }

    /// The records of all nodes, including those that have left.
    pub fn node_records(&self) -> impl Iterator<Item = Record> {
        let nodes = RecordKey::Node(NodeNumber(0))..=RecordKey::Node(NodeNumber(u16::MAX));
        self.records.range(nodes).map(record_of)
    }

    /// The changes since an epoch.
    #[must_use]
    pub fn delta_since(&self, since: Epoch) -> CatalogDelta {
        let newer = self.records.iter().filter(|(_, (version, _))| version.0 > since.0);
        let records = newer.map(record_of).collect();
        CatalogDelta { since, epoch: self.epoch, records }
    }

    /// Applies a delta. Returns whether the copy has changed.
    ///
    /// # Errors
    /// The delta begins after the copy's epoch, or the records do not form a valid map. The copy has not
    /// changed.
    pub fn apply_delta(&mut self, delta: CatalogDelta) -> Result<bool, DeltaError> {
        if delta.since > self.epoch {
            return Err(DeltaError::Gap { since: delta.since, held: self.epoch });
        }
        let is_known = |record: &Record| {
            self.records.get(&record.key).is_some_and(|(held, _)| *held >= record.version)
        };
        if delta.epoch <= self.epoch && delta.records.iter().all(is_known) {
            return Ok(false);
        }
        let mut next = Self { epoch: self.epoch.max(delta.epoch), ..self.clone() };
        let mut is_changed = delta.epoch > self.epoch;
        for Record { key, version, value } in delta.records {
            let held = next.records.get(&key).map(|(version, _)| *version);
            if held.is_none_or(|held| held < version) {
                next.records.insert(key, (version, value));
                is_changed = true;
            }
        }
        if is_changed {
            next.map()?;
            *self = next;
        }
        Ok(is_changed)
    }

    /// Applies a delta that only moves replicas, and returns the new map. `map` is the present one. This takes much less time than
    /// [`Self::apply_delta`] and [`Self::map`], and a rebalancing consists of thousands of such deltas.
    ///
    /// `None`: the delta has other changes, has none, or is invalid. The copy has not changed.
    pub(in super::super) fn apply_moves(
        &mut self,
        delta: &CatalogDelta,
        map: &ClusterMap,
    ) -> Option<ClusterMap> {
        if delta.since > self.epoch || delta.epoch <= self.epoch {
            return None;
        }
        let is_new =
            |record: &&Record| self.get(record.key).is_none_or(|(held, _)| held < record.version);
        let new: BTreeMap<_, _> =
            delta.records.iter().filter(is_new).map(|record| (record.key, record)).collect();
        let nodes = map.members().map(|member| member.number).chain(map.left().keys().copied());
        let names: BTreeMap<_, _> =
            nodes.filter_map(|node| Some((node, map.name_of(node)?))).collect();
        let mut groups = Vec::new();
        for record in new.values() {
            match (record.key, &record.value) {
                (RecordKey::Counter, RecordValue::Counter(_)) => {}
                (RecordKey::Group(group), RecordValue::Group(record)) => {
                    groups.push((group, record.placement(|node| names.get(&node))?));
                }
                _ => return None,
            }
        }
        let map = map.with_groups(delta.epoch, groups)?;
        self.epoch = delta.epoch;
        let new =
            new.into_values().map(|record| (record.key, (record.version, record.value.clone())));
        self.records.extend(new);
        Some(map)
    }

    /// Creates the map that the records describe.
    ///
    /// # Errors
    /// The records do not form a valid map.
    pub fn map(&self) -> Result<ClusterMap, DeltaError> {
        let settings = self.settings()?;
        let mut nodes = BTreeMap::new();
        let mut groups = BTreeMap::new();
        let mut sites = SiteSettings::default();
        for (key, (_, value)) in &self.records {
            match (key, value) {
                (RecordKey::Node(number), RecordValue::Node(node)) => {
                    nodes.insert(*number, node);
                }
                (RecordKey::Group(group), RecordValue::Group(record)) => {
                    groups.insert(*group, record);
                }
                (RecordKey::Sites, RecordValue::Sites(record)) => sites.clone_from(record),
                (RecordKey::Settings, RecordValue::Settings(_))
                | (RecordKey::Accounts, RecordValue::Accounts(_))
                | (RecordKey::Backups, RecordValue::Backups(_))
                | (RecordKey::Quotas, RecordValue::Quotas(_))
                | (RecordKey::Recovery(_), RecordValue::Recovery(_))
                | (RecordKey::Counter, RecordValue::Counter(_)) => {}
                _ => return Err(DeltaError::Kind(*key)),
            }
        }
        let names: BTreeMap<_, _> =
            nodes.iter().map(|(number, node)| (*number, placement_name(*number, node))).collect();
        let id = |number: NodeNumber| names.get(&number);
        let placement = |group: GroupId| {
            let placement = groups.get(&group).and_then(|record| record.placement(id));
            placement.ok_or(DeltaError::Missing(RecordKey::Group(group)))
        };
        let catalog = placement(GroupId::CATALOG)?;
        let shards = (0..settings.shards).map(|shard| placement(GroupId::of_shard(ShardId(shard))));
        let shards = shards.collect::<Result<Vec<_>, _>>()?;
        let (found, expected) = (groups.len() - 1, settings.shards);
        if shards.len() != found {
            return Err(MapError::Shards { found, expected }.into());
        }
        let (mut members, mut left) = (Vec::new(), BTreeMap::new());
        for (number, &NodeRecord { ref info, ref state, is_given_up, is_cordoned, .. }) in nodes {
            let is_joining = *state == NodeState::Joining;
            let state = match state {
                NodeState::Member(state) => *state,
                NodeState::Joining => MemberState::Active,
                NodeState::Left => {
                    left.insert(number, info.name.clone());
                    continue;
                }
            };
            let (info, recorded) = (info.clone(), info.peer.clone());
            members.push(MapMember {
                number,
                info,
                recorded,
                state,
                is_joining,
                is_given_up,
                is_cordoned,
            });
        }
        let (epoch, cluster_id) = (self.epoch, self.cluster_id);
        let map = ClusterMap::new(epoch, cluster_id, settings, members, left, catalog, shards)?;
        let map = map.with_sites(sites).with_quotas(self.quotas());
        Ok(map.with_identities(self.accounts().is_some_and(|(_, accounts)| accounts.is_enabled)))
    }

    fn settings(&self) -> Result<ClusterSettings, DeltaError> {
        match self.records.get(&RecordKey::Settings) {
            Some((_, RecordValue::Settings(settings))) => {
                settings.check()?;
                Ok(*settings)
            }
            Some(_) => Err(DeltaError::Kind(RecordKey::Settings)),
            None => Err(DeltaError::Missing(RecordKey::Settings)),
        }
    }
}

fn record_of((key, (version, value)): (&RecordKey, &(Version, RecordValue))) -> Record {
    Record { key: *key, version: *version, value: value.clone() }
}

/// The name by which placements refer to a node.
fn placement_name(number: NodeNumber, node: &NodeRecord) -> NodeId {
    let id = &node.info.name.id;
    if node.state == NodeState::Left { id.removed(number) } else { id.clone() }
}
