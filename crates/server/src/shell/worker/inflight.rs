//! Requests in flight on a worker's thread: the receivers of their responses.

use std::sync::{Arc, Mutex, PoisonError};

use ringfort_api::{Budget, Reservation};
use ringfort_node::{Handle, PartId};
use ringfort_request::{Code, Refusal, RequestResult, Response, Stages};
use tokio::sync::oneshot;

/// What the parts of one request share. It ends with the last clone.
#[derive(Default)]
pub(crate) struct Parts {
    /// For the values that they have read.
    reservations: Vec<Reservation>,
    /// Of the slowest one.
    stages: Stages,
}

/// The receiver of a response.
pub(crate) struct Waiter {
    receiver: Receiver,
    /// Present for a request that was split, and for its parts.
    parts: Option<Arc<Mutex<Parts>>>,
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
pub(crate) type Delivered = (RequestResult, Stages, Option<Arc<Mutex<Parts>>>);

impl ringfort_node::Waiter for Waiter {
    fn part(&mut self, id: PartId) -> Handle {
        let parts = Some(Arc::clone(self.parts.get_or_insert_default()));
        Handle::new(Self { receiver: Receiver::Part(id), parts })
    }
}

impl Waiter {
    /// The waiter of a request of the driver itself.
    pub(crate) fn of_driver() -> Handle {
        Handle::new(Self { receiver: Receiver::Driver, parts: None })
    }

    /// The waiter of a client's request.
    pub(crate) fn of_client() -> (Handle, oneshot::Receiver<Delivered>) {
        let (sender, receiver) = oneshot::channel();
        (Handle::new(Self { receiver: Receiver::Client(sender), parts: None }), receiver)
    }

    /// Sends a response to its client. The response to a part is returned instead, for the worker that merges it. Its values count as in
    /// flight from now on, and are left out if the limit is reached. The request's own body still counts, so the limit is higher by
    /// `body_bytes_max`.
    pub(crate) fn deliver(
        self,
        inflight: &Budget,
        body_bytes_max: usize,
        response: RequestResult,
        mut stages: Stages,
    ) -> Option<(PartId, RequestResult)> {
        // Changed by single calls: valid even after a panic.
        let mut parts =
            self.parts.as_ref().map(|parts| parts.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some(parts) = &mut parts {
            stages = parts.stages.slower(stages);
            parts.stages = stages;
        }
        let id = match self.receiver {
            Receiver::Part(id) => id,
            Receiver::Driver => return None,
            Receiver::Client(sender) => {
                // The client may have gone. A write is executed all the same.
                drop(sender.send((response, stages, self.parts.clone())));
                return None;
            }
        };
        let bytes = response.as_ref().map_or(0, Response::read_bytes);
        let Some(mut parts) = parts.filter(|_| bytes > 0) else {
            return Some((id, response));
        };
        let inflight = inflight.with_headroom(body_bytes_max);
        match inflight.reserve(bytes) {
            Ok(reservation) => {
                parts.reservations.push(reservation);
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
    /// The result and its stages. If the worker ends first, the outcome of a write is unknown.
    pub(crate) async fn result(self) -> (RequestResult, Stages) {
        let detail = "the server stopped before the request was answered";
        let result = match self {
            Self::Done(response) => response,
            Self::Waiting { receiver, is_write } => match receiver.await {
                Ok((response, stages, _)) => return (response, stages),
                Err(_) if is_write => Err(Refusal::unknown(Code::Unavailable, detail)),
                Err(_) => Err(Refusal::new(Code::Unavailable, detail)),
            },
        };
        (result, Stages::default())
    }
}
