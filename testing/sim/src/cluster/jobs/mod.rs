//! The clients of a job queue: a [`producer`], an [`admin`], and two [`worker`]s for each of up to three groups.
//!
//! Each client is a [`Role`] that chooses its next call. This module sends the calls, and the [`scene`] records them for
//! [`check_jobs`]. The queue's own random stream leaves the other choices of a seed unchanged.

mod admin;
mod audit;
mod call;
mod figures;
#[cfg(test)]
mod figures_tests;
mod producer;
mod scene;
#[cfg(test)]
mod tests;
mod worker;

use std::time::Duration;

use ringfort_check::{JobAction, JobOutcome, check_jobs};
use ringfort_request::{Code, Refusal, StreamAnswer};
use ringfort_sim_random::Random;

pub use self::call::QueueDefect;
pub(super) use self::call::answer_of;
use self::call::{Call, Task};
use self::scene::Scene;
use super::clients::Wake;
use super::mix::{MILLI, SECOND, about};
use super::mutants::Mutant;
use super::node::{ClientRequest, Reply};
use super::queue::Event;
use super::report::{Count, Violation};
use super::{Run, consumers};

/// The number of the first of these clients. The clients of the plain streams come before it.
pub(super) const FIRST: usize = consumers::FIRST + 16;
const GROUPS: [&str; 3] = ["mail", "billing", "search"];
/// Separates the random stream from that of the run.
const STREAM: u64 = 0x6a6f_6273;
/// How often a call with an idempotency key is attempted while its outcome is unknown.
const ATTEMPTS_MAX: u32 = 5;

/// What a client does next.
enum Next {
    Call(Task),
    /// The client waits for so many nanoseconds.
    Pause(u64),
    End,
}

/// The behaviour of one client.
trait Role: std::fmt::Debug {
    fn next(&mut self, scene: &mut Scene) -> Next;

    /// Handles the answer to a call, and returns the pause before the next call. After a failed call, only [`Role::next`] follows.
    ///
    /// # Errors
    /// What is wrong with the answer.
    fn handle(
        &mut self,
        scene: &mut Scene,
        call: &Call,
        answer: StreamAnswer,
    ) -> Result<u64, String>;
}

#[derive(Debug)]
struct Member {
    role: Box<dyn Role>,
    call: Option<Call>,
    /// The number of the request whose answer is awaited.
    request: u64,
}

#[derive(Debug)]
pub(super) struct Jobs {
    members: Vec<Member>,
    scene: Scene,
}

impl Run {
    pub(super) fn start_jobs(&mut self) {
        let mut scene = Scene::new(Random::new(self.options.seed ^ STREAM), 3 * self.mix.drift);
        let admin = admin::Admin::new(&mut scene.random, self.options.seconds * SECOND);
        let mut roles: Vec<Box<dyn Role>> = vec![Box::new(producer::Producer), Box::new(admin)];
        for number in 0..2 * GROUPS.len() {
            roles.push(Box::new(worker::Worker::new(number / 2)));
        }
        for client in FIRST..FIRST + roles.len() {
            self.queue.push(self.now, Event::Client { client, wake: Wake::Think });
        }
        let members = roles.into_iter().map(|role| Member { role, call: None, request: 0 });
        self.clients.jobs = Some(Jobs { members: members.collect(), scene });
    }

    /// Whether the groups have nothing left to do, and the final state of the stream has been read.
    pub(super) fn jobs_are_done(&self) -> Result<(), String> {
        match &self.clients.jobs {
            Some(jobs) if !jobs.scene.is_over => {
                Err(format!("the job queue is not drained: {:#?}", jobs.members))
            }
            _ => Ok(()),
        }
    }

    /// Begins a call, repeats one, or ends the wait for an answer.
    pub(super) fn wake_job_client(&mut self, client: usize, wake: Wake) -> Result<(), Violation> {
        if let Wake::GiveUp(request) = wake {
            let silence = Refusal::unknown(Code::Unavailable, "the node does not answer");
            return self.end_job_attempt(client, request, Err(silence));
        }
        let (nodes, defect) = (self.nodes_to_try(), self.queue_defect());
        let Some(Jobs { members, scene }) = &mut self.clients.jobs else { return Ok(()) };
        (scene.now, scene.is_healed) = (self.now, self.healed);
        let member = &mut members[client - FIRST];
        let call = match &mut member.call {
            _ if scene.is_over => return Ok(()),
            Some(call) => call,
            None => match member.role.next(scene) {
                Next::Call(task) => member.call.insert(scene.begin(task)),
                Next::Pause(pause) => {
                    self.queue.push(self.now + pause, Event::Client { client, wake: Wake::Think });
                    return Ok(());
                }
                Next::End => return Ok(()),
            },
        };
        call.attempts += 1;
        let timeout = scene.random.between(self.mix.timeout / 4, self.mix.timeout);
        let (request, body) = (member.request, call.request(self.mix.shards, defect));
        let inbound = ClientRequest {
            client,
            request,
            timeout: Duration::from_nanos(timeout),
            body,
            stream: None,
        };
        let node = nodes[scene.random.index(nodes.len())];
        self.queue.push(self.now + self.mix.latency, Event::Request { node, inbound });
        let wake = Wake::GiveUp(request);
        self.queue.push(self.now + timeout + SECOND / 2, Event::Client { client, wake });
        Ok(())
    }

    /// `None`: the node was down, so the request was not sent.
    pub(super) fn answer_job_client(
        &mut self,
        client: usize,
        request: u64,
        reply: Option<Reply>,
    ) -> Result<(), Violation> {
        let answer = match reply {
            Some(reply) => answer_of(reply, self.queue_defect()),
            None => Err(Refusal::not_applied(Code::Unavailable, "the node is down")),
        };
        self.end_job_attempt(client, request, answer)
    }

    fn end_job_attempt(
        &mut self,
        client: usize,
        request: u64,
        answer: Result<StreamAnswer, Refusal>,
    ) -> Result<(), Violation> {
        let Some(Jobs { members, scene }) = &mut self.clients.jobs else { return Ok(()) };
        (scene.now, scene.is_healed) = (self.now, self.healed);
        let member = &mut members[client - FIRST];
        let is_awaited = request == member.request && !scene.is_over;
        let Some(mut call) = member.call.take_if(|_| is_awaited) else { return Ok(()) };
        member.request += 1;
        let wrong = |call: &Call, what: String| Violation {
            name: "streams_keep_their_messages",
            what: format!("{call:?}: {what}"),
        };
        let pause = match answer {
            Ok(answer) => scene
                .record_answer(&call, &answer)
                .and_then(|()| member.role.handle(scene, &call, answer))
                .map_err(|what| wrong(&call, what))?,
            Err(refusal) if is_transient(&refusal) => {
                call.is_in_doubt |= refusal.outcome != Some(ringfort_types::Outcome::NotApplied);
                if !call.is_in_doubt {
                    scene.record_failure(&call);
                } else if call.key.is_some() && call.attempts < ATTEMPTS_MAX {
                    member.call = Some(call);
                }
                about(&mut scene.random, 50 * MILLI)
            }
            Err(refusal) => return Err(wrong(&call, format!("{refusal:?}"))),
        };
        self.queue.push(self.now + pause, Event::Client { client, wake: Wake::Think });
        Ok(())
    }

    fn queue_defect(&self) -> Option<QueueDefect> {
        if let Some(Mutant::Queue(defect)) = self.options.mutant { Some(defect) } else { None }
    }

    /// Checks the history of the queue, and counts what has happened in it.
    pub(super) fn check_jobs(&mut self) -> Result<(), Violation> {
        let Some(Jobs { scene, .. }) = &self.clients.jobs else { return Ok(()) };
        let (history, totals) = (&scene.history, &mut self.totals);
        let ends = check_jobs(history)?;
        totals.add(Count::JobsFinished, ends.finished);
        totals.add(Count::JobsDead, ends.dead);
        totals.add(Count::JobsMissed, ends.missed);
        totals.add(Count::JobsRemoved, ends.removed_by_retention);
        totals.add(Count::JobsTrimmed, scene.trimmed);
        for (id, job) in (1..).zip(&history.jobs) {
            totals.add(Count::Jobs, 1);
            totals.add(Count::JobsDelayed, (job.delay_ms > 0).into());
            totals.add(Count::JobsDelayedInTxns, (job.delay_ms > 0 && call::is_txn(id)).into());
            totals.add(Count::JobsExpiring, job.ttl_ms.is_some().into());
        }
        for group in &history.groups {
            totals.add(Count::JobGroups, 1);
            totals.add(Count::JobGroupsLate, (*group.start.start() > 1).into());
            for step in &group.steps {
                let count = match (step.action, step.outcome) {
                    (_, JobOutcome::Unknown) => Count::JobStepsUnknown,
                    (_, JobOutcome::Refused) if step.claim > 0 => Count::ReceiptsRefused,
                    (_, JobOutcome::Refused | JobOutcome::NotApplied) | (JobAction::Ack, _) => {
                        continue;
                    }
                    (JobAction::Claim { .. }, _) => Count::JobDeliveries,
                    (JobAction::Extend { .. }, _) => Count::LeasesExtended,
                    (JobAction::Release { .. }, _) => Count::JobsReleased,
                    (JobAction::Retry, _) => Count::JobsRetried,
                    (JobAction::Discard, _) => Count::JobsDiscarded,
                    (JobAction::Cancel | JobAction::DiscardFailed, _) => Count::JobsDiscardedIf,
                };
                totals.add(count, 1);
            }
        }
        Ok(())
    }
}

/// A conflict is a locked stream, or a feature level that has not risen yet.
pub(super) fn is_transient(refusal: &Refusal) -> bool {
    matches!(
        refusal.code,
        Code::Unavailable | Code::Timeout | Code::Overloaded | Code::StorageFull | Code::Conflict
    )
}
