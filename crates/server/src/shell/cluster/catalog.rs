//! Passes commands and waits to the first worker's driver, from any thread, and returns their results.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    Command, CommandRefusal, CommandRefusalKind, CommandRequest, CommandResult, NodeInfo,
    formation::JoinRequest,
};
use ringfort_listener::clock;
use ringfort_node::{Member, Wait, WaitResult};
use ringfort_request::{Cause, ChangeOutcome, Code, Refusal};
use ringfort_types::{Monotonic, NodeNumber};
use tokio::sync::oneshot;

use crate::services::handles::{Catalog, Workers};
use crate::shell::worker::host::Host;

/// How long the admission of a node may take: less than the node waits for an answer.
const ADMISSION_MAX: Duration = Duration::from_secs(4);

impl Catalog for Host {
    async fn on_member<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Member) -> T + Send + 'static,
    ) -> Result<Option<T>, Refusal> {
        self.ask(0, |host| host.with_driver(|driver| driver.member().map(read))).await
    }

    async fn wait(&self, wait: Wait, deadline: Monotonic) -> WaitResult {
        let (sender, receiver) = oneshot::channel();
        let begin = move |host: &Self| {
            if let Some(id) = host.with_driver(|driver| driver.wait(clock::now(), wait, deadline)) {
                host.changes.waits.add(id, sender);
            }
            receiver
        };
        // A wait changes nothing, so its failure has no outcome.
        self.await_first(deadline, begin).await.map_err(|why| Refusal::new(why.code, why.detail))?
    }

    async fn submit(
        &self,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> Result<ChangeOutcome, Refusal> {
        match self.await_first(deadline, move |host| begin_command(host, request, deadline)).await?
        {
            Ok(done) => {
                Ok(ChangeOutcome { detail: done.detail, under_replicated: done.under_replicated })
            }
            Err(CommandRefusal { kind, reason }) => Err(match kind {
                CommandRefusalKind::Invalid => Refusal::not_applied(Code::InvalidArgument, reason),
                CommandRefusalKind::Conflict => Refusal::not_applied(Code::Conflict, reason),
                CommandRefusalKind::ZoneRisk => {
                    let cause = Cause::NeedsConfirmation;
                    let detail = format!("{cause}: {reason}");
                    Refusal::not_applied(Code::Conflict, detail).with_cause(cause)
                }
                CommandRefusalKind::Unavailable => Refusal::unknown(Code::Unavailable, reason),
            }),
        }
    }
}

/// Asks the cluster to admit a node. Returns its number, and a copy of the catalog that names it.
///
/// # Errors
/// Why the node is not admitted, for its operator.
pub(crate) async fn admit(
    host: &Host,
    node: NodeInfo,
    request: JoinRequest,
) -> Result<(NodeNumber, Bytes), String> {
    let JoinRequest { replaces, level } = request;
    let name = node.name.clone();
    let deadline = clock::now() + ADMISSION_MAX;
    let command = Command::Join { node, replaces, level };
    let answer = begin_command(host, CommandRequest::from(command), deadline);
    let answer = answer.await.map_err(|_| "the node is stopping".to_owned())?;
    let number = answer.map_err(|refusal| refusal.reason)?.number;
    let number = number.ok_or("the cluster gave the node no number")?;
    let names = || {
        host.with_driver(|driver| {
            let catalog = driver.member()?.catalog();
            let is_there = catalog.node(number).is_some_and(|(_, known)| known.info.name == name);
            is_there.then(|| catalog.encode())
        })
    };
    loop {
        // Registered before the look, so that no change is missed.
        let changed = host.changes.map_changed();
        if let Some(catalog) = names() {
            return Ok((number, catalog));
        }
        let left = deadline.since(clock::now());
        if left.is_zero() || tokio::time::timeout(left, changed).await.is_err() {
            return Err(
                "the cluster has admitted the node, but this member does not know it yet".into()
            );
        }
    }
}

/// Submits a command. Runs on the first worker's thread.
fn begin_command(
    host: &Host,
    request: CommandRequest,
    deadline: Monotonic,
) -> oneshot::Receiver<CommandResult> {
    let (sender, receiver) = oneshot::channel();
    let id = host.with_driver(|driver| driver.submit(clock::now(), request, deadline));
    if let Some(id) = id {
        host.changes.commands.add(id, sender);
    }
    host.inbox().wake();
    receiver
}
