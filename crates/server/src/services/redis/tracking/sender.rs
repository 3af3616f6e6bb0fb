//! Sends the invalidations of one connection, also while that connection waits for a leader or for its client.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use ringfort_listener::clock;
use ringfort_redis::Protocol;
use ringfort_redis::tracking::Hearing;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use crate::services::handles::HasRedis;
use crate::services::redis::clients::Client;
use crate::services::redis::socket::{MEMORY_PAUSE, SharedWriter};

/// A connection that takes no invalidation for this long is closed.
const STALL_TIME: Duration = Duration::from_secs(30);
/// Beyond this size of a subscriber's mailbox, the invalidations stay in the tracker, which bounds their memory.
const MAILBOX_BYTES_MAX: usize = 32 << 10;

/// Sends the mail whenever it is due. Returns only if the connection has to be closed. The caller polls this future after it has set
/// [`Client::has_due_mail`].
pub(in crate::services::redis) async fn run(
    shell: &impl HasRedis,
    client: &Client,
    writer: SharedWriter,
) -> io::Result<()> {
    loop {
        poll_fn(|_| if client.has_due_mail.take() { Poll::Ready(()) } else { Poll::Pending }).await;
        Box::pin(send(shell, client, &writer)).await?;
    }
}

async fn send(shell: &impl HasRedis, client: &Client, writer: &SharedWriter) -> io::Result<()> {
    let (broker, tracking) = (&shell.redis().broker, &shell.redis().tracking);
    let mut has_more = true;
    while has_more {
        // A subscriber's outbox keeps the writer while its client is slow.
        let writer = if client.has_mailbox.get() { None } else { Some(writer.lock().await) };
        let (mut piece, has_mailbox) = (Vec::new(), client.has_mailbox.get());
        if client.has_open_reply.get() {
            return Ok(());
        } else if has_mailbox && broker.subscribers().backlog(client.id).1 > MAILBOX_BYTES_MAX {
            drop(writer);
            sleep(MEMORY_PAUSE).await;
            continue;
        }
        let hearing = hearing(shell, client);
        has_more = tracking.with(|tracker| tracker.take_mail(client.id, hearing, &mut piece));
        match writer.filter(|_| !has_mailbox) {
            _ if piece.is_empty() => {}
            Some(mut writer) => {
                let mut writing =
                    pin!(async { writer.write_all(&piece).await.and(writer.flush().await) });
                loop {
                    match timeout(STALL_TIME, &mut writing).await {
                        // The client may still be sending its pipeline. The reply that waits has its own time limit.
                        Err(_) if client.has_open_reply.get() => {}
                        written => break written??,
                    }
                }
            }
            None => broker.subscribers().post_replies(client.id, piece, shell.budget()),
        }
    }
    Ok(())
}

pub(in crate::services::redis) fn hearing(shell: &impl HasRedis, client: &Client) -> Hearing {
    let protocol = client.description.borrow().protocol;
    Hearing {
        protocol,
        is_subscribed: protocol == Protocol::Resp2
            && client.has_mailbox.get()
            && shell.redis().broker.subscribers().counts(client.id) != [0; 3],
        is_trusted: client.login.is_current(shell.authenticator(), clock::now()),
    }
}
