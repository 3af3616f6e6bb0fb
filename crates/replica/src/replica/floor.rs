//! Keeps a replica from leading its shard while the cluster's feature level is below [`FeatureLevel::FLOOR`].
//!
//! No code that proposes entries therefore has to consider a lower level. The catalog needs a leader at any level, because that leader
//! raises the level.

use ringfort_types::{FeatureLevel, GroupId};

pub(super) fn may_lead(group: GroupId, active: FeatureLevel) -> bool {
    group == GroupId::CATALOG || active >= FeatureLevel::FLOOR
}
