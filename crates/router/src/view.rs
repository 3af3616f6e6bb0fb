//! The cluster as a node describes it. gRPC needs the parsed document; over HTTP the node's answer is passed on.

use std::error::Error;

use bytes::Bytes;
use http::{Method, Request, Uri};
use ringfort_api::refusal_of;
use ringfort_client::{Envelope, Gateway};
use ringfort_request::{Code, Refusal};
use ringfort_status::ClusterReport;
use ringfort_types::ClusterId;

/// Reads the document of the cluster from any node.
pub(crate) async fn fetch(
    gateway: &Gateway,
    envelope: Envelope<'_>,
    path: &'static str,
) -> Result<ClusterReport, Refusal> {
    let response = gateway.send(envelope, request(Method::GET, path)).await?;
    if !response.status().is_success() {
        return Err(refusal_of(&response));
    }
    parse(response.body()).map_err(|error| {
        Refusal::new(
            Code::Internal,
            format!("a node's description of the cluster is malformed: {error}"),
        )
    })
}

/// A request for a document.
pub(crate) fn request(method: Method, path: &'static str) -> Request<Bytes> {
    let mut request = Request::default();
    (*request.method_mut(), *request.uri_mut()) = (method, Uri::from_static(path));
    request
}

fn parse(document: &[u8]) -> Result<ClusterReport, Box<dyn Error>> {
    let report: ClusterReport = serde_json::from_slice(document)?;
    // All members have defaults, so any other object would pass as an empty cluster.
    report.cluster_id.parse::<ClusterId>()?;
    Ok(report)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// A document with every member, in the order in which nodes write them.
    const DOCUMENT: &str = r#"{
        "cluster_id":"00000000000000000000000000000abc","epoch":3,"replication_factor":3,"answered_by":"a","quorum":true,
        "nodes":[{"id":"a","state":"active","client":"a:7400","peer":"a:7401","zone":"z","capacity":1.0,"version":"0.4.0",
            "heard_ms":70,"epoch":2,"replicas":1,"leaders":1}],
        "zones":[{"zone":"z","loss_stops_shards":1,"loss_stops_catalog":true,"round_trips_us":{"y":40000}}],
        "shards":[{"shard":0,"first_token":"0000000000000000","last_token":"ffffffffffffffff","state":"closed","reason":"damage",
            "leader":"a","term":7,"under_replicated":true,
            "replicas":[{"id":4096,"node":"b~3","role":"unheard_of","reason":"damage","commit_lag":1,"apply_lag":2}],"keys":5,"bytes":6}],
        "warnings":["few"],
        "tasks":[{"kind":"drain","node":"a","state":"waiting","replicas_done":1,"replicas_total":2,"bytes_done":3,"bytes_total":4,
            "remaining_ms":5,"cause":"full","remedy":"delete"}],
        "settings":{"replication_factor":3,"balancer":"on","move_bytes_per_second":1,"moves_max":4,"repair_after_ms":9,
            "heartbeat_ms":100,"election_timeout_ms":1000},
        "conditions":[{"node":"a","state":"active","reason":"answers","evidence":"e","remedy":"r","since_unix_ms":5,
            "problems":[{"kind":"slow_disk","detail":"slow"}],"requests_per_second":6,"disk_free_bytes":7}],
        "engines":{"a":"lsm"},
        "tables":{"buffer_bytes":1,"cache_bytes":2,"cache_hits":3,"cache_misses":4,"bytes":5,"files":[6,0],"compactions":7},
        "recoveries":[{"number":1,"unix_seconds":2,"survivors":["a"],"lost_nodes":["b"],"rebuilt_shards":[0],"emptied_shards":[1]}],
        "upgrade":{"feature_level":7,"newest_feature_level":8,"held_by":["a"],"waits_for":["c"]},
        "catalog":{"leader":"a","voters":["a"]},"catalog_quarantined_on":["a"],"restoring_prefix":"orders/"
    }"#;

    #[test]
    fn a_document_is_written_as_it_was_read() {
        let written = serde_json::to_string(&parse(DOCUMENT.as_bytes()).unwrap()).unwrap();
        assert_eq!(written, DOCUMENT.split_whitespace().collect::<String>());
    }

    #[test]
    fn the_document_of_a_later_version_is_read() {
        let mut document: Value = serde_json::from_str(DOCUMENT).unwrap();
        document["unheard_of"] = Value::Bool(true);
        assert_eq!(
            parse(document.to_string().as_bytes()).unwrap().shards[0].last_token.0,
            u64::MAX
        );
    }

    #[test]
    fn other_documents_are_refused() {
        for document in ["", "{}", r#"{"status":"ok"}"#, &DOCUMENT.replace("ffff", "zzzz")] {
            assert!(parse(document.as_bytes()).is_err(), "{document}");
        }
    }
}
