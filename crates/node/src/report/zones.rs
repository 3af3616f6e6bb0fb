//! The zones in the cluster's document: how far apart they are, and what the loss of each would stop.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_cluster::control::ClusterMap;
use ringfort_placement::{ShardPlacement, Zone};
use ringfort_status::{ClusterReport, Warning, ZoneView};
use ringfort_types::{NodeNumber, format_duration};

/// With an election timeout of fewer round trips, a few lost packets cause an election.
const ROUND_TRIPS_MIN: u32 = 10;

pub(super) type RoundTrips = BTreeMap<(Zone, Zone), Duration>;

/// Adds the zones and their warning to a report that has its nodes.
pub(super) fn add_to(report: &mut ClusterReport, map: &ClusterMap, trips: &RoundTrips) {
    let zones = map.zones();
    if zones.len() < 2 {
        return;
    }
    let up = map.members().zip(&report.nodes).filter(|(_, node)| !node.state.is_lost());
    let up: BTreeMap<_, _> = up.map(|(member, _)| (member.number, &member.info.zone)).collect();
    // The last probes of a zone that no longer answers say nothing about the present.
    let answers = |zone: &Zone| up.values().any(|of| *of == zone);
    let mut current = trips.clone();
    current.retain(|(first, second), _| answers(first) && answers(second));
    let view = |zone: &Zone| {
        let stopped = map.shards().iter().filter(|shard| loss_stops(shard, &up, zone)).count();
        ZoneView {
            zone: zone.0.to_string(),
            loss_stops_shards: u32::try_from(stopped).unwrap_or(u32::MAX),
            loss_stops_catalog: loss_stops(map.catalog(), &up, zone),
            round_trips_us: round_trips_of(&current, zone),
        }
    };
    report.zones = zones.into_iter().map(view).collect();
    report.warnings.extend(warning(trips, map.timing().election_timeout).map(Warning::other));
}

/// Whether a group has no majority on the nodes that are up, without those of a zone.
fn loss_stops(group: &ShardPlacement, up: &BTreeMap<NodeNumber, &Zone>, zone: &Zone) -> bool {
    let intact = group.voters().filter(|voter| !voter.quarantined);
    let left = intact.filter_map(|voter| up.get(&voter.id.node())).filter(|of| **of != zone);
    2 * left.count() <= group.voters().count()
}

fn round_trips_of(trips: &RoundTrips, zone: &Zone) -> BTreeMap<String, u64> {
    let own = trips.iter().filter(|((first, second), _)| first == zone || second == zone);
    own.map(|((first, second), time)| {
        let other = if first == zone { second } else { first };
        (other.0.to_string(), u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
    })
    .collect()
}

fn warning(trips: &RoundTrips, timeout: Duration) -> Option<String> {
    let ((first, second), longest) = trips.iter().max_by_key(|(_, time)| **time)?;
    let needed = *longest * ROUND_TRIPS_MIN;
    (timeout < needed).then(|| {
        format!(
            "the election timeout of {} is less than {ROUND_TRIPS_MIN} round trips between the zones {} and {}, of {} each, which can cause needless elections: run `ringfort cluster set election_timeout={}s`",
            format_duration(timeout),
            first.0,
            second.0,
            format_duration(*longest),
            needed.as_secs() + 1
        )
    })
}

#[cfg(test)]
mod tests {
    use ringfort_placement::{Replica, Role};
    use ringfort_types::{NodeId, ReplicaId};

    use super::*;

    fn zone(name: &str) -> Zone {
        Zone(name.into())
    }

    /// The zones whose loss stops a group. `placed` has the zone of each voter, or `-` for one that is down.
    fn stopping(placed: &str) -> String {
        let zones: Vec<_> = placed.chars().map(|name| zone(&name.to_string())).collect();
        let nodes = || (0..).map(NodeNumber).zip(&zones);
        let voter = |(node, _): (NodeNumber, _)| Replica {
            id: ReplicaId::new(1, node),
            node: NodeId::parse(&format!("n{node}")).unwrap(),
            role: Role::Voter,
            quarantined: false,
        };
        let group = ShardPlacement::new(nodes().map(voter).collect(), Default::default());
        let up = nodes().filter(|(_, zone)| &*zone.0 != "-").collect();
        ["a", "b", "c"].into_iter().filter(|name| loss_stops(&group, &up, &zone(name))).collect()
    }

    #[test]
    fn a_zone_is_named_if_the_others_have_no_majority() {
        let placed = ["abc", "aab", "aabbc", "aaabc", "-bc", "-abbc", "--c"];
        assert_eq!(placed.map(stopping), ["", "a", "", "a", "bc", "b", "abc"]);
    }

    #[test]
    fn the_longest_round_trip_is_compared_with_the_timeout() {
        let trips = [("b", 20), ("c", 120)];
        let trips: RoundTrips =
            trips.map(|(to, ms)| ((zone("a"), zone(to)), Duration::from_millis(ms))).into();
        let text = warning(&trips, Duration::from_secs(1)).unwrap();
        assert!(
            text.contains("zones a and c, of 120ms each") && text.contains("election_timeout=2s"),
            "{text}"
        );
        assert_eq!(warning(&trips, Duration::from_millis(1_200)), None);
        assert_eq!(round_trips_of(&trips, &zone("c")), [("a".to_owned(), 120_000)].into());
    }
}
