//! Changes of the cluster.

use ringfort_types::request::{ClusterChange, ClusterSettingsChange};
use ringfort_types::{Code, NodeId, Outcome, ShardId};

use crate::fake::{Act, Fake};

const ACCEPTED: Act = Act::Answer(
    202,
    "",
    r#"{"watch":"/v1/cluster/nodes","detail":"12 replicas move","under_replicated":[1,3]}"#,
);

fn node() -> NodeId {
    NodeId::parse("b").unwrap()
}

#[tokio::test]
async fn changes_have_their_requests() {
    let settings = ClusterSettingsChange {
        replication_factor: Some(5),
        balancer_paused: Some(true),
        ..ClusterSettingsChange::default()
    };
    let cases = [
        (ClusterChange::Drain { node: node() }, "POST /v1/cluster/nodes/b/drain", "{}"),
        (ClusterChange::CancelDrain { node: node() }, "DELETE /v1/cluster/nodes/b/drain", ""),
        (ClusterChange::Remove { node: node() }, "DELETE /v1/cluster/nodes/b", ""),
        (
            ClusterChange::Set(settings),
            "PATCH /v1/cluster/settings",
            r#"{"balancer":"paused","replication_factor":5}"#,
        ),
    ];
    let fake = Fake::start(vec![ACCEPTED; cases.len() * 2]).await;
    let client = fake.client();
    for (change, line, body) in cases {
        for (dry_run, query) in [(false, ""), (true, "?dry_run=true")] {
            let outcome = client.change_cluster(&change, dry_run).await.unwrap();
            assert_eq!(outcome.detail, "12 replicas move");
            assert_eq!(outcome.under_replicated, [ShardId(1), ShardId(3)]);
            let seen = fake.seen().pop().unwrap();
            assert_eq!(seen.line(), format!("{line}{query} HTTP/1.1"));
            assert_eq!(seen.body, body.as_bytes());
            assert!(seen.header("ringfort-timeout-ms").is_some());
        }
    }
}

#[tokio::test]
async fn a_change_is_repeated_if_its_answer_is_lost() {
    let fake = Fake::start(vec![Act::Close, ACCEPTED]).await;
    fake.client().change_cluster(&ClusterChange::Remove { node: node() }, false).await.unwrap();
    assert_eq!(fake.seen().len(), 2);
}

#[tokio::test]
async fn a_forbidden_change_is_refused_once() {
    let body = r#"{"code":"conflict","detail":"node b is alive","outcome":"not_applied"}"#;
    let fake = Fake::start(vec![Act::Answer(409, "", body)]).await;
    let change = ClusterChange::Remove { node: node() };
    let error = fake.client().change_cluster(&change, false).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), (Some(Code::Conflict), Some(Outcome::NotApplied)));
    assert_eq!(error.refusal().unwrap().detail, "node b is alive");
}

#[tokio::test]
async fn the_report_of_a_later_version_is_read() {
    let newer = r#"{"cluster_id":"0abc","nodes":[{"id":"a","state":"asleep"}],"future":1,"catalog":{"voters":["a"]},
        "tasks":[{"kind":"drain","node":"b","state":"moving","bytes_total":400,"future":2}],
        "settings":{"replication_factor":5,"balancer":"paused","moves_max":4},"mirror":{"future":3}}"#;
    let fake = Fake::start(vec![Act::Answer(200, "", newer)]).await;
    let cluster = fake.client().cluster().await.unwrap();
    let task = &cluster.tasks[0];
    assert_eq!((&*task.kind, task.node.as_deref(), task.bytes_total), ("drain", Some("b"), 400));
    assert_eq!(
        (&*cluster.settings.balancer, cluster.nodes[0].state.as_str()),
        ("paused", "asleep")
    );
    assert_eq!(cluster.mirror.unwrap()["future"], 3);
}

#[tokio::test]
async fn the_report_of_an_unsupported_version_is_refused() {
    let older = r#"{"cluster_id":"0abc","nodes":[{"id":"a","version":"0.3.0"}]}"#;
    let fake = Fake::start(vec![Act::Answer(200, "", older)]).await;
    let error = fake.client().cluster().await.unwrap_err();
    assert!(error.to_string().contains("older than version 0.4.0"), "{error}");
}
