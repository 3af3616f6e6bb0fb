//! Updates of the catalog's records.

use ringfort_types::{GroupId, Version};

use super::super::catalog::{
    CatalogCopy, FORMATION_EPOCH, GroupRecord, RecordKey, RecordValue, initial_records,
};
use super::super::effect::RecordUpdate;
use super::super::formation_record::FormationRecord;

/// The initial records of the catalog. They are written only if none of them exists.
pub(super) fn first_records(formation: &FormationRecord) -> Vec<RecordUpdate> {
    let records = initial_records(formation).into_iter();
    records.map(|(key, value)| RecordUpdate { key, version: Version::ABSENT, value }).collect()
}

/// Replaces the record of a group.
pub(super) fn group_update(
    catalog: &CatalogCopy,
    group: GroupId,
    record: GroupRecord,
) -> Option<RecordUpdate> {
    let (version, _) = catalog.group(group)?;
    // A copy starts with records at the formation epoch. In the catalog itself only the settings have this
    // version. Another record that still has it in the copy is therefore absent from the catalog, which an
    // earlier build wrote.
    let version = if version.0 == FORMATION_EPOCH.0 { Version::ABSENT } else { version };
    Some(RecordUpdate { key: RecordKey::Group(group), version, value: RecordValue::Group(record) })
}
