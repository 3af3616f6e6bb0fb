//! Histories of counters.

use ringfort_check::Rule;

use crate::script::{breaks, keeps_all};

const FIRST: &str = "0..1 c increment => found 1 v1";
const EXPIRING: &str = "0..1 c increment ttl=5 => found 1 v1";

#[test]
fn increments_of_unknown_outcome_count_once_or_never() {
    for (number, version) in [(2, 2), (3, 3)] {
        keeps_all(&format!(
            "{FIRST}
             2..3 c increment write=1 => unknown
             4..5 c increment write=1 => unknown
             6..9 c increment => found {number} v{version}
             7..8 c get stale=7 => absent
             10..11 c expire => v7
             12..13 c rewrite {number} => v8
             14..15 c rewrite 9 => refused 8
             16..17 c increment max={number} => refused 8"
        ));
    }
}

#[test]
fn a_counter_that_expires_begins_again() {
    keeps_all(&format!(
        "{EXPIRING}
         2..3 c increment => found 2 v2
         4..5 c expire ttl=5 => absent
         6..7 c increment => found 1 v4"
    ));
}

#[test]
fn each_anomaly_is_found() {
    for (rule, rest) in [
        (Rule::CountIsExact, "2..3 c increment => found 1 v2"),
        (Rule::CountIsExact, "2..3 c increment => found 3 v3"),
        (Rule::CountIsExact, "2..3 c get => found 2 v2 \n 4..5 c increment => unknown"),
        (
            Rule::CountIsExact,
            "2..3 c increment write=1 => unknown \n 4..5 c increment write=1 => found 3 v3",
        ),
        (Rule::OneVersionPerWrite, "0..1 c increment => found 1 v1"),
        (Rule::Linearizable, "2..3 c get => absent"),
        (Rule::Linearizable, "2..3 c increment => found 2 v2 \n 4..5 c get => found 1 v1"),
        (Rule::ConditionsHold, "2..3 c increment max=1 => found 2 v2"),
        (Rule::ConditionsHold, "2..3 c increment max=2 => refused 1"),
        (Rule::ConditionsHold, "2..3 c rewrite 1 => refused 1"),
        (Rule::WellFormed, "2..3 c put a => v2"),
    ] {
        breaks(rule, &format!("{FIRST}\n{rest}"));
    }
    for back in ["increment => found 2 v2", "get => found 1 v1", "expire => v2"] {
        breaks(Rule::Linearizable, &format!("{EXPIRING}\n2..3 c get => absent\n4..5 c {back}"));
    }
}
