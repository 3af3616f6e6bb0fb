//! Requests in flight on a worker's thread: the receivers of their responses.

use std::sync::{Arc, Mutex, PoisonError};

use ringfort_listener::inflight::{BytesInFlight, InFlight};
use ringfort_node::PartId;
use ringfort_request::{Code, Refusal, RequestResult, Response};
use tokio::sync::oneshot;

/// The reservations for the values that the parts of one request have read. They end with the last clone.
type Reservations = Arc<Mutex<Vec<BytesInFlight>>>;

/// The receiver of a response.
pub(crate) struct Waiter {
    receiver: Receiver,
    /// Present for a request that was split, and for its parts.
    reservations: Option<Reservations>,
}

enum Receiver {
    /// A connection's task.
    Client(oneshot::Sender<Delivered>),
    /// The worker that has split a request.
    Part(PartId),
    /// The driver itself.
    Driver,
}

/// A response, with the reservations for its values until the connection's task has it.
pub(crate) type Delivered = (RequestResult, Option<Reservations>);

impl ringfort_node::Waiter for Waiter {
    fn part(&mut self, id: PartId) -> Self {
        let reservations = Some(Arc::clone(self.reservations.get_or_insert_default()));
        Self { receiver: Receiver::Part(id), reservations }
    }

    fn internal() -> Self {
        Self { receiver: Receiver::Driver, reservations: None }
    }
}

impl Waiter {
    /// The waiter of a client's request.
    pub(crate) fn of_client() -> (Self, oneshot::Receiver<Delivered>) {
        let (sender, receiver) = oneshot::channel();
        (Self { receiver: Receiver::Client(sender), reservations: None }, receiver)
    }

    /// Sends a response to its client. The response to a part is returned instead, for the worker that merges it. Its values count as in
    /// flight from now on, and are left out if the limit is reached.
    pub(crate) fn deliver(
        self,
        inflight: &InFlight,
        response: RequestResult,
    ) -> Option<(PartId, RequestResult)> {
        let id = match self.receiver {
            Receiver::Part(id) => id,
            Receiver::Driver => return None,
            Receiver::Client(sender) => {
                // The client may have gone. A write is executed all the same.
                drop(sender.send((response, self.reservations)));
                return None;
            }
        };
        let bytes = response.as_ref().map_or(0, Response::read_bytes);
        let Some(all) = self.reservations.filter(|_| bytes > 0) else {
            return Some((id, response));
        };
        match inflight.admit(bytes) {
            Ok(reservation) => {
                // Changed by single calls: valid even after a panic.
                all.lock().unwrap_or_else(PoisonError::into_inner).push(reservation);
                Some((id, response))
            }
            Err(refusal) => {
                let free = inflight.free_bytes();
                Some((id, response.and_then(|response| response.limit_values(free, &refusal))))
            }
        }
    }
}

/// A request that a worker has taken.
pub(crate) enum Executing {
    Done(RequestResult),
    Waiting { receiver: oneshot::Receiver<Delivered>, is_write: bool },
}

impl Executing {
    /// The result. If the worker ends first, the outcome of a write is unknown.
    pub(crate) async fn result(self) -> RequestResult {
        let detail = "the server stopped before the request was answered";
        match self {
            Self::Done(response) => response,
            Self::Waiting { receiver, is_write } => match receiver.await {
                Ok((response, _)) => response,
                Err(_) if is_write => Err(Refusal::unknown(Code::Unavailable, detail)),
                Err(_) => Err(Refusal::new(Code::Unavailable, detail)),
            },
        }
    }
}
