//! Tells "no warnings" from "no report".
//!
//! Only the leader of a shard knows which replicas lag, and a new leader takes a moment to find them. So each status names the shards that
//! its warnings cover. A shard that no recent status covers may have lagging replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ringfort_proto::peer;
use ringfort_types::limits::SHARDS_MAX;
use ringfort_types::{Monotonic, NodeNumber, ShardId};

use super::status::renewal;

/// A status is outdated when this many renewals have not arrived.
const RENEWALS_MISSED_MAX: u32 = 3;
/// Version 0.4.0 does not say which shards it has examined. This long after the latest start of a node, the successors of that node have
/// been elected and have reported.
const PRESUMED_AFTER: Duration = Duration::from_secs(4);

/// The latest status of each other node.
#[derive(Debug, Default)]
pub(super) struct Arrivals(BTreeMap<NodeNumber, Arrival>);

#[derive(Debug)]
struct Arrival {
    boot_id: Vec<u8>,
    /// When the first and the latest status of this process arrived.
    first: Monotonic,
    latest: Monotonic,
    examined: Option<Bytes>,
}

/// Which reports a node has.
#[derive(Debug)]
pub struct Reported {
    /// The nodes that are up, but have sent no recent status.
    pub awaited: BTreeSet<NodeNumber>,
    /// The bitmaps of the recent statuses. `None`: all shards count as covered.
    examined: Option<Vec<Bytes>>,
}

impl Reported {
    /// Whether the lagging replicas of a shard would be among the warnings.
    #[must_use]
    pub fn covers(&self, shard: ShardId) -> bool {
        let (byte, bit) = position(shard);
        let has = |bitmap: &Bytes| bitmap.get(byte).is_some_and(|bits| bits & bit != 0);
        self.examined.as_ref().is_none_or(|all| all.iter().any(has))
    }
}

impl Arrivals {
    pub(super) fn handle_status(
        &mut self,
        now: Monotonic,
        node: NodeNumber,
        status: &peer::Gossip,
    ) {
        let known = self.0.get(&node).filter(|known| known.boot_id == status.boot_id);
        let first = known.map_or(now, |known| known.first);
        // A copy does not keep the whole frame in memory.
        let copy = |bits: &Bytes| bits.iter().take(SHARDS_MAX as usize / 8).copied().collect();
        let examined = status.examined_shards.as_ref().map(copy);
        let boot_id = status.boot_id.to_vec();
        self.0.insert(node, Arrival { boot_id, first, latest: now, examined });
    }

    /// `own` is this node's bitmap. A host without one looks for no lagging replicas, and expects that of no other node.
    pub(super) fn reported(
        &self,
        now: Monotonic,
        own: Option<&Bytes>,
        up: &[NodeNumber],
        members: usize,
    ) -> Reported {
        let age_max = renewal(members) * RENEWALS_MISSED_MAX;
        let recent =
            |node: &NodeNumber| self.0.get(node).filter(|it| now.since(it.latest) < age_max);
        let all = || up.iter().filter_map(recent);
        let is_presumed = all().any(|it| it.examined.is_none())
            && all().all(|it| now.since(it.first) >= PRESUMED_AFTER);
        let with_others =
            |own: &Bytes| all().filter_map(|it| it.examined.clone()).chain([own.clone()]).collect();
        Reported {
            awaited: up.iter().filter(|node| recent(node).is_none()).copied().collect(),
            examined: own.filter(|_| !is_presumed).map(with_others),
        }
    }
}

/// A set of shards as a status carries it.
pub(super) fn bitmap(shards: &BTreeSet<ShardId>) -> Bytes {
    let mut bytes = vec![0; shards.last().map_or(0, |last| position(*last).0 + 1)];
    for (byte, bit) in shards.iter().copied().map(position) {
        bytes[byte] |= bit;
    }
    bytes.into()
}

fn position(shard: ShardId) -> (usize, u8) {
    (shard.0 as usize / 8, 1 << (shard.0 % 8))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: [NodeNumber; 2] = [NodeNumber(1), NodeNumber(2)];

    fn at(seconds: u64) -> Monotonic {
        Monotonic(seconds * 1_000_000_000)
    }

    fn of(shards: &[u32]) -> Bytes {
        bitmap(&shards.iter().copied().map(ShardId).collect())
    }

    fn status(boot: u8, shards: Option<&[u32]>) -> peer::Gossip {
        let boot_id = vec![boot; 16].into();
        peer::Gossip { boot_id, examined_shards: shards.map(of), ..peer::Gossip::default() }
    }

    /// The awaited nodes, and which of the shards 0, 1 and 9 are not covered. This node has examined shard 0.
    fn missing(arrivals: &Arrivals, seconds: u64) -> (Vec<u16>, Vec<u32>) {
        let reported = arrivals.reported(at(seconds), Some(&of(&[0])), &OTHERS, 3);
        let shards = [0, 1, 9].into_iter().filter(|shard| !reported.covers(ShardId(*shard)));
        (reported.awaited.iter().map(|node| node.0).collect(), shards.collect())
    }

    #[test]
    fn the_encoding_of_shards_never_changes() {
        assert_eq!((of(&[]), of(&[0, 1, 9])), (Bytes::new(), Bytes::from_static(&[3, 2])));
    }

    #[test]
    fn a_shard_is_covered_only_by_a_recent_status_that_names_it() {
        let mut arrivals = Arrivals::default();
        assert_eq!(missing(&arrivals, 0), (vec![1, 2], vec![1, 9]));
        arrivals.handle_status(at(0), OTHERS[0], &status(1, Some(&[1])));
        arrivals.handle_status(at(0), OTHERS[1], &status(1, Some(&[9])));
        assert_eq!(missing(&arrivals, 0), (vec![], vec![]));
        arrivals.handle_status(at(10), OTHERS[1], &status(2, Some(&[])));
        assert_eq!(missing(&arrivals, 14), (vec![], vec![9]), "its leader has restarted");
        assert_eq!(missing(&arrivals, 15), (vec![1], vec![1, 9]), "a status is outdated");
    }

    #[test]
    fn an_earlier_version_gets_time_after_each_start() {
        let mut arrivals = Arrivals::default();
        for node in OTHERS {
            arrivals.handle_status(at(0), node, &status(1, None));
        }
        assert_eq!([3, 4].map(|now| missing(&arrivals, now).1.len()), [2, 0]);
        arrivals.handle_status(at(5), OTHERS[0], &status(1, None));
        assert_eq!(missing(&arrivals, 5).1.len(), 0);
        arrivals.handle_status(at(6), OTHERS[0], &status(2, Some(&[])));
        assert_eq!([9, 10].map(|now| missing(&arrivals, now).1.len()), [2, 0]);
    }
}
