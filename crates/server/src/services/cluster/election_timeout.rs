//! Checks a new election timeout against the round trips between the nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_cluster::ROUND_TRIPS_NEEDED;
use ringfort_request::{Code, Refusal};
use ringfort_types::format_duration;

use crate::services::handles::Catalog;

/// An election timeout that is safe without a measurement.
const UNMEASURED_MIN: Duration = Duration::from_secs(1);

/// The round trips between the zones. In a cluster with one zone, this is the round trip to the nearest node.
async fn measured(shell: &impl Catalog, zones: usize) -> Result<Vec<Duration>, Refusal> {
    let me = shell.info().number;
    let trips = shell.on_member(move |member| match zones {
        1 => vec![member.farthest(me)],
        _ => member.round_trips().between_zones(member.map(), me).into_values().collect(),
    });
    Ok(trips.await?.unwrap_or_default())
}

/// Refuses a shorter timeout with which no leader would last, not even the one that could undo the change.
pub(super) async fn check(shell: &impl Catalog, timeout: Duration) -> Result<(), Refusal> {
    let map = shell.map();
    if timeout >= map.timing().election_timeout {
        return Ok(());
    }
    let zones = BTreeSet::from_iter(map.members().map(|member| &member.info.zone)).len();
    check_round_trips(timeout, zones, &measured(shell, zones).await?)
}

fn check_round_trips(timeout: Duration, zones: usize, trips: &[Duration]) -> Result<(), Refusal> {
    let longest = trips.iter().copied().max().unwrap_or_default();
    if timeout >= longest * ROUND_TRIPS_NEEDED {
        let is_known =
            timeout >= UNMEASURED_MIN || trips.len() >= zones * zones.saturating_sub(1) / 2;
        let detail = "an election timeout below 1s needs the round trips between all zones: wait until `ringfort cluster status` shows them";
        return if is_known {
            Ok(())
        } else {
            Err(Refusal::not_applied(Code::Unavailable, detail))
        };
    }
    let detail = format!(
        "the election timeout is at least {ROUND_TRIPS_NEEDED} round trips between the {}, of {} each; got {}",
        if zones == 1 { "nodes" } else { "zones" },
        format_duration(longest),
        format_duration(timeout)
    );
    Err(Refusal::not_applied(Code::InvalidArgument, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_timeout_waits_for_all_round_trips() {
        let code = |ms, zones, measured| {
            let trips = vec![Duration::from_millis(80); measured];
            check_round_trips(Duration::from_millis(ms), zones, &trips)
                .err()
                .map(|refusal| refusal.code)
        };
        assert_eq!([code(50, 1, 0), code(1000, 3, 0), code(320, 3, 3)], [None; 3]);
        assert_eq!([code(50, 3, 0), code(320, 3, 2)], [Some(Code::Unavailable); 2]);
        assert_eq!(code(319, 3, 1), Some(Code::InvalidArgument));
    }
}
