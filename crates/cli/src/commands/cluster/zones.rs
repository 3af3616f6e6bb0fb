//! The zones in `ringfort cluster status`.

use ringfort_status::ClusterReport;

use crate::output;

/// A row has the round trips to at most this many zones.
const ROUND_TRIPS_SHOWN: usize = 4;

/// A table after an empty line. Empty if all nodes are in one zone.
pub(super) fn text(cluster: &ClusterReport) -> String {
    if cluster.zones.is_empty() {
        return String::new();
    }
    let mut table =
        output::unbroken_table(["ZONE", "NODES", "LEADERS", "UNAVAILABLE IF LOST", "ROUND TRIPS"]);
    for zone in &cluster.zones {
        let nodes = || cluster.nodes.iter().filter(|node| node.zone == zone.zone);
        let shards = format!("{} of {} shards", zone.loss_stops_shards, cluster.shards.len());
        let stops = match (zone.loss_stops_shards, zone.loss_stops_catalog) {
            (0, false) => "nothing".to_owned(),
            (0, true) => "the catalog".to_owned(),
            (_, false) => shards,
            (_, true) => format!("{shards}, the catalog"),
        };
        let trips = zone.round_trips_us.iter().take(ROUND_TRIPS_SHOWN);
        let mut trips: Vec<_> =
            trips.map(|(to, us)| format!("{to} {}.{} ms", us / 1000, us % 1000 / 100)).collect();
        trips.extend((zone.round_trips_us.len() > ROUND_TRIPS_SHOWN).then(|| "…".to_owned()));
        table.add_row([
            zone.zone.clone(),
            nodes().count().to_string(),
            nodes().map(|node| node.leaders).fold(0, usize::saturating_add).to_string(),
            stops,
            if trips.is_empty() { "-".to_owned() } else { trips.join(", ") },
        ]);
    }
    format!("\n{}", output::table_text(table))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_says_what_the_loss_of_its_zone_stops() {
        let cluster = json!({
            "nodes": [{"zone": "a", "leaders": 1}, {"zone": "a", "leaders": 1}, {"zone": "b"}],
            "shards": [{}, {}],
            "zones": [
                {"zone": "a", "loss_stops_shards": 2, "loss_stops_catalog": true, "round_trips_us": {"b": 40_250}},
                {"zone": "b"},
            ],
        });
        let table = text(&serde_json::from_value(cluster).unwrap());
        assert_eq!(
            Vec::from_iter(table.split_whitespace().skip(8)).join(" "),
            "a 2 2 2 of 2 shards, the catalog b 40.2 ms b 1 0 nothing -"
        );
        assert_eq!(text(&ClusterReport::default()), "");
    }
}
