//! Queues the answers to other nodes' requests, within the limit of bytes that may wait for one node.

use ringfort_proto::{ForwardResult, ForwardedResponse, RequestId, peer};
use ringfort_request::{
    Code, Done, GetResult, OperationResult, Refusal, RequestResult, Response, ShardAnswer, Stages,
};
use ringfort_types::{NodeNumber, ShardId};

use crate::outbox::Outbox;

/// Refuses another node's read, because too many bytes of answers wait for that node.
pub(super) const TOO_MANY_ANSWERS: &str =
    "too many answers are already waiting for the node that asked";

/// Sends an answer to the node that forwarded the request.
pub(in crate::worker) fn answer(
    outbox: &mut Outbox,
    node: NodeNumber,
    id: RequestId,
    shards: Vec<ShardId>,
    result: RequestResult,
    stages: Stages,
) {
    let result = match result {
        // A read that had to go through the log is still answered as a read.
        Ok(Response::Operation(OperationResult { done: Done::Read(found), .. })) => {
            Response::Read(GetResult { found, staleness_ms: None }).into()
        }
        Ok(response) => ForwardResult::Served { response, shards },
        Err(refusal) => ForwardResult::Refused(refusal),
    };
    queue_reply(outbox, stages, node, id, result);
}

/// Limits the values in the answer to several operations. If they do not fit, each value is replaced by a refusal; the results of
/// writes are kept, because those were executed.
pub(in crate::worker) fn fit_for_peer(
    outbox: &Outbox,
    to: NodeNumber,
    result: RequestResult,
) -> RequestResult {
    let response = result?;
    match outbox.fits(to, response.read_bytes()) {
        true => Ok(response),
        false => response.limit_values(0, &Refusal::new(Code::Overloaded, TOO_MANY_ANSWERS)),
    }
}

/// Whether an answer may be dropped if there is no room for it. A read can be repeated, a step of a restore or a mirror has a serial
/// number, and what a claim took comes back after its lease.
fn may_be_dropped(response: &Response) -> bool {
    match response {
        Response::Read(_)
        | Response::Page(_)
        | Response::Operation(OperationResult { done: Done::Consumed(_), .. }) => true,
        Response::Shard(answer) => !matches!(**answer, ShardAnswer::Prepared(_)),
        // A transaction or an atomic batch that has only read.
        Response::Batch(results) => results
            .iter()
            .all(|result| matches!(result, Ok(OperationResult { done: Done::Read(_), .. }))),
        _ => false,
    }
}

pub(in crate::worker) fn queue_reply(
    outbox: &mut Outbox,
    stages: Stages,
    to: NodeNumber,
    id: RequestId,
    result: ForwardResult,
) {
    let mut bytes = match &result {
        ForwardResult::Served { response, .. } => response.read_bytes(),
        ForwardResult::Encoded { bytes, .. } => bytes.len(),
        ForwardResult::Refused(_) | ForwardResult::NotLeader { .. } => 0,
    };
    let result = match result {
        // The node that forwarded the request repeats it after a pause.
        ForwardResult::Served { response, .. }
            if may_be_dropped(&response) && !outbox.fits(to, bytes) =>
        {
            bytes = 0;
            let why = match response {
                Response::Batch(_) => Refusal::not_applied(Code::Unavailable, TOO_MANY_ANSWERS),
                _ => Refusal::new(Code::Unavailable, TOO_MANY_ANSWERS),
            };
            ForwardResult::Refused(response.dropped(why))
        }
        // Values have grown since a transaction was admitted. A frame that is too large would never leave.
        ForwardResult::Served { .. } if bytes > ringfort_types::limits::REQUEST_BYTES_MAX => {
            bytes = 0;
            let detail = "the values that were read are too large to be passed on";
            ForwardResult::Refused(Refusal::unknown(Code::Internal, detail))
        }
        result => result,
    };
    let stages = (stages != Stages::default()).then(|| stages.into());
    outbox.answer(to, bytes, peer::Response { stages, ..ForwardedResponse { id, result }.into() });
}
