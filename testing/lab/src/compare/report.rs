//! The medians over all rounds, as tables and as the content of the chart.

use super::{CASES, Case, Series, Way, best};
use crate::chart::{Bar, Group, Panel, thousands};
use crate::load::{LoadResult, median};
use crate::peers::redis_family;

fn name_of(way: Way) -> &'static str {
    match (way, redis_family()) {
        (Way::Client, _) => "Rust client",
        (Way::Http, _) => "HTTP",
        (Way::Grpc, _) => "gRPC calls",
        (Way::Router, _) => "HTTP, router",
        (Way::Etcd, _) => "etcd",
        (Way::Redis, "valkey") => "Valkey",
        (Way::Redis, _) => "Redis",
        (Way::Pipelined, _) => "pipelined",
    }
}

fn rate(rounds: &[LoadResult]) -> f64 {
    median(rounds, |result| Some(result.per_second))
}

/// A table of rates for each number of nodes, and one of latencies.
pub(super) fn markdown(all: &[Series]) -> String {
    let mut tables = Vec::new();
    for (nodes, title) in [(3, "three nodes"), (1, "one node")] {
        let cases = || {
            CASES.iter().enumerate().filter(|(_, case)| case.nodes == nodes && !case.is_equal_load)
        };
        let ways =
            cases().map(|(_, case)| case.ways).max_by_key(|ways| ways.len()).unwrap_or_default();
        let head = [title]
            .into_iter()
            .chain(ways.iter().map(|way| name_of(*way)))
            .chain(["client / etcd"]);
        let row = |(number, Case { workload, callers, .. }): (usize, &Case)| {
            let rate_of = |way| best(all, number, way).map(rate);
            let ratio = rate_of(Way::Client)
                .zip(rate_of(Way::Etcd))
                .map(|(own, etcd)| format!("{:.1}", own / etcd));
            let callers = format!(
                "{} {}",
                thousands(*callers as f64),
                if *callers == 1 { "caller" } else { "callers" }
            );
            let cells = ways.iter().map(|way| rate_of(*way).map(thousands)).chain([ratio]);
            [format!("{workload}s, {callers}")]
                .into_iter()
                .chain(cells.map(|cell| cell.unwrap_or_else(|| "–".to_owned())))
                .collect()
        };
        tables.push(table(&head.collect::<Vec<_>>(), cases().map(row)));
    }
    for (number, case) in CASES.iter().enumerate().filter(|(_, case)| case.is_equal_load) {
        let row = |way: &Way| {
            let rounds = best(all, number, *way)?;
            let [p50, p99] =
                [median(rounds, |it| Some(it.p50_us)), median(rounds, |it| Some(it.p99_us))]
                    .map(|us| format!("{:.1} ms", us / 1e3));
            Some(vec![name_of(*way).to_owned(), thousands(rate(rounds)), p50, p99])
        };
        tables.push(table(
            &["three nodes at equal load", "puts a second", "p50", "p99"],
            case.ways.iter().filter_map(row),
        ));
    }
    tables.join("\n")
}

fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let lines = [head.join(" | "), vec!["---"; head.len()].join(" | ")]
        .into_iter()
        .chain(rows.map(|row| row.join(" | ")));
    lines.map(|line| format!("| {line} |\n")).collect()
}

/// A panel for each number of nodes.
pub(super) fn panels(all: &[Series]) -> Vec<Panel> {
    let groups = [
        ("puts, 64 callers", "put", 64),
        ("puts, 1,000 callers", "put", 1000),
        ("gets, 64 callers", "get", 64),
    ];
    let panel = |(nodes, title): (usize, &str)| {
        let group = |(title, workload, callers)| {
            let number = CASES
                .iter()
                .position(|it| (it.nodes, it.workload, it.callers) == (nodes, workload, callers));
            let bar = |way| Some(Bar { name: name_of(way), value: rate(best(all, number?, way)?) });
            Group {
                title,
                bars: [Way::Client, Way::Http, Way::Etcd, Way::Redis]
                    .into_iter()
                    .filter_map(bar)
                    .collect(),
            }
        };
        Panel { title: title.to_owned(), groups: groups.map(group).into() }
    };
    [(3, "three nodes"), (1, "one node")].map(panel).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::all_series;
    use crate::load::{System, Target};

    #[test]
    fn etcd_counts_with_its_best_series() {
        let mut all = all_series(|_, _| vec![Target::new(System::Etcd, [])]);
        for series in &mut all {
            let per_second =
                if series.way == Way::Etcd { 100.0 * series.channels as f64 } else { 6000.0 };
            series.rounds.push(LoadResult { per_second, p99_us: 2500.0, ..LoadResult::default() });
        }
        let text = markdown(&all);
        for line in [
            "| gets, 64 callers | 6,000 | 6,000 | 6,000 | 6,000 | 1,500 | 4.0 |",
            "| puts, 1 caller | 6,000 | 6,000 | 100 | 6,000 | – | 60.0 |",
            "| etcd | 300 | 0.0 ms | 2.5 ms |",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
        let bars: Vec<_> = panels(&all).iter().map(|panel| panel.groups[0].bars.len()).collect();
        assert_eq!(bars, [3, 4]);
    }
}
