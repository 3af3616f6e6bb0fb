//! `CLIENT TRACKING`.

use bytes::Bytes;
use ringfort_redis::tracking::{Mode, Options, UNKNOWN_RECEIVER};
use ringfort_redis::{Error, Reply, Result, connection};

use super::this_node::failed;
use crate::services::handles::{HasRedis, Workers};
use crate::services::redis::clients::{Client, Ids};

pub(super) async fn run(
    shell: &(impl HasRedis + Workers),
    (client, state): (&Client, &mut connection::Client),
    arguments: &[Bytes],
) -> Result<Reply> {
    let options = Options::parse(state.tracking.as_deref(), arguments)?;
    if let Some(options) = &options {
        if let Some(receiver) = options.redirect {
            enrol_receiver(shell, client, receiver).await?;
        }
        shell.redis().tracking.enrol(client);
    }
    configure(shell, (client, state), options).map(|()| Reply::OK)
}

/// `None` turns tracking off.
pub(super) fn configure(
    shell: &impl HasRedis,
    (client, state): (&Client, &mut connection::Client),
    options: Option<Options>,
) -> Result<()> {
    if client.is_enrolled.get() {
        shell.redis().tracking.with(|tracker| tracker.configure(client.id, options.as_ref()))?;
    }
    let mut description = client.description.borrow_mut();
    description.redirection = Options::redirection(options.as_ref());
    description.broadcasts = options.as_ref().is_some_and(|it| it.mode == Mode::Broadcast);
    state.tracking = options.map(Box::new);
    Ok(())
}

/// Finds the connection with this id, which has to belong to the same user.
async fn enrol_receiver<S: HasRedis + Workers>(shell: &S, client: &Client, id: u64) -> Result<()> {
    let node = Ids::node_of(id);
    if node != Ids::node_of(client.id) && shell.map().name_of(node).is_some() {
        return Err(Error::of(
            "ERR The client ID you want redirect to does not exist on this node: open both connections to the same node, or use RESP3 without REDIRECT",
        ));
    }
    for worker in 0..shell.workers() {
        let user = client.login.principal();
        let enrol = move |shell: &S| {
            let open = shell.clients().open.borrow();
            let receiver = open.get(&id).filter(|it| it.login.principal() == user);
            receiver.map(|receiver| shell.redis().tracking.enrol(receiver)).is_some()
        };
        if shell.ask(worker, enrol).await.map_err(|refusal| failed(&refusal))? {
            return Ok(());
        }
    }
    Err(UNKNOWN_RECEIVER)
}
