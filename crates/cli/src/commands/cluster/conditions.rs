//! The conditions of nodes as text: why a node is not active, since when, and what is wrong with those that run.

use ringfort_status::{ConditionView, NodeState, ProblemKind, ProblemView};

use crate::output;

const LINES_SHOWN: usize = 20;

/// What other lines of the status say, and what is therefore not repeated here.
#[derive(Default)]
pub(super) struct Said<'a> {
    pub(super) remedies: &'a [String],
    /// The nodes that are reported to have a full disk.
    pub(super) full_disks: Vec<&'a str>,
}

/// One line for each member that is not active, followed by its remedy, and one line for each problem. Empty if all is well.
pub(super) fn text(conditions: &[ConditionView], said: &Said<'_>, now_unix_ms: u64) -> String {
    let mut lines = Vec::new();
    for condition in conditions.iter().filter(|condition| condition.state != NodeState::Left) {
        let ConditionView { node, state, reason, evidence, remedy, problems, .. } = condition;
        if *state != NodeState::Active {
            let state = match age(condition, now_unix_ms) {
                Some(age) => format!("has been {state} for {age}"),
                None => format!("is {state}"),
            };
            let why = if evidence.is_empty() { reason } else { evidence };
            let remedy = match remedy.is_empty() || said.remedies.contains(remedy) {
                true => String::new(),
                false => format!("  remedy: {remedy}\n"),
            };
            lines.push(format!("node {node} {state}: {why}\n{remedy}"));
        }
        let is_news = |problem: &&ProblemView| {
            problem.kind != ProblemKind::FullDisk || !said.full_disks.contains(&node.as_str())
        };
        let news = problems.iter().filter(is_news);
        lines.extend(news.map(|problem| format!("node {node}: {}\n", problem.detail)));
    }
    let more = output::more(lines.len(), LINES_SHOWN, "-o json");
    lines.into_iter().take(LINES_SHOWN).chain([more]).collect()
}

/// How long the node has been in its state.
fn age(condition: &ConditionView, now_unix_ms: u64) -> Option<String> {
    condition.since_unix_ms.map(|since| output::span(now_unix_ms.saturating_sub(since)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_needs_attention_is_shown() {
        let slow = json!([{"kind": "slow_disk", "detail": "its disk is slow"}]);
        let conditions: Vec<ConditionView> = serde_json::from_value(json!([
            {"node": "a", "state": "active", "reason": "it answers", "since_unix_ms": 1},
            {"node": "b", "state": "down", "reason": "it answers no probes", "since_unix_ms": 8_000},
            {"node": "c", "state": "active", "reason": "it answers", "problems": slow},
            {"node": "d", "state": "draining", "reason": "an operator moves its replicas"},
            {"node": "e~4", "state": "left", "reason": "it was removed or replaced"},
        ]))
        .unwrap();
        assert_eq!(
            text(&conditions, &Said::default(), 50_000),
            "node b has been down for 42s: it answers no probes\nnode c: its disk is slow\nnode d is draining: an operator moves its replicas\n"
        );
        assert_eq!(text(&conditions[..1], &Said::default(), 50_000), "");
    }
}
