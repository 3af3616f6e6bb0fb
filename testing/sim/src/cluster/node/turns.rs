//! The turns of the threads.

use ringfort_disk::{DiskOperation, DiskRequest, OperationId};
use ringfort_log::{LogEvent, SourceId, SubmissionId};
use ringfort_node::{DiskOwner, Handle, Input, Output, WorkerMessage};
use ringfort_request::{RequestResult, Response};
use ringfort_sim_node::Stopped;
use ringfort_types::Monotonic;

use super::{
    ClusterNode, Intake, LogInput, Outputs, Owner, Reply, Thread, Waiter, WorkerInput,
    intake::take, stopped,
};
use crate::cluster::mutants::Mutant;

impl ClusterNode {
    /// Runs one turn of a thread over a selection of its inputs.
    ///
    /// # Errors
    /// The process has to end.
    pub(in crate::cluster) fn turn(
        &mut self,
        thread: Thread,
        intake: Intake,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Result<(), Stopped> {
        match thread {
            Thread::Log => {
                let inputs = take(&mut self.log_inbox, intake);
                out.taken = (inputs.len(), self.log_inbox.len());
                self.log_turn(inputs, now, out)
            }
            Thread::Worker(worker) => {
                let inputs = take(&mut self.inboxes[worker], intake);
                out.taken = (inputs.len(), self.inboxes[worker].len());
                self.worker_turn(worker, inputs, now, out)
            }
        }
    }

    fn log_turn(
        &mut self,
        inputs: Vec<LogInput>,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Result<(), Stopped> {
        for input in inputs {
            match input {
                LogInput::Submit(submission) => {
                    if self.options.mutant == Some(Mutant::DurableAtOnce) {
                        self.report_durable(submission.source, submission.id);
                    }
                    self.log.submit(now, submission);
                }
                LogInput::Disk(completion) => self.log.handle_disk(now, completion),
                LogInput::Timer => {
                    if self.log.poll_timer().is_some_and(|due| due <= now) {
                        self.log.handle_timer(now);
                    }
                }
                LogInput::Target { bytes, is_low } => {
                    self.log.set_low_disk_space(now, is_low);
                    self.log.set_log_bytes_target(bytes);
                }
            }
        }
        while let Some(event) = self.log.poll_event() {
            match event {
                LogEvent::Durable { source, id } => self.report_durable(source, id),
                LogEvent::CompactionNeeded { groups } => self.want_flush(&groups),
                LogEvent::Headroom { headroom, .. } => {
                    self.log_has_space = !headroom.is_short();
                    for inbox in &mut self.inboxes {
                        inbox.push(WorkerInput::Driver(Input::Headroom(headroom)));
                    }
                }
                LogEvent::Failed(error) => return Err(stopped(&error)),
            }
        }
        while let Some(request) = self.log.poll_disk() {
            let request = self.own(Owner::Log, request);
            out.disk.push(request);
        }
        Ok(())
    }

    fn report_durable(&mut self, source: SourceId, id: SubmissionId) {
        self.has_written = true;
        match self.inboxes.get_mut(usize::from(source.worker().0)) {
            Some(inbox) => inbox.push(WorkerInput::Driver(Input::Durable(source, id))),
            None => self.has_groups = true,
        }
    }

    pub(super) fn own(&mut self, owner: Owner, request: DiskRequest) -> DiskRequest {
        self.last_operation += 1;
        let id = OperationId(self.last_operation);
        self.owners.insert(id, (owner, request.id));
        DiskRequest { id, ..request }
    }

    fn worker_turn(
        &mut self,
        number: usize,
        inputs: Vec<WorkerInput>,
        now: Monotonic,
        out: &mut Outputs,
    ) -> Result<(), Stopped> {
        out.is_by_alarm = inputs.is_empty() && self.is_due(number, now);
        for input in inputs {
            self.handle_input(number, now, input, out)?;
        }
        self.drivers[number].poll(now);
        while let Some(output) = self.drivers[number].poll_output() {
            match output {
                Output::Frame(to, channel, frame) => out.frames.push((number, to, channel, *frame)),
                Output::Submit(submission) => {
                    out.has_submitted |= !submission.source.is_bulk();
                    self.log_inbox.push(LogInput::Submit(submission));
                }
                Output::Disk(owner, request) => {
                    let request = self.own(Owner::Driver(number, owner), request);
                    out.disk.push(self.mutated(owner, request));
                }
                Output::Job(job) => out.jobs.push((number, job)),
                Output::Response { waiter, result, .. } => {
                    self.answer(waiter.into_waiter(), result, out);
                }
                Output::ToWorker(_, WorkerMessage::Relays(relays)) => out.relays = Some(relays),
                Output::ProbeLink(node) => out.link_probes.push(node),
                Output::ProbeDisk => out.probes_disk = true,
                Output::ToWorker(worker, message) => {
                    self.maps_spread +=
                        u64::from(worker == 0 && matches!(message, WorkerMessage::Map(_)));
                    self.inboxes[worker].push(WorkerInput::Driver(Input::FromWorker(message)));
                }
                Output::Part(worker, part) => self.inboxes[worker].push(WorkerInput::Part(part)),
                Output::Scan(id, event) => self.handle_stream_event(id, *event, out),
                Output::Watch(id) => _ = self.woken.insert((number, id)),
                Output::MeasureForEviction => out.wants_measurement = true,
                Output::Evicting(shortage) => out.messages.push(format!("evicts: {shortage:?}")),
                Output::WaitEnded(_, result) => self.waited = Some(result),
                // There is no operator's status, and no process waits for its hand-over.
                Output::Admission(_) | Output::HandedOver => {}
                Output::ProbeAddress(node, address) => out.probes.push((node, address)),
                Output::Introduce(node, records) => out.introductions.push((node, records)),
                Output::Message(message) => out.messages.push(message),
                Output::CatalogError(finding) | Output::Stop(finding) => out.findings.push(finding),
                Output::CommandEnded(id, result) => {
                    let number = self.commands.remove(&id);
                    out.commands.extend(number.map(|number| (number, result)));
                }
            }
        }
        self.set_alarm(number, now, out);
        Ok(())
    }

    fn mutated(&self, owner: DiskOwner, request: DiskRequest) -> DiskRequest {
        let skips = self.options.mutant == Some(Mutant::SkipFlushSync);
        let is_sync = matches!(request.operation, DiskOperation::SyncData(_));
        let operation = match skips && is_sync && owner == DiskOwner::Worker {
            true => DiskOperation::SyncDirectory,
            false => request.operation,
        };
        DiskRequest { operation, ..request }
    }

    fn handle_input(
        &mut self,
        number: usize,
        now: Monotonic,
        input: WorkerInput,
        out: &mut Outputs,
    ) -> Result<(), Stopped> {
        let driver = &mut self.drivers[number];
        match input {
            WorkerInput::Driver(input) => {
                self.frames -= usize::from(matches!(input, Input::Frame { .. }));
                driver.handle(now, input).map_err(|error| stopped(&error))?;
            }
            WorkerInput::Request(waiter, context, request) => {
                let handle = &mut || Handle::new(waiter);
                if let Some(result) = driver.request(now, &context, request, handle) {
                    self.answer(waiter, result, out);
                }
            }
            WorkerInput::NextItem(next) => self.handle_next_item(number, now, next, out),
            WorkerInput::Part(part) => driver.handle_part(now, *part),
            WorkerInput::Command(number, command, deadline) => {
                self.commands.extend(driver.submit(now, command, deadline).map(|id| (id, number)));
            }
        }
        Ok(())
    }

    fn answer(&mut self, waiter: Waiter, result: RequestResult, out: &mut Outputs) {
        match waiter {
            Waiter::Client(client, request) => {
                out.replies.push((client, request, reply_of(result)));
            }
            Waiter::Driver => unreachable!("only its parts are answered"),
            Waiter::Part(id) => {
                self.inboxes[id.worker()].push(WorkerInput::Driver(Input::PartResult(id, result)));
            }
        }
    }
}

fn reply_of(result: RequestResult) -> Reply {
    let staleness_ms = match &result {
        Ok(Response::Read(got)) => got.staleness_ms,
        _ => None,
    };
    let mut other = None;
    let (results, page) = match result {
        Ok(response @ (Response::RangeDeleted(_) | Response::Shard(_) | Response::Cut(_))) => {
            other = Some(response);
            (Ok(Vec::new()), None)
        }
        Ok(Response::Batch(results)) => (Ok(results), None),
        Ok(Response::Page(page)) => (Ok(Vec::new()), Some(page)),
        result => (result.and_then(Response::into_operation).map(|one| vec![Ok(one)]), None),
    };
    Reply { results, staleness_ms, page, other }
}
