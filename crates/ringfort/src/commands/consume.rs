//! `ringfort stream consume`: runs a command for each message that it claims.

use std::io::{self, ErrorKind};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use ringfort_client::{Client, Delivery};
use ringfort_types::Key;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::AsyncWriteExt;
use tokio::signal::unix::{SignalKind, signal};

use super::kv;
use super::stream::{WAIT, persist};
use crate::arguments::messages::ConsumeArguments;
use crate::exit::{Exit, Failure};
use crate::output;

pub(super) async fn run(
    arguments: &ConsumeArguments,
    client: &Client,
    name: &Key,
) -> Result<Exit, Failure> {
    let ConsumeArguments { stream: named, group, lease, count, no_wait, .. } = arguments;
    kv::positive(Some(*lease), "--lease")?;
    let listen = |kind| {
        signal(kind)
            .map_err(|error| Failure::not_done(format_args!("signals cannot be handled: {error}")))
    };
    let (mut terminate, mut interrupt) =
        (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    let (stream, mut left, mut has_begun) = (client.stream(name), count.unwrap_or(u64::MAX), false);
    while left > 0 {
        let wait = if has_begun && !no_wait { WAIT } else { Duration::ZERO };
        let claimed = tokio::select! {
            biased;
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            claimed = persist(&named.connection, client, has_begun, async || stream.claim(group, 1, *lease, wait).await) => claimed?,
        };
        has_begun = true;
        claimed.expired.iter().for_each(|id| {
            output::say(&format!("ringfort: message {id} has expired before it was acknowledged"));
        });
        let Some(delivery) = claimed.items.first() else {
            if *no_wait {
                break;
            }
            continue;
        };
        left -= 1;
        let (id, status) = (delivery.message.id, work(arguments, delivery).await?);
        if !status.success() && is_output_closed() {
            break;
        }
        if !status.success() {
            output::say(&format!(
                "ringfort: message {id}: {status}; it is delivered again after its lease"
            ));
            continue;
        }
        match stream.ack(group, &[&delivery.receipt]).await {
            Ok(acknowledged) if acknowledged == [true] => {}
            Ok(_) => output::say(&format!(
                "ringfort: message {id} may be done twice: its delivery had ended; is --lease too short?"
            )),
            Err(error) if error.is_transient() => {
                output::say(&format!("ringfort: message {id} may be done twice: {error}"));
            }
            Err(error) => return Err(Failure::of_call(&error, named.connection.output)),
        }
    }
    Ok(Exit::Done)
}

async fn work(arguments: &ConsumeArguments, delivery: &Delivery) -> Result<ExitStatus, Failure> {
    let failed = |error: io::Error| {
        let exit =
            if error.kind() == ErrorKind::NotFound { Exit::NotFound } else { Exit::NotStarted };
        Failure::new(exit, format_args!("{}: {error}", arguments.command[0].display()))
    };
    let mut child = tokio::process::Command::new(&arguments.command[0])
        .args(&arguments.command[1..])
        .env("RINGFORT_MESSAGE_ID", delivery.message.id.to_string())
        .env("RINGFORT_MESSAGE_DELIVERIES", delivery.deliveries.to_string())
        .stdin(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    if let Some(mut input) = child.stdin.take() {
        // A command need not read its message.
        input.write_all(&delivery.message.value).await.or_else(|error| {
            if error.kind() == ErrorKind::BrokenPipe { Ok(()) } else { Err(failed(error)) }
        })?;
    }
    child.wait().await.map_err(failed)
}

/// Every further command would fail too.
fn is_output_closed() -> bool {
    let output = io::stdout();
    let mut polled = [PollFd::new(&output, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().contains(PollFlags::ERR)
}
