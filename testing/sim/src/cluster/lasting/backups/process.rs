//! What a backup sees of its simulated node: the clocks, the requests, and the record in the catalog.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_backup::schedule::Reporter;
use ringfort_backup::{CallError, Cluster, Error, Host, Sleep};
use ringfort_cluster::control::{Command, CommandRequest};
use ringfort_node::{KeyRequest, report};
use ringfort_request::{BackupCall, BackupStep, Code, Description, Origin, Refusal, ShardRequest};
use ringfort_sim_random::Random;
use ringfort_status::backups::{BackupClock, BackupsView};
use ringfort_types::{FeatureLevel, Monotonic, ShardId, Version};

use crate::cluster::Run;
use crate::cluster::lasting::requests::CLIENT;
use crate::cluster::mix::MILLI;
use crate::cluster::node::{ClientRequest, Reply};
use crate::cluster::queue::Event;

/// The server's time limit for a call, and for a change of the record.
const CALL_TIME: Duration = Duration::from_secs(5);

/// Futures leave their requests here, and [`Process::exchange`] carries them to the node.
pub(super) struct Process {
    node: usize,
    id: String,
    clock: RefCell<BackupClock>,
    shards: u32,
    random: RefCell<Random>,
    now: Cell<Monotonic>,
    unix_ms: Cell<u64>,
    /// The node's copy of the record.
    pub(super) record: RefCell<(Version, BackupsView)>,
    /// The upper half of a request's number names the node, and keeps the number apart from those of other senders.
    last_request: Cell<u64>,
    requests: RefCell<Vec<ClientRequest>>,
    commands: RefCell<Vec<Command>>,
    answers: RefCell<BTreeMap<u64, Reply>>,
    waiting: RefCell<Vec<Waker>>,
}

impl Process {
    pub(super) fn new(run: &mut Run, node: usize) -> Self {
        let (now, unix_ms, record, requests, commands, answers, waiting) = Default::default();
        let random = RefCell::new(Random::new(run.random.next_u64()));
        let (shards, last_request) =
            (run.mix.shards, Cell::new(((node as u64 + 1) << 32) + run.now / MILLI));
        Self {
            node,
            id: run.machines[node].info.name.id.to_string(),
            clock: RefCell::default(),
            shards,
            random,
            now,
            unix_ms,
            record,
            last_request,
            requests,
            commands,
            answers,
            waiting,
        }
    }

    /// Sends the requests, reads the node's clocks, record and answers, and wakes all futures.
    pub(super) fn exchange(&self, run: &mut Run) {
        let (node, now) = (self.node, run.machines[self.node].clock.at(run.now));
        self.now.set(now);
        self.unix_ms.set(run.wall_clock(node));
        let Some(process) = &mut run.machines[node].process else { return };
        self.clock.borrow_mut().clone_from(process.member().backup_clock());
        let catalog = process.member().catalog();
        if catalog.backups().is_some_and(|(version, _)| version != self.record.borrow().0) {
            self.record.replace(report::backups(catalog).expect("a node has written the record"));
        }
        let commands = self.commands.take();
        let has_commands = !commands.is_empty();
        for command in commands {
            // The operator ignores the answer to this number. The record shows the result.
            process.handle_command(u64::MAX, CommandRequest::from(command), now + CALL_TIME);
        }
        if has_commands {
            run.plan_turns(node);
        }
        for inbound in self.requests.take() {
            run.queue.push(run.now, Event::Request { node, inbound });
        }
        let own = (node as u64 + 1) << 32..=self.last_request.get();
        self.answers.borrow_mut().extend(run.lasting_answers.extract_if(own, |_, _| true));
        self.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// The record as the node shows it.
    pub(super) fn view(&self) -> BackupsView {
        self.clock.borrow().view(self.now(), self.unix_ms(), self.record.borrow().1.clone())
    }

    /// Changes the newest record, and returns the result once the node's copy has it.
    pub(super) async fn change(
        &self,
        change: impl Fn(&mut BackupsView, u64),
    ) -> Result<BackupsView, Refusal> {
        let deadline = self.now() + CALL_TIME;
        loop {
            let (replaces, mut next) = self.record.borrow().clone();
            change(&mut next, self.clock.borrow().agreed_ms(self.unix_ms()));
            if next != self.record.borrow().1 {
                let content = serde_json::json!(next).to_string().into();
                self.commands.borrow_mut().push(Command::Backups { replaces, content });
                self.until(deadline, || (self.record.borrow().0 != replaces).then_some(())).await?;
            }
            if next == self.record.borrow().1 {
                return Ok(next);
            }
        }
    }

    pub(super) async fn ask(&self, body: KeyRequest) -> Result<Reply, Refusal> {
        self.last_request.update(|last| last + 1);
        let request = self.last_request.get();
        let inbound =
            ClientRequest { client: CLIENT, request, timeout: CALL_TIME, body, stream: None };
        self.requests.borrow_mut().push(inbound);
        self.until(self.now() + 2 * CALL_TIME, || self.answers.borrow_mut().remove(&request)).await
    }

    async fn until<T>(
        &self,
        deadline: Monotonic,
        found: impl Fn() -> Option<T>,
    ) -> Result<T, Refusal> {
        let look = poll_fn(|context| match found() {
            None if self.now() < deadline => {
                self.waiting.borrow_mut().push(context.waker().clone());
                Poll::Pending
            }
            result => Poll::Ready(result),
        });
        look.await.ok_or_else(|| Refusal::unknown(Code::Unavailable, "the node does not answer"))
    }

    async fn answer(&self, BackupCall { shard, step, .. }: BackupCall) -> Result<Vec<u8>, Refusal> {
        let clocks = || Some(self.clock.borrow().readings(self.now(), self.unix_ms()));
        Ok(match step.expect("a call has a step") {
            BackupStep::Describe(_) => {
                let origin = Origin { cluster_id: "00000000".into(), recovery: 0 };
                let (shards, feature_level) = (self.shards, FeatureLevel::NEWEST.0.into());
                Description {
                    origin,
                    shards,
                    feature_level,
                    clocks: clocks(),
                    ..Description::default()
                }
                .encode_to_vec()
            }
            BackupStep::Cut(_) => {
                let mut cut = self.ask(KeyRequest::Cut).await?.into_other()?.into_cut()?;
                cut.clocks = clocks();
                cut.encode_to_vec()
            }
            BackupStep::Read(read) => self.ask_shard(shard, read).await?.encode_to_vec(),
            BackupStep::Inspect(read) => self.ask_shard(shard, read).await?.encode_to_vec(),
            BackupStep::Mirror(read) => self.ask_shard(shard, read).await?.encode_to_vec(),
            BackupStep::Report(report) => {
                let from =
                    Reporter { node: Some(&self.id), level: FeatureLevel::NEWEST, mirror: None };
                self.change(|record, now_ms| from.note(record, &report, now_ms)).await?;
                Vec::new()
            }
            // The simulated cluster has no users or quotas to copy.
            BackupStep::GetControls(_) | BackupStep::GetLocalControls(_) => Vec::new(),
            BackupStep::PartialCut(_)
            | BackupStep::PutControls(_)
            | BackupStep::Promotion(_)
            | BackupStep::MirrorProgress(_)
            | BackupStep::Restore(_) => {
                unreachable!("a scheduled backup is complete, and only reads")
            }
        })
    }

    async fn ask_shard<R: ShardRequest<Addressed: Into<KeyRequest>>>(
        &self,
        shard: u32,
        request: R,
    ) -> Result<R::Answer, Refusal> {
        let (request, expected) = request.to_shard(ShardId(shard));
        expected.answer(self.ask(request.into()).await.and_then(Reply::into_other))
    }
}

impl Cluster for Process {
    fn call(&self, body: Bytes) -> ringfort_backup::Reply<'_> {
        Box::pin(async move {
            let answer =
                self.answer(BackupCall::decode(body).expect("a backup has encoded it")).await;
            answer.map(Bytes::from).map_err(|refusal| CallError {
                status: Some(refusal.code.status()),
                message: refusal.detail.to_string(),
            })
        })
    }
}

impl Host for Process {
    fn now(&self) -> Monotonic {
        self.now.get()
    }

    fn sleep_until(&self, time: Monotonic) -> Sleep<'_> {
        Box::pin(async move { drop(self.until(time, || None::<()>).await) })
    }

    fn unix_ms(&self) -> u64 {
        self.unix_ms.get()
    }

    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        bytes.fill_with(|| self.random.borrow_mut().next_u64().to_le_bytes()[0]);
        Ok(())
    }
}
