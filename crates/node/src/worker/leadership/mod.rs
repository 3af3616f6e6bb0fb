//! Which node leads each shard: how leaders announce themselves, and the reasons to transfer a leadership.

pub(super) mod hand_over;
pub(super) mod leads;
pub(super) mod shed;
pub(super) mod spread;
pub(super) mod transfers;
pub(super) mod zones;
