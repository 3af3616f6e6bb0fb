//! A job queue with one producer, whose messages are their ids, and the consumers and the administrator of one group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};
use ringfort_check::{Job, JobAction, JobGroup, JobHistory, JobOutcome, JobStep, Outcome};
use serde_json::{Value, json};

use crate::caller::Caller;

const LEASE_MS: u64 = 1000;
const EXTENSION_MS: u64 = 2500;
const DELAY_MS: u64 = 300;
const DELIVERIES_MAX: u64 = 3;
/// Jobs whose id is a multiple of this number always fail.
const FAILING: u64 = 40;

/// The id of a message, and the number of the claim that has delivered it.
type Receipt = (u64, u64);

/// What a stream stores once its group has nothing left to deliver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Queue {
    stored: BTreeSet<u64>,
    /// The dead messages, each with the number of its deliveries.
    dead: BTreeMap<u64, u64>,
    missed: u64,
    last_id: u64,
}

pub(crate) fn stream(prefix: &str) -> String {
    format!("/v1/streams/{}jobs", prefix.replace('/', "%2F"))
}

fn group(prefix: &str) -> String {
    format!("{}/groups/workers", stream(prefix))
}

/// Limits the deliveries of each message, and has the stream remove finished messages.
pub(crate) fn configure(caller: &mut Caller, prefix: &str) -> Result<()> {
    let limit = json!({"max_deliveries": DELIVERIES_MAX}).to_string();
    caller.insist(|caller| caller.put(&group(prefix), &limit))?;
    let settings = format!("{}/settings", stream(prefix));
    caller.insist(|caller| caller.put(&settings, r#"{"retain":"unacknowledged"}"#)).map(drop)
}

/// Appends the next message, however many attempts that takes.
pub(crate) fn produce(caller: &mut Caller, prefix: &str, jobs: &mut Vec<Job>) -> Result<()> {
    let (mut job, mut target) =
        (Job { sent_us: caller.now_us(), ..Job::default() }, stream(prefix));
    if caller.random.percent(10) {
        job.delay_ms = DELAY_MS;
        target += &format!("?delay={DELAY_MS}ms");
    }
    jobs.push(job);
    let (id, identity) = (jobs.len(), format!("{prefix}job/{}", jobs.len()));
    let answer = caller.insist(|caller| caller.post(&target, &id.to_string(), Some(&identity)))?;
    ensure!(answer["id"] == id, "message {id} has got {answer}");
    Ok(())
}

/// Claims messages, and may extend their leases. Most messages are then acknowledged, and the others are released or forgotten.
pub(crate) fn consume(caller: &mut Caller, prefix: &str, steps: &mut Vec<JobStep>) -> Result<()> {
    let receipts = claim(caller, prefix, steps)?;
    if caller.random.percent(20) {
        act(caller, prefix, JobAction::Extend { lease_ms: EXTENSION_MS }, &receipts, steps)?;
    }
    let (mut finished, mut failed) = (Vec::new(), Vec::new());
    for receipt in receipts {
        match caller.random.below(100) {
            0..5 => {}
            chance if chance < 10 || receipt.0.is_multiple_of(FAILING) => {
                failed.push(receipt);
            }
            _ => finished.push(receipt),
        }
    }
    act(caller, prefix, JobAction::Ack, &finished, steps)?;
    act(caller, prefix, JobAction::Release { delay_ms: Some(DELAY_MS) }, &failed, steps)
}

/// Now and then retries or discards the oldest dead message, or cancels the first delayed message.
pub(crate) fn administer(
    caller: &mut Caller,
    prefix: &str,
    has_conditions: bool,
    steps: &mut Vec<JobStep>,
) -> Result<()> {
    if !caller.random.percent(3) {
        return Ok(());
    }
    let (state, action) = match caller.random.below(20) {
        0 => ("dead", Some(JobAction::Retry)),
        1 => ("dead", Some(JobAction::Discard)),
        2 if has_conditions => ("dead", Some(JobAction::DiscardFailed)),
        3..8 if has_conditions => ("delayed", Some(JobAction::Cancel)),
        _ => ("dead", None),
    };
    let listed = caller.get(&format!("{}/{state}?limit=1", group(prefix)))?;
    let (Ok(answer), Some(action)) = (listed, action) else { return Ok(()) };
    let oldest = Vec::from_iter(answer.json()["items"][0]["id"].as_u64().map(|id| (id, 0)));
    act(caller, prefix, action, &oldest, steps)
}

fn claim(caller: &mut Caller, prefix: &str, steps: &mut Vec<JobStep>) -> Result<Vec<Receipt>> {
    let target = format!("{}/claim?limit=20&lease={LEASE_MS}ms&wait=200ms", group(prefix));
    let sent_us = caller.now_us();
    let Ok(answer) = caller.post(&target, "", None)? else { return Ok(Vec::new()) };
    let (answer, returned_us, mut receipts) = (answer.json(), caller.now_us(), Vec::new());
    for item in items_of(&answer)? {
        let (id, number) = (id_of(item)?, number_of(item, "deliveries")?);
        let receipt = item["receipt"].as_str().and_then(|receipt| receipt.split_once('-'));
        let claim = receipt.context("no receipt")?.1.parse()?;
        let (action, outcome) =
            (JobAction::Claim { number, lease_ms: LEASE_MS }, JobOutcome::Accepted);
        steps.push(JobStep { id, claim, action, outcome, sent_us, returned_us });
        receipts.push((id, claim));
    }
    Ok(receipts)
}

/// Sends one request for some messages, and records a step for each of them.
fn act(
    caller: &mut Caller,
    prefix: &str,
    action: JobAction,
    messages: &[Receipt],
    steps: &mut Vec<JobStep>,
) -> Result<()> {
    if messages.is_empty() {
        return Ok(());
    }
    let receipts = Vec::from_iter(messages.iter().map(|(id, claim)| format!("{id}-{claim}")));
    let ids = Vec::from_iter(messages.iter().map(|(id, _)| id));
    let (route, body) = match action {
        JobAction::Extend { lease_ms } => {
            ("extend", json!({"receipts": receipts, "lease": format!("{lease_ms}ms")}))
        }
        JobAction::Release { delay_ms } => (
            "release",
            json!({"receipts": receipts, "delay": delay_ms.map(|ms| format!("{ms}ms"))}),
        ),
        JobAction::Ack => ("ack", json!({"receipts": receipts})),
        JobAction::Retry => ("retry", json!({"ids": ids})),
        JobAction::Discard => ("discard", json!({"ids": ids})),
        JobAction::Cancel => ("discard", json!({"ids": ids, "if_state": "delayed"})),
        JobAction::DiscardFailed => ("discard", json!({"ids": ids, "if_state": "dead"})),
        JobAction::Claim { .. } => bail!("a claim names no messages"),
    };
    let sent_us = caller.now_us();
    let attempt = caller.post(&format!("{}/{route}", group(prefix)), &body.to_string(), None)?;
    let (returned_us, answer) = (caller.now_us(), attempt.map(|answer| answer.json()));
    for (position, &(id, claim)) in messages.iter().enumerate() {
        let outcome =
            match answer.as_ref().map(|answer| answer["results"][position]["status"].as_u64()) {
                Ok(Some(200)) => JobOutcome::Accepted,
                Ok(Some(404 | 412)) => JobOutcome::Refused,
                Ok(_) => bail!("{route} has got {answer:?}"),
                Err(Outcome::NotApplied) => JobOutcome::NotApplied,
                Err(_) => JobOutcome::Unknown,
            };
        steps.push(JobStep { id, claim, action, outcome, sent_us, returned_us });
    }
    Ok(())
}

/// Whether the group has nothing left to deliver.
pub(crate) fn are_done(caller: &mut Caller, prefix: &str) -> Result<bool> {
    let info = caller.insist(|caller| caller.get(&format!("{}/info", stream(prefix))))?;
    Ok(["backlog", "pending", "waiting"].iter().all(|count| info["groups"][0][count] == 0))
}

impl Queue {
    pub(crate) fn read(caller: &mut Caller, prefix: &str) -> Result<Self> {
        let mut queue = Self::default();
        loop {
            let (stream, after) = (stream(prefix), queue.stored.last().unwrap_or(&0));
            let target = format!("{stream}?after={after}&limit=1000");
            let page = caller.insist(|caller| caller.get(&target))?;
            queue.last_id = number_of(&page, "last_id")?;
            let ids = items_of(&page)?.iter().map(id_of).collect::<Result<Vec<_>>>()?;
            if ids.is_empty() {
                break;
            }
            queue.stored.extend(ids);
        }
        if queue.last_id == 0 {
            return Ok(queue);
        }
        let info = caller.insist(|caller| caller.get(&format!("{}/info", stream(prefix))))?;
        queue.missed = number_of(&info["groups"][0], "missed")?;
        let mut cursor = String::new();
        loop {
            let target = format!("{}/dead?limit=1000{cursor}", group(prefix));
            let page = caller.insist(|caller| caller.get(&target))?;
            for item in items_of(&page)? {
                queue.dead.insert(number_of(item, "id")?, number_of(item, "deliveries")?);
            }
            let Some(next) = page["next_cursor"].as_str() else { return Ok(queue) };
            cursor = format!("&cursor={next}");
        }
    }

    pub(crate) fn dead(&self) -> usize {
        self.dead.len()
    }

    /// The input of the checker, with this queue as its final state. A lease that reaches into a switchover may end at once.
    pub(crate) fn history(
        &self,
        (jobs, steps): (&[Job], &[JobStep]),
        switchovers_us: &[Range<u64>],
    ) -> Result<JobHistory> {
        ensure!(
            self.last_id == jobs.len() as u64,
            "{} of {} messages exist",
            self.last_id,
            jobs.len()
        );
        let mut steps = steps.to_vec();
        for step in &mut steps {
            if let JobAction::Claim { lease_ms, .. } | JobAction::Extend { lease_ms } =
                &mut step.action
            {
                let lease_us = step.sent_us..step.returned_us + *lease_ms * 1000;
                if switchovers_us
                    .iter()
                    .any(|it| it.start < lease_us.end && lease_us.start < it.end)
                {
                    *lease_ms = 0;
                }
            }
        }
        let group = JobGroup {
            start: 1..=1,
            created_at_id: 0,
            max_deliveries: DELIVERIES_MAX,
            backoff_ms: 0,
            steps,
            dead: self.dead.clone(),
            missed: self.missed,
        };
        Ok(JobHistory {
            jobs: jobs.to_vec(),
            groups: vec![group],
            trimmed_before: 0,
            had_retention: true,
            has_retention: true,
            stored: self.stored.clone(),
            // The clock of a shard counts whole milliseconds.
            drift: 1_000_000 / DELAY_MS,
        })
    }
}

fn items_of(answer: &Value) -> Result<&Vec<Value>> {
    answer["items"].as_array().with_context(|| format!("no items in {answer}"))
}

fn number_of(item: &Value, name: &str) -> Result<u64> {
    item[name].as_u64().with_context(|| format!("no {name} in {item}"))
}

/// The id of a message, which is also its value.
fn id_of(item: &Value) -> Result<u64> {
    let id = number_of(item, "id")?;
    ensure!(item["value"] == id.to_string().as_str(), "the message {item} has another value");
    Ok(id)
}
