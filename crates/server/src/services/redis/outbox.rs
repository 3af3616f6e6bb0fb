//! Sends a subscriber's mailbox to its socket, while the connection goes on taking commands.
//!
//! A subscriber's replies pass through its mailbox too. Some clients, such as Celery's, subscribe to thousands of channels before they read
//! anything. They would miss messages if their later subscriptions had to wait for space in the socket.

use std::io;
use std::time::Duration;

use ringfort_listener::clock;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::clients::Client;
use super::pubsub::relay::queued_bytes_max;
use super::socket::SharedWriter;
use crate::services::handles::HasRedis;

/// How often messages that wait for a check of the subscriber's credentials are tried again.
const LOGIN_PAUSE: Duration = Duration::from_millis(10);

/// Sends the mailbox whenever the mailbox has something. Returns only if the connection has to be closed.
pub(super) async fn run(
    shell: &impl HasRedis,
    client: &Client,
    writer: SharedWriter,
) -> io::Result<()> {
    let (login, authenticator) = (&client.login, shell.authenticator());
    loop {
        client.signals.mail.wait().await;
        let mut writer = writer.lock().await;
        while client.has_mailbox.get() {
            if login.is_authenticated() && !login.is_current(authenticator, clock::now()) {
                client.signals.wake.raise();
                sleep(LOGIN_PAUSE).await;
            } else if let Some(piece) = next_piece(shell, client) {
                writer.write_all(&piece).await?;
                writer.flush().await?;
            } else {
                break;
            }
        }
    }
}

/// Moves a subscriber's replies into its mailbox. Returns whether the subscriber may send further commands.
///
/// # Errors
/// The subscriber has been dropped.
pub(super) fn post(
    shell: &impl HasRedis,
    client: &Client,
    replies: &mut Vec<u8>,
) -> io::Result<bool> {
    let mut subscribers = shell.redis().broker.subscribers();
    if !subscribers.contains(client.id) {
        return Err(io::Error::other("the subscriber would miss messages"));
    }
    subscribers.post_replies(client.id, std::mem::take(replies), shell.budget());
    Ok(subscribers.queued_bytes() <= queued_bytes_max(shell.info())
        || subscribers.backlog(client.id).1 == 0)
}

/// A connection without subscriptions gives up its mailbox when the mailbox is empty.
fn next_piece(shell: &impl HasRedis, client: &Client) -> Option<Vec<u8>> {
    let mut subscribers = shell.redis().broker.subscribers();
    let piece = subscribers.take(client.id)?;
    if piece.is_empty()
        && subscribers.counts(client.id) == [0; 3]
        && !subscribers.is_held(client.id)
    {
        subscribers.leave(client.id);
        client.has_mailbox.set(false);
    }
    (!piece.is_empty()).then_some(piece)
}
