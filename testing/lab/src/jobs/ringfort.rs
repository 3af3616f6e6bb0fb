//! A stream of Ringfort that retains unacknowledged messages, over HTTP/1.1 with JSON.

use anyhow::{Context, ensure};
use ringfort_testkit::http::{HttpClient, Response};
use serde_json::{Value, json};

use super::{CLAIM_WAIT, Claimed, Connection};

const GROUP: &str = "/v1/streams/jobs/groups/workers";

struct Ringfort(HttpClient);

pub(super) fn connect(port: u16) -> anyhow::Result<Box<dyn Connection>> {
    Ok(Box::new(Ringfort(HttpClient::new(port))))
}

impl Connection for Ringfort {
    fn create(&mut self) -> anyhow::Result<()> {
        document(&self.0.send_json("PUT", GROUP, "{}")?)?;
        let settings = r#"{"retain":"unacknowledged"}"#;
        document(&self.0.send_json("PUT", "/v1/streams/jobs/settings", settings)?).map(drop)
    }

    fn append(&mut self, values: &[String]) -> anyhow::Result<()> {
        // The values are digits, which need no escaping.
        let op = |value| format!(r#"{{"op":"append","key":"jobs","value":"{value}"}}"#);
        let body = format!(r#"{{"ops":[{}]}}"#, Vec::from_iter(values.iter().map(op)).join(","));
        check_results(&self.0.send_json("POST", "/v1/batch", &body)?)
    }

    fn claim(&mut self, limit: u64) -> anyhow::Result<Vec<Claimed>> {
        let target = format!("{GROUP}/claim?limit={limit}&wait={}ms", CLAIM_WAIT.as_millis());
        let answer = document(&self.0.call("POST", &target)?)?;
        let claimed = |item: &Value| {
            let (receipt, value) = item["receipt"].as_str().zip(item["value"].as_str())?;
            Some(Claimed { receipt: receipt.to_owned(), value: value.to_owned() })
        };
        let items =
            answer["items"].as_array().and_then(|items| items.iter().map(claimed).collect());
        items.with_context(|| format!("a claim has got {answer}"))
    }

    fn acknowledge(&mut self, jobs: &[Claimed]) -> anyhow::Result<()> {
        let body = json!({ "receipts": Vec::from_iter(jobs.iter().map(|job| &job.receipt)) });
        check_results(&self.0.send_json("POST", &format!("{GROUP}/ack"), &body.to_string())?)
    }
}

fn document(response: &Response) -> anyhow::Result<Value> {
    ensure!(response.status == 200, "the node answers {}", response.text());
    Ok(response.json())
}

fn check_results(response: &Response) -> anyhow::Result<()> {
    let answer = document(response)?;
    let is_ok = |results: &Vec<Value>| results.iter().all(|result| result["status"] == 200);
    ensure!(answer["results"].as_array().is_some_and(is_ok), "the node answers {answer}");
    Ok(())
}
