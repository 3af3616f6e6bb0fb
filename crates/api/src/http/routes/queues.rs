//! The JSON of the requests that change a job queue, and of their answers.

use bytes::Bytes;
use ringfort_request::{
    Ack, Code, Consume, ConsumeStep, Extend, GroupSettings, Identity, Messages, Refusal, Release,
    Trim,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::kv::parse_ttl;
use super::messages::{parse_time, reply};
use super::route::{GroupStep, StreamRoute};
use crate::Keys;
use crate::consumers::Consumer;
use crate::http::request::json_body;
use crate::http::request::member::Member;
use crate::http::request::object::Object;
use crate::http::response::reply::Reply;
use crate::rules::streams::{self, invalid};

/// The values of `retain`, each with whether finished messages are removed.
const RETENTIONS: [(&str, bool); 2] = [("all", false), ("unacknowledged", true)];

pub(super) fn retention_name(removes_finished: bool) -> &'static str {
    RETENTIONS[usize::from(removes_finished)].0
}

/// A request with a JSON body.
pub(super) enum Change {
    /// A step for some receipts or ids.
    Messages(ConsumeStep),
    Group(GroupSettings),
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
}

impl Members<'_> {
    /// Refuses a member that the route has not taken.
    fn expect_taken(&self) -> Result<(), Refusal> {
        let members = [
            ("receipts", self.receipts.is_some()),
            ("ids", self.ids.is_some()),
            ("unstarted", self.unstarted.is_some()),
            ("lease", self.lease.is_some()),
            ("delay", self.delay.is_some()),
            ("start", self.start.is_some()),
            ("max_deliveries", self.max_deliveries.is_some()),
            ("backoff", self.backoff.is_some()),
            ("retain", self.retain.is_some()),
            ("before", self.before.is_some()),
            ("keep", self.keep.is_some()),
        ];
        let left = members.into_iter().find(|(_, is_left)| *is_left);
        left.map_or(Ok(()), |(name, _)| {
            Err(invalid(format!("{name} has no meaning for this request")))
        })
    }

    fn step(&mut self, step: GroupStep) -> Result<ConsumeStep, Refusal> {
        let mut receipts = || streams::receipts(&self.receipts.take().unwrap_or_default());
        let mut ids = || streams::ids(self.ids.take().unwrap_or_default());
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
                })
            }
            GroupStep::Release => ConsumeStep::Release(Release {
                receipts: receipts()?,
                delay_ms: pause_ms(self.delay.take(), "delay")?,
                is_unstarted: self.unstarted.take().unwrap_or(false),
            }),
            GroupStep::Retry => ConsumeStep::Retry(ids()?),
            GroupStep::Discard => ConsumeStep::Discard(ids()?),
        })
    }

    fn group(&mut self) -> Result<GroupSettings, Refusal> {
        let start = match self.start.take() {
            None => 0,
            Some(Member::Whole(id)) => streams::start(id)?,
            Some(other) => other.choice(
                "start, unless it is an id,",
                &[("beginning", 0), ("end", GroupSettings::END)],
            )?,
        };
        let max_deliveries = match whole(self.max_deliveries.take(), "max_deliveries")? {
            Some(0) => {
                return Err(invalid("max_deliveries is at least 1; leave it out for no limit"));
            }
            max => max.unwrap_or(0),
        };
        Ok(GroupSettings {
            start,
            max_deliveries,
            backoff_ms: pause_ms(self.backoff.take(), "backoff")?.unwrap_or(0),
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
    pub(super) fn parse(route: StreamRoute<'_>, body: &Bytes) -> Result<Self, Refusal> {
        let mut members = Members::default();
        if !body.is_empty() {
            Object(members) = json_body::parse(body, "the body does not suit this request")?;
        }
        let change = match route {
            StreamRoute::Step(.., step) => Self::Messages(members.step(step)?),
            StreamRoute::Trim(_) => Self::Trim(members.trim()?),
            StreamRoute::Settings(_) => {
                let retain =
                    members.retain.take().map(|retain| retain.choice("retain", &RETENTIONS));
                Self::Retention(retain.transpose()?.unwrap_or(false))
            }
            _ => Self::Group(members.group()?),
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
                reply(&json!({ "created": consumer.configure(group, settings).await? }))
            }
            Self::Retention(removes_finished) => {
                consumer.set_retention(removes_finished).await?;
                reply(&json!({ "retain": retention_name(removes_finished) }))
            }
            Self::Trim(trim) => {
                let trimmed = consumer.trim(trim, identity).await?;
                reply(&json!({ "trimmed": trimmed.trimmed, "first_id": trimmed.first_id }))
            }
            Self::Messages(step) => {
                let (code, detail) = match step {
                    ConsumeStep::Retry(_) => {
                        (Code::KeyNotFound, "the group has no dead message with this id")
                    }
                    ConsumeStep::Discard(_) => (
                        Code::KeyNotFound,
                        "the group has no pending, waiting or dead message with this id",
                    ),
                    _ => (Code::PreconditionFailed, "no pending delivery has this receipt"),
                };
                let (answer, replayed) =
                    consumer.write(Consume { group, step: Some(step) }, identity).await?;
                let refused =
                    json!({"status": code.status(), "code": code.as_str(), "detail": detail});
                let results = answer
                    .found
                    .iter()
                    .map(|found| if *found { json!({"status": 200}) } else { refused.clone() });
                Reply { replayed, ..reply(&json!({ "results": Vec::from_iter(results) })) }
            }
        })
    }
}

/// A page of dead or pending messages.
pub(super) fn page(listed: &Messages, of_dead: bool) -> Value {
    let items = listed.items.iter().map(|item| match of_dead {
        true => json!({"id": item.id, "deliveries": item.deliveries}),
        false => json!({"id": item.id, "deliveries": item.deliveries, "lease_ms": item.lease_ms}),
    });
    let next_cursor = listed.items.last().filter(|_| listed.more).map(|last| last.id.to_string());
    json!({ "items": Vec::from_iter(items), "next_cursor": next_cursor })
}
