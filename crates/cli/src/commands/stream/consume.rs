//! `ringfort stream consume`: runs a command for each message that it claims.

use std::io;

use ringfort_client::{Client, Delivery, Error, JobEnd, JobNote, MessageStream};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::error_writer::ErrorWriter;
use super::signals::Signals;
use super::{info, job};
use crate::arguments::messages::{ConsumeArguments, DEFAULT_GROUP};
use crate::commands::operation;
use crate::exit::{Exit, Failure};

/// A command takes up to three file descriptors of the consumer, and the usual limit is 1,024.
const CONCURRENCY_WITHIN_FILE_LIMIT: u16 = 256;

/// Why a consumer ends early.
enum Ended {
    Call(Error),
    Command(Failure),
    OutputClosed,
}

impl From<Error> for Ended {
    fn from(error: Error) -> Self {
        Self::Call(error)
    }
}

pub(super) async fn run(
    arguments: &ConsumeArguments,
    client: &Client,
    stream: &MessageStream<'_>,
) -> Result<Exit, Failure> {
    let connection = &arguments.stream.connection;
    operation::positive(Some(arguments.lease), "--lease")?;
    job::check(&arguments.command[0])?;
    let mut consumer = stream
        .consumer(arguments.group.as_deref().unwrap_or(DEFAULT_GROUP))
        .lease(arguments.lease)
        .concurrency(arguments.concurrency.into())
        .limit(arguments.count.unwrap_or(u64::MAX));
    if let Some(timeout) = operation::positive(arguments.job_timeout, "--job-timeout")? {
        consumer = consumer.timeout(timeout);
    }
    if arguments.no_wait {
        consumer = consumer.until_empty();
    }
    // Commands inherit the limit, so it stays as it is where that suffices.
    if arguments.concurrency > CONCURRENCY_WITHIN_FILE_LIMIT {
        ringfort_listener::limits::raise_open_files();
    }
    let signals = Signals::listen()
        .map_err(|error| Failure::not_done(format_args!("signals cannot be handled: {error}")))?;
    // A consumer outlasts outages, but a cluster that has never answered may be a wrong address.
    let state = tokio::select! {
        () = signals.stopped() => return Ok(Exit::Done),
        state = connection.call(client, async || stream.info().await) => state?,
    };
    match (&arguments.group, &state) {
        (None, state) => info::check_default_group(state.as_ref())?,
        (Some(group), Some(state)) => info::warn_of_further_group(state, group),
        (Some(_), None) => {}
    }
    let writer = ErrorWriter::start(arguments.concurrency.into())?;
    let handler = |delivery, note| work(arguments, &signals, &writer, delivery, note);
    let consumer = consumer.on_warning(|warning| writer.say(warning));
    let ended = consumer.drive(signals.stopped(), handler, |end| end).await;
    writer.finish(signals.stopped()).await;
    match ended {
        Ok(()) | Err(Ended::OutputClosed) => Ok(Exit::Done),
        Err(Ended::Call(error)) => Err(Failure::of_call(&error, connection.output)),
        Err(Ended::Command(failure)) => Err(failure),
    }
}

async fn work(
    arguments: &ConsumeArguments,
    signals: &Signals,
    writer: &ErrorWriter,
    delivery: Delivery,
    note: JobNote,
) -> JobEnd<Ended> {
    let (id, deliveries) = (delivery.message.id, delivery.deliveries);
    let not_run = |error| Ended::Command(job::not_run(&arguments.command[0], &error));
    // The start waits while the reader of standard error is too far behind.
    let started = tokio::select! {
        biased;
        () = signals.stopped() => return JobEnd::Interrupted,
        started = job::start(arguments, writer, &delivery, note) => started,
    };
    let running = match started {
        Ok(running) => running,
        Err(error) => return JobEnd::NotStarted(not_run(error)),
    };
    let (status, tail) = match running.await {
        Ok(ended) => ended,
        Err(error) => return JobEnd::Fatal(error.to_string(), not_run(error)),
    };
    if status.success() {
        return JobEnd::Done;
    }
    if signals.have_interrupted(status).await {
        writer.say(format_args!("message {id} was interrupted, and will be delivered again"));
        return JobEnd::Interrupted;
    }
    let error = if tail.is_empty() { status.to_string() } else { format!("{status}\n{tail}") };
    if is_output_closed() {
        return JobEnd::Fatal(error, Ended::OutputClosed);
    }
    writer.say(format_args!("message {id} has failed in delivery {deliveries}: {status}"));
    JobEnd::Failed(error)
}

/// Every further command would fail too.
fn is_output_closed() -> bool {
    let output = io::stdout();
    let mut polled = [PollFd::new(&output, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().contains(PollFlags::ERR)
}
