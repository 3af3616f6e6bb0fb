//! Converts the calls of the queue's clients to requests, and their replies to answers. The defects of mutants are applied here.

use std::ops::Range;
use std::time::Duration;

use ringfort_check::Job;
use ringfort_node::KeyRequest;
use ringfort_request::{
    Batch, Consume, ConsumeStep, Done, Extend, Follow, GroupSettings, Identity, Operation, Refusal,
    SettleIf, ShardRequest, StreamAnswer, StreamInfo, StreamPart, StreamRead, StreamState, Write,
};
use ringfort_types::{Key, ShardId};

use super::GROUPS;
use crate::cluster::calls::shard_of;
use crate::cluster::node::Reply;

const QUEUE: &str = "tasks";
/// Transactions also append to this stream, which is usually in another shard.
const OTHER_STREAM: &str = "tasks.log";
/// The number of items in a page. Pages are small, so that listings have several.
const PAGE_ITEMS: u32 = 20;

/// A job queue that does something else than it was asked to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueDefect {
    /// An append has no delay.
    DelayIgnored,
    /// An extension is accepted, and changes nothing.
    ExtensionLost,
    /// A group has no backoff.
    BackoffIgnored,
    /// The count of missed messages stays 0.
    MissedNotCounted,
    /// A retry finishes the dead message, so that retention may remove it.
    DeadRemoved,
    /// A discard ignores the state that it requires.
    ConditionIgnored,
}

/// What a client asks for.
#[derive(Clone, Debug)]
pub(super) enum Task {
    /// Appends the message with this id.
    Append(u64, Job),
    /// A step of the group with this number, or of the whole stream.
    Step(Option<usize>, ConsumeStep),
    /// A read. That of [`StreamPart::Claimable`] waits.
    Read(Option<StreamPart>),
}

/// A task that has begun.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) task: Task,
    pub(super) key: Option<String>,
    /// The time of the first attempt.
    pub(super) sent: u64,
    pub(super) attempts: u32,
    /// Whether an attempt has ended with an unknown outcome.
    pub(super) is_in_doubt: bool,
    /// The positions of the call's receipts or ids among the recorded steps of its group.
    pub(super) steps: Range<usize>,
}

/// Whether the message with this id is appended in a transaction.
pub(super) fn is_txn(id: u64) -> bool {
    id.is_multiple_of(3)
}

impl Call {
    pub(super) fn request(&self, shards: u32, defect: Option<QueueDefect>) -> KeyRequest {
        let name = |name| Key::new(name).expect("it is a name");
        let key = self.key.clone();
        let identity = key.map_or(Identity::None, |key| Identity::IdempotencyKey(key.into()));
        match &self.task {
            Task::Append(id, job) => {
                let is_delayed = job.delay_ms > 0 && defect != Some(QueueDefect::DelayIgnored);
                let append = |stream, ttl_ms: Option<u64>| Operation::Append {
                    key: name(stream),
                    value: id.to_string().into(),
                    ttl: ttl_ms.map(Duration::from_millis),
                    delay: is_delayed.then(|| Duration::from_millis(job.delay_ms)),
                };
                let operation = append(QUEUE, job.ttl_ms);
                if is_txn(*id) {
                    let operations =
                        vec![operation, append(OTHER_STREAM, Some(job.delay_ms + 500))];
                    KeyRequest::Txn(Batch { operations, atomic: true, identity })
                } else {
                    KeyRequest::Write(Write { operation, identity })
                }
            }
            Task::Step(group, step) => {
                let group = group.map_or("", |group| GROUPS[group]).into();
                let consume =
                    Consume { unix_ms: 1 << 40, group, step: Some(mutated(step.clone(), defect)) }
                        .into();
                let operation = Operation::Consume { key: name(QUEUE), consume };
                KeyRequest::Write(Write { operation, identity })
            }
            Task::Read(part) => {
                let waits = matches!(part, Some(StreamPart::Claimable(_)));
                let read = StreamRead {
                    name: QUEUE.into(),
                    limit: PAGE_ITEMS,
                    part: part.clone(),
                    ..StreamRead::default()
                };
                let follow = read.to_shard(shard_of(QUEUE, shards)).0;
                Follow { wait: Duration::from_millis(if waits { 500 } else { 0 }), ..follow }.into()
            }
        }
    }
}

/// The answer to an append has the message's id as its last id.
pub(in crate::cluster) fn answer_of(
    reply: Reply,
    defect: Option<QueueDefect>,
) -> Result<StreamAnswer, Refusal> {
    let mut answer = match reply.other {
        Some(response) => StreamRead::default().to_shard(ShardId(0)).1.answer(Ok(response))?,
        None => {
            let result = reply.results?.remove(0)?;
            match result.done {
                Done::Appended(last_id) => StreamState { last_id, ..StreamState::default() }.into(),
                _ => result.into_consumed()?,
            }
        }
    };
    if defect == Some(QueueDefect::MissedNotCounted) {
        let mut info = StreamInfo::from(answer.clone());
        // Answers of other types would lose their content.
        if answer == info.clone().into() {
            info.groups.iter_mut().for_each(|group| group.missed = 0);
            answer = info.into();
        }
    }
    Ok(answer)
}

fn mutated(step: ConsumeStep, defect: Option<QueueDefect>) -> ConsumeStep {
    match (step, defect) {
        (ConsumeStep::Extend(extend), Some(QueueDefect::ExtensionLost)) => {
            ConsumeStep::Extend(Extend { lease_ms: 1, ..extend })
        }
        (ConsumeStep::Configure(settings), Some(QueueDefect::BackoffIgnored)) => {
            ConsumeStep::Configure(GroupSettings { backoff_ms: 0, ..settings })
        }
        (ConsumeStep::Retry(ids), Some(QueueDefect::DeadRemoved)) => ConsumeStep::Discard(ids),
        (ConsumeStep::SettleIf(settle), Some(QueueDefect::DeadRemoved)) => {
            ConsumeStep::SettleIf(SettleIf { is_retry: false, ..settle })
        }
        (ConsumeStep::SettleIf(settle), Some(QueueDefect::ConditionIgnored)) => {
            ConsumeStep::SettleIf(SettleIf { state: None, ..settle })
        }
        (step, _) => step,
    }
}
