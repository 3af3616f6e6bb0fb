//! A consumer of the test, in a process of its own. It completes a job by writing the job's id to a file, and acknowledges the job afterwards.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::nodes::Nodes;
use super::{GROUP, JOB_BYTES, always_fails, is_slow, number};

const CLAIM_LIMIT: usize = 50;

/// A job that has been claimed, and does not fail.
struct Running {
    id: u64,
    receipt: Value,
    ends: Instant,
}

/// Consumes jobs until the process is killed. While a slow job runs, the consumer works on other jobs.
pub(super) fn run(mut nodes: Nodes, lease: Duration, file: &Path) -> anyhow::Result<()> {
    let mut file = File::options().create(true).append(true).open(file)?;
    // The predecessor of this process may have been killed in the middle of a write.
    let length = file.metadata()?.len();
    file.set_len(length - length % 8)?;
    let claim = format!("{GROUP}/claim?limit={CLAIM_LIMIT}&lease={}s&wait=100ms", lease.as_secs());
    let (mut running, mut extended) = (Vec::new(), Instant::now());
    loop {
        let (answer, mut failed) = (nodes.call("POST", &claim, &Value::Null)?, Vec::new());
        let now = Instant::now();
        for item in answer["items"].as_array().context("a claim has no items")? {
            let (id, receipt) = (number(&item["id"])?, item["receipt"].clone());
            ensure!(item["value"] == format!("{id:0JOB_BYTES$}"), "a claim has delivered {item}");
            match always_fails(id) {
                true => failed.push(receipt),
                false => {
                    running.push(Running {
                        id,
                        receipt,
                        ends: if is_slow(id) { now + lease * 3 / 2 } else { now },
                    });
                }
            }
        }
        let done = Vec::from_iter(running.extract_if(.., |job| job.ends <= now));
        file.write_all(&Vec::from_iter(done.iter().flat_map(|job| job.id.to_le_bytes())))?;
        step(&mut nodes, "ack", &json!({ "receipts": receipts(&done) }))?;
        step(&mut nodes, "release", &json!({ "receipts": failed }))?;
        if extended.elapsed() >= lease / 3 {
            extended = Instant::now();
            let lease = format!("{}s", lease.as_secs());
            let body = json!({ "receipts": receipts(&running), "lease": lease });
            // A job whose lease is lost belongs to another consumer.
            let mut accepted = step(&mut nodes, "extend", &body)?.into_iter();
            running.retain(|_| accepted.next() == Some(true));
        }
    }
}

/// The ids that the processes of one consumer have written.
pub(super) fn read_completed(file: &Path) -> anyhow::Result<Vec<u64>> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(bytes.as_chunks().0.iter().map(|id| u64::from_le_bytes(*id)).collect())
}

fn receipts(jobs: &[Running]) -> Vec<&Value> {
    jobs.iter().map(|job| &job.receipt).collect()
}

/// Sends the receipts of `body`, if it has any. Returns for each receipt whether it was valid.
fn step(nodes: &mut Nodes, name: &str, body: &Value) -> anyhow::Result<Vec<bool>> {
    if body["receipts"][0].is_null() {
        return Ok(Vec::new());
    }
    let answer = nodes.call("POST", &format!("{GROUP}/{name}"), body)?;
    let results =
        answer["results"].as_array().with_context(|| format!("{name} has got {answer}"))?;
    Ok(results.iter().map(|result| result["status"] == 200).collect())
}
