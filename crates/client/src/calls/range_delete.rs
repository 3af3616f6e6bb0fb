//! The delete of a range.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use ringfort_retry::RetrySafety;
use ringfort_types::Outcome;
use ringfort_types::request::Identity;
use serde::Deserialize;
use serde_json::json;

use crate::calls::keys::identity;
use crate::calls::requests::Requester;
use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::{wire, write_wire};
use crate::error::Error;

/// The keys that [`Client::delete_range`] removes. The server refuses an empty bound, and a range without a bound unless it is
/// [`RangeDelete::all`]. A range without a prefix begins with [`RangeDelete::default`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct RangeDelete {
    prefix: Option<Bytes>,
    start: Option<Bytes>,
    end: Option<Bytes>,
    all: bool,
    dry_run: bool,
    /// A router has checked the range, and shows that by naming every member.
    is_forwarded: bool,
}

impl RangeDelete {
    /// The keys with a prefix.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self { prefix: Some(prefix.into()), ..Self::default() }
    }

    /// All keys.
    pub fn all() -> Self {
        Self { all: true, ..Self::default() }
    }

    /// Only the keys from this one on.
    pub fn start(self, start: impl Into<Bytes>) -> Self {
        Self { start: Some(start.into()), ..self }
    }

    /// Only the keys before this one.
    pub fn end(self, end: impl Into<Bytes>) -> Self {
        Self { end: Some(end.into()), ..self }
    }

    /// Only counts the keys.
    pub fn dry_run(self) -> Self {
        Self { dry_run: true, ..self }
    }

    pub(crate) fn of(delete: &ringfort_request::DeleteRange) -> Self {
        let ringfort_request::DeleteRange { prefix, start, end, dry_run, .. } = delete.clone();
        let all = prefix.is_empty() && start.is_empty() && end.is_none();
        Self { prefix: Some(prefix), start: Some(start), end, all, dry_run, is_forwarded: true }
    }

    fn body(&self, cursor: Option<&str>) -> Bytes {
        let mut document = json!({ "dry_run": self.dry_run, "cursor": cursor });
        for (name, bound) in
            [("prefix_b64", &self.prefix), ("start_b64", &self.start), ("end_b64", &self.end)]
        {
            if bound.is_some() || self.is_forwarded {
                document[name] = json!(bound.as_ref().map(|bound| STANDARD.encode(bound)));
            }
        }
        if self.all || self.is_forwarded {
            document["all"] = self.all.into();
        }
        document.to_string().into()
    }
}

/// The result of [`Client::delete_part`].
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedPart {
    /// The number of keys.
    pub deleted: u64,
    /// The cursor of the next part. `None`: this was the last.
    pub next_cursor: Option<String>,
    /// This is the remembered answer to an earlier call with the same idempotency key.
    #[serde(skip)]
    pub replayed: bool,
}

impl Client {
    /// Deletes the keys of a range, and returns their number. It is not atomic: a key that is written meanwhile may stay. The timeout
    /// applies to each part.
    ///
    /// # Errors
    /// See [`Error`]. If some keys were deleted, the outcome is unknown.
    pub async fn delete_range(&self, range: &RangeDelete) -> Result<u64, Error> {
        let (mut sum, mut cursor) = (0_u64, None);
        loop {
            let mut part = self.delete_part(range, cursor.as_deref(), None).await;
            if let Err(error) = &mut part
                && sum > 0
                && !range.dry_run
            {
                error.outcome = Some(Outcome::Unknown);
            }
            let DeletedPart { deleted, next_cursor, .. } = part?;
            (sum, cursor) = (sum.saturating_add(deleted), next_cursor);
            if cursor.is_none() {
                return Ok(sum);
            }
        }
    }

    /// Deletes some thousand keys of a range, from its beginning or from a cursor. Each part needs an idempotency key of its own.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_part(
        &self,
        range: &RangeDelete,
        cursor: Option<&str>,
        idempotency_key: Option<&str>,
    ) -> Result<DeletedPart, Error> {
        self.requester().delete_part(range, cursor, &identity(idempotency_key)).await
    }
}

impl Requester<'_> {
    pub(crate) async fn delete_part(
        &self,
        range: &RangeDelete,
        cursor: Option<&str>,
        identity: &Identity,
    ) -> Result<DeletedPart, Error> {
        let body = range.body(cursor);
        if range.dry_run {
            return self.send_delete(body, RetrySafety::Read, Identity::None).await;
        }
        let send =
            |identity| self.send_delete(body.clone(), RetrySafety::of_write(&identity), identity);
        let (part, is_own) = self.in_session(identity, send).await?;
        Ok(DeletedPart { replayed: part.replayed && !is_own, ..part })
    }

    async fn send_delete(
        &self,
        body: Bytes,
        safety: RetrySafety,
        identity: Identity,
    ) -> Result<DeletedPart, Error> {
        let call = self.call(Method::POST, "/v1/delete".into(), safety).named("delete_range");
        let call = Call { body, has_many_keys: true, is_slow: self.client.is_monitored(), ..call };
        let mut call = call.header(CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        write_wire::add_identity(&mut call, &identity)?;
        let answer = self.execute(None, &call, is_success).await?;
        let part = self.client.decode(&call, &answer, |answer| wire::json(&answer.body))?;
        Ok(DeletedPart { replayed: wire::is_replayed(&answer), ..part })
    }
}
