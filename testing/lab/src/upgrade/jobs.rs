//! A job queue with one producer and one consumer. The value of each job is its id.
//!
//! Some jobs are delayed, some fail once, and some fail until they are dead. Appends and acknowledgements have idempotency keys, so the
//! clients know exactly which jobs exist and which are finished. A finished job must never be delivered again, and no other job may be missing.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use ringfort_testkit::http::Request;
use serde_json::{Value, json};

use super::nodes::Nodes;

const STREAM: &str = "/v1/streams/jobs";
const GROUP: &str = "/v1/streams/jobs/groups/workers";
/// A job whose id is a multiple of one of these numbers is delayed, fails once, or fails always.
const DELAYED: u64 = 10;
const FAILS_ONCE: u64 = 7;
const FAILS_ALWAYS: u64 = 23;

pub(super) fn configure(nodes: &Nodes) -> anyhow::Result<()> {
    let group = json!({"max_deliveries": 3, "backoff": "100ms"});
    nodes.send_json("PUT", GROUP, &group, None)?;
    let retention = json!({"retain": "unacknowledged"});
    nodes.send_json("PUT", &format!("{STREAM}/settings"), &retention, None).map(drop)
}

pub(super) fn produce(nodes: &Nodes, id: u64) -> anyhow::Result<()> {
    let target = format!("{STREAM}{}", if id.is_multiple_of(DELAYED) { "?delay=1s" } else { "" });
    let answer = nodes.send_json("POST", &target, &json!(id), Some(&format!("job-{id}")))?;
    ensure!(answer["id"] == id, "job {id} has got {answer}");
    Ok(())
}

/// Claims jobs, and acknowledges or releases each of them. Adds the acknowledged jobs to `finished`.
pub(super) fn consume(nodes: &Nodes, finished: &mut BTreeSet<u64>) -> anyhow::Result<()> {
    let target = &format!("{GROUP}/claim?limit=20&lease=5s&wait=1s");
    let claimed = nodes.send(&Request { method: "POST", target, ..Request::default() })?;
    for job in claimed["items"].as_array().with_context(|| format!("a claim has got {claimed}"))? {
        let id = id_of(job)?;
        ensure!(!finished.contains(&id), "the finished job {job} was delivered again");
        let fails = id.is_multiple_of(FAILS_ALWAYS)
            || (id.is_multiple_of(FAILS_ONCE) && job["deliveries"] == 1);
        let receipt = job["receipt"].as_str().context("a job has no receipt")?;
        let (step, body) = if fails {
            ("release", json!({"receipts": [receipt], "error": "the job has failed"}))
        } else {
            ("ack", json!({"receipts": [receipt]}))
        };
        let answer = nodes.send_json("POST", &format!("{GROUP}/{step}"), &body, Some(receipt))?;
        // The lease may have ended meanwhile.
        let status = &answer["results"][0]["status"];
        ensure!(*status == 200 || *status == 412, "the {step} of {job} has got {answer}");
        if !fails && *status == 200 {
            finished.insert(id);
        }
    }
    Ok(())
}

/// Checks that the queue has exactly the jobs up to `produced` that are not finished.
pub(super) fn check(nodes: &Nodes, produced: u64, finished: &BTreeSet<u64>) -> anyhow::Result<()> {
    let get = |target: &str| nodes.send(&Request { method: "GET", target, ..Request::default() });
    let unfinished = Vec::from_iter((1..=produced).filter(|id| !finished.contains(id)));
    let info = get(&format!("{STREAM}/info"))?;
    let group = &info["groups"][0];
    let counts = ["backlog", "pending", "waiting", "dead"].map(|state| group[state].as_u64());
    let held = counts.into_iter().sum::<Option<u64>>();
    ensure!(
        info["last_id"] == produced
            && group["missed"] == 0
            && held == Some(unfinished.len() as u64),
        "of {produced} jobs, {unfinished:?} are unfinished, but the queue has {info}"
    );
    for id in unfinished {
        let page = get(&format!("{STREAM}?after={}&limit=1", id - 1))?;
        ensure!(id_of(&page["items"][0])? == id, "the unfinished job {id} is lost: {page}");
    }
    Ok(())
}

fn id_of(job: &Value) -> anyhow::Result<u64> {
    let id = job["id"].as_u64().filter(|id| job["value"].as_str() == Some(&id.to_string()));
    id.with_context(|| format!("{job} is not a job of the producer"))
}
