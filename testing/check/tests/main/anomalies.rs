//! The classic anomalies of transactions. Each history passes once its anomaly is removed.

use ringfort_check::{Rule, check};

use crate::script::{breaks, history, keeps_all};

/// Creates more keys in one transaction than are searched together.
const START: &str = "0..1 x put a batch=9/0 => v1
                     0..1 y put a batch=9/1 => v100
                     0..1 p put a batch=9/2 => v1
                     0..1 q put a batch=9/3 => v1\n";

/// The text has the anomaly, and passes with `good` in the place of `bad`.
#[track_caller]
fn shows(name: &str, text: &str, bad: &str, good: &str) {
    let report = check(&history(&format!("{START}{text}")));
    let names = report.violations.iter().filter_map(|found| found.anomaly);
    assert_eq!(names.map(|name| name.to_string()).collect::<Vec<_>>(), [name], "{report}");
    keeps_all(&format!("{START}{}", text.replace(bad, good)));
}

#[test]
fn dirty_write() {
    let text = "2..9 x put b batch=1/0 => v2
                2..9 y put b batch=1/1 => v103
                2..9 x put c batch=2/0 => v3
                2..9 y put c batch=2/1 => v102";
    shows("G0", text, "v103", "v101");
}

#[test]
fn dirty_read() {
    let text = "2..9 x put b batch=1/0 => v2
                2..9 y get batch=1/1 => found c v101
                2..9 y put c batch=2/0 => v101
                2..9 x get batch=2/1 => found b v2";
    shows("G1c", text, "found c v101", "found a v100");
}

#[test]
fn aborted_read() {
    let text = "2..9 y check if=7 batch=1/0 => refused 100
                2..9 x put b batch=1/1 => not_applied
                3..4 x get => found b v2";
    shows("G1a", text, "found b v2", "found a v1");
}

#[test]
fn intermediate_read() {
    let text = "2..9 x put b batch=1/0 => v2
                2..9 x put c batch=1/1 => v3
                3..4 x get => found b v2";
    shows("G1b", text, "found b v2", "found c v3");
}

#[test]
fn lost_update() {
    let text = "2..9 x check if=1 batch=1/0 => held
                2..9 x put b batch=1/1 => v2
                2..9 x check if=1 batch=2/0 => held
                2..9 x put c batch=2/1 => v3";
    shows("G-single", text, "if=1 batch=2", "if=2 batch=2");
}

#[test]
fn read_skew() {
    let text = "3..4 x put b batch=1/0 => v2
                3..4 y put b batch=1/1 => v101
                2..9 x get batch=2/0 => found a v1
                2..9 y get batch=2/1 => found b v101";
    shows("G-single", text, "found a v1", "found b v2");
}

#[test]
fn write_skew() {
    let text = "2..9 x check if=1 batch=1/0 => held
                2..9 y put b batch=1/1 => v101
                2..9 y check if=100 batch=2/0 => held
                2..9 x put c batch=2/1 => v2";
    shows("G2-item", text, "if=100", "if=101");
    // A transaction of unknown outcome counts once it is seen.
    let unknown = text.replacen("held", "unknown", 1).replace("v101", "unknown");
    shows("G2-item", &format!("{unknown}\n 10..11 y get => found b v101"), "b v101", "a v100");
}

#[test]
fn fractured_read() {
    let text = "2..9 x delete batch=1/0 => v2
                2..9 y delete batch=1/1 => v101
                3..4 x get batch=2/0 => absent
                3..4 y get batch=2/1 => found a v100";
    shows("G-single", text, "found a v100", "absent");
    // Another delete may explain the absent key.
    keeps_all(&format!("{START}{}\n 2..3 x delete => unknown", text.replace("v2", "absent")));
}

#[test]
fn long_fork() {
    let text = "2..9 x put b => v2
                2..9 y put b => v101
                2..9 x get batch=1/0 => found b v2
                2..9 y get batch=1/1 => found a v100
                2..9 x get batch=2/0 => found a v1
                2..9 y get batch=2/1 => found b v101";
    shows("G2-item", text, "found a v100", "found b v101");
}

#[test]
fn causal_reversal() {
    let text = "3..4 m put a => v7
                5..6 n put a => v2
                2..9 m get batch=1/0 => absent
                2..9 n get batch=1/1 => found a v2";
    shows("G-single-realtime", text, "3..4", "3..5");
    let report = check(&history(text)).to_string();
    let explanation = "(G-single-realtime): key m: each transaction must precede the next
    T1 (client 1 at 2, batch 1) rw: read m before T2 wrote it
    T2 (client 1 at 3) rt: ended before T3 began
    T3 (client 1 at 5) wr: wrote n before T1 read it";
    assert!(report.contains(explanation), "{report}");
}

#[test]
fn stale_read() {
    let text = "2..3 x put b => v2
                4..5 x get batch=1/0 => found a v1
                4..5 y get batch=1/1 => found a v100";
    shows("G-single-realtime", text, "2..3", "2..4");
}

#[test]
fn writes_and_reads_against_real_time() {
    let later = "4..5 x put b batch=1/0 => v2\n 4..5 y put b batch=1/1 => v101\n";
    shows("G0-realtime", &format!("{later} 2..3 x put c => v3"), "2..3", "2..4");
    shows("G1c-realtime", &format!("{later} 2..3 x get => found b v2"), "2..3", "2..4");
}

#[test]
fn counters_take_part() {
    let text = "2..9 n increment batch=1/0 => found 1 v5
                2..9 x put b batch=1/1 => v2
                3..4 n check if=5 batch=2/0 => held
                3..4 x get batch=2/1 => found a v1";
    shows("G-single", text, "found a v1", "found b v2");
}

#[test]
fn a_seen_transaction_has_written_all_its_keys() {
    let text = "2..3 x put b batch=1/0 => unknown
                2..3 y put b batch=1/1 => unknown
                2..3 p get batch=1/2 => not_applied
                6..7 x get => found b v2";
    keeps_all(&format!("{START}{text}\n 4..5 y get => found a v100"));
    breaks(Rule::AllOrNothing, &format!("{START}{text}\n 8..9 y get => found a v100"));
}

#[test]
fn a_check_is_a_read_of_its_key() {
    for (condition, good) in [("1", true), ("exists", true), ("absent", false), ("2", false)] {
        let text = format!("{START} 2..3 x check if={condition} batch=1/0 => held");
        assert_eq!(check(&history(&text)).is_clean(), good, "{text}");
    }
    breaks(Rule::ConditionsHold, "0..1 x check if=exists batch=1/0 => held");
    breaks(Rule::ConditionsHold, "0..1 x check if=absent batch=1/0 => refused 0");
    breaks(
        Rule::WellFormed,
        "0..1 x get batch=1/0 => absent\n 0..1 x check if=0 batch=1/1 => held",
    );
}
