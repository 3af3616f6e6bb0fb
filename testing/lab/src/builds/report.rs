//! The medians of both sides over all rounds, and their ratios.

use serde_json::{Value, json};

use super::{Case, Round, SIDES};
use crate::load::{LoadResult, known, median};

/// A value of a result, or `None` if it is unknown.
type Figure = fn(&LoadResult) -> Option<f64>;

const FIGURES: [(&str, Figure); 9] = [
    ("operations/s", |result| Some(result.per_second)),
    ("latency p50, µs", |result| Some(result.p50_us)),
    ("latency p99, µs", |result| Some(result.p99_us)),
    ("CPU of the servers per operation, µs", |result| result.cpu_us),
    ("syncs of the servers per operation", |result| result.syncs),
    ("frames between servers per operation", |result| result.peer_frames),
    ("bytes between servers per operation", |result| result.peer_bytes),
    ("context switches of the servers per operation", |result| result.switches),
    ("generator CPU per operation, µs", |result| result.generator_cpu_us),
];

pub(super) fn table(cases: &[Case], rounds: &[Round]) -> String {
    let mut out = format!("{:<40}{:>12}{:>12}{:>8}\n", "medians", SIDES[0], SIDES[1], "ratio");
    for (title, figure) in FIGURES {
        out += &format!("{title}\n");
        for (case, Case { workload, connections }) in cases.iter().enumerate() {
            let of_side = |side: usize| known(median(rounds, |round| figure(&round[side][case])));
            let [first, second, ratio] = [of_side(0), of_side(1), ratio(rounds, case, figure)]
                .map(|number| number.map_or("-".to_owned(), |number| format!("{number:.2}")));
            let name = format!("  {workload}, connections: {connections}");
            out += &format!("{name:<40}{first:>12}{second:>12}{ratio:>8}\n");
        }
    }
    out
}

pub(super) fn json(cases: &[Case], rounds: &[Round]) -> Value {
    let of_case = |(case, Case { workload, connections }): (usize, &Case)| {
        let figures = FIGURES.map(|(title, figure)| {
            let [executable, beside] = [0, 1].map(|side: usize| {
                let values: Vec<_> =
                    rounds.iter().map(|round| figure(&round[side][case])).collect();
                json!({ "median": known(median(&values, |value| *value)), "rounds": values })
            });
            let ratio = ratio(rounds, case, figure);
            json!({ "figure": title, "executable": executable, "beside": beside, "ratio": ratio })
        });
        json!({ "workload": workload, "connections": connections, "figures": figures })
    };
    cases.iter().enumerate().map(of_case).collect()
}

/// The median of the ratios within each round. The ratio of the medians would compare rounds at different speeds of the machine.
fn ratio(rounds: &[Round], case: usize, figure: Figure) -> Option<f64> {
    known(median(rounds, |[first, second]| known(figure(&first[case])? / figure(&second[case])?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_compares_the_sides_within_each_round() {
        let side = |per_second| vec![LoadResult { per_second, ..LoadResult::default() }];
        let rounds = [[10.0, 5.0], [20.0, 40.0], [90.0, 30.0]].map(|rates| rates.map(side));
        let cases = [Case { workload: "put".to_owned(), connections: 64 }];
        let figures = &json(&cases, &rounds)[0]["figures"];
        assert_eq!(figures[0]["ratio"], 2.0);
        assert_eq!(figures[3]["ratio"], Value::Null, "the CPU time is unknown");
        let table = table(&cases, &rounds);
        assert!(table.contains("20.00       30.00    2.00"), "{table}");
    }
}
