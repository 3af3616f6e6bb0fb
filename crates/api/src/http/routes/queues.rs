//! The JSON of the requests that change a job queue, and of their answers.

use bytes::Bytes;
use http::Method;
use ringfort_request::{
    Ack, Code, ConsumeStep, Extend, GroupListing, GroupSettings, GroupUpdate, Identity, JobState,
    Located, Message, MessageState, Refusal, Release, SettleDead, Trim,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::kv::parse_ttl;
use super::route::{GroupStep, StreamRoute};
use crate::Keys;
use crate::consumers::Consumer;
use crate::http::request::json_body;
use crate::http::request::member::{Member, named};
use crate::http::request::object::Object;
use crate::http::response::reply::Reply;
use crate::rules::outcome::invalid;
use crate::rules::streams::{self, Expected, parse_time};

/// The values of `retain`, each with whether finished messages are removed.
const RETENTIONS: [(&str, bool); 2] = [("all", false), ("unacknowledged", true)];

pub(super) fn retention_name(removes_finished: bool) -> &'static str {
    RETENTIONS[usize::from(removes_finished)].0
}

/// A request with a JSON body.
pub(super) enum Change {
    /// A step for some receipts or ids.
    Messages(ConsumeStep),
    /// A retry or a discard of all dead messages.
    AllDead(SettleDead),
    Group(GroupSettings),
    GroupUpdate(GroupUpdate),
    Retention(bool),
    Trim(Trim),
}

/// The members of all bodies. Each route takes some of them.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Members<'a> {
    receipts: Option<Vec<String>>,
    ids: Option<Vec<u64>>,
    unstarted: Option<bool>,
    timed_out: Option<bool>,
    error: Option<String>,
    all: Option<bool>,
    jitter: Option<bool>,
    #[serde(borrow)]
    lease: Option<Member<'a>>,
    #[serde(borrow)]
    delay: Option<Member<'a>>,
    #[serde(borrow)]
    start: Option<Member<'a>>,
    #[serde(borrow)]
    max_deliveries: Option<Member<'a>>,
    #[serde(borrow)]
    backoff: Option<Member<'a>>,
    #[serde(borrow)]
    retain: Option<Member<'a>>,
    #[serde(borrow)]
    before: Option<Member<'a>>,
    #[serde(borrow)]
    keep: Option<Member<'a>>,
    #[serde(borrow, deserialize_with = "named")]
    if_state: Option<Member<'a>>,
    #[serde(borrow, deserialize_with = "named")]
    if_generation: Option<Member<'a>>,
}

impl Members<'_> {
    /// Refuses a member that the route has not taken.
    fn expect_taken(&self) -> Result<(), Refusal> {
        let members = [
            ("receipts", self.receipts.is_some()),
            ("ids", self.ids.is_some()),
            ("unstarted", self.unstarted.is_some()),
            ("timed_out", self.timed_out.is_some()),
            ("error", self.error.is_some()),
            ("all", self.all.is_some()),
            ("jitter", self.jitter.is_some()),
            ("lease", self.lease.is_some()),
            ("delay", self.delay.is_some()),
            ("start", self.start.is_some()),
            ("max_deliveries", self.max_deliveries.is_some()),
            ("backoff", self.backoff.is_some()),
            ("retain", self.retain.is_some()),
            ("before", self.before.is_some()),
            ("keep", self.keep.is_some()),
            ("if_state", self.if_state.is_some()),
            ("if_generation", self.if_generation.is_some()),
        ];
        let left = members.into_iter().find(|(_, is_left)| *is_left);
        left.map_or(Ok(()), |(name, _)| {
            Err(invalid(format!("{name} has no meaning for this request")))
        })
    }

    fn step(&mut self, step: GroupStep) -> Result<ConsumeStep, Refusal> {
        let mut receipts = || streams::receipts(&self.receipts.take().unwrap_or_default());
        Ok(match step {
            GroupStep::Ack => ConsumeStep::Ack(Ack { receipts: receipts()? }),
            GroupStep::Extend => {
                let lease = self
                    .lease
                    .take()
                    .map(|lease| parse_ttl(&lease.text("lease")?, "lease"))
                    .transpose()?;
                ConsumeStep::Extend(Extend {
                    receipts: receipts()?,
                    lease_ms: streams::lease_ms(lease),
                    has_timed_out: self.timed_out.take().unwrap_or(false),
                })
            }
            GroupStep::Release => ConsumeStep::Release(streams::release(Release {
                receipts: receipts()?,
                delay_ms: pause_ms(self.delay.take(), "delay")?,
                is_unstarted: self.unstarted.take().unwrap_or(false),
                error: self.error.take().unwrap_or_default(),
            })?),
            GroupStep::Retry | GroupStep::Discard => {
                let ids = self.ids.take().unwrap_or_default();
                self.expected()?.step(step == GroupStep::Retry, ids)?
            }
        })
    }

    fn expected(&mut self) -> Result<Expected, Refusal> {
        let state = self.if_state.take().map(|state| state.text("if_state")).transpose()?;
        Ok(Expected {
            state: state.map(|name| name.into_owned().into()),
            generation: whole(self.if_generation.take(), "if_generation")?,
        })
    }

    fn group(&mut self) -> Result<GroupUpdate, Refusal> {
        let start = match self.start.take() {
            None => 0,
            Some(Member::Whole(id)) => streams::start(id)?,
            Some(other) => other.choice(
                "start, unless it is an id,",
                &[("beginning", 0), ("end", GroupSettings::END)],
            )?,
        };
        let max_deliveries = match self.max_deliveries.take() {
            None => None,
            Some(Member::Whole(0)) => {
                return Err(invalid(r#"max_deliveries is at least 1; write "none" for no limit"#));
            }
            Some(Member::Whole(max)) => Some(max),
            Some(other) => {
                Some(other.choice("max_deliveries, unless it is a whole number,", &[("none", 0)])?)
            }
        };
        Ok(GroupUpdate {
            start,
            max_deliveries,
            backoff_ms: pause_ms(self.backoff.take(), "backoff")?,
            has_jitter: self.jitter.take(),
        })
    }

    fn trim(&mut self) -> Result<Trim, Refusal> {
        match (whole(self.before.take(), "before")?, whole(self.keep.take(), "keep")?) {
            (Some(before), None) => Ok(Trim { before, keep: 0 }),
            (None, Some(keep)) => Ok(Trim { before: u64::MAX, keep }),
            _ => Err(invalid("a trim needs either before or keep")),
        }
    }
}

fn whole(member: Option<Member<'_>>, name: &str) -> Result<Option<u64>, Refusal> {
    member.map(|member| member.whole(name)).transpose()
}

fn pause_ms(member: Option<Member<'_>>, name: &str) -> Result<Option<u64>, Refusal> {
    member.map(|member| streams::pause_ms(parse_time(&member.text(name)?, name)?, name)).transpose()
}

impl Change {
    pub(super) fn parse(
        route: StreamRoute<'_>,
        method: &Method,
        body: &Bytes,
    ) -> Result<Self, Refusal> {
        let mut members = Members::default();
        if !body.is_empty() {
            Object(members) = json_body::parse(body, "the body does not suit this request")?;
        }
        let change = match route {
            StreamRoute::Step(.., step @ (GroupStep::Retry | GroupStep::Discard)) => {
                match members.all.take() {
                    Some(true) if members.ids.is_some() => {
                        return Err(invalid("the request takes either ids or all"));
                    }
                    Some(true) => {
                        Self::AllDead(members.expected()?.all_dead(step == GroupStep::Retry)?)
                    }
                    _ => Self::Messages(members.step(step)?),
                }
            }
            StreamRoute::Step(.., step) => Self::Messages(members.step(step)?),
            StreamRoute::Trim(_) => Self::Trim(members.trim()?),
            StreamRoute::Settings(_) => {
                let retain =
                    members.retain.take().map(|retain| retain.choice("retain", &RETENTIONS));
                Self::Retention(retain.transpose()?.unwrap_or(false))
            }
            _ if method == Method::PATCH => Self::GroupUpdate(members.group()?),
            _ => Self::Group(members.group()?.applied_to(GroupSettings::default())),
        };
        members.expect_taken().map(|()| change)
    }

    pub(super) async fn execute<B: Keys>(
        self,
        consumer: &Consumer<'_, B>,
        group: Bytes,
        identity: Identity,
    ) -> Result<Reply, Refusal> {
        Ok(match self {
            Self::Group(settings) => {
                Reply::document(&json!({ "created": consumer.configure(group, settings).await? }))
            }
            Self::GroupUpdate(update) => {
                let (created, settings) = consumer.update(group, update).await?;
                Reply::document(&json!({
                    "created": created,
                    "max_deliveries": Some(settings.max_deliveries).filter(|max| *max > 0),
                    "backoff_ms": settings.backoff_ms,
                    "jitter": settings.has_jitter,
                }))
            }
            Self::Retention(removes_finished) => {
                consumer.set_retention(removes_finished).await?;
                Reply::document(&json!({ "retain": retention_name(removes_finished) }))
            }
            Self::Trim(trim) => {
                let trimmed = consumer.trim(trim, identity).await?;
                Reply::document(
                    &json!({ "trimmed": trimmed.count, "first_id": trimmed.stream.first_id }),
                )
            }
            Self::AllDead(all) => Reply::document(
                &json!({ "count": consumer.settle_dead(group, all, identity).await? }),
            ),
            Self::Messages(step) => {
                // Only a request with a condition gets 412 for an id, because programs rely on the 404 of the others.
                let (code, has_ids) = match step {
                    ConsumeStep::Retry(_) | ConsumeStep::Discard(_) => (Code::KeyNotFound, true),
                    ConsumeStep::SettleIf(_) => (Code::PreconditionFailed, true),
                    _ => (Code::PreconditionFailed, false),
                };
                let (answer, replayed) = consumer.change(group, step, identity).await?;
                let results = answer.refusals().map(|refused| match refused {
                    None => json!({"status": 200}),
                    Some(state) => refusal(code, has_ids.then_some(state)),
                });
                Reply {
                    replayed,
                    ..Reply::document(&json!({ "results": Vec::from_iter(results) }))
                }
            }
        })
    }
}

/// The result of a receipt, or of an id whose message is in this state.
fn refusal(code: Code, state: Option<MessageState>) -> Value {
    let detail = "no pending delivery has this receipt";
    let mut result = json!({"status": code.status(), "code": code.as_str(), "detail": detail});
    if let Some(state) = state {
        result["state"] = json!(state);
        result["detail"] = format!("the message {}", state.explanation()).into();
    }
    result
}

/// A page of the messages that a group has in one state.
pub(super) fn page(listed: &GroupListing, state: JobState) -> Value {
    json!({
        "items": Vec::from_iter(listed.items.iter().map(|message| item(message, state.into()))),
        "next_cursor": listed.next.map(|cursor| cursor.to_string()),
        "generation": listed.stream.generation,
    })
}

/// The state of a message in each group.
pub(super) fn located(id: u64, located: &Located) -> Value {
    let groups = located.groups.iter().map(|(name, message)| {
        let mut shown = item(message, message.state());
        shown["name"] = String::from_utf8_lossy(name).into();
        shown["state"] = json!(message.state());
        shown
    });
    json!({
        "id": id,
        "generation": located.stream.generation,
        "stored": located.is_stored,
        "groups": Vec::from_iter(groups),
    })
}

fn item(message: &Message, state: MessageState) -> Value {
    let mut shown = json!({"id": message.id, "deliveries": message.deliveries});
    match state {
        MessageState::Pending => shown["lease_ms"] = message.lease_ms.into(),
        MessageState::Waiting | MessageState::Delayed => {
            shown["delay_ms"] = message.delay_ms.into();
        }
        _ => {}
    }
    if matches!(state, MessageState::Waiting | MessageState::Dead) {
        let failure = message.failure.as_ref();
        shown["error"] = failure.and_then(streams::error_of).into();
        shown["failed_at"] = failure.and_then(|failure| rfc_3339(failure.unix_ms?)).into();
    }
    shown
}

fn rfc_3339(unix_ms: u64) -> Option<String> {
    let (seconds, nanos) =
        ((unix_ms / 1000).try_into().ok()?, (unix_ms % 1000 * 1_000_000).try_into().ok()?);
    Some(prost_types::Timestamp { seconds, nanos }.to_string())
}
