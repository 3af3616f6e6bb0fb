//! The HTTP representation of a call for one key that no pipe carries.

use ringfort_request::Operation;
use ringfort_retry::RetrySafety;
use ringfort_types::request::Consistency;

use super::call::{Call, Single, with_limit};
use super::{wire, write_wire};
use crate::error::Error;

/// Completes a call for one key as a request of HTTP.
pub(crate) fn http_form(mut call: Call, single: &Single) -> Result<Call, Error> {
    let Single { operation, identity, consistency } = single;
    if let (Operation::Get { key }, RetrySafety::Read) = (operation, call.safety) {
        call.target = wire::key_target("/v1/kv/", key);
        if *consistency == Consistency::Stale {
            call.target.push_str("?consistency=stale");
        }
        return Ok(with_limit(call));
    }
    (call.method, call.target) = write_wire::request_line(operation)?;
    call.body = operation.value().cloned().unwrap_or_default();
    write_wire::add_condition(&mut call, operation.condition())?;
    write_wire::add_identity(&mut call, identity)?;
    Ok(call)
}
