//! `Pipe`: many requests for single keys on one stream (RFD 31).
//!
//! ```text
//!   inbox ─► read ─► a task for each request ─► answers ─► write ─► outbox
//!              └── waits while too much is open or unsent ──┘
//! ```
//!
//! # Invariants
//!
//! - Requests have tasks of their own, so a client that does not read holds nothing of the backend.
//! - A request is checked, admitted, counted and recorded like a call of its own. It shares no memory with its message.
//! - If the pipe ends with a status of its own, each request that was begun has been answered. No other is ever executed.

mod answers;
mod request;

use std::rc::Rc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key};
use ringfort_request::pipe::MESSAGE_REQUESTS_MAX;
use ringfort_request::{Code, Refusal};
use ringfort_types::Outcome;

use super::call::Call;
use super::fields::invalid;
use super::inbox::Inbox;
use super::v1;
use crate::http::connection::footprint::IS_MULTIPLEXED;
use crate::http::connection::link::{Link, closing};
use crate::{Backend, HttpApi};
use answers::Answers;
use request::Pipe;

/// The most pipes of one connection. What each holds without admission is small, and so bounded by their number.
const PIPES_MAX: u32 = 8;

/// The library `h2` ends a connection with about 2,000 unread messages below this size, long before its window is full. So they are
/// read ahead while answers wait for the client, and refused while too many requests are open.
const SMALL_MESSAGE_BYTES: usize = 256;

pub(super) async fn serve<B: Backend>(
    call: &mut Call<'_, B>,
    api: &Rc<HttpApi<B>>,
    link: &Rc<Link>,
    parts: &Parts,
) -> Result<(), Refusal> {
    if link.pipes.get() >= PIPES_MAX {
        let detail = format!("this connection has {PIPES_MAX} pipes, as many as it may");
        return Err(Refusal::not_applied(Code::Overloaded, detail));
    }

    let authorization = parts.headers.get(AUTHORIZATION);
    let pipe = Rc::new(Pipe {
        api: Rc::clone(api),
        link: Rc::clone(link),
        authorization: authorization.map(|header| Bytes::copy_from_slice(header.as_bytes())),
        answers: Answers::new(link.budget.clone()),
    });
    link.pipes.update(|pipes| pipes + 1);
    call.hand_over().await?;
    call.outbox.open();
    call.outbox.pace(link);
    let read = async {
        let end = tokio::select! {
            biased;
            () = link.until_closing() => Err(closing()),
            end = read(&pipe, &mut call.inbox) => end,
        };
        pipe.answers.close();
        end.map_err(|refusal| Refusal { outcome: Some(Outcome::NotApplied), ..refusal })
    };
    let write = async {
        while let Some((message, _shares)) = pipe.answers.next().await {
            call.outbox.send(message).await;
        }
    };
    tokio::join!(read, write).0
}

/// Begins the requests of each message, until the client has sent its last one.
async fn read<B: Backend>(pipe: &Rc<Pipe<B>>, inbox: &mut Inbox<'_, B>) -> Result<(), Refusal> {
    let (backend, mut expected, mut is_small) = (&*pipe.api.backend, 0, false);
    loop {
        tokio::select! {
            biased;
            () = pipe.answers.until_sent() => {}
            Err(refusal) = inbox.read_ahead(), if is_small => return Err(refusal),
        }
        let Some(message) = inbox.next().await? else { return Ok(()) };
        if pipe.link.ends.get() {
            return Err(closing());
        }
        let mut parsed = v1::PipeRequests { requests: Vec::with_capacity(expected) };
        parse(&message, &mut parsed)?;
        let (requests, arrived) = (parsed.requests, backend.now());
        (expected, is_small) = (requests.len(), message.len() < SMALL_MESSAGE_BYTES);
        backend.observe_piped(requests.len());
        if requests.is_empty() {
            pipe.answers.add_empty();
        }
        for request in requests {
            let reservation =
                if is_small { pipe.answers.open() } else { Some(pipe.answers.until_open().await) };
            let is_refused = reservation.is_none();
            // The runtime would copy a future without a box several times.
            let serving = Box::pin(request::serve(Rc::clone(pipe), request, arrived, reservation));
            if is_refused {
                pipe.answers.open_refused();
                serving.await;
            } else {
                let is_multiplexed = pipe.answers.has_several_open();
                tokio::task::spawn_local(IS_MULTIPLEXED.scope(is_multiplexed, serving));
            }
        }
    }
}

/// Decodes a message field by field, because an empty request takes a hundred times its two bytes.
fn parse(mut message: &[u8], parsed: &mut v1::PipeRequests) -> Result<(), Refusal> {
    while !message.is_empty() {
        let field = decode_key(&mut message).and_then(|(tag, kind)| {
            parsed.merge_field(tag, kind, &mut message, DecodeContext::default())
        });
        field.map_err(|error| invalid(format!("the message is malformed: {error}")))?;
        if parsed.requests.len() > MESSAGE_REQUESTS_MAX {
            let detail = format!("the message has more than {MESSAGE_REQUESTS_MAX} requests");
            return Err(Refusal::new(Code::TooLarge, detail));
        }
    }
    Ok(())
}
