//! The condition of a node in `GET /v1/cluster`.

use ringfort_types::NodeCondition;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct ConditionDocument<'a> {
    node: &'a str,
    state: &'a str,
    reason: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since_unix_ms: Option<u64>,
    problems: Vec<ProblemDocument<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requests_per_second: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk_free_bytes: Option<u64>,
}

#[derive(Serialize)]
struct ProblemDocument<'a> {
    kind: &'a str,
    detail: &'a str,
}

impl<'a> From<&'a NodeCondition> for ConditionDocument<'a> {
    fn from(condition: &'a NodeCondition) -> Self {
        let problems = condition.problems.iter();
        Self {
            node: condition.node.as_str(),
            state: condition.state,
            reason: &condition.reason,
            since_unix_ms: condition.since_unix_ms,
            problems: problems.map(|(kind, detail)| ProblemDocument { kind, detail }).collect(),
            requests_per_second: condition.requests_per_second,
            disk_free_bytes: condition.disk_free_bytes,
        }
    }
}
