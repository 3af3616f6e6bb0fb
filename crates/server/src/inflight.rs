//! Requests in flight on a worker's thread: the receivers of their responses.

use ringfort_request::{Code, Refusal, Request, RequestResult, Response};
use ringfort_serving::inflight::{BytesInFlight, InFlight};
use tokio::sync::oneshot;

/// The receiver of a response, behind a channel.
pub(crate) struct Waiter {
    sender: oneshot::Sender<Delivered>,
    /// The response is needed together with others.
    is_part: bool,
}

/// A response, and the reservation for its values, held until the other responses have arrived.
pub(crate) struct Delivered {
    pub(crate) response: RequestResult,
    pub(crate) reservation: Option<BytesInFlight>,
}

impl Waiter {
    /// A receiver that needs no other response.
    pub(crate) fn alone() -> (Self, oneshot::Receiver<Delivered>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, is_part: false }, receiver)
    }

    /// A receiver that needs the responses of several workers.
    pub(crate) fn of_part() -> (Self, oneshot::Receiver<Delivered>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, is_part: true }, receiver)
    }

    /// Sends a response to its receiver.
    pub(crate) fn deliver(self, inflight: &InFlight, response: RequestResult) {
        let delivered = match self.is_part {
            true => Delivered::held(inflight, response),
            false => Delivered { response, reservation: None },
        };
        // The client may have gone. A write is executed all the same.
        drop(self.sender.send(delivered));
    }
}

impl Delivered {
    /// The response to a part of a request, with a reservation for the values that it read; without the values if the limit is reached.
    pub(crate) fn held(inflight: &InFlight, response: RequestResult) -> Self {
        let bytes = response.as_ref().map_or(0, Response::read_bytes);
        if bytes == 0 {
            return Delivered { response, reservation: None };
        }
        match inflight.admit(bytes) {
            Ok(reservation) => Delivered { response, reservation: Some(reservation) },
            Err(refusal) => {
                let free = inflight.free_bytes();
                let response = response.and_then(|response| response.limit_values(free, &refusal));
                Delivered { response, reservation: None }
            }
        }
    }
}

/// A request that a worker has taken.
pub(crate) enum Executing {
    Done(Delivered),
    Waiting { receiver: oneshot::Receiver<Delivered>, is_write: bool },
}

impl Executing {
    /// The result. If the worker ends first, the outcome of a write is unknown.
    pub(crate) async fn result(self) -> Delivered {
        match self {
            Self::Done(delivered) => delivered,
            Self::Waiting { receiver, is_write } => receiver.await.unwrap_or_else(|_| {
                let detail = "the server stopped before the request was answered";
                let refusal = match is_write {
                    true => Refusal::unknown(Code::Unavailable, detail),
                    false => Refusal::new(Code::Unavailable, detail),
                };
                Delivered { response: Err(refusal), reservation: None }
            }),
        }
    }
}

/// Whether a request may change something.
pub(crate) fn is_write(request: &Request) -> bool {
    match request {
        Request::Get(_) | Request::List { .. } => false,
        Request::Write(_) | Request::Atomic(_) => true,
        Request::Operations { operations, .. } => {
            operations.iter().any(|(_, operation)| operation.is_write())
        }
    }
}
