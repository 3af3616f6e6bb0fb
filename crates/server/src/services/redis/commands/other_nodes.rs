//! Passes `CLIENT LIST`, `CLIENT KILL` and the refusals of keyspace events to the other nodes, and answers those of the other nodes.

use bytes::Bytes;
use prost::Message;
use ringfort_proto::cluster::{ClientsAnswer, ClientsQuestion};
use ringfort_proto::decode_message;
use ringfort_redis::connection::PATIENCE;
use ringfort_request::redis::Events;
use ringfort_request::{Code, Refusal};
use ringfort_types::NodeNumber;

use super::arguments::lower;
use super::{stranded, this_node};
use crate::services::cluster::inquiries::{ask, with_others};
use crate::services::handles::{HasRedis, Members, Workers};
use crate::services::redis::sentinels;

/// An answer has about this many bytes at most, so that it fits into a message.
const PAGE_BYTES: usize = 512 << 10;
const DENY_EVENTS: &str = "deny-events";

/// The lines of `CLIENT LIST` on the other nodes. A node that does not answer is left out, because a dead node has no connections.
pub(super) async fn list(
    shell: &(impl HasRedis + Members),
    user: Option<String>,
    words: &[Bytes],
) -> Result<String, Refusal> {
    let question = ClientsQuestion { words: words.to_vec(), user, after: 0 };
    let all_pages = async |node| {
        let (mut lines, mut next) = (String::new(), Some(0));
        while let Some(after) = next {
            let page: ClientsAnswer =
                ask(shell, node, &ClientsQuestion { after, ..question.clone() }).await?;
            lines += &page.lines;
            next = page.next_after.filter(|next| *next > after);
        }
        Ok(lines)
    };
    let mut lines = String::new();
    for (node, result) in with_all(shell, None, all_pages).await? {
        match result {
            Ok(more) => lines += &more,
            Err(refusal) => tracing::debug!(node, %refusal, "CLIENT LIST leaves a node out"),
        }
    }
    Ok(lines)
}

/// Runs `CLIENT KILL` on one other node or on all of them, and returns the number of closed connections.
///
/// # Errors
/// No connection was closed, and a node that may have the connection does not answer.
pub(super) async fn kill(
    shell: &(impl HasRedis + Members),
    user: Option<String>,
    words: &[Bytes],
    only: Option<NodeNumber>,
) -> Result<u64, Refusal> {
    let question = ClientsQuestion { words: words.to_vec(), user, after: 0 };
    let results =
        with_all(shell, only, async |node| ask::<ClientsAnswer>(shell, node, &question).await)
            .await?;
    let answers = results.iter().filter_map(|(_, result)| result.as_ref().ok());
    let closed = answers.fold(0, |sum, answer| answer.closed.saturating_add(sum));
    match results.into_iter().find_map(|(node, result)| Some((node, result.err()?))) {
        Some((node, why)) if closed == 0 => {
            let detail = format!(
                "node {node} may have that connection, and does not answer: {}",
                why.detail
            );
            Err(Refusal::unknown(Code::Unavailable, detail))
        }
        _ => Ok(closed),
    }
}

/// Tells all nodes which keyspace events a user could not turn on. Without any events, the nodes forget the user's earlier refusals.
pub(super) async fn deny_events(
    shell: &(impl HasRedis + Members),
    user: String,
    events: Events,
) -> Result<(), Refusal> {
    shell.redis().denied_events.note(&user, events);
    let question = denial(user, events);
    let tell = async |node| ask::<ClientsAnswer>(shell, node, &question).await;
    for (node, result) in with_all(shell, None, tell).await? {
        if let Err(refusal) = result {
            tracing::debug!(node, %refusal, "a node does not learn of a refused CONFIG SET");
        }
    }
    Ok(())
}

fn denial(user: String, events: Events) -> ClientsQuestion {
    let words = vec![DENY_EVENTS.into(), events.to_string().into()];
    ClientsQuestion { words, user: Some(user), after: 0 }
}

async fn with_all<T>(
    shell: &(impl HasRedis + Members),
    only: Option<NodeNumber>,
    talk: impl AsyncFn(NodeNumber) -> Result<T, Refusal>,
) -> Result<Vec<(String, Result<T, Refusal>)>, Refusal> {
    let wanted = |node| only.is_none_or(|only| only == node);
    let in_turn = async |node| shell.redis().turns.take(node, talk(node)).await;
    with_others(shell, PATIENCE, wanted, in_turn).await
}

/// The question in a message of the formation channel, if it is one.
pub(crate) fn question(message: Bytes) -> Option<ClientsQuestion> {
    decode_message::<ClientsQuestion>(message).ok().filter(|it| !it.words.is_empty())
}

/// `None`: this node stops. The asking node has checked the words.
pub(crate) async fn answer(
    shell: &(impl HasRedis + Workers),
    question: ClientsQuestion,
) -> Option<Bytes> {
    let (subcommand, filters) = question.words.split_first()?;
    let (user, mut answer) = (question.user.as_deref(), ClientsAnswer::default());
    match lower(subcommand).as_str() {
        DENY_EVENTS => {
            shell.redis().denied_events.note(user?, Events::parse(filters.first()?).ok()?);
        }
        sentinels::QUESTION => answer.lines = shell.redis().master.answer()?,
        stranded::QUESTION => answer.lines = stranded::answer(shell, filters).await?,
        "kill" => answer.closed = this_node::kill_here(shell, user, None, filters).await.ok()?,
        "list" => {
            let all = this_node::listed(shell, user, filters).await.ok()?;
            for one in all.iter().filter(|one| one.id > question.after) {
                answer.lines += &this_node::line(shell, one);
                if answer.lines.len() >= PAGE_BYTES {
                    answer.next_after = Some(one.id);
                    break;
                }
            }
        }
        _ => return None,
    }
    Some(answer.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_denial_never_change() {
        let question = denial("ada".into(), Events::parse(b"Ex").unwrap());
        let fixture = b"\xd2\x05\x0bdeny-events\xd2\x05\x02xE\xda\x05\x03ada";
        assert_eq!(question.encode_to_vec(), fixture);
    }

    #[test]
    fn the_words_of_the_questions_for_sentinels_never_change() {
        assert_eq!([sentinels::QUESTION, stranded::QUESTION], ["address", "hosts"]);
    }
}
