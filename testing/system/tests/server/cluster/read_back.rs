//! A change of the cluster that was confirmed reads back at once, through every node and through a router.

use anyhow::{Result, ensure};
use ringfort_testkit::http::Request;
use ringfort_testkit::{Cluster, Router, Server};
use serde_json::{Value, json};

#[test]
fn confirmed_changes_read_back_everywhere() -> Result<()> {
    // One node holds no replica of the catalog.
    let cluster = Cluster::start(4, 3, |_, options| options)?;
    cluster.await_feature_level()?;
    let router = Router::start(&cluster.ports(), |options| options)?;
    let servers: Vec<&Server> = (0..4).map(|node| cluster.node(node)).chain([&*router]).collect();
    for (round, through) in (2..).zip(&servers) {
        let (settings, drain) = ("/v1/cluster/settings", "/v1/cluster/nodes/n3/drain");
        for (method, target, body, pointer, expected) in [
            (
                "PATCH",
                settings,
                json!({"balancer": "paused", "moves_max": round}),
                "/settings/moves_max",
                json!(round),
            ),
            (
                "PATCH",
                "/v1/cluster/nodes/n1",
                json!({"zone": format!("z{round}")}),
                "/nodes/1/zone",
                json!(format!("z{round}")),
            ),
            ("POST", drain, json!({}), "/nodes/3/state", json!("draining")),
            ("DELETE", drain, Value::Null, "/nodes/3/state", json!("active")),
        ] {
            let body = if body.is_null() { String::new() } else { body.to_string() };
            let headers = [("content-type", "application/json")];
            let request = Request { method, target, headers: &headers, body: body.as_bytes() };
            let answer = through.client().send(&request)?;
            ensure!(matches!(answer.status, 200 | 202), "{method} {target}: {}", answer.text());
            for server in &servers {
                let document = server.client().get("/v1/cluster")?.json();
                let shown = document.pointer(pointer);
                ensure!(shown == Some(&expected), "after {method} {target}: {shown:?}");
            }
        }
    }
    Ok(())
}
