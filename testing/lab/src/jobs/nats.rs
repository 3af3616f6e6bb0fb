//! A work queue of NATS JetStream in files, with three replicas and a pull consumer. A batch is a pipeline of messages.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::lines::Lines;
use super::{CLAIM_WAIT, Claimed, Connection};
use crate::launcher::NODES;

static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

struct Nats {
    lines: Lines,
    /// The subject of all answers to this connection.
    inbox: String,
}

/// A message for the inbox.
enum Received {
    Job(Claimed),
    Answer(String),
    /// A header without a payload, such as the one that ends a pull.
    Status(String),
}

pub(super) fn connect(port: u16) -> anyhow::Result<Box<dyn Connection>> {
    let mut lines = Lines::connect(port)?;
    let inbox = format!("inbox.{}", CONNECTIONS.fetch_add(1, Ordering::Relaxed));
    let options = json!({"verbose": false, "headers": true, "no_responders": true});
    lines.send(&format!("CONNECT {options}\r\nSUB {inbox} 1\r\nPING\r\n"))?;
    while lines.line()? != "PONG" {}
    Ok(Box::new(Nats { lines, inbox }))
}

impl Connection for Nats {
    fn create(&mut self) -> anyhow::Result<()> {
        let stream = json!({
            "name": "jobs", "subjects": ["jobs"],
            "retention": "workqueue", "storage": "file", "num_replicas": NODES,
        });
        let consumer = json!({
            "stream_name": "jobs",
            "config": {"durable_name": "workers", "ack_policy": "explicit"},
        });
        self.request([("$JS.API.STREAM.CREATE.jobs", stream.to_string().as_str())])?;
        self.request([("$JS.API.CONSUMER.DURABLE.CREATE.jobs.workers", &*consumer.to_string())])
    }

    fn append(&mut self, values: &[String]) -> anyhow::Result<()> {
        self.request(values.iter().map(|value| ("jobs", value.as_str())))
    }

    fn claim(&mut self, limit: u64) -> anyhow::Result<Vec<Claimed>> {
        // With both members, a pull waits for the first job, but not for a full batch.
        let expires = u64::try_from(CLAIM_WAIT.as_nanos())?;
        let pull = json!({"batch": limit, "no_wait": true, "expires": expires}).to_string();
        self.publish([("$JS.API.CONSUMER.MSG.NEXT.jobs.workers", pull.as_str())])?;
        let mut jobs = Vec::new();
        while (jobs.len() as u64) < limit {
            match self.receive()? {
                Received::Job(job) => jobs.push(job),
                Received::Status(code) if matches!(code.as_str(), "404" | "408") => break,
                Received::Status(text) | Received::Answer(text) => bail!("a pull has got {text}"),
            }
        }
        Ok(jobs)
    }

    fn acknowledge(&mut self, jobs: &[Claimed]) -> anyhow::Result<()> {
        self.request(jobs.iter().map(|job| (job.receipt.as_str(), "+ACK")))
    }
}

impl Nats {
    /// Sends messages, each given by its subject and its payload. Returns their number.
    fn publish<'a>(
        &mut self,
        messages: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> anyhow::Result<usize> {
        let frames = Vec::from_iter(messages.into_iter().map(|(subject, payload)| {
            format!("PUB {subject} {} {}\r\n{payload}\r\n", self.inbox, payload.len())
        }));
        self.lines.send(&frames.concat()).map(|()| frames.len())
    }

    /// Sends messages, and waits for the confirmation of each.
    fn request<'a>(
        &mut self,
        messages: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> anyhow::Result<()> {
        for _ in 0..self.publish(messages)? {
            match self.receive()? {
                Received::Answer(text) if text.is_empty() => {}
                Received::Answer(text) => {
                    let answer: Value = serde_json::from_str(&text)?;
                    ensure!(answer["error"].is_null(), "the server answers {answer}");
                }
                Received::Status(code) => bail!("the server answers with the status {code}"),
                Received::Job(job) => bail!("a job has arrived after its pull: {}", job.receipt),
            }
        }
        Ok(())
    }

    fn receive(&mut self) -> anyhow::Result<Received> {
        loop {
            let line = self.lines.line()?;
            match Vec::from_iter(line.split_whitespace())[..] {
                ["MSG", _, _, bytes] => {
                    return self.lines.payload(bytes.parse()?).map(Received::Answer);
                }
                ["MSG", _, _, reply, bytes] => {
                    let (receipt, value) = (reply.to_owned(), self.lines.payload(bytes.parse()?)?);
                    return Ok(Received::Job(Claimed { receipt, value }));
                }
                ["HMSG", .., bytes] => {
                    let header = self.lines.payload(bytes.parse()?)?;
                    let code =
                        header.split_whitespace().nth(1).context("a header has no status")?;
                    return Ok(Received::Status(code.to_owned()));
                }
                ["PING"] => self.lines.send("PONG\r\n")?,
                ["INFO", ..] => {}
                _ => bail!("the server sends {line}"),
            }
        }
    }
}
