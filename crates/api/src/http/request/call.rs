//! One request under way.

use std::rc::Rc;
use std::time::Duration;

use http::HeaderValue;
use http::request::Parts;
use ringfort_request::{Code, Context, Refusal, aged_within};
use ringfort_types::Monotonic;

use super::head::Head;
use crate::Serving;
use crate::access::Access;
use crate::http::connection::link::Link;
use crate::rules::outcome::Progress;

/// What is known of a request besides its body, and how far it got.
pub(crate) struct Call<'a> {
    /// Its head.
    pub(crate) parts: &'a Parts,
    /// Its connection.
    pub(crate) link: &'a Rc<Link>,
    /// Names it in logs.
    pub(crate) request_id: &'a HeaderValue,
    /// Its target as it was sent goes on behind what stands in the head: with a `#`.
    pub(crate) cut_at_hash: bool,
    /// When its head was complete.
    pub(crate) arrived: Monotonic,
    /// How far it got.
    pub(crate) progress: &'a Progress,
    /// Its caller and permissions.
    pub(crate) access: Access<'a>,
}

impl Call<'_> {
    /// Refuses a target of which a part is lost.
    pub(crate) fn refuse_cut_target(&self) -> Result<(), Refusal> {
        if !self.cut_at_hash {
            return Ok(());
        }
        let part = if self.parts.uri.query().is_some() { "the query" } else { "the path" };
        let detail = format!("{part} of the request target has a raw #, which must be written %23");
        Err(Refusal::not_applied(Code::InvalidArgument, detail))
    }

    /// When the answer is due.
    pub(crate) fn deadline(&self, head: &Head<'_>) -> Monotonic {
        self.arrived + head.timeout
    }

    /// The staleness of the answer. It has come from other threads and nodes, or has waited for them. Fails beyond the limit.
    pub(crate) fn aged(
        &self,
        now: Monotonic,
        staleness_ms: Option<u64>,
        limit: Option<Duration>,
    ) -> Result<Option<u64>, Refusal> {
        aged_within(staleness_ms, now.since(self.arrived), limit)
    }

    /// Confirms the caller. Returns the request's context for the backend, which has it from here on.
    pub(crate) async fn hand_over<B: Serving>(
        &self,
        backend: &B,
        head: &Head<'_>,
    ) -> Result<Context, Refusal> {
        let deadline = self.deadline(head);
        let principal = self.access.confirm(backend, deadline).await?;
        if principal.0.is_some() {
            head.refuse_several_credentials()?;
        }
        self.progress.handed_over.set(true);
        let trace = self.access.onward_trace(backend, head.has_trace, self.progress.kind.get());
        Ok(Context { arrived: self.arrived, deadline, principal, trace })
    }
}
