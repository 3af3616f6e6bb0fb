//! The state of a message in its groups: looking that state up, and changing it by a retry or a discard.

use http::Method;
use ringfort_request::MessageState;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::calls::keys::{identity, random_idempotency_key};
use crate::calls::messages::{MessageStream, Route};
use crate::calls::queues::GroupMessage;
use crate::error::Error;

/// What a retry or a discard requires, so that it changes only the messages that you have seen. The default requires nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[must_use]
pub struct MessageCondition {
    #[serde(skip_serializing_if = "Option::is_none")]
    if_state: Option<MessageState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_generation: Option<u64>,
}

impl MessageCondition {
    /// Spares each message that is not in this state: delayed, pending, waiting or dead. A message counts as delayed until its first claim.
    pub fn state(self, state: MessageState) -> Self {
        Self { if_state: Some(state), ..self }
    }

    /// Lets the call fail with `precondition_failed` if the stream has another [generation](crate::GroupPage::generation).
    pub fn generation(self, generation: u64) -> Self {
        Self { if_generation: Some(generation), ..self }
    }
}

/// A message that a retry or a discard has not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RefusedMessage {
    /// Its id.
    pub id: u64,
    /// The state in which the group has the message.
    pub state: MessageState,
}

/// The result of [`MessageStream::find`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct FoundMessage {
    /// Its id.
    pub id: u64,
    /// The generation of the stream.
    pub generation: u64,
    /// Whether [`MessageStream::read`] returns the message.
    pub stored: bool,
    /// One item for each group of the stream.
    pub groups: Vec<MessageInGroup>,
}

/// A message as one consumer group has it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct MessageInGroup {
    /// The name of the group.
    pub name: String,
    /// The state of the message in this group.
    pub state: MessageState,
    /// What the listing of that state shows.
    #[serde(flatten)]
    pub message: GroupMessage,
}

#[derive(Deserialize)]
struct Counted {
    count: u64,
}

#[derive(Deserialize)]
struct Results {
    results: Vec<IdResult>,
}

#[derive(Deserialize)]
struct IdResult {
    status: u16,
    #[serde(default)]
    state: MessageState,
}

#[expect(clippy::missing_errors_doc, reason = "the type documents them")]
impl MessageStream<'_> {
    /// The state of a message in each group. The call fails with `key_not_found` if the stream has never had this id.
    pub async fn find(&self, id: u64) -> Result<FoundMessage, Error> {
        self.send(Route::new(Method::GET, format!("/messages/{id}")), Ok).await
    }

    /// Delivers up to 1,000 dead messages again, and resets their count of deliveries. Returns false for each message that is not dead.
    pub async fn retry(&self, group: &str, ids: &[u64]) -> Result<Vec<bool>, Error> {
        self.found(change_route(group, "/retry", json!({ "ids": ids })), ids.len()).await
    }

    /// Finishes up to 1,000 pending, waiting, delayed or dead messages without their work. Returns false for each other message.
    pub async fn discard(&self, group: &str, ids: &[u64]) -> Result<Vec<bool>, Error> {
        self.found(change_route(group, "/discard", json!({ "ids": ids })), ids.len()).await
    }

    /// Retries all dead messages, and returns their number. If the call times out on a long list, repeat it.
    pub async fn retry_all(&self, group: &str) -> Result<u64, Error> {
        self.retry_all_if(group, MessageCondition::default()).await
    }

    /// Discards all dead messages, and returns their number. If the call times out on a long list, repeat it.
    pub async fn discard_all(&self, group: &str) -> Result<u64, Error> {
        self.discard_all_if(group, MessageCondition::default()).await
    }

    /// As [`MessageStream::retry`], with a condition. Returns the messages that were not retried.
    pub async fn retry_if(
        &self,
        group: &str,
        ids: &[u64],
        condition: MessageCondition,
    ) -> Result<Vec<RefusedMessage>, Error> {
        self.settle(group, "/retry", ids, condition).await
    }

    /// As [`MessageStream::discard`], with a condition. Returns the messages that were not discarded.
    pub async fn discard_if(
        &self,
        group: &str,
        ids: &[u64],
        condition: MessageCondition,
    ) -> Result<Vec<RefusedMessage>, Error> {
        self.settle(group, "/discard", ids, condition).await
    }

    /// As [`MessageStream::retry_all`], with a condition.
    pub async fn retry_all_if(
        &self,
        group: &str,
        condition: MessageCondition,
    ) -> Result<u64, Error> {
        self.settle_all(group, "/retry", condition).await
    }

    /// As [`MessageStream::discard_all`], with a condition.
    pub async fn discard_all_if(
        &self,
        group: &str,
        condition: MessageCondition,
    ) -> Result<u64, Error> {
        self.settle_all(group, "/discard", condition).await
    }

    async fn settle(
        &self,
        group: &str,
        rest: &str,
        ids: &[u64],
        condition: MessageCondition,
    ) -> Result<Vec<RefusedMessage>, Error> {
        let mut body = json!(condition);
        body["ids"] = json!(ids);
        self.send(change_route(group, rest, body), |Results { results }| {
            if results.len() != ids.len() {
                return Err(format!("{} results for {} messages", results.len(), ids.len()));
            }
            let refused = ids.iter().zip(results).filter(|(_, result)| result.status != 200);
            Ok(refused.map(|(&id, result)| RefusedMessage { id, state: result.state }).collect())
        })
        .await
    }

    async fn settle_all(
        &self,
        group: &str,
        rest: &str,
        condition: MessageCondition,
    ) -> Result<u64, Error> {
        let mut body = json!(condition);
        body["all"] = true.into();
        self.send(change_route(group, rest, body), |answer: Counted| Ok(answer.count)).await
    }
}

/// The idempotency key gives a repeated attempt the results of the first one.
fn change_route(group: &str, rest: &str, body: serde_json::Value) -> Route {
    let route = Route::of_group(Method::POST, group, rest).with(body);
    Route { identity: identity(random_idempotency_key().as_deref()), ..route }
}
