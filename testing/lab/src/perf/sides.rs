//! The table of a cluster: the CPU time of a put on the leader and on each follower.
//!
//! Each node leads some shards and follows others, so only the total over all nodes can be measured. It is divided between the
//! leader and the followers according to [`RULES`].

use serde_json::{Value, json};

use super::Measured;
use super::work::Work;

/// Explains below the table how the total is divided.
pub(super) const RULES: &str = "\
The total of all nodes is measured. It is divided between the leader and the followers as follows:
- HTTP, forwarding, commands and proposals count for the leader, regardless of the node that received the put.
- Logs, syncs, applying, wake-ups and the rest are divided equally among the nodes.
- Functions of Raft that only leaders or only followers call count for them. All other Raft work, and the frames of
  appends and acknowledgements, count half for the leader and a quarter for each follower.
- Sending and receiving frames is divided between forwarding and appends by the numbers of messages: two for each
  forwarded request, and four for each entry.
";

/// A row of the table, with the budget of the leader and of each follower in microseconds.
struct Row {
    title: &'static str,
    works: &'static [Work],
    leader: Option<f64>,
    follower: Option<f64>,
}

const fn row(
    title: &'static str,
    works: &'static [Work],
    leader: Option<f64>,
    follower: Option<f64>,
) -> Row {
    Row { title, works, leader, follower }
}

/// The rows of the table. [`Work::Frames`] is divided between two of them.
const ROWS: [Row; 9] = [
    row("HTTP in and out", &[Work::Http], Some(10.0), None),
    row("forwarding of two thirds, both ends", &[Work::Forwarding], Some(2.5), None),
    row(
        "command, propose, Raft",
        &[Work::Routing, Work::Lead, Work::Follow, Work::Raft],
        Some(2.0),
        Some(1.0),
    ),
    row("log record, checksum", &[Work::LogRecord], Some(0.5), Some(0.5)),
    row("write and sync", &[Work::WriteAndSync], Some(3.5), Some(3.5)),
    row("append and acknowledgement frames", &[Work::Consensus], Some(2.0), Some(1.5)),
    row("apply, retry table", &[Work::Apply], Some(1.2), Some(1.2)),
    row("wake-ups, timers, metrics", &[Work::WakeUps], Some(1.0), Some(1.0)),
    row("rest", &[Work::Rest], None, None),
];

/// The number of followers of a shard.
const FOLLOWERS: f64 = 2.0;
/// The budget for all nodes.
const BUDGET_US: f64 = 40.0;

/// The ratio of some work that counts for the leader.
fn part_of_leader(work: Work) -> f64 {
    match work {
        Work::Http | Work::Routing | Work::Forwarding | Work::Lead => 1.0,
        Work::Follow => 0.0,
        Work::Raft | Work::Consensus | Work::Frames => 0.5,
        Work::LogRecord | Work::WriteAndSync | Work::Apply | Work::WakeUps | Work::Rest => {
            1.0 / (1.0 + FOLLOWERS)
        }
    }
}

/// The CPU time per put, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Spent {
    all: f64,
    leader: f64,
    /// The CPU time of each follower.
    follower: f64,
}

impl Spent {
    fn add(&mut self, work: Work, us: f64) {
        let leader = us * part_of_leader(work);
        self.all += us;
        self.leader += leader;
        self.follower += (us - leader) / FOLLOWERS;
    }
}

/// The results for the table.
pub(super) struct Sides {
    /// The CPU time of each row in [`ROWS`].
    spent: [Spent; ROWS.len()],
    sum: Spent,
    /// The CPU time that was divided by the numbers of messages, and the part for forwarding.
    divided_us: f64,
    share_of_requests: f64,
}

impl Sides {
    /// `share_of_requests` is the ratio of requests and responses to all messages in frames.
    pub(super) fn of(measured: &Measured, share_of_requests: f64) -> Self {
        Self::fill(|work| measured.us(&[work]), share_of_requests)
    }

    fn fill(us: impl Fn(Work) -> f64, share_of_requests: f64) -> Self {
        let divided_us = us(Work::Frames);
        let mut spent = [Spent::default(); ROWS.len()];
        let mut sum = Spent::default();
        for (row, spent) in ROWS.iter().zip(&mut spent) {
            for work in row.works {
                let divided = match work {
                    Work::Forwarding => divided_us * share_of_requests,
                    Work::Consensus => divided_us * (1.0 - share_of_requests),
                    _ => 0.0,
                };
                spent.add(*work, us(*work) + divided);
            }
            sum.all += spent.all;
            sum.leader += spent.leader;
            sum.follower += spent.follower;
        }
        Self { spent, sum, divided_us, share_of_requests }
    }

    /// The result as a table.
    pub(super) fn table(&self, measured: &Measured) -> String {
        let mut out = format!(
            "{:<36} {:>7} {:>15} {:>15}  mostly in\n",
            "µs CPU per put (budget)", "all", "leader", "each follower"
        );
        for (row, spent) in ROWS.iter().zip(&self.spent) {
            let top = measured.top(row.works);
            out += &line(row.title, spent, row.leader, row.follower, &top);
        }
        let (leader, follower) = budget();
        out += &line("sum", &self.sum, Some(leader), Some(follower), "");
        out += &format!(
            "\nThe budget for all nodes: {BUDGET_US} µs. Divided by numbers of messages: {:.2} µs, {:.0}% of it to \
             forwarding;\nmostly in {}\n",
            self.divided_us,
            self.share_of_requests * 100.0,
            measured.top(&[Work::Frames]),
        );
        out
    }

    /// The result as JSON.
    pub(super) fn json(&self) -> Value {
        let rows: Vec<Value> = ROWS
            .iter()
            .zip(&self.spent)
            .map(|(row, spent)| entry(row.title, spent, row.leader, row.follower))
            .collect();
        let (leader, follower) = budget();
        json!({
            "rows": rows,
            "sum": entry("sum", &self.sum, Some(leader), Some(follower)),
            "budget_all_nodes": BUDGET_US,
            "divided_by_messages": self.divided_us,
            "share_of_requests": self.share_of_requests,
        })
    }
}

/// The sums of the budgets of the leader and of each follower.
fn budget() -> (f64, f64) {
    let sum = |side: fn(&Row) -> Option<f64>| ROWS.iter().filter_map(side).sum();
    (sum(|row| row.leader), sum(|row| row.follower))
}

fn line(
    title: &str,
    spent: &Spent,
    leader: Option<f64>,
    follower: Option<f64>,
    top: &str,
) -> String {
    let side = |us: f64, budget: Option<f64>| {
        let budget = budget.map_or_else(|| "–".to_owned(), |budget| format!("{budget:.1}"));
        format!("{us:.2} ({budget})")
    };
    let (leader, follower) = (side(spent.leader, leader), side(spent.follower, follower));
    format!("{title:<36} {:>7.2} {leader:>15} {follower:>15}  {top}\n", spent.all)
}

fn entry(title: &str, spent: &Spent, leader: Option<f64>, follower: Option<f64>) -> Value {
    json!({
        "row": title,
        "all_nodes": spent.all,
        "leader_side": spent.leader,
        "each_follower": spent.follower,
        "budget_leader_side": leader,
        "budget_each_follower": follower,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(a: f64, b: f64) -> bool {
        (a - b).abs() < 1e-9
    }

    #[test]
    fn the_budget_is_the_designs() {
        let (leader, follower) = budget();
        assert!(close(leader, 22.7) && close(follower, 8.7), "{leader} {follower}");
        assert!((leader + FOLLOWERS * follower - BUDGET_US).abs() < 0.2);
    }

    #[test]
    fn what_is_spent_is_on_some_side() {
        let all = 13.0;
        let sides = Sides::fill(|_| 1.0, 0.25);
        assert!(close(sides.sum.all, all), "{:?}", sides.sum);
        assert!(close(sides.sum.leader + FOLLOWERS * sides.sum.follower, all), "{:?}", sides.sum);
        for spent in sides.spent {
            assert!(close(spent.leader + FOLLOWERS * spent.follower, spent.all), "{spent:?}");
        }
    }

    #[test]
    fn frames_are_divided_by_the_numbers_of_messages() {
        let frames = |work| if work == Work::Frames { 8.0 } else { 0.0 };
        let sides = Sides::fill(frames, 0.25);
        let row = |title: &str| {
            let at = ROWS.iter().position(|row| row.title.contains(title)).unwrap();
            sides.spent[at]
        };
        let (forwarding, appends) = (row("forwarding"), row("acknowledgement"));
        assert!(close(forwarding.leader, 2.0) && close(forwarding.follower, 0.0));
        assert!(close(appends.leader, 3.0) && close(appends.follower, 1.5));
    }
}
