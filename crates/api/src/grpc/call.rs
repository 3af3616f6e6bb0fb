//! One call under way: what its handler reads, sends and asks the backend with.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use ringfort_request::{Code, Context, Refusal, aged_within};
use ringfort_types::Monotonic;

use super::fields::duration;
use super::inbox::{Inbox, PREFIX_BYTES, decode};
use super::v1::GetResponse;
use crate::Serving;
use crate::access::Access;
use crate::http::connection::link::Link;
use crate::http::request::head::Head;
use crate::http::response::exchange::Outbox;
use crate::rules::deadline::TIMEOUT_MAX;
use crate::rules::outcome::Progress;

/// A value of this size is sent from where it is. A copy for each of many readers would keep the worker busy for seconds.
const UNCOPIED_BYTES_MIN: usize = 256 << 10;

/// A call whose caller is known.
pub(super) struct Call<'a, B: Serving> {
    pub(super) backend: &'a B,
    pub(super) access: &'a Access<'a>,
    pub(super) link: &'a Link,
    pub(super) head: Head<'a>,
    pub(super) progress: &'a Progress,
    pub(super) inbox: Inbox<'a, B>,
    pub(super) outbox: &'a Outbox,
    pub(super) timing: Timing,
}

/// The deadlines of a call. A unary call is one step, and a stream has a step for each message.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// When the present step began.
    pub(super) began: Monotonic,
    /// The end of the whole call, by `grpc-timeout`.
    pub(super) end: Option<Monotonic>,
    /// The time of each step if there is no such end.
    pub(super) step: Duration,
}

impl Timing {
    /// When the present step is due.
    pub(super) fn deadline(self) -> Monotonic {
        self.end.map_or(self.began + self.step, |end| end.min(self.began + TIMEOUT_MAX))
    }
}

impl<B: Serving> Call<'_, B> {
    /// Reads and decodes the only message of the request.
    pub(super) async fn request<M: Message + Default>(&mut self) -> Result<M, Refusal> {
        decode(self.request_bytes().await?)
    }

    /// Reads the only message of the request.
    pub(super) async fn request_bytes(&mut self) -> Result<Bytes, Refusal> {
        let time_left = self.timing.deadline().since(self.backend.now());
        let late =
            |_| Refusal::new(Code::Timeout, "the request did not arrive before its deadline");
        tokio::time::timeout(time_left, self.inbox.only()).await.map_err(late)?
    }

    /// Begins the next step of a stream.
    pub(super) fn begin_step(&mut self) {
        self.timing.began = self.backend.now();
    }

    /// Confirms the caller. Returns the context of this step for the backend, which has the request from here on.
    pub(super) async fn hand_over(&self) -> Result<Context, Refusal> {
        let deadline = self.timing.deadline();
        if deadline <= self.backend.now() {
            return Err(too_late());
        }
        let principal = self.access.confirm(self.backend, deadline).await?;
        if principal.0.is_some() {
            self.head.refuse_several_credentials()?;
        }
        self.progress.handed_over.set(true);
        let trace =
            self.access.onward_trace(self.backend, self.head.has_trace, self.progress.kind.get());
        Ok(Context { arrived: self.timing.began, deadline, principal, trace })
    }

    /// The staleness of what this step has read. Fails beyond the limit.
    pub(super) fn staleness(
        &self,
        staleness_ms: Option<u64>,
        limit: Option<Duration>,
    ) -> Result<Option<prost_types::Duration>, Refusal> {
        let time = self.backend.now().since(self.timing.began);
        Ok(aged_within(staleness_ms, time, limit)?.map(duration))
    }

    /// Sends the answer to a read. Fails if it is large and there is no memory for it.
    pub(super) fn answer_read(&self, message: &impl Message) -> Result<(), Refusal> {
        self.outbox.put_read(encode(message)?)
    }

    /// As [`Self::answer_read`], but without a copy of a large value.
    pub(super) fn answer_get(&self, mut response: GetResponse) -> Result<(), Refusal> {
        if response.value.len() < UNCOPIED_BYTES_MIN {
            return self.answer_read(&response);
        }
        let value = std::mem::take(&mut response.value);
        self.outbox.put_read_with(encode_head(&response, value.len())?, value)
    }

    /// Sends the only message of the response.
    pub(super) fn answer(&self, message: &impl Message) -> Result<(), Refusal> {
        self.outbox.put(encode(message)?);
        Ok(())
    }

    /// Sends the only message of the response, which is encoded already. Fails if the call only reads and there is no memory for it.
    pub(super) fn answer_encoded(&self, message: &[u8]) -> Result<(), Refusal> {
        let length = u32::try_from(message.len()).map_err(|_| too_large())?;
        let bytes = Bytes::from([&[0][..], &length.to_be_bytes(), message].concat());
        if !self.progress.may_write {
            return self.outbox.put_read(bytes);
        }
        self.outbox.put(bytes);
        Ok(())
    }

    /// Sends a message of a stream, and waits until the client's windows have let all of it through.
    pub(super) async fn send(&self, message: impl Message) -> Result<(), Refusal> {
        let bytes = encode(&message)?;
        drop(message);
        self.outbox.send_read(bytes).await
    }
}

/// Encodes a message with its prefix.
fn encode(message: &impl Message) -> Result<Bytes, Refusal> {
    let length = u32::try_from(message.encoded_len()).map_err(|_| too_large())?;
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length as usize);
    bytes.put_u8(0);
    bytes.put_u32(length);
    message.encode(&mut bytes).map_err(|_| too_large())?;
    Ok(bytes.into())
}

/// Encodes everything that precedes the bytes of the value, which becomes the last field. `rest` has no value.
fn encode_head(rest: &GetResponse, value_bytes: usize) -> Result<Bytes, Refusal> {
    const VALUE_FIELD: u32 = 1;
    let mut fields = rest.encode_to_vec();
    encode_key(VALUE_FIELD, WireType::LengthDelimited, &mut fields);
    encode_varint(value_bytes as u64, &mut fields);
    let length = u32::try_from(fields.len() + value_bytes).map_err(|_| too_large())?;
    Ok(Bytes::from([&[0][..], &length.to_be_bytes(), &fields].concat()))
}

fn too_large() -> Refusal {
    Refusal::new(Code::Internal, "the answer does not fit into a message")
}

/// Ends a call whose deadline has passed.
pub(super) fn too_late() -> Refusal {
    Refusal::new(Code::Timeout, "the deadline of the call has passed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_and_its_value_are_the_whole_message() {
        let rest = GetResponse { version: 7, ttl: Some(duration(1500)), ..GetResponse::default() };
        let value = Bytes::from(vec![b'v'; 300]);
        let sent = [encode_head(&rest, value.len()).unwrap(), value.clone()].concat();
        let whole = GetResponse { value, ..rest };
        assert_eq!(sent[..PREFIX_BYTES], encode(&whole).unwrap()[..PREFIX_BYTES]);
        assert_eq!(GetResponse::decode(&sent[PREFIX_BYTES..]).unwrap(), whole);
    }
}
