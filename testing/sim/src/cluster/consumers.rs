//! One producer and one group of consumers of a stream.
//!
//! The producer appends the numbers from 1, each with an idempotency key until it is answered. So each has to get itself as its id. It
//! publishes every other one in the same transaction. Consumers forget some of their messages.

use std::time::Duration;

use ringfort_check::{Ack as Finished, Condition, Delivery, Outcome, check_deliveries};
use ringfort_node::KeyRequest;
use ringfort_request::{
    Ack, Batch, Claim, Claimable, Claimed, Code, Consume, ConsumeStep, Done, Expected, Follow,
    Identity, Matched, Operation, OperationResult, Receipt, ShardRequest, StreamAnswer, StreamPart,
    StreamRead, Write,
};
use ringfort_types::{Key, ShardId};

use super::Run;
use super::clients::{Wake, shard_of};
use super::mix::{MILLI, SECOND, about};
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::report::{Count, Violation};

/// The number of the producer among the clients. The consumers follow it.
pub(super) const FIRST: usize = 1 << 17;
pub(super) const CHANNEL: &str = "news";
const STREAM: &str = "jobs";
const GROUP: &str = "workers";
const CONSUMERS: usize = 3;
const LEASE_MS: u64 = 1_500;

#[derive(Clone, Debug)]
enum Step {
    Append,
    Wait,
    Claim,
    /// Each with its place among the deliveries.
    Ack(Vec<(usize, Receipt)>),
    /// Faults had ended, and the group had nothing left.
    Done,
}

#[derive(Debug)]
struct Member {
    step: Step,
    request: u64,
    sent: u64,
}

#[derive(Debug, Default)]
pub(super) struct Consumers {
    members: Vec<Member>,
    /// The latest acknowledged id, and when the next one was first requested.
    appended: (u64, u64),
    pub(super) published: Vec<ringfort_check::Event>,
    deliveries: Vec<Delivery>,
    /// The lowest last id with which a consumer found nothing left.
    drained: Option<u64>,
}

/// The read with which a consumer waits for something to claim.
fn wait(shard: ShardId) -> (Follow, Expected<StreamRead>) {
    let part = Some(StreamPart::Claimable(GROUP.into()));
    let (follow, expected) =
        StreamRead { name: STREAM.into(), part, ..StreamRead::default() }.to_shard(shard);
    (Follow { wait: std::time::Duration::from_millis(500), ..follow }, expected)
}

impl Consumers {
    pub(super) fn are_done(&self) -> Result<(), String> {
        let busy = self.members.iter().skip(1).find(|member| !matches!(member.step, Step::Done));
        busy.map_or(Ok(()), |member| Err(format!("a consumer is not done: {member:?}")))
    }

    fn body(&self, step: &Step, shards: u32) -> Option<KeyRequest> {
        let key = |name| Key::new(name).expect("it is a name");
        let consume = |step| {
            let consume = Consume { unix_ms: 0, group: GROUP.into(), step: Some(step) }.into();
            KeyRequest::Write(Write {
                operation: Operation::Consume { key: key(STREAM), consume },
                identity: Identity::None,
            })
        };
        Some(match step {
            Step::Append => {
                let id = self.appended.0 + 1;
                let (value, identity) =
                    (id.to_string(), Identity::IdempotencyKey(format!("job.{id}").into()));
                let operation = Operation::Append {
                    key: key(STREAM),
                    value: value.clone().into(),
                    ttl: None,
                    delay: None,
                };
                if id.is_multiple_of(2) {
                    let operations = vec![
                        operation,
                        Operation::Publish { key: key(CHANNEL), value: value.into() },
                    ];
                    KeyRequest::Txn(Batch { operations, atomic: true, identity })
                } else {
                    KeyRequest::Write(Write { operation, identity })
                }
            }
            Step::Wait => wait(shard_of(STREAM, shards)).0.into(),
            Step::Claim => consume(ConsumeStep::Claim(Claim { limit: 3, lease_ms: LEASE_MS })),
            Step::Ack(all) => consume(ConsumeStep::Ack(Ack {
                receipts: all.iter().map(|(_, receipt)| *receipt).collect(),
            })),
            Step::Done => return None,
        })
    }
}

impl Run {
    pub(super) fn start_consumers(&mut self) {
        for number in 0..=CONSUMERS {
            self.clients.consumers.members.push(Member {
                step: if number == 0 { Step::Append } else { Step::Wait },
                request: 0,
                sent: 0,
            });
            self.queue.push(self.now, Event::Client { client: FIRST + number, wake: Wake::Think });
        }
    }

    /// Sends the next request, or the same one again.
    pub(super) fn wake_consumer(&mut self, client: usize, wake: Wake) {
        let consumers = &mut self.clients.consumers;
        let body = consumers.body(&consumers.members[client - FIRST].step, self.mix.shards);
        let member = &mut consumers.members[client - FIRST];
        let is_over = client == FIRST && self.healed
            || matches!(wake, Wake::GiveUp(request) if request != member.request);
        let Some(body) = body.filter(|_| !is_over) else { return };
        (member.request, member.sent) = (member.request + 1, self.now);
        let (request, timeout) =
            (member.request, self.random.between(self.mix.timeout / 4, self.mix.timeout));
        let inbound = ClientRequest {
            client,
            request,
            timeout: Duration::from_nanos(timeout),
            body,
            stream: None,
        };
        let nodes = self.nodes_to_try();
        let node = nodes[self.random.index(nodes.len())];
        self.queue.push(self.now + self.mix.latency, Event::Request { node, inbound });
        self.queue.push(
            self.now + self.random.between(timeout / 4, 2 * timeout),
            Event::Client { client, wake: Wake::GiveUp(request) },
        );
    }

    pub(super) fn answer_consumer(
        &mut self,
        client: usize,
        request: u64,
        reply: Reply,
    ) -> Result<(), Violation> {
        let Member { step, request: latest, sent } =
            &self.clients.consumers.members[client - FIRST];
        if request != *latest {
            return Ok(());
        }
        let (step, sent) = (step.clone(), *sent);

        let waited = reply.other.and_then(|other| wait(ShardId(0)).1.answer(Ok(other)).ok());
        let results =
            reply.results.and_then(|results| results.into_iter().collect::<Result<Vec<_>, _>>());
        let next = match &results {
            Ok(results) if client == FIRST => self.appended(results),
            Ok(results) => waited
                .or_else(|| results.first()?.clone().into_consumed().ok())
                .and_then(|messages| self.consumed(&step, sent, &messages)),
            Err(refusal) => matches!(
                refusal.code,
                Code::Unavailable
                    | Code::Timeout
                    | Code::Overloaded
                    | Code::StorageFull
                    | Code::Conflict
            )
            .then(|| step.clone()),
        };
        let next = next.ok_or_else(|| Violation {
            name: "streams_keep_their_messages",
            what: format!("{step:?} after {:?} got {results:?}", self.clients.consumers.appended),
        })?;
        let pause = if client == FIRST {
            150 * MILLI
        } else if results.is_err() {
            SECOND / 20
        } else {
            5 * MILLI
        };
        self.clients.consumers.members[client - FIRST] =
            Member { step: next, request: request + 1, sent };
        self.queue.push(
            self.now + about(&mut self.random, pause),
            Event::Client { client, wake: Wake::Think },
        );
        Ok(())
    }

    /// `None`: the answer is wrong.
    fn appended(&mut self, results: &[OperationResult]) -> Option<Step> {
        let consumers = &mut self.clients.consumers;
        let (id, invoked) = (consumers.appended.0 + 1, consumers.appended.1);
        if let Some(OperationResult { done: Done::Put(version), .. }) = results.get(1) {
            let operation = ringfort_check::Operation::Put {
                value: id.to_string(),
                condition: Condition::Always,
                ttl_ms: None,
            };
            let (key, outcome, (batch, staleness_us, write)) =
                (CHANNEL.into(), Outcome::Written { version: version.0 }, Default::default());
            consumers.published.push(ringfort_check::Event {
                client: 0,
                key,
                operation,
                invoked_us: invoked / 1_000,
                returned_us: self.now / 1_000 + 1,
                outcome,
                batch,
                staleness_us,
                write,
            });
        }
        (results[0].done == Done::Appended(id)).then(|| consumers.appended = (id, self.now))?;
        Some(Step::Append)
    }

    /// `None`: the answer is wrong.
    fn consumed(&mut self, step: &Step, sent: u64, messages: &StreamAnswer) -> Option<Step> {
        let consumers = &mut self.clients.consumers;
        let mut receipts = Vec::new();
        for item in Claimed::from(messages.clone()).items {
            (item.value == item.id.to_string()).then_some(())?;
            self.totals.add(Count::Deliveries, 1);
            self.totals.add(Count::Redeliveries, (item.deliveries > 1).into());
            let ack =
                if !self.healed && self.random.one_in(6) { Finished::None } else { Finished::Sent };
            receipts.extend((ack == Finished::Sent).then_some((
                consumers.deliveries.len(),
                Receipt { id: item.id, claim: item.claim },
            )));
            let leased_until_us =
                sent / 1_000 + LEASE_MS * (1_000_000 - 3 * self.mix.drift) / 1_000;
            consumers.deliveries.push(Delivery {
                id: item.id,
                number: item.deliveries,
                leased_until_us,
                returned_us: self.now / 1_000 + 1,
                ack,
            });
        }
        let Claimable { stream, group, has_work, .. } = messages.clone().into();
        let is_drained = group.iter().all(|group| group.pending + group.backlog == 0)
            && stream.last_id >= consumers.appended.0;
        Some(match step {
            Step::Wait if has_work => Step::Claim,
            Step::Wait if self.healed && is_drained => {
                consumers.drained.get_or_insert(stream.last_id);
                Step::Done
            }
            Step::Claim if !receipts.is_empty() => Step::Ack(receipts),
            Step::Ack(all) => {
                all.iter()
                    .zip(&Matched::from(messages.clone()).found)
                    .filter(|(_, found)| **found)
                    .for_each(|((place, _), _)| {
                        consumers.deliveries[*place].ack = Finished::Accepted;
                    });
                Step::Wait
            }
            _ => Step::Wait,
        })
    }

    pub(super) fn check_consumers(&self) -> Result<(), Violation> {
        let consumers = &self.clients.consumers;
        Ok(check_deliveries(consumers.drained.unwrap_or(0), &consumers.deliveries)?)
    }
}
